//! Spec and status updates, and the classification of their errors.

use std::sync::Arc;
use std::time::Duration;

use holdfast_k8s_client::{
    Absent, CiliumPolicies, Egresses, ExternalIpPools, IpPools, IpamClaims, Live, Pods,
    REQUEST_TIMEOUT, StatefulSets, Watchable, Watched, cause, or_absent,
};
use holdfast_k8s_objects::key::Key;
use holdfast_k8s_objects::{FIELD_MANAGER, Kind};
use holdfast_k8s_translate::annotations::HOSTED_SINCE;
use kube::api::{Patch, PatchParams, PostParams};
use kube::{Api, Client, Resource};
use serde::Serialize;
use serde_json::{Value, json};

use crate::watch::Objects;

/// Why a request failed.
#[derive(Debug)]
pub enum Failure {
    /// The object does not exist.
    Gone(Absent),
    /// A conflict: the object's `resourceVersion` has changed.
    Conflict,
    /// The API server rejects this write: a webhook or a policy refuses it or times out, or RBAC
    /// denies it. Other writes may succeed. The duration is the `Retry-After`, if any.
    Refused(Option<Duration>, String),
    /// Any other failure, which affects all writes.
    Unavailable(Option<Duration>, String),
}

pub async fn get(objects: &Objects, key: &Key) -> Result<Arc<Live>, Failure> {
    await_response(objects.fetch(key)).await
}

/// Writes the status of an object, if the object still has this version.
pub async fn put_status(
    client: &Client,
    key: &Key,
    version: &str,
    status: &Value,
) -> Result<Arc<Live>, Failure> {
    async fn put<T: Watchable>(
        api: Api<Watched<T>>,
        key: &Key,
        body: &Body<'_>,
    ) -> Result<Arc<Live>, Failure>
    where
        Watched<T>: Resource<DynamicType = ()>,
    {
        let params = PostParams {
            field_manager: Some(FIELD_MANAGER.to_owned()),
            ..PostParams::default()
        };
        let answer = async {
            let answer = api
                .replace_subresource("status", &key.name, &params, body)
                .await;
            or_absent::<Watched<T>, _>(answer, &(), &key.name)
        };
        Ok(await_response(answer).await?.live)
    }

    // With the version, the API server refuses the late request of a deposed leader once its
    // successor has written.
    let body = Body {
        api_version: key.kind.api_version(),
        kind: key.kind.name(),
        metadata: Metadata {
            name: &key.name,
            resource_version: version,
        },
        status,
    };

    match key.kind {
        Kind::IpPool => put::<IpPools>(Api::all(client.clone()), key, &body).await,
        Kind::ExternalIpPool => put::<ExternalIpPools>(Api::all(client.clone()), key, &body).await,
        Kind::Egress => put::<Egresses>(Api::all(client.clone()), key, &body).await,
        Kind::IpamClaim => {
            put::<IpamClaims>(Api::namespaced(client.clone(), &key.namespace), key, &body).await
        }
        _ => Err(Failure::Unavailable(
            None,
            "status updates are not supported for this kind".to_owned(),
        )),
    }
}

/// Writes these fields of the spec of an Egress, if the Egress still has this version.
pub async fn patch_spec(
    client: &Client,
    key: &Key,
    version: &str,
    fields: &Value,
) -> Result<Arc<Live>, Failure> {
    let api: Api<Watched<Egresses>> = Watched::<Egresses>::api(client.clone());
    let params = PatchParams {
        field_manager: Some(FIELD_MANAGER.to_owned()),
        ..PatchParams::default()
    };
    let patch = Patch::Merge(json!({"metadata": {"resourceVersion": version}, "spec": fields}));

    let answer = async {
        let answer = api.patch(&key.name, &params, &patch).await;
        or_absent::<Watched<Egresses>, _>(answer, &(), &key.name)
    };
    Ok(await_response(answer).await?.live)
}

/// Sets or removes an annotation of the StatefulSet, Pod or IPAMClaim with this UID.
///
/// The status subresource of a built-in kind accepts annotations. With it, the controller needs no
/// permission to change what a workload runs.
pub async fn patch_annotation(
    client: &Client,
    key: &Key,
    uid: &str,
    annotation: &str,
    value: Option<&str>,
) -> Result<(), Failure> {
    let body = json!({"metadata": {"uid": uid, "annotations": {annotation: value}}});
    patch_workload(client, key, Patch::Merge(body)).await
}

/// Patches an IPAMClaim, or the status subresource of a StatefulSet or a Pod.
pub async fn patch_workload(client: &Client, key: &Key, body: Patch<Value>) -> Result<(), Failure> {
    async fn patch<T: Watchable>(
        api: Api<Watched<T>>,
        key: &Key,
        body: Patch<Value>,
    ) -> Result<(), Failure>
    where
        Watched<T>: Resource<DynamicType = ()>,
    {
        let params = PatchParams {
            field_manager: Some(FIELD_MANAGER.to_owned()),
            ..PatchParams::default()
        };
        let answer = async {
            let answer = if T::KIND.is_optional() {
                api.patch(&key.name, &params, &body).await
            } else {
                api.patch_status(&key.name, &params, &body).await
            };
            or_absent::<Watched<T>, _>(answer, &(), &key.name)
        };
        await_response(answer).await.map(drop)
    }

    match key.kind {
        Kind::StatefulSet => {
            patch::<StatefulSets>(Api::namespaced(client.clone(), &key.namespace), key, body).await
        }
        Kind::Pod => {
            patch::<Pods>(Api::namespaced(client.clone(), &key.namespace), key, body).await
        }
        Kind::IpamClaim => {
            patch::<IpamClaims>(Api::namespaced(client.clone(), &key.namespace), key, body).await
        }
        _ => Err(Failure::Unavailable(
            None,
            "annotations are not written on this kind".to_owned(),
        )),
    }
}

/// Applies `spec.egressGateway` to a Cilium policy, if the policy still has this version. So the
/// late request of a deposed leader cannot overwrite its successor's, nor create a deleted policy
/// again.
pub async fn apply_gateway(
    client: &Client,
    key: &Key,
    live: &Live,
    gateway: Value,
    hosted_since: Option<jiff::Timestamp>,
) -> Result<Arc<Live>, Failure> {
    let mut policy = json!({
        "apiVersion": key.kind.api_version(),
        "kind": key.kind.name(),
        "metadata": {"name": key.name, "uid": live.uid, "resourceVersion": live.resource_version},
    });
    if let Some(time) = hosted_since {
        policy["metadata"]["annotations"] = json!({HOSTED_SINCE: time.to_string()});
    }
    if gateway != json!({}) {
        policy["spec"]["egressGateway"] = gateway;
    }

    // The user's manifest owns the selector at first, so the write must take it over by force.
    let api = Watched::<CiliumPolicies>::api(client.clone());
    let params = PatchParams::apply(FIELD_MANAGER).force();
    let answer = async {
        let answer = api.patch(&key.name, &params, &Patch::Apply(policy)).await;
        or_absent::<Watched<CiliumPolicies>, _>(answer, &(), &key.name)
    };
    Ok(await_response(answer).await?.live)
}

/// The body of a write of `status`. The API server ignores the other fields, so they are not sent.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
struct Body<'a> {
    api_version: &'static str,
    kind: &'static str,
    metadata: Metadata<'a>,
    status: &'a Value,
}

#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
struct Metadata<'a> {
    name: &'a str,
    resource_version: &'a str,
}

/// Awaits a request with a timeout, and classifies its error.
pub async fn await_response<T>(
    request: impl Future<Output = Result<Result<T, Absent>, kube::Error>>,
) -> Result<T, Failure> {
    match tokio::time::timeout(REQUEST_TIMEOUT, request).await {
        Ok(Ok(answer)) => answer.map_err(Failure::Gone),
        Ok(Err(error)) => Err(classify_error(&error)),
        // A webhook may keep the API server waiting for up to 30 s.
        Err(_) => Err(Failure::Refused(
            None,
            format!("request timed out after {} s", REQUEST_TIMEOUT.as_secs()),
        )),
    }
}

fn classify_error(error: &kube::Error) -> Failure {
    if let kube::Error::Api(status) = error {
        if status.code == 409 {
            return Failure::Conflict;
        }
        let seconds = status
            .details
            .as_ref()
            .map_or(0, |details| details.retry_after_seconds);
        let after = (seconds > 0).then(|| Duration::from_secs(seconds.into()));
        return match status.code {
            // The API server is overloaded, or does not answer behind a proxy.
            429 | 502..=504 => Failure::Unavailable(after, cause(error)),
            _ => Failure::Refused(after, cause(error)),
        };
    }
    Failure::Unavailable(None, cause(error))
}
