//! In a rolling update, Pods get the addresses of the newest template, and the previous addresses
//! are released.

use holdfast_e2e::fake_kubelet::{Addresses, Kubelet};
use holdfast_e2e::harness::{Harness, Kind, Rows, pool, range, run_of, set};
use serde_json::{Value, json};

/// Replicas, and a pool for each template.
async fn harness(addresses: Addresses) -> (Harness, Kubelet, String) {
    let harness = Harness::start().await;
    let kubelet = Kubelet::of_harnesses(harness.api.client.clone(), addresses);
    let space = harness.namespace("templates").await;
    harness
        .api
        .create(
            Kind::IpPool,
            &pool("old", &[range("10.2.2.100", "10.2.2.120")], "10.2.2.1", 24),
        )
        .await;
    harness
        .api
        .create(
            Kind::IpPool,
            &pool("new", &[range("10.2.3.100", "10.2.3.120")], "10.2.3.1", 24),
        )
        .await;
    (harness, kubelet, space)
}

#[easy_ext::ext(TemplatesSteps)]
impl Harness {
    /// Waits until a Pod has this address.
    async fn pod_has(&self, space: &str, pod: &str, address: &str) {
        let has = |pod: Option<&Value>| pod.is_some_and(|pod| pod["status"]["podIP"] == address);
        self.api.until(Kind::Pod, space, pod, address, has).await;
    }
}

/// With `OnDelete`, the StatefulSet's controller does not say when an update is complete.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn former_addresses_are_freed_when_the_last_pod_was_replaced_by_hand() {
    let (harness, _kubelet, space) = harness(Addresses::Reserved).await;
    let mut web = set(&space, "web", 2, "old");
    web["spec"]["updateStrategy"] = json!({"type": "OnDelete"});
    harness.api.create(Kind::StatefulSet, &web).await;
    let old = run_of("10.2.2.100", 2);
    let new = run_of("10.2.3.100", 2);
    harness.holds("old", (&space, "web"), 0, &old).await;
    harness.runs(&space, "web", 0..2).await;
    let to_new = json!({"spec": {"template": {"metadata": {"annotations": {"ipam.antrea.io/ippools": "new"}}}}});
    harness
        .api
        .patch(Kind::StatefulSet, &space, "web", &to_new)
        .await;
    harness.holds("new", (&space, "web"), 0, &new).await;
    harness.api.delete(Kind::Pod, &space, "web-0").await;
    harness.pod_has(&space, "web-0", &new[0]).await;
    harness.holds("old", (&space, "web"), 0, &old).await;
    harness.api.delete(Kind::Pod, &space, "web-1").await;
    harness.pod_has(&space, "web-1", &new[1]).await;
    harness.holds_none("old", (&space, "web")).await;
    harness.end().await;
}

/// The fixed address of a template is changed, and its Pod is made again, while no replica runs.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_fixed_address_that_changed_while_nobody_looked_is_freed() {
    // A kubelet of reserved addresses would give the new Pod what the status of the pool still
    // shows.
    let (mut harness, _kubelet, space) = harness(Addresses::Others).await;
    let fixed = |address: &str| {
        let metadata = json!({"annotations": {"ipam.antrea.io/pod-ips": address}});
        json!({"spec": {"template": {"metadata": metadata}}})
    };
    let mut db = set(&space, "db", 1, "old");
    db["spec"]["template"]["metadata"]["annotations"]["ipam.antrea.io/pod-ips"] =
        "10.2.2.110".into();
    harness.api.create(Kind::StatefulSet, &db).await;
    harness
        .holds("old", (&space, "db"), 0, &["10.2.2.110".to_owned()])
        .await;
    let former = harness
        .runs(&space, "db", 0..1)
        .await
        .remove(&0)
        .expect("it runs");
    let bound = |rows: &Rows| rows.ordinals.values().any(|row| row.pod.is_some());
    harness.ledger("the Pod", bound).await;
    for replica in 0..3 {
        harness.group.kill(replica);
    }
    harness
        .api
        .patch(Kind::StatefulSet, &space, "db", &fixed("10.2.2.115"))
        .await;
    let another = |pod: Option<&Value>| {
        pod.is_some_and(|pod| pod["metadata"]["uid"] != former["metadata"]["uid"])
    };
    harness
        .api
        .until(Kind::Pod, &space, "db-0", "another UID", another)
        .await;
    for replica in 0..3 {
        harness.group.start_replica(replica);
    }
    harness
        .holds("old", (&space, "db"), 0, &["10.2.2.115".to_owned()])
        .await;
    harness.end().await;
}

/// Two fixed addresses are exchanged. While Pods run, each keeps the address that it has. After a
/// scaling to zero, the addresses have changed places.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn fixed_addresses_change_places_over_a_scaling_to_zero() {
    let (harness, _kubelet, space) = harness(Addresses::Reserved).await;
    let fixed = |addresses: [&str; 2]| json!({"ipam.antrea.io/ippools": "old", "ipam.antrea.io/pod-ips": addresses.join(",")});
    let mut db = set(&space, "db", 2, "old");
    let first = "10.2.2.110";
    let second = "10.2.2.115";
    db["spec"]["template"]["metadata"]["annotations"] = fixed([first, second]);
    db["spec"]["updateStrategy"] = json!({"type": "OnDelete"});
    harness.api.create(Kind::StatefulSet, &db).await;
    harness.runs(&space, "db", 0..2).await;
    let template =
        json!({"spec": {"template": {"metadata": {"annotations": fixed([second, first])}}}});
    harness
        .api
        .patch(Kind::StatefulSet, &space, "db", &template)
        .await;
    let told = harness.event(Kind::StatefulSet, "db", "Waiting").await;
    assert!(told.contains(second), "{told}");
    harness
        .holds(
            "old",
            (&space, "db"),
            0,
            &[first.to_owned(), second.to_owned()],
        )
        .await;
    harness.scale(&space, "db", 0).await;
    harness.holds_none("old", (&space, "db")).await;
    harness.scale(&space, "db", 2).await;
    harness
        .holds(
            "old",
            (&space, "db"),
            0,
            &[second.to_owned(), first.to_owned()],
        )
        .await;
    harness.pod_has(&space, "db-0", second).await;
    harness.pod_has(&space, "db-1", first).await;
    harness.end().await;
}
