//! Floating IPs from the ExternalIPPool `out`. The Pods have their own IPs from the IPPool `pods`.

use std::collections::BTreeMap;

use holdfast_k8s_translate::annotations::{
    COOL_DOWN, FIXED, FLOATING, FLOATING_IPS, FLOATING_POOLS, IDENTITY, NAMESPACES, POOLS, QUOTA,
    STRICT, WHEN_DELETED,
};
use holdfast_statemachine::Action;
use holdfast_statemachine::row::AllocationOrder;
use serde_json::{Value, json};

use super::cluster::Cluster;
use super::manifests::{self, back_up, text};
use super::new_ledger;
use crate::in_memory::InMemory;
use crate::ledger::Ledger;

/// Long enough for another ledger to get the Lease.
const TAKEOVER_SECONDS: u32 = 70;

fn build_ledger(generation: u32) -> InMemory {
    new_ledger(AllocationOrder::Lowest, generation)
}

fn build_pool() -> Value {
    let mut pool = manifests::infrastructure(false).swap_remove(2);
    pool["metadata"]["annotations"] = json!({FLOATING: "true"});
    pool
}

fn build_set(name: &str, replicas: u32) -> Value {
    let template =
        json!({"labels": {"owner": name}, "annotations": {POOLS: "pods", FLOATING_POOLS: "out"}});
    json!({
        "apiVersion": "apps/v1", "kind": "StatefulSet",
        "metadata": {"name": name, "namespace": "db", "labels": {"owner": name}},
        "spec": {"replicas": replicas, "template": {"metadata": template, "spec": {}}},
    })
}

fn build_pod(name: &str, mut annotations: Value) -> Value {
    annotations[POOLS] = "pods".into();
    annotations[FLOATING_POOLS] = "out".into();
    manifests::pod(&json!({"name": name, "namespace": "db", "annotations": annotations}))
}

async fn start_cluster(ledger: InMemory, objects: Vec<Value>) -> Cluster {
    let mut cluster = Cluster::new(ledger);
    cluster.create(manifests::node());
    cluster.create(manifests::infrastructure(false).swap_remove(0));
    cluster.start().await;
    for object in objects {
        cluster.create(object);
        cluster.run_for(8).await;
    }
    cluster
}

/// Deletes the StatefulSets and Pods whose names begin with a text.
async fn delete_all(cluster: &mut Cluster, prefix: &str) {
    for object in [cluster.list("StatefulSet"), cluster.list("Pod")].concat() {
        if text(&object, "/metadata/name").starts_with(prefix) {
            cluster.delete(&object).await;
        }
    }
    cluster.run_for(8).await;
}

/// The floating IP of each Pod in the ledger.
fn read_ips(cluster: &Cluster) -> BTreeMap<String, String> {
    cluster.ledger.read(|ledger| {
        let all = ledger.list_floating_ips().into_iter();
        all.map(|ip| (ip.pod.name.to_string(), ip.address.to_string()))
            .collect()
    })
}

#[track_caller]
fn expect_warning(cluster: &Cluster, owner: &str, words: &str) {
    let warnings = cluster.list_warnings(owner);
    assert!(
        warnings.iter().any(|(_, note)| note.contains(words)),
        "{words}: {warnings:?}"
    );
}

#[tokio::test(start_paused = true)]
async fn running_pods_have_their_floating_ips_when_adoption_ends() {
    let objects = vec![
        build_pool(),
        build_set("old", 1),
        build_pod("older", json!({})),
    ];
    let mut cluster = start_cluster(build_ledger(0), objects).await;
    let backup = cluster.ledger.restore_copy();

    // The backup has other holders for the first two IPs.
    delete_all(&mut cluster, "old").await;
    for object in [
        build_set("a", 1),
        build_pod("bare", json!({})),
        build_pod("pg", json!({WHEN_DELETED: "1h"})),
        build_set("b", 2),
    ] {
        cluster.create(object);
        cluster.run_for(8).await;
    }
    let before = read_ips(&cluster);
    assert_eq!(before.len(), 5, "{before:?}");

    for ledger in [backup, build_ledger(1)] {
        cluster.replace_ledger(ledger).await;
        cluster.run_for(TAKEOVER_SECONDS).await;
        assert_eq!(
            read_ips(&cluster),
            before,
            "{:?}",
            cluster.list_warnings("bare")
        );
        cluster.ledger.read(|ledger| {
            let ended = ledger.tables().adoption().unwrap().stamp.revision;
            for ip in ledger.list_floating_ips() {
                assert!(ip.placed.revision.max(ip.pod.changed) < ended, "{ip:?}");
            }
        });
    }
}

#[tokio::test(start_paused = true)]
async fn an_edited_annotation_takes_no_floating_ip_of_another_owner() {
    let edits = [
        ("p", "10.3.0.10"),
        ("q", "10.3.0.80"),
        ("r", "10.3.0.80"),
        ("s", "10.1.0.80"),
    ];
    let mut objects = vec![build_pool(), build_set("z", 1)];
    objects.extend(edits.map(|(name, _)| build_pod(name, json!({}))));
    let mut cluster = start_cluster(build_ledger(0), objects).await;

    cluster.stop();
    for (name, ip) in edits {
        cluster.edit(&build_pod(name, json!({})), |pod| {
            pod["metadata"]["annotations"][FLOATING_IPS] = ip.into();
        });
    }
    cluster.replace_ledger(build_ledger(1)).await;
    cluster.run_for(TAKEOVER_SECONDS).await;

    let ips = read_ips(&cluster);
    assert_eq!(ips["z-0"], "10.3.0.10");
    for (name, ip) in edits {
        assert_ne!(ips[name], ip);
        expect_warning(&cluster, name, "not imported");
    }
}

#[tokio::test(start_paused = true)]
async fn fixed_ips_are_split_between_the_interface_and_the_floating_ip() {
    let mut set = build_set("a", 1);
    set["spec"]["template"]["metadata"]["annotations"][FIXED] = "10.1.0.50,10.3.0.50".into();
    let pod = build_pod("bare", json!({FIXED: "10.1.0.60,10.3.0.60"}));
    // The StatefulSet is older than its pool.
    let cluster = start_cluster(build_ledger(0), vec![set, build_pool(), pod]).await;

    let pods = cluster.list("Pod");
    for (pod, last) in [(&pods[0], 50), (&pods[1], 60)] {
        assert_eq!(pod["status"]["podIP"], format!("10.1.0.{last}"));
        assert_eq!(
            pod["metadata"]["annotations"][FLOATING_IPS],
            format!("10.3.0.{last}")
        );
    }
}

/// Failure mode: "The objects are restored in a new cluster".
#[tokio::test(start_paused = true)]
async fn headroom_retention_and_records_apply_to_floating_ips() {
    let mut first = build_set("a", 2);
    first["metadata"]["annotations"] = json!({"holdfast.dev/headroom": "2", WHEN_DELETED: "1h"});
    let objects = vec![build_pool(), first.clone(), build_set("b", 1)];
    let mut cluster = start_cluster(build_ledger(0), objects).await;
    assert_eq!(read_ips(&cluster)["b-0"], "10.3.0.14");

    delete_all(&mut cluster, "a").await;
    for set in [build_set("c", 1), first] {
        cluster.create(set);
        cluster.run_for(8).await;
    }
    assert_eq!(read_ips(&cluster)["a-0"], "10.3.0.10");

    let second = back_up(&cluster.list("StatefulSet")[1]);
    let restored = start_cluster(build_ledger(1), vec![build_pool(), second]).await;
    assert_eq!(read_ips(&restored)["b-0"], "10.3.0.14");
}

#[tokio::test(start_paused = true)]
async fn a_floating_ip_passes_to_the_next_pod_of_its_identity() {
    let identity = json!({WHEN_DELETED: "1h", IDENTITY: "pg"});
    let objects = vec![
        build_pool(),
        build_pod("old", identity.clone()),
        build_pod("new", identity),
    ];
    let mut cluster = start_cluster(build_ledger(0), objects).await;
    assert_eq!(json!(read_ips(&cluster)), json!({"old": "10.3.0.10"}));

    delete_all(&mut cluster, "old").await;
    assert_eq!(json!(read_ips(&cluster)), json!({"new": "10.3.0.10"}));
}

#[tokio::test(start_paused = true)]
async fn a_closed_pool_gives_no_floating_ip_and_says_why() {
    for (key, value, words) in [
        (FLOATING, "false", "lacks the annotation"),
        (NAMESPACES, "team=other", "team=other"),
        (QUOTA, "1", "quota"),
    ] {
        let mut pool = build_pool();
        pool["metadata"]["annotations"][key] = value.into();
        let objects = vec![
            pool,
            build_set("a", 1),
            build_set("b", 1),
            build_pod("bare", json!({})),
        ];
        let cluster = start_cluster(build_ledger(0), objects).await;

        assert_eq!(read_ips(&cluster).len(), usize::from(key == QUOTA), "{key}");
        expect_warning(&cluster, "b", words);
        expect_warning(&cluster, "bare", words);
    }
}

#[tokio::test(start_paused = true)]
async fn a_pod_that_yields_its_floating_ip_keeps_its_interface_and_is_refused_once() {
    let pods = ["stuck", "rival"]
        .map(|name| build_pod(name, json!({WHEN_DELETED: "1h", FIXED: "10.3.0.50"})));
    let mut cluster = start_cluster(build_ledger(0), [&[build_pool()], &pods[..]].concat()).await;
    let count_acceptances = |cluster: &Cluster| {
        let made = cluster.api.made().borrow().clone();
        made.iter()
            .filter(|request| request.body["reason"] == "Accepted")
            .count()
    };
    let before = count_acceptances(&cluster);

    // The IP is then set aside for the first Pod's name, so the second goes on waiting.
    report_progress(&mut cluster).await;

    expect_warning(&cluster, "stuck", "yields its floating IP");
    assert_eq!(count_acceptances(&cluster), before);
    assert_eq!(
        cluster
            .ledger
            .read(|ledger| ledger.tables().attachments().len()),
        2
    );
}

/// A pool with one IPv6 address.
fn build_ipv6_pool() -> Value {
    let mut pool = build_pool();
    pool["metadata"]["name"] = "six".into();
    pool["spec"]["ipRanges"] = json!([{"start": "fd03::10", "end": "fd03::10"}]);
    pool
}

/// A Pod whose own IP is from another IPAM, because two Pods of one identity could not both run.
fn build_pod_in(name: &str, pools: &str, mut annotations: Value) -> Value {
    annotations[FLOATING_POOLS] = pools.into();
    manifests::pod(&json!({"name": name, "namespace": "db", "annotations": annotations}))
}

/// Reports that the Pods named `stuck…` have not started, and that the others run.
async fn report_progress(cluster: &mut Cluster) {
    for pod in cluster.list("Pod") {
        let (phase, state) = if text(&pod, "/metadata/name").starts_with("stuck") {
            ("Pending", "waiting")
        } else {
            ("Running", "running")
        };
        cluster.edit(&pod, |pod| {
            pod["status"]["phase"] = phase.into();
            pod["status"]["containerStatuses"] = json!([{"state": {state: {}}}]);
        });
    }
    cluster.run_for(70).await;
}

#[tokio::test(start_paused = true)]
async fn a_pod_keeps_its_floating_ip_from_a_rival_that_cannot_have_its_second_family() {
    let mut closed = build_ipv6_pool();
    closed["metadata"]["annotations"][NAMESPACES] = "team=other".into();
    let full = vec![build_ipv6_pool(), build_pod_in("other", "six", json!({}))];
    let fixed = json!({FIXED: "10.3.0.50"});
    let shared = json!({IDENTITY: "primary", WHEN_DELETED: "1h"});

    // The ledger reports only that the first IP is held.
    for obstacle in [vec![closed], full] {
        for claim in [&fixed, &shared] {
            let stuck = build_pod_in("stuck", "out", claim.clone());
            let rival = build_pod_in("rival", "out,six", claim.clone());
            let objects = [&[build_pool()], &obstacle[..], &[stuck, rival]].concat();
            let mut cluster = start_cluster(build_ledger(0), objects).await;

            let address = read_ips(&cluster)["stuck"].parse().unwrap();
            let read_grant = |cluster: &Cluster| {
                cluster
                    .ledger
                    .read(|ledger| ledger.tables().grants().get(&address))
            };
            let before = read_grant(&cluster);
            report_progress(&mut cluster).await;
            assert_eq!(read_grant(&cluster), before, "{claim} with {obstacle:?}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn pods_yield_if_that_gives_a_rival_both_families() {
    let [four, six, both] =
        ["10.3.0.50", "fd03::10", "10.3.0.50,fd03::10"].map(|ips| json!({FIXED: ips}));
    let shared = json!({IDENTITY: "primary", WHEN_DELETED: "1h"});
    let pair = |claim: &Value| {
        Vec::from(["stuck", "rival"].map(|name| build_pod_in(name, "out,six", claim.clone())))
    };
    let trio = vec![
        build_pod_in("stuck-4", "out", four.clone()),
        build_pod_in("stuck-6", "six", six),
        build_pod_in("rival", "out,six", both),
    ];

    for pods in [pair(&four), pair(&shared), trio] {
        let objects = [&[build_pool(), build_ipv6_pool()], &pods[..]].concat();
        let mut cluster = start_cluster(build_ledger(0), objects).await;
        assert!(!read_ips(&cluster).contains_key("rival"));

        report_progress(&mut cluster).await;
        let holders = cluster.ledger.read(|ledger| {
            let all = ledger.list_floating_ips().into_iter();
            all.map(|ip| ip.pod.name.to_string()).collect::<Vec<_>>()
        });
        assert_eq!(holders, ["rival"; 2], "{pods:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_pod_yields_once_its_rivals_second_pool_has_room() {
    let objects = vec![
        build_pool(),
        build_ipv6_pool(),
        build_pod_in("other", "six", json!({})),
        build_pod("stuck", json!({FIXED: "10.3.0.50"})),
        build_pod_in("rival", "out,six", json!({FIXED: "10.3.0.50"})),
    ];
    let mut cluster = start_cluster(build_ledger(0), objects).await;
    report_progress(&mut cluster).await;
    assert!(read_ips(&cluster).contains_key("stuck"));

    delete_all(&mut cluster, "other").await;
    cluster.run_for(70).await;
    assert!(read_ips(&cluster).into_keys().eq(["rival"]));
}

#[tokio::test(start_paused = true)]
async fn a_pod_yields_only_once_while_its_ips_are_set_aside() {
    let [pool, six] = [build_pool(), build_ipv6_pool()];
    let mut strict = six.clone();
    strict["metadata"]["annotations"][COOL_DOWN] = "5m".into();
    strict["metadata"]["annotations"][STRICT] = "true".into();
    let mut limited = pool.clone();
    limited["metadata"]["annotations"][QUOTA] = "1".into();

    let fixed = json!({FIXED: "10.3.0.50"});
    let retained = json!({FIXED: "10.3.0.50", WHEN_DELETED: "5m"});
    let shared = |ip| json!({FIXED: ip, IDENTITY: "primary", WHEN_DELETED: "5m"});
    let cases = [
        ([&pool, &six], "out,six", [retained.clone(), retained]),
        ([&pool, &strict], "out,six", [fixed.clone(), fixed]),
        (
            [&limited, &six],
            "out",
            ["10.3.0.50", "10.3.0.51"].map(shared),
        ),
    ];

    for (pools, named, [of_stuck, of_rival]) in cases {
        let mut objects = Vec::from(pools.map(Value::clone));
        objects.push(build_pod_in("stuck", named, of_stuck));
        objects.push(build_pod_in("rival", named, of_rival));
        let mut cluster = start_cluster(build_ledger(0), objects.clone()).await;
        report_progress(&mut cluster).await;

        let read_revision = |cluster: &Cluster| *cluster.ledger.revision().borrow();
        let before = read_revision(&cluster);
        cluster.run_for(70).await;
        assert_eq!(read_revision(&cluster), before, "{objects:?}");

        // The stand-in's ledger has no clock that would end the cool-downs.
        let set_aside = cluster.ledger.read(|ledger| {
            let listed = ledger.list_set_aside(..);
            listed.map(|(address, _)| address).collect()
        });
        cluster
            .ledger
            .apply(vec![Action::ReleaseSetAside(set_aside)]);
        cluster.run_for(40).await;
        let warnings = cluster.list_warnings("rival");
        assert!(read_ips(&cluster).into_keys().eq(["rival"]), "{warnings:?}");
    }
}
