//! etcd is restored to an earlier state while one replica stays the leader.

use std::time::{Duration, Instant};

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use holdfast_e2e::harness::{
    Fixture, Harness, Kind, PAUSE, egress, external_pool, pool, range, run_of, set,
};
use holdfast_test_support::eventually;
use serde_json::json;

/// How soon a restore must be noticed.
const DETECTION_TIMEOUT: Duration = Duration::from_mins(1);
/// More revisions than the test makes after the restore, so that etcd stays behind the watches.
const LOST_REVISIONS: usize = 1_000;
/// A new leader would list everything anyway.
const STABLE_LEADER: [&str; 4] = ["--election-min", "5s", "--election-max", "8s"];
const LEASE_VERSION: [&str; 4] = [
    "--namespace=kube-system",
    "get",
    "lease/holdfast",
    "-o=jsonpath={.metadata.resourceVersion}",
];

/// A cluster with a backup of etcd that has the StatefulSet `old`, but neither `young` nor the
/// Egress.
struct Scenario {
    harness: Harness,
    namespace: String,
}

impl Scenario {
    async fn start() -> Scenario {
        let harness = Fixture::empty().await.start_group(&STABLE_LEADER);
        let namespace = harness.namespace("restore").await;
        let scenario = Scenario { harness, namespace };
        let api = &scenario.harness.api;
        let control_plane = scenario.harness.control_plane();

        api.create(
            Kind::IpPool,
            &pool("lan", &[range("10.2.2.100", "10.2.2.120")], "10.2.2.1", 24),
        )
        .await;
        api.create(
            Kind::ExternalIpPool,
            &external_pool("lan", &[range("1.1.1.1", "1.1.1.9")]),
        )
        .await;
        assert_eq!(scenario.create_set("old").await, run_of("10.2.2.100", 2));
        control_plane.stop_api_server();
        control_plane.back_up_etcd();
        control_plane.start_api_server();

        // A backup that is newer than the last renewal of the Lease cannot be recognised.
        let find_version = || control_plane.kubectl(&LEASE_VERSION).expect(0).out;
        let backed_up = find_version();
        eventually("the Lease is renewed", async || {
            (find_version() != backed_up).then_some(())
        })
        .await;

        for _ in 0..LOST_REVISIONS {
            control_plane.ask_etcd("kv/put", &json!({"key": "bG9zdA=="}));
        }
        assert_eq!(scenario.create_set("young").await, run_of("10.2.2.102", 2));
        assert_eq!(scenario.create_egress("young").await, "1.1.1.1");
        scenario
    }

    /// Creates a StatefulSet, and waits for its IPs.
    async fn create_set(&self, name: &str) -> Vec<String> {
        // The garbage collector must not hide that a Pod has outlived its StatefulSet.
        let mut set = set(&self.namespace, name, 2, "lan");
        set["spec"]["template"]["metadata"]["finalizers"] = json!(["example.com/keep"]);
        self.harness.api.create(Kind::StatefulSet, &set).await;

        let deadline = Instant::now() + DETECTION_TIMEOUT;
        loop {
            let held = self.harness.rows().await.addresses(&self.namespace, name);
            if held.len() == 2 {
                return held
                    .into_values()
                    .flatten()
                    .map(|address| address.to_string())
                    .collect();
            }
            assert!(
                Instant::now() < deadline,
                "StatefulSet {name} gets no reservation"
            );
            tokio::time::sleep(PAUSE).await;
        }
    }

    /// Creates an Egress, and waits for its IP.
    async fn create_egress(&self, name: &str) -> String {
        let api = &self.harness.api;
        api.create(
            Kind::Egress,
            &egress(name, &json!({"externalIPPool": "lan"})),
        )
        .await;

        let what = (Kind::Egress, "", name);
        let has_ip = |it: Option<&serde_json::Value>| {
            it.is_some_and(|it| it["spec"]["egressIP"].is_string())
        };
        api.until_within(DETECTION_TIMEOUT, what, "an IP", has_ip)
            .await;
        let created = api.get(Kind::Egress, "", name).await.expect("it exists");
        created["spec"]["egressIP"]
            .as_str()
            .expect("text")
            .to_owned()
    }

    /// New owners get other IPs than the vanished ones, which get theirs back. Returns the ordinals
    /// of `young` that held their IPs meanwhile.
    async fn expect_recovery(self) -> Vec<u32> {
        assert_eq!(self.create_set("later").await, run_of("10.2.2.104", 2));
        assert_eq!(self.create_egress("later").await, "1.1.1.2");

        // The controller manager goes on from its cache, so it may write a Pod of `young` into the
        // restored etcd. Only such a Pod keeps its IP.
        let rows = self.harness.rows().await;
        let held = rows.addresses(&self.namespace, "young");
        for ordinal in held.keys() {
            let name = format!("young-{ordinal}");
            let pod = self.harness.api.get(Kind::Pod, &self.namespace, &name);
            assert!(pod.await.is_some(), "{name} is gone, but holds {held:?}");
        }
        assert!(!rows.egresses.contains_key("young"));
        assert_eq!(rows.kept.len() + held.len(), 3, "{:?}", rows.kept);

        assert_eq!(self.create_set("young").await, run_of("10.2.2.102", 2));
        assert_eq!(self.create_egress("young").await, "1.1.1.1");
        self.harness.check().await;
        held.into_keys().collect()
    }
}

/// Failure mode: "etcd is restored".
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_restore_without_a_revision_bump_is_noticed() {
    let scenario = Scenario::start().await;
    let control_plane = scenario.harness.control_plane();

    control_plane.stop_api_server();
    control_plane.restore_etcd_without_bump();
    control_plane.start_api_server();

    scenario.expect_recovery().await;
}

/// The first list after the restore comes from the API server's stale cache.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_api_server_may_be_restarted_only_after_the_restore() {
    let scenario = Scenario::start().await;
    let control_plane = scenario.harness.control_plane();

    control_plane.restore_etcd_without_bump();
    let is_noticed = |bridge: &serde_json::Value| bridge.to_string().contains("etcd was restored");
    scenario
        .harness
        .bridge("that etcd was restored", is_noticed)
        .await;
    control_plane.stop_api_server();
    control_plane.start_api_server();

    scenario.expect_recovery().await;
}

/// The restored etcd has a Pod without its StatefulSet, as after a controller's late write.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_pod_that_outlives_its_stateful_set_keeps_its_ip() {
    let scenario = Scenario::start().await;
    let control_plane = scenario.harness.control_plane();
    let namespace = &scenario.namespace;
    scenario
        .harness
        .ledger("both Pods of `young`", |rows| {
            (0..2).all(|ordinal| {
                let key = (namespace.clone(), "young".to_owned(), ordinal);
                rows.ordinals.get(&key).is_some_and(|row| row.pod.is_some())
            })
        })
        .await;

    control_plane.stop_api_server();
    let key = BASE64_STANDARD.encode(format!("/registry/pods/{namespace}/young-1"));
    let pod = control_plane.ask_etcd("kv/range", &json!({"key": key}));
    control_plane.restore_etcd_without_bump();
    control_plane.ask_etcd(
        "kv/put",
        &json!({"key": key, "value": pod["kvs"][0]["value"]}),
    );
    control_plane.start_api_server();

    assert_eq!(scenario.expect_recovery().await, [1]);
}
