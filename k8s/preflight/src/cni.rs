//! Checks the CNI: modes that hide Pod traffic from the Egress gateway, and the settings that the
//! gateway needs.

use std::collections::{BTreeMap, BTreeSet};

use holdfast_k8s_client::{RequestError, with_timeout};
use k8s_openapi::api::apps::v1::DaemonSet;
use k8s_openapi::api::core::v1::Container;
use kube::api::{ApiResource, DynamicObject, GroupVersionKind, ListParams};
use kube::{Api, Client, ResourceExt};

use super::check::Check;
use super::cilium;
use super::finding::Finding;

const ABOUT: &str = "CNI";

/// The findings about one CNI.
#[derive(Default)]
struct Requirements {
    /// A mode that bypasses netfilter.
    bypass: Option<Finding>,
    /// Settings without which some traffic fails.
    settings: Vec<Finding>,
}

/// Checks Cilium, Calico and kube-router. `required`: whether the Egress gateway is to be
/// installed.
pub async fn check(client: &Client, required: bool) -> Vec<Check> {
    let found = tokio::join!(
        check_cilium(client),
        Box::pin(check_calico(client)),
        check_kube_router(client)
    );
    let mut checks = Vec::new();
    let mut settings = Vec::new();
    for result in <[_; 3]>::from(found) {
        match result {
            Ok(cni) => {
                checks.extend(cni.bypass.map(|it| Check::new(it, required)));
                settings.extend(
                    cni.settings
                        .into_iter()
                        .filter(|_| required)
                        .map(|it| Check::new(it, false)),
                );
            }
            Err(error) => checks.push(Check::unknown(ABOUT, &error.to_string())),
        }
    }
    checks.dedup();
    if checks.is_empty() {
        checks.push(
            Finding::passed(ABOUT, "no eBPF mode of Cilium or Calico bypasses netfilter").into(),
        );
    }
    [checks, settings].concat()
}

/// A CNI may be installed in any Namespace.
fn name_selector(name: &str) -> ListParams {
    ListParams::default().fields(&format!("metadata.name={name}"))
}

async fn find_daemon_set(client: &Client, name: &str) -> Result<Option<DaemonSet>, RequestError> {
    let all =
        with_timeout(Api::<DaemonSet>::all(client.clone()).list(&name_selector(name))).await?;
    Ok(all.into_iter().find(|it| it.name_any() == name))
}

fn list_containers(set: &DaemonSet) -> impl Iterator<Item = &Container> {
    set.spec.template.spec.iter().flat_map(|it| &it.containers)
}

fn read_env_var<'a>(set: &'a DaemonSet, name: &str) -> Option<&'a str> {
    let mut variables = list_containers(set).flat_map(|it| it.env.iter().flatten());
    variables
        .find(|it| it.name.eq_ignore_ascii_case(name))?
        .value
        .as_deref()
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

async fn check_cilium(client: &Client) -> Result<Requirements, RequestError> {
    let configs = cilium::list_configs(client).await?;
    let bypass = configs.iter().find_map(|config| {
        let (modes, values): (Vec<_>, Vec<_>) = cilium_bypasses(config.data.as_ref()?).unzip();
        let modes = modes.join(" and ");
        let namespace = config.namespace().unwrap_or_default();
        let found =
            format!("Cilium would bypass the Egress gateway with {modes} (ConfigMap {namespace}/cilium-config)");
        let todo = format!(
            "let Cilium forward, with agent.egressCilium=true (--egress-cilium); or set {} in Cilium's chart, and restart \
             its agents",
            values.join(" and ")
        );
        (!values.is_empty()).then(|| Finding::failed(ABOUT, found, todo))
    });
    // The controller learns the others by itself.
    let untrusted = configs
        .iter()
        .filter(|config| config.namespace().as_deref() != Some(cilium::TRUSTED_NAMESPACE));
    let cidrs = untrusted.flat_map(cilium::list_pool_cidrs).collect();
    Ok(Requirements {
        bypass,
        settings: Vec::from_iter(advise_exemption("Cilium", &cidrs)),
    })
}

/// The modes by which a Cilium in `kube-system` hides Pod traffic from netfilter, if any.
pub async fn find_cilium_bypass(client: &Client) -> Result<Option<String>, RequestError> {
    let settings = cilium::get_trusted_config(client)
        .await?
        .and_then(|config| config.data);
    let modes: Vec<_> = settings
        .iter()
        .flat_map(cilium_bypasses)
        .map(|(mode, _)| mode)
        .collect();
    Ok((!modes.is_empty()).then(|| modes.join(" and ")))
}

/// Each mode that is in effect, with the value of Cilium's chart that turns it off.
fn cilium_bypasses(
    config: &BTreeMap<String, String>,
) -> impl Iterator<Item = (&'static str, &'static str)> {
    let flag = |key: &str, default: bool| cilium::read_flag(config, key, default);
    let masquerades = flag("enable-ipv4-masquerade", true)
        || (flag("enable-ipv6", false) && flag("enable-ipv6-masquerade", true));
    let bpf_masquerade = masquerades && flag("enable-bpf-masquerade", false);
    // eBPF host routing is the default, but Cilium falls back if kube-proxy or iptables
    // masquerading needs netfilter.
    let host_routing = !flag("enable-host-legacy-routing", false)
        && flag("kube-proxy-replacement", false)
        && (bpf_masquerade || !masquerades);
    let no_conntrack = flag("install-no-conntrack-iptables-rules", false);
    [
        (
            host_routing,
            "eBPF host routing",
            "bpf.hostLegacyRouting=true",
        ),
        (bpf_masquerade, "eBPF masquerading", "bpf.masquerade=false"),
        (
            no_conntrack,
            "NOTRACK rules",
            "installNoConntrackIptablesRules=false",
        ),
    ]
    .into_iter()
    .filter_map(|(is_on, mode, value)| is_on.then_some((mode, value)))
}

/// Calico stores its objects in the first group, or with `useV3CRDs` in the second.
pub(super) async fn list_calico_objects(
    client: &Client,
    kind: &str,
) -> Result<Vec<DynamicObject>, RequestError> {
    for (group, version) in [("crd.projectcalico.org", "v1"), ("projectcalico.org", "v3")] {
        let api = Api::all_with(
            client.clone(),
            &ApiResource::from_gvk(&GroupVersionKind::gvk(group, version, kind)),
        );
        let listed = with_timeout(async {
            match api.list(&ListParams::default()).await {
                Err(kube::Error::Api(status)) if status.code == 404 => Ok(Vec::new()),
                list => list.map(|list| list.items),
            }
        });
        let objects = listed.await?;
        if !objects.is_empty() {
            return Ok(objects);
        }
    }
    Ok(Vec::new())
}

async fn check_calico(client: &Client) -> Result<Requirements, RequestError> {
    let (configs, pools, node) = tokio::try_join!(
        list_calico_objects(client, "FelixConfiguration"),
        list_calico_objects(client, "IPPool"),
        find_daemon_set(client, "calico-node"),
    )?;
    // The environment variable overrides the objects.
    let ebpf = match node
        .as_ref()
        .and_then(|it| read_env_var(it, "FELIX_BPFENABLED"))
        .map(str::to_lowercase)
    {
        Some(value) => ["true", "1", "yes", "y", "t"]
            .contains(&&*value)
            .then(|| "FELIX_BPFENABLED".to_owned()),
        None => (configs
            .iter()
            .find(|it| it.data["spec"]["bpfEnabled"] == true))
        .map(|it| format!("FelixConfiguration {}", it.name_any())),
    };
    let bypass = ebpf.map(|setting| {
        let found =
            format!("Calico would bypass the Egress gateway with its eBPF data plane ({setting})");
        Finding::failed(
            ABOUT,
            found,
            "switch Calico to its iptables or nftables data plane",
        )
    });
    let autodetection = (node.is_some() || !pools.is_empty())
        .then(|| check_autodetection(node.as_ref()))
        .flatten();
    Ok(Requirements {
        bypass,
        settings: Vec::from_iter(autodetection),
    })
}

/// Every other method may pick an egress IP, since Linux lists the newest IPv6 address first.
fn check_autodetection(node: Option<&DaemonSet>) -> Option<Finding> {
    const METHOD: &str = "kubernetes-internal-ip";
    let variable = |name: &str| read_env_var(node?, name);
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
    let todo = if node.is_some_and(|it| {
        it.owner_references()
            .iter()
            .any(|owner| owner.kind == "Installation")
    }) {
        format!(
            "in the operator's Installation, set {} to {{kubernetes: NodeInternalIP}}",
            fields.join(" and ")
        )
    } else {
        let namespace = node
            .and_then(ResourceExt::namespace)
            .unwrap_or_else(|| "kube-system".to_owned());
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

async fn check_kube_router(client: &Client) -> Result<Requirements, RequestError> {
    let found = "kube-router routes Services with direct server return by the low 14 bits of the packet mark";
    let todo = "pass Helm --set-string agent.options.HOLDFAST_MARK_MASK=0x7f00000 (the agent's --mark-mask)";
    let finding = find_daemon_set(client, "kube-router")
        .await?
        .map(|_| Finding::failed("packet marks", found, todo));
    Ok(Requirements {
        bypass: None,
        settings: Vec::from_iter(finding),
    })
}

#[test]
fn cilium_routes_with_ebpf_only_if_nothing_needs_netfilter() {
    let kpr = "kube-proxy-replacement=true";
    let masquerade = "enable-bpf-masquerade=true";
    let cases: [(&[&str], &str); 7] = [
        (&[], ""),
        (&[kpr], ""),
        (&[kpr, masquerade], "eBPF host routing, eBPF masquerading"),
        (
            &[kpr, masquerade, "enable-host-legacy-routing=true"],
            "eBPF masquerading",
        ),
        (&[kpr, "enable-ipv4-masquerade=false"], "eBPF host routing"),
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
        let modes: Vec<_> = cilium_bypasses(&config).map(|(mode, _)| mode).collect();
        assert_eq!(modes.join(", "), wanted, "{settings:?}");
    }
}
