//! A cluster with a real CNI, and nothing of Holdfast.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use holdfast_e2e::cluster::nodes::Cluster;
use holdfast_e2e::cluster::replicas::{chart, checkout};
use holdfast_e2e::cluster::talkers::Judge;
use holdfast_e2e::harness::{Api, Kind};
use holdfast_e2e::lab::host::{Dual, Host, ip};
use holdfast_e2e::lab::objects::{Objects, condition};
use holdfast_e2e::lab::wait::until_within;
use holdfast_e2e::lan::{Fixture, RUNTIME};
use holdfast_e2e::tools::tool;
use holdfast_test_support::{Ran, run};
use serde_json::{Value, json};
use tempfile::TempDir;

pub const NODES: [u8; 3] = [1, 2, 3];
/// Cilium compiles its programs when it starts, and three Nodes share this machine.
pub const START_TIMEOUT: Duration = Duration::from_mins(12);

const NO_KUBE_PROXY: &str = "kubeProxyReplacement=true";
const BPF_MASQUERADE: &str = "bpf.masquerade=true";
pub const LEGACY_ROUTING: &str = "bpf.hostLegacyRouting=true";
pub const NATIVE_ROUTING: &str = "routingMode=native,autoDirectNodeRoutes=true,\
    ipv4NativeRoutingCIDR=10.244.0.0/16,ipv6NativeRoutingCIDR=fd44::/48";
/// Only Cilium's agents run, so its Pod ranges come from the Nodes and not from its operator.
const AGENTS_ONLY: &str = "ipam.mode=kubernetes,ipv6.enabled=true,hubble.enabled=false,\
    healthChecking=false,endpointHealthChecking.enabled=false";

pub const HOST_ROUTING: &str = "cilium_host_routing";
pub const OWN_GATEWAY: &str = "cilium_own_gateway";

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Cni {
    Flannel,
    Calico,
    /// With these values of its chart.
    Cilium(&'static [&'static str]),
}

impl Cni {
    pub fn name(self) -> &'static str {
        match self {
            Cni::Flannel => "flannel",
            Cni::Calico => "calico",
            Cni::Cilium(_) => "cilium",
        }
    }
}

/// The name of each suite, and its CNI.
pub const SUITES: [(&str, Cni); 8] = [
    ("flannel", Cni::Flannel),
    ("calico", Cni::Calico),
    ("cilium_defaults", Cni::Cilium(&[])),
    ("cilium_without_kube_proxy", Cni::Cilium(&[NO_KUBE_PROXY])),
    (
        "cilium_ebpf_masquerading",
        Cni::Cilium(&[NO_KUBE_PROXY, BPF_MASQUERADE, LEGACY_ROUTING]),
    ),
    (
        "cilium_native_routing",
        Cni::Cilium(&[
            NO_KUBE_PROXY,
            BPF_MASQUERADE,
            LEGACY_ROUTING,
            NATIVE_ROUTING,
        ]),
    ),
    // Its case turns legacy routing off.
    (
        HOST_ROUTING,
        Cni::Cilium(&[NO_KUBE_PROXY, BPF_MASQUERADE, LEGACY_ROUTING]),
    ),
    (
        OWN_GATEWAY,
        Cni::Cilium(&[NO_KUBE_PROXY, BPF_MASQUERADE, "egressGateway.enabled=true"]),
    ),
];

/// A Pod that runs. The test opens sockets in its network namespace.
#[derive(Clone, Debug)]
pub struct Pod {
    pub name: String,
    pub node: u8,
    pub host: Host,
    pub addresses: Dual,
}

/// Each Node has a Pod `web-N`.
pub struct Network {
    pub cluster: Cluster,
    pub judge: Judge,
    pub objects: Objects,
    pub cni: Cni,
    pub checkout: TempDir,
}

impl Fixture for Network {
    fn start(directory: PathBuf) -> Network {
        let suite = SUITES.iter().find(|(name, _)| directory.ends_with(name));
        let (name, cni) = *suite.expect("the LAN is of a suite");
        Host::Router.shell("../cluster/cni/outside");

        let cluster = Cluster::without_nodes(directory);
        let mut network = Network {
            judge: Judge::start(&cluster, env!("CARGO_BIN_EXE_talker")),
            objects: Objects {
                api: Api::new(RUNTIME.block_on(cluster.client())),
                runtime: RUNTIME.handle().clone(),
            },
            cluster,
            cni,
            // That page begins without the gateway, and so without its lease.
            checkout: if name == OWN_GATEWAY {
                checkout()
            } else {
                chart()
            },
        };
        match cni {
            Cni::Flannel => {}
            Cni::Calico => network.install_calico(),
            Cni::Cilium(values) => network.install_cilium(values),
        }

        network.cluster.apply(&[build_daemon_set(cni)]);
        network.cluster = network.cluster.with_real_cni(cni.name());
        network.await_nodes();

        // Cilium compiles more for its first Pod, which would use up Helm's time.
        network
            .cluster
            .apply(&NODES.map(|node| build_pod("web", node)));
        network.await_pods("web");
        network
    }
}

impl Network {
    /// Runs a script as the administrator, in a checkout.
    pub fn try_shell(&self, script: &str) -> Ran {
        let script = format!("unset ${{!HOLDFAST_@}}; {script}");
        self.cluster.shell(self.checkout.path(), &script)
    }

    /// The same for a script that must succeed. Returns what it printed.
    #[track_caller]
    pub fn shell(&self, script: &str) -> String {
        self.try_shell(script).expect(0).out
    }

    /// An object by `KIND/NAME`, or null. It runs kubectl, which is too slow for polling.
    #[track_caller]
    pub fn get(&self, object: &str) -> Value {
        let printed = self
            .cluster
            .kube(&format!("get {object} --ignore-not-found --output=json"));
        serde_json::from_str(&printed).unwrap_or_default()
    }

    /// Applies Calico's own manifest. Its DaemonSet only holds the settings, and runs no Pod.
    fn install_calico(&self) {
        let manifest = tool("calico/calico-vxlan.yaml");
        self.shell(&format!(
            r#"kubectl create --dry-run=client --output=json -f {} |
                jq 'select(.kind != "Deployment") |
                    if .kind == "DaemonSet" then
                        .spec.template.spec |= {{nodeSelector: {{no: "node"}}, containers: [.containers[] | {{name, image, env}}]}}
                    else . end' |
                kubectl create -f -
            kubectl wait --for=condition=Established crds --all
            kubectl -n kube-system set env daemonset/calico-node --containers=calico-node \
                CALICO_IPV4POOL_CIDR=10.244.0.0/16 CALICO_IPV4POOL_VXLAN=Always \
                CALICO_IPV6POOL_CIDR=fd44::/48 CALICO_IPV6POOL_NAT_OUTGOING=true IP6=autodetect FELIX_IPV6SUPPORT=true \
                IP_AUTODETECTION_METHOD=kubernetes-internal-ip IP6_AUTODETECTION_METHOD=kubernetes-internal-ip"#,
            manifest.display()
        ));
    }

    fn install_cilium(&self, values: &[&str]) {
        if values.contains(&NO_KUBE_PROXY) {
            std::fs::write(self.cluster.directory.join("no-kube-proxy"), "").expect("writes");
        }

        // Its operator would install these.
        let crds = tool("cilium/crds");
        self.shell(&format!(
            "kubectl apply --server-side --recursive -f {}",
            crds.display()
        ));
        self.configure_cilium(values);
    }

    /// Writes the ConfigMap of Cilium's chart. Its agents read that when they start.
    pub fn configure_cilium(&self, values: &[&str]) {
        let values = [&[AGENTS_ONLY], values].concat().join(",");
        self.shell(&format!(
            "helm template cilium {} -n kube-system -s templates/cilium-configmap.yaml --set {values} |
                kubectl apply -f -",
            tool("cilium/chart").display()
        ));
    }

    /// Waits until the Nodes with power are Ready, and makes them hosts that a test can enter.
    pub fn await_nodes(&self) {
        for node in self.cluster.powered() {
            link_host(&format!("node{node}"), &self.cluster.node_namespace(node));
        }

        let list_taints = || {
            self.cluster
                .kube("get nodes --output=jsonpath={..taints[*].key}")
        };
        self.cluster.kube(&format!(
            "wait --for=condition=Ready --timeout={}s nodes --all",
            START_TIMEOUT.as_secs()
        ));
        until_within(
            START_TIMEOUT,
            "no Node has a taint",
            list_taints,
            String::is_empty,
        );
    }

    /// Installs the controller with these further values of the chart.
    pub fn install_holdfast(&self, values: &str) {
        self.shell(&format!(
            "helm install holdfast deploy/chart -n holdfast --create-namespace --wait --timeout=8m \
                --set storage.local.enabled=true{values}"
        ));
    }

    /// Waits until a Pod is Ready. The names of one Node's Pods must differ in their first letter.
    #[track_caller]
    pub fn await_pod(&self, name: &str) -> Pod {
        let what = format!("the Pod {name} is Ready");
        until_within(
            START_TIMEOUT,
            &what,
            || self.find_pod(name),
            Option::is_some,
        )
        .expect("it is found")
    }

    /// The Pods `APP-1` to `APP-3`.
    pub fn await_pods(&self, app: &str) -> [Pod; 3] {
        NODES.map(|node| self.await_pod(&format!("{app}-{node}")))
    }

    fn find_pod(&self, name: &str) -> Option<Pod> {
        let pod = self.objects.get(Kind::Pod, name);
        let is_ready = condition(&pod, "Ready")["status"] == "True";
        if !is_ready || !pod["metadata"]["deletionTimestamp"].is_null() {
            return None;
        }

        let read_ip = |family: usize| Some(ip(pod["status"]["podIPs"][family]["ip"].as_str()?));
        let addresses = [read_ip(0)?, read_ip(1)?];
        let node = pod["spec"]["nodeName"].as_str()?.strip_prefix("node")?;
        let node = node.parse().ok()?;

        // After a reboot, the status may still be that of the previous sandbox.
        let namespaces = self.cluster.pod_namespaces();
        let namespace = namespaces.iter().find(|it| has_addresses(it, addresses))?;
        let host = Host::Pod(node, name.chars().next()?);
        link_host(&host.to_string(), namespace);

        Some(Pod {
            name: name.to_owned(),
            node,
            host,
            addresses,
        })
    }

    /// Saves each Node's rules and connections beside its logs.
    pub fn save_state(&self, case: &str) {
        let file = case.replace("::", "-");
        for node in self.cluster.powered() {
            let script = format!(
                "{{ ip address; ip rule; ip route show table all; nft list ruleset; cat /proc/net/nf_conntrack; }} \
                    > /run/cluster/node{node}/{file}.network 2>&1
                cp -r /var/log/pods /run/cluster/node{node}/"
            );
            self.cluster.on(node, &script);
        }

        let overview = self.try_shell(
            "set +e; kubectl get pods,egresses,reservations --all-namespaces -o wide
            timeout 20 holdfast node list --kubernetes",
        );
        println!("{}{}", overview.out, overview.err);
    }
}

fn has_addresses(namespace: &Path, addresses: Dual) -> bool {
    let mut list = Command::new("nsenter");
    list.arg(format!("--net={}", namespace.display()));
    let listed = run(list.args(["ip", "-brief", "address"])).out;
    addresses
        .iter()
        .all(|it| listed.contains(&format!(" {it}/")))
}

/// A symbolic link lets the namespace end with its Pod or Node, which a mount would not.
fn link_host(name: &str, namespace: &Path) {
    let link = Path::new("/run/netns").join(name);
    drop(std::fs::remove_file(&link));
    std::os::unix::fs::symlink(namespace, link).expect("a link");
}

/// Starts the CNI's daemon as late in a boot as its own DaemonSet would.
fn build_daemon_set(cni: Cni) -> Value {
    let init_containers = match cni {
        Cni::Flannel => 2,
        Cni::Calico => 3,
        Cni::Cilium(_) => 6,
    };
    let build_init = |number: u8| json!({"name": format!("init-{number}"), "image": "localhost/bash:1", "args": ["-c", ":"]});

    let labels = json!({"app": "cni"});
    let spec = json!({
        "hostNetwork": true,
        "priorityClassName": "system-node-critical",
        "tolerations": [{"operator": "Exists"}],
        "volumes": [{"name": "run", "hostPath": {"path": "/run"}}],
        "initContainers": (0..init_containers).map(build_init).collect::<Value>(),
        "containers": [{
            "name": "daemon",
            "image": "localhost/bash:1",
            "args": ["-c", ": > /host/cni-container; read"],
            "stdin": true,
            "volumeMounts": [{"name": "run", "mountPath": "/host"}],
        }],
    });
    json!({
        "apiVersion": "apps/v1",
        "kind": "DaemonSet",
        "metadata": {"namespace": "kube-system", "name": "cni"},
        "spec": {"selector": {"matchLabels": labels}, "template": {"metadata": {"labels": labels}, "spec": spec}},
    })
}

/// Its shell waits for input.
pub fn build_pod_spec(node: u8) -> Value {
    json!({
        "nodeName": Host::Node(node).to_string(),
        "terminationGracePeriodSeconds": 1,
        "containers": [{"name": "shell", "image": "localhost/bash:1", "stdin": true}],
    })
}

pub fn build_pod(app: &str, node: u8) -> Value {
    let name = format!("{app}-{node}");
    json!({
        "apiVersion": "v1",
        "kind": "Pod",
        "metadata": {"name": name, "labels": {"app": app, "name": name}},
        "spec": build_pod_spec(node),
    })
}
