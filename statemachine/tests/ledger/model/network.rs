//! A reservation for each network of a StatefulSet: `spec/24-networks.md`.

use holdfast_statemachine::adopt::{AdoptItem, AdoptedBy, Mode};
use holdfast_statemachine::attachment::Attach;
use holdfast_statemachine::command::{Owner, PodOwner, ReservationId};
use holdfast_statemachine::row::{BoundPod, Holder};
use holdfast_statemachine::{Family, Name, Source};

use super::Model;

/// Whether two reservations belong to one StatefulSet: R24.1.
fn are_siblings(a: &ReservationId, b: &ReservationId) -> bool {
    a.namespace == b.namespace
        && a.encoded_name().split('@').next() == b.encoded_name().split('@').next()
}

impl Model {
    /// Every place where a Pod that fits is bound, in order: R24.3.
    pub(super) fn all_bound_where(
        &self,
        fits: impl Fn(&BoundPod) -> bool,
    ) -> Vec<(ReservationId, u32)> {
        let rows = self.ordinals.iter();
        rows.filter(|(_, row)| row.pod.as_ref().is_some_and(&fits))
            .map(|(key, _)| key.clone())
            .collect()
    }

    pub(super) fn binding(&self, at: &(ReservationId, u32)) -> &BoundPod {
        self.ordinals[at]
            .pod
            .as_ref()
            .expect("a Pod is bound to it")
    }

    /// Whether a Pod is bound nowhere, or may be bound to this ordinal as well: R24.2.
    pub(super) fn is_bindable(
        &self,
        source: &Source,
        pod: &PodOwner,
        id: &ReservationId,
        ordinal: u32,
    ) -> bool {
        self.all_bound_where(|bound| bound.pod.uid == pod.uid)
            .iter()
            .all(|at| {
                let bound = self.binding(at);
                let is_same = (&bound.pod.namespace, &bound.pod.name, &bound.source)
                    == (&pod.namespace, &pod.name, source);
                self.clock.rules >= 2
                    && is_same
                    && at.1 == ordinal
                    && at.0 != *id
                    && are_siblings(&at.0, id)
            })
    }

    /// The bindings that serve an Attach, in order: R24.4, R24.5.
    pub(super) fn serving(&self, attach: &Attach) -> Vec<(ReservationId, u32)> {
        let mut all = self.all_bound_where(|bound| bound.pod.uid == attach.pod.uid);
        all.retain(|(id, _)| !id.is_floating());
        if self.clock.rules < 2 {
            return all;
        }
        for at in all.iter().filter(|(id, _)| id.encoded_name().contains('@')) {
            let bound = self.binding(at);
            let names_a_pool = attach.pools.iter().any(|pool| bound.pools.contains(pool));
            if names_a_pool && bound.pod.interface.as_ref() == Some(&attach.id.interface) {
                return vec![at.clone()];
            }
        }
        all.retain(|(id, ordinal)| {
            let has_one = attach
                .addresses
                .iter()
                .any(|address| self.addresses_of(id, *ordinal).contains(address));
            let is_passed_over =
                attach.id.interface == "eth0" || (!attach.addresses.is_empty() && !has_one);
            !(id.encoded_name().contains('@') && is_passed_over)
        });
        all
    }

    /// Whether a batch is accepted after the adoption too, because it has only direct grants of
    /// Pods: R24.6.
    pub(super) fn is_held_at_any_time(&self, items: &[AdoptItem]) -> bool {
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
            .adoption
            .as_ref()
            .is_some_and(|row| row.mode == Mode::Standalone);
        self.clock.rules >= 2 && is_standalone && items.iter().all(of_pod)
    }

    /// Whether the ordinal has taken anything over: R24.7, R24.8.
    pub(super) fn take_over(
        &mut self,
        source: &Source,
        pod: &PodOwner,
        (id, ordinal): (&ReservationId, u32),
        pools: &[Name],
    ) -> bool {
        let is_new = self.clock.rules >= 2 && !self.ordinals.contains_key(&(id.clone(), ordinal));
        let is_empty = self.returns_addresses() && self.addresses_of(id, ordinal).is_empty();
        if !is_new && !is_empty {
            return false;
        }

        let mut has_taken = false;
        for family in Family::ALL {
            let spec = self.reservations.get(id).and_then(|row| row.spec.as_ref());
            let fixed = spec.and_then(|spec| spec.fixed_for(ordinal, family));
            let mut candidates = Vec::new();
            for address in self.held_by_pod(&pod.namespace, &pod.name) {
                let row = &self.grants[&address];
                let Holder::Pod {
                    pod: by,
                    source: asked,
                } = &row.holder
                else {
                    unreachable!("a Pod holds it")
                };
                let is_own = by.uid == pod.uid && asked == source && Family::of(address) == family;
                let is_given = pools
                    .iter()
                    .any(|name| *name == row.pool.name && row.pool.kind == id.pool_kind());
                let is_default =
                    id.encoded_name().contains('@') && by.interface.as_deref() == Some("eth0");
                if is_own && is_given && self.gives(&row.pool, address) && !is_default {
                    candidates.push((by.interface != pod.interface, by.interface.clone(), address));
                }
            }
            candidates.retain(|(.., address)| fixed.is_none_or(|fixed| fixed == *address));
            let Some((.., address)) = candidates.into_iter().min() else {
                continue;
            };
            if let Some(current) = self.current(id, ordinal, family) {
                self.transfer(
                    current,
                    &Holder::Ordinal {
                        id: id.clone(),
                        ordinal,
                        former: true,
                    },
                );
            }
            self.transfer(
                address,
                &Holder::Ordinal {
                    id: id.clone(),
                    ordinal,
                    former: false,
                },
            );
            if id.is_floating() && self.clock.rules >= 6 {
                self.pin_silently((id.clone(), ordinal), &pod.uid, address);
            }
            has_taken = true;
        }
        has_taken
    }
}
