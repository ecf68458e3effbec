//! Finds and binds running Pods that no watch has reported yet.
//!
//! Watches of different kinds are not ordered with respect to each other. So before a StatefulSet's
//! addresses are released, every Pod that could still use them is looked up in the API server. Pods
//! that exist are bound to their ordinals and keep their addresses.

use std::collections::{BTreeMap, VecDeque};
use std::net::IpAddr;
use std::time::Duration;

use futures::stream::FuturesUnordered;
use futures::{StreamExt, stream};
use holdfast_k8s_client::{FailedRequest, Live, Pods, Watched, list_all, with_timeout};
use holdfast_k8s_objects::key::Key;
use holdfast_k8s_translate as translate;
use holdfast_statemachine::command::{Owner, ReservationId};
use holdfast_statemachine::{Action, Held, Name};
use kube::Api;
use tracing::{info, warn};

use super::addresses_at_risk::AddressesAtRisk;
use super::pod_checks::{Check, LookupErrors};
use super::reconciler::Reconciler;
use crate::ledger::Unproposed;

/// The most Pods of a Namespace that are fetched by name. For more, the Namespace is listed.
pub const BY_NAME_MAX: usize = 20;
/// The limit applies to each Namespace.
const CONCURRENT_REQUESTS_MAX: usize = 16;
const CONCURRENT_NAMESPACES_MAX: usize = 8;
/// The most commands in one entry.
const ENTRY_MAX: usize = 256;
/// The time within which the watch should report a Pod that was bound ahead of it.
const WATCH_LAG_MAX: Duration = Duration::from_secs(5);

struct FoundPod {
    id: ReservationId,
    key: Key,
    /// The action that binds it.
    bind: Action,
}

impl Reconciler {
    /// Runs Pod lookups until the future is dropped, and requeues the objects that waited for them.
    pub async fn run_pod_checks(&self) {
        let mut running = FuturesUnordered::new();
        loop {
            tokio::select! {
                check = self.pod_checks.next_check(), if running.len() < CONCURRENT_NAMESPACES_MAX => {
                    running.push(self.check_pods(check));
                }
                Some(()) = running.next() => {}
            }
        }
    }

    /// Binds the Pods that a check is about, and ends it.
    pub(super) async fn check_pods(&self, check: Check) {
        let unknown = self
            .bind_unobserved_pods(&check.namespace, &check.at_risk)
            .await;
        let closed = self.pod_checks.finish_check(check, &unknown);
        self.queues.reconcile.add_all(closed.succeeded);
        for (key, why) in closed.failed {
            warn!(object = %key, why, will_retry = true, "failed to check whether Pods still use the object's addresses; retrying");
            self.feedback.report.failed(&why);
            self.queues.reconcile.retry(key);
        }
    }

    /// Binds the existing Pods of these ordinals, which are all in `namespace`. Returns the errors
    /// by StatefulSet.
    pub(super) async fn bind_unobserved_pods(
        &self,
        namespace: &Name,
        at_risk: &AddressesAtRisk,
    ) -> LookupErrors {
        let mut unknown = LookupErrors::new();
        let pods: usize = at_risk.values().map(BTreeMap::len).sum();
        let found = if pods > BY_NAME_MAX {
            match self.find_pods_in_list(namespace, at_risk).await {
                Ok(found) => found,
                Err(why) => {
                    return at_risk
                        .keys()
                        .map(|id| (id.clone(), why.to_string()))
                        .collect();
                }
            }
        } else {
            self.find_pods_by_name(at_risk, &mut unknown).await
        };

        let mut entries: VecDeque<&[FoundPod]> = found.chunks(ENTRY_MAX).collect();
        while let Some(entry) = entries.pop_front() {
            match self
                .ledger
                .propose(entry.iter().map(|found| found.bind.clone()).collect())
                .await
            {
                Ok(outcomes) => {
                    for (found, outcome) in entry.iter().zip(outcomes) {
                        match outcome {
                            Ok(_) => self.mark_unobserved(found),
                            Err(rejection) => {
                                drop(unknown.insert(found.id.clone(), rejection.to_string()));
                            }
                        }
                    }
                }
                Err(Unproposed::TooLarge(_)) if entry.len() > 1 => {
                    let (first, rest) = entry.split_at(entry.len() / 2);
                    entries.extend([first, rest]);
                }
                // A replica that does not lead now may go on leading in the same term, if it could
                // not hand over.
                Err(error) => {
                    for found in entry {
                        // The Pod may be bound all the same, and would then stay so if no watch
                        // ever shows it.
                        if matches!(error, Unproposed::Again(_)) {
                            self.mark_unobserved(found);
                        }
                        unknown.insert(found.id.clone(), error.to_string());
                    }
                }
            }
        }
        unknown
    }

    /// Notes a Pod that the ledger knows before the cache does.
    fn mark_unobserved(&self, FoundPod { key, bind, .. }: &FoundPod) {
        let Action::Grant(grant) = bind else { return };
        let Owner::Pod(pod) = &grant.owner else {
            return;
        };
        if self
            .objects
            .cache
            .uid(key)
            .is_some_and(|uid| uid == pod.uid)
        {
            return;
        }
        info!(object = %key, "found a Pod that the watch has not reported yet");
        self.unobserved_pods.insert(key, &pod.uid);
        // The watch may never report a Pod that is deleted soon. Another reconcile then finds that
        // it is gone.
        self.queues.reconcile.add_after(key.clone(), WATCH_LAG_MAX);
    }

    /// GETs Pods by name, and adds the errors to `unknown`.
    async fn find_pods_by_name(
        &self,
        at_risk: &AddressesAtRisk,
        unknown: &mut LookupErrors,
    ) -> Vec<FoundPod> {
        let of_set = |(id, held): (&ReservationId, &Held)| {
            let id = id.clone();
            held.clone()
                .into_iter()
                .map(move |(ordinal, held)| (id.clone(), ordinal, held))
        };
        let pods: Vec<_> = at_risk.iter().flat_map(of_set).collect();
        let answers =
            stream::iter(pods).map(|(id, ordinal, held)| self.find_ordinal_pod(id, ordinal, held));
        let mut answers = answers.buffered(CONCURRENT_REQUESTS_MAX);
        let mut found = Vec::new();
        while let Some(answer) = answers.next().await {
            match answer {
                Ok(pod) => found.extend(pod),
                Err((id, why)) => drop(unknown.insert(id, why.to_string())),
            }
        }
        found
    }

    async fn find_ordinal_pod(
        &self,
        id: ReservationId,
        ordinal: u32,
        held: BTreeMap<IpAddr, Name>,
    ) -> Result<Option<FoundPod>, (ReservationId, FailedRequest)> {
        let key = Key::pod(&id.namespace, &id.pod_name(ordinal));
        match with_timeout(self.objects.fetch(&key)).await {
            Ok(pod) => Ok(pod
                .ok()
                .and_then(|pod| self.match_running_pod(&pod, key, (&id, ordinal), &held))),
            Err(error) => Err((id, error.with_context(key))),
        }
    }

    /// Finds Pods in a list of their Namespace.
    async fn find_pods_in_list(
        &self,
        namespace: &Name,
        at_risk: &AddressesAtRisk,
    ) -> Result<Vec<FoundPod>, FailedRequest> {
        let pods = Api::<Watched<Pods>>::namespaced(self.objects.client.clone(), namespace);
        let found = list_all(&pods, |pod| {
            let key = pod.key();
            let (set, ordinal) = translate::split_pod_name(&key.name)?;
            let (id, held) =
                at_risk.get_key_value(&ReservationId::for_stateful_set(namespace.clone(), set))?;
            self.match_running_pod(&pod.live, key, (id, ordinal), held.get(&ordinal)?)
        });
        found.await.map_err(|error| {
            error.with_context(format!("failed to list Pods in Namespace {namespace}"))
        })
    }

    /// The Pod, if it is one of the StatefulSet's and still runs.
    fn match_running_pod(
        &self,
        pod: &Live,
        key: Key,
        (id, ordinal): (&ReservationId, u32),
        held: &BTreeMap<IpAddr, Name>,
    ) -> Option<FoundPod> {
        let object = pod.object.as_ref().ok()?;
        let namespace = self.objects.cache.namespace(&key.namespace);
        let set = self
            .objects
            .cache
            .get(&Key::owner_of(id))
            .and_then(|set| set.desired_action());
        let is_rolled_out =
            !matches!(set, Some(Action::Reserve(reserve)) if !reserve.spec.rolled_out);
        let bind = translate::member(
            object,
            namespace.as_ref(),
            (id.clone(), ordinal),
            held,
            is_rolled_out,
        )?;
        Some(FoundPod {
            id: id.clone(),
            key,
            bind,
        })
    }
}
