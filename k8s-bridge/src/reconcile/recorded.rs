//! Protects the IPs of returning objects before anything else in their batch is allocated any.

use holdfast_k8s_client::Live;
use holdfast_k8s_objects::key::Key;
use holdfast_k8s_objects::reasons::EventReason;
use holdfast_k8s_objects::{Kind, Object};
use holdfast_k8s_translate::annotations::RECORD;
use holdfast_k8s_translate::record::{self, Slot};
use holdfast_statemachine::command::{Labels, ObjectId};
use holdfast_statemachine::row::Holder;
use holdfast_statemachine::set_aside::{ADDRESSES_MAX, SetAside};
use holdfast_statemachine::{Action, Ledger, Name, PoolId, PoolKind};
use tracing::{info, warn};

use super::reconciler::Reconciler;
use crate::ledger::Unproposed;
use crate::ledger::term_ledger::Deposed;

/// No record is followed while this many addresses cool. A record may name pools that do not exist,
/// so nothing else bounds them.
const COOLING_MAX: usize = 250_000;

/// The preferences of a record that the ledger still needs: those for free addresses and empty
/// slots.
pub fn filter_preferences(ledger: &Ledger, mut preferences: Vec<SetAside>) -> Vec<SetAside> {
    let tables = ledger.tables();
    preferences.retain_mut(|item| {
        // The Pod of an ordinal may have come and gone before its StatefulSet.
        if let Holder::Ordinal { id, ordinal, .. } = &item.owner {
            let former = tables.cooling().get(&item.address).filter(|row| row.until.is_some()).map(|row| row.former);
            item.from = former.filter(|it| matches!(it, Holder::Pod { pod, .. } if pod.namespace == id.namespace && pod.name == id.pod_name(*ordinal)));
        }
        ledger.can_set_aside(item) && !is_slot_taken(ledger, item)
    });
    preferences.truncate(COOLING_MAX.saturating_sub(tables.cooling().len()));
    preferences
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
            .is_some_and(|it| Slot::of(&it.holder, address) == slot)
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
        pool.kind == PoolKind::IpPool
            && labels.is_none_or(|it| tenants.namespaces.matches(it))
            && tenants.quota.is_none_or(|quota| *count <= quota)
    });
    preferences.len() == total
}

impl Reconciler {
    /// Withholds the IPs that these objects name, and sets aside those that they record. Returns
    /// `false` if that failed, so that nothing may be allocated yet.
    pub(crate) async fn protect_addresses(&self, keys: &[Key]) -> Result<bool, Deposed> {
        if !self.ledger.returns_addresses() {
            return Ok(true);
        }

        let is_among_egresses = keys.iter().filter(|key| key.kind == Kind::Egress).count() > 1;
        let mut actions = Vec::new();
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
                // A running Pod goes before any record of the same IP.
                preferences.splice(..0, self.list_import_preferences(key, &live));
            } else if let Some((recorded, is_complete)) = self.read_record(key, &live) {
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
            for entry in preferences.chunks(ADDRESSES_MAX) {
                self.ledger
                    .propose(vec![Action::SetAside(entry.to_vec())])
                    .await?;
            }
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

    /// The preferences of a record that this session has not read yet, and whether none had to be
    /// left out for now.
    fn read_record(&self, key: &Key, live: &Live) -> Option<(Vec<SetAside>, bool)> {
        let object = live
            .object
            .as_ref()
            .ok()
            .filter(|it| it.metadata().annotations.contains_key(RECORD))?;
        if self.queues.read_records.contains(key, &live.uid) {
            return None;
        }
        if matches!(object, Object::Pod(pod) if pod.has_sandbox() || holdfast_k8s_translate::pod_is_gone(pod))
        {
            return Some((Vec::new(), true));
        }

        let record = record::parse(object.metadata()).unwrap_or_else(|fault| {
            let note = format!(
                "metadata.annotations[{RECORD}] is ignored and will be replaced: it must be {}",
                fault.allowed
            );
            self.emit_warning(key, live, EventReason::AnnotationMalformed, note);
            record::Record::new()
        });
        let labels = self
            .objects
            .cache
            .namespace(&key.namespace)
            .map(|namespace| {
                let mut labels = namespace.metadata.labels;
                labels.insert("kubernetes.io/metadata.name".into(), key.namespace.clone());
                labels
            });

        self.ledger.read(|ledger| {
            let mut preferences =
                filter_preferences(ledger, record::list_preferences(object, &record));
            let is_served = || is_served(ledger, key, &live.uid);
            let is_complete =
                limit_to_tenant(ledger, labels.as_ref(), &mut preferences) || is_served();
            Some((preferences, is_complete))
        })
    }

    /// The IPs in the spec of an Egress that the ledger does not know yet, if another Egress could
    /// be allocated them first: one that waits for the same missing pool, or one of the same batch.
    fn list_egress_preferences(&self, live: &Live, is_among_egresses: bool) -> Vec<SetAside> {
        let Some(Action::PutEgress(put)) = live.desired_action() else {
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
