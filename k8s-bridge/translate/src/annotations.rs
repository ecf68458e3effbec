//! The supported annotations, the objects that they apply to, and their values.
//!
//! `docs/reference/annotations.md` lists them. Its generator fails if one of [`names`] is not
//! documented.
//!
//! An invalid annotation must not block the rest of its object. A warning is emitted, and a
//! fallback value is used. That value loses nothing: addresses are retained rather than released,
//! and an invalid `contiguous` is treated as `required`, because scattered addresses would remain
//! after the annotation was corrected.
//!
//! Where no default is safe, the value that the ledger last accepted applies, and the object's
//! condition reports the error until the annotation is corrected. An object that was never accepted
//! is rejected as a whole, and so is one in a file.
//!
//! Two more annotations are read only by the admission policies in `deploy/policies`.
//!
//! In lists, spaces around an item are trimmed and empty items are skipped. The pool list of the
//! Pod template (or the Pod) replaces that of the Namespace even if it is empty, in which case no
//! pool is used.

use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr};

use holdfast_k8s_objects::problem::did_you_mean;
use holdfast_k8s_objects::spelling::closest_match;
use holdfast_k8s_objects::{FLOATING_IP_GATE, Kind};
use holdfast_statemachine::address::{self, BadAddress};
use holdfast_statemachine::command::{
    Contiguity, PeerSource, PutPool, ReserveSpec, Retention, Selector,
};
use holdfast_statemachine::row::AllocationOrder;
use holdfast_statemachine::{BadSelector, Millis, Name, Range, pool_spec};

use super::duration;

/// The pools that Pods allocate from.
pub const POOLS: &str = "ipam.antrea.io/ippools";
/// Fixed addresses.
pub const FIXED: &str = "ipam.antrea.io/pod-ips";
/// The maximum number of egress IPs that a Node may host.
pub const CAPACITY: &str = "node.antrea.io/max-egress-ips";
/// The number of addresses kept free after a block.
pub const HEADROOM: &str = "holdfast.dev/headroom";
/// Whether a contiguous block is required or only preferred.
pub const CONTIGUOUS: &str = "holdfast.dev/contiguous";
/// The retention policy for the addresses of ordinals after a scale-down.
pub const WHEN_SCALED: &str = "holdfast.dev/when-scaled";
/// The retention policy for the addresses of a deleted StatefulSet or Pod.
pub const WHEN_DELETED: &str = "holdfast.dev/when-deleted";
/// The name under which a Pod's addresses are retained, instead of its own.
pub const IDENTITY: &str = "holdfast.dev/identity";
/// The labels whose values form that name.
pub const IDENTITY_LABELS: &str = "holdfast.dev/identity-labels";
/// The addresses that an object holds. The controller writes it, for backup tools.
pub const RECORD: &str = "holdfast.dev/recorded-ips";
/// The time for which a released address is withheld from other owners.
pub const COOL_DOWN: &str = "holdfast.dev/cool-down";
/// Whether the cool-down also applies when no other address is free.
pub const STRICT: &str = "holdfast.dev/strict-cool-down";
/// Overrides the allocation order for a pool.
pub const ALLOCATION_ORDER: &str = "holdfast.dev/allocation-order";
/// Whether tenants may take an ExternalIPPool's IPs as floating IPs.
pub const FLOATING: &str = "holdfast.dev/floating";
/// The source IP with which the Pods of a floating pool reach each other's floating IPs.
pub const PEER_SOURCE: &str = "holdfast.dev/peer-source";
/// The ExternalIPPools of a Pod's floating IPs.
pub const FLOATING_POOLS: &str = "holdfast.dev/floating-ip-pools";
/// Whether the admission policy gives a Pod the floating IPs' readiness gate.
pub const READINESS_GATE: &str = "holdfast.dev/readiness-gate";
/// A Pod's floating IPs, as the controller writes them.
pub const FLOATING_IPS: &str = "holdfast.dev/floating-ips";
/// The only floating IPs that a Pod can have, with its UID, as the controller writes them.
pub const FIRST_FLOATING_IPS: &str = "holdfast.dev/first-floating-ips";
/// The BGP router ID of a Node.
pub const ROUTER_ID: &str = "node.antrea.io/bgp-router-id";
/// Addresses in a pool's ranges that must not be allocated.
pub const EXCLUDE: &str = "holdfast.dev/exclude";
/// The Namespaces that may be given addresses of a pool.
pub const NAMESPACES: &str = "holdfast.dev/namespaces";
/// The maximum number of a pool's addresses per Namespace.
pub const QUOTA: &str = "holdfast.dev/quota";
/// The only Node that may host a static egress IP.
pub const STATIC_NODE: &str = "holdfast.dev/static-node";
/// The CIDRs to which an Egress applies.
pub const DESTINATIONS: &str = "holdfast.dev/destinations";
/// The CIDRs to which an Egress does not apply.
pub const EXCLUDED_DESTINATIONS: &str = "holdfast.dev/excluded-destinations";
/// The rule by which a Pod gets one of an Egress's IPs.
pub const BALANCE: &str = "holdfast.dev/balance";
/// Whether the Pods of an Egress keep their source ports.
pub const SOURCE_PORTS: &str = "holdfast.dev/source-ports";
/// Allows the deletion of a pool that is in use. Only the policies of `deploy/policies` read it.
pub const DELETE_IN_USE: &str = "holdfast.dev/delete-in-use";
/// The pools that StatefulSets of a Namespace may name. Only the policies of `deploy/policies` read
/// it.
pub const ALLOWED_POOLS: &str = "holdfast.dev/allowed-pools";
/// Whether a pool records the addresses that running Pods have from another IPAM.
pub const IMPORT: &str = "holdfast.dev/import";
/// The pool from which a Cilium policy gets its egress IP.
pub const EXTERNAL_IP_POOL: &str = "holdfast.dev/external-ip-pool";
/// The egress IP of a Cilium policy.
pub const EGRESS_IP: &str = "holdfast.dev/egress-ip";
/// The time since which a Node has hosted the IP of a Cilium policy. The controller writes it.
pub const HOSTED_SINCE: &str = "holdfast.dev/hosted-since";

/// The maximum length of a Namespace selector, in bytes.
pub const SELECTOR_MAX: usize = 1_024;
/// The maximum number of CIDRs per list of an Egress. Two full lists of the longest IPv6 CIDRs fit
/// the ledger's row.
pub const DESTINATIONS_MAX: usize = 128;

/// The prefixes under which every annotation is known: Holdfast's own, and Antrea's for Pod IPAM.
const KNOWN_PREFIXES: [&str; 2] = ["holdfast.dev", "ipam.antrea.io"];
/// A prefix of Antrea's that also has annotations which Holdfast does not read.
const SHARED_PREFIX: &str = "node.antrea.io";

/// The location of an annotation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Site {
    /// The metadata of an object.
    Object(Kind),
    /// The Pod template of a StatefulSet.
    PodTemplate,
}

const POOL_KINDS: &[Site] = &[
    Site::Object(Kind::IpPool),
    Site::Object(Kind::ExternalIpPool),
];

/// The names of all supported annotations.
pub fn names() -> impl Iterator<Item = &'static str> {
    SUPPORTED.into_iter().map(|(name, ..)| name)
}

/// Every supported annotation, with its valid locations and their description. Fixed addresses are
/// valid on Pods only for Antrea's agents, so that they cause no warning in mode `antrea`.
const SUPPORTED: [(&str, &[Site], &str); 34] = [
    (
        POOLS,
        &[
            Site::PodTemplate,
            Site::Object(Kind::Pod),
            Site::Object(Kind::Namespace),
        ],
        "Pod templates (spec.template.metadata), Pods and Namespaces",
    ),
    (
        FIXED,
        &[Site::PodTemplate, Site::Object(Kind::Pod)],
        "Pod templates (spec.template.metadata)",
    ),
    (CAPACITY, &[Site::Object(Kind::Node)], "Nodes"),
    (ROUTER_ID, &[Site::Object(Kind::Node)], "Nodes"),
    (HEADROOM, &[Site::Object(Kind::StatefulSet)], "StatefulSets"),
    (
        CONTIGUOUS,
        &[Site::Object(Kind::StatefulSet)],
        "StatefulSets",
    ),
    (
        WHEN_SCALED,
        &[Site::Object(Kind::StatefulSet)],
        "StatefulSets",
    ),
    (
        WHEN_DELETED,
        &[
            Site::Object(Kind::StatefulSet),
            Site::PodTemplate,
            Site::Object(Kind::Pod),
        ],
        "StatefulSets, Pod templates and Pods",
    ),
    (
        IDENTITY,
        &[Site::Object(Kind::Pod)],
        "Pods without a StatefulSet",
    ),
    (
        IDENTITY_LABELS,
        &[Site::Object(Kind::Pod)],
        "Pods without a StatefulSet",
    ),
    (
        RECORD,
        &[
            Site::Object(Kind::StatefulSet),
            Site::Object(Kind::Pod),
            Site::Object(Kind::IpamClaim),
        ],
        "StatefulSets, Pods and IPAMClaims",
    ),
    (COOL_DOWN, POOL_KINDS, "IPPools and ExternalIPPools"),
    (STRICT, POOL_KINDS, "IPPools and ExternalIPPools"),
    (ALLOCATION_ORDER, POOL_KINDS, "IPPools and ExternalIPPools"),
    (EXCLUDE, POOL_KINDS, "IPPools and ExternalIPPools"),
    (NAMESPACES, POOL_KINDS, "IPPools and ExternalIPPools"),
    (QUOTA, POOL_KINDS, "IPPools and ExternalIPPools"),
    (IMPORT, &[Site::Object(Kind::IpPool)], "IPPools"),
    (
        FLOATING,
        &[Site::Object(Kind::ExternalIpPool)],
        "ExternalIPPools",
    ),
    (
        PEER_SOURCE,
        &[Site::Object(Kind::ExternalIpPool)],
        "ExternalIPPools",
    ),
    (
        FLOATING_POOLS,
        &[Site::PodTemplate, Site::Object(Kind::Pod)],
        "Pod templates (spec.template.metadata) and Pods",
    ),
    (
        READINESS_GATE,
        &[Site::PodTemplate, Site::Object(Kind::Pod)],
        "Pod templates (spec.template.metadata) and Pods",
    ),
    (FLOATING_IPS, &[Site::Object(Kind::Pod)], "Pods"),
    (FIRST_FLOATING_IPS, &[Site::Object(Kind::Pod)], "Pods"),
    (STATIC_NODE, &[Site::Object(Kind::Egress)], "Egresses"),
    (DESTINATIONS, &[Site::Object(Kind::Egress)], "Egresses"),
    (
        EXCLUDED_DESTINATIONS,
        &[Site::Object(Kind::Egress)],
        "Egresses",
    ),
    (BALANCE, &[Site::Object(Kind::Egress)], "Egresses"),
    (SOURCE_PORTS, &[Site::Object(Kind::Egress)], "Egresses"),
    (DELETE_IN_USE, POOL_KINDS, "IPPools and ExternalIPPools"),
    (
        ALLOWED_POOLS,
        &[Site::Object(Kind::Namespace)],
        "Namespaces",
    ),
    (
        EXTERNAL_IP_POOL,
        &[Site::Object(Kind::CiliumPolicy)],
        "CiliumEgressGatewayPolicies",
    ),
    (
        EGRESS_IP,
        &[Site::Object(Kind::CiliumPolicy)],
        "CiliumEgressGatewayPolicies",
    ),
    (
        HOSTED_SINCE,
        &[Site::Object(Kind::CiliumPolicy)],
        "CiliumEgressGatewayPolicies",
    ),
];

fn split_prefix(name: &str) -> Option<(&str, &str)> {
    name.split_once('/')
}

/// The labels that Holdfast reads on the supported kinds. As annotations, they have no effect.
pub(super) const SUPPORTED_LABELS: [&str; 2] = [
    "holdfast.dev/exclude-from-witnesses",
    "holdfast.dev/self-repair",
];

/// Whether any rule reads an annotation of this name, if only to warn that it has no effect.
pub fn is_read(name: &str) -> bool {
    split_prefix(name).is_some_and(|(prefix, own_name)| {
        KNOWN_PREFIXES.contains(&prefix)
            || prefix == SHARED_PREFIX
            || has_misspelt_prefix(prefix, own_name)
    })
}

/// Whether this is a supported annotation with a typo in its prefix. The rest must match exactly,
/// because other projects may have similar annotations.
fn has_misspelt_prefix(prefix: &str, own_name: &str) -> bool {
    let mut known = SUPPORTED
        .iter()
        .filter_map(|(known, ..)| split_prefix(known));
    known.any(|(known, its_name)| its_name == own_name && closest_match(prefix, [known]).is_some())
}

pub(super) fn is_supported_at(name: &str, site: Site) -> bool {
    SUPPORTED
        .iter()
        .any(|(known, sites, _)| *known == name && sites.contains(&site))
}

/// Where a supported annotation applies, unless it applies at `site`.
pub(super) fn describe_other_sites(name: &str, site: Site) -> Option<&'static str> {
    SUPPORTED
        .iter()
        .find(|(known, sites, _)| *known == name && !sites.contains(&site))
        .map(|(.., places)| *places)
}

/// The supported annotation that a name under one of our prefixes is, or resembles.
pub(super) fn suggest_annotation(name: &str) -> Option<&'static str> {
    // Compare without the prefix, which may be the misspelt part.
    let without_prefix =
        |known: &'static str| split_prefix(known).map_or(known, |(_, own_name)| own_name);

    let (_, own_name) = split_prefix(name)?;
    let resembled = closest_match(own_name, names().map(without_prefix))?;
    names().find(|known| without_prefix(known) == resembled)
}

/// The reason why a Holdfast or Antrea annotation has no effect at `site`. `None` if it is valid
/// there, or foreign.
pub(super) fn why_ignored(name: &str, site: Site) -> Option<String> {
    if !is_read(name) || is_supported_at(name, site) {
        return None;
    }

    if let Some(places) = describe_other_sites(name, site) {
        return Some(format!("has no effect here: it applies only to {places}"));
    }
    if SUPPORTED_LABELS.contains(&name) {
        return Some("has no effect as an annotation: write it under labels".to_owned());
    }
    if name == FLOATING_IP_GATE {
        let meant = [FLOATING_POOLS, FLOATING]
            .into_iter()
            .find(|known| is_supported_at(known, site));
        return Some(format!(
            "is a readiness gate, not an annotation{}",
            did_you_mean(meant)
        ));
    }

    // An annotation of a shared prefix is misspelt only if it resembles one that is read.
    let (prefix, _) = split_prefix(name)?;
    let meant = suggest_annotation(name);
    let is_misspelt = KNOWN_PREFIXES.contains(&prefix) || meant.is_some();
    is_misspelt.then(|| format!("is not a known annotation{}", did_you_mean(meant)))
}

/// The names that [`is_object_name`] accepts, for error messages.
pub const NAME_ALLOWED: &str = "lower-case letters, digits, '-' and '.', beginning and ending with a letter or digit, at most 253 characters";

/// An invalid annotation value, or an invalid item in it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Fault {
    /// The value or the item.
    pub value: String,
    /// A description of the allowed values.
    pub allowed: String,
}

impl Fault {
    pub(super) fn new(value: &str, allowed: impl Into<String>) -> Fault {
        Fault {
            value: value.to_owned(),
            allowed: allowed.into(),
        }
    }
}

/// The path of an annotation below `metadata` or a template's.
pub(super) fn field_path(at: &str, key: &str) -> String {
    format!("{at}.annotations[{key}]")
}

/// Whether this is a valid Kubernetes object name (a DNS-1123 subdomain).
pub fn is_object_name(name: &str) -> bool {
    let inner = |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit() || byte == b'-';
    let label = |label: &str| {
        !label.is_empty()
            && !label.starts_with('-')
            && !label.ends_with('-')
            && label.bytes().all(inner)
    };
    name.len() <= 253 && name.split('.').all(label)
}

pub(super) fn split_list(value: &str) -> impl Iterator<Item = &str> {
    value
        .split(',')
        .map(str::trim)
        .filter(|item| !item.is_empty())
}

/// Rejects a list that exceeds the ledger's limit.
pub(super) fn check_length<T>(list: Vec<T>, max: usize) -> Result<Vec<T>, Fault> {
    let is_short = list.len() <= max;
    if is_short {
        Ok(list)
    } else {
        Err(Fault::new(
            &format!("{} items", list.len()),
            format!("at most {max}"),
        ))
    }
}

/// Parses [`POOLS`]: a list of pool names without duplicates.
pub fn pools(value: &str) -> Result<Vec<Name>, Fault> {
    let mut seen = BTreeSet::new();
    let name = |item| {
        if !is_object_name(item) {
            return Err(Fault::new(
                item,
                format!("names of IPPools, comma-separated: {NAME_ALLOWED}"),
            ));
        }
        if !seen.insert(item) {
            return Err(Fault::new(item, "each pool only once"));
        }
        Ok(item.into())
    };
    split_list(value)
        .map(name)
        .collect::<Result<Vec<Name>, Fault>>()
        .and_then(|names| check_length(names, ReserveSpec::POOLS_MAX))
}

/// Parses [`FIXED`]: a list of addresses without duplicates.
pub fn fixed(value: &str) -> Result<Vec<IpAddr>, Fault> {
    let mut seen = BTreeSet::new();
    let address = |item: &str| {
        let address = address::parse(item).map_err(|bad| {
            let allowed = match bad {
                BadAddress::Mapped(_) | BadAddress::Zone(_) | BadAddress::Prefix(_) => {
                    bad.to_string()
                }
                BadAddress::NoAddress | BadAddress::Spaces => {
                    "IPv4 or IPv6 addresses, comma-separated".to_owned()
                }
            };
            Fault::new(item, allowed)
        })?;
        if !seen.insert(address) {
            return Err(Fault::new(item, "each address only once"));
        }
        Ok(address)
    };
    let addresses = split_list(value)
        .map(address)
        .collect::<Result<Vec<IpAddr>, Fault>>()?;
    check_length(addresses, ReserveSpec::FIXED_MAX)
}

/// Parses [`EXCLUDE`]: a list of addresses, CIDRs and `FIRST-LAST` ranges. A CIDR means all of its
/// addresses.
pub fn exclude(value: &str) -> Result<Vec<Range>, Fault> {
    const ALLOWED: &str = "addresses, CIDRs and ranges, comma-separated, such as 10.0.0.7, 10.0.0.16/28, 10.0.0.40-10.0.0.49";
    let range = |item: &str| {
        if item.contains('/') {
            return pool_spec::network(item).ok_or_else(|| Fault::new(item, ALLOWED));
        }
        let end = |text: &str| {
            address::parse(text.trim()).map_err(|bad| match bad {
                BadAddress::Mapped(_) | BadAddress::Zone(_) => Fault::new(item, bad.to_string()),
                _ => Fault::new(item, ALLOWED),
            })
        };
        let (first, last) = item.split_once('-').unwrap_or((item, item));
        let ascending = "a range of one IP family, with the lower address first";
        Range::new(end(first)?, end(last)?).ok_or_else(|| Fault::new(item, ascending))
    };
    check_length(
        split_list(value)
            .map(range)
            .collect::<Result<Vec<Range>, Fault>>()?,
        PutPool::EXCLUDE_MAX,
    )
}

/// Parses [`HEADROOM`].
pub fn headroom(value: &str) -> Result<u32, Fault> {
    let max = ReserveSpec::HEADROOM_MAX;
    let number = value.parse().ok().filter(|number| *number <= max);
    number.ok_or_else(|| Fault::new(value, format!("an integer from 0 to {max}")))
}

/// Parses [`CONTIGUOUS`].
pub fn contiguous(value: &str) -> Result<Contiguity, Fault> {
    match value {
        "required" => Ok(Contiguity::Required),
        "preferred" => Ok(Contiguity::Preferred),
        _ => Err(Fault::new(value, "required or preferred")),
    }
}

/// Parses [`WHEN_SCALED`].
pub fn when_scaled(value: &str) -> Result<Retention, Fault> {
    match value {
        "retain" => Ok(Retention::Retain),
        "release" => Ok(Retention::Release),
        _ => parse_delayed_release(value, "retain, release or "),
    }
}

/// Parses [`WHEN_DELETED`].
pub fn when_deleted(value: &str) -> Result<Retention, Fault> {
    match value {
        "release" => Ok(Retention::Release),
        _ => parse_delayed_release(value, "release or "),
    }
}

fn parse_delayed_release(value: &str, else_allowed: &str) -> Result<Retention, Fault> {
    let millis = duration::parse(value);
    millis
        .map(Retention::After)
        .ok_or_else(|| Fault::new(value, format!("{else_allowed}{}", duration::ALLOWED)))
}

/// Parses [`CAPACITY`]. Out-of-range numbers are accepted.
pub fn capacity(value: &str) -> Result<i64, Fault> {
    value.parse().map_err(|_| Fault::new(value, "an integer"))
}

/// Parses [`ROUTER_ID`].
pub fn router_id(value: &str) -> Result<Ipv4Addr, Fault> {
    let id = value
        .trim()
        .parse::<Ipv4Addr>()
        .ok()
        .filter(|id| !id.is_unspecified());
    id.ok_or_else(|| Fault::new(value, "an IPv4 address other than 0.0.0.0"))
}

/// Parses [`COOL_DOWN`], to milliseconds.
pub fn cool_down(value: &str) -> Result<Millis, Fault> {
    duration::parse(value).ok_or_else(|| Fault::new(value, duration::ALLOWED))
}

/// Parses [`STRICT`].
pub fn strict(value: &str) -> Result<bool, Fault> {
    value
        .parse()
        .map_err(|_| Fault::new(value, "true or false"))
}

/// Parses [`ALLOCATION_ORDER`].
pub(crate) fn parse_allocation_order(value: &str) -> Result<AllocationOrder, Fault> {
    AllocationOrder::parse(value).map_err(|allowed| Fault::new(value, allowed))
}

/// Parses [`PEER_SOURCE`].
pub(crate) fn parse_peer_source(value: &str) -> Result<PeerSource, Fault> {
    [PeerSource::PodIp, PeerSource::FloatingIp]
        .into_iter()
        .find(|source| source.name() == value)
        .ok_or_else(|| Fault::new(value, "pod-ip or floating-ip"))
}

/// Parses [`NAMESPACES`]: a label selector.
pub fn namespaces(value: &str) -> Result<Selector, Fault> {
    if value.len() > SELECTOR_MAX {
        return Err(Fault::new(value, format!("at most {SELECTOR_MAX} bytes")));
    }
    value
        .parse()
        .map_err(|bad: BadSelector| Fault::new(value, bad.to_string()))
}

/// Parses [`QUOTA`].
pub fn quota(value: &str) -> Result<u32, Fault> {
    value
        .parse()
        .map_err(|_| Fault::new(value, format!("an integer from 0 to {}", u32::MAX)))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn faults<T: std::fmt::Debug>(
        read: fn(&str) -> Result<T, Fault>,
        cases: &[(&str, &str, &str)],
    ) {
        for (value, item, allowed) in cases {
            let fault = read(value).expect_err(value);
            assert_eq!(fault.value, *item, "{value:?}");
            assert!(
                fault.allowed.contains(allowed),
                "{value:?}: {}",
                fault.allowed
            );
        }
    }

    #[test]
    fn pools_are_names_in_order() {
        for (value, names) in [
            ("a", vec!["a"]),
            (" b , a ", vec!["b", "a"]),
            ("a,,b,", vec!["a", "b"]),
            ("", vec![]),
            (" , ", vec![]),
            ("v4.pool-1", vec!["v4.pool-1"]),
        ] {
            assert_eq!(
                pools(value).expect(value),
                names.into_iter().map(Name::from).collect::<Vec<_>>()
            );
        }
        let long = "a".repeat(254);
        faults(
            pools,
            &[
                ("a,A", "A", "lower-case"),
                ("a b", "a b", "lower-case"),
                ("-a", "-a", "lower-case"),
                ("a..b", "a..b", "lower-case"),
                (&long, &long, "at most 253"),
                ("a, b, a", "a", "once"),
            ],
        );
    }

    #[test]
    fn fixed_addresses_are_of_either_family() {
        let addresses = fixed(" 10.0.0.5, 2001:db8::5,,10.0.0.6 ").expect("reads");
        assert_eq!(
            addresses
                .iter()
                .map(ToString::to_string)
                .collect::<Vec<_>>(),
            ["10.0.0.5", "2001:db8::5", "10.0.0.6"]
        );
        assert_eq!(fixed("").expect("reads"), Vec::<IpAddr>::new());
        faults(
            fixed,
            &[
                ("10.0.0.5,10.0.0.256", "10.0.0.256", "IPv4 or IPv6"),
                ("10.0.0.5 10.0.0.6", "10.0.0.5 10.0.0.6", "comma-separated"),
                (
                    "10.0.0.5/24",
                    "10.0.0.5/24",
                    "without a prefix length: write 10.0.0.5",
                ),
                ("::ffff:10.0.0.5", "::ffff:10.0.0.5", "write 10.0.0.5"),
                ("::1,0::1", "0::1", "once"),
            ],
        );
    }

    #[test]
    fn headroom_is_a_bounded_integer() {
        assert_eq!(headroom("0"), Ok(0));
        assert_eq!(headroom("65536"), Ok(65_536));
        faults(
            headroom,
            &[
                ("-1", "-1", "0 to 65536"),
                ("65537", "65537", "0 to 65536"),
                ("", "", "0 to 65536"),
            ],
        );
        faults(
            headroom,
            &[("3 ", "3 ", "integer"), ("1.5", "1.5", "integer")],
        );
    }

    #[test]
    fn lists_are_bounded() {
        let pool_list = |count: usize| {
            (0..count)
                .map(|n| format!("p{n}"))
                .collect::<Vec<_>>()
                .join(",")
        };
        assert_eq!(
            pools(&pool_list(16)).expect("as long as it may be").len(),
            16
        );
        faults(pools, &[(&pool_list(17), "17 items", "at most 16")]);
        let address = |n: u32| std::net::Ipv4Addr::from(0x0a00_0000 + n).to_string();
        let addresses = |count: u32| (0..count).map(address).collect::<Vec<_>>().join(",");
        assert_eq!(
            fixed(&addresses(4_096))
                .expect("as long as it may be")
                .len(),
            4_096
        );
        faults(fixed, &[(&addresses(4_097), "4097 items", "at most 4096")]);
    }

    #[test]
    fn tenants_are_a_selector_and_a_number() {
        assert_eq!(
            namespaces("team=web"),
            Ok("team=web".parse().expect("is one"))
        );
        let long = format!("team={}", "a,b".repeat(400));
        faults(
            namespaces,
            &[
                ("team within (a)", "team within (a)", "such as team=web"),
                (&long, &long, "1024 bytes"),
            ],
        );
        assert_eq!(quota("12"), Ok(12));
        faults(
            quota,
            &[
                ("-1", "-1", "an integer from 0 to "),
                ("many", "many", "an integer"),
                ("", "", "an integer"),
            ],
        );
    }

    #[test]
    fn contiguous_is_required_or_preferred() {
        assert_eq!(contiguous("required"), Ok(Contiguity::Required));
        assert_eq!(contiguous("preferred"), Ok(Contiguity::Preferred));
        faults(
            contiguous,
            &[
                ("Required", "Required", "required or preferred"),
                ("true", "true", "required or"),
            ],
        );
    }

    #[test]
    fn a_misplaced_annotation_is_reported_with_its_valid_locations() {
        let set = Site::Object(Kind::StatefulSet);
        let node = Site::Object(Kind::Node);
        let cases = [
            (POOLS, Site::PodTemplate, None),
            (HEADROOM, set, None),
            ("example.com/headroom", set, None),
            ("plain", set, None),
            ("ipam.cilium.io/ip-pool", set, None),
            (
                "holdfast.io/headroom",
                set,
                Some("is not a known annotation; did you mean holdfast.dev/headroom?"),
            ),
            (
                "ipam.antrea.com/ippools",
                Site::PodTemplate,
                Some("is not a known annotation; did you mean ipam.antrea.io/ippools?"),
            ),
            (
                "ipam.antrea.io/fixed-ips",
                Site::PodTemplate,
                Some("is not a known annotation"),
            ),
            // Antrea's agents write these.
            ("node.antrea.io/mac-address", node, None),
            ("node.antrea.io/transport-addresses", node, None),
            ("node.antrea.io/wireguard-public-key", node, None),
            ("service.antrea.io/external-ip-pool", node, None),
            (
                POOLS,
                set,
                Some(
                    "has no effect here: it applies only to Pod templates (spec.template.metadata), Pods and \
                     Namespaces",
                ),
            ),
            (
                HEADROOM,
                Site::PodTemplate,
                Some("has no effect here: it applies only to StatefulSets"),
            ),
            (
                COOL_DOWN,
                set,
                Some("has no effect here: it applies only to IPPools and ExternalIPPools"),
            ),
            (
                "holdfast.dev/headrom",
                set,
                Some("is not a known annotation; did you mean holdfast.dev/headroom?"),
            ),
            (
                "holdfast.dev/colour",
                set,
                Some("is not a known annotation"),
            ),
            (
                "holdfast.dev/ippools",
                Site::PodTemplate,
                Some("is not a known annotation; did you mean ipam.antrea.io/ippools?"),
            ),
            (
                "ipam.antrea.io/ippool",
                Site::PodTemplate,
                Some("is not a known annotation; did you mean ipam.antrea.io/ippools?"),
            ),
            (
                "node.antrea.io/max-egress-ip",
                node,
                Some("is not a known annotation; did you mean node.antrea.io/max-egress-ips?"),
            ),
        ];
        for (name, site, expected) in cases {
            assert_eq!(
                why_ignored(name, site).as_deref(),
                expected,
                "{name} on {site:?}"
            );
        }
    }

    #[test]
    fn retention_is_a_word_or_a_duration() {
        assert_eq!(when_scaled("retain"), Ok(Retention::Retain));
        assert_eq!(when_scaled("release"), Ok(Retention::Release));
        assert_eq!(when_scaled("10m"), Ok(Retention::After(600_000)));
        assert_eq!(when_deleted("release"), Ok(Retention::Release));
        assert_eq!(when_deleted("7d"), Ok(Retention::After(604_800_000)));
        faults(
            when_scaled,
            &[("keep", "keep", "retain, release or a duration")],
        );
        faults(
            when_deleted,
            &[
                ("retain", "retain", "release or a duration"),
                ("10", "10", "90s"),
            ],
        );
        assert_eq!(cool_down("90s"), Ok(90_000));
        assert_eq!((strict("true"), strict("false")), (Ok(true), Ok(false)));
        faults(strict, &[("yes", "yes", "true or false")]);
        faults(cool_down, &[("soon", "soon", "a duration")]);
    }
}
