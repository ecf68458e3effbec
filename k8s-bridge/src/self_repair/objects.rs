//! Reads and changes the objects of the replicas.

use std::collections::BTreeSet;
use std::fmt::Debug;

use holdfast_k8s_client::{RequestError, list_all, or_absent, with_timeout};
use holdfast_k8s_objects::FIELD_MANAGER;
use k8s_openapi::api::core::v1::{Node, PersistentVolume, PersistentVolumeClaim, Pod};
use kube::api::{DeleteParams, ListParams, Patch, PatchParams, PostParams, Preconditions};
use kube::{Api, Client, Resource, ResourceExt};
use serde::de::DeserializeOwned;
use serde_json::json;

use super::placement::choose_free_node;
use super::plan::{Replica, Step};
use super::volume::{
    LocalVolume, NodePin, RETAIN, bound_volume_name, find_node_pin, uses_local_storage,
};

/// Selects the replicas' Pods and local volumes.
const REPLICA_SELECTOR: &str = "app.kubernetes.io/name=holdfast";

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

    /// No read comes from a cache, so a deleted Node is one that the API server has just confirmed.
    pub(super) async fn read_replica(&self, pod: Pod) -> Result<Replica, RequestError> {
        let claim = get_if_exists(&self.claims, &format!("data-{}", pod.name_any())).await?;
        let mut replica = Replica {
            pod,
            claim,
            volume: None,
            pin: None,
            is_node_deleted: false,
            latest_local: None,
            free_node: None,
        };
        let Some(claim) = &replica.claim else {
            return Ok(replica);
        };

        let local_volumes = if uses_local_storage(claim) {
            list_ours(&self.volumes).await?
        } else {
            Vec::new()
        };
        replica.latest_local = LocalVolume::find_latest(&local_volumes, claim);
        replica.volume = match bound_volume_name(claim) {
            Some(name) => get_if_exists(&self.volumes, name).await?,
            None => replica
                .latest_local
                .as_ref()
                .map(|latest| latest.volume.clone()),
        };

        replica.pin = replica
            .volume
            .as_ref()
            .and_then(|volume| find_node_pin(volume, claim));
        if let Some(pin) = &replica.pin
            && self.is_node_deleted(pin).await?
        {
            replica.is_node_deleted = true;
            if replica.latest_local.is_some() {
                replica.free_node = self.find_free_node(&replica.pod, &local_volumes).await?;
            }
        }
        Ok(replica)
    }

    /// A Node that has just registered may lack a CSI driver's label, and a hostname may differ
    /// from the Node's name.
    async fn is_node_deleted(&self, pin: &NodePin) -> Result<bool, RequestError> {
        if get_if_exists(&self.nodes, &pin.node).await?.is_some() {
            return Ok(false);
        }

        let Some(label) = &pin.label else {
            return Ok(true);
        };
        let labelled = ListParams::default().labels(&format!("{label}={}", pin.node));
        Ok(with_timeout(self.nodes.list(&labelled))
            .await?
            .items
            .is_empty())
    }

    async fn find_free_node(
        &self,
        pod: &Pod,
        local_volumes: &[PersistentVolume],
    ) -> Result<Option<String>, RequestError> {
        let others = list_ours(&self.pods)
            .await?
            .into_iter()
            .filter(|other| other.name_any() != pod.name_any());
        let mut taken = BTreeSet::new();
        for other in others {
            let claim = get_if_exists(&self.claims, &format!("data-{}", other.name_any())).await?;
            // A Pod that is not scheduled yet has a Node too, if it has a local volume.
            let pin = claim.and_then(|claim| {
                find_node_pin(
                    &LocalVolume::find_latest(local_volumes, &claim)?.volume,
                    &claim,
                )
            });
            taken.extend(pin.map(|pin| pin.node));
            taken.extend(other.spec.and_then(|spec| spec.node_name));
        }

        let nodes = list_all(&self.nodes, |node| [node.clone()]).await?;
        Ok(pod
            .spec
            .as_ref()
            .and_then(|spec| choose_free_node(&nodes, spec, &taken)))
    }

    /// Each change has a precondition, so that a late request of a deposed leader touches no newer
    /// object.
    pub(super) async fn take_step(
        &self,
        replica: &Replica,
        step: &Step,
    ) -> Result<(), RequestError> {
        match (step, &replica.volume, &replica.claim) {
            (Step::CreateVolume(volume), ..) => {
                let params = PostParams {
                    field_manager: Some(FIELD_MANAGER.to_owned()),
                    ..PostParams::default()
                };
                with_timeout(self.volumes.create(&params, volume))
                    .await
                    .map(drop)
            }
            (Step::RetainVolume, Some(volume), _) => {
                let params = PatchParams {
                    field_manager: Some(FIELD_MANAGER.to_owned()),
                    ..PatchParams::default()
                };
                let patch = Patch::Merge(json!({
                    "metadata": {"resourceVersion": volume.resource_version()},
                    "spec": {"persistentVolumeReclaimPolicy": RETAIN},
                }));
                with_timeout(self.volumes.patch(&volume.name_any(), &params, &patch))
                    .await
                    .map(drop)
            }
            (Step::DeleteClaim, _, Some(claim)) => delete_exactly(&self.claims, claim).await,
            (Step::DeletePod, ..) => delete_exactly(&self.pods, &replica.pod).await,
            _ => Ok(()),
        }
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

async fn list_ours<K: Clone + DeserializeOwned + Debug>(
    api: &Api<K>,
) -> Result<Vec<K>, RequestError> {
    Ok(
        with_timeout(api.list(&ListParams::default().labels(REPLICA_SELECTOR)))
            .await?
            .items,
    )
}

async fn delete_exactly<K: Resource + Clone + DeserializeOwned + Debug>(
    api: &Api<K>,
    object: &K,
) -> Result<(), RequestError> {
    let unchanged = Preconditions {
        uid: object.uid(),
        resource_version: object.resource_version(),
    };
    with_timeout(api.delete(
        &object.name_any(),
        &DeleteParams::default().preconditions(unchanged),
    ))
    .await
    .map(drop)
}
