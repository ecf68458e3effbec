//! Which Pod a Node finds behind each link, and what it lets that Pod do.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::time::Instant;

use holdfast_api::v1;

use super::fixture::{Node, UPLINK, ip};
use crate::egress::identity::tags::is_open;
use crate::egress::identity::{Evidence, Guard, RECORD_WAIT, Sandbox, Ties};
use crate::egress::plan::Verdict;

const POD: &str = "10.244.9.2";
const OTHER: &str = "10.244.9.3";

#[derive(Debug, PartialEq)]
enum Fate {
    Open,
    Selected,
    Waits,
}

/// A closed Node whose Pods have a link each, as with Calico.
struct Host {
    node: Node,
    ties: Ties,
    sandboxes: Vec<Sandbox>,
    /// The link of each sandbox that runs.
    peers: BTreeMap<String, u32>,
    next_link: u32,
    now: Instant,
}

impl Host {
    fn new() -> Host {
        let mut host = Host::without_egresses();
        host.node.desired.selectors.kinds.has_egresses = true;
        host.identify();
        host
    }

    fn without_egresses() -> Host {
        let mut node = Node::routed();
        node.desired.selectors.are_reported = true;
        node.desired.selectors.unselected = ["free", "shop/csi-5d8f-"].map(str::to_owned).into();

        let mut host = Host {
            node,
            ties: Ties::new("here".into(), Vec::new()),
            sandboxes: Vec::new(),
            peers: BTreeMap::new(),
            next_link: 20,
            now: Instant::now(),
        };
        host.order(v1::NodeOrder {
            all_routes: true,
            ..Default::default()
        });
        host
    }

    fn order(&mut self, order: v1::NodeOrder) {
        self.ties.apply_order(&order, 1);
        self.node.desired.apply_order(order);
        self.identify();
    }

    /// The leader names the Pod of an IP.
    fn route(&mut self, address: &str, uid: &str, selected: bool, sandbox: &str) {
        let route = v1::PodRoute {
            address: address.into(),
            pod_uid: uid.into(),
            node: "here".into(),
            selected,
            lacks_sandbox: sandbox.is_empty(),
            sandbox: sandbox.into(),
            ..Default::default()
        };
        self.order(v1::NodeOrder {
            routes: vec![route],
            ..Default::default()
        });
    }

    fn say_awaited(&mut self, awaits: bool) {
        self.order(v1::NodeOrder {
            awaits_pods: Some(awaits),
            ..Default::default()
        });
    }

    /// Adds a link without a record, in the place of the one that has this IP.
    fn plug(&mut self, address: &str) -> u32 {
        self.unplug(address);
        self.next_link += 1;
        self.node
            .link(self.next_link, "cali1", "veth", &[&format!("{address}/32")]);
        self.identify();
        self.next_link
    }

    fn unplug(&mut self, address: &str) {
        let network = &mut self.node.network;
        let own = network
            .main_routes
            .extract_if(.., |route| route.destination == ip(address).into());
        for route in own {
            network.links.remove(&route.link);
        }
    }

    fn start(&mut self, address: &str, uid: &str, pod: &str) -> u32 {
        let (namespace, name) = pod.split_once('/').unwrap();
        let container = format!("container-{}", self.next_link);
        self.sandboxes.push(Sandbox {
            container: container.clone(),
            uid: uid.into(),
            namespace: namespace.into(),
            name: name.into(),
            addresses: vec![ip(address)],
            netns: Some("netns".into()),
            asks_for_floating_ip: Some(name == "floating"),
            is_static: name == "static",
            ..Sandbox::default()
        });
        self.peers.insert(container, self.next_link + 1);
        self.plug(address)
    }

    /// The next boot's agent has the ties, and no leader.
    fn reboot(&mut self) {
        self.unplug(POD);
        self.unplug(OTHER);
        self.ties = Ties::new("here".into(), self.ties.list().to_vec());
        self.ties.is_closed = true;
        self.node.desired.routes.clear();
        self.identify();
    }

    fn identify(&mut self) {
        let network = self.node.network.clone();
        let find_own_link = |pod: IpAddr| {
            let link = network.route_to(pod)?.link;
            Guard::find(&network, pod, link).map(|_| link)
        };
        let evidence = Evidence {
            options: &self.node.options,
            selectors: &self.node.desired.selectors,
            pod_ranges: &self.node.desired.describe_cluster("here").pod_ranges,
            network: &network,
            uplinks: &BTreeSet::from([UPLINK]),
            filters_bridges: true,
            sandboxes: &self.sandboxes,
            find_peer: &|sandbox, _| {
                Some(self.peers[&sandbox.container]).filter(|link| network.links.contains_key(link))
            },
            find_own_link: &find_own_link,
            now: self.now,
        };

        let groups = self.ties.identify(&evidence);
        self.node.desired.pods = self.ties.list_pods(&evidence, &groups);
        for (link, group) in groups {
            self.node.network.links.get_mut(&link).unwrap().group = group;
        }
    }

    fn fate(&self, address: &str) -> Fate {
        let link = self.node.network.route_to(ip(address)).unwrap().link;
        let plan = self.node.plan();
        let pod = plan.pods.get(&ip(address));
        let is_selected = pod.is_some_and(|pod| {
            pod.paths
                .values()
                .any(|path| path.verdict != Verdict::Bypass)
        });

        if is_open(&self.node.network.links[&link]) && !is_selected {
            Fate::Open
        } else if is_selected && self.node.desired.pods.by_ip.contains_key(&ip(address)) {
            Fate::Selected
        } else {
            Fate::Waits
        }
    }
}

#[test]
fn without_a_leader_only_a_pod_that_nothing_could_select_passes() {
    for (pod, fate) in [
        ("free/web", Fate::Open),
        ("free/floating", Fate::Waits),
        ("shop/web", Fate::Waits),
        ("shop/csi-5d8f-x", Fate::Open),
        ("shop/csi-5d8f-x-y", Fate::Waits),
        ("kube-system/coredns-1", Fate::Open),
        ("kube-system/web", Fate::Waits),
        ("holdfast/holdfast-0", Fate::Open),
    ] {
        let mut host = Host::new();
        host.start(POD, "u", pod);
        assert_eq!(host.fate(POD), fate, "{pod}");
    }
}

#[test]
fn a_static_pod_passes_unless_the_leader_names_it_in_time() {
    for (is_named, fate) in [(false, Fate::Open), (true, Fate::Selected)] {
        let mut host = Host::new();
        host.start(POD, "u", "shop/static");
        assert_eq!(host.fate(POD), Fate::Waits);

        if is_named {
            host.route(POD, "u", true, "1");
        }
        host.now += RECORD_WAIT;
        host.identify();
        assert_eq!(host.fate(POD), fate);
    }
}

#[test]
fn the_next_pod_with_an_ip_gets_nothing_of_its_route() {
    for (pod, fate) in [("free/web", Fate::Open), ("shop/web", Fate::Waits)] {
        let mut host = Host::new();
        host.start(POD, "billing", "shop/billing");
        host.route(POD, "billing", true, "1");
        assert_eq!(host.fate(POD), Fate::Selected);

        host.start(POD, "stranger", pod);
        assert_eq!(host.fate(POD), fate, "{pod}");
    }
}

#[test]
fn a_verdict_outlasts_a_forced_deletion_a_new_sandbox_and_a_reboot() {
    for (selected, fate) in [(true, Fate::Selected), (false, Fate::Open)] {
        let mut host = Host::new();
        host.start(POD, "u", "shop/web");
        host.route(POD, "u", selected, "1");
        host.order(v1::NodeOrder {
            ended_routes: vec![POD.into()],
            ..Default::default()
        });
        assert_eq!(host.fate(POD), fate);

        host.unplug(POD);
        host.start(OTHER, "u", "shop/web");
        assert_eq!(host.fate(OTHER), fate);

        host.reboot();
        host.start(POD, "u", "shop/web");
        assert_eq!(host.fate(POD), fate);
    }
}

#[test]
fn without_records_a_report_of_the_kubelet_ties_only_one_link() {
    for reboots in [false, true] {
        let mut host = Host::new();
        host.plug(POD);
        host.route(POD, "u", true, "1");
        assert_eq!(host.fate(POD), Fate::Selected);

        if reboots {
            host.reboot();
        }
        host.plug(POD);
        for (sandbox, fate) in [("1", Fate::Waits), ("", Fate::Waits), ("1", Fate::Selected)] {
            host.route(POD, "u", true, sandbox);
            assert_eq!(host.fate(POD), fate, "{sandbox:?}");
        }
    }
}

#[test]
fn a_link_without_a_record_passes_once_the_leader_knows_all_selected_pods() {
    let mut host = Host::new();
    host.say_awaited(false);
    host.plug(OTHER);
    assert_eq!(host.fate(OTHER), Fate::Waits, "the leader may be gone");

    host.ties.record_answer(host.ties.questions(), 2);
    host.identify();
    assert_eq!(
        host.fate(OTHER),
        Fate::Waits,
        "the next leader has not listed the Pods"
    );

    host.say_awaited(true);
    assert_eq!(host.fate(OTHER), Fate::Waits);

    host.route(POD, "u", true, "1");
    host.say_awaited(false);
    assert_eq!(
        host.fate(OTHER),
        Fate::Waits,
        "it may be that Pod's new sandbox"
    );

    host.plug(POD);
    assert_eq!(host.fate(OTHER), Fate::Open);
}

#[test]
fn where_the_runtime_writes_records_a_new_link_waits_for_its_own() {
    let mut host = Host::new();
    host.start(OTHER, "other", "free/web");
    host.plug(POD);
    host.say_awaited(false);
    assert_eq!(host.fate(POD), Fate::Waits);

    host.now += RECORD_WAIT;
    host.identify();
    assert_eq!(host.fate(POD), Fate::Open);
}

#[test]
fn the_first_egress_interrupts_no_running_pod() {
    let mut host = Host::without_egresses();
    host.start(POD, "u", "shop/web");
    host.plug(OTHER);
    assert_eq!(host.node.desired.pods.closed_ranges.cidrs().count(), 0);

    host.node.desired.selectors.kinds.has_egresses = true;
    host.identify();
    assert_eq!(
        [POD, OTHER].map(|pod| host.fate(pod)),
        [Fate::Open, Fate::Open]
    );

    host.start(POD, "next", "shop/web");
    assert_eq!(host.fate(POD), Fate::Waits);
}

#[test]
fn with_the_option_to_drop_only_the_leader_lets_a_pod_out() {
    let mut host = Host::new();
    host.node.options.drops_unknown_pods = true;
    host.start(POD, "u", "free/web");
    assert_eq!(host.fate(POD), Fate::Waits);

    host.route(POD, "u", false, "1");
    assert_eq!(host.fate(POD), Fate::Open);

    host.reboot();
    host.start(POD, "u", "free/web");
    assert_eq!(host.fate(POD), Fate::Waits);
}
