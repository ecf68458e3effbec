//! Pool spec validation, and the allocatable addresses of a pool (`spec/02-pools.md`; for mode
//! `antrea`, R17.3 to R17.6).

#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr};

use crate::address::{self, BadAddress, number};
use crate::command::{PutPool, RangeSpec, Subnet};
use crate::mode::Mode;
use crate::object::PoolKind;
use crate::outcome::Rejection;
use crate::{Family, Range};

/// The largest VLAN id that a pool may name.
const MAX_VLAN: u32 = 4094;

/// The maximum number of addresses that Antrea allocates from one range: R17.3.
const ANTREA_RANGE_MAX: u128 = 65_536;

/// The usable addresses in mode `standalone`.
pub fn usable(put: &PutPool) -> Result<Vec<Range>, Rejection> {
    usable_in(Mode::Standalone, put)
}

/// The usable addresses, as disjoint ranges of one family, in allocation order: R2.1, R2.7 to
/// R2.10. There may be none.
///
/// `Malformed` names the first invalid field: R2.13, R2.14, R2.15.
pub fn usable_in(mode: Mode, put: &PutPool) -> Result<Vec<Range>, Rejection> {
    let subnet = check_subnet(put)?;
    let items = parse_ranges(&put.ranges)?;
    check_ranges(&items, subnet.as_ref())?;
    let gateway = subnet.as_ref().map(|subnet| subnet.gateway);
    let mut ranges = Vec::with_capacity(items.len());
    for item in &items {
        let given = match mode {
            Mode::Standalone => item.allocatable_range(put.pool.kind, subnet.as_ref()),
            Mode::Antrea => item.antrea_allocatable_range(put.pool.kind, subnet.as_ref()),
        };
        let Some(given) = given else { continue };
        let excluded = mode == Mode::Standalone
            || (put.pool.kind == PoolKind::IpPool && item.prefix_length.is_some());
        match gateway
            .filter(|_| excluded)
            .and_then(|gateway| Range::new(gateway, gateway))
        {
            Some(gateway) => ranges.extend(given.without(gateway)),
            None => ranges.push(given),
        }
    }
    Ok(ranges)
}

/// The family of the pool: that of the first address in its ranges that can be read. A pool that
/// [`usable`] accepts always has one, even if it has no usable address.
pub fn family(put: &PutPool) -> Option<Family> {
    put.ranges.iter().find_map(|range| match range {
        RangeSpec::Cidr(text) => parse_cidr(text).ok().map(|cidr| cidr.whole.family()),
        RangeSpec::StartEnd(start, end) => address::parse(start)
            .or_else(|_| address::parse(end))
            .ok()
            .map(Family::of),
    })
}

/// All addresses of a CIDR's network, ignoring its host bits. `None` if the text is not a CIDR.
pub fn network(cidr: &str) -> Option<Range> {
    parse_cidr(cidr).ok().map(|cidr| cidr.whole)
}

/// The gateway as an address, if there is one that can be read. Two spellings of one gateway are
/// the same: R2.17.
pub fn gateway(put: &PutPool) -> Option<IpAddr> {
    put.subnet
        .as_ref()
        .and_then(|subnet| address::parse(&subnet.gateway).ok())
}

/// The network address of the pool's subnet, and its broadcast address if it has one: R25.1.
pub fn network_and_broadcast(put: &PutPool) -> (Option<IpAddr>, Option<IpAddr>) {
    let subnet = put
        .subnet
        .as_ref()
        .and_then(|subnet| parse_subnet(subnet).ok());
    // Both addresses of a point-to-point link are for hosts: RFC 3021, RFC 6164.
    let whole = subnet
        .map(|subnet| subnet.network.whole)
        .filter(|whole| whole.len() > 2);
    (
        whole.map(Range::first),
        whole.map(Range::last).filter(IpAddr::is_ipv4),
    )
}

/// The number of the highest address below those at the top of the pool's subnet, which routers
/// often have: R28.9. RFC 2526 reserves the top 128 of an IPv6 subnet for anycast.
pub(crate) fn find_ceiling_below_routers(put: &PutPool) -> Option<u128> {
    let last = parse_subnet(put.subnet.as_ref()?)
        .ok()?
        .network
        .whole
        .last();
    crate::address::number(last).checked_sub(if last.is_ipv4() { 8 } else { 128 })
}

struct ParsedSubnet {
    gateway: IpAddr,
    network: Cidr,
}

#[derive(Clone, Copy)]
struct Cidr {
    prefix_length: u32,
    whole: Range,
}

impl Cidr {
    /// The network in which the address lies. `None` if the prefix is longer than an address of its
    /// family. R2.12
    fn containing(address: IpAddr, prefix_length: u32) -> Option<Cidr> {
        let family = Family::of(address);
        let host_bits = u32::from(family.bits()).checked_sub(prefix_length)?;
        // `checked_shl` gives `None` for a shift by all 128 bits.
        let hosts = 1u128
            .checked_shl(host_bits)
            .map_or(u128::MAX, |size| size - 1);
        let first = number(address) & !hosts;
        let whole = Range::new(family.address(first)?, family.address(first | hosts)?)?;
        Some(Cidr {
            prefix_length,
            whole,
        })
    }
}

/// One parsed item of `ipRanges`.
struct ParsedRange {
    index: usize,
    /// All its addresses, before any is taken out.
    whole: Range,
    /// `None` for an item written as `start` and `end`.
    prefix_length: Option<u32>,
}

impl ParsedRange {
    fn field_path(&self) -> String {
        let field = if self.prefix_length.is_some() {
            ".cidr"
        } else {
            ""
        };
        format!("spec.ipRanges[{}]{field}", self.index)
    }

    /// The item as text. It differs from the text in the spec where a CIDR has host bits.
    fn text(&self) -> String {
        match self.prefix_length {
            Some(prefix_length) => format!("{}/{prefix_length}", self.whole.first()),
            None => self.whole.to_string(),
        }
    }

    /// The allocatable addresses, before the gateway is removed: R2.2 to R2.6.
    fn allocatable_range(&self, kind: PoolKind, subnet: Option<&ParsedSubnet>) -> Option<Range> {
        let family = self.whole.family();
        if self
            .prefix_length
            .is_none_or(|length| length + 1 >= u32::from(family.bits()))
        {
            return Some(self.whole);
        }
        let without_last = self.ends_in_broadcast(kind, subnet);
        let first = family.address(number(self.whole.first()) + 1)?;
        let last = family.address(number(self.whole.last()) - u128::from(without_last))?;
        Range::new(first, last)
    }

    /// The addresses that Antrea would allocate: R17.3 to R17.5.
    fn antrea_allocatable_range(
        &self,
        kind: PoolKind,
        subnet: Option<&ParsedSubnet>,
    ) -> Option<Range> {
        let family = self.whole.family();
        let skipped = u128::from(self.prefix_length.is_some());
        let first = number(self.whole.first()).checked_add(skipped)?;
        let last = number(self.whole.last())
            .checked_sub(u128::from(self.ends_in_broadcast(kind, subnet)))?;
        let last = last.min(first.saturating_add(ANTREA_RANGE_MAX - 1));
        if last < first {
            return None;
        }
        Range::new(family.address(first)?, family.address(last)?)
    }

    /// Whether it is an IPv4 CIDR whose last address is, or is taken for, a broadcast address:
    /// R2.4, R2.5.
    fn ends_in_broadcast(&self, kind: PoolKind, subnet: Option<&ParsedSubnet>) -> bool {
        let Some(prefix_length) = self.prefix_length else {
            return false;
        };
        let as_large_as_subnet =
            subnet.is_some_and(|subnet| subnet.network.prefix_length == prefix_length);
        self.whole.family() == Family::V4
            && (kind == PoolKind::ExternalIpPool || as_large_as_subnet)
    }
}

fn malformed(
    field: impl AsRef<str>,
    value: impl AsRef<str>,
    allowed: impl AsRef<str>,
) -> Rejection {
    Rejection::Malformed {
        field: field.as_ref().into(),
        value: value.as_ref().into(),
        allowed: allowed.as_ref().into(),
    }
}

/// A CIDR parse error. Its message says what to write instead.
#[derive(Debug, thiserror::Error)]
enum BadCidr {
    #[error("a CIDR, such as 10.0.0.0/24 or 2001:db8::/64")]
    Syntax,
    #[error("{}", mapped_network_hint(*v4, *length))]
    Mapped { v4: Ipv4Addr, length: u32 },
}

fn parse_cidr(text: &str) -> Result<Cidr, BadCidr> {
    let (address, length) = text.split_once('/').ok_or(BadCidr::Syntax)?;
    let plain = length.bytes().all(|byte| byte.is_ascii_digit())
        && (length == "0" || !length.starts_with('0'));
    let length: u32 = length
        .parse()
        .ok()
        .filter(|_| plain)
        .ok_or(BadCidr::Syntax)?;
    match address::parse(address) {
        Ok(address) => Cidr::containing(address, length).ok_or(BadCidr::Syntax),
        Err(BadAddress::Mapped(v4)) => Err(BadCidr::Mapped { v4, length }),
        Err(_) => Err(BadCidr::Syntax),
    }
}

/// The error message for an IPv4-mapped network, with the correct spelling.
fn mapped_network_hint(v4: Ipv4Addr, length: u32) -> String {
    // The first 96 bits say that it is an IPv4 address. A shorter prefix is no IPv4 network.
    let plain = length.checked_sub(96).filter(|length| *length <= 32);
    let plain = plain.map_or_default(|length| format!(": write {v4}/{length}"));
    format!("an IPv4 network that is not in IPv6 form{plain}")
}

fn check_subnet(put: &PutPool) -> Result<Option<ParsedSubnet>, Rejection> {
    match (&put.subnet, put.pool.kind) {
        (Some(subnet), _) => parse_subnet(subnet).map(Some),
        (None, PoolKind::ExternalIpPool) => Ok(None),
        (None, PoolKind::IpPool) => Err(malformed(
            "spec.subnetInfo",
            "",
            "an object with gateway and prefixLength (required for an IPPool)",
        )),
    }
}

fn parse_subnet(subnet: &Subnet) -> Result<ParsedSubnet, Rejection> {
    let gateway = address::parse(&subnet.gateway)
        .map_err(|bad| malformed("spec.subnetInfo.gateway", &subnet.gateway, bad.to_string()))?;
    let family = Family::of(gateway);
    let length = subnet.prefix_length;
    let network = Cidr::containing(gateway, length)
        .filter(|_| (1..u32::from(family.bits())).contains(&length));
    let Some(network) = network else {
        let allowed = format!("1 to {} for an {family} gateway", family.bits() - 1);
        return Err(malformed(
            "spec.subnetInfo.prefixLength",
            length.to_string(),
            allowed,
        ));
    };
    match subnet.vlan {
        Some(vlan) if vlan > MAX_VLAN => Err(malformed(
            "spec.subnetInfo.vlan",
            vlan.to_string(),
            format!("0 to {MAX_VLAN}"),
        )),
        _ => Ok(ParsedSubnet { gateway, network }),
    }
}

/// Parses the ranges. There must be one, and each must have ends of one family, in ascending order:
/// checks 5 to 8 of R2.13.
fn parse_ranges(specs: &[RangeSpec]) -> Result<Vec<ParsedRange>, Rejection> {
    if specs.is_empty() {
        return Err(malformed("spec.ipRanges", "[]", "at least one range"));
    }

    let mut parsed = Vec::with_capacity(specs.len());
    for (index, spec) in specs.iter().enumerate() {
        parsed.push(match spec {
            RangeSpec::Cidr(text) => {
                let field = format!("spec.ipRanges[{index}].cidr");
                let cidr =
                    parse_cidr(text).map_err(|bad| malformed(field, text, bad.to_string()))?;
                (
                    cidr.whole.first(),
                    cidr.whole.last(),
                    Some(cidr.prefix_length),
                )
            }
            RangeSpec::StartEnd(start, end) => {
                let read = |field: &str, text: &str| {
                    let field = format!("spec.ipRanges[{index}].{field}");
                    address::parse(text).map_err(|bad| malformed(field, text, bad.to_string()))
                };
                (read("start", start)?, read("end", end)?, None)
            }
        });
    }

    let end = |index: usize| format!("spec.ipRanges[{index}].end");
    for (index, &(first, last, _)) in parsed.iter().enumerate() {
        if Family::of(first) != Family::of(last) {
            let allowed = format!(
                "an {} address, like spec.ipRanges[{index}].start",
                Family::of(first)
            );
            return Err(malformed(end(index), last.to_string(), allowed));
        }
    }

    let mut items = Vec::with_capacity(parsed.len());
    for (index, (first, last, prefix_length)) in parsed.into_iter().enumerate() {
        let Some(whole) = Range::new(first, last) else {
            return Err(malformed(
                end(index),
                last.to_string(),
                format!("{first} (the start) or above"),
            ));
        };
        items.push(ParsedRange {
            index,
            whole,
            prefix_length,
        });
    }
    Ok(items)
}

/// The ranges must be inside the subnet, have one family, and not overlap: checks 9 to 11 of R2.13.
fn check_ranges(items: &[ParsedRange], subnet: Option<&ParsedSubnet>) -> Result<(), Rejection> {
    if let Some(network) = subnet.map(|subnet| subnet.network) {
        for item in items {
            if item.whole.intersection(network.whole) != Some(item.whole) {
                let length = network.prefix_length;
                let allowed = format!(
                    "a range inside {}/{length}, the subnet of the gateway",
                    network.whole.first()
                );
                return Err(malformed(item.field_path(), item.text(), allowed));
            }
        }
    }
    let family = items.first().map(|item| item.whole.family());
    if let Some(other) = items
        .iter()
        .find(|item| Some(item.whole.family()) != family)
    {
        let allowed = format!("a range of the same IP family as {}", items[0].field_path());
        return Err(malformed(other.field_path(), other.text(), allowed));
    }
    check_overlap(items)
}

/// Names the first item that overlaps with an earlier one, and the first of those earlier ones.
fn check_overlap(items: &[ParsedRange]) -> Result<(), Rejection> {
    // The items before the first overlap are disjoint. So an item overlaps with any of them only if
    // it does with a neighbour.
    let mut before: BTreeMap<IpAddr, &ParsedRange> = BTreeMap::new();
    for item in items {
        let below = before.range(..=item.whole.last());
        let overlapping = below
            .rev()
            .map(|(_, other)| *other)
            .take_while(|other| other.whole.last() >= item.whole.first());
        if let Some(other) = overlapping.min_by_key(|other| other.index) {
            let allowed = format!(
                "a range that does not overlap with {}, {}",
                other.field_path(),
                other.text()
            );
            return Err(malformed(item.field_path(), item.text(), allowed));
        }
        before.insert(item.whole.first(), item);
    }
    Ok(())
}
