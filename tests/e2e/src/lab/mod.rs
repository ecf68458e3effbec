//! The lab: an API server, three replicas, four Nodes with agents and Pods, and an observer on
//! their LAN.

pub mod agent;
pub mod cilium;
pub mod crowd;
pub mod cut;
pub mod floating;
pub mod flows;
pub mod frame;
pub mod host;
pub mod metrics;
pub mod nftables;
pub mod objects;
pub mod observer;
pub mod pool;
pub mod racks;
pub mod recording;
pub mod replicas;
pub mod rollout;
pub mod route;
pub mod ticker;
pub mod uplink;
pub mod verdict;
pub mod wait;

use std::fs::{self, File};
use std::net::IpAddr;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use holdfast_test_support::{LocalCluster, binary};
use parking_lot::Mutex;
use serde_json::{Value, json};
use tokio::runtime::{Builder, Runtime};

use self::agent::Agent;
use self::cut::Cut;
use self::host::{Host, MAIN, MEMORY, NODES, OTHERS, SELECTED, mac};
use self::objects::Objects;
use self::observer::Observer;
use self::replicas::Replicas;
use self::route::{expect_sources, expect_usual_sources};
use self::wait::{until, until_within};
use crate::control_plane::{ControlPlane, Setup, kubeconfig_of};
use crate::harness::Api;
use crate::lan::{Case, Fixture};

/// The default lease.
pub const LEASE: Duration = Duration::from_secs(3);

/// The suite whose agents run as root of user namespaces, without any privilege on the machine.
pub const ROOTLESS: &str = "rootless";
/// The ID of that root on the machine.
const ROOTLESS_ID: u32 = 100_000;

pub struct Lab {
    pub objects: Objects,
    pub replicas: Replicas,
    pub observer: Observer,
    /// What `tests/e2e/lan/show` printed on each Node before any agent ran.
    pub pristine: [String; 4],
    agents: [Agent; 4],
    /// The ledger's revision when the observer's frames were last taken.
    judged: u64,
    /// The Nodes of the case's Pods with floating IPs, in order. The ledger has no history of those.
    pub floating_nodes: Mutex<Vec<u8>>,
    directory: PathBuf,
    /// Each case of the labs that run side by side has a shared lock on this.
    kernel: File,
    /// The scripts that undo what [`Lab::change`] has done.
    undo: Vec<(Host, String)>,
    pub control_plane: ControlPlane,
    is_api_server_stopped: bool,
    sandbox_reports: u32,
    _runtime: Runtime,
}

impl Fixture for Lab {
    fn start(directory: PathBuf) -> Lab {
        let mut agents = NODES.map(Agent::of);
        if directory.ends_with(ROOTLESS) {
            add_rootless_hosts(&mut agents);
        } else {
            Host::Router.shell("./hosts");
        }

        // The replicas keep their data in memory, so that a busy disk cannot make a lease lapse.
        tempfile::env::override_temp_dir(Path::new(MEMORY)).expect("nobody else sets it");
        let setup = Setup {
            directory: directory.clone(),
            addresses: ["127.0.0.1:2379", "127.0.0.1:2380", "127.0.0.1:6443"].map(str::to_owned),
            users: &[],
            manager: &["--controllers=serviceaccount-controller"],
        };
        let control_plane = ControlPlane::start(setup).expect("a control plane");
        control_plane.install_crds();
        // Replicas, agents and the observer inherit this, so that the load of other tests cannot
        // either.
        if let Err(error) = rustix::process::setpriority_process(None, -5) {
            println!("the lab runs at the usual priority: {error}");
        }
        let runtime = Builder::new_multi_thread()
            .worker_threads(1)
            .enable_all()
            .build()
            .expect("a runtime");
        let api = Api::new(runtime.block_on(control_plane.client()));
        let objects = Objects {
            api,
            runtime: runtime.handle().clone(),
        };
        objects.declare_lan();
        Lab {
            objects,
            replicas: Replicas::start(
                runtime.handle().clone(),
                &kubeconfig_of(&directory, "admin"),
            ),
            observer: Observer::start(),
            pristine: NODES.map(|node| Host::Node(node).shell("./show")),
            agents,
            judged: 0,
            floating_nodes: Mutex::default(),
            kernel: File::create(directory.with_file_name("kernel.lock")).expect("a lock file"),
            directory,
            undo: Vec::new(),
            control_plane,
            is_api_server_stopped: false,
            sandbox_reports: 0,
            _runtime: runtime,
        }
    }

    /// Each case finds a lab without Egresses, and the frames that it causes are checked after it.
    fn run(&mut self, (name, function): Case<Lab>) {
        let outcome = catch_unwind(AssertUnwindSafe(|| {
            self.heal();
            self.kernel.lock_shared().expect("locks");
            function(self);
            self.judge();
        }));
        self.kernel.unlock().expect("unlocks");
        if let Err(panic) = outcome {
            self.diagnose(name);
            self.reset_nodes();
            resume_unwind(panic);
        }
    }
}

fn add_rootless_hosts(agents: &mut [Agent]) {
    // The checkout may be in a directory that only the machine's root can enter.
    let reachable = format!("{MEMORY}/holdfast");
    Host::Router.shell(&format!(
        "./hosts {ROOTLESS_ID}; touch {reachable}; mount --bind {} {reachable}",
        binary().display()
    ));

    for agent in agents {
        agent.binary = PathBuf::from(&reachable);
    }
}

impl Lab {
    pub fn agent(&mut self, node: u8) -> &mut Agent {
        &mut self.agents[usize::from(node - 1)]
    }

    /// Makes the lab as every case finds it: everything runs, and there is no Egress.
    pub fn heal(&mut self) {
        Cut::heal();
        self.undo_changes();
        self.start_api_server();
        self.objects.heal();
        self.floating_nodes.lock().clear();
        self.replicas.set_options(&[]);
        self.replicas.set_idling(false);
        self.revive();
        for node in self.replicas.nodes().iter().filter(|node| node.drained) {
            self.replicas.holdfast(&format!("undrain {}", node.name));
        }
        until(
            "no address is left",
            || self.replicas.describe().addresses.pop(),
            Option::is_none,
        );
        until(
            "no floating IP is left",
            || self.replicas.items("floating list"),
            Vec::is_empty,
        );
        self.replicas.holdfast("set-aside release --all");

        for node in NODES.map(Host::Node) {
            until(
                &format!("{node} has no egress IP"),
                || node.egress_addresses(),
                Vec::is_empty,
            );
        }
        expect_usual_sources(&[SELECTED, OTHERS].concat());
        self.observer.ask_every(Observer::PAUSE);
        self.judged = self.replicas.revision();
        self.observer.take();
    }

    /// Runs something between two cases of the other labs.
    ///
    /// Whoever waits for the commit mutex of one namespace holds the lock of nfnetlink, which all
    /// namespaces share.
    pub fn alone<T>(&mut self, work: impl FnOnce(&mut Lab) -> T) -> T {
        self.kernel.lock().expect("locks");
        let result = work(self);
        self.kernel.lock_shared().expect("locks");
        result
    }

    /// Runs a script on a host. [`Lab::undo_changes`] or the next case runs `undo`.
    #[track_caller]
    pub fn change(&mut self, host: Host, script: &str, undo: &str) {
        host.shell(script);
        self.undo.push((host, undo.to_owned()));
    }

    /// Changes a sysctl, such as `ipv4/ip_forward`, in the same way.
    #[track_caller]
    pub fn set_sysctl(&mut self, host: Host, name: &str, value: u8) {
        let file = format!("/proc/sys/net/{name}");
        let before = host.shell(&format!("cat {file}"));
        self.change(
            host,
            &format!("echo {value} > {file}"),
            &format!("echo {} > {file}", before.trim()),
        );
    }

    #[track_caller]
    pub fn undo_last_change(&mut self) {
        let (host, undo) = self.undo.pop().expect("something was changed");
        host.shell(&undo);
    }

    #[track_caller]
    pub fn undo_changes(&mut self) {
        while !self.undo.is_empty() {
            self.undo_last_change();
        }
    }

    pub fn stop_api_server(&mut self) {
        self.control_plane.stop_api_server();
        self.is_api_server_stopped = true;
    }

    /// Starts the API server, unless it runs.
    pub fn start_api_server(&mut self) {
        if std::mem::take(&mut self.is_api_server_stopped) {
            self.control_plane.start_api_server();
        }
    }

    /// Ends a Node's boot. Its Pods keep their links, which stand for those of their next sandboxes.
    pub fn power_off(&mut self, node: u8) {
        self.agent(node).power_off();
        self.report_new_sandboxes(node);
    }

    /// Does what a kubelet does after it has replaced the sandboxes of all its Pods.
    pub fn report_new_sandboxes(&mut self, node: u8) {
        // Kubernetes keeps whole seconds, and two reports must differ.
        self.sandbox_reports += 1;
        let condition = json!({
            "type": "PodReadyToStartContainers",
            "status": "True",
            "lastTransitionTime": format!("{}-01-01T00:00:00Z", 2030 + self.sandbox_reports),
        });

        let patch = json!({"status": {"conditions": [condition]}});
        self.objects.patch_pods_on(node, &patch);
    }

    /// Starts a Node's agent in a new boot.
    pub fn reboot(&mut self, node: u8) {
        self.power_off(node);
        self.revive();
    }

    /// Kills the leader, and starts it again.
    pub fn replace_leader(&mut self) {
        let leader = self.replicas.group.leader();
        self.replicas.kill(leader);
        self.revive();
    }

    /// Creates an object of a kind that [`Objects::define_calico_kind`] has defined.
    pub fn create_calico_object(&self, kind: &str, name: &str, spec: &Value) {
        let object = json!({
            "apiVersion": "crd.projectcalico.org/v1",
            "kind": kind,
            "metadata": {"name": name},
            "spec": spec,
        });
        let file = format!("{MEMORY}/calico.json");
        fs::write(&file, object.to_string()).expect("writes");

        let path = format!(
            "--raw=/apis/crd.projectcalico.org/v1/{}s",
            kind.to_lowercase()
        );
        self.control_plane
            .kubectl(&["create", &path, "-f", &file])
            .expect(0);
    }

    /// Spares a new Raft cluster the wait for the Lease of the previous one.
    pub fn free_controller_lease(&self) {
        self.control_plane
            .kubectl(&[
                "delete",
                "lease/holdfast",
                "--namespace=kube-system",
                "--ignore-not-found",
            ])
            .expect(0);
    }

    /// Waits until these Nodes are the witness set, and the agents know that.
    #[track_caller]
    pub fn expect_witnesses(&mut self, members: &[u8]) {
        until(
            &format!("the witnesses are {members:?}"),
            || self.replicas.witnesses(),
            |all| all == members,
        );
        self.agent(1).expect_renewals(2);
    }

    /// Waits until no Node is reported for its link or its tunnel, so that no address is about to
    /// move for that.
    #[track_caller]
    pub fn expect_working_links(&mut self) {
        self.agent(1).expect_renewals(2);
        for node in NODES {
            let warnings = || {
                self.replicas
                    .warnings(node, &["no interface", "carrier", "tunnel"])
            };
            until(
                &format!("the links of node{node} work"),
                warnings,
                Vec::is_empty,
            );
        }
    }

    /// Starts the replicas and the agents that are down, and waits until every Node has a session.
    #[track_caller]
    pub fn revive(&mut self) {
        self.replicas.heal();
        for agent in &mut self.agents {
            agent.heal();
        }
        self.expect_sessions();
    }

    #[track_caller]
    pub fn expect_sessions(&mut self) {
        for node in NODES {
            self.agent(node).expect_ready();
            self.replicas.expect_session(node, "active");
        }
    }

    /// Ends the agents and removes what they have made, so that a case that has failed takes no
    /// other with it.
    pub fn reset_nodes(&mut self) {
        for agent in &mut self.agents {
            agent.kill();
            agent.clean_up();
        }
    }

    /// Creates the Egress `main` for the first Pod of each Node, and waits until their traffic
    /// leaves by this Node.
    #[track_caller]
    pub fn main_egress_on(&self, node: u8) {
        self.objects.create_egress("main", &SELECTED, MAIN);
        self.replicas.move_to("main", &MAIN, node);
        expect_sources(&SELECTED, MAIN);
    }

    /// Whether the hosts of these IPs listen for UDP flows that they do not know.
    pub fn is_listening(&self, addresses: &[IpAddr]) -> bool {
        let carriers = self.replicas.carriers();
        addresses.iter().any(|address| {
            let family = if address.is_ipv4() { 4 } else { 6 };
            let script = format!("nft list set inet holdfast listening{family} || true");
            Host::Node(carriers[address])
                .shell(&script)
                .contains(&format!(" {address} "))
        })
    }

    /// Waits until these IPs have shared ports for UDP. An earlier case may have used them.
    #[track_caller]
    pub fn expect_shared_udp_ports(&self, addresses: &[IpAddr]) {
        let limit = Duration::from_secs(125);
        until_within(
            limit,
            "no host listens",
            || self.is_listening(addresses),
            |it| !it,
        );
    }

    /// Waits until the leader has given a Node up, and other Nodes host `main`. Returns when the
    /// first of these was seen.
    #[track_caller]
    pub fn expect_takeover(&self, from: u8) -> SystemTime {
        self.replicas.expect_session(from, "none");
        let lost = SystemTime::now();
        self.observer.watch(2);
        // The next Node waits while another answers, which would hide a fence that closes too late.
        self.assert_silent(from, lost);
        self.replicas
            .expect_realised(&MAIN, |carrier| carrier != from);
        lost
    }

    /// Waits for an Event of this reason whose message has these words.
    #[track_caller]
    pub fn expect_event(&self, reason: &str, words: &str) {
        let selector = format!("--field-selector=reason={reason}");
        let events = || {
            self.control_plane
                .kubectl(&["get", "events", "--all-namespaces", &selector])
                .expect(0)
                .out
        };
        until(
            &format!("an Event {reason} says {words:?}"),
            events,
            |all| all.contains(words),
        );
    }

    /// Asserts that a Node has used no egress IP after a moment.
    #[track_caller]
    pub fn assert_silent(&self, node: u8, since: SystemTime) {
        let frame = self
            .observer
            .since(since)
            .into_iter()
            .find(|it| it.mac == mac(node));
        assert!(
            frame.is_none(),
            "node{node} has had no lease since {since:?}, but sent {frame:?}"
        );
    }

    /// Waits until nobody answers for the addresses of `main`, or sends from them.
    #[track_caller]
    pub fn expect_silence(&self) {
        let used = || {
            self.observer
                .watch(20)
                .into_iter()
                .find(|it| MAIN.contains(&it.source))
        };
        until("nobody uses the addresses", used, Option::is_none);
    }

    /// Judges the frames since the last call. No planned move may be under way.
    #[track_caller]
    pub fn judge(&mut self) {
        let since = std::mem::replace(&mut self.judged, self.replicas.revision());
        let found = verdict::verdict(&self.observer.take(), |address| {
            Some(self.replicas.history(address, since))
                .filter(|nodes| !nodes.is_empty())
                .unwrap_or_else(|| self.floating_nodes.lock().clone())
        });
        assert_eq!(found, Ok(()));
    }

    /// Prints the gist of the lab's state, and writes all of it to files.
    pub fn diagnose(&mut self, case: &str) {
        let directory = self.directory.join(case.replace("::", "-"));
        fs::create_dir_all(&directory).expect("a directory");
        let write = |name: &str, text: &str| fs::write(directory.join(name), text).expect("writes");
        for node in NODES {
            let log = self.agent(node).log();
            for line in &log[log.len().saturating_sub(5)..] {
                println!("  node{node}: {line:.240}");
            }
            write(&format!("node{node}.log"), &log.join("\n"));
            let script = "./show || true; ip neighbour; cat /proc/net/nf_conntrack || true";
            write(
                &format!("node{node}.network"),
                &Host::Node(node).shell(script),
            );
        }
        for at in 0..3 {
            write(
                &format!("replica-{}.log", LocalCluster::name(at)),
                &self.replicas.log(at).join("\n"),
            );
        }
        let frames: Vec<String> = self
            .observer
            .take()
            .iter()
            .map(|frame| format!("{frame:?}"))
            .collect();
        write("frames", &frames.join("\n"));
        let described = format!("{:?}", self.replicas.try_describe());
        write("described", &described);
        println!("  {described:.1500}\n  more is in {}", directory.display());
    }
}
