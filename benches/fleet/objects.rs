//! Generates the cluster's Kubernetes objects, each from its index.

use std::net::Ipv4Addr;
use std::sync::LazyLock;

use holdfast_cni::{Add, AttachmentId, Pod};
use serde_json::{Value, json};

/// Kubernetes' largest cluster has 5,000 Nodes and 150,000 Pods. It is also the number of Pods of
/// each Egress.
pub const PODS_PER_NODE: u32 = 30;
/// So many Pods of each Node also have an interface from `holdfast-ipam`.
pub const ATTACHMENTS_PER_NODE: u32 = 3;
const NODES_PER_POOL: u32 = 50;
/// The collection of the Egresses.
pub const EGRESSES: &str = "egresses";
const EGRESSES_PER_NAMESPACE: u32 = 10;
const CREATED: &str = "2025-01-01T00:00:00Z";

#[derive(Clone, Copy)]
pub struct Shape {
    /// The number of Nodes, and of Egresses.
    pub nodes: u32,
    /// The first so many Nodes may host egress IPs.
    pub gateways: u32,
}

impl Shape {
    /// All objects but the Pods and the Egresses, each with its collection.
    pub fn objects(self) -> impl Iterator<Item = (&'static str, Value)> {
        let pool = json!({
            "apiVersion": "crd.antrea.io/v1beta1", "kind": "ExternalIPPool", "metadata": {"name": "lan"},
            "spec": {"ipRanges": [{"cidr": "10.1.0.0/18"}], "nodeSelector": {"matchLabels": {"egress": "gateway"}}},
        });
        let services = json!({
            "apiVersion": "networking.k8s.io/v1", "kind": "ServiceCIDR", "metadata": {"name": "kubernetes"},
            "spec": {"cidrs": ["10.96.0.0/12"]},
        });
        let namespaces = (0..self.nodes.div_ceil(EGRESSES_PER_NAMESPACE)).map(|number| {
            let name = format!("team-{number}");
            let metadata = json!({"name": name, "labels": {"kubernetes.io/metadata.name": name}});
            (
                "namespaces",
                json!({"apiVersion": "v1", "kind": "Namespace", "metadata": metadata}),
            )
        });
        let nodes = (0..self.nodes).map(move |number| ("nodes", self.node(number)));
        let racks =
            (0..self.nodes.div_ceil(NODES_PER_POOL)).map(|rack| ("ippools", rack_pool(rack)));
        [("externalippools", pool), ("servicecidrs", services)]
            .into_iter()
            .chain(namespaces)
            .chain(nodes)
            .chain(racks)
    }

    pub fn cni_adds(self, node: u32) -> Vec<Add> {
        let add = |number: u32| Add {
            id: AttachmentId::new(&format!("{number:064x}"), "net1").expect("it is valid"),
            pod: pod_identity(number, 0),
            network: "storage".to_owned(),
            netns: format!("/run/netns/{number}"),
            pools: vec![format!("rack-{}", node / NODES_PER_POOL)],
            requested: Vec::new(),
        };
        (0..ATTACHMENTS_PER_NODE)
            .map(|slot| add(slot * self.nodes + node))
            .collect()
    }

    /// A Ready Node in one of three zones.
    pub fn node(self, number: u32) -> Value {
        let name = node_name(number);
        let pods = format!("{}/24", pod_address(number, 0));
        let condition = |kind: &str, status: &str| {
            let now = jiff::Timestamp::now().to_string();
            json!({"type": kind, "status": status, "lastTransitionTime": CREATED, "lastHeartbeatTime": now})
        };
        let labels = json!({
            "kubernetes.io/hostname": name, "kubernetes.io/os": "linux", "kubernetes.io/arch": "amd64",
            "topology.kubernetes.io/zone": format!("zone-{}", number % 3),
            "egress": if number < self.gateways { "gateway" } else { "none" },
        });
        let pressures =
            ["MemoryPressure", "DiskPressure", "PIDPressure"].map(|kind| condition(kind, "False"));
        let conditions: Vec<Value> = pressures
            .into_iter()
            .chain([condition("Ready", "True")])
            .collect();
        let addresses = json!([{"type": "InternalIP", "address": node_address(number)}, {"type": "Hostname", "address": name}]);
        json!({
            "apiVersion": "v1", "kind": "Node",
            "metadata": {"name": name, "uid": node_uid(number), "labels": labels},
            "spec": {"podCIDR": pods, "podCIDRs": [pods]},
            "status": {"conditions": conditions, "addresses": addresses},
        })
    }

    /// A running Pod of a Deployment, as JSON of about 4 KiB. Building it as a [`Value`] would take
    /// longer than the controller takes to read it. Each `generation` replaces the one before.
    pub fn pod(self, number: u32, generation: u32, version: usize) -> String {
        let app = number / PODS_PER_NODE;
        let node = number % self.nodes;
        let Pod {
            namespace,
            name,
            uid,
        } = pod_identity(number, generation);
        let address = pod_address(
            node,
            2 + number / self.nodes + generation % 2 * PODS_PER_NODE,
        );
        let host = node_address(node);
        let node = node_name(node);
        let [spec, status] = &*COMMON_FIELDS;
        format!(
            r#"{{"metadata":{{"name":"{name}","namespace":"{namespace}",
"uid":"{uid}","resourceVersion":"{version}","creationTimestamp":"{CREATED}",
"labels":{{"app":"app-{app}","app.kubernetes.io/part-of":"{namespace}","pod-template-hash":"7d4b9c6f5d"}},
"annotations":{{"prometheus.io/scrape":"true","prometheus.io/port":"9090"}},
"ownerReferences":[{{"apiVersion":"apps/v1","kind":"ReplicaSet","name":"app-{app}-7d4b9c6f5d",
"uid":"5e700000-0000-4000-8000-{app:012}","controller":true,"blockOwnerDeletion":true}}]}},
"spec":{{"nodeName":"{node}",{spec}}},
"status":{{"hostIP":"{host}","podIP":"{address}","podIPs":[{{"ip":"{address}"}}],{status}}}}}"#
        )
    }
}

fn pod_identity(number: u32, generation: u32) -> Pod {
    let app = number / PODS_PER_NODE;
    Pod {
        namespace: format!("team-{}", app / EGRESSES_PER_NAMESPACE),
        name: format!("app-{app}-7d4b9c6f5d-{generation}{number:06}"),
        uid: format!("90d00000-{generation:04}-4000-8000-{number:012}"),
    }
}

fn rack_pool(rack: u32) -> Value {
    let prefix = format!("172.{}.{}", 16 + rack / 256, rack % 256);
    let subnet = json!({"gateway": format!("{prefix}.1"), "prefixLength": 24});
    json!({
        "apiVersion": "crd.antrea.io/v1beta1", "kind": "IPPool", "metadata": {"name": format!("rack-{rack}")},
        "spec": {"ipRanges": [{"cidr": format!("{prefix}.0/24")}], "subnetInfo": subnet},
    })
}

/// The fields of `spec` and of `status` that all Pods share, without the braces around them.
static COMMON_FIELDS: LazyLock<[String; 2]> = LazyLock::new(|| {
    let variable = |at: u32| json!({"name": format!("SETTING_{at:02}"), "value": "a".repeat(32)});
    let container = json!({
        "name": "main", "image": "app:1.0.0", "env": (0..32).map(variable).collect::<Vec<_>>(),
        "ports": [{"name": "http", "containerPort": 8080, "protocol": "TCP"}],
        "resources": {"requests": {"cpu": "100m", "memory": "128Mi"}},
        "readinessProbe": {"httpGet": {"path": "/ready", "port": "http"}, "periodSeconds": 10},
    });
    let spec = json!({
        "containers": [container], "restartPolicy": "Always", "dnsPolicy": "ClusterFirst",
        "serviceAccountName": "default", "terminationGracePeriodSeconds": 30,
    });
    let conditions = ["PodReadyToStartContainers", "Initialized", "Ready", "ContainersReady", "PodScheduled"]
        .map(|kind| json!({"type": kind, "status": "True", "lastProbeTime": null, "lastTransitionTime": CREATED}));
    let running = json!({
        "name": "main", "image": "app:1.0.0", "ready": true, "restartCount": 0,
        "containerID": format!("containerd://{}", "c".repeat(64)), "state": {"running": {"startedAt": CREATED}},
    });
    let status = json!({"phase": "Running", "startTime": CREATED, "conditions": conditions, "containerStatuses": [running]});
    [spec, status]
        .map(|fields| fields.to_string())
        .map(|text| text[1..text.len() - 1].to_owned())
});

/// An Egress that selects the Pods of one Deployment.
pub fn egress(number: u32) -> Value {
    let app = format!("app-{number}");
    let team = format!("team-{}", number / EGRESSES_PER_NAMESPACE);
    let applied_to = json!({
        "namespaceSelector": {"matchLabels": {"kubernetes.io/metadata.name": team}},
        "podSelector": {"matchLabels": {"app": app}},
    });
    json!({
        "apiVersion": "crd.antrea.io/v1beta1", "kind": "Egress", "metadata": {"name": app},
        "spec": {"appliedTo": applied_to, "externalIPPool": "lan"},
    })
}

pub fn node_name(number: u32) -> String {
    format!("node-{number:05}")
}

pub fn node_number(name: &str) -> Option<u32> {
    name.strip_prefix("node-")?.parse().ok()
}

pub fn node_uid(number: u32) -> String {
    format!("40de0000-0000-4000-8000-{number:012}")
}

fn node_address(number: u32) -> Ipv4Addr {
    Ipv4Addr::from_bits(Ipv4Addr::new(10, 0, 0, 1).to_bits() + number)
}

pub fn pod_address(node: u32, host: u32) -> Ipv4Addr {
    Ipv4Addr::from_bits(Ipv4Addr::new(10, 128, 0, 0).to_bits() + node * 256 + host)
}
