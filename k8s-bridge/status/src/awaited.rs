//! Classifies a status update by who is waiting for it.

use std::collections::{BTreeSet, HashMap};

use holdfast_k8s_objects::Kind;
use holdfast_statemachine::Name;
use serde_json::Value;

use super::listed_address::listed_items;

/// The party that waits for a status update.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Awaited {
    /// Nobody: the update only changes which Pods use their addresses, the free count, or the
    /// reasons of conditions.
    ByNobody,
    /// Pods of these Namespaces, for the addresses that their StatefulSets got.
    ByPods(BTreeSet<Name>),
    /// An Egress's traffic, for its IP and its Node; or a user, for the result of an edit of
    /// `spec`.
    ByOthers,
}

/// Classifies the update from the current status `there` to `wanted`.
pub fn awaited(kind: Kind, there: &Value, wanted: &Value) -> Awaited {
    let differs = |field: &str| there.get(field) != wanted.get(field);
    let is_moved = || {
        ["egressNode", "egressIP", "egressIPs"]
            .into_iter()
            .any(differs)
    };
    if kind == Kind::Egress && is_moved() || spec_conditions(there) != spec_conditions(wanted) {
        return Awaited::ByOthers;
    }
    if kind == Kind::IpPool {
        classify_reservation_changes(there, wanted)
    } else {
        Awaited::ByNobody
    }
}

/// Classifies the addresses that the current status does not list for the same ordinal. An address
/// that has passed to another owner counts too, because the previous owner's Pod must not take it
/// from the list.
fn classify_reservation_changes(there: &Value, wanted: &Value) -> Awaited {
    let ordinal = |item: &'_ Value| item.pointer("/owner/statefulSet").cloned();
    let shown: HashMap<&str, &Value> = listed_items(there)
        .iter()
        .filter_map(|item| Some((item.get("ipAddress")?.as_str()?, item)))
        .collect();
    let mut namespaces = BTreeSet::new();
    for item in listed_items(wanted) {
        let shown = item
            .get("ipAddress")
            .and_then(Value::as_str)
            .and_then(|address| shown.get(address));
        if ordinal(item) == shown.and_then(|item| ordinal(item)) {
            continue;
        }

        // An owner without a Namespace, such as an IPAMClaim, may be a tenant's too. Its address
        // counts for the previous ordinal, or a loop of such owners would escape every limit.
        let namespace = owner_namespace(item).or_else(|| owner_namespace(shown?));
        namespaces.extend(namespace.map(Name::from));
    }

    if namespaces.is_empty() {
        Awaited::ByNobody
    } else {
        Awaited::ByPods(namespaces)
    }
}

/// The Namespace of the StatefulSet or the Pod that owns an entry.
fn owner_namespace(item: &Value) -> Option<&str> {
    item.pointer("/owner/statefulSet/namespace")
        .or_else(|| item.pointer("/owner/pod/namespace"))?
        .as_str()
}

/// The conditions that respond to the spec. `Exhausted` is excluded: it changes with address usage.
fn spec_conditions(status: &Value) -> Vec<[Option<&Value>; 3]> {
    let conditions = status
        .get("conditions")
        .and_then(Value::as_array)
        .into_iter()
        .flatten();
    let answers = conditions.filter(|condition| condition["type"] != "Exhausted");
    answers
        .map(|condition| ["type", "status", "observedGeneration"].map(|field| condition.get(field)))
        .collect()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    /// An entry for an ordinal, or for an owner without one.
    fn entry(address: &str, ordinal: Option<u32>, pod: Option<&str>) -> Value {
        let mut owner = json!({});
        if let Some(index) = ordinal {
            owner["statefulSet"] = json!({"namespace": "db", "name": "pg", "index": index});
        }
        if let Some(name) = pod {
            owner["pod"] = json!({"namespace": "db", "name": name});
        }
        json!({"ipAddress": address, "owner": owner})
    }

    fn pool(entries: &[Value], ready: &str, generation: u64, exhausted: &str) -> Value {
        let conditions = json!([
            {"type": "Exhausted", "status": exhausted, "observedGeneration": generation},
            {"type": "Ready", "status": ready, "observedGeneration": generation, "message": exhausted},
        ]);
        json!({"ipAddresses": entries, "usage": {"used": entries.len()}, "conditions": conditions})
    }

    #[test]
    fn reservations_and_answers_to_edits_are_awaited_and_the_use_of_addresses_is_not() {
        let first = entry("10.0.0.2", Some(0), None);
        let there = pool(
            &[first.clone(), entry("10.0.0.3", None, Some("vm"))],
            "True",
            1,
            "False",
        );
        let pods = || Awaited::ByPods(["db".into()].into());
        let with = |entries: &[Value]| pool(entries, "True", 1, "False");
        let only = [first.clone()];
        for (what, wanted, expected) in [
            (
                "a Pod runs",
                with(&[entry("10.0.0.2", Some(0), Some("pg-0"))]),
                Awaited::ByNobody,
            ),
            ("an address is released", with(&[]), Awaited::ByNobody),
            (
                "a Pod without an ordinal comes",
                with(&[first.clone(), entry("10.0.0.4", None, Some("x"))]),
                Awaited::ByNobody,
            ),
            (
                "the last address is taken",
                pool(&only, "True", 1, "True"),
                Awaited::ByNobody,
            ),
            (
                "an ordinal gets an address",
                with(&[first.clone(), entry("10.0.0.4", Some(1), None)]),
                pods(),
            ),
            (
                "the address is another ordinal's",
                with(&[entry("10.0.0.2", Some(1), None)]),
                pods(),
            ),
            (
                "the address is another owner's",
                with(&[entry("10.0.0.2", None, Some("vm"))]),
                pods(),
            ),
            (
                "the address is an IPAMClaim's",
                with(&[json!({"ipAddress": "10.0.0.2", "owner": {"name": "IPAMClaim vms/a"}})]),
                pods(),
            ),
            (
                "the pool is no longer in force",
                pool(&only, "False", 1, "False"),
                Awaited::ByOthers,
            ),
            (
                "an edit was read",
                pool(&only, "True", 2, "False"),
                Awaited::ByOthers,
            ),
        ] {
            assert_eq!(awaited(Kind::IpPool, &there, &wanted), expected, "{what}");
        }
        assert_eq!(
            awaited(Kind::IpPool, &Value::Null, &there),
            Awaited::ByOthers
        );
    }

    #[test]
    fn the_address_and_the_node_of_an_egress_are_awaited_and_new_reasons_are_not() {
        let egress = |node: &str, message: &str| {
            let assigned = json!({"type": "IPAssigned", "status": "True", "message": message});
            json!({"egressNode": node, "egressIP": "1.1.1.2", "conditions": [assigned]})
        };
        assert_eq!(
            awaited(Kind::Egress, &egress("a", "one"), &egress("a", "two")),
            Awaited::ByNobody
        );
        assert_eq!(
            awaited(Kind::Egress, &egress("a", "one"), &egress("b", "one")),
            Awaited::ByOthers
        );
    }
}
