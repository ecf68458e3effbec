//! Pods get their reserved addresses through a real kubelet, containerd and the CNI reference
//! plugins.

use std::collections::BTreeSet;
use std::ops::{Deref, DerefMut};
use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;

use holdfast_api::v1::{
    AgentId, AttachRequest, Attachment, ListAttachmentsRequest, Sandbox, SandboxId, StatusRequest,
};
use holdfast_api::{Access, Client};
use holdfast_e2e::case;
use holdfast_e2e::cluster::nodes::{Cluster, NODES};
use holdfast_e2e::cluster::replicas::Replicas;
use holdfast_e2e::cluster::workloads::{is_reachable, pod, pool, set_of};
use holdfast_e2e::lan::{Case, Fixture};
use holdfast_test_support::{credentials, http_get, run, soak};
use serde_json::{Value, json};

use crate::egress::{
    an_egress_address_outlasts_a_drain_a_power_cut_and_a_reboot,
    known_pods_restart_with_the_gateway_alone,
};
use crate::multus::each_multus_network_has_a_block_and_an_import_renumbers_nothing;
use crate::node_checks::a_network_that_sorts_first_is_reported_until_it_is_gone;
use crate::virtual_machines::a_vm_keeps_its_ip_through_restarts_and_migrations;
use crate::wait::eventually;

const LAN: &str = "10.88.0.1/16";

pub const CASES: &[Case<Pods>] = &[
    case!(async clients_reach_the_replicas_by_their_service),
    case!(async each_ordinal_has_its_address),
    case!(async other_main_plugins_and_a_second_network_work),
    case!(async each_multus_network_has_a_block_and_an_import_renumbers_nothing),
    case!(async a_pod_that_moves_is_announced),
    case!(async restarts_of_sandbox_kubelet_and_containerd_change_no_address),
    case!(async a_pod_without_an_address_says_why),
    case!(async what_another_host_has_is_not_taken),
    case!(async a_network_that_sorts_first_is_reported_until_it_is_gone),
    case!(async a_token_counts_for_its_own_node),
    case!(async after_a_deletion_by_force_the_next_pod_waits),
    case!(async a_lost_node_keeps_addresses_until_it_is_fenced_or_tainted),
    case!(async a_vm_keeps_its_ip_through_restarts_and_migrations),
    case!(async known_pods_come_back_while_the_group_is_away),
    case!(async kills_of_agent_and_plugin_give_no_address_twice),
    // This leaves the gateway on, and kube-proxy in iptables mode.
    case!(async an_egress_address_outlasts_a_drain_a_power_cut_and_a_reboot),
    case!(async known_pods_restart_with_the_gateway_alone),
    case!(async nothing_is_left_when_all_pods_are_deleted),
];

/// A cluster with Holdfast, in which each case begins without Pods.
pub struct Pods(Replicas);

impl Deref for Pods {
    type Target = Replicas;

    fn deref(&self) -> &Replicas {
        &self.0
    }
}

impl DerefMut for Pods {
    fn deref_mut(&mut self) -> &mut Replicas {
        &mut self.0
    }
}

impl Fixture for Pods {
    fn start(directory: PathBuf) -> Pods {
        let replicas = Replicas::start(directory);
        replicas
            .cluster
            .apply(&[pool("six", "fd88::100:0", "fd88::100:ff", "fd88::1/64")]);
        Pods(replicas)
    }

    fn run(&mut self, (_, function): Case<Pods>) {
        self.cluster
            .kube("delete statefulsets,pods --all --wait=false");
        function(self);
    }
}

async fn nothing_is_left_when_all_pods_are_deleted(replicas: &Pods) {
    until("no attachment is left", async || {
        replicas.attachments("").await.is_empty()
    })
    .await;
    until("no address is held", async || {
        let used = replicas
            .cluster
            .kube("get ippools --output=jsonpath={.items[*].status.usage.used}");
        used.split(' ').all(|used| used == "0")
    })
    .await;
    until("all voters are back and pass the check", async || {
        replicas.holdfast("check").code == 0
    })
    .await;
}

pub async fn until(what: &str, mut holds: impl AsyncFnMut() -> bool) {
    eventually(what, async || holds().await.then_some(())).await;
}

impl Pods {
    /// The attachments of the Pods whose names begin like this.
    pub async fn attachments(&self, pod: &str) -> Vec<Attachment> {
        let all = self
            .client(0..3)
            .list_attachments(ListAttachmentsRequest::default())
            .await
            .expect("it answers");
        all.attachments
            .into_iter()
            .filter(|it| it.pod.starts_with(&format!("default/{pod}")))
            .collect()
    }

    /// Waits until a Pod has only one attachment, which is not `former`, and which has the same
    /// addresses.
    async fn made_anew(&self, name: &str, former: &Attachment) -> Attachment {
        let is_new = |all: &[Attachment]| matches!(all, [one] if one.container != former.container);
        until("the Pod has a new sandbox", async || {
            is_new(&self.attachments(name).await)
        })
        .await;
        let new = self.attachments(name).await.remove(0);
        assert_eq!(new.addresses, former.addresses);
        until("the Pod answers", async || is_reachable(&new.addresses[0])).await;
        new
    }

    /// The attachment of a Pod, once that runs.
    async fn started(&self, name: &str) -> Attachment {
        let shown = self.cluster.running(name).await;
        let attachment = self.attachments(name).await.remove(0);
        assert_eq!(attachment.addresses, shown);
        attachment
    }

    /// Waits until `kubectl describe pod` has a line with all these words.
    pub async fn says(&self, name: &str, words: &[&str]) {
        until(&format!("{name} says {words:?}"), async || {
            let described = self.cluster.kubectl(&["describe", "pod", name]).out;
            let found = described
                .lines()
                .find(|line| words.iter().all(|word| line.contains(word)));
            found.inspect(|line| println!("{line}")).is_some()
        })
        .await;
    }
}

fn reaches(cluster: &Cluster, node: usize, address: &str) -> bool {
    cluster
        .on(
            node,
            &format!("LC_ALL=C timeout 5 bash -c '< /dev/tcp/{address}/9'"),
        )
        .err
        .contains("refused")
}

/// Gives a new StatefulSet another template for its next Pod.
fn retarget(cluster: &Cluster, set: &str, template: &Value) {
    cluster.apply(&[set_of(1, template)]);
    cluster.kube(&format!(
        "wait --for=jsonpath={{.status.observedGeneration}}=2 --timeout=60s statefulset/{set}"
    ));
}

fn metric(node: usize, name: &str) -> usize {
    let all = http_get(&format!("10.88.{node}.1:7681"), "/metrics");
    let value = all
        .lines()
        .find_map(|line| line.strip_prefix(&format!("holdfast_agent_{name} ")));
    value
        .and_then(|value| value.parse().ok())
        .unwrap_or_else(|| panic!("{name} is not in {all}"))
}

async fn clients_reach_the_replicas_by_their_service(replicas: &Pods) {
    let client =
        Client::with_access(["holdfast.holdfast.svc:7601"], &replicas.access).expect("an endpoint");
    eventually("kube-proxy knows the replicas", async || {
        client.status(StatusRequest {}).await.ok()
    })
    .await;
}

async fn each_ordinal_has_its_address(replicas: &mut Pods) {
    let cluster = &replicas.cluster;
    let set = |size| {
        let mut set = set_of(size, &pod("web", "web-4,web-6", ""));
        set["metadata"]["annotations"] = json!({"holdfast.dev/headroom": "2"});
        [set]
    };
    let check = async |ordinals: std::ops::Range<usize>| {
        for ordinal in ordinals {
            let promised = [
                format!("10.88.101.{}", 10 + ordinal),
                format!("fd88::101:{ordinal:x}"),
            ];
            assert_eq!(cluster.running(&format!("web-{ordinal}")).await, promised);
            // At least one of these is another Node than the Pod's.
            assert!(
                promised
                    .iter()
                    .all(|it| reaches(cluster, 1, it) && reaches(cluster, 2, it)),
                "{promised:?}"
            );
        }
    };
    cluster.apply(&[
        pool("web-4", "10.88.101.10", "10.88.101.99", LAN),
        pool("web-6", "fd88::101:0", "fd88::101:ff", "fd88::1/64"),
    ]);
    cluster.apply(&set(20));
    check(0..20).await;
    cluster.apply(&[pod("single", "web-4", "")]);
    assert_eq!(
        cluster.running("single").await,
        ["10.88.101.99"],
        "a new install allocates to such Pods from the top"
    );
    cluster.apply(&set(22));
    check(20..22).await;
    cluster.apply(&set(2));
    until("the others have ended", async || {
        replicas.attachments("web").await.len() == 2
    })
    .await;
    cluster.apply(&set(4));
    cluster.kube("delete pod web-1");
    check(0..4).await;
    cluster.kube("delete statefulset web --cascade=foreground");
    cluster.apply(&set(3));
    check(0..3).await;
}

async fn other_main_plugins_and_a_second_network_work(replicas: &mut Pods) {
    let cluster = &replicas.cluster;
    cluster.apply(&[
        pool("routed", "10.90.0.2", "10.90.0.9", "10.90.0.1/24"),
        pool("storage", "10.89.0.2", "10.89.0.9", "10.89.0.1/24"),
    ]);
    let sets = ["macvlan", "ptp", "two"]
        .map(|name| set_of(1, &cluster.in_networks(name, pod(name, "lan", "node1"))));
    cluster.apply(&sets);
    cluster
        .on(
            2,
            &format!(
                "echo '{}' > /var/manifests/pod.json",
                pod("static", "lan", "")
            ),
        )
        .expect(0);
    assert!(reaches(cluster, 2, &cluster.running("macvlan-0").await[0]));
    assert_eq!(
        cluster.running("ptp-0").await,
        ["10.90.0.9"],
        "the network's pools count, and not the Pod's"
    );
    assert!(reaches(cluster, 1, "10.90.0.9"));
    assert!(reaches(cluster, 2, &cluster.running("two-0").await[0]) && is_reachable("10.89.0.9"));
    let listed = replicas.holdfast("node attachments node1").expect(0).out;
    println!("{listed}");
    assert!(listed.lines().any(|line| {
        ["two-0", "eth1", "storage", "10.89.0.9"]
            .iter()
            .all(|it| line.contains(it))
    }));
    assert!(reaches(
        cluster,
        1,
        &cluster.running("static-node2").await[0]
    ));
    cluster.on(2, "rm /var/manifests/pod.json").expect(0);
}

async fn a_pod_that_moves_is_announced(replicas: &mut Pods) {
    let cluster = &replicas.cluster;
    let mac = |address: &String| {
        let known = run(Command::new("ip").args(["-json", "neighbour", "show", address])).json();
        known[0]["lladdr"]
            .as_str()
            .expect("the neighbour is known")
            .to_owned()
    };
    // The usual network has `holdfast-announce` behind the bridge plugin. That of macvlan does
    // without.
    for (set, networks) in [("mover", None), ("alone", Some("macvlan"))] {
        let on = |node| {
            let pod = pod(set, "lan,six", node);
            if let Some(networks) = networks {
                cluster.in_networks(networks, pod)
            } else {
                pod
            }
        };
        let name = format!("{set}-0");
        cluster.apply(&[set_of(1, &on("node1"))]);
        let former = replicas.started(&name).await;
        until("the Pod answers", async || {
            former.addresses.iter().all(|address| is_reachable(address))
        })
        .await;
        let former_mac = mac(&former.addresses[0]);
        retarget(cluster, set, &on("node2"));
        cluster.kube(&format!("delete pod {name}"));
        assert_eq!(cluster.running(&name).await, former.addresses);
        for address in &former.addresses {
            assert_ne!(
                mac(address),
                former_mac,
                "the peer knows where {address} is before it asks"
            );
            assert!(is_reachable(address));
        }
        let history = replicas
            .holdfast(&format!("history {} -o wide", former.addresses[0]))
            .expect(0)
            .out;
        println!("{history}");
        assert!(
            ["node1", "node2", &name, &former.container[..12]]
                .iter()
                .all(|it| history.contains(it))
        );
    }
}

async fn restarts_of_sandbox_kubelet_and_containerd_change_no_address(replicas: &mut Pods) {
    let cluster = &replicas.cluster;
    cluster.apply(&[pod("stayer", "lan", "node1")]);
    let mut attachment = replicas.started("stayer").await;
    for (restarts, service) in (1..).zip(["kubelet", "containerd"]) {
        cluster
            .on(1, &format!("pkill -KILL -x {service}"))
            .expect(0);
        let after = format!("after-{service}");
        cluster.apply(&[pod(&after, "lan", "node1")]);
        assert_ne!(cluster.running(&after).await, attachment.addresses);
        assert_eq!(replicas.started("stayer").await, attachment);
        cluster
            .on(
                1,
                &format!(
                    "runc --root /run/containerd/runc/k8s.io kill {} KILL",
                    attachment.container
                ),
            )
            .expect(0);
        attachment = replicas.made_anew("stayer", &attachment).await;
        // A sandbox that containerd has not finished would not outlive containerd.
        let restarted =
            format!("--for=jsonpath={{.status.containerStatuses[0].restartCount}}={restarts}");
        cluster.kube(&format!("wait {restarted} --timeout=60s pod/stayer"));
    }
}

async fn a_pod_without_an_address_says_why(replicas: &mut Pods) {
    let cluster = &replicas.cluster;
    cluster.apply(&[
        pool("small", "10.88.102.1", "10.88.102.1", LAN),
        pod("first", "small", ""),
    ]);
    cluster.running("first").await;
    cluster.apply(&[
        pod("second", "small", ""),
        set_of(2, &pod("pair", "small", "")),
    ]);
    replicas
        .says(
            "second",
            &["IPPool small is exhausted: 1 needed, 0 free, largest free run 0"],
        )
        .await;
    replicas
        .says(
            "pair-1",
            &["ordinal 1 of StatefulSet default/pair", "2 needed, 0 free"],
        )
        .await;
    cluster.apply(&[pool("small", "10.88.102.1", "10.88.102.4", LAN)]);
    assert_eq!(cluster.running("pair-1").await, ["10.88.102.3"]);
    assert_eq!(cluster.running("second").await, ["10.88.102.4"]);
}

/// The other host is the LAN's router. The first address of `crowded` is that of a Node.
async fn what_another_host_has_is_not_taken(replicas: &mut Pods) {
    const MAC: &str = "02:88:00:00:00:00";
    let cluster = &replicas.cluster;
    let router = |verb: &str| {
        for address in [
            "10.88.1.2/32",
            "10.88.103.1/32",
            "10.88.103.9/32",
            "fd88::103:1/128",
        ] {
            let nodad = address.contains(':').then_some("nodad");
            run(Command::new("ip")
                .args(["address", verb, address, "dev", "lan"])
                .args(nodad))
            .expect(0);
        }
    };
    router("add");
    let mut crowded = pool("crowded", "10.88.1.1", "10.88.1.3", LAN);
    crowded["metadata"]["annotations"]["holdfast.dev/allocation-order"] = json!("lowest");
    cluster.apply(&[
        crowded,
        pool("shared-4", "10.88.103.1", "10.88.103.9", LAN),
        pool("shared-6", "fd88::103:1", "fd88::103:9", "fd88::1/64"),
    ]);
    let mut fixed = pod("insistent", "shared-4", "");
    fixed["metadata"]["annotations"]["ipam.antrea.io/pod-ips"] = json!("10.88.103.9");
    cluster.apply(&[
        pod("late", "crowded", ""),
        set_of(1, &pod("dual", "shared-4,shared-6", "")),
        set_of(1, &fixed),
    ]);
    replicas
        .says(
            "late",
            &["FailedCreatePodSandBox", "10.88.1.2 is in use", MAC],
        )
        .await;
    replicas
        .says(
            "late",
            &["AddressConflict", "10.88.1.2", MAC, "gets another IP"],
        )
        .await;
    replicas
        .says(
            "insistent-0",
            &["AddressConflict", "10.88.103.9", MAC, "keeps this IP"],
        )
        .await;
    assert_eq!(cluster.running("late").await, ["10.88.1.3"]);
    assert_eq!(
        cluster.running("dual-0").await,
        ["10.88.103.2", "fd88::103:2"]
    );
    router("delete");
    assert_eq!(cluster.running("insistent-0").await, ["10.88.103.9"]);
}

async fn a_token_counts_for_its_own_node(replicas: &mut Pods) {
    let cluster = &replicas.cluster;
    cluster.apply(&[pod("victim", "lan", "node2")]);
    let victim = replicas.started("victim").await;
    let read = |node, file: &str| cluster.on(node, &format!("cat {file}")).expect(0).out;
    let token = Some(read(
        1,
        "$(ls /var/lib/kubelet/pods/*/volumes/*projected/*/token | grep -v kube-api-access)",
    ));
    let access = Access {
        credentials: Some(credentials(replicas.certificates.path(), false)),
        token,
        ..Access::default()
    };
    let client =
        Client::with_access(replicas.client(0..3).endpoints(), &access).expect("endpoints");
    let sandbox = Sandbox {
        id: Some(SandboxId {
            container: "thief".into(),
            interface: "eth0".into(),
        }),
        network: victim.network,
        pod_namespace: "default".into(),
        pod_name: "victim".into(),
        pod_uid: victim.pod_uid,
        netns: String::new(),
    };
    for (node, why) in [
        (1, "is not on Node node1"),
        (2, "may access only Node node1"),
    ] {
        let machine = read(node, "/var/lib/holdfast-agent/machine");
        let boot = read(node, "/run/holdfast/boot");
        let agent = Some(AgentId {
            node: format!("node{node}"),
            machine,
            boot,
            version: env!("CARGO_PKG_VERSION").to_owned(),
        });
        let request = AttachRequest {
            agent,
            sandbox: Some(sandbox.clone()),
            in_use: true,
            ..AttachRequest::default()
        };
        let refused = client
            .attach(request)
            .await
            .expect_err("it is another Node's Pod")
            .to_string();
        assert!(refused.contains(why), "{refused}");
    }
}

/// Runs a Pod on node3, lets `keep_alive` see to it that nobody ends it, and deletes it by force.
/// The next one waits.
async fn forced(replicas: &Pods, set: &str, keep_alive: &str) -> Attachment {
    let cluster = &replicas.cluster;
    let name = &format!("{set}-0");
    cluster.apply(&[set_of(1, &pod(set, "lan", "node3"))]);
    let former = replicas.started(name).await;
    retarget(cluster, set, &pod(set, "lan", "node1"));
    cluster
        .on(3, &keep_alive.replace("SANDBOX", &former.container))
        .expect(0);
    cluster.kube(&format!("delete pod {name} --force"));
    replicas
        .says(
            name,
            &["still in use", &former.pod_uid, "holdfast node fence node3"],
        )
        .await;
    former
}

async fn after_a_deletion_by_force_the_next_pod_waits(replicas: &mut Pods) {
    let former = forced(
        replicas,
        "forced",
        "pkill -STOP -f '^[^ ]*containerd-shim.*SANDBOX'",
    )
    .await;
    until("the former Pod answers", async || {
        is_reachable(&former.addresses[0])
    })
    .await;
    assert!(
        replicas
            .holdfast("node fence node3")
            .expect(1)
            .err
            .contains("is Ready")
    );
    replicas
        .cluster
        .on(3, "pkill -CONT containerd-shim")
        .expect(0);
    assert_eq!(replicas.made_anew("forced-0", &former).await.node, "node1");
}

/// The Node also has a Pod that stays, and that has its address again after each restart.
///
/// Failure mode: "A Node dies".
async fn a_lost_node_keeps_addresses_until_it_is_fenced_or_tainted(replicas: &mut Pods) {
    const TAINT: &str = "taint node node3 node.kubernetes.io/out-of-service=off:NoSchedule";
    const FIXED: &str = "10.88.104.1";
    replicas.cluster.apply(&[pod("resident", "lan", "node3")]);
    let mut resident = replicas.started("resident").await;
    let fixed = |name, node| {
        let mut pod = pod(name, "fixed", node);
        pod["metadata"]["annotations"]["ipam.antrea.io/pod-ips"] = json!(FIXED);
        pod
    };
    replicas
        .cluster
        .apply(&[pool("fixed", FIXED, FIXED, LAN), fixed("stuck", "node3")]);
    replicas.started("stuck").await;
    for set in ["fenced", "tainted"] {
        let former = forced(replicas, set, "ip link set eth0 down").await;
        replicas
            .cluster
            .kube("wait --for=condition=Ready=Unknown --timeout=120s node/node3");
        assert_eq!(
            replicas.attachments(set).await,
            std::slice::from_ref(&former)
        );
        replicas.cluster.cut_power(3);
        if set == "fenced" {
            // As with a Deployment, the Pod stays Terminating beside its replacement.
            replicas.cluster.kube("delete pod stuck --wait=false");
            replicas.cluster.apply(&[fixed("heir", "node1")]);
            replicas
                .says(
                    "heir",
                    &[
                        "allocated to Pod default/stuck",
                        "holdfast node fence node3",
                    ],
                )
                .await;
            until("the Node is fenced", async || {
                replicas.holdfast("node fence node3").code == 0
            })
            .await;
            assert_eq!(replicas.cluster.running("heir").await, [FIXED]);
        } else {
            replicas.cluster.kube(TAINT);
        }
        replicas.made_anew(&format!("{set}-0"), &former).await;
        if set == "tainted" {
            replicas.cluster.kube(&format!("{TAINT}-"));
        }
        replicas.cluster.power_on(3);
        resident = replicas.made_anew("resident", &resident).await;
        replicas.all_ready();
    }
}

/// Two Nodes restart meanwhile. The second has lost containerd's state, so no DEL comes for its
/// previous sandboxes.
///
/// Failure mode: "The quorum is lost".
/// Failure mode: "A Node reboots, or all Nodes lose power".
async fn known_pods_come_back_while_the_group_is_away(replicas: &mut Pods) {
    let pods = [("kept", "node2"), ("wiped", "node3"), ("leaver", "node1")];
    replicas
        .cluster
        .apply(&pods.map(|(name, node)| pod(name, "lan", node)));
    let known = [
        ("kept", replicas.started("kept").await),
        ("wiped", replicas.started("wiped").await),
    ];
    replicas.started("leaver").await;
    let ready_since = "get node/node1 --output=jsonpath={.status.conditions[?(@.type==\"Ready\")].lastTransitionTime}";
    let before = replicas.cluster.kube(ready_since);
    replicas
        .kubectl(&["scale", "statefulset/holdfast", "--replicas=0"])
        .expect(0);
    replicas
        .kubectl(&[
            "wait",
            "--for=delete",
            "--timeout=120s",
            "pod/holdfast-0",
            "pod/holdfast-1",
            "pod/holdfast-2",
        ])
        .expect(0);
    let outage = tokio::time::sleep(Duration::from_mins(if soak() { 5 } else { 0 }));

    let cluster = &mut replicas.cluster;
    cluster.apply(&[pod("newcomer", "lan", "node1")]);
    cluster.kube("delete pod leaver --timeout=60s");
    assert!(metric(1, "spooled_ends") > 0);
    cluster.on(3, "touch /var/wipe").expect(0);
    for node in [2, 3] {
        cluster.cut_power(node);
        cluster.power_on(node);
    }
    replicas
        .says("newcomer", &["controller is unreachable"])
        .await;
    for (node, (_, former)) in (2..).zip(&known) {
        until("the Pod is back", async || {
            is_reachable(&former.addresses[0])
        })
        .await;
        assert!(metric(node, "adds_total{result=\"journal\"}") > 0);
    }
    outage.await;
    assert_eq!(replicas.cluster.kube(ready_since), before);
    replicas
        .cluster
        .kube("wait --for=condition=Ready --timeout=60s nodes --all");

    replicas
        .kubectl(&["scale", "statefulset/holdfast", "--replicas=3"])
        .expect(0);
    replicas.all_ready();
    replicas.cluster.running("newcomer").await;
    for (name, former) in &known {
        replicas.made_anew(name, former).await;
    }
    until("each Node has one attachment", async || {
        let recorded: Vec<String> = replicas
            .attachments("")
            .await
            .into_iter()
            .map(|it| it.node)
            .collect();
        let is_drained =
            |node| (metric(node, "attachments"), metric(node, "spooled_ends")) == (1, 0);
        recorded == ["node1", "node2", "node3"] && NODES.into_iter().all(is_drained)
    })
    .await;
    until("all voters are back and pass the check", async || {
        replicas.holdfast("check").code == 0
    })
    .await;
}

/// Failure mode: "An agent crashes or is cut off".
async fn kills_of_agent_and_plugin_give_no_address_twice(replicas: &mut Pods) {
    let cluster = &replicas.cluster;
    let ended: Vec<_> = (0..5)
        .map(|number| pod(&format!("ended-{number}"), "lan", "node1"))
        .collect();
    cluster.apply(&ended);
    until("they are attached", async || {
        replicas.attachments("ended").await.len() == ended.len()
    })
    .await;
    cluster
        .on(
            1,
            "cp /run/settings/killer /opt/cni; mv /opt/cni/killer /opt/cni/bin/bridge",
        )
        .expect(0);
    for (number, verb) in (0..5).flat_map(|number| [(number, "ADD"), (number, "DEL")]) {
        until("the agent runs", async || {
            std::net::TcpStream::connect("10.88.1.1:7681").is_ok()
        })
        .await;
        cluster.on(1, &format!("touch /run/kill.{verb}")).expect(0);
        if verb == "ADD" {
            cluster.apply(&[pod(&format!("killed-{number}"), "lan", "node1")]);
        } else {
            cluster.kube(&format!("delete pod ended-{number} --wait=false"));
        }
        until("the kill has met a call", async || {
            cluster.on(1, "compgen -G '/run/kill.*'").code != 0
        })
        .await;
    }
    let mut shown = BTreeSet::new();
    for number in 0..5 {
        assert!(
            shown.insert(cluster.running(&format!("killed-{number}")).await),
            "{shown:?}"
        );
    }
    until("the ledger has what runs", async || {
        let all = replicas.attachments("").await;
        all.len() == shown.len() && all.iter().all(|it| shown.contains(&it.addresses))
    })
    .await;
}
