//! Reads Cilium's settings, and checks those that its own egress gateway needs.

use std::collections::BTreeMap;

use holdfast_k8s_client::{RequestError, with_timeout};
use k8s_openapi::api::core::v1::ConfigMap;
use kube::{Api, Client, ResourceExt};

use super::check::Check;
use super::cni_objects::select_by_name;
use super::finding::Finding;

pub const NAME: &str = "Cilium";
const ABOUT: &str = "Cilium's gateway";
/// In another Namespace, a tenant could write a `cilium-config` that exempts any destination.
pub const TRUSTED_NAMESPACE: &str = "kube-system";

/// Cilium may be installed in any Namespace.
pub async fn list_configs(client: &Client) -> Result<Vec<ConfigMap>, RequestError> {
    let named = select_by_name("cilium-config");
    Ok(
        with_timeout(Api::<ConfigMap>::all(client.clone()).list(&named))
            .await?
            .items,
    )
}

pub async fn get_trusted_config(client: &Client) -> Result<Option<ConfigMap>, RequestError> {
    with_timeout(Api::namespaced(client.clone(), TRUSTED_NAMESPACE).get_opt("cilium-config")).await
}

pub fn list_pool_cidrs(config: &ConfigMap) -> impl Iterator<Item = &str> {
    let keys = ["cluster-pool-ipv4-cidr", "cluster-pool-ipv6-cidr"].into_iter();
    keys.filter_map(|key| config.data.as_ref()?.get(key))
        .flat_map(|list| list.split_whitespace())
}

/// Cilium reads its flags with Go's `ParseBool`. Before 1.16, `kube-proxy-replacement` could be
/// `strict`.
pub fn read_flag(config: &BTreeMap<String, String>, key: &str, default: bool) -> bool {
    const TRUE: [&str; 7] = ["true", "True", "TRUE", "t", "T", "1", "strict"];
    config
        .get(key)
        .map_or(default, |value| TRUE.contains(&value.trim()))
}

/// The values of Cilium's chart that its egress gateway needs, and that are not in effect.
fn list_missing_values(config: &BTreeMap<String, String>) -> Vec<&'static str> {
    let flag = |key, default| read_flag(config, key, default);
    let values = [
        // The key has the first name since Cilium 1.18.
        (
            flag("enable-egress-gateway", false) || flag("enable-ipv4-egress-gateway", false),
            "egressGateway.enabled=true",
        ),
        (flag("enable-bpf-masquerade", false), "bpf.masquerade=true"),
        (
            flag("enable-ipv4-masquerade", true),
            "enableIPv4Masquerade=true",
        ),
        (
            flag("kube-proxy-replacement", false),
            "kubeProxyReplacement=true",
        ),
    ];
    values
        .into_iter()
        .filter(|(is_set, _)| !is_set)
        .map(|(_, value)| value)
        .collect()
}

/// Checks that Cilium's egress gateway is on.
pub async fn check_gateway(client: &Client) -> Check {
    let configs = match list_configs(client).await {
        Ok(configs) => configs,
        Err(error) => return Check::unknown(ABOUT, &error.to_string()),
    };
    let Some((config, data)) = configs.iter().find_map(|it| Some((it, it.data.as_ref()?))) else {
        let todo = "install Cilium, or use Holdfast's own gateway: leave out agent.egressCilium";
        return Finding::failed(ABOUT, "there is no ConfigMap cilium-config", todo).into();
    };
    let missing = list_missing_values(data);
    let source = format!("{}/cilium-config", config.namespace().unwrap_or_default());
    if missing.is_empty() {
        return Finding::passed(ABOUT, format!("it is on (ConfigMap {source})")).into();
    }
    let todo = format!(
        "set {} in Cilium's chart, and restart its agents",
        missing.join(" and ")
    );
    Finding::failed(ABOUT, format!("it is off (ConfigMap {source})"), todo).into()
}
