//! The informer: lists and watches one kind, updates the cache, and queues keys.

use std::collections::{BTreeMap, BTreeSet};
use std::pin::pin;
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures::StreamExt;
use holdfast_k8s_client::{Backoff, Live, Watchable, Watched, cause, is_mirror_pod};
use holdfast_k8s_objects::key::Key;
use holdfast_k8s_objects::{Kind, Object};
use holdfast_statemachine::Name;
use http::Request;
use kube::client::Body;
use kube::runtime::WatchStreamExt;
use kube::runtime::watcher::{self, Config, Event, watcher};
use kube::{Client, Resource};
use tokio::sync::{mpsc, watch};
use tower::{BoxError, service_fn};
use tracing::{info, warn};

use super::cache::SyncState;
use super::objects::Objects;
use super::relist_backoff::RelistBackoff;
use super::watch_event::WatchEvent;
use super::work_queues::WorkQueues;
use crate::diagnostics::report::Report;

const PAGE_SIZE: u32 = 500;
/// The timeout for the response headers of a watch. API Priority and Fairness queues a request for
/// up to 15 s.
const WATCH_RESPONSE_TIMEOUT: Duration = Duration::from_secs(30);
/// The same for a page of a list. The API server itself times out after 60 s.
const LIST_RESPONSE_TIMEOUT: Duration = Duration::from_secs(75);

/// Lists and watches objects during one leader session.
#[derive(Clone)]
pub struct Informer {
    pub objects: Arc<Objects>,
    pub queues: Arc<WorkQueues>,
    pub report: Arc<Report>,
    /// Another consumer of the watch events. It needs no bound, because its reader blocks on
    /// nothing else.
    pub watch_events: Option<mpsc::UnboundedSender<WatchEvent>>,
}

impl Informer {
    /// Watches a kind until the future is dropped. `listed` becomes true after the first complete
    /// list.
    ///
    /// The watcher of kube-runtime 5.0 lists without a resourceVersion by default
    /// (`ListSemantic::MostRecent`). So the list is newer than this replica's election, and never
    /// comes from a stale cache of the API server.
    pub async fn watch_kind<T: Watchable>(self, listed: watch::Sender<bool>)
    where
        Watched<T>: Resource<DynamicType = ()>,
    {
        self.report.watch_is_down(T::KIND, &"not listed yet");

        let config = Config::default().page_size(PAGE_SIZE);
        let mut expiries = RelistBackoff::default();
        let events = watcher(
            Watched::<T>::api(self.build_reporting_client(T::KIND)),
            config,
        )
        .filter(|event| {
            // An expired resourceVersion is no failure. The watcher lists again as soon as it is
            // polled again.
            let expired =
                matches!(event, Err(watcher::Error::WatchError(status)) if status.code == 410);
            let pause = expired.then(|| {
                self.report
                    .watch_is_down(T::KIND, &"resourceVersion expired; relisting");
                expiries.next_delay(Instant::now())
            });
            async move {
                if let Some(pause) = pause {
                    tokio::time::sleep(pause).await;
                }
                !expired
            }
        });
        let mut events = pin!(events.backoff(Backoff::default()));

        // The keys that the list in progress has returned.
        let mut listed_keys = BTreeSet::new();
        while let Some(event) = events.next().await {
            match event {
                Ok(Event::Init) => listed_keys.clear(),
                Ok(Event::InitApply(object)) => {
                    listed_keys.insert(object.key());
                    self.handle_apply(&object);
                    // An unchanged version may be older than what was written, if etcd was restored
                    // to an older state.
                    self.queues.queue_write(&object.key());
                }
                Ok(Event::Apply(object)) => self.handle_apply(&object),
                Ok(Event::Delete(object)) => self.handle_delete(object.key(), &object.live),
                Ok(Event::InitDone) => {
                    self.evict_unlisted(T::KIND, &std::mem::take(&mut listed_keys));
                    self.send_watch_event(|| WatchEvent::Listed(T::KIND));
                    if !T::KIND.is_optional() {
                        self.objects
                            .cache
                            .set_sync_state(T::KIND, SyncState::Synced);
                    }

                    let was_listed = listed.send_replace(true);
                    let objects = self.objects.cache.keys(T::KIND).len();
                    info!(
                        kind = T::KIND.name(),
                        objects,
                        "{}",
                        if was_listed { "relisted" } else { "listed" }
                    );
                }
                // Their CRD may have been deleted. The caller checks that.
                Err(
                    watcher::Error::InitialListFailed(error)
                    | watcher::Error::WatchStartFailed(error),
                ) if T::KIND.is_optional()
                    && matches!(&error, kube::Error::Api(status) if status.code == 404) =>
                {
                    return;
                }
                // The watcher retries with backoff.
                Err(error) => {
                    let why = format_watch_error::<T>(&error);
                    warn!(
                        kind = T::KIND.name(),
                        error = why,
                        will_retry = true,
                        "watch failed; retrying with backoff"
                    );
                    self.report
                        .failed(&format_args!("{}: {why}", T::KIND.name()));
                    self.report.watch_is_down(T::KIND, &why);
                }
            }
        }
    }

    /// A client that reports a watch of this kind as up as soon as the API server accepts it.
    ///
    /// The watcher of kube yields nothing when a watch resumes and no object has changed. It also
    /// waits for ever for a response, although a proxy that answers pings may have lost the API
    /// server behind it.
    fn build_reporting_client(&self, kind: Kind) -> Client {
        let client = self.objects.client.clone();
        let namespace = client.default_namespace().to_owned();
        let report = self.report.clone();
        let send = move |request: Request<Body>| {
            let client = client.clone();
            let report = report.clone();
            async move {
                let is_watch = request
                    .uri()
                    .query()
                    .is_some_and(|query| query.split('&').any(|it| it == "watch=true"));
                let deadline = if is_watch {
                    WATCH_RESPONSE_TIMEOUT
                } else {
                    LIST_RESPONSE_TIMEOUT
                };
                let answer = tokio::time::timeout(deadline, client.send(request)).await;
                let answer = answer
                    .map_err(|_| format!("no response within {} s", deadline.as_secs()))??;
                if is_watch && answer.status().is_success() {
                    report.watch_is_up(kind);
                }
                Ok::<_, BoxError>(answer)
            }
        };
        Client::new(service_fn(send), namespace)
    }

    fn handle_apply<T: Watchable>(&self, object: &Watched<T>) {
        let key = object.key();
        let before = self.objects.cache.apply(key.clone(), object.live.clone());
        if before
            .as_ref()
            .is_some_and(|before| before.resource_version == object.live.resource_version)
        {
            return;
        }
        // A relist has no delete event between two Pods of one name, so their UIDs are compared.
        if let Some(former) = before
            .as_ref()
            .filter(|before| T::KIND == Kind::Pod && before.uid != object.live.uid)
        {
            self.send_watch_event(|| WatchEvent::Gone {
                key: key.clone(),
                uid: former.uid.clone(),
            });
        }
        self.send_watch_event(|| WatchEvent::Version {
            live: object.live.clone(),
            labels: object.labels.clone(),
        });
        self.queue_affected(key, before.as_deref());
    }

    fn send_watch_event(&self, make_event: impl FnOnce() -> WatchEvent) {
        if let Some(watch_events) = &self.watch_events {
            // The reader ends only with the leader session.
            let _ = watch_events.send(make_event());
        }
    }

    fn handle_delete(&self, key: Key, live: &Live) {
        self.send_watch_event(|| WatchEvent::Gone {
            key: key.clone(),
            uid: live.uid.clone(),
        });
        if is_mirror_pod(live) {
            self.objects.cache.evict(std::slice::from_ref(&key));
        } else {
            self.objects.cache.delete(key.clone(), live);
        }
        self.queue_claims_of(Some(live));
        self.queue_affected(key, None);
    }

    /// Evicts the objects that a complete list did not return, and queues them: they may be gone.
    pub(super) fn evict_unlisted(&self, kind: Kind, listed_keys: &BTreeSet<Key>) {
        let lost: Vec<Key> = self
            .objects
            .cache
            .keys(kind)
            .into_iter()
            .filter(|key| !listed_keys.contains(key))
            .collect();
        for key in &lost {
            self.send_watch_event(|| WatchEvent::Gone {
                key: key.clone(),
                uid: self.objects.cache.uid(key).unwrap_or_default(),
            });
        }
        self.objects.cache.evict(&lost);
        for key in lost {
            self.queue_affected(key, None);
        }
    }

    /// Queues the reconciles and status writes that a change of this object may require.
    fn queue_affected(&self, key: Key, before: Option<&Live>) {
        self.queues.queue_write(&key);
        if key.kind == Kind::CiliumPolicy {
            return self.queues.cilium.notify_one();
        }
        self.queue_for_networks(&key, before);
        if key.kind != Kind::Namespace {
            return self.queues.reconcile.add(key);
        }
        // The annotations of a Namespace may name pools for everything in it, and pools may select
        // it by its labels.
        let now = self.objects.cache.get(&key);
        let affected: &[Kind] = if namespace_annotations(before)
            != namespace_annotations(now.as_deref())
            || namespace_labels(before) != namespace_labels(now.as_deref())
        {
            &[Kind::Pod, Kind::StatefulSet, Kind::IpamClaim]
        } else {
            &[]
        };
        for kind in affected {
            self.queues
                .reconcile
                .add_all(self.objects.cache.keys_in_namespace(*kind, &key.name));
        }
        // A Namespace has no ledger action, but its annotations may be misspelt or invalid.
        self.queues.reconcile.add(key);
    }
}

fn format_watch_error<T: Watchable>(error: &watcher::Error) -> String {
    match error {
        // Only the collection of a custom kind can be missing.
        watcher::Error::InitialListFailed(kube::Error::Api(status))
        | watcher::Error::WatchStartFailed(kube::Error::Api(status))
        | watcher::Error::WatchFailed(kube::Error::Api(status))
        | watcher::Error::WatchError(status)
            if status.code == 404
                && let Some((group, _)) = T::KIND.api_version().split_once('/')
                && group.contains('.') =>
        {
            format!(
                "the CRD {}.{group} is not installed; apply deploy/crds, or Antrea's CRDs in antrea mode",
                T::PLURAL
            )
        }
        watcher::Error::InitialListFailed(error)
        | watcher::Error::WatchStartFailed(error)
        | watcher::Error::WatchFailed(error) => cause(error),
        watcher::Error::WatchError(status) => cause(&kube::Error::Api(status.clone())),
        watcher::Error::NoResourceVersion => error.to_string(),
    }
}

fn namespace_labels(live: Option<&Live>) -> Option<&BTreeMap<Name, Name>> {
    match &live?.object {
        Ok(Object::Namespace(namespace)) => Some(&namespace.metadata.labels),
        _ => None,
    }
}

fn namespace_annotations(live: Option<&Live>) -> Option<&BTreeMap<Name, Name>> {
    match &live?.object {
        Ok(Object::Namespace(namespace)) => {
            Some(&namespace.metadata.annotations).filter(|all| !all.is_empty())
        }
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use holdfast_fake_api::Api;
    use holdfast_k8s_client::{Egresses, Pods};
    use serde_json::json;

    use super::*;

    fn pod(uid: &str, annotations: &serde_json::Value) -> Live {
        let metadata =
            json!({"namespace": "db", "name": "pg-node1", "uid": uid, "annotations": annotations});
        Pods::reduce_for_cache(
            serde_json::from_value(json!({"metadata": metadata})).expect("is a Pod"),
        )
        .expect("is kept")
        .1
    }

    fn informer(watch_events: Option<mpsc::UnboundedSender<WatchEvent>>) -> Informer {
        let objects = Arc::new(Objects::new(Api::new().client()));
        Informer {
            objects,
            queues: Arc::default(),
            report: Arc::default(),
            watch_events,
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_watch_that_gets_no_response_is_reported_as_down() {
        // The in-memory API server answers lists, and never a watch.
        let informer = informer(None);
        let report = informer.report.clone();
        let following = informer.watch_kind::<Pods>(watch::Sender::new(false));
        tokio::time::timeout(Duration::from_secs(45), following)
            .await
            .expect_err("it never ends");
        let down = report.state().watches[&Kind::Pod]
            .down
            .clone()
            .expect("it is down");
        assert!(down.ends_with("no response within 30 s"), "{down}");
    }

    #[test]
    fn a_deleted_crd_is_named() {
        let status = kube::core::Status {
            code: 404,
            ..kube::core::Status::default()
        };
        let error = watcher::Error::WatchStartFailed(kube::Error::Api(status.boxed()));

        let why = format_watch_error::<Egresses>(&error);
        assert!(
            why.starts_with("the CRD egresses.crd.antrea.io is not installed"),
            "{why}"
        );
        assert!(format_watch_error::<Pods>(&error).starts_with("404"));
    }

    #[tokio::test]
    async fn a_pod_that_a_relist_replaces_or_omits_is_reported_as_gone() {
        let (sender, mut watch_events) = mpsc::unbounded_channel();
        let informer = informer(Some(sender));
        for uid in ["1", "1", "2"] {
            let pod = json!({"metadata": {"name": "pg", "uid": uid, "resourceVersion": uid, "labels": {"app": "pg"}}});
            informer.handle_apply::<Pods>(&serde_json::from_value(pod).expect("is a Pod"));
        }
        informer.evict_unlisted(Kind::Pod, &BTreeSet::new());
        let told =
            std::iter::from_fn(|| watch_events.try_recv().ok()).map(
                |make_event| match make_event {
                    WatchEvent::Version { live, labels } => {
                        format!("{} {}", live.uid, labels["app"])
                    }
                    WatchEvent::Gone { uid, .. } => format!("{uid} gone"),
                    WatchEvent::Listed(kind) => kind.name().to_owned(),
                },
            );
        assert_eq!(
            told.collect::<Vec<_>>(),
            ["1 pg", "1 gone", "2 pg", "2 gone"]
        );
    }

    #[tokio::test]
    async fn the_deletion_of_a_mirror_pod_proves_nothing() {
        let informer = informer(None);
        let key = Key::pod(&"db".into(), &"pg-node1".into());
        let delete = |live: Live| {
            informer
                .objects
                .cache
                .apply(key.clone(), Arc::new(live.clone()));
            informer.handle_delete(key.clone(), &live);
            assert!(informer.objects.cache.get(&key).is_none());
            (
                informer.objects.cache.deleted_uid(&key),
                informer.queues.reconcile.due_count(),
            )
        };
        let mirror = json!({"kubernetes.io/config.mirror": "hash"});
        assert_eq!(
            delete(pod("1", &mirror)),
            (None, 1),
            "the API server is to be asked for it"
        );
        assert_eq!(delete(pod("1", &json!({}))), (Some("1".into()), 1));
        assert_eq!(
            pod("1", &mirror).uid,
            pod("2", &mirror).uid,
            "the kubelet shows the same Pod again"
        );
    }
}
