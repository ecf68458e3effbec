//! Waiting, work and the budget of an entry: pages 8 and 18 of `spec/`.

use std::collections::BTreeMap;
use std::net::IpAddr;

use holdfast_statemachine::attachment::AttachmentId;
use holdfast_statemachine::command::{ObjectId, ReservationId, Retention};
use holdfast_statemachine::row::Pending;
use holdfast_statemachine::{Cause, Millis, Name, PoolId, Revision, Waiting};

use super::Model;

/// A deadline that has passed: R1.9.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
enum Passed {
    Retention(ReservationId, u32),
    CoolDown(IpAddr),
    LostPods(IpAddr),
    Attachment(AttachmentId),
    Remembered(IpAddr),
    Displaced(ReservationId),
}

impl Model {
    /// Whether the entry applied last spent its budget (R18.1), and so may have left something to
    /// do.
    pub fn is_spent(&self) -> bool {
        self.spent >= u64::from(self.settings().entry_changes)
    }

    /// Processes the expired deadlines in time order, while budget remains: R1.8, R1.9, R18.8,
    /// R4.6, R19.8, R21.18.
    pub(super) fn deadlines(&mut self) {
        while !self.is_spent() {
            let retentions = self.ordinals.iter().filter_map(|((id, ordinal), row)| {
                row.retained
                    .map(|retained| (retained.until, Passed::Retention(id.clone(), *ordinal)))
            });
            let cooling = self
                .cooling
                .iter()
                .filter_map(|(address, row)| Some((row.until?, *address)));
            let cool_downs = cooling.map(|(until, address)| (until, Passed::CoolDown(address)));
            let lost = self
                .ends_of_lost_pods()
                .map(|(end, address)| (end, Passed::LostPods(address)));
            let abandoned = self.first_abandoned().map(|id| (0, Passed::Attachment(id)));
            match retentions
                .chain(cool_downs)
                .chain(lost)
                .chain(abandoned)
                .chain(self.ends_of_memories())
                .filter(|(until, _)| *until <= self.time())
                .min()
            {
                None => return,
                Some((_, Passed::Retention(id, ordinal))) => self.end_retention(&id, ordinal),
                Some((_, Passed::CoolDown(address))) => self.expire_cooling(address),
                Some((_, Passed::LostPods(address))) => self.end_lost_pods(address),
                Some((_, Passed::Attachment(id))) => self.end_attachment(&id),
                Some((_, Passed::Remembered(address))) => {
                    self.remembered.remove(&address);
                    self.spent += 1;
                }
                Some((_, Passed::Displaced(id))) => {
                    self.displaced.remove(&id);
                    self.spent += 1;
                }
            }
            self.consequences();
        }
    }

    /// The deadlines of remembered addresses and of displaced owners: R28.5.
    fn ends_of_memories(&self) -> impl Iterator<Item = (Millis, Passed)> {
        let remembered = self.remembered.iter().map(|(address, row)| {
            (
                row.since.saturating_add(7 * 24 * 3_600_000),
                Passed::Remembered(*address),
            )
        });
        remembered.chain(
            self.displaced
                .iter()
                .filter(|(id, _)| **id != super::time::doubt_key())
                .map(|(id, row)| (row.until, Passed::Displaced(id.clone()))),
        )
    }

    /// Releases an ordinal whose retention has expired, unless it is desired again: R6.11, R6.12.
    fn end_retention(&mut self, id: &ReservationId, ordinal: u32) {
        if Model::is_wanted(self.spec(id).as_ref(), ordinal) {
            self.retain(id, ordinal, None);
        } else {
            self.free_ordinal(id, ordinal);
            self.end_if_empty(id);
        }
    }

    /// Runs pending work until none can proceed, or the budget is spent: R18.9, R8.7.
    pub(super) fn consequences(&mut self) {
        while !self.is_spent() && self.go_on() {}
    }

    /// Lets the first thing go on that can: R18.10, R18.11, R8.5, R8.8. `false` if there is none.
    fn go_on(&mut self) -> bool {
        let work = self
            .reservations
            .iter()
            .filter_map(|(id, row)| Some((row.pending?.since, id.clone())))
            .min();
        if let Some((_, id)) = work {
            self.continue_work(&id);
            return true;
        }
        let work = self
            .pool_works
            .iter()
            .map(|(id, work)| (work.since, id.clone()))
            .min();
        if let Some((_, id)) = work {
            self.continue_pool_work(&id);
            return true;
        }
        let waiters = self.waiters();
        let inherits = |(_, object, _)| matches!(object, ObjectId::Pool(id) if self.inherit(&id));
        if waiters.into_iter().any(inherits) {
            return true;
        }
        let waiters = self.waiters();
        let grows = |(_, object, _)| matches!(object, ObjectId::Pool(id) if self.grow(&id));
        if waiters.into_iter().any(grows) {
            return true;
        }
        let waiters = self.waiters();
        let gets_room =
            |(_, object, _)| matches!(object, ObjectId::Pool(id) if self.make_room_for(&id));
        if waiters.into_iter().any(gets_room) {
            return true;
        }
        !self.adopting()
            && self
                .waiters()
                .into_iter()
                .any(|(_, object, item)| match object {
                    ObjectId::Pool(id) => self.pool_goes_on(&id),
                    ObjectId::Reservation(id) => self.reservation_goes_on(&id),
                    ObjectId::Egress(name) => self.item_goes_on(&name, item),
                    ObjectId::Node(_) | ObjectId::Pod(..) => false,
                })
    }

    /// Lets the waiting pools take effect that can, as at the end of a `Revoke`: R16.38.
    pub(super) fn let_pools_go_on(&mut self) -> bool {
        self.waiters()
            .into_iter()
            .any(|(_, object, _)| matches!(object, ObjectId::Pool(id) if self.pool_goes_on(&id)))
    }

    /// Whether anything could go on without a command. After an entry that did not spend its
    /// budget, nothing can.
    pub fn could_go_on(&self) -> bool {
        // The trial may make changes, which need a cause.
        let mut trial = Model {
            cause: Some(Cause::Deadline),
            spent: 0,
            ..self.clone()
        };
        trial.go_on()
    }

    /// The next deadline, passed or not.
    pub fn next_end(&self) -> Option<Millis> {
        let retentions = self
            .ordinals
            .values()
            .filter_map(|row| row.retained.map(|retained| retained.until));
        let cool_downs = self.cooling.values().filter_map(|row| row.until);
        let abandoned = self.first_abandoned().map(|_| 0);
        retentions
            .chain(cool_downs)
            .chain(self.ends_of_lost_pods().map(|(end, _)| end))
            .chain(abandoned)
            .chain(self.ends_of_memories().map(|(end, _)| end))
            .min()
    }

    /// Who waits, in order, with the revision of the first wait and the item of an Egress: R8.1.
    fn waiters(&self) -> Vec<(Revision, ObjectId, usize)> {
        let mut waiters = BTreeMap::new();
        for (id, row) in &self.pools {
            waiters.extend(
                row.waiting
                    .iter()
                    .map(|(since, _)| (*since, (ObjectId::Pool(id.clone()), 0))),
            );
        }
        for (id, row) in &self.reservations {
            waiters.extend(
                row.waiting
                    .iter()
                    .map(|(since, _)| (*since, (ObjectId::Reservation(id.clone()), 0))),
            );
        }
        for (name, row) in &self.egresses {
            for (i, item) in row.items.iter().enumerate() {
                waiters.extend(
                    item.waiting
                        .iter()
                        .map(|(since, _)| (*since, (ObjectId::Egress(name.clone()), i))),
                );
            }
        }
        waiters
            .into_iter()
            .map(|(since, (object, item))| (since, object, item))
            .collect()
    }

    /// A waiting pool takes effect if it is in the set that can do so together: R3.13.
    fn pool_goes_on(&mut self, id: &PoolId) -> bool {
        let together = self.pools_that_can_be_met();
        let met = together.contains(id);
        if met {
            self.come_into_force(&together);
        }
        met
    }

    /// A waiting reservation is reconciled if it is satisfiable, or has only been deferred: R8.2,
    /// R8.6.
    fn reservation_goes_on(&mut self, id: &ReservationId) -> bool {
        let passes = |waiting: &Waiting| matches!(waiting, Waiting::Queued | Waiting::NotAdopted);
        let waiting = self.reservations[id].waiting.clone();
        let goes =
            waiting.is_some_and(|(_, waiting)| waiting.iter().any(passes)) || self.can_be_met(id);
        if goes {
            self.begin_work(id, true, None);
        }
        goes
    }

    /// A waiting Egress item is served if it is satisfiable, or has only been deferred: R8.4, R8.6.
    fn item_goes_on(&mut self, name: &Name, item: usize) -> bool {
        let waiting = self.egresses[name].items[item].waiting.clone();
        let passes = waiting
            .is_some_and(|(_, waiting)| matches!(waiting, Waiting::Queued | Waiting::NotAdopted));
        let goes = passes || self.find_item(name, item, None).is_ok();
        if goes {
            self.serve_item(name, item);
        }
        goes
    }

    /// Begins work with or without planning: R18.12, R18.13, R18.14, R18.15. `left` is the rule of
    /// a takeover.
    pub(super) fn begin_work(&mut self, id: &ReservationId, plan: bool, left: Option<Retention>) {
        let revision = self.clock.revision;
        let row = self.reservations.get_mut(id).expect("it is there");
        row.pending = Some(match row.pending {
            None => Pending {
                since: revision,
                plan,
                next: 0,
                left,
            },
            Some(old) => Pending {
                since: old.since,
                plan: plan || old.plan,
                next: 0,
                left: old.left.or(left),
            },
        });
        self.continue_work(id);
    }

    /// Continues the reconcile of a reservation, as far as the budget allows: R5.9, R18.16 to
    /// R18.18, R18.21 to R18.23, R6.3, R18.3.
    fn continue_work(&mut self, id: &ReservationId) {
        if self.is_spent() {
            return;
        }
        let work = self.reservations[id].pending.expect("there is work to do");
        let mut served = None;
        if let Some(spec) = self.spec(id).filter(|_| work.plan) {
            let has_returned = self.return_to_ordinals(id, &spec);
            let unrestored = self.grants.clone();
            let stopped = !has_returned || !self.restore_former(id);
            let mut done = if stopped {
                None
            } else {
                Some(self.serve(id)).filter(|served| !served.stopped)
            };

            // A reason names the holder as it was before any address was restored: R5.27.
            for waiting in done.iter_mut().flat_map(|served| &mut served.waiting) {
                if let Waiting::AddressHeld { address, by } = waiting
                    && let Some(grant) = unrestored.get(address)
                {
                    by.clone_from(&grant.holder);
                }
            }

            self.spent += u64::from(spec.replicas) / 64;
            if done.is_none() {
                self.record_waiting(id, vec![Waiting::Queued]);
                return;
            }
            served = done;
        }
        if served.is_some() || work.next == 0 {
            self.free_former(id);
        }
        let mut pending = None;
        let ordinals: Vec<u32> = self
            .known_ordinals(id)
            .into_iter()
            .filter(|ordinal| *ordinal >= work.next)
            .collect();
        for (nth, ordinal) in (1..).zip(ordinals) {
            if self.is_spent() {
                pending = Some(Pending {
                    plan: false,
                    next: ordinal,
                    ..work
                });
                break;
            }
            self.look_at(id, ordinal, work.left);
            if nth % 64 == 0 {
                self.spent += 1;
            }
        }
        self.reservations.get_mut(id).expect("it is there").pending = pending;
        if let Some(served) = served {
            self.record_waiting(id, served.waiting);
        }
        if pending.is_none() {
            self.end_if_empty(id);
        }
    }
}
