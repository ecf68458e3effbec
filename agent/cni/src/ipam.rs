//! The `ipam` section of a CNI network configuration.

use std::net::IpAddr;
use std::path::PathBuf;

use ipnet::IpNet;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use crate::attachment::Address;
use crate::error::{Code, Error};

/// A network's IPAM configuration.
#[derive(Debug, Default)]
pub struct Ipam {
    /// `pools`: IPPools in order of preference. Without any, the annotation of the Pod or of its
    /// Namespace counts.
    pub pools: Vec<String>,
    /// `routes`.
    pub routes: Vec<Route>,
    /// `dns`.
    pub dns: Dns,
    /// `resolvConf`: a file on the Node whose content is added to `dns`.
    pub resolv_conf: Option<PathBuf>,
}

/// A route of the specification's result.
#[derive(Debug, Serialize, Deserialize)]
pub struct Route {
    /// The destination.
    pub dst: IpNet,
    /// The next hop. Without one, main plugins take the gateway.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub gw: Option<IpAddr>,
    /// `mtu`, `priority` and the like, which are for the main plugin.
    #[serde(flatten)]
    pub more: Map<String, Value>,
}

/// `dns` of the specification's result.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Dns {
    #[serde(skip_serializing_if = "Vec::is_empty")]
    nameservers: Vec<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    domain: Option<String>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    search: Vec<String>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    options: Vec<String>,
}

impl Dns {
    /// Adds the settings from a text in resolv.conf(5) format.
    pub fn add(&mut self, resolv_conf: &str) {
        for line in resolv_conf.lines() {
            let mut words = line.split_whitespace().map(str::to_owned);
            match words.next().as_deref() {
                Some("nameserver") => self.nameservers.extend(words.next()),
                Some("domain") => self.domain = words.next(),
                Some("search") => self.search.extend(words),
                Some("options") => self.options.extend(words),
                _ => {}
            }
        }
    }
}

impl Ipam {
    /// The plugin's name, which is the `type` of its section.
    pub const TYPE: &str = "holdfast-ipam";

    /// Reads a section. An unknown key is an error, because it may be a range that was meant to
    /// limit the addresses.
    pub fn read(section: &Value) -> Result<Ipam, Error> {
        fn read<T: DeserializeOwned>(field: &str, value: &Value) -> Result<T, Error> {
            T::deserialize(value)
                .map_err(|error| Code::InvalidConfiguration.malformed(field, value, &error))
        }
        let mut ipam = Ipam::default();
        for (key, value) in &read::<Map<String, Value>>("ipam", section)? {
            let field = &format!("ipam.{key}");
            match key.as_str() {
                "type" | "agentDir" => drop(read::<String>(field, value)?),
                "ippools" if section.get("pools").is_some() => {
                    let allowed = "only one of pools and ippools, which is another name for it";
                    return Err(Code::InvalidConfiguration.not_allowed(field, value, allowed));
                }
                "pools" | "ippools" => ipam.pools = read(field, value)?,
                "routes" => ipam.routes = read(field, value)?,
                "dns" => ipam.dns = read(field, value)?,
                "resolvConf" => ipam.resolv_conf = read(field, value)?,
                _ => {
                    let allowed = "one of the keys type, pools (or ippools), routes, dns, resolvConf and agentDir";
                    return Err(Code::UnsupportedField.not_allowed(field, value, allowed));
                }
            }
        }
        Ok(ipam)
    }

    /// The gateway to return to this main plugin. A pool without a gateway names its subnet's own
    /// address instead.
    ///
    /// That address can be a real one: on a point-to-point link, on a Node that routes its Pods,
    /// and in IPv6 as the anycast address of the routers, which a default route gives away.
    pub fn select_gateway(
        &self,
        plugin: &Value,
        &Address { address, gateway }: &Address,
    ) -> Option<IpAddr> {
        let is_anycast_route = |route: &Route| {
            route.gw.is_none() && route.dst.prefix_len() == 0 && route.dst.addr().is_ipv6()
        };
        let is_real = gateway != address.network()
            || address.prefix_len() + 1 >= address.max_prefix_len()
            || needs_gateway(plugin)
            || (gateway.is_ipv6() && self.routes.iter().any(is_anycast_route));
        is_real.then_some(gateway)
    }
}

/// Whether a main plugin makes the Node the Pods' gateway.
pub fn needs_gateway(plugin: &Value) -> bool {
    let is_flag = |key: &str| {
        ["isGateway", "isDefaultGateway"]
            .iter()
            .any(|name| name.eq_ignore_ascii_case(key))
    };
    let mut fields = plugin.as_object().into_iter().flatten();
    plugin["type"] == "ptp" || fields.any(|(key, value)| is_flag(key) && value == true)
}
