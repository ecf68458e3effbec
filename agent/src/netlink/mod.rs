//! The Linux networking APIs that the Egress gateway uses. Nothing here knows about Egresses or
//! runs an external binary.
//!
//! | file | is |
//! |---|---|
//! | `ip` | helpers for IPv4 and IPv6 addresses |
//! | `ranges` | longest prefix matches |
//! | `socket` | the netlink socket |
//! | `nft` | nftables |
//! | `conntrack` | conntrack entries |
//! | `tickle` | TCP tickle ACKs |
//! | `next_hops`, `route` | the links and gateways of a route, and whether the kernel uses it |
//! | `network` | the current links, addresses and routes |
//! | `bridge_ports` | the ports by which a bridge leads to other machines |
//! | `peers` | the namespace behind a veth, and its group |
//! | `routing` | the agent's own addresses, routes and rules |
//! | `links`, `tunnel`, `vlan` | the VXLAN link and the tagged links |
//! | `route_link` | the link for addresses that are advertised as routes |
//! | `neighbours` | a listener for ARP and NDP address claims |
//! | `frames` | frames of the agent's own protocol |
//! | `monitor` | netlink change notifications |

pub mod bridge_ports;
pub mod conntrack;
pub mod frames;
pub mod ip;
mod links;
pub mod monitor;
pub mod neighbours;
pub mod network;
mod next_hops;
pub mod nft;
pub mod peers;
pub mod ranges;
pub mod route;
pub mod route_link;
pub mod routing;
pub mod socket;
pub mod tickle;
pub mod tunnel;
pub mod vlan;

/// For fuzzing: reads a datagram with each of our own parsers of netlink replies, and counts what
/// they recognise.
pub fn parse_reply(datagram: &[u8]) -> std::io::Result<usize> {
    let mut count = 0;
    socket::Requests::default().parse_replies(datagram, |payload| {
        let object = socket::Attributes::from_netfilter(payload);
        count += usize::from(conntrack::parse_entry(object).is_some())
            + usize::from(nft::is_parsable(object));
    })?;
    Ok(count)
}
