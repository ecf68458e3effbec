//! An idle agent, as most are in a large cluster. It is that of node2, which is no witness here.

use std::time::{Duration, Instant};

use holdfast_api::v1::NodeSession;
use holdfast_e2e::harness::Kind;
use holdfast_e2e::lab::cut::Cut;
use holdfast_e2e::lab::host::Host::{Node, Outside, Pod};
use holdfast_e2e::lab::host::{MAIN, MANY, V4, ip, of_many};
use holdfast_e2e::lab::route::{Route, expect_sources};
use holdfast_e2e::lab::wait::until;
use holdfast_e2e::lab::{LEASE, Lab};
use serde_json::json;

/// What "at once" allows on a busy machine.
const AT_ONCE: Duration = Duration::from_secs(3);

fn session(lab: &Lab) -> NodeSession {
    lab.replicas
        .describe()
        .sessions
        .into_iter()
        .find(|it| it.node == "node2")
        .expect("node2 has a session")
}

pub fn a_node_stays_ready_gets_routes_at_once_and_takes_over(lab: &mut Lab) {
    lab.agent(2).start(&["--lease-without-quorum=drop"], &[]);
    lab.expect_sessions();
    lab.expect_witnesses(&[1, 3, 4]);
    for node in [3, 4] {
        lab.replicas.holdfast(&format!("drain node{node}"));
    }
    lab.objects.create_egress("main", &["pod3a", "late"], MAIN);
    lab.replicas.move_to("main", &MAIN, 1);
    expect_sources(&[Pod(3, 'a')], MAIN);
    keep_a_static_address_while_idling_begins(lab);

    // The lease is over by then, and the next heartbeat is further away than `AT_ONCE`.
    let is_between_heartbeats =
        |it: &NodeSession| it.silent_ms.is_some_and(|it| (3_600..4_400).contains(&it));
    assert_eq!(
        until("node2 is idle", || session(lab), is_between_heartbeats).state,
        "active"
    );
    assert_eq!(lab.agent(2).metric("lease_left_seconds", ""), Some(0));
    let readiness = lab.agent(2).get("/readyz");
    assert!(readiness.starts_with("HTTP/1.1 200"), "{readiness}");

    let route = Route::of_many(1, Outside.addresses()[V4]);
    let created = Instant::now();
    lab.objects.create_pod("late", MANY, &[of_many(1)]);
    route.expect_udp_source(MAIN[V4]);
    assert!(
        created.elapsed() < AT_ONCE,
        "the Pod had its route after {:?}",
        created.elapsed()
    );

    until(
        "node2 is idle again",
        || session(lab),
        |it| it.lease_left_ms > 10_000,
    );
    let lapses = lab.agent(2).count("lease_lapses", "");
    let cut = Cut::off_the_lan(1);
    lab.agent(1).kill();
    lab.expect_takeover(1);
    lab.replicas.expect_realised(&MAIN, |carrier| carrier == 2);
    route.expect_udp_source(MAIN[V4]);
    expect_sources(&[Pod(3, 'a')], MAIN);
    // An idle agent would take longer for these than the lab waits.
    lab.agent(2).expect_renewals(8);
    assert_eq!(lab.agent(2).count("lease_lapses", ""), lapses);
    cut.mend();
}

/// The agent asks for its attachments only once a minute, which is longer than the lab waits.
pub fn an_agent_that_skips_heartbeats_registers_again_after_a_fence(lab: &mut Lab) {
    lab.replicas.set_idling(true);
    lab.main_egress_on(1);
    // One IPAM heartbeat falls into this time, and its response allows skipping.
    lab.agent(1).expect_renewals(8);

    lab.objects.set_ready(1, "False");
    let find_node = || {
        lab.replicas
            .nodes()
            .into_iter()
            .find(|it| it.name == "node1")
            .expect("it is declared")
    };
    until(
        "node1 is not ready",
        || lab.replicas.holdfast("node list"),
        |list| list.contains("NotReady"),
    );
    lab.replicas.holdfast("node fence node1");

    until("the agent is registered again", find_node, |node| {
        node.agent
    });
    lab.objects.set_ready(1, "True");
}

/// The ledger does not tell the new leader that node2 hosts anything.
fn keep_a_static_address_while_idling_begins(lab: &mut Lab) {
    let addresses = ["10.88.50.3", "fd88::50:3"].map(ip);
    Node(2).change_addresses("add", addresses);
    lab.objects
        .create_egress_with("static", &[Pod(1, 'a')], json!({"egressIPs": addresses}));
    expect_sources(&[Pod(1, 'a')], addresses);
    // The leader watches node2 until it has dropped the previous witness set.
    lab.observer.watch_for(LEASE);
    let releases = |lab: &mut Lab| {
        lab.agent(2)
            .log()
            .iter()
            .filter(|it| it.contains("released IPs"))
            .count()
    };
    let before = releases(lab);
    lab.replicas.set_idling(true);
    lab.expect_sessions();
    lab.agent(2).expect_renewals(2);
    expect_sources(&[Pod(1, 'a')], addresses);
    assert_eq!(
        releases(lab),
        before,
        "the new leader has taken the static IPs away"
    );
    lab.objects.delete(Kind::Egress, "static");
    Node(2).change_addresses("delete", addresses);
}
