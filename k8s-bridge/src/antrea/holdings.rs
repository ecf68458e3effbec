//! The addresses that the ledger has reserved for StatefulSet ordinals in one pool.

use std::collections::BTreeMap;
use std::net::IpAddr;

use holdfast_k8s_objects::key::Key;
use holdfast_statemachine::row::{Holder, PoolRow};
use holdfast_statemachine::{Ledger, Name, PoolId};

use super::entries::OrdinalId;

/// An address that the ledger holds for an ordinal.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ReservedAddress {
    pub ordinal: OrdinalId,
    /// The key and the UID of the Pod that is bound to the ordinal.
    pub pod: Option<(Key, Name)>,
    /// Whether the address was replaced, and is kept only while the Pod may use it.
    pub is_superseded: bool,
    /// Whether the Pod uses the address, as far as the ledger knows.
    pub is_used: bool,
    /// The revision of the grant.
    pub since: u64,
}

/// The addresses that the ledger holds for ordinals, of all the pool's ranges in effect.
pub fn list_reserved_addresses(
    ledger: &Ledger,
    id: &PoolId,
    row: &PoolRow,
) -> BTreeMap<IpAddr, ReservedAddress> {
    let tables = ledger.tables();
    let mut all = BTreeMap::new();
    let inside = row
        .ranges
        .iter()
        .flat_map(|range| tables.grants().range(range.first()..=range.last()));
    for (address, grant) in inside.filter(|(_, grant)| grant.pool == *id) {
        if let Holder::Ordinal {
            id,
            ordinal,
            former,
        } = &grant.holder
        {
            let ordinal = (id.clone(), *ordinal);
            let bound = tables.ordinals().get(&ordinal).and_then(|row| row.pod);
            let pod = bound.map(|it| (Key::pod(&it.pod.namespace, &it.pod.name), it.pod.uid));
            let is_used = ledger.pod_using(address).is_some();
            all.insert(
                address,
                ReservedAddress {
                    ordinal,
                    pod,
                    is_superseded: *former,
                    is_used,
                    since: grant.stamp.revision,
                },
            );
        }
    }
    all
}
