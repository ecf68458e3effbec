//! Finds the replicas' PVCs that are deleted, and last only as long as their Pods.

use holdfast_k8s_client::with_timeout;
use k8s_openapi::api::core::v1::PersistentVolumeClaim;
use kube::api::ListParams;
use kube::{Api, Client, ResourceExt};

use super::finding::Finding;
use super::storage::CLAIM_PREFIX;

/// Returns a finding for each terminating PVC of a replica, and none if PVCs cannot be listed.
pub async fn find_terminating_claims(client: &Client, namespace: &str) -> Vec<Finding> {
    let api: Api<PersistentVolumeClaim> = Api::namespaced(client.clone(), namespace);
    let claims = with_timeout(api.list(&ListParams::default())).await;
    claims.iter().flatten().filter_map(check_claim).collect()
}

/// Returns a finding if this is a replica's PVC, and is terminating.
pub fn check_claim(claim: &PersistentVolumeClaim) -> Option<Finding> {
    claim.metadata.deletion_timestamp.as_ref()?;
    let name = claim.name_any();
    let ordinal: u32 = name.strip_prefix(CLAIM_PREFIX)?.parse().ok()?;

    Some(Finding::failed(
        "storage",
        format!(
            "the PVC {name} is Terminating, so holdfast-{ordinal} loses its volume when its Pod is deleted"
        ),
        "restart only one replica at a time: see docs/operations/upgrade.md#terminating-pvcs",
    ))
}
