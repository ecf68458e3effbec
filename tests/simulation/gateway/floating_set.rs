//! A StatefulSet with floating IPs, and what the bridge makes of it.

use std::collections::BTreeMap;
use std::net::IpAddr;

use holdfast_k8s_selection::PodAddress;
use holdfast_statemachine::adopt::{AdoptItem, AdoptedBy};
use holdfast_statemachine::command::{
    Contiguity, LosePod, OwnerRef, PodOwner, ReleaseGrant, ReservationId, Reserve, ReserveSpec,
    Retention,
};
use holdfast_statemachine::floating::Float;
use holdfast_statemachine::{Action, Adopt, Ledger, Name, PoolId};

pub const NAMESPACE: &str = "default";

/// It is in the pool of the egress IPs, so a Node's exclusion from that pool concerns both.
pub fn floating_ip(ordinal: u8) -> IpAddr {
    [192, 0, 2, ordinal + 8].into()
}

#[derive(Clone)]
pub struct FloatingPod {
    pub name: Name,
    pub uid: Name,
    pub node: usize,
    /// `None` until it has a sandbox.
    pub ip: Option<IpAddr>,
    pub is_gate_open: bool,
}

#[derive(Default)]
pub struct FloatingSet {
    pub exists: bool,
    /// The Pod of each ordinal. Removing one deletes it by force: nothing waits for its Node.
    pub pods: BTreeMap<u8, FloatingPod>,
    /// The number of the last Pod or sandbox.
    serial: u8,
}

impl FloatingSet {
    pub const REPLICAS: u8 = 4;

    /// Schedules a new Pod, in the place of the ordinal's present one.
    pub fn schedule_pod(&mut self, ordinal: u8, node: usize) {
        self.serial += 1;
        let pod = FloatingPod {
            name: format!("db-{ordinal}").into(),
            uid: format!("pod{}", self.serial).into(),
            node,
            ip: None,
            is_gate_open: false,
        };
        self.pods.insert(ordinal, pod);
    }

    /// Gives the ordinal's Pod its first Pod IP, or another.
    pub fn start_sandbox(&mut self, ordinal: u8) {
        self.serial += 1;
        if let Some(pod) = self.pods.get_mut(&ordinal) {
            pod.ip = Some([10, 255, ordinal, self.serial].into());
        }
    }

    /// No Egress selects these Pods, so they have the selection's placeholder.
    pub fn list_addresses(&self) -> impl Iterator<Item = (IpAddr, PodAddress)> {
        self.pods.values().filter_map(|pod| {
            let selected = PodAddress {
                node: format!("n{}", pod.node).into(),
                uid: pod.uid.clone(),
                egress: Some("(floating)".into()),
                ..PodAddress::default()
            };
            Some((pod.ip?, selected))
        })
    }

    /// The commands that make a ledger match the objects, once its import has ended.
    pub fn build_commands(&self, ledger: &Ledger) -> Vec<Action> {
        if !self.exists {
            return Vec::new();
        }

        let is_adopted = ledger.tables().adoption().is_some_and(|row| row.complete);
        let mut actions = vec![if is_adopted {
            Action::Reserve(build_reservation())
        } else {
            adopt_reservation()
        }];
        for (uid, row) in ledger.tables().floating() {
            if self.pods.values().any(|pod| pod.uid == *uid) {
                continue;
            }
            actions.push(Action::LosePod(LosePod {
                namespace: row.namespace.clone(),
                name: row.name.clone(),
                uid: uid.clone(),
                node: Some(row.node.clone()),
                grace: 30_000,
            }));
            actions.push(Action::ReleaseGrant(ReleaseGrant {
                owner: OwnerRef::Pod(row.namespace.clone(), row.name.clone()),
                uid: uid.clone(),
                revision: None,
            }));
        }

        for (ordinal, pod) in &self.pods {
            actions.push(Action::Float(build_float(*ordinal, pod)));
        }
        actions
    }
}

fn build_reservation() -> Reserve {
    Reserve {
        id: ReservationId::for_stateful_set(NAMESPACE, "db").for_floating_ips(),
        uid: "db".into(),
        spec: ReserveSpec {
            start: 0,
            replicas: FloatingSet::REPLICAS.into(),
            pools: vec!["lan".into()],
            fixed: (0..FloatingSet::REPLICAS).map(floating_ip).collect(),
            headroom: 0,
            contiguity: Contiguity::Preferred,
            when_scaled: Retention::Retain,
            when_deleted: Retention::Release,
            rolled_out: true,
            namespace_labels: BTreeMap::new(),
        },
    }
}

/// The claims in the status of its Reservation.
fn adopt_reservation() -> Action {
    let Reserve { id, uid, .. } = build_reservation();
    let claims = (0..FloatingSet::REPLICAS).map(|ordinal| AdoptItem::Address {
        pool: PoolId {
            kind: id.pool_kind(),
            name: "lan".into(),
        },
        address: floating_ip(ordinal),
        by: AdoptedBy::Ordinal {
            id: id.clone(),
            uid: uid.clone(),
            ordinal: ordinal.into(),
            pod: None,
            pools: Vec::new(),
        },
    });
    Action::Adopt(Adopt::Held(claims.collect()))
}

fn build_float(ordinal: u8, pod: &FloatingPod) -> Float {
    let Reserve { id, spec, .. } = build_reservation();

    Float {
        pod: PodOwner {
            namespace: NAMESPACE.into(),
            name: pod.name.clone(),
            uid: pod.uid.clone(),
            ordinal: Some((id, ordinal.into())),
            ..PodOwner::default()
        },
        pools: spec.pools,
        node: Some(format!("n{}", pod.node).into()),
        pod_ips: pod.ip.into_iter().collect(),
        ..Float::default()
    }
}
