//! Reads the address ranges of whereabouts and host-local, as IPPool specs. Pure.

use std::net::IpAddr;

use holdfast_statemachine::{Family, Range, address};
use ipnet::IpNet;
use serde_json::{Value, json};

use super::section::{InvalidField, Section, strip_leading_zeros};

const RANGE_ALLOWED: &str = "a CIDR or FIRST-LAST/LENGTH that has at least one host address";

/// The addresses that the previous IPAM allocates in one subnet.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Subnet {
    pub network: IpNet,
    pub ranges: Vec<Range>,
    /// `None` if Pods get no gateway.
    pub gateway: Option<IpAddr>,
}

impl Subnet {
    pub fn family(&self) -> Family {
        Family::of(self.network.addr())
    }

    pub fn allocates(&self, address: IpAddr) -> bool {
        self.ranges.iter().any(|range| range.contains(address)) && self.gateway != Some(address)
    }

    /// An IPPool needs a gateway. The subnet's own address stands for none.
    pub fn pool_gateway(&self) -> IpAddr {
        self.gateway.unwrap_or(self.network.network())
    }

    pub fn pool_spec(&self) -> Value {
        let ranges = self
            .ranges
            .iter()
            .map(|it| json!({"start": it.first(), "end": it.last()}));
        let subnet =
            json!({"gateway": self.pool_gateway(), "prefixLength": self.network.prefix_len()});
        json!({"ipRanges": ranges.collect::<Vec<_>>(), "subnetInfo": subnet})
    }
}

/// Checks a range as whereabouts writes it. Unlike whereabouts, this refuses a `LAST` below
/// `FIRST`.
pub fn checked_range(text: &str) -> Result<String, &'static str> {
    let is_valid = |(network, first): (IpNet, Option<IpAddr>)| {
        list_whereabouts_hosts(network).is_some()
            && first.is_none_or(|first| first <= network.addr())
    };
    let allowed = "use a CIDR or FIRST-LAST/LENGTH that has at least one host address";
    parse_range(text)
        .is_some_and(is_valid)
        .then(|| text.to_owned())
        .ok_or(allowed)
}

/// Takes `range` and the keys that go with it. Without a `range`, whereabouts ignores those, so
/// they stay unread.
pub fn take_whereabouts_range(section: &mut Section) -> Result<Option<Subnet>, InvalidField> {
    let parse =
        |text: &str| parse_range(text).and_then(|it| Some((it, list_whereabouts_hosts(it.0)?)));
    let Some(((network, first), hosts)) = section.take_parsed("range", RANGE_ALLOWED, parse)?
    else {
        return Ok(None);
    };
    let (start, end) = match first {
        Some(first) => (Some(first), Some(network.addr())),
        None => (
            section.take_address("range_start")?,
            section.take_address("range_end")?,
        ),
    };
    // whereabouts ignores a bound that is outside the hosts.
    let range = start
        .filter(|it| hosts.contains(*it))
        .and_then(|it| Range::new(it, hosts.last()))
        .unwrap_or(hosts);
    let range = end
        .filter(|it| range.contains(*it))
        .and_then(|it| Range::new(range.first(), it))
        .unwrap_or(range);
    let parse = |item: Value| {
        item.as_str()
            .and_then(parse_exclusion)
            .ok_or(("CIDRs or addresses", item))
    };
    let excluded: Result<Vec<Range>, _> = section
        .take_list("exclude")?
        .into_iter()
        .map(parse)
        .collect();
    let excluded = excluded.map_err(|(allowed, item)| section.reject("exclude", item, allowed))?;
    Ok(Some(Subnet {
        network: network.trunc(),
        ranges: range.without_all(&excluded),
        gateway: None,
    }))
}

/// Takes `subnet` and the keys that go with it. Without a `subnet`, host-local ignores those, so
/// they stay unread.
pub fn take_host_local_range(section: &mut Section) -> Result<Option<Subnet>, InvalidField> {
    let parse = |text: &str| {
        text.parse()
            .ok()
            .filter(|it: &IpNet| *it == it.trunc())
            .and_then(with_host_local_range)
    };
    let allowed = "a CIDR without host bits that has at least one host address";
    let Some((network, hosts)) = section.take_parsed("subnet", allowed, parse)? else {
        return Ok(None);
    };
    let mut take_bound = |key, default| {
        let parse = |text: &str| address::parse(text).ok().filter(|it| network.contains(it));
        Ok(section
            .take_parsed(key, "an address of the subnet", parse)?
            .unwrap_or(default))
    };
    let start = take_bound("rangeStart", hosts.first())?;
    let end = take_bound("rangeEnd", hosts.last())?;
    let range = Range::new(start, end).and_then(|it| it.intersection(hosts));
    let range = range.ok_or_else(|| {
        section.reject("rangeEnd", json!(end), "a host address from rangeStart on")
    })?;
    Ok(Some(Subnet {
        network,
        ranges: vec![range],
        gateway: section.take_address("gateway")?,
    }))
}

/// The network of a CIDR or of `FIRST-LAST/LENGTH`, and `FIRST`.
fn parse_range(text: &str) -> Option<(IpNet, Option<IpAddr>)> {
    let (first, cidr) = text
        .split_once('-')
        .map_or((None, text), |(first, rest)| (Some(first), rest));
    let network: IpNet = strip_leading_zeros(cidr.trim()).parse().ok()?;
    let Some(first) = first else {
        return Some((network, None));
    };
    let first = address::parse(&strip_leading_zeros(first.trim())).ok()?;
    network.contains(&first).then_some((network, Some(first)))
}

/// host-local allocates all but a subnet's first address, and its last one in IPv4.
fn with_host_local_range(network: IpNet) -> Option<(IpNet, Range)> {
    let hosts = list_whereabouts_hosts(network)?;
    Some((
        network,
        if network.addr().is_ipv4() {
            hosts
        } else {
            Range::new(hosts.first(), network.broadcast())?
        },
    ))
}

/// whereabouts leaves out the last address in both families.
fn list_whereabouts_hosts(network: IpNet) -> Option<Range> {
    let last = match network.broadcast() {
        IpAddr::V4(last) => IpAddr::V4(last.to_bits().checked_sub(1)?.into()),
        IpAddr::V6(last) => IpAddr::V6(last.to_bits().checked_sub(1)?.into()),
    };
    Range::new(address::offset(network.network(), 1)?, last)
}

fn parse_exclusion(text: &str) -> Option<Range> {
    let network = text
        .parse::<IpNet>()
        .ok()
        .or_else(|| address::parse(text).ok().map(IpNet::from))?;
    Range::new(network.network(), network.broadcast())
}
