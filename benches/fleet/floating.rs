//! Generates the StatefulSets and Pods with floating IPs. They are spread evenly over the gateways,
//! and no Egress selects them.

use holdfast_e2e::harness;
use holdfast_e2e::lab::objects::condition;
use holdfast_fake_api::Store;
use serde_json::{Value, json};

use crate::objects::{node_name, pod_address};

/// The last byte of the moved Pod's IP. Lower ones belong to the Deployments, and higher ones to
/// the other Pods with floating IPs.
pub const SPARE_HOST: u32 = 64;
pub const PER_NODE_MAX: u32 = 254 - SPARE_HOST;
pub const PODS_PER_SET: u32 = 100;
const NAMESPACE: &str = "team-0";
const POOL: &str = "floating";

/// A Pod of one of the StatefulSets.
#[derive(Clone, Copy)]
pub struct FloatingPod {
    pub number: u32,
    pub node: u32,
    /// The last byte of its IP, once it has one.
    pub host: Option<u32>,
}

impl FloatingPod {
    pub fn new(number: u32, gateways: u32) -> FloatingPod {
        FloatingPod {
            number,
            node: number % gateways,
            host: Some(SPARE_HOST + 1 + number / gateways),
        }
    }

    /// Creates or replaces the Pod. It has another UID on each Node.
    pub fn put(self, store: &Store) {
        let FloatingPod { number, node, host } = self;
        let set = build_set(number / PODS_PER_SET, PODS_PER_SET);
        let mut pod = set["spec"]["template"].clone();

        let metadata = &mut pod["metadata"];
        metadata["namespace"] = json!(NAMESPACE);
        metadata["name"] = json!(self.name());
        metadata["uid"] = json!(format!("f10a0000-{node:04x}-4000-8000-{number:012}"));
        metadata["ownerReferences"] = json!([{
            "apiVersion": "apps/v1", "kind": "StatefulSet", "controller": true,
            "name": set["metadata"]["name"], "uid": set["metadata"]["uid"],
        }]);

        pod["spec"]["nodeName"] = json!(node_name(node));
        pod["status"] = match host.map(|host| pod_address(node, host)) {
            Some(ip) => json!({"phase": "Running", "podIP": ip, "podIPs": [{"ip": ip}]}),
            None => json!({"phase": "Pending"}),
        };
        store.put("pods", pod);
    }

    pub fn delete(self, store: &Store) {
        store.with("pods", |pods| pods.delete(NAMESPACE, &self.name()));
    }

    fn name(self) -> String {
        format!(
            "db{}-{}",
            self.number / PODS_PER_SET,
            self.number % PODS_PER_SET
        )
    }
}

/// Creates the pool, and the StatefulSets of this many Pods.
pub fn create_sets(store: &Store, pods: u32) {
    let pool = json!({
        "apiVersion": "crd.antrea.io/v1beta1", "kind": "ExternalIPPool",
        "metadata": {"name": POOL, "annotations": {"holdfast.dev/floating": "true"}},
        "spec": {
            "ipRanges": [{"cidr": "10.2.0.0/16"}],
            "nodeSelector": {"matchLabels": {"egress": "gateway"}},
        },
    });
    store.put("externalippools", pool);

    for number in 0..pods.div_ceil(PODS_PER_SET) {
        let replicas = PODS_PER_SET.min(pods - number * PODS_PER_SET);
        store.put("statefulsets", build_set(number, replicas));
    }
}

/// Whether the Reservations of this many Pods have the condition `Hosted`.
pub fn are_sets_hosted(store: &Store, pods: u32) -> bool {
    let hosted = store.with("reservations", |all| {
        all.count(|reservation| condition(reservation, "Hosted")["status"] == "True")
    });
    hosted == pods.div_ceil(PODS_PER_SET) as usize
}

/// Whether this many Pods have their record. The leader writes 50 a second, and is not at rest until
/// it has written the last.
pub fn are_pods_recorded(store: &Store, pods: u32) -> bool {
    let is_recorded =
        |pod: &Value| pod["metadata"]["annotations"]["holdfast.dev/recorded-ips"].is_string();
    store.with("pods", |all| all.count(is_recorded)) == pods as usize
}

fn build_set(number: u32, replicas: u32) -> Value {
    let mut set = harness::set(NAMESPACE, &format!("db{number}"), replicas, "");
    set["apiVersion"] = json!("apps/v1");
    set["kind"] = json!("StatefulSet");
    set["metadata"]["uid"] = json!(format!("57a70000-0000-4000-8000-{number:012}"));
    set["spec"]["template"]["metadata"]["annotations"] =
        json!({"holdfast.dev/floating-ip-pools": POOL});
    set
}
