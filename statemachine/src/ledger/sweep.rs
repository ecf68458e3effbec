//! `Sweep`: garbage collection of objects that are missing from a full list of their source (R14.1
//! to R14.8).

use super::Ledger;
use super::rejections::malformed;
use crate::command::{
    DeleteEgress, DeleteNode, DeletePool, Gone, OwnerRef, ReleaseGrant, ReleaseReservation, Sweep,
};
use crate::holder::Holder;
use crate::object::{ObjectId, Source};
use crate::outcome::{Note, Outcome, Rejection};
use crate::{Key, Name, Revision, Row};

/// The most objects of one Sweep.
const MAX_SWEEP: usize = 256;

fn matches_sweep_item(
    source: &Source,
    gone: &Gone,
    (uid, recorded, changed): &(Name, Source, Revision),
) -> bool {
    *uid == gone.uid && recorded == source && *changed <= gone.unchanged_since
}

impl Ledger {
    pub(super) fn sweep(&mut self, source: &Source, sweep: &Sweep) -> Result<Outcome, Rejection> {
        if sweep.gone.len() > MAX_SWEEP {
            return Err(malformed(
                "gone",
                &sweep.gone.len().to_string(),
                &format!("at most {MAX_SWEEP} objects"),
            ));
        }
        let mut left_alone = 0;
        let unchanged: Vec<bool> = sweep
            .gone
            .iter()
            .map(|gone| self.is_sweepable(source, gone))
            .collect();
        for (gone, unchanged) in sweep.gone.iter().zip(unchanged) {
            let before = self.now.revision;
            let swept = unchanged && self.sweep_one(source, gone).is_ok();
            if !swept || (self.now.revision == before && !self.has_pending_work(&gone.object)) {
                left_alone += 1;
            }
        }
        let notes = if left_alone > 0 {
            vec![Note::LeftAlone {
                objects: left_alone,
            }]
        } else {
            Vec::new()
        };
        Ok(Outcome {
            notes,
            ..Outcome::default()
        })
    }

    /// Whether the object is a reservation that has work left to do.
    fn has_pending_work(&self, object: &ObjectId) -> bool {
        let ObjectId::Reservation(id) = object else {
            return false;
        };
        self.tables()
            .reservations()
            .get(id)
            .is_some_and(|row| row.pending.is_some())
    }

    /// Whether the object is of this source, has this UID, and has not changed since the list
    /// began.
    fn is_sweepable(&self, source: &Source, gone: &Gone) -> bool {
        let declared = match &gone.object {
            ObjectId::Pool(id) => self.declaration_of(&Key::Pool(id.clone())),
            // Also one that was adopted and never declared: R14.7.
            ObjectId::Reservation(id) => {
                let row = self.tables().reservations().get(id);
                row.map(|row| (row.uid.clone(), row.source.clone(), row.stamp.revision))
            }
            ObjectId::Egress(name) => self.declaration_of(&Key::Egress(name.clone())),
            ObjectId::Node(name) => self.declaration_of(&Key::Node(name.clone())),
            ObjectId::Pod(namespace, name) => {
                return self.is_pod_sweepable(source, gone, namespace, name);
            }
        };
        declared.is_some_and(|declared| matches_sweep_item(source, gone, &declared))
    }

    /// A Pod can be bound to an ordinal, and another Pod of its name can hold addresses outside
    /// reservations. The one with the UID is meant: R14.6.
    fn is_pod_sweepable(
        &self,
        source: &Source,
        gone: &Gone,
        namespace: &Name,
        name: &Name,
    ) -> bool {
        let bound = self.find_binding_by_name(namespace, name);
        let bound = bound.and_then(|at| self.declaration_of(&Key::Ordinal(at)));
        if let Some(declared) = bound.filter(|(uid, ..)| *uid == gone.uid) {
            return matches_sweep_item(source, gone, &declared);
        }
        let held = self.pod_grants(namespace, name);
        let latest = held
            .iter()
            .map(|(_, row)| row.stamp.revision)
            .max()
            .unwrap_or_default();
        held.first().is_some_and(|(_, row)| match &row.holder {
            Holder::Pod { pod, source: of } => {
                matches_sweep_item(source, gone, &(pod.uid.clone(), of.clone(), latest))
            }
            _ => false,
        })
    }

    /// The UID and the source of what a row declares, and the revision of its latest change.
    fn declaration_of(&self, key: &Key) -> Option<(Name, Source, Revision)> {
        let row = self.tables().row(key)?;
        let changed = match &row {
            Row::Pool(row) => row.stamp.revision,
            Row::Egress(row) => row.stamp.revision,
            Row::Node(row) => row.stamp.revision,
            Row::Ordinal(row) => row.stamp.revision,
            _ => return None,
        };
        row.declaration(key)
            .map(|(_, uid, source)| (uid.clone(), source.clone(), changed))
    }

    fn sweep_one(&mut self, source: &Source, gone: &Gone) -> Result<Outcome, Rejection> {
        let uid = gone.uid.clone();
        match &gone.object {
            ObjectId::Pool(pool) => self.delete_pool(
                source,
                &DeletePool {
                    pool: pool.clone(),
                    uid,
                },
            ),
            ObjectId::Reservation(id) => self.release_reservation(
                source,
                &ReleaseReservation {
                    id: id.clone(),
                    uid,
                },
            ),
            ObjectId::Egress(name) => self.delete_egress(
                source,
                &DeleteEgress {
                    name: name.clone(),
                    uid,
                },
            ),
            ObjectId::Node(name) => self.delete_node(
                source,
                &DeleteNode {
                    name: name.clone(),
                    uid,
                },
            ),
            ObjectId::Pod(namespace, name) => {
                let owner = OwnerRef::Pod(namespace.clone(), name.clone());
                self.release_grant(
                    source,
                    &ReleaseGrant {
                        owner,
                        uid,
                        revision: None,
                    },
                )
            }
        }
    }
}
