use std::collections::BTreeSet;

use k8s_openapi::api::core::v1::{Node, PersistentVolume, PersistentVolumeClaim};
use kube::ResourceExt;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use super::describe_outage;
use super::placement::choose_free_node;
use super::volume::{HOSTNAME_LABEL, LocalVolume, can_bind, find_claim_uid, find_node_pin};

pub(super) fn parse<T: DeserializeOwned>(value: Value) -> T {
    serde_json::from_value(value).unwrap()
}

fn claim(volume: &str) -> PersistentVolumeClaim {
    parse(json!({
        "metadata": {
            "namespace": "ns", "name": "data-holdfast-1", "uid": "present",
            "annotations": {"volume.kubernetes.io/selected-node": "old"},
        },
        "spec": {"volumeName": volume, "storageClassName": "", "selector": {"matchLabels": {"app": "holdfast"}}},
    }))
}

pub(super) fn term(key: &str, values: &[&str]) -> Value {
    json!({"matchExpressions": [{"key": key, "operator": "In", "values": values}]})
}

fn volume(name: &str, claim_uid: &str, policy: &str) -> PersistentVolume {
    parse(json!({
        "metadata": {"name": name, "annotations": {"meta.helm.sh/release-name": "holdfast"}},
        "spec": {
            "hostPath": {"path": "/data"},
            "claimRef": {"uid": claim_uid},
            "persistentVolumeReclaimPolicy": policy,
            "nodeAffinity": {"required": {"nodeSelectorTerms": [term(HOSTNAME_LABEL, &["old"])]}},
        },
    }))
}

#[test]
fn a_local_volume_succeeds_the_highest_generation_of_its_claim() {
    let names = [
        "ns-data-holdfast-1-10",
        "ns-data-holdfast-1-9",
        "ns-data-holdfast-12",
        "ns-data-holdfast-2-30",
    ];
    let volumes = names.map(|name| volume(name, "earlier", "Retain"));
    let successor = LocalVolume::find_latest(&volumes, &claim(""))
        .unwrap()
        .build_successor(&claim(""), "new");

    assert_eq!(successor.name_any(), "ns-data-holdfast-1-11");
    assert_eq!(
        successor.labels()["app"],
        "holdfast",
        "the claim selects it"
    );
    assert!(successor.annotations().is_empty(), "Helm does not own it");
    assert_eq!(find_claim_uid(&successor), None);
}

#[test]
fn only_a_volume_that_fits_the_claim_is_a_replacement() {
    let fitting = json!({"storageClassName": "disks", "accessModes": ["ReadWriteOnce"]});
    let mut wanted = fitting.clone();
    wanted["resources"] = json!({"requests": {"storage": "4Gi"}});

    for (field, value, expected) in [
        ("capacity", json!({"storage": "4096Mi"}), true),
        ("capacity", json!({"storage": "4G"}), false),
        ("storageClassName", json!("other"), false),
        ("accessModes", json!(["ReadOnlyMany"]), false),
        ("volumeMode", json!("Block"), false),
        ("claimRef", json!({"name": "other"}), false),
    ] {
        let mut offered = fitting.clone();
        offered["capacity"] = json!({"storage": "1Ti"});
        offered[field] = value;
        assert_eq!(
            can_bind(
                &parse(json!({"spec": offered})),
                &parse(json!({"spec": wanted}))
            ),
            expected,
            "{offered}"
        );
    }
}

#[test]
fn a_lasting_outage_names_the_reason_of_the_pod() {
    let waiting = json!([{"name": "holdfast", "image": "", "imageID": "", "ready": false, "restartCount": 0,
        "state": {"waiting": {"reason": "ImagePullBackOff"}}}]);
    let unscheduled =
        json!([{"type": "PodScheduled", "status": "False", "message": "0/2 nodes are available"}]);
    for (status, expected) in [
        (json!({"containerStatuses": waiting}), "ImagePullBackOff"),
        (
            json!({"conditions": unscheduled}),
            "0/2 nodes are available",
        ),
        (json!({"phase": "Running"}), "Running"),
    ] {
        let note = describe_outage(&parse(
            json!({"metadata": {"name": "holdfast-1"}, "status": status}),
        ));
        assert!(
            note.contains("holdfast-1") && note.contains(expected),
            "{note}"
        );
    }
}

#[test]
fn only_a_volume_that_names_one_node_is_tied_to_it() {
    let by_name =
        json!({"matchFields": [{"key": "metadata.name", "operator": "In", "values": ["a"]}]});
    for (terms, expected) in [
        (vec![term(HOSTNAME_LABEL, &["a"])], Some("a")),
        (vec![by_name], Some("a")),
        (vec![term("topology.topolvm.io/node", &["a"])], Some("a")),
        (vec![term("example.com/machine", &["old"])], Some("old")),
        (vec![term("topology.kubernetes.io/zone", &["east"])], None),
        (vec![term(HOSTNAME_LABEL, &["a", "b"])], None),
        (
            vec![term(HOSTNAME_LABEL, &["a"]), term(HOSTNAME_LABEL, &["b"])],
            None,
        ),
        (vec![], None),
    ] {
        let volume =
            parse(json!({"spec": {"nodeAffinity": {"required": {"nodeSelectorTerms": terms}}}}));
        assert_eq!(
            find_node_pin(&volume, &claim(""))
                .map(|pin| pin.node)
                .as_deref(),
            expected,
            "{terms:?}"
        );
    }
}

fn node(name: &str, zone: &str, day: u8, spec: &Value) -> Node {
    parse(json!({
        "metadata": {
            "name": format!("{name}.example.com"),
            "creationTimestamp": format!("2026-01-{day:02}T00:00:00Z"),
            "labels": {HOSTNAME_LABEL: name, "topology.kubernetes.io/zone": zone, "rack": day.to_string()},
        },
        "spec": spec,
        "status": {"conditions": [{"type": "Ready", "status": if name == "unready" { "Unknown" } else { "True" }}]},
    }))
}

#[test]
fn a_free_node_admits_the_pod_and_is_in_a_free_zone_or_new() {
    let plain = json!({});
    let nodes = [
        node("taken", "a", 9, &plain),
        node("beside", "a", 8, &plain),
        node("older", "b", 1, &plain),
        node("newer", "b", 2, &plain),
        node(
            "tainted",
            "b",
            3,
            &json!({"taints": [{"key": "role", "value": "cp", "effect": "NoSchedule"}]}),
        ),
        node("cordoned", "b", 4, &json!({"unschedulable": true})),
        node("unready", "b", 5, &plain),
    ];
    let affinity = |operator: &str, value: &str| {
        let terms = json!([{"matchExpressions": [{"key": "rack", "operator": operator, "values": [value]}]}]);
        let required =
            json!({"requiredDuringSchedulingIgnoredDuringExecution": {"nodeSelectorTerms": terms}});
        json!({"affinity": {"nodeAffinity": required}})
    };

    for (mut pod, expected) in [
        (json!({}), Some("newer")),
        (
            json!({"tolerations": [{"operator": "Exists"}]}),
            Some("tainted"),
        ),
        (
            json!({"tolerations": [{"key": "role", "value": "other"}]}),
            Some("newer"),
        ),
        (json!({"nodeSelector": {"rack": "8"}}), Some("beside")),
        (json!({"nodeSelector": {"rack": "9"}}), None),
        (affinity("NotIn", "2"), Some("older")),
        (affinity("Gt", "2"), Some("beside")),
    ] {
        pod["containers"] = json!([]);
        for taken in ["taken", "taken.example.com"] {
            let chosen = choose_free_node(
                &nodes,
                &parse(pod.clone()),
                &BTreeSet::from([taken.to_owned()]),
                |_| true,
            );
            assert_eq!(chosen.as_deref(), expected, "{pod}");
        }
    }
}

#[test]
fn a_node_of_another_architecture_is_the_last_choice() {
    let mut nodes = [("taken", 1), ("same", 2), ("other", 3)]
        .map(|(name, day)| node(name, "a", day, &json!({})));
    for (node, architecture) in nodes.iter_mut().zip(["amd64", "amd64", "arm64"]) {
        node.labels_mut()
            .insert("kubernetes.io/arch".to_owned(), architecture.to_owned());
    }

    let choose = |taken: &[&str]| {
        let taken = taken.iter().map(ToString::to_string).collect();
        choose_free_node(&nodes, &parse(json!({"containers": []})), &taken, |_| true)
    };
    assert_eq!(choose(&["taken"]).as_deref(), Some("same"));
    assert_eq!(choose(&["taken", "same"]).as_deref(), Some("other"));
}
