//! Decides whether a CNI hides the Pods' traffic from netfilter, and so from the Egress gateway.
//!
//! `holdfast preflight` and the controller both ask [`CniSettings::find_bypass`].

use std::collections::BTreeMap;

use holdfast_k8s_client::RequestError;
use k8s_openapi::api::apps::v1::DaemonSet;
use k8s_openapi::api::core::v1::ConfigMap;
use kube::api::DynamicObject;
use kube::{Client, ResourceExt};

use super::cni_objects::{list_calico_objects, list_daemon_sets, read_env_var};
use super::{cilium, ovn};

const LEGACY_ROUTING: &str = "bpf.hostLegacyRouting=true";

/// A mode of a CNI that bypasses netfilter.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Bypass {
    /// The CNI's name.
    pub cni: &'static str,
    /// The mode, and the object that turns it on.
    pub mode: String,
    /// How to turn it off.
    pub remedy: String,
}

/// The objects that choose the data planes of Cilium, Calico and OVN-Kubernetes.
#[derive(Clone, Debug, Default)]
pub struct CniSettings {
    pub(super) cilium_configs: Vec<ConfigMap>,
    pub(super) calico_nodes: Vec<DaemonSet>,
    felix_configs: Vec<DynamicObject>,
    /// The Namespaces of an OVN-Kubernetes in shared gateway mode.
    shared_gateways: Vec<String>,
}

impl CniSettings {
    /// Reads the objects again. A kind that cannot be read keeps its last state, and the first such
    /// error is returned.
    pub async fn refresh(&mut self, client: &Client) -> Result<(), RequestError> {
        let (cilium, calico, felix, ovn) = tokio::join!(
            cilium::list_configs(client),
            list_daemon_sets(client, "calico-node"),
            list_calico_objects(client, "FelixConfiguration"),
            ovn::list_shared_gateways(client),
        );

        let cilium = cilium.map(|all| self.cilium_configs = all);
        let calico = calico.map(|all| self.calico_nodes = all);
        let felix = felix.map(|all| self.felix_configs = all);
        let ovn = ovn.map(|all| self.shared_gateways = all);
        cilium.and(calico).and(felix).and(ovn)
    }

    /// Finds a bypass. A tenant can give its own objects the names of a CNI's, so only those in
    /// trusted Namespaces count.
    pub fn find_bypass(&self, is_trusted: impl Fn(&str) -> bool) -> Option<Bypass> {
        let counts = |namespace: Option<String>| is_trusted(&namespace.unwrap_or_default());
        let configs = self.cilium_configs.iter();
        let cilium = configs
            .filter(|config| counts(config.namespace()))
            .find_map(check_cilium);

        // One DaemonSet that turns eBPF off must not hide another that has it on.
        let nodes = self.calico_nodes.iter();
        let mut nodes: Vec<_> = nodes
            .filter(|set| counts(set.namespace()))
            .map(Some)
            .collect();
        if nodes.is_empty() {
            nodes.push(None);
        }
        let calico = nodes
            .into_iter()
            .find_map(|node| check_calico(node, &self.felix_configs));

        let mut gateways = self.shared_gateways.iter();
        let ovn = gateways
            .any(|namespace| is_trusted(namespace))
            .then(describe_shared_gateway);
        cilium.or(calico).or(ovn)
    }
}

/// Open vSwitch then masquerades the Pods' packets, and sends them straight to the uplink.
fn describe_shared_gateway() -> Bypass {
    Bypass {
        cni: "OVN-Kubernetes",
        mode: format!(
            "its shared gateway mode (Node annotation {})",
            ovn::MODE_ANNOTATION
        ),
        remedy: "switch it to local gateway mode, on OpenShift with routingViaHost: true"
            .to_owned(),
    }
}

fn check_cilium(config: &ConfigMap) -> Option<Bypass> {
    let settings = config.data.as_ref()?;
    let (modes, mut values): (Vec<_>, Vec<_>) = list_cilium_modes(settings).unzip();
    if values.contains(&LEGACY_ROUTING) {
        values.extend(list_values_for_legacy_routing(settings));
    }

    let namespace = config.namespace().unwrap_or_default();
    (!modes.is_empty()).then(|| Bypass {
        cni: cilium::NAME,
        mode: format!(
            "{} (ConfigMap {namespace}/cilium-config)",
            modes.join(" and ")
        ),
        remedy: format!(
            "set {} in Cilium's chart, and restart its agents",
            values.join(" and ")
        ),
    })
}

/// The values that turn off the features with which Cilium refuses to start under legacy routing.
fn list_values_for_legacy_routing(
    config: &BTreeMap<String, String>,
) -> impl Iterator<Item = &'static str> {
    let flag = |key: &str| cilium::read_flag(config, key, false);
    let has_netkit = config
        .get("datapath-mode")
        .is_some_and(|mode| mode.starts_with("netkit"));

    [
        (has_netkit, "bpf.datapathMode=veth"),
        (flag("enable-ipv4-big-tcp"), "enableIPv4BIGTCP=false"),
        (flag("enable-ipv6-big-tcp"), "enableIPv6BIGTCP=false"),
        (
            flag("enable-bbr") && !flag("enable-bbr-hostns-only"),
            "bandwidthManager.bbr=false",
        ),
    ]
    .into_iter()
    .filter_map(|(is_on, value)| is_on.then_some(value))
}

fn check_calico(node: Option<&DaemonSet>, configs: &[DynamicObject]) -> Option<Bypass> {
    const VARIABLE: &str = "FELIX_BPFENABLED";

    // Felix reads only these objects, and its environment variable overrides them.
    let is_read = |config: &&DynamicObject| {
        let name = config.name_any();
        let selector = config.data["spec"]["nodeSelector"].as_str();
        name == "default"
            || name.starts_with("node.")
            || selector.is_some_and(|selector| !selector.is_empty())
    };
    let setting = match node.and_then(|set| read_env_var(set, VARIABLE)) {
        Some(value) => ["true", "1", "yes", "y", "t"]
            .contains(&value.to_lowercase().as_str())
            .then(|| VARIABLE.to_owned()),
        None => configs
            .iter()
            .filter(is_read)
            .find(|config| config.data["spec"]["bpfEnabled"] == true)
            .map(|config| format!("FelixConfiguration {}", config.name_any())),
    }?;

    Some(Bypass {
        cni: "Calico",
        mode: format!("its eBPF data plane ({setting})"),
        remedy: "switch Calico to its iptables or nftables data plane".to_owned(),
    })
}

/// Each mode that is in effect, with the value of Cilium's chart that turns it off. eBPF
/// masquerading alone is none: it runs after netfilter, and leaves an egress IP as it is.
fn list_cilium_modes(
    config: &BTreeMap<String, String>,
) -> impl Iterator<Item = (&'static str, &'static str)> {
    let flag = |key: &str, default: bool| cilium::read_flag(config, key, default);
    let masquerades = (flag("enable-ipv4", true) && flag("enable-ipv4-masquerade", true))
        || (flag("enable-ipv6", false) && flag("enable-ipv6-masquerade", true));
    let bpf_masquerade = masquerades && flag("enable-bpf-masquerade", false);

    // eBPF host routing is the default, but Cilium falls back if kube-proxy or iptables
    // masquerading needs netfilter.
    let host_routing = !flag("enable-host-legacy-routing", false)
        && flag("kube-proxy-replacement", false)
        && (bpf_masquerade || !masquerades);
    let no_conntrack = flag("install-no-conntrack-iptables-rules", false);

    [
        (host_routing, "eBPF host routing", LEGACY_ROUTING),
        (
            no_conntrack,
            "NOTRACK rules",
            "installNoConntrackIptablesRules=false",
        ),
    ]
    .into_iter()
    .filter_map(|(is_on, mode, value)| is_on.then_some((mode, value)))
}

#[test]
fn cilium_routes_with_ebpf_only_if_nothing_needs_netfilter() {
    let kpr = "kube-proxy-replacement=true";
    let masquerade = "enable-bpf-masquerade=true";
    let cases: [(&[&str], &str); 10] = [
        (&[], ""),
        (&[kpr], ""),
        (&[kpr, masquerade], "eBPF host routing"),
        (&[kpr, masquerade, "enable-host-legacy-routing=true"], ""),
        (&[kpr, "enable-bpf-masquerade=True"], "eBPF host routing"),
        (&[kpr, masquerade, "enable-host-legacy-routing=1"], ""),
        (&[kpr, "enable-ipv4-masquerade=false"], "eBPF host routing"),
        (
            &[
                kpr,
                "enable-ipv4=false",
                "enable-ipv6=true",
                "enable-ipv6-masquerade=false",
            ],
            "eBPF host routing",
        ),
        (
            &[kpr, "enable-ipv4-masquerade=false", "enable-ipv6=true"],
            "",
        ),
        (
            &["install-no-conntrack-iptables-rules=true"],
            "NOTRACK rules",
        ),
    ];
    for (settings, wanted) in cases {
        let pairs = settings
            .iter()
            .filter_map(|setting| setting.split_once('='));
        let config = pairs
            .map(|(key, value)| (key.to_owned(), value.to_owned()))
            .collect();
        let modes: Vec<_> = list_cilium_modes(&config).map(|(mode, _)| mode).collect();
        assert_eq!(modes.join(", "), wanted, "{settings:?}");
    }
}
