//! A replica's memory use while it watches many Pods.

use holdfast_fake_api::Store;
use holdfast_test_support::{Process, command, free_addresses};
use serde_json::{Value, json};

/// Pods that the API server has.
const PODS: u32 = 50_000;
/// The approximate size of a Pod.
const POD_BYTES: usize = 8 << 10;
/// Stands for a Pod's number of five digits.
const NUMBER: &str = "<number>";
/// How much the peak resident size may grow, in KiB.
const GROWTH_MAX: u64 = 300 << 10;

/// A debug build needs half a minute of CPU for one list, and shares the machine with other tests.
const LIST_TIMEOUT: std::time::Duration = std::time::Duration::from_mins(10);

/// A replica lists fifty thousand Pods of 8 KiB twice. Its peak resident size grows by at most 300
/// MiB.
#[tokio::test(flavor = "multi_thread")]
async fn fifty_thousand_pods_cost_at_most_300_mib() {
    let addresses = free_addresses(3);
    let directory = tempfile::tempdir().expect("a temporary directory");
    // Building 400 MB of JSON values would take most of the test's time.
    let pod = pod().to_string();
    let store = Store::with_pods(
        PODS,
        Box::new(move |number, _| pod.replace(NUMBER, &format!("{number:05}"))),
    );
    let mut serve = command();
    serve.env(
        "KUBECONFIG",
        store
            .serve(&addresses[0], directory.path())
            .await
            .expect("the address is free"),
    );
    serve.args([
        "serve",
        "--kubernetes",
        "--name",
        "a",
        "--listen",
        &addresses[1],
        "--log-format",
        "json",
    ]);
    serve.arg("--data-dir").arg(directory.path().join("data"));
    serve.args([
        "--initial-members",
        &format!("a={}", addresses[1]),
        "--disk-watermark",
        "0",
    ]);
    let mut replica = tokio::task::block_in_place(|| Process::start(&mut serve));
    tokio::task::block_in_place(|| {
        replica.line(|line| line.contains("\"starting the Kubernetes bridge as leader\""))
    });
    let before = high_water_mark(&replica);
    let pods = |line: &str| {
        line.contains("\"listed\"") && line.contains("\"Pod\"") && line.contains(&PODS.to_string())
    };
    tokio::task::block_in_place(|| replica.line_within(LIST_TIMEOUT, pods));
    let first = high_water_mark(&replica);
    let expired = json!({
        "kind": "Status", "apiVersion": "v1", "metadata": {}, "status": "Failure",
        "message": "too old resource version", "reason": "Expired", "code": 410,
    });
    store.with("pods", |pods| {
        pods.send_event("ERROR", &expired.to_string());
    });
    tokio::task::block_in_place(|| {
        replica.line_within(LIST_TIMEOUT, |line| {
            line.contains("\"relisted\"") && line.contains("\"Pod\"")
        })
    });
    let second = high_water_mark(&replica);
    println!("VmHWM: {before} KiB, after the first list {first} KiB, after another {second} KiB");
    assert!(
        second - before <= GROWTH_MAX,
        "it grew by {} KiB",
        second - before
    );
}

/// The peak resident size so far, in KiB.
fn high_water_mark(process: &Process) -> u64 {
    let status =
        std::fs::read_to_string(format!("/proc/{}/status", process.id())).expect("it runs");
    let line = status
        .lines()
        .find_map(|line| line.strip_prefix("VmHWM:"))
        .expect("Linux has it");
    line.trim()
        .trim_end_matches(" kB")
        .parse()
        .expect("a number")
}

/// Environment variables, which make each Pod as large as real ones are.
fn filler() -> Value {
    let variables: Vec<Value> = (0..POD_BYTES / 64)
        .map(|at| json!({"name": format!("VARIABLE_{at:04}"), "value": "a".repeat(20)}))
        .collect();
    json!(variables)
}

fn pod() -> Value {
    json!({
        "metadata": {
            "name": format!("some-deployment-7d4b9c6f5d-{NUMBER}"),
            "namespace": "team",
            "uid": format!("00000000-0000-4000-8000-0000000{NUMBER}"),
            "resourceVersion": format!("1{NUMBER}"),
            "creationTimestamp": "2026-11-30T08:00:00Z",
            "labels": {"app": "some-deployment", "pod-template-hash": "7d4b9c6f5d"},
            "ownerReferences": [{
                "apiVersion": "apps/v1", "kind": "ReplicaSet", "name": "some-deployment-7d4b9c6f5d",
                "uid": "11111111-0000-4000-8000-000000000000", "controller": true,
            }],
        },
        "spec": {"nodeName": "node-1", "containers": [{"name": "main", "image": "image", "env": filler()}]},
        "status": {"phase": "Running", "podIPs": [{"ip": "10.0.0.1"}]},
    })
}
