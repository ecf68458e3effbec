//! Index of Pod-to-ordinal bindings.

use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

use crate::Tables;
use crate::holder::PodRef;
use crate::object::ReservationId;
use crate::packed::PackedMap;
use crate::row::BoundPod;

/// An ordinal of a reservation.
pub(in crate::ledger) type Ordinal = (ReservationId, u32);

/// The ordinals of Pods, by UID and by name.
#[derive(Clone, Debug, Default, PartialEq)]
pub(in crate::ledger) struct Bindings {
    by_uid: HashIndex,
    /// Only Pods whose names do not end in their ordinals, as Kubernetes' own names do.
    by_name: HashIndex,
}

fn uid_hash(uid: &str) -> u64 {
    xxh3_64(uid.as_bytes())
}

fn name_hash(namespace: &str, name: &str) -> u64 {
    xxh3_64_with_seed(name.as_bytes(), xxh3_64(namespace.as_bytes()))
}

/// Splits `NAME-ORDINAL`.
fn parse_statefulset_pod_name(name: &str) -> Option<(&str, u32)> {
    let (set, ordinal) = name.rsplit_once('-')?;
    Some((set, ordinal.parse().ok()?))
}

fn name_encodes_ordinal(pod: &PodRef, (id, ordinal): &Ordinal) -> bool {
    pod.namespace == id.namespace
        && parse_statefulset_pod_name(&pod.name) == Some((id.encoded_name(), *ordinal))
}

fn bound_pod(tables: &Tables, at: &Ordinal) -> Option<PodRef> {
    Some(tables.ordinals().get(at)?.pod?.pod)
}

impl Bindings {
    pub(in crate::ledger) fn by_uid(&self, tables: &Tables, uid: &str) -> Option<Ordinal> {
        self.by_uid
            .get(uid_hash(uid))
            .into_iter()
            .find(|at| bound_pod(tables, at).is_some_and(|pod| pod.uid == uid))
    }

    /// A Pod on several networks has several bindings: R24.2.
    pub(in crate::ledger) fn all_by_uid(
        &self,
        tables: &Tables,
        uid: &str,
    ) -> Vec<(Ordinal, BoundPod)> {
        let with_pod = |at: Ordinal| tables.ordinals().get(&at)?.pod.map(|bound| (at, bound));
        self.by_uid
            .get(uid_hash(uid))
            .into_iter()
            .filter_map(with_pod)
            .filter(|(_, binding)| binding.pod.uid == uid)
            .collect()
    }

    pub(in crate::ledger) fn by_name(
        &self,
        tables: &Tables,
        namespace: &str,
        name: &str,
    ) -> Option<Ordinal> {
        let parsed = parse_statefulset_pod_name(name)
            .map(|(set, n)| (ReservationId::for_stateful_set(namespace, set), n));
        let mut candidates = parsed
            .into_iter()
            .chain(self.by_name.get(name_hash(namespace, name)));
        candidates.find(|at| {
            bound_pod(tables, at).is_some_and(|pod| pod.namespace == namespace && pod.name == name)
        })
    }

    pub(super) fn bind(&mut self, pod: &PodRef, at: &Ordinal) {
        self.by_uid.insert(uid_hash(&pod.uid), at);
        if !name_encodes_ordinal(pod, at) {
            self.by_name
                .insert(name_hash(&pod.namespace, &pod.name), at);
        }
    }

    pub(super) fn unbind(&mut self, pod: &PodRef, at: &Ordinal) {
        self.by_uid.remove(uid_hash(&pod.uid), at);
        self.by_name
            .remove(name_hash(&pod.namespace, &pod.name), at);
    }
}

/// Ordinals by the hash of a string, which takes less memory than the string. Collisions are
/// sorted, and resolved by reading the rows.
#[derive(Clone, Debug, Default, PartialEq)]
struct HashIndex(PackedMap<u64, Vec<Ordinal>>);

impl HashIndex {
    fn get(&self, hash: u64) -> Vec<Ordinal> {
        self.0.get(&hash).unwrap_or_default()
    }

    fn insert(&mut self, hash: u64, at: &Ordinal) {
        if let Some(mut all) = self.0.insert(&hash, &vec![at.clone()]) {
            all.push(at.clone());
            all.sort_unstable();
            self.0.insert(&hash, &all);
        }
    }

    fn remove(&mut self, hash: u64, at: &Ordinal) {
        let mut others = self.0.remove(&hash).unwrap_or_default();
        others.retain(|other| other != at);
        if !others.is_empty() {
            self.0.insert(&hash, &others);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Source;
    use crate::kinds::Kind;
    use crate::row::{OrdinalRow, Stamp};

    fn at(ordinal: u32) -> Ordinal {
        (ReservationId::for_stateful_set("default", "db"), ordinal)
    }

    #[test]
    fn a_pod_is_found_despite_a_misleading_name_or_hash_collision() {
        let pods = [
            ("default", "db-0"),
            ("default", "db-2"),
            ("default", "db-02"),
            ("other", "db-3"),
            ("default", "db"),
        ];
        let mut tables = Tables::default();
        let mut bindings = Bindings::default();
        for (ordinal, (namespace, name)) in (0..).zip(pods) {
            let namespace = namespace.into();
            let name = name.into();
            let uid = format!("uid-{ordinal}").into();
            let pod = PodRef {
                namespace,
                name,
                uid,
                container_id: None,
                interface: None,
            };
            bindings.bind(&pod, &at(ordinal));
            let pod = Some(BoundPod {
                pod,
                pools: Vec::new(),
                source: Source::Api,
            });
            let row = OrdinalRow {
                pod,
                retained: None,
                stamp: Stamp::default(),
                left: None,
            };
            OrdinalRow::set(&mut tables, &at(ordinal), Some(&row));
        }
        for (ordinal, (namespace, name)) in (0..).zip(pods) {
            assert_eq!(
                bindings.by_name(&tables, namespace, name),
                Some(at(ordinal)),
                "{namespace}/{name}"
            );
        }
        assert_eq!(bindings.by_name(&tables, "default", "db-1"), None);

        let hash = uid_hash("uid-2");
        bindings.by_uid.insert(hash, &at(0));
        bindings.by_uid.insert(hash, &at(3));
        bindings.by_uid.remove(hash, &at(3));
        assert_eq!(bindings.by_uid.get(hash), [at(0), at(2)]);
        assert_eq!(bindings.by_uid(&tables, "uid-2"), Some(at(2)));
    }
}
