//! Reads the next hops of a route: a single gateway, a multipath route, or a nexthop object.

use std::collections::BTreeMap;
use std::net::IpAddr;

use netlink_packet_core::NetlinkSerializable;

use super::ip::from_octets;
use super::socket::{Attributes, Netlink};

const RTA_OIF: u16 = 4;
const RTA_GATEWAY: u16 = 5;
const RTA_MULTIPATH: u16 = 9;
const RTA_VIA: u16 = 18;
const RTA_NH_ID: u16 = 30;
const RTM_GETNEXTHOP: u16 = 106;
const NHA_ID: u16 = 1;
const NHA_GROUP: u16 = 2;
const NHA_OIF: u16 = 5;
const NHA_GATEWAY: u16 = 6;
/// The size of `struct nhmsg`, of `struct nexthop_grp`, and of `struct rtnexthop`.
const HEADER_LEN: usize = 8;

/// A link, and the gateway on it.
pub type NextHop = (u32, Option<IpAddr>);

/// The kernel's nexthop objects. With `nexthop_compat_mode=0`, a route has only the ID of one.
#[derive(Default)]
pub struct NextHops(BTreeMap<u32, Object>);

struct Object {
    hop: Option<NextHop>,
    /// The IDs in a group. Groups do not nest.
    members: Vec<u32>,
}

impl NextHops {
    /// A kernel that cannot list them has none.
    pub fn read(netlink: &Netlink) -> NextHops {
        let objects = netlink.dump("listing nexthops", GetNextHop, |payload| {
            let attributes = Attributes(payload.get(HEADER_LEN..)?);
            let gateway = attributes
                .get(NHA_GATEWAY)
                .and_then(|attribute| from_octets(attribute.0));
            let group = attributes
                .get(NHA_GROUP)
                .into_iter()
                .flat_map(|attribute| attribute.0.chunks(HEADER_LEN));
            let members = group
                .filter_map(|member| member.first_chunk().copied().map(u32::from_ne_bytes))
                .collect();
            let hop = read_u32(attributes, NHA_OIF).map(|link| (link, gateway));
            Some((read_u32(attributes, NHA_ID)?, Object { hop, members }))
        });
        NextHops(objects.unwrap_or_default().into_iter().collect())
    }

    /// The next hops of the route with these attributes.
    pub fn resolve_route(&self, route: Attributes) -> Vec<NextHop> {
        if let Some(link) = read_u32(route, RTA_OIF) {
            return vec![(link, parse_gateway(route))];
        }
        if let Some(Attributes(mut rest)) = route.get(RTA_MULTIPATH) {
            let hops = std::iter::from_fn(|| {
                let length = usize::from(u16::from_ne_bytes(*rest.first_chunk()?));
                let link = u32::from_ne_bytes(*rest.get(4..)?.first_chunk()?);
                let attributes = Attributes(rest.get(HEADER_LEN..length)?);
                rest = rest.get(length.next_multiple_of(4)..).unwrap_or_default();
                Some((link, parse_gateway(attributes)))
            });
            return hops.collect();
        }
        let Some(object) = read_u32(route, RTA_NH_ID).and_then(|id| self.0.get(&id)) else {
            return Vec::new();
        };
        object
            .members
            .iter()
            .filter_map(|id| self.0.get(id)?.hop)
            .chain(object.hop)
            .collect()
    }
}

fn read_u32(attributes: Attributes, kind: u16) -> Option<u32> {
    attributes.get_array(kind).map(u32::from_ne_bytes)
}

/// On an unnumbered link, an IPv4 route has an IPv6 gateway. That follows its address family.
fn parse_gateway(attributes: Attributes) -> Option<IpAddr> {
    from_octets(
        attributes
            .get(RTA_GATEWAY)
            .map(|attribute| attribute.0)
            .or_else(|| attributes.get(RTA_VIA)?.0.get(2..))?,
    )
}

/// The netlink crate has no type for this request.
struct GetNextHop;

impl NetlinkSerializable for GetNextHop {
    fn message_type(&self) -> u16 {
        RTM_GETNEXTHOP
    }

    fn buffer_len(&self) -> usize {
        HEADER_LEN
    }

    fn serialize(&self, buffer: &mut [u8]) {
        buffer.fill(0);
    }
}

#[test]
fn a_route_has_all_its_next_hops() {
    use super::socket::{attribute, encode_attributes};
    let four = IpAddr::from([10, 0, 0, 1]);
    let six = IpAddr::from([0xfe80_u16, 0, 0, 0, 0, 0, 0, 1]);
    let by_four = attribute(RTA_GATEWAY, super::ip::octets(four));
    let by_six = attribute(
        RTA_VIA,
        [10_u16.to_ne_bytes().to_vec(), super::ip::octets(six)].concat(),
    );
    let hop = |link: u32, attributes: Vec<u8>| {
        let length = u16::try_from(HEADER_LEN + attributes.len()).expect("it is short");
        [
            length.to_ne_bytes().to_vec(),
            vec![0, 0],
            link.to_ne_bytes().to_vec(),
            attributes,
        ]
        .concat()
    };
    let multipath = [
        hop(2, encode_attributes(&[by_four])),
        hop(3, encode_attributes(std::slice::from_ref(&by_six))),
        hop(4, vec![]),
    ];
    let single = Object {
        hop: Some((5, Some(six))),
        members: Vec::new(),
    };
    let objects = NextHops(
        [
            (7, single),
            (
                8,
                Object {
                    hop: None,
                    members: vec![7],
                },
            ),
        ]
        .into(),
    );
    for (route, expected) in [
        (
            vec![attribute(RTA_OIF, 3_u32.to_ne_bytes()), by_six],
            vec![(3, Some(six))],
        ),
        (
            vec![attribute(RTA_MULTIPATH, multipath.concat())],
            vec![(2, Some(four)), (3, Some(six)), (4, None)],
        ),
        (
            vec![attribute(RTA_NH_ID, 7_u32.to_ne_bytes())],
            vec![(5, Some(six))],
        ),
        (
            vec![attribute(RTA_NH_ID, 8_u32.to_ne_bytes())],
            vec![(5, Some(six))],
        ),
        (vec![attribute(RTA_MULTIPATH, [0_u8; HEADER_LEN])], vec![]),
    ] {
        assert_eq!(
            objects.resolve_route(Attributes(&encode_attributes(&route))),
            expected
        );
    }
}
