//! A rollback or an uninstall that removes agents, or one of their features, leaves a working
//! network.

use std::net::{IpAddr, UdpSocket};
use std::path::PathBuf;
use std::time::Duration;

use holdfast_api::gateway::LONG_RESTART_LEASE;
use holdfast_e2e::case;
use holdfast_e2e::cluster::nodes::Cluster;
use holdfast_e2e::cluster::replicas::chart;
use holdfast_e2e::cluster::traffic::{Traffic, bind_in_pod};
use holdfast_e2e::cluster::workloads::pod;
use holdfast_e2e::lan::{Case, Fixture};
use holdfast_test_support::eventually_within;

use crate::deployment::NETWORK;
use crate::wait::eventually;

const EGRESS_IP: [u8; 4] = [10, 88, 200, 10];
const BOTH_FEATURES: &str = "--set agent.enabled=true,agent.ipam=true,agent.egressGateway=true \
    --set-file 'agent.networks.00-pods\\.conflist=deploy/agent/example/10-pods.conflist'";

/// The tests' chart sets a lease, which is an error without the gateway.
const NO_GATEWAY: &str = "--set storage.local.enabled=true,options.HOLDFAST_EGRESS_LEASE=null";

/// Revision 1 has no agents. Each case ends with a cluster that has none.
pub struct Controller(Cluster);

impl Fixture for Controller {
    fn start(directory: PathBuf) -> Controller {
        let cluster = Cluster::without_nodes(directory).with_ordinary_nodes();
        helm(
            &cluster,
            &format!("install holdfast deploy/chart --create-namespace --wait {NO_GATEWAY}"),
        );
        Controller(cluster)
    }
}

pub const CASES: &[Case<Controller>] = &[
    case!(async a_rollback_to_a_revision_without_agents_restores_the_network),
    case!(async only_the_removal_of_a_feature_cleans_it_up),
    case!(async an_uninstall_lets_all_pods_reach_the_outside),
];

#[track_caller]
fn helm(cluster: &Cluster, words: &str) {
    cluster
        .shell(
            chart().path(),
            &format!("helm --namespace holdfast {words}"),
        )
        .expect(0);
}

/// Turns on both features, and returns the IPs of the example's Pods once they leave from their
/// egress IP.
async fn start_agents(cluster: &Cluster, more_values: &str) -> Vec<IpAddr> {
    let values = format!("--set storage.local.enabled=true {BOTH_FEATURES} {more_values}");
    helm(
        cluster,
        &format!("upgrade --install holdfast deploy/chart --wait {values}"),
    );
    wait_for_agents(cluster);
    cluster
        .shell(
            chart().path(),
            "kubectl apply -f deploy/agent/example/db.yaml -f deploy/agent/example/egress.yaml",
        )
        .expect(0);

    let ips = cluster.example_ips().await;
    Traffic::start(cluster, &ips, EGRESS_IP.into()).expect_no_loss();
    ips
}

fn wait_for_agents(cluster: &Cluster) {
    cluster.kube("--namespace=holdfast rollout status daemonset/holdfast-agent --timeout=180s");
}

async fn wait_until_agents_are_gone(cluster: &Cluster) {
    let agents = "--namespace=holdfast get pods --selector=app.kubernetes.io/name=holdfast-agent --output=name";
    eventually("the agents are gone", async || {
        cluster.kube(agents).is_empty().then_some(())
    })
    .await;
}

/// How many Nodes have Holdfast's network, and how many its nftables tables.
fn count_leftovers(cluster: &Cluster) -> (usize, usize) {
    let count = |test: &str| {
        cluster
            .powered()
            .into_iter()
            .filter(|node| cluster.on(*node, test).code == 0)
            .count()
    };
    (
        count(&format!("test -e {NETWORK}")),
        count("nft list tables | grep holdfast"),
    )
}

fn reaches_outside(cluster: &Cluster, pod: IpAddr) -> bool {
    let server = UdpSocket::bind("198.51.100.1:0").expect("the router has this address");
    server
        .set_read_timeout(Some(Duration::from_secs(3)))
        .expect("it is a socket");
    let client = bind_in_pod(cluster, pod);
    client
        .set_read_timeout(Some(Duration::from_secs(3)))
        .expect("it is a socket");

    let echo = || {
        client.send_to(b"?", server.local_addr()?)?;
        server.send_to(b"!", server.recv_from(&mut [0])?.1)?;
        client.recv(&mut [0])
    };
    echo().is_ok()
}

async fn start_new_pod(cluster: &Cluster, name: &str) -> IpAddr {
    cluster.apply(&[pod(name, "lan", "")]);
    cluster.running(name).await[0].parse().expect("an IP")
}

async fn expect_working_network(cluster: &Cluster, selected: &[IpAddr], new_pod: &str) {
    wait_until_agents_are_gone(cluster).await;
    assert_eq!(count_leftovers(cluster), (0, 0));

    let new = start_new_pod(cluster, new_pod).await;
    for ip in selected.iter().chain([&new]) {
        assert!(reaches_outside(cluster, *ip), "{ip}");
    }
}

async fn a_rollback_to_a_revision_without_agents_restores_the_network(
    Controller(cluster): &Controller,
) {
    let selected = start_agents(cluster, "").await;

    helm(cluster, "rollback holdfast 1 --wait");

    expect_working_network(cluster, &selected, "after-rollback").await;
    cluster.kube("--namespace=holdfast rollout status statefulset/holdfast --timeout=180s");
    helm(cluster, "rollback holdfast 2 --wait");
    Traffic::start(cluster, &selected, EGRESS_IP.into()).expect_no_loss();
    helm(cluster, "rollback holdfast 1 --wait");
    wait_until_agents_are_gone(cluster).await;
}

async fn only_the_removal_of_a_feature_cleans_it_up(Controller(cluster): &Controller) {
    let selected = start_agents(cluster, "").await;

    // An agent that gets no answer stops and leaves everything, and none starts after it.
    cluster.kube("--namespace=holdfast delete rolebinding holdfast-agent");
    cluster.kube("--namespace=holdfast delete daemonset holdfast-agent");
    wait_until_agents_are_gone(cluster).await;
    assert_eq!(count_leftovers(cluster), (3, 3));

    // Nor does a restart remove anything.
    start_agents(cluster, "").await;
    let traffic = Traffic::start(cluster, &selected, EGRESS_IP.into());
    cluster.kube("--namespace=holdfast rollout restart daemonset/holdfast-agent");
    wait_for_agents(cluster);
    traffic.expect_no_loss();

    helm(
        cluster,
        &format!(
            "upgrade holdfast deploy/chart --wait {BOTH_FEATURES} {NO_GATEWAY},agent.egressGateway=false"
        ),
    );
    wait_for_agents(cluster);
    assert_eq!(count_leftovers(cluster), (3, 0));
    assert!(selected.iter().all(|ip| reaches_outside(cluster, *ip)));

    let selected = start_agents(cluster, "--set agent.egressAfterRemoval=drop").await;
    let unselected = start_new_pod(cluster, "before-dropped").await;
    eventually("its agent lets the Pod pass", async || {
        reaches_outside(cluster, unselected).then_some(())
    })
    .await;

    helm(cluster, "uninstall holdfast --wait");
    wait_until_agents_are_gone(cluster).await;
    assert_eq!(count_leftovers(cluster), (0, 3));

    // No agent can tell whether an Egress selects a new Pod, so it waits for as long as in an outage.
    let new = start_new_pod(cluster, "beside-dropped").await;
    assert!(!reaches_outside(cluster, new));
    assert!(reaches_outside(cluster, unselected));
    for ip in &selected {
        eventually("its traffic is dropped once the lease ends", async || {
            (!reaches_outside(cluster, *ip)).then_some(())
        })
        .await;
    }

    eventually_within(
        LONG_RESTART_LEASE + Duration::from_secs(10),
        Duration::from_secs(5),
        "the new Pod passes",
        async || reaches_outside(cluster, new).then_some(()),
    )
    .await;

    assert!(selected.iter().all(|ip| !reaches_outside(cluster, *ip)));
}

/// Failure mode: "Holdfast is uninstalled".
async fn an_uninstall_lets_all_pods_reach_the_outside(Controller(cluster): &Controller) {
    let selected = start_agents(cluster, "").await;

    helm(cluster, "uninstall holdfast --wait");

    expect_working_network(cluster, &selected, "after-uninstall").await;
}
