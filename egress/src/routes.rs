//! The way out for each Pod, and which Nodes have yet to hear of a change to it.

use std::collections::{BTreeSet, HashMap};
use std::net::IpAddr;

use holdfast_api::v1;
use holdfast_bridge::gateway::PodAddress;
use holdfast_statemachine::Name;

/// The usable addresses of each Egress in their order.
pub type Sources = HashMap<Name, Vec<Exit>>;

/// An Egress address, and the Node by which its traffic leaves.
#[derive(PartialEq, Eq)]
pub struct Exit {
    pub address: IpAddr,
    pub node: Name,
    /// Whether that Node carries it already.
    pub realised: bool,
}

#[derive(Default)]
pub struct Routes {
    pods: HashMap<IpAddr, PodAddress>,
    sources: Sources,
    of_egress: Index,
    /// The Pods that run on each Node or leave by it.
    of_node: Index,
    /// For each Node that has had all of its routes, the Pods that have changed since.
    unsent: HashMap<Name, BTreeSet<IpAddr>>,
}

#[derive(Default)]
struct Index(HashMap<Name, BTreeSet<IpAddr>>);

impl Index {
    fn get(&self, name: &Name) -> BTreeSet<IpAddr> {
        self.0.get(name).cloned().unwrap_or_default()
    }

    fn set(&mut self, name: &Name, pod: IpAddr, is_in: bool) {
        let pods = self.0.entry(name.clone()).or_default();
        if is_in {
            pods.insert(pod)
        } else {
            pods.remove(&pod)
        };
        if pods.is_empty() {
            self.0.remove(name);
        }
    }
}

impl Routes {
    pub fn set_pod(&mut self, address: IpAddr, pod: Option<PodAddress>) {
        self.index(address, false);
        self.pods.remove(&address);
        self.pods.extend(pod.map(|pod| (address, pod)));
        self.index(address, true);
    }

    pub fn set_sources(&mut self, sources: Sources) {
        let changed = self.of_egress.0.iter().filter(|(egress, _)| self.sources.get(*egress) != sources.get(*egress));
        let changed: Vec<IpAddr> = changed.flat_map(|(_, pods)| pods).copied().collect();
        for pod in &changed {
            self.index(*pod, false);
        }
        self.sources = sources;
        for pod in changed {
            self.index(pod, true);
        }
    }

    /// The Node's next order will have all of its routes.
    pub fn forget(&mut self, node: &Name) {
        self.unsent.remove(node);
    }

    pub fn has_unsent(&self, node: &Name) -> bool {
        self.unsent.get(node).is_none_or(|pods| !pods.is_empty())
    }

    /// Puts into an order what the Node has not heard yet.
    pub fn send(&mut self, node: &Name, order: &mut v1::NodeOrder) {
        let unsent = self.unsent.insert(node.clone(), BTreeSet::new());
        order.all_routes = unsent.is_none();
        for address in unsent.unwrap_or_else(|| self.of_node.get(node)) {
            match self.route(address).filter(|route| *route.node == **node || *route.egress_node == **node) {
                Some(route) => order.routes.push(route),
                None => order.ended_routes.push(address.to_string()),
            }
        }
    }

    fn route(&self, address: IpAddr) -> Option<v1::PodRoute> {
        let pod = self.pods.get(&address)?;
        let way = source(&self.sources, address, pod);
        let way = way.map(|it| (it.address.to_string(), it.node.to_string(), it.realised));
        let (source, egress_node, realised) = way.unwrap_or_default();
        let (pod_uid, node, selected) = (pod.uid.to_string(), pod.node.to_string(), pod.egress.is_some());
        Some(v1::PodRoute { address: address.to_string(), pod_uid, node, selected, source, egress_node, realised })
    }

    /// Enters a Pod in the indexes or takes it out, and notes that for the Nodes that it concerns.
    fn index(&mut self, address: IpAddr, is_in: bool) {
        let Some(pod) = self.pods.get(&address) else { return };
        if let Some(egress) = &pod.egress {
            self.of_egress.set(egress, address, is_in);
        }
        for node in source(&self.sources, address, pod).map(|it| &it.node).into_iter().chain([&pod.node]) {
            self.of_node.set(node, address, is_in);
            if let Some(unsent) = self.unsent.get_mut(node) {
                unsent.insert(address);
            }
        }
    }
}

fn source<'a>(sources: &'a Sources, address: IpAddr, pod: &PodAddress) -> Option<&'a Exit> {
    sources.get(pod.egress.as_ref()?)?.iter().find(|it| it.address.is_ipv4() == address.is_ipv4())
}

#[test]
fn a_move_is_sent_to_the_node_of_the_pod_and_to_both_egress_nodes_alone() {
    let mut routes = Routes::default();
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
