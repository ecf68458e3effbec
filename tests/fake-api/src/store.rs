//! An in-memory Kubernetes API: paged lists, watches, and writes with optimistic concurrency.
//!
//! Only its plural identifies a collection, and selectors are ignored.

use std::collections::{BTreeMap, HashMap};
use std::convert::Infallible;
use std::sync::Arc;
use std::time::{Duration, Instant};

use axum::body::{Body, Bytes};
use axum::extract::Query;
use axum::http::header::CONTENT_TYPE;
use axum::http::request::Parts;
use axum::http::{Method, StatusCode};
use axum::response::{IntoResponse, Response};
use futures::{StreamExt, stream};
use parking_lot::Mutex;
use serde::Deserialize;
use serde_json::{Value, json};
use tokio::sync::watch;
use tokio::time::sleep;

use crate::patch::PatchType;

/// Generates the JSON of the Pod with a number, at a version of the collection.
pub type PodGenerator = Box<dyn Fn(u32, usize) -> String + Send + Sync>;

/// The server's objects.
#[derive(Default)]
pub struct Store {
    /// So many Pods are generated for each list, and not stored.
    generated_pods: Option<(u32, PodGenerator)>,
    collections: Mutex<HashMap<String, Collection>>,
    /// Responses by path, outside the collections.
    documents: Mutex<HashMap<String, Value>>,
}

/// The objects of one resource.
pub struct Collection {
    /// By `NAMESPACE/NAME`.
    pub(crate) objects: BTreeMap<String, Value>,
    /// The watch event of each write. An object's resourceVersion is the number of its event, plus
    /// one.
    events: watch::Sender<Vec<Bytes>>,
    written: Instant,
    /// Whether the watches hold back their events.
    pub(crate) is_stalled: watch::Sender<bool>,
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

/// What a path names.
pub(crate) struct Target<'a> {
    group: &'a str,
    namespace: &'a str,
    pub plural: &'a str,
    pub name: Option<&'a str>,
    pub is_status: bool,
}

impl Target<'_> {
    /// `None` for a path that is no collection or object.
    pub(crate) fn parse(path: &str) -> Option<Target<'_>> {
        let segments: Vec<&str> = path.trim_matches('/').split('/').collect();
        let (group, rest) = match segments[..] {
            ["api", _, ref rest @ ..] => ("", rest),
            ["apis", group, _, ref rest @ ..] => (group, rest),
            _ => return None,
        };
        let (namespace, rest) = if rest.len() > 2 && rest[0] == "namespaces" {
            (rest[1], &rest[2..])
        } else {
            ("", rest)
        };
        Some(Target {
            group,
            namespace,
            plural: rest.first()?,
            name: rest.get(1).copied(),
            is_status: rest.len() > 2,
        })
    }

    pub(crate) fn key(&self) -> String {
        format!("{}/{}", self.namespace, self.name.unwrap_or_default())
    }
}

impl Store {
    /// A store that lists generated Pods before the stored ones.
    pub fn with_pods(pod_count: u32, generate_pod: PodGenerator) -> Arc<Store> {
        Arc::new(Store {
            generated_pods: Some((pod_count, generate_pod)),
            ..Store::default()
        })
    }

    /// Sets the response for a path that is no collection or object.
    pub fn put_document(&self, path: &str, document: Value) {
        self.documents.lock().insert(path.to_owned(), document);
    }

    /// Creates or replaces an object.
    pub fn put(&self, plural: &str, object: Value) {
        let namespace = object["metadata"]["namespace"]
            .as_str()
            .unwrap_or_default()
            .to_owned();
        self.with(plural, |it| it.put(&namespace, object));
    }

    /// When an object of a collection was last written. The counts of Pods never rest, and are
    /// ignored.
    pub fn written(&self, plural: &str) -> Instant {
        self.with(plural, |it| it.written)
    }

    /// Locks a collection, which is created if it is missing.
    pub fn with<T>(&self, plural: &str, work: impl FnOnce(&mut Collection) -> T) -> T {
        let empty = || Collection {
            objects: BTreeMap::new(),
            events: watch::Sender::default(),
            written: Instant::now(),
            is_stalled: watch::Sender::default(),
        };
        work(
            self.collections
                .lock()
                .entry(plural.to_owned())
                .or_insert_with(empty),
        )
    }

    /// Answers a request. `admit` may change an object that is about to be updated.
    pub(crate) fn answer(
        &self,
        request: &Parts,
        body: Value,
        admit: impl FnOnce(&mut Value),
    ) -> Response {
        let Parts { method, uri, .. } = request;
        let found = |object: &Value| respond(StatusCode::OK, object.to_string());
        let Some(target) = Target::parse(uri.path()) else {
            return self
                .documents
                .lock()
                .get(uri.path())
                .map_or_else(|| refuse(StatusCode::NOT_FOUND, &Value::Null), found);
        };
        if target.name.is_none() && method == Method::GET {
            let Query(parameters): Query<Parameters> =
                Query::try_from_uri(uri).expect("a valid query");
            return if parameters.watch {
                self.watch(target.plural, &parameters)
            } else {
                self.list(&target, &parameters)
            };
        }
        match self.with(target.plural, |it| it.serve(request, &target, body, admit)) {
            Ok(object) if method == Method::POST => {
                respond(StatusCode::CREATED, object.to_string())
            }
            Ok(object) => found(&object),
            Err(code) => refuse(
                code,
                &json!({"name": target.name, "group": target.group, "kind": target.plural}),
            ),
        }
    }

    /// One page. Its token has the offset of the next, and the version of the first, from which the
    /// watch begins.
    fn list(
        &self,
        &Target {
            plural, namespace, ..
        }: &Target,
        parameters: &Parameters,
    ) -> Response {
        let token = parameters
            .from
            .as_ref()
            .and_then(|token| token.split_once('-'));
        let token = token.and_then(|(from, version)| {
            from.parse::<usize>()
                .ok()
                .zip(version.parse::<usize>().ok())
        });
        let (from, version) = token.unwrap_or_else(|| (0, self.with(plural, |it| it.version())));
        let limit = parameters.limit.unwrap_or(usize::MAX);

        let mut items: Vec<String> = Vec::new();
        let mut stored_from = from;
        if let Some((count, generate)) = &self.generated_pods
            && plural == "pods"
        {
            let numbers = (0..*count).skip(from).take(limit);
            items.extend(numbers.map(|number| generate(number, version)));
            stored_from = from.saturating_sub(*count as usize);
        }

        let prefix = if namespace.is_empty() {
            String::new()
        } else {
            format!("{namespace}/")
        };
        self.with(plural, |it| {
            let all = it
                .objects
                .iter()
                .filter(|(key, _)| key.starts_with(&prefix));
            let page = all.skip(stored_from).take(limit - items.len());
            items.extend(page.map(|(_, object)| object.to_string()));
        });

        let next = if items.len() == limit {
            format!("{}-{version}", from + limit)
        } else {
            String::new()
        };
        let metadata = json!({"resourceVersion": version.to_string(), "continue": next});
        respond(
            StatusCode::OK,
            format!(
                r#"{{"apiVersion":"v1","kind":"List","metadata":{metadata},"items":[{}]}}"#,
                items.join(",")
            ),
        )
    }

    fn watch(&self, plural: &str, parameters: &Parameters) -> Response {
        let (events, newest) = self.with(plural, |it| (it.events.subscribe(), it.version()));
        let sent = parameters
            .resource_version
            .unwrap_or(newest)
            .saturating_sub(1);
        let lines = stream::unfold((events, sent), |(mut events, sent)| async move {
            let line = events
                .wait_for(|all| all.len() > sent)
                .await
                .ok()
                .map(|all| all[sent].clone())?;
            Some((Ok::<_, Infallible>(line), (events, sent + 1)))
        });

        let is_stalled = self.with(plural, |it| it.is_stalled.subscribe());
        let lines = lines.then(move |line| {
            let mut is_stalled = is_stalled.clone();
            async move {
                drop(is_stalled.wait_for(|is_stalled| !is_stalled).await);
                line
            }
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

    /// Counts the stored objects that match.
    pub fn count(&self, is_match: impl Fn(&Value) -> bool) -> usize {
        self.objects
            .values()
            .filter(|object| is_match(object))
            .count()
    }

    /// Deletes an object, which must exist.
    pub fn delete(&mut self, namespace: &str, name: &str) {
        let key = format!("{namespace}/{name}");
        let mut object = self.objects.remove(&key).expect("the object exists");
        object["metadata"]["resourceVersion"] = (self.version() + 1).to_string().into();
        self.send_event("DELETED", &object.to_string());
    }

    /// Sends an event to all watches, and stores nothing.
    pub fn send_event(&self, kind: &str, object: &str) {
        let event = format!("{{\"type\":\"{kind}\",\"object\":{object}}}\n");
        self.events.send_modify(|events| events.push(event.into()));
    }

    /// Stores an object with the metadata that the API server maintains, and returns it.
    fn put(&mut self, namespace: &str, mut object: Value) -> Value {
        let key = format!(
            "{namespace}/{}",
            object["metadata"]["name"].as_str().unwrap_or_default()
        );
        let before = self.objects.get(&key).unwrap_or(&Value::Null);
        let generation = before["metadata"]["generation"].as_u64().unwrap_or(0)
            + u64::from(before["spec"] != object["spec"]);
        let uid = format!("0b7ec700-0000-4000-8000-{:012}", self.version() + 1);
        let metadata = &mut object["metadata"];
        for (field, first) in [
            ("uid", uid),
            ("creationTimestamp", jiff::Timestamp::now().to_string()),
        ] {
            if metadata[field].is_null() {
                metadata[field] = before["metadata"]
                    .get(field)
                    .cloned()
                    .unwrap_or_else(|| first.into());
            }
        }
        metadata["generation"] = generation.max(1).into();
        self.put_new_version(key, object)
    }

    /// Stores an object with no other change than a new resourceVersion, and returns it.
    pub(crate) fn put_new_version(&mut self, key: String, mut object: Value) -> Value {
        object["metadata"]["resourceVersion"] = (self.version() + 1).to_string().into();
        self.send_event(
            if self.objects.contains_key(&key) {
                "MODIFIED"
            } else {
                "ADDED"
            },
            &object.to_string(),
        );
        let essence = |it: &Value| {
            [
                &it["spec"],
                &it["status"]["conditions"],
                &it["status"]["egressNode"],
            ]
            .map(Value::clone)
        };
        if self
            .objects
            .insert(key, object.clone())
            .is_none_or(|before| essence(&before) != essence(&object))
        {
            self.written = Instant::now();
        }
        object
    }

    /// Answers a request for one object, or for its status.
    fn serve(
        &mut self,
        request: &Parts,
        target: &Target,
        body: Value,
        admit: impl FnOnce(&mut Value),
    ) -> Result<Value, StatusCode> {
        let method = &request.method;
        let name = target.name.or(body["metadata"]["name"].as_str());
        let key = Target { name, ..*target }.key();
        let required = if method == Method::DELETE {
            &body["preconditions"]
        } else {
            &body["metadata"]
        }
        .get("resourceVersion");
        let Some(mut object) = self.objects.get(&key).cloned() else {
            return match method.as_str() {
                "POST" => Ok(self.put(target.namespace, body)),
                "PUT" if target.plural == "leases" && required.is_some() => {
                    Err(StatusCode::CONFLICT)
                }
                "PUT" if target.plural == "leases" => Ok(self.put(target.namespace, body)),
                _ => Err(StatusCode::NOT_FOUND),
            };
        };
        let is_unconditional = required.is_none() && ![Method::POST, Method::PUT].contains(method);
        if !is_unconditional && required != Some(&object["metadata"]["resourceVersion"]) {
            return Err(StatusCode::CONFLICT);
        }
        match method.as_str() {
            "GET" => return Ok(object),
            "DELETE" => {
                self.send_event("DELETED", &object.to_string());
                self.objects.remove(&key);
                return Ok(object);
            }
            "PUT" if target.is_status => object["status"] = body["status"].clone(),
            "PUT" => object = body,
            "PATCH" => {
                // A UID is immutable, so a patch that names one cannot reach a namesake.
                let uid = body["metadata"].get("uid");
                if uid.is_some_and(|uid| *uid != object["metadata"]["uid"]) {
                    return Err(StatusCode::UNPROCESSABLE_ENTITY);
                }
                PatchType::from_header(request.headers.get(CONTENT_TYPE)).apply(&mut object, body);
            }
            _ => return Err(StatusCode::METHOD_NOT_ALLOWED),
        }
        admit(&mut object);
        Ok(self.put(target.namespace, object))
    }
}

/// A failure, as kube-apiserver words it.
pub(crate) fn refuse(code: StatusCode, details: &Value) -> Response {
    let reason = code.canonical_reason().unwrap_or_default().replace(' ', "");
    let status = json!({
        "apiVersion": "v1", "kind": "Status", "status": "Failure", "code": code.as_u16(), "reason": reason,
        "message": "a test wants this", "details": details,
    });
    respond(code, status.to_string())
}

pub(crate) fn respond(code: StatusCode, json: String) -> Response {
    (code, [("content-type", "application/json")], json).into_response()
}
