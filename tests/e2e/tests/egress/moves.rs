//! Planned moves of busy IPs, what survives a restart of everything, and what the logs say about a
//! move.

use holdfast_e2e::harness::Kind;
use holdfast_e2e::lab::crowd::Crowd;
use holdfast_e2e::lab::flows::Flows;
use holdfast_e2e::lab::host::Host::{Outside, Pod};
use holdfast_e2e::lab::host::{MAIN, NODES, SELECTED, V4};
use holdfast_e2e::lab::objects::applied_to;
use holdfast_e2e::lab::route::{Route, expect_sources};
use holdfast_e2e::lab::wait::until;
use holdfast_e2e::lab::{LEASE, Lab};
use serde_json::json;

/// The IP moves between other Nodes, to the Pod's Node, and away from it.
pub fn more_than_30000_connections_survive_each_kind_of_move(lab: &mut Lab) {
    lab.main_egress_on(2);
    let crowd = Crowd::open(lab, Pod(1, 'a'), 40_000);
    let discarded = |lab: &mut Lab| {
        let of_node = |node| {
            ["import", "limit"].map(|it| lab.agent(node).count("egress_discarded_connections", it))
        };
        NODES.map(of_node)
    };
    let before = discarded(lab);

    for node in [3, 1, 2] {
        lab.replicas.move_to("main", &MAIN, node);
        expect_sources(&SELECTED, MAIN);
        assert_eq!(crowd.count_broken(), 0, "after the move to node{node}");
    }
    assert_eq!(discarded(lab), before);
}

pub fn a_pod_on_its_egress_node_keeps_its_ports_when_its_agent_and_the_leader_restart(
    lab: &mut Lab,
) {
    // A leader that chose again would give the first block to the lower IP.
    let pods = [Pod(2, 'b'), Pod(2, 'a')];
    lab.objects.create_egress("main", &pods[..1], MAIN);
    lab.replicas.move_to("main", &MAIN, 2);
    expect_sources(&pods[..1], MAIN);
    lab.objects.patch(
        Kind::Egress,
        "main",
        &json!({"spec": {"appliedTo": applied_to(&pods)}}),
    );
    expect_sources(&pods, MAIN);

    let read_blocks = |lab: &Lab| {
        let explain = |pod| lab.replicas.holdfast(&format!("explain default/{pod}"));
        let ports = |text: String| {
            text.lines()
                .filter(|it| it.contains("ports:"))
                .collect::<String>()
        };
        pods.map(|pod| {
            ports(until(
                "it has rules",
                || explain(pod),
                |it| it.contains("ports:") && !it.contains("pending"),
            ))
        })
    };
    let before = read_blocks(lab);

    lab.agent(2).terminate();
    lab.replicas.holdfast("leader transfer");
    until(
        "the new leader has chosen",
        || lab.replicas.holdfast("explain default/pod2a"),
        |it| it.contains("Egress Node:"),
    );
    lab.revive();
    lab.agent(2).expect_renewals(2);

    assert_eq!(read_blocks(lab), before);
    Route::new(pods[0], Outside, V4).expect_source(MAIN[V4]);
}

pub fn the_logs_follow_a_move_and_are_silent_at_rest(lab: &mut Lab) {
    lab.main_egress_on(2);
    let flows = Flows::to_partner(&SELECTED);
    flows.expect_answers();
    let leader = lab.replicas.group.leader();
    let read_logs = |lab: &mut Lab| {
        [
            lab.replicas.log(leader),
            lab.agent(2).log(),
            lab.agent(3).log(),
        ]
    };
    let before = read_logs(lab).map(|it| it.len());

    lab.replicas.move_to("main", &MAIN[..1], 3);
    let of_leader = [
        "was pinned",
        "moving an egress IP",
        "Node node2 may still host it",
        "received the connections",
        "down_ms",
    ];
    let expected = [
        &of_leader[..],
        &["released IPs"],
        &["imported connections", "hosting egress IPs"],
    ];
    for (index, words) in expected.into_iter().enumerate() {
        let read_new = || read_logs(lab)[index][before[index]..].join("\n");
        until(&format!("the log has {words:?}"), read_new, |new| {
            words.iter().all(|it| new.contains(it))
        });
    }

    lab.observer.watch_for(LEASE);
    let at_rest = read_logs(lab);
    lab.observer.watch_for(2 * LEASE);
    for (before, now) in at_rest.iter().zip(read_logs(lab)) {
        assert_eq!(now[before.len()..], [""; 0]);
    }
}
