//! Gateway computations that the leader and the agents share: hand-overs, route digests and witness
//! keys.

use std::fmt;
use std::net::IpAddr;
use std::time::Duration;

use aws_lc_rs::hmac;
use prost::Message;

use crate::v1;

/// How long a floating IP outlasts its agent's last heartbeat. Leaders wait by this constant, so a
/// longer lease needs a new field on the wire.
pub const LONG_LEASE: Duration = Duration::from_secs(40);
/// The same for an agent that restarts.
pub const LONG_RESTART_LEASE: Duration = Duration::from_mins(5);

/// The annotation by which a Pod asks for floating IPs.
#[doc(hidden)]
pub const FLOATING_POOLS_ANNOTATION: &str = "holdfast.dev/floating-ip-pools";

/// The ID of the first boot of the machine that has this boot ID. Each later boot's ID is that, a dot,
/// and a random part.
#[doc(hidden)]
pub fn parse_first_boot(boot: &str) -> &str {
    boot.split_once('.').map_or(boot, |(first, _)| first)
}

const TCP: u32 = 6;

/// The most connections that one message hands over.
pub const HAND_OVER_MAX: u32 = 150_000;
/// The same for a hand-over that is repeated on a new stream. A larger one may be the reason why
/// the last stream timed out, and a second timeout would cost the Node its lease.
pub const SMALL_HAND_OVER_MAX: usize = 30_000;
/// The largest report of an agent. A connection of IPv6 takes up to 120 bytes, and all else fits
/// into 4 MiB.
pub const REPORT_BYTES_MAX: usize = (4 << 20) + 120 * HAND_OVER_MAX as usize;
/// How long exported connections are kept for their next Node. After that, the IP is probed for as
/// after a failure.
pub const HAND_OVER_LIFETIME: Duration = Duration::from_secs(15);

/// Whether a connection is of UDP, or of TCP and has not been closed from both ends
/// (`enum tcp_conntrack`).
pub fn is_live(connection: &v1::TrackedConnection) -> bool {
    connection.protocol != TCP || (1..=5).contains(&connection.tcp_state)
}

/// Marks a hand-over as lacking some UDP flows, so that the next Node listens.
pub fn mark_incomplete(hand_over: &mut v1::HandOver) {
    hand_over.listening_ms = None;
}

/// Shortens the hand-overs until all fit into `limit`: closed connections go first, and then those
/// of the busiest IPs. One that loses a UDP flow is marked as incomplete.
/// Returns how many each has lost.
///
/// Each hand-over must have its live connections first.
pub fn limit_hand_overs(hand_overs: &mut [v1::HandOver], limit: usize) -> Vec<usize> {
    let live: Vec<usize> = hand_overs
        .iter()
        .map(|it| it.connections.partition_point(is_live))
        .collect();
    let closed: Vec<usize> = hand_overs
        .iter()
        .zip(&live)
        .map(|(it, live)| it.connections.len() - live)
        .collect();

    let mut room = limit;
    let kept_live = share_room(&live, &mut room);
    let kept_closed = share_room(&closed, &mut room);

    let cut = |(index, hand_over): (usize, &mut v1::HandOver)| {
        let lost = hand_over
            .connections
            .split_off(kept_live[index] + kept_closed[index]);
        if lost.iter().any(|connection| connection.protocol != TCP) {
            mark_incomplete(hand_over);
            hand_over.shared_block = Some(0);
        }
        lost.len()
    };
    hand_overs.iter_mut().enumerate().map(cut).collect()
}

/// Meets the smallest demands first, and divides the rest of the room equally.
fn share_room(demands: &[usize], room: &mut usize) -> Vec<usize> {
    let mut order: Vec<usize> = (0..demands.len()).collect();
    order.sort_by_key(|index| demands[*index]);

    let mut shares = vec![0; demands.len()];
    for (remaining, index) in (1..=demands.len()).rev().zip(order) {
        shares[index] = demands[index].min(*room / remaining);
        *room -= shares[index];
    }
    shares
}

/// The value of a route in `RouteDigests`.
pub fn digest_route(route: &v1::PodRoute) -> u64 {
    xxhash_rust::xxh3::xxh3_64(&route.encode_to_vec())
}

/// The value of a mapping in `FloatingMappings`.
pub fn digest_mapping(address: IpAddr, pod_ip: IpAddr, pod_uid: &str) -> u64 {
    xxhash_rust::xxh3::xxh3_64(format!("{address} {pod_ip} {pod_uid}").as_bytes())
}

/// A key for one Node. A witness's key is derived from that of its set, and the key of a pair from
/// the witness's.
pub fn derive_key(parent: &[u8], node: &str) -> Vec<u8> {
    hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, parent), node.as_bytes())
        .as_ref()
        .to_vec()
}

/// The password is left out, so that an order can be logged.
impl fmt::Debug for v1::bgp_config::Peer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Peer")
            .field("address", &self.address)
            .field("port", &self.port)
            .field("asn", &self.asn)
            .field("ttl", &self.ttl)
            .finish_non_exhaustive()
    }
}

#[test]
fn a_busy_ip_does_not_crowd_out_the_connections_of_another() {
    let connection = |tcp_state| v1::TrackedConnection {
        protocol: if tcp_state == 0 { 17 } else { TCP },
        source_port: 40_000,
        tcp_state,
        ..Default::default()
    };
    let of_size = |(live, closed)| v1::HandOver {
        connections: [vec![connection(0); live], vec![connection(7); closed]].concat(),
        listening_ms: Some(6),
        ..Default::default()
    };
    let mut hand_overs = [(500, 0), (10, 900), (60, 0)].map(of_size);

    assert_eq!(limit_hand_overs(&mut hand_overs, 600), [0, 870, 0]);
    assert!(hand_overs.iter().all(|it| it.listening_ms == Some(6)));
    assert_eq!(limit_hand_overs(&mut hand_overs, 150), [420, 30, 0]);
    assert_eq!(
        hand_overs.map(|it| (it.connections.len(), it.listening_ms)),
        [(80, None), (10, Some(6)), (60, Some(6))]
    );

    // Lost TCP connections do not make the next Node listen.
    let mut mixed = [of_size((1, 0))];
    mixed[0].connections.push(connection(3));
    assert_eq!(limit_hand_overs(&mut mixed, 1), [1]);
    assert_eq!(mixed[0].listening_ms, Some(6));
}

#[test]
fn the_largest_hand_over_fits_into_a_report() {
    let longest = std::net::SocketAddr::from(([0xffff; 8], u16::MAX)).to_string();
    let connection = v1::TrackedConnection {
        protocol: 17,
        pod: longest.clone(),
        server: longest,
        source_port: u16::MAX.into(),
        timeout_seconds: u32::MAX,
        tcp_state: 9,
        owner: Some(u32::MAX),
    };

    let size = v1::HandOver {
        connections: vec![connection],
        ..Default::default()
    }
    .encoded_len();
    assert!(
        size * HAND_OVER_MAX as usize + (4 << 20) <= REPORT_BYTES_MAX,
        "{size}"
    );
}
