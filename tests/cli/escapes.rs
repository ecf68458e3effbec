//! Terminal escapes and line breaks in names stay text in messages, tables, logs and metric labels.

use holdfast_test_support::{
    LocalCluster, Process, command, eventually, free_addresses, http_get, run,
};
use serde_json::{Value, json};

#[track_caller]
fn assert_text(text: &str) {
    assert!(
        !text.contains(['\u{1b}', '\u{9b}', '\u{202e}', '\r']) && !text.contains("\nforged"),
        "{text:?}"
    );
    assert!(text.contains("u001b"), "the name is missing: {text:?}");
}

#[test]
fn control_characters_in_manifests_are_escaped() {
    const ODD: &str = "x\u{1b}[31m\u{9b}\u{202e}\r\nforged";
    let directory = tempfile::tempdir().expect("a directory");
    let nobody = free_addresses(1).remove(0);
    let object = |kind: &str, metadata: Value| json!({"apiVersion": "v1", "kind": kind, "metadata": metadata});
    for manifest in [
        object("ConfigMap", json!({"name": ODD})),
        object("Node", json!({"name": ODD})),
        object(ODD, json!({"name": "a"})),
        object("Node", json!({"name": "a", ODD: 1})),
        object(
            "Node",
            json!({"name": "a", "annotations": {format!("holdfast.dev/{ODD}"): "1"}}),
        ),
    ] {
        let file = directory.path().join("object.json");
        std::fs::write(&file, manifest.to_string()).expect("writes");
        let ran = run(command()
            .args(["apply", "--endpoints", &nobody, "-f"])
            .arg(file));
        assert_text(&(ran.out + &ran.err));
    }
}

#[tokio::test]
async fn a_name_in_the_ledger_is_escaped_in_text_and_preserved_in_json() {
    // The API refuses control characters, but this one only reverses the text after it.
    const ODD: &str = "a\u{202e}b";
    let directory = tempfile::tempdir().expect("a directory");
    let addresses = free_addresses(2);
    let listen = &addresses[0];
    let metrics = &addresses[1];
    let mut serve = command();
    serve.args([
        "serve",
        "--name=a",
        "--listen",
        listen,
        "--metrics-listen",
        metrics,
    ]);
    let mut replica = Process::start(
        serve
            .arg(format!("--initial-members=a={listen}"))
            .arg("--data-dir")
            .arg(directory.path()),
    );
    let client = holdfast_api::Client::new([listen]).expect("an endpoint");
    let node = holdfast_api::v1::PutNode {
        name: ODD.into(),
        uid: "u".into(),
        ready: true,
        ..Default::default()
    };
    let request =
        holdfast_test_support::requests::propose([holdfast_api::v1::command::Action::PutNode(
            node,
        )]);
    eventually("the Node is declared", async || {
        client.propose(request.clone()).await.ok()
    })
    .await;

    let list = |format: &str| {
        run(command().args(["node", "list", "--endpoints", listen, "-o", format]))
            .expect(0)
            .out
    };
    let logged = replica.line(|line| line.contains("audit"));
    for text in [
        list("table"),
        list("json"),
        list("yaml"),
        http_get(metrics, "/metrics"),
        logged,
    ] {
        assert!(!text.contains(ODD) && text.contains("202e"), "{text}");
    }
    let json: Value = serde_json::from_str(&list("json")).expect("JSON");
    let yaml: Value = serde_saphyr::from_str(&list("yaml")).expect("YAML");
    assert_eq!(
        [&json["items"][0]["name"], &yaml["items"][0]["name"]],
        [ODD, ODD]
    );
}

#[test]
fn the_summary_of_a_piped_backup_keeps_its_lines() {
    let group = LocalCluster::start(1, &[]);
    group.leader();
    let saved = command()
        .args([
            "snapshot",
            "save",
            "-",
            "-o",
            "json",
            "--endpoints",
            &group.endpoints[0],
        ])
        .output();
    let summary = String::from_utf8(saved.expect("it runs").stderr).expect("text");
    assert!(
        serde_json::from_str::<Value>(&summary).is_ok_and(|it| it.is_object()),
        "{summary}"
    );
}

#[test]
fn a_message_about_a_huge_name_is_short_and_still_says_what_is_wrong() {
    let huge = "x".repeat(100_000);
    let cluster = LocalCluster::start(1, &[]);
    let directory = tempfile::tempdir().expect("a directory");
    let file = directory.path().join("object.json");
    let apply = |kind: &str, metadata: Value| {
        let manifest = json!({"apiVersion": "v1", "kind": kind, "metadata": metadata});
        std::fs::write(&file, manifest.to_string()).expect("writes");
        cluster.holdfast(&["apply", "-f", file.to_str().expect("text")])
    };

    let annotations = json!({format!("holdfast.dev/{huge}"): "1"});
    for (ran, expected) in [
        (apply("Node", json!({"name": huge})), "metadata.name: "),
        (
            apply("Node", json!({"name": "a", &huge: 1})),
            "is not a field",
        ),
        (
            apply("Node", json!({"name": "a", "annotations": annotations})),
            "is not a known",
        ),
        (apply("ConfigMap", json!({"name": huge})), "ConfigMap"),
        (cluster.holdfast(&["explain", &huge]), "named xxx"),
    ] {
        let text = ran.out + &ran.err;
        assert!(text.len() < 5_000, "{} bytes for {expected:?}", text.len());
        assert!(text.contains(expected), "{text}");
    }
}
