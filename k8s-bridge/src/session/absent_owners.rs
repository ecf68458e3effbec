//! Finds the addresses whose owners the API server does not have, or has under another UID, after a
//! restore of the ledger or of etcd.
//!
//! A restore of the objects may follow that of the ledger, in any order. So these addresses are set
//! aside instead of released. That is safe even if the owner exists after all, because it gets them
//! back.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use holdfast_k8s_objects::key::Key;
use holdfast_k8s_objects::{CiliumPolicy, Kind};
use holdfast_statemachine::address_user::UserKind;
use holdfast_statemachine::command::{
    ReleaseReservation, ReservationId, Reserve, ReserveSpec, Retention,
};
use holdfast_statemachine::ledger::{IpState, Strength};
use holdfast_statemachine::owner_kind::{EgressOwner, name_policy_egress};
use holdfast_statemachine::row::{EgressItemRow, GrantRow, Holder};
use holdfast_statemachine::set_aside::{ADDRESSES_MAX, RETURN_PERIOD, SetAside, SetAsideReason};
use holdfast_statemachine::{Action, Ledger, Millis, Name, Source};

use crate::gateway::cilium::as_policy;
use crate::watch::{Cache, SyncState};

/// A restored ledger, and the objects that were listed.
pub struct AbsentOwners<'a> {
    pub ledger: &'a Ledger,
    pub cache: &'a Cache,
}

fn set_aside(address: IpAddr, grant: GrantRow, owner: Holder, retention: Millis) -> SetAside {
    SetAside::new(address, grant.pool, owner)
        .strictly_for(retention.max(RETURN_PERIOD))
        .taken_from(grant.holder)
}

fn to_actions(reason: SetAsideReason, items: &[SetAside]) -> Vec<Action> {
    items
        .chunks(ADDRESSES_MAX)
        .map(|entry| Action::SetAside(reason, entry.to_vec()))
        .collect()
}

impl AbsentOwners<'_> {
    fn is_absent(&self, key: &Key, uid: &Name) -> bool {
        self.cache.uid(key).as_ref() != Some(uid)
            && self.cache.sync_state(key.kind) != Some(SyncState::Denied)
    }

    /// The commands for Egresses and Cilium policies. They precede the adoption of the present
    /// ones, which would release the IPs of their predecessors.
    pub fn plan_for_egresses(&self) -> Vec<Action> {
        let policies = self.cache.list(Kind::CiliumPolicy);
        let policies = policies.iter().filter_map(|(_, live)| as_policy(live));
        let named: BTreeSet<IpAddr> = policies.flat_map(CiliumPolicy::named_addresses).collect();

        let mut items = Vec::new();
        for (name, row) in self.ledger.tables().egresses() {
            let held: Vec<IpAddr> = row
                .items
                .iter()
                .filter_map(EgressItemRow::granted)
                .collect();
            let owner = match EgressOwner::parse(name) {
                EgressOwner::Egress(_) => name.clone(),
                EgressOwner::CiliumPolicy(_)
                    if held.iter().any(|address| named.contains(address)) =>
                {
                    continue;
                }
                EgressOwner::CiliumPolicy(policy) => name_policy_egress(policy),
            };

            if row.source == Source::Kubernetes && self.is_absent(&Key::egress(name), &row.uid) {
                let grants = held.into_iter().filter_map(|address| {
                    Some((address, self.ledger.tables().grants().get(&address)?))
                });
                items.extend(grants.map(|(address, grant)| {
                    set_aside(
                        address,
                        grant,
                        Holder::Egress {
                            name: owner.clone(),
                        },
                        0,
                    )
                }));
            }
        }
        to_actions(SetAsideReason::Restore, &items)
    }

    /// The commands for all other owners. `load_balancers` are the IPs of the present Services.
    pub fn plan_for_workloads(&self, load_balancers: &BTreeSet<IpAddr>) -> Vec<Action> {
        let tables = self.ledger.tables();
        let reservations = tables.reservations().iter().filter(|(id, row)| {
            row.source == Source::Kubernetes && self.is_absent(&Key::owner_of(id), &row.uid)
        });
        let releases: Vec<ReleaseReservation> = reservations
            .map(|(id, row)| ReleaseReservation {
                id: id.clone(),
                uid: row.uid.clone(),
            })
            .collect();

        // What was protected before keeps its reason, so that the end of this restore does not free
        // it.
        let mut renewed = BTreeMap::<SetAsideReason, Vec<SetAside>>::new();
        let mut items = Vec::new();
        for ReleaseReservation { id, .. } in &releases {
            let row = &tables.reservations()[id];
            let is_retained =
                row.spec.is_none() && matches!(row.when_deleted, Retention::After(1..));
            let list = if is_retained {
                renewed.entry(SetAsideReason::Retention).or_default()
            } else {
                &mut items
            };
            list.extend(self.list_for_reservation(id));
        }

        for (address, grant, identity) in self.ledger.list_held_with_identity() {
            if matches!(&grant.holder, Holder::Pod { pod, .. } if self.is_absent(&Key::pod(&pod.namespace, &pod.name), &pod.uid))
            {
                let owner = identity.successor_of(&grant.holder);
                items.push(set_aside(address, grant, owner, identity.retention));
            }
        }

        // A Service never asks for its IP, so it only needs others to prefer different ones.
        let services = self
            .ledger
            .grants_of_owners("Service ")
            .filter_map(|grant| match grant.holder {
                Holder::Named {
                    name,
                    source: Source::Kubernetes,
                    ..
                } => Some(name),
                _ => None,
            });
        for address in services
            .flat_map(|name| self.ledger.addresses_of_owner(&name))
            .filter(|it| !load_balancers.contains(it))
        {
            items.extend(tables.grants().get(&address).map(|grant| {
                SetAside::new(address, grant.pool, grant.holder.clone()).taken_from(grant.holder)
            }));
        }

        // The owners that an earlier restore waited for.
        for (address, earlier) in self.ledger.list_set_aside(..) {
            let Strength::Strict { until } = earlier.strength else {
                continue;
            };
            let duration = until - earlier.since;
            if duration >= RETURN_PERIOD {
                renewed.entry(earlier.reason).or_default().push(
                    SetAside::new(address, earlier.pool, earlier.owner.clone())
                        .strictly_for(duration)
                        .taken_from(earlier.owner),
                );
            }
        }

        for (user, row) in tables.named_addresses() {
            let owner = Holder::Observed {
                owner: user.to_string().into(),
            };
            let free = row.addresses.iter().filter(|address| {
                user.kind != UserKind::Sandbox
                    && !matches!(self.ledger.ip_state(**address), IpState::Held { .. })
                    && !self.ledger.has_static_memory(**address)
            });
            items.extend(free.filter_map(|it| {
                Some(SetAside::new(
                    *it,
                    self.ledger.pool_with(*it)?.clone(),
                    owner.clone(),
                ))
            }));
        }

        to_actions(SetAsideReason::Restore, &items)
            .into_iter()
            .chain(
                renewed
                    .iter()
                    .flat_map(|(reason, items)| to_actions(*reason, items)),
            )
            .chain(releases.into_iter().map(Action::ReleaseReservation))
            .collect()
    }

    /// The commands for the StatefulSets and IPAMClaims that have no object at all. One with
    /// another UID inherits its reservation. Pods are left to the deletion checks, because agents
    /// record new ones during the list.
    pub fn plan_for_vanished_reservations(&self) -> Vec<Action> {
        let mut actions = Vec::new();
        for (id, row) in self.ledger.tables().reservations() {
            let key = Key::owner_of(id);
            let has_vanished = self.cache.uid(&key).is_none() && self.is_absent(&key, &row.uid);
            let Some(spec) = &row.spec else { continue };
            if row.source != Source::Kubernetes || !has_vanished {
                continue;
            }

            // Outside adoption, a declared reservation takes its addresses back at once, and a
            // waiter takes freed ones. So it is deleted first, with a retention that holds them
            // until they are set aside.
            let spec = ReserveSpec {
                when_deleted: Retention::After(RETURN_PERIOD),
                ..ReserveSpec::clone(spec)
            };
            actions.push(Action::Reserve(Reserve {
                id: id.clone(),
                uid: row.uid.clone(),
                spec,
            }));
            actions.push(Action::ReleaseReservation(ReleaseReservation {
                id: id.clone(),
                uid: row.uid.clone(),
            }));
            actions.extend(to_actions(
                SetAsideReason::Restore,
                &self.list_for_reservation(id),
            ));
        }
        actions
    }

    /// The current addresses of a reservation, except those of ordinals whose Pods still exist.
    fn list_for_reservation(&self, id: &ReservationId) -> Vec<SetAside> {
        let tables = self.ledger.tables();
        let retention = match tables.reservations()[id].when_deleted {
            Retention::After(millis) if id.claim_name().is_none() => millis,
            _ => 0,
        };
        let has_pod = |ordinal: u32| {
            let bound = tables
                .ordinals()
                .get(&(id.clone(), ordinal))
                .and_then(|row| row.pod);
            bound.is_some_and(|it| {
                !self.is_absent(&Key::pod(&it.pod.namespace, &it.pod.name), &it.pod.uid)
            })
        };

        let holdings = self
            .ledger
            .holdings(id)
            .into_iter()
            .filter(|it| !it.former && !has_pod(it.ordinal));
        let grants =
            holdings.filter_map(|it| Some((it.address, tables.grants().get(&it.address)?)));
        grants
            .map(|(address, grant)| set_aside(address, grant.clone(), grant.holder, retention))
            .collect()
    }
}
