//! A netlink socket. The kernel processes a request before `send` returns, so nothing here blocks.

use std::cell::Cell;
use std::io::{self, ErrorKind};

use netlink_packet_core::{
    DefaultNla, Emitable, NLA_F_NESTED, NLM_F_DUMP, NLM_F_REQUEST, NLMSG_DONE, NLMSG_ERROR, NetlinkBuffer,
    NetlinkHeader, NetlinkMessage, NetlinkPayload, NetlinkSerializable, Nla, NlasIterator,
};
use netlink_sys::{Socket, protocols};
use rustix::net::sockopt::set_socket_send_buffer_size_force;

/// The kernel puts no more than 32 KiB into one datagram.
const DATAGRAM_MAX: usize = 64 << 10;
/// A transaction of nftables is one datagram, however large. This is only a bound, and takes no memory.
const SEND_BUFFER: usize = 256 << 20;

/// Requests that are sent together.
#[derive(Default)]
pub struct Requests {
    bytes: Vec<u8>,
    /// A description of each request, for errors. The index is its sequence number.
    purposes: Vec<String>,
}

impl Requests {
    pub fn push(&mut self, purpose: impl Into<String>, flags: u16, message: impl NetlinkSerializable) {
        let mut message = NetlinkMessage::new(NetlinkHeader::default(), NetlinkPayload::InnerMessage(message));
        message.header.flags = NLM_F_REQUEST | flags;
        message.header.sequence_number = u32::try_from(self.count()).unwrap_or(u32::MAX);
        message.finalize();
        let start = self.bytes.len();
        self.bytes.resize(start + message.header.length as usize, 0);
        message.serialize(&mut self.bytes[start..]);
        self.purposes.push(purpose.into());
    }

    pub fn count(&self) -> usize {
        self.purposes.len()
    }

    /// Calls `answer` with each payload in a datagram, and returns the first error.
    pub(super) fn parse_replies(&self, mut datagram: &[u8], mut answer: impl FnMut(&[u8])) -> io::Result<()> {
        let mut result = Ok(());
        while let Ok(message) = NetlinkBuffer::new_checked(datagram) {
            if !matches!(message.message_type(), NLMSG_ERROR | NLMSG_DONE) {
                answer(message.payload());
            } else if let Some(code @ ..0) = message.payload().first_chunk().copied().map(i32::from_ne_bytes) {
                let error = io::Error::from_raw_os_error(code.saturating_neg());
                result = result.and(Err(self.annotate_error(message.sequence_number(), &error)));
            }
            datagram = datagram.get((message.length() as usize).next_multiple_of(4)..).unwrap_or_default();
        }
        result
    }

    fn annotate_error(&self, sequence: u32, error: &io::Error) -> io::Error {
        let purpose = self.purposes.get(sequence as usize).map_or("netlink", String::as_str);
        io::Error::new(error.kind(), format!("{purpose}: {error}"))
    }
}

pub struct Netlink {
    socket: Socket,
    changes: Cell<u64>,
}

impl Netlink {
    pub fn open_route() -> io::Result<Netlink> {
        Netlink::open(protocols::NETLINK_ROUTE)?.enlarge_send_buffer()
    }

    /// A socket that only reads, and so needs no capability. An agent without the gateway has none.
    pub fn open_route_read_only() -> io::Result<Netlink> {
        Netlink::open(protocols::NETLINK_ROUTE)
    }

    pub fn open_netfilter() -> io::Result<Netlink> {
        Netlink::open(protocols::NETLINK_NETFILTER)?.enlarge_send_buffer()
    }

    fn open(protocol: isize) -> io::Result<Netlink> {
        let socket = Socket::new(protocol)?;
        socket.set_non_blocking(true)?;
        socket.set_cap_ack(true)?;
        Ok(Netlink { socket, changes: Cell::new(0) })
    }

    fn enlarge_send_buffer(self) -> io::Result<Netlink> {
        set_socket_send_buffer_size_force(&self.socket, SEND_BUFFER)
            .map_err(|error| io::Error::other(format!("netlink: {error}: the agent needs the capability NET_ADMIN")))?;
        Ok(self)
    }

    pub fn request(&self, purpose: impl Into<String>, flags: u16, message: impl NetlinkSerializable) -> io::Result<()> {
        let mut requests = Requests::default();
        requests.push(purpose, flags, message);
        self.send_changes(&requests)
    }

    pub fn send_changes(&self, requests: &Requests) -> io::Result<()> {
        self.send(requests, |_| {}).inspect(|()| self.changes.update(|count| count + 1))
    }

    pub fn changes(&self) -> u64 {
        self.changes.get()
    }

    /// Lists objects. `read` gets each without its netlink header, and returns `None` to skip it.
    pub fn dump<T>(
        &self,
        purpose: &str,
        message: impl NetlinkSerializable,
        mut read: impl FnMut(&[u8]) -> Option<T>,
    ) -> io::Result<Vec<T>> {
        let (mut requests, mut found) = (Requests::default(), Vec::new());
        requests.push(purpose, NLM_F_DUMP, message);
        self.send(&requests, |payload| found.extend(read(payload)))?;
        Ok(found)
    }

    /// Returns the first error. All replies are still read, so that none is mistaken for that of a later request.
    pub fn send(&self, requests: &Requests, mut answer: impl FnMut(&[u8])) -> io::Result<()> {
        self.socket.send(&requests.bytes, 0).map_err(|error| requests.annotate_error(0, &error))?;
        let (mut result, mut datagram) = (Ok(()), Vec::with_capacity(DATAGRAM_MAX));
        loop {
            datagram.clear();
            match self.socket.recv(&mut datagram, 0) {
                Ok(_) => {}
                Err(error) if error.kind() == ErrorKind::WouldBlock => return result,
                // The socket reports such an error once.
                Err(error) => result = result.and(Err(requests.annotate_error(0, &error))),
            }
            result = result.and(requests.parse_replies(&datagram, &mut answer));
        }
    }
}

/// Maps `NotFound` to the default value.
pub fn ignore_not_found<T: Default>(result: io::Result<T>) -> io::Result<T> {
    result.or_else(|error| if error.kind() == ErrorKind::NotFound { Ok(T::default()) } else { Err(error) })
}

/// Netlink attributes, parsed lazily, so that unknown ones from a newer kernel are harmless and unread ones are free.
#[derive(Clone, Copy)]
pub struct Attributes<'a>(pub &'a [u8]);

impl<'a> Attributes<'a> {
    /// The attributes of a netfilter message, which follow its `struct nfgenmsg`.
    pub fn from_netfilter(payload: &'a [u8]) -> Attributes<'a> {
        Attributes(payload.get(4..).unwrap_or_default())
    }

    pub fn entries(self) -> impl Iterator<Item = (u16, Attributes<'a>)> {
        NlasIterator::new(self.0).map_while(Result::ok).map(|attribute| {
            let (kind, length) = (attribute.kind(), usize::from(attribute.length()));
            (kind, Attributes(&attribute.into_inner()[4..length]))
        })
    }

    pub fn get(self, kind: u16) -> Option<Attributes<'a>> {
        self.entries().find(|(found, _)| *found == kind).map(|(_, value)| value)
    }

    pub fn get_array<const N: usize>(self, kind: u16) -> Option<[u8; N]> {
        self.get(kind)?.0.try_into().ok()
    }

    pub fn get_string(self, kind: u16) -> Option<String> {
        Some(String::from_utf8_lossy(self.get(kind)?.0).trim_end_matches('\0').to_owned())
    }
}

pub fn encode_attributes(attributes: &[impl Nla]) -> Vec<u8> {
    let mut bytes = vec![0; attributes.buffer_len()];
    attributes.emit(&mut bytes);
    bytes
}

/// An attribute that the netlink crates have no type for.
pub fn attribute(kind: u16, value: impl Into<Vec<u8>>) -> DefaultNla {
    DefaultNla::new(kind, value.into())
}

pub fn nested_attribute(kind: u16, attributes: &[DefaultNla]) -> DefaultNla {
    attribute(kind | NLA_F_NESTED, encode_attributes(attributes))
}
