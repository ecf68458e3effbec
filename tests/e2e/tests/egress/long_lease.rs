//! Floating IPs while their Node has no agent. `floating` has the case that waits for the expiry.

use std::net::{SocketAddr, UdpSocket};
use std::time::{Duration, Instant, SystemTime};

use holdfast_api::gateway::LONG_LEASE;
use holdfast_e2e::harness::Kind;
use holdfast_e2e::lab::floating::{
    FLOATING, HOMES, create_set, expect_inbound, expect_long_lease, expect_reason, expect_working,
    list_inbound, start_flows, start_ordinal,
};
use holdfast_e2e::lab::host::Host::{self, Node, Outside, Pod, Router};
use holdfast_e2e::lab::host::{MAIN, NODES, V4, V6, mac};
use holdfast_e2e::lab::route::{PORT, Route};
use holdfast_e2e::lab::wait::until;
use holdfast_e2e::lab::{LEASE, Lab, racks};
use serde_json::Value;

fn start_pod(lab: &Lab, node: u8) -> Host {
    let home = Pod(node, 'b');
    start_ordinal(lab, home);
    expect_working(lab, home);
    expect_long_lease(node);
    home
}

/// The seconds that are left of the granted slot's long timer.
fn read_long_timer(node: u8) -> u64 {
    let [granted, timers] = ["granted", "armed-long"].map(|set| {
        let listing = Node(node).shell(&format!("nft --json list set netdev holdfast-fence {set}"));
        let listing: Value = serde_json::from_str(&listing).expect("JSON");
        listing["nftables"][1]["set"]["elem"].clone()
    });

    // A listing may show revoked slots too, but it is soon free of them.
    let slots = granted.as_array().into_iter().flatten();
    let timers = timers.as_array().into_iter().flatten();
    let running = timers.filter(|timer| slots.clone().any(|slot| *slot == timer["elem"]["val"]));
    running
        .filter_map(|timer| timer["elem"]["expires"].as_u64())
        .max()
        .unwrap_or(0)
}

/// Failure mode: "An agent crashes or is cut off".
pub fn a_crash_and_a_slow_restart_lose_no_packet_while_egress_ips_fail_over(lab: &mut Lab) {
    create_set(lab);
    lab.main_egress_on(2);
    let home = start_pod(lab, 2);
    let flows = start_flows(home);

    let killed = SystemTime::now();
    lab.agent(2).kill();
    lab.replicas.expect_session(2, "none");
    let lost = SystemTime::now();
    lab.replicas.expect_realised(&MAIN, |host| host != 2);
    let took = killed.elapsed().expect("the clock advances");
    print!("Egress failover {took:.1?} ");
    assert!(took < 3 * LEASE);

    expect_reason(lab, "keeps it until its long lease of 40 s");
    let explained = lab.replicas.holdfast("explain default/db-0");
    assert!(explained.contains("long lease"), "{explained}");
    let frames = lab.observer.since(lost);
    assert!(
        !frames
            .iter()
            .any(|frame| frame.mac == mac(2) && MAIN.contains(&frame.source))
    );

    // ARP and NDP pass too.
    for ip in FLOATING {
        Router.shell(&format!("ip neighbour flush to {ip}"));
    }
    flows.expect_answers();
    lab.revive();
    flows.expect_no_loss();

    lab.agent(2).terminate();
    assert!((290..=300).contains(&read_long_timer(2)));
    for ip in FLOATING {
        let shown = Node(2).shell(&format!(
            "ip address show to {ip} | grep -oP 'valid_lft \\K[0-9]+'"
        ));
        assert!(shown.trim().parse::<u32>().expect("seconds") > 300);
    }

    // This stands for the end of the egress IPs' restart lease, a minute later.
    Node(2).shell("nft flush set netdev holdfast-fence armed");
    flows.expect_answers();
    lab.revive();
    flows.expect_no_loss();
}

pub fn the_options_shorten_it(lab: &mut Lab) {
    lab.agent(1).start(&["--restart-lease=10s"], &[]);
    create_set(lab);
    start_pod(lab, 1);
    lab.agent(1).terminate();
    until(
        "the restart lease binds",
        || read_long_timer(1),
        |left| (1..=10).contains(left),
    );

    lab.agent(1).start(&["--floating-lease=short"], &[]);
    lab.expect_sessions();
    lab.agent(1).expect_renewals(2);
    lab.agent(1).kill();

    // This waits for less than a long lease.
    lab.objects.delete(Kind::Pod, "db-0");
    start_ordinal(lab, HOMES[1]);
    expect_working(lab, HOMES[1]);
}

pub fn without_an_agent_the_next_pod_gets_nothing(lab: &mut Lab) {
    create_set(lab);
    lab.objects.delete(Kind::Pod, "pod4b");

    for (node, replug) in [
        (1, "./replug-port 1"),
        (2, "./replug-pod2b"),
        (4, "./replug-port 4"),
    ] {
        let home = start_pod(lab, node);
        lab.agent(node).kill();

        let clients = [Outside, Node(node), Node(3), Pod(node, 'a')];
        expect_inbound(Outside, home, Outside.addresses());
        let inbound = clients
            .iter()
            .flat_map(|client| list_inbound(*client, home));
        let routes: Vec<Route> = inbound.chain(Route::to_partner(&[home])).collect();
        let streams: Vec<_> = routes
            .iter()
            .zip(PORT + 100..)
            .map(|(route, port)| Stream::open(*route, port))
            .collect();

        Node(node).shell(replug);
        for family in [V4, V6] {
            let client = Pod(node, 'a');
            Route::new(client, home, family).expect_source(client.addresses()[family]);
        }

        streams.iter().for_each(Stream::send_all_ways);
        lab.observer.watch_for(Duration::from_millis(300));
        for stream in &streams {
            assert!(!stream.has_received(), "{stream:?} passes on node{node}");
        }
        assert!(read_long_timer(node) > 0, "the fence has proved nothing");

        lab.objects.delete(Kind::Pod, "db-0");
        lab.revive();
    }
}

/// A UDP flow that conntrack has seen in both directions, and a client that has sent nothing yet.
#[derive(Debug)]
struct Stream {
    client: UdpSocket,
    new_client: UdpSocket,
    server: UdpSocket,
    /// The client as the server sees it.
    peer: SocketAddr,
}

impl Stream {
    fn open(route: Route, port: u16) -> Stream {
        let [client, server] = route.udp_sockets(port).expect("two sockets");
        let [new_client, _] = route.udp_sockets(0).expect("two sockets");
        for socket in [&client, &new_client] {
            socket.connect((route.dials.ip(), port)).expect("connects");
        }
        for socket in [&client, &server] {
            socket.set_read_timeout(Some(LEASE)).expect("a timeout");
        }

        let receive = |socket: &UdpSocket| {
            socket
                .recv_from(&mut [0])
                .unwrap_or_else(|error| panic!("{route:?}: {error}"))
                .1
        };
        client.send(b"x").expect("sends");
        let peer = receive(&server);
        server.send_to(b"x", peer).expect("sends");
        receive(&client);

        Stream {
            client,
            new_client,
            server,
            peer,
        }
    }

    /// A Node's own socket gets an error for a packet that the Node drops.
    fn send_all_ways(&self) {
        drop(self.client.send(b"x"));
        drop(self.new_client.send(b"x"));
        drop(self.server.send_to(b"x", self.peer));
    }

    fn has_received(&self) -> bool {
        [&self.client, &self.server].into_iter().any(|socket| {
            socket.set_nonblocking(true).expect("it need not block");
            socket.recv(&mut [0]).is_ok()
        })
    }
}

/// Both the speaker's routes and the addresses on a daemon's link.
pub fn routes_outlast_a_crash(lab: &mut Lab) {
    racks::build_with_speakers(lab);
    lab.agent(2).start(&["--egress-route-link=egress0"], &[]);
    create_set(lab);
    let home = start_pod(lab, 2);
    let flows = start_flows(home);

    // The speaker replaces its sessions half a second after the long lease has begun.
    lab.agent(2).expect_renewals(4);
    racks::expect_peers(8);
    lab.agent(2).kill();
    lab.observer.watch_for(2 * LEASE);

    assert_eq!(racks::has_routes(2, FLOATING), [true; 2]);
    assert_eq!(Node(2).egress_addresses(), FLOATING);
    flows.expect_no_loss();

    // An egress IP brings the short restart time back, by another session.
    lab.agent(2).start(&["--egress-route-link=egress0"], &[]);
    lab.expect_sessions();
    lab.main_egress_on(2);
    lab.agent(2).expect_renewals(4);
    flows.expect_no_loss();
}

/// Three of the four witnesses die with the quorum.
pub fn keep_carries_it_through_the_loss_of_the_quorum_and_the_witnesses(lab: &mut Lab) {
    lab.agent(2).start(&["--lease-without-quorum=keep"], &[]);
    lab.expect_sessions();
    create_set(lab);
    let flows = start_flows(start_pod(lab, 2));

    let leader = lab.replicas.group.leader();
    for replica in [leader, (leader + 1) % 3] {
        lab.replicas.kill(replica);
    }
    for node in [1, 3, 4] {
        lab.power_off(node);
    }
    lab.observer.watch_for(LONG_LEASE + 2 * LEASE);

    lab.revive();
    flows.expect_no_loss();
}

/// Failure mode: "The quorum and most witnesses are lost".
pub fn by_default_it_stops_with_the_quorum_and_the_witnesses(lab: &mut Lab) {
    lab.main_egress_on(2);
    create_set(lab);
    let home = start_pod(lab, 2);
    let inbound = list_inbound(Outside, home)[V4];

    let leader = lab.replicas.group.leader();
    for replica in [leader, (leader + 1) % 3] {
        lab.replicas.kill(replica);
    }
    for node in [1, 3, 4] {
        lab.power_off(node);
    }

    lab.observer.watch_for(3 * LEASE);
    Route::new(Pod(2, 'a'), Outside, V4).expect_dropped();
    inbound.expect_source(Outside.addresses()[V4]);

    lab.observer.watch_for(LONG_LEASE);
    inbound.expect_dropped();

    lab.revive();
    lab.expect_working_links();
    expect_working(lab, home);
}

pub fn a_reboot_ends_the_restart_lease_and_a_wiped_run_directory_does_not(lab: &mut Lab) {
    create_set(lab);
    let home = start_pod(lab, 2);
    lab.agent(2).terminate();
    assert!(read_long_timer(2) > 290);

    let boot = lab.agent(2).remove_boot_id();
    lab.agent(2).heal();
    until(
        "the agent is refused",
        || lab.agent(2).log(),
        |lines| lines.iter().any(|line| line.contains("an earlier boot")),
    );
    lab.observer.watch_for(2 * LEASE);
    assert!(read_long_timer(2) > 240);
    expect_inbound(Outside, home, Outside.addresses());

    assert_ne!(lab.agent(2).remove_boot_id(), boot);
    lab.power_off(2);
    let began = Instant::now();
    lab.revive();
    expect_working(lab, home);
    print!("back after {:.1?} ", began.elapsed());
    assert!(began.elapsed() < Duration::from_secs(10));
}

pub fn the_first_node_to_return_from_a_power_cut_waits_for_no_other(lab: &mut Lab) {
    create_set(lab);
    let home = start_pod(lab, 2);
    (0..3).for_each(|replica| lab.replicas.kill(replica));
    for node in NODES {
        lab.power_off(node);
    }

    lab.agent(2).heal();
    lab.replicas.heal();
    lab.replicas.group.leader();
    let began = Instant::now();
    expect_working(lab, home);
    print!("back after {:.1?} ", began.elapsed());
    assert!(began.elapsed() < Duration::from_secs(10));
}
