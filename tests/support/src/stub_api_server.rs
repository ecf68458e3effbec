//! A stub API server for lists and watches. It serves many Pods of 8 KiB, and no other objects.

use std::convert::Infallible;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use axum::Router;
use axum::body::{Body, Bytes};
use axum::extract::{Query, State};
use axum::http::{Method, StatusCode, Uri};
use axum::response::{IntoResponse, Response};
use futures::stream;
use serde::Deserialize;
use serde_json::{Value, json};
use tokio::net::TcpListener;
use tokio::sync::watch;

/// The approximate size of a Pod.
const POD_BYTES: usize = 8 << 10;
/// Stands for a Pod's number of five digits.
const NUMBER: &str = "<number>";

/// A running stub. It ends with the runtime that started it.
pub struct Stub {
    /// How often the list of all Pods was read to its end.
    pub listed: watch::Receiver<usize>,
    /// How many watches of Pods were begun.
    watched: watch::Receiver<usize>,
    expire: watch::Sender<usize>,
    address: String,
}

struct Shared {
    listed: watch::Sender<usize>,
    watched: watch::Sender<usize>,
    /// How often all watches have expired.
    expired: watch::Receiver<usize>,
    /// The number of Pods.
    pods: usize,
    /// The JSON of any Pod, with [`NUMBER`] in the place of its own number.
    pod: String,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct Asked {
    limit: Option<usize>,
    #[serde(rename = "continue")]
    from: Option<usize>,
    watch: bool,
}

impl Stub {
    /// Starts it at this loopback address, with this many Pods.
    pub async fn start(address: &str, pods: usize) -> Stub {
        let listener = TcpListener::bind(address).await.expect("the address is free");
        let ((listed, is_listed), (watched, is_watched)) = (watch::channel(0), watch::channel(0));
        let (expire, expired) = watch::channel(0);
        let shared = Arc::new(Shared { listed, watched, expired, pods, pod: pod().to_string() });
        let routes = Router::new().fallback(answer).with_state(shared);
        tokio::spawn(async move { axum::serve(listener, routes).await });
        Stub { listed: is_listed, watched: is_watched, expire, address: address.to_owned() }
    }

    /// Expires every watch, so that its client has to list again. Waits until Pods are watched.
    pub async fn expire_watches(&mut self) {
        self.watched.wait_for(|watches| *watches > 0).await.expect("the stub is there");
        self.expire.send_modify(|times| *times += 1);
    }

    /// Writes a kubeconfig for this server.
    pub fn kubeconfig(&self, directory: &Path) -> PathBuf {
        let config = json!({
            "apiVersion": "v1",
            "kind": "Config",
            "clusters": [{"name": "stub", "cluster": {"server": format!("http://{}", self.address)}}],
            "users": [{"name": "stub", "user": {}}],
            "contexts": [{"name": "stub", "context": {"cluster": "stub", "user": "stub"}}],
            "current-context": "stub",
        });
        let path = directory.join("kubeconfig");
        std::fs::write(&path, config.to_string()).expect("writes");
        path
    }
}

async fn answer(
    State(shared): State<Arc<Shared>>,
    Query(asked): Query<Asked>,
    method: Method,
    uri: Uri,
    body: Bytes,
) -> Response {
    let path = uri.path();
    // No other Raft cluster ever has the Lease.
    if method == Method::PUT && path.contains("/leases/") {
        return ([("content-type", "application/json")], body).into_response();
    }
    let segments: Vec<&str> = path.trim_matches('/').split('/').collect();
    let kind = match segments.last().copied() {
        Some("apis") => return Json(json!({"groups": []})).into_response(),
        _ if path.contains("/customresourcedefinitions/") => return Json(definition(path)).into_response(),
        Some(
            kind @ ("pods" | "nodes" | "namespaces" | "services" | "statefulsets" | "ippools" | "externalippools"
            | "egresses"),
        ) => kind,
        _ => return not_found(&segments),
    };
    if asked.watch {
        let answer = watching(shared.expired.clone());
        if kind == "pods" {
            shared.watched.send_modify(|watches| *watches += 1);
        }
        return answer;
    }
    if kind != "pods" {
        return Json(list(kind, None)).into_response();
    }
    let from = asked.from.unwrap_or(0);
    let to = shared.pods.min(from + asked.limit.unwrap_or(shared.pods));
    let more = (to < shared.pods).then(|| to.to_string());
    if more.is_none() {
        shared.listed.send_modify(|times| *times += 1);
    }
    // Write the answer as text, because building 400 MB of JSON values would take most of the test's time.
    let pods: Vec<String> = (from..to).map(|at| shared.pod.replace(NUMBER, &format!("{at:05}"))).collect();
    let whole = list(kind, more).to_string().replace("[]", &format!("[{}]", pods.join(",")));
    ([("content-type", "application/json")], whole).into_response()
}

/// Says that there is no such object, as an API server does.
fn not_found(segments: &[&str]) -> Response {
    let [.., kind, name] = segments else { return StatusCode::NOT_FOUND.into_response() };
    let group = if segments[0] == "apis" { segments[1] } else { "" };
    let status = json!({
        "kind": "Status", "apiVersion": "v1", "metadata": {}, "status": "Failure",
        "message": format!("{kind} {name:?} not found"), "reason": "NotFound",
        "details": {"name": name, "group": group, "kind": kind}, "code": 404,
    });
    (StatusCode::NOT_FOUND, Json(status)).into_response()
}

/// A JSON response. That of axum would need another of its features.
struct Json(Value);

impl IntoResponse for Json {
    fn into_response(self) -> Response {
        ([("content-type", "application/json")], self.0.to_string()).into_response()
    }
}

/// Answers a watch. The answer stays open and empty until the watches expire.
fn watching(mut expired: watch::Receiver<usize>) -> Response {
    expired.mark_unchanged();
    let gone = json!({"type": "ERROR", "object": {
        "kind": "Status", "apiVersion": "v1", "metadata": {}, "status": "Failure",
        "message": "too old resource version", "reason": "Expired", "code": 410,
    }});
    let lines = stream::once(async move {
        drop(expired.changed().await);
        Ok::<_, Infallible>(Bytes::from(format!("{gone}\n")))
    });
    Body::from_stream(lines).into_response()
}

fn definition(path: &str) -> Value {
    let name = path.rsplit('/').next().unwrap_or_default();
    json!({
        "apiVersion": "meta.k8s.io/v1",
        "kind": "PartialObjectMetadata",
        "metadata": {"name": name, "labels": {"holdfast.dev/crds": "standalone"}},
    })
}

/// A list without items.
fn list(kind: &str, more: Option<String>) -> Value {
    json!({
        "apiVersion": "v1",
        "kind": format!("{kind}List"),
        "metadata": {"resourceVersion": "1", "continue": more.unwrap_or_default()},
        "items": [],
    })
}

/// Environment variables, which make each Pod as large as real ones are.
fn filler() -> Value {
    let variables: Vec<Value> =
        (0..POD_BYTES / 64).map(|at| json!({"name": format!("VARIABLE_{at:04}"), "value": "a".repeat(20)})).collect();
    json!(variables)
}

fn pod() -> Value {
    json!({
        "metadata": {
            "name": format!("some-deployment-7d4b9c6f5d-{NUMBER}"),
            "namespace": "team",
            "uid": format!("00000000-0000-4000-8000-0000000{NUMBER}"),
            "resourceVersion": format!("1{NUMBER}"),
            "creationTimestamp": "2026-11-30T08:00:00Z",
            "labels": {"app": "some-deployment", "pod-template-hash": "7d4b9c6f5d"},
            "ownerReferences": [{
                "apiVersion": "apps/v1", "kind": "ReplicaSet", "name": "some-deployment-7d4b9c6f5d",
                "uid": "11111111-0000-4000-8000-000000000000", "controller": true,
            }],
        },
        "spec": {"nodeName": "node-1", "containers": [{"name": "main", "image": "image", "env": filler()}]},
        "status": {"phase": "Running", "podIPs": [{"ip": "10.0.0.1"}]},
    })
}
