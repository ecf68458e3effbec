//! The packed mappings of a `FloatingUpdate`. Every agent gets every change, so a rollout on
//! thousands of Nodes sends millions of them.

use std::net::IpAddr;

use crate::v1::FloatingUpdate;

impl FloatingUpdate {
    /// Maps a floating IP to a Pod IP of the same family. Anything else removes its mapping.
    pub fn push_mapping(&mut self, address: IpAddr, pod_ip: Option<IpAddr>) {
        let pod_ip = pod_ip.filter(|pod_ip| pod_ip.is_ipv4() == address.is_ipv4());
        for ip in [address, pod_ip.unwrap_or(address)] {
            match ip {
                IpAddr::V4(ip) => self.ipv4_mappings.extend_from_slice(&ip.octets()),
                IpAddr::V6(ip) => self.ipv6_mappings.extend_from_slice(&ip.octets()),
            }
        }
    }

    /// Each floating IP with its Pod IP, or with `None` if its mapping is removed.
    pub fn list_mappings(&self) -> impl Iterator<Item = (IpAddr, Option<IpAddr>)> {
        unpack_pairs::<4>(&self.ipv4_mappings)
            .chain(unpack_pairs::<16>(&self.ipv6_mappings))
            .map(|[address, pod_ip]| (address, (pod_ip != address).then_some(pod_ip)))
    }
}

fn unpack_pairs<const LENGTH: usize>(bytes: &[u8]) -> impl Iterator<Item = [IpAddr; 2]>
where
    IpAddr: From<[u8; LENGTH]>,
{
    let (addresses, _) = bytes.as_chunks::<LENGTH>();
    let (pairs, _) = addresses.as_chunks::<2>();
    pairs.iter().map(|pair| pair.map(IpAddr::from))
}

#[test]
fn mappings_and_removals_of_both_families_keep_their_order() {
    let ip = |text: &str| text.parse::<IpAddr>().unwrap();
    let mappings = [
        (ip("192.0.2.1"), Some(ip("10.0.0.1"))),
        (ip("192.0.2.1"), None),
        (ip("2001:db8::1"), None),
        (ip("2001:db8::1"), Some(ip("fd00::1"))),
    ];

    let mut update = FloatingUpdate::default();
    for (address, pod_ip) in mappings {
        update.push_mapping(address, pod_ip);
    }
    assert_eq!(update.list_mappings().collect::<Vec<_>>(), mappings);

    update.push_mapping(ip("2001:db8::2"), Some(ip("10.0.0.2")));
    assert_eq!(
        update.list_mappings().last(),
        Some((ip("2001:db8::2"), None))
    );
}
