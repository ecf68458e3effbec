//! Checks the CNI: modes that hide Pod traffic from the Egress gateway, and the settings that the
//! gateway needs.

use std::collections::BTreeSet;

use holdfast_k8s_client::RequestError;
use k8s_openapi::api::apps::v1::DaemonSet;
use kube::{Client, ResourceExt};

use super::bypass::{Bypass, CniSettings};
use super::check::Check;
use super::cilium;
use super::cni_objects::{list_daemon_sets, read_env_var};
use super::finding::Finding;

const ABOUT: &str = "CNI";

/// Checks Cilium, Calico, OVN-Kubernetes and kube-router. `required`: whether the Egress gateway is
/// to be installed.
pub async fn check(client: &Client, required: bool) -> Vec<Check> {
    let mut settings = CniSettings::default();
    let read = Box::pin(settings.refresh(client)).await;
    let cilium = read.map(|()| check_cilium_ranges(&settings));
    // Calico's IPPools prove no such DaemonSet: Canal has them too.
    let calico = Ok(settings.calico_nodes.first().and_then(check_autodetection));
    let kube_router = check_kube_router(client).await;

    // The reader of a finding can tell a tenant's object from the CNI's.
    let bypass = settings.find_bypass(|_| true).map(describe_bypass);
    let mut checks = Vec::from_iter(bypass.map(|finding| Check::new(finding, required)));
    let mut advice = Vec::new();
    for result in [cilium, calico, kube_router] {
        match result {
            Ok(finding) => advice.extend(finding.filter(|_| required)),
            Err(error) => checks.push(Check::unknown(ABOUT, &error.to_string())),
        }
    }

    checks.dedup();
    if checks.is_empty() {
        checks.push(
            Finding::passed(
                ABOUT,
                "no mode of Cilium, Calico or OVN-Kubernetes bypasses netfilter",
            )
            .into(),
        );
    }
    checks.extend(advice.into_iter().map(|finding| Check::new(finding, false)));
    checks
}

fn describe_bypass(
    Bypass {
        cni,
        mode,
        mut remedy,
    }: Bypass,
) -> Finding {
    if cni == cilium::NAME {
        remedy += "; or let Cilium forward, with agent.egressCilium=true (--egress-cilium)";
    }
    Finding::failed(
        ABOUT,
        format!("{cni} would bypass the Egress gateway with {mode}"),
        remedy,
    )
}

fn advise_exemption(cni: &str, cidrs: &BTreeSet<&str>) -> Option<Finding> {
    let cidrs: Vec<&str> = cidrs.iter().copied().collect();
    let found = format!(
        "{cni} gives Pods IPs from its own pools, which must be exempt: --egress-except={}",
        cidrs.join(",")
    );
    let todo = format!(
        "pass Helm --set-string 'agent.options.HOLDFAST_EGRESS_EXCEPT={}'",
        cidrs.join("\\,")
    );
    (!cidrs.is_empty()).then(|| Finding::failed("Pod CIDRs", found, todo))
}

/// The controller learns the ranges of a Cilium in `kube-system` by itself.
fn check_cilium_ranges(settings: &CniSettings) -> Option<Finding> {
    let untrusted = settings
        .cilium_configs
        .iter()
        .filter(|config| config.namespace().as_deref() != Some(cilium::TRUSTED_NAMESPACE));
    advise_exemption(
        cilium::NAME,
        &untrusted.flat_map(cilium::list_pool_cidrs).collect(),
    )
}

/// Every other method may pick an egress IP, since Linux lists the newest IPv6 address first.
fn check_autodetection(node: &DaemonSet) -> Option<Finding> {
    const METHOD: &str = "kubernetes-internal-ip";
    let variable = |name: &str| read_env_var(node, name);
    let families = [("IP", "V4", "autodetect"), ("IP6", "V6", "none")]
        .into_iter()
        .filter(|(name, _, default)| {
            variable(name).unwrap_or(default) == "autodetect"
                && variable(&format!("{name}_AUTODETECTION_METHOD")) != Some(METHOD)
        });
    let (variables, fields): (Vec<_>, Vec<_>) = families
        .map(|(name, suffix, _)| {
            (
                format!("{name}_AUTODETECTION_METHOD={METHOD}"),
                format!("spec.calicoNetwork.nodeAddressAutodetection{suffix}"),
            )
        })
        .unzip();

    let mut owners = node.owner_references().iter();
    let todo = if owners.any(|owner| owner.kind == "Installation") {
        format!(
            "in the operator's Installation, set {} to {{kubernetes: NodeInternalIP}}",
            fields.join(" and ")
        )
    } else {
        let namespace = node.namespace().unwrap_or_default();
        format!(
            "kubectl -n {namespace} set env daemonset/calico-node {}",
            variables.join(" ")
        )
    };
    let found = format!(
        "without the method {METHOD}, Calico may take an egress IP for a Node's own and cut off its Pods"
    );
    (!variables.is_empty()).then(|| Finding::failed("Calico autodetection", found, todo))
}

async fn check_kube_router(client: &Client) -> Result<Option<Finding>, RequestError> {
    let found = "kube-router routes Services with direct server return by the low 14 bits of the packet mark";
    let todo = "pass Helm --set-string agent.options.HOLDFAST_MARK_MASK=0x7f00000 (the agent's --mark-mask)";
    let is_installed = !list_daemon_sets(client, "kube-router").await?.is_empty();
    Ok(is_installed.then(|| Finding::failed("packet marks", found, todo)))
}
