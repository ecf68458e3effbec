//! A reservation for each network of a StatefulSet (`spec/24-networks.md`).

use super::Ledger;
use super::derived::bindings::Ordinal;
use crate::adopt::{AdoptItem, AdoptedBy};
use crate::attachment::Attach;
use crate::command::{Owner, PodOwner};
use crate::holder::Holder;
use crate::mode::Mode;
use crate::object::{ReservationId, Source};
use crate::outcome::Rejection;
use crate::row::{BoundPod, RunningRow};
use crate::{Family, Name, rules};

/// The interface on which container runtimes set up the default network.
pub(super) const DEFAULT_INTERFACE: &str = "eth0";

impl Ledger {
    /// The reservations of a StatefulSet, its own first. For one on a network, that one alone:
    /// R24.1.
    pub fn reservations_of(&self, id: &ReservationId) -> Vec<ReservationId> {
        let all = self.tables().reservations();
        let on_networks = all
            .range(id.start_of_secondaries()..)
            .map(|(other, _)| other);
        let on_networks = on_networks.take_while(|other| !id.is_secondary() && id.includes(other));
        all.contains_key(id)
            .then_some(id)
            .into_iter()
            .chain(on_networks)
            .cloned()
            .collect()
    }

    /// Whether the Pod of this UID is bound to an ordinal of this reservation.
    pub fn is_bound_in(&self, id: &ReservationId, uid: &Name) -> bool {
        self.bindings_of(uid).iter().any(|((of, _), _)| of == id)
    }

    /// All bindings of a Pod, in the order of their reservations: R24.3.
    pub(super) fn bindings_of(&self, uid: &str) -> Vec<(Ordinal, BoundPod)> {
        self.derived().bindings.all_by_uid(self.tables(), uid)
    }

    /// The binding of a Pod that it names itself, or else its first: R24.3.
    pub(super) fn preferred_binding(&self, pod: &PodOwner) -> Option<Ordinal> {
        let all = self.bindings_of(&pod.uid).into_iter().map(|(at, _)| at);
        all.min_by_key(|at| Some(at) != pod.ordinal.as_ref())
    }

    /// Whether a Pod is bound nowhere, or may be bound to this ordinal as well: R24.2.
    pub(super) fn is_bindable(
        &self,
        source: &Source,
        pod: &PodOwner,
        id: &ReservationId,
        ordinal: u32,
    ) -> bool {
        self.bindings_of(&pod.uid)
            .iter()
            .all(|((other, at), bound)| {
                let is_sibling = other != id
                    && other.namespace == id.namespace
                    && other.set_name() == id.set_name();
                let is_same = bound.pod.namespace == pod.namespace
                    && bound.pod.name == pod.name
                    && bound.source == *source;
                rules::reserves_by_network(self.now.rules)
                    && is_sibling
                    && *at == ordinal
                    && is_same
            })
    }

    /// The bindings whose addresses an interface may get: R24.4, R24.5.
    pub(super) fn bindings_for_interface(&self, attach: &Attach) -> Vec<(Ordinal, BoundPod)> {
        let mut all = self.bindings_of(&attach.pod.uid);
        all.retain(|((id, _), _)| !id.is_floating());
        if !rules::reserves_by_network(self.now.rules) {
            return all;
        }
        let expected = all.iter().position(|((id, _), bound)| {
            id.is_secondary()
                && bound.pod.interface.as_ref() == Some(&attach.id.interface)
                && attach.pools.iter().any(|pool| bound.pools.contains(pool))
        });
        if let Some(expected) = expected {
            return vec![all.swap_remove(expected)];
        }
        // Multus numbers its interfaces differently if it is configured with additional default
        // networks.
        all.retain(|((id, ordinal), _)| {
            let has_one = || {
                self.addresses_of_ordinal(id, *ordinal)
                    .iter()
                    .any(|address| attach.addresses.contains(address))
            };
            !id.is_secondary()
                || (attach.id.interface != DEFAULT_INTERFACE
                    && (attach.addresses.is_empty() || has_one()))
        });
        all
    }

    /// Whether these items are adopted although no adoption is in progress: R24.6.
    pub(super) fn can_adopt_outside_adoption(&self, items: &[AdoptItem]) -> bool {
        let of_pod = |item: &AdoptItem| {
            matches!(
                item,
                AdoptItem::Address {
                    by: AdoptedBy::Owner(Owner::Pod(_)),
                    ..
                }
            )
        };
        let is_standalone = self
            .tables()
            .adoption()
            .is_some_and(|row| row.mode == Mode::Standalone);
        rules::reserves_by_network(self.now.rules) && is_standalone && items.iter().all(of_pod)
    }

    /// Binds a Pod. If it is the first of its ordinal, the ordinal takes over the Pod's addresses:
    /// R24.7, R24.8.
    pub(super) fn take_over_and_bind(
        &mut self,
        source: &Source,
        pod: &PodOwner,
        at: &Ordinal,
        pools: &[Name],
    ) -> Result<(), Rejection> {
        let id = &at.0;
        let ordinal = at.1;
        let is_empty =
            self.returns_addresses() && self.addresses_of_ordinal(id, ordinal).is_empty();
        let is_first = is_empty
            || (rules::reserves_by_network(self.now.rules)
                && !self.tables().ordinals().contains_key(at));
        let held = if is_first {
            self.pod_grants(&pod.namespace, &pod.name)
        } else {
            Vec::new()
        };

        let mut taken = Vec::new();
        for family in Family::ALL {
            let candidates = held.iter().filter_map(|(address, row)| {
                let Holder::Pod {
                    pod: by,
                    source: asked,
                } = &row.holder
                else {
                    return None;
                };
                let spec = self
                    .tables()
                    .reservations()
                    .get(id)
                    .and_then(|row| row.spec.as_ref());
                let fits = Family::of(*address) == family
                    && (&by.uid, asked) == (&pod.uid, source)
                    && row.pool.kind == id.pool_kind()
                    && pools.contains(&row.pool.name)
                    && self.is_in_effective_ranges(&row.pool, *address)
                    && spec
                        .and_then(|spec| spec.fixed_for(ordinal, family))
                        .is_none_or(|fixed| fixed == *address)
                    && (!id.is_secondary() || by.interface.as_deref() != Some(DEFAULT_INTERFACE));
                fits.then_some((by.interface != pod.interface, &by.interface, *address))
            });
            if let Some((.., address)) = candidates.min() {
                self.supersede_current_address(id, ordinal, family);
                self.transfer_address(
                    address,
                    Holder::Ordinal {
                        id: id.clone(),
                        ordinal,
                        former: false,
                    },
                );
                taken.push(address);
            }
        }

        // This comes first, because the reconcile releases what no Pod is known to use: R29.10.
        let has_taken = !taken.is_empty();
        if has_taken && id.is_floating() && self.pins_floating_ips() {
            let uid = pod.uid.clone();
            self.put(
                at.clone(),
                RunningRow {
                    uid,
                    addresses: taken,
                },
            );
        }

        self.bind_pod(source, pod, id, ordinal, pools)?;
        if has_taken
            && self
                .tables()
                .reservations()
                .get(id)
                .is_some_and(|row| row.spec.is_some())
        {
            self.reconcile_reservation(id, None);
        }
        Ok(())
    }
}
