//! A control plane and three Nodes.

use std::ops::Deref;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

use holdfast_test_support::{Ran, run};
use serde_json::json;

use super::workloads::node;
use crate::control_plane::{CERTIFICATE, ControlPlane, Setup, kubeconfig_of};
use crate::server::Server;
use crate::tools::{built, tool, tools};

const SCRIPTS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/cluster");

const SCHEDULER: &str = "system:kube-scheduler";
const DNS: &str = "system:dns";

/// The Nodes' numbers. Node 1 is called `node1`.
pub const NODES: [usize; 3] = [1, 2, 3];
/// A fourth Node, which a test may start in the place of another.
pub const SPARE: usize = 4;
/// The highest number of a Node.
pub const NODE_MAX: usize = 6;

/// A running cluster.
pub struct Cluster {
    control_plane: ControlPlane,
    /// `None` for a Node without power.
    nodes: [Option<Child>; NODE_MAX],
    /// The logs and the kubeconfigs. Nodes see it as `/run/cluster`.
    pub directory: PathBuf,
    _scheduler: Server,
    dns: Server,
}

impl Deref for Cluster {
    type Target = ControlPlane;

    fn deref(&self) -> &ControlPlane {
        &self.control_plane
    }
}

impl Cluster {
    /// Starts the control plane. This process must be on a LAN: see [`lan`](crate::lan).
    pub fn without_nodes(directory: PathBuf) -> Cluster {
        Cluster::start_control_plane(directory, "10.88.0.1:6443")
    }

    /// The same for a cluster whose Nodes, Pods and Services have no IPv4 address.
    pub fn ipv6_only(directory: PathBuf) -> Cluster {
        std::fs::write(directory.join("ipv6-only"), "").expect("writes");
        Cluster::start_control_plane(directory, "[fd88::1]:6443")
    }

    /// The same for a cluster whose Nodes, and the Pods of their default network, have both IP
    /// families.
    pub fn dual_stack(directory: PathBuf) -> Cluster {
        std::fs::write(directory.join("dual-stack"), "").expect("writes");
        Cluster::without_nodes(directory)
    }

    fn start_control_plane(directory: PathBuf, api_server: &str) -> Cluster {
        let names: Vec<String> = (1..=NODE_MAX)
            .map(|number| format!("system:node:node{number}"))
            .collect();
        let mut users = vec![
            (SCHEDULER, ""),
            ("system:kube-proxy", ""),
            (DNS, "system:masters"),
        ];
        users.extend(names.iter().map(|name| (name.as_str(), "system:nodes")));
        // Pods recognise the API server by this certificate.
        let authority = format!("--root-ca-file={}", directory.join(CERTIFICATE).display());
        let mut manager = vec![authority.as_str()];
        if !directory.join("default-timers").exists() {
            manager.push("--node-monitor-grace-period=25s");
        }
        let setup = Setup {
            directory: directory.clone(),
            addresses: ["127.0.0.1:2379", "127.0.0.1:2380", api_server].map(str::to_owned),
            users: &users,
            manager: &manager,
        };
        let control_plane = ControlPlane::start(setup).expect("a control plane");
        let server = |name: &str, args: &[&str]| {
            let mut command = Command::new(tool(name));
            Server::start(
                command.args(args).current_dir(&directory),
                &directory.join(format!("{name}.log")),
            )
        };
        let scheduler = kubeconfig_of(&directory, SCHEDULER);
        let scheduler = format!("--kubeconfig={}", scheduler.display());
        Cluster {
            _scheduler: server(
                "kube-scheduler",
                &[&scheduler, "--leader-elect=false", "--secure-port=0"],
            ),
            dns: server("coredns", &["-conf", &format!("{SCRIPTS}/Corefile")]),
            control_plane,
            nodes: Default::default(),
            directory,
        }
    }

    /// Starts Nodes that have no Pod network yet, so they are not Ready. The default class has a
    /// volume on each.
    #[must_use]
    pub fn with_nodes(mut self) -> Cluster {
        self.add_storage_class();
        self.start_nodes();
        self
    }

    /// Adds a default `StorageClass` with a volume on each Node.
    pub fn add_storage_class(&self) {
        self.kubectl(&[
            "apply",
            "--server-side",
            "-f",
            &format!("{SCRIPTS}/storage.yaml"),
        ])
        .expect(0);
        for number in NODES {
            self.add_volume(number);
        }
    }

    /// Starts Nodes with a default network, Debian's CNI plugins and kube-proxy in iptables mode.
    /// There is no `StorageClass`. As on Talos, their kubelets do not see the Node's `/var/lib`.
    #[must_use]
    pub fn with_ordinary_nodes(mut self) -> Cluster {
        std::fs::write(self.directory.join("ordinary"), "").expect("writes");
        self.start_nodes();
        self.await_schedulable();
        self
    }

    fn await_schedulable(&self) {
        self.kube("wait --for=condition=Ready --timeout=120s nodes --all");
        // The taint of a Node that is not ready is removed a moment later.
        while self
            .kube("get nodes --output=jsonpath={..taints[*].key}")
            .contains("not-ready")
        {
            std::thread::sleep(std::time::Duration::from_millis(200));
        }
    }

    /// Starts ordinary dual-stack Nodes that run a script of `tests/e2e/cluster/cni`. They are not
    /// Ready before that CNI is.
    #[must_use]
    pub fn with_real_cni(mut self, name: &str) -> Cluster {
        self.start_routed_nodes("real-cni", name);
        self
    }

    /// Starts ordinary dual-stack Nodes with the network of `tests/e2e/cluster/small-range`.
    #[must_use]
    pub fn with_small_range(mut self) -> Cluster {
        self.start_routed_nodes("small-range", "");
        self.await_schedulable();
        self
    }

    /// `boot` reads the file `network`.
    fn start_routed_nodes(&mut self, network: &str, text: &str) {
        for (file, text) in [("ordinary", ""), (network, text)] {
            std::fs::write(self.directory.join(file), text).expect("writes");
        }

        // The controller manager would allocate these.
        let nodes = NODES.map(|number| {
            let cidrs = [
                format!("10.244.{number}.0/24"),
                format!("fd44:0:0:{number}::/64"),
            ];
            let mut node = node(&format!("node{number}"));
            node["spec"] = json!({"podCIDR": cidrs[0], "podCIDRs": cidrs});
            node
        });
        self.apply(&nodes);

        self.start_nodes();
    }

    /// The Nodes that have power.
    pub fn powered(&self) -> Vec<usize> {
        (1..=NODE_MAX)
            .filter(|number| self.nodes[number - 1].is_some())
            .collect()
    }

    /// Packs the image of every sandbox, for the Nodes that start later.
    pub fn add_pause_image(&self) {
        self.add_image(
            "localhost/pause:1",
            "pause.tar",
            "/bin/sleep",
            &["infinity"],
        );
    }

    fn start_nodes(&mut self) {
        self.add_pause_image();
        // The manual's example runs `sleep` of this image.
        self.add_image("busybox:1.37", "busybox.tar", "/bin/sleep", &[]);
        self.add_image("localhost/bash:1", "bash.tar", "/bin/bash", &[]);
        std::fs::copy(
            built("holdfast.tar"),
            self.directory.join("images/holdfast.tar"),
        )
        .expect("copies");
        for number in NODES {
            self.power_on(number);
        }
        for number in NODES {
            self.kubectl(&[
                "wait",
                "--for=create",
                "--timeout=120s",
                &format!("node/node{number}"),
            ])
            .expect(0);
        }
    }

    /// Starts a Node that has no power.
    #[track_caller]
    pub fn power_on(&mut self, number: usize) {
        let node = self.directory.join(format!("node{number}"));
        std::fs::create_dir_all(&node).expect("a directory for the Node");
        let log = std::fs::File::options()
            .create(true)
            .append(true)
            .open(node.join("boot.log"))
            .expect("a log");
        let mut boot = Command::new(Path::new(SCRIPTS).join("node"));
        boot.arg(number.to_string())
            .args([&self.directory, &tools()])
            .stdin(Stdio::null());
        let both = log.try_clone().expect("a log");
        let running = boot.stdout(log).stderr(both).spawn().expect("bash");
        assert!(
            self.nodes[number - 1].replace(running).is_none(),
            "node{number} has power"
        );
    }

    /// Ends everything that runs on a Node at once. Its disk keeps what was written.
    #[track_caller]
    pub fn cut_power(&mut self, number: usize) {
        let mut node = self.nodes[number - 1].take().expect("it has power");
        node.kill().expect("it can be killed");
        node.wait().expect("it can be waited for");
    }

    /// Shuts a Node down as systemd does, unless the kubelet is set up to report that: the kubelet
    /// stops, and then every container gets SIGTERM.
    #[track_caller]
    pub fn shut_down(&mut self, number: usize) {
        let script = "pkill -STOP -x kubelet
            for task in $(ctr -n k8s.io task ls -q); do ctr -n k8s.io task kill -s TERM $task & done; wait
            timeout 10 bash -c 'while pgrep -x holdfast; do sleep 0.1; done' || true";
        self.on(number, script).expect(0);
        self.cut_power(number);
    }

    /// While DNS is off, lookups hang, as they do when its Pod's Node is dead.
    pub fn set_dns_power(&self, is_on: bool) {
        let signal = if is_on { "-CONT" } else { "-STOP" };
        run(Command::new("kill").args([signal, &self.dns.id().to_string()])).expect(0);
    }

    /// Empties the disk of a Node that has no power.
    #[track_caller]
    pub fn wipe_disk(&self, number: usize) {
        assert!(self.nodes[number - 1].is_none(), "node{number} has power");
        let disk = self.directory.join(format!("node{number}/disk"));
        // Its processes may still be exiting.
        run(Command::new("bash")
            .args([
                "-c",
                r#"for _ in $(seq 100); do rm -rf "$0" && exit; sleep 0.1; done; exit 1"#,
            ])
            .arg(disk))
        .expect(0);
    }

    /// Runs a script as root on a Node.
    #[track_caller]
    pub fn on(&self, number: usize, script: &str) -> Ran {
        let process = self.nodes[number - 1].as_ref().expect("it has power").id();
        let mut enter = Command::new("nsenter");
        enter.args([
            format!("--target={process}"),
            format!("--pid=/proc/{process}/ns/pid_for_children"),
        ]);
        run(enter.args([
            "--mount",
            "--net",
            "bash",
            "-ec",
            &format!("PATH=/run/programs:$PATH; {script}"),
        ]))
    }

    /// The network namespace of a Node that has power.
    #[track_caller]
    pub fn node_namespace(&self, number: usize) -> PathBuf {
        let process = self.nodes[number - 1].as_ref().expect("it has power").id();
        format!("/proc/{process}/ns/net").into()
    }

    /// The network namespaces of the Pods on all Nodes.
    pub fn pod_namespaces(&self) -> Vec<PathBuf> {
        let list = |node: &Child| std::fs::read_dir(format!("/proc/{}/root/run/netns", node.id()));
        self.nodes
            .iter()
            .flatten()
            .flat_map(list)
            .flatten()
            .flatten()
            .map(|entry| entry.path())
            .collect()
    }

    /// Restarts a Node's kube-proxy in iptables mode. The Node boots in nftables mode.
    #[track_caller]
    pub fn use_iptables_mode(&self, number: usize) {
        let script = format!(
            "former=$(pgrep -x kube-proxy); kill $former; tail --pid=$former -s 0.05 -f /dev/null
             for family in ip ip6; do nft \"add table $family kube-proxy; delete table $family kube-proxy\"; done
             sed s/nftables/iptables/ /run/settings/kube-proxy.yaml > /run/kube-proxy.yaml
             setsid --fork kube-proxy --config /run/kube-proxy.yaml --hostname-override node{number} \\
                 < /dev/null >> /run/cluster/node{number}/kube-proxy.log 2>&1"
        );
        self.on(number, &script).expect(0);
    }

    /// Adds an empty volume on a Node's disk.
    #[track_caller]
    pub fn add_volume(&self, number: usize) {
        let name = format!("volume-{:08x}", rand::random::<u32>());
        let on_node = format!("node{number}/disk/volumes/{name}");
        std::fs::create_dir_all(self.directory.join(on_node)).expect("a directory for the volume");
        let here = json!([{"key": "kubernetes.io/hostname", "operator": "In", "values": [format!("node{number}")]}]);
        let volume = json!({
            "apiVersion": "v1",
            "kind": "PersistentVolume",
            "metadata": {"name": name},
            "spec": {
                "capacity": {"storage": "10Gi"},
                "accessModes": ["ReadWriteOnce"],
                "storageClassName": "local",
                "local": {"path": format!("/var/volumes/{name}")},
                "nodeAffinity": {"required": {"nodeSelectorTerms": [{"matchExpressions": here}]}},
            },
        });
        let file = self.directory.join("volume.json");
        std::fs::write(&file, volume.to_string()).expect("writes");
        self.kubectl(&["apply", "--server-side", "-f", file.to_str().expect("text")])
            .expect(0);
    }

    /// The command that starts a shell on the LAN from outside, with these variables.
    pub fn shell_from_outside(&self, variables: &[(&str, String)]) -> String {
        let process = std::env::var("HOLDFAST_LAN_PID").expect("`namespaces` sets it");
        let kubeconfig = kubeconfig_of(&self.directory, "admin")
            .display()
            .to_string();
        let ours = [("PATH", self.search_path()), ("KUBECONFIG", kubeconfig)];
        let variables = ours
            .iter()
            .chain(variables)
            .map(|(name, value)| format!("{name}='{value}'"));
        let variables: Vec<String> = variables.collect();
        format!(
            "sudo nsenter --target {process} --net --mount env {} bash",
            variables.join(" ")
        )
    }

    /// Runs Helm as the administrator.
    #[track_caller]
    pub fn helm(&self, args: &[&str]) -> Ran {
        run(Command::new(tool("helm"))
            .args(args)
            .env("KUBECONFIG", kubeconfig_of(&self.directory, "admin")))
    }

    /// Packs an image with one program, for the Nodes that start later.
    pub fn add_image(&self, name: &str, file: &str, program: &str, args: &[&str]) {
        let images = self.directory.join("images");
        std::fs::create_dir_all(&images).expect("a directory for images");
        let mut image = Command::new(Path::new(SCRIPTS).join("image"));
        run(image
            .arg(name)
            .arg(images.join(file))
            .arg(program)
            .args(args))
        .expect(0);
    }
}
