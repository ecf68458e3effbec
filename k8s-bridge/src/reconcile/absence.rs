//! Confirms that an object was deleted before its addresses are released.
//!
//! Absence from the initial list or from a cache proves nothing. These count as proof:
//!
//! - a delete event from a watch,
//! - the API server's response to a GET by name (`or_absent` defines which responses count),
//! - a complete list of the Namespace that started after the ledger recorded the object,
//! - API discovery without the CRD of an optional kind.
//!
//! A static Pod runs without its mirror Pod, so it counts as deleted only if the object stays
//! missing.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::Duration;

use futures::future::join_all;
use futures::{StreamExt, stream};
use holdfast_k8s_client::{FailedRequest, Pods, Watched, list_all, with_timeout};
use holdfast_k8s_objects::key::Key;
use holdfast_k8s_objects::lane::Lane;
use holdfast_k8s_objects::{Kind, static_pod};
use holdfast_k8s_translate as translate;
use holdfast_statemachine::command::{Gone, ObjectId, ReservationId, Sweep};
use holdfast_statemachine::{Action, Held, Name, Revision, Source};
use kube::{Api, ResourceExt};
use tokio::time::sleep;
use tracing::{Instrument, debug, info, warn};

use super::addresses_at_risk::{AddressesAtRisk, may_have_unobserved_pods};
use super::reconciler::Reconciler;
use super::span::build_span;
use super::unobserved_pods::BY_NAME_MAX;
use crate::ledger::Unproposed;
use crate::ledger::term_ledger::Deposed;
use crate::watch::SyncState;

/// The retry delay after a proposal that failed because this replica was not the leader.
const NOT_LEADER_RETRY_DELAY: Duration = Duration::from_secs(1);
const CONCURRENT_REQUESTS_MAX: usize = 16;
/// The most objects in one entry.
const ENTRY_MAX: usize = 256;
/// The time within which the kubelet recreates the mirror Pod of a running static Pod. It does so
/// at once if it sees the deletion, and otherwise at the Pod's next sync: after its `syncFrequency`
/// of 1 min and up to half of that (`podWorkers.completeWork`).
pub(super) const MIRROR_POD_GRACE: Duration = Duration::from_mins(2);

/// The Pods of Namespaces that were listed because many of their Pods may be gone.
struct PodLists {
    /// The ledger's revision before the lists began. They prove nothing about later changes.
    since: Revision,
    /// The UID of each Pod by its name, or why the Namespace could not be listed.
    pods: BTreeMap<Name, Result<BTreeMap<Name, Name>, FailedRequest>>,
}

impl Reconciler {
    /// The objects that the ledger records but the cache does not have.
    pub(crate) fn find_unlisted(&self) -> Vec<Key> {
        let nothing = BTreeMap::new();
        let recorded = self
            .ledger
            .read(|ledger| translate::gone(ledger.tables(), &Source::Kubernetes, &nothing));
        let keys = recorded.iter().map(|(object, _)| Key::of(object));
        keys.filter(|key| key.object().is_some() && self.objects.cache.uid(key).is_none())
            .collect()
    }

    /// Queues a lane's unlisted objects for a deletion check.
    pub fn queue_deletion_checks(&self, lane: Lane) {
        let naming = self.list_naming_objects().into_iter();
        self.queues.reconcile.add_all(
            naming.filter(|key| Lane::of(key.kind) == lane && key.kind != Kind::CiliumPolicy),
        );

        let mut missing = self.find_unlisted();
        missing.retain(|key| Lane::of(key.kind) == lane);
        if !missing.is_empty() {
            info!(
                lane = lane.name(),
                objects = missing.len(),
                "checking whether unlisted objects were deleted"
            );
            self.deletion_checks.add_all(missing);
        }
    }

    /// Runs a lane's deletion checks, until the future is dropped.
    pub async fn run_deletion_checks(&self, lane: Lane) {
        loop {
            let keys = self.deletion_checks.for_lane(lane).take_due().await;
            if self.release_if_gone(keys.clone()).await.is_err() {
                // The leader session is about to end, and this future with it. Or the replica was
                // about to hand over the leadership, and goes on leading in the same term.
                sleep(NOT_LEADER_RETRY_DELAY).await;
                self.deletion_checks.for_lane(lane).add_all(keys);
            }
        }
    }

    /// Releases the addresses of the objects that are confirmed deleted. The others are queued
    /// again.
    pub(crate) async fn release_if_gone(&self, keys: Vec<Key>) -> Result<(), Deposed> {
        let listed = self.list_pods(&keys).await;
        let objects: Vec<ObjectId> = keys
            .iter()
            .flat_map(|key| self.list_object_ids(key))
            .collect();
        let asked = stream::iter(objects).map(|object| {
            let span = build_span(&Key::of(&object));
            self.confirm_deletion(object, &listed).instrument(span)
        });
        let mut gone = asked
            .buffer_unordered(CONCURRENT_REQUESTS_MAX)
            .filter_map(std::future::ready)
            .ready_chunks(ENTRY_MAX);
        while let Some(gone) = gone.next().await {
            self.release_deleted(gone).await?;
        }
        Ok(())
    }

    /// Lists the Namespaces that have too many of these Pods to GET them by name.
    async fn list_pods(&self, keys: &[Key]) -> PodLists {
        let since = self.ledger.read(|ledger| ledger.tables().clock().revision);
        let mut missing = BTreeMap::<Name, usize>::new();
        for key in keys.iter().filter(|key| key.kind == Kind::Pod) {
            if key
                .object()
                .is_some_and(|object| self.ledger.recorded_uid(&object).is_some())
            {
                *missing.entry(key.namespace.clone()).or_default() += 1;
            }
        }
        let many = missing.into_iter().filter(|(_, pods)| *pods > BY_NAME_MAX);
        let lists = many.map(|(namespace, _)| async move {
            let pods = Api::<Watched<Pods>>::namespaced(self.objects.client.clone(), &namespace);
            let found = list_all(&pods, |pod| {
                [(Name::from(pod.name_any()), pod.live.uid.clone())]
            })
            .await;
            let found = found.map(BTreeMap::from_iter).map_err(|error| {
                error.with_context(format!("failed to list Pods in Namespace {namespace}"))
            });
            (namespace, found)
        });
        PodLists {
            since,
            pods: join_all(lists).await.into_iter().collect(),
        }
    }

    /// The ledger's record of an object that is confirmed deleted. `None` if it exists, is not
    /// recorded, or was requeued.
    async fn confirm_deletion(&self, object: ObjectId, listed: &PodLists) -> Option<Gone> {
        let key = Key::of(&object);
        let (recorded, now) = self
            .ledger
            .read(|ledger| (ledger.recorded(&object), ledger.tables().clock().revision));
        let Some((_, uid)) = recorded.filter(|(source, _)| *source == Source::Kubernetes) else {
            debug!("nothing to do: the ledger holds nothing for the object");
            self.objects.cache.forget_removed_pod(&key, None);
            if self.objects.cache.get(&key).is_none() {
                self.forget_object(&key);
            }
            return None;
        };

        let (found, revision) = self.find_live_uid(&key, listed, now).await;
        let found = match found {
            Ok(found) => found,
            Err(error) => {
                // A failed request does not prove that the object is gone.
                warn!(object = %key, error, will_retry = true, "failed to confirm that the object was deleted; retrying");
                self.feedback.report.failed(&format_args!("{key}: {error}"));
                self.queues.reconcile.retry(key);
                return None;
            }
        };

        let is_reservation = matches!(object, ObjectId::Reservation(_));
        if found
            .as_ref()
            .is_some_and(|found| *found == uid || is_reservation)
        {
            // Its watch will report it. A StatefulSet with another UID inherits the reservation of
            // the previous one.
            debug!("the object still exists; waiting for its watch");
            self.queues.reconcile.retry(key);
            return None;
        }

        // A static Pod runs without its mirror Pod, which the kubelet may be about to recreate.
        if found.is_none() && static_pod::hash(&uid).is_some() {
            let left = MIRROR_POD_GRACE.saturating_sub(self.objects.cache.mark_missing(&key));
            if !left.is_zero() {
                debug!(?left, "waiting for the kubelet to recreate the mirror Pod");
                self.queues.reconcile.add_after(key, left);
                return None;
            }
        }

        if found.is_none() {
            self.forget_object(&key);
        }

        // A lost Pod's containers may still run. Only with its record does the ledger keep its
        // addresses: R19.9.
        let lost = self
            .find_lost_pod(&key, |recorded| *recorded == uid)
            .into_iter()
            .collect();
        if !self
            .record_lost_pods(lost)
            .await
            .is_ok_and(|unrecorded| unrecorded.is_empty())
        {
            debug!("the lost Pod is not recorded yet; retrying");
            self.queues.reconcile.retry(key);
            return None;
        }

        // The release would free an address with which another ordinal's Pod runs.
        if let Some((address, pod)) = self.find_address_used_by_other_ordinal(&object) {
            self.defer_release(key, address, &pod);
            return None;
        }

        // A Pod that the watch has not reported yet may use the addresses, and must be bound before
        // the release.
        let pods_may_run = found.is_some() || is_reservation;
        if pods_may_run && !self.try_bind_unobserved_pods(&object).await {
            self.queues.reconcile.retry(key);
            return None;
        }

        let recorded = self.ledger.read(|ledger| ledger.recorded(&object));
        if recorded.is_some_and(|(_, recorded)| recorded != uid) {
            debug!("a successor was bound meanwhile; reconciling again");
            self.queues.reconcile.add(key);
            return None;
        }

        debug!(%uid, "the deletion is confirmed");
        Some(Gone {
            object,
            uid,
            unchanged_since: revision,
        })
    }

    /// The UID of the object that exists under this name, and the ledger's revision before that was
    /// looked up. `now` is the present revision.
    async fn find_live_uid(
        &self,
        key: &Key,
        listed: &PodLists,
        now: Revision,
    ) -> (Result<Option<Name>, String>, Revision) {
        // A list proves nothing about what the ledger has recorded since it began.
        if key.kind == Kind::Pod
            && let Some(pods) = listed.pods.get(&key.namespace)
        {
            let uid = pods
                .as_ref()
                .map(|pods| pods.get(&key.name).cloned())
                .map_err(ToString::to_string);
            return (uid, listed.since);
        }

        // Without its CRD, no object of a kind exists.
        if self.objects.cache.sync_state(key.kind) == Some(SyncState::Missing) {
            return (Ok(None), now);
        }

        let response = with_timeout(self.objects.fetch(key))
            .await
            .map_err(|error| error.to_string());
        (
            response.map(|fetched| fetched.ok().map(|live| live.uid.clone())),
            now,
        )
    }

    /// The ordinals that may lose their addresses with an object that is gone.
    fn find_ordinals_at_risk(&self, object: &ObjectId) -> Option<(ReservationId, Held)> {
        self.ledger.read(|ledger| match object {
            ObjectId::Reservation(id) => Some((id.clone(), ledger.unbound(id))),
            ObjectId::Pod(namespace, name) => ledger.bound_to(namespace, name),
            _ => None,
        })
    }

    /// An address that would be freed with an object that is gone, and a Pod that runs with it
    /// although it is another ordinal's, as `proposals` explains.
    fn find_address_used_by_other_ordinal(&self, object: &ObjectId) -> Option<(IpAddr, Key)> {
        let (id, held) = self.find_ordinals_at_risk(object)?;
        let spec = self
            .ledger
            .read(|ledger| ledger.tables().reservations().get(&id)?.spec.clone());
        let spec = spec.filter(|spec| !spec.fixed.is_empty())?;
        let kept = if matches!(object, ObjectId::Reservation(_)) {
            0..0
        } else {
            spec.wanted()
        };
        let used = self.objects.cache.list_requested_ips_in_use(&id.namespace);
        held.iter()
            .filter(|(ordinal, _)| !kept.contains(ordinal))
            .find_map(|(ordinal, addresses)| {
                let own = Key::pod(&id.namespace, &id.pod_name(*ordinal));
                let other =
                    |address: &IpAddr| used.get(address).filter(|pod| **pod != own).cloned();
                addresses
                    .keys()
                    .find_map(|address| Some((*address, other(address)?)))
            })
    }

    /// Binds Pods that may use addresses of a deleted object. Returns whether no other Pod can use
    /// them.
    async fn try_bind_unobserved_pods(&self, object: &ObjectId) -> bool {
        let Some((id, held)) = self
            .find_ordinals_at_risk(object)
            .filter(|(id, _)| may_have_unobserved_pods(id))
        else {
            return true;
        };
        let namespace = id.namespace.clone();
        let unknown = self
            .bind_unobserved_pods(&namespace, &AddressesAtRisk::from([(id, held)]))
            .await;
        for why in unknown.values() {
            let object = Key::of(object);
            warn!(%object, why, will_retry = true, "failed to check whether Pods still use the object's addresses; retrying");
            self.feedback.report.failed(why);
        }
        unknown.is_empty()
    }

    async fn release_deleted(&self, gone: Vec<Gone>) -> Result<(), Deposed> {
        let objects: Vec<(ObjectId, Name)> = gone
            .iter()
            .map(|gone| (gone.object.clone(), gone.uid.clone()))
            .collect();
        for (object, _) in &objects {
            info!(object = %Key::of(object), "object deleted; releasing it in the ledger");
        }

        self.pod_checks.record_unbinding(self.ledger.read(|ledger| {
            let bound = objects.iter().filter_map(|(object, _)| match object {
                ObjectId::Pod(namespace, name) => ledger.bound_to(namespace, name),
                _ => None,
            });
            bound
                .flat_map(|(id, held)| held.into_keys().map(move |ordinal| (id.clone(), ordinal)))
                .collect::<Vec<_>>()
        }));

        match self
            .ledger
            .propose(vec![Action::Sweep(Sweep { gone })])
            .await
        {
            Ok(_) => {}
            Err(Unproposed::NotLeader) => return Err(Deposed),
            Err(Unproposed::Again(why) | Unproposed::TooLarge(why)) => {
                self.feedback.report.failed(&why);
            }
        }

        for (object, uid) in objects {
            let recorded = self.ledger.read(|ledger| ledger.recorded(&object));
            let key = Key::of(&object);
            if recorded.is_some_and(|(_, recorded)| recorded == uid) {
                // The ledger skipped it, because its rows have changed since the check.
                self.queues.reconcile.retry(key);
                continue;
            }

            self.queues.reconcile.reset_backoff(&key);
            self.objects.cache.forget_removed_pod(&key, None);
            if self.objects.cache.get(&key).is_some() {
                // Another object of the name had to wait until this one was released.
                self.queues.reconcile.add(key);
            }
        }
        Ok(())
    }
}
