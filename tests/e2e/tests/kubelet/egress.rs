//! The Egress gateway as an operator deploys it. A host behind the LAN's router sees the Pods of a
//! Deployment.

use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr};
use std::process::Command;
use std::time::{Duration, Instant};

use holdfast_e2e::cluster::nodes::{Cluster, NODES};
use holdfast_e2e::cluster::replicas::{Replicas, manifests};
use holdfast_e2e::cluster::workloads::{is_reachable, pod};
use holdfast_test_support::{eventually_within, run};
use serde_json::{Value, json};
use tokio::net::{TcpListener, UdpSocket};
use tokio::sync::mpsc::{UnboundedReceiver, unbounded_channel};
use tokio::time::timeout;

const EGRESS: Ipv4Addr = Ipv4Addr::new(10, 88, 200, 1);
/// `tests/e2e/cluster/lan` gives the router this address, which is not on the LAN.
const OUTSIDE: Ipv4Addr = Ipv4Addr::new(198, 51, 100, 1);
const PORT: u16 = 7000;
const PATIENCE: Duration = Duration::from_mins(2);
const PAUSE: Duration = Duration::from_millis(500);
/// By how much two failovers may differ, because a Node may take the leader with it. A restart
/// lease lasts 60 s.
const SLACK: Duration = Duration::from_secs(15);

/// Failure mode: "A Node reboots, or all Nodes lose power".
pub async fn an_egress_address_outlasts_a_drain_a_power_cut_and_a_reboot(replicas: &mut Replicas) {
    turn_the_gateway_on(replicas);
    let mut outside = Outside::listen().await;
    replicas.cluster.apply(&pool_and_egress());
    let first = carrier(&replicas.cluster, None).await;
    replicas.cluster.apply(&[senders()]);
    outside.hears_from(NODES).await;
    kube_proxy_serves_a_new_service(replicas, "nftables").await;
    a_pod_that_was_deleted_by_force_keeps_its_source(
        replicas,
        &mut outside,
        first % NODES.len() + 1,
    )
    .await;

    replicas.holdfast(&format!("drain node{first}")).expect(0);
    let second = carrier(&replicas.cluster, Some(first)).await;
    outside.hears_from(NODES).await;

    replicas.holdfast(&format!("undrain node{first}")).expect(0);
    let of_power_cut = lose(replicas, &mut outside, second).await;
    replicas.cluster.power_on(second);
    outside.hears_from(NODES).await;
    replicas.all_ready();

    for node in NODES {
        replicas.cluster.use_iptables_mode(node);
    }
    kube_proxy_serves_a_new_service(replicas, "iptables").await;
    outside.hears_from(NODES).await;

    // Without a graceful node shutdown, the agent gets SIGTERM while the API still has its Pod
    // running.
    let third = carrier(&replicas.cluster, None).await;
    let terminate = "agent=$(pgrep -f '^[^ ]*holdfast agent'); kill $agent; tail --pid=$agent -s 0.02 -f /dev/null";
    replicas.cluster.on(third, terminate).expect(0);
    let of_reboot = lose(replicas, &mut outside, third).await;
    println!(
        "traffic went on {of_power_cut:.1?} after a power cut, and {of_reboot:.1?} after SIGTERM and a power cut"
    );
    assert!(
        of_reboot < of_power_cut + SLACK,
        "a reboot costs more than a power cut"
    );

    replicas.cluster.kube("delete deployment/sender");
    replicas.cluster.power_on(third);
    replicas.all_ready();
}

/// A Node reboots while there is no replica. `Outside` fails the test if a selected Pod leaves with
/// another source.
pub async fn known_pods_restart_with_the_gateway_alone(replicas: &mut Replicas) {
    turn_the_gateway_on(replicas);
    let mut outside = Outside::listen().await;
    replicas.cluster.apply(&pool_and_egress());
    let node = carrier(&replicas.cluster, None).await % NODES.len() + 1;
    replicas
        .cluster
        .apply(&[senders(), pod("unselected", "lan", &format!("node{node}"))]);
    outside.hears_from(NODES).await;
    let unselected = replicas.cluster.running("unselected").await.remove(0);
    let selected = sender_on(&replicas.cluster, node).await;
    let listed = format!("grep -qaF {unselected} /var/lib/holdfast-agent/egress/checkpoint");
    let is_saved = async || (replicas.cluster.on(node, &listed).code == 0).then_some(());
    eventually_within(PATIENCE, PAUSE, "the checkpoint has the Pod", is_saved).await;

    replicas
        .kubectl(&["scale", "statefulset/holdfast", "--replicas=0"])
        .expect(0);
    let pods = ["pod/holdfast-0", "pod/holdfast-1", "pod/holdfast-2"];
    replicas
        .kubectl(&[&["wait", "--for=delete", "--timeout=120s"], &pods[..]].concat())
        .expect(0);
    replicas.cluster.cut_power(node);
    replicas.cluster.power_on(node);
    for address in [&unselected, &selected] {
        eventually_within(PATIENCE, PAUSE, "the Pod is back", async || {
            is_reachable(address).then_some(())
        })
        .await;
    }
    let dropped = "nft list chain inet holdfast unknown | grep 'packets [1-9]'";
    let has_sent = async || (replicas.cluster.on(node, dropped).code == 0).then_some(());
    eventually_within(
        PATIENCE,
        PAUSE,
        "the selected Pod's packets are dropped",
        has_sent,
    )
    .await;

    replicas
        .kubectl(&["scale", "statefulset/holdfast", "--replicas=3"])
        .expect(0);
    replicas.all_ready();
    outside.hears_from(NODES).await;
    replicas.cluster.kube("delete deployment/sender");
}

/// Its kubelet is stopped, so it runs on, and the next leader has only its attachment.
async fn a_pod_that_was_deleted_by_force_keeps_its_source(
    replicas: &Replicas,
    outside: &mut Outside,
    node: usize,
) {
    replicas
        .cluster
        .on(node, "pkill -STOP -x kubelet")
        .expect(0);
    replicas.cluster.kube(&format!(
        "delete pod --force --selector=app=sender --field-selector=spec.nodeName=node{node}"
    ));
    replicas.holdfast("leader transfer").expect(0);
    let has_listed = async || {
        replicas
            .holdfast("egress list -o json")
            .out
            .contains("selectedPods\": 3")
            .then_some(())
    };
    eventually_within(
        PATIENCE,
        PAUSE,
        "the new leader has listed the Pods",
        has_listed,
    )
    .await;
    for _ in 0..10 {
        outside.hears_from([node]).await;
    }
    replicas
        .cluster
        .on(node, "pkill -CONT -x kubelet")
        .expect(0);
    sender_on(&replicas.cluster, node).await;
}

/// Cuts the power of the Egress Node, and returns how long it takes until the other Nodes' Pods are
/// heard again.
async fn lose(replicas: &mut Replicas, outside: &mut Outside, node: usize) -> Duration {
    replicas.cluster.cut_power(node);
    let began = Instant::now();
    carrier(&replicas.cluster, Some(node)).await;
    outside
        .hears_from(NODES.into_iter().filter(|it| *it != node))
        .await;
    began.elapsed()
}

/// Creates another Service for the replicas, and waits until each Node has its rules in this mode,
/// and reaches it.
async fn kube_proxy_serves_a_new_service(replicas: &Replicas, mode: &str) {
    let expose = [
        "expose",
        "service/holdfast",
        "--port=7601",
        &format!("--name={mode}"),
        "--labels=app=new",
    ];
    let address = replicas
        .kubectl(&[&expose[..], &["--output=jsonpath={.spec.clusterIP}"]].concat())
        .expect(0)
        .out;
    let rules = if mode == "iptables" {
        "iptables-save -t nat"
    } else {
        "nft list table ip kube-proxy"
    };
    let script = format!(
        "{rules} | grep -wF {address}; timeout 2 bash -c 'exec 3<> /dev/tcp/{address}/7601'"
    );
    for node in NODES {
        let works = async || (replicas.cluster.on(node, &script).code == 0).then_some(());
        eventually_within(
            PATIENCE,
            PAUSE,
            &format!("node{node} has the Service in {mode} mode"),
            works,
        )
        .await;
    }
    replicas.kubectl(&["delete", "service", mode]).expect(0);
}

fn turn_the_gateway_on(replicas: &Replicas) {
    let directory = manifests();
    // Three Nodes share this machine, so an agent may not run for seconds.
    let lease = json!({"name": "HOLDFAST_EGRESS_LEASE", "value": "8s"});
    let patch =
        json!([{"op": "add", "path": "/spec/template/spec/containers/0/env/-", "value": lease}]);
    let kustomization = json!({
        "resources": ["deploy/agent"],
        "components": ["deploy/options/egress-gateway"],
        "patches": [{"target": {"kind": "StatefulSet"}, "patch": patch.to_string()}],
    });
    std::fs::write(
        directory.path().join("kustomization.yaml"),
        kustomization.to_string(),
    )
    .expect("writes");
    replicas
        .cluster
        .shell(directory.path(), "kubectl apply --server-side -k .")
        .expect(0);
    // This is faster than one agent after the other.
    replicas
        .kubectl(&[
            "delete",
            "pods",
            "--selector=app.kubernetes.io/name=holdfast-agent",
        ])
        .expect(0);
    replicas.all_ready();
}

fn pool_and_egress() -> [Value; 2] {
    let pool = json!({"ipRanges": [{"start": EGRESS, "end": EGRESS}], "nodeSelector": {}});
    let egress = json!({"appliedTo": {"podSelector": {"matchLabels": {"app": "sender"}}}, "externalIPPool": "out"});
    [("ExternalIPPool", pool), ("Egress", egress)].map(|(kind, spec)| {
        json!({"apiVersion": "crd.antrea.io/v1beta1", "kind": kind, "metadata": {"name": "out"}, "spec": spec})
    })
}

/// A Deployment with a Pod on each Node. Each Pod sends a datagram at once, opens a connection,
/// which takes an answer, and from then on sends the name of its Node five times a second.
fn senders() -> Value {
    let to = format!("{OUTSIDE}/{PORT}");
    // The image has no `sleep`, so the script waits for data that never comes.
    let script = format!(
        "echo > /dev/udp/{to}; exec 3<> /dev/tcp/{to} || exit
         while true; do echo -n $NODE > /dev/udp/{to}; read -t 0.2 < /dev/udp/{to}; done"
    );
    let mut pod = pod("sender", "lan", "");
    let selector = json!({"matchLabels": pod["metadata"]["labels"]});
    let apart = json!([{"topologyKey": "kubernetes.io/hostname", "labelSelector": selector}]);
    pod["spec"]["affinity"] =
        json!({"podAntiAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": apart}});
    pod["spec"]["containers"] = json!([{
        "name": "sender",
        "image": "localhost/bash:1",
        "args": ["-c", script],
        "env": [{"name": "NODE", "valueFrom": {"fieldRef": {"fieldPath": "spec.nodeName"}}}],
    }]);
    let template = json!({"metadata": pod["metadata"], "spec": pod["spec"]});
    let spec = json!({"replicas": NODES.len(), "selector": selector, "template": template});
    json!({"apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": "sender"}, "spec": spec})
}

/// The IP of the sender on a Node. A Pod sends before the kubelet reports its IP, and an earlier
/// case's sender may still be terminating.
async fn sender_on(cluster: &Cluster, node: usize) -> String {
    let list = format!(
        "get pods --selector=app=sender --field-selector=spec.nodeName=node{node} --output=json"
    );
    eventually_within(PATIENCE, PAUSE, "the sender has an IP", async || {
        let pods: Value = serde_json::from_str(&cluster.kube(&list)).expect("JSON");
        let pod = pods["items"]
            .as_array()?
            .iter()
            .find(|pod| pod["metadata"]["deletionTimestamp"].is_null())?;
        pod["status"]["podIP"].as_str().map(str::to_owned)
    })
    .await
}

/// Waits until the status names another Node than `former`, and the router finds the address on
/// that Node.
async fn carrier(cluster: &Cluster, former: Option<usize>) -> usize {
    let router = std::net::UdpSocket::bind("0.0.0.0:0").expect("a socket");
    eventually_within(
        PATIENCE,
        PAUSE,
        "the router finds the address where the status says",
        async || {
            let named = cluster.kube("get egress/out --output=jsonpath={.status.egressNode}");
            let node = NODES
                .into_iter()
                .find(|node| named == format!("node{node}") && Some(*node) != former)?;
            // The router asks for a neighbour only when it has a packet for it.
            router.send_to(&[], (EGRESS, 9)).ok()?;
            let known =
                run(Command::new("ip").args(["neighbour", "show", &EGRESS.to_string()])).out;
            known
                .contains(&format!("02:88:00:00:00:0{node}"))
                .then_some(node)
        },
    )
    .await
}

/// The source and the text of every datagram and connection. A Pod would reach this host with its
/// own address, too.
struct Outside(UnboundedReceiver<(IpAddr, String)>);

impl Outside {
    async fn listen() -> Outside {
        let datagrams = UdpSocket::bind((OUTSIDE, PORT))
            .await
            .expect("the port is free");
        let connections = TcpListener::bind((OUTSIDE, PORT))
            .await
            .expect("the port is free");
        let (record, recorded) = unbounded_channel();
        tokio::spawn(async move {
            let mut text = [0; 16];
            loop {
                let (length, source) = tokio::select! {
                    datagram = datagrams.recv_from(&mut text) => datagram.expect("a datagram"),
                    connection = connections.accept() => (0, connection.expect("a connection").1),
                    () = record.closed() => return,
                };
                if record
                    .send((
                        source.ip(),
                        String::from_utf8_lossy(&text[..length]).into_owned(),
                    ))
                    .is_err()
                {
                    return;
                }
            }
        });
        Outside(recorded)
    }

    /// Waits for a new datagram of the Pod on each of these Nodes. Everything until then must have
    /// the egress IP.
    async fn hears_from(&mut self, nodes: impl IntoIterator<Item = usize>) {
        for _ in 0..self.0.len() {
            self.next_text().await;
        }
        let mut silent: BTreeSet<String> = nodes
            .into_iter()
            .map(|node| format!("node{node}"))
            .collect();
        let hear_all = async {
            while !silent.is_empty() {
                silent.remove(&self.next_text().await);
            }
        };
        let heard = timeout(PATIENCE, hear_all).await;
        assert!(heard.is_ok(), "nothing arrives from the Pods on {silent:?}");
    }

    async fn next_text(&mut self) -> String {
        let (source, text) = self.0.recv().await.expect("it listens");
        assert_eq!(source, EGRESS, "the source of {text:?}");
        text
    }
}
