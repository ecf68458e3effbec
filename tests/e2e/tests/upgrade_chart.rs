//! The manual's `helm upgrade` and `helm rollback`, from the chart and the image of the last release,
//! on real kubelets. TCP and UDP of both IP families pass through Egresses and floating IPs all the
//! time, and every timeout has its default.

use std::iter::zip;
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use holdfast_e2e::case;
use holdfast_e2e::cluster::nodes::{Cluster, NODES};
use holdfast_e2e::cluster::traffic::Traffic;
use holdfast_e2e::cluster::workloads::{pod, set_of};
use holdfast_e2e::lab::host::ip;
use holdfast_e2e::lan::{self, Fixture, Suite};
use holdfast_e2e::manual::{Page, Terminal};
use holdfast_e2e::tools::last_release::{self, CLUSTER_VERSION};
use holdfast_e2e::tools::{HELMS, tool};
use holdfast_statemachine::rules::NEWEST;
use holdfast_test_support::{ROOT, eventually};
use serde_json::{Value, json};

const VERSION: &str = env!("CARGO_PKG_VERSION");
const NETWORK: &str =
    r"--set-file 'agent.networks.00-pods\.conflist=deploy/agent/example/10-pods.conflist'";
/// The blocks of the LAN that the dual-stack pools use.
const FLOATING_BLOCK: u8 = 201;
const EGRESS_BLOCK: u8 = 202;

fn main() -> ExitCode {
    lan::main_serially(vec![
        Suite::new::<Site>(
            "chart-local",
            &[case!(async the_last_release_on_local_storage)],
        ),
        Suite::new::<Site>(
            "chart-pod-network",
            &[case!(async the_last_release_in_the_pod_network_with_helm_4)],
        ),
        Suite::new::<Site>(
            "chart-stopped",
            &[case!(async everything_is_stopped_and_started_on_the_same_data)],
        ),
    ])
}

async fn the_last_release_in_the_pod_network_with_helm_4(site: &mut Site) {
    site.helm = HELMS[1];
    site.cluster.add_storage_class();
    site.install("--set agent.ipam=false");
    site.upgrade_and_roll_back().await;
}

/// Failure mode: "Holdfast is upgraded".
async fn the_last_release_on_local_storage(site: &Site) {
    site.install(&format!("--set storage.local.enabled=true {NETWORK}"));
    site.upgrade_and_roll_back().await;

    let mut terminal = Terminal::new(&site.cluster, ROOT.as_ref());
    terminal.follow(&Page::read("docs/operations/upgrade.md").section("Verify"));
    terminal.finish();
}

/// An older release needs these commands. The tier `apiserver` runs them over the chart of 0.1.0.
async fn everything_is_stopped_and_started_on_the_same_data(site: &Site) {
    site.install(&format!("--set storage.local.enabled=true {NETWORK}"));
    let pods = site.cluster.example_ips().await;
    Traffic::start(&site.cluster, &pods, [10, 88, 200, 10].into()).expect_no_loss();

    site.shell(documented("From an older release"));
    site.shell("kubectl -n holdfast rollout status statefulset,daemonset --timeout 3m");
    site.expect_versions(VERSION, CLUSTER_VERSION).await;

    site.shell("kubectl scale statefulset/db --replicas=4");
    site.cluster.running("db-3").await;
    assert_eq!(site.cluster.example_ips().await, pods);
    Traffic::start(&site.cluster, &pods, [10, 88, 200, 10].into()).expect_no_loss();
}

/// The first `bash` block under a heading of the page on upgrades.
fn documented(heading: &str) -> &'static str {
    let text = include_str!("../../../docs/operations/upgrade.md");
    let section = text.split_once(&format!("# {heading}\n")).expect(heading).1;
    section
        .split_once("```bash\n")
        .and_then(|(_, rest)| rest.split("```").next())
        .expect("a block")
}

/// An IPv4 and an IPv6 address of the LAN.
fn build_ips(block: u8, last: u8) -> [IpAddr; 2] {
    [
        [10, 88, block, last].into(),
        [0xfd88, 0, 0, 0, 0, 0, block.into(), last.into()].into(),
    ]
}

/// A cluster, and its operator's version of Helm.
struct Site {
    cluster: Cluster,
    helm: &'static str,
}

impl Fixture for Site {
    fn start(directory: PathBuf) -> Site {
        Site {
            cluster: Cluster::dual_stack(directory).with_ordinary_nodes(),
            helm: HELMS[0],
        }
    }
}

impl Site {
    #[track_caller]
    fn shell(&self, script: &str) -> String {
        let script = format!(
            "helm() {{ '{}' \"$@\"; }}\n{script}",
            tool(self.helm).display()
        );
        self.cluster.shell(Path::new(ROOT), &script).expect(0).out
    }

    /// Installs the last release as its own manual says, and applies the example manifests.
    fn install(&self, values: &str) {
        let [image, deploy] =
            ["holdfast.tar", "deploy"].map(|name| last_release::binary().with_file_name(name));
        std::fs::copy(image, self.cluster.directory.join("images/released.tar")).expect("copies");
        for node in NODES {
            self.cluster
                .on(
                    node,
                    "ctr --namespace k8s.io image import /run/cluster/images/released.tar",
                )
                .expect(0);
        }
        let deploy = deploy.display();
        self.shell(&format!(
            "helm install holdfast '{deploy}/chart' -n holdfast --create-namespace --wait \
                 --set agent.enabled=true,agent.egressGateway=true {values}
             kubectl -n holdfast rollout status daemonset/holdfast-agent --timeout 2m
             kubectl apply -f deploy/agent/example/db.yaml -f deploy/agent/example/egress.yaml"
        ));
    }

    /// Starts a StatefulSet with a dual-stack Pod on each Node, so that one shares its Node with the
    /// leader and one with each egress IP. Returns the Pods' IPs, IPv4 first.
    async fn start_spread_pods(&self, name: &str, annotations: Value) -> Vec<[IpAddr; 2]> {
        let mut template = self.cluster.in_networks("host-local", pod(name, "", ""));
        template["metadata"]["annotations"] = annotations;
        template["spec"]["topologySpreadConstraints"] = json!([{
            "maxSkew": 1,
            "topologyKey": "kubernetes.io/hostname",
            "whenUnsatisfiable": "DoNotSchedule",
            "labelSelector": {"matchLabels": {"app": name}},
        }]);
        self.cluster.apply(&[set_of(3, &template)]);

        let mut pods = Vec::new();
        for ordinal in 0..3 {
            let addresses = self.cluster.running(&format!("{name}-{ordinal}")).await;
            pods.push([0, 1].map(|family| ip(&addresses[family])));
        }
        pods
    }

    /// Creates a pool of each family, with the IPs 10 to 19 of a block of the LAN.
    fn create_pools(&self, name: &str, block: u8, annotations: &Value) -> [String; 2] {
        let names = [4, 6].map(|family| format!("{name}{family}"));
        let first = build_ips(block, 10);
        let last = build_ips(block, 19);

        self.cluster.apply(&[0, 1].map(|family| {
            json!({
                "apiVersion": "crd.antrea.io/v1beta1",
                "kind": "ExternalIPPool",
                "metadata": {"name": names[family], "annotations": annotations},
                "spec": {"ipRanges": [{"start": first[family], "end": last[family]}], "nodeSelector": {}},
            })
        }));
        names
    }

    /// Returns each IP of the Pods with its floating IP.
    async fn start_floating_pods(&self) -> Vec<(IpAddr, IpAddr)> {
        let opt_in = json!({"holdfast.dev/floating": "true"});
        let pools = self.create_pools("floating", FLOATING_BLOCK, &opt_in);
        let annotations = json!({"holdfast.dev/floating-ip-pools": pools.join(",")});

        let pods = self.start_spread_pods("web", annotations).await;
        let with_floating_ips =
            |(own, last): ([IpAddr; 2], u8)| zip(own, build_ips(FLOATING_BLOCK, last));
        zip(pods, 10..).flat_map(with_floating_ips).collect()
    }

    /// Starts Pods that a dual-stack Egress selects. Returns each of their IPs with its egress IP.
    async fn start_egress_pods(&self) -> Vec<(IpAddr, IpAddr)> {
        let pools = self.create_pools("egress", EGRESS_BLOCK, &json!({}));
        let egress_ips = build_ips(EGRESS_BLOCK, 10);
        self.cluster.apply(&[json!({
            "apiVersion": "crd.antrea.io/v1beta1",
            "kind": "Egress",
            "metadata": {"name": "client"},
            "spec": {
                "appliedTo": {"podSelector": {"matchLabels": {"app": "client"}}},
                "externalIPPools": pools,
                "egressIPs": egress_ips,
            },
        })]);

        let pods = self.start_spread_pods("client", json!({})).await;
        let with_egress_ips = |own: [IpAddr; 2]| zip(own, egress_ips);
        pods.into_iter().flat_map(with_egress_ips).collect()
    }

    async fn upgrade_and_roll_back(&self) {
        let pods = self.cluster.example_ips().await;
        let egress_pods = self.start_egress_pods().await;
        let floating_pods = self.start_floating_pods().await;

        for (heading, version, cluster_version) in [
            ("Upgrade with Helm", VERSION, CLUSTER_VERSION),
            ("Roll back", last_release::TAG, CLUSTER_VERSION),
            ("Upgrade with Helm", VERSION, CLUSTER_VERSION),
            ("End the rollback window", VERSION, NEWEST),
        ] {
            let mut traffic = Traffic::start(&self.cluster, &pods, [10, 88, 200, 10].into());
            for &(pod, egress_ip) in &egress_pods {
                traffic.add_egress_ip(&self.cluster, pod, egress_ip);
            }
            for &(pod, floating_ip) in &floating_pods {
                traffic.add_floating_ip(&self.cluster, pod, floating_ip);
            }

            self.shell(documented(heading));
            self.expect_versions(version, cluster_version).await;
            println!(
                "{heading}: {} round trips, none lost",
                traffic.expect_no_loss()
            );
        }

        self.shell("kubectl scale statefulset/db --replicas=4");
        self.cluster.running("db-3").await;
        assert_eq!(self.cluster.example_ips().await, pods);
    }

    /// Checks the Pods, the CRDs and the cluster version. A rollback keeps the CRDs that kubectl
    /// has installed.
    async fn expect_versions(&self, version: &str, cluster_version: u32) {
        let pods = "kubectl -n holdfast get pods -l 'app.kubernetes.io/name in (holdfast, holdfast-agent)'";
        let images = self.shell(&format!(
            "{pods} -o jsonpath='{{.items[*].spec.containers[0].image}}'"
        ));
        assert_eq!(
            images,
            vec![format!("docker.io/library/holdfast:{version}"); 6].join(" ")
        );
        // Helm 3 does not wait for the last agent.
        self.shell("kubectl -n holdfast rollout status daemonset/holdfast-agent --timeout 2m");
        if version == VERSION {
            self.shell("kubectl diff --server-side --field-manager=holdfast -k deploy/crds");
        }
        let is_window_open = version == VERSION && cluster_version < NEWEST;
        eventually("the status shows the versions", async || {
            let text = self.shell("holdfast status --kubernetes -o json");
            let status: Value = serde_json::from_str(&text).expect("JSON");
            let is_right =
                |it: &&Value| it["version"] == version && it["rules"]["inForce"] == cluster_version;
            let count = status["items"].as_array()?.iter().filter(is_right).count();
            (count == 3 && text.contains("--rollback-window") == is_window_open).then_some(())
        })
        .await;
    }
}
