//! The objects of a generated cluster, as users write them and as backup tools keep them.

use holdfast_k8s_translate::annotations::{IDENTITY, IMPORT, POOLS, WHEN_DELETED};
use rand::RngExt;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use serde_json::{Value, json};

pub const NAMESPACES: [&str; 2] = ["db", "web"];
pub const NETWORKS: &str = "k8s.v1.cni.cncf.io/networks";
pub const RECORD: &str = "holdfast.dev/recorded-ips";
/// The lowest IP of the pool `lan`.
pub const SERVICE_IP: &str = "10.2.0.10";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OwnerKind {
    StatefulSet,
    StatefulSetOnNetwork,
    /// A Pod that returns under its name, as those of many operators do.
    NamedPod,
    /// A Pod that returns under another name, as that of a Deployment does.
    RenamedPod,
    Vm,
    Egress,
}

#[derive(Clone, Debug)]
pub(super) struct Owner {
    pub kind: OwnerKind,
    pub namespace: &'static str,
    pub name: String,
    pub replicas: u32,
    /// Whether it also names the pool `pods6`, if it names `pods`.
    pub is_dual_stack: bool,
    /// Whether it has `when-deleted`, if it is a StatefulSet.
    pub has_retention: bool,
}

impl Owner {
    pub fn generate(rng: &mut StdRng, name: String) -> Owner {
        use OwnerKind::{Egress, NamedPod, RenamedPod, StatefulSet, StatefulSetOnNetwork, Vm};
        let kind = *[
            StatefulSet,
            StatefulSetOnNetwork,
            NamedPod,
            RenamedPod,
            Vm,
            Egress,
        ]
        .choose(rng)
        .unwrap();
        let replicas = if matches!(kind, StatefulSet | StatefulSetOnNetwork) {
            rng.random_range(1..=3)
        } else {
            1
        };
        Owner {
            kind,
            namespace: NAMESPACES.choose(rng).unwrap(),
            name,
            replicas,
            is_dual_stack: false,
            has_retention: true,
        }
    }

    /// Whether its manifest asks to keep its IPs after a deletion.
    pub fn retains_ips(&self) -> bool {
        match self.kind {
            OwnerKind::StatefulSet | OwnerKind::StatefulSetOnNetwork => self.has_retention,
            OwnerKind::NamedPod | OwnerKind::RenamedPod => true,
            OwnerKind::Vm | OwnerKind::Egress => false,
        }
    }

    pub fn pool(&self) -> &'static str {
        match self.kind {
            OwnerKind::StatefulSet | OwnerKind::NamedPod => "pods",
            OwnerKind::StatefulSetOnNetwork | OwnerKind::RenamedPod | OwnerKind::Vm => "lan",
            OwnerKind::Egress => "out",
        }
    }

    /// The one object that is applied for it. `generation` distinguishes the names of a
    /// Deployment's Pods.
    pub fn manifest(&self, generation: u32) -> Value {
        let name = &self.name;
        let labels = json!({"owner": name});
        let metadata = |name: &str, annotations: Value| json!({"name": name, "namespace": self.namespace, "labels": labels, "annotations": annotations});
        let pools = if self.is_dual_stack {
            "pods,pods6"
        } else {
            "pods"
        };
        let retention = if self.has_retention { "1h" } else { "release" };
        let network = if self.pool() == "pods" {
            json!({POOLS: pools})
        } else {
            json!({NETWORKS: "db/lan"})
        };

        match self.kind {
            OwnerKind::StatefulSet | OwnerKind::StatefulSetOnNetwork => json!({
                "apiVersion": "apps/v1", "kind": "StatefulSet", "metadata": metadata(name, json!({WHEN_DELETED: retention})),
                "spec": {
                    "replicas": self.replicas,
                    "template": {"metadata": {"labels": labels, "annotations": network}, "spec": {}},
                },
            }),
            OwnerKind::NamedPod => pod(&metadata(
                &format!("{name}-1"),
                json!({POOLS: pools, WHEN_DELETED: "1h"}),
            )),
            OwnerKind::RenamedPod => {
                let annotations = json!({NETWORKS: "db/lan", WHEN_DELETED: "1h", IDENTITY: name});
                pod(&metadata(&format!("{name}-x{generation}"), annotations))
            }
            OwnerKind::Vm => json!({
                "apiVersion": "k8s.cni.cncf.io/v1alpha1", "kind": "IPAMClaim",
                "metadata": metadata(&format!("{name}.nic"), json!({})), "spec": {"network": "lan", "interface": ""},
            }),
            OwnerKind::Egress => json!({
                "apiVersion": "crd.antrea.io/v1beta1", "kind": "Egress", "metadata": {"name": name, "labels": labels},
                "spec": {"appliedTo": {"podSelector": {"matchLabels": labels}}, "externalIPPool": "out"},
            }),
        }
    }
}

pub fn pod(metadata: &Value) -> Value {
    json!({"apiVersion": "v1", "kind": "Pod", "metadata": metadata, "spec": {}})
}

/// Pods without a static identity, such as those of a backup tool, in each IPPool.
pub fn bystanders(generation: u32) -> [Value; 2] {
    [("velero", json!({POOLS: "pods,pods6"})), ("csi", json!({NETWORKS: "db/lan"}))].map(|(name, annotations)| {
pod(&json!({"name": format!("{name}{generation}"), "namespace": "tools", "annotations": annotations})) })
}

pub fn namespace(name: &str) -> Value {
    json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": name}})
}

pub fn node() -> Value {
    let status = json!({"conditions": [{"type": "Ready", "status": "True"}]});
    json!({"apiVersion": "v1", "kind": "Node", "metadata": {"name": "n"}, "spec": {}, "status": status})
}

pub fn service() -> Value {
    json!({
        "apiVersion": "v1", "kind": "Service", "metadata": {"name": "front", "namespace": "web"},
        "spec": {"type": "LoadBalancer"}, "status": {"loadBalancer": {"ingress": [{"ip": SERVICE_IP}]}},
    })
}

/// The pools, and the network that uses `lan`.
pub fn infrastructure(imports: bool) -> Vec<Value> {
    let ranges = |net: &str| json!([{"start": format!("{net}.10"), "end": format!("{net}.90")}]);
    let pool = |name: &str, net: &str| {
        json!({
            "apiVersion": "crd.antrea.io/v1beta1", "kind": "IPPool",
            "metadata": {"name": name, "annotations": {IMPORT: imports.to_string()}},
            "spec": {"ipRanges": ranges(net), "subnetInfo": {"gateway": format!("{net}.1"), "prefixLength": 24}},
        })
    };
    let mut six = pool("pods6", "");
    six["spec"] = json!({
        "ipRanges": [{"start": "fd00::a", "end": "fd00::5a"}], "subnetInfo": {"gateway": "fd00::1", "prefixLength": 64},
    });
    let external = json!({
        "apiVersion": "crd.antrea.io/v1beta1", "kind": "ExternalIPPool", "metadata": {"name": "out"},
        "spec": {"ipRanges": ranges("10.3.0"), "nodeSelector": {}},
    });

    let ipam = json!({"type": "holdfast-ipam", "pools": ["lan"]});
    let config = json!({"cniVersion": "1.0.0", "name": "lan", "type": "bridge", "allowPersistentIPs": true, "ipam": ipam});
    let network = json!({
        "apiVersion": "k8s.cni.cncf.io/v1", "kind": "NetworkAttachmentDefinition",
        "metadata": {"name": "lan", "namespace": "db"}, "spec": {"config": config.to_string()},
    });
    vec![
        pool("pods", "10.1.0"),
        pool("lan", "10.2.0"),
        external,
        network,
        six,
    ]
}

/// What Velero restores of an object: no UID, owner, Node or status.
pub fn back_up(object: &Value) -> Value {
    let mut kept = object.clone();
    kept["metadata"]
        .as_object_mut()
        .unwrap()
        .retain(|key, _| ["name", "namespace", "labels", "annotations"].contains(&&**key));
    kept["spec"].as_object_mut().unwrap().remove("nodeName");
    kept.as_object_mut().unwrap().remove("status");
    kept
}

pub fn text<'a>(object: &'a Value, pointer: &str) -> &'a str {
    object
        .pointer(pointer)
        .and_then(Value::as_str)
        .unwrap_or_default()
}

pub fn path(object: &Value) -> String {
    let version = text(object, "/apiVersion");
    let root = if version == "v1" { "api" } else { "apis" };
    let kind = text(object, "/kind").to_lowercase();
    let plural = match &*kind {
        "egress" => "egresses".to_owned(),
        "networkattachmentdefinition" => "network-attachment-definitions".to_owned(),
        _ => format!("{kind}s"),
    };

    let name = text(object, "/metadata/name");
    match text(object, "/metadata/namespace") {
        "" => format!("/{root}/{version}/{plural}/{name}"),
        namespace => format!("/{root}/{version}/namespaces/{namespace}/{plural}/{name}"),
    }
}
