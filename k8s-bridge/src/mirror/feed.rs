//! Watches the ledger's changes, queues the affected objects, and emits Events.

use std::sync::Arc;
use std::time::Duration;

use holdfast_k8s_objects::key::Key;
use holdfast_k8s_objects::{Kind, Object};
use holdfast_k8s_translate as translate;
use holdfast_statemachine::command::ObjectId;
use holdfast_statemachine::row::Holder;
use holdfast_statemachine::{self as statemachine, Change, Name, PoolKind, Revision};
use tokio::time::{Instant, sleep_until};
use tracing::warn;

use super::affected::{Affected, StaleReasons, attached_pod};
use crate::events::feedback::Feedback;
use crate::events::{Event, from_changes};
use crate::gateway::GatewayView;
use crate::ledger::term_ledger::TermLedger;
use crate::watch::{Objects, WorkQueues};

/// The most changes that are read at once.
const BATCH: usize = 1_000;
/// Reasons are refreshed this long after the first change that may affect them, because one change
/// may affect the reasons of thousands of objects.
const REASON_REFRESH_DELAY: Duration = Duration::from_secs(1);
/// The numbers in Reservations are refreshed this long after the first change that may affect them.
const RESERVATION_REFRESH_DELAY: Duration = Duration::from_mins(1);
/// The interval between two such refreshes, which leaves most of the rate limit to real changes.
const RESERVATION_REFRESH_INTERVAL: Duration = Duration::from_millis(100);

/// Follows the ledger during one leader session.
pub struct Feed {
    ledger: TermLedger,
    objects: Arc<Objects>,
    queues: Arc<WorkQueues>,
    feedback: Arc<Feedback>,
    gateway: Option<Arc<GatewayView>>,
    /// The changes read so far of an entry that may have more.
    entry: Vec<Change>,
    /// The objects with stale condition reasons, and when to queue them.
    reasons: StaleReasons,
    reasons_at: Option<Instant>,
}

impl Feed {
    pub fn new(
        ledger: TermLedger,
        objects: Arc<Objects>,
        queues: Arc<WorkQueues>,
        feedback: Arc<Feedback>,
    ) -> Feed {
        let entry = Vec::new();
        let reasons = StaleReasons::default();
        Feed {
            ledger,
            objects,
            queues,
            feedback,
            gateway: None,
            entry,
            reasons,
            reasons_at: None,
        }
    }

    /// Lets Events say why a Node cannot serve a pool.
    pub fn with_gateway(self, gateway: Option<Arc<GatewayView>>) -> Feed {
        Feed { gateway, ..self }
    }

    /// Runs until the future is dropped.
    pub async fn run(mut self) {
        let mut revision = self.ledger.revision();
        let mut after = self.ledger.start_revision();
        loop {
            let now = *revision.borrow_and_update();
            after = self.process_changes(after, now).await;
            let reasons_at = self.reasons_at;
            let reasons_are_due = async {
                match reasons_at {
                    Some(at) => sleep_until(at).await,
                    None => std::future::pending().await,
                }
            };
            tokio::select! {
                changed = revision.changed() => if changed.is_err() {
                    // The replica has ended, and the process ends with it.
                    std::future::pending::<()>().await;
                },
                () = reasons_are_due => {
                    self.reasons_at = None;
                    let reasons = std::mem::take(&mut self.reasons);
                    self.queues.mirror.add_all(reasons.keys(&self.ledger));
                    for (at, key) in (0..).zip(reasons.stateful_sets(&self.ledger)) {
                        self.queues.reservations.add_after(key, RESERVATION_REFRESH_DELAY + RESERVATION_REFRESH_INTERVAL * at);
                    }
                }
            }
        }
    }

    /// Processes the changes in `(after, now]`, and returns the last revision. It yields after each
    /// batch.
    async fn process_changes(&mut self, mut after: Revision, now: Revision) -> Revision {
        while after < now {
            tokio::task::yield_now().await;
            after = match self.ledger.changes(after, BATCH) {
                Ok(changes) if changes.is_empty() => break,
                Ok(changes) => {
                    self.forward_traces(&changes);
                    self.queue_affected(&changes);
                    self.queue_reconciles(&changes);
                    let last = changes.last().map_or(now, |change| change.revision);
                    self.record_events(changes, last >= now);
                    last
                }
                Err(gap) => {
                    warn!(%gap, "missed ledger changes; resyncing all objects");
                    self.entry.clear();
                    for kind in WorkQueues::MIRRORED {
                        self.queues.mirror.add_all(self.objects.cache.keys(kind));
                    }
                    let reservations = self.ledger.read(|ledger| {
                        ledger
                            .tables()
                            .reservations()
                            .keys()
                            .map(Key::owner_of)
                            .collect::<Vec<_>>()
                    });
                    for key in reservations {
                        self.queues.queue_write(&key);
                    }
                    let pods: Vec<Key> = self.ledger.read(|ledger| {
                        ledger
                            .grants_of_pods()
                            .filter_map(|row| attached_pod(&row.holder))
                            .collect()
                    });
                    self.queues.reconcile.add_all(pods);
                    now
                }
            };
        }
        after
    }

    /// This comes before the objects are queued, so that their next passes find the traces.
    fn forward_traces(&self, changes: &[Change]) {
        for entry in changes.chunk_by(|one, next| one.index == next.index) {
            let Some(trace) = self.ledger.trace(entry[0].index) else {
                continue;
            };
            for key in Affected::from_changes(entry).keys(&self.ledger) {
                self.queues.traces.add(key, trace.clone());
            }
        }
    }

    fn queue_affected(&mut self, changes: &[Change]) {
        let mut affected = Affected::from_changes(changes);
        if !affected.reasons.is_empty() {
            self.reasons_at
                .get_or_insert(Instant::now() + REASON_REFRESH_DELAY);
            self.reasons.merge(std::mem::take(&mut affected.reasons));
        }
        for key in affected.reservations.iter().map(Key::owner_of) {
            self.queues.queue_write(&key);
            self.queues.queue_record(&key);
        }
        self.queues
            .reconcile
            .add_all(affected.pods_to_reconcile(&self.ledger));

        let keys = affected.keys(&self.ledger);
        // A claim's IPs can change once its last attachment has ended.
        self.queues.reconcile.add_all(
            keys.iter()
                .filter(|key| key.kind == Kind::IpamClaim)
                .cloned(),
        );
        self.queues.mirror.add_all(keys);
    }

    /// Queues the unchanged objects whose desired actions differ after these ledger changes.
    fn queue_reconciles(&self, changes: &[Change]) {
        let has =
            |is: fn(&statemachine::Event) -> bool| changes.iter().any(|change| is(&change.event));
        if has(|event| matches!(event, statemachine::Event::Rules { .. })) {
            for kind in [
                Kind::IpPool,
                Kind::ExternalIpPool,
                Kind::Node,
                Kind::Pod,
                Kind::StatefulSet,
                Kind::Egress,
                Kind::IpamClaim,
            ] {
                self.queues.reconcile.add_all(self.objects.cache.keys(kind));
            }
            self.queues.cilium.notify_one();
        }
        for change in changes {
            if let statemachine::Event::Granted {
                holder: Holder::Egress { name },
                ..
            } = &change.event
            {
                self.queues.queue_record(&Key::egress(name));
            }
        }
        // A missing pool has no family, so a Pod that has another IP does not wait for it.
        if has(is_external_pool_put) {
            let mut pods = self.objects.cache.list(Kind::Pod);
            pods.retain(|(_, live)| {
                matches!(&live.object, Ok(Object::Pod(pod)) if translate::floating::is_requested(pod))
            });
            self.queues
                .reconcile
                .add_all(pods.into_iter().map(|(key, _)| key));
        }
        if has(|event| matches!(event, statemachine::Event::Fenced { .. })) {
            let mut pods = self.objects.cache.list(Kind::Pod);
            pods.retain(|(_, live)| {
                live.object
                    .as_ref()
                    .is_ok_and(|pod| pod.metadata().deletion_timestamp.is_some())
            });
            self.queues
                .reconcile
                .add_all(pods.into_iter().map(|(key, _)| key));
        }
    }

    /// Records the Events of each entry whose changes are all read. The last entry is complete if
    /// no changes follow (`is_last`), because the ledger announces its revision entry by entry.
    fn record_events(&mut self, changes: Vec<Change>, is_last: bool) {
        for change in changes {
            if self
                .entry
                .last()
                .is_some_and(|last| last.index != change.index)
            {
                self.record_entry_events();
            }
            self.entry.push(change);
        }
        if is_last {
            self.record_entry_events();
        }
    }

    fn record_entry_events(&mut self) {
        // The ledger does not know that a Pod outside a StatefulSet will ask for the same address
        // again.
        for change in &mut self.entry {
            if let statemachine::Event::Declined {
                address,
                pod,
                cooling_until,
                ..
            } = &mut change.event
            {
                let live = self.objects.cache.get(&Key::pod(&pod.namespace, &pod.name));
                cooling_until.take_if(|_| {
                    live.is_some_and(|it| {
                        it.object
                            .as_ref()
                            .is_ok_and(|it| translate::requests_address(it, *address))
                    })
                });
            }
        }
        for event in from_changes(&std::mem::take(&mut self.entry), |node| {
            self.gateway.as_ref()?.exclusion_reason(node)
        }) {
            let uid = self.uid(&event.regarding);
            self.feedback.recorder.record(Event { uid, ..event });
        }
    }

    /// The UID of an object, as it was seen or as the ledger records it. It is empty if neither has
    /// it.
    fn uid(&self, key: &Key) -> Name {
        let recorded = || {
            self.ledger
                .read(|ledger| ledger.recorded(&key.object()?))
                .map(|(_, uid)| uid)
        };
        self.objects
            .cache
            .uid(key)
            .or_else(recorded)
            .unwrap_or_default()
    }
}

fn is_external_pool_put(event: &statemachine::Event) -> bool {
    matches!(
        event,
        statemachine::Event::Put(ObjectId::Pool(pool)) if pool.kind == PoolKind::ExternalIpPool
    )
}
