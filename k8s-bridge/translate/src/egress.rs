//! Translates an Egress into a ledger command.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use holdfast_k8s_objects::opaque_fields::OpaqueFields;
use holdfast_k8s_objects::reasons::EventReason;
use holdfast_k8s_objects::steering::Steering;
use holdfast_k8s_objects::{AppliedTo, Egress, EgressSpec, Kind, ObjectRef};
use holdfast_statemachine::command::{EgressItem, PutEgress, Selector};
use holdfast_statemachine::row::EgressItemRow;
use holdfast_statemachine::{Name, Tables, address};

use super::annotations;
use super::steering::parse_steering;
use super::translated::Warning;
use super::uid::uid;
use super::validation::Diagnostics;

/// The maximum number of IPs of one Egress.
const ITEMS_MAX: usize = 16;

/// An Egress has one of two forms.
/// - Singular: `egressIP`, `externalIPPool` or both.
/// - Plural: `egressIPs[i]` belongs to `externalIPPools[i]`. Holdfast chooses an address that is
///   `""` or missing.
///
/// An address without a pool is static: somebody else puts it on a Node.
pub(super) fn translate_egress(egress: &Egress, diagnostics: &mut Diagnostics) -> PutEgress {
    let metadata = &egress.metadata;
    let spec = &egress.declared_spec();
    let plural = spec.is_plural();
    let items = if plural {
        plural_items(spec, diagnostics)
    } else {
        singular_items(spec, diagnostics)
    };
    parse_selectors(&spec.applied_to, diagnostics);
    check_static_node(egress, &items, diagnostics);
    let applied_to = spec.applied_to.clone();
    let bandwidth = spec.bandwidth.clone();
    let steering = parse_steering(&metadata.annotations, diagnostics);
    let static_node = metadata.annotations.get(annotations::STATIC_NODE).cloned();
    let rest = OpaqueFields {
        applied_to,
        bandwidth,
        steering,
        static_node,
    }
    .to_text();
    if rest.len() > PutEgress::REST_MAX {
        let allowed = format!(
            "at most {} bytes of JSON in appliedTo, bandwidth and destinations together",
            PutEgress::REST_MAX
        );
        diagnostics.reject_field("spec.appliedTo", &rest, allowed);
    }
    PutEgress {
        name: metadata.name.clone(),
        uid: uid(Kind::Egress, metadata),
        created: metadata.creation_timestamp.map(jiff::Timestamp::as_second),
        plural,
        items,
        rest,
    }
}

fn check_static_node(egress: &Egress, items: &[EgressItem], diagnostics: &mut Diagnostics) {
    let Some(node) = egress.metadata.annotations.get(annotations::STATIC_NODE) else {
        return;
    };
    let field = annotations::field_path("metadata", annotations::STATIC_NODE);
    if items.iter().any(|item| item.pool.is_some()) {
        let text = format!(
            "{field} has no effect here: it applies only to Egresses without an ExternalIPPool"
        );
        diagnostics.warn(EventReason::AnnotationIgnored, text);
    } else if !annotations::is_object_name(node) {
        let text = format!(
            "{field}: {node:?} is not allowed; expected {}; no Node will host the egress IP",
            annotations::NAME_ALLOWED
        );
        diagnostics.warn(EventReason::AnnotationMalformed, text);
    }
}

/// The selectors of Namespaces and of Pods. As with Antrea, one that is missing matches everything,
/// unless both are.
fn parse_selectors(
    applied_to: &AppliedTo,
    diagnostics: &mut Diagnostics,
) -> Option<(Selector, Selector)> {
    let AppliedTo {
        pod_selector,
        namespace_selector,
    } = applied_to;
    let pods = pod_selector
        .as_ref()
        .map(|selector| diagnostics.parse_selector("spec.appliedTo.podSelector", selector));
    let namespaces = namespace_selector
        .as_ref()
        .map(|selector| diagnostics.parse_selector("spec.appliedTo.namespaceSelector", selector));
    (pods.is_some() || namespaces.is_some())
        .then(|| (namespaces.unwrap_or_default(), pods.unwrap_or_default()))
}

/// The Namespace selector and the Pod selector of an Egress. `None` if it has no selector or an
/// invalid one.
pub fn egress_selectors(name: &Name, applied_to: &AppliedTo) -> Option<(Selector, Selector)> {
    let mut diagnostics = Diagnostics::new(egress_ref(name));
    let both = parse_selectors(applied_to, &mut diagnostics);
    diagnostics.finish(Vec::new()).ok().and(both)
}

/// Parses the valid steering annotations of an Egress, and returns whether all of them are valid.
pub fn parse_steering_leniently(egress: &Egress) -> (Steering, bool) {
    let mut diagnostics = Diagnostics::new(egress_ref(&egress.metadata.name));
    let readable = parse_steering(&egress.metadata.annotations, &mut diagnostics);
    (readable, diagnostics.finish(Vec::new()).is_ok())
}

fn egress_ref(name: &Name) -> ObjectRef {
    ObjectRef {
        kind: Kind::Egress.name().into(),
        namespace: None,
        name: name.clone(),
    }
}

fn parse_address(field: &str, text: &str, diagnostics: &mut Diagnostics) -> Option<IpAddr> {
    let read = address::parse(text);
    read.map_err(|bad| diagnostics.reject_field(field, text, bad.to_string()))
        .ok()
}

fn singular_items(spec: &EgressSpec, diagnostics: &mut Diagnostics) -> Vec<EgressItem> {
    let pool = spec
        .external_ip_pool
        .clone()
        .filter(|pool| !pool.is_empty());
    let address = spec
        .egress_ip
        .as_ref()
        .and_then(|text| parse_address("spec.egressIP", text, diagnostics));
    if pool.is_none() && spec.egress_ip.is_none() {
        diagnostics.reject_missing_field(
            "spec.egressIP",
            "one of egressIP, externalIPPool, egressIPs and externalIPPools",
        );
    }
    vec![EgressItem { pool, address }]
}

fn plural_items(spec: &EgressSpec, diagnostics: &mut Diagnostics) -> Vec<EgressItem> {
    for (field, held) in [
        ("spec.egressIP", &spec.egress_ip),
        ("spec.externalIPPool", &spec.external_ip_pool),
    ] {
        if let Some(held) = held {
            diagnostics.reject_field(
                field,
                held,
                "no value together with egressIPs or externalIPPools",
            );
        }
    }

    let ips = &spec.egress_ips;
    let pools = &spec.external_ip_pools;
    if pools.is_empty() {
        let items = ips.iter().enumerate().map(|(i, text)| EgressItem {
            pool: None,
            address: parse_address(&format!("spec.egressIPs[{i}]"), text, diagnostics),
        });
        let items: Vec<_> = items.collect();
        validate_items("spec.egressIPs", &items, diagnostics);
        return items;
    }

    if let Some(text) = ips.get(pools.len()) {
        let allowed = format!(
            "at most one address for each of the {} externalIPPools",
            pools.len()
        );
        diagnostics.reject_field(format!("spec.egressIPs[{}]", pools.len()), text, allowed);
    }

    let mut items = Vec::new();
    let mut seen = BTreeSet::<&Name>::new();
    for (i, pool) in pools.iter().enumerate() {
        let field = format!("spec.externalIPPools[{i}]");
        if pool.is_empty() {
            diagnostics.reject_field(field, pool, "the name of an ExternalIPPool");
        } else if !seen.insert(pool) {
            diagnostics.reject_field(field, pool, "each pool only once");
        }
        let text = ips.get(i).filter(|text| !text.is_empty());
        let address =
            text.and_then(|text| parse_address(&format!("spec.egressIPs[{i}]"), text, diagnostics));
        items.push(EgressItem {
            pool: Some(pool.clone()),
            address,
        });
    }
    validate_items("spec.externalIPPools", &items, diagnostics);
    items
}

fn validate_items(field: &str, items: &[EgressItem], diagnostics: &mut Diagnostics) {
    if items.len() > ITEMS_MAX {
        diagnostics.reject_field(
            field,
            &format!("{} items", items.len()),
            format!("at most {ITEMS_MAX} items"),
        );
    }
    let mut seen = BTreeSet::new();
    for (i, item) in items.iter().enumerate() {
        if let Some(address) = item.address
            && !seen.insert(address)
        {
            diagnostics.reject_field(
                format!("spec.egressIPs[{i}]"),
                &address.to_string(),
                "each address only once",
            );
        }
    }
}

/// The addresses that an Egress names, and whether each is static.
fn named_addresses(put: &PutEgress) -> impl Iterator<Item = (IpAddr, bool)> {
    put.items
        .iter()
        .filter_map(|item| Some((item.address?, item.pool.is_none())))
}

fn shared_ip_warning(
    put: &PutEgress,
    (address, is_static): (IpAddr, bool),
    other: &Name,
) -> Warning {
    let object = egress_ref(&put.name);
    let text = if is_static {
        format!("static IP {address} is also used by Egress {other}; both Egresses keep it")
    } else {
        format!("{address} is also the static IP of Egress {other}; both Egresses keep it")
    };
    Warning {
        object,
        reason: EventReason::AddressShared,
        text,
    }
}

/// Warns of each address that an earlier Egress in the list also has, if it is static in either. If
/// both take it from a pool, the ledger grants it to only one.
pub(super) fn warn_of_shared_ips<'a>(
    egresses: impl Iterator<Item = &'a PutEgress>,
) -> Vec<Warning> {
    let mut first: BTreeMap<IpAddr, (&Name, bool)> = BTreeMap::new();
    let mut warnings = Vec::new();
    for put in egresses {
        for (address, is_static) in named_addresses(put) {
            match first.entry(address) {
                Entry::Occupied(other) => {
                    let (other, other_is_static) = *other.get();
                    if is_static || other_is_static {
                        warnings.push(shared_ip_warning(put, (address, is_static), other));
                    }
                }
                Entry::Vacant(place) => drop(place.insert((&put.name, is_static))),
            }
        }
    }
    warnings
}

/// Warns of each address that another Egress in the ledger also has, if it is static in either.
pub fn shared_with(tables: &Tables, put: &PutEgress) -> Vec<Warning> {
    let other = |(address, is_static): (IpAddr, bool)| {
        let has = |item: &EgressItemRow| match item.pool {
            None => item.asked == Some(address),
            Some(_) => is_static && item.granted() == Some(address),
        };
        let mut others = tables
            .egresses()
            .iter()
            .filter(|(name, _)| **name != put.name);
        others
            .find(|(_, row)| row.items.iter().any(has))
            .map(|(name, _)| name)
    };
    named_addresses(put)
        .filter_map(|named| Some(shared_ip_warning(put, named, other(named)?)))
        .collect()
}
