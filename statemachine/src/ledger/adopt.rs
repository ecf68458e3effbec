//! Adoption (the import of existing allocations), and the commands that each mode forbids
//! (`spec/16-adoption.md`, `spec/17-mode-antrea.md`).

use std::collections::BTreeSet;
use std::net::IpAddr;

use super::derived::holders::OwnerKey;
use super::rejections::malformed;
use super::{Ledger, grants};
use crate::adopt::{Adopt, AdoptItem, AdoptedBy};
use crate::change::Event;
use crate::command::{Grant, Owner, PodOwner, PutSettings, Retention};
use crate::conflict::{Conflict, ConflictReason};
use crate::entry::Action;
use crate::holder::Holder;
use crate::mode::Mode;
use crate::object::{PoolId, ReservationId, Source};
use crate::outcome::{Note, Outcome, Rejection};
use crate::row::{AdoptionRow, OrdinalRow, ReservationRow};
use crate::session::Liveness;
use crate::settings::{Policy, Settings};
use crate::stamp::Stamp;
use crate::waiting::Waiting;
use crate::{Family, Name};

/// An address that the API attributes to an ordinal.
struct Claim<'a> {
    pool: &'a PoolId,
    address: IpAddr,
    id: &'a ReservationId,
    uid: &'a Name,
    ordinal: u32,
    pod: Option<&'a PodOwner>,
    pools: &'a [Name],
}

impl Claim<'_> {
    fn holder(&self) -> Holder {
        Holder::Ordinal {
            id: self.id.clone(),
            ordinal: self.ordinal,
            former: false,
        }
    }

    fn is_claiming_pod(&self, holder: &Holder) -> bool {
        let Some(pod) = self.pod else { return false };
        matches!(holder, Holder::Pod { pod: by, .. }
            if by.namespace == pod.namespace && by.name == pod.name && by.uid == pod.uid)
    }
}

impl Ledger {
    pub(super) fn is_adopting(&self) -> bool {
        self.tables().adoption().is_some_and(|row| !row.complete)
    }

    /// The mode in which the controller runs. It is `standalone` if no adoption was ever begun.
    pub(super) fn mode(&self) -> Mode {
        self.tables()
            .adoption()
            .map_or(Mode::Standalone, |row| row.mode)
    }

    /// Whether Antrea's agents allocate too. No address is then set aside, remembered or floating.
    pub fn is_antrea_mode(&self) -> bool {
        self.mode() == Mode::Antrea
    }

    /// Rejects an action that the mode or an adoption in progress forbids: R16.6, R16.5, R17.9.
    pub(super) fn check_action_allowed(&self, action: &Action) -> Result<(), Rejection> {
        match action {
            Action::Reserve(_)
            | Action::Grant(_)
            | Action::PutEgress { .. }
            | Action::ReleaseRetained(_)
            | Action::Attach(_)
            | Action::AttachClaim(_)
            | Action::AttachRetained(_)
                if self.is_adopting() =>
            {
                return Err(Rejection::NotAdopted);
            }
            Action::Adopt(Adopt::Held(items)) if self.can_adopt_outside_adoption(items) => {}
            Action::Adopt(Adopt::Held(_) | Adopt::Revoke(_)) if !self.is_adopting() => {
                return Err(Rejection::NotAdopting);
            }
            Action::Adopt(Adopt::End | Adopt::Reopen) if self.tables().adoption().is_none() => {
                return Err(Rejection::NotAdopting);
            }
            _ => {}
        }
        if self.is_antrea_mode() {
            self.check_allowed_in_antrea_mode(action)
        } else {
            Ok(())
        }
    }

    /// Rejects the commands that conflict with Antrea's own allocation and
    /// placement: R17.9, R17.10.
    fn check_allowed_in_antrea_mode(&self, action: &Action) -> Result<(), Rejection> {
        let placed = "antrea-agent assigns egress IPs to Nodes itself, by consistent hashing";
        let (what, why) = match action {
            Action::Drain(_) => ("Drain", placed),
            Action::Pin(_) => ("Pin", placed),
            Action::Unpin(_) => ("Unpin", placed),
            Action::Rebalance(_) => ("Rebalance", placed),
            Action::PutSettings(PutSettings {
                policy: Some(policy),
                ..
            }) if *policy != self.policy() => ("another policy", placed),
            Action::Grant(Grant {
                owner: Owner::Named { .. },
                ..
            }) => (
                "a Grant to a named owner",
                "antrea-controller drops every entry that no Pod or StatefulSet owns",
            ),
            Action::PutAgent(_)
            | Action::DeleteAgent(_)
            | Action::Attach(_)
            | Action::AttachClaim(_)
            | Action::AttachRetained(_)
            | Action::Detach(_) => ("holdfast-ipam", "antrea-agent allocates Pod IPs"),
            Action::SetAside(..)
            | Action::Confirm(_)
            | Action::PutAllocationOrder(_)
            | Action::Adopt(Adopt::Reopen)
            | Action::RetainPod(_)
            | Action::Withhold(_) => (action.name(), "antrea-agent allocates Pod IPs"),
            Action::Float(_) => ("a floating IP", placed),
            Action::Reserve(reserve) if reserve.id.is_floating() => ("a floating IP", placed),
            Action::Decline(_) => ("holdfast-announce", "antrea-agent allocates Pod IPs"),
            Action::PutSessions(_)
            | Action::PutWitnesses(_)
            | Action::PutExclusions(_)
            | Action::PutPorts(_) => ("the Egress gateway", "antrea-agent hosts the egress IPs"),
            _ => return Ok(()),
        };

        Err(Rejection::Mode {
            mode: Mode::Antrea,
            what: what.into(),
            why: why.into(),
        })
    }

    /// Applies one step of an adoption: R16.1 to R16.5, R16.8.
    pub(super) fn adopt(&mut self, source: &Source, adopt: &Adopt) -> Result<Outcome, Rejection> {
        match adopt {
            Adopt::Begin { mode } => self.begin_adoption(*mode),
            Adopt::Held(items) => self.adopt_items(source, items),
            Adopt::End => Ok(self.end_adoption()),
            Adopt::Revoke(used) => self.revoke_addresses(used),
            Adopt::Reopen => Ok(self.reopen_adoption()),
            Adopt::AgentsReported => Ok(self.end_wait_for_agents()),
        }
    }

    /// Records the cluster's mode, which can never change afterwards: R16.1, R16.2, R17.1, R17.2.
    fn begin_adoption(&mut self, mode: Mode) -> Result<Outcome, Rejection> {
        if let Some(AdoptionRow { mode: recorded, .. }) = self.tables().adoption() {
            let recorded = *recorded;
            let other = recorded != mode;
            return if other {
                Err(Rejection::OtherMode {
                    recorded,
                    asked: mode,
                })
            } else {
                Ok(Outcome::default())
            };
        }

        if mode == Mode::Antrea
            && !(self.tables().pools().is_empty() && self.tables().retired().is_empty())
        {
            let why = "the same ranges have different allocatable addresses in this mode";
            return Err(Rejection::Mode {
                mode,
                what: "a ledger that has pools".into(),
                why: why.into(),
            });
        }

        if mode == Mode::Antrea {
            // No command could do this later: R22.7.
            self.set_liveness(Liveness::Kubelet);
        }
        let stamp = self.emit(Event::AdoptionBegun { mode });
        self.put(
            (),
            AdoptionRow {
                mode,
                complete: false,
                restored: false,
                conflicts: Vec::new(),
                conflicts_total: 0,
                others: BTreeSet::new(),
                stamp,
            },
        );

        if mode == Mode::Antrea {
            self.set_settings(&Settings {
                policy: Policy::ConsistentHash,
                ..self.tables().settings().clone()
            });
        }
        Ok(Outcome::default())
    }

    /// Restarts the adoption, because another Raft cluster has been in charge: R16.41.
    fn reopen_adoption(&mut self) -> Outcome {
        if self
            .tables()
            .adoption()
            .is_some_and(|row| row.complete || !row.restored)
        {
            self.void_port_certificates();

            let mode = self.mode();
            let stamp = self.emit(Event::AdoptionBegun { mode });
            self.put(
                (),
                AdoptionRow {
                    mode,
                    complete: false,
                    restored: true,
                    conflicts: Vec::new(),
                    conflicts_total: 0,
                    others: BTreeSet::new(),
                    stamp,
                },
            );
        }
        Outcome::default()
    }

    /// Completes the adoption, so that its waiters can proceed: R16.3, R16.4.
    fn end_adoption(&mut self) -> Outcome {
        let Some(mut row) = self
            .tables()
            .adoption()
            .filter(|row| !row.complete)
            .cloned()
        else {
            return Outcome::default();
        };
        row.complete = true;
        // A cluster without agents has none to wait for: R16.42.
        if crate::rules::waits_for_agents(self.now.rules) && self.tables().agents().is_empty() {
            row.restored = false;
        }
        row.others.clear();
        row.stamp = self.emit(Event::AdoptionEnded {
            conflicts: row.conflicts_total,
        });
        self.put((), row);
        Outcome::default()
    }

    /// Validates the whole batch, then adopts each item independently, in order: R16.9, R16.10.
    fn adopt_items(&mut self, source: &Source, items: &[AdoptItem]) -> Result<Outcome, Rejection> {
        if items.len() > Adopt::ITEMS_MAX {
            return Err(malformed(
                "held",
                &items.len().to_string(),
                &format!("at most {} items", Adopt::ITEMS_MAX),
            ));
        }
        for item in items {
            check_item(item)?;
        }

        let mut outcome = Outcome::default();
        for item in items {
            match item {
                AdoptItem::Address {
                    pool,
                    address,
                    by: AdoptedBy::Owner(owner),
                } => {
                    let conflict = self.adopt_for_owner(source, pool, *address, owner);
                    self.record_conflict(conflict, &mut outcome);
                }
                AdoptItem::Address {
                    pool,
                    address,
                    by:
                        AdoptedBy::Ordinal {
                            id,
                            uid,
                            ordinal,
                            pod,
                            pools,
                        },
                } => {
                    let address = *address;
                    let ordinal = *ordinal;
                    let pod = pod.as_ref();
                    let conflict = self.adopt_for_ordinal(
                        source,
                        &Claim {
                            pool,
                            address,
                            id,
                            uid,
                            ordinal,
                            pod,
                            pools,
                        },
                    );
                    self.record_conflict(conflict, &mut outcome);
                }
                AdoptItem::Egress {
                    put,
                    chosen,
                    placed,
                } => {
                    for conflict in self.adopt_egress(source, put, chosen) {
                        self.record_conflict(Some(conflict), &mut outcome);
                    }
                    for (address, node) in placed {
                        self.place_adopted(&put.name, *address, node);
                    }
                }
            }
        }
        Ok(outcome)
    }

    /// Takes addresses from their holders, and records each as a conflict: R16.38 to R16.40.
    fn revoke_addresses(&mut self, used: &[(IpAddr, Holder)]) -> Result<Outcome, Rejection> {
        if used.len() > Adopt::ITEMS_MAX {
            return Err(malformed(
                "revoke",
                &used.len().to_string(),
                &format!("at most {} items", Adopt::ITEMS_MAX),
            ));
        }
        let mut outcome = Outcome::default();
        for (address, claimed_by) in used.iter().cloned() {
            let grant = self.tables().grants().get(&address);
            let grant = grant.filter(|grant| {
                grant.holder == claimed_by || self.is_in_effective_ranges(&grant.pool, address)
            });
            if let Some(grant) = grant {
                self.revoke_from_holder(address, &grant.holder);
                let why = ConflictReason::Revoked { from: grant.holder };
                self.record_conflict(
                    Some(Conflict {
                        address,
                        pool: grant.pool,
                        claimed_by,
                        why,
                    }),
                    &mut outcome,
                );
            }
            if !self.may_be_in_use(address) {
                self.clear_cooling(address);
            }
        }
        let pools: Vec<_> = self
            .evaluate_waiting_pools()
            .0
            .into_iter()
            .map(|(_, pool, ranges)| (pool, ranges))
            .collect();
        self.activate_ranges(&pools);
        Ok(outcome)
    }

    /// An Egress is deleted, so that it can be adopted again. Others lose only the address: R16.39.
    fn revoke_from_holder(&mut self, address: IpAddr, from: &Holder) {
        match from {
            Holder::Egress { name } => self.remove_egress(name),
            Holder::Ordinal { id, .. } => {
                self.release_address(address);
                if self
                    .tables()
                    .reservations()
                    .get(id)
                    .is_some_and(|row| row.spec.is_some())
                {
                    self.set_reservation_waiting(id, vec![Waiting::NotAdopted]);
                }
                self.remove_reservation_if_empty(id);
            }
            Holder::Named { .. } | Holder::Pod { .. } | Holder::Observed { .. } => {
                self.release_address(address);
            }
        }
    }

    /// Adds a conflict to the outcome, and stores it unless it is known: R16.12, R16.13.
    fn record_conflict(&mut self, conflict: Option<Conflict>, outcome: &mut Outcome) {
        let Some(conflict) = conflict else { return };
        let fingerprint = conflict.fingerprint();
        let row = self.tables().adoption().cloned();
        let new = row
            .filter(|row| !row.conflicts.contains(&conflict) && !row.others.contains(&fingerprint));
        if let Some(mut row) = new {
            row.stamp = self.emit(Event::Conflict(conflict.clone()));
            row.conflicts_total += 1;
            if row.conflicts.len() < AdoptionRow::CONFLICTS_MAX {
                row.conflicts.push(conflict.clone());
            } else {
                row.others.insert(fingerprint);
            }
            self.put((), row);
        }
        outcome.notes.push(Note::Conflict(conflict));
    }

    /// The conflict if the pool is unknown or does not contain the address: R16.14.
    fn find_pool_conflict(&self, pool: &PoolId, address: IpAddr) -> Option<ConflictReason> {
        if !self.tables().pools().contains_key(pool) {
            Some(ConflictReason::UnknownPool)
        } else if !self.is_in_effective_ranges(pool, address) {
            Some(ConflictReason::Outside)
        } else {
            None
        }
    }

    /// Adopts an address for a named owner or Pod, or returns the
    /// conflict: R16.15 to R16.18, R16.32, R16.34.
    fn adopt_for_owner(
        &mut self,
        source: &Source,
        pool: &PoolId,
        address: IpAddr,
        owner: &Owner,
    ) -> Option<Conflict> {
        let claimed_by = owner.holder(source);
        let conflict = |why| {
            Some(Conflict {
                address,
                pool: pool.clone(),
                claimed_by: owner.holder(source),
                why,
            })
        };

        if let Some(why) = self.find_pool_conflict(pool, address) {
            return conflict(why);
        }
        if let Some(by) = self
            .tables()
            .grants()
            .get(&address)
            .map(|grant| grant.holder)
        {
            let agrees =
                grants::is_same_owner(&by, &claimed_by) || self.is_pod_bound_to_holder(owner, &by);
            return if agrees {
                None
            } else {
                conflict(ConflictReason::Held { by })
            };
        }

        if let Owner::Pod(pod) = owner {
            if let Err(refused) = self.check_may_replace_pod(source, pod) {
                return conflict(ConflictReason::Refused {
                    code: refused.code().into(),
                });
            }
            self.release_previous_pod_grants(&pod.namespace, &pod.name, &pod.uid);
        } else if let Some((address, by)) = self.find_grant_of_other_uid(&claimed_by) {
            return conflict(ConflictReason::OwnerHolds { by, address });
        }
        self.grant_address(address, pool, claimed_by);
        None
    }

    fn is_pod_bound_to_holder(&self, owner: &Owner, holder: &Holder) -> bool {
        match (owner, holder) {
            (Owner::Pod(pod), Holder::Ordinal { id, ordinal, .. }) => self
                .bindings_of(&pod.uid)
                .iter()
                .any(|((of, n), _)| (of, n) == (id, ordinal)),
            _ => false,
        }
    }

    fn find_grant_of_other_uid(&self, owner: &Holder) -> Option<(IpAddr, Holder)> {
        let (address, grant) = self
            .owner_grants(&OwnerKey::from_holder(owner))
            .into_iter()
            .next()?;
        (!grants::is_same_owner(&grant.holder, owner)).then_some((address, grant.holder))
    }

    /// Adopts an address for a StatefulSet's ordinal, or returns the
    /// conflict: R16.19 to R16.25, R16.32, R16.33.
    fn adopt_for_ordinal(&mut self, source: &Source, claim: &Claim<'_>) -> Option<Conflict> {
        let Claim {
            pool,
            address,
            id,
            ordinal,
            pod,
            ..
        } = *claim;
        let conflict = |why| {
            Some(Conflict {
                address,
                pool: pool.clone(),
                claimed_by: claim.holder(),
                why,
            })
        };

        if let Some(why) = self.find_pool_conflict(pool, address) {
            return conflict(why);
        }
        let bound_otherwise =
            pod.and_then(|pod| self.find_binding_conflict(source, pod, id, ordinal));

        let held_by = self
            .tables()
            .grants()
            .get(&address)
            .map(|grant| grant.holder);
        let is_free = held_by.is_none();
        if let Some(by) = held_by {
            let is_ordinal = matches!(&by, Holder::Ordinal { id: of, ordinal: n, .. } if of == id && *n == ordinal);
            if !is_ordinal && !claim.is_claiming_pod(&by) {
                return conflict(ConflictReason::Held { by });
            }
        }

        let other = self
            .current_address(id, ordinal, Family::of(address))
            .filter(|_| is_free);
        match (pod, &bound_otherwise, other) {
            (None, _, Some(other)) => {
                return conflict(ConflictReason::OrdinalHolds { address: other });
            }
            (Some(pod), Some(_), _) | (Some(pod), _, Some(_)) if is_free => {
                // The ordinal cannot take the address, but the Pod runs with it. So the Pod holds
                // it directly until it is deleted: R16.24.
                if let Err(refused) = self.check_may_replace_pod(source, pod) {
                    return conflict(ConflictReason::Refused {
                        code: refused.code().into(),
                    });
                }
                self.grant_claim_to_pod(source, pod, claim);
            }
            _ if is_free => self.grant_claim_to_ordinal(source, claim),
            _ => {}
        }

        if let Some(why) = bound_otherwise {
            return conflict(why);
        }
        let pod = pod.filter(|pod| self.is_bindable(source, pod, id, ordinal))?;
        let refused = self.bind_pod(source, pod, id, ordinal, claim.pools).err()?;
        conflict(ConflictReason::Refused {
            code: refused.code().into(),
        })
    }

    /// The conflict if the Pod or its ordinal already has another binding: R16.23.
    fn find_binding_conflict(
        &self,
        source: &Source,
        pod: &PodOwner,
        id: &ReservationId,
        ordinal: u32,
    ) -> Option<ConflictReason> {
        if let Some((of, n)) = self
            .find_binding_by_uid(&pod.uid)
            .filter(|_| !self.is_bindable(source, pod, id, ordinal))
        {
            let elsewhere = n != ordinal || !self.is_bound_in(id, &pod.uid);
            return elsewhere.then(|| ConflictReason::PodBound { id: of, ordinal: n });
        }
        let bound = self.tables().ordinals().get(&(id.clone(), ordinal))?.pod?;
        let other = bound.pod.namespace != pod.namespace || bound.pod.name != pod.name;
        other.then(|| ConflictReason::OrdinalBound { pod: bound.pod })
    }

    /// Grants an address to the Pod itself, so that no one else gets it while the Pod runs: R16.24.
    fn grant_claim_to_pod(&mut self, source: &Source, pod: &PodOwner, claim: &Claim<'_>) {
        self.release_previous_pod_grants(&pod.namespace, &pod.name, &pod.uid);
        self.grant_address(
            claim.address,
            claim.pool,
            Holder::Pod {
                pod: pod.to_pod_ref(),
                source: source.clone(),
            },
        );
    }

    /// Grants an address to the ordinal: R16.19, R16.20.
    fn grant_claim_to_ordinal(&mut self, source: &Source, claim: &Claim<'_>) {
        let Claim {
            pool,
            address,
            id,
            uid,
            ordinal,
            ..
        } = *claim;
        let stamp = self.grant_address(address, pool, claim.holder());
        match self.tables().reservations().get(id).cloned() {
            None => self.put_undeclared_reservation(source, id, uid, stamp),
            Some(row) if row.spec.is_none() && row.uid.is_empty() => {
                self.put(
                    id.clone(),
                    ReservationRow {
                        uid: uid.clone(),
                        stamp,
                        ..row
                    },
                );
            }
            Some(_) => {}
        }
        let key = (id.clone(), ordinal);
        if !self.tables().ordinals().contains_key(&key) {
            self.put(
                key,
                OrdinalRow {
                    pod: None,
                    retained: None,
                    stamp,
                    left: None,
                },
            );
        }
    }

    /// Makes the reservation of a StatefulSet that was not declared yet: R15.8, R16.20.
    pub(super) fn put_undeclared_reservation(
        &mut self,
        source: &Source,
        id: &ReservationId,
        uid: &Name,
        stamp: Stamp,
    ) {
        let row = ReservationRow {
            source: source.clone(),
            uid: uid.clone(),
            spec: None,
            when_deleted: Retention::Release,
            waiting: None,
            stamp,
            pending: None,
        };
        self.put(id.clone(), row);
    }
}

fn check_item(item: &AdoptItem) -> Result<(), Rejection> {
    match item {
        AdoptItem::Address {
            by: AdoptedBy::Owner(owner),
            ..
        } => grants::check_owner(owner),
        AdoptItem::Address {
            by: AdoptedBy::Ordinal { pod: Some(pod), .. },
            ..
        } => grants::check_pod(pod),
        AdoptItem::Address { .. } | AdoptItem::Egress { .. } => Ok(()),
    }
}
