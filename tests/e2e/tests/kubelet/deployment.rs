//! The manual's commands bring up three replicas, and Pods with static and egress IPs, on an
//! ordinary cluster. They survive what happens to Pods, Nodes and volumes.

use std::collections::BTreeSet;
use std::path::PathBuf;

use holdfast_api::v1::{StatusRequest, StatusResponse};
use holdfast_e2e::case;
use holdfast_e2e::cluster::nodes::{Cluster, SPARE};
use holdfast_e2e::cluster::replicas::{Replicas, chart};
use holdfast_e2e::cluster::traffic::Traffic;
use holdfast_e2e::cluster::workloads::is_reachable;
use holdfast_e2e::lan::{Case, Fixture, RUNTIME};
use holdfast_e2e::manual::{Page, Terminal};
use holdfast_e2e::tools::{HELMS, tool};
use holdfast_test_support::{Process, ROOT};

use crate::load::Load;
use crate::restore;
use crate::wait::eventually;

/// Where an agent installs the example's network.
pub const NETWORK: &str = "/etc/cni/net.d/00-pods.holdfast.conflist";

/// A cluster into which the manual's commands have installed Holdfast.
pub struct Installed(Replicas);

impl std::ops::Deref for Installed {
    type Target = Replicas;

    fn deref(&self) -> &Replicas {
        &self.0
    }
}

impl std::ops::DerefMut for Installed {
    fn deref_mut(&mut self) -> &mut Replicas {
        &mut self.0
    }
}

impl Fixture for Installed {
    fn start(directory: PathBuf) -> Installed {
        let cluster = Cluster::without_nodes(directory).with_ordinary_nodes();
        Installed(RUNTIME.block_on(Replicas::deploy_with_helm(cluster)))
    }
}

/// The first `bash` block under a heading of the pages on members and on backups.
pub fn documented(heading: &str) -> &'static str {
    let pages = [
        include_str!("../../../../docs/operations/members.md"),
        include_str!("../../../../docs/operations/backup-and-restore.md"),
    ];
    let section = pages
        .into_iter()
        .find_map(|page| page.split_once(&format!("# {heading}\n")))
        .expect(heading)
        .1;
    section
        .split_once("```bash\n")
        .and_then(|(_, rest)| rest.split("```").next())
        .expect("a block")
}

/// Runs a section of a page, and compares the output.
#[track_caller]
pub fn follow_section(replicas: &Replicas, page: &str, heading: &str) {
    let mut terminal = Terminal::new(&replicas.cluster, ROOT.as_ref());
    terminal.follow(&Page::read(page).section(heading));
    terminal.finish();
}

/// The status of each replica, once all three are in one cluster with a leader.
pub async fn status(replicas: &Replicas) -> Vec<StatusResponse> {
    eventually("all three replicas are in one group", async || {
        let mut all = Vec::new();
        for ordinal in 0..3 {
            all.push(
                replicas
                    .client([ordinal])
                    .status(StatusRequest {})
                    .await
                    .ok()?,
            );
        }
        let together =
            |status: &StatusResponse| status.leader.is_some() && status.leader == all[0].leader;
        all.iter().all(together).then_some(all)
    })
    .await
}

/// The name of the replica that leads.
async fn leader(replicas: &Replicas) -> String {
    status(replicas)
        .await
        .remove(0)
        .leader
        .expect("there is one")
}

pub const CASES: &[Case<Installed>] = &[
    case!(async the_example_pods_leave_from_their_egress_ip),
    case!(async a_new_cluster_is_on_disk_and_at_the_newest_version),
    case!(one_replica_runs_on_each_node),
    case!(helm_waits_for_the_job),
    case!(kubectl_shows_what_the_ledger_decides),
    case!(a_kubeconfig_is_enough_to_ask_them),
    case!(async a_rolling_restart_loses_no_write),
    case!(async a_power_cut_stops_one_replica_alone),
    case!(async a_deleted_pod_comes_back_as_the_same_member),
    case!(async restore::from_one_survivor),
    case!(async restore::from_a_large_file_that_is_older_than_a_pod),
    case!(async restore::from_the_archive),
    case!(async deleting_a_dead_node_moves_its_replica),
    case!(async pods_have_kept_their_addresses),
    // This removes what the other cases need.
    case!(async holdfast_is_uninstalled_and_helm_4_installs_it_again),
];

async fn the_example_pods_leave_from_their_egress_ip(replicas: &Replicas) {
    let pods = replicas.cluster.example_ips().await;
    Traffic::start(&replicas.cluster, &pods, [10, 88, 200, 10].into()).expect_no_loss();
}

/// The chart sets a rollback window, and the kubelets have a `/var/lib` of their own in memory.
async fn a_new_cluster_is_on_disk_and_at_the_newest_version(replicas: &Replicas) {
    for node in replicas.cluster.powered() {
        replicas
            .cluster
            .on(node, "test -f /var/lib/holdfast/identity")
            .expect(0);
    }
    for replica in status(replicas).await {
        assert!(
            replica
                .rules
                .as_ref()
                .is_some_and(|it| it.in_force == it.known),
            "{replica:?}"
        );
        assert!(
            replica.warnings.iter().all(|it| !it.contains("can erase")),
            "{replica:?}"
        );
    }
}

fn one_replica_runs_on_each_node(replicas: &Replicas) {
    let nodes: BTreeSet<usize> = (0..3)
        .map(|ordinal| replicas.node_of(&format!("holdfast-{ordinal}")))
        .collect();
    assert_eq!(Vec::from_iter(nodes), replicas.cluster.powered());
}

/// Each revision has a new Job.
fn helm_waits_for_the_job(replicas: &Replicas) {
    let upgrade = "helm upgrade holdfast deploy/chart -n holdfast --reuse-values --wait --wait-for-jobs --atomic";
    replicas.cluster.shell(chart().path(), upgrade).expect(0);
    let succeeded = replicas
        .kubectl(&[
            "get",
            "jobs",
            "--output=jsonpath={.items[*].status.succeeded}",
        ])
        .expect(0)
        .out;
    assert!(succeeded.contains('1'), "{succeeded}");
}

/// Applies the StatefulSet and the Egress `shop`, and waits until their status shows addresses.
fn apply_workload(cluster: &Cluster) {
    cluster
        .kubectl(&[
            "apply",
            "--server-side",
            "-f",
            &format!("{ROOT}/tests/e2e/tests/kubelet/workload.yaml"),
        ])
        .expect(0);
    for (object, decided) in [
        ("reservation/shop", "{.status.phase}=Granted"),
        (
            "egress/shop",
            "{.status.conditions[?(@.type==\"IPAssigned\")].status}=True",
        ),
    ] {
        cluster
            .kubectl(&["wait", "--for=create", "--timeout=60s", object])
            .expect(0);
        cluster
            .kubectl(&[
                "wait",
                &format!("--for=jsonpath={decided}"),
                "--timeout=60s",
                object,
            ])
            .expect(0);
        println!("{}", cluster.kubectl(&["get", object]).expect(0).out);
    }
}

fn kubectl_shows_what_the_ledger_decides(replicas: &Replicas) {
    let cluster = &replicas.cluster;
    apply_workload(cluster);
    let node = cluster
        .kubectl(&[
            "get",
            "egress/shop",
            "--output=jsonpath={.status.egressNode}",
        ])
        .expect(0)
        .out;
    assert!(
        cluster
            .powered()
            .iter()
            .any(|number| node == format!("node{number}")),
        "{node}"
    );
}

fn a_kubeconfig_is_enough_to_ask_them(replicas: &Replicas) {
    apply_workload(&replicas.cluster);
    let directory = tempfile::tempdir().expect("a temporary directory");
    let plugin = directory.path().join("kubectl-holdfast");
    std::os::unix::fs::symlink(holdfast_test_support::binary(), plugin).expect("a link");
    for script in [
        "holdfast reservation list --kubernetes",
        "PATH=$PWD:$PATH kubectl holdfast reservation list",
    ] {
        println!(
            "{}",
            replicas
                .cluster
                .shell(directory.path(), script)
                .expect(0)
                .line("default/shop")
        );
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
    replicas
        .kubectl(&["rollout", "restart", "statefulset/holdfast"])
        .expect(0);
    replicas.rolled_out();
    load.progress().await;
    println!("{} writes around a rolling restart", load.stop().await);
    for logs in &mut former {
        logs.end();
    }
    // A busy machine may cause further elections, so the terms are not counted here. The simulation
    // counts them.
    let is_said = |words: &str| {
        former
            .iter()
            .flat_map(Process::seen)
            .any(|line| line.contains(words))
    };
    assert!(
        is_said("\"transferring leadership\""),
        "no leader has handed its lead over"
    );
}

/// Failure mode: "A follower fails".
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
    let ids = async || {
        status(replicas)
            .await
            .into_iter()
            .map(|replica| replica.id)
            .collect::<Vec<_>>()
    };
    let before = ids().await;
    replicas.kubectl(&["delete", "pod", "holdfast-1"]).expect(0);
    replicas.rolled_out();
    assert_eq!(ids().await, before);
}

async fn deleting_a_dead_node_moves_its_replica(replicas: &mut Replicas) {
    let before = status(replicas).await;
    assert_eq!(replicas.node_of("holdfast-2"), 3);
    replicas.cluster.cut_power(3);
    replicas.cluster.power_on(SPARE);
    let cluster = &replicas.cluster;
    cluster.kube("wait --for=create --timeout=120s node/node4");
    cluster.kube("wait --for=condition=Ready --timeout=120s node/node4");
    let has_network =
        async || (cluster.on(SPARE, &format!("test -e {NETWORK}")).code == 0).then_some(());
    eventually("its agent has installed the network", has_network).await;
    cluster.kube("delete node node3");
    let has_moved = async || {
        let node = replicas
            .kubectl(&[
                "get",
                "pod",
                "holdfast-2",
                "--output=jsonpath={.spec.nodeName}",
            ])
            .out;
        (node == "node4").then_some(())
    };
    eventually("the replica is on the spare Node", has_moved).await;
    replicas.all_ready();
    assert_eq!(replicas.node_of("holdfast-2"), SPARE);
    let after = status(replicas).await;
    assert_eq!(after[2].cluster_id, before[2].cluster_id);
    assert_ne!(
        after[2].id, before[2].id,
        "an id whose data is lost is never used again"
    );
    follow_section(replicas, "docs/operations/members.md", "Verify");
}

async fn pods_have_kept_their_addresses(replicas: &Replicas) {
    for ordinal in 0..3 {
        let address = format!("10.88.100.{}", 10 + ordinal);
        eventually("the Pod answers", async || {
            is_reachable(&address).then_some(())
        })
        .await;
        let shown = async || {
            (replicas.cluster.running(&format!("db-{ordinal}")).await == [&*address]).then_some(())
        };
        eventually("the Pod shows its address", shown).await;
    }
}

async fn holdfast_is_uninstalled_and_helm_4_installs_it_again(replicas: &Replicas) {
    let cluster = &replicas.cluster;
    apply_workload(cluster);
    agents_take_away_what_they_installed(cluster).await;
    let before = status(replicas).await.remove(0).cluster_id;
    // The replicas now get their IPs from the Nodes' own network, and find each other by DNS.
    let script = format!(
        "helm uninstall holdfast -n holdfast --wait --cascade foreground
         kubectl get ippool/pods egress/shop
         '{}' install holdfast deploy/chart -n holdfast --create-namespace --wait --wait-for-jobs --atomic \\
             --set storage.local.enabled=true,options.HOLDFAST_EGRESS_GATEWAY=off",
        tool(HELMS[1]).display()
    );
    cluster.shell(chart().path(), &script).expect(0);
    one_replica_runs_on_each_node(replicas);
    let status = cluster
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

/// Goes back to the Nodes' own network. The Pod `db-0` outlives the network that gave it its
/// address.
async fn agents_take_away_what_they_installed(cluster: &Cluster) {
    let nodes = cluster.powered();
    let have = |file: &str| {
        nodes
            .iter()
            .filter(|node| cluster.on(**node, &format!("test -e {file}")).code == 0)
            .count()
    };
    cluster.kube("delete statefulset/shop --cascade=foreground");
    cluster.kube("scale statefulset/db --replicas=1");
    cluster.kube("--namespace=holdfast set env daemonset/holdfast-agent HOLDFAST_UNINSTALL=true");
    cluster
        .kube("--namespace=holdfast delete pods --selector=app.kubernetes.io/name=holdfast-agent");
    let left = || (have(NETWORK), have("/opt/cni/bin/holdfast-ipam"));
    eventually("only the Node with a Pod has the plugin", async || {
        (left() == (0, 1)).then_some(())
    })
    .await;
    cluster.kube("delete statefulset/db --cascade=foreground");
    eventually("no Node has it", async || (left() == (0, 0)).then_some(())).await;
}
