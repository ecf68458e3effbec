//! Adds and removes Holdfast's entries in `status.ipAddresses`, preserving those of other writers.
//! Pure.

use std::collections::{BTreeMap, BTreeSet};

use holdfast_k8s_status::json_bytes;
use holdfast_statemachine::command::ReservationId;
use serde_json::{Map, Value};

use super::shared_list::Missing;

/// The result of a merge.
#[derive(Debug, Default, PartialEq)]
pub struct Merged {
    /// The whole status. `None` if nothing is to be written.
    pub status: Option<Value>,
    /// The added entries.
    pub added: Vec<Missing>,
    /// StatefulSets whose entries do not fit, and how many entries each has. None of them is added.
    pub too_large: BTreeMap<ReservationId, usize>,
}

/// Removes the entries at the indexes `released`, and appends the missing ones. Everything else is
/// preserved.
///
/// A StatefulSet's entries are added all or none, and the StatefulSet with the oldest grant goes
/// first. StatefulSets in `held_back` are skipped. Nothing is added that makes the status larger
/// than `largest` bytes.
pub fn merge_entries(
    status: &Value,
    released: &BTreeSet<usize>,
    missing: Vec<Missing>,
    held_back: &BTreeSet<ReservationId>,
    largest: usize,
) -> Merged {
    let mut sets: BTreeMap<ReservationId, Vec<Missing>> = BTreeMap::new();
    for one in missing {
        if !held_back.contains(&one.ordinal.0) {
            sets.entry(one.ordinal.0.clone()).or_default().push(one);
        }
    }
    if released.is_empty() && sets.is_empty() {
        return Merged::default();
    }

    let mut status = if status.is_object() {
        status.clone()
    } else {
        Value::Object(Map::new())
    };
    let list = &mut status["ipAddresses"];
    if !list.is_array() {
        *list = Value::Array(Vec::new());
    }
    if let Some(list) = list.as_array_mut() {
        let mut at = 0;
        list.retain(|_| {
            at += 1;
            !released.contains(&(at - 1))
        });
    }

    let mut merged = Merged::default();
    let mut bytes = json_bytes(&status);
    let mut order: Vec<_> = sets.into_iter().collect();
    order.sort_by_key(|(_, missing)| missing.iter().map(|one| one.since).min());
    for (id, missing) in order {
        // Each entry has a comma.
        let more: usize = missing.iter().map(|one| json_bytes(&one.entry) + 1).sum();
        if bytes + more > largest {
            merged.too_large.insert(id, missing.len());
            continue;
        }
        bytes += more;
        merged.added.extend(missing);
    }

    merged.added.sort_by_key(|one| one.address);
    if let Some(list) = status["ipAddresses"].as_array_mut() {
        list.extend(merged.added.iter().map(|one| one.entry.clone()));
    }
    merged.status = (!released.is_empty() || !merged.added.is_empty()).then_some(status);
    merged
}

#[cfg(test)]
mod tests {
    use holdfast_k8s_status::STATUS_MAX;
    use serde_json::json;

    use super::*;

    fn id(name: &str) -> ReservationId {
        ReservationId::for_stateful_set("db", name)
    }

    fn missing(set: &str, index: u32, last: u8, since: u64) -> Missing {
        Missing {
            address: [10, 0, 0, last].into(),
            ordinal: (id(set), index),
            entry: entry(set, index, last),
            since,
        }
    }

    fn entry(set: &str, index: u32, last: u8) -> Value {
        json!({
            "ipAddress": format!("10.0.0.{last}"),
            "phase": "Reserved",
            "owner": {"statefulSet": {"name": set, "namespace": "db", "index": index}},
        })
    }

    /// Entries of other writers. Odd and wrong ones stay as they are, too.
    fn foreign() -> Vec<Value> {
        vec![
            json!({"ipAddress": "010.0.0.3", "owner": {}}),
            json!({"ipAddress": "10.0.0.9", "phase": "Allocated", "owner": {"pod": {
                "containerID": "c9", "name": "p", "namespace": "db", "ifName": "eth0"}}, "of": "tomorrow"}),
            json!({"ipAddress": "10.0.0.4", "phase": "Preallocated", "owner": {"pod": null}}),
        ]
    }

    fn status(list: &[Value]) -> Value {
        json!({"ipAddresses": list, "usage": {"total": 10, "used": 3}, "more": [1, {"b": null}]})
    }

    /// The case; the list; the released places; missing entries; StatefulSets held back; the list
    /// after.
    type Row = (
        &'static str,
        Vec<Value>,
        Vec<usize>,
        Vec<Missing>,
        Vec<&'static str>,
        Option<Vec<Value>>,
    );

    #[test]
    fn own_entries_are_added_and_removed_and_others_stay() {
        let [odd, pod, old] = <[Value; 3]>::try_from(foreign()).expect("three");
        let e = entry;
        let m = missing;
        let rows: Vec<Row> = vec![
            (
                "nothing to do",
                vec![odd.clone(), pod.clone()],
                vec![],
                vec![],
                vec![],
                None,
            ),
            (
                "nothing there",
                vec![],
                vec![],
                vec![m("s", 0, 2, 1)],
                vec![],
                Some(vec![e("s", 0, 2)]),
            ),
            (
                "added behind all else, by address",
                vec![odd.clone(), pod.clone(), old.clone()],
                vec![],
                vec![m("s", 1, 6, 1), m("t", 0, 5, 2), m("s", 0, 7, 1)],
                vec![],
                Some(vec![
                    odd.clone(),
                    pod.clone(),
                    old.clone(),
                    e("t", 0, 5),
                    e("s", 1, 6),
                    e("s", 0, 7),
                ]),
            ),
            (
                "removed from its place",
                vec![
                    odd.clone(),
                    e("s", 0, 5),
                    pod.clone(),
                    e("s", 1, 6),
                    old.clone(),
                ],
                vec![1, 3],
                vec![],
                vec![],
                Some(vec![odd.clone(), pod.clone(), old.clone()]),
            ),
            (
                "an address that passes from one to another",
                vec![pod.clone(), e("s", 0, 5), old.clone()],
                vec![1],
                vec![m("t", 0, 5, 3)],
                vec![],
                Some(vec![pod.clone(), old.clone(), e("t", 0, 5)]),
            ),
            (
                "held back whole",
                vec![pod.clone()],
                vec![],
                vec![m("s", 0, 5, 1), m("s", 1, 6, 1), m("t", 0, 7, 2)],
                vec!["s"],
                Some(vec![pod.clone(), e("t", 0, 7)]),
            ),
            (
                "all held back",
                vec![pod.clone()],
                vec![],
                vec![m("s", 0, 5, 1)],
                vec!["s"],
                None,
            ),
        ];
        for (what, list, released, missing, held_back, expected) in rows {
            let released = released.into_iter().collect();
            let held_back = held_back.into_iter().map(id).collect();
            let merged = merge_entries(&status(&list), &released, missing, &held_back, STATUS_MAX);
            assert_eq!(merged.status, expected.map(|list| status(&list)), "{what}");
            assert_eq!(merged.too_large, BTreeMap::new(), "{what}");
        }
    }

    #[test]
    fn a_missing_list_is_made() {
        for there in [Value::Null, json!({}), json!({"ipAddresses": null})] {
            let merged = merge_entries(
                &there,
                &BTreeSet::new(),
                vec![missing("s", 0, 2, 1)],
                &BTreeSet::new(),
                STATUS_MAX,
            );
            assert_eq!(
                merged.status,
                Some(json!({"ipAddresses": [entry("s", 0, 2)]})),
                "{there}"
            );
        }
    }

    #[test]
    fn a_reservation_that_does_not_fit_waits_whole_and_a_smaller_one_is_written() {
        let there = status(&foreign());
        let all = || {
            vec![
                missing("s", 0, 5, 1),
                missing("s", 1, 6, 1),
                missing("t", 0, 7, 2),
            ]
        };
        let one = json_bytes(&entry("s", 0, 5)) + 1;
        let room = |entries: usize| {
            let largest = json_bytes(&there) + entries * one;
            let merged = merge_entries(&there, &BTreeSet::new(), all(), &BTreeSet::new(), largest);
            if let Some(status) = &merged.status {
                assert!(json_bytes(status) <= largest);
            }
            let added: Vec<_> = merged
                .added
                .iter()
                .map(|one| one.ordinal.0.encoded_name().to_string())
                .collect();
            (
                added.join(" "),
                merged
                    .too_large
                    .into_iter()
                    .map(|(id, count)| (id.encoded_name().to_string(), count))
                    .collect(),
            )
        };
        let waits = |sets: &[(&str, usize)]| {
            sets.iter()
                .map(|(set, n)| ((*set).to_owned(), *n))
                .collect::<Vec<_>>()
        };
        assert_eq!(room(0), (String::new(), waits(&[("s", 2), ("t", 1)])));
        assert_eq!(room(1), ("t".to_owned(), waits(&[("s", 2)])));
        assert_eq!(room(2), ("s s".to_owned(), waits(&[("t", 1)])));
        assert_eq!(room(3), ("s s t".to_owned(), waits(&[])));
    }
}
