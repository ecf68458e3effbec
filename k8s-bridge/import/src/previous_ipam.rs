//! Reads the `ipam` section of whereabouts or host-local, and finds what `holdfast-ipam` would do
//! differently. Pure.

use std::net::IpAddr;

use holdfast_cni::{Address, Ipam, needs_gateway};
use holdfast_k8s_objects::network::IPAM_TYPE;
use holdfast_statemachine::{Family, Name, address};
use serde_json::{Map, Value, json};

use super::ranges::{Subnet, take_host_local_range, take_whereabouts_range};
use super::section::{InvalidField, Section};

/// The keys that only say how whereabouts stores and logs its allocations.
const WHEREABOUTS_INTERNALS: &str = "name datastore kubernetes log_file log_level leader_lease_duration \
    leader_renew_deadline leader_retry_period reconciler_cron_expression enable_overlapping_ranges sleep_for_race \
    etcd_host etcd_username etcd_password etcd_key_file etcd_cert_file etcd_ca_cert_file";
const ROUTE_KEYS: [&str; 7] = ["dst", "gw", "mtu", "advmss", "priority", "table", "scope"];

/// Why a network cannot be imported at all.
#[derive(Debug, thiserror::Error)]
pub enum IpamError {
    #[error("spec.config is not JSON: {0}")]
    Json(#[source] serde_json::Error),
    #[error("spec.config has no ipam")]
    NoIpam,
    #[error("it already uses {IPAM_TYPE}, so there is nothing to import")]
    AlreadyImported,
    #[error(transparent)]
    Field(#[from] InvalidField),
    #[error(
        "ipam names no range: if whereabouts has it from a file on the Nodes, pass that file with --flat-file"
    )]
    NoRange,
    #[error("--gateway {0} is outside all subnets, or its subnet already has a gateway")]
    UnusedGateway(IpAddr),
}

/// A network's current IPAM configuration.
#[derive(Debug, Default)]
pub struct PreviousIpam {
    /// The subnets, in allocation order.
    pub subnets: Vec<Subnet>,
    /// whereabouts allocates the same range independently under each `network_name`.
    pub network_name: Value,
    /// The settings for which `holdfast-ipam` would give a new Pod a different result.
    pub conflicts: Vec<String>,
    /// The keys that `holdfast-ipam` also supports.
    shared_keys: Map<String, Value>,
}

impl PreviousIpam {
    /// Reads the `ipam` of a plugin. `gateways` are for the subnets that specify none.
    pub fn read(
        plugin: &Value,
        gateways: &[IpAddr],
        flat_file: Option<&Map<String, Value>>,
    ) -> Result<PreviousIpam, IpamError> {
        let mut ipam = PreviousIpam::default();
        let mut section = Section::new("ipam".into(), plugin["ipam"].clone())?;
        // A Pod gets one address of each set.
        let (sets, has_gateway) = match section.take("type") {
            kind if kind == "whereabouts" => (
                ipam.read_whereabouts(&mut section, flat_file)?,
                needs_gateway(plugin),
            ),
            kind if kind == "host-local" => (ipam.read_host_local(&mut section, plugin)?, true),
            kind => {
                return Err(section
                    .reject("type", kind, "whereabouts or host-local")
                    .into());
            }
        };
        if sets.iter().all(Vec::is_empty) {
            return Err(IpamError::NoRange);
        }
        let count_sets = |family| {
            sets.iter()
                .filter(|set| set.iter().any(|it| it.family() == family))
                .count()
        };
        if Family::ALL.into_iter().any(|family| count_sets(family) > 1) {
            ipam.conflicts.push(
                "ipam gives an interface several IPs of one family, and holdfast-ipam gives one"
                    .into(),
            );
        }
        ipam.subnets = sets.concat();
        ipam.set_gateways(gateways, has_gateway)?;
        ipam.read_routes(&mut section)?;
        ipam.reject_unread(section);
        ipam.check_result(plugin);
        Ok(ipam)
    }

    /// Builds the `ipam` section for `holdfast-ipam` that replaces this one.
    pub fn build_section(&self, pools: &[&Name]) -> Value {
        let mut section = json!({"type": Ipam::TYPE, "pools": pools});
        self.shared_keys
            .iter()
            .for_each(|(key, value)| section[key] = value.clone());
        section
    }

    fn read_whereabouts(
        &mut self,
        section: &mut Section,
        flat_file: Option<&Map<String, Value>>,
    ) -> Result<Vec<Vec<Subnet>>, InvalidField> {
        flat_file.inspect(|defaults| section.merge_defaults(defaults));
        if let (path @ Value::String(_), None) = (section.take("configuration_path"), flat_file) {
            self.conflicts.push(format!(
                "ipam.configuration_path: {path} on the Nodes may add exclusions, routes and a gateway: pass a copy of \
                 it with --flat-file"
            ));
        }
        for (key, why) in [
            ("addresses", "adds no static addresses"),
            ("node_slice_size", "has no slices per Node"),
        ] {
            if !section.take(key).is_null() {
                self.conflicts.push(format!(
                    "ipam.{key}: holdfast-ipam {why}: remove the key if you can do without"
                ));
            }
        }
        WHEREABOUTS_INTERNALS
            .split_whitespace()
            .chain(["type"])
            .for_each(|key| _ = section.take(key));
        self.network_name = section.take("network_name");
        let mut dns = Section::new(section.field_path("dns"), section.take("dns"))?;
        let settings = dns.take_object(&["nameservers", "domain", "search", "options"]);
        self.shared_keys
            .extend((!settings.is_empty()).then(|| ("dns".to_owned(), settings.into())));
        self.reject_unread(dns);

        let mut subnets = Vec::from_iter(take_whereabouts_range(section)?);
        for mut item in section.take_sections("ipRanges")? {
            let subnet = take_whereabouts_range(&mut item)?;
            subnets.push(
                subnet.ok_or_else(|| {
                    item.reject("range", Value::Null, "a CIDR or FIRST-LAST/LENGTH")
                })?,
            );
            self.reject_unread(item);
        }
        if let Some(gateway) = section.take_address("gateway")? {
            let at = subnets
                .iter()
                .position(|it| it.family() == Family::of(gateway))
                .unwrap_or(0);
            subnets
                .get_mut(at)
                .into_iter()
                .for_each(|it| it.gateway = Some(gateway));
        }
        Ok(subnets.into_iter().map(|it| vec![it]).collect())
    }

    fn read_host_local(
        &mut self,
        section: &mut Section,
        plugin: &Value,
    ) -> Result<Vec<Vec<Subnet>>, InvalidField> {
        if plugin["capabilities"]["ipRanges"] == true
            || !plugin["runtimeConfig"]["ipRanges"].is_null()
        {
            self.conflicts.push(
                "the runtime adds ranges by the capability ipRanges: write them into ipam.ranges"
                    .into(),
            );
        }
        section.take_object(&["name", "dataDir"]);
        self.shared_keys
            .extend(section.take_object(&["resolvConf"]));
        let mut sets = Vec::from_iter(take_host_local_range(section)?.map(|it| vec![it]));
        for (at, set) in section.take_list("ranges")?.into_iter().enumerate() {
            let Value::Array(items) = set else {
                return Err(section.reject("ranges", set, "lists of ranges"));
            };
            let mut subnets = Vec::new();
            for (inner, item) in items.into_iter().enumerate() {
                let mut item = Section::new(format!("ipam.ranges[{at}][{inner}]"), item)?;
                let subnet = take_host_local_range(&mut item)?;
                subnets.push(subnet.ok_or_else(|| item.reject("subnet", Value::Null, "a CIDR"))?);
                self.reject_unread(item);
            }
            sets.push(subnets);
        }
        Ok(sets)
    }

    /// With `has_default`, a subnet's first address is its gateway unless another is named.
    fn set_gateways(&mut self, gateways: &[IpAddr], has_default: bool) -> Result<(), IpamError> {
        for subnet in &mut self.subnets {
            let given = gateways
                .iter()
                .copied()
                .find(|gateway| subnet.network.contains(gateway));
            let first = address::offset(subnet.network.network(), 1).filter(|_| has_default);
            subnet.gateway = subnet.gateway.or(given).or(first);
            if let Some(gateway) = subnet.gateway.take_if(|it| !subnet.network.contains(&*it)) {
                self.conflicts.push(format!(
                    "the gateway {gateway} is outside the Pods' subnet {}, and an IPPool's must be inside: remove it \
                     if no route uses it, or shorten the range's prefix length and keep its first and last IP",
                    subnet.network
                ));
            }
        }
        let unused = gateways
            .iter()
            .find(|gateway| self.subnets.iter().all(|it| it.gateway != Some(**gateway)));
        unused.map_or(Ok(()), |gateway| Err(IpamError::UnusedGateway(*gateway)))
    }

    fn read_routes(&mut self, section: &mut Section) -> Result<(), InvalidField> {
        let mut routes = Vec::new();
        for mut route in section.take_sections("routes")? {
            routes.push(Value::Object(route.take_object(&ROUTE_KEYS)));
            self.reject_unread(route);
        }
        self.shared_keys
            .extend((!routes.is_empty()).then(|| ("routes".to_owned(), routes.into())));
        Ok(())
    }

    fn reject_unread(&mut self, section: Section) {
        let describe =
            |field| format!("{field} is unknown, or has no effect there: correct or remove it");
        self.conflicts
            .extend(section.into_unread_fields().into_iter().map(describe));
    }

    /// Compares the result with the one that the code of `holdfast-ipam` would return.
    fn check_result(&mut self, plugin: &Value) {
        let ipam = match Ipam::read(&self.build_section(&[])) {
            Ok(ipam) => ipam,
            Err(error) => {
                return self
                    .conflicts
                    .push(format!("holdfast-ipam would refuse {error}"));
            }
        };
        for dst in ipam.routes.iter().map(|route| route.dst) {
            if self
                .subnets
                .iter()
                .all(|it| it.family() != Family::of(dst.addr()))
            {
                let why = "is of a family that has no range, and holdfast-ipam leaves such routes out: remove it";
                self.conflicts.push(format!("the route to {dst} {why}"));
            }
        }
        for subnet in &self.subnets {
            let network = subnet.network;
            let gateway = subnet.pool_gateway();
            if ipam.select_gateway(
                plugin,
                &Address {
                    address: network,
                    gateway,
                },
            ) != subnet.gateway
            {
                self.conflicts.push(format!(
                    "{gateway} is the own address of {network}, which holdfast-ipam takes for the gateway only with a \
                     route to ::/0 that has no gw: name the router in gateway, or in the gw of each route"
                ));
            }
        }
    }
}
