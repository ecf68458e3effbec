//! A cluster with a real CNI, the Egress gateway, and the workloads that every case finds.

use std::ops::{Deref, DerefMut};
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::path::PathBuf;

use holdfast_e2e::harness::Kind;
use holdfast_e2e::lab::host::Host::{self, Node, Outside};
use holdfast_e2e::lab::host::{Dual, MAIN, V4, V6, of_pools};
use holdfast_e2e::lab::objects::{POOLS, condition};
use holdfast_e2e::lab::route::{PORT, Route, expect_sources};
use holdfast_e2e::lab::wait::until;
use holdfast_e2e::lan::{Case, Fixture};
use holdfast_test_support::Ran;
use serde_json::{Value, json};

use crate::network::{Cni, NATIVE_ROUTING, NODES, Network, Pod, build_pod, build_pod_spec};

/// A StatefulSet whose one Pod has floating IPs.
#[derive(Clone, Copy)]
pub struct Floating {
    pub name: &'static str,
    pub addresses: Dual,
}

pub const DB: Floating = Floating {
    name: "db",
    addresses: of_pools(50),
};
pub const PEER: Floating = Floating {
    name: "peer",
    addresses: of_pools(51),
};

impl Floating {
    /// The routes of both families to the floating IPs of its Pod.
    pub fn list_routes(self, client: Host, pod: &Pod) -> [Route; 2] {
        [V4, V6].map(|family| {
            Route::to(client, pod.host, pod.addresses[family])
                .dialling(self.addresses[family], PORT)
        })
    }

    #[track_caller]
    pub fn expect_client(self, client: Host, pod: &Pod, sources: Dual) {
        for (route, source) in self.list_routes(client, pod).into_iter().zip(sources) {
            route.expect_source(source);
        }
    }

    #[track_caller]
    pub fn expect_working(self, pod: &Pod) {
        self.expect_client(Outside, pod, Outside.addresses());
        expect_sources(&[pod.host], self.addresses);
    }
}

/// Each Node has a Pod `shop-N` too, which the Egress `shop` selects.
pub struct Site(Network);

impl Deref for Site {
    type Target = Network;

    fn deref(&self) -> &Network {
        &self.0
    }
}

impl DerefMut for Site {
    fn deref_mut(&mut self) -> &mut Network {
        &mut self.0
    }
}

impl Fixture for Site {
    fn start(directory: PathBuf) -> Site {
        let site = Site(Network::start(directory));
        site.run_preflight().expect(0);
        site.install_holdfast(",agent.egressGateway=true");

        let mut objects = vec![
            build_pool(POOLS[V4], "10.88.200.1", "10.88.200.99"),
            build_pool(POOLS[V6], "fd88::e:1", "fd88::e:99"),
            build_egress(),
            build_set(DB, 1),
            build_set(PEER, 2),
        ];
        objects.extend(NODES.map(|node| build_pod("shop", node)));
        site.cluster.apply(&objects);
        site
    }

    /// After each case, the status and `preflight` must agree with the packets.
    fn run(&mut self, (name, function): Case<Site>) {
        let outcome = catch_unwind(AssertUnwindSafe(|| {
            self.heal();
            function(self);
            self.heal();
            self.expect_green();
        }));
        if let Err(panic) = outcome {
            self.save_state(name);
            resume_unwind(panic);
        }
    }
}

impl Site {
    /// Undoes what a case has done, and waits until all traffic passes.
    fn heal(&self) {
        self.cluster.kube("delete networkpolicies --all");
        if self.has_cilium() {
            self.cluster.kube("delete ciliumnetworkpolicies --all");
        }
        self.cluster
            .kube("annotate externalippools --all holdfast.dev/peer-source-");

        for pod in self.await_pods("shop") {
            expect_sources(&[pod.host], MAIN);
        }
        for set in [DB, PEER] {
            set.expect_working(&self.await_pod(&format!("{}-0", set.name)));
        }
    }

    #[track_caller]
    pub fn expect_green(&self) {
        let is_true = |condition: &Value| condition["status"] == "True";
        until("the Egress is Ready", || self.read_ready(), is_true);
        for set in [DB, PEER] {
            until("the IP is Hosted", || self.read_hosted(set), is_true);
        }
        self.run_preflight().expect(0);
    }

    pub fn has_cilium(&self) -> bool {
        matches!(self.cni, Cni::Cilium(_))
    }

    pub fn run_preflight(&self) -> Ran {
        self.try_shell("holdfast preflight --kubernetes --helm --local-storage --egress-gateway")
    }

    pub fn read_ready(&self) -> Value {
        condition(&self.objects.get(Kind::Egress, "shop"), "Ready")
    }

    pub fn read_hosted(&self, set: Floating) -> Value {
        condition(&self.objects.get(Kind::Reservation, set.name), "Hosted")
    }

    /// Rolls a StatefulSet's Pod to a Node, unless it is there. Returns once its readiness gate is
    /// open.
    pub fn place(&self, set: Floating, node: u8) -> Pod {
        self.start_move(set, node);
        self.cluster.kube(&format!(
            "rollout status statefulset/{} --timeout=5m",
            set.name
        ));

        let pod = self.await_pod(&format!("{}-0", set.name));
        assert_eq!(pod.node, node);
        pod
    }

    pub fn start_move(&self, set: Floating, node: u8) {
        self.cluster.apply(&[build_set(set, node)]);
    }

    /// Moves both egress IPs to a Node, and leaves them free to move again.
    pub fn move_egress(&self, to: u8) {
        let others = NODES.into_iter().filter(|node| *node != to);
        for node in others.clone() {
            self.shell(&format!("holdfast drain node{node} --kubernetes"));
        }
        until(
            "the Node has the egress IPs",
            || Node(to).egress_addresses(),
            |hosted| MAIN.iter().all(|it| hosted.contains(it)),
        );

        for node in others {
            self.shell(&format!("holdfast undrain node{node} --kubernetes"));
        }
    }

    /// The name of the leader's Pod.
    pub fn find_leader(&self) -> String {
        let status = self
            .try_shell("holdfast status --kubernetes -o json")
            .expect(0)
            .json();
        status["items"][0]["leader"]
            .as_str()
            .expect("there is one")
            .to_owned()
    }

    pub fn let_peers_see_floating_ips(&self) {
        self.cluster
            .kube("annotate externalippools --all holdfast.dev/peer-source=floating-ip");
    }

    /// The source with which a Pod arrives at another Pod's floating IP.
    pub fn find_source_between_pods(&self, client: &Pod, server: &Pod) -> Dual {
        let passes_cilium_host = match self.cni {
            Cni::Cilium(values) => client.node == server.node || !values.contains(&NATIVE_ROUTING),
            Cni::Flannel | Cni::Calico => false,
        };
        if !passes_cilium_host {
            return client.addresses;
        }

        let node = self.get(&format!("ciliumnode/node{}", client.node));
        let all = node["spec"]["addresses"].as_array().expect("it has some");
        let mut routers: Vec<_> = all
            .iter()
            .filter(|it| it["type"] == "CiliumInternalIP")
            .filter_map(|it| it["ip"].as_str()?.parse().ok())
            .collect();
        routers.sort();
        routers
            .try_into()
            .expect("cilium_host has one of each family")
    }
}

fn build_pool(name: &str, start: &str, end: &str) -> Value {
    json!({
        "apiVersion": "crd.antrea.io/v1beta1",
        "kind": "ExternalIPPool",
        "metadata": {"name": name, "annotations": {"holdfast.dev/floating": "true"}},
        "spec": {"ipRanges": [{"start": start, "end": end}], "nodeSelector": {}},
    })
}

fn build_egress() -> Value {
    json!({
        "apiVersion": "crd.antrea.io/v1beta1",
        "kind": "Egress",
        "metadata": {"name": "shop"},
        "spec": {"appliedTo": {"podSelector": {"matchLabels": {"app": "shop"}}}, "externalIPPools": POOLS, "egressIPs": MAIN},
    })
}

fn build_set(set: Floating, node: u8) -> Value {
    let labels = json!({"app": set.name});
    let annotations = json!({
        "holdfast.dev/floating-ip-pools": POOLS.join(","),
        "ipam.antrea.io/pod-ips": set.addresses.map(|it| it.to_string()).join(","),
    });
    let mut spec = build_pod_spec(node);
    spec["readinessGates"] = json!([{"conditionType": "holdfast.dev/floating-ip"}]);

    json!({
        "apiVersion": "apps/v1",
        "kind": "StatefulSet",
        "metadata": {"name": set.name},
        "spec": {
            "selector": {"matchLabels": labels},
            "template": {"metadata": {"labels": labels, "annotations": annotations}, "spec": spec},
        },
    })
}
