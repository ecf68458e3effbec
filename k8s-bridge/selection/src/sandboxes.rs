//! The Pod IPs that the Nodes' agents have found in the records of their container runtimes. A
//! kubelet reports an IP only after the containers have started, and none after a forced deletion.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::net::{IpAddr, Ipv4Addr};

use holdfast_statemachine::Name;

/// The IPs of one Node's sandboxes, each with the UID by which the runtime knows its Pod.
pub type NodeSandboxes = BTreeMap<IpAddr, Name>;

#[derive(Debug, Default)]
pub struct Sandboxes {
    by_node: HashMap<Name, NodeSandboxes>,
    /// Each IP with a Node that has it. One that is cut off may still have the IP of another's Pod.
    nodes_by_ip: BTreeSet<(IpAddr, Name)>,
    /// Each UID with one of its IPs.
    ips_by_uid: BTreeSet<(Name, IpAddr, Name)>,
}

impl Sandboxes {
    /// Replaces a Node's sandboxes. Returns the IPs and UIDs of those that have begun or ended.
    pub fn put(&mut self, node: &Name, now: NodeSandboxes) -> Vec<(IpAddr, Name)> {
        let before = self.by_node.remove(node).unwrap_or_default();
        let subtract = |one: &NodeSandboxes, other: &NodeSandboxes| -> Vec<(IpAddr, Name)> {
            let lacking = one.iter().filter(|(ip, uid)| other.get(ip) != Some(uid));
            lacking.map(|(ip, uid)| (*ip, uid.clone())).collect()
        };
        let ended = subtract(&before, &now);
        let begun = subtract(&now, &before);

        for (ip, uid) in &ended {
            self.nodes_by_ip.remove(&(*ip, node.clone()));
            self.ips_by_uid.remove(&(uid.clone(), *ip, node.clone()));
        }
        for (ip, uid) in &begun {
            self.nodes_by_ip.insert((*ip, node.clone()));
            self.ips_by_uid.insert((uid.clone(), *ip, node.clone()));
        }

        if !now.is_empty() {
            self.by_node.insert(node.clone(), now);
        }
        [ended, begun].concat()
    }

    /// The UID of the Pod that has an IP on this Node.
    pub fn find_uid(&self, node: &Name, ip: IpAddr) -> Option<&Name> {
        self.by_node.get(node)?.get(&ip)
    }

    /// The Nodes that have a sandbox with this IP, each with its Pod's UID.
    pub fn list_holders(&self, ip: IpAddr) -> impl Iterator<Item = (&Name, &Name)> {
        let following = self.nodes_by_ip.range((ip, Name::default())..);
        following
            .take_while(move |(of, _)| *of == ip)
            .filter_map(move |(_, node)| Some((node, self.find_uid(node, ip)?)))
    }

    /// The IPs of a Pod. Only its own Node can tell.
    pub fn list_ips<'a>(&'a self, node: &'a Name, uid: Name) -> impl Iterator<Item = IpAddr> + 'a {
        let first = (
            uid.clone(),
            IpAddr::V4(Ipv4Addr::UNSPECIFIED),
            Name::default(),
        );
        self.ips_by_uid
            .range(first..)
            .take_while(move |(of, ..)| *of == uid)
            .filter(move |(.., on)| on == node)
            .map(|(_, ip, _)| *ip)
    }
}
