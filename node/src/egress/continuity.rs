//! Carries the connections of one egress IP through a move, and decides for how long its host must
//! listen before it knows all UDP tuples. No clock and no I/O.

use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use holdfast_api::gateway::is_live;
use holdfast_api::ports::{SHARED_UDP_BLOCK, TUPLE_LIFETIME};
use holdfast_api::v1;

use crate::netlink::conntrack::{Connection, TCP};

/// What a Node knows of an IP's connections when it begins or ends to host it.
pub struct Knowledge {
    /// The conntrack entries and the heard tuples.
    pub connections: Vec<Connection>,
    /// For how long a host must listen for further tuples.
    pub listening: Duration,
}

impl Knowledge {
    /// That of an IP which no Node has hosted lately.
    pub const UNUSED: Knowledge = Knowledge {
        connections: Vec::new(),
        listening: Duration::ZERO,
    };

    pub fn parse(address: IpAddr, message: &v1::HandOver) -> Knowledge {
        let connections: Vec<_> = message
            .connections
            .iter()
            .filter_map(|tracked| parse_connection(address, tracked))
            .collect();
        let is_whole = connections.len() == message.connections.len();

        let left = message.listening_ms.filter(|_| is_whole);
        let left = left.map_or(Duration::MAX, |millis| Duration::from_millis(millis.into()));
        Knowledge {
            connections,
            listening: left.min(TUPLE_LIFETIME),
        }
    }
}

/// It lasts for as long as this Node claims the IP.
pub struct Continuity {
    /// The connections that are not in the kernel: those of the previous Node, or this Node's own
    /// while it has no lease.
    pending: Vec<Connection>,
    /// For how long the next rules must listen. `None` while the kernel has that timer.
    listening: Option<Duration>,
    /// Whether this Node may have opened flows, so that its predecessor's knowledge is out of date.
    has_had_rules: bool,
}

impl Default for Continuity {
    fn default() -> Continuity {
        Continuity {
            pending: Vec::new(),
            listening: Some(TUPLE_LIFETIME),
            has_had_rules: false,
        }
    }
}

impl Continuity {
    pub fn receive(&mut self, received: Knowledge) {
        self.pending.extend(received.connections);
        if !self.has_had_rules {
            self.listening = Some(received.listening);
        }
    }

    /// Keeps the connections that the data plane is about to remove for lack of a lease.
    pub fn suspend(&mut self, connections: Vec<Connection>) {
        self.pending.extend(connections);
    }

    /// Call when the Node has lost flows, or may have missed datagrams.
    pub fn listen_again(&mut self) {
        self.listening = Some(TUPLE_LIFETIME);
    }

    /// The connections to import before the IP gets a packet.
    pub fn pending_import(&self) -> &[Connection] {
        &self.pending
    }

    pub fn finish_import(&mut self) {
        self.pending = Vec::new();
    }

    /// The timer that the next rules must start, if any.
    pub fn pending_listening(&self) -> Option<Duration> {
        self.listening
    }

    /// Call when the kernel has the IP's rules and their timer.
    pub fn record_rules(&mut self) {
        self.listening = None;
        self.has_had_rules = true;
    }

    /// Call when the SNAT rules lack the IP, so that its connections are removed from the kernel.
    pub fn forget_connections(&mut self) {
        if self.has_had_rules {
            self.listen_again();
        }
    }

    /// The hand-over of an IP that this Node has never hosted, if it knows more than the next one.
    pub fn pass_on(self, address: IpAddr) -> Option<v1::HandOver> {
        let has_knowledge = !self.has_had_rules && self.listening < Some(TUPLE_LIFETIME);
        has_knowledge.then(|| v1::HandOver {
            needs_probe: true,
            ..self.into_hand_over(address, &Knowledge::UNUSED)
        })
    }

    /// The hand-over of a released IP. A long one is cut at its end, so the connections that matter
    /// most come first.
    pub fn into_hand_over(self, address: IpAddr, exported: &Knowledge) -> v1::HandOver {
        let mut connections: Vec<_> = exported
            .connections
            .iter()
            .chain(&self.pending)
            .map(to_tracked_connection)
            .collect();
        connections.sort_by_key(|tracked| {
            let is_tcp = tracked.protocol == u32::from(TCP);
            let is_only_heard = !is_tcp && tracked.timeout_seconds == 0;
            (!is_live(tracked), is_only_heard, is_tcp)
        });

        let listening = exported.listening.max(self.listening.unwrap_or_default());
        v1::HandOver {
            address: address.to_string(),
            connections,
            epoch: 0,
            shared_block: Some(SHARED_UDP_BLOCK),
            listening_ms: listening.as_millis().try_into().ok(),
            needs_probe: false,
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
fn only_a_whole_hand_over_before_the_first_rules_spares_the_wait() {
    let address = IpAddr::from([192, 0, 2, 1]);
    let end = SocketAddr::new(address, 53);
    let exported = Knowledge {
        connections: vec![super::heard::build_tuple(end, end)],
        listening: Duration::from_secs(7),
    };
    let mut holder = Continuity::default();
    holder.record_rules();
    let whole = holder.into_hand_over(address, &exported);
    let cut = v1::HandOver {
        listening_ms: None,
        ..whole.clone()
    };

    for (message, has_lost_rules, seconds) in
        [(&whole, false, 7), (&cut, false, 120), (&whole, true, 120)]
    {
        let mut next = Continuity::default();
        if has_lost_rules {
            next.record_rules();
        }
        next.receive(Knowledge::parse(address, message));
        next.forget_connections();

        assert_eq!(next.pending_import(), exported.connections);
        assert_eq!(next.pending_listening(), Some(Duration::from_secs(seconds)));
    }
}
