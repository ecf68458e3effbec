//! `--dry-run` prints what the real command then does, and changes nothing.

use holdfast_api::v1;
use holdfast_api::v1::dry_run_request::Call;
use holdfast_api::v1::ledger_client::LedgerClient;
use holdfast_test_size::choose_size;
use holdfast_test_support::{Dev, examples, manifests, requests};
use proptest::prelude::*;
use proptest::sample::{select, subsequence};
use proptest::test_runner::{Config, TestRunner};
use serde_json::{Value, json};

fn node(name: &str, ready: bool) -> Value {
    let conditions = json!([{"type": "Ready", "status": if ready { "True" } else { "False" }}]);
    json!({"apiVersion": "v1", "kind": "Node", "metadata": {"name": name}, "status": {"conditions": conditions}})
}

fn antrea(kind: &str, name: &str, spec: &Value) -> Value {
    json!({"apiVersion": "crd.antrea.io/v1beta1", "kind": kind, "metadata": {"name": name}, "spec": spec})
}

fn stateful_set(name: &str, replicas: u32) -> Value {
    let template = json!({"metadata": {"annotations": {"ipam.antrea.io/ippools": "pods"}}});
    let spec = json!({"replicas": replicas, "template": template});
    json!({"apiVersion": "apps/v1", "kind": "StatefulSet", "metadata": {"name": name}, "spec": spec})
}

fn objects(last: u32, replicas: u32, ready: bool) -> Vec<Value> {
    let ranges =
        |net: u32| json!([{"start": format!("10.0.{net}.2"), "end": format!("10.0.{net}.{last}")}]);
    let subnet = json!({"gateway": "10.0.0.1", "prefixLength": 24});
    let egress = |name| {
        antrea(
            "Egress",
            name,
            &json!({"appliedTo": {}, "externalIPPool": "out"}),
        )
    };
    let pools = [
        antrea(
            "IPPool",
            "pods",
            &json!({"ipRanges": ranges(0), "subnetInfo": subnet}),
        ),
        antrea(
            "ExternalIPPool",
            "out",
            &json!({"ipRanges": ranges(1), "nodeSelector": {}}),
        ),
    ];
    let nodes = [node("a", true), node("b", ready), node("c", true)];
    let sets = [
        stateful_set("db", replicas),
        stateful_set("web", 12 - replicas),
    ];
    [&pools[..], &nodes, &sets, &["e1", "e2", "e3"].map(egress)].concat()
}

fn text(objects: &[Value]) -> String {
    json!({"apiVersion": "v1", "kind": "List", "items": objects}).to_string()
}

/// A command line, and the manifests for an `apply`.
fn command() -> impl Strategy<Value = (String, String)> {
    let files = (3..20_u32, 0..12_u32, any::<bool>()).prop_flat_map(|(last, replicas, ready)| {
        subsequence(objects(last, replicas, ready), 6..=10)
    });
    let apply = (
        select(
            &[
                "apply",
                "apply --prune",
                "apply --prune",
                "apply --set other",
            ][..],
        ),
        files,
    );
    let others = [
        "drain a",
        "drain b",
        "drain c --force",
        "undrain a",
        "undrain c",
        "pin e1 c",
        "pin e2 a",
        "unpin e1",
        "rebalance --max-moves 2",
        "settings set --policy consistent-hash",
        "settings set --policy spread",
        "settings set --default-capacity 1",
        "settings set --default-capacity 9",
    ];
    prop_oneof![
        apply.prop_map(|(line, objects)| (line.to_owned(), text(&objects))),
        select(others.to_vec()).prop_map(|line| (line.to_owned(), String::new())),
    ]
}

fn revision(dev: &Dev) -> u64 {
    dev.holdfast(&["settings", "get", "-o", "json"])
        .expect(0)
        .json()["header"]["revision"]
        .as_u64()
        .expect("a number")
}

/// Changes without what depends on when they are made.
fn timeless(mut changes: Vec<Value>) -> Vec<Value> {
    for change in &mut changes {
        change
            .as_object_mut()
            .expect("an object")
            .retain(|field, _| !["index", "at", "text"].contains(&&**field));
    }
    changes
}

fn equals_the_real_run(dev: &Dev, line: &str, text: &str) {
    let files = manifests(text);
    let mut line: Vec<&str> = line.split(' ').chain(["-o", "json"]).collect();
    if !text.is_empty() {
        line.extend(["-f", files.path().to_str().expect("text")]);
    }
    let dry = dev.holdfast(&[&line[..], &["--dry-run"]].concat());
    let foreseen = dry.json();
    let before = revision(dev);
    assert_eq!(
        (&foreseen["dryRun"], &foreseen["header"]["revision"]),
        (&true.into(), &before.into())
    );
    let real = dev.holdfast(&line);
    assert_eq!(
        (dry.code, &dry.err, &foreseen["results"]),
        (real.code, &real.err, &real.json()["results"])
    );
    let changes = foreseen["changes"].as_array().expect("a list");
    let after = before.to_string();
    let limit = changes.len().to_string();
    let watched = dev
        .holdfast(&["watch", "-o", "json", "--after", &after, "--limit", &limit])
        .expect(0)
        .out;
    let watched = watched
        .lines()
        .map(|line| serde_json::from_str(line).expect("JSON"))
        .collect();
    assert_eq!(timeless(changes.clone()), timeless(watched));
    assert_eq!(
        revision(dev),
        before + changes.len() as u64,
        "the real run did more"
    );
}

/// A controller with `objects` in the default set. Its entries are small, so that most work takes
/// several.
fn start() -> Dev {
    let nothing = manifests("{apiVersion: v1, kind: Namespace, metadata: {name: default}}");
    let dev = Dev::start(nothing.path());
    equals_the_real_run(&dev, "settings set --entry-changes 4", "");
    equals_the_real_run(&dev, "apply", &text(&objects(19, 5, true)));
    dev
}

#[test]
fn a_dry_run_equals_the_real_run() {
    let dev = start();
    // Each case begins where the one before it ended, so none can be shrunk or replayed alone.
    let config = Config {
        cases: choose_size(1, 24),
        max_shrink_iters: 0,
        failure_persistence: None,
        ..Config::default()
    };
    let ran = TestRunner::new(config).run(&command(), |(line, text)| {
        equals_the_real_run(&dev, &line, &text);
        Ok(())
    });
    ran.expect("each is equal");
}

#[test]
#[ignore = "slow: .ci/run runs it"]
fn a_dry_run_names_addresses_moves_and_reasons() {
    let dev = start();
    let before = revision(&dev);
    let files = manifests(&text(&[stateful_set("new", 2), stateful_set("big", 99)]));
    let apply = dev
        .holdfast(&[
            "apply",
            "--dry-run",
            "--prune",
            "-f",
            files.path().to_str().expect("text"),
        ])
        .expect(0);
    for text in [
        "allocated to StatefulSet default/new ordinal 1",
        "released by Egress e1",
        "99 needed",
    ] {
        assert!(apply.out.contains(text), "{text:?} is not in {}", apply.out);
    }
    let drain = dev.holdfast(&["drain", "a", "--dry-run"]).expect(0);
    assert!(
        drain
            .line("dry run at revision")
            .contains(&before.to_string()),
        "{drain:#?}"
    );
    let policy = dev
        .holdfast(&[
            "settings",
            "set",
            "--default-capacity",
            "0",
            "--force",
            "--dry-run",
        ])
        .expect(0);
    assert_eq!(
        policy.out.matches("unassigned from Node").count(),
        3,
        "{policy:#?}"
    );
    assert_eq!(revision(&dev), before);
}

#[tokio::test]
async fn writes_go_on_during_a_dry_run_and_neither_sees_the_other() {
    let dev = Dev::start(&examples());
    let client = holdfast_api::Client::new(&dev.endpoints).expect("endpoints");
    let grant = |owner: &str, address: &str| {
        requests::propose([requests::grant(owner, "pods-v4", Some(address))])
    };
    let mut dry = client.dry_run().await.expect("it begins");
    let first = dry
        .propose(grant("dry-1", "10.20.0.30"))
        .await
        .expect("an answer");
    let second = client
        .propose(grant("real-1", "10.20.0.30"))
        .await
        .expect("an answer")
        .results;
    let third = client
        .propose(grant("real-2", "10.20.0.31"))
        .await
        .expect("an answer")
        .results;
    let fourth = dry
        .propose(grant("dry-2", "10.20.0.31"))
        .await
        .expect("an answer");
    for results in [first, second, third, fourth] {
        assert!(results[0].refusal.is_none(), "{results:?}");
    }
}

/// `Client` calls `LedgerExtension`, but generated clients call `Ledger`.
#[tokio::test]
async fn the_ledger_service_has_a_dry_run_too() {
    let dev = Dev::start(&examples());
    let mut client = LedgerClient::connect(format!("http://{}", dev.endpoints[0]))
        .await
        .expect("it connects");
    let calls = ["first", "second"].map(|owner| v1::DryRunRequest {
        call: Some(Call::Propose(requests::propose([requests::grant(
            owner,
            "pods-v4",
            Some("10.20.0.30"),
        )]))),
    });

    let answer = client.dry_run(tonic::codegen::tokio_stream::iter(calls));
    let mut responses = answer.await.expect("it begins").into_inner();
    let mut refused = Vec::new();
    while let Some(response) = responses.message().await.expect("an answer") {
        refused.extend(
            response
                .results
                .iter()
                .map(|result| result.refusal.is_some()),
        );
    }
    assert_eq!(refused, [false, true]);
}

#[test]
fn every_dry_run_says_first_that_it_is_one() {
    let dev = start();
    let files = manifests(&text(&[stateful_set("new", 2)]));
    let apply = format!("apply -f {}", files.path().display());

    for line in [
        &apply,
        "drain a",
        "undrain a",
        "pin e1 c",
        "unpin e1",
        "rebalance",
        "settings set --policy spread",
        "set-aside release --all",
    ] {
        let words: Vec<&str> = line.split(' ').chain(["--dry-run"]).collect();
        let ran = dev.holdfast(&words).expect(0);
        assert!(ran.out.starts_with("dry run at revision "), "{ran:#?}");
    }
}
