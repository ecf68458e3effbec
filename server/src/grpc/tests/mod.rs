//! The services, over gRPC on loopback.

mod attachments;
mod current_state;
mod errors;
mod explained;
mod group;
pub(super) mod mock_replica;
mod reads;
mod tenants;
mod watching;

use holdfast_api::v1;
use holdfast_statemachine::command::{
    Contiguity, EgressItem, Grant, Kubelet, Labels, Owner, PutEgress, PutNode, PutPool, RangeSpec,
    ReservationId, Reserve, ReserveSpec, Retention, Subnet, Tenants,
};
use holdfast_statemachine::{Action, PoolId, PoolKind};

async fn explain(served: &mock_replica::TestServer, what: &str) -> Vec<v1::Explanation> {
    let request = v1::ExplainRequest {
        read: None,
        what: what.to_owned(),
        kind: String::new(),
    };
    served
        .client()
        .explain(request)
        .await
        .expect("it is there")
        .items
}

pub(super) fn ip_pool(name: &str, start: &str, end: &str) -> Action {
    Action::from(PutPool {
        pool: PoolId {
            kind: PoolKind::IpPool,
            name: name.into(),
        },
        uid: format!("uid-{name}").into(),
        tenants: Tenants::default(),
        ranges: vec![RangeSpec::StartEnd(start.into(), end.into())],
        subnet: Some(Subnet {
            gateway: "10.0.0.1".into(),
            prefix_length: 16,
            vlan: None,
        }),
        node_selector: holdfast_statemachine::command::Selector::default(),
        cool_down: 0,
        strict: false,
    })
}

pub(super) fn external_pool(name: &str, cidr: &str) -> Action {
    Action::from(PutPool {
        pool: PoolId {
            kind: PoolKind::ExternalIpPool,
            name: name.into(),
        },
        uid: format!("uid-{name}").into(),
        tenants: Tenants::default(),
        ranges: vec![RangeSpec::Cidr(cidr.into())],
        subnet: None,
        node_selector: holdfast_statemachine::command::Selector::default(),
        cool_down: 0,
        strict: false,
    })
}

fn grant(owner: &str, pool: &str) -> Action {
    Action::Grant(Grant {
        owner: Owner::Named {
            name: owner.into(),
            uid: "".into(),
        },
        kind: PoolKind::IpPool,
        pools: vec![pool.into()],
        addresses: Vec::new(),
    })
}

pub(super) fn reserve(name: &str, replicas: u32, pool: &str) -> Action {
    Action::Reserve(Reserve {
        id: ReservationId::from_encoded("default", name),
        uid: format!("uid-{name}").into(),
        spec: ReserveSpec {
            start: 0,
            replicas,
            namespace_labels: Labels::new(),
            pools: vec![pool.into()],
            fixed: Vec::new(),
            headroom: 0,
            contiguity: Contiguity::Preferred,
            when_scaled: Retention::Retain,
            when_deleted: Retention::Release,
            rolled_out: true,
        },
    })
}

pub(super) fn node(name: &str, ready: bool) -> Action {
    Action::from(PutNode {
        name: name.into(),
        uid: format!("uid-{name}").into(),
        labels: std::collections::BTreeMap::new(),
        ready,
        capacity: Some(1),
        kubelet: Kubelet::Ready,
    })
}

fn egress(name: &str, pool: &str) -> Action {
    Action::from(PutEgress {
        name: name.into(),
        uid: format!("uid-{name}").into(),
        created: None,
        plural: false,
        items: vec![EgressItem {
            pool: Some(pool.into()),
            address: None,
        }],
        rest: "".into(),
    })
}
