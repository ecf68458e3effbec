//! Tests of Egress status with the Egress gateway.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use holdfast_gateway_core::{HostingState, IpCause, IpOwner, IpStatus, KubernetesView};
use holdfast_k8s_selection::Overlaps;
use holdfast_statemachine::session::{Liveness, PutSessions, Session, SessionState};
use holdfast_statemachine::{Action, Name};
use serde_json::{Value, json};

use super::fixture::{CLUSTER, Fixture, egress, node, pool};
use crate::ledger::Ledger;

const WEB: &str = "egresses/web";

/// The ledger has placed 1.1.1.2 of the Egress `web` on the Node `n`.
fn placed() -> Fixture {
    let fixture = Fixture::new();
    fixture.create("externalippools/p", &pool());
    fixture.ledger.apply(vec![node("n")]);
    fixture.create(WEB, &egress("web"));
    fixture
}

fn publish(fixture: &Fixture, term: u64, state: HostingState) {
    let address = "1.1.1.2".parse().expect("is an address");
    let status = IpStatus {
        state,
        since: term * 1_000,
        pod: None,
        faults: Vec::new(),
        withdrawals: Vec::new(),
    };
    let key = (IpOwner::Egress("web".into()), address);
    fixture
        .gateway
        .publish(term, BTreeMap::from([(key, status)]));
}

fn on(node: &str) -> HostingState {
    HostingState::Hosted(node.into())
}

/// The Egress once all tasks are idle. The clock is paused, and advances only then.
async fn at_rest(fixture: &Fixture) -> Value {
    tokio::time::sleep(Duration::from_secs(5)).await;
    fixture.api.get(WEB)
}

/// The Node and the last condition before `Ready`, which must agree with `IPAssigned`.
async fn shown(fixture: &Fixture) -> String {
    let web = at_rest(fixture).await;
    let conditions = web["status"]["conditions"]
        .as_array()
        .expect("has conditions");
    let [.., last, ready] = &conditions[..] else {
        panic!("{conditions:?}")
    };
    let assigned = conditions
        .iter()
        .find(|condition| condition["type"] == "IPAssigned")
        .expect("is there");
    assert_eq!(ready["type"], "Ready");
    assert!(
        ["status", "reason", "message"]
            .iter()
            .all(|field| ready[field] == assigned[field]),
        "{conditions:?}"
    );

    let parts = [
        &web["status"]["egressNode"],
        &last["type"],
        &last["status"],
        &last["message"],
    ];
    parts
        .map(|part| part.as_str().expect("is a text"))
        .join(" ")
        .trim()
        .to_owned()
}

#[tokio::test(start_paused = true)]
async fn the_status_follows_what_is_published() {
    let mut fixture = placed();
    fixture.start_with_gateway(1);
    assert_eq!(at_rest(&fixture).await["status"], Value::Null);
    for (state, expected) in [
        (
            HostingState::Unplaced,
            "IPAssigned False 1.1.1.2 is not hosted yet: no agent has confirmed it",
        ),
        (on("former"), "former IPAssigned True hosted on Node former"),
        (
            HostingState::Waiting("n".into(), IpCause::AwaitsRelease("former".into())),
            "IPAssigned False 1.1.1.2 is not hosted yet: 1.1.1.2 is assigned to Node n, but Node former may still host it",
        ),
        (
            HostingState::Configuring("n".into()),
            "IPAssigned False 1.1.1.2 is not hosted yet: Node n is configuring 1.1.1.2",
        ),
        (
            HostingState::Blocked(IpCause::Fault("a host answers".into())),
            "IPAssigned False 1.1.1.2 is not hosted: a host answers",
        ),
        (
            HostingState::Impaired("n".into(), IpCause::Fault("the tunnel is down".into())),
            "n IPAssigned False 1.1.1.2 is on Node n, but traffic is not forwarded: the tunnel is down",
        ),
        (on("n"), "n IPAssigned True hosted on Node n"),
    ] {
        publish(&fixture, 1, state);
        assert_eq!(shown(&fixture).await, expected);
    }
    fixture.ledger.apply(vec![Action::PutSessions(PutSessions {
        liveness: Liveness::Session,
        sessions: Vec::new(),
    })]);
    publish(&fixture, 1, HostingState::Unplaced);
    assert_eq!(
        shown(&fixture).await,
        "IPAssigned False no Node can host 1.1.1.2: 1 NoAgent"
    );
}

#[tokio::test(start_paused = true)]
async fn a_static_egress_shows_its_addresses_and_their_nodes() {
    let mut fixture = Fixture::new();
    let mut web = egress("web");
    web["spec"] = json!({"appliedTo": {}, "egressIPs": ["1.1.1.1", "1.1.1.2"]});
    fixture.create(WEB, &web);
    publish(&fixture, 1, on("n"));
    fixture.start_with_gateway(1);
    let expected =
        "n IPAssigned False 1 of 2; 1.1.1.1 is not hosted yet: no agent has confirmed it";
    assert_eq!(shown(&fixture).await, expected);
    let web = fixture.api.get(WEB);
    assert_eq!(web["status"]["egressIP"], "1.1.1.2");
    assert_eq!(
        web["status"]["egressIPs"],
        json!([{"ip": "1.1.1.1", "node": ""}, {"ip": "1.1.1.2", "node": "n"}])
    );
}

#[tokio::test(start_paused = true)]
async fn a_new_leader_writes_only_what_differs() {
    let overlaps = || Overlaps::from([("web".into(), BTreeSet::from([Name::from("first")]))]);
    let mut fixture = placed();
    fixture.start_with_gateway(1).put_overlaps(overlaps());
    publish(&fixture, 1, on("n"));
    assert_eq!(
        shown(&fixture).await,
        "n AppliedToAll False some selected Pods use the older Egress first"
    );
    let before = fixture.api.get(WEB);
    let findings = fixture.start_with_gateway(2);
    fixture.show(WEB);
    publish(&fixture, 1, HostingState::Unplaced);
    assert_eq!(
        at_rest(&fixture).await,
        before,
        "nothing is published in this term"
    );
    publish(&fixture, 2, on("n"));
    assert_eq!(at_rest(&fixture).await, before, "the Pods are not listed");
    findings.put_overlaps(overlaps());
    assert_eq!(at_rest(&fixture).await, before);
    findings.put_overlaps(Overlaps::new());
    assert_eq!(shown(&fixture).await, "n IPAssigned True hosted on Node n");
}

#[tokio::test(start_paused = true)]
async fn a_deposed_leader_leaves_the_status_of_a_later_term_alone() {
    let mut fixture = placed();
    fixture.start_with_gateway(1);
    publish(&fixture, 1, on("n"));
    assert_eq!(at_rest(&fixture).await["status"]["holdfast"]["term"], 1);
    let newer = fixture
        .api
        .put(WEB, |web| web["status"]["holdfast"]["term"] = 2.into());
    publish(&fixture, 1, HostingState::Unplaced);
    assert_eq!(at_rest(&fixture).await, newer);
}

#[tokio::test(start_paused = true)]
async fn the_number_of_pods_outlasts_a_change_of_the_leader() {
    let mut fixture = placed();
    let findings = fixture.start_with_gateway(1);
    publish(&fixture, 1, on("n"));
    assert_eq!(at_rest(&fixture).await["status"].get("selectedPods"), None);
    findings.update_pod_counts(BTreeMap::new());
    assert_eq!(at_rest(&fixture).await["status"]["selectedPods"], 0);
    findings.update_pod_counts([("web".into(), 3)].into());
    assert_eq!(at_rest(&fixture).await["status"]["selectedPods"], 3);
    fixture.start_with_gateway(2);
    fixture.show(WEB);
    publish(&fixture, 2, on("other"));
    let web = at_rest(&fixture).await;
    assert_eq!(
        [&web["status"]["egressNode"], &web["status"]["selectedPods"]],
        [&json!("other"), &json!(3)]
    );
}

#[tokio::test(start_paused = true)]
async fn a_number_of_pods_that_an_older_crd_prunes_is_written_once() {
    let mut fixture = placed();
    fixture.api.prune(Some("selectedPods"));
    let findings = fixture.start_with_gateway(1);
    findings.update_pod_counts([("web".into(), 3)].into());
    publish(&fixture, 1, on("n"));
    let before = at_rest(&fixture).await;
    assert_eq!(
        (
            &before["status"]["egressNode"],
            before["status"].get("selectedPods")
        ),
        (&json!("n"), None)
    );
    fixture.show(WEB);
    assert_eq!(at_rest(&fixture).await, before);
    assert_eq!(fixture.rest().await.repairs, 0);
    fixture.api.prune(None);
    findings.update_pod_counts([("web".into(), 4)].into());
    assert_eq!(at_rest(&fixture).await["status"]["selectedPods"], 4);
}

#[tokio::test]
async fn an_export_does_not_claim_that_an_assigned_ip_is_hosted() {
    let fixture = placed();
    let session = Session {
        boot: "boot".into(),
        lease: 3_000,
        state: SessionState::Active,
    };
    let sessions = vec![("n".into(), Some(session))];
    fixture.ledger.apply(vec![Action::PutSessions(PutSessions {
        liveness: Liveness::Session,
        sessions,
    })]);
    let list = json!(
        fixture
            .ledger
            .read(|ledger| holdfast_k8s_status::list(ledger, CLUSTER))
    );
    assert_eq!(
        list["items"][0]["status"]["conditions"][1]["status"],
        "Unknown"
    );
}
