//! The floating IPs of `db` and `peer`.

use std::io::ErrorKind;
use std::net::{IpAddr, SocketAddr, TcpListener, UdpSocket};

use holdfast_e2e::lab::host::Host::{self, Node, Outside};
use holdfast_e2e::lab::host::{V4, V6};
use holdfast_e2e::lab::route::{PORT, Route};
use holdfast_e2e::lab::wait::until;
use serde_json::json;

use crate::network::{NODES, Pod};
use crate::site::{DB, PEER, Site};

/// See "Who sees which source" in `docs/reference/floating-ips.md`.
pub fn each_source_is_as_in_the_manuals_table(site: &mut Site) {
    let db = site.place(DB, 1);
    let peer = site.place(PEER, 2);
    let plain = site.await_pods("web");
    let selected = site.await_pods("shop");

    for family in [V4, V6] {
        let connection = Route::new(db.host, Outside, family).connect();
        let own_port = connection.client.local_addr().expect("it is bound").port();
        let seen = connection.server.peer_addr().expect("it is connected");
        assert_eq!(seen, SocketAddr::new(DB.addresses[family], own_port));
        connection.upload(100_000);
        connection.download(100_000);
    }

    for host in [Outside, Node(1), Node(2)] {
        DB.expect_client(host, &db, host.addresses());
    }

    for client in plain.iter().chain(&selected).chain([&peer]) {
        DB.expect_client(client.host, &db, site.find_source_between_pods(client, &db));
    }

    DB.expect_client(db.host, &db, DB.addresses);

    expect_usual_sources_in_cluster(site, &db, &plain);
}

/// Within the cluster, a Pod must appear as the Pod beside it does.
fn expect_usual_sources_in_cluster(site: &Site, db: &Pod, plain: &[Pod; 3]) {
    let beside = &plain[usize::from(db.node - 1)];
    let pods = plain[1..].iter().map(|pod| (pod.host, pod.addresses));
    let nodes = NODES.map(|node| (Node(node), Node(node).addresses()));

    for (server, addresses) in pods.chain(nodes) {
        for family in [V4, V6] {
            let usual = Route::to(beside.host, server, addresses[family])
                .connect()
                .source;
            let is_own = usual == beside.addresses[family];
            Route::to(db.host, server, addresses[family]).expect_source(if is_own {
                db.addresses[family]
            } else {
                usual
            });
        }
    }

    let server = &plain[1];
    let service = create_service(site, "web", Some(&server.name));
    let listener = listen(server.host, server.addresses[V4]);
    let seen = until(
        "the Service leads to its Pod",
        || dial_from_container(site, db, service, &listener),
        Option::is_some,
    );
    assert_eq!(seen, Some(db.addresses[V4]));
}

/// Returns its cluster IP. Without a Pod's name it has no selector.
fn create_service(site: &Site, name: &str, pod: Option<&str>) -> IpAddr {
    let selector = pod.map(|pod| json!({"name": pod}));
    site.cluster.apply(&[json!({
        "apiVersion": "v1",
        "kind": "Service",
        "metadata": {"name": name},
        "spec": {"selector": selector, "ports": [{"port": PORT}]},
    })]);

    let address = site.get(&format!("service/{name}"))["spec"]["clusterIP"].take();
    serde_json::from_value(address).expect("an IP")
}

fn listen(host: Host, address: IpAddr) -> TcpListener {
    let listener = host
        .enter(|| TcpListener::bind((address, PORT)))
        .expect("the port is free");
    listener.set_nonblocking(true).expect("it need not block");
    listener
}

/// Cilium balances Services in the sockets of the Node's cgroup, which the test's own are outside
/// of. Returns the source that the listener sees.
fn dial_from_container(
    site: &Site,
    pod: &Pod,
    address: IpAddr,
    listener: &TcpListener,
) -> Option<IpAddr> {
    site.try_shell(&format!(
        "timeout 5 kubectl exec {} -- bash -c ': <> /dev/tcp/{address}/{PORT}'",
        pod.name
    ));
    listener.accept().ok().map(|(_, source)| source.ip())
}

pub fn no_service_leads_from_it_to_its_node(site: &mut Site) {
    let db = site.place(DB, 1);
    let [beside, elsewhere, _] = site.await_pods("web");
    let service = create_service(site, "legacy", None);
    site.cluster.apply(&[json!({
        "apiVersion": "discovery.k8s.io/v1",
        "kind": "EndpointSlice",
        "metadata": {"name": "legacy", "labels": {"kubernetes.io/service-name": "legacy"}},
        "addressType": "IPv4",
        "endpoints": [{"addresses": [DB.addresses[V4]]}],
        "ports": [{"name": "", "port": PORT}],
    })]);

    let in_pod = listen(db.host, db.addresses[V4]);
    let on_node = listen(Node(db.node), IpAddr::from([0; 4]));
    until(
        "the Service leads to the Pod from another Node",
        || dial_from_container(site, &elsewhere, service, &in_pod),
        Option::is_some,
    );

    // These may be refused.
    for _ in 0..3 {
        dial_from_container(site, &beside, service, &in_pod);
        let script = format!("timeout 2 bash -c ': <> /dev/tcp/{service}/{PORT}'");
        site.cluster.on(db.node.into(), &script);
    }
    let reached = on_node.accept().map_err(|error| error.kind());
    assert_eq!(reached.err(), Some(ErrorKind::WouldBlock));
}

pub fn peers_see_each_others_floating_ips(site: &mut Site) {
    let db = site.place(DB, 1);
    let client = site.await_pod("web-2");
    site.let_peers_see_floating_ips();

    for node in [1, 2] {
        let peer = site.place(PEER, node);
        DB.expect_client(peer.host, &db, PEER.addresses);
        PEER.expect_client(db.host, &peer, DB.addresses);
        for family in [V4, V6] {
            expect_own_ports([&db, &peer], family);
        }
    }

    DB.expect_client(
        client.host,
        &db,
        site.find_source_between_pods(&client, &db),
    );
}

/// Both send from one port to the same port, as SIP servers do.
#[track_caller]
fn expect_own_ports(pair: [&Pod; 2], family: usize) {
    const SIP_PORT: u16 = 5_060;
    let public = [DB, PEER].map(|set| SocketAddr::new(set.addresses[family], SIP_PORT));
    let sockets = pair.map(|pod| {
        let bind = || UdpSocket::bind((pod.addresses[family], SIP_PORT));
        let socket = pod.host.enter(bind).expect("the port is free");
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
    until("the peers hear each other", exchange, |heard| {
        *heard == public.map(Some)
    });
}

pub fn it_follows_its_pod(site: &mut Site) {
    let clients = site.await_pods("web");

    for node in [2, 3, 1] {
        let db = site.place(DB, node);
        DB.expect_working(&db);
        for client in &clients {
            DB.expect_client(client.host, &db, site.find_source_between_pods(client, &db));
        }

        let hosts = NODES.map(|node| Node(node).egress_addresses().contains(&DB.addresses[V4]));
        assert_eq!(hosts, NODES.map(|other| other == node));
    }
}
