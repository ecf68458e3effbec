//! The IPs that a Service names in its status and its spec.

use std::collections::BTreeMap;
use std::net::IpAddr;

use holdfast_statemachine::{Name, address};
use k8s_openapi::api::core::v1::Service;

/// The IPs of each Service that has any, by Namespace and name.
pub(super) type AddressesByService = BTreeMap<(Name, Name), ServiceAddresses>;

#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct ServiceAddresses {
    pub(super) ingress: Vec<IpAddr>,
    pub(super) external: Vec<IpAddr>,
    /// `spec.loadBalancerIP`, until the status shows it.
    pub(super) requested: Option<IpAddr>,
}

impl ServiceAddresses {
    /// `None` if the Service has no such IP. `ingress` are those of its status.
    pub(super) fn parse(service: &Service, ingress: Vec<IpAddr>) -> Option<ServiceAddresses> {
        let parse = |text: &String| {
            address::parse(text)
                .ok()
                .filter(|address| !ingress.contains(address))
        };
        let spec = service.spec.as_ref();
        let external = spec
            .into_iter()
            .flat_map(|spec| spec.external_ips.iter().flatten())
            .filter_map(parse)
            .collect();
        let requested = spec
            .filter(|spec| spec.type_.as_deref() == Some("LoadBalancer"))
            .and_then(|spec| parse(spec.load_balancer_ip.as_ref()?));

        Some(ServiceAddresses {
            ingress,
            external,
            requested,
        })
        .filter(|all| *all != ServiceAddresses::default())
    }
}
