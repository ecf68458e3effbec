//! Records other writers' `status.ipAddresses` entries in the ledger.

use std::time::Duration;

use holdfast_k8s_objects::key::Key;
use holdfast_k8s_translate::{self as translate, Accepted};
use holdfast_statemachine::command::{OwnerRef, ReleaseGrant};
use holdfast_statemachine::{Action, Waiting};
use tokio::time::Instant;
use tracing::{debug, warn};

use super::pool_view::PoolView;
use crate::diagnostics::report::Report;
use crate::ledger::Unproposed;
use crate::ledger::term_ledger::TermLedger;
use crate::mirror::Next;
use crate::watch::Cache;

/// The delay before a failed proposal is retried.
const RETRY_DELAY: Duration = Duration::from_millis(250);
/// The most Pods that are rebound in one entry.
const REBOUND_MAX: usize = 64;

/// Records the list's new entries in the ledger, and rebinds displaced Pods.
pub async fn record_foreign_entries(
    ledger: &TermLedger,
    cache: &Cache,
    report: &Report,
    pool: &Key,
    view: &PoolView,
) -> Next {
    // The ledger never takes an address from an ordinal whose Pod is bound. So displaced Pods are
    // unbound before the observation, and bound again after it, all in one entry.
    let (unbind, bind): (Vec<Action>, Vec<Action>) = view
        .displaced
        .iter()
        .take(REBOUND_MAX)
        .filter_map(|pod| build_rebind_actions(cache, pod))
        .unzip();
    let at = unbind.len();
    let observe = Action::Observe(view.unobserved.clone());
    let actions = unbind.into_iter().chain([observe]).chain(bind).collect();
    match ledger.propose(actions).await {
        Ok(outcomes) => {
            // The part that did not fit into one entry is proposed again.
            let observed = outcomes.get(at).and_then(|outcome| outcome.as_ref().ok());
            let is_more =
                observed.is_some_and(|outcome| outcome.waiting.contains(&Waiting::Queued));
            for rejection in outcomes.into_iter().filter_map(Result::err) {
                debug!(%pool, %rejection, "the ledger rejected an IPPool status entry from another writer");
            }
            if is_more {
                Next::At(Instant::now())
            } else {
                Next::UpToDate
            }
        }
        // The next leader reads the list again.
        Err(Unproposed::NotLeader) => Next::At(Instant::now() + RETRY_DELAY),
        Err(Unproposed::Again(why) | Unproposed::TooLarge(why)) => {
            warn!(%pool, why, will_retry = true, "failed to record IPPool status entries from other writers; retrying");
            report.failed(&why);
            Next::At(Instant::now() + RETRY_DELAY)
        }
    }
}

/// The actions that unbind a Pod and bind it again.
fn build_rebind_actions(cache: &Cache, pod: &Key) -> Option<(Action, Action)> {
    let live = cache.get(pod)?;
    let namespace = cache.namespace(&pod.namespace);
    let bind = translate::translate(
        Accepted::default(),
        live.object.as_ref().ok()?,
        namespace.as_ref(),
        &(),
    )
    .ok()?
    .into_first_action()?;
    if !matches!(bind, Action::Grant(_)) {
        return None;
    }
    let owner = OwnerRef::Pod(pod.namespace.clone(), pod.name.clone());
    let unbind = Action::ReleaseGrant(ReleaseGrant {
        owner,
        uid: live.uid.clone(),
        revision: None,
    });
    Some((unbind, bind))
}
