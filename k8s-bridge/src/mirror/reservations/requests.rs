//! Create, update and delete requests for a Reservation.
//!
//! Each is conditional on the version that was read, so a previous leader cannot overwrite its
//! successor. The status is replaced as a whole, because server-side apply would keep fields that
//! another writer has added.

use std::sync::Arc;

use holdfast_k8s_client::or_absent;
use holdfast_k8s_objects::key::Key;
use holdfast_k8s_objects::{FIELD_MANAGER, crds};
use holdfast_statemachine::Name;
use kube::api::{
    ApiResource, DeleteParams, DynamicObject, GroupVersionKind, Patch, PatchParams, PostParams,
    Preconditions,
};
use kube::{Api, Client};
use serde_json::{Value, json};

use super::view::View;
use crate::mirror::requests::{Failure, await_response};

const API_VERSION: &str = "holdfast.dev/v1beta1";

pub fn resource() -> ApiResource {
    let kind = GroupVersionKind::gvk("holdfast.dev", "v1beta1", "Reservation");
    ApiResource::from_gvk_with_plural(&kind, "reservations")
}

/// The API of Reservations, across all Namespaces.
pub fn cluster_api(client: &Client) -> Api<DynamicObject> {
    Api::all_with(client.clone(), &resource())
}

fn namespaced_api(client: &Client, key: &Key) -> Api<DynamicObject> {
    Api::namespaced_with(client.clone(), &key.namespace, &resource())
}

/// `metadata.ownerReferences` with this StatefulSet, or without any.
///
/// `blockOwnerDeletion` is not set, because that would need rights on StatefulSets.
fn build_owner_references(key: &Key, owner: Option<&Name>) -> Value {
    let reference =
        |uid| json!({"apiVersion": "apps/v1", "kind": "StatefulSet", "name": key.name, "uid": uid});
    owner.map(reference).into_iter().collect()
}

async fn await_view(
    key: &Key,
    request: impl Future<Output = Result<DynamicObject, kube::Error>>,
) -> Result<Arc<View>, Failure> {
    let answer = async { or_absent::<DynamicObject, _>(request.await, &resource(), &key.name) };
    Ok(Arc::new(View::from_object(await_response(answer).await?).1))
}

/// Creates the Reservation of a StatefulSet, without a status.
pub async fn create(
    client: &Client,
    key: &Key,
    owner: Option<&Name>,
) -> Result<Arc<View>, Failure> {
    let object = json!({
        "apiVersion": API_VERSION,
        "kind": "Reservation",
        "metadata": {"name": key.name, "namespace": key.namespace, "ownerReferences": build_owner_references(key, owner)},
        "madeBy": crds::MADE_BY,
    });
    let object: DynamicObject = serde_json::from_value(object).expect("it has a type and metadata");
    let params = PostParams {
        field_manager: Some(FIELD_MANAGER.to_owned()),
        ..PostParams::default()
    };
    await_view(key, namespaced_api(client, key).create(&params, &object)).await
}

/// Gives a Reservation this owner, or none, if it still has this version.
pub async fn set_owner(
    client: &Client,
    key: &Key,
    there: &View,
    owner: Option<&Name>,
) -> Result<Arc<View>, Failure> {
    let metadata = json!({"resourceVersion": there.resource_version, "ownerReferences": build_owner_references(key, owner)});
    let params = PatchParams {
        field_manager: Some(FIELD_MANAGER.to_owned()),
        ..PatchParams::default()
    };
    let patch = Patch::Merge(json!({"metadata": metadata}));
    await_view(
        key,
        namespaced_api(client, key).patch(&key.name, &params, &patch),
    )
    .await
}

/// Writes the status of a Reservation, if it still has this version.
pub async fn put_status(
    client: &Client,
    key: &Key,
    there: &View,
    status: &Value,
) -> Result<Arc<View>, Failure> {
    let object = json!({
        "apiVersion": API_VERSION,
        "kind": "Reservation",
        "metadata": {"name": key.name, "namespace": key.namespace, "resourceVersion": there.resource_version},
        "status": status,
    });
    let params = PostParams {
        field_manager: Some(FIELD_MANAGER.to_owned()),
        ..PostParams::default()
    };
    await_view(
        key,
        namespaced_api(client, key).replace_subresource("status", &key.name, &params, &object),
    )
    .await
}

/// Deletes a Reservation, if it still has this version.
pub async fn delete(client: &Client, key: &Key, there: &View) -> Result<(), Failure> {
    let version = Some(there.resource_version.to_string());
    let preconditions = Preconditions {
        resource_version: version,
        uid: Some(there.uid.to_string()),
    };
    let params = DeleteParams {
        preconditions: Some(preconditions),
        ..DeleteParams::default()
    };
    let api = namespaced_api(client, key);
    let answer = async {
        or_absent::<DynamicObject, _>(api.delete(&key.name, &params).await, &resource(), &key.name)
    };
    await_response(answer).await.map(drop)
}
