//! Carries the connections of one egress IP through a move, and decides for how long its host must
//! listen before it knows all UDP tuples. No clock and no I/O.

use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use holdfast_api::gateway::is_live;
use holdfast_api::ports::{SHARED_UDP_BLOCK, TUPLE_LIFETIME};
use holdfast_api::v1;

use super::heard;
use crate::netlink::conntrack::{Connection, TCP, UDP};

/// What a Node knows of an IP's connections when it ends to host it.
pub struct Knowledge {
    /// The conntrack entries and the heard tuples.
    pub connections: Vec<Connection>,
    /// For how long a host must listen for further tuples.
    pub listening: Duration,
}

/// A connection and its Pod, whose IP may pass to another Pod before the import.
struct Flow {
    connection: Connection,
    /// As in `TrackedConnection.owner`.
    owner: Option<u32>,
}

impl Flow {
    fn new<'a>(connection: Connection, find_uid: impl Fn(IpAddr) -> Option<&'a str>) -> Flow {
        let owner = (!heard::is_tuple(&connection))
            .then(|| hash_uid(find_uid(connection.client.ip()).unwrap_or_default()));
        Flow { connection, owner }
    }
}

fn hash_uid(uid: &str) -> u32 {
    let hash = xxhash_rust::xxh3::xxh3_64(uid.as_bytes());
    u32::try_from(hash >> 32).expect("32 bits are left")
}

/// It lasts for as long as this Node claims the IP.
pub struct Continuity {
    /// The connections that are not in the kernel: those of the previous Node, or this Node's own
    /// while it has no lease.
    pending: Vec<Flow>,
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
    /// Call when no Node has hosted the IP lately.
    pub fn receive_unused(&mut self) {
        if !self.has_had_rules {
            self.listening = Some(Duration::ZERO);
        }
    }

    pub fn receive(&mut self, address: IpAddr, message: &v1::HandOver) {
        let flows = message.connections.iter();
        let flows: Vec<_> = flows.filter_map(|it| parse_flow(address, it)).collect();
        let is_whole = flows.len() == message.connections.len();
        self.pending.extend(flows);

        if !self.has_had_rules {
            let left = message.listening_ms.filter(|_| is_whole);
            let left = left.map_or(Duration::MAX, |millis| Duration::from_millis(millis.into()));
            self.listening = Some(left.min(TUPLE_LIFETIME));
        }
    }

    /// Keeps the connections that the data plane is about to remove for lack of a lease.
    /// `find_uid` returns the Pod that has an IP in the kernel's rules.
    pub fn suspend<'a>(
        &mut self,
        connections: Vec<Connection>,
        find_uid: impl Fn(IpAddr) -> Option<&'a str>,
    ) {
        let flows = connections.into_iter().map(|it| Flow::new(it, &find_uid));
        self.pending.extend(flows);
    }

    /// Call when the Node has lost flows, or may have missed datagrams.
    pub fn listen_again(&mut self) {
        self.listening = Some(TUPLE_LIFETIME);
    }

    /// The connections to import before the IP gets a packet. `find_uid` returns the Pod that has
    /// an IP in the next rules. Of a predecessor's connections, only the UDP tuples are left.
    pub fn list_imports<'a>(
        &self,
        find_uid: impl Fn(IpAddr) -> Option<&'a str>,
    ) -> Vec<Connection> {
        let convert = |&Flow { connection, owner }: &Flow| {
            let present = find_uid(connection.client.ip()).map(hash_uid);
            if owner.zip(present).is_none_or(|(then, now)| then == now) {
                return Some(connection);
            }
            (connection.protocol == UDP)
                .then(|| heard::build_tuple(connection.source, connection.server))
        };
        self.pending.iter().filter_map(convert).collect()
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
        let nothing = Knowledge {
            connections: Vec::new(),
            listening: Duration::ZERO,
        };
        has_knowledge.then(|| v1::HandOver {
            needs_probe: true,
            ..self.into_hand_over(address, nothing, |_| None)
        })
    }

    /// The hand-over of a released IP. A long one is cut at its end, so the connections that matter
    /// most come first. `find_uid` is as in [`Continuity::suspend`].
    pub fn into_hand_over<'a>(
        mut self,
        address: IpAddr,
        exported: Knowledge,
        find_uid: impl Fn(IpAddr) -> Option<&'a str>,
    ) -> v1::HandOver {
        self.suspend(exported.connections, find_uid);
        let mut connections: Vec<_> = self.pending.iter().map(to_tracked_connection).collect();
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

fn parse_flow(address: IpAddr, message: &v1::TrackedConnection) -> Option<Flow> {
    let server = message.server.parse().ok()?;
    let connection = Connection {
        protocol: message.protocol.try_into().ok()?,
        client: message.pod.parse().ok()?,
        original_destination: server,
        source: SocketAddr::new(address, message.source_port.try_into().ok()?),
        server,
        timeout_seconds: message.timeout_seconds,
        tcp_state: message.tcp_state.try_into().ok()?,
    };
    Some(Flow {
        connection,
        owner: message.owner,
    })
}

/// A connection as the next Egress Node will see it, which is after the DNAT of the Pod's Node.
fn to_tracked_connection(Flow { connection, owner }: &Flow) -> v1::TrackedConnection {
    v1::TrackedConnection {
        protocol: connection.protocol.into(),
        pod: connection.client.to_string(),
        server: connection.server.to_string(),
        source_port: connection.source.port().into(),
        timeout_seconds: connection.timeout_seconds,
        tcp_state: connection.tcp_state.into(),
        owner: *owner,
    }
}

#[test]
fn only_a_whole_hand_over_before_the_first_rules_spares_the_wait() {
    let address = IpAddr::from([192, 0, 2, 1]);
    let end = SocketAddr::new(address, 53);
    let tuple = heard::build_tuple(end, end);
    let exported = Knowledge {
        connections: vec![tuple],
        listening: Duration::from_secs(7),
    };
    let mut holder = Continuity::default();
    holder.record_rules();
    let whole = holder.into_hand_over(address, exported, |_| None);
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
        next.receive(address, message);
        next.forget_connections();

        assert_eq!(next.list_imports(|_| None), [tuple]);
        assert_eq!(next.pending_listening(), Some(Duration::from_secs(seconds)));
    }
}

#[test]
fn a_pod_gets_no_connection_of_the_pod_that_had_its_ip() {
    let address = IpAddr::from([192, 0, 2, 1]);
    let end = SocketAddr::new(address, 53);
    let tuple = heard::build_tuple(end, end);
    let connections = [UDP, TCP].map(|protocol| Connection {
        protocol,
        client: SocketAddr::from(([10, 0, 0, 1], 4_000)),
        ..tuple
    });

    let mut holder = Continuity::default();
    holder.suspend(connections.to_vec(), |_| Some("first"));
    assert_eq!(holder.list_imports(|_| Some("second")), [tuple]);

    let exported = Knowledge {
        connections: Vec::new(),
        listening: Duration::ZERO,
    };
    let message = holder.into_hand_over(address, exported, |_| Some("second"));
    let mut next = Continuity::default();
    next.receive(address, &message);

    assert_eq!(next.list_imports(|_| Some("first")).len(), 2);
    assert_eq!(next.list_imports(|_| Some("second")), [tuple]);
}
