//! Tracks which entries of `status.ipAddresses` Holdfast owns. Pure.
//!
//! Holdfast owns an entry if the ledger holds its address for the ordinal that it names, whoever
//! wrote it. It still owns the entry after the ledger has released the address, until the list has
//! been seen without it. All other entries belong to other writers.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use holdfast_k8s_client::is_newer;
use holdfast_k8s_objects::key::Key;
use holdfast_k8s_status::listed_items;
use holdfast_statemachine::Name;
use serde_json::Value;

use super::entries::{Entry, OrdinalId};
use super::holdings::ReservedAddress;

/// The owner of an entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Ownership {
    /// Holdfast's own: the ledger holds the address for the ordinal that the entry names.
    Ours,
    /// Holdfast's own, but the ledger has released the address and no Pod uses it. The entry is to
    /// be removed.
    Released,
    /// Another writer's.
    Others,
}

/// An entry of Holdfast's that is missing from the list.
#[derive(Clone, Debug, PartialEq)]
pub struct Missing {
    pub address: IpAddr,
    /// The ordinal that the address is held for.
    pub ordinal: OrdinalId,
    /// The entry, as it is to be written.
    pub entry: Value,
    /// The revision of the grant.
    pub since: u64,
}

/// The entries that Holdfast owns in one pool's list, during one leader session.
#[derive(Debug, Default)]
pub struct SharedList {
    own: BTreeMap<(IpAddr, OrdinalId), OwnEntry>,
    /// The resourceVersion in which the list was last read.
    last_read_version: Option<Name>,
}

/// An entry of Holdfast's.
#[derive(Debug)]
struct OwnEntry {
    /// The entry as it was last seen, or as it is to be written.
    last: Value,
    /// The resourceVersion in which it was seen, or over which it is written.
    version: Name,
    /// Whether the newest version has it, as far as is known.
    is_listed: bool,
}

impl SharedList {
    /// Returns the owner of each entry of this version.
    ///
    /// `held` has the pool's addresses that the ledger reserves for ordinals. `was_held` looks up
    /// an earlier grant in the ledger's history. It is called only for the first version, which a
    /// previous leader may have written.
    pub fn classify_entries(
        &mut self,
        status: &Value,
        version: &Name,
        entries: &[Entry],
        held: &BTreeMap<IpAddr, ReservedAddress>,
        was_held: impl Fn(IpAddr, &OrdinalId) -> bool,
    ) -> Vec<Ownership> {
        if self
            .last_read_version
            .as_ref()
            .is_some_and(|before| is_newer(before, version))
        {
            // etcd was restored to an older state. Versions count up from there, so those noted
            // here mean nothing.
            *self = SharedList::default();
        }

        let items = listed_items(status);
        let is_held = |address, ordinal: &OrdinalId| {
            held.get(&address)
                .is_some_and(|held: &ReservedAddress| held.ordinal == *ordinal)
        };
        let mut ownership = Vec::with_capacity(entries.len());
        for entry in entries {
            let Some(ordinal) = &entry.ordinal else {
                ownership.push(Ownership::Others);
                continue;
            };

            let is_held = is_held(entry.address, ordinal);
            let key = (entry.address, ordinal.clone());
            let was_own = self.own.get(&key).is_some_and(|own| own.is_listed);
            if !is_held
                && !was_own
                && (self.last_read_version.is_some() || !was_held(entry.address, ordinal))
            {
                ownership.push(Ownership::Others);
                continue;
            }

            self.own.insert(
                key,
                OwnEntry {
                    last: items[entry.index].clone(),
                    version: version.clone(),
                    is_listed: true,
                },
            );
            ownership.push(match (is_held, &entry.pod) {
                (true, _) => Ownership::Ours,
                (false, None) => Ownership::Released,
                // A Pod uses the address, whatever the ledger says.
                (false, Some(_)) => Ownership::Others,
            });
        }
        self.last_read_version = Some(version.clone());

        let listed: BTreeSet<(IpAddr, &OrdinalId)> = entries
            .iter()
            .filter_map(|entry| Some((entry.address, entry.ordinal.as_ref()?)))
            .collect();
        self.own.retain(|(address, ordinal), own| {
            // An entry that was written over this very version cannot be in it yet.
            if !listed.contains(&(*address, ordinal)) && is_newer(version, &own.version) {
                own.is_listed = false;
            }
            own.is_listed || is_held(*address, ordinal)
        });

        ownership
    }

    pub fn was_listed(&self, address: IpAddr, ordinal: &OrdinalId) -> bool {
        self.own.contains_key(&(address, ordinal.clone()))
    }

    /// Builds a missing entry. If it was listed before and the same Pod is still bound, it is
    /// restored unchanged.
    pub fn build_entry(&self, address: IpAddr, held: &ReservedAddress) -> Value {
        let last = self
            .own
            .get(&(address, held.ordinal.clone()))
            .map(|own| &own.last);
        let pod = |entry: &Value| {
            let pod = entry.pointer("/owner/pod")?;
            Some(Key::pod(
                &pod.get("namespace")?.as_str()?.into(),
                &pod.get("name")?.as_str()?.into(),
            ))
        };
        let same_pod = |entry: &&Value| {
            held.pod
                .as_ref()
                .is_some_and(|(bound, _)| pod(entry).as_ref() == Some(bound))
        };
        last.filter(same_pod)
            .cloned()
            .unwrap_or_else(|| build_reserved_entry(address, &held.ordinal))
    }

    /// Records entries before they are written over this version, because the response may get
    /// lost.
    pub fn record_pending_write(&mut self, version: &Name, missing: &[Missing]) {
        for Missing {
            address,
            ordinal,
            entry,
            ..
        } in missing
        {
            let own = OwnEntry {
                last: entry.clone(),
                version: version.clone(),
                is_listed: true,
            };
            self.own.insert((*address, ordinal.clone()), own);
        }
    }

    /// Rolls back entries whose write failed. `listed_before` has the addresses that were listed
    /// before that write.
    pub fn roll_back_write(&mut self, missing: &[Missing], listed_before: &BTreeSet<IpAddr>) {
        for Missing {
            address, ordinal, ..
        } in missing
        {
            let key = (*address, ordinal.clone());
            if !listed_before.contains(address) {
                self.own.remove(&key);
            } else if let Some(own) = self.own.get_mut(&key) {
                own.is_listed = false;
            }
        }
    }

    /// The addresses of these entries that were ever listed for their ordinals.
    pub fn filter_listed_before(&self, missing: &[Missing]) -> BTreeSet<IpAddr> {
        missing
            .iter()
            .filter(|it| self.was_listed(it.address, &it.ordinal))
            .map(|it| it.address)
            .collect()
    }
}

/// A new entry. Agents look for the canonical text of the address and for the Pod's ordinal.
fn build_reserved_entry(address: IpAddr, (id, ordinal): &OrdinalId) -> Value {
    serde_json::json!({
        "ipAddress": address.to_string(),
        "phase": "Reserved",
        "owner": {"statefulSet": {"name": id.encoded_name().as_str(), "namespace": &*id.namespace, "index": ordinal}},
    })
}

#[cfg(test)]
mod tests {
    use holdfast_statemachine::command::ReservationId;
    use serde_json::json;

    use super::super::entries::parse_entries;
    use super::*;

    fn of(set: &str, index: u32) -> OrdinalId {
        (ReservationId::for_stateful_set("db", set), index)
    }

    fn held(list: &[(u8, &str, u32)]) -> BTreeMap<IpAddr, ReservedAddress> {
        let pod = |set: &str, index| {
            (
                Key::pod(&"db".into(), &format!("{set}-{index}").into()),
                "uid".into(),
            )
        };
        let one = |(last, set, index): &(u8, &str, u32)| {
            let ordinal = of(set, *index);
            let pod = Some(pod(set, *index));
            (
                ip(*last),
                ReservedAddress {
                    ordinal,
                    pod,
                    is_superseded: false,
                    is_used: true,
                    since: 1,
                },
            )
        };
        list.iter().map(one).collect()
    }

    fn ip(last: u8) -> IpAddr {
        [10, 0, 0, last].into()
    }

    fn own(last: u8, set: &str, index: u32) -> Value {
        build_reserved_entry(ip(last), &of(set, index))
    }

    fn missing(last: u8, set: &str, index: u32) -> Vec<Missing> {
        vec![Missing {
            address: ip(last),
            ordinal: of(set, index),
            entry: own(last, set, index),
            since: 1,
        }]
    }

    /// The entry after an agent has set up the Pod.
    fn allocated(last: u8, set: &str, index: u32) -> Value {
        let mut entry = own(last, set, index);
        entry["phase"] = "Allocated".into();
        let pod = json!({"name": format!("{set}-{index}"), "namespace": "db", "containerID": "c", "ifName": "eth0"});
        entry["owner"]["pod"] = pod;
        entry
    }

    struct Pool {
        list: SharedList,
        version: u64,
    }

    impl Pool {
        fn new() -> Pool {
            Pool {
                list: SharedList::default(),
                version: 10,
            }
        }

        /// Reads the next version of the pool.
        fn read(
            &mut self,
            entries: &[Value],
            held: &BTreeMap<IpAddr, ReservedAddress>,
        ) -> Vec<Ownership> {
            self.version += 1;
            self.read_version(self.version, entries, held, false)
        }

        fn read_version(
            &mut self,
            version: u64,
            entries: &[Value],
            held: &BTreeMap<IpAddr, ReservedAddress>,
            was_held: bool,
        ) -> Vec<Ownership> {
            let status = json!({"ipAddresses": entries});
            let (entries, bad) = parse_entries(&status);
            assert_eq!(bad, [""; 0]);
            self.list.classify_entries(
                &status,
                &version.to_string().into(),
                &entries,
                held,
                |_, _| was_held,
            )
        }

        fn version(&self) -> Name {
            self.version.to_string().into()
        }
    }

    #[test]
    fn an_entry_is_ours_if_the_ledger_agrees_whoever_wrote_it() {
        let mut pool = Pool::new();
        let entries = [
            own(2, "s", 0),
            own(3, "s", 1),
            allocated(4, "s", 2),
            own(5, "s", 7),
            own(6, "t", 0),
        ];
        let held = held(&[(2, "s", 0), (3, "s", 2), (4, "s", 2), (9, "s", 7)]);
        let ownership = pool.read(&entries, &held);
        assert_eq!(
            ownership,
            [
                Ownership::Ours,
                Ownership::Others,
                Ownership::Ours,
                Ownership::Others,
                Ownership::Others
            ]
        );
    }

    #[test]
    fn a_released_entry_is_another_owners_as_long_as_a_pod_uses_it() {
        let mut pool = Pool::new();
        let both = held(&[(2, "s", 0), (3, "s", 1)]);
        let none = held(&[]);
        let entries = [own(2, "s", 0), allocated(3, "s", 1)];
        assert_eq!(pool.read(&entries, &both), [Ownership::Ours; 2]);
        assert_eq!(
            pool.read(&entries, &none),
            [Ownership::Released, Ownership::Others]
        );
        // The Pod is gone, and the agent has removed it from the entry.
        assert_eq!(
            pool.read(&[own(2, "s", 0), own(3, "s", 1)], &none),
            [Ownership::Released; 2]
        );
        // The ledger has given the address to another ordinal meanwhile.
        assert_eq!(
            pool.read(&[own(2, "s", 0)], &held(&[(2, "t", 0)])),
            [Ownership::Released]
        );
        // Once the list was seen without the entry, an equal one is another owner's.
        pool.read(&[], &none);
        assert_eq!(pool.read(&[own(2, "s", 0)], &none), [Ownership::Others]);
    }

    #[test]
    fn an_entry_that_is_being_written_is_ours_before_any_version_shows_it() {
        let mut pool = Pool::new();
        let ours = held(&[(2, "s", 0)]);
        pool.read(&[], &ours);
        let entries = missing(2, "s", 0);
        pool.list.record_pending_write(&pool.version(), &entries);
        // The old version is read again, the ledger releases the address, and then the write shows.
        pool.read_version(pool.version, &[], &held(&[]), false);
        assert_eq!(
            pool.read(&[own(2, "s", 0)], &held(&[])),
            [Ownership::Released]
        );
        // A write that failed leaves nothing behind.
        let mut pool = Pool::new();
        pool.read(&[], &ours);
        let listed_before = pool.list.filter_listed_before(&entries);
        pool.list.record_pending_write(&pool.version(), &entries);
        pool.list.roll_back_write(&entries, &listed_before);
        assert!(!pool.list.was_listed(ip(2), &of("s", 0)));
        assert_eq!(
            pool.read(&[own(2, "s", 0)], &held(&[])),
            [Ownership::Others]
        );
    }

    #[test]
    fn a_failed_write_does_not_hide_the_released_entry_that_it_was_to_replace() {
        let mut pool = Pool::new();
        let ours = held(&[(2, "s", 0)]);
        pool.read(&[own(2, "t", 0)], &held(&[(2, "t", 0)]));
        let entries = missing(2, "s", 0);
        pool.list.record_pending_write(&pool.version(), &entries);
        pool.list.roll_back_write(&entries, &BTreeSet::new());
        assert_eq!(pool.read(&[own(2, "t", 0)], &ours), [Ownership::Released]);
        // Nor does a write whose answer was lost.
        pool.list.record_pending_write(&pool.version(), &entries);
        assert_eq!(pool.read(&[own(2, "t", 0)], &ours), [Ownership::Released]);
        assert_eq!(
            pool.read(&[own(2, "s", 0)], &held(&[])),
            [Ownership::Others]
        );
    }

    #[test]
    fn a_previous_leaders_entries_are_recognized_by_history_in_the_first_version_only() {
        let none = held(&[]);
        let mut pool = Pool::new();
        assert_eq!(
            pool.read_version(11, &[own(2, "s", 0)], &none, true),
            [Ownership::Released]
        );
        let mut pool = Pool::new();
        assert_eq!(
            pool.read_version(11, &[own(2, "s", 0)], &none, false),
            [Ownership::Others]
        );
        assert_eq!(
            pool.read_version(12, &[own(2, "s", 0), own(3, "s", 1)], &none, true),
            [Ownership::Others; 2]
        );
    }

    #[test]
    fn a_list_that_was_restored_to_an_older_state_is_read_as_if_it_were_the_first() {
        let mut pool = Pool::new();
        let ours = held(&[(2, "s", 0)]);
        let none = held(&[]);
        pool.read(&[], &ours);
        pool.list
            .record_pending_write(&pool.version(), &missing(2, "s", 0));
        // The write is lost, and versions restart from a lower one.
        assert_eq!(
            pool.read_version(5, &[own(3, "s", 1)], &ours, true),
            [Ownership::Released]
        );
        // So it is not mistaken for an entry that is listed already, when another writer has an
        // equal one.
        assert_eq!(pool.read_version(6, &[], &none, false), []);
        assert_eq!(
            pool.read_version(7, &[own(2, "s", 0)], &none, false),
            [Ownership::Others]
        );
    }

    #[test]
    fn a_dropped_entry_is_restored_if_the_same_pod_is_bound() {
        let mut pool = Pool::new();
        let ours = held(&[(2, "s", 0), (3, "s", 1)]);
        pool.read(&[allocated(2, "s", 0), own(3, "s", 1)], &ours);
        pool.read(&[], &ours);
        assert_eq!(
            pool.list.build_entry(ip(2), &ours[&ip(2)]),
            allocated(2, "s", 0)
        );
        assert_eq!(pool.list.build_entry(ip(3), &ours[&ip(3)]), own(3, "s", 1));
        // No Pod is bound any more, or another ordinal holds the address.
        let nobody = ReservedAddress {
            pod: None,
            ..ours[&ip(2)].clone()
        };
        assert_eq!(pool.list.build_entry(ip(2), &nobody), own(2, "s", 0));
        let other = ReservedAddress {
            ordinal: of("t", 0),
            ..ours[&ip(2)].clone()
        };
        assert_eq!(pool.list.build_entry(ip(2), &other), own(2, "t", 0));
    }
}
