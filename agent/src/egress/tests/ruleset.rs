//! Golden rule sets. A change of what the agent programs shows as a diff of `golden/`, which
//! `cargo xtask generate` writes. The Egress tier shows that a kernel does the right thing with
//! them.

use std::collections::BTreeMap;
use std::time::Duration;

use super::fixture::{Node, UPLINK, ip};
use crate::egress::fence::{self, LeaseDurations};
use crate::netlink::nft::Table;

#[track_caller]
fn assert_golden(name: &str, node: &Node) {
    let plan = node.plan();
    let tables = [
        plan.build_inet_table(),
        plan.build_tunnel_table(),
        plan.build_fence_checks(),
        plan.build_inet_hooks(plan.list_selected_pods()),
    ];
    assert_listing(
        name,
        tables
            .into_iter()
            .chain(plan.build_bridge_table(&BTreeMap::new()))
            .chain(plan.build_bridge_hooks()),
    );
}

#[track_caller]
fn assert_listing(name: &str, tables: impl IntoIterator<Item = Table>) {
    let text: String = tables.into_iter().map(|table| table.to_string()).collect();
    let path = format!(
        "{}/src/egress/tests/golden/{name}.txt",
        env!("CARGO_MANIFEST_DIR")
    );
    if std::env::var_os("HOLDFAST_BLESS").is_some() {
        std::fs::write(&path, &text).expect("writes");
    }
    let golden = std::fs::read_to_string(&path).expect("it is checked in");
    let difference = golden
        .lines()
        .zip(text.lines())
        .find(|(golden, now)| golden != now);
    assert!(
        golden == text,
        "{path} differs, first in {difference:#?}. If that is meant, run `cargo xtask generate`"
    );
}

#[test]
fn golden_rules_of_a_node_with_routed_pods() {
    let mut node = Node::routed();
    let limited = node.host("10.88.200.1", 1);
    limited.rate_bits_per_second = 8_000_000;
    limited.burst_bits = 80_000;
    node.host("fd88::e:1", 1);
    node.pod("10.244.1.2", "here", None);
    node.pod("10.244.1.3", "here", Some(("", "")));
    node.pod("10.244.1.4", "here", Some(("10.88.200.1", "here")));
    node.pod("fd44:1::4", "here", Some(("fd88::e:1", "here")));
    node.pod("10.244.1.5", "here", Some(("10.88.200.2", "there")));
    node.pod("10.244.2.6", "there", Some(("10.88.200.1", "here")));
    for (pod, on) in [("10.244.1.7", "here"), ("10.244.2.7", "there")] {
        node.pod(pod, on, None);
        node.destinations(pod, &["203.0.113.0/24"], Some(("10.88.200.1", "here")));
        node.destinations(pod, &["203.0.113.128/25"], Some(("10.88.200.2", "there")));
    }
    node.identify_pods(3);
    assert_golden("routed", &node);
}

#[test]
fn golden_rules_of_a_node_with_bridged_pods_that_drops_unknown_ones() {
    let mut node = Node::bridged();
    node.options.drops_unknown_pods = true;
    node.host("10.88.200.1", 1);
    node.pod("10.88.1.2", "here", None);
    node.pod("10.88.1.4", "here", Some(("10.88.200.1", "here")));
    node.pod("10.88.1.5", "here", Some(("10.88.200.2", "there")));
    node.pod("10.88.1.6", "here", Some(("10.88.200.2", "there")));
    node.destinations("10.88.1.6", &["203.0.113.0/24"], None);
    node.identify_pods(UPLINK);
    assert_golden("bridged", &node);
}

#[test]
fn more_pods_with_the_same_destinations_add_no_chain_on_their_egress_node() {
    let chains = |count: u8| {
        let mut node = Node::routed();
        node.host("10.88.200.1", 1);
        for pod in (1..=count).map(|last| format!("10.244.2.{last}")) {
            node.pod(&pod, "there", None);
            node.destinations(
                &pod,
                &["192.0.2.0/24", "203.0.113.0/24"],
                Some(("10.88.200.1", "here")),
            );
        }
        node.plan()
            .build_inet_table()
            .to_string()
            .lines()
            .filter(|line| line.starts_with("  chain "))
            .count()
    };
    assert_eq!(chains(1), chains(200));
}

#[test]
fn golden_rules_of_the_lease() {
    let lengths = LeaseDurations {
        regular: Duration::from_secs(3),
        restart: Duration::from_mins(1),
        long_restart: Duration::from_mins(5),
    };
    assert_listing(
        "lease",
        [fence::build_grant_table(
            &[(ip("10.88.200.1"), 7)].into(),
            &[ip("10.88.200.1")].into(),
            lengths,
            &[0; 16],
        )],
    );
}

#[test]
fn the_rules_for_egress_ips_come_and_go_with_them() {
    let looks_up_held_ips = |node: &Node| {
        let listing = node.plan().build_inet_table().to_string();
        let chains = listing.split_once("  chain ").expect("sets come first").1;
        ["held4", "held6"].map(|set| chains.contains(set))
    };

    let mut node = Node::routed();
    assert_eq!(looks_up_held_ips(&node), [false, false]);
    node.host("10.88.200.1", 1);
    assert_eq!(looks_up_held_ips(&node), [true, false]);
}
