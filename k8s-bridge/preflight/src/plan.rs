//! The settings of the planned install.

use std::collections::BTreeMap;

/// The settings of an install on which its requirements depend. Each names the chart's value.
#[derive(Clone, Debug, PartialEq, Eq)]
#[allow(
    clippy::struct_excessive_bools,
    reason = "they are independent values of the chart"
)]
pub struct Plan {
    /// The release's Namespace.
    pub namespace: String,
    /// `crds.install`: the install creates missing CRDs.
    pub installs_crds: bool,
    /// `replicas`
    pub replicas: usize,
    /// The source of the replicas' volumes.
    pub storage: Storage,
    /// `hostNetwork`: the replicas tolerate Nodes that have no Pod network yet.
    pub host_network: bool,
    /// The keys of `pod.tolerations`.
    pub tolerations: Vec<String>,
    /// `pod.nodeSelector`
    pub node_selector: BTreeMap<String, String>,
    /// `agent.pod.nodeSelector`
    pub agent_node_selector: BTreeMap<String, String>,
    /// `agent.enabled` and `agent.ipam`
    pub ipam: bool,
    /// `agent.egressGateway`
    pub egress_gateway: bool,
    /// `agent.egressCilium`
    pub egress_cilium: bool,
}

/// The source of the replicas' volumes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Storage {
    /// The cluster's default class.
    Default,
    /// `storageClass`
    Class(String),
    /// `storage.local.enabled`
    Local,
}

impl Default for Plan {
    /// The settings of `kubectl apply -k deploy`.
    fn default() -> Plan {
        Plan {
            namespace: "holdfast".to_owned(),
            installs_crds: false,
            replicas: 3,
            storage: Storage::Default,
            host_network: false,
            tolerations: Vec::new(),
            node_selector: BTreeMap::new(),
            agent_node_selector: BTreeMap::new(),
            ipam: false,
            egress_gateway: false,
            egress_cilium: false,
        }
    }
}
