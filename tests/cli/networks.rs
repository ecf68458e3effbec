//! Reservations on Multus networks from manifests, and the plan of `holdfast import`.

use holdfast_bridge::import::{Plan, Request};
use holdfast_bridge::objects::{Kind, Object};
use holdfast_test_support::{Dev, Ran, command, manifests, run};
use serde_json::{Value, json};

const NETWORKS: &str = "k8s.v1.cni.cncf.io/networks";

fn pool(name: &str, third: u8) -> Value {
    let spec = json!({
        "ipRanges": [{"start": format!("10.0.{third}.10"), "end": format!("10.0.{third}.60")}],
        "subnetInfo": {"gateway": format!("10.0.{third}.1"), "prefixLength": 24},
    });
    json!({"apiVersion": "crd.antrea.io/v1beta1", "kind": "IPPool", "metadata": {"name": name}, "spec": spec})
}

fn network(namespace: &str, name: &str, ipam: &Value) -> Value {
    let config = json!({"cniVersion": "1.0.0", "plugins": [{"type": "macvlan", "ipam": ipam}, {"type": "tuning"}]});
    json!({
        "apiVersion": "k8s.cni.cncf.io/v1",
        "kind": "NetworkAttachmentDefinition",
        "metadata": {"namespace": namespace, "name": name},
        "spec": {"config": config.to_string()},
    })
}

/// A StatefulSet of two, with pools and networks around it.
fn cluster(annotations: &Value) -> tempfile::TempDir {
    let spec = json!({"replicas": 2, "template": {"metadata": {"annotations": annotations}}});
    let items = [
        pool("a", 1),
        pool("b", 2),
        network("default", "a", &json!({"type": "holdfast-ipam", "pools": ["a"]})),
        network("infra", "b", &json!({"type": "holdfast-ipam", "ippools": ["b"]})),
        network("default", "bare", &json!({"type": "holdfast-ipam"})),
        network("default", "dhcp", &json!({"type": "dhcp"})),
        json!({"apiVersion": "apps/v1", "kind": "StatefulSet", "metadata": {"name": "s"}, "spec": spec}),
    ];
    manifests(&json!({"apiVersion": "v1", "kind": "List", "items": items}).to_string())
}

fn applied(dev: &Dev, annotations: &Value) -> (Ran, Vec<String>) {
    let files = cluster(annotations);
    let ran = run(dev.client(&["apply", "--prune", "-f"]).arg(files.path())).expect(0);
    let listed = dev.holdfast(&["reservation", "list", "-o", "json"]).expect(0).json();
    let blocks = |it: &Value| {
        let blocks = it["blocks"].as_array().into_iter().flatten();
        blocks.map(|block| format!("{} {}", it["name"], block["text"]).replace('"', "")).collect::<Vec<_>>()
    };
    (ran, listed["items"].as_array().into_iter().flatten().flat_map(blocks).collect())
}

#[test]
fn each_network_gets_a_block() {
    let empty = tempfile::tempdir().expect("a temporary directory");
    let dev = Dev::start(empty.path());
    let both = ["s@a 10.0.1.10-11", "s@infra:b 10.0.2.10-11"];
    assert_eq!(applied(&dev, &json!({NETWORKS: "dhcp, a, infra/b@fast"})).1, both);
    let reordered = json!([{"name": "b", "namespace": "infra"}, {"name": "a"}, {"name": "a", "ips": ["10.0.1.50/24"]}]);
    assert_eq!(applied(&dev, &json!({NETWORKS: reordered.to_string()})).1, both);
    for words in [&["explain", "s"][..], &["reservation", "get", "s"], &["history", "--reservation=s", "--ordinal=1"]] {
        let out = dev.holdfast(words).expect(0).out;
        assert!(out.contains("default/s@a") && out.contains("default/s@infra:b"), "{out}");
    }
    let fixed = json!({NETWORKS: "a,infra/b,a@again", "ipam.antrea.io/pod-ips": "10.0.2.30,10.0.2.31"});
    assert_eq!(applied(&dev, &fixed).1, [both[0], "s@a@again 10.0.1.12-13", "s@infra:b 10.0.2.30-31"]);
    for (networks, why) in [("bare", "names a pool"), ("gone", "default/gone was not found"), ("[a", "a JSON list")] {
        let (ran, blocks) = applied(&dev, &json!({NETWORKS: networks}));
        assert!(ran.err.contains(why) && blocks.is_empty(), "{ran:#?}");
    }
}

#[test]
fn a_refusal_for_a_network_names_the_file() {
    let empty = tempfile::tempdir().expect("a temporary directory");
    let dev = Dev::start(empty.path());
    let files = cluster(&json!({NETWORKS: "a,infra/b"}));
    let directory = files.path().to_str().expect("text");
    dev.holdfast(&["settings", "set", "--max-replicas", "1"]).expect(0);
    let ran = dev.holdfast(&["apply", "-f", directory]).expect(1);
    assert!(ran.err.contains(directory), "{ran:#?}");
    assert_eq!(ran.err.matches("max-replicas").count(), 1, "{ran:#?}");
}

/// A StatefulSet that had its block by the annotation keeps it, whichever network comes first.
#[test]
fn the_block_of_the_pool_annotation_serves_its_network() {
    let files = cluster(&json!({NETWORKS: "infra/b,a", "ipam.antrea.io/ippools": "a,b"}));
    let ran = run(command().arg("dev").arg(files.path()).arg("--once")).expect(0);
    assert!(ran.line("default/s ").contains("10.0.1.10-11") && ran.line("default/s@infra:b").contains("10.0.2.10-11"));
    assert!(!ran.out.contains("s@a"), "{ran:#?}");
}

fn pod(name: &str, network: &str, address: &str) -> Value {
    let status = json!([{"name": network, "interface": "net1", "ips": [address]}]).to_string();
    let metadata = json!({"name": name, "annotations": {"k8s.v1.cni.cncf.io/network-status": status}});
    json!({"apiVersion": "v1", "kind": "Pod", "metadata": metadata, "status": {"podIPs": [{"ip": "10.244.0.7"}]}})
}

fn plan_of(request: &Request, objects: &[Value]) -> Result<Plan, String> {
    let read = |it: &Value| {
        let kind = Kind::ALL.into_iter().find(|kind| it["kind"] == kind.name()).expect("a kind");
        Object::from_value(kind, it).expect("an object")
    };
    Plan::of(request, &objects.iter().map(read).collect::<Vec<_>>())
}

fn plan(ipam: &Value, others: &[Value]) -> Result<Plan, String> {
    let request = Request { network: Some(("default".into(), "n".into())), pool: "n".into(), ..Request::default() };
    plan_of(&request, &[&[network("default", "n", ipam)], others].concat())
}

/// Each pool as its ranges and its gateway.
fn pools(plan: &Plan) -> Vec<String> {
    let line = |pool: &Value| {
        let ranges = pool["spec"]["ipRanges"].as_array().into_iter().flatten();
        let ranges: Vec<String> = ranges.map(|it| format!("{}-{}", it["start"], it["end"])).collect();
        format!("{} via {}", ranges.join(" "), pool["spec"]["subnetInfo"]["gateway"]).replace('"', "")
    };
    plan.pools.iter().map(line).collect()
}

#[test]
fn an_import_reads_every_form_of_a_range() {
    for (ipam, expected) in [
        (
            json!({"type": "whereabouts", "range": "10.0.0.0/24", "exclude": ["10.0.0.8/30", "10.0.0.254"]}),
            &["10.0.0.1-10.0.0.7 10.0.0.12-10.0.0.253 via 10.0.0.0"][..],
        ),
        (
            json!({"type": "whereabouts", "range": "10.0.0.5-10.0.0.9/24", "gateway": "10.0.0.1",
                   "ipRanges": [{"range": "fd00::/64", "range_start": "fd00::5", "range_end": "fd00::9"}]}),
            &["10.0.0.5-10.0.0.9 via 10.0.0.1", "fd00::5-fd00::9 via fd00::"],
        ),
        (
            json!({"type": "host-local", "subnet": "10.0.0.0/24", "rangeEnd": "10.0.0.9"}),
            &["10.0.0.1-10.0.0.9 via 10.0.0.1"],
        ),
        (
            json!({"type": "host-local", "ranges": [[{"subnet": "10.0.0.0/29"}, {"subnet": "10.0.1.0/29"}]]}),
            &["10.0.0.1-10.0.0.6 via 10.0.0.1", "10.0.1.1-10.0.1.6 via 10.0.1.1"],
        ),
    ] {
        let plan = plan(&ipam, &[]).expect("a plan");
        assert_eq!(pools(&plan), expected);
        assert_eq!(plan.conflicts, [""; 0]);
    }
    for (ipam, why) in [
        (json!({"type": "dhcp"}), "whereabouts or host-local"),
        (json!({"type": "whereabouts", "range": "10.0.0.0"}), "ipam.range"),
        (json!({"type": "whereabouts", "ipRanges": [{"range": "10.0.0.0/24"}, {"range": "10.0.1.0/24"}]}), "several"),
    ] {
        assert!(plan(&ipam, &[]).expect_err(why).contains(why));
    }
}

#[test]
fn a_bad_range_is_rejected_before_the_cluster_is_asked() {
    for range in ["10.0.0.0", "10.0.0.0/32", "10.0.0.9-10.0.0.1/24"] {
        let ran = run(command().args(["import", "--pool", "p", "--kubeconfig", "none", "--range", range])).expect(2);
        assert!(ran.err.contains(range) && ran.err.contains("FIRST-LAST/LENGTH"), "{ran:#?}");
    }
}

#[test]
fn an_import_switches_copies_too_and_names_conflicts() {
    let ipam = json!({"type": "whereabouts", "range": "10.0.1.0/24"});
    let found = plan(&ipam, &[network("shop", "n", &ipam), pod("one", "shop/n", "10.0.1.1")]).expect("a plan");
    assert_eq!((found.patches.len(), found.holders.len(), &*found.conflicts), (2, 1, &[][..]));
    for (others, why) in [
        (vec![pod("one", "default/n", "10.0.1.5"), pod("two", "default/n", "10.0.1.5")], "both have 10.0.1.5"),
        (vec![pod("one", "default/n", "10.0.2.5")], "outside the ranges"),
        (vec![pod("one", "default/other", "10.0.1.5")], "on another network"),
        (vec![pool("a", 1)], "IPPool a overlaps"),
        (vec![pool("n", 2)], "exists with other ranges"),
        (vec![network("shop", "m", &json!({"type": "host-local", "subnet": "10.0.1.0/25"}))], "also allocates"),
    ] {
        let conflicts = plan(&ipam, &others).expect("a plan").conflicts;
        assert!(matches!(&conflicts[..], [one] if one.contains(why)), "{conflicts:?}");
    }
}

#[test]
fn an_import_of_the_default_network_reads_pod_ips() {
    let request = Request { ranges: vec!["10.244.0.0/16".to_owned()], pool: "lan".into(), ..Request::default() };
    let objects = [json!({"kind": "Namespace", "metadata": {"name": "default"}}), pod("one", "default/n", "10.0.1.5")];
    let plan = plan_of(&request, &objects).expect("a plan");
    assert_eq!((plan.holders[0].address.to_string(), plan.conflicts), ("10.244.0.7".to_owned(), vec![]));
    assert_eq!(plan.patches[0]["metadata"]["annotations"]["ipam.antrea.io/ippools"], "lan");
}
