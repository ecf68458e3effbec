//! Reservations on Multus networks from manifests, and the plan of `holdfast import`.

use holdfast_k8s_import::{Plan, Request};
use holdfast_k8s_objects::{Kind, Object};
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
        network(
            "default",
            "a",
            &json!({"type": "holdfast-ipam", "pools": ["a"]}),
        ),
        network(
            "infra",
            "b",
            &json!({"type": "holdfast-ipam", "ippools": ["b"]}),
        ),
        network("default", "bare", &json!({"type": "holdfast-ipam"})),
        network("default", "dhcp", &json!({"type": "dhcp"})),
        json!({"apiVersion": "apps/v1", "kind": "StatefulSet", "metadata": {"name": "s"}, "spec": spec}),
    ];
    manifests(&json!({"apiVersion": "v1", "kind": "List", "items": items}).to_string())
}

fn applied(dev: &Dev, annotations: &Value) -> (Ran, Vec<String>) {
    let files = cluster(annotations);
    let ran = run(dev.client(&["apply", "--prune", "-f"]).arg(files.path())).expect(0);
    let listed = dev
        .holdfast(&["reservation", "list", "-o", "json"])
        .expect(0)
        .json();
    let blocks = |it: &Value| {
        let blocks = it["blocks"].as_array().into_iter().flatten();
        blocks
            .map(|block| format!("{} {}", it["name"], block["text"]).replace('"', ""))
            .collect::<Vec<_>>()
    };
    (
        ran,
        listed["items"]
            .as_array()
            .into_iter()
            .flatten()
            .flat_map(blocks)
            .collect(),
    )
}

#[test]
#[ignore = "slow: .ci/run runs it"]
fn a_claim_is_in_the_dry_run_and_outlasts_its_network() {
    let empty = tempfile::tempdir().expect("a temporary directory");
    let dev = Dev::start(empty.path());
    let mut lan = network("infra", "lan", &Value::Null);
    let ipam = json!({"type": "holdfast-ipam", "pools": ["a"]});
    lan["spec"]["config"] = json!({"name": "vms", "allowPersistentIPs": true, "ipam": ipam})
        .to_string()
        .into();
    let claim = |ips: &[&str]| {
        let spec = json!({"network": "vms", "interface": ""});
        let status = json!({"ips": ips});
        json!({"apiVersion": "k8s.cni.cncf.io/v1alpha1", "kind": "IPAMClaim", "metadata": {"name": "vm"}, "spec": spec, "status": status})
    };
    let apply = |flag: &str, items: &[Value]| {
        let files =
            manifests(&json!({"apiVersion": "v1", "kind": "List", "items": items}).to_string());
        run(dev.client(&["apply", flag, "-f"]).arg(files.path()))
    };
    let all = [pool("a", 1), lan.clone(), claim(&["10.0.1.44/24"])];
    assert!(
        apply("--dry-run", &all)
            .expect(0)
            .line("IPAMClaim")
            .contains("default/vm")
    );
    dev.holdfast(&["explain", "ipamclaim", "vm"]).expect(1);
    for ips in [&["10.0.1.300/24"][..], &["10.0.1.44/24", "10.0.1.45/24"]] {
        let ran = apply("--prune", &[pool("a", 1), lan.clone(), claim(ips)]);
        assert!(
            ran.code != 0
                && ran.err.contains("status.ips[")
                && ran.err.contains(ips[ips.len() - 1]),
            "{ran:#?}"
        );
    }
    apply("--prune", &all).expect(0);
    apply("--prune", &[pool("a", 1), claim(&[])]).expect(0);
    assert!(
        dev.holdfast(&["explain", "10.0.1.44"])
            .expect(0)
            .out
            .contains("IPAMClaim default/vm")
    );
    apply("--prune", &[pool("a", 1)]).expect(0);
    assert!(
        dev.holdfast(&["explain", "10.0.1.44"])
            .expect(0)
            .out
            .contains("is free")
    );
}

#[test]
#[ignore = "slow: .ci/run runs it"]
fn each_network_gets_a_block() {
    let empty = tempfile::tempdir().expect("a temporary directory");
    let dev = Dev::start(empty.path());
    let both = ["s@a 10.0.1.10-11", "s@infra:b 10.0.2.10-11"];
    assert_eq!(
        applied(&dev, &json!({NETWORKS: "dhcp, a, infra/b@fast"})).1,
        both
    );
    let reordered = json!([{"name": "b", "namespace": "infra"}, {"name": "a"}, {"name": "a", "ips": ["10.0.1.50/24"]}]);
    assert_eq!(
        applied(&dev, &json!({NETWORKS: reordered.to_string()})).1,
        both
    );
    for words in [
        &["explain", "s"][..],
        &["reservation", "get", "s"],
        &["history", "--reservation=s", "--ordinal=1"],
    ] {
        let out = dev.holdfast(words).expect(0).out;
        assert!(
            out.contains("default/s@a") && out.contains("default/s@infra:b"),
            "{out}"
        );
    }
    let fixed =
        json!({NETWORKS: "a,infra/b,a@again", "ipam.antrea.io/pod-ips": "10.0.2.30,10.0.2.31"});
    assert_eq!(
        applied(&dev, &fixed).1,
        [both[0], "s@a@again 10.0.1.12-13", "s@infra:b 10.0.2.30-31"]
    );
    applied(&dev, &json!({}));
    for (networks, why) in [
        ("bare", "names a pool"),
        ("gone", "default/gone was not found"),
        ("[a", "a JSON list"),
    ] {
        let (ran, blocks) = applied(&dev, &json!({NETWORKS: networks}));
        assert!(ran.err.contains(why) && blocks.is_empty(), "{ran:#?}");
    }
}

#[test]
fn an_interface_keeps_its_block_and_the_default_network_gets_one() {
    let empty = tempfile::tempdir().expect("a temporary directory");
    let dev = Dev::start(empty.path());
    let blocks = applied(&dev, &json!({NETWORKS: "a@left,a@right"})).1;
    assert_eq!(blocks, ["s@a 10.0.1.10-11", "s@a@right 10.0.1.12-13"]);
    assert_eq!(
        applied(&dev, &json!({NETWORKS: "a@right,a@left"})).1,
        blocks
    );
    assert_eq!(
        applied(
            &dev,
            &json!({"v1.multus-cni.io/default-network": "infra/b"})
        )
        .1,
        ["s@infra:b 10.0.2.10-11"]
    );
}

#[test]
#[ignore = "slow: .ci/run runs it"]
fn a_mistake_in_a_network_prunes_no_block() {
    let empty = tempfile::tempdir().expect("a temporary directory");
    let dev = Dev::start(empty.path());
    let annotations = json!({NETWORKS: "a"});
    let files = cluster(&json!({NETWORKS: "a"}));
    let file = files
        .path()
        .read_dir()
        .expect("reads")
        .flatten()
        .next()
        .expect("a file")
        .path();
    let text = std::fs::read_to_string(file).expect("reads");
    applied(&dev, &annotations);
    for (right, wrong) in [
        ("NetworkAttachmentDefinition", "NetworkAttachmentDefinitoin"),
        ("k8s.cni.cncf.io/v1", "k8s.cni.cncf.io/v2"),
        ("k8s.cni.cncf.io/v1", "k8s.cni.cncf.oi/v1"),
        (r#"\"tuning\""#, r#"\"tuning\","#),
        ("holdfast-ipam", "holdfast-ipma"),
        ("holdfast-ipam", "holdfast"),
        (NETWORKS, "k8s.cni.cncf.io/networks"),
        (r#"\"pools\""#, r#"\"pool\""#),
        (r#"\"ipam\""#, r#"\"ipma\""#),
        (r#"networks":"a""#, r#"networks":"aa""#),
    ] {
        assert!(text.contains(right), "{right}");
        let ran = run(dev
            .client(&["apply", "--prune", "-f"])
            .arg(manifests(&text.replace(right, wrong)).path()));
        let kept = dev.holdfast(&["reservation", "list"]).expect(0).out;
        assert!(
            kept.contains("10.0.1.10-11") && !ran.err.is_empty(),
            "{wrong}: {ran:#?}"
        );
    }
}

#[test]
fn a_refusal_for_a_network_names_the_file() {
    let empty = tempfile::tempdir().expect("a temporary directory");
    let dev = Dev::start(empty.path());
    let files = cluster(&json!({NETWORKS: "a,infra/b"}));
    let directory = files.path().to_str().expect("text");
    dev.holdfast(&["settings", "set", "--max-replicas", "1"])
        .expect(0);
    let ran = dev.holdfast(&["apply", "-f", directory]).expect(1);
    assert!(ran.err.contains(directory), "{ran:#?}");
    assert_eq!(ran.err.matches("max-replicas").count(), 1, "{ran:#?}");
}

/// A StatefulSet that had its block by the annotation keeps it, whichever network comes first.
#[test]
fn the_block_of_the_pool_annotation_serves_its_network() {
    let files = cluster(&json!({NETWORKS: "infra/b,a", "ipam.antrea.io/ippools": "a,b"}));
    let ran = run(command().arg("dev").arg(files.path()).arg("--once")).expect(0);
    assert!(
        ran.line("default/s ").contains("10.0.1.10-11")
            && ran.line("default/s@infra:b").contains("10.0.2.10-11")
    );
    assert!(!ran.out.contains("s@a"), "{ran:#?}");
}

fn pod(name: &str, network: &str, address: &str) -> Value {
    let status = json!([{"name": network, "interface": "net1", "ips": [address]}]).to_string();
    let metadata =
        json!({"name": name, "annotations": {"k8s.v1.cni.cncf.io/network-status": status}});
    json!({"apiVersion": "v1", "kind": "Pod", "metadata": metadata, "status": {"podIPs": [{"ip": "10.244.0.7"}]}})
}

fn plan_of(request: &Request, objects: &[Value]) -> Result<Plan, String> {
    let read = |it: &Value| {
        let kind = Kind::ALL
            .into_iter()
            .find(|kind| it["kind"] == kind.name())
            .expect("a kind");
        Object::from_value(kind, it).expect("an object")
    };
    Plan::of(request, &objects.iter().map(read).collect::<Vec<_>>())
}

fn plan(ipam: &Value, others: &[Value]) -> Result<Plan, String> {
    let request = Request {
        network: Some(("default".into(), "n".into())),
        pool: "n".into(),
        ..Request::default()
    };
    plan_of(
        &request,
        &[&[network("default", "n", ipam)], others].concat(),
    )
}

/// Each pool as its ranges and its gateway.
fn pools(plan: &Plan) -> Vec<String> {
    let line = |pool: &Value| {
        let ranges = pool["spec"]["ipRanges"].as_array().into_iter().flatten();
        let ranges: Vec<String> = ranges
            .map(|it| format!("{}-{}", it["start"], it["end"]))
            .collect();
        format!(
            "{} via {}",
            ranges.join(" "),
            pool["spec"]["subnetInfo"]["gateway"]
        )
        .replace('"', "")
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
            &[
                "10.0.0.5-10.0.0.9 via 10.0.0.1",
                "fd00::5-fd00::9 via fd00::",
            ],
        ),
        (
            json!({"type": "host-local", "subnet": "10.0.0.0/24", "rangeEnd": "10.0.0.9"}),
            &["10.0.0.1-10.0.0.9 via 10.0.0.1"],
        ),
        (
            json!({"type": "host-local", "ranges": [[{"subnet": "10.0.0.0/29"}, {"subnet": "10.0.1.0/29"}]]}),
            &[
                "10.0.0.1-10.0.0.6 via 10.0.0.1",
                "10.0.1.1-10.0.1.6 via 10.0.1.1",
            ],
        ),
    ] {
        let plan = plan(&ipam, &[]).expect("a plan");
        assert_eq!(pools(&plan), expected);
        assert_eq!(plan.conflicts, [""; 0]);
    }
    for (ipam, why) in [
        (json!({"type": "dhcp"}), "whereabouts or host-local"),
        (
            json!({"type": "whereabouts", "range": "10.0.0.0"}),
            "ipam.range",
        ),
    ] {
        assert!(plan(&ipam, &[]).expect_err(why).contains(why));
    }
}

#[test]
fn a_config_that_would_change_for_new_pods_is_a_conflict() {
    for (key, value, why) in [
        (
            "ipRanges",
            json!([{"range": "10.0.1.0/24"}]),
            "several IPs of one family",
        ),
        ("configuration_path", json!("/etc/flat.conf"), "--flat-file"),
        ("exclued", json!(["10.0.0.1/32"]), "ipam.exclued is unknown"),
        (
            "routes",
            json!([{"dst": "10.9.0.0/16", "via": "10.0.0.1"}]),
            "ipam.routes[0].via is unknown",
        ),
        (
            "addresses",
            json!([{"address": "10.9.0.1/24"}]),
            "static addresses",
        ),
        (
            "gateway",
            json!("10.0.9.1"),
            "outside the Pods' subnet 10.0.0.0/24",
        ),
    ] {
        let conflicts = plan(
            &json!({"type": "whereabouts", "range": "10.0.0.0/24", key: value}),
            &[],
        )
        .expect(why)
        .conflicts;
        assert!(
            matches!(&conflicts[..], [one] if one.contains(why)),
            "{conflicts:?}"
        );
    }
    let mut old = network(
        "default",
        "n",
        &json!({"type": "host-local", "subnet": "10.0.0.0/24"}),
    );
    old["spec"]["config"] = old["spec"]["config"]
        .as_str()
        .expect("text")
        .replace("1.0.0", "0.2.0")
        .into();
    let request = Request {
        network: Some(("default".into(), "n".into())),
        pool: "n".into(),
        ..Request::default()
    };
    assert!(plan_of(&request, &[old]).expect("a plan").conflicts[0].contains("set it to 0.3.1"));
}

#[test]
fn an_import_merges_the_flat_file_and_waits_for_pods_that_start() {
    let flat_file = json!({"exclude": ["10.0.0.1/32"], "routes": [{"dst": "10.41.0.0/24"}], "log_level": "debug"});
    let network_name = Some(("default".into(), "n".into()));
    let request = Request {
        network: network_name,
        pool: "n".into(),
        flat_file: flat_file.as_object().cloned(),
        ..Request::default()
    };
    let ipam = json!({"type": "whereabouts", "range": "10.0.0.0/29", "configuration_path": "/etc/flat.conf"});
    let starting = json!({"kind": "Pod", "metadata": {"name": "slow", "annotations": {NETWORKS: "n"}}, "spec": {"nodeName": "n1"}});
    let mut foreign = pod("redis-0", "default/n", "10.0.0.2");
    foreign["metadata"]["ownerReferences"] = json!([{"apiVersion": "apps.kruise.io/v1beta1", "kind": "StatefulSet", "name": "redis", "uid": "u", "controller": true}]);
    let plan = plan_of(
        &request,
        &[network("default", "n", &ipam), starting, foreign],
    )
    .expect("a plan");
    assert_eq!(
        (pools(&plan), &*plan.conflicts),
        (vec!["10.0.0.2-10.0.0.6 via 10.0.0.0".to_owned()], &[][..])
    );
    assert!(
        plan.patches[0]["spec"]["config"]
            .as_str()
            .is_some_and(|it| it.contains(r#"[{"dst":"10.41.0.0/24"}]"#))
    );
    assert_eq!(
        (&*plan.starting, &plan.holders[0].stateful_set),
        (&["Pod default/slow".to_owned()][..], &None)
    );
}

#[test]
fn a_bad_range_is_rejected_before_the_cluster_is_asked() {
    for range in ["10.0.0.0", "10.0.0.0/32", "10.0.0.9-10.0.0.1/24"] {
        let ran = run(command().args([
            "import",
            "--pool",
            "p",
            "--kubeconfig",
            "none",
            "--range",
            range,
        ]))
        .expect(2);
        assert!(
            ran.err.contains(range) && ran.err.contains("FIRST-LAST/LENGTH"),
            "{ran:#?}"
        );
    }
}

#[test]
fn an_import_switches_copies_too_and_names_conflicts() {
    let ipam = json!({"type": "whereabouts", "range": "10.0.1.0/24"});
    let found = plan(
        &ipam,
        &[
            network("shop", "n", &ipam),
            pod("one", "shop/n", "10.0.1.1"),
        ],
    )
    .expect("a plan");
    assert_eq!(
        (found.patches.len(), found.holders.len(), &*found.conflicts),
        (2, 1, &[][..])
    );
    for (others, why) in [
        (
            vec![
                pod("one", "default/n", "10.0.1.5"),
                pod("two", "default/n", "10.0.1.5"),
            ],
            "both have 10.0.1.5",
        ),
        (
            vec![pod("one", "default/n", "10.0.2.5")],
            "outside the ranges",
        ),
        (
            vec![pod("one", "default/other", "10.0.1.5")],
            "on another network",
        ),
        (vec![pool("a", 1)], "IPPool a overlaps"),
        (vec![pool("n", 2)], "exists with other ranges"),
        (
            vec![network(
                "shop",
                "m",
                &json!({"type": "host-local", "subnet": "10.0.1.0/25"}),
            )],
            "also allocates",
        ),
    ] {
        let conflicts = plan(&ipam, &others).expect("a plan").conflicts;
        assert!(
            matches!(&conflicts[..], [one] if one.contains(why)),
            "{conflicts:?}"
        );
    }
}

#[test]
fn an_import_of_the_default_network_reads_pod_ips() {
    let request = Request {
        ranges: vec!["10.244.0.0/16".to_owned()],
        pool: "lan".into(),
        ..Request::default()
    };
    let objects = [
        json!({"kind": "Namespace", "metadata": {"name": "default"}}),
        pod("one", "default/n", "10.0.1.5"),
    ];
    let plan = plan_of(&request, &objects).expect("a plan");
    assert_eq!(
        (plan.holders[0].address.to_string(), plan.conflicts),
        ("10.244.0.7".to_owned(), vec![])
    );
    assert_eq!(
        plan.patches[0]["metadata"]["annotations"]["ipam.antrea.io/ippools"],
        "lan"
    );
}
