//! Random faults under TCP and UDP flows of both families, behind a switch that suppresses ARP.
//!
//! After each fault, the Nodes have taken turns with each IP, no reply has reached another Pod, the
//! connections of the Pods that were not struck make progress, and `Ready` matches the traffic.

use std::collections::{BTreeMap, HashSet};
use std::net::{SocketAddr, UdpSocket};
use std::time::{Duration, Instant};

use holdfast_e2e::harness::Kind;
use holdfast_e2e::lab::Lab;
use holdfast_e2e::lab::cut::Cut;
use holdfast_e2e::lab::floating;
use holdfast_e2e::lab::host::Host::{Outside, Pod};
use holdfast_e2e::lab::host::{MANY, NODES, PARTNER, SECOND, SELECTED, V4, of_many};
use holdfast_e2e::lab::objects::applied_to;
use holdfast_e2e::lab::pool::{ConnectionPool, churn_connections, listen};
use holdfast_e2e::lab::route::{Connection, Route, expect_sources};
use holdfast_e2e::lab::ticker::Ticker;
use holdfast_e2e::lab::wait::{until, until_within};
use holdfast_test_support::seed;
use rand::rngs::StdRng;
use rand::seq::SliceRandom;
use rand::{RngExt, SeedableRng};
use serde_json::json;

use crate::fabric::{expect_ready, suppress_arp};

/// Two Pods with one block of ports would share several.
const FLOWS_PER_FAMILY: usize = 100;
const BUSY_NODE: u8 = 3;
/// The ports of the smallest spare block, which is all that a new Pod may have after a failover.
const SPARE_PORTS_MIN: usize = 7;

#[derive(Clone, Copy, Debug)]
enum Fault {
    Drain,
    /// At a failpoint of the Node that gives the IP up, or of the one that takes it.
    KillGiver(&'static str),
    KillTaker(&'static str),
    PowerCut,
    Partition,
    AbsentAgent,
    RecreatedPod,
    /// The Pod with a floating IP is deleted by force, perhaps on a Node that is cut off.
    MovedFloatingPod,
    /// Alone, or together with a power cut of the Egress Node.
    LeaderDeath,
    LeaderDeathAndPowerCut,
    /// The Egress gets so many Pods that each block is divided, and loses them again.
    ScaleUp,
}

const FAULTS: [Fault; 16] = [
    Fault::LeaderDeath,
    Fault::LeaderDeathAndPowerCut,
    Fault::ScaleUp,
    Fault::MovedFloatingPod,
    Fault::MovedFloatingPod,
    Fault::Drain,
    Fault::KillGiver("released"),
    Fault::KillGiver("unmapped"),
    Fault::KillTaker("mapped"),
    Fault::KillTaker("addressed"),
    Fault::KillTaker("announced"),
    Fault::PowerCut,
    Fault::Partition,
    Fault::AbsentAgent,
    Fault::RecreatedPod,
    Fault::RecreatedPod,
];

/// A Node, and how often its Pod was recreated.
type Tag = [u8; 2];
/// A server sends to each for ever, whatever has become of its Pod.
type Clients = HashSet<(SocketAddr, Tag)>;

struct Flow {
    socket: UdpSocket,
    tag: Tag,
    answered_at: Option<Instant>,
}

struct Datagrams {
    servers: [(UdpSocket, Clients); 2],
    flows: Vec<Flow>,
    misdelivered: Vec<(Tag, Tag)>,
}

impl Datagrams {
    fn exchange(&mut self) -> Duration {
        let mut tag = Tag::default();
        for flow in &mut self.flows {
            while flow.socket.recv(&mut tag).is_ok() {
                flow.answered_at = Some(Instant::now());
                self.misdelivered
                    .extend((tag != flow.tag).then_some((tag, flow.tag)));
            }

            drop(flow.socket.send(&flow.tag));
            for (server, clients) in &mut self.servers {
                while let Ok((_, source)) = server.recv_from(&mut tag) {
                    clients.insert((source, tag));
                }
            }
        }

        for (server, clients) in &self.servers {
            for (source, tag) in clients {
                drop(server.send_to(tag, source));
            }
        }
        Duration::from_millis(300)
    }
}

struct Run<'a> {
    lab: &'a mut Lab,
    random: StdRng,
    datagrams: Ticker<Datagrams>,
    /// By the Node of their Pod.
    connections: BTreeMap<u8, Vec<Connection>>,
    /// The connections of the busy Pod, most of which are on shared ports.
    pools: Vec<ConnectionPool>,
    recreations: BTreeMap<u8, u8>,
    /// How often each Pod has opened its flows.
    starts: BTreeMap<Tag, usize>,
    floating_node: u8,
}

fn bind(address: std::net::IpAddr) -> UdpSocket {
    let socket = UdpSocket::bind((address, 0)).expect("binds");
    socket.set_nonblocking(true).expect("it need not block");
    socket
}

impl Run<'_> {
    fn start_flows(&mut self, node: u8) {
        let pod = Pod(node, 'a');
        expect_sources(&[pod], SECOND);
        self.connections.insert(
            node,
            Route::to_partner(&[pod])
                .into_iter()
                .map(Route::connect)
                .collect(),
        );

        if node == BUSY_NODE {
            for address in PARTNER {
                let server = listen(address);
                churn_connections(pod, &server, 2_100);
                self.pools.push(ConnectionPool::open(pod, &server, 100));
            }
            assert!(self.pools.iter().all(|pool| pool.count_shared() > 50));
        }

        let tag = [node, self.recreations.get(&node).copied().unwrap_or(0)];
        *self.starts.entry(tag).or_default() += 1;
        let Datagrams { servers, flows, .. } = &mut *self.datagrams.state();
        let ends = servers
            .iter()
            .zip(pod.addresses())
            .cycle()
            .take(2 * FLOWS_PER_FAMILY);
        pod.enter(|| {
            for ((server, _), own) in ends {
                let socket = bind(own);
                socket
                    .connect(server.local_addr().expect("it is bound"))
                    .expect("it has a route");
                flows.push(Flow {
                    socket,
                    tag,
                    answered_at: None,
                });
            }
        });
    }

    fn stop_flows(&mut self, node: u8) {
        self.connections.remove(&node);
        if node == BUSY_NODE {
            self.pools.clear();
        }
        self.datagrams
            .state()
            .flows
            .retain(|flow| flow.tag[0] != node);
    }

    fn strike(&mut self, fault: Fault) {
        let address = SECOND[self.random.random_range(0..2)];
        let host = self.lab.replicas.carriers()[&address];
        let other = (host + self.random.random_range(0..3_u8)) % 4 + 1;
        println!("{fault:?}: {address} is on node{host}, and the other is node{other}");

        let expect_move = |lab: &Lab| lab.replicas.expect_realised(&SECOND, |node| node != host);
        match fault {
            Fault::Drain => {
                self.lab.replicas.holdfast(&format!("drain node{host}"));
                expect_move(self.lab);
                self.lab.replicas.holdfast(&format!("undrain node{host}"));
            }
            Fault::KillGiver(step) | Fault::KillTaker(step) => {
                let victim = if matches!(fault, Fault::KillGiver(_)) {
                    host
                } else {
                    other
                };
                self.lab.agent(victim).stop_at(step);
                self.lab.replicas.pin("second", &[address], other);
                self.lab.agent(victim).expect_stopped();
                self.lab.agent(victim).kill();
                self.lab
                    .replicas
                    .holdfast(&format!("unpin second --address {address}"));
            }
            Fault::LeaderDeath => self.kill_leader(),
            Fault::ScaleUp => self.scale_up(),
            Fault::PowerCut | Fault::LeaderDeathAndPowerCut => {
                if matches!(fault, Fault::LeaderDeathAndPowerCut) {
                    self.kill_leader();
                }

                // The switch's port stays up, as a VM's does.
                self.stop_flows(host);
                self.lab.power_off(host);
                expect_move(self.lab);
            }
            Fault::Partition => {
                let cut = Cut::off_the_group(host);
                expect_move(self.lab);
                cut.mend();
            }
            Fault::AbsentAgent => {
                self.lab.agent(host).kill();
                expect_move(self.lab);
                Route::new(Pod(host, 'a'), Outside, usize::from(address.is_ipv6()))
                    .expect_dropped();
                self.lab
                    .objects
                    .expect_denied("second", &["have no way out"]);
                expect_ready(self.lab, "second", "False");
            }
            Fault::MovedFloatingPod => {
                floating::expect_long_lease(self.floating_node);
                let cut = self
                    .random
                    .random::<bool>()
                    .then(|| Cut::off_the_group(self.floating_node));
                self.floating_node = 3 - self.floating_node;
                self.lab.objects.delete(Kind::Pod, "db-0");
                floating::start_ordinal(self.lab, Pod(self.floating_node, 'b'));
                if let Some(cut) = cut {
                    floating::expect_reason(self.lab, "until its long lease");
                    cut.mend();
                }
            }
            Fault::RecreatedPod => _ = self.recreate_pod(),
        }
    }

    /// Returns its Node.
    fn recreate_pod(&mut self) -> u8 {
        let node = self.random.random_range(1..=4);
        let pod = Pod(node, 'a');
        self.stop_flows(node);
        self.lab.objects.delete(Kind::Pod, &pod.to_string());
        Route::new(pod, Outside, V4).expect_dropped();

        self.lab
            .objects
            .create_pod(&pod.to_string(), pod, &pod.addresses());
        *self.recreations.entry(node).or_default() += 1;
        node
    }

    fn kill_leader(&mut self) {
        let leader = self.lab.replicas.group.leader();
        self.lab.replicas.kill(leader);
    }

    /// The first Pods' connections keep their ports in the halves that they lose, and a Pod that is
    /// recreated meanwhile gets one of the small blocks.
    fn scale_up(&mut self) {
        let select = |lab: &Lab, pods: &[String]| {
            lab.objects.patch(
                Kind::Egress,
                "second",
                &json!({"spec": {"appliedTo": applied_to(pods)}}),
            );
        };
        let usual: Vec<String> = SELECTED.iter().map(ToString::to_string).collect();
        let added: Vec<String> = (1..=12).map(|number| format!("added{number}")).collect();

        for (name, number) in added.iter().zip(1..) {
            self.lab.objects.create_pod(name, MANY, &[of_many(number)]);
        }
        select(self.lab, &[&usual[..], &added].concat());
        for name in &added {
            let explain = || {
                self.lab
                    .replicas
                    .holdfast(&format!("explain default/{name} --to {}", PARTNER[0]))
            };
            until("the Pod has a block", explain, |text| {
                text.contains("SNAT to")
            });
        }

        let node = self.recreate_pod();
        self.start_flows(node);

        self.lab.replicas.holdfast("leader transfer");
        for name in &added {
            self.lab.objects.delete(Kind::Pod, name);
        }
        select(self.lab, &usual);
    }

    /// Every flow must be answered. While a host listens, a recreated Pod may have only a spare block.
    /// After a power cut of its Node, its own earlier flows may fill that.
    fn expect_answers(&self) {
        let now = Some(Instant::now());
        let find_stuck = |is_patient: bool| {
            let mut answered = BTreeMap::<_, usize>::new();
            for flow in &self.datagrams.state().flows {
                let is_ipv6 = flow.socket.local_addr().expect("it is bound").is_ipv6();
                *answered.entry((flow.tag, is_ipv6)).or_default() +=
                    usize::from(flow.answered_at >= now);
            }

            answered.into_iter().find(|&((tag, is_ipv6), count)| {
                let may_have_spare =
                    || tag[1] > 0 && self.lab.is_listening(&[SECOND[usize::from(is_ipv6)]]);
                let is_served = count >= SPARE_PORTS_MIN || (is_patient && self.starts[&tag] > 1);
                count < FLOWS_PER_FAMILY && !(is_served && may_have_spare())
            })
        };
        until(
            "every flow is answered",
            || find_stuck(true),
            Option::is_none,
        );
        until_within(
            Duration::from_secs(130),
            "no Pod waits",
            || find_stuck(false),
            Option::is_none,
        );
    }

    fn check_recovery(&mut self) {
        self.lab.revive();
        self.lab.expect_working_links();
        self.lab.replicas.expect_realised(&SECOND, |_| true);
        for node in NODES {
            if !self.connections.contains_key(&node) {
                self.start_flows(node);
            }
        }

        // This is more than a window, so that an entry which misses it is of no use afterwards.
        for connection in self.connections.values().flatten() {
            connection.upload(300_000);
            connection.download(300_000);
        }
        self.pools.iter().for_each(ConnectionPool::expect_all_alive);

        self.expect_answers();
        assert_eq!(self.datagrams.state().misdelivered.first(), None);
        expect_ready(self.lab, "second", "True");
        floating::expect_working(self.lab, Pod(self.floating_node, 'b'));
        self.lab.judge();
        *self.lab.floating_nodes.lock() = vec![self.floating_node];
    }
}

pub fn traffic_and_status_survive_random_faults(lab: &mut Lab) {
    suppress_arp(lab);
    floating::create_set(lab);
    floating::start_ordinal(lab, Pod(1, 'b'));
    lab.objects.create_egress("second", &SELECTED, SECOND);
    lab.replicas.expect_realised(&SECOND, |_| true);
    lab.expect_shared_udp_ports(&SECOND);
    let datagrams = Datagrams {
        servers: PARTNER.map(|address| (Outside.enter(|| bind(address)), HashSet::new())),
        flows: Vec::new(),
        misdelivered: Vec::new(),
    };
    let mut run = Run {
        lab,
        random: StdRng::seed_from_u64(seed()),
        datagrams: Ticker::start(datagrams, Datagrams::exchange),
        connections: BTreeMap::new(),
        pools: Vec::new(),
        recreations: BTreeMap::new(),
        starts: BTreeMap::new(),
        floating_node: 1,
    };
    run.check_recovery();

    let mut faults = FAULTS.repeat(2);
    faults.shuffle(&mut run.random);
    for fault in faults {
        run.strike(fault);
        run.check_recovery();
    }

    // The shared ports open now, and must not be those of ended flows.
    run.lab.expect_shared_udp_ports(&SECOND);
    run.check_recovery();
}
