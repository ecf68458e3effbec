//! The lab's Kubernetes objects. The test writes what kubelets would.

use std::net::IpAddr;

use kube::ResourceExt;
use kube::api::{DeleteParams, ListParams, Patch, PatchParams};
use serde_json::{Value, json};
use tokio::runtime::Handle;

use super::host::{Dual, Host, NODES, OTHERS, SELECTED};
use super::wait::until;
use crate::harness::{self, Api, Kind, external_pool, range};

/// The ExternalIPPools that every case finds.
pub const POOLS: [&str; 2] = ["four", "six"];

pub struct Objects {
    pub api: Api,
    pub runtime: Handle,
}

fn namespace(kind: Kind) -> &'static str {
    if matches!(
        kind,
        Kind::Pod | Kind::Secret | Kind::StatefulSet | Kind::Reservation
    ) {
        "default"
    } else {
        ""
    }
}

fn list_internal_ips(addresses: &[IpAddr]) -> Value {
    let addresses = addresses.iter();
    addresses
        .map(|address| json!({"type": "InternalIP", "address": address}))
        .collect()
}

/// The `appliedTo` that selects Pods by their names.
pub fn applied_to<P: ToString>(pods: &[P]) -> Value {
    let names: Vec<String> = pods.iter().map(ToString::to_string).collect();
    json!({"podSelector": {"matchExpressions": [{"key": "app", "operator": "In", "values": names}]}})
}

impl Objects {
    /// Declares the Nodes and the pools. Routed Pods are in the CIDRs of their Nodes, and bridged
    /// ones in IPPools.
    pub fn declare_lan(&self) {
        for number in NODES {
            self.create_node(number);
        }
        let four = [
            range("10.88.3.11", "10.88.3.19"),
            range("10.88.4.11", "10.88.4.19"),
        ];
        let six = [
            range("fd88::3:11", "fd88::3:19"),
            range("fd88::4:11", "fd88::4:19"),
        ];
        self.create(
            Kind::IpPool,
            &harness::pool("pods-four", &four, "10.88.0.1", 16),
        );
        self.create(
            Kind::IpPool,
            &harness::pool("pods-six", &six, "fd88::1", 64),
        );
        self.create_pool(POOLS[0], "10.88.200.1", "10.88.200.254", None);
        self.create_pool(POOLS[1], "fd88::e:1", "fd88::e:ff", None);
    }

    pub fn create_node(&self, number: u8) {
        let host = Host::Node(number);
        let mut node = harness::node(&host.to_string());
        node["status"]["addresses"] = list_internal_ips(&host.addresses());
        if number <= 2 {
            let cidrs = [
                format!("10.24{number}.0.0/16"),
                format!("fd44:{number}::/64"),
            ];
            node["spec"] = json!({"podCIDR": cidrs[0], "podCIDRs": cidrs});
        }
        self.create(Kind::Node, &node);
    }

    /// Sets a Node's condition `Ready`.
    pub fn set_ready(&self, node: u8, status: &str) {
        let name = Host::Node(node).to_string();
        let patch = json!({"status": {"conditions": [harness::ready(status)]}});
        self.runtime.block_on(
            self.api
                .patch_status(Kind::Node, "", &name, "kubelet", &patch),
        );
    }

    /// Replaces a Node's `status.addresses`.
    pub fn report_node_addresses(&self, node: u8, addresses: &[IpAddr]) {
        let name = Host::Node(node).to_string();
        let patch = json!({"status": {"addresses": list_internal_ips(addresses)}});
        self.runtime.block_on(
            self.api
                .patch_status(Kind::Node, "", &name, "kubelet", &patch),
        );
    }

    /// Undoes what a case has done.
    pub fn heal(&self) {
        for kind in [
            Kind::Egress,
            Kind::BgpPolicy,
            Kind::Secret,
            Kind::StatefulSet,
        ] {
            self.delete_all(kind, &ListParams::default());
        }
        if !self
            .get(Kind::Definition, "ciliumegressgatewaypolicies.cilium.io")
            .is_null()
        {
            self.delete_all(Kind::CiliumPolicy, &ListParams::default());
        }
        let others = POOLS.map(|pool| format!("metadata.name!={pool}")).join(",");
        self.delete_all(Kind::ExternalIpPool, &ListParams::default().fields(&others));
        for number in NODES {
            let node = self.get(Kind::Node, &Host::Node(number).to_string());
            if node.is_null() {
                self.create_node(number);
                continue;
            }

            let addresses = Host::Node(number).addresses();
            if node["status"]["addresses"] != list_internal_ips(&addresses) {
                self.report_node_addresses(number, &addresses);
            }
            if condition(&node, "Ready")["status"] != "True" {
                self.set_ready(number, "True");
            }
        }
        let pods = [SELECTED, OTHERS].concat();
        let names: Vec<String> = pods.iter().map(ToString::to_string).collect();
        self.delete_all(
            Kind::Pod,
            &ListParams::default().labels(&format!("app notin ({})", names.join(","))),
        );
        for pod in pods {
            let name = pod.to_string();
            let found = self.get(Kind::Pod, &name);
            if found.is_null() {
                self.create_pod(&name, pod, &pod.addresses());
            } else if found["metadata"]["labels"]["app"] != name {
                self.relabel(pod, &name);
            }
        }
        self.confine(&POOLS, None);
        self.set_peer_source(&POOLS, None);
        self.set_capacities(None);
        for node in NODES {
            self.patch(
                Kind::Node,
                &Host::Node(node).to_string(),
                &json!({"spec": {"unschedulable": null}}),
            );
            self.set_zone(Host::Node(node), None);
        }
    }

    pub fn set_peer_source(&self, pools: &[&str], value: Option<&str>) {
        let patch = json!({"metadata": {"annotations": {"holdfast.dev/peer-source": value}}});
        for pool in pools {
            self.patch(Kind::ExternalIpPool, pool, &patch);
        }
    }

    /// Serves a cluster-wide kind of Calico's, without its schema.
    pub fn define_calico_kind(&self, kind: &str, plural: &str) {
        let name = format!("{plural}.crd.projectcalico.org");
        let schema = json!({"openAPIV3Schema": {"type": "object", "x-kubernetes-preserve-unknown-fields": true}});
        let spec = json!({
            "group": "crd.projectcalico.org",
            "scope": "Cluster",
            "names": {"kind": kind, "plural": plural},
            "versions": [{"name": "v1", "served": true, "storage": true, "schema": schema}],
        });
        self.create(
            Kind::Definition,
            &json!({"metadata": {"name": name}, "spec": spec}),
        );

        let read = || condition(&self.get(Kind::Definition, &name), "Established");
        until("the CRD is served", read, |it| it["status"] == "True");
    }

    pub fn set_zone(&self, node: Host, zone: Option<&str>) {
        let labels = json!({"topology.kubernetes.io/zone": zone});
        self.patch(
            Kind::Node,
            &node.to_string(),
            &json!({"metadata": {"labels": labels}}),
        );
    }

    pub fn create(&self, kind: Kind, object: &Value) {
        self.runtime.block_on(self.api.create(kind, object));
    }

    /// An object, or null.
    pub fn get(&self, kind: Kind, name: &str) -> Value {
        self.runtime
            .block_on(self.api.get(kind, namespace(kind), name))
            .unwrap_or_default()
    }

    pub fn patch(&self, kind: Kind, name: &str, patch: &Value) {
        self.runtime
            .block_on(self.api.patch(kind, namespace(kind), name, patch));
    }

    pub fn delete(&self, kind: Kind, name: &str) {
        self.runtime
            .block_on(self.api.delete_now(kind, namespace(kind), name));
    }

    fn delete_all(&self, kind: Kind, which: &ListParams) {
        let all = self.api.of(kind, namespace(kind));
        let now = DeleteParams::default().grace_period(0);
        self.runtime
            .block_on(all.delete_collection(&now, which))
            .map(drop)
            .expect("the API server deletes them");
    }

    /// Creates a Pod that runs in the namespace of `host`. Its label `app` is its name.
    pub fn create_pod(&self, name: &str, host: Host, addresses: &[IpAddr]) {
        self.schedule_pod(name, host);
        self.report_addresses(name, addresses);
    }

    /// Creates such a Pod without a status.
    pub fn schedule_pod(&self, name: &str, host: Host) {
        let Host::Pod(node, _) = host else {
            panic!("{host} is no Pod")
        };
        let spec = json!({"nodeName": Host::Node(node).to_string(), "containers": [{"name": "only", "image": "none"}]});
        let metadata = json!({"namespace": "default", "name": name, "labels": {"app": name}});
        self.create(Kind::Pod, &json!({"metadata": metadata, "spec": spec}));
    }

    /// Writes the status of a Pod that runs.
    pub fn report_addresses(&self, name: &str, addresses: &[IpAddr]) {
        let all: Vec<Value> = addresses.iter().map(|it| json!({"ip": it})).collect();
        let status = json!({"status": {"phase": "Running", "podIP": addresses[0], "podIPs": all}});
        self.runtime.block_on(self.api.patch_status(
            Kind::Pod,
            "default",
            name,
            "kubelet",
            &status,
        ));
    }

    /// Applies a strategic merge patch to the status of each Pod of a Node.
    pub fn patch_pods_on(&self, node: u8, patch: &Value) {
        let pods = self.api.of(Kind::Pod, "default");
        let on_node = ListParams::default().fields(&format!("spec.nodeName={}", Host::Node(node)));

        self.runtime.block_on(async {
            for pod in pods
                .list(&on_node)
                .await
                .expect("the API server lists them")
            {
                pods.patch_status(
                    &pod.name_any(),
                    &PatchParams::default(),
                    &Patch::Strategic(patch),
                )
                .await
                .expect("the API server takes it");
            }
        });
    }

    /// Sets the label by which Egresses select a Pod.
    pub fn relabel(&self, pod: Host, app: &str) {
        self.patch(
            Kind::Pod,
            &pod.to_string(),
            &json!({"metadata": {"labels": {"app": app}}}),
        );
    }

    /// Creates an ExternalIPPool.
    pub fn create_pool(&self, name: &str, start: &str, end: &str, subnet: Option<Value>) {
        let mut pool = external_pool(name, &[range(start, end)]);
        if let Some(subnet) = subnet {
            pool["spec"]["subnetInfo"] = subnet;
        }
        self.create(Kind::ExternalIpPool, &pool);
    }

    /// Lets only the Node of this name host the addresses of some pools, or every Node.
    pub fn confine(&self, pools: &[&str], node: Option<&str>) {
        let labels = node.map(|node| json!({"kubernetes.io/hostname": node}));
        for pool in pools {
            self.patch(
                Kind::ExternalIpPool,
                pool,
                &json!({"spec": {"nodeSelector": {"matchLabels": labels}}}),
            );
        }
    }

    /// Lets each Node host this many addresses, or the default number.
    pub fn set_capacities(&self, capacity: Option<usize>) {
        let annotations =
            json!({"node.antrea.io/max-egress-ips": capacity.map(|it| it.to_string())});
        for node in NODES {
            self.patch(
                Kind::Node,
                &Host::Node(node).to_string(),
                &json!({"metadata": {"annotations": annotations}}),
            );
        }
    }

    /// Creates an Egress for some Pods, with an address of each of the usual pools.
    pub fn create_egress<P: ToString>(&self, name: &str, pods: &[P], addresses: Dual) {
        self.create_egress_with(
            name,
            pods,
            json!({"externalIPPools": POOLS, "egressIPs": addresses}),
        );
    }

    /// Creates an Egress for some Pods, with these fields.
    pub fn create_egress_with<P: ToString>(&self, name: &str, pods: &[P], mut fields: Value) {
        fields["appliedTo"] = applied_to(pods);
        self.create(Kind::Egress, &harness::egress(name, &fields));
    }

    /// Waits until the status of an Egress says that a Node hosts it.
    #[track_caller]
    pub fn expect_assigned(&self, egress: &str, node: u8) {
        let node = Host::Node(node).to_string();
        let fits = |it: &(String, Value)| it.0 == node && it.1["status"] == "True";
        until(
            &format!("the status of {egress} names {node}"),
            || self.assignment(egress),
            fits,
        );
    }

    /// Waits until the status of an Egress names no Node, and gives a reason with these words.
    #[track_caller]
    pub fn expect_unassigned(&self, egress: &str, words: &str) {
        let fits = |it: &(String, Value)| it.0.is_empty() && denies(&it.1, words);
        until(
            &format!("the status of {egress} names no Node, and says {words:?}"),
            || self.assignment(egress),
            fits,
        );
    }

    /// Waits until the condition `IPAssigned` of an Egress is false, with one of these texts. It
    /// may name a Node.
    #[track_caller]
    pub fn expect_denied(&self, egress: &str, texts: &[&str]) {
        let fits = |it: &(String, Value)| texts.iter().any(|text| denies(&it.1, text));
        until(
            &format!("IPAssigned of {egress} is false, with one of {texts:?}"),
            || self.assignment(egress),
            fits,
        );
    }

    /// Waits until the condition `TrafficPasses` of an Egress has this reason, and returns its
    /// message.
    #[track_caller]
    pub fn expect_fault(&self, egress: &str, reason: &str) -> String {
        let look = || condition(&self.get(Kind::Egress, egress), "TrafficPasses");
        let found = until(&format!("{egress} has the fault {reason}"), look, |it| {
            it["reason"] == reason
        });
        found["message"].as_str().expect("text").to_owned()
    }

    #[track_caller]
    pub fn expect_no_fault(&self, egress: &str) {
        let look = || condition(&self.get(Kind::Egress, egress), "TrafficPasses");
        until(&format!("{egress} has no fault"), look, Value::is_null);
    }

    /// The `egressNode` of an Egress, and its condition `IPAssigned`.
    pub fn assignment(&self, egress: &str) -> (String, Value) {
        let egress = self.get(Kind::Egress, egress);
        (
            egress["status"]["egressNode"]
                .as_str()
                .unwrap_or_default()
                .to_owned(),
            condition(&egress, "IPAssigned"),
        )
    }
}

/// A condition of an object, or null.
pub fn condition(object: &Value, name: &str) -> Value {
    let mut conditions = object["status"]["conditions"]
        .as_array()
        .into_iter()
        .flatten();
    conditions
        .find(|it| it["type"] == name)
        .cloned()
        .unwrap_or_default()
}

/// Whether a condition is false, with a message that contains these words.
pub fn denies(condition: &Value, words: &str) -> bool {
    condition["status"] == "False"
        && condition["message"]
            .as_str()
            .is_some_and(|it| it.contains(words))
}
