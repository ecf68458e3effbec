//! Reads the address ranges of whereabouts and host-local, as IPPool specs. Pure.

use std::net::IpAddr;

use holdfast_statemachine::{Family, Range, address};
use ipnet::IpNet;
use serde_json::{Value, json};

/// The addresses that the previous IPAM gives in one subnet.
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

    pub fn gives(&self, address: IpAddr) -> bool {
        self.ranges.iter().any(|range| range.contains(address)) && self.gateway != Some(address)
    }

    /// An IPPool needs a gateway, and never allocates it. The network's own address costs no Pod its address.
    pub fn spec(&self) -> Value {
        let ranges = self.ranges.iter().map(|it| json!({"start": it.first(), "end": it.last()}));
        let gateway = self.gateway.unwrap_or(self.network.network());
        let subnet = json!({"gateway": gateway, "prefixLength": self.network.prefix_len()});
        json!({"ipRanges": ranges.collect::<Vec<_>>(), "subnetInfo": subnet})
    }
}

/// The subnets of a CNI plugin's `ipam`, in order. `gateways` are for those that name none.
pub fn subnets(plugin: &Value, gateways: &[IpAddr]) -> Result<Vec<Subnet>, String> {
    let ipam = &plugin["ipam"];
    // A Pod gets one address of each set.
    let (sets, has_gateway) = match ipam["type"].as_str() {
        Some("whereabouts") => {
            // These plugins then take the subnet's first address for the gateway.
            let routes = plugin["type"] == "ptp" || plugin["isGateway"] == true || plugin["isDefaultGateway"] == true;
            (whereabouts(ipam)?, routes)
        }
        Some("host-local") => (host_local(ipam)?, true),
        _ => return Err(not_allowed("type", &ipam["type"], "whereabouts or host-local")),
    };
    if sets.is_empty() {
        return Err("ipam names no range; ranges in a file on the Nodes cannot be read".to_owned());
    }
    for family in Family::ALL {
        if sets.iter().filter(|set| set.iter().any(|it| it.family() == family)).count() > 1 {
            return Err("ipam gives an interface several IPs of one family, and holdfast-ipam gives one".to_owned());
        }
    }
    let mut subnets = sets.concat();
    for subnet in &mut subnets {
        let given = gateways.iter().copied().find(|gateway| subnet.network.contains(gateway));
        let first = address::offset(subnet.network.network(), 1).filter(|_| has_gateway);
        subnet.gateway = subnet.gateway.or(given).or(first);
    }
    match gateways.iter().find(|gateway| subnets.iter().all(|it| it.gateway != Some(**gateway))) {
        Some(unused) => Err(format!("--gateway {unused} is outside all subnets, or its subnet already has a gateway")),
        None => Ok(subnets),
    }
}

/// Checks a range as whereabouts writes it.
pub fn checked_range(text: &str) -> Result<String, &'static str> {
    let allowed = "use a CIDR or FIRST-LAST/LENGTH that has at least one host address";
    whereabouts(&json!({"range": text})).map(|_| text.to_owned()).map_err(|_| allowed)
}

fn whereabouts(ipam: &Value) -> Result<Vec<Vec<Subnet>>, String> {
    if !items(&ipam["addresses"]).is_empty() {
        return Err(not_allowed("addresses", &ipam["addresses"], "holdfast-ipam adds no static addresses"));
    }
    let gateway = optional(ipam, "gateway")?;
    let mut sets = Vec::new();
    for one in std::iter::once(ipam).filter(|it| !it["range"].is_null()).chain(items(&ipam["ipRanges"])) {
        let bad = || not_allowed("range", &one["range"], "a CIDR, or FIRST-LAST/LENGTH");
        let text = one["range"].as_str().ok_or_else(bad)?;
        let (first, cidr) = text.split_once('-').map_or((None, text), |(first, rest)| (Some(first), rest));
        let network: IpNet = cidr.trim().parse().map_err(|_| bad())?;
        let (start, end) = match first {
            Some(first) => (Some(address::parse(first.trim()).map_err(|_| bad())?), Some(network.addr())),
            None => (optional(one, "range_start")?, optional(one, "range_end")?),
        };
        let excluded: Vec<Range> = items(&one["exclude"]).iter().map(excluded).collect::<Result<_, _>>()?;
        let ranges = between(network, start, end)?.without_all(&excluded);
        let gateway = gateway.filter(|gateway| Family::of(*gateway) == Family::of(network.addr()));
        sets.push(vec![Subnet { network: network.trunc(), ranges, gateway }]);
    }
    Ok(sets)
}

fn host_local(ipam: &Value) -> Result<Vec<Vec<Subnet>>, String> {
    let subnet = |one: &Value| -> Result<Subnet, String> {
        let network = one["subnet"].as_str().and_then(|text| text.parse::<IpNet>().ok());
        let network = network.ok_or_else(|| not_allowed("subnet", &one["subnet"], "a CIDR"))?;
        let range = between(network, optional(one, "rangeStart")?, optional(one, "rangeEnd")?)?;
        Ok(Subnet { network: network.trunc(), ranges: vec![range], gateway: optional(one, "gateway")? })
    };
    let own = Some(std::slice::from_ref(ipam)).filter(|_| !ipam["subnet"].is_null());
    own.into_iter()
        .chain(items(&ipam["ranges"]).iter().map(items))
        .map(|set| set.iter().map(subnet).collect())
        .collect()
}

/// The hosts of a network from `start` to `end`.
fn between(network: IpNet, start: Option<IpAddr>, end: Option<IpAddr>) -> Result<Range, String> {
    let first = address::offset(network.network(), 1);
    let last = match network.broadcast() {
        IpAddr::V4(broadcast) => IpAddr::V4(broadcast.to_bits().saturating_sub(1).into()),
        last @ IpAddr::V6(_) => last,
    };
    let hosts = first.and_then(|first| Range::new(first, last));
    let asked = hosts.and_then(|hosts| Range::new(start.unwrap_or(hosts.first()), end.unwrap_or(hosts.last())));
    let range = hosts.zip(asked).and_then(|(hosts, asked)| hosts.intersection(asked));
    range.ok_or_else(|| format!("the range in {} has no addresses: check its start and end", network.trunc()))
}

fn excluded(item: &Value) -> Result<Range, String> {
    let text = item.as_str().unwrap_or_default();
    let network = text.parse::<IpNet>().ok().or_else(|| address::parse(text).ok().map(IpNet::from));
    let range = network.and_then(|network| Range::new(network.network(), network.broadcast()));
    range.ok_or_else(|| not_allowed("exclude", item, "CIDRs or addresses"))
}

fn optional(within: &Value, key: &str) -> Result<Option<IpAddr>, String> {
    let value = &within[key];
    if value.is_null() || value == "" {
        return Ok(None);
    }
    let address = value.as_str().and_then(|text| address::parse(text).ok());
    address.map(Some).ok_or_else(|| not_allowed(key, value, "an IP address"))
}

pub fn items(list: &Value) -> &[Value] {
    list.as_array().map_or(&[], Vec::as_slice)
}

fn not_allowed(key: &str, value: &Value, allowed: &str) -> String {
    format!("ipam.{key}: {value} is not allowed: {allowed}")
}
