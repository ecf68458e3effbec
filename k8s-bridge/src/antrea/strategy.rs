//! The write strategy of mode `antrea`: updates `IPPool.status.ipAddresses`.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use holdfast_k8s_client::Live;
use holdfast_k8s_objects::Kind;
use holdfast_k8s_objects::key::Key;
use holdfast_k8s_objects::reasons::EventReason;
use holdfast_k8s_status::{Awaited, json_bytes};
use holdfast_statemachine::command::ReservationId;
use holdfast_statemachine::{Name, PoolId, PoolKind, Revision};
use tokio::time::Instant;
use tracing::warn;

use super::observe::record_foreign_entries;
use super::pool_view::{PoolView, UnlistedCause};
use super::shared_list::SharedList;
use crate::events::Event;
use crate::events::unlisted::{Change, MissingReason};
use crate::ledger::term_ledger::TermLedger;
use crate::mirror::{Failure, Next, Pass, Strategy, put_status};

/// The most writes in one pass while they fail with conflicts.
const ATTEMPTS: usize = 16;
/// The delay after that many conflicts, so that other writers get through.
const CONFLICT_BACKOFF: Duration = Duration::from_millis(20);
/// The minimum interval between two observations of one list, unless a reservation may be waiting
/// for one. Agents change the list for each Pod, and each observation is a log entry.
const OBSERVE_INTERVAL: Duration = Duration::from_millis(100);

/// Adds and removes Holdfast's entries in the lists of IPPools. Nothing else is written in this
/// mode.
pub struct Antrea {
    ledger: TermLedger,
}

/// The state of one pool between passes.
#[derive(Debug, Default)]
pub struct ExtraState {
    list: SharedList,
    /// The invalid entries that have been reported.
    bad_entries: BTreeSet<String>,
    /// When the list was last recorded in the ledger.
    observed_at: Option<Instant>,
}

impl Strategy for Antrea {
    type ExtraState = ExtraState;

    async fn write_spec(&self, pass: &mut Pass<ExtraState>) -> Next {
        if pass.key.kind == Kind::IpPool {
            Next::Status
        } else {
            Next::UpToDate
        }
    }

    async fn write_status(&self, pass: &mut Pass<ExtraState>) -> Next {
        for _ in 0..ATTEMPTS {
            let Some(live) = pass.newest_version() else {
                report_unlisted(pass, 0, BTreeMap::new());
                return Next::Gone;
            };
            let Some(view) = self.build_view(pass, live) else {
                return Next::UpToDate;
            };

            let (merged, unlisted) = view.merge_with_ledger(&pass.state.extra.list);
            report_unlisted(pass, view.revision, unlisted);
            let Some(status) = merged.status else {
                return self.observe_if_due(pass, &view).await;
            };

            let bytes = json_bytes(&status);
            // Agents wait for a new entry before they start a Pod. Nothing waits for a removal.
            let namespaces: BTreeSet<Name> = merged
                .added
                .iter()
                .map(|added| added.ordinal.0.namespace.clone())
                .collect();
            let awaited = if namespaces.is_empty() {
                Awaited::ByNobody
            } else {
                Awaited::ByPods(namespaces)
            };
            if let Some(at) = pass.reserve_status_write(bytes, awaited, Instant::now()) {
                return match self.observe_if_due(pass, &view).await {
                    Next::At(earlier) => Next::At(earlier.min(at)),
                    _ => Next::At(at),
                };
            }

            let version = &view.live.resource_version;
            let listed_before = pass.state.extra.list.filter_listed_before(&merged.added);
            pass.state
                .extra
                .list
                .record_pending_write(version, &merged.added);

            let began = Instant::now();
            match put_status(&pass.context.objects.client, &pass.key, version, &status).await {
                Ok(live) => {
                    pass.record_status_write(bytes, began);
                    pass.state.answered(live);
                }
                Err(failure) => {
                    if matches!(failure, Failure::Conflict) {
                        pass.state
                            .extra
                            .list
                            .roll_back_write(&merged.added, &listed_before);
                    }
                    if let Some(next) = pass.handle_failure(failure).await {
                        return next;
                    }
                }
            }
        }

        if let Some(live) = pass.newest_version()
            && let Some(view) = self.build_view(pass, live)
        {
            self.observe_if_due(pass, &view).await;
        }
        Next::At(Instant::now() + CONFLICT_BACKOFF.mul_f64(rand::random_range(0.5..1.5)))
    }
}

impl Antrea {
    pub fn new(ledger: TermLedger) -> Antrea {
        Antrea { ledger }
    }

    fn build_view(&self, pass: &mut Pass<ExtraState>, live: Arc<Live>) -> Option<PoolView> {
        let id = PoolId {
            kind: PoolKind::IpPool,
            name: pass.key.name.clone(),
        };
        let list = &mut pass.state.extra.list;
        let view = PoolView::new(&self.ledger, &pass.context.objects.cache, list, &id, live)?;
        warn_bad_entries(pass, &view);
        Some(view)
    }

    async fn observe_if_due(&self, pass: &mut Pass<ExtraState>, view: &PoolView) -> Next {
        if view.is_observed {
            return Next::UpToDate;
        }
        let now = Instant::now();
        let memory = &mut pass.state.extra;
        if let Some(at) = memory
            .observed_at
            .map(|at| at + OBSERVE_INTERVAL)
            .filter(|at| *at > now)
            && !view.may_block_reservation(&self.ledger)
        {
            return Next::At(at);
        }
        memory.observed_at = Some(now);
        let context = &pass.context;
        record_foreign_entries(
            &self.ledger,
            &context.objects.cache,
            &context.feedback.report,
            &pass.key,
            view,
        )
        .await
    }
}

/// Warns, once each, of entries that are ignored, or that fail every allocation of the agents.
fn warn_bad_entries(pass: &mut Pass<ExtraState>, view: &PoolView) {
    for why in view.bad_entries.difference(&pass.state.extra.bad_entries) {
        warn!(pool = %pass.key, why, "ignoring an invalid entry in IPPool status.ipAddresses");
        let note = format!("ignoring an entry in status.ipAddresses: {why}");
        let event = Event::new(
            pass.key.clone(),
            view.live.uid.clone(),
            EventReason::BadEntry,
            note,
        );
        pass.context.feedback.recorder.record(event);
    }
    pass.state.extra.bad_entries.clone_from(&view.bad_entries);
}

/// Records the StatefulSets whose addresses are not listed, so that their Reservations report it.
/// Emits a Warning where an operator must act.
fn report_unlisted(
    pass: &Pass<ExtraState>,
    revision: Revision,
    unlisted: BTreeMap<ReservationId, UnlistedCause>,
) {
    let context = &pass.context;
    let pool = &pass.key;
    let lack = |unlisted: UnlistedCause| MissingReason {
        why: unlisted.format_message(pool),
        is_persistent: unlisted.is_persistent(),
    };
    let lacks = unlisted
        .into_iter()
        .map(|(id, unlisted)| (id, lack(unlisted)))
        .collect();

    for Change { id, before, now } in context
        .feedback
        .unlisted
        .record_comparison(&pool.name, revision, lacks)
    {
        let key = Key::owner_of(&id);
        context.queues.queue_write(&key);
        if before == now {
            continue;
        }

        let (reason, note) = match now {
            Some(why) => (EventReason::Waiting, format!("waiting: {why}")),
            None => (
                EventReason::NoLongerWaiting,
                "no longer waiting for addresses".to_owned(),
            ),
        };
        context.feedback.report.change(|state| {
            if before.is_some_and(|before| {
                state.refused.get(&key) == Some(&format!("waiting: {before}"))
            }) {
                state.refused.remove(&key);
            }
            if reason == EventReason::Waiting {
                state.refused.insert(key.clone(), note.clone());
            }
        });

        let uid = context.objects.cache.uid(&key).unwrap_or_default();
        // Each new leader finds this again.
        context
            .feedback
            .recorder
            .record(Event::new(key, uid, reason, note).into_repetition(None));
    }
}
