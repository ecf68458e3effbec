//! The fence on every path by which a frame can leave a Node, as the switch sees it.

use std::io::ErrorKind;
use std::net::{SocketAddr, UdpSocket};
use std::time::Duration;

use holdfast_e2e::lab::Lab;
use holdfast_e2e::lab::flows::Flows;
use holdfast_e2e::lab::host::Host::{self, Node, Outside, Pod, Router};
use holdfast_e2e::lab::host::{MAIN, V4, V6, ip};
use holdfast_e2e::lab::route::{PORT, Route};
use holdfast_e2e::lab::ticker::Ticker;
use holdfast_e2e::lab::wait::until;

/// The Service whose endpoint is the outside host.
const SERVICE: [&str; 2] = ["10.96.0.11", "fd96::11"];
/// How often the observer asks after the takeover. Each sender has had ten turns by then.
const ROUNDS: u64 = 40;

#[derive(Clone, Copy, Debug)]
enum Fault {
    Pause,
    Kill,
}

/// When the bridge of the Node gets another port to the switch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum NewPort {
    Never,
    BeforeTheFault,
    AfterTheFault,
}

pub fn no_frame_leaves_without_a_lease(lab: &mut Lab) {
    lab.main_egress_on(1);
    // The Pods of node1 and node2 are routed, and node2 has no bridge.
    for (node, calls_netfilter) in [(1, false), (1, true), (2, false), (3, false), (4, true)] {
        let ports = [
            NewPort::Never,
            NewPort::BeforeTheFault,
            NewPort::AfterTheFault,
        ];
        for port in ports.into_iter().take(if node > 2 { 3 } else { 1 }) {
            for fault in [Fault::Pause, Fault::Kill] {
                println!(
                    "node{node}, br_netfilter {calls_netfilter}, new port {port:?}, {fault:?}"
                );
                for name in [
                    "bridge/bridge-nf-call-iptables",
                    "bridge/bridge-nf-call-ip6tables",
                ] {
                    lab.set_sysctl(Node(node), name, calls_netfilter.into());
                }
                lose_lease(lab, node, port, fault);
            }
        }
    }
}

fn lose_lease(lab: &mut Lab, node: u8, port: NewPort, fault: Fault) {
    lab.replicas.move_to("main", &MAIN, node);
    if port == NewPort::BeforeTheFault {
        replace_port(lab, node);
    }
    // The router goes on sending to this Node, as with a stale neighbour entry, so that it has
    // something to answer.
    for family in [V4, V6] {
        let route = format!("{} via {}", MAIN[family], Node(node).addresses()[family]);
        lab.change(
            Router,
            &format!("ip route add {route}"),
            &format!("ip route delete {route}"),
        );
    }
    let routes = routes_from(Pod(node, 'a'));
    let flows = Flows::start(&routes, Flows::PAUSE);
    flows.expect_answers();
    assert_eq!(flows.sources(), [MAIN, MAIN].concat());
    let replies = provoke_replies(lab, &routes);

    match fault {
        Fault::Pause => lab.agent(node).process().stop(),
        Fault::Kill => lab.agent(node).kill(),
    }
    if port == NewPort::AfterTheFault {
        replace_port(lab, node);
    }
    let lost = lab.expect_takeover(node);
    lab.observer.watch(ROUNDS);
    assert_eq!(
        Node(node).egress_addresses(),
        MAIN,
        "only the fence keeps the Node silent"
    );
    lab.assert_silent(node, lost);

    drop(flows);
    drop(replies);
    lab.undo_changes();
    if let Fault::Pause = fault {
        lab.agent(node).process().go_on();
    }
    lab.revive();
    lab.expect_working_links();
    lab.judge();
}

/// Straight to the outside host and through a Service, in both families.
fn routes_from(pod: Host) -> Vec<Route> {
    let straight = [V4, V6].map(|family| Route::new(pod, Outside, family));
    [
        straight,
        [V4, V6].map(|family| straight[family].dialling(ip(SERVICE[family]), PORT)),
    ]
    .concat()
}

/// Keeps the Node answering echo requests, and the Pod answering datagrams to ports that it has
/// closed.
fn provoke_replies(lab: &mut Lab, routes: &[Route]) -> Ticker<Vec<(UdpSocket, Vec<u8>)>> {
    for name in ["ipv4/icmp_ratelimit", "ipv6/icmp/ratelimit"] {
        lab.set_sysctl(routes[0].client, name, 0);
    }
    let mut senders = Vec::new();
    for address in MAIN {
        let echo = Route::to(Outside, Router, address);
        until(
            "the Node answers echo requests",
            || echo.ping(),
            Result::is_ok,
        )
        .expect("it has");
        senders.push(echo.echo_request().expect("a socket"));
    }
    for route in routes {
        let [client, server] = route.udp_sockets(0).expect("two sockets");
        server
            .set_read_timeout(Some(Duration::from_millis(100)))
            .expect("Linux has it");
        let destination = SocketAddr::new(
            route.dials.ip(),
            server.local_addr().expect("it is bound").port(),
        );
        let send = || {
            client
                .send_to(&[0], destination)
                .and_then(|_| server.recv_from(&mut [0]))
        };
        let (_, translated) = until("the datagram arrives", send, Result::is_ok).expect("it has");
        drop(client);
        server.connect(translated).expect("it has a route");
        let answer = || {
            server
                .send(&[0])
                .and_then(|_| server.recv(&mut [0]))
                .map_err(|error| error.kind())
        };
        _ = until("the Pod's ICMP error arrives", answer, |it| {
            *it == Err(ErrorKind::ConnectionRefused)
        });
        senders.push((server, vec![0]));
    }
    Ticker::start(senders, |senders| {
        for (socket, payload) in senders {
            drop(socket.send(payload));
        }
        Flows::PAUSE
    })
}

fn replace_port(lab: &mut Lab, node: u8) {
    let ip = format!("ip -netns node{node} link set");
    lab.change(
        Router,
        &format!(
            "ip link add later master lan up type veth peer name later netns node{node}
             {ip} eth0 down; {ip} later master pods up"
        ),
        &format!("ip link delete later; {ip} eth0 up"),
    );
}
