//! `holdfast preflight` against an API server on loopback that serves fixed objects.

use std::collections::BTreeMap;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::process::Command;

use holdfast_test_support::{Ran, command, run};
use serde_json::{Value, json};

/// The items of each list by its resource, or the status code with which that list fails. Under
/// `pods` may be the message with which admission rejects a Pod.
#[derive(Clone)]
struct Cluster {
    minor: &'static str,
    lists: BTreeMap<&'static str, Value>,
}

impl Cluster {
    /// Three workers, a default StorageClass, and no CRDs.
    fn new() -> Cluster {
        Cluster {
            minor: "36",
            lists: BTreeMap::new(),
        }
        .with("nodes", json!([node("a"), node("b"), node("c")]))
        .with(
            "storageclasses",
            json!([class("disks", "example.com/disks", true)]),
        )
        .with("felixconfigurations", json!(404))
        .with("namespaces", json!([{"metadata": {"name": "default"}}]))
    }

    fn with(mut self, resource: &'static str, items: Value) -> Cluster {
        self.lists.insert(resource, items);
        self
    }

    /// Changes a field of the first Node.
    fn with_node(mut self, pointer: &str, value: Value) -> Cluster {
        *self
            .lists
            .get_mut("nodes")
            .and_then(|it| it[0].pointer_mut(pointer))
            .expect("it has that field") = value;
        self
    }

    fn response(&self, path: &str) -> (u64, Value) {
        let segments: Vec<&str> = path
            .split(['/', '?'])
            .take_while(|it| !it.contains('='))
            .collect();
        let segments: Vec<&str> = segments.into_iter().filter(|it| !it.is_empty()).collect();
        let failure = |code, details| {
            let reason = if code == 404 { "NotFound" } else { "Forbidden" };
            (
                code,
                json!({"kind": "Status", "status": "Failure", "reason": reason, "code": code, "details": details}),
            )
        };
        match segments[..] {
            ["version"] => {
                let git = format!("v1.{}.0", self.minor);
                (
                    200,
                    json!({"major": "1", "minor": self.minor, "gitVersion": git}),
                )
            }
            ["apis"] => (
                200,
                json!({"groups": self.lists.get("groups").unwrap_or(&json!([]))}),
            ),
            ["apis", "admissionregistration.k8s.io", "v1"] => {
                let policies = json!({
                    "name": "mutatingadmissionpolicies", "singularName": "mutatingadmissionpolicy",
                    "kind": "MutatingAdmissionPolicy", "namespaced": false, "verbs": [],
                });
                let resources = Vec::from_iter((self.minor >= "36").then_some(policies));
                (
                    200,
                    json!({"groupVersion": "admissionregistration.k8s.io/v1", "resources": resources}),
                )
            }
            ["apis", "admissionregistration.k8s.io", _] => failure(404, Value::Null),
            // A group without CRDs has no handler, so its 404 is no Status.
            ["apis", "crd.antrea.io", ..] => (404, json!("404 page not found")),
            [.., "selfsubjectaccessreviews"] => {
                (201, json!({"spec": {}, "status": {"allowed": true}}))
            }
            ["api", _, "namespaces", _, "pods"] if path.contains("dryRun=All") => {
                match self.lists.get("pods") {
                    Some(message) => (
                        403,
                        json!({"kind": "Status", "status": "Failure", "code": 403, "message": message}),
                    ),
                    None => (201, json!({"metadata": {}})),
                }
            }
            ["api", _, "namespaces", name] => {
                let mut all = self.lists["namespaces"].as_array().into_iter().flatten();
                let found = all.find(|namespace| namespace["metadata"]["name"] == name);
                found.map_or_else(
                    || failure(404, json!({"kind": "namespaces", "name": name})),
                    |it| (200, it.clone()),
                )
            }
            ["api", _, resource] | ["apis", _, _, resource] => match self.lists.get(resource) {
                Some(Value::Number(code)) => {
                    failure(code.as_u64().expect("a status code"), Value::Null)
                }
                items => (
                    200,
                    json!({"metadata": {}, "items": items.unwrap_or(&json!([]))}),
                ),
            },
            ["api", .., kind, name] => failure(404, json!({"kind": kind, "name": name})),
            [_, group, .., kind, name] => {
                failure(404, json!({"group": group, "kind": kind, "name": name}))
            }
            _ => panic!("{path}"),
        }
    }

    fn serve(&self, stream: &TcpStream) -> std::io::Result<()> {
        let mut reader = BufReader::new(stream);
        let mut head = String::new();
        while reader.read_line(&mut head)? > "\r\n".len() {}
        let Some(path) = head.split(' ').nth(1) else {
            return Ok(());
        };
        let length = head
            .lines()
            .find_map(|line| line.strip_prefix("content-length: ")?.parse().ok());
        reader.read_exact(&mut vec![0; length.unwrap_or(0)])?;
        let (code, body) = self.response(path);
        reader
            .into_inner()
            .write_all(format!("HTTP/1.1 {code} -\r\nconnection: close\r\n\r\n{body}").as_bytes())
    }

    /// Runs preflight with these flags.
    fn run(&self, flags: &str, prepare: impl FnOnce(&mut Command)) -> Ran {
        let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
        let server = format!("http://{}", listener.local_addr().expect("is bound"));
        let cluster = self.clone();
        std::thread::spawn(move || {
            listener
                .incoming()
                .flatten()
                .for_each(|stream| drop(cluster.serve(&stream)));
        });
        let kubeconfig = json!({
            "clusters": [{"name": "test", "cluster": {"server": server}}],
            "contexts": [{"name": "test", "context": {"cluster": "test"}}],
            "current-context": "test",
        });
        let file = tempfile::NamedTempFile::new().expect("a temporary file");
        std::fs::write(&file, kubeconfig.to_string()).expect("writes");
        let mut preflight = command();
        preflight
            .env("KUBECONFIG", file.path())
            .arg("preflight")
            .args((!flags.contains("--kubernetes")).then_some("--kubernetes"))
            .args(flags.split_whitespace());
        prepare(&mut preflight);
        run(&mut preflight)
    }

    /// Runs preflight for the chart, and expects this exit code and these texts.
    #[track_caller]
    fn expect(&self, flags: &str, code: i32, texts: &[&str]) {
        let ran = self.run(&format!("--helm {flags}"), |_| ()).expect(code);
        for text in texts {
            assert!(ran.out.contains(text), "{text:?} is not in\n{}", ran.out);
        }
        assert_eq!(
            ran.out.contains("warning "),
            texts.iter().any(|it| it.starts_with("warning ")),
            "{}",
            ran.out
        );
    }
}

fn node(name: &str) -> Value {
    json!({
        "metadata": {"name": name, "labels": {"kubernetes.io/os": "linux", "rack": "1"}},
        "spec": {"unschedulable": false, "taints": []},
        "status": {"nodeInfo": {"kernelVersion": "6.1.0-28-amd64", "containerRuntimeVersion": "containerd://2.0.4", "osImage": "Debian GNU/Linux 12"}},
    })
}

fn class(name: &str, provisioner: &str, is_default: bool) -> Value {
    let annotations =
        json!({"storageclass.kubernetes.io/is-default-class": is_default.to_string()});
    json!({"metadata": {"name": name, "annotations": annotations}, "provisioner": provisioner})
}

#[test]
fn missing_crds_fail_unless_the_chart_installs_them() {
    Cluster::new().expect("--ipam --egress-gateway", 0, &["the chart will install it"]);
    let ran = Cluster::new().run("", |_| ()).expect(1);
    assert!(
        ran.out
            .contains("kubectl apply --server-side --field-manager=holdfast -k deploy/crds"),
        "{ran:#?}"
    );
}

#[test]
fn a_404_for_a_group_that_exists_fails_without_blaming_rbac() {
    let versions = json!([{"groupVersion": "crd.antrea.io/v1beta1", "version": "v1beta1"}]);
    let cluster = Cluster::new().with(
        "groups",
        json!([{"name": "crd.antrea.io", "versions": versions}]),
    );
    cluster.expect(
        "",
        1,
        &[
            "antrea-controller: cannot be read: 404",
            "check that kubectl can read it",
        ],
    );
}

#[test]
fn the_replicas_need_a_provisioner_or_volumes_or_local_storage() {
    let cluster = Cluster::new().with(
        "storageclasses",
        json!([class("fast", "example.com/disks", false)]),
    );
    let remedies = [
        "fail    storage: there is no default StorageClass",
        "storage.local.enabled=true",
        "one of: fast",
    ];
    cluster.expect("", 1, &remedies);
    cluster.expect("--local-storage", 0, &[]);
    cluster.expect("--storage-class fast", 0, &[]);
    cluster.expect(
        "--storage-class slow",
        1,
        &["StorageClass slow does not exist"],
    );
    cluster.expect("--cluster 0123456789abcdef", 0, &["warning storage"]);

    let volume = |class: &str, claim: Option<&str>, phase: &str| {
        let claim = claim.map(|name| json!({"name": name}));
        let spec =
            json!({"storageClassName": class, "accessModes": ["ReadWriteOnce"], "claimRef": claim});
        json!({"metadata": {}, "spec": spec, "status": {"phase": phase}})
    };
    let volumes = json!([
        volume("manual", None, "Available"),
        volume("manual", Some("data-holdfast-0"), "Bound"),
        volume("manual", Some("data-holdfast-1"), "Released"),
        volume("manual", Some("other"), "Bound"),
        volume("other", None, "Available"),
    ]);
    let manual = json!([class("manual", "kubernetes.io/no-provisioner", true)]);
    let cluster = cluster
        .with("storageclasses", manual)
        .with("persistentvolumes", volumes);
    cluster.expect("", 1, &["has no provisioner", "for 2 of 3 replicas"]);
    cluster.expect("--replicas 1", 0, &[]);
}

#[test]
#[ignore = "slow: .ci/run runs it"]
fn a_default_level_of_pod_security_is_found_before_the_namespace_exists() {
    let message =
        r#"pods "x" is forbidden: violates PodSecurity "baseline:latest": hostPath volumes"#;
    let talos = Cluster::new().with("pods", json!(message));
    let found = "fail    Pod Security: a new Namespace (tried in default) enforces baseline";
    let label = "kubectl label --overwrite namespace holdfast pod-security.kubernetes.io/enforce=privileged";
    for flags in [
        "--local-storage",
        "--host-network",
        "--ipam",
        "--egress-gateway",
    ] {
        talos.expect(
            flags,
            1,
            &[found, "Talos", "kubectl create namespace holdfast", label],
        );
    }
    talos.expect(
        "--local-storage --kubernetes=network/holdfast",
        1,
        &["kubectl create namespace network"],
    );
    talos.expect("", 0, &[]);
    talos.expect("--namespace Ipam", 2, &[]);

    let labelled =
        json!({"name": "default", "labels": {"pod-security.kubernetes.io/enforce": "restricted"}});
    let unknown = ["warning Pod Security: cannot be checked", "Talos"];
    talos
        .with("namespaces", json!([{"metadata": labelled}]))
        .expect("--local-storage", 0, &unknown);
    Cluster::new()
        .with("pods", json!("exceeded quota"))
        .expect("--local-storage", 0, &unknown);
}

#[test]
#[ignore = "slow: .ci/run runs it"]
fn each_replica_needs_a_schedulable_node() {
    let tainted = |key, effect| {
        Cluster::new().with_node("/spec/taints", json!([{"key": key, "effect": effect}]))
    };
    let cluster = tainted("node-role.kubernetes.io/control-plane", "NoSchedule");
    cluster.expect(
        "",
        1,
        &[
            "2 of 3 are schedulable",
            "a has the taint node-role",
            "pod.tolerations",
        ],
    );
    cluster.expect("--tolerate node-role.kubernetes.io/control-plane", 0, &[]);
    cluster.expect("--replicas 1", 0, &[]);
    tainted("busy", "PreferNoSchedule").expect("", 0, &[]);
    let cluster = tainted("node.kubernetes.io/not-ready", "NoSchedule");
    cluster.expect("", 1, &["hostNetwork=true"]);
    cluster.expect("--host-network", 0, &[]);
    cluster.expect("--ipam --local-storage", 0, &[]);
    Cluster::new()
        .with_node("/spec/unschedulable", json!(true))
        .expect("", 1, &["a is cordoned"]);
    Cluster::new()
        .with_node("/metadata/labels/rack", json!("2"))
        .expect("--node-selector rack=1", 1, &["a does not"]);
    Cluster::new().expect("--replicas 5", 1, &["add Nodes"]);
    Cluster::new().expect("--replicas 2", 2, &[]);
}

#[test]
#[ignore = "slow: .ci/run runs it"]
fn old_kernels_and_runtimes_fail_only_what_needs_them() {
    let kernel =
        |version| Cluster::new().with_node("/status/nodeInfo/kernelVersion", json!(version));
    let cluster = kernel("5.4.0-200-generic");
    cluster.expect("", 0, &["warning kernels"]);
    cluster.expect(
        "--egress-gateway",
        1,
        &["but a has 5.4.0-200-generic", "upgrade these kernels"],
    );
    let cluster = cluster.with_node("/metadata/labels/rack", json!("2"));
    cluster.expect("--egress-gateway --agent-node-selector rack=1", 0, &[]);
    for supported in [
        "5.18.0",
        "5.14.0-427.13.1.el9_4.x86_64",
        "5.14.0-503.el9.x86_64",
        "6.12.0-1.el9uek.x86_64",
    ] {
        kernel(supported).expect("--egress-gateway", 0, &[]);
    }
    for unsupported in [
        "5.14.0-70.13.1.el9_0.x86_64",
        "5.14.0-284.30.1.el9_2.x86_64",
        "5.15.0-503.146.5.el9uek.x86_64",
        "5.14.0-1059-oem",
        "4.18.0-553.el8_10.x86_64",
        "custom",
    ] {
        kernel(unsupported).expect("--egress-gateway", 1, &["RHEL 9.4", unsupported]);
    }
    Cluster::new().with("nodes", json!(403)).expect(
        "--egress-gateway",
        1,
        &["fail    Nodes: cannot be read"],
    );
    let runtime = |version| {
        Cluster::new().with_node("/status/nodeInfo/containerRuntimeVersion", json!(version))
    };
    runtime("containerd://1.5.9").expect("--ipam", 1, &["needs containerd 1.6"]);
    runtime("containerd://1.7.23-k3s2").expect(
        "--ipam",
        0,
        &["warning container runtimes", "use cniVersion 1.0.0"],
    );
    runtime("cri-o://1.31.0").expect("--ipam", 0, &[]);
}

#[test]
fn a_cni_that_bypasses_netfilter_fails_the_gateway() {
    let data = json!({"kube-proxy-replacement": "true", "enable-bpf-masquerade": "true"});
    let config =
        json!([{"metadata": {"namespace": "cilium", "name": "cilium-config"}, "data": data}]);
    let cilium = Cluster::new().with("configmaps", config);
    cilium.expect(
        "--egress-gateway",
        1,
        &[
            "eBPF host routing",
            "cilium/cilium-config",
            "bpf.hostLegacyRouting=true",
        ],
    );
    for (name, selector, is_read) in [
        ("default", None, true),
        ("node.a", None, true),
        ("workers", Some("has(rack)"), true),
        ("workers", None, false),
    ] {
        let spec = json!({"bpfEnabled": true, "nodeSelector": selector});
        let felix = json!([{"metadata": {"name": name}, "spec": spec}]);
        let texts = if is_read {
            &["fail    CNI: Calico"][..]
        } else {
            &[]
        };
        Cluster::new().with("felixconfigurations", felix).expect(
            "--egress-gateway",
            is_read.into(),
            texts,
        );
    }

    let answer = cilium.run("--helm -o json", |_| ()).expect(0).json();
    let item = answer["items"]
        .as_array()
        .and_then(|all| all.iter().find(|it| it["about"] == "CNI"))
        .expect("is there");
    assert!(
        answer["fit"] == true && item["fit"] == true && item["todo"].is_null(),
        "{answer:#}"
    );
    assert!(item["warning"].is_string(), "{item}");
}

#[test]
fn the_remedy_also_turns_off_what_cilium_refuses_under_legacy_routing() {
    let data = json!({
        "kube-proxy-replacement": "true",
        "enable-bpf-masquerade": "true",
        "datapath-mode": "netkit",
        "enable-bbr": "true",
    });
    let config =
        json!([{"metadata": {"namespace": "cilium", "name": "cilium-config"}, "data": data}]);

    Cluster::new().with("configmaps", config).expect(
        "--egress-gateway",
        1,
        &["bpf.hostLegacyRouting=true and bpf.datapathMode=veth and bandwidthManager.bbr=false"],
    );
}

#[test]
fn a_felix_configuration_that_felix_does_not_read_is_no_bypass() {
    let felix = json!([{"metadata": {"name": "draft"}, "spec": {"bpfEnabled": true}}]);
    Cluster::new().with("felixconfigurations", felix).expect(
        "--egress-gateway",
        0,
        &["no mode of Cilium, Calico"],
    );
}

#[test]
fn ovn_in_shared_gateway_mode_fails_the_gateway() {
    let with_modes = |modes: [&str; 3]| {
        let nodes = ["a", "b", "c"].into_iter().zip(modes).map(|(name, mode)| {
            let config = json!({"default": {"mode": mode}}).to_string();
            let mut node = node(name);
            node["metadata"]["annotations"] = json!({"k8s.ovn.org/l3-gateway-config": config});
            node
        });
        Cluster::new().with("nodes", nodes.collect())
    };
    let ovn = json!([{"metadata": {"namespace": "ovn-kubernetes", "name": "ovnkube-node"}}]);

    let failure = ["fail    CNI: OVN-Kubernetes", "routingViaHost: true"];
    for (modes, code, texts) in [
        (["shared", "shared", ""], 1, &failure[..]),
        (["local", "local", "local"], 0, &[]),
        (["shared", "local", "local"], 0, &[]),
        (["", "", ""], 0, &[]),
    ] {
        let cluster = with_modes(modes).with("daemonsets", ovn.clone());
        cluster.expect("--egress-gateway", code, texts);
    }

    // The annotations outlast a migration to another CNI.
    with_modes(["shared"; 3]).expect("--egress-gateway", 0, &[]);
}

#[test]
fn cilium_mode_needs_ciliums_gateway() {
    let cilium = |gateway: &str| {
        let data = json!({"kube-proxy-replacement": "true", "enable-bpf-masquerade": "true", gateway: "true"});
        Cluster::new().with(
            "configmaps",
            json!([{"metadata": {"namespace": "cilium", "name": "cilium-config"}, "data": data}]),
        )
    };
    let flags = "--egress-gateway --egress-cilium";
    cilium("enable-egress-gateway").expect("--egress-gateway", 1, &["agent.egressCilium=true"]);
    cilium("enable-egress-gateway").expect(flags, 0, &["Cilium's gateway: it is on"]);
    cilium("enable-ipv4-egress-gateway").expect(flags, 0, &["Cilium's gateway: it is on"]);
    cilium("other").expect(
        flags,
        1,
        &["it is off", "set egressGateway.enabled=true in"],
    );
    Cluster::new().expect(flags, 1, &["there is no ConfigMap cilium-config"]);
}

#[test]
fn an_account_that_may_not_read_storage_classes_gets_a_warning() {
    let texts = [
        "warning storage: cannot be read: 403",
        "use a kubeconfig with RBAC permission",
    ];
    Cluster::new()
        .with("storageclasses", json!(403))
        .expect("", 0, &texts);
}

#[test]
fn only_the_gateway_requires_the_bgp_policy_crd() {
    let texts = [
        "definition bgppolicies.crd.antrea.io",
        "all 6 required RBAC permissions are granted",
    ];
    Cluster::new().expect("--egress-gateway", 0, &texts);
    assert!(
        !Cluster::new()
            .run("--helm", |_| ())
            .expect(0)
            .out
            .contains("bgppolicies")
    );
}

#[test]
fn kubernetes_1_31_lacks_only_the_service_cidrs_and_the_gates_policy() {
    let cluster = Cluster {
        minor: "31",
        ..Cluster::new().with("servicecidrs", json!(404))
    };
    cluster.expect("--ipam", 0, &["v1.31.0 is supported"]);
    cluster.expect(
        "--egress-gateway",
        0,
        &[
            "warning ServiceCIDRs",
            "HOLDFAST_EGRESS_EXCEPT",
            "warning readiness gate",
            "readinessGates",
        ],
    );
    Cluster {
        minor: "30",
        ..cluster
    }
    .expect("", 1, &["upgrade Kubernetes to 1.31"]);
}

#[test]
fn a_proxy_in_the_environment_is_not_used_for_loopback() {
    let proxy = TcpListener::bind("127.0.0.1:0").expect("a free port");
    let url = format!("http://{}", proxy.local_addr().expect("is bound"));
    let variables = [
        ("HTTPS_PROXY", url.as_str()),
        ("HTTP_PROXY", url.as_str()),
        ("NO_PROXY", ".svc,,"),
    ];
    Cluster::new()
        .run("--helm", |preflight| _ = preflight.envs(variables))
        .expect(0);
    let unparsable = [("HTTPS_PROXY", "http://CORP\\me:pw@127.0.0.1:1/ x")];
    Cluster::new()
        .run("--helm", |preflight| _ = preflight.envs(unparsable))
        .expect(0);
}

#[test]
fn talos_is_told_to_leave_the_pools_out_of_its_node_ips() {
    let talos = Cluster::new().with_node("/status/nodeInfo/osImage", json!("Talos (v1.13.5)"));
    let texts = [
        "warning Node IPs",
        "a has Talos",
        "machine.kubelet.nodeIP.validSubnets",
    ];
    talos.expect("--egress-gateway", 0, &texts);
    talos.expect("--ipam", 0, &[]);
}

#[test]
fn the_settings_for_each_cni_are_printed() {
    let with_daemon = |name: &str, variables: &[(&str, &str)]| {
        let env: Vec<_> = variables
            .iter()
            .map(|(name, value)| json!({"name": name, "value": value}))
            .collect();
        let spec = json!({"selector": {}, "template": {"spec": {"containers": [{"name": name, "env": env}]}}});
        Cluster::new().with(
            "daemonsets",
            json!([{"metadata": {"name": name, "namespace": "cni"}, "spec": spec}]),
        )
    };
    let safe = ("IP_AUTODETECTION_METHOD", "kubernetes-internal-ip");
    let pool = |cidr: &str| json!({"metadata": {"name": "p"}, "spec": {"cidr": cidr}});
    let pools = with_daemon("calico-node", &[safe])
        .with("ippools", json!([pool("10.89.0.0/16"), pool("fd89::/48")]));
    let six = "kubectl -n cni set env daemonset/calico-node IP6_AUTODETECTION_METHOD=kubernetes-internal-ip";
    for (cluster, code, texts) in [
        (with_daemon("calico-node", &[safe]), 0, &[][..]),
        (
            with_daemon("calico-node", &[safe, ("FELIX_BPFENABLED", "true")]),
            1,
            &["fail    CNI: Calico"],
        ),
        (
            with_daemon("calico-node", &[safe, ("IP6", "autodetect")]),
            0,
            &["warning Calico", six],
        ),
        (pools, 0, &[]),
        // Canal has Calico's IPPools, and a DaemonSet of its own.
        (
            with_daemon("rke2-canal", &[]).with("ippools", json!([pool("192.168.0.0/16")])),
            0,
            &[],
        ),
        (
            with_daemon("kube-router", &[]),
            0,
            &["warning packet marks", "HOLDFAST_MARK_MASK=0x7f00000"],
        ),
    ] {
        cluster.expect("--egress-gateway", code, texts);
    }
}

#[test]
fn the_mode_has_its_own_flag_and_keeps_its_released_spelling() {
    for (flags, mode) in [
        ("--kubernetes", "standalone"),
        ("--kubernetes=antrea", "antrea"),
        ("--kubernetes --mode antrea", "antrea"),
        ("--kubernetes=network/holdfast --mode antrea", "antrea"),
    ] {
        let ran = Cluster::new().run(&format!("{flags} -o json"), |_| ());
        assert_eq!(ran.json()["mode"], mode, "{flags}");
    }

    for (flags, text) in [
        ("--kubernetes=antera", "--mode selects"),
        ("--kubernetes=Network/holdfast", "lowercase"),
        (
            "--kubernetes=antrea --mode standalone",
            "--mode contradicts",
        ),
        ("--kubernetes=a/b --namespace c", "--namespace contradicts"),
    ] {
        let ran = Cluster::new().run(flags, |_| ()).expect(2);
        assert!(ran.err.contains(text), "{ran:#?}");
    }
}
