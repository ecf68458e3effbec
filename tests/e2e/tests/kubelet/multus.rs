//! The networks of the manual's page on Multus, beyond the page's own steps, with the stand-ins of
//! `cluster/multus`.

use holdfast_e2e::cluster::nodes::{Cluster, NODES};
use holdfast_e2e::cluster::replicas::Replicas;
use holdfast_e2e::cluster::workloads::{is_reachable, pod, set_of};
use serde_json::{Value, json};

use crate::wait::eventually;

/// The first manifest under a heading.
fn documented(heading: &str) -> &'static str {
    let section = include_str!("../../../../docs/multus.md")
        .split_once(&format!("# {heading}\n"))
        .expect(heading)
        .1;
    section
        .split_once("```yaml\n")
        .and_then(|(_, rest)| rest.split("```").next())
        .expect("a block")
}

/// Gives each Node an `eth1` on the LAN.
///
/// It must not answer ARP for the Node's IP. Unlike a network card, it gets its frames through the
/// bridge, and the Node's connections to a Service hang if their replies arrive that way.
pub fn add_second_interfaces(cluster: &Cluster) {
    let script = "ip link add eth1 link pods type macvlan mode bridge
                  echo 1 > /proc/sys/net/ipv4/conf/eth1/arp_ignore
                  ip link set eth1 up";

    for node in NODES {
        cluster.on(node, script).expect(0);
    }
}

pub fn apply(cluster: &Cluster, manifests: &str) {
    let script = format!("kubectl apply -f - << 'END'\n{manifests}END");
    cluster.shell(&cluster.directory, &script).expect(0);
}

fn run(cluster: &Cluster, script: &str) -> String {
    let printed = cluster.shell(&cluster.directory, script).expect(0).out;
    println!("{printed}");
    printed
}

/// The addresses that a Pod has beside the default network, once it runs.
pub async fn addresses(cluster: &Cluster, name: &str) -> Vec<String> {
    cluster.running(name).await;
    let pod: Value =
        serde_json::from_str(&cluster.kube(&format!("get pod {name} -o json"))).expect("is JSON");
    let status = pod["metadata"]["annotations"]["k8s.v1.cni.cncf.io/network-status"]
        .as_str()
        .expect("is written");
    let status: Vec<Value> = serde_json::from_str(status).expect("is JSON");
    status[1..]
        .iter()
        .map(|it| it["ips"][0].as_str().expect("an address").to_owned())
        .collect()
}

async fn replaced(cluster: &Cluster, name: &str) -> Vec<String> {
    cluster.kube(&format!("delete pod {name}"));
    addresses(cluster, name).await
}

pub async fn each_multus_network_has_a_block_and_an_import_renumbers_nothing(replicas: &Replicas) {
    let cluster = &replicas.cluster;
    cluster.install_multus();
    add_second_interfaces(cluster);
    let joining = |name: &str| {
        let mut pod = cluster.in_networks("multus", pod(name, "", ""));
        pod["metadata"]["annotations"] = json!({"k8s.v1.cni.cncf.io/networks": "legacy"});
        pod
    };
    let old = set_of(2, &joining("old"));
    let single = joining("single");
    let new = joining("new");
    apply(cluster, documented("Moving from whereabouts"));
    cluster.apply(&[old, single]);
    the_example(replicas).await;

    let mut before = Vec::new();
    for name in ["old-0", "old-1", "single"] {
        before.push(addresses(cluster, name).await.remove(0));
    }
    let printed = run(
        cluster,
        "holdfast import default/legacy --apply; kubectl get reservations",
    );
    assert!(
        printed.contains("10.92.0.239") && before.iter().all(|address| printed.contains(address))
    );
    cluster.apply(&[new]);
    let fresh = addresses(cluster, "new").await.remove(0);
    assert!(!before.contains(&fresh), "{fresh} is in use");
    assert_eq!(replaced(cluster, "old-1").await, [&*before[1]]);
    let history = replicas
        .holdfast(&format!("history {}", before[1]))
        .expect(0)
        .out;
    assert!(
        history.contains("Attached") && history.contains("old@legacy ordinal 1"),
        "{history}"
    );
    assert_eq!(replaced(cluster, "old-0").await, [&*before[0]]);
    // A second interface on the LAN would answer ARP for the egress IPs of later cases.
    for node in NODES {
        cluster.on(node, "ip link delete eth1").expect(0);
    }
}

async fn the_example(replicas: &Replicas) {
    let cluster = &replicas.cluster;
    let ours =
        "      runtimeClassName: multus\n      terminationGracePeriodSeconds: 1\n      containers:";
    apply(
        cluster,
        &documented("Example").replace("      containers:", ours),
    );
    let printed = run(
        cluster,
        "kubectl rollout status statefulset/kafka; kubectl get reservation kafka",
    );
    assert!(printed.contains("backup: 10.91.0.10-10.91.0.11; replication: 10.89.0.10-10.89.0.11"));
    assert_eq!(
        addresses(cluster, "kafka-1").await,
        ["10.89.0.11", "10.91.0.11"]
    );
    assert!(is_reachable("10.89.0.11"));

    let networks = json!([{"name": "backup", "namespace": "default", "interface": "slow"}, {"name": "replication"}]);
    let template =
        json!({"metadata": {"annotations": {"k8s.v1.cni.cncf.io/networks": networks.to_string()}}});
    let patch = json!({"spec": {"template": template, "updateStrategy": {"type": "OnDelete", "rollingUpdate": null}}});
    cluster
        .kubectl(&[
            "patch",
            "statefulset/kafka",
            "--type=merge",
            "--patch",
            &patch.to_string(),
        ])
        .expect(0);
    cluster
        .kube("wait --for=jsonpath={.status.observedGeneration}=2 --timeout=60s statefulset/kafka");
    assert_eq!(
        replaced(cluster, "kafka-1").await,
        ["10.91.0.11", "10.89.0.11"]
    );

    cluster.kube("delete statefulset kafka");
    eventually("both blocks are released", async || {
        (replicas.holdfast("reservation get kafka").code == 1).then_some(())
    })
    .await;
    let history = replicas
        .holdfast("history --reservation default/kafka --ordinal 1")
        .expect(0);
    assert!(
        history.line("10.89.0.11").contains("kafka@replication")
            && history.line("10.91.0.11").contains("@backup")
    );
}
