//! Tests of the mirror with an in-memory ledger and API server.

mod fixture;
mod gateway;
mod status_rate;

use holdfast_fake_api::{has_event, sign};
use holdfast_k8s_objects::key::Key;
use holdfast_k8s_objects::reasons::ConditionReason;
use holdfast_k8s_objects::{FIELD_MANAGER, Kind};
use holdfast_k8s_status::Refusal;
use http::Method;
use serde_json::{Value, json};

use fixture::{Fixture, egress, node, pool, writes};

/// A pool, a Node and an Egress whose objects show everything that the ledger says.
async fn quiescent() -> Fixture {
    let mut fixture = Fixture::new();
    fixture.create("externalippools/p", &pool());
    fixture.ledger.apply(vec![node("n")]);
    fixture.create("egresses/web", &egress("web"));
    fixture.start();
    fixture.requests(|made| writes(made).len() == 3).await;
    fixture.rest().await;
    fixture
}

#[tokio::test]
async fn a_spec_is_written_before_the_status_and_each_is_written_once() {
    let mut fixture = quiescent().await;
    let made = writes(&fixture.requests(|_| true).await);
    let at = |what: &str| made.iter().position(|it| it == what).expect(what);
    assert!(
        at("PATCH egresses/web 200") < at("PUT egresses/web/status 200"),
        "{made:?}"
    );
    let web = fixture.api.get("egresses/web");
    assert_eq!(web["spec"]["egressIP"], "1.1.1.2");
    assert_eq!(
        (&web["status"]["egressIP"], &web["status"]["egressNode"]),
        (&json!("1.1.1.2"), &json!("n"))
    );
    assert_eq!(web["status"]["conditions"][0]["observedGeneration"], 2);
    assert_eq!(web["status"]["holdfast"]["cluster"], fixture::CLUSTER);
    // The informer shows what was written, and a list shows it again. Neither leads to a write.
    for _ in 0..2 {
        for path in ["egresses/web", "externalippools/p"] {
            fixture.show(path);
        }
        fixture.rest().await;
    }
    assert_eq!(writes(&fixture.requests(|_| true).await).len(), 3);
    fixture.requests(|made| has_event(made, "Allocated")).await;
}

#[tokio::test]
async fn after_a_conflict_the_object_is_read_and_the_older_version_in_the_cache_is_ignored() {
    let mut fixture = quiescent().await;
    // The object changes, and the informer does not show it yet.
    fixture.api.put("externalippools/p", |there| {
        there["metadata"]["labels"] = json!({"a": "b"});
    });
    fixture.create("egresses/two", &egress("two"));
    let made = writes(&fixture.requests(|made| writes(made).len() >= 8).await);
    let of_pool: Vec<&String> = made[3..]
        .iter()
        .filter(|it| it.contains("externalippools"))
        .collect();
    let expected = [
        "PUT externalippools/p/status 409",
        "GET externalippools/p 200",
        "PUT externalippools/p/status 200",
    ];
    assert_eq!(of_pool, expected);
    assert_eq!(
        fixture.api.get("externalippools/p")["status"]["usage"]["used"],
        2
    );
}

/// etcd is restored to a state before the last write. A list then shows a version that was seen
/// before.
#[tokio::test]
async fn a_status_that_etcd_has_lost_is_written_again() {
    let mut fixture = Fixture::new();
    fixture.create("externalippools/p", &pool());
    let before = fixture.api.get("externalippools/p");
    fixture.start();
    fixture.requests(|made| writes(made).len() == 1).await;
    fixture.rest().await;
    fixture.api.restore("externalippools/p", before);
    fixture.show("externalippools/p");
    let made = fixture.requests(|made| writes(made).len() == 2).await;
    assert_eq!(writes(&made), ["PUT externalippools/p/status 200"; 2]);
}

#[tokio::test]
async fn a_newer_status_is_left_alone_unless_another_cluster_wrote_it() {
    let mut fixture = quiescent().await;
    let newer = |cluster: &'static str| {
        move |there: &mut Value| {
            there["status"]["holdfast"] = json!({"cluster": cluster, "index": 1_000_000});
            there["status"]["usage"]["used"] = 7.into();
            sign(there, FIELD_MANAGER, "status");
        }
    };
    fixture.edit("externalippools/p", newer(fixture::CLUSTER));
    fixture.rest().await;
    assert_eq!(writes(&fixture.requests(|_| true).await).len(), 3);
    fixture.edit("externalippools/p", newer("another"));
    fixture.requests(|made| writes(made).len() == 4).await;
    assert_eq!(
        fixture.api.get("externalippools/p")["status"]["usage"]["used"],
        1
    );
}

#[tokio::test]
#[ignore = "slow: .ci/run runs it"]
async fn failed_writes_are_repeated_and_objects_that_are_gone_are_dropped() {
    let mut fixture = quiescent().await;
    fixture
        .api
        .fail_next("egresses/two", 429, json!({"retryAfterSeconds": 1}));
    fixture.api.fail_next("egresses/two", 500, Value::Null);
    fixture.create("egresses/two", &egress("two"));
    fixture
        .requests(|made| {
            writes(made)
                .iter()
                .any(|it| it == "PUT egresses/two/status 200")
        })
        .await;
    let state = fixture.rest().await;
    assert!(
        state
            .last_error
            .is_some_and(|(_, why)| why.contains("a test wants this"))
    );
    assert_eq!(state.failures.total(), 0);
    assert_eq!(
        fixture.api.get("egresses/two")["spec"]["egressIP"],
        "1.1.1.3"
    );
    fixture.create("egresses/three", &egress("three"));
    fixture.api.remove("egresses/three");
    let made = fixture
        .requests(|made| writes(made).iter().any(|it| it.ends_with("404")))
        .await;
    fixture.rest().await;
    assert!(
        !writes(&made)
            .iter()
            .any(|it| it.contains("three") && it.ends_with("200"))
    );
}

#[tokio::test]
async fn a_write_is_repeated_if_a_proxy_does_not_find_the_object() {
    let mut fixture = quiescent().await;
    fixture
        .api
        .hide("egresses/two", "<html><body>404 Not Found</body></html>");
    fixture.create("egresses/two", &egress("two"));
    fixture
        .report(|state| {
            state
                .last_error
                .as_ref()
                .is_some_and(|(_, why)| why.contains("404"))
        })
        .await;
    fixture.api.unhide();
    fixture
        .requests(|made| {
            writes(made)
                .iter()
                .any(|it| it == "PUT egresses/two/status 200")
        })
        .await;
}

#[tokio::test]
async fn the_status_is_written_and_says_so_if_the_spec_is_refused() {
    let mut fixture = quiescent().await;
    // A webhook may give its refusals any code, even that of a conflict.
    for (name, code, address) in [("two", 403, "1.1.1.3"), ("three", 409, "1.1.1.4")] {
        let path = format!("egresses/{name}");
        let key = Key::cluster(Kind::Egress, name.into());
        fixture.api.refuse_spec(&path, code);
        fixture.create(&path, &egress(name));
        let written = format!("PUT {path}/status 200");
        fixture
            .requests(|made| writes(made).contains(&written))
            .await;
        let shown = fixture.api.get(&path);
        assert_eq!(
            (&shown["spec"]["egressIP"], &shown["status"]["egressIP"]),
            (&Value::Null, &json!(address))
        );
        assert_eq!(shown["status"]["egressNode"], "n");
        let condition = &shown["status"]["conditions"][2];
        let kind = &condition["type"];
        let status = &condition["status"];
        assert_eq!(
            (kind, status, &condition["observedGeneration"]),
            (&json!("SpecWritten"), &json!("False"), &json!(1))
        );
        let why = if code == 403 { "403" } else { "conflict" };
        assert!(
            condition["message"]
                .as_str()
                .is_some_and(|message| message.contains(why)),
            "{condition}"
        );
        let state = fixture
            .report(|state| state.failures.total() == 1 && state.unwritten == 1)
            .await;
        let (object, (_, reason)) = state.failures.listed().next().expect("is listed");
        assert!(*object == key && reason.contains(why), "{object}: {reason}");
        fixture
            .requests(|made| has_event(made, "SpecNotWritten"))
            .await;
        fixture.api.accept_spec(&path);
        let state = fixture.rest().await;
        let shown = fixture.api.get(&path);
        assert_eq!(
            (&shown["spec"]["egressIP"], state.failures.total()),
            (&json!(address), 0)
        );
        assert_eq!(
            shown["status"]["conditions"].as_array().map(Vec::len),
            Some(3)
        );
        // Nobody had removed the address.
        assert_eq!(state.repairs, 0);
    }
}

#[tokio::test]
async fn edits_by_hand_are_repaired_and_the_fifth_in_a_minute_is_a_write_conflict() {
    let mut fixture = quiescent().await;
    for times in 1..=5 {
        fixture.edit("externalippools/p", |there| {
            there["status"]["usage"]["used"] = 7.into();
            // No index is higher, but another writer wrote it.
            there["status"]["holdfast"]["index"] = 1_000_000.into();
            sign(there, "kubectl-edit", "status");
        });
        fixture.report(|state| state.repairs == times).await;
        assert_eq!(
            fixture.api.get("externalippools/p")["status"]["usage"]["used"],
            1
        );
        fixture.show("externalippools/p");
        fixture.rest().await;
    }
    let state = fixture.feedback.report.state();
    let key = Key::cluster(Kind::ExternalIpPool, "p".into());
    assert_eq!(
        state.contested.get(&key).map(String::as_str),
        Some("kubectl-edit")
    );
    fixture
        .requests(|made| has_event(made, "StatusRestored") && has_event(made, "Contested"))
        .await;
    // The next repair waits for a minute.
    let before = writes(&fixture.requests(|_| true).await).len();
    fixture.edit("externalippools/p", |there| {
        there["status"]["usage"]["used"] = 8.into();
        sign(there, "kubectl-edit", "status");
    });
    fixture
        .report(|state| state.unwritten == 1 && fixture.queues.mirror.due_count() == 0)
        .await;
    assert_eq!(writes(&fixture.requests(|_| true).await).len(), before);
}

#[tokio::test]
async fn a_chosen_address_that_somebody_removed_is_written_again() {
    let mut fixture = quiescent().await;
    fixture.show("egresses/web");
    fixture.edit("egresses/web", |there| {
        there["spec"]
            .as_object_mut()
            .expect("is one")
            .remove("egressIP");
        there["metadata"]["managedFields"] = json!([]);
    });
    let state = fixture.report(|state| state.repairs == 1).await;
    assert_eq!(state.spec_writes, 2);
    assert_eq!(
        fixture.api.get("egresses/web")["spec"]["egressIP"],
        "1.1.1.2"
    );
    fixture
        .requests(|made| has_event(made, "SpecRestored"))
        .await;
}

#[tokio::test]
async fn a_refusal_is_shown_until_it_is_over() {
    let mut fixture = quiescent().await;
    let key = Key::cluster(Kind::ExternalIpPool, "p".into());
    let refusal = Refusal {
        reason: ConditionReason::MALFORMED,
        message: "no".into(),
        generation: Some(2),
    };
    fixture
        .feedback
        .set_refusal(&key, refusal, jiff::Timestamp::UNIX_EPOCH);
    fixture.queues.mirror.add(key.clone());
    fixture.requests(|made| writes(made).len() == 4).await;
    let ready =
        |fixture: &Fixture| fixture.api.get("externalippools/p")["status"]["conditions"][1].clone();
    let shown = ready(&fixture);
    assert_eq!(
        (&shown["type"], &shown["status"], &shown["reason"]),
        (&json!("Ready"), &json!("False"), &json!("Malformed"))
    );
    assert_eq!(
        (&shown["message"], &shown["observedGeneration"]),
        (
            &json!("no; the last accepted spec stays in effect"),
            &json!(2)
        )
    );
    fixture.feedback.clear_refusal(&key);
    fixture.queues.mirror.add(key);
    let made = fixture.requests(|made| writes(made).len() == 5).await;
    assert_eq!(ready(&fixture)["status"], "True");
    assert!(made.iter().all(|made| made.method != Method::GET));
}
