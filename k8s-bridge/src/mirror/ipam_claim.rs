//! Writes the status of an IPAMClaim.

use holdfast_k8s_status::{claim_status, json_bytes, time_of};
use holdfast_k8s_translate::{self as translate, Accepted};
use holdfast_statemachine::command::ReservationId;
use jiff::Timestamp;
use serde_json::Value;
use tokio::time::Instant;

use super::pass::{Next, Part, Pass};
use super::requests::put_status;
use crate::ledger::term_ledger::TermLedger;

/// The pass's own state is the status that was last sent.
pub async fn write_claim_status(ledger: &TermLedger, pass: &mut Pass<Option<Value>>) -> Next {
    let Some(live) = pass.newest_version() else {
        return Next::Gone;
    };
    let objects = pass.context.objects.clone();
    let key = pass.key.clone();
    let Ok(object) = &live.object else {
        return Next::UpToDate;
    };
    let namespace = objects.cache.namespace(&key.namespace);
    let translated =
        translate::translate(Accepted::default(), object, namespace.as_ref(), &*objects);
    if translated.is_ok_and(|translated| translated.actions.is_empty()) {
        // Its network is missing, or another IPAM's.
        return Next::UpToDate;
    }
    // Releases of the CRD before v0.5 prune all but `ips`, so the live status may never become the
    // one that was sent.
    let is_as_written = pass
        .state
        .written
        .as_ref()
        .is_some_and(|it| it.resource_version == live.resource_version);
    let current = pass
        .state
        .extra
        .as_ref()
        .filter(|_| is_as_written)
        .unwrap_or(&live.status);
    let id = ReservationId::for_claim(&key.namespace, &key.name);
    let refusal = pass.context.feedback.refusal(&key);
    let is_reconciled = pass
        .context
        .queues
        .reconciled_claims
        .contains(&key, &live.resource_version);
    if live.has_user_written_ips() && refusal.is_none() && !is_reconciled {
        // The reconciler must see the user's IPs first. It then queues the claim again.
        return Next::UpToDate;
    }

    let now = time_of(Timestamp::now().as_second());
    let wanted = ledger.read(|it| {
        claim_status(
            it,
            (&id, &live.uid),
            refusal.as_ref(),
            (current, live.generation),
            &now,
        )
    });
    let Some(wanted) = wanted.filter(|wanted| wanted != current) else {
        return Next::UpToDate;
    };
    let began = Instant::now();
    if let Some(at) = pass.reserve_write(Part::Status, began) {
        return Next::At(at);
    }
    match put_status(&objects.client, &key, &live.resource_version, &wanted).await {
        Ok(written) => {
            pass.record_status_write(json_bytes(&wanted), began);
            pass.state.answered(written.clone());
            pass.state.written = Some(written);
            pass.state.extra = Some(wanted);
            Next::UpToDate
        }
        Err(failure) => pass.handle_failure(failure).await.unwrap_or(Next::Status),
    }
}
