//! Finds the Nodes on which the replicas run, so that the witnesses do not die with the quorum.

use std::collections::BTreeSet;
use std::time::Duration;

use holdfast_gateway_core::KubernetesView;
use holdfast_raft::Node;
use holdfast_statemachine::Name;
use tokio::time::sleep;

/// A replica seldom moves, and a wrong answer costs only availability.
const INTERVAL: Duration = Duration::from_secs(2);

/// After a pause, returns a host for each voter: the Node of its Pod, or else its own IP or name.
pub async fn find_replica_hosts(node: &Node, view: &dyn KubernetesView) -> BTreeSet<Name> {
    sleep(INTERVAL).await;

    let mut hosts = BTreeSet::new();
    for member in node
        .members()
        .await
        .into_iter()
        .filter(|member| member.voter)
    {
        let host = parse_host(&member.id.address);
        let pod = match parse_pod(host) {
            Some((namespace, name)) => view.explain_pod(namespace, name).await.ok().flatten(),
            None => None,
        };
        hosts.insert(pod.map_or_else(|| host.into(), |pod| pod.node));
    }
    hosts
}

fn parse_host(address: &str) -> &str {
    let host = address.rsplit_once(':').map_or(address, |(host, _)| host);
    host.trim_matches(['[', ']'])
}

/// The Namespace and the name in a StatefulSet Pod's `POD.SERVICE.NAMESPACE.svc`.
fn parse_pod(host: &str) -> Option<(&str, &str)> {
    match host.split('.').collect::<Vec<_>>()[..] {
        [name, _, namespace, "svc", ..] => Some((namespace, name)),
        _ => None,
    }
}

#[test]
fn an_address_names_a_pod_or_a_host() {
    for (address, host, pod) in [
        (
            "h-0.peers.ns.svc:7601",
            "h-0.peers.ns.svc",
            Some(("ns", "h-0")),
        ),
        (
            "h-1.peers.ns.svc.cluster.local:1",
            "h-1.peers.ns.svc.cluster.local",
            Some(("ns", "h-1")),
        ),
        ("10.0.0.1:7601", "10.0.0.1", None),
        ("[fd00::1]:7601", "fd00::1", None),
        ("node1:7601", "node1", None),
    ] {
        assert_eq!((parse_host(address), parse_pod(host)), (host, pod));
    }
}
