//! Addresses that are set aside, and the owners that get them back: `spec/27-returning-owners.md`.

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::net::IpAddr;

use holdfast_statemachine::command::{Labels, ObjectId, ReserveSpec, StatefulSetId};
use holdfast_statemachine::row::{CoolingRow, Holder, IdentityRow, PodRef};
use holdfast_statemachine::set_aside::{AttachRetained, PodIdentity, RetainPod, SetAside};
use holdfast_statemachine::{Event, Family, Mode, Name, Outcome, PoolId, Rejection, Source};

use super::outcome::{malformed, not_held};
use super::search::{ip_pool, is_leaving, same_owner};
use super::{Model, Verdict};

/// R27.10
fn check_identity(identity: &PodIdentity) -> Result<(), Rejection> {
    if identity.retention > 0 && (1..=512).contains(&identity.name.len()) {
        Ok(())
    } else {
        Err(malformed("identity"))
    }
}

impl Model {
    pub(super) fn returns_addresses(&self) -> bool {
        self.clock.rules >= 4 && self.mode() == Mode::Standalone
    }

    pub(super) fn is_in_use(&self, address: IpAddr) -> bool {
        self.is_attached(address) || self.lost.contains_key(&address)
    }

    /// Whether an address is set aside for an owner: R27.3, R27.4.
    fn is_set_aside_for(&self, address: IpAddr, owner: &Holder, identity: Option<&Name>) -> bool {
        let is_own_attachment = |pod: &PodRef| {
            self.attachments.values().any(|row| {
                row.pod.uid == pod.uid && row.addresses.iter().any(|it| it.address == address)
            })
        };
        match (&self.cooling[&address].former, owner) {
            (_, Holder::Pod { pod, .. }) if is_own_attachment(pod) => false,
            (
                Holder::Ordinal { id, ordinal, .. },
                Holder::Ordinal {
                    id: of, ordinal: n, ..
                },
            ) => (id, ordinal) == (of, n),
            (Holder::Ordinal { id, ordinal, .. }, Holder::Pod { pod, .. }) => {
                let set = id.name.split('@').next().expect("there is a first part");
                id.namespace == pod.namespace && pod.name == format!("{set}-{ordinal}")
            }
            (Holder::Pod { pod: former, .. }, Holder::Pod { pod, .. }) => {
                former.namespace == pod.namespace
                    && former.name == *identity.unwrap_or(&pod.name)
                    && (identity.is_some() || !self.is_attached(address))
            }
            (former, owner) => same_owner(former, owner),
        }
    }

    /// The address that an owner gets back from these pools: R27.1, R27.2.
    pub(super) fn returning(
        &self,
        (owner, identity): (&Holder, Option<&Name>),
        labels: &Labels,
        pools: &[PoolId],
        asked: Option<IpAddr>,
    ) -> Option<(PoolId, IpAddr)> {
        let mut found = Vec::new();
        for (&address, row) in self.cooling.iter().filter(|_| self.returns_addresses()) {
            let Some(pool) = pools.iter().find(|pool| self.gives(pool, address)) else {
                continue;
            };
            let is_barred = owner
                .namespace()
                .is_some_and(|namespace| self.barred(pool, namespace, labels, 1).is_some());
            let is_available = self.withheld(address).is_none()
                && !is_leaving(&self.leaving(), address)
                && !is_barred;
            let is_other_interface = match (&row.former, owner) {
                (Holder::Pod { pod: former, .. }, Holder::Pod { pod, .. }) => {
                    former.interface != pod.interface
                }
                (Holder::Ordinal { id, .. }, Holder::Pod { pod, .. }) => {
                    id.name.contains('@') == (pod.interface.as_deref() == Some("eth0"))
                }
                _ => false,
            };

            if self.is_set_aside_for(address, owner, identity)
                && asked.is_none_or(|asked| asked == address)
                && (row.is_closed() || is_available)
            {
                found.push((
                    is_other_interface,
                    !row.is_closed(),
                    Reverse(row.since),
                    address,
                    pool.clone(),
                ));
            }
        }
        found
            .into_iter()
            .min()
            .map(|(.., address, pool)| (pool, address))
    }

    /// R27.5. `false` if the budget was spent first.
    pub(super) fn return_to_ordinals(&mut self, id: &StatefulSetId, spec: &ReserveSpec) -> bool {
        let named: Vec<PoolId> = spec.pools.iter().map(ip_pool).collect();
        if named.is_empty()
            || self.adopting()
            || named.iter().any(|pool| !self.pools.contains_key(pool))
        {
            return true;
        }

        let of_family = |family| -> Vec<PoolId> {
            named
                .iter()
                .filter(|pool| self.family(pool) == family)
                .cloned()
                .collect()
        };
        let count_fixed = |family| {
            spec.fixed
                .iter()
                .filter(|address| Family::of(**address) == family)
                .count()
        };
        let families = Family::ALL.map(|family| (family, of_family(family), count_fixed(family)));
        let limits = families
            .iter()
            .filter(|(_, pools, fixed)| !pools.is_empty() && *fixed > 0);
        let served = limits.map(|(.., fixed)| *fixed).min().unwrap_or(usize::MAX);

        for ordinal in (spec.start..spec.start + spec.replicas).take(served) {
            let owner = Holder::Ordinal {
                id: id.clone(),
                ordinal,
                former: false,
            };
            for (family, pools, _) in families.iter().filter(|(.., fixed)| *fixed == 0) {
                let current = self.current(id, ordinal, *family);
                let mut held = current.into_iter().chain(self.former(id, ordinal, *family));
                if held.any(|address| self.is_right(spec, ordinal, address)) {
                    continue;
                }
                let Some((pool, address)) =
                    self.returning((&owner, None), &spec.namespace_labels, pools, None)
                else {
                    continue;
                };
                if self.is_spent() {
                    return false;
                }

                if let Some(current) = current {
                    self.transfer(
                        current,
                        &Holder::Ordinal {
                            id: id.clone(),
                            ordinal,
                            former: true,
                        },
                    );
                }
                self.take(address, &pool, &owner);
            }
        }
        true
    }

    /// R27.6, R27.7
    pub(super) fn set_aside(&mut self, items: &[SetAside]) -> Verdict {
        if items.len() > 256 || items.iter().any(|item| item.duration == 0) {
            return Err(malformed("addresses"));
        }

        let mut reservations = BTreeSet::new();
        for item in items {
            let holder = self.grants.get(&item.address).map(|row| row.holder.clone());
            let former = self
                .cooling
                .get(&item.address)
                .map(|row| row.former.clone());
            let is_of_another = holder
                .iter()
                .chain(&former)
                .any(|it| Some(it) != item.from.as_ref());
            if is_of_another || (!item.strict && self.is_in_use(item.address)) {
                continue;
            }

            self.identities.remove(&item.address);
            match holder {
                Some(Holder::Egress { name }) => self.remove_egress(&name),
                Some(_) => self.free(item.address),
                None => {}
            }
            self.cool_for(item);

            for holder in [item.from.clone(), Some(item.owner.clone())] {
                if let Some(Holder::Ordinal { id, .. }) = holder {
                    reservations.insert(id);
                }
            }
        }

        for id in reservations {
            if self
                .reservations
                .get(&id)
                .is_some_and(|row| row.spec.is_some())
            {
                self.begin_work(&id, true, None);
            } else {
                self.end_if_empty(&id);
            }
        }
        Ok(Outcome::default())
    }

    pub(super) fn cool_for(&mut self, item: &SetAside) {
        let SetAside {
            address,
            pool,
            owner,
            duration,
            strict,
            ..
        } = item.clone();
        let until = self.time().saturating_add(duration);
        let row = CoolingRow {
            since: self.time(),
            until: Some(until),
            strict,
            former: owner.clone(),
            pool: pool.clone(),
        };
        self.cooling.insert(address, row);
        self.emit(Event::SetAside {
            address,
            pool,
            owner,
            until,
            strict,
        });
    }

    /// R4.6, R27.8
    pub(super) fn end_cooling(&mut self, address: IpAddr) {
        let row = self.cooling.remove(&address).expect("it cools");
        if self.is_in_use(address) {
            self.cooling.insert(
                address,
                CoolingRow {
                    until: None,
                    strict: false,
                    ..row
                },
            );
        }
        self.emit(Event::Cooled { address });
    }

    /// R27.9
    pub(super) fn release_set_aside(&mut self, addresses: &[IpAddr]) -> Verdict {
        if addresses.len() > 256 {
            return Err(malformed("addresses"));
        }

        let mut outcome = not_held(None);
        for address in addresses {
            if self
                .cooling
                .get(address)
                .is_some_and(|row| row.until.is_some())
            {
                self.end_cooling(*address);
                outcome = Outcome::default();
            }
        }
        Ok(outcome)
    }

    /// Whether that changed anything.
    fn set_identity(&mut self, of: &PodRef, identity: Option<&PodIdentity>) -> bool {
        let before = self.identities.clone();
        for address in self.held_by_pod(&of.namespace, &of.name) {
            if matches!(&self.grants[&address].holder, Holder::Pod { pod, .. } if pod.uid == of.uid)
            {
                self.identities.remove(&address);
                self.identities.extend(
                    identity
                        .map(|it| (address, IdentityRow::new(of.namespace.clone(), it.clone()))),
                );
            }
        }
        self.identities != before
    }

    /// R27.11
    pub(super) fn retain_pod(&mut self, RetainPod { pod, identity, .. }: &RetainPod) -> Verdict {
        identity.iter().try_for_each(check_identity)?;
        if self.set_identity(pod, identity.as_ref()) {
            self.emit(Event::Put(ObjectId::Pod(
                pod.namespace.clone(),
                pod.name.clone(),
            )));
        }
        Ok(Outcome::default())
    }

    /// R27.12
    pub(super) fn attach_retained(&mut self, source: &Source, command: &AttachRetained) -> Verdict {
        let AttachRetained {
            attach, identity, ..
        } = command;
        check_identity(identity)?;

        self.attach(attach, None, |model| {
            for (address, row) in &model.identities {
                let Holder::Pod { pod, .. } = &model.grants[address].holder else {
                    unreachable!("a Pod holds it")
                };
                if row.identity.name == identity.name
                    && pod.namespace == attach.pod.namespace
                    && pod.uid != attach.pod.uid
                {
                    return Err(Rejection::OtherPod { pod: pod.clone() });
                }
            }

            let addresses = model.addresses_to_attach(source, attach, Some(&identity.name))?;
            model.set_identity(&attach.pod, Some(identity));
            Ok(addresses)
        })
    }

    /// R27.13
    pub(super) fn take_retention(&mut self, address: IpAddr) -> Option<SetAside> {
        let PodIdentity {
            name, retention, ..
        } = self.identities.remove(&address)?.identity;
        let row = self.grants[&address].clone();
        let Holder::Pod { pod, source } = row.holder else {
            unreachable!("a Pod holds it")
        };

        let cool_down = self
            .pools
            .get(&row.pool)
            .map_or(0, |pool| pool.wanted.cool_down);
        Some(
            SetAside::new(
                address,
                row.pool,
                Holder::Pod {
                    pod: PodRef { name, ..pod },
                    source,
                },
            )
            .strictly_for(retention.max(cool_down)),
        )
    }
}
