//! SNAT source ports when several Pods share an egress IP.

use std::collections::BTreeMap;
use std::net::{SocketAddr, TcpListener, TcpStream, UdpSocket};
use std::time::Duration;

use holdfast_e2e::harness::Kind;
use holdfast_e2e::lab::Lab;
use holdfast_e2e::lab::cut::Cut;
use holdfast_e2e::lab::host::Host::{self, Pod};
use holdfast_e2e::lab::host::{MAIN, MANY, NODES, PARTNER, SELECTED, V4, V6, of_many};
use holdfast_e2e::lab::objects::applied_to;
use holdfast_e2e::lab::route::{Connection, Route, expect_sources};
use holdfast_e2e::lab::wait::{until, until_within};
use serde_json::json;

/// All Pods bind this port.
const SHARED_PORT: u16 = 22_000;
const PODS: [Host; 3] = [Pod(1, 'a'), Pod(3, 'a'), Pod(4, 'a')];
const ATTEMPTS_MAX: usize = 8;
const ATTEMPT: Option<Duration> = Some(Duration::from_millis(50));

/// A Pod's UDP flow to a server that all Pods share. Each datagram has the Pod's name.
struct Flow<'a> {
    name: String,
    client: UdpSocket,
    server: &'a UdpSocket,
}

impl Flow<'_> {
    fn open(pod: Host, server: &UdpSocket) -> Flow<'_> {
        let to = server.local_addr().expect("it is bound");
        let binds = pod.addresses()[usize::from(to.is_ipv6())];
        let client = pod
            .enter(|| UdpSocket::bind((binds, SHARED_PORT)))
            .expect("the port is free");
        client
            .connect(to)
            .and(client.set_read_timeout(ATTEMPT))
            .expect("it has a route");
        Flow {
            name: pod.to_string(),
            client,
            server,
        }
    }

    /// Sends until the server hears it, and returns the source that the server saw.
    fn source(&self) -> SocketAddr {
        let heard = || {
            let mut text = [0; 8];
            self.client.send(self.name.as_bytes()).ok()?;
            let (length, source) = self.server.recv_from(&mut text).ok()?;
            (text[..length] == *self.name.as_bytes()).then_some(source)
        };
        until(
            &format!("the server hears {}", self.name),
            heard,
            Option::is_some,
        )
        .expect("it has heard")
    }

    /// The names in the datagrams that have arrived.
    fn received(&self) -> Vec<String> {
        let next = || {
            let mut text = [0; 8];
            self.client
                .recv(&mut text)
                .ok()
                .map(|length| String::from_utf8_lossy(&text[..length]).into_owned())
        };
        std::iter::from_fn(next).collect()
    }
}

/// The Pods speak in the opposite order after the failover, so a port for whoever comes first would
/// change hands.
pub fn no_pod_receives_the_traffic_of_another_after_a_failover(lab: &mut Lab) {
    lab.main_egress_on(2);
    expect_certified_blocks(lab, &PODS);
    let servers = PARTNER.map(|address| {
        Host::Outside
            .enter(|| UdpSocket::bind((address, 0)))
            .expect("a socket")
    });
    for server in &servers {
        server.set_read_timeout(ATTEMPT).expect("Linux has it");
    }
    let flows: Vec<Flow> = servers
        .iter()
        .flat_map(|server| PODS.map(|pod| Flow::open(pod, server)))
        .collect();
    let sources: Vec<SocketAddr> = flows.iter().map(Flow::source).collect();
    // The wildcard addresses of both families cannot share a port.
    let bound = |route: Route| Route {
        binds: route.client.addresses()[usize::from(route.listens.is_ipv6())],
        ..route
    };
    let routes = Route::to_partner(&PODS);
    let connections: Vec<Connection> = routes
        .into_iter()
        .map(|it| bound(it).connect_from(SHARED_PORT))
        .collect();

    Cut::off_the_lan(2);
    lab.agent(2).kill();
    lab.expect_takeover(2);
    for (flow, source) in flows.iter().zip(&sources).rev() {
        let now = flow.source();
        for (addressee, source) in flows.iter().zip(&sources) {
            addressee
                .server
                .send_to(addressee.name.as_bytes(), source)
                .expect("it has a route");
        }
        let received = flow.received();
        assert!(
            received.iter().all(|it| *it == flow.name),
            "{} has received {received:?}",
            flow.name
        );
        assert!(
            !received.is_empty(),
            "{} had {source}, has {now}, and receives nothing",
            flow.name
        );
    }
    for flow in &flows {
        let received = flow.received();
        assert!(
            received.iter().all(|it| *it == flow.name),
            "{} has received {received:?}",
            flow.name
        );
    }
    // A segment that reaches the wrong Pod is answered by a reset, or is lost.
    for connection in connections.iter().rev() {
        connection.upload(1);
        connection.download(1);
    }
}

pub fn pods_keep_their_ports_if_the_agents_are_told_so(lab: &mut Lab) {
    for node in NODES {
        lab.agent(node).start(&["--source-ports=keep"], &[]);
    }
    lab.expect_sessions();
    lab.main_egress_on(2);
    for (port, route) in (SHARED_PORT + 1..).zip(Route::to_partner(&SELECTED)) {
        let seen = route
            .connect_from(port)
            .server
            .peer_addr()
            .expect("it is connected");
        assert!(
            MAIN.contains(&seen.ip()) && seen.port() == port,
            "port {port} of {route:?} became {seen}"
        );
    }
    lab.replicas.move_to("main", &MAIN, 3);
    expect_sources(&SELECTED, MAIN);
}

pub fn one_egress_keeps_its_ports(lab: &mut Lab) {
    lab.main_egress_on(2);
    lab.objects.patch(
        Kind::Egress,
        "main",
        &json!({"metadata": {"annotations": {"holdfast.dev/source-ports": "keep"}}}),
    );
    for pod in [Pod(1, 'a'), Pod(2, 'a')] {
        let explain = || lab.replicas.holdfast(&format!("explain default/{pod}"));
        until("the Pod has no block", explain, |it| {
            it.matches("SNAT to").count() == 2 && !it.contains("ports:")
        });
        for (family, port) in [(V4, 500), (V4, 60_000), (V6, 4_500), (V6, 40_000)] {
            let seen = send_from_ports(pod, &bind_server(family), port..port + 1);
            assert_eq!(seen, [(port, port)].into(), "{pod}");
        }
    }
}

pub fn bind_server(family: usize) -> UdpSocket {
    let server = Host::Outside
        .enter(|| UdpSocket::bind((Host::Outside.addresses()[family], 0)))
        .expect("a socket");
    server
        .set_read_timeout(Some(Duration::from_millis(100)))
        .expect("Linux has it");
    server
}

/// Sends from each port, until a flow fails. Returns the ports that the server has seen for them.
pub fn send_from_ports(
    pod: Host,
    server: &UdpSocket,
    ports: std::ops::Range<u16>,
) -> BTreeMap<u16, u16> {
    let to = server.local_addr().expect("it is bound");
    let send = |port| {
        let client = UdpSocket::bind((pod.addresses()[usize::from(to.is_ipv6())], port))
            .expect("the port is free");
        // A flow that draws a heard tuple loses that datagram.
        let (_, seen) = (0..ATTEMPTS_MAX).find_map(|_| {
            client.send_to(&[0], to).ok()?;
            server.recv_from(&mut [0]).ok()
        })?;
        assert!(MAIN.contains(&seen.ip()), "{seen}");
        server.send_to(&[0], seen).expect("a route");
        Some((port, seen.port()))
    };
    pod.enter(|| ports.map_while(send).collect())
}

/// Waits until the IPs of `main` have shared ports, and these Pods' UDP flows use their blocks.
pub fn expect_certified_blocks(lab: &Lab, pods: &[Host]) {
    lab.expect_shared_udp_ports(&MAIN);
    for (pod, family) in pods.iter().flat_map(|pod| [(*pod, V4), (*pod, V6)]) {
        let send = || send_from_ports(pod, &bind_server(family), 9_999..10_000);
        until(&format!("{pod} has its block"), send, |seen| {
            seen.values().any(|port| *port < 33_280)
        });
    }
}

/// On a busy machine, thousands of flows take longer than the 30 s for which conntrack keeps the
/// first.
fn keep_udp_flows(lab: &mut Lab) {
    for node in NODES {
        lab.set_sysctl(Host::Node(node), "netfilter/nf_conntrack_udp_timeout", 180);
    }
}

/// Gives the Egress `main` 66 idle Pods besides, which shrinks the IPv4 blocks to 504 ports or
/// fewer.
fn add_idle_pods(lab: &Lab) {
    let mut names: Vec<String> = SELECTED.iter().map(ToString::to_string).collect();
    for number in 1..=66 {
        names.push(format!("idle{number}"));
        lab.objects
            .create_pod(&format!("idle{number}"), MANY, &[of_many(number)]);
    }
    lab.objects.patch(
        Kind::Egress,
        "main",
        &json!({"spec": {"appliedTo": applied_to(&names)}}),
    );
    for pod in names[..4].iter().chain(names.last()).rev() {
        let explain = || {
            lab.replicas
                .holdfast(&format!("explain default/{pod} --to 203.0.113.1"))
        };
        until("the Nodes have the new blocks", explain, |it| {
            it.contains("SNAT to")
        });
    }
}

/// A running Pod keeps its divided block, even under a new Egress. The lab creates new Pods for the
/// next case.
fn delete_pods_with_divided_blocks(lab: &Lab) {
    for pod in SELECTED {
        lab.objects.delete(Kind::Pod, &pod.to_string());
    }
}

pub fn idle_neighbours_do_not_limit_a_pods_connections(lab: &mut Lab) {
    lab.main_egress_on(2);
    add_idle_pods(lab);
    // The server closes first, so each connection stays in TIME_WAIT.
    for pod in [Pod(1, 'a'), Pod(2, 'a')] {
        let listener = Host::Outside
            .enter(|| TcpListener::bind("203.0.113.1:0"))
            .expect("a socket");
        let to = listener.local_addr().expect("it is bound");
        let connect = |_: &u32| {
            TcpStream::connect_timeout(&to, Duration::from_millis(900))
                .and_then(|_client| listener.accept().map(drop))
                .is_ok()
        };
        assert_eq!(
            pod.enter(|| (0..2_000).take_while(connect).count()),
            2_000,
            "{pod}"
        );
    }

    delete_pods_with_divided_blocks(lab);
}

pub fn a_full_block_overflows_and_no_other_pod_gets_those_ports_after_a_failover(lab: &mut Lab) {
    lab.main_egress_on(2);
    add_idle_pods(lab);
    keep_udp_flows(lab);
    expect_certified_blocks(lab, &PODS);
    let servers = [V4, V6].map(bind_server);
    let ranges = [(V4, 600..630), (V4, 10_000..11_000), (V6, 10_000..12_500)];
    let cases: Vec<_> = ranges
        .iter()
        .flat_map(|(family, ports)| PODS.map(|pod| (pod, *family, ports.clone())))
        .collect();
    let send_all = || {
        let all = cases.iter().flat_map(|&(pod, ref family, ref ports)| {
            // A Node that gets the IP converts the connections of its own Pods just afterwards.
            let send = || send_from_ports(pod, &servers[*family], ports.clone());
            let seen = until(&format!("{pod} sends from {ports:?}"), send, |seen| {
                seen.len() == ports.len()
            });
            assert!(
                seen.iter()
                    .all(|(own, seen)| (*own < 1024) == (*seen < 1024))
            );
            seen.into_iter()
                .map(move |(own, seen)| ((*family, seen), (pod, own)))
        });
        all.collect::<BTreeMap<_, _>>()
    };
    let first = send_all();
    for node in [1, 2] {
        lab.replicas.move_to("main", &MAIN, node);
        expect_sources(&PODS, MAIN);
        let changed = send_all()
            .into_iter()
            .find(|(seen, owner)| first.get(seen) != Some(owner));
        assert_eq!(changed, None, "the move to node{node} keeps all ports");
    }

    // The next leader has the certificates from the ledger.
    lab.replicas.kill(lab.replicas.group.leader());
    Cut::off_the_lan(2);
    lab.agent(2).kill();
    lab.expect_takeover(2);
    expect_sources(&PODS, MAIN);

    // A flow in its block keeps its port, and the server goes on sending to the others.
    let is_shared = |port: u16| matches!(port, 512..1024 | 33_280..);
    let (shared, in_blocks): (Vec<_>, Vec<_>) =
        first.iter().partition(|((_, port), _)| is_shared(*port));
    assert!(!shared.is_empty() && !in_blocks.is_empty());
    for &(&(family, seen), &(pod, own)) in &in_blocks {
        let send = || send_from_ports(pod, &servers[family], own..own + 1);
        let again = until(&format!("{pod} sends from {own}"), send, |it| {
            !it.is_empty()
        });
        assert_eq!(again, [(own, seen)].into(), "{pod}");
    }
    let send_late_replies = || {
        for ((family, port), _) in &shared {
            servers[*family]
                .send_to(&[0], (MAIN[*family], *port))
                .expect("a route");
        }
        std::thread::sleep(Duration::from_secs(1));
        lab.is_listening(&MAIN)
    };
    until_within(
        Duration::from_secs(125),
        "no host listens",
        send_late_replies,
        |it| !it,
    );

    for (key @ (_, port), (pod, _)) in send_all() {
        if let Some((earlier, _)) = first.get(&key) {
            assert!(
                !is_shared(port) && *earlier == pod,
                "{pod} has {key:?} of {earlier}"
            );
        }
    }

    delete_pods_with_divided_blocks(lab);
}

pub fn exhaustion_names_the_pod(lab: &mut Lab) {
    lab.main_egress_on(2);
    keep_udp_flows(lab);
    expect_certified_blocks(lab, &PODS);
    let server = bind_server(V4);
    let passed = send_from_ports(Pod(1, 'a'), &server, 2_000..30_000).len();
    println!("{passed} flows passed");
    assert!((13_000..28_000).contains(&passed));
    let message = lab.objects.expect_fault("main", "PortsExhausted");
    assert!(message.contains("Pod default/pod1a"), "{message}");
    assert_eq!(
        send_from_ports(Pod(3, 'a'), &server, 2_000..3_000).len(),
        1_000,
        "another Pod still has its block"
    );
    let full = || Host::Node(1).shell("nft list set inet holdfast full4");
    let flow = format!(
        "10.241.0.11 . 203.0.113.1 . {}",
        server.local_addr().expect("it is bound").port()
    );
    until(
        "the agent has counted the block's connections",
        full,
        |it| it.contains(&flow),
    );
}
