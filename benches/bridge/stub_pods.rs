//! Pods without a kubelet, written straight into etcd.
//!
//! The API server takes some minutes to create a hundred thousand Pods on a small machine. It also
//! reads objects that are in etcd as JSON, and shows them in its lists and watches like any others.

use holdfast_e2e::control_plane::ControlPlane;
use serde_json::{Value, json};

/// The most objects in one transaction of etcd.
const AT_ONCE: usize = 100;

/// Writes these Pods, except those whose names are taken.
pub fn put(plane: &ControlPlane, pods: &[Value]) {
    let mut parts: Vec<&[Value]> = pods.chunks(AT_ONCE).collect();
    while let Some(part) = parts.pop() {
        let keys: Vec<String> = part.iter().map(key).collect();
        let is_new = |key: &String| json!({"key": key, "target": "CREATE", "create_revision": "0"});
        let put = |(key, pod): (&String, &Value)| json!({"request_put": {"key": key, "value": base64(&pod.to_string())}});
        let transaction = json!({
            "compare": keys.iter().map(is_new).collect::<Vec<_>>(),
            "success": keys.iter().zip(part).map(put).collect::<Vec<_>>(),
        });
        let is_done = plane.ask_etcd("kv/txn", &transaction)["succeeded"] == true;
        if !is_done && part.len() > 1 {
            let (first, rest) = part.split_at(part.len() / 2);
            parts.extend([first, rest]);
        }
    }
}

/// Removes all Pods of a Namespace.
pub fn remove(plane: &ControlPlane, namespace: &str) {
    let first = format!("/registry/pods/{namespace}/");
    let end = format!("/registry/pods/{namespace}0");
    plane.ask_etcd(
        "kv/deleterange",
        &json!({"key": base64(&first), "range_end": base64(&end)}),
    );
}

/// A Pod that no Node has. `more` is merged into its metadata.
pub fn pod(namespace: &str, name: &str, number: usize, more: &Value) -> Value {
    let mut pod = json!({
        "apiVersion": "v1",
        "kind": "Pod",
        "metadata": {
            "namespace": namespace,
            "name": name,
            "uid": format!("5707b0d5-0000-4000-8000-{number:012}"),
            "creationTimestamp": "2026-11-30T08:00:00Z",
        },
        "spec": {
            "containers": [{"name": "only", "image": "none", "imagePullPolicy": "Always"}],
            "restartPolicy": "Always",
            "dnsPolicy": "ClusterFirst",
            "schedulerName": "default-scheduler",
            "serviceAccountName": "default",
        },
        "status": {"phase": "Pending"},
    });
    for (field, value) in more.as_object().into_iter().flatten() {
        pod["metadata"][field] = value.clone();
    }
    pod
}

fn key(pod: &Value) -> String {
    let text = |field: &str| pod["metadata"][field].as_str().expect("text").to_owned();
    base64(&format!(
        "/registry/pods/{}/{}",
        text("namespace"),
        text("name")
    ))
}

fn base64(text: &str) -> String {
    const DIGITS: &[u8; 64] = b"ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789+/";
    let mut encoded = String::with_capacity(text.len() / 3 * 4 + 4);
    for three in text.as_bytes().chunks(3) {
        let bits = three
            .iter()
            .fold(0_usize, |bits, byte| bits << 8 | usize::from(*byte))
            << (8 * (3 - three.len()));
        for digit in 0..4 {
            let shown = digit <= three.len();
            encoded.push(if shown {
                DIGITS[bits >> (18 - 6 * digit) & 63].into()
            } else {
                '='
            });
        }
    }
    encoded
}
