//! Kubernetes objects from a seed, as manifests or in an API server.

use std::net::Ipv4Addr;
use std::path::Path;

use futures::{StreamExt, stream};
use holdfast_e2e::harness::{self, Api, Kind, name_of, namespace_of};
use rand::rngs::StdRng;
use rand::seq::SliceRandom;
use rand::{RngExt, SeedableRng};
use serde_json::{Value, json};

use crate::shapes::Shape;

pub const NODES_PER_RACK: u32 = 5;
const OBJECTS_PER_NAMESPACE: u32 = 10;
/// Each kind comes after those that it refers to.
const CREATION_ORDER: [Kind; 7] = [
    Kind::Namespace,
    Kind::Node,
    Kind::IpPool,
    Kind::ExternalIpPool,
    Kind::Egress,
    Kind::StatefulSet,
    Kind::Pod,
];

/// The objects of one shape. Each name is a letter and a number from 0, such as `p0` for a pool.
pub struct Objects {
    /// Whether these are the second version, in which each Pod is replaced and each Node relabelled.
    pub is_edited: bool,
    items: Vec<Value>,
    random: StdRng,
    nodes: u32,
    sets: u32,
}

impl Objects {
    pub fn generate(shape: &Shape, size: u32, seed: u64, is_edited: bool) -> Objects {
        let random = StdRng::seed_from_u64(seed);
        let mut objects = Objects {
            is_edited,
            items: Vec::new(),
            random,
            nodes: 0,
            sets: 0,
        };
        (shape.generate)(&mut objects, size);
        objects.items.shuffle(&mut objects.random);
        objects
    }

    /// Returns the object, so that a shape can change it.
    fn add(&mut self, kind: Kind, mut object: Value) -> &mut Value {
        object["apiVersion"] = kind.api_version().into();
        object["kind"] = kind.name().into();
        self.items.push_mut(object)
    }

    /// The Namespace of the StatefulSet or Pod with this number, which is added with its first one.
    fn add_to_namespace(&mut self, number: u32) -> String {
        let name = format!("ns{}", number / OBJECTS_PER_NAMESPACE);
        if number.is_multiple_of(OBJECTS_PER_NAMESPACE) {
            self.add(Kind::Namespace, json!({"metadata": {"name": name}}));
        }
        name
    }

    fn choose_node(&mut self) -> String {
        format!("n{}", self.random.random_range(0..self.nodes))
    }

    pub fn add_nodes(&mut self, count: u32, is_ready: bool) {
        self.nodes = count;
        for number in 0..count {
            let mut node = harness::node(&format!("n{number}"));
            node["metadata"]["labels"]["rack"] = format!("r{}", number / NODES_PER_RACK).into();
            node["metadata"]["labels"]["edited"] = self.is_edited.to_string().into();
            node["status"]["conditions"][0] =
                harness::ready(if is_ready { "True" } else { "False" });
            self.add(Kind::Node, node);
        }
    }

    pub fn add_ip_pool(&mut self, number: u32, size: u32) -> &mut Value {
        let range = build_range(Ipv4Addr::new(10, 1, 0, 0), number, size);
        self.add(
            Kind::IpPool,
            harness::pool(&format!("p{number}"), &[range], "10.0.0.1", 8),
        )
    }

    pub fn add_external_pool(&mut self, number: u32, size: u32) -> &mut Value {
        let range = build_range(Ipv4Addr::new(172, 16, 0, 0), number, size);
        self.add(
            Kind::ExternalIpPool,
            harness::external_pool(&format!("p{number}"), &[range]),
        )
    }

    /// Adds the IPPool `six` and the ExternalIPPool `p0`, each a /64.
    pub fn add_ipv6_pools(&mut self) {
        self.add(
            Kind::IpPool,
            harness::pool("six", &[harness::cidr("fd00::/64")], "fd00::1", 64),
        );
        self.add(
            Kind::ExternalIpPool,
            harness::external_pool("p0", &[harness::cidr("fd01::/64")]),
        );
    }

    /// Each Egress takes any of the first `pools` pools.
    pub fn add_egresses(&mut self, count: u32, pools: u32) {
        for number in 0..count {
            let pool = format!("p{}", self.random.random_range(0..pools));
            self.add(
                Kind::Egress,
                harness::egress(&format!("e{number}"), &json!({"externalIPPool": pool})),
            );
        }
    }

    /// Adds StatefulSets of 1 to 9 replicas. Each pair has ten, so that the seed does not change the
    /// size. `annotate` returns the template's annotations for a StatefulSet's number.
    pub fn add_sets(&mut self, count: u32, annotate: impl Fn(u32) -> Value) {
        let mut replicas = 0;
        for number in 0..count {
            replicas = if number.is_multiple_of(2) {
                self.random.random_range(1..10)
            } else {
                10 - replicas
            };
            self.add_set(replicas, &annotate(number));
        }
    }

    /// Adds a StatefulSet and its Pods.
    pub fn add_set(&mut self, replicas: u32, annotations: &Value) -> &mut Value {
        let name = format!("s{}", self.sets);
        let namespace = self.add_to_namespace(self.sets);
        self.sets += 1;

        let owner = json!({"apiVersion": "apps/v1", "kind": "StatefulSet", "name": name, "uid": name, "controller": true});
        for ordinal in 0..replicas {
            let pod = self.add_pod(&namespace, &format!("{name}-{ordinal}"));
            pod["metadata"]["annotations"] = annotations.clone();
            pod["metadata"]["ownerReferences"] = json!([owner]);
        }

        // In an API server, the Pods are made from this template, and no scheduler runs.
        let mut set = harness::set(&namespace, &name, replicas, "");
        set["spec"]["template"]["spec"]["nodeName"] = self.choose_node().into();
        set["spec"]["template"]["metadata"]["annotations"] = annotations.clone();
        set["metadata"]["uid"] = name.into();
        self.add(Kind::StatefulSet, set)
    }

    /// Adds Pods that have IPs of 10.88.0.0/16 from another IPAM.
    pub fn add_running_pods(&mut self, count: u32) {
        for number in 0..count {
            let namespace = self.add_to_namespace(number);
            let ip = Ipv4Addr::from_bits(Ipv4Addr::new(10, 88, 0, 2).to_bits() + number);
            self.add_pod(&namespace, &format!("web{number}"))["status"] =
                json!({"phase": "Running", "podIP": ip, "podIPs": [{"ip": ip}]});
        }
    }

    /// Adds Pods that wait for their sandboxes.
    pub fn add_pending_pods(&mut self, count: u32) {
        for number in 0..count {
            let namespace = self.add_to_namespace(number);
            self.add_pod(&namespace, &format!("web{number}"))["status"] =
                json!({"phase": "Pending"});
        }
    }

    fn add_pod(&mut self, namespace: &str, name: &str) -> &mut Value {
        let pod = json!({
            "metadata": {"namespace": namespace, "name": name, "uid": format!("{name}-{}", self.is_edited)},
            "spec": {"nodeName": self.choose_node(), "containers": [{"name": "only", "image": "none"}]},
        });
        self.add(Kind::Pod, pod)
    }

    /// Writes `first.yaml` as documents, `edited.json` as a List, and `one-node.json`.
    pub fn write_files(&self, edited: &Objects, directory: &Path) {
        let documents: Vec<String> = self.items.iter().map(Value::to_string).collect();
        let list = json!({"apiVersion": "v1", "kind": "List", "items": edited.items});
        // `apply` refuses files that declare nothing, so a prune must keep something.
        let node = json!({"apiVersion": "v1", "kind": "Node", "metadata": {"name": "last"}});

        for (name, text) in [
            ("first.yaml", documents.join("\n---\n")),
            ("edited.json", list.to_string()),
            ("one-node.json", node.to_string()),
        ] {
            std::fs::write(directory.join(name), text).expect("the disk has room");
        }
    }

    pub async fn create_all(&self, api: &Api) {
        for kind in CREATION_ORDER {
            // The StatefulSet controller makes the Pods that have an owner.
            let items = self.items.iter().filter(|item| {
                item["kind"] == kind.name() && item["metadata"]["ownerReferences"].is_null()
            });
            stream::iter(items)
                .for_each_concurrent(4, |item| create(api, kind, item))
                .await;
        }
    }
}

async fn create(api: &Api, kind: Kind, object: &Value) {
    let name = name_of(object);
    api.create(kind, object).await;

    match kind {
        // A Pod cannot be created before its Namespace has a ServiceAccount.
        Kind::Namespace => {
            let exists = |account: Option<&Value>| account.is_some();
            api.until(Kind::ServiceAccount, name, "default", "been made", exists)
                .await;
        }
        Kind::Pod => {
            let status = json!({"status": object["status"]});
            api.patch_status(kind, namespace_of(object), name, "kubelet", &status)
                .await;
        }
        _ => {}
    }
}

/// The range with this number, of those of one size that follow each other from `base`.
fn build_range(base: Ipv4Addr, number: u32, size: u32) -> Value {
    let start = base.to_bits() + number * size;
    json!({"start": Ipv4Addr::from_bits(start), "end": Ipv4Addr::from_bits(start + size - 1)})
}
