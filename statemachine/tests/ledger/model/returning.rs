//! Addresses that are set aside, and the owners that get them back: `spec/27-returning-owners.md`.

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::net::IpAddr;

use holdfast_statemachine::address_user::UserKind;
use holdfast_statemachine::command::{Contiguity, Labels, ObjectId, ReservationId, ReserveSpec};
use holdfast_statemachine::row::{CoolingRow, Holder, IdentityRow, PodRef, SetAsideReason};
use holdfast_statemachine::set_aside::{AttachRetained, PodIdentity, RetainPod, SetAside};
use holdfast_statemachine::{Event, Family, Mode, Name, Outcome, PoolId, Rejection, Source};

use super::order::succeeds;
use super::outcome::{malformed, not_held};
use super::search::is_leaving;
use super::{Model, Verdict};

/// An identity has a name of 1 to 512 bytes, and a retention above 0: R27.10.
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

    /// Whether an address that `former` had may return to an owner: R27.3, R27.4.
    pub(super) fn may_return(
        &self,
        address: IpAddr,
        former: &Holder,
        owner: &Holder,
        identity: Option<&Name>,
    ) -> bool {
        let is_own_attachment = |pod: &PodRef| {
            self.attachments.values().any(|row| {
                row.pod.uid == pod.uid && row.addresses.iter().any(|it| it.address == address)
            })
        };
        match (former, owner) {
            (_, Holder::Pod { pod, .. }) if is_own_attachment(pod) => false,
            (Holder::Pod { .. }, _) if identity.is_none() && self.is_attached(address) => false,
            _ => succeeds(former, owner, identity),
        }
    }

    /// The address that an owner gets back from these pools: R27.1, R27.2.
    pub(super) fn returning(
        &self,
        claimant: (&Holder, Option<&Name>),
        labels: &Labels,
        pools: &[PoolId],
        asked: Option<IpAddr>,
    ) -> Option<(PoolId, IpAddr)> {
        self.returning_where(claimant, labels, pools, |address| {
            asked.is_none_or(|asked| asked == address)
        })
    }

    fn returning_where(
        &self,
        (owner, identity): (&Holder, Option<&Name>),
        labels: &Labels,
        pools: &[PoolId],
        admits: impl Fn(IpAddr) -> bool,
    ) -> Option<(PoolId, IpAddr)> {
        let cooling = self
            .cooling
            .iter()
            .map(|(address, row)| (*address, &row.former, row.since, false));
        let remembered = self
            .remembered_for(owner, identity)
            .into_iter()
            .filter(|(address, _)| {
                !self.grants.contains_key(address) && !self.cooling.contains_key(address)
            })
            .map(|(address, row)| (address, &row.owner, row.since, true));

        let mut found = Vec::new();
        for (address, former, since, is_remembered) in cooling
            .chain(remembered)
            .filter(|_| self.returns_addresses())
        {
            let Some(pool) = pools.iter().find(|pool| self.gives(pool, address)) else {
                continue;
            };
            let is_barred = owner
                .namespace()
                .is_some_and(|namespace| self.barred(pool, namespace, labels, 1).is_some());
            let is_available = self.withheld_from(address, former).is_none()
                && self
                    .users_naming(address)
                    .iter()
                    .all(|user| matches!(user.kind, UserKind::ServiceSpec | UserKind::Sandbox))
                && !is_leaving(&self.leaving(), address)
                && !is_barred;
            let is_other_interface = match (former, owner) {
                (Holder::Pod { pod: former, .. }, Holder::Pod { pod, .. }) => {
                    former.interface != pod.interface
                }
                (Holder::Ordinal { id, .. }, Holder::Pod { pod, .. }) => {
                    id.encoded_name().contains('@') == (pod.interface.as_deref() == Some("eth0"))
                }
                _ => false,
            };

            if self.may_return(address, former, owner, identity)
                && admits(address)
                && (self.is_closed(address) || is_available)
            {
                found.push((
                    is_other_interface,
                    !self.is_closed(address),
                    is_remembered,
                    Reverse(since),
                    is_remembered && matches!(former, Holder::Ordinal { former: true, .. }),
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
    pub(super) fn return_to_ordinals(&mut self, id: &ReservationId, spec: &ReserveSpec) -> bool {
        let named: Vec<PoolId> = spec.pools_for(id);
        if named.is_empty()
            || self.not_floating(&named).is_some()
            || self.overlap_of_heir(&named).is_some()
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

        let ordinals = (spec.start..spec.start + spec.replicas).take(served);
        let is_in_need = |model: &Model, ordinal, family| {
            let mut held = model
                .current(id, ordinal, family)
                .into_iter()
                .chain(model.former(id, ordinal, family));
            !held.any(|address| model.is_right(id, spec, ordinal, address))
        };
        let follows_preferences = families.each_ref().map(|(family, pools, _)| {
            let needs = ordinals
                .clone()
                .filter(|ordinal| is_in_need(self, *ordinal, *family));
            let needs: Vec<Holder> = needs
                .map(|ordinal| Holder::Ordinal {
                    id: id.clone(),
                    ordinal,
                    former: false,
                })
                .collect();
            spec.contiguity == Contiguity::Preferred || self.keeps_contiguity(spec, &needs, pools)
        });

        for ordinal in ordinals {
            let owner = Holder::Ordinal {
                id: id.clone(),
                ordinal,
                former: false,
            };
            for (family, pools, _) in families.iter().filter(|(.., fixed)| *fixed == 0) {
                let current = self.current(id, ordinal, *family);
                if !is_in_need(self, ordinal, *family) {
                    continue;
                }
                let admits = |address| {
                    follows_preferences[*family as usize]
                        || (self.cooling.contains_key(&address) && !self.is_recorded(address))
                };
                let Some((pool, address)) =
                    self.returning_where((&owner, None), &spec.namespace_labels, pools, admits)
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

    /// Sets each address aside for its owner, unless another owner has it: R27.6, R27.7.
    pub(super) fn set_aside(&mut self, items: &[SetAside], reason: SetAsideReason) -> Verdict {
        if items.len() > 256 || items.iter().any(|item| item.duration == 0) {
            return Err(malformed("addresses"));
        }

        let mut reservations = BTreeSet::new();
        for item in items {
            let admitted = if reason == SetAsideReason::Record {
                self.admit_record(item)
            } else {
                Some(item.clone())
            };
            let Some(item) = &admitted else { continue };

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

            match holder {
                Some(Holder::Egress { name }) => self.remove_egress(&name),
                Some(_) => self.free_at_once(item.address),
                None => {}
            }
            self.cool_for(item, reason);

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

    pub(super) fn cool_for(&mut self, item: &SetAside, reason: SetAsideReason) {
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
        self.cool(address, row, reason);
        self.emit(Event::SetAside {
            address,
            pool,
            owner,
            until,
            strict,
        });
    }

    /// Ends a cool-down. An address that a Pod may still use is kept: R4.6, R27.8.
    pub(super) fn end_cooling(&mut self, address: IpAddr) {
        let row = self.cooling[&address].clone();
        if row.strict
            && matches!(
                self.reasons.get(&address),
                Some(SetAsideReason::Retention | SetAsideReason::Restore)
            )
        {
            self.remember(
                address,
                row.former.clone(),
                self.has_used(address, &row.former, None),
            );
        }
        self.uncool(address);
        if self.is_in_use(address) {
            self.cool(
                address,
                CoolingRow {
                    until: None,
                    strict: false,
                    ..row
                },
                SetAsideReason::InUse,
            );
        }
        self.emit(Event::Cooled { address });
    }

    /// A cool-down's deadline has come, and another may follow it: R29.24.
    pub(super) fn expire_cooling(&mut self, address: IpAddr) {
        let row = self.cooling[&address].clone();
        let was_quarantine = self.reasons.get(&address) == Some(&SetAsideReason::Quarantine);
        self.end_cooling(address);

        let (duration, reason) = if was_quarantine {
            let pool = self.pools.get(&row.pool);
            (
                pool.map_or(0, |pool| pool.wanted.cool_down),
                SetAsideReason::CoolDown,
            )
        } else {
            (120_000, SetAsideReason::Quarantine)
        };
        let until = row.since.saturating_add(duration);
        let applies = self.clock.rules >= 7 && row.former.is_floating() && row.strict;
        if applies && until > self.time() && !self.cooling.contains_key(&address) {
            let next = CoolingRow {
                until: Some(until),
                strict: !was_quarantine,
                ..row
            };
            self.cool(address, next, reason);
        }
    }

    /// Whether an address is in quarantine for an owner's Namespace: R29.23.
    pub(super) fn is_quarantined_for(&self, address: IpAddr, owner: &Holder) -> bool {
        self.reasons.get(&address) == Some(&SetAsideReason::Quarantine)
            && self.cooling[&address].former.namespace() == owner.namespace()
    }

    /// Ends the cool-downs of these addresses, except kept ones: R27.9.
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
    pub(super) fn set_identity(&mut self, of: &PodRef, identity: Option<&PodIdentity>) -> bool {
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

    /// Sets or clears the identity of a Pod's direct grants: R27.11.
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

    /// Attaches a Pod under its identity, unless another Pod holds an address with that identity:
    /// R27.12.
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

    /// How an address with an identity is set aside after its release: R27.13.
    pub(super) fn plan_retention(&self, address: IpAddr) -> Option<SetAside> {
        let PodIdentity {
            name, retention, ..
        } = self.identities.get(&address)?.identity.clone();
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
