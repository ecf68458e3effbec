//! Builds a command's outcome after its side effects are applied (R15.12 to R15.18).

use std::net::IpAddr;

use super::Ledger;
use super::derived::holders::OwnerKey;
use crate::Family;
use crate::change::Event;
use crate::command::{Grant, Owner, PodOwner, Reserve};
use crate::entry::Action;
use crate::holder::Holder;
use crate::object::{ReservationId, Source};
use crate::outcome::{Granted, Note, Outcome};
use crate::waiting::Waiting;

impl Ledger {
    /// Fills in the grants, the pending reasons and the notes. `since` is the index of the
    /// command's first change in the entry.
    pub(super) fn fill_outcome(&self, action: &Action, since: usize, outcome: &mut Outcome) {
        self.fill_granted(action, since, outcome);
        outcome.notes.extend(self.notes_on_addresses(action));

        match action {
            Action::PutPool { put, .. } => {
                let waiting = self
                    .tables()
                    .pools()
                    .get(&put.pool)
                    .and_then(|row| row.waiting.as_ref());
                outcome
                    .waiting
                    .extend(waiting.map(|(_, waiting)| waiting.clone()));
                outcome.notes.extend(self.retired_pool_note(&put.pool));
            }
            Action::DeletePool(delete) if self.changes.len() > since => {
                outcome.notes.extend(self.retired_pool_note(&delete.pool));
            }
            Action::Reserve(Reserve { id, .. }) => {
                outcome.waiting.extend(self.recorded_waiting(id));
            }
            Action::Grant(Grant {
                owner:
                    Owner::Pod(
                        pod @ PodOwner {
                            ordinal: Some((id, _)),
                            ..
                        },
                    ),
                ..
            }) => {
                if let Some((bound, ordinal)) = self.preferred_binding(pod) {
                    outcome.granted = self.grants_used_by_pod(&bound, ordinal);
                }
                outcome.waiting.extend(self.recorded_waiting(id));
            }
            Action::PutEgress { put, .. } => {
                let items = self
                    .tables()
                    .egresses()
                    .get(&put.name)
                    .into_iter()
                    .flat_map(|row| &row.items);
                let waiting = items.filter_map(|item| item.waiting.as_ref());
                outcome
                    .waiting
                    .extend(waiting.map(|(_, waiting)| waiting.clone()));
            }
            _ => {}
        }

        let held = self.list_held_withheld(action).into_iter();
        outcome
            .notes
            .extend(held.map(|(address, by, why)| Note::Withheld { address, by, why }));
    }

    /// Lists in the outcome what the command has allocated to its own object: R15.14.
    fn fill_granted(&self, action: &Action, since: usize, outcome: &mut Outcome) {
        let granted_to = |holder: &Holder| match (action, holder) {
            (Action::Reserve(reserve), Holder::Ordinal { id, ordinal, .. })
                if *id == reserve.id =>
            {
                Some(Some(*ordinal))
            }
            (Action::PutEgress { put, .. }, Holder::Egress { name }) if *name == put.name => {
                Some(None)
            }
            _ => None,
        };
        let changes = |family| {
            self.changes[since..]
                .iter()
                .map(move |change| (family, change))
        };
        for (family, change) in Family::ALL.into_iter().flat_map(changes) {
            if let Event::Granted {
                address,
                pool,
                holder,
            } = &change.event
                && Family::of(*address) == family
                && let Some(ordinal) = granted_to(holder)
            {
                Granted::single(pool.clone(), *address, ordinal, change.revision)
                    .append_to_runs(&mut outcome.granted);
            }
        }
    }

    /// The notes on the addresses allocated to the command's object: R4.18, R4.19.
    fn notes_on_addresses(&self, action: &Action) -> Vec<Note> {
        let of_object = |owner: &OwnerKey| match (action, owner) {
            (Action::Reserve(reserve), OwnerKey::Reservation(id)) => *id == reserve.id,
            (Action::PutEgress { put, .. }, OwnerKey::Egress(name)) => *name == put.name,
            (Action::Grant(grant), owner) => {
                OwnerKey::from_holder(&grant.owner.holder(&Source::Api)) == *owner
            }
            _ => false,
        };
        let mut noted: Vec<&(OwnerKey, IpAddr, Note)> = self
            .address_notes
            .iter()
            .filter(|(of, ..)| of_object(of))
            .collect();
        noted.sort_by_key(|(_, address, _)| *address);
        noted.into_iter().map(|(.., note)| note.clone()).collect()
    }

    pub(super) fn recorded_waiting(&self, id: &ReservationId) -> Vec<Waiting> {
        let waiting = self
            .tables()
            .reservations()
            .get(id)
            .and_then(|row| row.waiting.as_ref());
        waiting.map_or_default(|(_, waiting)| waiting.clone())
    }
}
