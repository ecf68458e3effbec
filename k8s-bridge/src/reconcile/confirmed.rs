//! Tells the ledger which static IPs Pods have run with, so that they wait for them in a conflict
//! (R25.18).

use std::net::IpAddr;

use holdfast_k8s_objects::key::Key;
use holdfast_k8s_objects::{Kind, Object};
use holdfast_statemachine::set_aside::ADDRESSES_MAX;
use holdfast_statemachine::{Action, Revision};

use super::reconciler::Reconciler;
use crate::ledger::Unproposed;
use crate::ledger::term_ledger::Deposed;

impl Reconciler {
    pub(super) async fn confirm_addresses(&self, keys: &[Key]) -> Result<(), Deposed> {
        if !self.ledger.is_standalone() {
            return Ok(());
        }

        for keys in keys.chunks(ADDRESSES_MAX) {
            let pods = || keys.iter().filter(|key| key.kind == Kind::Pod);
            let due: Vec<_> = pods().flat_map(|key| self.list_unconfirmed(key)).collect();
            let actions = due
                .chunks(ADDRESSES_MAX)
                .map(|part| Action::Confirm(part.to_vec()));

            match self.ledger.propose_all(actions.collect()).await {
                Ok(_) => tokio::task::yield_now().await,
                Err(Unproposed::NotLeader) => return Err(Deposed),
                Err(error) => {
                    self.feedback.report.failed(&error);
                    pods().for_each(|key| self.queues.reconcile.retry(key.clone()));
                }
            }
        }
        Ok(())
    }

    fn list_unconfirmed(&self, key: &Key) -> Vec<(IpAddr, Revision)> {
        let Some(live) = self.objects.cache.get(key) else {
            return Vec::new();
        };

        // An attachment precedes the probe. Only the kubelet shows that all plugins have succeeded.
        let pod = match &live.object {
            Ok(Object::Pod(pod)) if pod.has_sandbox() => pod,
            _ => return Vec::new(),
        };

        self.ledger.read(|ledger| {
            let is_used = |address: IpAddr| {
                ledger
                    .attachments_of(address)
                    .any(|(_, row)| row.pod.uid == live.uid)
                    || pod
                        .reported_addresses()
                        .iter()
                        .any(|shown| shown.address == address)
            };
            let held = ledger
                .addresses_of_pod(&key.namespace, &key.name, &live.uid)
                .into_iter();
            held.filter_map(|address| Some((address, ledger.find_unconfirmed_grant(address)?)))
                .filter(|(address, _)| is_used(*address))
                .collect()
        })
    }
}
