//! Reads and changes the objects of the replicas.

use std::fmt::Debug;

use holdfast_k8s_client::{RequestError, list_all, or_absent, with_timeout};
use holdfast_k8s_objects::FIELD_MANAGER;
use k8s_openapi::api::core::v1::{Node, PersistentVolume, PersistentVolumeClaim, Pod};
use kube::api::{DeleteParams, ListParams, Patch, PatchParams, PostParams, Preconditions};
use kube::{Api, Client, Resource, ResourceExt};
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use super::label::{REPAIR_LABEL, Role, has_role};
use super::plan::{Member, Step};
use super::snapshot::{Snapshot, find_named, find_scheduled_node, format_claim_name, is_ready};
use super::volume::{RETAIN, bound_volume_name, find_node_pin, was_bound_to};

/// The APIs of the replicas' Namespace.
pub(super) struct ReplicaObjects {
    pods: Api<Pod>,
    claims: Api<PersistentVolumeClaim>,
    volumes: Api<PersistentVolume>,
    nodes: Api<Node>,
}

impl ReplicaObjects {
    pub(super) fn new(client: Client) -> ReplicaObjects {
        ReplicaObjects {
            pods: Api::default_namespaced(client.clone()),
            claims: Api::default_namespaced(client.clone()),
            volumes: Api::all(client.clone()),
            nodes: Api::all(client),
        }
    }

    pub(super) async fn read_pod(&self, member: &str) -> Result<Option<Pod>, RequestError> {
        get_if_exists(&self.pods, member).await
    }

    pub(super) async fn read_claims(
        &self,
        members: &[Member],
    ) -> Result<Vec<PersistentVolumeClaim>, RequestError> {
        let mut claims = Vec::new();
        for member in members {
            claims.extend(get_if_exists(&self.claims, &format_claim_name(&member.name)).await?);
        }
        Ok(claims)
    }

    pub(super) async fn read_node(&self, name: &str) -> Result<Option<Node>, RequestError> {
        get_if_exists(&self.nodes, name).await
    }

    /// Reads what the plan for this Pod depends on. No read comes from a cache, so a deleted Node is
    /// one that the API server has just confirmed.
    pub(super) async fn read_snapshot(
        &self,
        pod: &Pod,
        members: &[Member],
    ) -> Result<Snapshot, RequestError> {
        let mut objects = Snapshot {
            claims: self.read_claims(members).await?,
            ..Snapshot::default()
        };
        let Some(claim) = objects.find_claim(pod).cloned() else {
            return Ok(objects);
        };

        let labelled = ListParams::default().labels(REPAIR_LABEL);
        objects.volumes = with_timeout(self.volumes.list(&labelled)).await?.items;
        let is_moving = objects
            .volumes
            .iter()
            .any(|volume| was_bound_to(volume, &claim) && !has_role(volume, Role::Kept));

        // An ordinary restart or reboot needs no list of all Nodes and volumes.
        if let Some(name) = bound_volume_name(&claim) {
            let volume = get_if_exists(&self.volumes, name).await?;
            let pin = volume
                .as_ref()
                .and_then(|volume| find_node_pin(volume, &claim));
            if let Some(pin) = &pin {
                let node = find_scheduled_node(pod).unwrap_or(&pin.node);
                objects
                    .nodes
                    .extend(get_if_exists(&self.nodes, node).await?);
            }
            objects
                .volumes
                .retain(|labelled| labelled.name_any() != name);
            objects.volumes.extend(volume);

            let has_node = pin.is_none() || !objects.nodes.is_empty();
            if is_ready(pod) || (has_node && !is_moving) {
                return Ok(objects);
            }
        }

        for member in members {
            objects.pods.extend(self.read_pod(&member.name).await?);
        }
        objects.volumes = list_all(&self.volumes, |volume| [volume.clone()]).await?;
        objects.nodes = list_all(&self.nodes, |node| [node.clone()]).await?;
        Ok(objects)
    }

    /// Each change has a precondition, so that a late request of a deposed leader touches no newer
    /// object.
    pub(super) async fn take_step(
        &self,
        step: &Step,
        pod: &Pod,
        objects: &mut Snapshot,
    ) -> Result<(), RequestError> {
        match step {
            Step::Retain { volume, label } => {
                let label = label.as_ref().map(ToString::to_string);
                let patch = json!({
                    "metadata": {"labels": {REPAIR_LABEL: label}},
                    "spec": {"persistentVolumeReclaimPolicy": RETAIN},
                });
                self.patch_volume(volume, patch, objects).await
            }
            Step::Reserve { volume } => {
                let patch = json!({"spec": {"claimRef": {"uid": null, "resourceVersion": null}}});
                self.patch_volume(volume, patch, objects).await
            }
            Step::CreateVolume(volume) => {
                let params = PostParams {
                    field_manager: Some(FIELD_MANAGER.to_owned()),
                    ..PostParams::default()
                };
                with_timeout(self.volumes.create(&params, volume))
                    .await
                    .map(drop)
            }
            Step::DeletePod => delete_exactly(&self.pods, pod, DeleteParams::default()).await,
            Step::CheckClaimDeletion | Step::DeleteClaim => match objects.find_claim(pod) {
                Some(claim) => {
                    let params = DeleteParams {
                        dry_run: *step == Step::CheckClaimDeletion,
                        ..DeleteParams::default()
                    };
                    delete_exactly(&self.claims, claim, params).await
                }
                None => Ok(()),
            },
        }
    }

    async fn patch_volume(
        &self,
        name: &str,
        mut patch: Value,
        objects: &mut Snapshot,
    ) -> Result<(), RequestError> {
        let version = find_named(&objects.volumes, name).and_then(ResourceExt::resource_version);
        patch["metadata"]["resourceVersion"] = version.into();

        let params = PatchParams {
            field_manager: Some(FIELD_MANAGER.to_owned()),
            ..PatchParams::default()
        };
        let patched = with_timeout(self.volumes.patch(name, &params, &Patch::Merge(patch))).await?;

        // A later step may change the same volume.
        objects.volumes.retain(|volume| volume.name_any() != name);
        objects.volumes.push(patched);
        Ok(())
    }
}

async fn get_if_exists<K>(api: &Api<K>, name: &str) -> Result<Option<K>, RequestError>
where
    K: Resource<DynamicType = ()> + Clone + DeserializeOwned + Debug,
{
    Ok(
        with_timeout(async { or_absent::<K, _>(api.get(name).await, &(), name) })
            .await?
            .ok(),
    )
}

async fn delete_exactly<K: Resource + Clone + DeserializeOwned + Debug>(
    api: &Api<K>,
    object: &K,
    params: DeleteParams,
) -> Result<(), RequestError> {
    let unchanged = Preconditions {
        uid: object.uid(),
        resource_version: object.resource_version(),
    };
    with_timeout(api.delete(&object.name_any(), &params.preconditions(unchanged)))
        .await
        .map(drop)
}
