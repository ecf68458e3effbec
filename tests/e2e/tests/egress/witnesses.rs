//! Witnesses that die while their Nodes stay Ready.

use holdfast_e2e::harness::Kind;
use holdfast_e2e::lab::Lab;
use holdfast_e2e::lab::host::Host::Pod;
use holdfast_e2e::lab::host::{MAIN, NODES};
use holdfast_e2e::lab::metrics::metric;
use holdfast_e2e::lab::route::expect_sources;
use holdfast_e2e::lab::wait::until;

const STOPPED: [u8; 3] = [1, 2, 3];

fn is_blocked(lab: &Lab) -> bool {
    metric(
        &lab.replicas.metrics_of_leader(),
        "holdfast_gateway_failover_blocked",
        "",
    )
    .expect("it is there")
        == 1
}

/// Starts the agent of node1, and fails node4.
fn fail_over(lab: &mut Lab) {
    lab.agent(1).heal();
    lab.agent(1).expect_ready();
    lab.expect_witnesses(&[]);
    lab.agent(4).kill();
    lab.expect_takeover(4);
    expect_sources(&[Pod(1, 'a')], MAIN);
}

pub fn silent_ones_are_reported_with_a_remedy_for_a_ready_node(lab: &mut Lab) {
    lab.main_egress_on(4);
    lab.expect_witnesses(&NODES);
    for node in STOPPED {
        lab.agent(node).kill();
    }
    until(
        "the metric says that failover is blocked",
        || is_blocked(lab),
        |it| *it,
    );
    let status = until(
        "status names all three",
        || lab.replicas.holdfast("status"),
        |it| it.contains("node1, node2, node3"),
    );
    let remedy = status
        .split('`')
        .find_map(|it| it.strip_prefix("kubectl "))
        .expect("it names a command");
    lab.control_plane
        .kubectl(
            &remedy
                .replace("NODE", "node1")
                .split(' ')
                .collect::<Vec<_>>(),
        )
        .expect(0);
    // Their sessions vanish or end, depending on how soon the label came.
    let count_active = || {
        lab.replicas
            .describe()
            .sessions
            .iter()
            .filter(|it| it.state == "active")
            .count()
    };
    until("only node4 has a lease", count_active, |count| *count == 1);
    until(
        "failover is no longer blocked",
        || is_blocked(lab),
        |it| !it,
    );
    assert!(!lab.replicas.holdfast("status").contains("cannot fail over"));
    fail_over(lab);
    let labels = serde_json::json!({"holdfast.dev/exclude-from-witnesses": null});
    lab.objects.patch(
        Kind::Node,
        "node1",
        &serde_json::json!({"metadata": {"labels": labels}}),
    );
}
