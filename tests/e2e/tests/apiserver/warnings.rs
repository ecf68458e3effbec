//! Warning Events about objects that are accepted but probably wrong.

use holdfast_e2e::harness::{Harness, Kind, cidr, egress, pool, range, run_of, set};
use serde_json::{Value, json};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_annotation_that_does_nothing_or_cannot_be_read_is_told_and_the_rest_counts() {
    let harness = Harness::start().await;
    let space = harness.namespace("warnings").await;
    harness
        .api
        .create(
            Kind::IpPool,
            &pool("pods", &[range("10.9.0.10", "10.9.0.19")], "10.9.0.1", 24),
        )
        .await;
    let mut misspelt = set(&space, "misspelt", 2, "pods");
    misspelt["metadata"]["annotations"] =
        json!({"holdfast.dev/headrom": "2", "holdfast.dev/contiguous": "yes"});
    harness.api.create(Kind::StatefulSet, &misspelt).await;
    let told = harness
        .event(Kind::StatefulSet, "misspelt", "AnnotationIgnored")
        .await;
    assert!(
        told.contains("did you mean holdfast.dev/headroom?"),
        "{told}"
    );
    let told = harness
        .event(Kind::StatefulSet, "misspelt", "AnnotationMalformed")
        .await;
    assert!(told.contains("using required"), "{told}");
    harness
        .holds(
            "pods",
            (&space, "misspelt"),
            0,
            &["10.9.0.10".to_owned(), "10.9.0.11".to_owned()],
        )
        .await;

    let annotation = json!({"metadata": {"annotations": {"ipam.antrea.io/ippool": "pods"}}});
    harness
        .api
        .patch(Kind::Namespace, "", &space, &annotation)
        .await;
    let told = harness
        .event(Kind::Namespace, &space, "AnnotationIgnored")
        .await;
    assert!(
        told.contains("did you mean ipam.antrea.io/ippools?"),
        "{told}"
    );
    harness.quiescent().await;
    harness.end().await;
}

/// Whatever annotation cannot be read, StatefulSets go on scaling.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_stateful_set_scales_though_annotations_cannot_be_read() {
    let harness = Harness::start().await;
    let space = harness.namespace("warnings").await;
    let ranges = |last: &str| [range("10.9.0.10", last)];
    harness
        .api
        .create(
            Kind::IpPool,
            &pool("pods", &ranges("10.9.0.11"), "10.9.0.1", 24),
        )
        .await;
    let mut web = set(&space, "web", 2, "pods");
    web["metadata"]["annotations"] = json!({"holdfast.dev/when-deleted": "7 days"});
    harness.api.create(Kind::StatefulSet, &web).await;
    harness
        .holds("pods", (&space, "web"), 0, &run_of("10.9.0.10", 2))
        .await;
    let told = harness
        .event(Kind::StatefulSet, "web", "AnnotationMalformed")
        .await;
    let expected = r#"metadata.annotations[holdfast.dev/when-deleted]: "7 days" is not allowed; expected release or a duration"#;
    assert!(
        told.starts_with(expected) && told.ends_with("using 36500d"),
        "{told}"
    );

    // The ranges of a pool count, though its quota cannot be read, and its condition says so.
    let quota = |quota: Value| json!({"metadata": {"annotations": {"holdfast.dev/quota": quota}}});
    harness
        .api
        .patch(Kind::IpPool, "", "pods", &quota(json!("many")))
        .await;
    harness
        .api
        .patch(
            Kind::IpPool,
            "",
            "pods",
            &json!({"spec": {"ipRanges": ranges("10.9.0.19")}}),
        )
        .await;
    harness.scale(&space, "web", 3).await;
    harness
        .holds("pods", (&space, "web"), 0, &run_of("10.9.0.10", 3))
        .await;
    let ready = harness
        .condition(Kind::IpPool, "pods", "Ready", "False", "Malformed")
        .await;
    let expected = r#"metadata.annotations[holdfast.dev/quota]: "many" is not allowed; expected an integer from 0 to 4294967295"#;
    assert!(
        ready["message"]
            .as_str()
            .is_some_and(|message| message.starts_with(expected)),
        "{ready}"
    );
    harness
        .api
        .patch(Kind::IpPool, "", "pods", &quota(Value::Null))
        .await;
    harness
        .condition(Kind::IpPool, "pods", "Ready", "True", "InForce")
        .await;

    // Nor do fixed addresses that cannot be read keep the replicas from counting.
    let metadata = json!({"annotations": {"ipam.antrea.io/pod-ips": "10.9.0.10/24"}});
    let template = json!({"spec": {"replicas": 4, "template": {"metadata": metadata}}});
    harness
        .api
        .patch(Kind::StatefulSet, &space, "web", &template)
        .await;
    harness
        .holds("pods", (&space, "web"), 0, &run_of("10.9.0.10", 4))
        .await;
    let told = harness.event(Kind::StatefulSet, "web", "Refused").await;
    assert!(
        told.contains("without a prefix length: write 10.9.0.10"),
        "{told}"
    );

    // A list that is too long is refused.
    let pools: Vec<String> = (0..17).map(|number| format!("pool-{number}")).collect();
    harness
        .api
        .create(Kind::StatefulSet, &set(&space, "long", 0, &pools.join(",")))
        .await;
    let told = harness.event(Kind::StatefulSet, "long", "Refused").await;
    assert!(
        told.contains("17 items") && told.contains("at most 16"),
        "{told}"
    );
    harness.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_cidr_with_host_bits_is_told_and_its_network_counts() {
    let harness = Harness::start().await;
    let written = [cidr("10.9.0.13/29")];
    harness
        .api
        .create(Kind::IpPool, &pool("bits", &written, "10.9.0.1", 24))
        .await;
    let told = harness.event(Kind::IpPool, "bits", "HostBitsSet").await;
    assert!(
        told.contains("10.9.0.13/29 has host bits set; using 10.9.0.8/29"),
        "{told}"
    );
    harness.used("bits", 0, 7).await;
    harness.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_static_address_of_two_egresses_is_told_to_the_later_one() {
    let harness = Harness::start().await;
    for name in ["first", "second"] {
        harness
            .api
            .create(
                Kind::Egress,
                &egress(name, &json!({"egressIP": "192.0.2.200"})),
            )
            .await;
        harness.seen().await;
    }
    let told = harness.event(Kind::Egress, "second", "AddressShared").await;
    assert!(
        told.contains("192.0.2.200 is also used by Egress first"),
        "{told}"
    );
    harness.quiescent().await;
    harness.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_misspelt_gate_and_an_annotation_among_the_labels_get_an_event() {
    let harness = Harness::start().await;
    let space = harness.namespace("mistakes").await;
    let gates = json!([{"conditionType": "holdfast.dev/floating-ips"}]);
    let label = "holdfast.dev/floating-ip-pools";

    let mut with_gate = set(&space, "gated", 1, "");
    with_gate["spec"]["template"]["spec"]["readinessGates"] = gates.clone();
    let mut labelled = set(&space, "labelled", 1, "");
    labelled["spec"]["template"]["metadata"]["labels"][label] = json!("lan");
    let pod = |name: &str, labels: Value, gates: Value| {
        json!({
            "metadata": {"namespace": space, "name": name, "labels": labels},
            "spec": {"readinessGates": gates, "containers": [{"name": "only", "image": "none"}]},
        })
    };

    let of_gate = "did you mean holdfast.dev/floating-ip?";
    let of_label = "write holdfast.dev/floating-ip-pools under annotations";
    for (kind, object, expected) in [
        (Kind::StatefulSet, with_gate, of_gate),
        (Kind::StatefulSet, labelled, of_label),
        (Kind::Pod, pod("gated", json!({}), gates), of_gate),
        (
            Kind::Pod,
            pod("labelled", json!({label: "lan"}), json!([])),
            of_label,
        ),
    ] {
        harness.api.create(kind, &object).await;
        let name = object["metadata"]["name"].as_str().expect("a name");
        let note = harness.event(kind, name, "AnnotationIgnored").await;
        assert!(note.contains(expected), "{note}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_misspelt_annotation_of_a_deployment_gets_an_event_on_its_pod() {
    let harness = Harness::start().await;
    let space = harness.namespace("mistakes").await;
    let owner = json!({
        "apiVersion": "apps/v1", "kind": "ReplicaSet", "name": "web", "uid": "1", "controller": true,
    });
    let pod = json!({
        "metadata": {
            "namespace": space,
            "name": "web-a",
            "annotations": {"holdfast.dev/floating-ip-pool": "lan"},
            "ownerReferences": [owner],
            // The ReplicaSet does not exist, so the garbage collector deletes the Pod.
            "finalizers": ["example.com/keep"],
        },
        "spec": {"containers": [{"name": "only", "image": "none"}]},
    });
    harness.api.create(Kind::Pod, &pod).await;

    let note = harness.event(Kind::Pod, "web-a", "AnnotationIgnored").await;
    assert!(
        note.contains("did you mean holdfast.dev/floating-ip-pools?"),
        "{note}"
    );
}
