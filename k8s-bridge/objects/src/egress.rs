//! `crd.antrea.io/v1beta1` Egress.

use std::net::IpAddr;

use holdfast_statemachine::{Name, address};
use serde::{Deserialize, Serialize};

use super::metadata::null_is_default;
use super::{LabelSelector, Manager, ObjectMeta};

/// The field manager of antrea-controller, which also writes the IPs that it allocates.
const ANTREA_FIELD_MANAGER: &str = "antrea-controller";

/// An Egress.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
pub struct Egress {
    /// Metadata.
    pub metadata: ObjectMeta,
    /// The desired state.
    pub spec: EgressSpec,
    /// Whether only a controller wrote `egressIP`, and the same for `egressIPs`.
    #[serde(skip)]
    controller_fields: [bool; 2],
}

impl Egress {
    /// Records which of the IP fields are a controller's output, and not a user's input.
    pub fn record_managers(&mut self, managers: &[Manager]) {
        self.controller_fields = ["egressIP", "egressIPs"].map(|field| {
            let owners = managers.iter().filter(|it| it.owns(&["spec", field]));
            let is_controller =
                |it: &Manager| it.is_holdfast() || &*it.manager == ANTREA_FIELD_MANAGER;
            owners.clone().next().is_some() && owners.into_iter().all(is_controller)
        });
    }

    /// The spec without the IPs that a controller wrote for an earlier one, and that have no place
    /// in this one. No manifest has them, so no apply removes them.
    pub fn declared_spec(&self) -> EgressSpec {
        let [is_ip_ours, are_ips_ours] = self.controller_fields;
        let mut spec = self.spec.clone();

        let has_pools = !spec.external_ip_pools.is_empty();
        if is_ip_ours && (has_pools || (!spec.egress_ips.is_empty() && !are_ips_ours)) {
            spec.egress_ip = None;
        }

        let is_singular = spec.external_ip_pool.is_some() || spec.egress_ip.is_some();
        if are_ips_ours && (has_pools || is_singular) {
            spec.egress_ips.truncate(spec.external_ip_pools.len());
        }
        spec
    }

    /// The IPs in the field of the declared form, if only a controller wrote it. They may belong to
    /// the pools of an earlier spec.
    pub fn list_controller_ips(&self) -> Option<Vec<IpAddr>> {
        let is_plural = self.declared_spec().is_plural();
        let texts = if is_plural {
            &self.spec.egress_ips[..]
        } else {
            self.spec.egress_ip.as_slice()
        };

        let addresses = texts.iter().filter_map(|text| address::parse(text).ok());
        self.controller_fields[usize::from(is_plural)].then(|| addresses.collect())
    }
}

/// `spec` of an Egress. The singular and the plural fields exclude each other.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct EgressSpec {
    /// The Pods whose traffic uses the egress IPs.
    #[serde(rename = "appliedTo")]
    pub applied_to: AppliedTo,
    /// The egress IP, in the singular form.
    #[serde(rename = "egressIP", default, skip_serializing_if = "Option::is_none")]
    pub egress_ip: Option<Name>,
    /// The egress IPs, in the plural form. Each belongs to the pool at its index; `""` is allocated
    /// from that pool.
    #[serde(
        rename = "egressIPs",
        default,
        deserialize_with = "null_is_default",
        skip_serializing_if = "Vec::is_empty"
    )]
    pub egress_ips: Vec<Name>,
    /// The pool of `egressIP`.
    #[serde(
        rename = "externalIPPool",
        default,
        skip_serializing_if = "Option::is_none"
    )]
    pub external_ip_pool: Option<Name>,
    /// The pools of `egressIPs`.
    #[serde(
        rename = "externalIPPools",
        default,
        deserialize_with = "null_is_default",
        skip_serializing_if = "Vec::is_empty"
    )]
    pub external_ip_pools: Vec<Name>,
    /// The rate limit.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub bandwidth: Option<Bandwidth>,
}

impl EgressSpec {
    /// Whether it has `egressIPs` or `externalIPPools`.
    pub fn is_plural(&self) -> bool {
        !self.egress_ips.is_empty() || !self.external_ip_pools.is_empty()
    }
}

/// `appliedTo` of an Egress; `{}` selects nothing.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct AppliedTo {
    /// The label selector for Pods.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pod_selector: Option<LabelSelector>,
    /// The label selector for their Namespaces.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub namespace_selector: Option<LabelSelector>,
}

/// `bandwidth` of an Egress.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Bandwidth {
    /// The rate in bits per second, as a quantity: `10M`.
    pub rate: Name,
    /// Bits in a burst, as a quantity.
    pub burst: Name,
}
