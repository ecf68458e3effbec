//! Tests of the choice of addresses, and of what each Node is sent.

use std::collections::BTreeMap;
use std::sync::Arc;

use holdfast_test_size::choose_size;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use super::*;

const NODES: [&str; 4] = ["a", "b", "c", "d"];

fn pod_ip(number: u8) -> IpAddr {
    [10, 0, 0, number].into()
}

/// A Pod with an Egress for all destinations, and one for 198.18.0.0/15.
fn pod(node: &str, default: Option<&str>, scoped: Option<&str>) -> PodAddress {
    let cidrs = vec!["198.18.0.0/15".parse().expect("a CIDR")];
    let by_destination = scoped
        .map(|egress| (Some(Name::from(egress)), cidrs))
        .into_iter()
        .collect();
    PodAddress {
        node: node.into(),
        uid: "u".into(),
        egress: default.map(Name::from),
        by_destination,
        ..PodAddress::default()
    }
}

fn exit(number: u8, node: &str) -> Exit {
    Exit {
        address: [192, 0, 2, number].into(),
        node: node.into(),
        is_hosted: true,
        has_failed: false,
        epoch: 1,
        keeps_ports: false,
    }
}

fn order(routes: &mut Routes, node: &str) -> v1::NodeOrder {
    let mut order = v1::NodeOrder::default();
    routes.assign_sources();
    routes.fill_order(&node.into(), &mut order);

    // Only an Egress Node gets these, and they have their own tests.
    for route in &mut order.routes {
        route.certificate = None;
        route
            .by_destination
            .iter_mut()
            .for_each(|it| it.certificate = None);
    }
    order
}

/// The last byte of each Pod's default source.
fn sources(routes: &mut Routes, pods: u8) -> String {
    routes.assign_sources();
    let routes = (0..pods).map(|number| routes.build_route(pod_ip(number)).expect("it is a Pod"));
    routes
        .map(|it| it.source.chars().last().unwrap_or('-'))
        .collect()
}

fn balanced(balance: Balance) -> HashMap<Name, Balance> {
    [("e".into(), balance)].into()
}

#[test]
fn a_move_is_sent_to_the_node_of_the_pod_and_to_both_egress_nodes_alone() {
    let mut routes = Routes::default();
    routes.set_all_pods([]);
    routes.set_pod(pod_ip(1), Some(pod("a", Some("e"), None)));
    let mut place = |node: &str| {
        routes.set_sources([("e".into(), vec![exit(1, node)])].into());
        NODES
            .map(|node| order(&mut routes, node))
            .map(|it| (it.all_routes, it.routes.len(), it.ended_routes.len()))
    };
    assert_eq!(
        place("b"),
        [(true, 1, 0), (true, 1, 0), (true, 0, 0), (true, 0, 0)]
    );
    assert_eq!(
        place("c"),
        [(false, 1, 0), (false, 0, 1), (false, 1, 0), (false, 0, 0)]
    );
    assert_eq!(place("c"), [(false, 0, 0); 4]);
}

#[test]
fn a_pod_that_reuses_an_ip_waits_until_its_egress_node_has_ended_its_predecessor() {
    let mut routes = Routes::default();
    routes.set_exits(&"e".into(), vec![exit(1, "b")]);
    routes.set_all_pods([(pod_ip(1), pod("a", Some("e"), None))]);
    routes.mark_applied(&"b".into(), 0);
    for node in ["a", "b"] {
        assert_eq!(order(&mut routes, node).routes[0].source, "192.0.2.1");
    }

    let successor = PodAddress {
        uid: "next".into(),
        ..pod("a", Some("e"), None)
    };
    routes.set_pod(pod_ip(1), Some(successor));
    assert_eq!(order(&mut routes, "a").routes[0].source, "");
    assert_eq!(order(&mut routes, "b").routes[0].pod_uid, "next");

    routes.mark_applied(&"b".into(), 1);
    assert_eq!(order(&mut routes, "a").routes[0].source, "192.0.2.1");
}

#[test]
fn a_new_leader_routes_by_the_reports_of_agents_and_pods_keep_their_ports() {
    let mut routes = Routes::default();
    let [address, node, egress, source] = ["10.0.0.2", "a", "e", "192.0.2.1"].map(str::to_owned);
    let route = v1::PodRoute {
        address,
        node,
        egress,
        source,
        pod_uid: "u".to_owned(),
        port_block: 8,
        ..Default::default()
    };
    routes.adopt_routes(&"a".into(), vec![route]);
    routes.set_exits(&"e".into(), vec![exit(1, "b")]);
    let blocks = |it: v1::NodeOrder| {
        (
            it.all_routes,
            it.routes.iter().map(|it| it.port_block).collect::<Vec<_>>(),
        )
    };
    assert_eq!(blocks(order(&mut routes, "b")), (false, vec![8]));
    routes.set_all_pods([1, 2].map(|number| (pod_ip(number), pod("a", Some("e"), None))));
    assert_eq!(blocks(order(&mut routes, "b")), (true, vec![18, 8]));
}

#[test]
fn a_new_leader_logs_the_block_of_an_adopted_pod_once_and_by_name() {
    let (log, writer) = std::io::pipe().expect("a pipe");
    let subscriber = tracing_subscriber::fmt().with_writer(Arc::new(writer));
    // With only one subscriber, another test's thread could disable the line for all.
    let _second = tracing::Dispatch::new(tracing_subscriber::registry());

    tracing::subscriber::with_default(subscriber.finish(), || {
        let mut before = Routes::default();
        before.set_exits(&"e".into(), vec![exit(1, "b")]);
        let named = PodAddress {
            name: Some(("shop".into(), "web".into())),
            ..pod("a", Some("e"), None)
        };
        before.set_all_pods([(pod_ip(1), named.clone())]);
        let sent = order(&mut before, "a").routes;

        let mut routes = Routes::default();
        routes.set_exits(&"e".into(), vec![exit(1, "b")]);
        routes.adopt_routes(&"a".into(), sent);
        routes.assign_sources();
        routes.set_all_pods([(pod_ip(1), named)]);
        routes.assign_sources();
    });

    let log = std::io::read_to_string(log).expect("text");
    let names: Vec<bool> = log.lines().map(|it| it.contains("shop/web")).collect();
    assert_eq!(names, [true, true], "one line from each leader:\n{log}");
}

#[test]
fn a_pod_keeps_its_address_if_its_node_reports_after_a_new_leader_has_chosen() {
    let mut routes = Routes::default();
    routes.set_balances(balanced(Balance::Spread), HashMap::new());
    routes.set_exits(&"e".into(), vec![exit(1, "b"), exit(2, "c")]);
    routes.set_all_pods((0..2).map(|number| (pod_ip(number), pod("a", Some("e"), None))));
    assert_eq!(sources(&mut routes, 2), "12");
    let chosen = routes.build_route(pod_ip(0)).expect("it is a Pod");
    let used = v1::PodRoute {
        source: "192.0.2.2".to_owned(),
        egress_node: "c".to_owned(),
        port_block: 22,
        ..chosen
    };
    routes.adopt_routes(
        &"a".into(),
        vec![v1::PodRoute {
            pod_uid: "earlier".to_owned(),
            ..used.clone()
        }],
    );
    assert_eq!(
        sources(&mut routes, 2),
        "12",
        "the route of an earlier Pod with that IP does not count"
    );
    routes.adopt_routes(&"a".into(), vec![used.clone()]);
    assert_eq!(sources(&mut routes, 2), "22");
    assert_eq!(order(&mut routes, "c").routes.first(), Some(&used));
    assert_eq!(order(&mut routes, "b").routes.len(), 0);
}

#[test]
fn pods_are_spread_evenly_and_only_those_of_a_lost_address_move() {
    let mut routes = Routes::default();
    let egress = Name::from("e");
    for number in 0..6 {
        routes.set_pod(pod_ip(number), Some(pod("a", Some("e"), None)));
    }
    let all = vec![exit(1, "b"), exit(2, "c"), exit(3, "d")];
    routes.set_exits(&egress, all.clone());
    assert_eq!(sources(&mut routes, 6), "111111");
    routes.set_balances(balanced(Balance::Spread), HashMap::new());
    assert_eq!(sources(&mut routes, 6), "232311");
    routes.set_exits(
        &egress,
        vec![
            exit(1, "b"),
            Exit {
                is_hosted: false,
                ..exit(2, "b")
            },
            exit(3, "d"),
        ],
    );
    assert_eq!(
        sources(&mut routes, 6),
        "232311",
        "an address that fails over keeps its Pods"
    );
    routes.set_exits(&egress, Vec::new());
    assert_eq!(sources(&mut routes, 6), "------");
    routes.set_exits(&egress, all.clone());
    assert_eq!(sources(&mut routes, 6), "232311");
    routes.set_exits(&egress, vec![exit(1, "b"), exit(3, "d")]);
    assert_eq!(sources(&mut routes, 6), "133311");
    routes.set_exits(&egress, all);
    routes.set_pod(pod_ip(6), Some(pod("a", Some("e"), None)));
    assert_eq!(
        sources(&mut routes, 7),
        "1333112",
        "an address that returns gets only new Pods"
    );
}

#[test]
fn pods_do_not_leave_one_failed_ip_for_another() {
    let egress = Name::from("e");
    let failed = |number: u8, node: &str| Exit {
        is_hosted: false,
        has_failed: true,
        ..exit(number, node)
    };

    for balance in [Balance::First, Balance::Spread, Balance::Zone] {
        let mut routes = Routes::default();
        routes.set_balances(balanced(balance), HashMap::new());
        routes.set_all_pods((0..3).map(|number| (pod_ip(number), pod("a", Some("e"), None))));
        routes.set_exits(&egress, vec![exit(2, "c")]);
        assert_eq!(sources(&mut routes, 3), "222");

        routes.set_exits(&egress, vec![failed(1, "b"), failed(2, "c")]);
        assert_eq!(sources(&mut routes, 3), "222", "{balance:?}");

        routes.set_exits(&egress, vec![exit(1, "b")]);
        assert_eq!(sources(&mut routes, 3), "111", "{balance:?}");
    }
}

#[test]
fn a_pod_that_needs_an_address_gets_one_that_passes_traffic() {
    let mut routes = Routes::default();
    let egress = Name::from("e");
    let pending = |number: u8, node: &str| Exit {
        is_hosted: false,
        ..exit(number, node)
    };
    let zones = ["a", "b", "c"].map(|node| (Name::from(node), Name::from("west")));
    routes.set_balances(balanced(Balance::Zone), zones.into());
    routes.set_exits(&egress, vec![pending(1, "d"), pending(2, "d")]);
    for number in 0..2 {
        routes.set_pod(pod_ip(number), Some(pod("a", Some("e"), None)));
    }
    assert_eq!(
        sources(&mut routes, 2),
        "12",
        "the Pods of a new Egress are spread before it is hosted"
    );
    routes.set_exits(
        &egress,
        vec![exit(1, "d"), exit(2, "d"), pending(3, "b"), exit(4, "c")],
    );
    routes.set_pod(pod_ip(2), Some(pod("a", Some("e"), None)));
    assert_eq!(sources(&mut routes, 3), "444");
}

const EGRESSES: [(&str, Balance); 3] = [
    ("first", Balance::First),
    ("spread", Balance::Spread),
    ("zone", Balance::Zone),
];

/// A model of the leader's inputs, and of the routes that the agents have received.
#[derive(Default)]
struct World {
    pods: BTreeMap<IpAddr, PodAddress>,
    sources: Sources,
    zones: HashMap<Name, Name>,
    agents: BTreeMap<&'static str, BTreeMap<String, v1::PodRoute>>,
}

impl World {
    fn set_assignments(&self, routes: &mut Routes) {
        routes.set_balances(
            EGRESSES
                .map(|(name, balance)| (name.into(), balance))
                .into(),
            self.zones.clone(),
        );
        routes.set_sources(self.sources.clone());
    }

    /// Returns how many routes a Node got that it had already.
    fn deliver(&mut self, routes: &mut Routes) -> usize {
        let mut repeated = 0;
        // An acknowledgement may open the way for another Node's Pod.
        for node in [NODES, NODES].concat() {
            let order = order(routes, node);
            routes.mark_applied(&node.into(), order.number);
            let has = self.agents.entry(node).or_default();
            has.retain(|address, _| !order.all_routes && !order.ended_routes.contains(address));
            for route in order.routes {
                repeated +=
                    usize::from(has.insert(route.address.clone(), route.clone()) == Some(route));
            }
        }
        repeated
    }

    /// The source and the port block of each Pod and Egress, as the Pod's Node has them.
    fn used(&self) -> BTreeMap<(IpAddr, Name), (IpAddr, u32)> {
        let routes = self
            .pods
            .iter()
            .map(|(address, pod)| (*address, &self.agents[&*pod.node][&address.to_string()]));
        let all = routes.flat_map(|(address, route)| {
            parse_sources(route)
                .map(move |(egress, source, block)| ((address, egress), (source, block)))
        });
        all.collect()
    }

    /// The sources that the manual allows for a Pod.
    fn allowed(&self, node: &Name, egress: &Name, before: Option<IpAddr>) -> Vec<&Exit> {
        let all: Vec<&Exit> = self.sources.get(egress).into_iter().flatten().collect();
        let zone = self.zones.get(node).filter(|_| &**egress == "zone");
        let near: Vec<&Exit> = all
            .iter()
            .copied()
            .filter(|it| zone.is_some() && self.zones.get(&it.node) == zone)
            .collect();
        match all.iter().copied().find(|it| Some(it.address) == before) {
            _ if &**egress == "first" => all.into_iter().take(1).collect(),
            Some(own) if near.contains(&own) || !near.iter().any(|it| it.is_hosted) => vec![own],
            _ if near.is_empty() => all,
            _ => near,
        }
    }

    fn check(&self, before: &BTreeMap<(IpAddr, Name), (IpAddr, u32)>) {
        let used = self.used();
        let mut count = 0;
        for (address, pod) in &self.pods {
            let mut nodes = BTreeSet::from([&*pod.node]);
            for egress in pod
                .by_destination
                .iter()
                .filter_map(|(it, _)| it.as_ref())
                .chain(&pod.egress)
            {
                let key = (*address, egress.clone());
                let then = before.get(&key);
                let now = used.get(&key);
                let allowed = self.allowed(&pod.node, egress, then.map(|it| it.0));
                let exit = allowed
                    .iter()
                    .find(|it| Some(it.address) == now.map(|it| it.0));
                assert!(
                    exit.is_some() || (allowed.is_empty() && now.is_none()),
                    "{key:?}: {now:?} of {allowed:?}"
                );
                assert!(
                    then == now || then.map(|it| it.0) != now.map(|it| it.0),
                    "{key:?} has another block"
                );
                nodes.extend(exit.map(|it| &*it.node));
            }
            let route = &self.agents[&*pod.node][&address.to_string()];
            assert!(
                nodes
                    .iter()
                    .all(|node| self.agents[*node].get(&route.address) == Some(route)),
                "{route:?}"
            );
            count += nodes.len();
        }
        assert_eq!(
            self.agents.values().map(BTreeMap::len).sum::<usize>(),
            count,
            "no other Node has a route"
        );
        assert_eq!(
            used.values()
                .filter(|it| it.1 != 0)
                .collect::<BTreeSet<_>>()
                .len(),
            used.len()
        );
    }

    fn elect(&mut self, lists_first: bool) -> Routes {
        let mut routes = Routes::default();
        self.set_assignments(&mut routes);
        for is_listing in [lists_first, !lists_first] {
            if is_listing {
                routes.set_all_pods(
                    self.pods
                        .iter()
                        .map(|(address, pod)| (*address, pod.clone())),
                );
            } else {
                for (node, has) in &self.agents {
                    routes.adopt_routes(&Name::from(*node), has.values().cloned().collect());
                }
                let before = self.agents.clone();
                self.deliver(&mut routes);
                assert!(
                    before.is_empty() || self.agents == before,
                    "a new leader changes no route"
                );
            }
        }
        routes
    }
}

#[test]
fn after_any_changes_and_elections_each_pod_has_a_source_that_its_balance_allows() {
    for seed in 0..choose_size(10, 100) {
        println!("seed {seed}");
        let mut random = StdRng::seed_from_u64(seed);
        let mut world = World::default();
        let mut below = |end: u8| random.random_range(0..end);
        let mut routes = world.elect(true);
        for _ in 0..100 {
            let before = world.used();
            let step = below(10);
            let node = NODES[usize::from(below(4))];
            let at = below(3);
            let egress = EGRESSES[usize::from(at)].0;
            match step {
                0..4 => {
                    let scoped = Some(EGRESSES[usize::from(below(3))].0).filter(|it| *it != egress);
                    let now =
                        (step > 0).then_some(pod(node, (below(4) > 0).then_some(egress), scoped));
                    // With at most eight Pods no port block is halved.
                    let address = pod_ip(below(8));
                    routes.set_pod(address, now.clone());
                    world.pods.remove(&address);
                    world.pods.extend(now.map(|it| (address, it)));
                }
                4..8 => {
                    let exits = world.sources.entry(egress.into()).or_default();
                    let now = exit(10 * at + below(3), node);
                    exits.retain(|it| it.address != now.address);
                    exits.extend((step > 4).then_some(Exit {
                        is_hosted: step > 5,
                        ..now
                    }));
                }
                8 => {
                    world.zones.remove(node);
                    world.zones.extend(
                        ["x", "y"]
                            .get(usize::from(at))
                            .map(|zone| (node.into(), Name::from(*zone))),
                    );
                }
                _ => routes = world.elect(at == 0),
            }
            world.set_assignments(&mut routes);
            let repeated = world.deliver(&mut routes);
            assert!(
                repeated == 0 || !(4..9).contains(&step),
                "only what has changed is sent"
            );
            world.check(&before);
        }
    }
}

#[test]
fn a_pod_waits_until_its_egress_node_has_replaced_the_route_of_its_predecessor() {
    let deliver = |routes: &mut Routes, node: &str| {
        let order = order(routes, node);
        routes.mark_applied(&node.into(), order.number);
        order
            .routes
            .into_iter()
            .map(|route| route.source)
            .collect::<Vec<_>>()
    };
    let mut routes = Routes::default();
    routes.set_sources(
        [
            ("old".into(), vec![exit(1, "b")]),
            ("new".into(), vec![exit(2, "b")]),
        ]
        .into(),
    );
    routes.set_all_pods([(pod_ip(1), pod("a", Some("old"), None))]);
    for node in ["a", "b", "a", "b"] {
        deliver(&mut routes, node);
    }

    let successor = PodAddress {
        uid: "next".into(),
        ..pod("a", Some("new"), None)
    };
    routes.set_pod(pod_ip(1), Some(successor));
    assert_eq!(deliver(&mut routes, "a"), [""]);
    assert_eq!(deliver(&mut routes, "b"), ["192.0.2.2"]);
    assert_eq!(deliver(&mut routes, "a"), ["192.0.2.2"]);
}

#[test]
fn an_orphan_keeps_its_reported_egress_and_is_dropped_until_that_is_known() {
    let mut before = Routes::default();
    before.set_sources([("e".into(), vec![exit(1, "b")])].into());
    before.set_pod(pod_ip(1), Some(pod("a", Some("e"), None)));
    let reported = order(&mut before, "a").routes;
    for is_listed_first in [false, true] {
        let mut routes = Routes::default();
        let list = |routes: &mut Routes| {
            routes.set_all_pods([(1, "a"), (2, "a"), (3, "c")].map(|(number, node)| {
                (
                    pod_ip(number),
                    PodAddress {
                        is_orphan: true,
                        ..pod(node, None, None)
                    },
                )
            }));
        };
        if is_listed_first {
            list(&mut routes);
        }
        routes.adopt_routes(&"a".into(), reported.clone());
        routes.handle_complete_report(&"a".into());
        routes.set_sources([("e".into(), vec![exit(1, "b")])].into());
        list(&mut routes);
        routes.assign_sources();
        let seen = [1, 2, 3].map(|number| {
            routes
                .build_route(pod_ip(number))
                .map(|it| (it.selected, it.source))
        });
        let expected = [(true, "192.0.2.1"), (false, ""), (true, "")];
        assert_eq!(
            seen,
            expected.map(|(selected, source)| Some((selected, source.to_owned())))
        );
    }
}
