//! Checks that enough Nodes are schedulable, and their kernel, container runtime and operating
//! system.

use std::collections::{BTreeMap, BTreeSet};

use holdfast_k8s_client::list_all;
use k8s_openapi::api::core::v1::{Node, NodeSystemInfo};
use kube::{Api, Client, ResourceExt};

use super::check::Check;
use super::finding::Finding;
use super::plan::{Plan, Storage};

/// The oldest Linux that the Egress gateway supports. Its fence needs the netdev egress hook, which
/// 5.15 lacks.
const GATEWAY_KERNEL: (u32, u32) = (5, 18);
/// The kernel build of RHEL 9.4. That of 9.2 has the hook, but not the nftables fixes that
/// `gateway/FENCING.md` needs.
const GATEWAY_RHEL_9_BUILD: u32 = 427;
/// The first containerd that runs networks of `cniVersion` 1.0.0, and the first that runs 1.1.0.
const CONTAINERD_CNI_1_0: (u32, u32) = (1, 6);
const CONTAINERD_CNI_1_1: (u32, u32) = (2, 0);
/// The taints of a Node without a Pod network, which `hostNetwork` tolerates.
const NO_NETWORK_TAINTS: [&str; 2] = [
    "node.kubernetes.io/not-ready",
    "node.kubernetes.io/network-unavailable",
];
/// The maximum number of Nodes or versions in one finding.
const LISTED_MAX: usize = 5;

/// Why no replica can be scheduled to a Node.
enum Blocker {
    NotLinux,
    NotSelected,
    Cordoned,
    Taint(String),
}

impl std::fmt::Display for Blocker {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Blocker::NotLinux => write!(formatter, "does not run Linux"),
            Blocker::NotSelected => write!(formatter, "does not match the nodeSelector"),
            Blocker::Cordoned => write!(formatter, "is cordoned"),
            Blocker::Taint(key) => write!(formatter, "has the taint {key}"),
        }
    }
}

/// The facts about a Node that the checks need.
struct NodeSummary {
    name: String,
    /// The reason why no replica can be scheduled there.
    blocker: Option<Blocker>,
    /// Its versions, if an agent would run there.
    system: Option<NodeSystemInfo>,
}

/// Checks every Node. `is_new`: whether the replicas have yet to be scheduled.
pub async fn check(client: &Client, plan: &Plan, is_new: bool) -> Vec<Check> {
    let summary = |node: &Node| {
        let system = node
            .status
            .as_ref()
            .and_then(|status| status.node_info.clone());
        let system =
            system.filter(|_| is_linux(node) && is_selected(node, &plan.agent_node_selector));
        [NodeSummary {
            name: node.name_any(),
            blocker: scheduling_blocker(node, plan),
            system,
        }]
    };
    match list_all(&Api::<Node>::all(client.clone()), summary).await {
        Ok(nodes) => {
            let mut checks = vec![
                Check::new(check_scheduling(&nodes, plan), is_new),
                check_kernels(&nodes, plan),
                check_runtimes(&nodes, plan),
            ];
            checks.extend(check_talos(&nodes, plan));
            checks
        }
        Err(error) => vec![Check::new(
            Finding::unknown("Nodes", &error.to_string()),
            plan.egress_gateway,
        )],
    }
}

fn is_linux(node: &Node) -> bool {
    node.labels()
        .get("kubernetes.io/os")
        .is_none_or(|os| os == "linux")
}

fn is_selected(node: &Node, selector: &BTreeMap<String, String>) -> bool {
    selector
        .iter()
        .all(|(key, value)| node.labels().get(key) == Some(value))
}

/// As for the scheduler, a Node's conditions count only by their taints.
fn scheduling_blocker(node: &Node, plan: &Plan) -> Option<Blocker> {
    let host_network = plan.host_network || (plan.ipam && plan.storage == Storage::Local);
    let is_tolerated = |key: &String| {
        plan.tolerations.contains(key) || (host_network && NO_NETWORK_TAINTS.contains(&&**key))
    };
    let mut taints = node
        .spec
        .iter()
        .flat_map(|spec| spec.taints.iter().flatten());
    if !is_linux(node) {
        Some(Blocker::NotLinux)
    } else if !is_selected(node, &plan.node_selector) {
        Some(Blocker::NotSelected)
    } else if node
        .spec
        .as_ref()
        .is_some_and(|spec| spec.unschedulable == Some(true))
    {
        Some(Blocker::Cordoned)
    } else {
        let taint =
            taints.find(|taint| taint.effect != "PreferNoSchedule" && !is_tolerated(&taint.key))?;
        Some(Blocker::Taint(taint.key.clone()))
    }
}

fn check_scheduling(nodes: &[NodeSummary], plan: &Plan) -> Finding {
    let about = "Nodes";
    let blockers: Vec<_> = nodes
        .iter()
        .filter_map(|node| Some(format!("{} {}", node.name, node.blocker.as_ref()?)))
        .collect();
    let schedulable = nodes.len() - blockers.len();
    let found = format!(
        "{schedulable} of {} are schedulable, and the replicas need {}",
        nodes.len(),
        plan.replicas
    );
    if schedulable >= plan.replicas {
        return Finding::passed(about, found);
    }

    let mut taints = Vec::new();
    for node in nodes {
        if let Some(Blocker::Taint(key)) = &node.blocker {
            taints.push(key.as_str());
        }
    }

    let mut todo = Vec::new();
    if taints.iter().any(|key| NO_NETWORK_TAINTS.contains(key)) {
        todo.push("wait until the Nodes are ready, if they have just joined");
        todo.push("or, if there is no Pod network yet, set hostNetwork=true (--host-network)");
        todo.push("or add Nodes, or uncordon them");
    } else {
        todo.push("add Nodes, or uncordon them");
    }
    if !taints.is_empty() {
        todo.push("or tolerate a taint with the chart value pod.tolerations (check it with --tolerate KEY)");
    }
    if schedulable > 0 {
        todo.push("or set replicas=1 (--replicas 1), which is not highly available");
    }

    let found = if blockers.is_empty() {
        found
    } else {
        format!("{found}: {}", join_truncated(&blockers))
    };
    Finding::failed(about, found, todo.join(",\n"))
}

fn check_kernels(nodes: &[NodeSummary], plan: &Plan) -> Check {
    let about = "kernels";
    let versions = Versions::from_nodes(nodes, |system| &system.kernel_version);
    let unsupported = versions.describe_matching(|version| !supports_gateway(version));
    if unsupported.is_empty() {
        return Finding::passed(about, versions.describe_distinct()).into();
    }
    let (major, minor) = GATEWAY_KERNEL;
    let found = format!(
        "the Egress gateway needs Linux {major}.{minor} or the kernel of RHEL 9.4 (5.14.0-{GATEWAY_RHEL_9_BUILD}), but {}",
        join_truncated(&unsupported)
    );
    Check::new(
        Finding::failed(about, found, upgrade_advice("kernels")),
        plan.egress_gateway,
    )
}

/// Whether a kernel is known to have the gateway's features. Rocky, Alma and RHCOS number their
/// builds as RHEL does.
fn supports_gateway(version: &str) -> bool {
    match version
        .strip_prefix("5.14.0-")
        .filter(|release| release.contains(".el9"))
    {
        Some(release) => {
            release
                .split('.')
                .next()
                .and_then(|build| build.parse().ok())
                >= Some(GATEWAY_RHEL_9_BUILD)
        }
        None => parse_version(version) >= Some(GATEWAY_KERNEL),
    }
}

fn check_runtimes(nodes: &[NodeSummary], plan: &Plan) -> Check {
    let about = "container runtimes";
    let versions = Versions::from_nodes(nodes, |system| &system.container_runtime_version);
    let before = |first| {
        versions.describe_matching(|it| {
            it.strip_prefix("containerd://")
                .is_some_and(|it| is_older(it, first))
        })
    };
    let without_1_0 = before(CONTAINERD_CNI_1_0);
    let without_1_1 = before(CONTAINERD_CNI_1_1);
    if !without_1_0.is_empty() {
        let (major, minor) = CONTAINERD_CNI_1_0;
        let found = format!(
            "IPAM needs containerd {major}.{minor}, but {}",
            join_truncated(&without_1_0)
        );
        Check::new(
            Finding::failed(about, found, upgrade_advice("runtimes")),
            plan.ipam,
        )
    } else if plan.ipam && !without_1_1.is_empty() {
        let (major, minor) = CONTAINERD_CNI_1_1;
        let found = format!(
            "cniVersion 1.1.0 needs containerd {major}.{minor}, but {}",
            join_truncated(&without_1_1)
        );
        Check::new(
            Finding::failed(
                about,
                found,
                "use cniVersion 1.0.0 in the chart value agent.networks",
            ),
            false,
        )
    } else {
        Finding::passed(about, versions.describe_distinct()).into()
    }
}

/// Talos keeps the kubelet's `--node-ip` at the lowest address of any link. The Kubernetes API does
/// not show its configuration, so this stays a warning.
fn check_talos(nodes: &[NodeSummary], plan: &Plan) -> Option<Check> {
    let systems = Versions::from_nodes(nodes, |system| &system.os_image);
    let talos = systems.describe_matching(|image| image.starts_with("Talos"));
    if talos.is_empty() || !plan.egress_gateway {
        return None;
    }

    let found = format!(
        "Talos may take an egress IP or a floating IP for the Node's own, and {}",
        join_truncated(&talos)
    );
    let todo = "end machine.kubelet.nodeIP.validSubnets and cluster.etcd.advertisedSubnets with \
                \"!CIDR\" for each ExternalIPPool,\n\
                after the Nodes' subnet";
    Some(Check::new(Finding::failed("Node IPs", found, todo), false))
}

fn upgrade_advice(what: &str) -> String {
    format!(
        "upgrade these {what},\n\
         or keep the agents off their Nodes with the chart value agent.pod.nodeSelector (--agent-node-selector)"
    )
}

/// The name of each Node that would run an agent, with the version of one of its components.
struct Versions<'a>(Vec<(&'a str, &'a str)>);

impl<'a> Versions<'a> {
    fn from_nodes(
        nodes: &'a [NodeSummary],
        component: fn(&NodeSystemInfo) -> &String,
    ) -> Versions<'a> {
        let all = nodes.iter().filter_map(|node| {
            Some((
                node.name.as_str(),
                component(node.system.as_ref()?).as_str(),
            ))
        });
        Versions(all.filter(|(_, version)| !version.is_empty()).collect())
    }

    fn describe_matching(&self, matches: impl Fn(&str) -> bool) -> Vec<String> {
        let matching = self.0.iter().filter(|(_, version)| matches(version));
        matching
            .map(|(node, version)| format!("{node} has {version}"))
            .collect()
    }

    fn describe_distinct(&self) -> String {
        let versions: BTreeSet<String> = self
            .0
            .iter()
            .map(|(_, version)| (*version).to_owned())
            .collect();
        if versions.is_empty() {
            "no Node reports a version".to_owned()
        } else {
            join_truncated(&Vec::from_iter(versions))
        }
    }
}

/// A version that cannot be parsed is not older.
fn is_older(version: &str, than: (u32, u32)) -> bool {
    parse_version(version).is_some_and(|it| it < than)
}

/// The first two numbers of a version such as `5.15.0-91-generic`.
fn parse_version(version: &str) -> Option<(u32, u32)> {
    let mut numbers = version
        .trim_start_matches('v')
        .split(|it: char| !it.is_ascii_digit())
        .map(str::parse);
    let major = numbers.next()?.ok()?;
    let minor = numbers.next()?.ok()?;
    Some((major, minor))
}

fn join_truncated(items: &[String]) -> String {
    match items.split_at_checked(LISTED_MAX) {
        Some((named, rest)) if !rest.is_empty() => {
            format!("{}, and {} more", named.join(", "), rest.len())
        }
        _ => items.join(", "),
    }
}
