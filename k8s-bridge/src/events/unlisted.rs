//! Mode `antrea`: reserved addresses that are not in the IPPool's status yet.
//!
//! Antrea's agents read reservations from `status.ipAddresses`, so Pods wait until the list has
//! them, whatever the ledger says. Each pass over a pool records the missing addresses here, and a
//! StatefulSet's Events and conditions take them into account.

use std::collections::{BTreeMap, BTreeSet};

use holdfast_statemachine::command::ReservationId;
use holdfast_statemachine::{Name, Revision};
use parking_lot::Mutex;

/// The reserved addresses that are missing from each IPPool's status, during one leader session.
#[derive(Debug, Default)]
pub struct Unlisted(Mutex<BTreeMap<Name, Comparison>>);

/// The last comparison of one pool's status with the ledger.
#[derive(Debug, Default)]
struct Comparison {
    /// The ledger's revision at the comparison.
    revision: Revision,
    sets: BTreeMap<ReservationId, MissingReason>,
}

/// Why a StatefulSet's addresses are missing from a pool's status.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MissingReason {
    pub why: String,
    /// Whether an operator must act. Otherwise the next passes will add the addresses.
    pub is_persistent: bool,
}

/// A StatefulSet whose missing addresses have changed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Change {
    pub id: ReservationId,
    /// The persistent reason before the comparison.
    pub before: Option<String>,
    /// The persistent reason now.
    pub now: Option<String>,
}

/// Whether a pool's status lists a StatefulSet's addresses.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ListingState {
    /// The status has not been compared with the ledger since the newest grant.
    NotCompared,
    /// All are listed.
    Listed,
    /// Some are missing, for this reason.
    Missing(String),
}

impl Unlisted {
    /// Records the addresses that are missing from a pool's status at this revision. Returns the
    /// changes.
    pub fn record_comparison(
        &self,
        pool: &Name,
        revision: Revision,
        sets: BTreeMap<ReservationId, MissingReason>,
    ) -> Vec<Change> {
        let mut pools = self.0.lock();
        let compared = pools.entry(pool.clone()).or_default();
        compared.revision = revision;
        let before = std::mem::replace(&mut compared.sets, sets);
        let lasting = |lack: Option<&MissingReason>| {
            lack.filter(|lack| lack.is_persistent)
                .map(|lack| lack.why.clone())
        };
        let all: BTreeSet<&ReservationId> = before.keys().chain(compared.sets.keys()).collect();
        let changed = all
            .into_iter()
            .map(|id| (id, before.get(id), compared.sets.get(id)));
        let changed = changed.filter(|(_, before, now)| before != now);
        changed
            .map(|(id, before, now)| Change {
                id: id.clone(),
                before: lasting(before),
                now: lasting(now),
            })
            .collect()
    }

    /// `granted_at` is the revision of the StatefulSet's newest grant in the pool.
    pub fn listing_state(
        &self,
        pool: &Name,
        id: &ReservationId,
        granted_at: Revision,
    ) -> ListingState {
        match self.0.lock().get(pool) {
            Some(compared) if compared.revision >= granted_at => {
                compared.sets.get(id).map_or(ListingState::Listed, |lack| {
                    ListingState::Missing(lack.why.clone())
                })
            }
            _ => ListingState::NotCompared,
        }
    }

    /// The StatefulSets whose addresses stay missing until an operator acts, with the reasons.
    pub fn list_persistent(&self) -> BTreeMap<ReservationId, String> {
        let pools = self.0.lock();
        let lacks = pools
            .values()
            .flat_map(|compared| &compared.sets)
            .filter(|(_, lack)| lack.is_persistent);
        lacks
            .map(|(id, lack)| (id.clone(), lack.why.clone()))
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_grant_after_the_last_comparison_is_not_known_yet() {
        let unlisted = Unlisted::default();
        let pool = Name::from("p");
        let set = |name: &str| ReservationId::from_encoded("db", name);
        let lacks = |is_persistent| MissingReason {
            why: "no room".to_owned(),
            is_persistent,
        };
        let change = |name: &str, before: Option<&str>, now: Option<&str>| Change {
            id: set(name),
            before: before.map(str::to_owned),
            now: now.map(str::to_owned),
        };
        assert_eq!(
            unlisted.listing_state(&pool, &set("a"), 1),
            ListingState::NotCompared
        );
        let first = BTreeMap::from([(set("a"), lacks(true))]);
        assert_eq!(
            unlisted.record_comparison(&pool, 5, first.clone()),
            [change("a", None, Some("no room"))]
        );
        assert_eq!(
            unlisted.listing_state(&pool, &set("a"), 5),
            ListingState::Missing("no room".to_owned())
        );
        assert_eq!(
            (
                unlisted.listing_state(&pool, &set("b"), 5),
                unlisted.listing_state(&pool, &set("b"), 6)
            ),
            (ListingState::Listed, ListingState::NotCompared)
        );
        assert_eq!(unlisted.record_comparison(&pool, 6, first), []);
        assert_eq!(
            unlisted.list_persistent(),
            BTreeMap::from([(set("a"), "no room".to_owned())])
        );
        let other = BTreeMap::from([(set("b"), lacks(false))]);
        assert_eq!(
            unlisted.record_comparison(&pool, 7, other),
            [change("a", Some("no room"), None), change("b", None, None)]
        );
        assert_eq!(
            (
                unlisted.listing_state(&pool, &set("a"), 7),
                unlisted.list_persistent()
            ),
            (ListingState::Listed, BTreeMap::new())
        );
    }
}
