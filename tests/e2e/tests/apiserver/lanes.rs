//! Egress IPs still fail over while the API server does not respond to requests for Pods.

use axum::http::request::Parts;
use futures::FutureExt;
use holdfast_e2e::harness::{
    Fixture, Harness, Kind, egress, external_pool, node, pool, range, ready, run_of, set,
};
use serde_json::json;
use tokio::sync::watch;

/// The requests for Pods that get no answer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Unanswered {
    None,
    Watches,
    All,
}

/// Requests for Pods, as a test lets them pass.
struct Pods {
    unanswered: watch::Sender<Unanswered>,
    /// How many requests have got no answer so far.
    held_back: watch::Receiver<usize>,
}

impl Pods {
    /// The bridge's requests go through a proxy from now on.
    async fn of(fixture: &Fixture, first: Unanswered) -> Pods {
        let (unanswered, held) = watch::channel(first);
        let (count, held_back) = watch::channel(0);
        let intercept = move |asked: &Parts| {
            let of_pods = asked.uri.path().split('/').any(|part| part == "pods");
            let watches = asked
                .uri
                .query()
                .is_some_and(|query| query.contains("watch="));
            let mut held = held.clone();
            let count = count.clone();
            async move {
                let passes = |held: &Unanswered| match held {
                    Unanswered::None => true,
                    Unanswered::Watches => !watches,
                    Unanswered::All => false,
                };
                if of_pods && !passes(&held.borrow()) {
                    count.send_modify(|count| *count += 1);
                    // The test may be over already.
                    drop(held.wait_for(passes).await);
                }
                None
            }
            .boxed()
        };
        fixture.route_through(intercept).await;
        Pods {
            unanswered,
            held_back,
        }
    }
}

#[easy_ext::ext(LanesSteps)]
impl Harness {
    /// Places an Egress on one of three Nodes. Returns that Node.
    async fn place(&self) -> String {
        for name in ["node1", "node2", "node3"] {
            self.api.create(Kind::Node, &node(name)).await;
        }
        self.api
            .create(
                Kind::ExternalIpPool,
                &external_pool("lanes", &[range("1.1.1.1", "1.1.1.9")]),
            )
            .await;
        self.api
            .create(
                Kind::Egress,
                &egress("lanes", &json!({"externalIPPool": "lanes"})),
            )
            .await;
        let rows = self
            .ledger("a placement", |rows| rows.placements.len() == 1)
            .await;
        rows.placements
            .values()
            .next()
            .expect("there is one")
            .node
            .to_string()
    }

    /// Takes Ready from a Node, and waits until the Egress shows another one.
    async fn lose(&self, node: &str) {
        let lost = json!({"status": {"conditions": [ready("False")]}});
        self.api
            .patch_status(Kind::Node, "", node, "kubelet", &lost)
            .await;
        let elsewhere = |egress: Option<&serde_json::Value>| {
            let now = egress.and_then(|egress| egress["status"]["egressNode"].as_str());
            now.is_some_and(|now| !now.is_empty() && now != node)
        };
        self.api
            .until(Kind::Egress, "", "lanes", "another Node", elsewhere)
            .await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_lost_node_does_not_wait_for_answers_about_pods() {
    let fixture = Fixture::empty().await;
    let mut pods = Pods::of(&fixture, Unanswered::Watches).await;
    let harness = fixture.start_group(&[]);
    let space = harness.namespace("lanes").await;
    harness
        .api
        .create(
            Kind::IpPool,
            &pool(
                "lanes",
                &[range("10.2.2.100", "10.2.2.120")],
                "10.2.2.1",
                24,
            ),
        )
        .await;
    let carrier = harness.place().await;
    let mut web = set(&space, "web", 3, "lanes");
    web["metadata"]["annotations"] = json!({"holdfast.dev/when-scaled": "release"});
    harness.api.create(Kind::StatefulSet, &web).await;
    harness
        .holds("lanes", (&space, "web"), 0, &run_of("10.2.2.100", 3))
        .await;
    pods.held_back.mark_unchanged();
    pods.unanswered.send_replace(Unanswered::All);
    // No Pod was seen, so each has to be asked for before its address is freed.
    harness.scale(&space, "web", 0).await;
    pods.held_back.changed().await.expect("the proxy is there");
    harness.lose(&carrier).await;
    // The bridge has not given up its first question yet.
    let bridge = harness.bridge("anything", |_| true).await;
    let error = bridge["lastError"]["why"].as_str().unwrap_or_default();
    assert!(!error.contains("request timed out after"), "{error}");
    // Other StatefulSets get their addresses as well.
    harness
        .api
        .create(Kind::StatefulSet, &set(&space, "other", 2, "lanes"))
        .await;
    harness
        .holds("lanes", (&space, "other"), 0, &run_of("10.2.2.103", 2))
        .await;
    pods.unanswered.send_replace(Unanswered::None);
    harness.holds_none("lanes", (&space, "web")).await;
    harness.quiescent().await;
    harness.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_new_leader_moves_egress_addresses_before_it_has_listed_the_pods() {
    let fixture = Fixture::empty().await;
    let pods = Pods::of(&fixture, Unanswered::None).await;
    let mut harness = fixture.start_group(&[]);
    let carrier = harness.place().await;
    harness.quiescent().await;
    pods.unanswered.send_replace(Unanswered::All);
    let leader = harness.leader().await;
    harness.group.kill(leader);
    harness.group.start_replica(leader);
    harness.lose(&carrier).await;
    let lanes = json!([{"name": "placement", "phase": "working"}, {"name": "addresses", "phase": "listing"}]);
    harness
        .bridge_in("listing", "what each lane does", |bridge| {
            bridge["lanes"] == lanes
        })
        .await;
    let text = harness.group.holdfast(&["status"]).expect(0).out;
    assert!(
        text.contains("placement working, addresses listing"),
        "{text}"
    );
    pods.unanswered.send_replace(Unanswered::None);
    harness.bridge("that both lanes work", |_| true).await;
    harness.quiescent().await;
    harness.end().await;
}
