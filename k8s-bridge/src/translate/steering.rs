//! Reads an Egress's annotations for destinations, balance and source ports.
//!
//! None of them has a safe fallback, and combining one new list with the previous value of the other could select the
//! wrong traffic. So one invalid value rejects the whole Egress, and its last accepted version stays in effect.

use std::collections::{BTreeMap, BTreeSet};

use holdfast_statemachine::{Name, address};
use ipnet::IpNet;

use super::annotations::{self, BALANCE, DESTINATIONS, DESTINATIONS_MAX, EXCLUDED_DESTINATIONS, Fault, SOURCE_PORTS};
use super::validation::Diagnostics;
use crate::diagnostics::reasons::EventReason;
use crate::objects::steering::{Balance, Steering};

/// An annotation that cannot be read refuses the Egress, and has its default in the result.
pub(super) fn steering(all: &BTreeMap<Name, Name>, diagnostics: &mut Diagnostics) -> Steering {
    let steering = Steering {
        destinations: diagnostics.annotation("metadata", all, DESTINATIONS, destinations, None).unwrap_or_default(),
        excluded: diagnostics.annotation("metadata", all, EXCLUDED_DESTINATIONS, cidrs, None).unwrap_or_default(),
        balance: diagnostics.annotation("metadata", all, BALANCE, balance, None).unwrap_or_default(),
        keeps_ports: diagnostics.annotation("metadata", all, SOURCE_PORTS, parse_keep, None).unwrap_or_default(),
    };
    let excluded = |named: &IpNet| Some((*named, *steering.excluded.iter().find(|it| it.contains(named))?));
    if let Some((named, excluded)) = steering.destinations.iter().find_map(excluded) {
        let field = annotations::field("metadata", DESTINATIONS);
        let text = format!("{field}: {named} has no effect: it is within {excluded} in {EXCLUDED_DESTINATIONS}");
        diagnostics.warn(EventReason::AnnotationIgnored, text);
    }
    steering
}

/// An empty list is refused. It is most likely a template's missing value, and must not stand for all destinations.
fn destinations(value: &str) -> Result<BTreeSet<IpNet>, Fault> {
    let named = Some(cidrs(value)?).filter(|it| !it.is_empty());
    named.ok_or_else(|| Fault::new(value, "at least one CIDR; for all destinations, remove the annotation"))
}

fn cidrs(value: &str) -> Result<BTreeSet<IpNet>, Fault> {
    let all = annotations::items(value).map(cidr).collect::<Result<Vec<IpNet>, Fault>>()?;
    Ok(annotations::short(all, DESTINATIONS_MAX)?.into_iter().collect())
}

fn cidr(item: &str) -> Result<IpNet, Fault> {
    let malformed = || Fault::new(item, "CIDRs, comma-separated, such as 192.0.2.0/24, 2001:db8::/32");
    let (first, length) = item.split_once('/').map_or((item, None), |(first, length)| (first, Some(length)));
    let first = address::parse(first).map_err(|_| malformed())?;
    let Some(length) = length else { return Err(Fault::new(item, format!("a CIDR: write {}", IpNet::from(first)))) };
    let cidr: IpNet = format!("{first}/{length}").parse().map_err(|_| malformed())?;
    if cidr != cidr.trunc() {
        let allowed = format!("a CIDR without host bits: write {} or {}", cidr.trunc(), IpNet::from(first));
        return Err(Fault::new(item, allowed));
    }
    Ok(cidr)
}

fn balance(value: &str) -> Result<Balance, Fault> {
    match value {
        "first" => Ok(Balance::First),
        "spread" => Ok(Balance::Spread),
        "zone" => Ok(Balance::Zone),
        _ => Err(Fault::new(value, "first, spread or zone")),
    }
}

fn parse_keep(value: &str) -> Result<bool, Fault> {
    match value {
        "block" => Ok(false),
        "keep" => Ok(true),
        _ => Err(Fault::new(value, "block or keep")),
    }
}
