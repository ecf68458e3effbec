//! A fake Kubernetes API server: [`Api`] runs in the test's process and injects faults, and [`loopback`] serves whole
//! replicas over HTTP.

pub mod loopback;

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use http::{Method, Request, Response, StatusCode};
use kube::Client;
use kube::client::Body;
use parking_lot::Mutex;
use serde_json::{Value, json};
use tokio::sync::watch;

const ROOT: &str = "/apis/crd.antrea.io/v1beta1/";

/// A request that the server has received.
#[derive(Clone, Debug)]
pub struct Made {
    /// The HTTP method.
    pub method: Method,
    /// For example `egresses/web/status`. For Events, the whole path.
    pub path: String,
    /// The JSON body, or null.
    pub body: Value,
    /// The response's status code.
    pub code: u16,
}

/// An in-process API server with fault injection.
#[derive(Clone, Default)]
pub struct Api(Arc<Shared>);

#[derive(Default)]
struct Shared {
    state: Mutex<State>,
    made: watch::Sender<Vec<Made>>,
}

#[derive(Default)]
struct State {
    objects: BTreeMap<String, Value>,
    version: u64,
    /// Injected responses to the next writes of an object. These writes are not applied.
    answers: VecDeque<(String, u16, Value)>,
    /// Objects whose spec cannot be written, and the code of each refusal.
    refused_specs: BTreeMap<String, u16>,
    /// A field of `status` that the CRD lacks.
    pruned: Option<&'static str>,
    /// The status codes of the next LIST responses.
    lists: VecDeque<u16>,
    /// Requests whose path contains the first text are answered by a proxy, with the code 404 and this body.
    proxied: Option<(String, String)>,
}

impl State {
    /// Creates an object in a collection, without its status.
    fn create(&mut self, collection: &str, body: &Value) -> (u16, Value) {
        let path = format!("{collection}/{}", body["metadata"]["name"].as_str().expect("has a name"));
        if self.objects.contains_key(&path) {
            return failure(409, &Value::Null);
        }
        self.version += 1;
        let mut object = body.clone();
        let metadata = &mut object["metadata"];
        metadata["uid"] = format!("uid-{}", self.version).into();
        metadata["generation"] = 1.into();
        metadata["resourceVersion"] = self.version.to_string().into();
        self.objects.insert(path, object.clone());
        (201, object)
    }
}

impl Api {
    /// A server without objects.
    pub fn new() -> Api {
        Api::default()
    }

    /// A client that calls this server without a socket.
    pub fn client(&self) -> Client {
        let api = self.clone();
        let service = tower::service_fn(move |request: Request<Body>| {
            let api = api.clone();
            async move { api.answer(request).await }
        });
        Client::new(service, "default")
    }

    /// Writes an object as another client would, and returns the result.
    pub fn put(&self, path: &str, change: impl FnOnce(&mut Value)) -> Value {
        let mut state = self.0.state.lock();
        state.version += 1;
        let version = state.version.to_string();
        let object = state.objects.entry(path.to_owned()).or_insert(Value::Null);
        change(object);
        object["metadata"]["resourceVersion"] = version.into();
        object.clone()
    }

    /// Simulates an etcd restore: resets an object, including its `resourceVersion`.
    pub fn restore(&self, path: &str, object: Value) {
        self.0.state.lock().objects.insert(path.to_owned(), object);
    }

    /// The object at a path, or null.
    pub fn get(&self, path: &str) -> Value {
        self.0.state.lock().objects.get(path).cloned().unwrap_or_default()
    }

    /// Deletes an object without a request.
    pub fn remove(&self, path: &str) {
        self.0.state.lock().objects.remove(path);
    }

    /// Makes the next write of an object fail.
    pub fn fail_next(&self, path: &str, code: u16, details: Value) {
        self.0.state.lock().answers.push_back((path.to_owned(), code, details));
    }

    /// Refuses all writes of an object's spec with this code, as a webhook or a policy does. Its status can be written.
    pub fn refuse_spec(&self, path: &str, code: u16) {
        self.0.state.lock().refused_specs.insert(path.to_owned(), code);
    }

    /// Ends [`Api::refuse_spec`].
    pub fn accept_spec(&self, path: &str) {
        self.0.state.lock().refused_specs.remove(path);
    }

    /// Drops this field from every status that is written, as with a CRD that lacks it.
    pub fn prune(&self, field: Option<&'static str>) {
        self.0.state.lock().pruned = field;
    }

    /// Sets the status codes of the next LIST responses.
    pub fn answer_lists(&self, codes: &[u16]) {
        self.0.state.lock().lists.extend(codes);
    }

    /// Simulates a proxy that returns 404 with `body` for every path that contains `part`.
    pub fn hide(&self, part: &str, body: &str) {
        self.0.state.lock().proxied = Some((part.to_owned(), body.to_owned()));
    }

    /// Ends [`Api::hide`].
    pub fn unhide(&self) {
        self.0.state.lock().proxied = None;
    }

    /// The requests received so far.
    pub fn made(&self) -> watch::Receiver<Vec<Made>> {
        self.0.made.subscribe()
    }

    async fn answer(&self, request: Request<Body>) -> Result<Response<Body>, kube::Error> {
        let (parts, body) = request.into_parts();
        let bytes = body.collect_bytes().await?;
        let body: Value = serde_json::from_slice(&bytes).unwrap_or_default();
        let manager = parts.uri.query().and_then(|query| query.split_once("fieldManager=")).map_or("", |(_, it)| it);
        let path = parts.uri.path().strip_prefix(ROOT).unwrap_or(parts.uri.path()).to_owned();
        let query = parts.uri.query().unwrap_or_default();
        let is_list = parts.method == Method::GET
            && ["/pods", "/services", "/servicecidrs", "/reservations"].iter().any(|plural| path.ends_with(plural));
        if self.proxied(&path).is_none() && is_list && query.contains("watch=true") {
            // The watch never yields an event.
            return std::future::pending().await;
        }
        let (code, answer) = match self.proxied(&path) {
            Some(body) => (404, body),
            None if path == "/apis" => (200, json!({"groups": []}).to_string()),
            None if is_list => in_text(self.list(&path, query)),
            None => in_text(self.respond(&parts.method, &path, &body, manager)),
        };
        self.0.made.send_modify(|made| made.push(Made { method: parts.method, path, body, code }));
        let status = StatusCode::from_u16(code).expect("is a code");
        let response = Response::builder().status(status).body(Body::from(answer.into_bytes()));
        Ok(response.expect("is a response"))
    }

    fn proxied(&self, path: &str) -> Option<String> {
        let state = self.0.state.lock();
        state.proxied.as_ref().filter(|(part, _)| path.contains(part.as_str())).map(|(_, body)| body.clone())
    }

    /// One page of a collection. The token of the next one is the number of objects before it.
    fn list(&self, path: &str, query: &str) -> (u16, Value) {
        let mut state = self.0.state.lock();
        if let Some(code) = state.lists.pop_front().filter(|code| *code != 200) {
            return failure(code, &Value::Null);
        }
        let number = |key: &str| query.split('&').find_map(|it| it.strip_prefix(key)?.parse::<usize>().ok());
        let (limit, start) = (number("limit=").unwrap_or(usize::MAX), number("continue=").unwrap_or(0));
        let all: Vec<&Value> =
            state.objects.iter().filter(|(name, _)| name.starts_with(&format!("{path}/"))).map(|(_, it)| it).collect();
        let end = start.saturating_add(limit).min(all.len());
        let token = if end < all.len() { end.to_string() } else { String::new() };
        let metadata = json!({"resourceVersion": "1", "continue": token});
        (200, json!({"kind": "PodList", "apiVersion": "v1", "metadata": metadata, "items": all[start..end]}))
    }

    fn respond(&self, method: &Method, path: &str, body: &Value, manager: &str) -> (u16, Value) {
        let mut state = self.0.state.lock();
        if path.contains("events.k8s.io") {
            let path = format!("{path}/{}", body["metadata"]["name"].as_str().unwrap_or_default());
            if *method == Method::POST && state.objects.insert(path, body.clone()).is_some() {
                return failure(409, &Value::Null);
            }
            return (201, body.clone());
        }
        if *method != Method::GET
            && let Some(at) = state.answers.iter().position(|(of, ..)| path.starts_with(of.as_str()))
            && let Some((_, code, details)) = state.answers.remove(at)
        {
            return failure(code, &details);
        }
        if let Some(code) = state.refused_specs.get(path).filter(|_| *method != Method::GET) {
            return failure(*code, &Value::Null);
        }
        if *method == Method::PUT && path.contains("/leases/") {
            return put_lease(&mut state, path, body);
        }
        let (name, part) = match path.strip_suffix("/status") {
            Some(name) => (name, "status"),
            None => (path, "spec"),
        };
        let (version, pruned) = (state.version + 1, state.pruned);
        if *method == Method::POST {
            return state.create(path, body);
        }
        let Some(object) = state.objects.get_mut(name) else { return not_found(name) };
        if *method == Method::GET {
            return (200, object.clone());
        }
        if *method == Method::DELETE {
            if body["preconditions"]["resourceVersion"] != object["metadata"]["resourceVersion"] {
                return failure(409, &Value::Null);
            }
            state.objects.remove(name);
            return (200, json!({"kind": "Status", "apiVersion": "v1", "status": "Success"}));
        }
        if body["metadata"]["resourceVersion"] != object["metadata"]["resourceVersion"] {
            return failure(409, &Value::Null);
        }
        if part == "status" {
            object["status"] = body["status"].clone();
            if let (Some(status), Some(field)) = (object["status"].as_object_mut(), pruned) {
                status.remove(field);
            }
        } else {
            for (field, value) in body["spec"].as_object().into_iter().flatten() {
                match value {
                    Value::Null => drop(object["spec"].as_object_mut().map(|spec| spec.remove(field))),
                    value => object["spec"][field] = value.clone(),
                }
            }
            if let Some(owners) = body["metadata"].get("ownerReferences") {
                object["metadata"]["ownerReferences"] = owners.clone();
            }
        }
        object["metadata"]["resourceVersion"] = version.to_string().into();
        sign(object, manager, part);
        let answer = object.clone();
        state.version = version;
        (200, answer)
    }
}

/// Replaces a Lease, or creates it if the request has no `resourceVersion`.
fn put_lease(state: &mut State, path: &str, body: &Value) -> (u16, Value) {
    let version = |lease: &Value| lease["metadata"]["resourceVersion"].clone();
    let there = state.objects.get(path).map(version).unwrap_or_default();
    if version(body) != there {
        return failure(409, &Value::Null);
    }
    state.version += 1;
    let mut lease = body.clone();
    lease["metadata"]["resourceVersion"] = state.version.to_string().into();
    state.objects.insert(path.to_owned(), lease.clone());
    (if there.is_null() { 201 } else { 200 }, lease)
}

/// Records `manager` as the owner of all fields of `part` in `managedFields`.
pub fn sign(object: &mut Value, manager: &str, part: &str) {
    let subresource = if part == "status" { "status" } else { "" };
    let fields: Vec<String> = object[part].as_object().into_iter().flatten().map(|(name, _)| name.clone()).collect();
    let mut owned = serde_json::Map::new();
    for field in fields {
        let inner =
            if field == "holdfast" { json!({"f:cluster": {}, "f:index": {}, "f:revision": {}}) } else { json!({}) };
        owned.insert(format!("f:{field}"), inner);
    }
    let entry = json!({
        "manager": manager,
        "operation": "Update",
        "subresource": subresource,
        "time": jiff::Timestamp::now().to_string(),
        "fieldsV1": {format!("f:{part}"): owned},
    });
    let managers = &mut object["metadata"]["managedFields"];
    if !managers.is_array() {
        *managers = json!([]);
    }
    let managers = managers.as_array_mut().expect("is one");
    managers.retain(|it| it["subresource"] != subresource);
    managers.push(entry);
}

fn in_text((code, answer): (u16, Value)) -> (u16, String) {
    (code, answer.to_string())
}

/// The response of kube-apiserver for a missing object.
fn not_found(path: &str) -> (u16, Value) {
    let segments: Vec<&str> = path.split('/').collect();
    let [.., resource, name] = segments[..] else { return failure(404, &Value::Null) };
    let group = match segments[..] {
        ["", "apis", group, ..] => group,
        ["", "api", ..] => "",
        _ => "crd.antrea.io",
    };
    let (_, mut status) = failure(404, &json!({"name": name, "group": group, "kind": resource}));
    status["reason"] = "NotFound".into();
    (404, status)
}

fn failure(code: u16, details: &Value) -> (u16, Value) {
    (
        code,
        json!({"kind": "Status", "apiVersion": "v1", "status": "Failure", "code": code, "message": "a test wants this", "reason": "Test", "details": details}),
    )
}

/// Whether an Event with this reason was created.
pub fn has_event(made: &[Made], reason: &str) -> bool {
    made.iter().any(|made| made.path.contains("events.k8s.io") && made.body["reason"] == reason)
}
