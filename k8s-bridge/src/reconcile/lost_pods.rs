//! Records deleted Pods whose containers may still be running. This precedes any other command
//! about their deletion, so that the ledger does not reallocate their addresses.

use std::collections::BTreeSet;
use std::net::IpAddr;

use holdfast_k8s_objects::Kind;
use holdfast_k8s_objects::key::Key;
use holdfast_k8s_objects::lane::Lane;
use holdfast_k8s_translate::Remains;
use holdfast_statemachine::command::LosePod;
use holdfast_statemachine::row::Holder;
use holdfast_statemachine::rules;
use holdfast_statemachine::{Action, Name};
use tracing::{info, warn};

use super::reconciler::Reconciler;
use crate::diagnostics::report::Phase;
use crate::ledger::Unproposed;
use crate::ledger::term_ledger::Deposed;

/// The most commands in one entry.
const ENTRY_MAX: usize = 256;

impl Reconciler {
    /// The command for the Pod that the ledger records under `key`. `None` unless `is_gone`
    /// confirms the deletion of its UID and its containers may still run.
    pub(super) fn find_lost_pod(
        &self,
        key: &Key,
        is_gone: impl FnOnce(&Name) -> bool,
    ) -> Option<LosePod> {
        let uid = self
            .ledger
            .recorded_uid(&key.object().filter(|_| key.kind == Kind::Pod)?)
            .filter(is_gone)
            .filter(|uid| !self.has_only_floating_ips(key, uid))?;
        let Remains {
            node,
            grace,
            has_ip,
        } = self.objects.cache.pod_remains(key, &uid)?;
        if !has_ip && self.has_only_attached_ips(key, &uid, node.as_ref()) {
            return None;
        }

        // The ledger treats an unknown Node as deleted, and may not know this one yet.
        let node = node.filter(|node| {
            let node = Key::cluster(Kind::Node, node.clone());
            let is_known = node
                .object()
                .is_some_and(|node| self.ledger.recorded_uid(&node).is_some());
            is_known || self.objects.cache.get(&node).is_none()
        });
        Some(LosePod {
            namespace: key.namespace.clone(),
            name: key.name.clone(),
            uid,
            node,
            grace,
        })
    }

    /// Whether a Pod that has reported no IP can run with the ledger's only by an attachment. It was
    /// not imported then, and a record of it would keep its successor waiting for nothing.
    fn has_only_attached_ips(&self, key: &Key, uid: &Name, node: Option<&Name>) -> bool {
        self.ledger.read(|ledger| {
            let tables = ledger.tables();
            let is_from_other_plugin = |address: &IpAddr| {
                let holder = tables.grants().get(address).map(|grant| grant.holder);
                matches!(holder, Some(Holder::Pod { pod, .. }) if pod.container_id.is_some())
            };
            let granted = ledger.granted_to_pod(&key.namespace, &key.name, uid);

            rules::waits_for_lost_pods(tables.clock().rules)
                && node.is_some_and(|node| tables.agents().contains_key(node))
                && !granted.iter().any(is_from_other_plugin)
        })
    }

    /// Whether the ledger has the current state of the Nodes, which decides how long it keeps the
    /// addresses of lost Pods. Mode `antrea` watches no Nodes, and keeps none.
    fn are_nodes_synced(&self) -> bool {
        self.feedback.report.change(|state| {
            state
                .lanes
                .get(&Lane::Placement)
                .is_none_or(|placement| placement.phase == Phase::Working)
        })
    }

    /// Records lost Pods in the ledger. Returns and requeues the failed ones, whose addresses must
    /// not be freed yet.
    pub(super) async fn record_lost_pods(
        &self,
        lost: Vec<LosePod>,
    ) -> Result<BTreeSet<Key>, Deposed> {
        if !self.are_nodes_synced() {
            let unrecorded: BTreeSet<Key> = lost
                .iter()
                .map(|pod| Key::pod(&pod.namespace, &pod.name))
                .collect();
            for key in &unrecorded {
                self.queues.reconcile.retry(key.clone());
            }
            return Ok(unrecorded);
        }

        let mut unrecorded = BTreeSet::new();
        let mut news = Vec::new();
        for lose in lost.into_iter().map(Action::LosePod) {
            if !self.ledger.is_applied(&lose).await {
                news.push(lose);
            }
        }

        for entry in news.chunks(ENTRY_MAX) {
            let keys = entry.iter().filter_map(lost_pod_key);
            match self.ledger.propose(entry.to_vec()).await {
                Ok(outcomes) => {
                    for (pod, outcome) in keys.zip(outcomes) {
                        match outcome {
                            Ok(_) => {
                                info!(object = %pod, "Pod deleted, but its containers may still be running");
                            }
                            Err(rejection) => {
                                self.feedback
                                    .report
                                    .failed(&format_args!("{pod}: {rejection}"));
                                unrecorded.insert(pod);
                            }
                        }
                    }
                }
                Err(Unproposed::NotLeader) => return Err(Deposed),
                Err(Unproposed::Again(why) | Unproposed::TooLarge(why)) => {
                    warn!(
                        why,
                        pods = entry.len(),
                        will_retry = true,
                        "failed to record deleted Pods that may still be running; retrying"
                    );
                    self.feedback.report.failed(&why);
                    unrecorded.extend(keys);
                }
            }
        }

        for key in &unrecorded {
            self.queues.reconcile.retry(key.clone());
        }
        Ok(unrecorded)
    }
}

fn lost_pod_key(action: &Action) -> Option<Key> {
    let Action::LosePod(lose) = action else {
        return None;
    };
    Some(Key::pod(&lose.namespace, &lose.name))
}
