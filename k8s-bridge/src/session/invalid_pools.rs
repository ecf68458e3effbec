//! Pools that cannot be declared in a restored ledger.
//!
//! Such a pool may have been valid before the restore, with ranges that the snapshot lacks. Their
//! addresses cannot be imported, so the pool would allocate them again once it is corrected. The
//! claims do not show whether any is in use, because most are collected only in known ranges.

use holdfast_k8s_client::Live;
use holdfast_k8s_objects::Kind;
use holdfast_k8s_objects::key::Key;
use holdfast_k8s_objects::problem::FieldProblem;
use holdfast_k8s_translate::{self as translate, Accepted};
use holdfast_statemachine::Action;
use holdfast_statemachine::command::ObjectId;

use crate::ledger::term_ledger::TermLedger;
use crate::watch::Cache;

/// A pool's action. As in the reconciler, the last accepted values replace invalid annotations.
pub fn translate_pool(ledger: &TermLedger, live: &Live) -> Result<Action, FieldProblem> {
    let pool = live.object.as_ref().map_err(FieldProblem::clone)?;
    let accepted = ledger.read(|ledger| Accepted::of(ledger.tables(), pool));

    match translate::translate(accepted, pool, None, &()) {
        Ok(translated) => Ok(translated
            .into_first_action()
            .expect("a valid pool has an action")),
        Err(mut problems) => Err(problems.swap_remove(0)),
    }
}

/// Names a pool that cannot be declared and has a range that the ledger lacks, with its problem.
pub async fn find_blocking_pool(ledger: &TermLedger, cache: &Cache) -> Option<String> {
    for (key, live) in [cache.list(Kind::IpPool), cache.list(Kind::ExternalIpPool)].concat() {
        if has_written_ranges(ledger, &key, &live) {
            continue;
        }

        let action = match translate_pool(ledger, &live) {
            Ok(action) => action,
            Err(problem) => return Some(problem.to_string()),
        };
        if let Err(rejection) = ledger.preview(&action).await {
            return Some(format!("{key}, which the ledger refuses: {rejection}"));
        }
    }
    None
}

/// Whether the ledger has this pool with each range that is written in it.
fn has_written_ranges(ledger: &TermLedger, key: &Key, live: &Live) -> bool {
    let pool = live.object.as_ref().ok();
    let written = pool.and_then(translate::list_written_ranges);
    let (Some(ObjectId::Pool(id)), Some(written)) = (key.object(), written) else {
        return false;
    };

    ledger.read(|ledger| {
        let row = ledger.tables().pools().get(&id);
        row.is_some_and(|row| {
            written
                .iter()
                .all(|range| row.wanted.ranges.contains(range))
        })
    })
}
