//! Pods that name themselves in every packet (`bin/talker.rs`), and the outside host that judges
//! their sources.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr, TcpListener, UdpSocket};
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;
use std::thread;
use std::time::{Duration, SystemTime};

use holdfast_test_support::run;
use parking_lot::Mutex;
use serde_json::{Value, json};

use super::nodes::Cluster;
use crate::lab::host::Host::{Node, Outside};
use crate::lab::host::{Dual, V4, V6, is_of_pools};
use crate::lab::objects::POOLS;
use crate::lab::wait::until_within;

const IMAGE: &str = "localhost/talker:1";
const PORT: u16 = 7000;
/// A Node's boot, its CNI's start and a kubelet's backoff fit into this.
const PATIENCE: Duration = Duration::from_mins(6);

/// What a Pod may send from.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Role {
    /// An Egress with these IPs selects its label `app: selected`.
    Selected(Dual),
    Floating(Dual),
    /// Nothing selects it, so it is masqueraded.
    Stranger,
}

#[derive(Clone, Debug)]
pub struct Talker {
    pub namespace: &'static str,
    /// No other Pod has ever had it.
    pub name: String,
    pub node: u8,
    pub role: Role,
}

impl Talker {
    fn list_sources(&self) -> Dual {
        match self.role {
            Role::Selected(ips) | Role::Floating(ips) => ips,
            Role::Stranger => Node(self.node).addresses(),
        }
    }

    fn build_pod(&self) -> Value {
        let mut args = vec![self.name.clone(), "/log/talkers".to_owned()];
        args.extend(list_servers().map(|it| it.to_string()));

        let mut pod = json!({
            "apiVersion": "v1",
            "kind": "Pod",
            "metadata": {"namespace": self.namespace, "name": self.name},
            "spec": {
                "nodeName": Node(self.node).to_string(),
                "terminationGracePeriodSeconds": 1,
                "automountServiceAccountToken": false,
                "volumes": [{"name": "log", "hostPath": {"path": "/run/cluster"}}],
                "containers": [{
                    "name": "talker",
                    "image": IMAGE,
                    "args": args,
                    "volumeMounts": [{"name": "log", "mountPath": "/log"}],
                }],
            },
        });

        match self.role {
            Role::Selected(_) => pod["metadata"]["labels"] = json!({"app": "selected"}),
            Role::Floating(ips) => {
                pod["metadata"]["annotations"] = json!({
                    "holdfast.dev/floating-ip-pools": POOLS.join(","),
                    "ipam.antrea.io/pod-ips": ips.map(|it| it.to_string()).join(","),
                });
            }
            Role::Stranger => {}
        }
        pod
    }
}

/// A `postStart` hook that fails unless it reaches the outside.
pub fn build_hook() -> Value {
    let command = json!(["talker", "--once", "-", list_servers()[V4].to_string()]);
    json!({"postStart": {"exec": {"command": command}}})
}

fn list_servers() -> [SocketAddr; 2] {
    Outside.addresses().map(|it| SocketAddr::new(it, PORT))
}

#[derive(Debug)]
struct Datagram {
    name: String,
    /// When its process started.
    run: SystemTime,
    is_lasting: bool,
    round: u64,
    /// How long its process had run.
    age: Duration,
    source: IpAddr,
    at: SystemTime,
}

impl Datagram {
    fn parse(text: &str, source: IpAddr) -> Option<Datagram> {
        let [name, run, flow, round, age] = text.split(' ').collect::<Vec<_>>()[..] else {
            return None;
        };

        Some(Datagram {
            name: name.to_owned(),
            run: SystemTime::UNIX_EPOCH + Duration::from_micros(run.parse().ok()?),
            is_lasting: flow == "lasting",
            round: round.parse().ok()?,
            age: Duration::from_millis(age.parse().ok()?),
            source,
            at: SystemTime::now(),
        })
    }
}

/// It answers each lasting flow, and probes each floating IP, with the IP that it sends to.
pub struct Judge {
    log: PathBuf,
    talkers: BTreeMap<String, Talker>,
    heard: Arc<Mutex<Vec<Datagram>>>,
    floating_ips: Arc<Mutex<Vec<IpAddr>>>,
    /// For a Node, the time from its power-on until its first agent had closed it.
    boots: Vec<(u8, Range<SystemTime>)>,
}

impl Judge {
    /// Call it before the Nodes start, which then import the image.
    pub fn start(cluster: &Cluster, talker: &str) -> Judge {
        cluster.add_image(IMAGE, "talker.tar", talker, &[]);
        let judge = Judge {
            log: cluster.directory.join("talkers"),
            talkers: BTreeMap::new(),
            heard: Arc::default(),
            floating_ips: Arc::default(),
            boots: Vec::new(),
        };

        for server in list_servers() {
            let socket = Arc::new(
                Outside
                    .enter(|| UdpSocket::bind(server))
                    .expect("the port is free"),
            );
            rustix::net::sockopt::set_socket_recv_buffer_size_force(&socket, 1 << 24)
                .expect("root may");
            let (receiver, heard) = (socket.clone(), judge.heard.clone());
            thread::spawn(move || receive(&receiver, &heard));
            let floating_ips = judge.floating_ips.clone();
            thread::spawn(move || probe(&socket, &floating_ips));

            let listener = Outside
                .enter(|| TcpListener::bind(server))
                .expect("the port is free");
            thread::spawn(move || listener.incoming().for_each(drop));
        }
        judge
    }

    /// Returns its Pod, for the caller to create.
    pub fn admit(&mut self, talker: &Talker) -> Value {
        if let Role::Floating(ips) = talker.role {
            self.floating_ips.lock().extend(ips);
        }
        self.talkers.insert(talker.name.clone(), talker.clone());
        talker.build_pod()
    }

    /// Starts a Node, and waits until its agent has closed it. Returns that time.
    pub fn boot(&mut self, cluster: &mut Cluster, node: u8) -> Range<SystemTime> {
        let began = SystemTime::now();
        cluster.power_on(node.into());

        let namespace = cluster.node_namespace(node.into());
        until_within(
            PATIENCE,
            "the agent has its table",
            || has_table(&namespace),
            |it| *it,
        );
        let closed = SystemTime::now();
        self.boots.push((node, began..closed));
        began..closed
    }

    /// How often a Pod has logged this.
    pub fn count(&self, talker: &Talker, text: &str) -> usize {
        let line = format!("{} {text}", talker.name);
        self.read_log().lines().filter(|it| *it == line).count()
    }

    fn read_log(&self) -> String {
        std::fs::read_to_string(&self.log).unwrap_or_default()
    }

    /// Waits until a Pod's process has started this many times.
    #[track_caller]
    pub fn await_start(&self, talker: &Talker, count: usize) {
        let what = format!("{talker:?} has started {count} times");
        until_within(
            PATIENCE,
            &what,
            || self.count(talker, "started"),
            |it| *it >= count,
        );
    }

    /// Waits until each Pod is heard in both families from now on, and has had traffic for its own IPs.
    #[track_caller]
    pub fn await_traffic(&self, talkers: &[Talker]) {
        let skipped = self.heard.lock().len();
        let is_silent = |talker: &&Talker| {
            !talker.list_sources().into_iter().all(|source| {
                let is_heard = |it: &Datagram| it.name == talker.name && it.source == source;
                self.heard.lock()[skipped..].iter().any(is_heard)
                    && self.count(talker, &format!("got {source}")) > 0
            })
        };

        let list_silent = || {
            self.assert_sources();
            talkers.iter().filter(is_silent).collect::<Vec<_>>()
        };
        until_within(PATIENCE, "no Pod is silent", list_silent, Vec::is_empty);
    }

    /// How long after its start a Pod was heard in both families.
    pub fn find_delay(&self, talker: &Talker) -> Option<Duration> {
        let heard = self.heard.lock();
        let find = |source: IpAddr| {
            heard
                .iter()
                .find(|it| it.name == talker.name && it.source == source)
        };
        let [four, six] = talker.list_sources().map(find);
        Some(four?.age.max(six?.age))
    }

    /// When the first process that is not a stranger's started on a Node after a moment.
    pub fn find_first_start(&self, node: u8, since: SystemTime) -> Option<SystemTime> {
        let counts = |it: &&Datagram| {
            let talker = &self.talkers[&it.name];
            it.run > since && talker.node == node && talker.role != Role::Stranger
        };
        self.heard
            .lock()
            .iter()
            .filter(counts)
            .map(|it| it.run)
            .min()
    }

    /// How many datagrams have left with their Node's IP before a boot's first agent.
    pub fn count_excused(&self) -> usize {
        let is_wrong = |it: &&Datagram| !self.talkers[&it.name].list_sources().contains(&it.source);
        self.heard.lock().iter().filter(is_wrong).count()
    }

    fn is_booting(&self, node: u8, at: SystemTime) -> bool {
        self.boots
            .iter()
            .any(|(of, boot)| *of == node && boot.contains(&at))
    }

    /// Asserts the sources, the receivers, and that no running stranger has lost a datagram.
    #[track_caller]
    pub fn assert_all(&self) {
        self.assert_sources();
        self.assert_receivers();
        self.assert_no_gaps();
    }

    #[track_caller]
    fn assert_sources(&self) {
        let mut wrong = BTreeMap::<String, usize>::new();
        for datagram in &*self.heard.lock() {
            let talker = &self.talkers[&datagram.name];
            let is_excused =
                !is_of_pools(datagram.source) && self.is_booting(talker.node, datagram.at);
            if !talker.list_sources().contains(&datagram.source) && !is_excused {
                *wrong
                    .entry(format!("{} from {}", talker.name, datagram.source))
                    .or_default() += 1;
            }
        }
        assert!(
            wrong.is_empty(),
            "so many datagrams had a wrong source: {wrong:#?}"
        );
    }

    #[track_caller]
    fn assert_receivers(&self) {
        let log = self.read_log();
        let received = log.lines().filter_map(|line| line.split_once(" got "));
        let is_wrong = |(name, ip): &(&str, &str)| {
            let ip = ip.parse().expect("the judge sends IPs");
            is_of_pools(ip) && !self.talkers[*name].list_sources().contains(&ip)
        };

        let wrong: BTreeSet<_> = received.filter(is_wrong).collect();
        assert!(
            wrong.is_empty(),
            "Pods got the traffic of others' IPs: {wrong:#?}"
        );
    }

    #[track_caller]
    fn assert_no_gaps(&self) {
        let heard = self.heard.lock();
        let mut rounds = BTreeMap::<_, BTreeSet<u64>>::new();
        for datagram in heard.iter() {
            let talker = &self.talkers[&datagram.name];
            // The first agent closes before it knows the Pods that have outrun it.
            if talker.role == Role::Stranger && !self.is_booting(talker.node, datagram.run) {
                let flow = (
                    &talker.name,
                    datagram.run,
                    datagram.source,
                    datagram.is_lasting,
                );
                rounds.entry(flow).or_default().insert(datagram.round);
            }
        }

        for (flow, rounds) in rounds {
            let gap = rounds
                .iter()
                .zip(rounds.iter().skip(1))
                .find(|(one, next)| **one + 1 < **next);
            assert!(
                gap.is_none(),
                "{flow:?} was interrupted between the rounds {gap:?}"
            );
        }
    }
}

fn has_table(namespace: &Path) -> bool {
    let mut nft = Command::new("nsenter");
    nft.arg(format!("--net={}", namespace.display()));
    run(nft.args(["nft", "list", "tables"]))
        .out
        .contains("inet holdfast")
}

fn receive(socket: &UdpSocket, heard: &Mutex<Vec<Datagram>>) {
    let mut buffer = [0; 128];
    while let Ok((length, source)) = socket.recv_from(&mut buffer) {
        let text = String::from_utf8_lossy(&buffer[..length]);
        let datagram = Datagram::parse(&text, source.ip()).expect("only talkers send here");

        if datagram.is_lasting {
            drop(socket.send_to(source.ip().to_string().as_bytes(), source));
        }
        heard.lock().push(datagram);
    }
}

/// The probes come from another port than the replies, so that they open connections of their own.
fn probe(server: &UdpSocket, floating_ips: &Mutex<Vec<IpAddr>>) {
    let own = server.local_addr().expect("it is bound").ip();
    let socket = Outside
        .enter(|| UdpSocket::bind((own, 0)))
        .expect("a socket");
    let family = if own.is_ipv4() { V4 } else { V6 };

    loop {
        for ip in floating_ips.lock().iter().skip(family).step_by(2) {
            drop(socket.send_to(ip.to_string().as_bytes(), (*ip, PORT)));
        }
        thread::sleep(Duration::from_millis(100));
    }
}
