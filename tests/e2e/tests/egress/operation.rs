//! Operating the agents, and what they report.

use std::time::SystemTime;

use holdfast_e2e::lab::Lab;
use holdfast_e2e::lab::flows::Flows;
use holdfast_e2e::lab::host::Host::Node;
use holdfast_e2e::lab::host::{MAIN, NODES, SELECTED};
use holdfast_e2e::lab::metrics::metric;
use holdfast_e2e::lab::route::expect_sources;
use holdfast_e2e::lab::wait::until;
use holdfast_test_support::metrics::{Source, mismatches};

pub fn an_upgrade_moves_nothing_and_loses_no_packet(lab: &mut Lab) {
    lab.main_egress_on(3);
    let flows = Flows::to_partner(&SELECTED);
    let placed = lab.replicas.placements();
    for node in NODES {
        println!("node{node} is upgraded");
        lab.agent(node).terminate();
        lab.revive();
        lab.agent(node).expect_renewals(1);
        flows.expect_no_loss();
    }
    assert_eq!(lab.replicas.placements(), placed);
}

pub fn the_lease_of_a_restart_outlasts_its_leader(lab: &mut Lab) {
    lab.main_egress_on(2);
    let flows = Flows::to_partner(&SELECTED);
    let placed = lab.replicas.placements();
    lab.agent(2).terminate();
    lab.replicas.expect_session(2, "restarting");
    let leader = lab.replicas.group.leader();
    lab.replicas.kill(leader);
    // By then the new leader would have given up a Node with a usual lease.
    lab.agent(1).expect_renewals(12);
    lab.replicas.expect_session(2, "restarting");
    lab.objects.expect_assigned("main", 2);
    lab.revive();
    flows.expect_no_loss();
    assert_eq!(lab.replicas.placements(), placed);

    // The successor has ended the long lease.
    lab.agent(2).expect_renewals(2);
    lab.agent(2).kill();
    lab.expect_takeover(2);
}

pub fn an_agent_gives_up_if_told_to(lab: &mut Lab) {
    lab.agent(2).start(&["--restart-lease=0s"], &[]);
    lab.expect_sessions();
    lab.main_egress_on(2);
    let flows = Flows::to_partner(&SELECTED);
    lab.agent(2).terminate();
    let ended = SystemTime::now();
    lab.replicas.expect_realised(&MAIN, |carrier| carrier != 2);
    lab.revive();
    flows.expect_answers();
    lab.assert_silent(2, ended);
}

pub fn the_replicas_cap_the_lease_of_a_restart(lab: &mut Lab) {
    lab.agent(2).start(&["--restart-lease=5m"], &[]);
    lab.expect_sessions();
    lab.main_egress_on(2);
    lab.agent(2).terminate();
    lab.replicas.expect_session(2, "restarting");
    let session = lab
        .replicas
        .describe()
        .sessions
        .into_iter()
        .find(|it| it.node == "node2")
        .expect("it has one");
    // The default of `--egress-restart-lease`, and the leader's margin.
    assert!(
        (30_000..=65_000).contains(&session.lease_left_ms),
        "{session:?}"
    );
}

pub fn what_somebody_deletes_is_repaired(lab: &mut Lab) {
    // Only the agent can delete `holdfast-hooks`.
    let tables =
        "nft list tables | grep holdfast | grep -v hooks | sed 's/^/delete /' | nft --file -";
    let rules = "for family in -4 -6; do
        ip $family rule | grep fwmark | cut -d: -f1 | xargs -n 1 ip $family rule delete priority
    done";
    lab.main_egress_on(1);
    Node(1).change_addresses("delete", MAIN);
    for (node, damage) in [
        (1, tables),
        (2, rules),
        (3, "ip link delete holdfast0"),
        (4, tables),
    ] {
        Node(node).shell(damage);
    }
    expect_sources(&SELECTED, MAIN);

    // The new fence holds, too.
    lab.expect_sessions();
    lab.replicas.move_to("main", &MAIN, 1);
    lab.agent(1).kill();
    lab.expect_takeover(1);
    assert_eq!(
        Node(1).egress_addresses(),
        MAIN,
        "only the fence keeps the Node silent"
    );
}

pub fn cleanup_and_uninstall_leave_a_node_as_it_was(lab: &mut Lab) {
    lab.main_egress_on(1);
    let refused = lab.agent(1).clean_up();
    assert!(
        refused.code != 0 && refused.err.contains("agent runs"),
        "{refused:?}"
    );
    for (node, pristine) in NODES.into_iter().zip(lab.pristine.clone()) {
        // The Node hosts one address, and has routes to the Node with the other.
        let own = usize::from(node % 2);
        lab.replicas.move_to("main", &[MAIN[own]], node);
        lab.replicas.move_to("main", &[MAIN[1 - own]], node % 4 + 1);
        expect_sources(&SELECTED, MAIN);
        assert!(!changes(node, &pristine).is_empty());
        if node == 4 {
            lab.agent(node).start(&["--uninstall"], &[]);
            lab.replicas
                .expect_realised(&MAIN, |carrier| carrier != node);
        } else {
            lab.agent(node).kill();
            // The second one finds nothing to do.
            for _ in 0..2 {
                lab.agent(node).clean_up().expect(0);
            }
        }
        until(
            &format!("node{node} is as it was"),
            || changes(node, &pristine),
            Vec::is_empty,
        );
        lab.revive();
    }
}

/// The lines by which the network of a Node differs from what it was.
fn changes(node: u8, before: &str) -> Vec<String> {
    // Listing a table fails if the agent deletes it meanwhile.
    let now = Node(node).shell("./show || true");
    // A link that another case has re-created has a peer with another index, as in `eth0@if7`. A
    // table that it has reloaded lacks the braces around single elements.
    let plain = |text: &str| -> String {
        let words = |line: &str| {
            let words = line
                .split_whitespace()
                .map(|word| word.split_once("@if").map_or(word, |(name, _)| name));
            words
                .filter(|word| !matches!(*word, "{" | "}"))
                .collect::<Vec<_>>()
                .join(" ")
        };
        text.lines().map(words).collect::<Vec<_>>().join("\n")
    };
    let now = plain(&now);
    let before = &plain(before);
    let only_in = |one: &str, other: &str, sign: char| -> Vec<String> {
        let lines = one
            .lines()
            .filter(|line| other.lines().all(|it| it != *line));
        lines
            .map(|line| format!("{sign} {}", line.trim()))
            .collect()
    };
    [only_in(&now, before, '+'), only_in(before, &now, '-')].concat()
}

pub fn verbs_and_metrics_show_what_is_realised(lab: &mut Lab) {
    lab.main_egress_on(1);
    lab.replicas.move_to("main", &MAIN, 2);
    expect_sources(&SELECTED, MAIN);
    let rows = || lab.replicas.describe().addresses;
    for row in until("packets are counted", rows, |all| {
        all.iter().all(|it| it.packets > 0 && it.bytes > it.packets)
    }) {
        assert!(
            row.egress == "main" && row.since.parse::<jiff::Timestamp>().is_ok(),
            "{row:?}"
        );
    }
    for (verb, words) in [
        (
            "egress list -o wide",
            "hosted since packets 10.88.200.1 fd88::e:1 node2",
        ),
        ("egress get main", "hosted 10.88.200.1 fd88::e:1 node2"),
        ("node list -o wide", "session lease active"),
        ("node get node2", "session active 10.88.200.1"),
    ] {
        let printed = lab.replicas.holdfast(verb);
        println!("$ holdfast {verb}\n{printed}");
        assert!(
            words
                .split(' ')
                .all(|word| printed.to_lowercase().contains(word)),
            "it lacks one of: {words}"
        );
    }
    for (name, label, least) in [
        ("lease_left_seconds", "", 1),
        ("egress_addresses", "", 2),
        ("egress_packets_total", "egress=\"main\"", 16),
        ("egress_bytes_total", "address=\"10.88.200.1\"", 200),
        ("egress_step_duration_seconds_count", "routes", 1),
        ("egress_step_duration_seconds_count", "tables", 1),
        ("egress_step_duration_seconds_count", "conntrack", 1),
        ("egress_step_duration_seconds_count", "addresses", 1),
        ("conntrack_entries", "", 1),
        ("conntrack_entries_limit", "", 1),
        ("snat_failures_total", "", 0),
        ("lease_extensions_total", "", 0),
        ("egress_repairs_total", "", 0),
        ("egress_unknown_pod_packets_total", "", 0),
    ] {
        let value = || lab.agent(2).metric(name, label);
        until(
            &format!("the agent's {name} {label} is {least} or more"),
            value,
            |it| *it >= Some(least),
        );
    }
    for (name, label, least) in [
        ("sessions", "active", 4),
        ("addresses", "realised", 2),
        ("renewals_total", "", 4),
        ("move_duration_seconds_count", "release", 1),
        ("move_duration_seconds_count", "take", 1),
    ] {
        let value = || {
            metric(
                &lab.replicas.metrics_of_leader(),
                &format!("holdfast_gateway_{name}"),
                label,
            )
        };
        until(
            &format!("the leader's {name} {label} is {least} or more"),
            value,
            |it| *it >= Some(least),
        );
    }
    let amiss = || {
        let answers = lab.agent(2).get("/metrics") + &lab.replicas.metrics_of_leader();
        mismatches(&answers, &[Source::Gateway, Source::GatewayAgent])
    };
    until("the metrics are as listed", amiss, Vec::is_empty);
}

pub fn other_marks_tables_and_ports_replace_the_former_ones(lab: &mut Lab) {
    lab.main_egress_on(2);
    let options = "--mark-mask=0x3c00 --route-table=900 --rule-priority=90 --hook-priority=-50 --tunnel-port=9000 --tunnel-vni=9";
    for node in NODES {
        lab.agent(node).terminate();
        lab.agent(node)
            .start(&options.split(' ').collect::<Vec<_>>(), &[]);
    }
    lab.expect_sessions();
    expect_sources(&SELECTED, MAIN);
    let shown = Node(1).shell("./show; ip -details link show holdfast0");
    for new in [
        "90:\tfrom all fwmark 0x3c00/0x3c00 lookup 900",
        "priority -50",
        "dstport 9000",
        "vxlan id 9 ",
    ] {
        assert!(shown.contains(new), "{new}: {shown}");
    }
    assert!(
        !shown.contains("lookup 7600") && !shown.contains("table 7600"),
        "{shown}"
    );
}
