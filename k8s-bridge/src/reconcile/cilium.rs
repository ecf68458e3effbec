//! Reconciles the Cilium policies into Egresses of the ledger. `mirror/cilium.rs` writes the
//! policies.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use holdfast_k8s_client::Live;
use holdfast_k8s_objects::Kind;
use holdfast_k8s_objects::key::Key;
use holdfast_k8s_objects::reasons::ConditionReason;
use holdfast_k8s_status::Refusal;
use holdfast_k8s_translate::{self as translate, Accepted};
use holdfast_statemachine::{Action, Name};
use tokio::time::timeout;

use super::reconciler::Reconciler;
use crate::gateway::GatewayStatus;
use crate::gateway::cilium::{
    Blocker, as_policy, compute_gateway_update, find_unused_egresses, has_policy_egresses,
    plan_egresses,
};
use crate::watch::SyncState;

/// The delay before a failed proposal is retried, and before a change of a pool or of a Node's
/// labels is noticed.
const RESYNC_INTERVAL: Duration = Duration::from_secs(5);
/// The most commands in one entry.
const ENTRY_MAX: usize = 256;

impl Reconciler {
    /// Runs until the future is dropped. `gateway` is `None` if the controller runs without the
    /// Egress gateway.
    pub async fn run_cilium_policies(&self, gateway: Option<Arc<GatewayStatus>>) {
        let mut versions = BTreeMap::<Key, Name>::new();
        loop {
            // An incomplete list would release IPs that policies still name.
            let state = self.objects.cache.sync_state(Kind::CiliumPolicy);
            if state == Some(SyncState::Denied) && self.ledger.read(has_policy_egresses) {
                self.feedback.report.failed(
                    &"RBAC denies listing CiliumEgressGatewayPolicies, so none follows its IP",
                );
            } else if matches!(state, Some(SyncState::Synced | SyncState::Missing)) {
                let mut policies = self.objects.cache.list(Kind::CiliumPolicy);
                policies.sort_by_key(|(_, live)| {
                    as_policy(live).and_then(|policy| policy.metadata.creation_timestamp)
                });
                for (key, live) in &policies {
                    let is_changed = versions
                        .remove(key)
                        .is_none_or(|version| version != live.resource_version);
                    self.report_policy_problems(key, live, gateway.as_deref(), is_changed);
                }

                for deleted in versions.keys() {
                    self.feedback.forget_object(deleted);
                }
                versions = policies
                    .iter()
                    .map(|(key, live)| (key.clone(), live.resource_version.clone()))
                    .collect();

                let naming = self
                    .list_naming_objects()
                    .into_iter()
                    .filter(|key| key.kind == Kind::CiliumPolicy);
                let keys: BTreeSet<Key> = naming.chain(versions.keys().cloned()).collect();
                if self
                    .protect_addresses(&Vec::from_iter(keys))
                    .await
                    .is_ok_and(|is_protected| is_protected)
                {
                    self.propose_policy_egresses(&policies, gateway.is_some())
                        .await;
                }
            }

            if timeout(RESYNC_INTERVAL, self.queues.cilium.notified())
                .await
                .is_err()
            {
                self.queues.mirror.add_all(versions.keys().cloned());
            }
        }
    }

    async fn propose_policy_egresses(&self, lives: &[(Key, Arc<Live>)], has_gateway: bool) {
        let policies: Vec<_> = lives
            .iter()
            .filter_map(|(_, live)| as_policy(live))
            .collect();
        let (deletions, puts) = self.ledger.read(|ledger| {
            let mut planned: Vec<_> = plan_egresses(ledger, &policies)
                .into_iter()
                .map(|(_, put)| put)
                .collect();
            let mut unused = find_unused_egresses(ledger, &policies, &planned);
            // A policy that cannot be read may name any IP.
            unused.retain(|_| policies.len() == lives.len());
            planned
                .retain(|put| has_gateway && !ledger.tables().egresses().contains_key(&put.name));
            (
                unused
                    .into_iter()
                    .map(Action::DeleteEgress)
                    .collect::<Vec<_>>(),
                planned.into_iter().map(Action::from).collect::<Vec<_>>(),
            )
        });
        // A ledger whose disks are nearly full still accepts an entry that only deletes.
        for entry in deletions.chunks(ENTRY_MAX).chain(puts.chunks(ENTRY_MAX)) {
            tracing::debug!(actions = ?entry, "proposing the Egresses of Cilium's policies");
            match self.ledger.propose(entry.to_vec()).await {
                Ok(outcomes) => {
                    outcomes
                        .iter()
                        .filter_map(|outcome| outcome.as_ref().err())
                        .for_each(|rejection| self.feedback.report.failed(rejection));
                }
                Err(error) => self.feedback.report.failed(&error),
            }
        }
    }

    fn report_policy_problems(
        &self,
        key: &Key,
        live: &Live,
        gateway: Option<&GatewayStatus>,
        is_changed: bool,
    ) {
        let translated = live
            .object
            .as_ref()
            .map_err(|problem| vec![problem.clone()]);
        let warnings = match translated
            .and_then(|object| translate::translate(Accepted::default(), object, None, &()))
        {
            Ok(translated) => translated.warnings,
            Err(problems) => return self.refuse_malformed(key, live, &problems),
        };
        for warning in warnings.into_iter().filter(|_| is_changed) {
            self.emit_warning(key, live, warning.reason, warning.text);
        }
        let is_managed = as_policy(live).is_some_and(translate::is_managed_policy);
        match is_managed
            .then(|| self.find_policy_blocker(live, gateway))
            .flatten()
        {
            Some((reason, message)) => self.record_refusal(
                key,
                live,
                Refusal {
                    reason,
                    message,
                    generation: None,
                },
            ),
            None => self.clear_refusal(key),
        }
    }

    /// Why a valid policy gets no gateway until an operator acts.
    fn find_policy_blocker(
        &self,
        live: &Live,
        gateway: Option<&GatewayStatus>,
    ) -> Option<(ConditionReason, String)> {
        let Some(gateway) = gateway else {
            let why = "no Node can host its IP: start the controller and the agents with --egress-gateway";
            return Some((ConditionReason::NO_GATEWAY, why.to_owned()));
        };
        self.ledger.read(|ledger| {
            let blocker =
                compute_gateway_update(ledger, live, |egress| gateway.find_egress_statuses(egress))
                    .1?;
            let reason = match &blocker {
                Blocker::Waiting(_) => ConditionReason::ALLOCATION_ERROR,
                Blocker::AmbiguousNode(_) | Blocker::OtherFamily { .. } => {
                    ConditionReason::ASSIGNMENT_ERROR
                }
            };
            Some((reason, format!("the policy selects no Node: {blocker}")))
        })
    }
}
