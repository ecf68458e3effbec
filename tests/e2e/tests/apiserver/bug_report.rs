//! `holdfast bug-report` on a broken install that is full of credentials.

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use holdfast_e2e::harness::{Fixture, Kind, pool, range};
use holdfast_test_support::LocalCluster;
use serde_json::json;

use crate::port_forward::Laptop;

const AGENT: &str = "holdfast-agent-test";

/// Creates objects with credentials, each of which contains `planted`.
async fn plant_credentials(fixture: &Fixture) {
    let metadata = json!({
        "name": AGENT,
        "namespace": "holdfast",
        "annotations": {"kubectl.kubernetes.io/last-applied-configuration": "{\"a\":\"planted-copy\"}"},
    });
    let container = json!({
        "name": "agent",
        "image": "holdfast",
        "args": ["--cluster-token", "planted-argument", "--cluster-token=planted-joined"],
        "env": [
            {"name": "HOLDFAST_CLUSTER_TOKEN", "value": "planted-variable"},
            {"name": "UNUSUAL", "value": "planted-unusual"},
            {"name": "AWS_ENDPOINT", "value": "https://me:planted-url@store.invalid/?sig=planted-query"},
        ],
        "securityContext": {
            "allowPrivilegeEscalation": false,
            "capabilities": {"drop": ["ALL"]},
            "runAsNonRoot": true,
            "seccompProfile": {"type": "RuntimeDefault"},
        },
    });
    let pod =
        json!({"metadata": metadata, "spec": {"nodeName": "node", "containers": [container]}});
    let secret = json!({"metadata": metadata, "stringData": {"a": "planted-secret"}});
    let config_map = json!({"metadata": metadata, "data": {"a": "planted-map"}});

    for (kind, object) in [
        (Kind::Pod, pod),
        (Kind::Secret, secret),
        (Kind::ConfigMap, config_map),
    ] {
        fixture.api.create(kind, &object).await;
        fixture.at_end(&["delete", kind.name(), AGENT, "-n", "holdfast", "--force"]);
    }

    for (name, controller, note) in [
        (
            "ours",
            "holdfast.dev/bridge",
            "upload failed with password=planted-event",
        ),
        ("theirs", "example.com/other", "planted-foreign"),
    ] {
        let event = json!({
            "metadata": {"name": name, "namespace": "default"},
            "regarding": {"kind": "Pod", "namespace": "default", "name": "web"},
            "eventTime": format!("{:.6}", jiff::Timestamp::now()),
            "reportingController": controller, "reportingInstance": "test",
            "type": "Warning", "action": "Test", "reason": "Test", "note": note,
        });
        fixture.api.create(Kind::Event, &event).await;
        fixture.at_end(&["delete", "event", name, "-n", "default"]);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_report_needs_no_quorum_and_has_no_credentials() {
    let mut laptop = Laptop::start().await;
    let plane = laptop.fixture.control_plane();
    let directory = laptop.directory.path();
    let shell = |script: &str| plane.shell(directory, script).expect(0).out;

    let pods = pool(
        "reported",
        &[range("10.9.0.10", "10.9.0.20")],
        "10.9.0.1",
        24,
    );
    laptop.fixture.api.create(Kind::IpPool, &pods).await;
    laptop.insist("pool get reported").await;
    plant_credentials(&laptop.fixture).await;

    // The logs of the other two replicas hang.
    let key = shell("cat tls.key");
    let token = plane.token_of("holdfast", "holdfast", None).await;
    let log =
        format!("first line\n{key}\ngot {token}\nplanted-variable planted-argument\nlast line\n");
    laptop.forwarder.set_log(AGENT, &log);
    laptop
        .forwarder
        .set_log("holdfast-0", "GET https://me:planted-log@store.invalid\n");

    // Only the leader is sure to have the pool. One follower is dead, and the other hangs.
    let name = shell("holdfast leader show --kubernetes");
    let leader = (0..3)
        .find(|replica| LocalCluster::name(*replica) == name.trim())
        .expect("a leader");
    let dead = (leader + 1) % 3;
    let hanging = (leader + 2) % 3;
    laptop.group.kill(dead);
    laptop.group.replicas[hanging]
        .as_ref()
        .expect("it runs")
        .stop();

    shell("holdfast bug-report --kubernetes --timeout 10s");
    laptop.group.kill(hanging);
    shell("mkdir report; tar -xzf holdfast-report-*.tar.gz -C report --strip-components=1");

    let status = |replica: usize| format!("controller/status/holdfast-{replica}.");
    for (file, text) in [
        (format!("{}*", status(leader)).as_str(), "appliedIndex"),
        ("controller/settings.json", "defaultCapacity"),
        ("controller/pools.json", "reported"),
        ("cluster/version.json", "gitVersion"),
        ("cluster/nodes.json", "InternalIP"),
        ("cluster/ippools.json", "10.9.0.10"),
        ("cluster/events.json", "upload failed"),
        ("install/statefulsets.json", "/var/lib/holdfast"),
        ("install/configmaps.json", "roles.yaml"),
        ("install/pods.json", "https://REDACTED@store.invalid"),
        ("logs/holdfast-0/holdfast.log", "store.invalid"),
        ("logs/holdfast-agent-test/agent.log", "first line"),
        ("logs/holdfast-agent-test/agent.log", "last line"),
        ("errors.txt", "logs/holdfast-1/holdfast.log: timed out"),
        ("errors.txt", status(dead).as_str()),
        ("errors.txt", status(hanging).as_str()),
    ] {
        let content = shell(&format!("cat report/{file}"));
        assert!(content.contains(text), "{file} lacks {text}:\n{content}");
    }

    let errors = shell("cat report/errors.txt");
    let is_expected = |line: &str| line.starts_with("controller/") || line.starts_with("logs/");
    assert!(errors.lines().all(is_expected), "{errors}");

    // The Secrets include the key with which the command has authenticated.
    let mut credentials = vec!["planted".to_owned(), token];
    for secret in laptop.fixture.api.list_in(Kind::Secret, "holdfast").await {
        for (_, encoded) in secret["data"].as_object().into_iter().flatten() {
            let encoded = encoded.as_str().expect("text");
            let decoded = BASE64_STANDARD.decode(encoded).expect("base64");
            let decoded = String::from_utf8_lossy(&decoded);

            // The last line of a PEM block can be short enough to occur by chance.
            let lines = decoded.lines().chain([encoded]);
            credentials.extend(lines.filter(|line| line.len() >= 16).map(str::to_owned));
        }
    }
    assert!(credentials.iter().any(|line| key.contains(line)));

    let everything = shell("tar -xzOf holdfast-report-*.tar.gz");
    for credential in credentials {
        assert_eq!(
            everything.lines().find(|line| line.contains(&credential)),
            None
        );
    }
}
