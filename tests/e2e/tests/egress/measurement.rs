//! Faults that no check of the agent knows, and that only its counters of new connections show.

use std::time::{Duration, Instant};

use holdfast_e2e::lab::Lab;
use holdfast_e2e::lab::host::Host::{self, Node, Outside, Pod, Router};
use holdfast_e2e::lab::host::{V4, V6, of_pools};
use holdfast_e2e::lab::metrics::metric;
use holdfast_e2e::lab::route::Route;
use holdfast_e2e::lab::ticker::Ticker;
use holdfast_e2e::lab::wait::until;

/// The manual's promise.
const DETECTION: Duration = Duration::from_secs(15);

/// A host with an nftables hook and rule. A rule without a hook is a route.
type Fault = (Host, &'static str, &'static str);

/// A Pod with an Egress of its own, its family and Egress Node, a fault, its reason, and the Node that it names.
/// The last two need the reports of two Nodes, which takes longer.
const PATHS: [(Host, usize, u8, Fault, &str, u8); 7] = [
    (Pod(1, 'a'), V4, 2, (Node(2), "forward", "ip saddr POD drop"), "Dropped", 2),
    (Pod(3, 'a'), V6, 4, (Node(4), "forward", "ip6 saddr POD reject"), "Dropped", 4),
    (Pod(2, 'a'), V4, 3, (Router, "", "EGRESS via 10.88.1.1"), "Misdirected", 1),
    (Pod(2, 'b'), V6, 1, (Node(2), "forward", "ip6 saddr POD drop"), "Filtered", 2),
    (Pod(4, 'a'), V4, 1, (Outside, "input", "ip saddr EGRESS drop"), "Unanswered", 1),
    (Pod(1, 'b'), V4, 3, (Node(3), "prerouting", "ip saddr POD drop"), "Dropped", 1),
    (Pod(3, 'b'), V4, 2, (Node(2), "forward", "ip daddr POD drop"), "Dropped", 3),
];

pub fn the_step_at_which_connections_stop_is_reported(lab: &mut Lab) {
    for (number, (pod, family, egress_node, ..)) in (1..).zip(PATHS) {
        lab.objects.create_egress(&pod.to_string(), &[pod], of_pools(number));
        lab.replicas.move_to(&pod.to_string(), &of_pools(number), egress_node);
        Route::new(pod, Outside, family).expect_source(of_pools(number)[family]);
    }
    let _traffic = Ticker::start(PATHS.map(|(pod, family, ..)| Route::new(pod, Outside, family)), |routes| {
        for route in routes {
            drop(route.tcp());
        }
        Duration::from_millis(200)
    });
    for (number, (pod, family, _, (host, hook, rule), ..)) in (1..).zip(PATHS) {
        let rule = rule
            .replace("POD", &pod.addresses()[family].to_string())
            .replace("EGRESS", &of_pools(number)[family].to_string());
        if hook.is_empty() {
            lab.change(host, &format!("ip route add {rule}"), &format!("ip route delete {rule}"));
        } else {
            let table =
                format!("nft 'table inet {pod} {{ chain c {{ type filter hook {hook} priority raw; {rule}; }}; }}'");
            lab.change(host, &table, &format!("nft delete table inet {pod}"));
        }
    }
    let count_steps = |lab: &mut Lab| ["arrived", "left"].map(|it| lab.agent(4).count("egress_connections", it));
    let (began, placed) = (Instant::now(), lab.replicas.placements());
    for (pod, .., reason, _) in &PATHS[..5] {
        lab.objects.expect_fault(&pod.to_string(), reason);
    }
    assert!(began.elapsed() < DETECTION, "{:?}", began.elapsed());

    let before = count_steps(lab);
    for (pod, .., reason, blamed) in PATHS {
        let message = lab.objects.expect_fault(&pod.to_string(), reason);
        println!("after {:.1?}, {reason}: {message}", began.elapsed());
        assert!(message.contains(&format!("Node node{blamed}")), "{message}");
        let is_warning = matches!(reason, "Filtered" | "Unanswered");
        assert_eq!(lab.objects.assignment(&pod.to_string()).1["status"] == "True", is_warning, "{message}");
        for command in ["node list", "egress list", &format!("explain default/{pod}"), &format!("explain egress {pod}")]
        {
            let printed = lab.replicas.holdfast(command);
            assert!(printed.contains(&message), "{command} lacks {message:?}:\n{printed}");
        }
    }
    assert_eq!(metric(&lab.replicas.metrics_of_leader(), "holdfast_gateway_traffic_faults", "Dropped"), Some(4));
    until("more arrive, and none leaves", || count_steps(lab), |it| it[0] > before[0] && it[1] == before[1]);
    until("node1 counts its drops", || lab.agent(1).count("egress_dropped_packets", "misdirected"), |it| *it > 0);
    assert_eq!(lab.replicas.placements(), placed);

    lab.undo_changes();
    for (pod, _, egress_node, ..) in PATHS {
        lab.objects.expect_no_fault(&pod.to_string());
        lab.objects.expect_assigned(&pod.to_string(), egress_node);
    }
}
