//! Chooses each Pod's SNAT IP among the IPs of its Egress, and gives the Pod a block of that IP's
//! source ports.
//!
//! An IP is *available* while a Node is assigned to host it. It stays available during a failover
//! or a drain, because connections survive those, but would break if the Pod switched to another
//! egress IP.

use std::collections::{HashMap, HashSet};
use std::net::IpAddr;

use holdfast_k8s_objects::steering::Balance;
use holdfast_statemachine::Name;

use crate::certificates::{Certificates, PodName};
use crate::ports::PortBlocks;

/// The available egress IPs of each Egress, in order.
pub type Sources = HashMap<Name, Vec<Exit>>;

/// An egress IP and its Egress Node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Exit {
    pub address: IpAddr,
    pub node: Name,
    /// Whether that Node already hosts the IP.
    pub is_hosted: bool,
    /// Whether that Node cannot host it. It is then available only if its whole family has failed.
    pub has_failed: bool,
    /// The epoch of its placement.
    pub epoch: u64,
    /// Whether the Egress keeps its Pods' source ports.
    pub keeps_ports: bool,
}

#[derive(Default)]
pub struct Balancer {
    pub sources: Sources,
    /// The balance mode of each Egress that does not use the default.
    pub balances: HashMap<Name, Balance>,
    /// The zone of each Node.
    pub zones: HashMap<Name, Name>,
    /// The Nodes whose agents preserve all source ports.
    pub port_preserving_nodes: HashSet<Name>,
    /// The Pods of each egress IP. Static Egresses that share an IP thus share its ports.
    users: HashMap<IpAddr, Users>,
    pub certificates: Certificates,
}

#[derive(Default)]
struct Users {
    count: usize,
    blocks: PortBlocks,
}

/// A Pod IP that needs an egress IP.
#[derive(Clone, Copy)]
pub struct Demand<'a> {
    pub egress: &'a Name,
    pub pod: IpAddr,
    pub node: &'a Name,
    /// The Pod's current egress IP.
    pub source: Option<IpAddr>,
    /// Whether the Pod may move to an egress IP with fewer Pods.
    pub may_move: bool,
}

impl Balancer {
    pub fn exits(&self, egress: &Name) -> &[Exit] {
        self.sources.get(egress).map_or(&[][..], Vec::as_slice)
    }

    pub fn balance_mode(&self, egress: &Name) -> Balance {
        self.balances.get(egress).copied().unwrap_or_default()
    }

    /// `None` if no address of the Pod's family is available.
    pub fn choose_exit(
        &self,
        Demand {
            egress,
            pod,
            node,
            source,
            may_move,
        }: Demand,
    ) -> Option<&Exit> {
        let exits = || {
            self.exits(egress)
                .iter()
                .filter(move |it| it.address.is_ipv4() == pod.is_ipv4())
        };
        let own = exits().find(|it| Some(it.address) == source);

        // Without its Pods, a failed IP would need fewer rules and succeed, and then fail again.
        if own.is_some_and(|own| own.has_failed) {
            return own;
        }

        let zone = match self.balance_mode(egress) {
            Balance::First => return exits().next(),
            Balance::Spread => None,
            Balance::Zone => self.zones.get(node),
        };
        let is_near = |exit: &Exit| zone.is_none() || self.zones.get(&exit.node) == zone;
        let load = |exit: &Exit| self.users.get(&exit.address).map_or(0, |it| it.count);
        // An address that no Node hosts yet has few Pods, and would otherwise get all new ones.
        let best = exits().min_by_key(|it| (!is_near(it), !it.is_hosted, load(it)))?;
        let Some(own) = own else {
            return Some(best);
        };
        // A Pod does not return to its zone before traffic passes there.
        let returns = !is_near(own) && is_near(best) && best.is_hosted;
        let evens = may_move && is_near(own) == is_near(best) && load(own) > load(best) + 1;
        Some(if returns || evens { best } else { own })
    }

    /// Adds a Pod to an egress IP, with its previous port block if that is free. Returns the Pod
    /// whose block was halved to make room.
    pub fn add_pod(
        &mut self,
        source: IpAddr,
        pod: IpAddr,
        name: PodName,
        previous_block: u32,
    ) -> Option<IpAddr> {
        let Users { count, blocks } = self.users.entry(source).or_default();
        *count += 1;

        // A Pod may return with another IP, or with another Egress.
        let certified = self.certificates.find_certified(source, &name);
        let mut halved = None;
        let has_kept_block = blocks.claim_block(pod, previous_block);
        if !has_kept_block && !blocks.claim_block(pod, certified) {
            halved = blocks.allocate_block(pod, |block| self.certificates.is_clean(source, block));
        }

        let find_block = |pod| blocks.block_of(pod).unwrap_or(0);
        if let Some(other) = halved {
            self.certificates
                .halve_block(source, other, find_block(other));
        }

        // A Pod has no name while it is known only from its Node's route. The previous leader has
        // logged that block, and this one does when it has listed the Pod.
        let is_news = name.name.is_some() || !has_kept_block;
        self.certificates
            .add_pod(source, pod, name, find_block(pod));
        if is_news {
            self.certificates.log_block(source, pod);
        }
        halved
    }

    pub fn remove_pod(&mut self, source: IpAddr, pod: IpAddr) {
        if let Some(users) = self.users.get_mut(&source) {
            users.count -= 1;
            users.blocks.release_block(pod);
        }
        self.certificates.remove_pod(source, pod);
    }

    /// An IP without Pods keeps the order of its released blocks for as long as it is available.
    pub fn forget_unused_ips(&mut self) {
        let available: HashSet<IpAddr> = self
            .sources
            .values()
            .flatten()
            .map(|exit| exit.address)
            .collect();
        self.users
            .retain(|address, users| users.count > 0 || available.contains(address));
    }

    /// Returns 0 if the Pod has no block.
    pub fn port_block(&self, source: IpAddr, pod: IpAddr) -> u32 {
        self.users
            .get(&source)
            .and_then(|it| it.blocks.block_of(pod))
            .unwrap_or(0)
    }
}
