//! An in-memory Kubernetes API on loopback: paged lists, watches, and writes with optimistic concurrency.
//!
//! Collections are told apart by their plural alone, and selectors are ignored. Pods are generated for each list, and
//! not stored.

use std::collections::{BTreeMap, HashMap};
use std::convert::Infallible;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use axum::Router;
use axum::body::{Body, Bytes};
use axum::extract::{Query, State};
use axum::http::{Method, StatusCode, Uri};
use axum::response::{IntoResponse, Response};
use futures::{StreamExt, stream};
use parking_lot::Mutex;
use serde::Deserialize;
use serde_json::{Value, json};
use tokio::net::TcpListener;
use tokio::sync::watch;
use tokio::time::sleep;

/// Generates the JSON of the Pod with a number, at a version of the collection.
pub type PodGenerator = Box<dyn Fn(u32, usize) -> String + Send + Sync>;

/// The server's objects.
pub struct Store {
    pod_count: u32,
    generate_pod: PodGenerator,
    collections: Mutex<HashMap<String, Collection>>,
    /// Responses by path, outside the collections.
    documents: Mutex<HashMap<String, Value>>,
}

/// The objects of one resource.
pub struct Collection {
    objects: BTreeMap<String, Value>,
    /// The watch event of each write. An object's resourceVersion is the number of its event, plus one.
    events: watch::Sender<Vec<Bytes>>,
    written: Instant,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Parameters {
    limit: Option<usize>,
    #[serde(rename = "continue")]
    from: Option<String>,
    watch: bool,
    resource_version: Option<usize>,
    timeout_seconds: Option<u64>,
}

impl Store {
    /// A store with only Pods.
    pub fn new(pod_count: u32, generate_pod: PodGenerator) -> Arc<Store> {
        Arc::new(Store { pod_count, generate_pod, collections: Mutex::default(), documents: Mutex::default() })
    }

    /// Serves the store until the current runtime ends. Returns a kubeconfig for it, which is written to `directory`.
    pub async fn serve(self: &Arc<Self>, address: &str, directory: &Path) -> io::Result<PathBuf> {
        let listener = TcpListener::bind(address).await?;
        let config = json!({
            "apiVersion": "v1", "kind": "Config", "current-context": "fake",
            "clusters": [{"name": "fake", "cluster": {"server": format!("http://{}", listener.local_addr()?)}}],
            "users": [{"name": "fake", "user": {}}],
            "contexts": [{"name": "fake", "context": {"cluster": "fake", "user": "fake"}}],
        });
        let (path, routes) = (directory.join("kubeconfig"), Router::new().fallback(answer).with_state(self.clone()));
        std::fs::write(&path, config.to_string())?;
        tokio::spawn(async move { axum::serve(listener, routes).await });
        Ok(path)
    }

    /// Sets the response for a path outside `/api` and `/apis`.
    pub fn put_document(&self, path: &str, document: Value) {
        self.documents.lock().insert(path.to_owned(), document);
    }

    /// Creates or replaces an object.
    pub fn put(&self, plural: &str, object: Value) {
        self.with(plural, |it| it.put(object));
    }

    /// When an object of a collection was last written. The counts of Pods never rest, and are ignored.
    pub fn written(&self, plural: &str) -> Instant {
        self.with(plural, |it| it.written)
    }

    /// Locks a collection, which is created if it is missing.
    pub fn with<T>(&self, plural: &str, work: impl FnOnce(&mut Collection) -> T) -> T {
        let empty =
            || Collection { objects: BTreeMap::new(), events: watch::Sender::default(), written: Instant::now() };
        work(self.collections.lock().entry(plural.to_owned()).or_insert_with(empty))
    }

    /// One page. Its token has the offset of the next, and the version of the first, from which the watch begins.
    fn list(&self, plural: &str, parameters: &Parameters) -> Response {
        let token = parameters.from.as_ref().and_then(|token| token.split_once('-'));
        let token = token.and_then(|(from, version)| from.parse::<usize>().ok().zip(version.parse::<usize>().ok()));
        let (from, version) = token.unwrap_or_else(|| (0, self.with(plural, |it| it.version())));
        let limit = parameters.limit.unwrap_or(usize::MAX);
        let items: Vec<String> = if plural == "pods" {
            (0..self.pod_count).skip(from).take(limit).map(|it| (self.generate_pod)(it, version)).collect()
        } else {
            self.with(plural, |it| it.objects.values().skip(from).take(limit).map(Value::to_string).collect())
        };
        let next = if items.len() == limit { format!("{}-{version}", from + limit) } else { String::new() };
        let metadata = json!({"resourceVersion": version.to_string(), "continue": next});
        respond(
            StatusCode::OK,
            format!(r#"{{"apiVersion":"v1","kind":"List","metadata":{metadata},"items":[{}]}}"#, items.join(",")),
        )
    }

    fn watch(&self, plural: &str, parameters: &Parameters) -> Response {
        let (events, newest) = self.with(plural, |it| (it.events.subscribe(), it.version()));
        let sent = parameters.resource_version.unwrap_or(newest).saturating_sub(1);
        let lines = stream::unfold((events, sent), |(mut events, sent)| async move {
            let line = events.wait_for(|all| all.len() > sent).await.ok().map(|all| all[sent].clone())?;
            Some((Ok::<_, Infallible>(line), (events, sent + 1)))
        });
        let timeout = Duration::from_secs(parameters.timeout_seconds.unwrap_or(1_800));
        Body::from_stream(lines.take_until(sleep(timeout))).into_response()
    }
}

impl Collection {
    /// The newest resourceVersion.
    pub fn version(&self) -> usize {
        self.events.borrow().len() + 1
    }

    /// Sends an event to all watches, and stores nothing.
    pub fn send_event(&self, kind: &str, object: &str) {
        let event = format!("{{\"type\":\"{kind}\",\"object\":{object}}}\n");
        self.events.send_modify(|events| events.push(event.into()));
    }

    /// Stores an object with the metadata that the API server maintains, and returns it.
    fn put(&mut self, mut object: Value) -> Value {
        let name = object["metadata"]["name"].as_str().unwrap_or_default().to_owned();
        let (version, before) = (self.version() + 1, self.objects.get(&name).unwrap_or(&Value::Null));
        let generation =
            before["metadata"]["generation"].as_u64().unwrap_or(0) + u64::from(before["spec"] != object["spec"]);
        let (uid, now) = (format!("0b7ec700-0000-4000-8000-{version:012}"), jiff::Timestamp::now().to_string());
        let metadata = &mut object["metadata"];
        for (field, first) in [("uid", uid), ("creationTimestamp", now)] {
            if metadata[field].is_null() {
                metadata[field] = before["metadata"].get(field).cloned().unwrap_or_else(|| first.into());
            }
        }
        metadata["generation"] = generation.into();
        metadata["resourceVersion"] = version.to_string().into();
        let kind = if before.is_null() { "ADDED" } else { "MODIFIED" };
        self.send_event(kind, &object.to_string());
        let essence =
            |it: &Value| [&it["spec"], &it["status"]["conditions"], &it["status"]["egressNode"]].map(Value::clone);
        if self.objects.insert(name, object.clone()).is_none_or(|before| essence(&before) != essence(&object)) {
            self.written = Instant::now();
        }
        object
    }

    /// Answers a request for one object, or for its status.
    fn serve(&mut self, method: &Method, name: &str, is_status: bool, body: Value) -> Result<Value, StatusCode> {
        let Some(mut object) = self.objects.get(name).cloned() else {
            // A PUT creates a Lease.
            return if method == Method::PUT && !is_status { Ok(self.put(body)) } else { Err(StatusCode::NOT_FOUND) };
        };
        if body["metadata"].get("resourceVersion").is_some_and(|it| *it != object["metadata"]["resourceVersion"]) {
            return Err(StatusCode::CONFLICT);
        }
        match method.as_str() {
            "GET" => return Ok(object),
            "PUT" if is_status => object["status"] = body["status"].clone(),
            "PUT" => object = body,
            "PATCH" => merge(&mut object, body),
            _ => return Err(StatusCode::METHOD_NOT_ALLOWED),
        }
        Ok(self.put(object))
    }
}

/// Applies a JSON merge patch (RFC 7386).
fn merge(target: &mut Value, patch: Value) {
    match (target, patch) {
        (Value::Object(fields), Value::Object(patch)) => {
            for (name, value) in patch {
                if value.is_null() {
                    fields.remove(&name);
                } else {
                    merge(fields.entry(name).or_insert(Value::Null), value);
                }
            }
        }
        (target, patch) => *target = patch,
    }
}

async fn answer(
    State(store): State<Arc<Store>>,
    Query(parameters): Query<Parameters>,
    method: Method,
    uri: Uri,
    body: Bytes,
) -> Response {
    let found = |object: &Value| respond(StatusCode::OK, object.to_string());
    let segments: Vec<&str> = uri.path().trim_matches('/').split('/').collect();
    let (group, path) = match &segments[..] {
        ["api", _, path @ ..] => ("", path),
        ["apis", group, _, path @ ..] => (*group, path),
        _ => {
            return store.documents.lock().get(uri.path()).map_or_else(|| StatusCode::NOT_FOUND.into_response(), found);
        }
    };
    let path = if path.len() > 2 && path[0] == "namespaces" { &path[2..] } else { path };
    let body: Value = serde_json::from_slice(&body).unwrap_or_default();
    match path {
        ["customresourcedefinitions", name] => {
            let metadata = json!({"name": name, "labels": {"holdfast.dev/crds": "standalone"}});
            found(&json!({"apiVersion": "meta.k8s.io/v1", "kind": "PartialObjectMetadata", "metadata": metadata}))
        }
        // Before a replica has the keys, it asks for a review. The agent then tries again.
        ["tokenreviews"] => StatusCode::SERVICE_UNAVAILABLE.into_response(),
        [plural] if method == Method::POST => found(&store.with(plural, |it| it.put(body))),
        [plural] if parameters.watch => store.watch(plural, &parameters),
        [plural] => store.list(plural, &parameters),
        [plural, name, rest @ ..] => match store.with(plural, |it| it.serve(&method, name, !rest.is_empty(), body)) {
            Ok(object) => found(&object),
            Err(code) => {
                let reason = code.canonical_reason().unwrap_or_default().replace(' ', "");
                let status = json!({
                    "apiVersion": "v1", "kind": "Status", "status": "Failure", "code": code.as_u16(), "reason": reason,
                    "message": format!("{plural} {name}: {code}"),
                    "details": {"name": name, "group": group, "kind": plural},
                });
                respond(code, status.to_string())
            }
        },
        [] => StatusCode::NOT_FOUND.into_response(),
    }
}

fn respond(code: StatusCode, json: String) -> Response {
    (code, [("content-type", "application/json")], json).into_response()
}
