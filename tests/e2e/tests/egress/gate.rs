//! The readiness gate, `Hosted` and `floating list` claim a floating IP only on evidence.

use std::thread::sleep;
use std::time::{Duration, Instant};

use holdfast_e2e::harness::Kind;
use holdfast_e2e::lab::Lab;
use holdfast_e2e::lab::floating::{
    HOMES, create_set, expect_reason, expect_working, is_gate_open, read_hosted,
    start_ordinal_with_gate,
};
use holdfast_e2e::lab::host::Host::Node;
use holdfast_e2e::lab::wait::until;

use crate::parties::add_rule;

/// Longer than a new leader needs to publish its first status.
const WATCH_TIME: Duration = Duration::from_secs(4);

fn list_states(lab: &Lab, command: &str) -> Vec<String> {
    let rows = lab.replicas.items(command);
    let states = rows.iter().map(|row| row["state"].as_str().unwrap());
    states.map(str::to_owned).collect()
}

#[track_caller]
fn expect_steady(lab: &Lab, is_hosted: bool) {
    let end = Instant::now() + WATCH_TIME;
    while Instant::now() < end {
        let hosted = read_hosted(lab);
        let states = list_states(lab, "floating list");

        assert_eq!(hosted["status"] == "True", is_hosted, "{hosted}");
        if is_hosted {
            assert!(!states.contains(&"NotHosted".into()), "{states:?}");
        } else {
            assert!(!is_gate_open(lab) && states != ["Hosted"; 2], "{states:?}");
        }
        sleep(Duration::from_millis(100));
    }
}

fn change_leader(lab: &Lab) {
    lab.replicas.holdfast("leader transfer");
}

pub fn a_node_without_its_gateway_opens_none_whatever_restarts(lab: &mut Lab) {
    create_set(lab);

    // The agent's last probe has still been answered.
    let deaf = "arp operation reply arp saddr ip 10.88.0.1 drop";
    let hook = "filter hook ingress device eth0 priority -500";
    add_rule(lab, Node(2), "netdev deaf", hook, deaf);
    start_ordinal_with_gate(lab, HOMES[1], true);
    expect_reason(lab, "gateway");
    expect_steady(lab, false);

    change_leader(lab);
    expect_steady(lab, false);
    lab.agent(2).terminate();
    lab.revive();
    expect_steady(lab, false);

    lab.undo_changes();
    until("the gate opens", || is_gate_open(lab), |is_open| *is_open);
    expect_working(lab, HOMES[1]);
}

pub fn a_new_leader_keeps_a_working_ip_and_claims_no_successor(lab: &mut Lab) {
    create_set(lab);

    for has_gate in [true, false] {
        start_ordinal_with_gate(lab, HOMES[1], has_gate);
        expect_working(lab, HOMES[1]);
        until(
            "the gate follows",
            || is_gate_open(lab),
            |is_open| *is_open == has_gate,
        );

        lab.agent(2).terminate();
        change_leader(lab);
        expect_steady(lab, true);

        lab.objects.delete(Kind::Pod, "db-0");
        start_ordinal_with_gate(lab, HOMES[1], has_gate);
        expect_reason(lab, "has not reported to the present leader");
        change_leader(lab);
        expect_steady(lab, false);

        lab.revive();
        expect_working(lab, HOMES[1]);
        lab.objects.delete(Kind::Pod, "db-0");
    }
}

pub fn a_dead_node_is_named_with_its_remedy(lab: &mut Lab) {
    create_set(lab);
    start_ordinal_with_gate(lab, HOMES[1], true);
    expect_working(lab, HOMES[1]);

    let drained = lab.replicas.holdfast("drain node2 --dry-run");
    let staying = drained.matches("stays on Node node2 with Pod default/db-0");
    assert_eq!(staying.count(), 2, "{drained}");

    lab.agent(2).kill();
    lab.objects.set_ready(2, "Unknown");
    let remedy = "once the Node is powered off, delete the Pod by force";
    expect_reason(lab, remedy);
    lab.expect_event("FloatingIPNotHosted", remedy);
    for command in ["floating list", "explain db-0", "status"] {
        let shown = lab.replicas.holdfast(command);
        assert!(shown.contains("Node node2 is not Ready"), "{shown}");
    }

    // Without a quorum, the last replica still has the assignments.
    let leader = lab.replicas.group.leader();
    lab.replicas.kill(leader);
    lab.replicas.kill((leader + 1) % 3);
    assert_eq!(list_states(lab, "floating list --stale"), ["Assigned"; 2]);
    lab.revive();
}
