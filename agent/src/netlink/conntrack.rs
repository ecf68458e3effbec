//! Conntrack over netlink. The constants are from
//! `include/uapi/linux/netfilter/nfnetlink_conntrack.h`.

use std::io::{self, ErrorKind};
use std::net::SocketAddr;

use netlink_packet_core::{DefaultNla, NLA_F_NESTED, NLM_F_CREATE, NLM_F_EXCL};
use netlink_packet_netfilter::conntrack::{
    ConntrackAttribute, ConntrackMessage, IPTuple, ProtoInfo, ProtoInfoTCP, ProtoTuple, Status,
    Tuple,
};
use netlink_packet_netfilter::{NetfilterHeader, NetfilterMessage, NetfilterProtoFamily};

use super::ip::{Family, from_octets, octets};
use super::socket::{
    Attributes, BATCH_MAX, Netlink, Requests, attribute, ignore_not_found, nested_attribute,
};

pub const TCP: u8 = 6;
pub const UDP: u8 = 17;

const CTA_TUPLE_ORIG: u16 = 1;
const CTA_TUPLE_REPLY: u16 = 2;
const CTA_STATUS: u16 = 3;
const CTA_PROTOINFO: u16 = 4;
const CTA_NAT_SRC: u16 = 6;
const CTA_TIMEOUT: u16 = 7;
const CTA_NAT_DST: u16 = 13;
const CTA_ZONE: u16 = 18;
const CTA_TUPLE_IP: u16 = 1;
const CTA_TUPLE_PROTO: u16 = 2;
const CTA_PROTO_NUM: u16 = 1;
const CTA_PROTO_SRC_PORT: u16 = 2;
const CTA_PROTO_DST_PORT: u16 = 3;
const CTA_PROTOINFO_TCP: u16 = 1;
const CTA_PROTOINFO_TCP_STATE: u16 = 1;
const CTA_PROTOINFO_TCP_FLAGS: [u16; 2] = [4, 5];
const IPS_SEEN_REPLY: u32 = 2;
const TCP_CONNTRACK_ESTABLISHED: u8 = 3;
const TCP_CONNTRACK_CLOSE_WAIT: u8 = 5;
const IP_CT_TCP_FLAG_BE_LIBERAL: u8 = 8;
const IPCTNL_MSG_CT_GET_STATS_CPU: u8 = 4;
const CTA_STATS_INSERT_FAILED: u16 = 9;

/// A connection. Protocols without ports have the port 0.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Connection {
    pub protocol: u8,
    /// The source and destination of the original tuple.
    pub client: SocketAddr,
    pub original_destination: SocketAddr,
    /// The source and destination after NAT.
    pub source: SocketAddr,
    pub server: SocketAddr,
    pub timeout_seconds: u32,
    pub tcp_state: u8,
}

/// A conntrack entry in the kernel.
pub struct Entry {
    pub connection: Connection,
    /// Whether a packet has passed in the reply direction.
    pub is_answered: bool,
    /// The original tuple, as the kernel encodes it.
    tuple: Vec<u8>,
}

impl Entry {
    /// Lists the matching entries of the default zone.
    pub fn list(
        netlink: &Netlink,
        is_wanted: impl Fn(&Connection) -> bool,
    ) -> io::Result<Vec<Entry>> {
        netlink.dump(
            "listing connections",
            build_message(None, ConntrackMessage::Get(Vec::new())),
            |payload| {
                let (connection, tuple) = parse_entry(Attributes::from_netfilter(payload))?;
                is_wanted(&connection).then(|| Entry {
                    connection,
                    is_answered: Attributes::from_netfilter(payload)
                        .get_array(CTA_STATUS)
                        .is_some_and(|status| u32::from_be_bytes(status) & IPS_SEEN_REPLY != 0),
                    tuple: tuple.0.to_vec(),
                })
            },
        )
    }

    pub fn remove_all(netlink: &Netlink, entries: &[Entry]) -> io::Result<()> {
        for batch in entries.chunks(BATCH_MAX) {
            let mut requests = Requests::default();
            for entry in batch {
                requests.push("removing a connection", 0, entry.delete_message());
            }

            netlink
                .send_batch(&requests)?
                .into_iter()
                .try_for_each(|(_, error)| ignore_not_found(Err(error)))?;
        }
        Ok(())
    }

    /// Tracks each entry's connection with another NAT. Returns those for which packets were faster.
    /// `retire` gets each connection that such a packet opens with the new source IP, before its
    /// entry is removed.
    pub fn replace_all(
        netlink: &Netlink,
        changes: &[(Entry, Connection)],
        mut retire: impl FnMut(Connection),
    ) -> io::Result<Vec<Connection>> {
        let mut lost = Vec::new();
        for batch in changes.chunks(BATCH_MAX / 2) {
            // A packet that comes between a removal and its addition makes an entry with another
            // port.
            let overtaken = Entry::try_replace(netlink, &batch.iter().collect::<Vec<_>>())?;
            if overtaken.is_empty() {
                continue;
            }

            for (entry, wanted) in &overtaken {
                if let Some(opened) = entry.read_again(netlink)?
                    && opened.source.ip() == wanted.source.ip()
                {
                    retire(opened);
                }
            }
            let again = Entry::try_replace(netlink, &overtaken)?;
            lost.extend(again.into_iter().map(|(_, connection)| *connection));
        }
        Ok(lost)
    }

    /// The connection that has this entry's original tuple now.
    fn read_again(&self, netlink: &Netlink) -> io::Result<Option<Connection>> {
        let mut requests = Requests::default();
        let request = self.build_request(ConntrackMessage::Get);
        requests.push("reading a connection", 0, request);

        let mut present = None;
        ignore_not_found(netlink.send(&requests, |payload| {
            let entry = parse_entry(Attributes::from_netfilter(payload));
            present = entry.map(|(connection, _)| connection);
        }))?;
        Ok(present)
    }

    /// Returns the changes whose connection had an entry again.
    fn try_replace<'a>(
        netlink: &Netlink,
        changes: &[&'a (Entry, Connection)],
    ) -> io::Result<Vec<&'a (Entry, Connection)>> {
        let mut requests = Requests::default();
        for (entry, connection) in changes {
            requests.push("removing a connection", 0, entry.delete_message());
            requests.push(
                "adding a connection",
                NLM_F_CREATE | NLM_F_EXCL,
                connection.create_message(),
            );
        }

        let mut overtaken = Vec::new();
        for (index, error) in netlink.send_batch(&requests)? {
            match error.kind() {
                ErrorKind::NotFound => {}
                ErrorKind::AlreadyExists => overtaken.extend(changes.get(index / 2).copied()),
                _ => {
                    return Err(io::Error::new(
                        error.kind(),
                        format!("replacing a connection: {error}"),
                    ));
                }
            }
        }
        Ok(overtaken)
    }

    fn delete_message(&self) -> NetfilterMessage {
        self.build_request(ConntrackMessage::Delete)
    }

    fn build_request(
        &self,
        kind: fn(Vec<ConntrackAttribute>) -> ConntrackMessage,
    ) -> NetfilterMessage {
        let tuple =
            ConntrackAttribute::Other(attribute(CTA_TUPLE_ORIG | NLA_F_NESTED, self.tuple.clone()));
        build_message(Some(&self.connection), kind(vec![tuple]))
    }
}

impl Connection {
    /// Whether this is a TCP connection that neither end has begun to close.
    pub fn is_established(&self) -> bool {
        (self.protocol, self.tcp_state) == (TCP, TCP_CONNTRACK_ESTABLISHED)
    }

    /// Whether this is a TCP connection on which an end may still wait for data.
    pub fn is_open(&self) -> bool {
        self.protocol == TCP
            && (TCP_CONNTRACK_ESTABLISHED..=TCP_CONNTRACK_CLOSE_WAIT).contains(&self.tcp_state)
    }

    /// Whether [`Connection::add_all`] supports the protocol.
    pub fn can_be_added(&self) -> bool {
        matches!(self.protocol, TCP | UDP)
    }

    /// Lists the matching connections of the default zone.
    pub fn list(
        netlink: &Netlink,
        is_wanted: impl Fn(&Connection) -> bool,
    ) -> io::Result<Vec<Connection>> {
        netlink.dump(
            "listing connections",
            build_message(None, ConntrackMessage::Get(Vec::new())),
            |payload| {
                parse_entry(Attributes::from_netfilter(payload))
                    .map(|(connection, _)| connection)
                    .filter(&is_wanted)
            },
        )
    }

    /// Creates the conntrack entries. Returns those that the kernel rejects, also because packets
    /// have created them already.
    pub fn add_all(
        netlink: &Netlink,
        connections: &[Connection],
    ) -> io::Result<Vec<(Connection, io::Error)>> {
        let mut rejected = Vec::new();
        for batch in connections.chunks(BATCH_MAX) {
            let mut requests = Requests::default();
            for connection in batch {
                requests.push(
                    "adding a connection",
                    NLM_F_CREATE | NLM_F_EXCL,
                    connection.create_message(),
                );
            }

            let errors = netlink.send_batch(&requests)?.into_iter();
            rejected.extend(errors.filter_map(|(index, error)| Some((*batch.get(index)?, error))));
        }
        Ok(rejected)
    }

    fn create_message(&self) -> NetfilterMessage {
        let mut attributes = vec![
            ConntrackAttribute::CtaTupleOrig(
                self.build_tuple(self.client, self.original_destination),
            ),
            ConntrackAttribute::CtaTupleReply(
                self.build_tuple(self.original_destination, self.client),
            ),
            ConntrackAttribute::Other(nat_attribute(CTA_NAT_SRC, self.source)),
            ConntrackAttribute::Other(nat_attribute(CTA_NAT_DST, self.server)),
            ConntrackAttribute::CtaTimeout(self.timeout_seconds),
            ConntrackAttribute::CtaStatus(Status::Confirmed | Status::SeenReply | Status::Assured),
        ];
        if self.protocol == TCP {
            // The windows cannot be copied, so the kernel must not check them.
            let liberal =
                CTA_PROTOINFO_TCP_FLAGS.map(|kind| attribute(kind, [IP_CT_TCP_FLAG_BE_LIBERAL; 2]));
            let tcp = liberal
                .into_iter()
                .map(ProtoInfoTCP::Other)
                .chain([ProtoInfoTCP::State(self.tcp_state)]);
            attributes.push(ConntrackAttribute::CtaProtoInfo(vec![ProtoInfo::TCP(
                tcp.collect(),
            )]));
        }
        build_message(Some(self), ConntrackMessage::New(attributes))
    }

    fn build_tuple(&self, from: SocketAddr, to: SocketAddr) -> Vec<Tuple> {
        let protocol = ProtoTuple::Protocol(self.protocol.into());
        vec![
            Tuple::Ip(vec![
                IPTuple::SourceAddress(from.ip()),
                IPTuple::DestinationAddress(to.ip()),
            ]),
            Tuple::Proto(vec![
                protocol,
                ProtoTuple::SourcePort(from.port()),
                ProtoTuple::DestinationPort(to.port()),
            ]),
        ]
    }
}

/// How many connections of this Node could not be tracked because NAT found no free port for them.
pub fn read_insert_failures(netlink: &Netlink) -> io::Result<u64> {
    let request = ConntrackMessage::Other {
        message_type: IPCTNL_MSG_CT_GET_STATS_CPU,
        attributes: Vec::new(),
    };
    let of_cpu =
        |payload: &[u8]| Attributes::from_netfilter(payload).get_array(CTA_STATS_INSERT_FAILED);
    let counts = netlink.dump(
        "reading the statistics of conntrack",
        build_message(None, request),
        of_cpu,
    )?;
    Ok(counts
        .into_iter()
        .map(|count| u64::from(u32::from_be_bytes(count)))
        .sum())
}

fn build_message(about: Option<&Connection>, message: ConntrackMessage) -> NetfilterMessage {
    use NetfilterProtoFamily::{IPv4, IPv6, Unspec};
    let family = about.map_or(Unspec, |connection| {
        Family::from_address(connection.client.ip()).pick(IPv4, IPv6)
    });
    NetfilterMessage::new(NetfilterHeader::new(family, 0, 0), message)
}

/// The connection of an entry of the default zone, and its original tuple.
pub(super) fn parse_entry(entry: Attributes<'_>) -> Option<(Connection, Attributes<'_>)> {
    let tuple = entry
        .get(CTA_TUPLE_ORIG)
        .filter(|_| entry.get(CTA_ZONE).is_none())?;
    let (protocol, client, original_destination) = parse_tuple(tuple)?;
    let (_, server, source) = parse_tuple(entry.get(CTA_TUPLE_REPLY)?)?;
    let timeout_seconds = entry.get_array(CTA_TIMEOUT).map_or(0, u32::from_be_bytes);
    let tcp = entry.get(CTA_PROTOINFO).and_then(|info| {
        info.get(CTA_PROTOINFO_TCP)?
            .get_array(CTA_PROTOINFO_TCP_STATE)
    });
    let [tcp_state] = tcp.unwrap_or([0]);
    Some((
        Connection {
            protocol,
            client,
            original_destination,
            source,
            server,
            timeout_seconds,
            tcp_state,
        },
        tuple,
    ))
}

/// The protocol, the source and the destination.
fn parse_tuple(tuple: Attributes) -> Option<(u8, SocketAddr, SocketAddr)> {
    let mut addresses = tuple.get(CTA_TUPLE_IP)?.entries();
    let ports = tuple.get(CTA_TUPLE_PROTO)?;
    let mut end = |port| {
        Some(SocketAddr::new(
            from_octets(addresses.next()?.1.0)?,
            ports.get_array(port).map_or(0, u16::from_be_bytes),
        ))
    };
    Some((
        u8::from_be_bytes(ports.get_array(CTA_PROTO_NUM)?),
        end(CTA_PROTO_SRC_PORT)?,
        end(CTA_PROTO_DST_PORT)?,
    ))
}

/// Sets only the minimum address and port of the range. The kernel defaults the maximum to them.
fn nat_attribute(kind: u16, to: SocketAddr) -> DefaultNla {
    let address = attribute(Family::from_address(to.ip()).pick(1, 4), octets(to.ip()));
    nested_attribute(
        kind,
        &[
            address,
            nested_attribute(3, &[attribute(1, to.port().to_be_bytes())]),
        ],
    )
}
