use std::collections::BTreeSet;

use k8s_openapi::api::core::v1::{Node, PersistentVolume, PersistentVolumeClaim};
use kube::ResourceExt;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use super::describe_outage;
use super::placement::choose_free_node;
use super::plan::{Replica, Step, decide_next_step};
use super::volume::{HOSTNAME_LABEL, LocalVolume, find_node_pin};

const FIRST: &str = "ns-data-holdfast-1";

fn parse<T: DeserializeOwned>(value: Value) -> T {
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

fn term(key: &str, values: &[&str]) -> Value {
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

/// A replica with a provisioned volume on the deleted Node `old`, beside the free Node `new`.
fn stranded(policy: &str) -> Replica {
    let volume = volume(FIRST, "present", policy);
    Replica {
        pod: parse(json!({"metadata": {"name": "holdfast-1"}, "spec": {"containers": []}})),
        pin: find_node_pin(&volume, &claim(FIRST)),
        claim: Some(claim(FIRST)),
        volume: Some(volume),
        is_node_deleted: true,
        latest_local: None,
        free_node: Some("new".to_owned()),
    }
}

/// The same with these local volumes, each with the UID of its claim.
fn with_local(volumes: &[(&str, &str)]) -> Replica {
    let volumes: Vec<_> = volumes
        .iter()
        .map(|(name, uid)| volume(name, uid, "Retain"))
        .collect();
    Replica {
        latest_local: LocalVolume::find_latest(&volumes, &claim("")),
        ..stranded("Retain")
    }
}

/// The name and the Node of the volume that is created next.
fn created(replica: &Replica) -> (String, String) {
    let Step::CreateVolume(volume) = decide_next_step(replica) else {
        panic!("{:?}", decide_next_step(replica))
    };

    assert_eq!(volume.labels()["app"], "holdfast", "the claim selects it");
    assert!(volume.annotations().is_empty(), "Helm does not own it");
    assert_eq!(volume.spec.clone().unwrap().claim_ref.unwrap().uid, None);
    (
        volume.name_any(),
        find_node_pin(&volume, &claim("")).unwrap().node,
    )
}

#[test]
fn a_provisioned_volume_is_retained_before_its_claim_is_deleted() {
    assert_eq!(decide_next_step(&stranded("Delete")), Step::RetainVolume);
    assert_eq!(decide_next_step(&stranded("Retain")), Step::DeleteClaim);
    assert_eq!(
        decide_next_step(&Replica {
            claim: None,
            ..stranded("Retain")
        }),
        Step::DeletePod
    );
}

#[test]
fn nothing_changes_while_the_node_exists() {
    for build in [
        || stranded("Delete"),
        || stranded("Retain"),
        || with_local(&[(FIRST, "present")]),
    ] {
        assert_eq!(
            decide_next_step(&Replica {
                is_node_deleted: false,
                ..build()
            }),
            Step::Wait
        );
    }
}

#[test]
fn only_a_local_volume_waits_for_a_free_node() {
    assert_eq!(
        decide_next_step(&Replica {
            free_node: None,
            ..stranded("Retain")
        }),
        Step::DeleteClaim
    );
    let local = Replica {
        free_node: None,
        ..with_local(&[(FIRST, "present")])
    };
    assert_eq!(decide_next_step(&local), Step::WaitForFreeNode);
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
fn a_scheduled_pod_is_never_deleted() {
    let pod = parse(json!({"spec": {"nodeName": "any", "containers": []}}));
    assert_eq!(
        decide_next_step(&Replica {
            pod,
            claim: None,
            ..stranded("Retain")
        }),
        Step::Wait
    );
}

#[test]
fn a_local_volume_gets_one_successor_before_its_claim_is_deleted() {
    let second = "ns-data-holdfast-1-1";
    assert_eq!(
        created(&with_local(&[(FIRST, "present")])),
        (second.to_owned(), "new".to_owned())
    );
    assert_eq!(
        decide_next_step(&with_local(&[(FIRST, "present"), (second, "")])),
        Step::DeleteClaim
    );

    let names = [
        "ns-data-holdfast-1-10",
        "ns-data-holdfast-1-9",
        "ns-data-holdfast-12",
        "ns-data-holdfast-2-30",
    ];
    assert_eq!(
        created(&with_local(&names.map(|name| (name, "earlier")))).0,
        "ns-data-holdfast-1-11"
    );
}

#[test]
fn a_recreated_claim_returns_to_its_node_if_that_exists() {
    let unbound = |uid| Replica {
        claim: Some(claim("")),
        ..with_local(&[(FIRST, uid)])
    };

    assert_eq!(
        created(&Replica {
            is_node_deleted: false,
            ..unbound("earlier")
        })
        .1,
        "old"
    );
    assert_eq!(created(&unbound("earlier")).1, "new");
    for binding in ["", "present"] {
        assert_eq!(decide_next_step(&unbound(binding)), Step::Wait);
    }
}

#[test]
fn only_a_volume_that_names_one_node_is_tied_to_it() {
    let by_name =
        json!({"matchFields": [{"key": "metadata.name", "operator": "In", "values": ["a"]}]});
    for (terms, expected) in [
        (vec![term(HOSTNAME_LABEL, &["a"])], Some("a")),
        (vec![by_name], Some("a")),
        (
            vec![term("topology.topolvm.io/node", &["old"])],
            Some("old"),
        ),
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
        choose_free_node(&nodes, &parse(json!({"containers": []})), &taken)
    };
    assert_eq!(choose(&["taken"]).as_deref(), Some("same"));
    assert_eq!(choose(&["taken", "same"]).as_deref(), Some("other"));
}
