//! Completes a desired `status` with data from the live object, and compares it with the current
//! one.

use std::collections::BTreeSet;

use holdfast_k8s_objects::reasons::{ConditionReason, ConditionType};
use holdfast_k8s_objects::{Kind, Manager};
use holdfast_statemachine::Name;
use serde_json::{Map, Value};

/// The most older Egresses that a message names.
const OLDER_MAX: usize = 3;
const NO_GATEWAY_MESSAGE: &str = "no traffic is SNATed, because the Egress gateway is off: set the chart's agent.egressGateway=true";

/// Why an object's current spec is not in effect.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Refusal {
    /// The machine-readable reason.
    pub reason: ConditionReason,
    /// A human-readable line.
    pub message: String,
    /// The `metadata.generation` that is refused.
    pub generation: Option<i64>,
}

/// The `observedGeneration` of the conditions in a status.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Observed {
    /// The ledger reflects this generation of the object.
    Generation(i64),
    /// The ledger does not reflect the current generation yet, so the conditions keep their value.
    Unchanged,
}

/// Whether the current status is newer than rows that last changed at `index`, and so must not be
/// overwritten.
///
/// An index from another writer or another Raft cluster proves nothing.
pub fn is_newer(there: &Value, managers: &[Manager], cluster: &str, index: u64) -> bool {
    is_newer_in("index", there, managers, cluster, index)
}

/// Like [`is_newer`], but compares `holdfast.<field>` with `at`.
pub fn is_newer_in(
    field: &str,
    there: &Value,
    managers: &[Manager],
    cluster: &str,
    at: u64,
) -> bool {
    let shown = there
        .get("holdfast")
        .and_then(|holdfast| holdfast.get(field)?.as_u64());
    let is_of_this_group =
        there.pointer("/holdfast/cluster").and_then(Value::as_str) == Some(cluster);
    is_of_this_group
        && !is_owned_only_by_others(managers, &["status", "holdfast", field])
        && shown.is_some_and(|shown| shown > at)
}

fn is_owned_only_by_others(managers: &[Manager], path: &[&str]) -> bool {
    let mut owners = managers
        .iter()
        .filter(|manager| manager.owns(path))
        .peekable();
    owners.peek().is_some() && owners.all(|manager| !manager.is_holdfast())
}

/// Puts a refusal into a status: as the condition `Ready` of a pool, `IPAllocated` of an Egress, or
/// `Accepted` of a StatefulSet's Reservation.
pub fn refuse(status: &mut Value, kind: Kind, refusal: &Refusal, now: &str) {
    let condition_type = match kind {
        Kind::Egress => ConditionType::IPAllocated,
        Kind::StatefulSet => ConditionType::Accepted,
        _ => ConditionType::Ready,
    };
    put_condition(status, condition_type, refusal, now);
}

/// Sets the condition `SpecWritten` of an Egress. It is present only while the API server rejects
/// the write of the allocated IP to `spec`.
pub fn spec_is_not_written(status: &mut Value, why: &str, generation: Option<i64>, now: &str) {
    let message = format!("failed to write the allocated IP to spec: {why}");
    put_condition(
        status,
        ConditionType::SpecWritten,
        &Refusal {
            reason: ConditionReason::WRITE_FAILED,
            message,
            generation,
        },
        now,
    );
}

/// Appends the condition `Ready` to an Egress that has `IPAssigned`. It is a copy of that, except
/// that it is never true without the gateway, because an assignment alone SNATs no traffic.
pub fn put_egress_ready(status: &mut Value, has_gateway: bool) {
    let Some(conditions) = status.get_mut("conditions").and_then(Value::as_array_mut) else {
        return;
    };
    let kind = ConditionType::Ready.to_string();
    conditions.retain(|condition| condition["type"] != *kind);

    let assigned = ConditionType::IPAssigned.to_string();
    let Some(mut ready) = conditions
        .iter()
        .find(|condition| condition["type"] == *assigned)
        .cloned()
    else {
        return;
    };
    ready["type"] = kind.into();
    if !has_gateway && ready["status"] == "True" {
        ready["status"] = "False".into();
        ready["reason"] = ConditionReason::NO_GATEWAY.to_string().into();
        ready["message"] = NO_GATEWAY_MESSAGE.into();
    }
    conditions.push(ready);
}

/// Puts the condition `AddressesUnique` into the status of an IPPool of which two Pods use one IP.
pub fn put_duplicate(status: &mut Value, message: String, now: &str) {
    let refusal = Refusal {
        reason: ConditionReason::DUPLICATE_ADDRESS,
        message,
        generation: None,
    };
    put_condition(status, ConditionType::AddressesUnique, &refusal, now);
}

/// Adds to the condition `TrafficPasses` of an Egress that a Pod lies outside all exempt ranges.
pub fn warn_of_pod_range(status: &mut Value, message: String, now: &str) {
    add_warning(
        status,
        ConditionType::TrafficPasses,
        ConditionReason::UNKNOWN_POD_RANGE,
        message,
        now,
    );
}

/// Adds to the condition `AppliedToAll` of an Egress that some of its Pods have floating IPs.
pub fn warn_of_floating_pods(status: &mut Value, now: &str) {
    let message = "some selected Pods leave from their floating IPs instead".to_owned();
    add_warning(
        status,
        ConditionType::AppliedToAll,
        ConditionReason::FLOATING_IP,
        message,
        now,
    );
}

/// Makes a condition false, or extends its message if it is there.
fn add_warning(
    status: &mut Value,
    condition_type: ConditionType,
    reason: ConditionReason,
    message: String,
    now: &str,
) {
    let mut conditions = status["conditions"].as_array_mut().into_iter().flatten();
    if let Some(measured) =
        conditions.find(|condition| condition["type"] == condition_type.to_string().as_str())
    {
        measured["message"] = format!(
            "{}; {message}",
            measured["message"].as_str().unwrap_or_default()
        )
        .into();
        return;
    }

    let refusal = Refusal {
        reason,
        message,
        generation: None,
    };
    put_condition(status, condition_type, &refusal, now);
}

/// Sets the condition `AppliedToAll` of an Egress that loses Pods to the `older` ones. If `older`
/// is `None`, the condition is copied from the current status `there`.
pub fn loses_pods(status: &mut Value, older: Option<&BTreeSet<Name>>, there: &Value, now: &str) {
    let condition_type = ConditionType::AppliedToAll;
    let message = match older {
        None => {
            let mut conditions = there["conditions"].as_array().into_iter().flatten();
            let before = conditions
                .find(|condition| condition["type"] == condition_type.to_string().as_str());
            before
                .and_then(|condition| condition["message"].as_str())
                .map(str::to_owned)
        }
        Some(older) if older.is_empty() => None,
        Some(older) => {
            let named: Vec<&str> = older.iter().take(OLDER_MAX).map(|name| &**name).collect();
            let es = if older.len() == 1 { "" } else { "es" };
            let others = if older.len() > OLDER_MAX {
                " and others"
            } else {
                ""
            };
            Some(format!(
                "some selected Pods use the older Egress{es} {}{others}",
                named.join(", ")
            ))
        }
    };
    if let Some(message) = message {
        let why = Refusal {
            reason: ConditionReason::OLDER_EGRESS,
            message,
            generation: None,
        };
        put_condition(status, condition_type, &why, now);
    }
}

/// Sets a condition to `False`, replacing the one of its type.
fn put_condition(status: &mut Value, condition_type: ConditionType, refusal: &Refusal, now: &str) {
    let condition_type = condition_type.to_string();
    let mut condition = Map::new();
    condition.insert("type".into(), condition_type.as_str().into());
    condition.insert("status".into(), "False".into());
    condition.insert("lastTransitionTime".into(), now.into());
    condition.insert("reason".into(), refusal.reason.to_string().into());
    condition.insert("message".into(), refusal.message.as_str().into());
    if let Some(generation) = refusal.generation {
        condition.insert("observedGeneration".into(), generation.into());
    }
    let condition = Value::Object(condition);
    if !status.is_object() {
        *status = Value::Object(Map::new());
    }
    let conditions = &mut status["conditions"];
    if !conditions.is_array() {
        *conditions = Value::Array(Vec::new());
    }
    let Some(conditions) = conditions.as_array_mut() else {
        return;
    };
    match conditions
        .iter_mut()
        .find(|condition| condition["type"] == *condition_type)
    {
        Some(there) => *there = condition,
        None => conditions.push(condition),
    }
}

/// Sets each condition's `observedGeneration`. Keeps the current `lastTransitionTime` unless its
/// `status` has changed.
pub fn complete(wanted: &mut Value, there: &Value, observed: Observed) {
    let before = there
        .get("conditions")
        .and_then(Value::as_array)
        .map_or(&[][..], Vec::as_slice);
    let conditions = wanted.get_mut("conditions").and_then(Value::as_array_mut);
    for condition in conditions.into_iter().flatten() {
        let before = before
            .iter()
            .find(|before| before["type"] == condition["type"]);
        let unless_flipped = before.filter(|before| before["status"] == condition["status"]);
        let since = unless_flipped.map(|before| &before["lastTransitionTime"]);
        if let Some(since) =
            since.filter(|since| since.as_str().is_some_and(|since| !since.is_empty()))
        {
            condition["lastTransitionTime"] = since.clone();
        }
        if condition.get("observedGeneration").is_some() {
            continue;
        }
        let generation = match observed {
            Observed::Generation(generation) => Some(generation.into()),
            Observed::Unchanged => before
                .and_then(|before| before.get("observedGeneration"))
                .cloned(),
        };
        if let Some(generation) = generation {
            condition["observedGeneration"] = generation;
        }
    }
}

/// Whether a status needs no write. `holdfast.index` and `holdfast.term` alone make no difference:
/// otherwise every entry and every election would lead to one.
pub fn is_up_to_date(there: &Value, wanted: &Value) -> bool {
    let (Some(there), Some(wanted)) = (there.as_object(), wanted.as_object()) else {
        return false;
    };
    there.len() == wanted.len()
        && wanted
            .iter()
            .all(|(name, wanted)| match (name.as_str(), there.get(name)) {
                (_, None) => false,
                ("holdfast", Some(there)) => {
                    there == wanted
                        || there["cluster"] == wanted["cluster"] && there["index"].is_u64()
                }
                (_, Some(there)) => there == wanted,
            })
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn manager(name: &str, fields: &Value) -> Manager {
        let value =
            json!({"manager": name, "subresource": "status", "fieldsV1": {"f:status": fields}});
        serde_json::from_value(value).expect("is one")
    }

    #[test]
    fn only_a_higher_index_from_the_same_cluster_is_newer() {
        let ours = vec![manager("holdfast", &json!({"f:holdfast": {"f:index": {}}}))];
        let others = vec![manager(
            "kubectl-edit",
            &json!({"f:holdfast": {"f:index": {}}}),
        )];
        let both = [ours.clone(), others.clone()].concat();
        for (cluster, shown, managers, expected) in [
            ("c", 11, &ours, true),
            ("c", 10, &ours, false),
            ("c", 9, &ours, false),
            ("other", 11, &ours, false),
            ("c", 11, &others, false),
            ("c", 11, &both, true),
            ("c", 11, &Vec::new(), true),
        ] {
            let there = json!({"holdfast": {"cluster": cluster, "index": shown}});
            assert_eq!(
                is_newer(&there, managers, "c", 10),
                expected,
                "{cluster} {shown} {managers:?}"
            );
        }
        for there in [
            json!(null),
            json!({}),
            json!({"holdfast": {"cluster": "c", "index": "11"}}),
        ] {
            assert!(!is_newer(&there, &[], "c", 10), "{there}");
        }
    }

    fn pool(ready: &str, time: &str, index: u64, used: u64) -> Value {
        json!({
            "usage": {"total": 10, "used": used},
            "conditions": [
                {"type": "Ready", "status": ready, "lastTransitionTime": time, "reason": "R", "message": "m"},
            ],
            "holdfast": {"cluster": "c", "index": index},
        })
    }

    #[test]
    fn a_status_that_differs_only_in_index_and_time_is_up_to_date() {
        let mut there = pool("True", "2026-01-01T00:00:00Z", 5, 1);
        there["conditions"][0]["observedGeneration"] = 3.into();
        let completed = |mut wanted: Value, observed| {
            complete(&mut wanted, &there, observed);
            wanted
        };
        let later = "2026-02-02T00:00:00Z";
        let wanted = completed(pool("True", later, 9, 1), Observed::Generation(3));
        assert!(is_up_to_date(&there, &wanted));
        assert_eq!(
            wanted["conditions"][0]["lastTransitionTime"],
            "2026-01-01T00:00:00Z"
        );
        assert!(is_up_to_date(
            &there,
            &completed(pool("True", later, 9, 1), Observed::Unchanged)
        ));
        assert!(!is_up_to_date(
            &there,
            &completed(pool("True", later, 9, 1), Observed::Generation(4))
        ));
        assert!(!is_up_to_date(
            &there,
            &completed(pool("True", later, 9, 2), Observed::Unchanged)
        ));
        // A condition that flips gets a new time.
        let flipped = completed(pool("False", later, 9, 1), Observed::Unchanged);
        assert!(!is_up_to_date(&there, &flipped));
        assert_eq!(flipped["conditions"][0]["lastTransitionTime"], later);
        // A field too many, and fields too few.
        let mut more = there.clone();
        more["egressNode"] = "n".into();
        assert!(!is_up_to_date(
            &more,
            &completed(pool("True", later, 9, 1), Observed::Unchanged)
        ));
        assert!(!is_up_to_date(&Value::Null, &pool("True", later, 9, 1)));
    }

    #[test]
    fn a_refusal_replaces_one_condition() {
        let refusal = Refusal {
            reason: ConditionReason::MALFORMED,
            message: "spec.x: 1 is not allowed; expected 2".into(),
            generation: Some(4),
        };
        let now = "2026-03-03T00:00:00Z";
        let mut status = pool("True", "2026-01-01T00:00:00Z", 5, 1);
        let there = status.clone();
        refuse(&mut status, Kind::IpPool, &refusal, now);
        complete(&mut status, &there, Observed::Unchanged);
        let shown = json!({
            "type": "Ready", "status": "False", "lastTransitionTime": now, "reason": "Malformed",
            "message": "spec.x: 1 is not allowed; expected 2", "observedGeneration": 4,
        });
        assert_eq!(status["conditions"], json!([shown]));
        assert_eq!(status["usage"], there["usage"]);
        // The same refusal at a later time needs no write.
        let mut again = status.clone();
        refuse(&mut again, Kind::IpPool, &refusal, "2026-04-04T00:00:00Z");
        complete(&mut again, &status, Observed::Unchanged);
        assert!(is_up_to_date(&status, &again));
        // An object that the ledger does not know gets this condition alone.
        let mut empty = Value::Null;
        refuse(&mut empty, Kind::Egress, &refusal, now);
        assert_eq!(empty["conditions"][0]["type"], "IPAllocated");
        assert_eq!(empty.as_object().map(Map::len), Some(1));
    }
}
