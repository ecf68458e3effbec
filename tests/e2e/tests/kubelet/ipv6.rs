//! The chart on a cluster without IPv4, with no value that names an IP family.

use std::net::IpAddr;
use std::path::PathBuf;

use holdfast_e2e::case;
use holdfast_e2e::cluster::nodes::Cluster;
use holdfast_e2e::cluster::replicas::chart;
use holdfast_e2e::cluster::traffic::Traffic;
use holdfast_e2e::lan::{Case, Fixture};

pub const CASES: &[Case<Ipv6Only>] = &[case!(async replicas_static_ips_and_egress_ips_work)];

pub struct Ipv6Only(Cluster);

impl Fixture for Ipv6Only {
    fn start(directory: PathBuf) -> Ipv6Only {
        Ipv6Only(Cluster::ipv6_only(directory).with_ordinary_nodes())
    }
}

async fn replicas_static_ips_and_egress_ips_work(Ipv6Only(cluster): &Ipv6Only) {
    // The replicas first use the Pod network and DNS, and then the host network and ClusterIPs.
    let script = r"
        holdfast preflight --kubernetes --helm --local-storage --ipam --egress-gateway
        helm install holdfast deploy/chart -n holdfast --create-namespace --wait \
            --set storage.local.enabled=true,options.HOLDFAST_EGRESS_LEASE=null
        holdfast status --kubernetes
        helm uninstall holdfast -n holdfast --wait --cascade foreground
        helm install holdfast deploy/chart -n holdfast --wait \
            --set storage.local.enabled=true,agent.enabled=true,agent.egressGateway=true \
            --set-file 'agent.networks.00-pods\.conflist=deploy/agent/example/10-pods.conflist'
        kubectl -n holdfast rollout status daemonset/holdfast-agent --timeout 2m
        cd deploy/agent/example
        sed -Ei 's/10\.88\.([0-9]+)\./fd88::\1:/g; s/::0:/::/; s/prefixLength: 16/prefixLength: 64/' db.yaml egress.yaml
        kubectl apply -f db.yaml -f egress.yaml
        kubectl wait egress/db --for condition=IPAssigned --timeout 2m";
    cluster.shell(chart().path(), script).expect(0);
    let ip = |text: &str| text.parse::<IpAddr>().expect("an IP");
    let pods = cluster.example_ips().await;
    assert_eq!(
        pods,
        ["fd88::100:10", "fd88::100:11", "fd88::100:12"].map(ip)
    );
    Traffic::start(cluster, &pods, ip("fd88::200:10")).expect_no_loss();
}
