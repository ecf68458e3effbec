//! Protects the IPs of returning objects before anything else in their batch is allocated any.

use std::time::Duration;

use holdfast_k8s_client::Live;
use holdfast_k8s_objects::key::Key;
use holdfast_k8s_objects::reasons::EventReason;
use holdfast_k8s_objects::{Kind, Object};
use holdfast_k8s_translate::annotations::RECORD;
use holdfast_k8s_translate::record::{self, Slot};
use holdfast_statemachine::command::{Labels, ObjectId};
use holdfast_statemachine::ledger::{RecordVerdict, Strength};
use holdfast_statemachine::row::Holder;
use holdfast_statemachine::set_aside::{ADDRESSES_MAX, SetAside, SetAsideReason};
use holdfast_statemachine::{Action, Family, Ledger, Name, PoolId, PoolKind};
use tracing::{info, warn};

use super::reconciler::Reconciler;
use crate::ledger::Unproposed;
use crate::ledger::term_ledger::Deposed;

/// How often the IPs that tenants mark are judged again, because labels and selectors change.
const REVIEW_INTERVAL: Duration = Duration::from_secs(10);

/// The preferences of a record that the ledger still needs: those of empty slots on which it would
/// act.
pub fn filter_preferences(ledger: &Ledger, mut preferences: Vec<SetAside>) -> Vec<SetAside> {
    preferences.retain_mut(|item| {
        // The Pod of an ordinal may have come and gone before its StatefulSet.
        if let Holder::Ordinal { id, ordinal, .. } = &item.owner {
            let set_aside = ledger.ip_state(item.address).into_set_aside();
            let former = set_aside
                .filter(|set_aside| set_aside.strength != Strength::WhileInUse)
                .map(|set_aside| set_aside.owner);
            item.from = former.filter(|former| match former {
                Holder::Pod { pod, .. } => {
                    pod.namespace == id.namespace && pod.name == id.pod_name(*ordinal)
                }
                _ => false,
            });
        }
        !is_slot_taken(ledger, item) && ledger.classify_record(item) != RecordVerdict::Ignored
    });
    preferences
}

/// Whether a running Pod has one of Holdfast's addresses in the place of a recorded one.
fn has_address_in_slot(ledger: &Ledger, key: &Key, uid: &Name, item: &SetAside) -> bool {
    let interface = Slot::of(&item.owner, item.address).interface;
    let mut held = ledger
        .granted_to_pod(&key.namespace, &key.name, uid)
        .into_iter();
    held.any(|address| {
        let grant = ledger.tables().grants().get(&address);
        let held_for = grant.and_then(|grant| Slot::of(&grant.holder, address).interface);
        Family::of(address) == Family::of(item.address)
            && interface
                .as_ref()
                .zip(held_for)
                .is_none_or(|(a, b)| *a == b)
    })
}

fn is_slot_taken(ledger: &Ledger, item: &SetAside) -> bool {
    let held = match &item.owner {
        Holder::Ordinal { id, ordinal, .. } => ledger.addresses_of_ordinal(id, *ordinal),
        Holder::Pod { pod, .. } => ledger.granted_to_pod(&pod.namespace, &pod.name, &pod.uid),
        Holder::Named { .. } | Holder::Egress { .. } | Holder::Observed { .. } => Vec::new(),
    };
    let slot = Slot::of(&item.owner, item.address);
    held.into_iter().any(|address| {
        ledger
            .tables()
            .grants()
            .get(&address)
            .is_some_and(|row| Slot::of(&row.holder, address) == slot)
    })
}

/// Drops the preferences beyond the selectors and quotas of their pools, so that no tenant marks
/// the IPs of others. Returns whether all are within them.
pub fn limit_to_tenant(
    ledger: &Ledger,
    labels: Option<&Labels>,
    preferences: &mut Vec<SetAside>,
) -> bool {
    let total = preferences.len();
    let mut counts = std::collections::BTreeMap::<&PoolId, u32>::new();

    preferences.retain(|item| {
        let Some(pool) = ledger.pool_with(item.address) else {
            return true;
        };
        let Some(row) = ledger.tables().pools().get(pool) else {
            return true;
        };
        let count = counts.entry(pool).or_default();
        *count += 1;

        let tenants = &row.wanted.tenants;
        let is_open = if item.owner.is_floating() {
            ledger.is_floating_pool(pool)
        } else {
            pool.kind == PoolKind::IpPool
        };
        is_open
            && labels.is_none_or(|labels| tenants.namespaces.matches(labels))
            && tenants.quota.is_none_or(|quota| *count <= quota)
    });
    preferences.len() == total
}

impl Reconciler {
    /// Withholds the IPs that these objects name, and sets aside those that they record. Returns
    /// `false` if that failed, so that nothing may be allocated yet.
    pub(crate) async fn protect_addresses(&self, keys: &[Key]) -> Result<bool, Deposed> {
        if !self.ledger.is_standalone() {
            return Ok(true);
        }

        let is_among_egresses = keys.iter().filter(|key| key.kind == Kind::Egress).count() > 1;
        let mut actions = self.plan_dropping_records(Some(keys));
        let mut imports = Vec::new();
        let mut preferences = Vec::new();
        let mut read = Vec::new();
        for (key, count) in keys.iter().zip(1usize..) {
            if count % 256 == 0 {
                tokio::task::yield_now().await;
            }

            actions.extend(self.plan_withholding_for(key));
            let Some(live) = self.objects.cache.get(key) else {
                continue;
            };
            if key.kind == Kind::Egress {
                preferences.extend(self.list_egress_preferences(&live, is_among_egresses));
            } else if key.kind == Kind::IpPool {
                imports.extend(self.list_import_preferences(key, &live));
            } else if let Some((recorded, is_complete)) = self.read_record(key, &live) {
                self.warn_if_record_unused(key, &live, &recorded);
                preferences.extend(recorded);
                read.extend(is_complete.then(|| (key, live.uid.clone())));
            }
        }

        if !preferences.is_empty() {
            info!(
                addresses = preferences.len(),
                "setting aside the IPs of returning objects"
            );
        }
        let proposed = async {
            self.ledger.propose_all(actions.clone()).await?;
            if keys.iter().any(|key| key.kind == Kind::IpPool) {
                self.withhold_service_addresses(None).await?;
            }

            // A running Pod goes before any record of the same IP.
            self.set_aside(SetAsideReason::Import, &imports).await?;
            self.set_aside(SetAsideReason::Record, &preferences).await?;
            Ok(())
        };
        match proposed.await {
            Ok(()) => {}
            Err(Unproposed::NotLeader) => return Err(Deposed),
            Err(Unproposed::Again(why) | Unproposed::TooLarge(why)) => {
                warn!(
                    why,
                    "failed to protect the IPs that objects name or record; retrying"
                );
                self.feedback.report.failed(&why);
                return Ok(false);
            }
        }

        self.warn_holders_of_named(&actions);
        for (key, uid) in read {
            self.queues.read_records.insert(key, &uid);
            self.queues.queue_record(key);
        }
        Ok(true)
    }

    async fn set_aside(
        &self,
        reason: SetAsideReason,
        items: &[SetAside],
    ) -> Result<(), Unproposed> {
        let mut dropped = 0;
        for entry in items.chunks(ADDRESSES_MAX) {
            // A tenant at its limit must not fill the log instead.
            let mut allowed = entry.to_vec();
            if reason == SetAsideReason::Record {
                self.ledger.read(|ledger| {
                    allowed.retain(|item| ledger.classify_record(item) != RecordVerdict::OverLimit);
                });
            }
            dropped += entry.len() - allowed.len();

            if !allowed.is_empty() {
                self.ledger
                    .propose(vec![Action::SetAside(reason, allowed)])
                    .await?;
            }
        }

        if dropped > 0 {
            warn!(
                addresses = dropped,
                "ignoring recorded IPs beyond their Namespace's limit or quota"
            );
        }
        Ok(())
    }

    /// Reviews what records and Services mark, until the future is dropped.
    pub(crate) async fn review_marked_addresses(&self) {
        loop {
            let dropped = self
                .ledger
                .propose_all(self.plan_dropping_records(None))
                .await;
            if let Err(error) = dropped.and(self.withhold_service_addresses(None).await) {
                self.feedback.report.failed(&error);
            }
            tokio::time::sleep(REVIEW_INTERVAL).await;
        }
    }

    /// The preferences of a record that this session has not read yet, and whether none had to be
    /// left out for now.
    fn read_record(&self, key: &Key, live: &Live) -> Option<(Vec<SetAside>, bool)> {
        let object = live
            .object
            .as_ref()
            .ok()
            .filter(|object| object.metadata().annotations.contains_key(RECORD))?;
        if self.queues.read_records.contains(key, &live.uid) {
            return None;
        }
        let is_running = matches!(object, Object::Pod(pod) if pod.has_sandbox());
        let is_gone =
            matches!(object, Object::Pod(pod) if holdfast_k8s_translate::pod_is_gone(pod));
        if is_gone {
            return Some((Vec::new(), true));
        }

        // The object's translation reports an invalid record.
        let record = record::parse(object.metadata()).unwrap_or_default();
        let labels = self.read_namespace_labels(&key.namespace);

        self.ledger.read(|ledger| {
            let mut preferences =
                filter_preferences(ledger, record::list_preferences(object, &record));
            // A restored Pod may have started on another network, before Holdfast ran.
            preferences
                .retain(|item| !is_running || !has_address_in_slot(ledger, key, &live.uid, item));

            let is_complete = limit_to_tenant(ledger, labels.as_ref(), &mut preferences)
                || is_served(ledger, key, &live.uid);
            Some((preferences, is_complete))
        })
    }

    /// Warns a running Pod whose record has set IPs aside. The Pod of an ordinal is warned once the
    /// ordinal holds them.
    fn warn_if_record_unused(&self, key: &Key, live: &Live, preferences: &[SetAside]) {
        let Ok(Object::Pod(pod)) = &live.object else {
            return;
        };
        let is_used = |item: &SetAside| {
            pod.reported_addresses()
                .iter()
                .any(|shown| shown.address == item.address)
        };

        // A Pod never reports a floating IP, and gets it back while it runs.
        let unused = preferences
            .iter()
            .filter(|item| !item.owner.is_floating())
            .find(|item| matches!(item.owner, Holder::Pod { .. }) && !is_used(item));
        if let Some(item) = unused.filter(|_| pod.has_sandbox()) {
            let note = format!(
                "the Pod runs without its recorded {}: delete it, so that its successor gets that IP",
                item.address
            );
            self.emit_warning(key, live, EventReason::AddressNotUsed, note);
        }
    }

    /// The IPs in the spec of an Egress that the ledger does not know yet, if another Egress could
    /// be allocated them first: one that waits for the same missing pool, or one of the same batch.
    fn list_egress_preferences(&self, live: &Live, is_among_egresses: bool) -> Vec<SetAside> {
        let Some(Action::PutEgress { put, .. }) = live.desired_action() else {
            return Vec::new();
        };
        if self
            .ledger
            .recorded_uid(&ObjectId::Egress(put.name.clone()))
            .as_ref()
            == Some(&put.uid)
        {
            return Vec::new();
        }

        let preferences = put.items.iter().filter_map(|item| {
            let pool = PoolId {
                kind: PoolKind::ExternalIpPool,
                name: item.pool.clone()?,
            };
            Some(SetAside::new(
                item.address?,
                pool,
                Holder::Egress {
                    name: put.name.clone(),
                },
            ))
        });
        self.ledger.read(|ledger| {
            let is_contested = |item: &SetAside| match ledger.pool_with(item.address) {
                Some(pool) => *pool == item.pool && is_among_egresses,
                None => ledger
                    .tables()
                    .pools()
                    .get(&item.pool)
                    .is_none_or(|row| row.waiting.is_some()),
            };
            filter_preferences(ledger, preferences.filter(is_contested).collect())
        })
    }
}

/// Whether an object has been given addresses, whatever it recorded.
fn is_served(ledger: &Ledger, key: &Key, uid: &Name) -> bool {
    match key.object() {
        Some(ObjectId::Reservation(id)) => ledger
            .reservations_of(&id)
            .iter()
            .any(|id| !ledger.holdings_from(id, 0, 1).is_empty()),
        _ => !ledger
            .addresses_of_pod(&key.namespace, &key.name, uid)
            .is_empty(),
    }
}
