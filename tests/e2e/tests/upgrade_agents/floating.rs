//! Floating IPs during an upgrade from 0.4.0, which has none, and from 0.5.0, which has no long
//! lease.

use std::collections::BTreeSet;

use holdfast_e2e::lab::Lab;
use holdfast_e2e::lab::floating::{
    create_set, expect_long_lease, expect_reason, expect_working, list_inbound, read_hosted,
    start_flows, start_ordinal,
};
use holdfast_e2e::lab::flows::Flows;
use holdfast_e2e::lab::host::{Host, MAIN, NODES, V4, V6};
use holdfast_e2e::lab::objects::{POOLS, denies};
use holdfast_e2e::lab::route::{Route, expect_sources, expect_usual_sources};
use holdfast_e2e::lab::wait::until;
use holdfast_e2e::tools::Release;
use holdfast_test_support::binary;

use crate::{found_with, replace_agent, replace_replicas};

const NODE: u8 = 2;
/// The network namespace of `db-0`.
const POD: Host = Host::Pod(NODE, 'b');
const END_WINDOW: &str = "settings set --rules-hold 6";

pub fn the_rollback_window_changes_no_traffic_and_an_event_says_how_to_end_it(lab: &mut Lab) {
    found_with(lab, Release::FOURTH);
    replace_replicas(lab, &binary());
    for node in NODES {
        replace_agent(lab, node, &binary());
    }

    create_set(lab);
    let flows = Flows::start(&list_outbound(), Flows::PAUSE);

    start_ordinal(lab, POD);
    for reason in ["AnnotationIgnored", "FloatingIPNotHosted"] {
        lab.expect_event(reason, &format!("holdfast {END_WINDOW}"));
    }
    expect_not_hosted();
    expect_usual_sources(&[POD]);
    flows.expect_no_loss();
    assert_eq!(flows.all_sources(), BTreeSet::from(POD.usual_sources()));
    drop(flows);

    lab.replicas.holdfast(END_WINDOW);
    expect_working(lab, POD);
}

pub fn an_old_agent_is_reported_and_its_upgrade_brings_the_ip(lab: &mut Lab) {
    replace_agent(lab, NODE, &Release::FOURTH.binary());
    create_set(lab);
    start_ordinal(lab, POD);

    let cause = format!("the agent on Node node{NODE} is too old");
    until(
        "the Reservation names the old agent and the leak",
        || read_hosted(lab),
        |hosted| denies(hosted, &cause) && denies(hosted, "leak"),
    );
    lab.expect_event("FloatingIPNotHosted", &cause);
    expect_not_hosted();

    // The old agent takes the Pod for one of an unplaced Egress, until a real Egress selects it.
    for route in list_outbound() {
        route.expect_dropped();
    }
    lab.objects.create_egress("main", &["db"], MAIN);
    expect_sources(&[POD], MAIN);

    replace_agent(lab, NODE, &binary());
    expect_working(lab, POD);
}

pub fn the_long_lease_comes_and_goes_without_a_lost_packet(lab: &mut Lab) {
    found_with(lab, Release::FIFTH);
    create_set(lab);
    start_ordinal(lab, POD);
    expect_working(lab, POD);
    lab.expect_witnesses(&NODES);
    let flows = start_flows(POD);

    replace_replicas(lab, &binary());
    for node in NODES {
        replace_agent(lab, node, &binary());
    }
    lab.replicas.holdfast("settings set --rules-hold 6");
    expect_long_lease(NODE);
    replace_agent(lab, NODE, &Release::FIFTH.binary());
    flows.expect_no_loss();
    drop(flows);

    // The leader waits for no long lease, so the kernel must have none.
    lab.agent(NODE).kill();
    expect_reason(lab, "may leak with the Node's IP");
    assert!(list_outbound().iter().all(|route| route.udp(1).is_err()));
    lab.agent(NODE).binary = binary();
}

pub fn this_cli_shows_the_floating_ips_of_the_fifth_release(lab: &mut Lab) {
    found_with(lab, Release::FIFTH);
    create_set(lab);
    start_ordinal(lab, POD);
    expect_working(lab, POD);

    let expect_state = |lab: &Lab, state: &str| {
        let list = || lab.replicas.items("floating list --node node2");
        let rows = until(&format!("both IPs are {state}"), list, |rows| {
            rows.iter().map(|row| &row["state"]).eq([state; 2])
        });

        for command in [
            "explain db-0",
            "explain db",
            "reservation get db",
            "node get node2",
        ] {
            let items = lab.replicas.items(command);
            let shown = items
                .iter()
                .filter_map(|item| item["floatingIps"].as_array());
            assert!(shown.flatten().eq(&rows), "{command}: {items:#?}");
            assert!(
                !format!("{items:?}").contains("floating:"),
                "{command}: {items:#?}"
            );
        }

        let status = lab.replicas.holdfast("status");
        assert!(
            status.contains(&format!("floating IPs: 2 {state}")),
            "{status}"
        );
    };
    expect_state(lab, "Hosted");

    lab.objects.confine(&POOLS, Some("node1"));
    expect_reason(lab, "nodeSelector");
    expect_state(lab, "NotHosted");
}

fn list_outbound() -> [Route; 2] {
    [V4, V6].map(|family| Route::new(POD, Host::Outside, family))
}

#[track_caller]
fn expect_not_hosted() {
    let addresses = Host::Node(NODE).egress_addresses();
    assert!(addresses.is_empty(), "node{NODE} has {addresses:?}");

    for route in list_inbound(Host::Outside, POD) {
        route.expect_dropped();
    }
}
