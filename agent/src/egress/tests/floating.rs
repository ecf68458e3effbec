//! Which mappings of floating IPs the kernel can guard.

use super::fixture::{Node, ip};
use crate::egress::floating::FloatingPlan;
use crate::egress::identity::Guard;

#[test]
fn only_a_pod_with_an_interface_of_its_own_has_a_guard() {
    let mut node = Node::routed();
    node.link(20, "cali1", "veth", &["10.9.0.2/32"]);
    node.link(21, "cni1", "bridge", &["10.9.1.1/24"]);
    node.port(22, "veth1", "veth", 21);
    node.port(23, "eth1", "", 21);
    node.link(24, "cilium_host", "veth", &["10.9.2.1/24"]);
    node.link(25, "antrea-gw0", "openvswitch", &["10.9.3.1/24"]);

    for (pod, interface, expected) in [
        ("10.9.0.2", 20, Some((20, None))),
        ("10.9.1.2", 22, Some((21, Some(22)))),
        ("10.9.1.2", 23, None),
        ("10.9.2.2", 24, None),
        ("10.9.3.2", 25, None),
    ] {
        let guard = Guard::find(&node.network, ip(pod), interface);
        assert_eq!(guard.map(|guard| (guard.link, guard.port)), expected);

        let address = ip("10.88.200.1");
        let mut plan = FloatingPlan::default();
        plan.local.insert(address, ip(pod));
        plan.guards.extend(guard.map(|guard| (address, guard)));
        assert_eq!(plan.describe_unguarded().is_some(), expected.is_none());
    }
}
