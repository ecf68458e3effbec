//! Objects with every annotation and field, in every view of the ledger.

use std::collections::BTreeMap;

use holdfast_k8s_translate::annotations::{DELETE_IN_USE, IMPORT, POOLS, ROUTER_ID};
use holdfast_test_support::{LocalCluster, manifests};
use proptest::prelude::*;
use proptest::{collection, option, sample};
use serde_json::{Value, json};

use crate::reference::annotations::{ALL, Annotation};

/// These are read from the Kubernetes API only.
const NOT_STORED: [&str; 3] = [IMPORT, DELETE_IN_USE, ROUTER_ID];
const EXPORTED: [&str; 3] = ["IPPool", "ExternalIPPool", "Egress"];
const TEMPLATE: &str = "Pod template";

fn list_annotations(site: &'static str) -> impl Iterator<Item = &'static Annotation> {
    let is_site = move |it: &str| it == site || it.starts_with(&format!("{site} without"));
    ALL.iter()
        .filter(move |it| it.objects.split([',', ';']).map(str::trim).any(is_site))
}

fn any_annotations(
    site: &'static str,
) -> impl Strategy<Value = BTreeMap<&'static str, &'static str>> {
    let one = |it: &'static Annotation| {
        option::of(sample::select(it.examples).prop_map(|value| (it.name, value)))
    };
    list_annotations(site)
        .map(one)
        .collect::<Vec<_>>()
        .prop_map(|all| all.into_iter().flatten().collect())
}

fn object(kind: &str, name: &str, annotations: &BTreeMap<&str, &str>, spec: &Value) -> Value {
    let version = match kind {
        "Node" => "v1",
        "StatefulSet" => "apps/v1",
        "NetworkAttachmentDefinition" => "k8s.cni.cncf.io/v1",
        "IPAMClaim" => "k8s.cni.cncf.io/v1alpha1",
        _ => "crd.antrea.io/v1beta1",
    };
    json!({"apiVersion": version, "kind": kind, "metadata": {"name": name, "annotations": annotations}, "spec": spec})
}

fn any_selector() -> impl Strategy<Value = Value> {
    let expression = json!({"key": "tier", "operator": "NotIn", "values": ["a", "b"]});
    sample::select(vec![
        json!({}),
        json!({"matchLabels": {"app": "web"}}),
        json!({"matchExpressions": [expression]}),
    ])
}

/// A pool whose addresses begin with `head`.
fn any_pool(
    kind: &'static str,
    name: &'static str,
    head: &'static str,
) -> impl Strategy<Value = Value> {
    let (subnet, part) = if head.contains(':') {
        (64, 121)
    } else {
        (24, 26)
    };
    let range = |start: u8, end: u8| json!({"start": format!("{head}{start}"), "end": format!("{head}{end}")});
    let ranges = vec![
        json!([{"cidr": format!("{head}0/{part}")}]),
        json!([range(30, 50), range(1, 14)]),
    ];
    let parts = (
        any_annotations(kind),
        sample::select(ranges),
        option::of(1..4095_u32),
        any_selector(),
    );
    parts.prop_map(move |(annotations, ranges, vlan, selector)| {
        let mut spec =
            json!({"ipRanges": ranges, "subnetInfo": {"gateway": format!("{head}1"), "prefixLength": subnet}});
        if let Some(vlan) = vlan {
            spec["subnetInfo"]["vlan"] = vlan.into();
        }
        if kind == "ExternalIPPool" {
            spec["nodeSelector"] = selector;
        }
        object(kind, name, &annotations, &spec)
    })
}

fn any_egress(number: usize) -> impl Strategy<Value = Value> {
    let forms = vec![
        json!({"externalIPPool": "left"}),
        json!({"externalIPPool": "right", "egressIP": format!("10.0.3.4{number}")}),
        json!({"externalIPPools": ["left", "right"]}),
        json!({"egressIP": format!("198.51.100.{number}")}),
        json!({"egressIPs": [format!("198.51.100.{number}"), format!("2001:db8:1::1{number}")]}),
    ];
    let parts = (
        any_annotations("Egress"),
        sample::select(forms),
        any_selector(),
        any_selector(),
        any::<bool>(),
    );
    parts.prop_map(
        move |(annotations, mut spec, pods, namespaces, is_limited)| {
            spec["appliedTo"] = json!({"podSelector": pods, "namespaceSelector": namespaces});
            if is_limited {
                spec["bandwidth"] = json!({"rate": "10M", "burst": "20M"});
            }
            object("Egress", &format!("e{number}"), &annotations, &spec)
        },
    )
}

/// The pools and Egresses.
fn any_exported() -> impl Strategy<Value = Vec<Value>> {
    let pools = vec![
        any_pool("IPPool", "pods", "10.0.1."),
        any_pool("IPPool", "six", "fd00::"),
        any_pool("ExternalIPPool", "left", "10.0.2."),
        any_pool("ExternalIPPool", "right", "10.0.3."),
    ];
    (pools, (1..4).map(any_egress).collect::<Vec<_>>())
        .prop_map(|(pools, egresses)| [pools, egresses].concat())
}

/// A network, and IPAMClaims with and without IPs.
fn any_claims() -> impl Strategy<Value = Vec<Value>> {
    let pools = sample::select(vec![json!(["pods"]), json!(["pods", "six"])]);
    (pools, collection::vec(option::of(2..45), 1..4)).prop_map(|(pools, claims)| {
        let config =
            json!({"name": "lan", "allowPersistentIPs": true, "ipam": {"type": "holdfast-ipam", "pools": pools}});
        let mut all = vec![object(
            "NetworkAttachmentDefinition",
            "vms",
            &BTreeMap::new(),
            &json!({"config": config.to_string()}),
        )];
        for (number, last) in claims.into_iter().enumerate() {
            let mut claim =
                object("IPAMClaim", &format!("vm{number}.lan"), &BTreeMap::new(), &json!({"network": "lan"}));
            claim["status"] = json!({"ips": Vec::from_iter(last.map(|last| format!("10.0.1.{last}/24")))});
            all.push(claim);
        }
        all
    })
}

/// Nodes with addresses in the pools, and a StatefulSet.
fn any_others() -> impl Strategy<Value = Vec<Value>> {
    let nodes = collection::vec((any_annotations("Node"), 1..4, 2..30), 0..4);
    (nodes, any_annotations("StatefulSet"), any_annotations(TEMPLATE), 0..7).prop_map(
        |(nodes, own, template, replicas)| {
            let spec = json!({"replicas": replicas, "template": {"metadata": {"annotations": template}}});
            let mut all = vec![object("StatefulSet", "db", &own, &spec)];
            for (number, (annotations, third, fourth)) in nodes.into_iter().enumerate() {
                let mut node = object("Node", &format!("n{number}"), &annotations, &json!({}));
                node["status"] = json!({
                    "addresses": [{"type": "InternalIP", "address": format!("10.0.{third}.{fourth}")}],
                    "conditions": [{"type": "Ready", "status": "True"}],
                });
                all.push(node);
            }
            all
        },
    )
}

/// Returns whether the ledger has changed.
fn apply(cluster: &LocalCluster, objects: &[Value]) -> bool {
    let revision = || {
        cluster
            .holdfast(&["pool", "list", "-o", "json"])
            .expect(0)
            .json()["header"]["revision"]
            .clone()
    };
    let files =
        manifests(&json!({"apiVersion": "v1", "kind": "List", "items": objects}).to_string());
    let before = revision();
    cluster
        .holdfast(&["apply", "-f", files.path().to_str().expect("text")])
        .expect(0);
    revision() != before
}

fn list(cluster: &LocalCluster, words: &[&str]) -> Vec<Value> {
    let answer = cluster
        .holdfast(&[words, &["-o", "json"]].concat())
        .expect(0)
        .json();
    answer["items"].as_array().cloned().unwrap_or_default()
}

/// The item that has the name of an object.
fn find<'a>(items: &'a [Value], object: &Value) -> &'a Value {
    let name = &object["metadata"]["name"];
    items
        .iter()
        .find(|it| it["name"] == *name || it["metadata"]["name"] == *name)
        .expect("it is listed")
}

/// Whether `whole` has every field of `part`.
fn includes(whole: &Value, part: &Value) -> bool {
    part.as_object().map_or(whole == part, |fields| {
        fields
            .iter()
            .all(|(key, value)| includes(&whole[key], value))
    })
}

fn check_annotations_and_fields(cluster: &LocalCluster, objects: &[Value]) {
    let exported = list(cluster, &["export"]);
    let listed = ["pool", "egress"]
        .map(|it| list(cluster, &[it, "list"]))
        .concat();
    for object in objects {
        let mut written = object["metadata"]["annotations"]
            .as_object()
            .expect("a map")
            .clone();
        written.retain(|key, _| !NOT_STORED.contains(&key.as_str()));
        let export = find(&exported, object);
        for shown in [
            &export["metadata"]["annotations"],
            &find(&listed, object)["annotations"],
        ] {
            assert_eq!(shown.as_object().cloned().unwrap_or_default(), written);
        }
        assert!(
            includes(&export["spec"], &object["spec"]),
            "{export:#} lacks a field of {object:#}"
        );
    }
}

fn check_counts(cluster: &LocalCluster) {
    let exported = list(cluster, &["export"]);
    let held = list(cluster, &["grant", "list"]);
    let table = cluster.holdfast(&["pool", "list"]).expect(0).out;
    for pool in list(cluster, &["pool", "list"]) {
        let [kind, name] = ["kind", "name"].map(|field| pool[field].as_str().expect("text"));
        let [total, used, free] =
            ["total", "used", "free"].map(|field| pool[field].as_u64().expect("a number"));
        assert_eq!(total, used + free, "{pool}");
        assert_eq!(
            list(cluster, &["pool", "get", name]),
            std::slice::from_ref(&pool)
        );
        let usage = &find(&exported, &json!({"metadata": {"name": name}}))["status"]["usage"];
        assert_eq!([&usage["total"], &usage["used"]], [total, used], "{pool}");
        assert_eq!(
            held.iter()
                .filter(|it| it["pool"] == format!("{kind} {name}"))
                .count() as u64,
            used
        );

        let rows = table
            .lines()
            .map(|line| line.split_whitespace().collect::<Vec<_>>());
        let row = rows
            .into_iter()
            .find(|row| row[1] == name)
            .expect("it is listed");
        assert_eq!(
            [row[2], row[3], row[5]],
            [total, used, free].map(|it| it.to_string()),
            "{table}"
        );

        let map = cluster.holdfast(&["pool", "map", name]).expect(0).out;
        let cells = |is_counted: fn(char) -> bool| {
            let lines = map.lines().skip(2).take_while(|line| !line.is_empty());
            lines.flat_map(|line| line.matches(is_counted)).count() as u64
        };
        assert!(
            map.starts_with(&format!("{kind} {name}: {total} address")),
            "{pool}\n{map}"
        );
        let drawn = [
            cells(|cell| cell.is_ascii_uppercase()),
            cells(|cell| "·+".contains(cell)),
        ];
        assert_eq!(drawn, [used, free], "{pool}\n{map}");
    }
    let sum = |words: &[&str], field: &str| {
        list(cluster, words)
            .iter()
            .filter_map(|it| it[field].as_u64())
            .sum::<u64>()
    };
    let count_held = |field: &str, prefix: &str| {
        held.iter()
            .filter(|it| {
                it[field]
                    .as_str()
                    .is_some_and(|text| text.starts_with(prefix))
            })
            .count() as u64
    };
    assert_eq!(
        sum(&["reservation", "list"], "addresses"),
        count_held("pool", "IPPool")
    );
    assert_eq!(sum(&["node", "list"], "carried"), count_held("node", "n"));
}

fn check_claims(cluster: &LocalCluster, claims: &[Value]) {
    let held = list(cluster, &["grant", "list"]);
    let reservations = list(cluster, &["reservation", "list"]);
    for claim in claims.iter().filter(|it| it["kind"] == "IPAMClaim") {
        let name = claim["metadata"]["name"].as_str().expect("text");
        let own = held
            .iter()
            .filter(|it| it["holder"]["kind"] == "IPAMClaim" && it["holder"]["name"] == name);
        let addresses: Vec<&str> = own.filter_map(|it| it["address"].as_str()).collect();
        let reservation = find(
            &reservations,
            &json!({"metadata": {"name": format!("ipamclaim:{name}")}}),
        );
        assert_eq!(reservation["addresses"], addresses.len(), "{reservation}");
        assert_eq!(
            reservation["waiting"].is_null(),
            !addresses.is_empty(),
            "{reservation}"
        );
        let explained = list(cluster, &["explain", "ipamclaim", name]);
        let history = list(cluster, &["history", "--ipam-claim", name]);
        for address in &addresses {
            assert!(
                explained[0]["text"]
                    .as_str()
                    .is_some_and(|it| it.contains(address)),
                "{explained:?}"
            );
            assert!(
                history.iter().any(|it| it["address"] == *address),
                "{history:?}"
            );
        }
        let listed = claim["status"]["ips"][0]
            .as_str()
            .and_then(|it| it.strip_suffix("/24"));
        assert!(
            listed.is_none_or(|listed| addresses.is_empty() || addresses.contains(&listed)),
            "{claim}: {addresses:?}"
        );
    }
    cluster.holdfast(&["check"]).expect(0);
}

proptest! {
    #![proptest_config(ProptestConfig {
        max_shrink_iters: 0,
        ..ProptestConfig::with_cases(12)
    })]

    #[test]
    #[ignore = "slow: .ci/run runs it"]
    fn all_views_agree_and_an_export_reproduces_the_ledger(objects in any_exported(), others in any_others(), claims in any_claims()) {
        let others = [others, claims].concat();
        let [cluster, copy] = [(); 2].map(|()| LocalCluster::start(1, &[]));
        apply(&cluster, &[&objects[..], &others].concat());
        check_annotations_and_fields(&cluster, &objects);
        check_counts(&cluster);
        check_claims(&cluster, &others);

        let exported = list(&cluster, &["export"]);
        let pools = list(&cluster, &["pool", "list"]);
        for target in [&cluster, &copy] {
            apply(target, &[&exported[..], &others].concat());
            let declare = |it: &Value| [it["metadata"].clone(), it["spec"].clone()];
            let again = list(target, &["export"]);
            prop_assert_eq!(again.iter().map(declare).collect::<Vec<_>>(), exported.iter().map(declare).collect::<Vec<_>>());
            let count = |it: &Value| ["total", "used", "withheld", "annotations"].map(|field| it[field].clone());
            let again = list(target, &["pool", "list"]);
            prop_assert_eq!(again.iter().map(count).collect::<Vec<_>>(), pools.iter().map(count).collect::<Vec<_>>());
        }
    }
}

/// A generated object may lack an annotation, so each is also tried alone.
#[test]
#[ignore = "slow: .ci/run runs it"]
fn every_annotation_reaches_the_ledger_and_its_views() {
    let cluster = LocalCluster::start(1, &[]);
    let subnet = json!({"gateway": "10.0.1.1", "prefixLength": 24});
    let plain = [
        (
            "IPPool",
            json!({"ipRanges": [{"cidr": "10.0.1.0/24"}], "subnetInfo": subnet}),
        ),
        (
            "ExternalIPPool",
            json!({"ipRanges": [{"cidr": "10.0.2.0/24"}], "nodeSelector": {}}),
        ),
        (
            "Egress",
            json!({"appliedTo": {}, "egressIP": "198.51.100.1"}),
        ),
        ("Node", json!({})),
        (
            "StatefulSet",
            json!({"template": {"metadata": {"annotations": {POOLS: "ippool"}}}}),
        ),
    ];
    for (kind, spec) in plain {
        let name = kind.to_lowercase();
        for annotation in list_annotations(kind).filter(|it| !NOT_STORED.contains(&it.name)) {
            apply(&cluster, &[object(kind, &name, &BTreeMap::new(), &spec)]);
            let annotated = [object(
                kind,
                &name,
                &BTreeMap::from([(annotation.name, annotation.examples[0])]),
                &spec,
            )];
            assert!(
                apply(&cluster, &annotated),
                "{} changes no {kind}",
                annotation.name
            );
            if EXPORTED.contains(&kind) {
                check_annotations_and_fields(&cluster, &annotated);
            }
        }
    }
}
