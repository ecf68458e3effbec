//! What an operator applies brings up three replicas, and Pods with addresses. They survive what happens to Pods, Nodes
//! and volumes.

use std::collections::BTreeSet;

use holdfast_api::Client;
use holdfast_api::v1::{StatusRequest, StatusResponse};
use holdfast_e2e::case;
use holdfast_e2e::cluster::nodes::{Cluster, NODES};
use holdfast_e2e::cluster::replicas::Replicas;
use holdfast_e2e::cluster::workloads::is_reachable;
use holdfast_e2e::lan::Case;
use holdfast_test_support::{Process, ROOT};

use crate::load::Load;
use crate::wait::eventually;

/// The status of each replica, once all three are in one group with a leader.
async fn status(replicas: &Replicas) -> Vec<StatusResponse> {
    eventually("all three replicas are in one group", async || {
        let mut all = Vec::new();
        for ordinal in 0..3 {
            all.push(replicas.client([ordinal]).status(StatusRequest {}).await.ok()?);
        }
        let together = |status: &StatusResponse| status.leader.is_some() && status.leader == all[0].leader;
        all.iter().all(together).then_some(all)
    })
    .await
}

/// The name of the replica that leads.
async fn leader(replicas: &Replicas) -> String {
    status(replicas).await.remove(0).leader.expect("there is one")
}

pub const CASES: &[Case<Replicas>] = &[
    case!(one_replica_runs_on_each_node),
    case!(async clients_reach_them_by_their_service),
    case!(kubectl_shows_what_the_ledger_decides),
    case!(a_kubeconfig_is_enough_to_ask_them),
    case!(async a_rolling_restart_loses_no_write),
    case!(async a_power_cut_stops_one_replica_alone),
    case!(async a_deleted_pod_comes_back_as_the_same_member),
    case!(async a_replica_without_its_volume_waits_to_be_replaced),
    case!(async the_documented_steps_begin_a_group_from_one_survivor),
    case!(async pods_have_kept_their_addresses),
    // This removes what the other cases need.
    case!(async holdfast_is_uninstalled_and_helm_installs_it_again),
];

fn one_replica_runs_on_each_node(replicas: &Replicas) {
    let nodes: BTreeSet<usize> = (0..3).map(|ordinal| replicas.node_of(&format!("holdfast-{ordinal}"))).collect();
    assert_eq!(nodes, NODES.into());
}

async fn clients_reach_them_by_their_service(replicas: &Replicas) {
    let client = Client::with_access(["holdfast.holdfast.svc:7601"], &replicas.access).expect("an endpoint");
    eventually("kube-proxy knows the replicas", async || client.status(StatusRequest {}).await.ok()).await;
}

/// Applies the StatefulSet and the Egress `shop`, and waits until their status shows addresses.
fn apply_workload(cluster: &Cluster) {
    cluster
        .kubectl(&["apply", "--server-side", "-f", &format!("{ROOT}/tests/e2e/tests/kubelet/workload.yaml")])
        .expect(0);
    for (object, decided) in [
        ("reservation/shop", "{.status.phase}=Granted"),
        ("egress/shop", "{.status.conditions[?(@.type==\"IPAssigned\")].status}=True"),
    ] {
        cluster.kubectl(&["wait", "--for=create", "--timeout=60s", object]).expect(0);
        cluster.kubectl(&["wait", &format!("--for=jsonpath={decided}"), "--timeout=60s", object]).expect(0);
        println!("{}", cluster.kubectl(&["get", object]).expect(0).out);
    }
}

fn kubectl_shows_what_the_ledger_decides(replicas: &Replicas) {
    let cluster = &replicas.cluster;
    apply_workload(cluster);
    let node = cluster.kubectl(&["get", "egress/shop", "--output=jsonpath={.status.egressNode}"]).expect(0).out;
    assert!(NODES.iter().any(|number| node == format!("node{number}")), "{node}");
}

fn a_kubeconfig_is_enough_to_ask_them(replicas: &Replicas) {
    apply_workload(&replicas.cluster);
    let directory = tempfile::tempdir().expect("a temporary directory");
    let plugin = directory.path().join("kubectl-holdfast");
    std::os::unix::fs::symlink(holdfast_test_support::binary(), plugin).expect("a link");
    for script in ["holdfast reservation list --kubernetes", "PATH=$PWD:$PATH kubectl holdfast reservation list"] {
        println!("{}", replicas.cluster.shell(directory.path(), script).expect(0).line("default/shop"));
    }
}

async fn a_rolling_restart_loses_no_write(replicas: &Replicas) {
    let before = status(replicas).await;
    // These read the logs of the Pods until they end.
    let mut former: Vec<Process> = before
        .iter()
        .map(|replica| ["--namespace=holdfast", "logs", "--follow", &replica.name])
        .map(|logs| Process::start(&mut replicas.cluster.kubectl_command(&logs)))
        .collect();
    for logs in &mut former {
        // One that began later could follow the next Pod of that name.
        logs.line(|line| line.contains("\"started\""));
    }
    let load = Load::start(replicas.client(0..3)).await;
    load.progress().await;
    replicas.kubectl(&["rollout", "restart", "statefulset/holdfast"]).expect(0);
    replicas.rolled_out();
    load.progress().await;
    println!("{} writes around a rolling restart", load.stop().await);
    for logs in &mut former {
        logs.end();
    }
    // A busy machine may cause further elections, so the terms are not counted here. The simulation counts them.
    let is_said = |words: &str| former.iter().flat_map(Process::seen).any(|line| line.contains(words));
    assert!(is_said("\"transferring leadership\""), "no leader has handed its lead over");
}

async fn a_power_cut_stops_one_replica_alone(replicas: &mut Replicas) {
    let leader = leader(replicas).await;
    let node = replicas.node_of(&leader);
    let load = Load::start(replicas.client(0..3)).await;
    load.progress().await;
    replicas.cluster.cut_power(node);
    load.progress().await;
    replicas.cluster.power_on(node);
    status(replicas).await;
    println!("{} writes around a power cut", load.stop().await);
    replicas.rolled_out();
}

async fn a_deleted_pod_comes_back_as_the_same_member(replicas: &Replicas) {
    let ids = async || status(replicas).await.into_iter().map(|replica| replica.id).collect::<Vec<_>>();
    let before = ids().await;
    replicas.kubectl(&["delete", "pod", "holdfast-1"]).expect(0);
    replicas.rolled_out();
    assert_eq!(ids().await, before);
}

async fn a_replica_without_its_volume_waits_to_be_replaced(replicas: &Replicas) {
    let before = status(replicas).await;
    // This replica would form a group with others that are empty, too.
    let node = replicas.node_of("holdfast-0");
    // The scheduler may overlook a volume that appears while it tries to place the Pod.
    replicas.cluster.add_volume(node);
    // The claim is deleted with the Pod that uses it.
    replicas.kubectl(&["delete", "persistentvolumeclaim/data-holdfast-0", "--wait=false"]).expect(0);
    replicas.kubectl(&["delete", "pod", "holdfast-0"]).expect(0);
    let replace = eventually("it names the command", async || {
        let status = replicas.client([0]).status(StatusRequest {}).await.ok()?;
        let command = |warning: &String| Some(warning.split_once("`holdfast ")?.1.split_once('`')?.0.to_owned());
        status.warnings.iter().find_map(command)
    })
    .await;
    assert_eq!(replace, "member replace holdfast-0");
    // The replica answers before its kubelet has noticed that it runs.
    let logged = async || replicas.kubectl(&["logs", "holdfast-0"]).out.contains(&replace).then_some(());
    eventually("its log names the command, too", logged).await;
    // Until the cluster's DNS has the new Pod's address, the leader does not find it.
    let in_pod = format!("exec holdfast-0 -- holdfast {replace}");
    let replaces = async || {
        let ran = replicas.kubectl(&in_pod.split(' ').collect::<Vec<_>>());
        println!("{}{}", ran.out, ran.err);
        // An attempt whose answer came too late may have done it.
        (ran.code == 0 || ran.err.contains("there is nothing to replace")).then_some(())
    };
    eventually("the command works in its Pod", replaces).await;
    replicas.rolled_out();
    let after = status(replicas).await;
    assert_eq!(after[0].cluster_id, before[0].cluster_id);
    assert_ne!(after[0].id, before[0].id, "an id whose data is lost is never used again");
}

async fn the_documented_steps_begin_a_group_from_one_survivor(replicas: &Replicas) {
    let page = include_str!("../../../../docs/operations.md");
    let steps = page.split_once("```bash\n").and_then(|(_, rest)| rest.split("```").next()).expect("a block");
    let directory = tempfile::tempdir().expect("a temporary directory");
    std::fs::write(directory.path().join("steps"), steps).expect("writes");
    let held = || replicas.holdfast("reservation list -o json").expect(0).json()["items"].take();
    let (before, former) = (held(), status(replicas).await.remove(0).cluster_id);
    for lost in ["holdfast-1", "holdfast-2"] {
        replicas.cluster.add_volume(replicas.node_of(lost));
    }
    println!("{}", replicas.cluster.shell(directory.path(), "timeout 240 bash -euo pipefail steps").expect(0).out);
    replicas.rolled_out();
    let after = status(replicas).await.remove(0);
    assert!(after.cluster_id != former && after.members.iter().filter(|it| it.voter).count() == 3, "{after:?}");
    assert_eq!(held(), before);
}

async fn pods_have_kept_their_addresses(replicas: &Replicas) {
    for ordinal in 0..3 {
        let address = format!("10.88.100.{}", 10 + ordinal);
        eventually("the Pod answers", async || is_reachable(&address).then_some(())).await;
        let shown = async || (replicas.cluster.running(&format!("db-{ordinal}")).await == [&*address]).then_some(());
        eventually("the Pod shows its address", shown).await;
    }
}

async fn holdfast_is_uninstalled_and_helm_installs_it_again(replicas: &Replicas) {
    apply_workload(&replicas.cluster);
    agents_take_away_what_they_installed(&replicas.cluster).await;
    helm_installs_a_group_in_the_place_of_this_one(replicas);
}

/// Moves to host-local. The Pod `db-0` outlives the network that gave it its address.
async fn agents_take_away_what_they_installed(cluster: &Cluster) {
    let have =
        |file: &str| NODES.iter().filter(|node| cluster.on(**node, &format!("test -e {file}")).code == 0).count();
    cluster.kube("delete statefulset/shop --cascade=foreground");
    cluster.kube("scale statefulset/db --replicas=1");
    for node in NODES {
        cluster.on(node, "cp /run/networks/host-local/* /etc/cni/net.d").expect(0);
    }
    cluster.kube("--namespace=holdfast set env daemonset/holdfast-agent HOLDFAST_UNINSTALL=true");
    cluster.kube("--namespace=holdfast delete pods --selector=app.kubernetes.io/name=holdfast-agent");
    let left = || (have("/etc/cni/net.d/10-pods.holdfast.conflist"), have("/opt/cni/bin/holdfast-ipam"));
    eventually("only the Node with a Pod has the plugin", async || (left() == (0, 1)).then_some(())).await;
    cluster.kube("delete statefulset/db --cascade=foreground");
    eventually("no Node has it", async || (left() == (0, 0)).then_some(())).await;
}

fn helm_installs_a_group_in_the_place_of_this_one(replicas: &Replicas) {
    let cluster = &replicas.cluster;
    // The Job has removed itself.
    cluster
        .kubectl(&["delete", "--ignore-not-found", "--timeout=300s", "-k", &format!("{ROOT}/deploy/agent")])
        .expect(0);
    cluster.kubectl(&["get", "ippool/pods", "egress/shop"]).expect(0);
    for number in NODES {
        cluster.add_volume(number);
    }
    cluster.kubectl(&["create", "namespace", "holdfast"]).expect(0);
    cluster.kubectl(&["label", "namespace", "holdfast", "pod-security.kubernetes.io/enforce=restricted"]).expect(0);
    let root = holdfast_e2e::cluster::replicas::manifests();
    let chart = format!("{}/deploy/chart", root.path().display());
    cluster.helm(&["install", "holdfast", &chart, "--namespace", "holdfast"]).expect(0);
    replicas.rolled_out();
    one_replica_runs_on_each_node(replicas);
    let members = cluster.shell(&std::env::temp_dir(), "holdfast member list --kubernetes").expect(0);
    println!("{}", members.line("holdfast-2"));
}
