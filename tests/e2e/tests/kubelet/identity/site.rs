//! The README's install on Nodes whose Pod range is so small that each IP is reused at once.

use std::path::PathBuf;

use holdfast_e2e::cluster::nodes::Cluster;
use holdfast_e2e::cluster::replicas::checkout;
use holdfast_e2e::cluster::talkers::{Judge, Role, Talker};
use holdfast_e2e::lab::host::{Host, MAIN, of_pools};
use holdfast_e2e::lab::objects::POOLS;
use holdfast_e2e::lan::Fixture;
use holdfast_e2e::tools::tool;
use serde_json::{Value, json};
use tempfile::TempDir;

pub const NODES: [u8; 3] = [1, 2, 3];
/// A Node's other two IPs are for a replica and the DNS.
const PODS_PER_NODE: usize = 3;
const SETTLED: &str = "kubectl -n kube-system rollout status deployment/coredns --timeout=5m
    kubectl -n holdfast rollout status statefulset/holdfast --timeout=5m
    kubectl -n holdfast rollout status daemonset/holdfast-agent --timeout=5m";

#[derive(Clone, Copy, Debug)]
pub enum Kind {
    Selected,
    Floating,
    /// Nothing selects it, but its Node cannot tell that from its Namespace.
    Neighbour,
    Stranger,
}

pub const KINDS: [Kind; 4] = [
    Kind::Selected,
    Kind::Floating,
    Kind::Neighbour,
    Kind::Stranger,
];

pub struct Site {
    pub cluster: Cluster,
    pub judge: Judge,
    /// The Pods that should run.
    pub talkers: Vec<Talker>,
    checkout: TempDir,
    created: usize,
    floating: u8,
}

impl Fixture for Site {
    fn start(directory: PathBuf) -> Site {
        Host::Router.shell("../cluster/cni/outside");
        let cluster = Cluster::without_nodes(directory);
        let judge = Judge::start(&cluster, env!("CARGO_BIN_EXE_talker"));
        cluster.add_image(
            "localhost/coredns:1",
            "coredns.tar",
            &tool("coredns").display().to_string(),
            &[],
        );

        let mut site = Site {
            cluster: cluster.with_small_range(),
            judge,
            talkers: Vec::new(),
            checkout: checkout(),
            created: 0,
            floating: 1,
        };
        site.install();

        let nodes = NODES.into_iter().flat_map(|node| [node; PODS_PER_NODE]);
        let kinds = KINDS.into_iter().cycle();
        let (talkers, pods): (Vec<_>, Vec<_>) = nodes
            .zip(kinds)
            .map(|(node, kind)| site.plan(node, kind))
            .unzip();
        site.cluster.apply(&pods);
        site.judge.await_traffic(&talkers);
        site.talkers = talkers;
        site
    }
}

impl Site {
    fn install(&self) {
        let dns = concat!(
            env!("CARGO_MANIFEST_DIR"),
            "/tests/kubelet/identity/dns.yaml"
        );
        self.shell(&format!(
            "kubectl apply -f {dns}
            kubectl create namespace shop
            kubectl create namespace other
            helm install holdfast deploy/chart -n holdfast --create-namespace --wait --timeout=8m \
                --set storage.local.enabled=true,agent.egressGateway=true"
        ));

        let ranges = [
            ("10.88.200.1", "10.88.200.254"),
            ("fd88::e:1", "fd88::e:fe"),
        ];
        let pools = POOLS.into_iter().zip(ranges).map(|(name, (start, end))| {
            json!({
                "apiVersion": "crd.antrea.io/v1beta1",
                "kind": "ExternalIPPool",
                "metadata": {"name": name, "annotations": {"holdfast.dev/floating": "true"}},
                "spec": {"ipRanges": [{"start": start, "end": end}], "nodeSelector": {}},
            })
        });
        let applied_to = json!({
            "namespaceSelector": {"matchLabels": {"kubernetes.io/metadata.name": "shop"}},
            "podSelector": {"matchLabels": {"app": "selected"}},
        });
        let egress = json!({
            "apiVersion": "crd.antrea.io/v1beta1",
            "kind": "Egress",
            "metadata": {"name": "shop"},
            "spec": {"appliedTo": applied_to, "externalIPPools": POOLS, "egressIPs": MAIN},
        });

        self.cluster
            .apply(&pools.chain([egress]).collect::<Vec<_>>());
        self.cluster
            .kube("wait egress/shop --for=condition=Ready --timeout=2m");
    }

    #[track_caller]
    pub fn shell(&self, script: &str) {
        let script = format!("unset ${{!HOLDFAST_@}}; set -e; {script}");
        self.cluster.shell(self.checkout.path(), &script).expect(0);
    }

    /// Waits until the DNS, the replicas and the agents are ready, and all Pods have their traffic.
    #[track_caller]
    pub fn settle(&self) {
        self.shell(SETTLED);
        self.judge.await_traffic(&self.talkers);
        self.judge.assert_all();
    }

    /// Tells the judge of a new Pod, and returns it with its object.
    pub fn plan(&mut self, node: u8, kind: Kind) -> (Talker, Value) {
        let (namespace, role) = match kind {
            Kind::Selected => ("shop", Role::Selected(MAIN)),
            Kind::Floating => {
                self.floating = self
                    .floating
                    .checked_add(1)
                    .expect("the pools have 254 IPs");
                ("shop", Role::Floating(of_pools(self.floating)))
            }
            Kind::Neighbour => ("shop", Role::Stranger),
            Kind::Stranger => ("other", Role::Stranger),
        };

        self.created += 1;
        let name = format!("{kind:?}-{}", self.created).to_lowercase();
        let talker = Talker {
            namespace,
            name,
            node,
            role,
        };
        let pod = self.judge.admit(&talker);
        (talker, pod)
    }

    /// Deletes a Pod with these options of kubectl.
    pub fn delete(&self, talker: &Talker, options: &str) {
        self.cluster.kube(&format!(
            "delete pod {} --namespace={} {options}",
            talker.name, talker.namespace
        ));
    }

    /// Kills a Pod's sandbox, which its kubelet then replaces.
    pub fn kill_sandbox(&self, talker: &Talker) {
        let filter = format!(
            r#"labels."io.kubernetes.pod.name"=={},labels."io.cri-containerd.kind"==sandbox"#,
            talker.name
        );
        let script = format!(
            "for sandbox in $(ctr -n k8s.io containers list -q '{filter}'); do
                ctr -n k8s.io task kill -s KILL $sandbox && is_killed=1
            done
            [ $is_killed ]"
        );
        self.cluster.on(talker.node.into(), &script).expect(0);
    }

    /// Signals the processes of these Nodes whose command line matches.
    pub fn signal(&self, nodes: &[u8], signal: &str, pattern: &str) {
        for node in nodes {
            self.cluster
                .on(
                    (*node).into(),
                    &format!("pkill -{signal} -f '^[^ ]*{pattern}' || true"),
                )
                .expect(0);
        }
    }
}
