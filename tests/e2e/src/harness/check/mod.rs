//! Checks the invariants of a quiescent cluster against a naive reading of the objects.

mod egresses;
mod pools;
mod report;
mod reservations;

use std::collections::BTreeMap;
use std::net::IpAddr;

use serde_json::Value;

use super::api::{Api, Kind};
use super::fixture::{name_of, namespace_of};
use super::ledger::Rows;

/// All objects of the kinds that are followed, and the ledger.
#[derive(Clone, Debug, Default)]
pub struct World {
    /// Namespaces by name.
    pub namespaces: BTreeMap<String, Value>,
    /// Nodes by name.
    pub nodes: BTreeMap<String, Value>,
    /// StatefulSets by namespace and name.
    pub sets: BTreeMap<(String, String), Value>,
    /// Pods by namespace and name.
    pub pods: BTreeMap<(String, String), Value>,
    /// IPPools by name.
    pub pools: BTreeMap<String, Value>,
    /// ExternalIPPools by name.
    pub externals: BTreeMap<String, Value>,
    /// Egresses by name.
    pub egresses: BTreeMap<String, Value>,
    /// The ledger.
    pub rows: Rows,
}

impl World {
    /// Reads the objects. The ledger is left empty.
    pub async fn of(api: &Api) -> World {
        let named = |objects: Vec<Value>| -> BTreeMap<String, Value> {
            objects
                .into_iter()
                .map(|object| (name_of(&object).to_owned(), object))
                .collect()
        };
        let spaced = |objects: Vec<Value>| {
            let key =
                |object: &Value| (namespace_of(object).to_owned(), name_of(object).to_owned());
            objects
                .into_iter()
                .map(|object| (key(&object), object))
                .collect()
        };
        World {
            namespaces: named(api.list(Kind::Namespace).await),
            nodes: named(api.list(Kind::Node).await),
            sets: spaced(api.list(Kind::StatefulSet).await),
            pods: spaced(api.list(Kind::Pod).await),
            pools: named(api.list(Kind::IpPool).await),
            externals: named(api.list(Kind::ExternalIpPool).await),
            egresses: named(api.list(Kind::Egress).await),
            rows: Rows::default(),
        }
    }

    /// The pools that a StatefulSet's Pods draw from.
    pub fn pools_of(&self, set: &Value) -> Vec<String> {
        self.drawn_from(set, &set["spec"]["template"])
    }

    /// The pools that annotations name. If they name none, the pools of the object's Namespace.
    fn drawn_from(&self, object: &Value, says: &Value) -> Vec<String> {
        let annotation = |at: &Value| {
            at.pointer("/metadata/annotations/ipam.antrea.io~1ippools")
                .cloned()
        };
        let named = annotation(says);
        let named = named.or_else(|| annotation(self.namespaces.get(namespace_of(object))?));
        let named = named.as_ref().and_then(Value::as_str).unwrap_or_default();
        named
            .split(',')
            .map(str::trim)
            .filter(|name| !name.is_empty())
            .map(str::to_owned)
            .collect()
    }

    /// The addresses of a pool's effective ranges. If the current spec is not in effect, they are
    /// those of an older one.
    fn in_force(&self, external: bool, name: &str) -> Vec<IpAddr> {
        let pool = if external {
            &self.externals[name]
        } else {
            &self.pools[name]
        };
        if condition(pool, "Ready").0 != "False" {
            return usable(pool, external);
        }
        self.rows.in_force(external, name)
    }

    /// Whether a Pod exists and has not ended.
    pub fn lives(&self, namespace: &str, name: &str) -> bool {
        let pod = self.pods.get(&(namespace.to_owned(), name.to_owned()));
        pod.is_some_and(|pod| {
            !["Succeeded", "Failed"]
                .iter()
                .any(|phase| pod["status"]["phase"] == *phase)
        })
    }
}

impl Rows {
    /// The addresses that the ledger gives from a pool.
    fn in_force(&self, external: bool, name: &str) -> Vec<IpAddr> {
        let row = self.pools.get(&(external, name.to_owned()));
        let ranges = row.into_iter().flat_map(|row| &row.ranges);
        ranges
            .flat_map(|range| addresses(range.first(), range.last()))
            .collect()
    }
}

/// Everything that is not as it must be, a line for each finding.
pub fn findings(world: &World) -> Vec<String> {
    let mut findings = Findings(Vec::new());
    pools::check(world, &mut findings);
    reservations::check(world, &mut findings);
    egresses::check(world, &mut findings);
    findings.0
}

/// What is not as it must be.
struct Findings(Vec<String>);

impl Findings {
    /// Notes a finding unless this holds.
    fn must(&mut self, holds: bool, what: impl FnOnce() -> String) {
        if !holds {
            self.0.push(what());
        }
    }

    /// Notes a finding unless both are equal.
    #[expect(
        clippy::needless_pass_by_value,
        reason = "a check is easier to read without references"
    )]
    fn same<T: PartialEq + std::fmt::Debug>(
        &mut self,
        is: T,
        wanted: T,
        what: impl FnOnce() -> String,
    ) {
        if is != wanted {
            self.0
                .push(format!("{}: {is:?}, must be {wanted:?}", what()));
        }
    }
}

/// The status, reason and message of a condition. They are empty if the object does not have it.
fn condition<'a>(object: &'a Value, kind: &str) -> (&'a str, &'a str, &'a str) {
    let conditions = object["status"]["conditions"]
        .as_array()
        .into_iter()
        .flatten();
    let text = |condition: &'a Value, field: &str| condition[field].as_str().unwrap_or_default();
    let found = conditions
        .into_iter()
        .find(|condition| condition["type"] == kind);
    found.map_or(("", "", ""), |it| {
        (text(it, "status"), text(it, "reason"), text(it, "message"))
    })
}

/// The addresses that a pool's spec gives, in order.
pub fn usable(pool: &Value, external: bool) -> Vec<IpAddr> {
    let spec = &pool["spec"];
    let subnet = &spec["subnetInfo"];
    let gateway: Option<IpAddr> = subnet["gateway"]
        .as_str()
        .and_then(|text| text.parse().ok());
    let mut usable = Vec::new();
    for range in spec["ipRanges"].as_array().into_iter().flatten() {
        let Some(cidr) = range["cidr"].as_str() else {
            let end = |name: &str| {
                range[name]
                    .as_str()
                    .expect("an end")
                    .parse::<IpAddr>()
                    .expect("an address")
            };
            usable.extend(addresses(end("start"), end("end")));
            continue;
        };
        let (network, length) = cidr.split_once('/').expect("a CIDR");
        let network: IpAddr = network.parse().expect("an address");
        let length: u32 = length.parse().expect("a length");
        let bits = if network.is_ipv4() { 32 } else { 128 };
        let size = 1_u128 << (bits - length);
        let first = number(network) / size * size;
        let at = |number: u128| {
            if network.is_ipv4() {
                v4(number)
            } else {
                IpAddr::V6(number.into())
            }
        };
        let mut inside: Vec<_> = (first..first + size).map(at).collect();
        if size > 2 {
            inside.remove(0);
            let whole_subnet = subnet["prefixLength"].as_u64() == Some(length.into());
            if network.is_ipv4() && (external || whole_subnet) {
                inside.pop();
            }
        }
        usable.extend(inside);
    }
    usable.retain(|address| Some(*address) != gateway);
    usable
}

/// The addresses from one to another.
fn addresses(first: IpAddr, last: IpAddr) -> Vec<IpAddr> {
    let at = |number: u128| {
        if first.is_ipv4() {
            v4(number)
        } else {
            IpAddr::V6(number.into())
        }
    };
    (number(first)..=number(last)).map(at).collect()
}

/// An address as a number.
pub fn number(address: IpAddr) -> u128 {
    match address {
        IpAddr::V4(address) => address.to_bits().into(),
        IpAddr::V6(address) => address.to_bits(),
    }
}

fn v4(number: u128) -> IpAddr {
    IpAddr::V4(u32::try_from(number).expect("an IPv4 address").into())
}
