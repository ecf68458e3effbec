//! Proposes the actions that objects call for, unless the ledger already reflects them.

use std::collections::{BTreeMap, VecDeque};
use std::net::IpAddr;
use std::time::Duration;

use holdfast_k8s_objects::key::Key;
use holdfast_k8s_objects::reasons::ConditionReason;
use holdfast_statemachine::row::Holder;
use holdfast_statemachine::{Change, Event, Name, Rejection};
use tracing::warn;

use super::addresses_at_risk::{AddressesAtRisk, addresses_at_risk};
use super::desired::Desired;
use super::pod_checks::Ordinal;
use super::reconciler::Reconciler;
use crate::ledger::term_ledger::Deposed;
use crate::ledger::{Ledger, Unproposed};

/// The retry delay of a Pod that must be proposed after its StatefulSet.
const SET_FIRST: Duration = Duration::from_millis(100);
/// The most commands in one entry.
const ENTRY_MAX: usize = 256;

impl<L: Ledger> Reconciler<L> {
    /// Proposes actions that do not depend on each other.
    ///
    /// An action whose preview is rejected is not proposed, because its retries would fill the log. It is previewed
    /// again once the others are applied.
    pub(super) async fn propose(&self, mut asked: Vec<Desired>) -> Result<(), Deposed> {
        loop {
            let (mut refused, mut unfinished) = (Vec::new(), Vec::new());
            let mut is_any_proposed = false;
            let mut left = asked.into_iter();
            while left.len() > 0 {
                let ready = self.ready(left.by_ref().take(ENTRY_MAX).collect(), &mut refused).await;
                if !ready.is_empty() {
                    is_any_proposed = true;
                    self.propose_entry(ready, &mut unfinished).await?;
                }
            }
            if !is_any_proposed {
                for (asked, rejection) in refused {
                    self.refused(&asked, (&rejection).into(), rejection.to_string());
                }
                return Ok(());
            }
            asked = refused.into_iter().map(|(asked, _)| asked).chain(unfinished).collect();
        }
    }

    /// The actions that can be proposed now: they change something, and free no address that a Pod may use. If that is
    /// unknown, a Pod lookup is requested, and the object is reconciled again afterwards.
    async fn ready(&self, asked: Vec<Desired>, refused: &mut Vec<(Desired, Rejection)>) -> Vec<Desired> {
        let mut ready = Vec::new();
        let mut used = BTreeMap::new();
        for mut asked in asked {
            let mut preview = self.ledger.preview(&asked.action).await;
            while preview.as_ref().is_ok_and(Vec::is_empty) && asked.advance() {
                preview = self.ledger.preview(&asked.action).await;
            }
            if self.waits_for_its_set(&asked) {
                self.queues.reconcile.add_after(asked.key, SET_FIRST);
                continue;
            }
            let changes = preview.as_ref().map_or(&[][..], Vec::as_slice);
            let at_risk = self.at_risk(&asked, changes);
            if !self.pod_checks.is_answered(&asked.key, &at_risk) {
                self.pod_checks.ask(&asked.key, at_risk);
                continue;
            }
            if let Some((address, pod)) = self.used_elsewhere(changes, &mut used) {
                self.keep(asked.key, address, &pod);
                continue;
            }
            match preview {
                Ok(changes) if changes.is_empty() => self.accepted(&asked),
                Ok(changes) => {
                    self.pod_checks.unbind(unbound(&changes));
                    ready.push(asked);
                }
                Err(rejection) => refused.push((asked, rejection)),
            }
        }
        ready
    }

    fn at_risk(&self, asked: &Desired, changes: &[Change]) -> AddressesAtRisk {
        if changes.is_empty() {
            return AddressesAtRisk::new();
        }
        self.ledger.read(|ledger| addresses_at_risk(ledger, &asked.action, changes))
    }

    /// An address that these changes free although the Pod of another ordinal uses it, with that Pod. That happens if
    /// fixed addresses were swapped while no replica was watching, and the Pods got the ones that they request. `used`
    /// caches the addresses of such Pods by Namespace.
    fn used_elsewhere(
        &self,
        changes: &[Change],
        used: &mut BTreeMap<Name, BTreeMap<IpAddr, Key>>,
    ) -> Option<(IpAddr, Key)> {
        changes.iter().find_map(|change| {
            let Event::Released { address, holder: Holder::Ordinal { id, ordinal, .. }, .. } = &change.event else {
                return None;
            };
            let namespace = &id.namespace;
            let used = used.entry(namespace.clone()).or_insert_with(|| self.objects.cache.named_and_used(namespace));
            let own = Key::pod(namespace, &id.pod_name(*ordinal));
            let pod = used.get(address).filter(|pod| **pod != own)?;
            Some((*address, pod.clone()))
        })
    }

    /// Proposes actions as one entry, or as several if they do not fit into one. Objects that have further actions
    /// are added to `unfinished`.
    async fn propose_entry(&self, entry: Vec<Desired>, unfinished: &mut Vec<Desired>) -> Result<(), Deposed> {
        let mut entries = VecDeque::from([entry]);
        while let Some(mut entry) = entries.pop_front() {
            match self.ledger.propose(entry.iter().map(|asked| asked.action.clone()).collect()).await {
                Ok(outcomes) => {
                    for (mut asked, outcome) in entry.into_iter().zip(outcomes) {
                        let has_more = outcome.is_ok() && asked.advance();
                        match outcome {
                            Ok(_) if has_more => unfinished.push(asked),
                            Ok(_) => self.accepted(&asked),
                            Err(rejection) => self.refused(&asked, (&rejection).into(), rejection.to_string()),
                        }
                    }
                }
                Err(Unproposed::NotLeader) => return Err(Deposed),
                Err(Unproposed::TooLarge(_)) if entry.len() > 1 => {
                    let rest = entry.split_off(entry.len() / 2);
                    entries.extend([entry, rest]);
                }
                Err(Unproposed::TooLarge(why)) => {
                    for asked in &entry {
                        self.refused(asked, ConditionReason::TOO_LARGE, why.clone());
                    }
                }
                Err(Unproposed::Again(why)) => {
                    warn!(why, objects = entry.len(), "Raft proposal failed; retrying with backoff");
                    self.feedback.report.failed(&why);
                    for asked in entry {
                        self.queues.reconcile.retry(asked.key);
                    }
                }
            }
        }
        Ok(())
    }
}

/// The ordinals that lose their Pods by these changes.
fn unbound(changes: &[Change]) -> impl Iterator<Item = Ordinal> {
    changes.iter().filter_map(|change| match &change.event {
        Event::Unbound { id, ordinal, .. } => Some((id.clone(), *ordinal)),
        _ => None,
    })
}
