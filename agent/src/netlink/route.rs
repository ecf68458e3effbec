//! Reads routes, and tells those that the kernel uses from their backups.

use std::collections::HashMap;
use std::net::IpAddr;

use ipnet::IpNet;
use netlink_packet_route::route::{RouteFlags, RouteHeader, RouteType};

use super::ip::{Family, from_octets};
use super::next_hops::{NextHop, NextHops};
use super::socket::Attributes;

/// The protocol number that marks addresses, routes and rules as the agent's own.
pub const PROTOCOL: u8 = 76;

const RTA_DST: u16 = 1;
const RTA_PRIORITY: u16 = 6;
const RTA_TABLE: u16 = 15;
const RTA_PREF: u16 = 20;
const ICMPV6_ROUTER_PREF_HIGH: u8 = 1;
const ICMPV6_ROUTER_PREF_LOW: u8 = 3;

/// A multipath route is one of these for each next hop.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Route {
    pub table: u32,
    pub destination: IpNet,
    pub gateway: Option<IpAddr>,
    pub link: u32,
    /// Whether the kernel prefers another route of the main table. That may change at any time, so
    /// the fence covers backups too.
    pub is_backup: bool,
}

impl Route {
    /// VPNs split the default route in two, and IPv6 may have `2000::/3` instead.
    pub fn is_default(&self) -> bool {
        self.destination.prefix_len() <= 3
    }
}

/// A route of any type, with all its next hops.
pub struct ListedRoute {
    table: u32,
    destination: IpNet,
    /// None for a blackhole and the like, which hides its backups all the same.
    hops: Vec<NextHop>,
    /// The metric, and then IPv6's router preference. The lowest wins. `None` if a forwarded packet
    /// skips the route.
    rank: Option<(u32, u8)>,
}

impl ListedRoute {
    /// `None` unless it is in the main table, or the agent's own.
    pub fn parse(payload: &[u8], hops: &NextHops) -> Option<ListedRoute> {
        let header = RouteHeader::parse(payload).ok()?;
        let attributes = Attributes(payload.get(12..)?);
        let family = Family::from_netlink(header.address_family)?;
        let counts =
            header.table == RouteHeader::RT_TABLE_MAIN || u8::from(header.protocol) == PROTOCOL;
        // Cached path MTUs are listed like routes.
        if !counts || header.flags.contains(RouteFlags::Cloned) {
            return None;
        }

        let first = attributes
            .get(RTA_DST)
            .and_then(|destination| from_octets(destination.0))
            .unwrap_or(family.default_route().addr());
        let metric = attributes
            .get_array(RTA_PRIORITY)
            .map_or(0, u32::from_ne_bytes);
        let preference = match attributes.get_array(RTA_PREF) {
            Some([ICMPV6_ROUTER_PREF_HIGH]) => 0,
            Some([ICMPV6_ROUTER_PREF_LOW]) => 2,
            _ => 1,
        };

        // A route without carrier is dead only with `ignore_routes_with_linkdown`.
        let is_skipped = header.flags.contains(RouteFlags::Dead)
            || header.tos != 0
            || header.source_prefix_length != 0;
        Some(ListedRoute {
            table: u32::from_ne_bytes(attributes.get_array(RTA_TABLE)?),
            destination: IpNet::new(first, header.destination_prefix_length).ok()?,
            hops: if header.kind == RouteType::Unicast {
                hops.resolve_route(attributes)
            } else {
                Vec::new()
            },
            rank: (!is_skipped).then_some((metric, preference)),
        })
    }

    fn is_main(&self) -> bool {
        self.table == u32::from(RouteHeader::RT_TABLE_MAIN)
    }
}

/// The next hops of a dump. Of equal routes, the kernel forwards by the one that it lists first. It
/// does not switch to a backup when a gateway stops answering.
pub fn select_routes(listed: Vec<ListedRoute>) -> impl Iterator<Item = Route> {
    let mut best = HashMap::new();
    for (index, route) in listed.iter().enumerate() {
        if route.is_main()
            && let Some(rank) = route.rank
        {
            let known = best.entry(route.destination).or_insert((rank, index));
            *known = (rank, index).min(*known);
        }
    }

    // A VPN overrides the default route with its two halves.
    for default in Family::BOTH.map(Family::default_route) {
        let mut halves = default.subnets(1).into_iter().flatten();
        if halves.all(|half| best.contains_key(&half)) {
            best.remove(&default);
        }
    }

    listed
        .into_iter()
        .enumerate()
        .flat_map(move |(index, route)| {
            let winner = best.get(&route.destination).map(|(_, winner)| *winner);
            let is_backup = route.is_main() && winner != Some(index);
            route.hops.into_iter().map(move |(link, gateway)| Route {
                table: route.table,
                destination: route.destination,
                gateway,
                link,
                is_backup,
            })
        })
}

#[test]
fn only_the_best_route_to_a_destination_is_used() {
    let list_used = |routes: &[(&str, Option<u32>, &[u32])]| {
        let listed = routes.iter().map(|(cidr, metric, links)| ListedRoute {
            table: RouteHeader::RT_TABLE_MAIN.into(),
            destination: cidr.parse().expect("a CIDR"),
            hops: links.iter().map(|link| (*link, None)).collect(),
            rank: metric.map(|metric| (metric, 1)),
        });
        let used = select_routes(listed.collect()).filter(|route| !route.is_backup);
        used.map(|route| route.link).collect::<Vec<_>>()
    };
    let any = "0.0.0.0/0";

    assert_eq!(
        list_used(&[(any, Some(0), &[1]), (any, Some(200), &[2])]),
        [1]
    );
    assert_eq!(
        list_used(&[(any, Some(5), &[1]), (any, Some(5), &[2])]),
        [1]
    );
    assert_eq!(
        list_used(&[(any, Some(0), &[1, 2]), ("::/0", Some(9), &[3])]),
        [1, 2, 3]
    );
    assert_eq!(
        list_used(&[(any, None, &[1]), (any, Some(200), &[2])]),
        [2],
        "a dead route"
    );
    assert_eq!(
        list_used(&[(any, Some(0), &[]), (any, Some(200), &[2])]),
        [0; 0],
        "a blackhole"
    );

    let split = [
        (any, Some(0), &[1][..]),
        ("0.0.0.0/1", Some(9), &[2]),
        ("128.0.0.0/1", Some(9), &[2]),
    ];
    assert_eq!(list_used(&split), [2, 2]);
    assert_eq!(list_used(&split[..2]), [1, 2]);
}
