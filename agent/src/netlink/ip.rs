//! Helpers for IPv4 and IPv6 addresses.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use ipnet::{IpNet, IpSubnets, Ipv4Subnets, Ipv6Subnets};
use netlink_packet_route::AddressFamily;

pub type Mac = [u8; 6];

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Family {
    V4,
    V6,
}

impl Family {
    pub const BOTH: [Family; 2] = [Family::V4, Family::V6];

    pub fn from_address(address: IpAddr) -> Family {
        if address.is_ipv4() {
            Family::V4
        } else {
            Family::V6
        }
    }

    pub fn from_netlink(family: AddressFamily) -> Option<Family> {
        Family::BOTH
            .into_iter()
            .find(|candidate| candidate.to_netlink() == family)
    }

    pub fn to_netlink(self) -> AddressFamily {
        self.pick(AddressFamily::Inet, AddressFamily::Inet6)
    }

    pub fn pick<T>(self, v4: T, v6: T) -> T {
        if self == Family::V4 { v4 } else { v6 }
    }

    pub fn address_len(self) -> u32 {
        self.pick(4, 16)
    }

    /// The destination of a default route.
    pub fn default_route(self) -> IpNet {
        IpNet::new_assert(
            self.pick(Ipv4Addr::UNSPECIFIED.into(), Ipv6Addr::UNSPECIFIED.into()),
            0,
        )
    }
}

pub fn octets(address: IpAddr) -> Vec<u8> {
    match address {
        IpAddr::V4(address) => address.octets().into(),
        IpAddr::V6(address) => address.octets().into(),
    }
}

pub fn from_octets(octets: &[u8]) -> Option<IpAddr> {
    let v6 = |_| <[u8; 16]>::try_from(octets).map(IpAddr::from);
    <[u8; 4]>::try_from(octets)
        .map(IpAddr::from)
        .or_else(v6)
        .ok()
}

/// `None` if the network extends to the last address.
pub fn first_address_after(network: IpNet) -> Option<IpAddr> {
    match network.broadcast() {
        IpAddr::V4(last) => last
            .to_bits()
            .checked_add(1)
            .map(|bits| IpAddr::V4(bits.into())),
        IpAddr::V6(last) => last
            .to_bits()
            .checked_add(1)
            .map(|bits| IpAddr::V6(bits.into())),
    }
}

/// The networks from `first` up to, but without, `end`. They extend to the last address unless `end`
/// is a later one of the same family.
pub fn list_networks_before(first: IpAddr, end: Option<IpAddr>) -> IpSubnets {
    match (first, end) {
        (IpAddr::V4(first), Some(IpAddr::V4(end))) if end > first => {
            Ipv4Subnets::new(first, (end.to_bits() - 1).into(), 0).into()
        }
        (IpAddr::V6(first), Some(IpAddr::V6(end))) if end > first => {
            Ipv6Subnets::new(first, (end.to_bits() - 1).into(), 0).into()
        }
        (IpAddr::V4(first), _) => Ipv4Subnets::new(first, u32::MAX.into(), 0).into(),
        (IpAddr::V6(first), _) => Ipv6Subnets::new(first, u128::MAX.into(), 0).into(),
    }
}

/// A set of addresses, as networks in order that do not overlap.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Networks(Vec<IpNet>);

impl Networks {
    pub fn contains(&self, address: IpAddr) -> bool {
        let behind = self
            .0
            .partition_point(|network| network.network() <= address);
        behind > 0 && self.0[behind - 1].contains(&address)
    }

    pub fn cidrs(&self) -> impl Iterator<Item = IpNet> {
        self.0.iter().copied()
    }

    pub fn without(mut self, address: IpAddr) -> Networks {
        while let Some(at) = self.0.iter().position(|network| network.contains(&address)) {
            // A single address has no halves.
            let halves = self.0[at]
                .subnets(self.0[at].prefix_len() + 1)
                .into_iter()
                .flatten();
            self.0.splice(at..=at, halves);
        }
        self
    }
}

impl FromIterator<IpNet> for Networks {
    fn from_iter<T: IntoIterator<Item = IpNet>>(networks: T) -> Networks {
        let mut networks: Vec<IpNet> = networks
            .into_iter()
            .map(|network| network.trunc())
            .collect();
        networks.sort_unstable();
        networks.dedup_by(|later, earlier| earlier.contains(&*later));
        Networks(networks)
    }
}

#[test]
fn networks_contain_all_addresses_except_removed_ones() {
    let networks = ["10.0.0.8/30", "fd00::/64", "10.0.0.9/28", "10.0.0.20/32"];
    let networks: Networks = networks
        .into_iter()
        .map(|cidr| cidr.parse().expect("a CIDR"))
        .collect();
    let networks = networks.without([10, 0, 0, 5].into());
    for last in 0..32 {
        assert_eq!(
            networks.contains([10, 0, 0, last].into()),
            (last < 16 && last != 5) || last == 20,
            "{last}"
        );
    }
    assert!(networks.contains("fd00::7".parse().expect("an address")));
}
