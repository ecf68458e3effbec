//! Writes the annotation in which StatefulSets, Pods and IPAMClaims record their IPs, and warns of
//! owners whose IPs have changed.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use holdfast_k8s_client::{Live, is_mirror_pod, pause};
use holdfast_k8s_objects::key::Key;
use holdfast_k8s_objects::{Kind, Object};
use holdfast_k8s_translate::annotations::RECORD;
use holdfast_k8s_translate::record::{self, Record, Slot};
use holdfast_statemachine::command::ObjectId;
use holdfast_statemachine::ledger::IpState;
use holdfast_statemachine::owner_kind::name_policy_egress;
use holdfast_statemachine::row::{EgressItemRow, GrantRow, Holder};
use holdfast_statemachine::set_aside::SetAside;
use holdfast_statemachine::store::owner_text;
use holdfast_statemachine::{Ledger, Name, Revision};
use tokio::task::yield_now;
use tokio::time::{Instant, sleep_until};
use tracing::warn;

use super::renumbering::find_renumbered;
use super::requests::{Failure, patch_annotation};
use crate::events::feedback::Feedback;
use crate::ledger::term_ledger::TermLedger;
use crate::requests::RateLimit;
use crate::watch::{Objects, Queue, WorkQueues};

/// The rate limit of each queue in requests per second, and also the burst.
const RATE: u64 = 50;

/// The resync interval of a record with an address that is set aside.
const RECHECK_INTERVAL: Duration = Duration::from_mins(10);

/// How often the state of deleted objects is pruned.
const PRUNING_INTERVAL: Duration = Duration::from_mins(30);

/// Keeps the records up to date, during one leader session.
pub struct RecordWriter {
    ledger: TermLedger,
    objects: Arc<Objects>,
    queues: Arc<WorkQueues>,
    feedback: Arc<Feedback>,
    is_read_only: bool,
}

/// The state of an object between reconciles.
#[derive(Default)]
struct Progress {
    uid: Name,
    /// The revision of its newest grant that was compared with what it had.
    checked: Revision,
    last_write: Option<LastWrite>,
}

struct LastWrite {
    value: Option<String>,
    at: Instant,
    /// How often the same value was written before. Another client that keeps reverting it is not
    /// fought.
    repeats: u32,
}

/// The addresses of an object that belong in its record, with their grants.
fn list_held(ledger: &Ledger, key: &Key, live: &Live) -> Vec<(IpAddr, GrantRow)> {
    let tables = ledger.tables();
    let of_egress = |name: &str| -> Vec<IpAddr> {
        let row = tables
            .egresses()
            .get(name)
            .filter(|row| row.uid == live.uid);
        row.into_iter()
            .flat_map(|row| &row.items)
            .filter_map(EgressItemRow::granted)
            .collect()
    };

    let addresses = match key.object() {
        Some(ObjectId::Reservation(id)) => {
            let own = ledger
                .reservations_of(&id)
                .into_iter()
                .filter(|id| tables.reservations()[id].uid == live.uid);
            own.flat_map(|id| ledger.holdings(&id))
                .filter(|it| !it.former)
                .map(|it| it.address)
                .collect()
        }
        Some(ObjectId::Pod(namespace, name)) => {
            let mut all = ledger.addresses_of_pod(&namespace, &name, &live.uid);
            all.retain(|address| {
                ledger.is_bound(&live.uid)
                    || matches!(
                        ledger.ip_state(*address),
                        IpState::Held {
                            identity: Some(_),
                            ..
                        }
                    )
            });
            all
        }
        Some(ObjectId::Egress(name)) => of_egress(&name),
        None => {
            let first = name_policy_egress(&key.name);
            let names = tables
                .egresses()
                .range(first.clone()..)
                .map(|(name, _)| name);
            names
                .take_while(|name| name.starts_with(&*first))
                .flat_map(|name| of_egress(name))
                .collect()
        }
        Some(ObjectId::Pool(_) | ObjectId::Node(_)) => Vec::new(),
    };
    addresses
        .into_iter()
        .filter_map(|address| Some((address, tables.grants().get(&address)?)))
        .collect()
}

/// The record that an object should have. The entry of an empty slot stays, so that a replacement
/// is reported. It remains a preference only while its address is set aside for the object.
fn build_record(
    ledger: &Ledger,
    object: &Object,
    held: &[(IpAddr, GrantRow)],
    mut record: Record,
) -> Record {
    let is_set_aside = |item: &SetAside| {
        let set_aside = ledger.ip_state(item.address).into_set_aside();
        set_aside.is_some_and(|set_aside| owner_text(&set_aside.owner) == owner_text(&item.owner))
    };
    let preferences = record::list_preferences(object, &record);
    let set_aside: BTreeSet<IpAddr> = preferences
        .into_iter()
        .filter(is_set_aside)
        .map(|item| item.address)
        .collect();

    for (_, pool) in record
        .values_mut()
        .filter(|(address, _)| !set_aside.contains(address))
    {
        *pool = None;
    }
    record.extend(held.iter().map(|(address, grant)| {
        (
            Slot::of(&grant.holder, *address),
            (*address, Some(grant.pool.name.clone())),
        )
    }));
    record
}

impl RecordWriter {
    pub fn new(
        ledger: TermLedger,
        objects: Arc<Objects>,
        queues: Arc<WorkQueues>,
        feedback: Arc<Feedback>,
        is_read_only: bool,
    ) -> RecordWriter {
        RecordWriter {
            ledger,
            objects,
            queues,
            feedback,
            is_read_only,
        }
    }

    /// Writes whatever is due until the future is dropped.
    pub async fn run(self) {
        tokio::join!(
            self.run_queue(&self.queues.records),
            self.run_queue(&self.queues.pod_records)
        );
    }

    /// There is one request at a time, so that these writes never hold up others for long.
    async fn run_queue(&self, queue: &Queue) {
        let rate_limit = RateLimit::new(RATE, RATE);
        let mut progress: BTreeMap<Key, Progress> = BTreeMap::new();
        let mut next_pruning = Instant::now() + PRUNING_INTERVAL;

        loop {
            for key in queue.take_due().await {
                let Some(live) = self
                    .objects
                    .cache
                    .get(&key)
                    .filter(|_| self.ledger.is_standalone())
                else {
                    progress.remove(&key);
                    queue.reset_backoff(&key);
                    continue;
                };
                let progress = progress.entry(key.clone()).or_default();
                if progress.uid != live.uid {
                    *progress = Progress {
                        uid: live.uid.clone(),
                        ..Progress::default()
                    };
                }

                match self
                    .reconcile_record(&key, &live, progress, &rate_limit)
                    .await
                {
                    Ok(None) | Err(Failure::Gone(_)) => queue.reset_backoff(&key),
                    Ok(Some(delay)) => queue.add_after(key, delay),
                    Err(Failure::Conflict) => queue.retry(key),
                    Err(Failure::Refused(_, why) | Failure::Unavailable(_, why)) => {
                        warn!(object = %key, why, will_retry = true, "failed to record the object's IPs; retrying with backoff");
                        self.feedback
                            .report
                            .failed(&format_args!("{RECORD} of {key}: {why}"));
                        queue.retry(key);
                    }
                }
                yield_now().await;
            }

            if Instant::now() >= next_pruning {
                progress.retain(|key, it| self.objects.cache.uid(key).as_ref() == Some(&it.uid));
                next_pruning = Instant::now() + PRUNING_INTERVAL;
            }
        }
    }

    /// Returns the delay after which the object needs another reconcile, if it does.
    async fn reconcile_record(
        &self,
        key: &Key,
        live: &Live,
        progress: &mut Progress,
        rate_limit: &RateLimit,
    ) -> Result<Option<Duration>, Failure> {
        let Ok(object) = &live.object else {
            return Ok(None);
        };
        let metadata = object.metadata();
        let written = metadata.annotations.get(RECORD);
        if written.is_some() && !self.queues.read_records.contains(key, &live.uid) {
            // The reconciler queues it again.
            return Ok(None);
        }

        let old = record::parse(metadata).unwrap_or_default();
        let held = self.ledger.read(|ledger| list_held(ledger, key, live));
        // A StatefulSet is warned for its Pods.
        if !(key.kind == Kind::Pod
            && held
                .iter()
                .any(|(_, grant)| matches!(grant.holder, Holder::Ordinal { .. })))
        {
            self.warn_if_renumbered(key, &held, &old, progress);
        }

        let is_writable = match object {
            // Multus updates a Pod while it starts, and would run into conflicts.
            Object::Pod(pod) => pod.has_sandbox() && !is_mirror_pod(live),
            Object::StatefulSet(_) | Object::IpamClaim(_) => true,
            _ => false,
        };
        if self.is_read_only || !is_writable || metadata.deletion_timestamp.is_some() {
            return Ok(None);
        }

        let wanted = self
            .ledger
            .read(|ledger| build_record(ledger, object, &held, old));
        let recheck = (wanted.values().filter(|(_, pool)| pool.is_some()).count() > held.len())
            .then_some(RECHECK_INTERVAL);
        let value = record::format(metadata, &wanted);
        if value.as_deref() == written.map(Name::as_str) {
            return Ok(recheck);
        }

        let repeated = progress
            .last_write
            .as_ref()
            .filter(|last| last.value == value);
        let wait = repeated
            .map(|last| (last.at + pause(last.repeats)).saturating_duration_since(Instant::now()));
        if wait.is_some_and(|wait| !wait.is_zero()) {
            return Ok(wait);
        }
        let repeats = repeated.map_or(0, |last| last.repeats + 1);

        sleep_until(rate_limit.reserve(Instant::now())).await;
        self.queues.read_records.insert(key, &live.uid);
        patch_annotation(
            &self.objects.client,
            key,
            &live.uid,
            RECORD,
            value.as_deref(),
        )
        .await?;
        progress.last_write = Some(LastWrite {
            value,
            at: Instant::now(),
            repeats,
        });
        Ok(recheck)
    }

    fn warn_if_renumbered(
        &self,
        key: &Key,
        held: &[(IpAddr, GrantRow)],
        old: &Record,
        progress: &mut Progress,
    ) {
        // A record that is not kept up to date would make each leader repeat the warning.
        if self.is_read_only {
            progress.checked = progress.checked.max(self.ledger.start_revision());
        }

        let pairs = find_renumbered(&self.ledger, held, old, progress.checked);
        if !pairs.is_empty() {
            self.feedback.report_renumbering(key, &progress.uid, &pairs);
        }
        progress.checked = held
            .iter()
            .map(|(_, grant)| grant.stamp.revision)
            .fold(progress.checked, Revision::max);
    }
}
