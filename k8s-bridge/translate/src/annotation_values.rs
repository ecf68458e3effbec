//! Checks the value of any annotation, so that a mistake is reported even where no rule reads it.

use holdfast_k8s_objects::{Object, ObjectMeta};
use holdfast_statemachine::address;

use super::annotations::{self, Fault, NAME_ALLOWED, Site, is_object_name, split_list};
use super::validation::Diagnostics;
use super::{floating, record, steering};

/// Warns of each invalid annotation that the object's translation has not reported. Call it last.
pub(super) fn warn_of_unreported_values(object: &Object, diagnostics: &mut Diagnostics) {
    let metadata = object.metadata();
    let mut places = vec![(
        "metadata",
        &metadata.annotations,
        Site::Object(object.kind()),
    )];
    if let Object::StatefulSet(set) = object {
        let template = &set.spec.template.metadata.annotations;
        places.push(("spec.template.metadata", template, Site::PodTemplate));
    }

    for (at, all, site) in places {
        let applicable = all
            .iter()
            .filter(|(key, _)| annotations::is_supported_at(key, site));
        for (key, value) in applicable {
            if let Err(fault) = check_value(key, value, metadata) {
                diagnostics.warn_unless_reported(&annotations::field_path(at, key), &fault);
            }
        }
    }
}

fn check_value(key: &str, value: &str, metadata: &ObjectMeta) -> Result<(), Fault> {
    use annotations as a;

    match key {
        a::POOLS => a::pools(value).map(drop),
        a::FLOATING_POOLS => floating::parse_pools(value).map(drop),
        a::FIXED | a::FLOATING_IPS => a::fixed(value).map(drop),
        a::FIRST_FLOATING_IPS => check_first_floating_ips(value),
        a::CAPACITY => a::capacity(value).map(drop),
        a::ROUTER_ID => a::router_id(value).map(drop),
        a::HEADROOM => a::headroom(value).map(drop),
        a::CONTIGUOUS => a::contiguous(value).map(drop),
        a::WHEN_SCALED => a::when_scaled(value).map(drop),
        a::WHEN_DELETED => a::when_deleted(value).map(drop),
        a::RECORD => record::parse(metadata).map(drop),
        a::COOL_DOWN => a::cool_down(value).map(drop),
        a::ALLOCATION_ORDER => a::parse_allocation_order(value).map(drop),
        a::PEER_SOURCE => a::parse_peer_source(value).map(drop),
        a::EXCLUDE => a::exclude(value).map(drop),
        a::NAMESPACES => a::namespaces(value).map(drop),
        a::QUOTA => a::quota(value).map(drop),
        a::STRICT | a::FLOATING | a::IMPORT | a::DELETE_IN_USE | a::READINESS_GATE => {
            a::strict(value).map(drop)
        }
        a::IDENTITY | a::STATIC_NODE => check_name(value),
        a::EXTERNAL_IP_POOL => check_name(value.trim()),
        a::IDENTITY_LABELS => check_label_keys(value),
        a::ALLOWED_POOLS => check_allowed_pools(value),
        a::DESTINATIONS => steering::parse_destinations(value).map(drop),
        a::EXCLUDED_DESTINATIONS => steering::parse_cidrs(value).map(drop),
        a::BALANCE => steering::parse_balance(value).map(drop),
        a::SOURCE_PORTS => steering::parse_keep(value).map(drop),
        a::EGRESS_IP => address::parse(value.trim())
            .map(drop)
            .map_err(|bad| Fault::new(value, bad.to_string())),
        a::HOSTED_SINCE => value
            .parse::<jiff::Timestamp>()
            .map(drop)
            .map_err(|_| Fault::new(value, "the time that Holdfast writes, in RFC 3339")),
        _ => Ok(()),
    }
}

fn check_name(value: &str) -> Result<(), Fault> {
    if is_object_name(value) {
        return Ok(());
    }
    Err(Fault::new(value, NAME_ALLOWED))
}

fn check_first_floating_ips(value: &str) -> Result<(), Fault> {
    let list = value.rsplit_once('=').map(|(_, list)| list);
    if list.is_some_and(|list| annotations::fixed(list).is_ok()) {
        return Ok(());
    }
    Err(Fault::new(value, "UID=IPs, as Holdfast writes it"))
}

fn check_label_keys(value: &str) -> Result<(), Fault> {
    let is_key = |key: &str| {
        key.chars()
            .all(|it| it.is_ascii_alphanumeric() || "-_./".contains(it))
    };

    if split_list(value).next().is_some() && split_list(value).all(is_key) {
        return Ok(());
    }
    Err(Fault::new(value, "label keys, comma-separated"))
}

/// The admission policy takes `*` only as the whole value.
fn check_allowed_pools(value: &str) -> Result<(), Fault> {
    if value == "*" || split_list(value).all(is_object_name) {
        return Ok(());
    }
    let allowed = format!("* alone, or names of pools, comma-separated: {NAME_ALLOWED}");
    Err(Fault::new(value, allowed))
}
