use super::*;

#[test]
fn a_move_is_sent_to_the_node_of_the_pod_and_to_both_egress_nodes_alone() {
    let mut routes = Routes::default();
    routes.begin_listing();
    routes.set_pod(
        [10, 0, 0, 1].into(),
        Some(PodAddress { node: "a".into(), uid: "u".into(), egress: Some("e".into()) }),
    );
    let mut place = |node: &str| {
        let source = Exit { address: [192, 0, 2, 1].into(), node: node.into(), realised: true };
        routes.set_sources([("e".into(), vec![source])].into());
        ["a", "b", "c", "d"].map(|node| {
            let mut order = v1::NodeOrder::default();
            routes.send(&node.into(), &mut order);
            (order.all_routes, order.routes.len(), order.ended_routes.len())
        })
    };
    assert_eq!(place("b"), [(true, 1, 0), (true, 1, 0), (true, 0, 0), (true, 0, 0)]);
    assert_eq!(place("c"), [(false, 1, 0), (false, 0, 1), (false, 1, 0), (false, 0, 0)]);
    assert_eq!(place("c"), [(false, 0, 0); 4]);
}

#[test]
fn a_new_leader_routes_by_the_reports_of_agents_and_pods_keep_their_ports() {
    let mut routes = Routes::default();
    let pod = |last| {
        (IpAddr::from([10, 0, 0, last]), PodAddress { node: "a".into(), uid: "u".into(), egress: Some("e".into()) })
    };
    let (address, node, egress) = (pod(2).0.to_string(), "a".to_owned(), "e".to_owned());
    routes.adopt(&"a".into(), vec![v1::PodRoute { address, node, egress, port_block: 8, ..Default::default() }]);
    let send_to_b = |routes: &mut Routes| {
        let source = Exit { address: [192, 0, 2, 1].into(), node: "b".into(), realised: true };
        routes.set_sources([("e".into(), vec![source])].into());
        routes.allot_ports();
        let mut order = v1::NodeOrder::default();
        routes.send(&"b".into(), &mut order);
        (order.all_routes, order.routes.iter().map(|it| it.port_block).collect::<Vec<_>>())
    };
    assert_eq!(send_to_b(&mut routes), (false, vec![8]));
    routes.begin_listing();
    [1, 2].map(pod).into_iter().for_each(|(address, pod)| routes.set_pod(address, Some(pod)));
    assert_eq!(send_to_b(&mut routes), (true, vec![9, 8]));
}
