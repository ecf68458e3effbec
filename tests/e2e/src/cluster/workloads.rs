//! Pools and Pods in the cluster.

use std::io::ErrorKind;
use std::net::{IpAddr, SocketAddr, TcpStream};
use std::time::Duration;

use k8s_openapi::api::core::v1::Pod;
use kube::Api;
use kube::runtime::wait::await_condition;
use serde_json::{Value, json};

use super::nodes::Cluster;

/// Whether a host of the LAN has this address. Nothing listens in the Pods, so they refuse
/// connections.
pub fn is_reachable(address: &str) -> bool {
    let to = SocketAddr::new(address.parse().expect("an address"), 9);
    TcpStream::connect_timeout(&to, Duration::from_secs(1))
        .is_err_and(|it| it.kind() == ErrorKind::ConnectionRefused)
}

/// An IPPool. `gateway` has the length of the prefix behind it.
pub fn pool(name: &str, start: &str, end: &str, gateway: &str) -> Value {
    let (gateway, length) = gateway.split_once('/').expect("a prefix");
    let subnet =
        json!({"gateway": gateway, "prefixLength": length.parse::<u8>().expect("a number")});
    let spec = json!({"ipRanges": [{"start": start, "end": end}], "subnetInfo": subnet});
    json!({"apiVersion": "crd.antrea.io/v1beta1", "kind": "IPPool", "metadata": {"name": name}, "spec": spec})
}

/// A Pod that draws from these pools. Without a Node, the scheduler chooses one.
pub fn pod(name: &str, pools: &str, node: &str) -> Value {
    json!({
        "apiVersion": "v1",
        "kind": "Pod",
        "metadata": {"name": name, "labels": {"app": name}, "annotations": {"ipam.antrea.io/ippools": pools}},
        "spec": {
            "nodeName": node,
            "terminationGracePeriodSeconds": 1,
            "automountServiceAccountToken": false,
            "containers": [{"name": "sleep", "image": "localhost/pause:1"}],
        },
    })
}

/// A StatefulSet of such Pods. A change of it replaces none of them.
pub fn set_of(replicas: usize, pod: &Value) -> Value {
    let metadata = &pod["metadata"];
    json!({
        "apiVersion": "apps/v1",
        "kind": "StatefulSet",
        "metadata": {"name": metadata["name"]},
        "spec": {
            "replicas": replicas,
            "podManagementPolicy": "Parallel",
            "updateStrategy": {"type": "OnDelete"},
            "selector": {"matchLabels": metadata["labels"]},
            "template": {"metadata": metadata, "spec": pod["spec"]},
        },
    })
}

/// A Node without a kubelet.
pub fn node(name: &str) -> Value {
    json!({"apiVersion": "v1", "kind": "Node", "metadata": {"name": name}})
}

impl Cluster {
    /// Runs kubectl, which must succeed, and returns what it printed.
    #[track_caller]
    pub fn kube(&self, words: &str) -> String {
        self.kubectl(&words.split(' ').collect::<Vec<_>>())
            .expect(0)
            .out
    }

    /// Applies objects.
    #[track_caller]
    pub fn apply(&self, objects: &[Value]) {
        let file = self.directory.join("objects.json");
        std::fs::write(
            &file,
            json!({"apiVersion": "v1", "kind": "List", "items": objects}).to_string(),
        )
        .expect("writes");
        self.kubectl(&[
            "apply",
            "--validate=false",
            "-f",
            file.to_str().expect("text"),
        ])
        .expect(0);
    }

    /// Gives a Pod the networks of a folder of `tests/e2e/cluster/networks`.
    pub fn in_networks(&self, name: &str, mut pod: Value) -> Value {
        let metadata = json!({"name": name});
        self.apply(&[
            json!({"apiVersion": "node.k8s.io/v1", "kind": "RuntimeClass", "metadata": metadata, "handler": name}),
        ]);
        pod["spec"]["runtimeClassName"] = name.into();
        pod
    }

    /// Installs the stand-ins for Multus and whereabouts, and the CRDs. The controller has started
    /// without them.
    pub fn install_multus(&self) {
        for node in self.powered() {
            self.on(
                node,
                "cp --update /run/settings/multus/{multus,whereabouts} /opt/cni/bin",
            )
            .expect(0);
        }
        self.install_foreign_crd("cluster/multus/definition.yaml");
        self.install_foreign_crd("cluster/multus/ipam-claim.yaml");
    }

    /// Waits until the three Pods of the example's StatefulSet run, and returns their IPs.
    pub async fn example_ips(&self) -> Vec<IpAddr> {
        let mut all = Vec::new();
        for ordinal in 0..3 {
            all.push(
                self.running(&format!("db-{ordinal}")).await[0]
                    .parse()
                    .expect("an IP"),
            );
        }
        all
    }

    /// Waits until a Pod runs, and returns its addresses.
    pub async fn running(&self, name: &str) -> Vec<String> {
        let addresses = |pod: &Pod| {
            let status = pod
                .status
                .clone()
                .filter(|_| pod.metadata.deletion_timestamp.is_none())?;
            status
                .pod_ips
                .filter(|_| status.phase.as_deref() == Some("Running"))
        };
        let pods = Api::default_namespaced(self.client().await);
        let runs = await_condition(pods, name, |pod: Option<&Pod>| {
            pod.and_then(addresses).is_some()
        });
        let Ok(Ok(Some(pod))) = tokio::time::timeout(Duration::from_mins(3), runs).await else {
            panic!(
                "{name} does not run: {}",
                self.kube(&format!("describe pod {name}"))
            );
        };
        addresses(&pod)
            .into_iter()
            .flatten()
            .map(|it| it.ip)
            .collect()
    }
}
