//! Builds an IPAMClaim's `status`, with the condition and the reasons of OVN-Kubernetes.

use std::net::IpAddr;

use holdfast_k8s_objects::reasons::{ConditionReason, ConditionType};
use holdfast_statemachine::command::ReservationId;
use holdfast_statemachine::{Ledger, Name, Waiting};
use serde_json::{Value, json};

use super::completion::Refusal;

const CONDITION: ConditionType = ConditionType::IPsAllocated;

fn list_conditions(status: &Value) -> impl Iterator<Item = &Value> {
    status["conditions"].as_array().into_iter().flatten()
}

/// Whether a claim's status says that it could not get its IPs.
pub fn is_claim_unallocated(status: &Value) -> bool {
    list_conditions(status).any(|it| it["type"] == json!(CONDITION) && it["status"] == "False")
}

/// Builds the status of the claim with this UID from its `live` one. `None` while there is nothing
/// to report.
///
/// A claim that waits keeps its `ips`, because they are what it waits for.
pub fn claim_status(
    ledger: &Ledger,
    (id, uid): (&ReservationId, &Name),
    refusal: Option<&Refusal>,
    (live, generation): (&Value, Option<i64>),
    now: &str,
) -> Option<Value> {
    let row = ledger
        .tables()
        .reservations()
        .get(id)
        .filter(|row| row.uid == *uid && row.spec.is_some());
    let addresses = if row.is_some() {
        ledger.claim_addresses(id)
    } else {
        Vec::new()
    };

    let mut status = json!({"ips": live["ips"].as_array().cloned().unwrap_or_default()});
    let (reason, message) = match (refusal, row) {
        (Some(refusal), _) => (ConditionReason::INTERNAL_ERROR, refusal.message.clone()),
        (None, Some(row)) if row.waiting.is_some() => {
            describe_wait(&ledger.reservation_waiting(id))?
        }
        (None, Some(row)) if row.pending.is_none() => {
            // It may still hold an IP of a family that its network no longer has.
            let pools = &row.spec.as_ref()?.pools;
            status["ips"] = addresses
                .iter()
                .filter_map(|address| format_cidr(ledger, pools, *address))
                .collect();
            (
                ConditionReason::SUCCESSFUL_ALLOCATION,
                "IP addresses successfully allocated".to_owned(),
            )
        }
        (None, _) => return None,
    };

    // During a live migration, that is the source.
    let users = addresses
        .iter()
        .flat_map(|address| ledger.attachments_of(*address));
    if let Some((_, oldest)) = users.min_by_key(|(_, row)| row.stamp.revision) {
        status["ownerPod"] = json!({"name": oldest.pod.name});
    }

    let holds = if reason == ConditionReason::SUCCESSFUL_ALLOCATION {
        "True"
    } else {
        "False"
    };
    let (own, others): (Vec<&Value>, Vec<&Value>) =
        list_conditions(live).partition(|it| it["type"] == json!(CONDITION));
    let since = own
        .iter()
        .find(|it| it["status"] == holds)
        .and_then(|it| it["lastTransitionTime"].as_str());
    let condition = json!({
        "type": CONDITION, "status": holds, "reason": reason, "message": message,
        "lastTransitionTime": since.unwrap_or(now), "observedGeneration": generation.unwrap_or_default(),
    });

    status["conditions"] = others.into_iter().cloned().chain([condition]).collect();
    Some(status)
}

/// `None` unless the address is in one of these pools.
fn format_cidr(ledger: &Ledger, pools: &[Name], address: IpAddr) -> Option<String> {
    let pool = ledger.tables().grants().get(&address)?.pool;
    let pool = ledger
        .tables()
        .pools()
        .get(&pool)
        .filter(|_| pools.contains(&pool.name))?;
    Some(format!(
        "{address}/{}",
        pool.wanted.subnet.as_ref()?.prefix_length
    ))
}

/// `None` for a wait that ends by itself in a moment.
fn describe_wait(waiting: &[Waiting]) -> Option<(ConditionReason, String)> {
    let text = waiting
        .iter()
        .map(ToString::to_string)
        .collect::<Vec<_>>()
        .join("; ");
    Some(match waiting.first()? {
        Waiting::Queued | Waiting::NotAdopted => return None,
        Waiting::Exhausted { .. } | Waiting::NoBlock { .. } | Waiting::Barred(_) => {
            (ConditionReason::SUBNET_EXHAUSTED, text)
        }
        Waiting::AddressHeld { .. }
        | Waiting::AddressOutside { .. }
        | Waiting::AddressWithheld { .. } => (
            ConditionReason::IP_ADDRESS_CONFLICT,
            format!("{text}; to get other IPs, set status.ips to []"),
        ),
        _ => (ConditionReason::INTERNAL_ERROR, text),
    })
}
