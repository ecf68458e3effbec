//! Tests of a Node's report to a new leader.

use std::sync::Arc;

use tokio::sync::mpsc::unbounded_channel;

use super::fixture::Node;
use crate::egress::State;
use crate::egress::status::{OrderId, Reporter};

#[test]
fn an_egress_node_reports_the_sources_of_many_pods_with_many_destinations() {
    let mut node = Node::routed();
    let egress = Some(("10.88.200.1", "here"));
    node.host("10.88.200.1", 1);
    let cidrs: Vec<String> = (0..128)
        .map(|third| format!("198.18.{third}.0/24"))
        .collect();
    let cidrs: Vec<&str> = cidrs.iter().map(String::as_str).collect();
    let guests = (0..1_000).map(|number| {
        (
            format!("10.244.{}.{}", 2 + number / 250, number % 250),
            "there",
        )
    });
    for (pod, on) in guests.chain([("10.244.9.1".to_owned(), "here")]) {
        node.pod(&pod, on, None);
        node.destinations(&pod, &cidrs, egress);
    }
    let state = Arc::new(State::default());
    Reporter::new(unbounded_channel().0, state.clone()).record_plan(
        "here",
        &node.plan(),
        OrderId::default(),
    );
    let routes = state.readings().routes.clone();
    assert_eq!(
        routes
            .iter()
            .filter(|it| it.by_destination[0].source == "10.88.200.1")
            .count(),
        1_001
    );
    assert_eq!(routes[1_000].by_destination[0].destinations, cidrs);
}
