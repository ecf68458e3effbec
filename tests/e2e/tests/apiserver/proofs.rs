//! An address is released only once the API server itself confirms that its Pod was deleted.

use std::sync::Arc;

use axum::http::StatusCode;
use axum::http::request::Parts;
use axum::response::{IntoResponse, Response};
use futures::FutureExt;
use futures::future::join_all;
use holdfast_e2e::fake_kubelet::{Addresses, Kubelet};
use holdfast_e2e::harness::{Fixture, Harness, Kind, Rows, pool, range, run_of, set};
use parking_lot::Mutex;
use serde_json::{Value, json};
use tokio::sync::watch;

/// Which requests for the Pods of a Namespace a proxy answers by itself. It says that there is no
/// such page.
type Refuses = fn(&Parts) -> bool;

/// A proxy before the API server. No watch shows any Pod.
struct Proxy {
    refuses: watch::Sender<Option<Refuses>>,
    /// The queries of all lists of the Pods of a Namespace, and whether each was refused.
    lists: Arc<Mutex<Vec<(String, bool)>>>,
}

impl Proxy {
    async fn before(fixture: &Fixture) -> Proxy {
        let (refuses, asked_to) = watch::channel(None::<Refuses>);
        let lists = Arc::new(Mutex::new(Vec::new()));
        let seen = lists.clone();
        let intercept = move |asked: &Parts| {
            let path = asked.uri.path();
            let query = asked.uri.query().unwrap_or_default();
            let is_watch = path.ends_with("/pods") && query.contains("watch=");
            let is_of_namespace = path.starts_with("/api/v1/namespaces/") && path.contains("/pods");
            let is_refused =
                is_of_namespace && asked_to.borrow().is_some_and(|refuses| refuses(asked));
            if is_of_namespace && path.ends_with("/pods") && asked.method == "GET" {
                seen.lock().push((query.to_owned(), is_refused));
            }
            async move {
                if is_watch {
                    return std::future::pending().await;
                }
                is_refused.then(page)
            }
            .boxed()
        };
        fixture.route_through(intercept).await;
        Proxy { refuses, lists }
    }

    fn lists(&self) -> Vec<(String, bool)> {
        self.lists.lock().clone()
    }
}

/// An answer without a Status.
fn page() -> Response {
    (
        StatusCode::NOT_FOUND,
        "<html><body>404 Not Found</body></html>",
    )
        .into_response()
}

/// A StatefulSet that frees the addresses of ordinals that are scaled away.
fn releasing(space: &str, replicas: u32) -> Value {
    let mut web = set(space, "web", replicas, "proofs");
    web["metadata"]["annotations"] = json!({"holdfast.dev/when-scaled": "release"});
    web
}

#[easy_ext::ext(ProofsSteps)]
impl Harness {
    async fn has_pool(&self) {
        self.api
            .create(
                Kind::IpPool,
                &pool(
                    "proofs",
                    &[range("10.2.2.100", "10.2.2.150")],
                    "10.2.2.1",
                    24,
                ),
            )
            .await;
        // Once a status is written, everything is listed.
        self.used("proofs", 0, 51).await;
    }

    /// Keeps a Pod from being gone when it is deleted.
    async fn hold(&self, space: &str, pod: &str) {
        let held = json!({"metadata": {"finalizers": ["harness.test/held"]}});
        self.api.patch(Kind::Pod, space, pod, &held).await;
    }
}

/// The ordinals that have a Pod.
fn bound(rows: &Rows) -> Vec<u32> {
    rows.ordinals
        .iter()
        .filter(|(_, row)| row.pod.is_some())
        .map(|((.., ordinal), _)| *ordinal)
        .collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_proxy_that_finds_no_pod_frees_no_address() {
    let fixture = Fixture::empty().await;
    let proxy = Proxy::before(&fixture).await;
    let harness = fixture.start_group(&[]);
    let _kubelet = Kubelet::of_harnesses(harness.api.client.clone(), Addresses::Reserved);
    let space = harness.namespace("proofs").await;
    harness.has_pool().await;
    harness
        .api
        .create(Kind::StatefulSet, &releasing(&space, 3))
        .await;
    let addresses = run_of("10.2.2.100", 3);
    harness
        .holds("proofs", (&space, "web"), 0, &addresses)
        .await;
    harness.runs(&space, "web", 0..3).await;
    harness.hold(&space, "web-2").await;
    proxy.refuses.send_replace(Some(|_| true));
    harness.scale(&space, "web", 2).await;
    let doubts = |bridge: &Value| {
        bridge["lastError"]["why"]
            .as_str()
            .is_some_and(|why| why.contains("404"))
    };
    harness.bridge("that it does not know", doubts).await;
    let rows = harness.rows().await;
    assert_eq!(
        (rows.addresses(&space, "web").len(), bound(&rows)),
        (3, vec![])
    );
    // The API server itself says that the Pod is there.
    proxy.refuses.send_replace(None);
    harness
        .ledger("the Pod's address", |rows| bound(rows) == [2])
        .await;
    harness
        .holds("proofs", (&space, "web"), 0, &addresses)
        .await;
    harness
        .api
        .patch(
            Kind::Pod,
            &space,
            "web-2",
            &json!({"metadata": {"finalizers": null}}),
        )
        .await;
    harness
        .holds("proofs", (&space, "web"), 0, &addresses[..2])
        .await;
    harness.end().await;
}

/// More than 20 Pods are asked for by one list of their Namespace. Its pages are of one state of
/// etcd, and after an error the list goes on with the page that failed.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn many_pods_are_asked_for_by_one_list_that_goes_on_after_errors() {
    let fixture = Fixture::empty().await;
    let proxy = Proxy::before(&fixture).await;
    let harness = fixture.start_group(&[]);
    let space = harness.namespace("proofs").await;
    harness.has_pool().await;
    // They come before the StatefulSet's Pod, which is on the second page.
    for first in (0..520).step_by(40) {
        let pods = (first..first + 40).map(|number| {
            let metadata = json!({"name": format!("a-{number}"), "namespace": space});
            json!({"metadata": metadata, "spec": {"containers": [{"name": "only", "image": "none"}]}})
        });
        let pods: Vec<Value> = pods.collect();
        join_all(pods.iter().map(|pod| harness.api.create(Kind::Pod, pod))).await;
    }
    // Only the first Pod is created, because it never becomes Ready.
    let mut web = releasing(&space, 30);
    web["spec"]["podManagementPolicy"] = "OrderedReady".into();
    web["spec"]["template"]["spec"]["readinessGates"] = json!([{"conditionType": "never"}]);
    harness.api.create(Kind::StatefulSet, &web).await;
    harness
        .holds("proofs", (&space, "web"), 0, &run_of("10.2.2.100", 30))
        .await;
    harness
        .api
        .until(Kind::Pod, &space, "web-0", "a Pod", |pod| pod.is_some())
        .await;
    harness.hold(&space, "web-0").await;
    proxy.refuses.send_replace(Some(|asked| {
        asked
            .uri
            .query()
            .is_some_and(|query| query.contains("continue="))
    }));
    harness.scale(&space, "web", 0).await;
    harness
        .bridge("anything", |_| {
            proxy.lists().iter().any(|(_, refused)| *refused)
        })
        .await;
    assert_eq!(harness.rows().await.addresses(&space, "web").len(), 30);
    proxy.refuses.send_replace(None);
    harness
        .ledger("the Pod's address", |rows| bound(rows) == [0])
        .await;
    harness
        .holds("proofs", (&space, "web"), 0, &run_of("10.2.2.100", 1))
        .await;
    let lists = proxy.lists();
    let first_pages = lists
        .iter()
        .filter(|(query, _)| !query.contains("continue="))
        .count();
    assert_eq!(first_pages, 1, "{lists:#?}");
    // Without a version the API server reads from a quorum of etcd.
    assert!(
        lists
            .iter()
            .all(|(query, _)| !query.contains("resourceVersion")),
        "{lists:#?}"
    );
    harness
        .api
        .patch(
            Kind::Pod,
            &space,
            "web-0",
            &json!({"metadata": {"finalizers": null}}),
        )
        .await;
    harness.holds_none("proofs", (&space, "web")).await;
    harness.end().await;
}

/// Pods that draw from the pools of their Namespace keep their addresses when the Namespace names
/// none any more, also those that are about to start.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn pods_that_start_keep_the_pools_that_their_namespace_no_longer_names() {
    let fixture = Fixture::empty().await;
    let _proxy = Proxy::before(&fixture).await;
    let harness = fixture.start_group(&[]);
    let space = harness.namespace("proofs").await;
    harness.has_pool().await;
    let pools =
        |pools: Value| json!({"metadata": {"annotations": {"ipam.antrea.io/ippools": pools}}});
    harness
        .api
        .patch(Kind::Namespace, "", &space, &pools(json!("proofs")))
        .await;
    harness
        .api
        .create(Kind::StatefulSet, &set(&space, "web", 2, ""))
        .await;
    let addresses = run_of("10.2.2.100", 2);
    harness
        .holds("proofs", (&space, "web"), 0, &addresses)
        .await;
    let rolled_out =
        |set: Option<&Value>| set.is_some_and(|set| set["status"]["updatedReplicas"] == 2);
    harness
        .api
        .until(Kind::StatefulSet, &space, "web", "two Pods", rolled_out)
        .await;
    harness
        .api
        .patch(Kind::Namespace, "", &space, &pools(Value::Null))
        .await;
    harness
        .ledger("both Pods", |rows| bound(rows) == [0, 1])
        .await;
    harness
        .holds("proofs", (&space, "web"), 0, &addresses)
        .await;
    harness.end().await;
}
