//! The kernel's notifications of changes to links, addresses, routes, rules, sysctls and nftables.

use std::io::{self, ErrorKind};
use std::thread;

use netlink_packet_core::NetlinkBuffer;
use netlink_packet_route::address::AddressFlags;
use netlink_packet_route::route::RouteHeader;
use netlink_sys::{Socket, protocols};
use rustix::net::sockopt::{set_socket_recv_buffer_size, set_socket_recv_buffer_size_force};

use super::network::has_our_mark;
use super::route::PROTOCOL;
use super::socket::{Attributes, NFNLGRP_NFTABLES};

/// `RTNLGRP_LINK` and `RTNLGRP_NEIGH`, and for each family `IFADDR`, `ROUTE`, `RULE` and `NETCONF`.
const ROUTE_GROUPS: [u32; 10] = [1, 3, 5, 7, 8, 9, 11, 19, 24, 25];
const RTM_NEWADDR: u16 = 20;
const RTM_NEWROUTE: u16 = 24;
const RTM_DELROUTE: u16 = 25;
const RTM_NEWNEIGH: u16 = 28;
const RTM_DELNEIGH: u16 = 29;
const RTM_GETNEIGH: u16 = 30;
const NUD_PERMANENT: u16 = 0x80;
const IFA_FLAGS: u16 = 8;
/// This holds the renewals of thousands of addresses. An overrun would count as a change.
const RECEIVE_BUFFER: usize = 4 << 20;
/// Tables, chains, rules, sets and elements all have their table's name as this attribute.
const NFTA_TABLE_NAME: u16 = 1;

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Change {
    /// Links, addresses, routes, rules or sysctls.
    Links,
    Other,
}

/// Calls `changed` after each change that may concern the agent, until it returns `false`.
pub fn listen(changed: &(impl Fn(Change) -> bool + Clone + Send + 'static)) -> io::Result<()> {
    for (change, protocol, groups, matters) in [
        (
            Change::Links,
            protocols::NETLINK_ROUTE,
            &ROUTE_GROUPS[..],
            is_relevant_route_event as fn(u16, &[u8]) -> bool,
        ),
        (
            Change::Other,
            protocols::NETLINK_NETFILTER,
            &[NFNLGRP_NFTABLES],
            is_relevant_nft_event,
        ),
    ] {
        let mut socket = Socket::new(protocol)?;
        let changed = changed.clone();
        socket.bind_auto()?;

        // In a user namespace, `rmem_max` limits the buffer. An overrun only causes an extra pass.
        set_socket_recv_buffer_size_force(&socket, RECEIVE_BUFFER)
            .or_else(|_| set_socket_recv_buffer_size(&socket, RECEIVE_BUFFER))?;
        groups
            .iter()
            .try_for_each(|group| socket.add_membership(*group))?;
        thread::Builder::new()
            .name("monitor".to_owned())
            .spawn(move || {
                let mut datagram = Vec::with_capacity(64 << 10);
                loop {
                    datagram.clear();
                    let has_changed = match socket.recv(&mut datagram, 0) {
                        Ok(_) => {
                            split_messages(&datagram).any(|(kind, payload)| matters(kind, payload))
                        }
                        // After an overrun, anything may have been missed.
                        Err(error) => error.kind() != ErrorKind::Interrupted,
                    };
                    if has_changed && !changed(change) {
                        return;
                    }
                }
            })?;
    }
    Ok(())
}

fn split_messages(mut rest: &[u8]) -> impl Iterator<Item = (u16, &[u8])> {
    std::iter::from_fn(move || {
        let message = NetlinkBuffer::new_checked(rest).ok()?;
        rest = rest
            .get((message.length() as usize).next_multiple_of(4)..)
            .unwrap_or_default();
        Some((message.message_type(), message.payload()))
    })
}

/// A routing daemon's routes and the neighbour cache change all the time.
fn is_relevant_route_event(kind: u16, payload: &[u8]) -> bool {
    match kind {
        RTM_NEWADDR => !is_advertised(Attributes(payload.get(8..).unwrap_or_default())),
        RTM_NEWROUTE | RTM_DELROUTE => RouteHeader::parse(payload).is_ok_and(|route| {
            u8::from(route.protocol) == PROTOCOL || route.destination_prefix_length == 0
        }),
        // The tunnel's peers are permanent.
        RTM_DELNEIGH => payload
            .get(8..10)
            .is_some_and(|it| u16::from_ne_bytes([it[0], it[1]]) & NUD_PERMANENT != 0),
        RTM_NEWNEIGH | RTM_GETNEIGH => false,
        _ => true,
    }
}

/// Whether an address is on the route link. The agent renews these several times in each lease.
fn is_advertised(address: Attributes) -> bool {
    let flags = address.get_array(IFA_FLAGS).map_or(0, u32::from_ne_bytes);
    has_our_mark(address) && flags & AddressFlags::Noprefixroute.bits() == 0
}

fn is_relevant_nft_event(_: u16, payload: &[u8]) -> bool {
    Attributes::from_netfilter(payload)
        .get(NFTA_TABLE_NAME)
        .is_some_and(|name| name.0.starts_with(b"holdfast"))
}
