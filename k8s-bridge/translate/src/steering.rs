//! Reads an Egress's annotations for destinations, balance and source ports.
//!
//! None of them has a safe fallback, and combining one new list with the previous value of the
//! other could select the wrong traffic. So one invalid value rejects the whole Egress, and its
//! last accepted version stays in effect.

use std::collections::{BTreeMap, BTreeSet};

use holdfast_k8s_objects::key::Key;
use holdfast_k8s_objects::opaque_fields::OpaqueFields;
use holdfast_k8s_objects::reasons::EventReason;
use holdfast_k8s_objects::steering::{Balance, Steering};
use holdfast_k8s_objects::{Kind, Object};
use holdfast_statemachine::command::{EgressItem, PutEgress};
use holdfast_statemachine::{Family, Name, address, pool_spec};
use ipnet::IpNet;

use super::annotations::{
    self, BALANCE, DESTINATIONS, DESTINATIONS_MAX, EXCLUDED_DESTINATIONS, Fault, SOURCE_PORTS,
};
use super::lookup::ObjectLookup;
use super::pool;
use super::validation::Diagnostics;

/// An invalid annotation rejects the Egress, and has its default in the result.
pub(super) fn parse_steering(
    all: &BTreeMap<Name, Name>,
    diagnostics: &mut Diagnostics,
) -> Steering {
    let steering = Steering {
        destinations: diagnostics
            .parse_or_last_accepted("metadata", all, DESTINATIONS, parse_destinations, None)
            .unwrap_or_default(),
        excluded: diagnostics
            .parse_or_last_accepted("metadata", all, EXCLUDED_DESTINATIONS, parse_cidrs, None)
            .unwrap_or_default(),
        balance: diagnostics
            .parse_or_last_accepted("metadata", all, BALANCE, parse_balance, None)
            .unwrap_or_default(),
        keeps_ports: diagnostics
            .parse_or_last_accepted("metadata", all, SOURCE_PORTS, parse_keep, None)
            .unwrap_or_default(),
    };

    let excluded = |named: &IpNet| {
        Some((
            *named,
            *steering
                .excluded
                .iter()
                .find(|excluded| excluded.contains(named))?,
        ))
    };
    if let Some((named, excluded)) = steering.destinations.iter().find_map(excluded) {
        let field = annotations::field_path("metadata", DESTINATIONS);
        let text = format!(
            "{field}: {named} has no effect: it is within {excluded} in {EXCLUDED_DESTINATIONS}"
        );
        diagnostics.warn(EventReason::AnnotationIgnored, text);
    }

    let is_stray = |excluded: &&IpNet| {
        !steering
            .prefixes()
            .any(|named| named.contains(*excluded) || excluded.contains(&named))
    };
    if let Some(stray) = steering.excluded.iter().find(is_stray) {
        let field = annotations::field_path("metadata", EXCLUDED_DESTINATIONS);
        let text = format!("{field}: {stray} has no effect: it is outside {DESTINATIONS}");
        diagnostics.warn(EventReason::AnnotationIgnored, text);
    }
    steering
}

/// Warns of a destination for whose family the Egress has no IP, as far as its pools are known.
pub(super) fn check_families(
    steering: &Steering,
    put: &PutEgress,
    lookup: &dyn ObjectLookup,
    diagnostics: &mut Diagnostics,
) {
    let find_family = |item: &EgressItem| {
        item.address.map(Family::of).or_else(|| {
            let object = lookup.object(&Key::cluster(Kind::ExternalIpPool, item.pool.clone()?))?;
            let Object::ExternalIpPool(found) = &object else {
                return None;
            };
            pool_spec::family(&pool::translate_external_ip_pool(
                found,
                &mut Diagnostics::new(object.reference()),
            ))
        })
    };
    let lacks_ip = |cidr: &&IpNet| {
        put.items
            .iter()
            .all(|item| find_family(item).is_some_and(|of| of != Family::of(cidr.addr())))
    };
    if let Some(named) = steering.destinations.iter().find(lacks_ip) {
        let field = annotations::field_path("metadata", DESTINATIONS);
        let text =
            format!("{field}: traffic to {named} is dropped: the Egress has no IP of that family");
        diagnostics.warn(EventReason::AnnotationIgnored, text);
    }
}

/// Checks the limits on `PutEgress::rest` of an Egress that comes as a command, and not as an
/// object.
pub fn check_egress_limits(rest: &str) -> Result<(), Fault> {
    let Steering {
        destinations,
        excluded,
        ..
    } = OpaqueFields::from_text(rest).steering;
    [destinations, excluded].into_iter().try_for_each(|cidrs| {
        annotations::check_length(Vec::from_iter(cidrs), DESTINATIONS_MAX).map(drop)
    })
}

/// An empty list is refused. It is most likely a template's missing value, and must not stand for
/// all destinations.
pub(super) fn parse_destinations(value: &str) -> Result<BTreeSet<IpNet>, Fault> {
    let named = Some(parse_cidrs(value)?).filter(|cidrs| !cidrs.is_empty());
    named.ok_or_else(|| {
        Fault::new(
            value,
            "at least one CIDR; for all destinations, remove the annotation",
        )
    })
}

pub(super) fn parse_cidrs(value: &str) -> Result<BTreeSet<IpNet>, Fault> {
    let all = annotations::split_list(value)
        .map(parse_cidr)
        .collect::<Result<Vec<IpNet>, Fault>>()?;
    Ok(annotations::check_length(all, DESTINATIONS_MAX)?
        .into_iter()
        .collect())
}

fn parse_cidr(item: &str) -> Result<IpNet, Fault> {
    let malformed = || {
        Fault::new(
            item,
            "CIDRs, comma-separated, such as 192.0.2.0/24, 2001:db8::/32",
        )
    };
    let (first, length) = item
        .split_once('/')
        .map_or((item, None), |(first, length)| (first, Some(length)));
    let first = address::parse(first).map_err(|_| malformed())?;
    let Some(length) = length else {
        return Err(Fault::new(
            item,
            format!("a CIDR: write {}", IpNet::from(first)),
        ));
    };
    let cidr: IpNet = format!("{first}/{length}")
        .parse()
        .map_err(|_| malformed())?;
    if cidr != cidr.trunc() {
        let allowed = format!(
            "a CIDR without host bits: write {} or {}",
            cidr.trunc(),
            IpNet::from(first)
        );
        return Err(Fault::new(item, allowed));
    }
    Ok(cidr)
}

pub(super) fn parse_balance(value: &str) -> Result<Balance, Fault> {
    match value {
        "first" => Ok(Balance::First),
        "spread" => Ok(Balance::Spread),
        "zone" => Ok(Balance::Zone),
        _ => Err(Fault::new(value, "first, spread or zone")),
    }
}

pub(super) fn parse_keep(value: &str) -> Result<bool, Fault> {
    match value {
        "block" => Ok(false),
        "keep" => Ok(true),
        _ => Err(Fault::new(value, "block or keep")),
    }
}
