//! Nodes and volumes are replaced, and nobody runs a command of Holdfast's.

use std::net::IpAddr;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use holdfast_e2e::case;
use holdfast_e2e::cluster::nodes::{Cluster, NODES};
use holdfast_e2e::cluster::replicas::{Replicas, chart};
use holdfast_e2e::cluster::traffic::Traffic;
use holdfast_e2e::cluster::workloads::{is_reachable, pod};
use holdfast_e2e::lan::{Case, Fixture, RUNTIME};
use holdfast_e2e::tools::{HELMS, tool};
use serde_json::{Value, json};

use crate::deployment::{NETWORK, status};
use crate::load::Load;
use crate::wait::eventually;

/// The promised time from a Node's deletion until the next drain may begin.
const NEXT_DRAIN_MAX: Duration = Duration::from_mins(2);
/// Longer than the leader waits before it acts.
const BEYOND_GRACE: Duration = Duration::from_secs(45);
const EGRESS_IP: [u8; 4] = [10, 88, 200, 10];

/// The chart with local storage, static IPs and the gateway.
pub struct LocalStorage(Replicas);

impl Fixture for LocalStorage {
    fn start(directory: PathBuf) -> LocalStorage {
        let cluster = Cluster::without_nodes(directory).with_ordinary_nodes();
        LocalStorage(RUNTIME.block_on(Replicas::deploy_with_helm(cluster)))
    }
}

pub const WITH_LOCAL_STORAGE: &[Case<LocalStorage>] = &[
    case!(async all_nodes_are_replaced_in_turn_under_traffic),
    case!(async a_deleted_claim_returns_to_its_data),
    case!(async a_reimaged_node_without_a_firmware_uuid_says_why_it_is_rejected),
    case!(async one_command_reinstalls_over_the_moved_volumes),
];

/// The manifests, with a StorageClass of Node-local volumes.
pub const WITH_STORAGE_CLASS: &[Case<Replicas>] = &[
    case!(async a_terminating_claim_is_reported_and_gets_its_volume_again),
    case!(async a_returning_node_ends_a_move_to_an_unusable_volume),
    case!(async all_nodes_are_replaced_and_no_volume_is_deleted),
];

/// Failure mode: "A Node is drained and replaced".
async fn all_nodes_are_replaced_in_turn_under_traffic(LocalStorage(replicas): &mut LocalStorage) {
    let ips = replicas.cluster.example_ips().await;
    let load = Load::start(replicas.client(0..3)).await;

    // The first Node comes back last, with the data of the replica that it once ran.
    for (old, new) in [(1, 4), (2, 5), (3, 1)] {
        replace_node(replicas, old, new).await;
        expect_workload(&replicas.cluster, &ips).await;
        Traffic::start(&replicas.cluster, &ips, EGRESS_IP.into()).expect_no_loss();
        load.progress().await;
    }

    println!("{} writes while all Nodes were replaced", load.stop().await);
    replicas
        .cluster
        .on(1, "test -f /var/lib/holdfast/replaced-*/identity")
        .expect(0);
    expect_events_for_each_replica(replicas);
    let upgrade = "helm upgrade holdfast deploy/chart -n holdfast --reuse-values --wait && helm rollback holdfast -n holdfast --wait";
    replicas.cluster.shell(chart().path(), upgrade).expect(0);
}

async fn all_nodes_are_replaced_and_no_volume_is_deleted(replicas: &mut Replicas) {
    let ips = replicas.cluster.example_ips().await;
    let load = Load::start(replicas.client(0..3)).await;
    let first_volumes = replicas.cluster.kube("get pv --output=name");
    for volume in first_volumes.lines() {
        replicas.cluster.kube(&format!(
            r#"patch {volume} --patch={{"spec":{{"persistentVolumeReclaimPolicy":"Delete"}}}}"#
        ));
    }

    for old in NODES {
        replicas.cluster.add_volume(old + 3);
        replace_node(replicas, old, old + 3).await;
        expect_workload(&replicas.cluster, &ips).await;
    }

    println!("{} writes while all Nodes were replaced", load.stop().await);
    expect_events_for_each_replica(replicas);
    for volume in first_volumes.lines() {
        let state = "--output=jsonpath={.status.phase}/{.spec.persistentVolumeReclaimPolicy}";
        assert_eq!(
            replicas.cluster.kube(&format!("get {volume} {state}")),
            "Released/Retain"
        );
    }
}

/// Joins, drains and deletes, as Cluster API does, and waits until the next drain is possible.
async fn replace_node(replicas: &mut Replicas, old: usize, new: usize) {
    join_node(&mut replicas.cluster, new).await;
    let claims = list_claim_uids(replicas);
    replicas.cluster.kube(&format!(
        "drain node{old} --ignore-daemonsets --delete-emptydir-data --timeout=120s"
    ));
    replicas.cluster.cut_power(old);
    if old == 1 {
        tokio::time::sleep(BEYOND_GRACE + Duration::from_secs(10)).await;
        assert_eq!(
            list_claim_uids(replicas),
            claims,
            "a Node that is cordoned and NotReady may return"
        );
    }

    replicas.cluster.kube(&format!("delete node node{old}"));
    let deleted = Instant::now();
    let budget =
        "--namespace=holdfast get pdb/holdfast --output=jsonpath={.status.disruptionsAllowed}";
    eventually("the next drain is possible", async || {
        (replicas.cluster.kube(budget) == "1").then_some(())
    })
    .await;

    println!(
        "node{old} was replaced {:?} after its deletion",
        deleted.elapsed()
    );
    assert!(deleted.elapsed() < NEXT_DRAIN_MAX);
}

async fn join_node(cluster: &mut Cluster, number: usize) {
    cluster.power_on(number);
    cluster.kube(&format!(
        "wait --for=create --timeout=120s node/node{number}"
    ));
    cluster.kube(&format!(
        "wait --for=condition=Ready --timeout=180s node/node{number}"
    ));

    let has_network = async || {
        (cluster
            .on(number, "ls /etc/cni/net.d/*.holdfast.conflist")
            .code
            == 0)
            .then_some(())
    };
    eventually("its agent has installed the network", has_network).await;
}

fn list_claim_uids(replicas: &Replicas) -> String {
    replicas
        .cluster
        .kube("--namespace=holdfast get pvc --output=jsonpath={.items[*].metadata.uid}")
}

async fn expect_workload(cluster: &Cluster, ips: &[IpAddr]) {
    assert_eq!(cluster.example_ips().await, ips);
    for ip in ips {
        eventually("the Pod answers", async || {
            is_reachable(&ip.to_string()).then_some(())
        })
        .await;
    }
}

fn expect_events_for_each_replica(replicas: &Replicas) {
    for reason in ["VolumeReplaced", "MemberReplaced"] {
        let events = replicas.cluster.kube(&format!(
            "--namespace=holdfast get events --field-selector=reason={reason}"
        ));
        println!("{events}");
        assert!(
            (0..3).all(|ordinal| events.contains(&format!(" holdfast-{ordinal}"))),
            "{reason}"
        );
    }
}

async fn list_member_ids(replicas: &Replicas) -> Vec<String> {
    status(replicas)
        .await
        .into_iter()
        .map(|replica| replica.id)
        .collect()
}

/// Failure mode: "A replica's PVC and Pod are deleted".
async fn a_deleted_claim_returns_to_its_data(LocalStorage(replicas): &mut LocalStorage) {
    let before = list_member_ids(replicas).await;

    replicas
        .kubectl(&["delete", "pvc/data-holdfast-2", "pod/holdfast-2"])
        .expect(0);

    assert_eq!(list_member_ids(replicas).await, before);
}

async fn a_reimaged_node_without_a_firmware_uuid_says_why_it_is_rejected(
    LocalStorage(replicas): &mut LocalStorage,
) {
    let number = replicas.node_of("holdfast-2");
    let node = format!("node{number}");
    let before = list_member_ids(replicas).await;
    replicas.cluster.apply(&[pod("resident", "lan", &node)]);
    replicas.cluster.running("resident").await;

    replicas.cluster.cut_power(number);
    replicas.cluster.wipe_disk(number);
    replicas.cluster.power_on(number);

    // These Nodes have no firmware UUID, or all have that of the machine that runs the test.
    let events =
        format!("get events --field-selector=reason=NodeMisconfigured,involvedObject.name={node}");
    let is_reported = async || {
        let listed = replicas.holdfast("node list").out;
        [listed, replicas.cluster.kube(&events)]
            .iter()
            .all(|it| it.contains("firmware UUID"))
            .then_some(())
    };
    eventually("the list and an Event say why", is_reported).await;
    let has_network = async || {
        (replicas
            .cluster
            .on(number, &format!("test -e {NETWORK}"))
            .code
            == 0)
            .then_some(())
    };
    eventually(
        "new Pods wait for Holdfast, and get no IP of the default network",
        has_network,
    )
    .await;

    let is_replaced = async || (list_member_ids(replicas).await[2] != before[2]).then_some(());
    eventually("its replica is a member again", is_replaced).await;
    replicas.rolled_out();
}

/// Failure mode: "Holdfast's Namespace is deleted".
async fn one_command_reinstalls_over_the_moved_volumes(LocalStorage(replicas): &mut LocalStorage) {
    let before = status(replicas).await.remove(0).cluster_id;
    let script = format!(
        "kubectl delete namespace holdfast --timeout=180s
         '{}' install holdfast deploy/chart -n holdfast --create-namespace --wait \\
             --set storage.local.enabled=true,hostNetwork=true,options.HOLDFAST_EGRESS_LEASE=null",
        tool(HELMS[1]).display()
    );
    replicas.cluster.shell(chart().path(), &script).expect(0);

    let status = replicas
        .cluster
        .shell(
            &std::env::temp_dir(),
            "holdfast status --kubernetes -o json",
        )
        .expect(0)
        .json();
    assert_eq!(
        status["items"][0]["clusterId"], before,
        "the volumes have kept the ledger"
    );
}

async fn a_terminating_claim_is_reported_and_gets_its_volume_again(replicas: &mut Replicas) {
    let before = list_member_ids(replicas).await;
    replicas
        .kubectl(&[
            "delete",
            "--wait=false",
            "pvc/data-holdfast-1",
            "pvc/data-holdfast-2",
        ])
        .expect(0);

    let is_reported = async || {
        status(replicas)
            .await
            .iter()
            .any(|replica| {
                replica
                    .warnings
                    .concat()
                    .contains("data-holdfast-2 is Terminating")
            })
            .then_some(())
    };
    eventually("the status warns", is_reported).await;
    let preflight = replicas
        .cluster
        .shell(&std::env::temp_dir(), "holdfast preflight --kubernetes");
    assert!(
        preflight.out.contains("data-holdfast-1 is Terminating"),
        "{preflight:?}"
    );

    replicas
        .kubectl(&["delete", "pod/holdfast-1", "pod/holdfast-2"])
        .expect(0);
    assert_eq!(list_member_ids(replicas).await, before);
}

async fn a_returning_node_ends_a_move_to_an_unusable_volume(replicas: &mut Replicas) {
    let before = list_member_ids(replicas).await;
    let number = replicas.node_of("holdfast-1");
    let volume_name = "--namespace=holdfast get pvc/data-holdfast-1 --ignore-not-found --output=jsonpath={.spec.volumeName}";
    let original = replicas.cluster.kube(&format!(
        "get pv/{} --output=json",
        replicas.cluster.kube(volume_name)
    ));

    let mut volume: Value = serde_json::from_str(&original).expect("it is JSON");
    volume["metadata"] = json!({"name": "unusable"});
    volume["spec"]["claimRef"] = Value::Null;
    volume["spec"]["hostPath"] = Value::Null;
    volume["spec"]["local"] = json!({"path": "/missing"});
    let affinity = &mut volume["spec"]["nodeAffinity"]["required"]["nodeSelectorTerms"][0];
    affinity["matchExpressions"][0]["values"] = json!(["node4"]);
    replicas.cluster.apply(&[volume]);
    join_node(&mut replicas.cluster, 4).await;

    replicas.cluster.kube(&format!(
        "drain node{number} --ignore-daemonsets --delete-emptydir-data --timeout=120s"
    ));
    replicas.cluster.cut_power(number);
    replicas.cluster.kube(&format!("delete node node{number}"));
    eventually("the replica has moved", async || {
        (replicas.cluster.kube(volume_name) == "unusable").then_some(())
    })
    .await;

    join_node(&mut replicas.cluster, number).await;
    let returned = Instant::now();
    assert_eq!(list_member_ids(replicas).await, before);
    println!(
        "the replica was back {:?} after its Node",
        returned.elapsed()
    );
    assert!(returned.elapsed() < Duration::from_mins(1));

    replicas.cluster.kube("delete pv/unusable");
    replicas
        .cluster
        .kube("drain node4 --ignore-daemonsets --delete-emptydir-data --timeout=120s");
    replicas.cluster.cut_power(4);
    replicas.cluster.kube("delete node node4");
}
