//! `k8s.cni.cncf.io/v1` `NetworkAttachmentDefinition`, and the annotations by which Pods join
//! networks.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use holdfast_statemachine::{Name, address};
use serde::Deserialize;
use serde_json::Value;

use super::metadata::null_is_default;
use super::{ObjectMeta, Pod};

/// The annotation with the networks that a Pod joins in addition to the default one.
pub const NETWORKS: &str = "k8s.v1.cni.cncf.io/networks";
/// The annotation with the network that replaces a Pod's default network.
pub const DEFAULT_NETWORK: &str = "v1.multus-cni.io/default-network";
/// The namespace in which Multus looks up an unqualified default network, unless `multusNamespace`
/// overrides it.
const MULTUS_NAMESPACE: &str = "kube-system";
/// The interfaces and addresses that Multus has set up for a Pod.
pub const NETWORK_STATUS: &str = "k8s.v1.cni.cncf.io/network-status";
/// The `ipam.type` of Holdfast's plugin.
pub const IPAM_TYPE: &str = "holdfast-ipam";
/// The most items of [`NETWORKS`]. Any tenant can write it, and each item costs a lookup.
const SELECTIONS_MAX: usize = 64;

/// Whether these annotations of a Pod name any network.
pub fn selects_networks(annotations: &BTreeMap<Name, Name>) -> bool {
    annotations.contains_key(NETWORKS) || annotations.contains_key(DEFAULT_NETWORK)
}

/// A network that Pods can join.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
pub struct Network {
    /// Metadata.
    pub metadata: ObjectMeta,
    /// The desired state.
    #[serde(default, deserialize_with = "null_is_default")]
    pub spec: NetworkSpec,
}

/// `spec` of a network.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
pub struct NetworkSpec {
    /// A CNI configuration or configuration list, as JSON. If it is empty, Multus reads a file on
    /// the Node.
    #[serde(default, deserialize_with = "null_is_default")]
    pub config: Name,
}

impl Network {
    /// Its CNI configuration, which is null if it has none.
    pub fn config(&self) -> Result<Value, serde_json::Error> {
        if self.spec.config.trim().is_empty() {
            Ok(Value::Null)
        } else {
            serde_json::from_str(&self.spec.config)
        }
    }
}

/// The plugin of a CNI configuration, or of a list of them, that delegates IPAM.
pub fn main_plugin(config: &mut Value) -> Option<&mut Value> {
    let has_ipam = |plugin: &&mut Value| plugin["ipam"]["type"].is_string();
    if config["plugins"].is_array() {
        config["plugins"].as_array_mut()?.iter_mut().find(has_ipam)
    } else {
        Some(config).filter(has_ipam)
    }
}

/// One item of [`NETWORKS`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Selection {
    /// The network's name.
    pub name: Name,
    /// The network's namespace.
    #[serde(deserialize_with = "null_is_default")]
    pub namespace: Name,
    /// The Pod's interface on it.
    #[serde(deserialize_with = "null_is_default")]
    pub interface: Name,
    #[serde(deserialize_with = "null_is_default")]
    interface_request: Name,
    ips: Value,
    #[serde(rename = "cni-args")]
    cni_args: Value,
    /// The `IPAMClaim` of a virtual machine.
    #[serde(rename = "ipam-claim-reference", deserialize_with = "null_is_default")]
    pub claim: Name,
    /// Whether it is from [`DEFAULT_NETWORK`].
    #[serde(skip)]
    pub replaces_default: bool,
}

/// A malformed networks annotation. The message names the allowed form.
#[derive(Debug, thiserror::Error)]
enum SelectionError {
    #[error("a JSON list of networks ({0})")]
    Json(#[from] serde_json::Error),
    #[error("[NAMESPACE/]NAME[@INTERFACE], comma-separated, or a JSON list of networks")]
    Name,
    #[error("at most {SELECTIONS_MAX} networks, not {0}")]
    TooMany(usize),
}

impl Selection {
    /// The networks of a Pod in this namespace, completed as Multus does. A default network comes
    /// last.
    pub fn all(
        annotations: &BTreeMap<Name, Name>,
        namespace: &Name,
    ) -> Result<Vec<Selection>, String> {
        let text = |key| annotations.get(key).map_or("", |text| text.trim());
        let mut all =
            Selection::parse_list(text(NETWORKS), namespace).map_err(|error| error.to_string())?;
        let default = Selection::parse_list(text(DEFAULT_NETWORK), &MULTUS_NAMESPACE.into());
        let default = default
            .map_err(|allowed| format!("{allowed} in {DEFAULT_NETWORK}"))?
            .into_iter()
            .next();
        all.extend(default.map(|it| Selection {
            interface: "eth0".into(),
            replaces_default: true,
            ..it
        }));
        Ok(all)
    }

    /// `NAMESPACE/NAME`, as a Pod's network status has it.
    pub fn network_id(&self) -> Name {
        format!("{}/{}", self.namespace, self.name).into()
    }

    /// Parses either form of the annotation: JSON or comma-separated.
    fn parse_list(text: &str, namespace: &Name) -> Result<Vec<Selection>, SelectionError> {
        let mut all: Vec<Selection> = if text.contains(['[', '{', '"']) {
            serde_json::from_str(text)?
        } else {
            text.split(',')
                .filter(|_| !text.is_empty())
                .map(Selection::parse_item)
                .collect()
        };
        if all.len() > SELECTIONS_MAX {
            return Err(SelectionError::TooMany(all.len()));
        }

        for (one, position) in all.iter_mut().zip(1..) {
            if one.name.is_empty()
                || one.name.contains(['/', '@'])
                || one.interface.contains(['/', '@'])
            {
                return Err(SelectionError::Name);
            }
            if one.namespace.is_empty() {
                one.namespace = namespace.clone();
            }
            if one.interface.is_empty() {
                let asked = Some(one.interface_request.clone()).filter(|name| !name.is_empty());
                one.interface = asked.unwrap_or_else(|| format!("net{position}").into());
            }
        }
        Ok(all)
    }

    fn parse_item(item: &str) -> Selection {
        let (namespace, rest) = item.split_once('/').unwrap_or(("", item));
        let (name, interface) = rest.split_once('@').unwrap_or((rest, ""));
        let [namespace, name, interface] =
            [namespace, name, interface].map(|part| Name::from(part.trim()));
        Selection {
            name,
            namespace,
            interface,
            ..Selection::default()
        }
    }

    /// The valid addresses that the Pod asks for on this network.
    pub fn list_addresses(&self) -> impl Iterator<Item = IpAddr> {
        let texts = [&self.ips, &self.cni_args["ips"]]
            .into_iter()
            .filter_map(Value::as_array)
            .flatten();
        texts.filter_map(|text| address::parse(text.as_str()?.split('/').next()?).ok())
    }

    /// Whether the Pod requests specific addresses on this network.
    pub fn names_addresses(&self) -> bool {
        [&self.ips, &self.cni_args["ips"]]
            .iter()
            .any(|ips| ips.as_array().is_some_and(|ips| !ips.is_empty()))
    }
}

/// An address in a Pod's status or network status.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ReportedAddress {
    /// The address.
    pub address: IpAddr,
    /// The network, as `NAMESPACE/NAME`. `None` for the default network.
    pub network: Option<Name>,
    /// The interface, if it is reported.
    pub interface: Option<Name>,
}

/// One item of [`NETWORK_STATUS`].
#[derive(Default, Deserialize)]
#[serde(default)]
struct NetworkStatus {
    name: Name,
    interface: Option<Name>,
    ips: Option<Vec<Name>>,
    default: bool,
}

impl Pod {
    /// The Pod's addresses in [`NETWORK_STATUS`] and `status.podIPs`, without duplicates. Empty
    /// with `hostNetwork`.
    pub fn reported_addresses(&self) -> Vec<ReportedAddress> {
        if self.spec.host_network {
            return Vec::new();
        }

        let text = self.metadata.annotations.get(NETWORK_STATUS);
        let mut statuses: Vec<NetworkStatus> = text
            .and_then(|it| serde_json::from_str(it).ok())
            .unwrap_or_default();
        let ips = Some(self.status.pod_ips.iter().map(|it| it.ip.clone()).collect());
        statuses.push(NetworkStatus {
            name: Name::default(),
            interface: Some("eth0".into()),
            ips,
            default: true,
        });

        // A tenant can write tens of thousands of addresses into the annotation.
        let mut seen = BTreeSet::new();
        let mut shown = Vec::new();
        for status in &statuses {
            for address in status
                .ips
                .iter()
                .flatten()
                .filter_map(|ip| address::parse(ip).ok())
            {
                if seen.insert(address) {
                    let network = (!status.default).then(|| status.name.clone());
                    shown.push(ReportedAddress {
                        address,
                        network,
                        interface: status.interface.clone(),
                    });
                }
            }
        }
        shown
    }
}

#[test]
fn a_long_network_status_gives_each_address_once_and_in_order() {
    let ips: Vec<IpAddr> = (0..20_000_u32)
        .rev()
        .map(|ip| IpAddr::V4(ip.into()))
        .collect();
    let status = serde_json::json!([{"name": "n/a", "ips": ips}, {"name": "n/b", "ips": ips}]);
    let metadata =
        serde_json::json!({"name": "p", "annotations": {NETWORK_STATUS: status.to_string()}});
    let pod: Pod =
        serde_json::from_value(serde_json::json!({"metadata": metadata})).expect("a Pod");

    let reported = pod.reported_addresses();
    assert!(reported.iter().map(|one| one.address).eq(ips));
    assert!(
        reported
            .iter()
            .all(|one| one.network.as_deref() == Some("n/a"))
    );
}
