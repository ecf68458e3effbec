//! Replicas are partitioned from each other while all reach the API server. Its audit log shows
//! which one writes.

use std::collections::BTreeSet;
use std::ops::Range;

use holdfast_api::Client;
use holdfast_e2e::fault_cluster::FaultCluster;
use holdfast_e2e::harness::{
    Fixture, Kind, Rows, World, cidr, egress, entries, external_pool, findings, node, pool, range,
    set,
};
use holdfast_e2e::network::Network;
use holdfast_test_support::eventually;
use jiff::Timestamp;
use k8s_openapi::api::authentication::v1::{TokenReview, TokenReviewSpec};
use kube::api::PostParams;
use rustix::process::Signal;
use serde_json::{Value, json};

/// Which token of a user a request came with. The audit log has this of each request.
const CREDENTIAL: &str = "authentication.kubernetes.io/credential-id";
/// The replicas.
const ALL: Range<usize> = 0..3;

/// A cluster whose replicas can be cut off from each other, and are told apart by the API server.
struct Partitioned {
    fixture: Fixture,
    group: FaultCluster,
    network: Network,
    /// The credential of each replica's token.
    credentials: Vec<String>,
}

impl Partitioned {
    async fn start(fixture: Fixture) -> Partitioned {
        let mut group = FaultCluster::new(ALL.len(), &[fixture.mode(), "--disk-watermark", "0"]);
        let mut credentials = Vec::new();
        for replica in &mut group.replicas {
            let token = fixture
                .control_plane()
                .token_of("holdfast", "holdfast", None)
                .await;
            credentials.push(credential(&fixture, &token).await);
            let file = |kind: &str| {
                fixture
                    .kubeconfig()
                    .with_file_name(format!("{}.{kind}", replica.name))
            };
            let token_file = file("token");
            let kubeconfig = file("kubeconfig");
            std::fs::write(&token_file, token).expect("writes");
            std::fs::write(
                &kubeconfig,
                fixture.control_plane().kubeconfig_for(&token_file),
            )
            .expect("writes");
            replica.environment.push((
                "KUBECONFIG".to_owned(),
                kubeconfig.to_str().expect("text").to_owned(),
            ));
        }
        let network = Network::of(&mut group).await;
        for number in ALL {
            network.start(&mut group, number);
        }
        Partitioned {
            fixture,
            group,
            network,
            credentials,
        }
    }

    /// Waits until a replica no longer leads, which is when its lease has ended. Returns a time
    /// right after that.
    async fn end_of_term(&self, replica: usize) -> Timestamp {
        eventually("its term ends", async || {
            let status = self.group.status(replica).await.ok()?;
            (status.role != "Leader").then(Timestamp::now)
        })
        .await
    }

    /// The writes of a replica that the API server received within this time. Each begins with the
    /// answer's code.
    fn writes(&self, replica: usize, time: Range<Timestamp>) -> Vec<String> {
        let is_its_own =
            |event: &Value| event["user"]["extra"][CREDENTIAL][0] == *self.credentials[replica];
        let received = |event: &Value| -> Timestamp {
            event["requestReceivedTimestamp"]
                .as_str()
                .expect("text")
                .parse()
                .expect("a time")
        };
        let writes = self.fixture.writes().into_iter();
        let writes = writes.filter(|event| is_its_own(event) && time.contains(&received(event)));
        let line = |it: Value| {
            format!(
                "{} {} {} {}",
                it["responseStatus"]["code"],
                received(&it),
                it["verb"],
                it["requestURI"]
            )
        };
        writes.map(line).collect()
    }

    /// Waits until the objects, their status and the ledger agree as they must. A replica that
    /// cannot answer is not asked.
    async fn quiescent(&self, without: Option<usize>) {
        let asked = ALL
            .filter(|replica| Some(*replica) != without)
            .map(|replica| &self.group.replicas[replica].address);
        let client = Client::new(asked).expect("good endpoints");
        eventually("the objects and the ledger agree", async || {
            let rows = Rows::try_read(&client).await.ok()?;
            let world = World {
                rows,
                ..World::of(&self.fixture.api).await
            };
            findings(&world).is_empty().then_some(())
        })
        .await;
    }

    /// Checks that all replicas have the same ledger, and that nobody fights over an object.
    async fn agree(&self) {
        self.group.assert_equal_digests().await;
        let leader = self
            .group
            .status(self.group.leader().await)
            .await
            .expect("it answers");
        let contested = leader.kubernetes.expect("it has a bridge").contested;
        assert!(contested.is_empty(), "{contested:?}");
    }

    /// Creates pools, Nodes, Egresses and StatefulSets, and waits until everything has its address.
    async fn populate(&self, space: &str) {
        let api = &self.fixture.api;
        api.create(
            Kind::IpPool,
            &pool("pods", &[cidr("10.66.0.0/24")], "10.66.0.1", 16),
        )
        .await;
        api.create(
            Kind::IpPool,
            &pool("spare", &[cidr("10.66.1.0/24")], "10.66.0.1", 16),
        )
        .await;
        api.create(
            Kind::ExternalIpPool,
            &external_pool("former", &[range("192.0.2.10", "192.0.2.40")]),
        )
        .await;
        api.create(
            Kind::ExternalIpPool,
            &external_pool("next", &[range("192.0.2.110", "192.0.2.140")]),
        )
        .await;
        for number in 0..3 {
            api.create(Kind::Node, &node(&format!("node{number}")))
                .await;
        }
        for number in 0..8 {
            api.create(
                Kind::Egress,
                &egress(&format!("e{number}"), &json!({"externalIPPool": "former"})),
            )
            .await;
            api.create(
                Kind::StatefulSet,
                &set(space, &format!("s{number}"), 3, "pods"),
            )
            .await;
        }
        self.quiescent(None).await;
    }

    /// Moves every Egress to another pool and the StatefulSets to other sizes, and deletes what is
    /// not needed then. A leader that does not know of it has something to write about each of
    /// them.
    async fn move_everything(&self, space: &str) {
        let api = &self.fixture.api;
        for number in 0..8 {
            let next = json!({"spec": {"externalIPPool": "next"}});
            api.patch(Kind::Egress, "", &format!("e{number}"), &next)
                .await;
            let replicas = json!({"spec": {"replicas": number}});
            api.patch(Kind::StatefulSet, space, &format!("s{number}"), &replicas)
                .await;
        }
        api.delete(Kind::ExternalIpPool, "", "former").await;
        api.delete(Kind::IpPool, "", "spare").await;
        api.delete(Kind::Node, "", "node0").await;
    }
}

/// Which credential of the ServiceAccount a token is.
async fn credential(fixture: &Fixture, token: &str) -> String {
    let spec = TokenReviewSpec {
        token: token.to_owned(),
        ..TokenReviewSpec::default()
    };
    let review = TokenReview {
        spec,
        ..TokenReview::default()
    };
    let reviews = kube::Api::<TokenReview>::all(fixture.api.client.clone());
    let review = reviews
        .create(&PostParams::default(), &review)
        .await
        .expect("the administrator may ask");
    let review = serde_json::to_value(review).expect("it was JSON");
    review["status"]["user"]["extra"][CREDENTIAL][0]
        .as_str()
        .expect("a token has an id")
        .to_owned()
}

/// The leader is cut off from its peers and still reaches the API server. Then no replica reaches
/// another.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_without_a_quorum_writes_nothing() {
    let fixture = Fixture::empty().await;
    let cluster = Partitioned::start(fixture).await;
    let api = &cluster.fixture.api;
    let space = cluster.fixture.namespace("partition").await;
    cluster.populate(&space).await;
    let former = cluster.group.leader().await;
    assert!(
        !cluster
            .writes(former, Timestamp::MIN..Timestamp::MAX)
            .is_empty(),
        "it is told apart from the others"
    );

    cluster.network.isolate(&[former]);
    let ended = cluster.end_of_term(former).await;
    assert_ne!(cluster.group.leader().await, former);
    cluster.move_everything(&space).await;
    cluster.quiescent(Some(former)).await;
    let healed = Timestamp::now();
    cluster.network.isolate(&[]);
    cluster.quiescent(None).await;
    assert_eq!(cluster.writes(former, ended..healed), [""; 0]);
    cluster.agree().await;

    let former = cluster.group.leader().await;
    cluster.network.isolate(&[0, 1, 2]);
    let ended = cluster.end_of_term(former).await;
    // A leader puts this right at once, one after the other.
    for number in 0..8 {
        api.patch(
            Kind::Egress,
            "",
            &format!("e{number}"),
            &json!({"spec": {"egressIP": null}}),
        )
        .await;
    }
    let healed = Timestamp::now();
    cluster.network.isolate(&[]);
    cluster.quiescent(None).await;
    for replica in ALL {
        assert_eq!(cluster.writes(replica, ended..healed), [""; 0], "{replica}");
    }
    cluster.agree().await;
}

/// The leader is paused in the middle of its writes. When it goes on, another has long been
/// elected.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_that_was_paused_changes_no_object_when_it_goes_on() {
    let fixture = Fixture::empty().await;
    let cluster = Partitioned::start(fixture).await;
    let api = &cluster.fixture.api;
    let space = cluster.fixture.namespace("paused").await;
    cluster.populate(&space).await;
    let former = cluster.group.leader().await;
    for number in 8..30 {
        api.create(
            Kind::Egress,
            &egress(&format!("e{number}"), &json!({"externalIPPool": "next"})),
        )
        .await;
    }
    cluster.group.signal(former, Signal::STOP);
    assert_ne!(cluster.group.leader().await, former);
    cluster.move_everything(&space).await;
    cluster.quiescent(Some(former)).await;
    let resumed = Timestamp::now();
    cluster.group.signal(former, Signal::CONT);
    cluster.agree().await;
    cluster.quiescent(None).await;
    // A request that its connection had at the pause is still sent. An Event reports what was true
    // then, and the API server refuses any other write because of its version.
    let mut accepted = cluster.writes(former, resumed..Timestamp::MAX);
    accepted.retain(|write| write.starts_with('2') && !write.contains("events.k8s.io"));
    assert_eq!(accepted, [""; 0]);
}

/// The same beside Antrea, where the list of a pool has several writers.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_without_a_quorum_leaves_the_shared_list_alone() {
    let fixture = Fixture::beside_antrea().await;
    let cluster = Partitioned::start(fixture).await;
    let api = &cluster.fixture.api;
    let space = cluster.fixture.namespace("partition").await;
    // Waits until the list has one entry for each ordinal of these StatefulSets, and no other.
    let lists = async |sets: &[(&str, u64)]| {
        let as_wanted = |pool: Option<&Value>| {
            let Some(pool) = pool else { return false };
            let ordinals = |set: &str| {
                entries(pool, &space, set)
                    .into_iter()
                    .map(|it| it.0)
                    .collect::<BTreeSet<_>>()
            };
            let all = pool["status"]["ipAddresses"].as_array().map_or(0, Vec::len) as u64;
            let wanted: u64 = sets.iter().map(|(_, replicas)| replicas).sum();
            all == wanted
                && sets
                    .iter()
                    .all(|(set, replicas)| ordinals(set).into_iter().eq(0..*replicas))
        };
        api.until(Kind::IpPool, "", "pods", "the wanted entries", as_wanted)
            .await;
    };
    api.create(
        Kind::IpPool,
        &pool(
            "pods",
            &[range("10.66.0.10", "10.66.0.60")],
            "10.66.0.1",
            16,
        ),
    )
    .await;
    api.create(Kind::StatefulSet, &set(&space, "stays", 3, "pods"))
        .await;
    api.create(Kind::StatefulSet, &set(&space, "goes", 3, "pods"))
        .await;
    lists(&[("stays", 3), ("goes", 3)]).await;
    let former = cluster.group.leader().await;
    assert!(
        !cluster
            .writes(former, Timestamp::MIN..Timestamp::MAX)
            .is_empty(),
        "it is told apart from the others"
    );

    cluster.network.isolate(&[former]);
    let ended = cluster.end_of_term(former).await;
    assert_ne!(cluster.group.leader().await, former);
    // The previous leader's ledger would put back the entries of the one, and knows nothing of the
    // other.
    api.delete(Kind::StatefulSet, &space, "goes").await;
    api.create(Kind::StatefulSet, &set(&space, "comes", 5, "pods"))
        .await;
    lists(&[("stays", 3), ("comes", 5)]).await;
    let healed = Timestamp::now();
    cluster.network.isolate(&[]);
    cluster.agree().await;
    lists(&[("stays", 3), ("comes", 5)]).await;
    assert_eq!(cluster.writes(former, ended..healed), [""; 0]);

    let former = cluster.group.leader().await;
    cluster.network.isolate(&[0, 1, 2]);
    let ended = cluster.end_of_term(former).await;
    // A leader restores the entries at once.
    for _ in 0..8 {
        let empty = json!({"status": {"ipAddresses": []}});
        api.patch_status(Kind::IpPool, "", "pods", "antrea-agent", &empty)
            .await;
    }
    let healed = Timestamp::now();
    cluster.network.isolate(&[]);
    lists(&[("stays", 3), ("comes", 5)]).await;
    for replica in ALL {
        assert_eq!(cluster.writes(replica, ended..healed), [""; 0], "{replica}");
    }
    cluster.agree().await;
}
