//! The values that the ledger last accepted for an object.
//!
//! They replace an invalid annotation that has no safe default, so that the rest of the object
//! still applies and a StatefulSet keeps scaling.

use std::net::IpAddr;

use holdfast_k8s_objects::{Kind, Object};
use holdfast_statemachine::command::{PoolOptions, ReservationId, Tenants};
use holdfast_statemachine::row::ReservationRow;
use holdfast_statemachine::{Name, PoolId, PoolKind, Range, Source, Tables};

use super::uid::uid;

/// The values last accepted. All are `None` for an object that was never accepted, and for files.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Accepted {
    pub(super) pools: Option<Vec<Name>>,
    pub(super) fixed: Option<Vec<IpAddr>>,
    pub(super) tenants: Option<Tenants>,
    /// The reservations on networks that a StatefulSet of this name has, whatever its UID.
    pub(super) networks: Vec<(ReservationId, ReservationRow)>,
    pub(super) exclude: Option<Vec<Range>>,
    pub(super) options: PoolOptions,
}

impl Accepted {
    /// Looks up the values that the ledger holds for the object with the same UID.
    pub fn of(tables: &Tables, object: &Object) -> Accepted {
        let metadata = object.metadata();
        let mut accepted = Accepted::default();

        match object {
            Object::StatefulSet(_) => {
                let id =
                    ReservationId::for_stateful_set(metadata.namespace(), metadata.name.clone());
                let row = tables
                    .reservations()
                    .get(&id)
                    .filter(|row| row.uid == uid(Kind::StatefulSet, metadata));
                if let Some(spec) = row
                    .and_then(|row| row.spec.as_ref())
                    .filter(|spec| !spec.pools.is_empty())
                {
                    accepted.pools = Some(spec.pools.clone());
                    accepted.fixed = Some(spec.fixed.clone());
                }

                let networks = tables
                    .reservations()
                    .range(id.start_of_secondaries()..)
                    .take_while(|(of, _)| id.includes(of));
                let declared = networks.filter(|(of, row)| {
                    row.source == Source::Kubernetes
                        && (row.spec.is_some() || tables.is_adopted(of))
                });
                accepted.networks = declared
                    .map(|(of, row)| (of.clone(), row.clone()))
                    .collect();
            }
            Object::IpPool(_) | Object::ExternalIpPool(_) => {
                let kind = if object.kind() == Kind::IpPool {
                    PoolKind::IpPool
                } else {
                    PoolKind::ExternalIpPool
                };
                let id = PoolId {
                    kind,
                    name: metadata.name.clone(),
                };
                let row = tables
                    .pools()
                    .get(&id)
                    .filter(|row| row.wanted.uid == uid(object.kind(), metadata));

                let excluded = tables
                    .pool_exclusions()
                    .get(&id)
                    .map(|row| row.ranges.clone());
                accepted.exclude = row.map(|_| excluded.unwrap_or_default());
                accepted.options = row
                    .and(tables.pool_options().get(&id))
                    .cloned()
                    .unwrap_or_default();
                accepted.tenants = row.map(|row| row.wanted.tenants.clone());
            }
            Object::IpamClaim(_) => {
                let row = tables.reservations().get(&ReservationId::for_claim(
                    &metadata.namespace(),
                    &metadata.name,
                ));
                let row = row.filter(|row| {
                    row.uid == uid(Kind::IpamClaim, metadata) && row.waiting.is_none()
                });
                accepted.fixed = row.and_then(|row| Some(row.spec.as_ref()?.fixed.clone()));
            }
            _ => {}
        }

        accepted
    }
}
