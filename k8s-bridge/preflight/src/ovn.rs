//! Reads OVN-Kubernetes' gateway mode, which it writes into an annotation of each Node.

use holdfast_k8s_client::{RequestError, with_timeout};
use k8s_openapi::api::core::v1::Node;
use kube::api::ListParams;
use kube::{Api, Client, ResourceExt};
use serde_json::Value;

use super::cni_objects::list_daemon_sets;

pub const MODE_ANNOTATION: &str = "k8s.ovn.org/l3-gateway-config";
/// The mode is a setting of the cluster, so a few Nodes show it.
const NODES_MAX: u32 = 16;

/// Lists the Namespaces of OVN-Kubernetes' `DaemonSets`, if its gateway mode is `shared`.
pub async fn list_shared_gateways(client: &Client) -> Result<Vec<String>, RequestError> {
    let sets = list_daemon_sets(client, "ovnkube-node").await?;
    if sets.is_empty() {
        return Ok(Vec::new());
    }

    let sample = ListParams::default()
        .labels("kubernetes.io/os=linux")
        .limit(NODES_MAX);
    let nodes = with_timeout(Api::<Node>::all(client.clone()).list_metadata(&sample)).await?;
    let modes: Vec<String> = nodes.iter().filter_map(read_mode).collect();

    // A dead Node keeps its previous mode, and any kubelet can write one. Neither may hold the
    // readiness gates of the whole cluster.
    let has_mode = |wanted: &str| modes.iter().any(|mode| mode == wanted);
    if has_mode("local") || !has_mode("shared") {
        return Ok(Vec::new());
    }
    Ok(sets.iter().filter_map(ResourceExt::namespace).collect())
}

fn read_mode(node: &impl ResourceExt) -> Option<String> {
    let config: Value = serde_json::from_str(node.annotations().get(MODE_ANNOTATION)?).ok()?;
    config["default"]["mode"].as_str().map(str::to_owned)
}
