//! Faults that no check of the agent knows, and that only its counters of new connections show.

use std::net::{IpAddr, TcpStream, UdpSocket};
use std::time::{Duration, Instant};

use holdfast_e2e::harness::Kind;
use holdfast_e2e::lab::Lab;
use holdfast_e2e::lab::host::Host::{self, Node, Outside, Pod, Router};
use holdfast_e2e::lab::host::{V4, V6, of_pools};
use holdfast_e2e::lab::metrics::metric;
use holdfast_e2e::lab::objects::condition;
use holdfast_e2e::lab::route::{PORT, Route};
use holdfast_e2e::lab::ticker::Ticker;
use holdfast_e2e::lab::wait::until;
use serde_json::Value;

/// The manual's promise.
const DETECTION: Duration = Duration::from_secs(15);

/// A host with an nftables hook and rule. A rule without a hook is a route.
type Fault = (Host, &'static str, &'static str);

/// A Pod with an Egress of its own, its family and Egress Node, a fault, its reason, and the Node
/// that it names. The last three need the reports of two Nodes, which takes longer.
const PATHS: [(Host, usize, u8, Fault, &str, u8); 8] = [
    // Node 2 forwards another Pod's connections, so its firewall may deny these on purpose.
    (
        Pod(1, 'a'),
        V4,
        2,
        (Node(2), "forward", "ip saddr POD drop"),
        "Filtered",
        2,
    ),
    (
        Pod(3, 'a'),
        V6,
        4,
        (Node(4), "forward", "ip6 saddr POD reject"),
        "Dropped",
        4,
    ),
    (
        Pod(2, 'a'),
        V4,
        3,
        (Router, "", "EGRESS via 10.88.1.1"),
        "Misdirected",
        1,
    ),
    (
        Pod(2, 'b'),
        V6,
        1,
        (Node(2), "forward", "ip6 saddr POD drop"),
        "Filtered",
        2,
    ),
    (
        Pod(4, 'a'),
        V4,
        1,
        (Outside, "input", "ip saddr EGRESS drop"),
        "Unanswered",
        1,
    ),
    (
        Pod(1, 'b'),
        V4,
        3,
        (Node(3), "prerouting", "ip saddr POD drop"),
        "Dropped",
        1,
    ),
    (
        Pod(3, 'b'),
        V4,
        2,
        (Node(2), "forward", "ip daddr POD drop"),
        "Dropped",
        3,
    ),
    (
        Pod(4, 'b'),
        V6,
        3,
        (Node(4), "forward", "ip6 daddr POD drop"),
        "Dropped",
        4,
    ),
];

pub fn the_step_at_which_connections_stop_is_reported(lab: &mut Lab) {
    for (number, (pod, family, egress_node, ..)) in (1..).zip(PATHS) {
        lab.objects
            .create_egress(&pod.to_string(), &[pod], of_pools(number));
        lab.replicas
            .move_to(&pod.to_string(), &of_pools(number), egress_node);
        Route::new(pod, Outside, family).expect_source(of_pools(number)[family]);
    }
    let _traffic = Ticker::start(
        PATHS.map(|(pod, family, ..)| Route::new(pod, Outside, family)),
        |routes| {
            for route in routes {
                drop(route.tcp());
            }
            Duration::from_millis(200)
        },
    );
    for (number, (pod, family, _, (host, hook, rule), ..)) in (1..).zip(PATHS) {
        let rule = rule
            .replace("POD", &pod.addresses()[family].to_string())
            .replace("EGRESS", &of_pools(number)[family].to_string());
        if hook.is_empty() {
            lab.change(
                host,
                &format!("ip route add {rule}"),
                &format!("ip route delete {rule}"),
            );
        } else {
            let table = format!(
                "nft 'table inet {pod} {{ chain c {{ type filter hook {hook} priority raw; {rule}; }}; }}'"
            );
            lab.change(host, &table, &format!("nft delete table inet {pod}"));
        }
    }
    let count_steps =
        |lab: &mut Lab| ["arrived", "left"].map(|it| lab.agent(4).count("egress_connections", it));
    let began = Instant::now();
    let placed = lab.replicas.placements();
    for (pod, .., reason, _) in &PATHS[..5] {
        lab.objects.expect_fault(&pod.to_string(), reason);
    }
    assert!(began.elapsed() < DETECTION, "{:?}", began.elapsed());

    let before = count_steps(lab);
    for (pod, .., reason, blamed) in PATHS {
        let message = lab.objects.expect_fault(&pod.to_string(), reason);
        println!("after {:.1?}, {reason}: {message}", began.elapsed());
        assert!(message.contains(&format!("Node node{blamed}")), "{message}");
        assert!(
            message.contains(&format!("from Pod default/{pod} to ")),
            "{message}"
        );
        let is_warning = matches!(reason, "Filtered" | "Unanswered");
        assert_eq!(
            lab.objects.assignment(&pod.to_string()).1["status"] == "True",
            is_warning,
            "{message}"
        );
        for command in [
            "node list",
            "egress list",
            &format!("explain default/{pod}"),
            &format!("explain egress {pod}"),
        ] {
            let printed = lab.replicas.holdfast(command);

            // `explain` gives each clause and sentence a line.
            let mut facts = message.split("; ").flat_map(|clause| clause.split(". "));
            assert!(
                facts.all(|fact| printed.contains(fact)),
                "{command} lacks {message:?}:\n{printed}"
            );
        }
    }
    assert_eq!(
        metric(
            &lab.replicas.metrics_of_leader(),
            "holdfast_gateway_traffic_faults",
            "Dropped"
        ),
        Some(4)
    );
    until(
        "more arrive, and none leaves",
        || count_steps(lab),
        |it| it[0] > before[0] && it[1] == before[1],
    );
    until(
        "node1 counts its drops",
        || lab.agent(1).count("egress_dropped_packets", "misdirected"),
        |it| *it > 0,
    );
    assert_eq!(lab.replicas.placements(), placed);

    lab.undo_changes();
    for (pod, _, egress_node, ..) in PATHS {
        lab.objects.expect_no_fault(&pod.to_string());
        lab.objects.expect_assigned(&pod.to_string(), egress_node);
    }
}

pub fn one_connection_that_waits_is_enough(lab: &mut Lab) {
    let pod = Pod(1, 'a');
    let egress_ip = of_pools(1)[V4];
    lab.objects.create_egress("one", &[pod], of_pools(1));
    lab.replicas.move_to("one", &of_pools(1), 2);
    Route::new(pod, Outside, V4).expect_source(egress_ip);
    lab.change(
        Router,
        &format!("ip route add {egress_ip} via 10.88.3.1"),
        &format!("ip route delete {egress_ip}"),
    );
    let began = Instant::now();
    pod.shell(&format!(
        "timeout 20 bash -c ': </dev/tcp/{}/{PORT}' >/dev/null 2>&1 &",
        Outside.addresses()[V4]
    ));
    lab.objects.expect_fault("one", "Misdirected");
    assert!(began.elapsed() < DETECTION, "{:?}", began.elapsed());
}

pub fn the_manuals_iptables_rules_open_a_firewall_that_drops(lab: &mut Lab) {
    let manual = include_str!("../../../../docs/reference/egress-gateway.md");
    let remedy: Vec<_> = manual
        .lines()
        .filter_map(|line| line.strip_prefix("    iptables "))
        .collect();
    let pod = Pod(1, 'a');
    lab.objects.create_egress("walled", &[pod], of_pools(1));
    lab.replicas.move_to("walled", &of_pools(1), 2);
    let routes = [V4, V6].map(|family| Route::new(pod, Outside, family));
    let _traffic = Ticker::start(routes, |routes| {
        for route in routes {
            drop(route.tcp());
        }
        Duration::from_millis(200)
    });
    let programs = ["iptables-nft", "ip6tables-nft"];
    for node in [Node(1), Node(2)] {
        for program in programs {
            let close = format!(
                "{program} -P FORWARD DROP; {program} -A INPUT -p udp --dport 8479 -j DROP"
            );
            lab.change(
                node,
                &close,
                &format!("{program} -P FORWARD ACCEPT; {program} -F"),
            );
        }
    }
    lab.objects.expect_fault("walled", "Filtered");
    for node in [Node(1), Node(2)] {
        for program in programs {
            for arguments in &remedy {
                node.shell(&format!("{program} {arguments}"));
            }
        }
    }
    for family in [V4, V6] {
        Route::new(pod, Outside, family).expect_source(of_pools(1)[family]);
    }
    lab.objects.expect_no_fault("walled");
}

pub fn replies_count_as_misdirected_only_while_connections_wait(lab: &mut Lab) {
    let pod = Pod(1, 'a');
    let egress_ip = of_pools(13)[V4];
    lab.objects.create_egress("logs", &[pod], of_pools(13));
    lab.replicas.move_to("logs", &of_pools(13), 2);
    Route::new(pod, Outside, V4).expect_source(egress_ip);
    let misroute = |lab: &mut Lab| {
        lab.change(
            Router,
            &format!("ip route add {egress_ip} via 10.88.4.1"),
            &format!("ip route delete {egress_ip}"),
        );
    };

    // As while an IP moves: a server's stream reaches a Node that does not host the IP.
    let _stream = start_datagrams(Outside, egress_ip);
    misroute(lab);
    until(
        "node4 reports the stream",
        || {
            lab.replicas
                .warnings(4, &[&format!("drops replies to {egress_ip},")])
        },
        |warnings| !warnings.is_empty(),
    );
    lab.undo_last_change();

    let assigned = lab.objects.assignment("logs");
    let _syslog = start_datagrams(pod, Outside.addresses()[V4]);
    lab.observer.watch_for(DETECTION);
    assert_eq!(lab.objects.assignment("logs"), assigned);
    assert_eq!(assigned.1["status"], "True");

    misroute(lab);
    let began = Instant::now();
    lab.objects.expect_fault("logs", "Misdirected");
    assert!(began.elapsed() < DETECTION, "{:?}", began.elapsed());
}

/// Keeps sending datagrams that get no answer, each from a new port.
fn start_datagrams(sender: Host, destination: IpAddr) -> Ticker<(Host, IpAddr)> {
    Ticker::start((sender, destination), |&mut (sender, destination)| {
        sender
            .enter(|| UdpSocket::bind("0.0.0.0:0")?.send_to(b"log", (destination, 514)))
            .expect("it has a route");
        Duration::from_millis(200)
    })
}

pub fn only_tcp_needs_an_answer_and_no_other_answer_counts_for_it(lab: &mut Lab) {
    let quiet = Pod(1, 'a');
    let blocked = Pod(3, 'a');
    for (number, pod) in [(11, quiet), (12, blocked)] {
        lab.objects
            .create_egress(&pod.to_string(), &[pod], of_pools(number));
        lab.replicas.move_to(&pod.to_string(), &of_pools(number), 2);
        Route::new(pod, Outside, V4).expect_source(of_pools(number)[V4]);
    }
    lab.observer.watch_for(Duration::from_secs(2));

    let began = jiff::Timestamp::now().as_second();
    let rules = format!(
        "udp dport 514 drop; ip saddr {} tcp dport 443 drop",
        of_pools(12)[V4]
    );
    let table = format!(
        "nft 'table inet wall {{ chain c {{ type filter hook input priority 0; {rules}; }}; }}'"
    );
    lab.change(Outside, &table, "nft delete table inet wall");
    let _traffic = Ticker::start([quiet, blocked], |&mut [quiet, blocked]| {
        let server = Outside.addresses()[V4];
        quiet
            .enter(|| UdpSocket::bind("0.0.0.0:0")?.send_to(b"log", (server, 514)))
            .expect("it has a route");
        echo_datagram(blocked);
        drop(blocked.enter(|| {
            TcpStream::connect_timeout(&(server, 443).into(), Duration::from_millis(200))
        }));
        Duration::from_millis(200)
    });

    let message = lab.objects.expect_fault("pod3a", "Unanswered");
    assert!(
        message.contains("from Pod default/pod3a to 203.0.113.1:443"),
        "{message}"
    );
    let fault = condition(&lab.objects.get(Kind::Egress, "pod3a"), "TrafficPasses");
    let since: jiff::Timestamp = fault["lastTransitionTime"]
        .as_str()
        .expect("a time")
        .parse()
        .expect("a time");
    assert!(since.as_second() >= began, "{fault}");

    // Now the Egress Node denies the port. It sees UDP leave, and the Pod's Node sees TCP go
    // unanswered.
    let table = "nft 'table inet wall { chain c { type filter hook forward priority 0; tcp dport 443 drop; }; }'";
    lab.agent(2).terminate();
    lab.change(Node(2), table, "nft delete table inet wall");
    lab.revive();
    lab.observer
        .watch_for((2 * DETECTION).saturating_sub(Duration::from_secs(5)));

    assert_eq!(lab.objects.assignment("pod3a").1["status"], "True");
    assert_eq!(
        condition(&lab.objects.get(Kind::Egress, "pod1a"), "TrafficPasses"),
        Value::Null
    );
}

/// One question and its answer on a new socket, as a resolver has them.
fn echo_datagram(pod: Host) {
    let Ok([client, server]) = Route::new(pod, Outside, V4).udp_sockets(0) else {
        return;
    };
    let exchange = || {
        server.set_read_timeout(Some(Duration::from_millis(200)))?;
        client.send_to(b"?", (Outside.addresses()[V4], server.local_addr()?.port()))?;
        server.send_to(b"!", server.recv_from(&mut [0])?.1)
    };
    drop(exchange());
}
