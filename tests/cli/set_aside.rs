//! IPs that wait for their owners, and input that must not release any.

use holdfast_test_support::{Dev, LocalCluster, manifests, run};

const POOL: &str = "---\napiVersion: crd.antrea.io/v1beta1\nkind: IPPool\n\
    metadata: {name: p, annotations: {holdfast.dev/cool-down: 1h, holdfast.dev/strict-cool-down: 'true'}}\n\
    spec: {ipRanges: [{start: 10.1.0.10, end: 10.1.0.20}], subnetInfo: {gateway: 10.1.0.1, prefixLength: 24}}\n";

fn list_set_aside(dev: &Dev) -> Vec<String> {
    let listed = dev
        .holdfast(&["set-aside", "list", "-o", "json"])
        .expect(0)
        .json();
    listed["items"]
        .as_array()
        .into_iter()
        .flatten()
        .map(|it| it["address"].as_str().unwrap().to_owned())
        .collect()
}

#[test]
#[ignore = "slow: .ci/run runs it"]
fn an_owner_gets_its_ip_back_until_an_operator_releases_it() {
    let files = manifests(POOL);
    let dev = Dev::start(files.path());
    let grant = |owner| dev.holdfast(&["grant", owner, "--pool", "p"]).expect(0).out;
    for owner in ["a", "b", "c"] {
        grant(owner);
    }
    for owner in ["a", "b", "c"] {
        dev.holdfast(&["release", owner]).expect(0);
    }
    assert!(
        dev.holdfast(&["status"])
            .expect(0)
            .out
            .contains("3 addresses are set aside")
    );

    dev.holdfast(&["set-aside", "release", "--all", "--dry-run"])
        .expect(0);
    assert_ne!(
        dev.holdfast(&["set-aside", "release", "10.1.0.10", "10.1.0.19"])
            .code,
        0
    );
    assert_eq!(
        list_set_aside(&dev),
        ["10.1.0.10", "10.1.0.11", "10.1.0.12"]
    );

    dev.holdfast(&["set-aside", "release", "10.1.0.10"])
        .expect(0);
    assert!(grant("c").contains("10.1.0.12"), "a lower IP is free");
    assert_eq!(list_set_aside(&dev), ["10.1.0.11"]);

    dev.holdfast(&["set-aside", "release", "--all", "--reason", "restore"])
        .expect(0);
    let listed = dev.holdfast(&["set-aside", "list"]).expect(0).out;
    assert!(
        ["10.1.0.11", " never ", "cool-down"]
            .iter()
            .all(|cell| listed.contains(cell)),
        "{listed}"
    );

    dev.holdfast(&["set-aside", "release", "--all"]).expect(0);
    assert_eq!(list_set_aside(&dev), [""; 0]);
}

#[test]
fn a_stateful_set_keeps_its_block_if_its_namespace_is_not_in_the_input() {
    let namespace = "---\napiVersion: v1\nkind: Namespace\nmetadata: {name: shop, annotations: {ipam.antrea.io/ippools: p}}\n";
    let set = "---\napiVersion: apps/v1\nkind: StatefulSet\nmetadata: {name: db, namespace: shop}\nspec: {replicas: 3, template: {}}\n";
    let files = manifests(&[POOL, namespace, set].concat());
    let dev = Dev::start(files.path());

    let alone = manifests(set);
    let applied = run(dev
        .client(&["apply", "--set", "dev", "-f"])
        .arg(alone.path()))
    .expect(0);
    assert!(applied.err.contains("Namespace shop"), "{}", applied.err);
    let held = dev
        .holdfast(&["grant", "list", "-o", "json"])
        .expect(0)
        .json();
    assert_eq!(held["items"].as_array().map(Vec::len), Some(3));
}

#[test]
fn the_flag_sets_the_allocation_order_only_at_bootstrap() {
    let mut group = LocalCluster::start(1, &["--allocation-order=reuse-last"]);
    let read_order = |group: &LocalCluster| {
        group
            .holdfast(&["settings", "get", "-o", "json"])
            .expect(0)
            .json()["allocationOrder"]
            .clone()
    };
    assert_eq!(read_order(&group), "reuse-last");

    group
        .holdfast(&["settings", "set", "--allocation-order=lowest"])
        .expect(0);
    group.kill(0);
    group.start_replica(0);
    assert_eq!(read_order(&group), "lowest");
}
