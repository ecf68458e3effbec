//! Imported allocations survive changes to the objects that they were imported from.

use holdfast_e2e::harness::{
    Fixture, Harness, Held, Kind, Rows, egress, external_pool, node, pool, range,
};
use serde_json::json;

/// The annotation of a Service that names the pool of its load-balancer address.
const POOL: &str = "service.antrea.io/external-ip-pool";

/// The object by which the kubelet of `node1` shows a static Pod. It runs with 10.9.0.10.
async fn show_static_pod(fixture: &Fixture, space: &str) {
    let annotations =
        json!({"kubernetes.io/config.mirror": "hash", "ipam.antrea.io/ippools": "pods"});
    let pod = json!({
        "metadata": {"namespace": space, "name": "dns-node1", "annotations": annotations},
        "spec": {"nodeName": "node1", "containers": [{"name": "only", "image": "none"}]},
    });
    fixture.api.create(Kind::Pod, &pod).await;
    let status = json!({"phase": "Running", "podIP": "10.9.0.10", "podIPs": [{"ip": "10.9.0.10"}]});
    fixture
        .api
        .patch_status(
            Kind::Pod,
            space,
            "dns-node1",
            "kubelet",
            &json!({"status": status}),
        )
        .await;
}

async fn make_service(fixture: &Fixture, space: &str, name: &str, address: &str) {
    let service = json!({
        "metadata": {"namespace": space, "name": name, "annotations": {POOL: "first"}},
        "spec": {"type": "LoadBalancer", "selector": {"app": name}, "ports": [{"port": 80}]},
    });
    fixture.api.create(Kind::Service, &service).await;
    let status = json!({"status": {"loadBalancer": {"ingress": [{"ip": address}]}}});
    fixture
        .api
        .patch_status(Kind::Service, space, name, "antrea-controller", &status)
        .await;
}

/// An Egress of two pools whose user wrote the first address. A controller has written both since.
async fn make_egress(fixture: &Fixture) {
    let pools = json!({"externalIPPools": ["first", "second"], "egressIPs": ["1.1.1.3", ""]});
    fixture
        .api
        .create(Kind::Egress, &egress("both", &pools))
        .await;
    let completed = json!({"spec": {"egressIPs": ["1.1.1.3", "1.1.2.1"]}});
    fixture
        .api
        .patch_as(Kind::Egress, "both", "holdfast", &completed)
        .await;
}

fn holder<'a>(rows: &'a Rows, address: &str) -> Option<&'a Held> {
    rows.grants
        .get(&address.parse().expect("an address"))
        .map(|grant| &grant.held)
}

/// A Service keeps its address until it has none or is gone, also without the annotation that named
/// the pool.
async fn services_keep_their_addresses(harness: &Harness, space: &str) {
    let without = json!({"metadata": {"annotations": {POOL: null}}});
    harness
        .api
        .patch(Kind::Service, space, "stays", &without)
        .await;
    harness.api.delete(Kind::Service, space, "goes").await;
    // A new leader looks at all Services when it begins.
    harness.group.holdfast(&["leader", "transfer"]).expect(0);
    let rows = harness
        .ledger("no address for the Service that is gone", |rows| {
            holder(rows, "1.1.1.2").is_none()
        })
        .await;
    assert_eq!(
        holder(&rows, "1.1.1.1"),
        Some(&Held::Other(format!("Service {space}/stays")))
    );
}

/// Somebody deletes the object that shows a static Pod. The kubelet makes another one, and the Pod
/// runs all the time. A leader that is elected in between has never seen the object.
async fn a_static_pod_keeps_its_address(harness: &Harness, space: &str) {
    let pod = Held::Other(format!("{space}/dns-node1"));
    harness.api.delete_now(Kind::Pod, space, "dns-node1").await;
    harness.seen().await;
    harness.group.holdfast(&["leader", "transfer"]).expect(0);
    harness.seen().await;
    assert_eq!(holder(&harness.rows().await, "10.9.0.10"), Some(&pod));
    show_static_pod(harness, space).await;
    harness.seen().await;
    assert_eq!(holder(&harness.rows().await, "10.9.0.10"), Some(&pod));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn adopted_addresses_in_use_outlast_what_showed_them() {
    let fixture = Fixture::empty().await;
    let space = fixture.namespace("adopted").await;
    fixture.api.create(Kind::Node, &node("node1")).await;
    fixture
        .api
        .create(
            Kind::IpPool,
            &pool("pods", &[range("10.9.0.10", "10.9.0.20")], "10.9.0.1", 24),
        )
        .await;
    for (name, third) in [("first", 1), ("second", 2)] {
        let ranges = [range(&format!("1.1.{third}.1"), &format!("1.1.{third}.9"))];
        fixture
            .api
            .create(Kind::ExternalIpPool, &external_pool(name, &ranges))
            .await;
    }
    show_static_pod(&fixture, &space).await;
    make_service(&fixture, &space, "stays", "1.1.1.1").await;
    make_service(&fixture, &space, "goes", "1.1.1.2").await;
    make_egress(&fixture).await;
    let harness = fixture.start_group(&[]);
    let has_egress = |rows: &Rows| rows.egresses.contains_key("both");
    let rows = harness.ledger("the Egress", has_egress).await;
    // An address that Holdfast chose goes with its pool. A user's is never taken away.
    let items = &rows.egresses["both"].items;
    assert!(
        items.len() == 2
            && items
                .iter()
                .all(|item| item.asked.is_some() && item.chosen.is_none()),
        "{items:?}"
    );
    services_keep_their_addresses(&harness, &space).await;
    a_static_pod_keeps_its_address(&harness, &space).await;
    harness.end().await;
}
