//! Order-preserving encoding of key components. sled sorts keys bytewise, which matches the order
//! of the values.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use crate::Name;
use crate::address_user::{AddressUser, UserKind};
use crate::attachment::AttachmentId;
use crate::object::{PoolId, PoolKind, ReservationId};

/// A key component. Its encoding preserves order, and is prefix-free.
pub(crate) trait KeyBytes: Sized {
    fn encode_to(&self, bytes: &mut Vec<u8>);
    /// Reads what `encode_to` wrote, and leaves the rest.
    fn decode_from(rest: &mut &[u8]) -> Option<Self>;
}

fn take_bytes<const N: usize>(rest: &mut &[u8]) -> Option<[u8; N]> {
    let (head, tail) = rest.split_first_chunk::<N>()?;
    *rest = tail;
    Some(*head)
}

impl KeyBytes for () {
    fn encode_to(&self, _: &mut Vec<u8>) {}

    fn decode_from(_: &mut &[u8]) -> Option<()> {
        Some(())
    }
}

impl KeyBytes for u32 {
    fn encode_to(&self, bytes: &mut Vec<u8>) {
        bytes.extend_from_slice(&self.to_be_bytes());
    }

    fn decode_from(rest: &mut &[u8]) -> Option<u32> {
        take_bytes(rest).map(u32::from_be_bytes)
    }
}

impl<A: KeyBytes, B: KeyBytes> KeyBytes for (A, B) {
    fn encode_to(&self, bytes: &mut Vec<u8>) {
        self.0.encode_to(bytes);
        self.1.encode_to(bytes);
    }

    fn decode_from(rest: &mut &[u8]) -> Option<(A, B)> {
        let first = A::decode_from(rest)?;
        let second = B::decode_from(rest)?;
        Some((first, second))
    }
}

/// A text ends with two zero bytes, and a zero inside it is followed by 0xff. So a text sorts
/// before every longer one that begins with it, whatever follows either.
impl KeyBytes for Name {
    fn encode_to(&self, bytes: &mut Vec<u8>) {
        for byte in self.bytes() {
            bytes.push(byte);
            if byte == 0 {
                bytes.push(0xff);
            }
        }
        bytes.extend_from_slice(&[0, 0]);
    }

    fn decode_from(rest: &mut &[u8]) -> Option<Name> {
        let mut text = Vec::new();
        loop {
            let [byte] = take_bytes(rest)?;
            if byte != 0 {
                text.push(byte);
                continue;
            }
            match take_bytes(rest)? {
                [0] => return String::from_utf8(text).ok().map(Name::from),
                [0xff] => text.push(0),
                _ => return None,
            }
        }
    }
}

impl KeyBytes for ReservationId {
    fn encode_to(&self, bytes: &mut Vec<u8>) {
        self.namespace.encode_to(bytes);
        self.encoded_name().encode_to(bytes);
    }

    fn decode_from(rest: &mut &[u8]) -> Option<ReservationId> {
        let namespace = Name::decode_from(rest)?;
        let name = Name::decode_from(rest)?;
        Some(ReservationId::from_encoded(namespace, name))
    }
}

impl KeyBytes for AttachmentId {
    fn encode_to(&self, bytes: &mut Vec<u8>) {
        self.node.encode_to(bytes);
        self.container.encode_to(bytes);
        self.interface.encode_to(bytes);
    }

    fn decode_from(rest: &mut &[u8]) -> Option<AttachmentId> {
        Some(AttachmentId {
            node: Name::decode_from(rest)?,
            container: Name::decode_from(rest)?,
            interface: Name::decode_from(rest)?,
        })
    }
}

/// The kind (0 to 5), then the Namespace and the name.
impl KeyBytes for AddressUser {
    fn encode_to(&self, bytes: &mut Vec<u8>) {
        bytes.push(self.kind as u8);
        self.namespace.encode_to(bytes);
        self.name.encode_to(bytes);
    }

    fn decode_from(rest: &mut &[u8]) -> Option<AddressUser> {
        let [tag] = take_bytes(rest)?;
        let kind = *UserKind::ALL.get(usize::from(tag))?;
        Some(AddressUser::new(
            kind,
            Name::decode_from(rest)?,
            Name::decode_from(rest)?,
        ))
    }
}

/// The kind (0 or 1), then the name.
impl KeyBytes for PoolId {
    fn encode_to(&self, bytes: &mut Vec<u8>) {
        bytes.push(match self.kind {
            PoolKind::IpPool => 0,
            PoolKind::ExternalIpPool => 1,
        });
        self.name.encode_to(bytes);
    }

    fn decode_from(rest: &mut &[u8]) -> Option<PoolId> {
        let kind = match take_bytes(rest)? {
            [0] => PoolKind::IpPool,
            [1] => PoolKind::ExternalIpPool,
            _ => return None,
        };
        Some(PoolId {
            kind,
            name: Name::decode_from(rest)?,
        })
    }
}

/// Family (4 or 6), then the address, most significant byte first.
impl KeyBytes for IpAddr {
    fn encode_to(&self, bytes: &mut Vec<u8>) {
        match self {
            IpAddr::V4(v4) => {
                bytes.push(4);
                bytes.extend_from_slice(&v4.octets());
            }
            IpAddr::V6(v6) => {
                bytes.push(6);
                bytes.extend_from_slice(&v6.octets());
            }
        }
    }

    fn decode_from(rest: &mut &[u8]) -> Option<IpAddr> {
        match take_bytes(rest)? {
            [4] => take_bytes::<4>(rest).map(|octets| IpAddr::V4(Ipv4Addr::from(octets))),
            [6] => take_bytes::<16>(rest).map(|octets| IpAddr::V6(Ipv6Addr::from(octets))),
            _ => None,
        }
    }
}
