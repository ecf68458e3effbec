//! Carries the connections of one egress IP through a move, and decides which shared ports are safe
//! afterwards.
//!
//! A Node that lacks a UDP flow would give its port to another Pod, which would then get its
//! replies. So a Node uses the shared ports of its predecessor only after it has imported all their
//! flows. Otherwise it imports none of them, because those ports must be free by the time that a
//! later Node uses them. TCP needs no such care, so each of its connections is imported. No clock
//! and no I/O.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::time::{Duration, Instant};

use holdfast_api::gateway::{SHARED_BLOCK, is_in_block, is_live};
use holdfast_api::v1;

use crate::netlink::conntrack::{Connection, TCP};

/// How long a release counts. A repeated assignment is already on its way by then, while a restore
/// or a reinstall can reuse the epoch later, after other Nodes have had the IP.
const RELEASE_LIFETIME: Duration = Duration::from_secs(5);

/// Whether a connection is a UDP flow with a port of this block.
pub fn is_flow_in_block(connection: &Connection, block: u32) -> bool {
    connection.protocol != TCP && is_in_block(connection.source.port(), block)
}

/// The connections that another Node has handed over.
pub struct Received {
    /// The epoch of the assignment that they came with.
    pub epoch: u64,
    connections: Vec<Connection>,
    /// As in `HandOver`.
    shared_block: u32,
}

impl Received {
    pub fn parse(address: IpAddr, epoch: u64, message: &v1::HandOver) -> Received {
        let connections: Vec<_> = message
            .connections
            .iter()
            .filter_map(|tracked| parse_connection(address, tracked))
            .collect();
        let is_whole = connections.len() == message.connections.len();

        Received {
            epoch,
            connections,
            shared_block: if is_whole { message.shared_block() } else { 0 },
        }
    }
}

/// The epoch and the shared block in which this Node has last released each IP.
///
/// A leader can repeat an assignment before it hears of the release. Its routes then still name the
/// block of the connections that the Node has dropped.
#[derive(Default)]
pub struct ReleasedBlocks(BTreeMap<IpAddr, Release>);

struct Release {
    epoch: u64,
    block: u32,
    at: Instant,
}

impl ReleasedBlocks {
    pub fn record_release(
        &mut self,
        address: IpAddr,
        epoch: u64,
        continuity: &Continuity,
        at: Instant,
    ) {
        let mut blocks = [continuity.kept_block, continuity.released_block].into_iter();

        // A static IP has epoch 0 on every Node.
        if epoch != 0
            && let Some(block) = blocks.find(|block| *block != 0)
        {
            self.0.insert(address, Release { epoch, block, at });
        }
    }

    /// In another epoch, other Nodes may have had the IP, so only the leader knows the free block.
    pub fn begin_claim(&mut self, address: IpAddr, epoch: u64, now: Instant) -> Continuity {
        let release = self
            .0
            .remove(&address)
            .filter(|release| release.epoch == epoch && now < release.at + RELEASE_LIFETIME);

        Continuity {
            released_block: release.map_or(0, |release| release.block),
            ..Continuity::default()
        }
    }
}

/// It lasts for as long as this Node claims the IP. A block of 0 is none.
#[derive(Default)]
pub struct Continuity {
    /// The connections that are not in the kernel: those of the previous Node, or this Node's own
    /// while it has no lease.
    pending: Vec<Connection>,
    /// The previous Node's shared ports, until the import.
    offered_block: u32,
    /// The shared ports of this Node's connections. They stay the same for as long as it has these.
    kept_block: u32,
    /// The shared ports that this Node has released in this epoch, until it uses others.
    released_block: u32,
}

impl Continuity {
    /// A Node that already hosts the IP has given out ports of the other half, and stays with that.
    pub fn receive(&mut self, received: Received, is_hosted: bool) {
        self.pending.extend(received.connections);
        self.offered_block = if is_hosted { 0 } else { received.shared_block };
    }

    /// Keeps the connections that the data plane is about to remove for lack of a lease.
    pub fn suspend(&mut self, connections: Vec<Connection>) {
        self.pending.extend(connections);
    }

    /// The connections to import before the IP gets a packet. `None` if no import is due.
    pub fn pending_import(&self) -> Option<&[Connection]> {
        (!self.pending.is_empty() || self.offered_block != 0).then_some(&self.pending)
    }

    /// Whether to import a connection of a Pod whose route has this shared block.
    pub fn may_import(&self, connection: &Connection, routed_block: u32) -> bool {
        let block = [self.offered_block, self.kept_block]
            .into_iter()
            .find(|block| *block != 0)
            .unwrap_or(routed_block);

        routed_block == 0
            || !is_flow_in_block(connection, SHARED_BLOCK)
            || is_flow_in_block(connection, block)
    }

    /// `rejected` are the connections that the kernel has no room for. A port of a Pod's own block
    /// stays that Pod's.
    ///
    /// Returns the shared block that the Node must give up, with the UDP flows that it has
    /// imported on it.
    pub fn finish_import(&mut self, rejected: &[Connection]) -> Option<u32> {
        let offered =
            Some(std::mem::take(&mut self.offered_block)).filter(|block| block / 2 == SHARED_BLOCK);
        let block = offered.unwrap_or(self.kept_block);
        let is_complete = !rejected
            .iter()
            .any(|connection| is_flow_in_block(connection, block));

        self.pending = Vec::new();
        self.kept_block = if is_complete { block } else { 0 };
        (!is_complete).then_some(block)
    }

    /// Call when the SNAT rules lack the IP, so that its connections are removed from the kernel.
    pub fn forget_connections(&mut self) {
        if self.pending_import().is_none() {
            self.kept_block = 0;
        }
    }

    /// As in `CarriedAddress.kept_shared_block`.
    pub fn kept_block(&self) -> u32 {
        self.kept_block
    }

    /// Chooses the block for the SNAT rules, unless the Node has one already.
    pub fn choose_block(&mut self, routed_block: u32) {
        if routed_block == 0 {
            return;
        }

        let is_released = std::mem::take(&mut self.released_block) == routed_block;
        if self.kept_block == 0 {
            self.kept_block = routed_block ^ u32::from(is_released);
        }
    }

    /// The hand-over of a released IP. A long one is cut at its end, so the connections that matter
    /// most come first: UDP flows on shared ports survive only together.
    pub fn into_hand_over(self, address: IpAddr, exported: &[Connection]) -> v1::HandOver {
        let mut connections: Vec<_> = exported
            .iter()
            .chain(&self.pending)
            .map(to_tracked_connection)
            .collect();
        let is_shared = |tracked: &v1::TrackedConnection| {
            tracked
                .source_port
                .try_into()
                .is_ok_and(|port| is_in_block(port, SHARED_BLOCK))
        };
        connections.sort_by_cached_key(|tracked| {
            let is_tcp = tracked.protocol == u32::from(TCP);
            (!is_live(tracked), !is_shared(tracked), is_tcp)
        });

        v1::HandOver {
            address: address.to_string(),
            connections,
            epoch: 0,
            shared_block: Some(self.kept_block),
        }
    }
}

fn parse_connection(address: IpAddr, message: &v1::TrackedConnection) -> Option<Connection> {
    let server = message.server.parse().ok()?;
    Some(Connection {
        protocol: message.protocol.try_into().ok()?,
        client: message.pod.parse().ok()?,
        original_destination: server,
        source: SocketAddr::new(address, message.source_port.try_into().ok()?),
        server,
        timeout_seconds: message.timeout_seconds,
        tcp_state: message.tcp_state.try_into().ok()?,
    })
}

/// A connection as the next Egress Node will see it, which is after the DNAT of the Pod's Node.
fn to_tracked_connection(connection: &Connection) -> v1::TrackedConnection {
    v1::TrackedConnection {
        protocol: connection.protocol.into(),
        pod: connection.client.to_string(),
        server: connection.server.to_string(),
        source_port: connection.source.port().into(),
        timeout_seconds: connection.timeout_seconds,
        tcp_state: connection.tcp_state.into(),
    }
}

#[test]
fn shared_ports_are_kept_only_if_none_of_their_udp_flows_is_lost() {
    let address = IpAddr::from([192, 0, 2, 1]);
    let connection = |port: u16, tcp_state| {
        let end = SocketAddr::new(address, port);
        Connection {
            protocol: if tcp_state == 0 {
                crate::netlink::conntrack::UDP
            } else {
                TCP
            },
            client: end,
            original_destination: end,
            source: end,
            server: end,
            timeout_seconds: 9,
            tcp_state,
        }
    };
    let [closed, own, stream, shared] = [
        connection(2_000, 7),
        connection(2_001, 3),
        connection(40_001, 3),
        connection(40_000, 0),
    ];

    let mut holder = Continuity::default();
    holder.choose_block(6);
    holder.suspend(vec![shared]);
    let message = holder.into_hand_over(address, &[closed, own, stream]);

    for (is_hosted, rejected, kept) in [
        (false, &[][..], 6),
        (false, &[own, stream], 6),
        (false, &[shared], 0),
        (true, &[], 0),
    ] {
        let mut next = Continuity::default();
        next.receive(Received::parse(address, 1, &message), is_hosted);
        assert_eq!(
            next.pending_import(),
            Some(&[shared, stream, own, closed][..])
        );
        assert_eq!(
            [own, stream, shared].map(|connection| next.may_import(&connection, 7)),
            [true, true, !is_hosted]
        );
        assert!(
            next.may_import(&shared, 0),
            "a Pod that keeps its ports has no shared ones"
        );

        assert_eq!(
            next.finish_import(rejected),
            (rejected == [shared]).then_some(6)
        );
        assert_eq!((next.kept_block(), next.pending_import()), (kept, None));

        next.forget_connections();
        assert_eq!(next.kept_block(), 0);
    }
}

#[test]
fn released_shared_ports_are_not_reused_by_a_repeated_assignment() {
    let address = IpAddr::from([192, 0, 2, 1]);
    let now = Instant::now();

    for (epoch, seconds, routed, chosen) in [
        (1, 0, 6, 7),
        (1, 0, 7, 7),
        (1, 0, 0, 0),
        (2, 0, 6, 6),
        (1, 5, 6, 6),
    ] {
        let mut released = ReleasedBlocks::default();
        let mut first = released.begin_claim(address, 1, now);
        first.choose_block(6);
        released.record_release(address, 1, &first, now);

        let mut unused = released.begin_claim(address, 1, now);
        unused.forget_connections();
        released.record_release(address, 1, &unused, now);

        let mut last = released.begin_claim(address, epoch, now + Duration::from_secs(seconds));
        last.choose_block(routed);
        assert_eq!(
            last.kept_block(),
            chosen,
            "epoch {epoch} after {seconds} s, routed {routed}"
        );
    }
}
