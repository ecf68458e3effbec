//! Adoption, and mode antrea: pages 16 and 17 of `spec/`.

use std::net::IpAddr;

use holdfast_statemachine::adopt::{Adopt, AdoptItem, AdoptedBy, Conflict, ConflictReason, Mode};
use holdfast_statemachine::command::{
    Grant, ObjectId, Owner, PodOwner, PutEgress, ReservationId, Retention,
};
use holdfast_statemachine::outcome::Note;
use holdfast_statemachine::ports::PortsRow;
use holdfast_statemachine::row::{AdoptionRow, Holder, OrdinalRow, Policy, ReservationRow, Stamp};
use holdfast_statemachine::session::Liveness;
use holdfast_statemachine::{
    Action, Event, Family, Name, Outcome, PoolId, PoolKind, Rejection, Source, Waiting,
};

use super::outcome::malformed;
use super::reservation::pod_ref;
use super::search::same_owner;
use super::{Model, Verdict};

fn holder_of(owner: &Owner, source: &Source) -> Holder {
    match owner {
        Owner::Named { name, uid } => Holder::Named {
            name: name.clone(),
            uid: uid.clone(),
            source: source.clone(),
        },
        Owner::Pod(pod) => Holder::Pod {
            pod: pod_ref(pod),
            source: source.clone(),
        },
    }
}

fn uid(holder: &Holder) -> &str {
    match holder {
        Holder::Named { uid, .. } => uid,
        Holder::Pod { pod, .. } => &pod.uid,
        _ => "",
    }
}

fn is_owner(a: &Holder, b: &Holder) -> bool {
    matches!(a, Holder::Named { .. } | Holder::Pod { .. }) && same_owner(a, b) && uid(a) == uid(b)
}

impl Model {
    pub(super) fn adopting(&self) -> bool {
        self.adoption.as_ref().is_some_and(|row| !row.complete)
    }

    pub(super) fn mode(&self) -> Mode {
        self.adoption
            .as_ref()
            .map_or(Mode::Standalone, |row| row.mode)
    }

    /// R16.6, R16.5, R17.9; all else goes on: R16.8, R17.10.
    pub(super) fn refuse_in_adoption(&self, action: &Action) -> Result<(), Rejection> {
        let chooses = matches!(
            action,
            Action::Reserve(_)
                | Action::Grant(_)
                | Action::PutEgress { .. }
                | Action::ReleaseRetained(_)
                | Action::Attach(_)
                | Action::AttachClaim(_)
                | Action::AttachRetained(_)
        );
        if self.adopting() && chooses {
            return Err(Rejection::NotAdopted);
        }
        let out_of_turn = match action {
            Action::Adopt(Adopt::Held(items)) if self.is_held_at_any_time(items) => false,
            Action::Adopt(Adopt::Held(_) | Adopt::Revoke(_)) => !self.adopting(),
            Action::Adopt(Adopt::End | Adopt::Reopen) => self.adoption.is_none(),
            _ => false,
        };
        if out_of_turn {
            return Err(Rejection::NotAdopting);
        }
        let what = match action {
            _ if self.mode() == Mode::Standalone => None,
            Action::Drain(_) => Some("Drain"),
            Action::Pin(_) => Some("Pin"),
            Action::Unpin(_) => Some("Unpin"),
            Action::Rebalance(_) => Some("Rebalance"),
            Action::PutSettings(put) => put
                .policy
                .is_some_and(|policy| policy != self.settings().policy)
                .then_some("another policy"),
            Action::Grant(Grant {
                owner: Owner::Named { .. },
                ..
            }) => Some("a Grant to a named owner"),
            Action::PutAgent(_)
            | Action::DeleteAgent(_)
            | Action::Attach(_)
            | Action::AttachClaim(_)
            | Action::AttachRetained(_)
            | Action::Detach(_) => Some("holdfast-ipam"),
            Action::Float(_) => Some("a floating IP"),
            Action::Reserve(it) if it.id.is_floating() => Some("a floating IP"),
            Action::Confirm(_) => Some("Confirm"),
            Action::Adopt(Adopt::Reopen) => Some("Adopt"),
            Action::PutAllocationOrder(_) => Some("PutAllocationOrder"),
            Action::SetAside(..) => Some("SetAside"),
            Action::RetainPod(_) => Some("RetainPod"),
            Action::Withhold(_) => Some("Withhold"),
            Action::Decline(_) => Some("holdfast-announce"),
            Action::PutSessions(_)
            | Action::PutWitnesses(_)
            | Action::PutExclusions(_)
            | Action::PutPorts(_) => Some("the Egress gateway"),
            _ => None,
        };
        match what {
            // The reason is left empty, since only what is refused is compared.
            Some(what) => Err(Rejection::Mode {
                mode: Mode::Antrea,
                what: what.into(),
                why: "".into(),
            }),
            None => Ok(()),
        }
    }

    /// Applies one step of an adoption. A second `End` is a no-op: R16.3, R16.4.
    pub(super) fn adopt(&mut self, source: &Source, adopt: &Adopt) -> Verdict {
        match adopt {
            Adopt::Begin { mode } => self.begin(*mode),
            Adopt::Held(items) => self.adopt_items(source, items),
            Adopt::Revoke(used) => self.revoke(used),
            Adopt::Reopen => {
                if self
                    .adoption
                    .take_if(|row| row.complete || !row.restored)
                    .is_some()
                {
                    // R30.5
                    self.ports
                        .values_mut()
                        .for_each(|row| *row = PortsRow::default());
                    self.begin(Mode::Standalone)?;
                    self.adoption.as_mut().expect("it was begun").restored = true;
                }
                Ok(Outcome::default())
            }
            // R16.44.
            Adopt::AgentsReported => {
                if self.awaits_agents() {
                    self.adoption.as_mut().expect("it has ended").restored = false;
                    for pool in self.pools.clone().into_keys() {
                        if pool.kind == PoolKind::IpPool {
                            self.emit(Event::Put(ObjectId::Pool(pool)));
                        }
                    }
                }
                Ok(Outcome::default())
            }
            Adopt::End => {
                if self.adopting() {
                    let row = self.adoption.as_mut().expect("it was begun");
                    row.complete = true;
                    row.restored &= self.clock.rules < 7 || !self.agents.is_empty();
                    row.others.clear();
                    let conflicts = row.conflicts_total;
                    self.emit(Event::AdoptionEnded { conflicts });
                }
                Ok(Outcome::default())
            }
        }
    }

    /// R16.42.
    pub(super) fn awaits_agents(&self) -> bool {
        self.clock.rules >= 7
            && self
                .adoption
                .as_ref()
                .is_some_and(|it| it.complete && it.restored)
    }

    /// Begins an adoption, and fixes the cluster's mode: R16.1, R16.2, R17.1, R17.2.
    fn begin(&mut self, mode: Mode) -> Verdict {
        if let Some(row) = &self.adoption {
            let same = row.mode == mode;
            return if same {
                Ok(Outcome::default())
            } else {
                Err(Rejection::OtherMode {
                    recorded: row.mode,
                    asked: mode,
                })
            };
        }
        if mode == Mode::Antrea && (!self.pools.is_empty() || !self.retired.is_empty()) {
            return Err(Rejection::Mode {
                mode,
                what: "a ledger that has pools".into(),
                why: "".into(),
            });
        }
        self.adoption = Some(AdoptionRow {
            mode,
            complete: false,
            restored: false,
            conflicts: Vec::new(),
            conflicts_total: 0,
            others: std::collections::BTreeSet::new(),
            stamp: Stamp::default(),
        });
        if mode == Mode::Antrea {
            // Mode `antrea` has no sessions, so the liveness is reset: R22.7.
            self.set_liveness(Liveness::Kubelet);
        }
        self.emit(Event::AdoptionBegun { mode });
        if mode == Mode::Antrea && self.settings().policy != Policy::ConsistentHash {
            self.change_settings(holdfast_statemachine::row::Settings {
                policy: Policy::ConsistentHash,
                ..self.settings().clone()
            });
        }
        Ok(Outcome::default())
    }

    /// Validates the batch, then adopts its items in order, and notes each conflict: R16.9, R16.10,
    /// R16.12.
    fn adopt_items(&mut self, source: &Source, items: &[AdoptItem]) -> Verdict {
        if items.len() > 256 {
            return Err(malformed("held"));
        }
        for item in items {
            match item {
                AdoptItem::Address {
                    by: AdoptedBy::Owner(Owner::Named { name, .. }),
                    ..
                } if name.is_empty() => {
                    return Err(malformed("owner.name"));
                }
                AdoptItem::Address {
                    by: AdoptedBy::Owner(Owner::Pod(pod)),
                    ..
                }
                | AdoptItem::Address {
                    by: AdoptedBy::Ordinal { pod: Some(pod), .. },
                    ..
                } if pod.uid.is_empty() => {
                    return Err(malformed("owner.uid"));
                }
                _ => {}
            }
        }
        let mut notes = Vec::new();
        for item in items {
            let conflicts = match item {
                AdoptItem::Address { pool, address, by } => {
                    let (claimed_by, why) = self.adopt_address(source, pool, *address, by);
                    let one = |why| Conflict {
                        address: *address,
                        pool: pool.clone(),
                        claimed_by,
                        why,
                    };
                    why.map(one).into_iter().collect()
                }
                AdoptItem::Egress { put, chosen, .. } => self.adopt_egress(source, put, chosen),
            };
            for conflict in conflicts {
                self.record_conflict(&conflict);
                notes.push(Note::Conflict(conflict));
            }
            if let AdoptItem::Egress { put, placed, .. } = item {
                for (address, node) in placed {
                    self.place_as_told(&put.name, *address, node);
                }
            }
        }
        Ok(Outcome {
            notes,
            ..Outcome::default()
        })
    }

    /// Takes the listed addresses from their holders, without a cool-down: R16.38 to R16.40.
    fn revoke(&mut self, used: &[(IpAddr, Holder)]) -> Verdict {
        if used.len() > 256 {
            return Err(malformed("revoke"));
        }
        let mut notes = Vec::new();
        for (address, claimed_by) in used.iter().cloned() {
            let held = self.grants.get(&address).cloned();
            if let Some(row) =
                held.filter(|row| row.holder == claimed_by || self.gives(&row.pool, address))
            {
                match &row.holder {
                    Holder::Egress { name } => self.remove_egress(name),
                    _ => self.free(address),
                }
                if let Holder::Ordinal { id, .. } = &row.holder {
                    if self.spec(id).is_some() {
                        self.record_waiting(id, vec![Waiting::NotAdopted]);
                    }
                    self.end_if_empty(id);
                }
                let why = ConflictReason::Revoked { from: row.holder };
                let conflict = Conflict {
                    address,
                    pool: row.pool,
                    claimed_by,
                    why,
                };
                self.record_conflict(&conflict);
                notes.push(Note::Conflict(conflict));
            }
            if !self.is_in_use(address) {
                self.uncool(address);
            }
        }
        self.let_pools_go_on();
        Ok(Outcome {
            notes,
            ..Outcome::default()
        })
    }

    /// Counts and emits a conflict the first time that it occurs: R16.11, R16.13.
    fn record_conflict(&mut self, conflict: &Conflict) {
        let row = self.adoption.as_mut().expect("an adoption is in progress");
        if row.conflicts.contains(conflict) || row.others.contains(&conflict.fingerprint()) {
            return;
        }
        row.conflicts_total += 1;
        if row.conflicts.len() < 256 {
            row.conflicts.push(conflict.clone());
        } else {
            row.others.insert(conflict.fingerprint());
        }
        self.emit(Event::Conflict(conflict.clone()));
    }

    /// Adopts an address if it is usable in a known pool. Returns its claimant and any conflict:
    /// R16.14.
    fn adopt_address(
        &mut self,
        source: &Source,
        pool: &PoolId,
        address: IpAddr,
        by: &AdoptedBy,
    ) -> (Holder, Option<ConflictReason>) {
        let claimant = match by {
            AdoptedBy::Owner(owner) => holder_of(owner, source),
            AdoptedBy::Ordinal { id, ordinal, .. } => Holder::Ordinal {
                id: id.clone(),
                ordinal: *ordinal,
                former: false,
            },
        };
        if !self.pools.contains_key(pool) {
            return (claimant, Some(ConflictReason::UnknownPool));
        }
        if !self.gives(pool, address) {
            return (claimant, Some(ConflictReason::Outside));
        }
        let why = match by {
            AdoptedBy::Owner(owner) => self.adopt_by_owner(source, pool, address, owner, &claimant),
            AdoptedBy::Ordinal { .. } => self.adopt_by_ordinal(source, pool, address, by),
        };
        (claimant, why)
    }

    /// Allocates a free address to a named owner or a Pod, or returns the conflict: R16.15 to
    /// R16.18, R16.32.
    fn adopt_by_owner(
        &mut self,
        source: &Source,
        pool: &PoolId,
        address: IpAddr,
        owner: &Owner,
        claimant: &Holder,
    ) -> Option<ConflictReason> {
        if let Some(row) = self.grants.get(&address) {
            let by = row.holder.clone();
            let its_ordinal = match (owner, &by) {
                (Owner::Pod(pod), Holder::Ordinal { id, ordinal, .. }) => self
                    .all_bound_where(|bound| bound.pod.uid == pod.uid)
                    .contains(&(id.clone(), *ordinal)),
                _ => false,
            };
            return (!is_owner(&by, claimant) && !its_ordinal)
                .then_some(ConflictReason::Held { by });
        }
        let held: Vec<IpAddr> = self
            .grants
            .iter()
            .filter(|(_, row)| same_owner(&row.holder, claimant))
            .map(|(a, _)| *a)
            .collect();
        if let (Owner::Pod(_), Err(refused)) = (owner, self.may_end_former(source, claimant)) {
            return Some(ConflictReason::Refused {
                code: refused.code().into(),
            });
        }
        for held in held {
            let by = self.grants[&held].holder.clone();
            if uid(&by) != uid(claimant) {
                if matches!(owner, Owner::Named { .. }) {
                    return Some(ConflictReason::OwnerHolds { by, address: held });
                }
                self.free(held);
            }
        }
        self.take(address, pool, claimant);
        None
    }

    /// Allocates a free address to an ordinal and binds its Pod, or returns the conflict: R16.19,
    /// R16.21 to R16.25, R16.33.
    fn adopt_by_ordinal(
        &mut self,
        source: &Source,
        pool: &PoolId,
        address: IpAddr,
        by: &AdoptedBy,
    ) -> Option<ConflictReason> {
        let AdoptedBy::Ordinal {
            id,
            uid,
            ordinal,
            pod,
            pools,
        } = by
        else {
            return None;
        };
        let mut bound_otherwise = None;
        if let Some(pod) = pod {
            let mut all = self.all_bound_where(|bound| bound.pod.uid == pod.uid);
            all.sort_by_key(|at| *at != (id.clone(), *ordinal));
            let at = all
                .into_iter()
                .next()
                .filter(|_| !self.is_bindable(source, pod, id, *ordinal));
            let there = self
                .ordinals
                .get(&(id.clone(), *ordinal))
                .and_then(|row| row.pod.as_ref());
            match (at, there) {
                (Some((of, n)), _) if (&of, n) != (id, *ordinal) => {
                    bound_otherwise = Some(ConflictReason::PodBound { id: of, ordinal: n });
                }
                (None, Some(bound))
                    if (&bound.pod.namespace, &bound.pod.name) != (&pod.namespace, &pod.name) =>
                {
                    bound_otherwise = Some(ConflictReason::OrdinalBound {
                        pod: bound.pod.clone(),
                    });
                }
                _ => {}
            }
        }
        if let Some(row) = self.grants.get(&address) {
            let own = match &row.holder {
                Holder::Ordinal {
                    id: of, ordinal: n, ..
                } => (of, n) == (id, ordinal),
                Holder::Pod { pod: held, .. } => pod.as_ref().is_some_and(|pod| {
                    (&held.namespace, &held.name, &held.uid)
                        == (&pod.namespace, &pod.name, &pod.uid)
                }),
                _ => false,
            };
            if !own {
                return Some(ConflictReason::Held {
                    by: row.holder.clone(),
                });
            }
        } else {
            let other = self.current(id, *ordinal, Family::of(address));
            match pod {
                None if other.is_some() => {
                    return Some(ConflictReason::OrdinalHolds { address: other? });
                }
                Some(pod) if other.is_some() || bound_otherwise.is_some() => {
                    if let Err(refused) = self.hold_by_pod(source, pod, pool, address) {
                        return Some(ConflictReason::Refused {
                            code: refused.code().into(),
                        });
                    }
                }
                _ => self.hold_by_ordinal(source, (pool, address), (id, uid, *ordinal)),
            }
        }
        if bound_otherwise.is_none()
            && let Some(pod) = pod
            && self.is_bindable(source, pod, id, *ordinal)
        {
            if let Err(refused) = self.may_bind(source, pod, id, *ordinal) {
                return Some(ConflictReason::Refused {
                    code: refused.code().into(),
                });
            }
            self.bind(source, pod, id, *ordinal, pools);
        }
        bound_otherwise
    }

    /// Makes an address a Pod's direct grant, after releasing those of its predecessor: R16.24,
    /// R16.34.
    fn hold_by_pod(
        &mut self,
        source: &Source,
        pod: &PodOwner,
        pool: &PoolId,
        address: IpAddr,
    ) -> Result<(), Rejection> {
        let holder = Holder::Pod {
            pod: pod_ref(pod),
            source: source.clone(),
        };
        self.may_end_former(source, &holder)?;
        for held in self.held_by_pod(&pod.namespace, &pod.name) {
            if uid(&self.grants[&held].holder) != &*pod.uid {
                self.free(held);
            }
        }
        self.take(address, pool, &holder);
        Ok(())
    }

    /// Makes an address an ordinal's current one, and creates a missing reservation: R16.19,
    /// R16.20.
    fn hold_by_ordinal(
        &mut self,
        source: &Source,
        (pool, address): (&PoolId, IpAddr),
        (id, uid, ordinal): (&ReservationId, &Name, u32),
    ) {
        self.take(
            address,
            pool,
            &Holder::Ordinal {
                id: id.clone(),
                ordinal,
                former: false,
            },
        );
        let stamp = self.grants[&address].stamp;
        let row = self
            .reservations
            .entry(id.clone())
            .or_insert_with(|| ReservationRow {
                source: source.clone(),
                uid: uid.clone(),
                spec: None,
                when_deleted: Retention::Release,
                waiting: None,
                stamp,
                pending: None,
            });
        if row.spec.is_none() && row.uid.is_empty() {
            row.uid = uid.clone();
            row.stamp = stamp;
        }
        self.ordinals
            .entry((id.clone(), ordinal))
            .or_insert(OrdinalRow {
                pod: None,
                retained: None,
                stamp,
                left: None,
            });
    }

    /// Declares an Egress as `PutEgress` does. Each unavailable IP is a conflict: R16.26 to R16.30.
    fn adopt_egress(
        &mut self,
        source: &Source,
        put: &PutEgress,
        chosen: &[IpAddr],
    ) -> Vec<Conflict> {
        let before = self.clone();
        let named: Vec<(PoolId, IpAddr)> = put
            .items
            .iter()
            .filter_map(|item| Some((super::egress::external(item.pool.as_ref()?), item.address?)))
            .collect();
        let conflict = |(pool, address): (PoolId, IpAddr), why| {
            let claimed_by = Holder::Egress {
                name: put.name.clone(),
            };
            Conflict {
                address,
                pool,
                claimed_by,
                why,
            }
        };
        let unmet = match self.declare_egress(source, put, chosen, false) {
            Ok(unmet) => unmet,
            Err(rejection) => {
                *self = before;
                let why = ConflictReason::Refused {
                    code: rejection.code().into(),
                };
                return named
                    .into_iter()
                    .map(|named| conflict(named, why.clone()))
                    .collect();
            }
        };
        let reason = |(pool, address): (PoolId, IpAddr)| {
            let waiting = unmet
                .iter()
                .find(|(unmet, _)| *unmet == address)
                .map(|(_, waiting)| waiting.clone())?;
            let why = match waiting {
                Waiting::UnknownPool { .. } => ConflictReason::UnknownPool,
                Waiting::AddressOutside { .. } => ConflictReason::Outside,
                Waiting::AddressHeld { by, .. } => ConflictReason::Held { by },
                _ => return None,
            };
            Some(conflict((pool, address), why))
        };
        named.into_iter().filter_map(reason).collect()
    }

    /// Places an unplaced IP of the Egress on the given Node, if that is eligible: R16.31.
    fn place_as_told(&mut self, egress: &Name, address: IpAddr, node: &Name) {
        let Some(row) = self.egresses.get(egress) else {
            return;
        };
        let Some(item) = row
            .items
            .iter()
            .find(|item| item.granted() == Some(address))
        else {
            return;
        };
        let pool =
            super::egress::external(item.pool.as_ref().expect("what is granted is of a pool"));
        let hash = self.settings().policy == Policy::ConsistentHash;
        if hash || self.placements.contains_key(&address) || !self.nodes.contains_key(node) {
            return;
        }
        if self.failing(node, &pool, address).is_none() {
            let why = holdfast_statemachine::change::MoveReason::Homeless;
            self.move_to(address, egress, node, false, why);
        }
    }
}
