//! Two Pods that know each other by their floating IPs.

use std::fs;
use std::io::{self, Write};
use std::net::{IpAddr, SocketAddr, TcpStream, UdpSocket};
use std::path::Path;
use std::sync::Arc;
use std::thread;

use holdfast_e2e::harness::Kind;
use holdfast_e2e::lab::Lab;
use holdfast_e2e::lab::floating::{APART, create_pools_apart, open_pools, start_pod};
use holdfast_e2e::lab::flows::Flows;
use holdfast_e2e::lab::host::Host::{self, Node, Outside, Pod};
use holdfast_e2e::lab::host::{Dual, V4, V6, of_pools};
use holdfast_e2e::lab::nftables::FLUSH;
use holdfast_e2e::lab::objects::POOLS;
use holdfast_e2e::lab::route::{PORT, Route};
use holdfast_e2e::lab::wait::{PATIENCE, until};
use holdfast_e2e::server::Server;
use holdfast_e2e::tools::tool;

use crate::parties::add_rule;

const SIP_PORT: u16 = 5_060;
/// Their Pods are behind a routed bridge, on links of their own, and bridged to the LAN.
const NODES: [u8; 3] = [1, 2, 4];

struct Member {
    home: Host,
    pools: [&'static str; 2],
    addresses: Dual,
}

impl Member {
    fn start(lab: &Lab, home: Host, pools: [&'static str; 2], addresses: Dual) -> Member {
        let member = Member {
            home,
            pools,
            addresses,
        };
        if !lab.objects.get(Kind::Pod, &home.to_string()).is_null() {
            lab.objects.delete(Kind::Pod, &home.to_string());
        }
        start_pod(lab, &member.name(), home, pools, addresses);
        member
    }

    fn name(&self) -> String {
        format!("member-{}", self.home)
    }

    fn move_to(&mut self, lab: &Lab, home: Host) {
        if home != self.home {
            lab.objects.delete(Kind::Pod, &self.name());
            *self = Member::start(lab, home, self.pools, self.addresses);
        }
    }

    fn list_routes_from(&self, client: Host) -> [Route; 2] {
        [V4, V6].map(|family| {
            Route::new(client, self.home, family).dialling(self.addresses[family], PORT)
        })
    }

    #[track_caller]
    fn expect_client(&self, client: Host, sources: Dual) {
        for (route, source) in self.list_routes_from(client).into_iter().zip(sources) {
            route.expect_source(source);
        }
    }
}

fn start_pair(lab: &Lab) -> [Member; 2] {
    open_pools(lab, "true");
    [(Pod(1, 'a'), 50), (Pod(2, 'b'), 51)]
        .map(|(home, last)| Member::start(lab, home, POOLS, of_pools(last)))
}

/// Both send from one port to the same port, so a conntrack entry of any earlier call still matches.
#[track_caller]
fn expect_peers(pair: [&Member; 2]) {
    for family in [V4, V6] {
        let public = pair.map(|member| SocketAddr::new(member.addresses[family], SIP_PORT));
        let sockets = pair.map(|Member { home, .. }| {
            let socket = home
                .enter(|| UdpSocket::bind((home.addresses()[family], SIP_PORT)))
                .expect("binds");
            socket.set_nonblocking(true).expect("it need not block");
            socket
        });

        let exchange = || {
            [0, 1].map(|from| {
                drop(sockets[from].send_to(b"x", public[1 - from]));
                let received = std::iter::from_fn(|| sockets[1 - from].recv_from(&mut [0]).ok());
                received.last().map(|(_, source)| source)
            })
        };
        let what = format!("{} and {} hear each other", pair[0].home, pair[1].home);
        until(&what, exchange, |heard| *heard == public.map(Some));
    }

    pair[0].expect_client(pair[1].home, pair[1].addresses);
    pair[1].expect_client(pair[0].home, pair[0].addresses);
}

pub fn they_keep_their_ips_and_ports_through_every_move(lab: &mut Lab) {
    lab.objects.set_peer_source(&POOLS, Some("floating-ip"));
    let [mut a, mut b] = start_pair(lab);

    for first in NODES {
        a.move_to(lab, Pod(first, 'a'));
        for (round, second) in NODES.repeat(2).into_iter().enumerate() {
            // The one that sends first is the client in conntrack, so both get their turn.
            b.move_to(lab, Pod(second, 'b'));
            expect_peers(if round < NODES.len() {
                [&a, &b]
            } else {
                [&b, &a]
            });
        }
    }
}

pub fn no_flush_gives_them_another_source(lab: &mut Lab) {
    lab.objects.set_peer_source(&POOLS, Some("floating-ip"));
    let [mut a, b] = start_pair(lab);

    // The Pods of node3 are bridged without br_netfilter.
    for node in [1, 3, 4] {
        a.move_to(lab, Pod(node, 'a'));
        expect_peers([&a, &b]);

        lab.agent(node).process().stop();
        Node(node).shell(FLUSH);
        for (route, source) in b.list_routes_from(a.home).into_iter().zip(a.addresses) {
            route.expect_no_source_but(source);
        }

        lab.agent(node).process().go_on();
        expect_peers([&a, &b]);
    }
}

/// After a move, a neighbour's cache leads to the previous Node for a moment.
pub fn packets_that_went_astray_block_no_later_move(lab: &mut Lab) {
    lab.objects.set_peer_source(&POOLS, Some("floating-ip"));
    open_pools(lab, "true");
    let a = Member::start(lab, Pod(4, 'a'), POOLS, of_pools(50));
    let mut b = Member::start(lab, Pod(1, 'b'), POOLS, of_pools(51));
    expect_peers([&a, &b]);

    for (node, link, from, to, unanswered) in [(1, "eth0", &b, &a, 2), (4, "pods", &a, &b, 0)] {
        for (family, address) in to.addresses.into_iter().enumerate() {
            let entry = format!("{address} dev {link}");
            lab.change(
                Node(node),
                &format!("ip neighbour replace {entry} lladdr 02:88:00:00:00:02"),
                &format!("ip neighbour flush to {entry} nud all"),
            );

            let bind = || UdpSocket::bind((from.home.addresses()[family], SIP_PORT));
            let socket = from.home.enter(bind).expect("binds");
            socket.send_to(b"x", (address, SIP_PORT)).expect("sends");
        }

        until(
            "node2 has tracked the packets",
            || Node(2).shell("cat /proc/net/nf_conntrack"),
            |entries| entries.matches("dport=5060 [UNREPLIED]").count() == unanswered,
        );
    }
    for node in [1, 4] {
        Node(node).shell("ip neighbour flush nud permanent");
    }

    b.move_to(lab, Pod(2, 'b'));
    expect_peers([&a, &b]);
}

/// Both flows would have the same reply tuple, so no sweep can give both their own port.
pub fn a_socket_that_also_uses_a_service_keeps_no_sweep_busy(lab: &mut Lab) {
    lab.objects.set_peer_source(&POOLS, Some("floating-ip"));
    let [a, b] = start_pair(lab);
    expect_peers([&a, &b]);

    let destinations = [b.addresses[V4], [10, 96, 0, 50].into()];
    add_rule(
        lab,
        Node(1),
        "inet proxy",
        "nat hook prerouting priority -100",
        &format!("ip daddr 10.96.0.50 dnat ip to {}", b.addresses[V4]),
    );
    let bind = || UdpSocket::bind((a.home.addresses()[V4], SIP_PORT));
    let owner = Arc::new(a.home.enter(bind).expect("binds"));
    let earlier_lines = lab.agent(1).log().len();

    let borrowed = Arc::downgrade(&owner);
    let sender = thread::spawn(move || {
        while let Some(socket) = borrowed.upgrade() {
            for destination in destinations {
                drop(socket.send_to(b"x", (destination, SIP_PORT)));
            }
        }
    });

    // A change of node1's floating IPs starts a sweep.
    let third = Member::start(lab, Pod(1, 'b'), POOLS, of_pools(52));
    third.expect_client(Outside, Outside.addresses());
    lab.agent(1).expect_renewals(2);
    drop(owner);
    sender.join().expect("it ends with its socket");

    let log = lab.agent(1).log().split_off(earlier_lines);
    let failures: Vec<_> = log.iter().filter(|it| it.contains("may stall")).collect();
    assert!(failures.is_empty(), "{failures:#?}");
}

pub fn only_the_pods_of_two_such_pools_change_their_source(lab: &mut Lab) {
    let [a, b] = start_pair(lab);
    let [first, second] = create_pools_apart(lab);
    let apart = Member::start(lab, Pod(2, 'a'), APART, first);
    let expect_pod_ips = |one: &Member, other: &Member| {
        one.expect_client(other.home, other.home.addresses());
        other.expect_client(one.home, one.home.addresses());
    };
    expect_pod_ips(&a, &b);

    lab.objects.set_peer_source(&POOLS, Some("floating-ip"));
    expect_peers([&a, &b]);
    for member in [&a, &b] {
        expect_pod_ips(member, &apart);
        for client in [Outside, Pod(1, 'b')] {
            member.expect_client(client, client.addresses());
        }
    }
    Route::new(a.home, b.home, V4).expect_source(a.home.addresses()[V4]);

    let explained = lab.replicas.holdfast(&format!(
        "explain default/{} --to {}",
        a.name(),
        b.addresses[V4]
    ));
    assert!(explained.contains("SNAT to 10.88.200.50"), "{explained}");
    let exported = lab.replicas.holdfast("export");
    assert!(
        exported.contains("holdfast.dev/peer-source: floating-ip"),
        "{exported}"
    );

    lab.objects.set_peer_source(&APART, Some("floating-ip"));
    expect_peers([&apart, &b]);
    expect_peers([&apart, &Member::start(lab, Pod(1, 'b'), APART, second)]);

    let flows = Flows::start(&b.list_routes_from(a.home), Flows::PAUSE);
    flows.expect_answers();
    lab.objects.set_peer_source(&POOLS, Some("pod-ip"));
    until(
        "running flows change too",
        || flows.sources(),
        |all| *all == a.home.addresses(),
    );
}

pub fn no_restart_and_no_misspelling_interrupts_them(lab: &mut Lab) {
    lab.objects.set_peer_source(&POOLS, Some("floating-ip"));
    let [a, mut b] = start_pair(lab);
    expect_peers([&a, &b]);
    lab.objects.set_peer_source(&POOLS, Some("FloatingIP"));

    for node in [2, 1] {
        b.move_to(lab, Pod(node, 'b'));
        expect_peers([&a, &b]);
        let routes = b.list_routes_from(a.home);
        let connections = routes.map(Route::connect);
        let flows = Flows::start(&routes, Flows::PAUSE);

        for node in [1, 2] {
            lab.agent(node).terminate();
            lab.replicas.holdfast("leader transfer");
            lab.revive();
            lab.agent(node).expect_renewals(2);
        }

        flows.expect_no_loss();
        assert!(flows.all_sources().into_iter().eq(a.addresses));
        for connection in &connections {
            connection.download(1);
        }
    }
}

/// Starts a member of etcd whose certificate names only its floating IP.
fn start_etcd(directory: &Path, home: Host, name: &str, address: IpAddr, cluster: &str) -> Server {
    let mut etcd = home.command(&tool("etcd").to_string_lossy());
    etcd.current_dir(directory).args([
        &format!("--name={name}"),
        "--listen-client-urls=http://0.0.0.0:2379",
        &format!(
            "--advertise-client-urls=http://{}",
            SocketAddr::new(address, 2_379)
        ),
        "--listen-peer-urls=https://0.0.0.0:2380",
        &format!(
            "--initial-advertise-peer-urls=https://{}",
            SocketAddr::new(address, 2_380)
        ),
        &format!("--initial-cluster={cluster}"),
        "--peer-client-cert-auth",
        "--peer-trusted-ca-file=trusted.pem",
        &format!("--peer-cert-file={name}.pem"),
        &format!("--peer-key-file={name}.key"),
    ]);
    Server::start(&mut etcd, &directory.join(format!("{name}.log")))
}

/// etcd answers with the outcome of a linearizable read, which needs both members.
fn read_health(member: IpAddr) -> io::Result<String> {
    let endpoint = SocketAddr::new(member, 2_379);
    let mut stream = Outside.enter(|| TcpStream::connect_timeout(&endpoint, PATIENCE))?;
    stream.set_read_timeout(Some(PATIENCE))?;
    stream.write_all(b"GET /health HTTP/1.0\r\n\r\n")?;
    io::read_to_string(stream)
}

pub fn etcd_with_peer_tls_gets_its_quorum(lab: &mut Lab) {
    let [a, mut b] = start_pair(lab);

    for (node, family) in [(2, V4), (1, V6)] {
        lab.objects.set_peer_source(&POOLS, None);
        b.move_to(lab, Pod(node, 'b'));
        b.expect_client(a.home, a.home.addresses());

        let directory = tempfile::tempdir().expect("a directory");
        let write =
            |name: &str, text: &str| fs::write(directory.path().join(name), text).expect("writes");
        let members = [("a", &a), ("b", &b)]
            .map(|(name, member)| (name, member.home, member.addresses[family]));
        let certificates = members.map(|(name, _, address)| {
            let issued =
                rcgen::generate_simple_self_signed([address.to_string()]).expect("a certificate");
            write(&format!("{name}.pem"), &issued.cert.pem());
            write(&format!("{name}.key"), &issued.signing_key.serialize_pem());
            issued.cert.pem()
        });
        write("trusted.pem", &certificates.concat());

        let cluster = members
            .map(|(name, _, address)| format!("{name}=https://{}", SocketAddr::new(address, 2_380)))
            .join(",");
        let servers = members.map(|(name, home, address)| {
            start_etcd(directory.path(), home, name, address, &cluster)
        });
        let has_rejected = || {
            let log = fs::read_to_string(directory.path().join("b.log")).expect("a log");
            log.contains(&format!("not {}", a.home.addresses()[family]))
        };
        until("etcd rejects the Pod's own IP", has_rejected, |has| *has);

        lab.objects.set_peer_source(&POOLS, Some("floating-ip"));
        until(
            "etcd has a quorum",
            || read_health(a.addresses[family]).unwrap_or_default(),
            |health| health.contains(r#""health":"true""#),
        );
        servers.into_iter().for_each(Server::end);
    }
}
