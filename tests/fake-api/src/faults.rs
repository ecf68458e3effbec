//! Calls a store without a socket, records the requests, and injects faults. Its watches yield no
//! events, except with [`Api::watching_client`].

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use axum::body::to_bytes;
use http::request::Parts;
use http::{Method, Request, Response, StatusCode};
use kube::Client;
use kube::client::Body;
use parking_lot::Mutex;
use serde_json::{Value, json};
use tokio::sync::watch;

use crate::store::{Collection, Store, Target, refuse, respond};

/// What a path that does not start with a slash is relative to.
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
    store: Store,
    state: Mutex<State>,
    made: watch::Sender<Vec<Made>>,
}

#[derive(Default)]
struct State {
    /// Injected responses to the next writes of an object. These writes are not applied.
    answers: VecDeque<(String, u16, Value)>,
    /// Objects whose spec cannot be written, and the code of each refusal.
    refused_specs: BTreeMap<String, u16>,
    /// A field of `status` that the CRD lacks.
    pruned: Option<&'static str>,
    /// The status codes of the next LIST responses, each with the plural of its resource.
    lists: Vec<(&'static str, u16)>,
    /// Requests whose path contains the first text are answered by a proxy, with the code 404 and
    /// this body.
    proxied: Option<(String, String)>,
}

impl State {
    /// The injected response to a request, if there is one.
    fn inject(
        &mut self,
        method: &Method,
        path: &str,
        is_list: bool,
    ) -> Option<axum::response::Response> {
        let status = |code| StatusCode::from_u16(code).expect("is a code");
        if let Some((_, body)) = self
            .proxied
            .as_ref()
            .filter(|(part, _)| path.contains(part.as_str()))
        {
            return Some(respond(StatusCode::NOT_FOUND, body.clone()));
        }
        if method == Method::GET {
            let next = self
                .lists
                .iter()
                .position(|(plural, _)| is_list && path.ends_with(plural))?;
            let (_, code) = self.lists.remove(next);
            return (code != 200).then(|| refuse(status(code), &Value::Null));
        }
        if let Some(at) = self
            .answers
            .iter()
            .position(|(of, ..)| path.starts_with(of.as_str()))
        {
            return self
                .answers
                .remove(at)
                .map(|(_, code, details)| refuse(status(code), &details));
        }
        self.refused_specs
            .get(path)
            .map(|code| refuse(status(*code), &Value::Null))
    }
}

impl Api {
    /// A server without objects.
    pub fn new() -> Api {
        let api = Api::default();
        api.put_document("/apis", json!({"groups": []}));
        api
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

    /// Like [`Api::client`], but its watches yield events.
    pub fn watching_client(&self) -> Client {
        let api = self.clone();
        let service = tower::service_fn(move |request: Request<Body>| {
            let api = api.clone();
            async move {
                if request
                    .uri()
                    .query()
                    .is_some_and(|query| query.contains("watch=true"))
                {
                    return Ok(api
                        .0
                        .store
                        .answer(&request.into_parts().0, Value::Null, |_| {}));
                }
                api.answer(request)
                    .await
                    .map(|response| response.map(axum::body::Body::new))
            }
        });
        Client::new(service, "default")
    }

    /// Sets the response for a path that is no collection or object, such as one of API discovery.
    pub fn put_document(&self, path: &str, document: Value) {
        self.0.store.put_document(path, document);
    }

    /// Locks the collection of an object, and passes the object's key.
    fn with<T>(&self, path: &str, work: impl FnOnce(&mut Collection, String) -> T) -> T {
        let path = if path.starts_with('/') {
            path.to_owned()
        } else {
            format!("{ROOT}{path}")
        };
        let target = Target::parse(&path).expect("the path of an object");
        self.0
            .store
            .with(target.plural, |collection| work(collection, target.key()))
    }

    /// Writes an object as another client would, and returns the result.
    pub fn put(&self, path: &str, change: impl FnOnce(&mut Value)) -> Value {
        self.with(path, |collection, key| {
            let mut object = collection.objects.get(&key).cloned().unwrap_or_default();
            change(&mut object);
            collection.put_new_version(key, object)
        })
    }

    /// Simulates an etcd restore: resets an object, including its `resourceVersion`.
    pub fn restore(&self, path: &str, object: Value) {
        self.with(path, |collection, key| {
            collection.objects.insert(key, object)
        });
    }

    /// The object at a path, or null.
    pub fn get(&self, path: &str) -> Value {
        self.with(path, |collection, key| {
            collection.objects.get(&key).cloned().unwrap_or_default()
        })
    }

    /// Deletes an object without a request.
    pub fn remove(&self, path: &str) {
        self.with(path, |collection, key| collection.objects.remove(&key));
    }

    /// Deletes an object as another client would.
    pub fn delete(&self, path: &str) {
        self.with(path, |collection, key| {
            if let Some(mut object) = collection.objects.remove(&key) {
                object["metadata"]["resourceVersion"] =
                    (collection.version() + 1).to_string().into();
                collection.send_event("DELETED", &object.to_string());
            }
        });
    }

    /// Holds back the watch events of one resource, or delivers them again. Kubernetes promises no
    /// order between the watches of two resources.
    pub fn set_watches_stalled(&self, plural: &str, is_stalled: bool) {
        self.0.store.with(plural, |collection| {
            collection.is_stalled.send_replace(is_stalled)
        });
    }

    /// Makes the next write of an object fail.
    pub fn fail_next(&self, path: &str, code: u16, details: Value) {
        self.0
            .state
            .lock()
            .answers
            .push_back((path.to_owned(), code, details));
    }

    /// Refuses all writes of an object's spec with this code, as a webhook or a policy does. Its
    /// status can be written.
    pub fn refuse_spec(&self, path: &str, code: u16) {
        self.0
            .state
            .lock()
            .refused_specs
            .insert(path.to_owned(), code);
    }

    /// Ends [`Api::refuse_spec`].
    pub fn accept_spec(&self, path: &str) {
        self.0.state.lock().refused_specs.remove(path);
    }

    /// Drops this field from every status that is written, as with a CRD that lacks it.
    pub fn prune(&self, field: Option<&'static str>) {
        self.0.state.lock().pruned = field;
    }

    /// Sets the status codes of the next LIST responses for one resource.
    pub fn answer_lists(&self, plural: &'static str, codes: &[u16]) {
        self.0
            .state
            .lock()
            .lists
            .extend(codes.iter().map(|code| (plural, *code)));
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
        let (request, body) = request.into_parts();
        let Parts { method, uri, .. } = &request;
        let body: Value = serde_json::from_slice(&body.collect_bytes().await?).unwrap_or_default();
        let path = uri.path().strip_prefix(ROOT).unwrap_or(uri.path());
        let query = uri.query().unwrap_or_default();
        let target = Target::parse(uri.path());
        let is_watch = query.contains("watch=true");
        let is_list = target.as_ref().is_some_and(|it| it.name.is_none()) && !is_watch;
        let injected = self.0.state.lock().inject(method, path, is_list);
        if injected.is_none() && is_watch {
            return std::future::pending().await;
        }
        let admit = |object: &mut Value| {
            if let (Some(Value::Object(status)), Some(field)) =
                (object.get_mut("status"), self.0.state.lock().pruned)
            {
                status.remove(field);
            }
            let manager = query.split_once("fieldManager=").map_or("", |(_, it)| it);
            sign(
                object,
                manager,
                if target.is_some_and(|it| it.is_status) {
                    "status"
                } else {
                    "spec"
                },
            );
        };
        let (head, answer) = injected
            .unwrap_or_else(|| self.0.store.answer(&request, body.clone(), admit))
            .into_parts();
        self.0.made.send_modify(|made| {
            made.push(Made {
                method: method.clone(),
                path: path.to_owned(),
                body,
                code: head.status.as_u16(),
            });
        });
        Ok(Response::from_parts(
            head,
            to_bytes(answer, usize::MAX)
                .await
                .expect("it is in memory")
                .into(),
        ))
    }
}

/// Records `manager` as the owner of all fields of `part` in `managedFields`.
pub fn sign(object: &mut Value, manager: &str, part: &str) {
    let subresource = if part == "status" { "status" } else { "" };
    let fields: Vec<String> = object[part]
        .as_object()
        .into_iter()
        .flatten()
        .map(|(name, _)| name.clone())
        .collect();
    let mut owned = serde_json::Map::new();
    for field in fields {
        let inner = if field == "holdfast" {
            json!({"f:cluster": {}, "f:index": {}, "f:revision": {}})
        } else {
            json!({})
        };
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

/// Whether an Event with this reason was created.
pub fn has_event(made: &[Made], reason: &str) -> bool {
    made.iter()
        .any(|made| made.path.contains("events.k8s.io") && made.body["reason"] == reason)
}
