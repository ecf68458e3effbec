//! A netlink socket. The kernel processes a request before `send` returns, so nothing here blocks.

use std::borrow::Cow;
use std::cell::Cell;
use std::io::{self, ErrorKind};
use std::time::Instant;

use netlink_packet_core::{
    DefaultNla, Emitable, NLA_F_NESTED, NLA_TYPE_MASK, NLM_F_DUMP, NLM_F_REQUEST, NLMSG_DONE,
    NLMSG_ERROR, NetlinkBuffer, NetlinkHeader, NetlinkMessage, NetlinkPayload, NetlinkSerializable,
    Nla,
};
use netlink_sys::{Socket, protocols};
use rustix::io::Errno;
use rustix::net::sockopt::{set_socket_send_buffer_size, set_socket_send_buffer_size_force};

/// The kernel puts no more than 32 KiB into one datagram.
const DATAGRAM_MAX: usize = 64 << 10;
/// A transaction of nftables is one datagram, however large. This is only a bound, and takes no
/// memory.
const SEND_BUFFER: usize = 256 << 20;

/// The multicast group of changes to nftables.
pub(super) const NFNLGRP_NFTABLES: u32 = 7;

/// The most requests for [`Netlink::send_batch`].
pub const BATCH_MAX: usize = 128;

/// Requests that are sent together.
#[derive(Default)]
pub struct Requests {
    bytes: Vec<u8>,
    /// A description of each request, for errors. The index is its sequence number.
    purposes: Vec<Cow<'static, str>>,
}

impl Requests {
    pub fn push(
        &mut self,
        purpose: impl Into<Cow<'static, str>>,
        flags: u16,
        message: impl NetlinkSerializable,
    ) {
        let mut message = NetlinkMessage::new(
            NetlinkHeader::default(),
            NetlinkPayload::InnerMessage(message),
        );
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
    pub(super) fn parse_replies(
        &self,
        datagram: &[u8],
        answer: impl FnMut(&[u8]),
    ) -> io::Result<()> {
        let mut result = Ok(());
        Requests::split_replies(datagram, answer, |sequence, error| {
            if result.is_ok() {
                result = Err(self.annotate_error(sequence, &error));
            }
        });
        result
    }

    /// Calls `answer` with each payload in a datagram, and `fail` with each error and the number of
    /// its request.
    fn split_replies(
        mut datagram: &[u8],
        mut answer: impl FnMut(&[u8]),
        mut fail: impl FnMut(u32, io::Error),
    ) {
        while let Ok(message) = NetlinkBuffer::new_checked(datagram) {
            if !matches!(message.message_type(), NLMSG_ERROR | NLMSG_DONE) {
                answer(message.payload());
            } else if let Some(code @ ..0) = message
                .payload()
                .first_chunk()
                .copied()
                .map(i32::from_ne_bytes)
            {
                fail(
                    message.sequence_number(),
                    io::Error::from_raw_os_error(code.saturating_neg()),
                );
            }
            datagram = datagram
                .get((message.length() as usize).next_multiple_of(4)..)
                .unwrap_or_default();
        }
    }

    fn annotate_error(&self, sequence: u32, error: &io::Error) -> io::Error {
        let purpose = self
            .purposes
            .get(sequence as usize)
            .map_or("netlink", Cow::as_ref);
        io::Error::new(error.kind(), format!("{purpose}: {error}"))
    }
}

pub struct Netlink {
    deadline: Option<Instant>,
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
        Ok(Netlink {
            deadline: None,
            socket,
            changes: Cell::new(0),
        })
    }

    fn enlarge_send_buffer(self) -> io::Result<Netlink> {
        // Exceeding `wmem_max` needs NET_ADMIN on the host, which root of a user namespace lacks.
        // That root may still configure the network.
        if set_socket_send_buffer_size_force(&self.socket, SEND_BUFFER).is_err() {
            check_net_admin()?;
            set_socket_send_buffer_size(&self.socket, SEND_BUFFER)?;
        }
        Ok(self)
    }

    fn send_datagram(&self, requests: &Requests) -> io::Result<()> {
        let Err(mut error) = self.socket.send(&requests.bytes, 0) else {
            return Ok(());
        };

        if Errno::from_io_error(&error) == Some(Errno::MSGSIZE) {
            // The exact size differs between passes, so each would report a new fault.
            let bytes = requests.bytes.len().next_power_of_two();
            error = io::Error::other(format!(
                "the requests do not fit into the netlink socket: in a user namespace, raise the \
                 host's net.core.wmem_max to {bytes}, and restart the agent"
            ));
        }
        Err(requests.annotate_error(0, &error))
    }

    pub fn request(
        &self,
        purpose: impl Into<Cow<'static, str>>,
        flags: u16,
        message: impl NetlinkSerializable,
    ) -> io::Result<()> {
        let mut requests = Requests::default();
        requests.push(purpose, flags, message);
        self.send_changes(&requests)
    }

    pub fn send_changes(&self, requests: &Requests) -> io::Result<()> {
        self.send(requests, |_| {})
            .inspect(|()| self.changes.update(|count| count + 1))
    }

    pub fn changes(&self) -> u64 {
        self.changes.get()
    }

    /// Lists objects. `read` gets each without its netlink header, and returns `None` to skip it.
    pub fn dump<T>(
        &self,
        purpose: &'static str,
        message: impl NetlinkSerializable,
        mut read: impl FnMut(&[u8]) -> Option<T>,
    ) -> io::Result<Vec<T>> {
        let mut requests = Requests::default();
        let mut found = Vec::new();
        requests.push(purpose, NLM_F_DUMP, message);
        self.send(&requests, |payload| found.extend(read(payload)))?;
        Ok(found)
    }

    /// Sends changes that succeed or fail independently. Returns the errors, each with the index of
    /// its request. The socket has room for the errors of [`BATCH_MAX`] requests.
    pub fn send_batch(&self, requests: &Requests) -> io::Result<Vec<(usize, io::Error)>> {
        self.send_datagram(requests)?;
        self.changes.update(|count| count + 1);

        let mut errors = Vec::new();
        let mut datagram = Vec::with_capacity(DATAGRAM_MAX);
        let mut overflow = None;
        loop {
            datagram.clear();
            match self.socket.recv(&mut datagram, 0) {
                Ok(_) => {
                    Requests::split_replies(
                        &datagram,
                        |_| {},
                        |index, error| errors.push((index as usize, error)),
                    );
                }
                Err(error) if error.kind() == ErrorKind::WouldBlock => {
                    return overflow.map_or(Ok(errors), Err);
                }
                Err(error) => overflow = Some(requests.annotate_error(0, &error)),
            }
        }
    }

    /// A socket whose requests fail from this time on, even in the middle of a listing.
    pub fn with_deadline(self, deadline: Instant) -> Netlink {
        Netlink {
            deadline: Some(deadline),
            ..self
        }
    }

    /// Returns the first error. All replies are still read, so that none is mistaken for that of a
    /// later request.
    pub fn send(&self, requests: &Requests, mut answer: impl FnMut(&[u8])) -> io::Result<()> {
        self.send_datagram(requests)?;
        let mut result = Ok(());
        let mut datagram = Vec::with_capacity(DATAGRAM_MAX);
        loop {
            if self
                .deadline
                .is_some_and(|deadline| Instant::now() >= deadline)
            {
                return Err(requests.annotate_error(0, &ErrorKind::TimedOut.into()));
            }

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

/// Joining a group of netfilter changes nothing, and needs `NET_ADMIN` over the network namespace.
fn check_net_admin() -> io::Result<()> {
    let mut socket = Socket::new(protocols::NETLINK_NETFILTER)?;
    socket.bind_auto()?;

    socket.add_membership(NFNLGRP_NFTABLES).map_err(|error| {
        io::Error::other(format!(
            "netlink: {error}: the agent needs the capability NET_ADMIN, in the user namespace \
             that owns the Node's network"
        ))
    })
}

/// Maps `NotFound` to the default value.
pub fn ignore_not_found<T: Default>(result: io::Result<T>) -> io::Result<T> {
    result.or_else(|error| {
        if error.kind() == ErrorKind::NotFound {
            Ok(T::default())
        } else {
            Err(error)
        }
    })
}

/// Netlink attributes, parsed lazily, so that unknown ones from a newer kernel are harmless and
/// unread ones are free.
#[derive(Clone, Copy)]
pub struct Attributes<'a>(pub &'a [u8]);

impl<'a> Attributes<'a> {
    /// The attributes of a netfilter message, which follow its `struct nfgenmsg`.
    pub fn from_netfilter(payload: &'a [u8]) -> Attributes<'a> {
        Attributes(payload.get(4..).unwrap_or_default())
    }

    pub fn entries(self) -> impl Iterator<Item = (u16, Attributes<'a>)> {
        let mut rest = self;
        std::iter::from_fn(move || rest.take_first())
    }

    pub fn get(mut self, kind: u16) -> Option<Attributes<'a>> {
        loop {
            match self.take_first()? {
                (found, value) if found == kind => return Some(value),
                _ => {}
            }
        }
    }

    /// A dump of conntrack has millions of attributes, and a move waits for it. So this reads the
    /// four bytes of the header itself.
    fn take_first(&mut self) -> Option<(u16, Attributes<'a>)> {
        let &[length_0, length_1, kind_0, kind_1, ..] = self.0 else {
            return None;
        };
        let length = u16::from_ne_bytes([length_0, length_1]) as usize;
        if length < 4 || length > self.0.len() {
            return None;
        }

        let value = Attributes(&self.0[4..length]);
        let next = (length + 3) & !3;
        self.0 = if next < self.0.len() {
            &self.0[next..]
        } else {
            &[]
        };
        Some((u16::from_ne_bytes([kind_0, kind_1]) & NLA_TYPE_MASK, value))
    }

    pub fn get_array<const N: usize>(self, kind: u16) -> Option<[u8; N]> {
        self.get(kind)?.0.try_into().ok()
    }

    pub fn get_string(self, kind: u16) -> Option<String> {
        Some(
            String::from_utf8_lossy(self.get(kind)?.0)
                .trim_end_matches('\0')
                .to_owned(),
        )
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

#[test]
fn a_transaction_that_does_not_fit_names_the_limit() {
    let netlink = Netlink::open_route_read_only().unwrap();
    set_socket_send_buffer_size(&netlink.socket, 8 << 10).unwrap();
    let send = |size| {
        let requests = Requests {
            bytes: vec![0; size],
            purposes: vec!["replace the table".into()],
        };
        netlink.send_changes(&requests).unwrap_err().to_string()
    };

    let error = send(100_000);
    assert!(error.starts_with("replace the table: "), "{error}");
    assert!(error.contains("net.core.wmem_max to 131072"), "{error}");
    assert_eq!(send(100_084), error);
}
