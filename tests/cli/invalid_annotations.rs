//! An invalid value of every annotation, in a file and in Kubernetes.

use std::collections::{BTreeMap, BTreeSet};

use holdfast_api::{Client, v1};
use holdfast_k8s_translate::annotations as a;
use holdfast_test_support::{LocalCluster, Ran, command, eventually, manifests, run};
use serde_json::{Value, json};

use crate::bridged::Bridged;
use Fallback::{Absent, LastAccepted, NotStored, ValueOf};
use Site::{Egress, ExternalPool, Namespace, Node, Pod, Policy, Pool, Set, Template};

#[derive(Clone, Copy, Debug, PartialEq)]
enum Site {
    Namespace,
    Node,
    Pool,
    ExternalPool,
    Set,
    Template,
    Pod,
    Egress,
    Policy,
}

/// The column "If invalid" of the reference.
#[derive(Clone, Copy, Debug)]
enum Fallback {
    Absent,
    ValueOf(&'static str),
    LastAccepted,
    /// The ledger's declaration of the object does not show it.
    NotStored,
}

/// An annotation, its place, a valid value that differs from the fallback, an invalid one, and
/// words from the description of what is allowed.
type Case = (
    &'static str,
    Site,
    &'static str,
    &'static str,
    &'static str,
    Fallback,
);

const NAME: &str = "lower-case letters";
const BOOLEAN: &str = "true or false";

#[rustfmt::skip]
const CASES: &[Case] = &[
    (a::POOLS, Template, "pods", "Pods", NAME, LastAccepted),
    (a::POOLS, Namespace, "pods", "Pods", NAME, NotStored),
    (a::POOLS, Pod, "pods", "Pods", NAME, NotStored),
    (a::FIXED, Template, "10.9.0.1", "10.9.0", "IPv4 or IPv6", LastAccepted),
    (a::FIXED, Pod, "10.9.0.1", "10.9.0", "IPv4 or IPv6", NotStored),
    (a::HEADROOM, Set, "2", "two", "an integer from 0", Absent),
    (a::CONTIGUOUS, Set, "preferred", "Preferred", "required or preferred", ValueOf("required")),
    (a::WHEN_SCALED, Set, "release", "Release", "retain, release or", ValueOf("retain")),
    (a::WHEN_DELETED, Set, "1h", "1 hour", "release or", ValueOf("36500d")),
    (a::WHEN_DELETED, Template, "1h", "1 hour", "release or", ValueOf("36500d")),
    (a::WHEN_DELETED, Pod, "1h", "retain", "release or", NotStored),
    (a::IDENTITY, Pod, "db", "DB", NAME, NotStored),
    (a::IDENTITY_LABELS, Pod, "app", "app=db", "label keys", NotStored),
    (a::RECORD, Set, "", "10.9.0.1", "the JSON", NotStored),
    (a::FLOATING, ExternalPool, "true", "True", BOOLEAN, LastAccepted),
    (a::PEER_SOURCE, ExternalPool, "floating-ip", "floating", "pod-ip or floating-ip", LastAccepted),
    (a::FLOATING_POOLS, Template, "lan", "lan;wan", "ExternalIPPools", LastAccepted),
    (a::FLOATING_POOLS, Pod, "lan", "lan;wan", "ExternalIPPools", NotStored),
    (a::READINESS_GATE, Template, "false", "no", BOOLEAN, NotStored),
    (a::READINESS_GATE, Pod, "false", "no", BOOLEAN, NotStored),
    (a::FLOATING_IPS, Pod, "", "none", "IPv4 or IPv6", NotStored),
    (a::FIRST_FLOATING_IPS, Pod, "", "10.9.0.1", "UID=IPs", NotStored),
    (a::ALLOCATION_ORDER, Pool, "reuse-last", "last", "lowest", Absent),
    (a::COOL_DOWN, Pool, "1m", "60", "ms", ValueOf("0s")),
    (a::STRICT, Pool, "false", "False", BOOLEAN, ValueOf("true")),
    (a::EXCLUDE, Pool, "10.9.0.1", "10.9.0.1 10.9.0.2", "CIDRs and ranges", LastAccepted),
    (a::NAMESPACES, ExternalPool, "team=a", "team in a", "(", LastAccepted),
    (a::QUOTA, Pool, "3", "-1", "an integer from 0", LastAccepted),
    (a::IMPORT, Pool, "true", "yes", BOOLEAN, NotStored),
    (a::DELETE_IN_USE, Pool, "true", "True", BOOLEAN, NotStored),
    (a::ALLOWED_POOLS, Namespace, "*", "pods-*", "names of pools", NotStored),
    (a::STATIC_NODE, Egress, "node1", "Node1", NAME, NotStored),
    (a::DESTINATIONS, Egress, "10.0.0.0/8", "10/8", "CIDR", LastAccepted),
    (a::EXCLUDED_DESTINATIONS, Egress, "10.0.0.0/8", "10/8", "CIDR", LastAccepted),
    (a::BALANCE, Egress, "spread", "Spread", "spread", LastAccepted),
    (a::SOURCE_PORTS, Egress, "keep", "true", "keep", LastAccepted),
    (a::EXTERNAL_IP_POOL, Policy, "lan", "lan,wan", "one ExternalIPPool", NotStored),
    (a::EGRESS_IP, Policy, "10.9.0.1", "10.9.0", "address", NotStored),
    (a::HOSTED_SINCE, Policy, "", "today", "RFC 3339", NotStored),
    (a::ROUTER_ID, Node, "10.9.0.1", "1", "an IPv4 address", NotStored),
    (a::CAPACITY, Node, "3", "three", "an integer", Absent),
];

/// The plural of its kind, and the object of a case with this value of its annotation.
fn build_object(number: usize, value: Option<&str>) -> (&'static str, Value) {
    let (key, site, ..) = CASES[number];
    let ranges = json!([{"cidr": format!("10.{number}.1.0/24")}]);
    let subnet = json!({"gateway": format!("10.{number}.1.1"), "prefixLength": 24});
    let containers = json!({"containers": [{"name": "a", "image": "a"}]});
    let antrea = "crd.antrea.io/v1beta1";

    #[rustfmt::skip]
    let (plural, version, kind, spec) = match site {
        Namespace => ("namespaces", "v1", "Namespace", json!({})),
        Node => ("nodes", "v1", "Node", json!({})),
        Pool => ("ippools", antrea, "IPPool", json!({"ipRanges": ranges, "subnetInfo": subnet})),
        ExternalPool => ("externalippools", antrea, "ExternalIPPool", json!({"ipRanges": ranges, "nodeSelector": {}})),
        Set | Template => ("statefulsets", "apps/v1", "StatefulSet", json!({"template": {"metadata": {"annotations": {a::POOLS: "base"}}}})),
        Pod => ("pods", "v1", "Pod", containers),
        Egress => ("egresses", antrea, "Egress", json!({"appliedTo": {"podSelector": {}}, "egressIP": format!("10.{number}.1.1")})),
        Policy => ("ciliumegressgatewaypolicies", "cilium.io/v2", "CiliumEgressGatewayPolicy", json!({"egressGateway": {}})),
    };

    let name = format!("case{number}");
    let metadata = json!({"name": name, "uid": name, "annotations": {}});
    let mut object =
        json!({"apiVersion": version, "kind": kind, "metadata": metadata, "spec": spec});
    if [Set, Template, Pod].contains(&site) {
        object["metadata"]["namespace"] = json!("default");
    }

    let annotated = match site {
        Template => &mut object["spec"]["template"],
        _ => &mut object,
    };
    if let Some(value) = value {
        annotated["metadata"]["annotations"][key] = json!(value);
    }
    (plural, object)
}

/// The values to set in turn before the invalid one, which must have the effect of the first.
fn list_steps((_, _, valid, .., fallback): Case) -> Vec<Option<&'static str>> {
    match fallback {
        Absent => vec![None, Some(valid)],
        ValueOf(value) => vec![Some(value), Some(valid)],
        LastAccepted => vec![Some(valid)],
        NotStored => Vec::new(),
    }
}

fn is_report(text: &str, (key, _, _, invalid, allowed, _): Case) -> bool {
    let after_value = text.split_once(invalid).map(|(_, rest)| rest);
    text.contains(key) && after_value.is_some_and(|rest| rest.contains(allowed))
}

/// The digests of what the ledger has of a case's object.
async fn read_digests(client: &Client, number: usize) -> BTreeMap<String, String> {
    let name = format!("case{number}");
    let read_both = async || {
        let parts = client.declarations().await.ok()?;
        let pools = client
            .list_pools(v1::ListPoolsRequest::default())
            .await
            .ok()?;
        let is_one_state = parts[0].header.as_ref()?.revision == pools.header.as_ref()?.revision;
        is_one_state.then_some((parts, pools.items))
    };
    let (parts, pools) = eventually("two reads see one revision", read_both).await;

    // A pool's digest leaves out some of its annotations.
    let items = parts.into_iter().flat_map(|part| part.items);
    let digests = items.map(|item| (item.object.unwrap_or_default().name, item.digest));
    let annotations = pools
        .into_iter()
        .map(|it| (format!("{}@", it.name), format!("{:?}", it.annotations)));

    digests
        .chain(annotations)
        .filter(|(of, _)| of.split('@').next() == Some(&name))
        .collect()
}

fn check_file(
    cluster: &LocalCluster,
    read_digests: impl Fn() -> BTreeMap<String, String>,
    number: usize,
) {
    let case = CASES[number];
    let apply = |value| -> Ran {
        // A Namespace alone is nothing to apply.
        let node = json!({"apiVersion": "v1", "kind": "Node", "metadata": {"name": "other"}});
        let files = manifests(&format!("{}\n---\n{node}", build_object(number, value).1));
        cluster.holdfast(&["apply", "-f", files.path().to_str().expect("text")])
    };

    let mut digests = Vec::new();
    for value in list_steps(case) {
        apply(value).expect(0);
        digests.push(read_digests());
    }
    assert!(digests.len() < 2 || digests[0] != digests[1], "{case:?}");

    let ran = apply(Some(case.3));
    if case.1 == Policy {
        // `apply` reads nothing of a Cilium policy, and says so.
        return assert!(ran.err.contains("skipped: unsupported kind"), "{ran:#?}");
    }

    let reports = ran.err.lines().filter(|line| is_report(line, case));
    assert_eq!(reports.count(), 1, "{case:?}: {ran:#?}");
    if let Some(expected) = digests.first() {
        assert_eq!(
            ran.code,
            i32::from(matches!(case.5, LastAccepted)),
            "{case:?}: {ran:#?}"
        );
        assert_eq!(read_digests(), *expected, "{case:?}");
    }
}

async fn check_kubernetes(controller: &Bridged, client: &Client, number: usize) {
    let case = CASES[number];
    let put = |value| {
        let (plural, object) = build_object(number, value);
        controller.store.put(plural, object);
    };

    let mut digests = vec![BTreeMap::new()];
    for value in list_steps(case) {
        put(value);
        let changed = async || {
            Some(read_digests(client, number).await).filter(|it| Some(it) != digests.last())
        };
        let changed = eventually(&format!("{value:?} applies: {case:?}"), changed).await;
        digests.push(changed);
    }

    put(Some(case.3));
    let is_of_case = |event: &Value| {
        event["regarding"]["name"] == format!("case{number}")
            && is_report(event["note"].as_str().unwrap_or_default(), case)
    };
    let count_reports = || {
        controller
            .store
            .with("events", |events| events.count(is_of_case))
    };
    eventually(&format!("an Event reports {case:?}"), async || {
        (count_reports() > 0).then_some(())
    })
    .await;

    if let Some(expected) = digests.get(1) {
        let has_fallback = async || (read_digests(client, number).await == *expected).then_some(());
        eventually(&format!("the fallback applies: {case:?}"), has_fallback).await;
    }
}

#[test]
#[ignore = "slow: .ci/run runs it"]
fn each_is_reported_with_what_is_allowed_and_keeps_its_fallback() {
    let covered: BTreeSet<&str> = CASES.iter().map(|case| case.0).collect();
    assert_eq!(covered, a::names().collect());

    let cluster = LocalCluster::start(1, &[]);
    let controller = Bridged::start();
    let runtime = &controller.runtime;
    let _context = runtime.enter();
    let connect = |endpoint: &str| Client::new([endpoint]).expect("an endpoint");
    let of_files = connect(&cluster.endpoints[0]);
    let of_kubernetes = connect(&controller.endpoint);

    let default = json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": "default", "uid": "default"}});
    controller.store.put("namespaces", default);
    for number in 0..CASES.len() {
        check_file(
            &cluster,
            || runtime.block_on(read_digests(&of_files, number)),
            number,
        );
        runtime.block_on(check_kubernetes(&controller, &of_kubernetes, number));
    }
}

#[test]
fn dev_refuses_a_capitalised_true() {
    let number = CASES.iter().position(|case| case.0 == a::FLOATING);
    let (_, pool) = build_object(number.expect("it has a case"), Some("True"));
    let files = manifests(&pool.to_string());

    let ran = run(command().args(["dev", "--once"]).arg(files.path())).expect(1);
    assert!(
        ran.err
            .contains("\"True\" is not allowed; expected true or false"),
        "{ran:#?}"
    );
}
