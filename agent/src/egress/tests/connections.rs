//! Tests of which connections a route change affects.

use super::fixture::{Node, cidr, ip};
use crate::egress::connections::ConntrackSweeper;
use crate::egress::ruleset::SelectedTraffic;
use crate::netlink::ip::Family;
use crate::netlink::ip::Networks;
use crate::netlink::ranges::Ranges;

const POD: &str = "10.244.1.5";
const SERVERS: [&str; 3] = ["192.0.2.1", "198.51.100.1", "203.0.113.1"];
const FIRST: Option<(&str, &str)> = Some(("10.88.200.2", "there"));
const SECOND: Option<(&str, &str)> = Some(("10.88.200.3", "there"));

/// A Node whose Pod has an Egress, or none, for each of the servers.
fn node(egresses: [Option<(&str, &str)>; 3]) -> Node {
    let mut node = Node::routed();
    node.pod(POD, "here", None);
    for (server, egress) in SERVERS.into_iter().zip(egresses) {
        node.destinations(POD, &[format!("{server}/24").as_str()], egress);
    }
    node
}

fn servers(claimed: &SelectedTraffic) -> Vec<usize> {
    (0..SERVERS.len())
        .filter(|at| {
            claimed
                .get(&ip(POD))
                .is_some_and(|it| *it.value_at(ip(SERVERS[*at])))
        })
        .collect()
}

#[test]
fn only_the_connections_whose_route_has_changed_are_touched() {
    let moved = Some(("10.88.200.3", "third"));
    for (what, now, expected) in [
        (
            "nothing changes",
            [FIRST, SECOND, None],
            [vec![], vec![], vec![]],
        ),
        (
            "one IP moves",
            [FIRST, moved, None],
            [vec![1], vec![], vec![]],
        ),
        (
            "another Egress takes over",
            [FIRST, FIRST, None],
            [vec![1], vec![1], vec![]],
        ),
        (
            "a destination is added",
            [FIRST, SECOND, FIRST],
            [vec![2], vec![2], vec![]],
        ),
        (
            "a destination is removed",
            [None, SECOND, None],
            [vec![0], vec![], vec![0]],
        ),
        (
            "all are removed",
            [None, None, None],
            [vec![0, 1], vec![], vec![0, 1]],
        ),
    ] {
        let mut sweeper =
            ConntrackSweeper::from_inherited(&SelectedTraffic::new(), Networks::default());
        sweeper.simulate_sweep(&node([FIRST, SECOND, None]).plan());
        let deselected = sweeper.deselected_traffic(&node(now).plan());
        let [changed, reselected] = sweeper.simulate_sweep(&node(now).plan());
        assert_eq!(
            [&changed, &reselected, &deselected].map(servers),
            expected,
            "{what}"
        );
    }
}

#[test]
fn a_restarted_agent_keeps_connections_that_no_egress_applied_to() {
    let claimed = Ranges::by_longest_prefix(Family::V4, false, [(cidr("192.0.2.0/24"), true)]);
    let mut sweeper = ConntrackSweeper::from_inherited(
        &SelectedTraffic::from([(ip(POD), claimed)]),
        Networks::default(),
    );
    let [changed, reselected] = sweeper.simulate_sweep(&node([FIRST, None, None]).plan());
    assert_eq!([&changed, &reselected].map(servers), [vec![0], vec![]]);
}
