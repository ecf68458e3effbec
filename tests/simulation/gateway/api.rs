//! The Kubernetes objects, and what the bridge makes of them.

use std::collections::BTreeMap;
use std::net::IpAddr;

use holdfast_bridge::gateway::cilium::compute_gateway_update;
use holdfast_gateway::engine::NO_WITNESS_LABEL;
use holdfast_gateway_core::{
    Cluster, ClusterNode, HostingState, IpOwner, IpStatus, IpStatuses, Update,
};
use holdfast_k8s_client::{CiliumPolicies, Watchable};
use holdfast_k8s_selection::PodAddress;
use holdfast_statemachine::adopt::AdoptItem;
use holdfast_statemachine::command::{
    DeleteEgress, DeleteNode, EgressItem, Kubelet, PoolOptions, PutEgress, PutNode, PutPool,
    RangeSpec, Selector, Tenants, Undrain,
};
use holdfast_statemachine::{Action, Adopt, Ledger, Name, PoolId, PoolKind};
use serde_json::{Value, json};

use crate::floating_set::FloatingSet;

/// The number of egress IPs.
pub const IPS: u8 = 3;
const HOSTNAME: &str = "kubernetes.io/hostname";

pub fn egress_ip(number: u8) -> IpAddr {
    [192, 0, 2, number + 1].into()
}

#[derive(Default)]
#[allow(clippy::struct_excessive_bools, reason = "they are independent")]
pub struct NodeObject {
    pub is_deleted: bool,
    /// How often it has registered again.
    pub uid: u32,
    pub is_cordoned: bool,
    pub is_no_witness: bool,
    pub is_out_of_service: bool,
}

/// The Pods of an Egress that come and go.
#[derive(Clone, Copy, Default)]
pub struct Workers {
    pub count: u16,
    /// How often they were replaced.
    pub generation: u32,
    /// By how many places their IPs were rotated.
    pub shift: u16,
}

/// Each IP belongs to one Egress, which selects one Pod on each Node, and its workers.
pub struct Api {
    pub nodes: Vec<NodeObject>,
    /// For each IP, how often its Egress and its Pods were replaced by others.
    pub generations: [u8; IPS as usize],
    workers: [Workers; IPS as usize],
    pub status: IpStatuses,
    pub has_changed: bool,
    /// If set, the last IP is that of a Cilium policy with this `spec.egressGateway`, and has no
    /// Pods.
    pub cilium_gateway: Option<Value>,
    pub floating: FloatingSet,
}

impl Api {
    pub fn new(nodes: usize) -> Api {
        let nodes = (0..nodes).map(|_| NodeObject::default()).collect();
        Api {
            nodes,
            generations: Default::default(),
            workers: Default::default(),
            status: BTreeMap::new(),
            has_changed: true,
            cilium_gateway: None,
            floating: FloatingSet::default(),
        }
    }

    pub fn edit_node(&mut self, number: usize) -> &mut NodeObject {
        self.has_changed = true;
        &mut self.nodes[number]
    }

    pub fn edit_workers(&mut self, ip: u8) -> &mut Workers {
        self.has_changed = true;
        &mut self.workers[usize::from(ip)]
    }

    /// They run on the first Node.
    fn list_workers(&self, ip: u8) -> impl Iterator<Item = (IpAddr, PodAddress)> {
        let Workers {
            count,
            generation,
            shift,
        } = self.workers[usize::from(ip)];
        let of_egress = self.generations[usize::from(ip)];
        let node = self.list_nodes().next().filter(|_| !self.is_of_policy(ip));

        (0..count).filter_map(move |number| {
            let (place, node, _) = node.clone()?;
            let [high, low] = ((number + shift) % count).to_be_bytes();
            let pod = PodAddress {
                node,
                uid: format!("w{ip}-{of_egress}-{place}-{generation}-{number}").into(),
                egress: Some(self.egress_name(ip)),
                ..PodAddress::default()
            };
            Some(([11 + ip, of_egress, 16 * place + high, low].into(), pod))
        })
    }

    /// The first call creates the StatefulSet, and lets the pool opt in.
    pub fn edit_floating_set(&mut self) -> &mut FloatingSet {
        self.has_changed = true;
        self.floating.exists = true;
        &mut self.floating
    }

    /// Later Egresses of an IP sort after earlier ones.
    pub fn egress_name(&self, ip: u8) -> Name {
        let prefix = if self.is_of_policy(ip) { "cilium:" } else { "" };
        format!("{prefix}e{ip}-{:03}", self.generations[usize::from(ip)]).into()
    }

    pub fn is_of_policy(&self, ip: u8) -> bool {
        self.cilium_gateway.is_some() && ip == IPS - 1
    }

    /// Writes the policy as the bridge does. Returns the Node that it now names, if that is new.
    pub fn update_policy(&mut self, ledger: &Ledger) -> Option<Name> {
        let annotations = json!({"holdfast.dev/external-ip-pool": "lan", "holdfast.dev/egress-ip": egress_ip(IPS - 1)});
        let spec = json!({"egressGateway": self.cilium_gateway.as_ref()?});
        let policy =
            json!({"metadata": {"name": "policy", "annotations": annotations}, "spec": spec});
        let (_, live) = CiliumPolicies::reduce_for_cache(policy).expect("it is a policy");
        let realised = |egress: &Name| {
            let own = self
                .status
                .iter()
                .filter(|((of, _), _)| of.egress() == Some(egress));
            Some(
                own.map(|((_, address), it)| (*address, it.clone()))
                    .collect(),
            )
        };
        self.cilium_gateway = Some(compute_gateway_update(ledger, &live, realised).0?);
        self.shown_host(IPS - 1)
    }

    pub fn find_status(&self, ip: u8) -> Option<&IpStatus> {
        let owner = IpOwner::from_egress(self.egress_name(ip));
        self.status.get(&(owner, egress_ip(ip)))
    }

    /// Whether the status says that an IP is on `host`, but of no use to the Pods of `node`.
    pub fn shows_stranded(&self, ip: u8, host: &Name, node: &Name) -> bool {
        let state = self.find_status(ip).map(|status| &status.state);
        matches!(state, Some(HostingState::Impaired(on, cause)) if on == host && cause.to_string().contains(&format!("Node {node} have no way out")))
    }

    /// The Node that the status or the policy shows as an IP's host.
    pub fn shown_host(&self, ip: u8) -> Option<Name> {
        if let Some(gateway) = self
            .cilium_gateway
            .as_ref()
            .filter(|_| self.is_of_policy(ip))
        {
            return gateway["nodeSelector"]["matchLabels"][HOSTNAME]
                .as_str()
                .map(Name::from);
        }
        let state = &self.find_status(ip)?.state;
        if let HostingState::Hosted(node) = state {
            Some(node.clone())
        } else {
            None
        }
    }

    fn list_nodes(&self) -> impl Iterator<Item = (u8, Name, &NodeObject)> {
        let existing = (0..).zip(&self.nodes).filter(|(_, it)| !it.is_deleted);
        existing.map(|(number, it)| (number, format!("n{number}").into(), it))
    }

    pub fn list_pods(&self) -> BTreeMap<IpAddr, PodAddress> {
        let pods = self
            .list_nodes()
            .flat_map(|(number, node, _)| (0..IPS).map(move |ip| (number, node.clone(), ip)));
        let pod = |(number, node, ip)| {
            let address = IpAddr::from([10, number, ip, self.generations[usize::from(ip)]]);
            let uid = address.to_string().into();
            let egress = Some(self.egress_name(ip));
            (
                address,
                PodAddress {
                    node,
                    uid,
                    egress,
                    ..PodAddress::default()
                },
            )
        };
        pods.filter(|(.., ip)| !self.is_of_policy(*ip))
            .map(pod)
            .chain((0..IPS).flat_map(|ip| self.list_workers(ip)))
            .chain(self.floating.list_addresses())
            .collect()
    }

    /// The update for a coordinator that knows these Pods.
    pub fn build_update(&self, known: Option<&BTreeMap<IpAddr, PodAddress>>) -> Update {
        let mut pods: BTreeMap<_, _> = known
            .into_iter()
            .flat_map(BTreeMap::keys)
            .map(|it| (*it, None))
            .collect();
        for (address, pod) in self.list_pods() {
            pods.remove(&address);
            if known
                .and_then(|known| known.get(&address))
                .is_none_or(|it| it.uid != pod.uid)
            {
                pods.insert(address, Some(pod));
            }
        }
        let nodes = self.list_nodes().map(|(number, name, it)| {
            let addresses = vec![[172, 16, 0, number].into()];
            (
                name,
                ClusterNode {
                    addresses,
                    leaving: it.is_cordoned,
                    cordoned: it.is_cordoned,
                    calico_addresses: Vec::new(),
                },
            )
        });
        let cluster = Some(Cluster {
            nodes: nodes.collect(),
            ..Cluster::default()
        });
        Update {
            whole: known.is_none(),
            pods: pods.into_iter().collect(),
            cluster,
            awaited: Vec::new(),
        }
    }

    /// The commands that make a ledger match the objects. An import also takes the placements from
    /// the status.
    pub fn build_commands(&self, ledger: &Ledger) -> Vec<Action> {
        let tables = ledger.tables();
        let options = PoolOptions {
            is_floating: self.floating.exists,
            ..PoolOptions::default()
        };

        let mut actions = vec![Action::PutPool {
            put: pool(),
            exclude: Vec::new(),
            options,
        }];
        for (name, row) in tables
            .nodes()
            .iter()
            .filter(|(name, _)| self.list_nodes().all(|it| it.1 != **name))
        {
            actions.push(Action::DeleteNode(DeleteNode {
                name: name.clone(),
                uid: row.uid.clone(),
            }));
        }
        for (_, name, it) in self.list_nodes() {
            let labels = it
                .is_no_witness
                .then(|| (NO_WITNESS_LABEL.into(), "true".into()));
            let labels = labels
                .into_iter()
                .chain([(HOSTNAME.into(), name.clone())])
                .collect();
            let kubelet = if it.is_out_of_service {
                Kubelet::OutOfService
            } else {
                Kubelet::Ready
            };
            let uid = it.uid.to_string().into();
            let ready = !it.is_out_of_service;
            actions.push(Action::from(PutNode {
                name,
                uid,
                labels,
                ready,
                capacity: None,
                kubelet,
            }));
        }
        for name in tables
            .egresses()
            .keys()
            .filter(|name| (0..IPS).all(|ip| self.egress_name(ip) != **name))
        {
            actions.push(Action::DeleteEgress(DeleteEgress {
                name: name.clone(),
                uid: name.clone(),
            }));
        }
        if tables.adoption().is_some_and(|it| it.complete) {
            actions.extend((0..IPS).map(|ip| Action::from(self.put_egress(ip))));
            actions.extend(self.floating.build_commands(ledger));
            return actions;
        }
        for ip in 0..IPS {
            let put = self.put_egress(ip);
            let host = self.shown_host(ip);
            actions.extend(host.clone().map(|node| Action::Undrain(Undrain { node })));
            let placed = host.map(|node| (egress_ip(ip), node)).into_iter().collect();
            actions.push(Action::Adopt(Adopt::Held(vec![AdoptItem::Egress {
                put,
                chosen: Vec::new(),
                placed,
            }])));
        }
        actions.extend(self.floating.build_commands(ledger));
        actions.push(Action::Adopt(Adopt::End));
        actions
    }

    fn put_egress(&self, ip: u8) -> PutEgress {
        let items = vec![EgressItem {
            pool: Some("lan".into()),
            address: Some(egress_ip(ip)),
        }];
        let name = self.egress_name(ip);
        PutEgress {
            uid: name.clone(),
            name,
            created: Some(0),
            plural: false,
            items,
            rest: Name::default(),
        }
    }
}

fn pool() -> PutPool {
    PutPool {
        pool: PoolId {
            kind: PoolKind::ExternalIpPool,
            name: "lan".into(),
        },
        uid: "lan".into(),
        ranges: vec![RangeSpec::Cidr("192.0.2.0/28".into())],
        subnet: None,
        node_selector: Selector::default(),
        cool_down: 0,
        strict: false,
        tenants: Tenants::default(),
    }
}
