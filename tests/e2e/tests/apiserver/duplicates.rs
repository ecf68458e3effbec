//! Running Pods that show the same IP.

use holdfast_e2e::harness::{Harness, Kind, pool, range};
use serde_json::{Value, json};

/// A Pod on a Node that no kubelet serves, with the network status that Multus writes.
fn pod(namespace: &str, name: &str, network: &str, address: &str) -> Value {
    let status =
        json!([{"name": format!("{namespace}/{network}"), "interface": "net1", "ips": [address]}]);
    let annotations = json!({"k8s.v1.cni.cncf.io/network-status": status.to_string()});
    json!({
        "metadata": {"namespace": namespace, "name": name, "annotations": annotations},
        "spec": {"nodeName": "node", "containers": [{"name": "main", "image": "none"}]},
    })
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn two_pods_with_one_ip_are_reported_until_one_is_gone() {
    let harness = Harness::start().await;
    let space = harness.namespace("duplicates").await;
    harness
        .api
        .create(
            Kind::IpPool,
            &pool("twice", &[range("10.9.7.10", "10.9.7.19")], "10.9.7.1", 24),
        )
        .await;
    for (name, network, address) in [
        ("isolated-a", "left", "172.31.0.5"),
        ("isolated-b", "right", "172.31.0.5"),
        ("foreign-a", "left", "172.31.0.6"),
        ("foreign-b", "left", "172.31.0.6"),
        ("pooled-a", "left", "10.9.7.12"),
        ("pooled-b", "right", "10.9.7.12"),
    ] {
        harness
            .api
            .create(Kind::Pod, &pod(&space, name, network, address))
            .await;
    }
    for name in ["foreign-a", "foreign-b", "pooled-a", "pooled-b"] {
        let note = harness.event(Kind::Pod, name, "DuplicateAddress").await;
        assert!(
            note.contains(name) && note.matches("Pod ").count() == 2,
            "{note}"
        );
    }
    let condition = harness
        .condition(
            Kind::IpPool,
            "twice",
            "AddressesUnique",
            "False",
            "DuplicateAddress",
        )
        .await;
    assert!(
        condition["message"]
            .as_str()
            .is_some_and(|it| it.contains("pooled-b both use 10.9.7.12")),
        "{condition}"
    );
    assert_eq!(
        harness
            .events(Kind::Pod, "isolated-a", "DuplicateAddress")
            .await,
        [Value::Null; 0]
    );

    harness.api.delete_now(Kind::Pod, &space, "pooled-b").await;
    let is_clear = |pool: Option<&Value>| {
        pool.is_some_and(|it| !it["status"].to_string().contains("AddressesUnique"))
    };
    harness
        .api
        .until(Kind::IpPool, "", "twice", "the condition is gone", is_clear)
        .await;
    harness.end().await;
}
