//! Proposes the actions that objects call for, unless the ledger already reflects them.

use std::collections::{BTreeMap, VecDeque};
use std::net::IpAddr;
use std::time::Duration;

use holdfast_k8s_objects::key::Key;
use holdfast_k8s_objects::reasons::ConditionReason;
use holdfast_statemachine::row::Holder;
use holdfast_statemachine::{Change, Event, Name, Rejection};
use tracing::{debug, warn};

use super::addresses_at_risk::{AddressesAtRisk, addresses_at_risk};
use super::desired::Desired;
use super::pod_checks::Ordinal;
use super::reconciler::Reconciler;
use super::span::build_span;
use crate::ledger::Unproposed;
use crate::ledger::term_ledger::Deposed;

/// The retry delay of a Pod that must be proposed after its StatefulSet.
const STATEFUL_SET_WAIT: Duration = Duration::from_millis(100);
/// The most commands in one entry.
const ENTRY_MAX: usize = 256;

impl Reconciler {
    /// Proposes actions that do not depend on each other.
    ///
    /// An action whose preview is rejected is not proposed, because its retries would fill the log.
    /// It is previewed again once the others are applied.
    pub(super) async fn propose(&self, mut desired: Vec<Desired>) -> Result<(), Deposed> {
        loop {
            let mut refused = Vec::new();
            let mut unfinished = Vec::new();
            let mut is_any_proposed = false;
            let mut left = desired.into_iter();
            while left.len() > 0 {
                let ready = self
                    .filter_proposable(left.by_ref().take(ENTRY_MAX).collect(), &mut refused)
                    .await;
                if !ready.is_empty() {
                    is_any_proposed = true;
                    self.propose_entry(ready, &mut unfinished).await?;
                }
            }
            if !is_any_proposed {
                for (desired, rejection) in refused {
                    let _span = build_span(&desired.key).entered();
                    self.handle_rejected(&desired, (&rejection).into(), rejection.to_string());
                }
                return Ok(());
            }
            desired = refused
                .into_iter()
                .map(|(desired, _)| desired)
                .chain(unfinished)
                .collect();
        }
    }

    /// The actions that can be proposed now: they change something, and free no address that a Pod
    /// may use. If that is unknown, a Pod lookup is requested, and the object is reconciled again
    /// afterwards.
    async fn filter_proposable(
        &self,
        desired: Vec<Desired>,
        refused: &mut Vec<(Desired, Rejection)>,
    ) -> Vec<Desired> {
        let mut ready = Vec::new();
        let mut used = BTreeMap::new();
        for mut desired in desired {
            let mut preview = self.ledger.preview(&desired.action).await;
            while preview.as_ref().is_ok_and(Vec::is_empty) && desired.advance() {
                preview = self.ledger.preview(&desired.action).await;
            }

            let _span = build_span(&desired.key).entered();
            // Bound first, the Pod would seem to use an IP that its StatefulSet is about to free.
            if self.is_waiting_for_stateful_set(&desired) {
                debug!("waiting for the StatefulSet's new template");
                self.queues
                    .reconcile
                    .add_after(desired.key, STATEFUL_SET_WAIT);
                continue;
            }

            // A Pod that no watch has reported yet may use an IP that the action frees.
            let changes = preview.as_ref().map_or(&[][..], Vec::as_slice);
            let at_risk = self.find_addresses_at_risk(&desired, changes);
            if !self.pod_checks.consume_result(&desired.key, &at_risk) {
                debug!(?at_risk, "looking up Pods before their IPs are freed");
                self.pod_checks.request_lookup(&desired.key, at_risk);
                continue;
            }

            if let Some((address, pod)) = self.find_released_address_in_use(changes, &mut used) {
                self.defer_release(desired.key, address, &pod);
                continue;
            }

            match preview {
                Ok(changes) if changes.is_empty() => {
                    debug!("nothing to do: the ledger is up to date");
                    self.handle_accepted(&desired);
                }
                Ok(changes) => {
                    debug!(action = ?desired.action, changes = changes.len(), "proposing");
                    self.pod_checks.record_unbinding(unbound_ordinals(&changes));
                    ready.push(desired);
                }
                Err(rejection) => refused.push((desired, rejection)),
            }
        }
        ready
    }

    fn find_addresses_at_risk(&self, desired: &Desired, changes: &[Change]) -> AddressesAtRisk {
        if changes.is_empty() {
            return AddressesAtRisk::new();
        }
        self.ledger
            .read(|ledger| addresses_at_risk(ledger, &desired.action, changes))
    }

    /// An address that these changes free although the Pod of another ordinal uses it, with that
    /// Pod. That happens if fixed addresses were swapped while no replica was watching, and the
    /// Pods got the ones that they request. `used` caches the addresses of such Pods by Namespace.
    fn find_released_address_in_use(
        &self,
        changes: &[Change],
        used: &mut BTreeMap<Name, BTreeMap<IpAddr, Key>>,
    ) -> Option<(IpAddr, Key)> {
        changes.iter().find_map(|change| {
            let Event::Released {
                address,
                holder: Holder::Ordinal { id, ordinal, .. },
                ..
            } = &change.event
            else {
                return None;
            };
            let namespace = &id.namespace;
            let used = used
                .entry(namespace.clone())
                .or_insert_with(|| self.objects.cache.list_requested_ips_in_use(namespace));
            let own = Key::pod(namespace, &id.pod_name(*ordinal));
            let pod = used.get(address).filter(|pod| **pod != own)?;
            Some((*address, pod.clone()))
        })
    }

    /// Proposes actions as one entry, or as several if they do not fit into one. Objects that have
    /// further actions are added to `unfinished`.
    async fn propose_entry(
        &self,
        entry: Vec<Desired>,
        unfinished: &mut Vec<Desired>,
    ) -> Result<(), Deposed> {
        let mut entries = VecDeque::from([entry]);
        while let Some(mut entry) = entries.pop_front() {
            match self
                .ledger
                .propose(entry.iter().map(|desired| desired.action.clone()).collect())
                .await
            {
                Ok(outcomes) => {
                    for (mut desired, outcome) in entry.into_iter().zip(outcomes) {
                        let _span = build_span(&desired.key).entered();
                        if outcome.is_ok() {
                            debug!(action = desired.action.name(), "applied");
                        }

                        let has_more = outcome.is_ok() && desired.advance();
                        match outcome {
                            Ok(_) if has_more => unfinished.push(desired),
                            Ok(_) => self.handle_accepted(&desired),
                            Err(rejection) => {
                                self.handle_rejected(
                                    &desired,
                                    (&rejection).into(),
                                    rejection.to_string(),
                                );
                            }
                        }
                    }
                }
                Err(Unproposed::NotLeader) => return Err(Deposed),
                Err(Unproposed::TooLarge(_)) if entry.len() > 1 => {
                    let rest = entry.split_off(entry.len() / 2);
                    entries.extend([entry, rest]);
                }
                Err(Unproposed::TooLarge(why)) => {
                    for desired in &entry {
                        let _span = build_span(&desired.key).entered();
                        self.handle_rejected(desired, ConditionReason::TOO_LARGE, why.clone());
                    }
                }
                Err(Unproposed::Again(why)) => {
                    warn!(
                        why,
                        objects = entry.len(),
                        will_retry = true,
                        "Raft proposal failed; retrying with backoff"
                    );
                    self.feedback.report.failed(&why);
                    for desired in entry {
                        self.queues.reconcile.retry(desired.key);
                    }
                }
            }
        }
        Ok(())
    }
}

/// The ordinals that lose their Pods by these changes.
fn unbound_ordinals(changes: &[Change]) -> impl Iterator<Item = Ordinal> {
    changes.iter().filter_map(|change| match &change.event {
        Event::Unbound { id, ordinal, .. } => Some((id.clone(), *ordinal)),
        _ => None,
    })
}
