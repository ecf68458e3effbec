//! The compact in-memory encoding of values.
//!
//! Integers are varints. A name is either its interned ID, or its length and text. Unpacking cannot
//! fail, because its input always comes from packing.

use std::net::IpAddr;

use super::names::Names;
use crate::Name;

/// A value that a [`PackedMap`](super::PackedMap) can keep.
pub trait Pack: Sized {
    /// Appends the value.
    fn pack(&self, to: &mut Packer<'_>);
    /// Reads what `pack` wrote, and leaves what follows.
    fn unpack(from: &mut Unpacker<'_>) -> Self;
}

/// Makes the bytes of an entry.
#[derive(Debug)]
pub struct Packer<'a> {
    bytes: &'a mut Vec<u8>,
    names: &'a mut Names,
    interns: bool,
}

impl<'a> Packer<'a> {
    pub(super) fn new(bytes: &'a mut Vec<u8>, names: &'a mut Names) -> Packer<'a> {
        Packer {
            bytes,
            names,
            interns: false,
        }
    }

    pub(crate) fn plain<T: Pack>(&mut self, value: &T) {
        value.pack(self);
    }

    /// Appends a value whose names many other entries have, too.
    pub(crate) fn interned<T: Pack>(&mut self, value: &T) {
        let before = std::mem::replace(&mut self.interns, true);
        value.pack(self);
        self.interns = before;
    }
}

/// Reads the bytes of an entry.
#[derive(Debug)]
pub struct Unpacker<'a> {
    bytes: &'a [u8],
    names: &'a Names,
    /// If this is set, it gets the number of each interned name that is read.
    read: Option<&'a mut Vec<usize>>,
}

impl<'a> Unpacker<'a> {
    pub(super) fn new(bytes: &'a [u8], names: &'a Names) -> Unpacker<'a> {
        Unpacker {
            bytes,
            names,
            read: None,
        }
    }

    pub(super) fn recording_name_ids(self, read: &'a mut Vec<usize>) -> Unpacker<'a> {
        Unpacker {
            read: Some(read),
            ..self
        }
    }

    /// The next value.
    pub(crate) fn take<T: Pack>(&mut self) -> T {
        T::unpack(self)
    }

    fn take_octets<const N: usize>(&mut self) -> [u8; N] {
        let (octets, rest) = self.bytes.split_first_chunk().expect("they were packed");
        self.bytes = rest;
        *octets
    }
}

/// Implements [`Pack`] for a struct. Each field says whether it is `plain` or `interned`.
macro_rules! pack_struct {
    ($name:ident { $( $field:ident: $how:ident ),* }) => {
        impl $crate::packed::Pack for $name {
            fn pack(&self, to: &mut $crate::packed::Packer<'_>) {
                $( to.$how(&self.$field); )*
            }

            fn unpack(from: &mut $crate::packed::Unpacker<'_>) -> $name {
                $name { $( $field: from.take() ),* }
            }
        }
    };
}
pub(super) use pack_struct;

/// Implements [`Pack`] for an enum. Each variant gets a number.
macro_rules! pack_enum {
    ($name:ident { $(
        $( #[$condition:meta] )?
        $tag:literal => $variant:ident $( ( $( $item:ident: $item_how:ident ),* ) )? $( { $( $field:ident: $how:ident ),* } )?,
    )* }) => {
        impl $crate::packed::Pack for $name {
            fn pack(&self, to: &mut $crate::packed::Packer<'_>) {
                match self { $(
                    $( #[$condition] )?
                    $name::$variant $( ( $( $item ),* ) )? $( { $( $field ),* } )? => {
                        to.plain::<u64>(&$tag);
                        $( $( to.$item_how($item); )* )?
                        $( $( to.$how($field); )* )?
                    }
                )* }
            }

            fn unpack(from: &mut $crate::packed::Unpacker<'_>) -> $name {
                match from.take::<u64>() {
                    $( $( #[$condition] )? $tag => {
                        $( $( let $item = from.take(); )* )?
                        $name::$variant $( ( $( $item ),* ) )? $( { $( $field: from.take() ),* } )?
                    } )*
                    other => unreachable!("no variant is packed as {other}"),
                }
            }
        }
    };
}
pub(crate) use pack_enum;

impl Pack for u64 {
    fn pack(&self, to: &mut Packer<'_>) {
        let mut rest = *self;
        while rest >= 0x80 {
            to.bytes.push(rest.to_le_bytes()[0] | 0x80);
            rest >>= 7;
        }
        to.bytes.push(rest.to_le_bytes()[0]);
    }

    fn unpack(from: &mut Unpacker<'_>) -> u64 {
        let mut number = 0;
        let mut shift = 0;
        loop {
            let [byte, rest @ ..] = from.bytes else {
                unreachable!("a number was packed")
            };
            from.bytes = rest;
            number |= u64::from(byte & 0x7f) << shift;
            if *byte < 0x80 {
                return number;
            }
            shift += 7;
        }
    }
}

impl Pack for u32 {
    fn pack(&self, to: &mut Packer<'_>) {
        u64::from(*self).pack(to);
    }

    fn unpack(from: &mut Unpacker<'_>) -> u32 {
        u64::unpack(from)
            .try_into()
            .expect("it was packed from this type")
    }
}

impl Pack for usize {
    fn pack(&self, to: &mut Packer<'_>) {
        (*self as u64).pack(to);
    }

    fn unpack(from: &mut Unpacker<'_>) -> usize {
        u64::unpack(from)
            .try_into()
            .expect("it was packed from this type")
    }
}

impl Pack for bool {
    fn pack(&self, to: &mut Packer<'_>) {
        u64::from(*self).pack(to);
    }

    fn unpack(from: &mut Unpacker<'_>) -> bool {
        u64::unpack(from) == 1
    }
}

impl Pack for () {
    fn pack(&self, _: &mut Packer<'_>) {}

    fn unpack(_: &mut Unpacker<'_>) {}
}

/// The lowest bit of the first number says whether the name is interned.
impl Pack for Name {
    fn pack(&self, to: &mut Packer<'_>) {
        if to.interns {
            (to.names.acquire(self) * 2 + 1).pack(to);
        } else {
            (self.len() * 2).pack(to);
            to.bytes.extend_from_slice(self.as_bytes());
        }
    }

    fn unpack(from: &mut Unpacker<'_>) -> Name {
        let first = usize::unpack(from);
        if first % 2 == 1 {
            if let Some(read) = &mut from.read {
                read.push(first / 2);
            }
            return from.names.get(first / 2).clone();
        }
        let (text, rest) = from.bytes.split_at(first / 2);
        from.bytes = rest;
        str::from_utf8(text)
            .expect("it was packed from a text")
            .into()
    }
}

impl Pack for IpAddr {
    fn pack(&self, to: &mut Packer<'_>) {
        self.is_ipv4().pack(to);
        match self {
            IpAddr::V4(v4) => to.bytes.extend_from_slice(&v4.octets()),
            IpAddr::V6(v6) => to.bytes.extend_from_slice(&v6.octets()),
        }
    }

    fn unpack(from: &mut Unpacker<'_>) -> IpAddr {
        if from.take() {
            from.take_octets::<4>().into()
        } else {
            from.take_octets::<16>().into()
        }
    }
}

impl<T: Pack> Pack for Option<T> {
    fn pack(&self, to: &mut Packer<'_>) {
        self.is_some().pack(to);
        if let Some(value) = self {
            value.pack(to);
        }
    }

    fn unpack(from: &mut Unpacker<'_>) -> Option<T> {
        from.take::<bool>().then(|| from.take())
    }
}

impl<T: Pack> Pack for Vec<T> {
    fn pack(&self, to: &mut Packer<'_>) {
        self.len().pack(to);
        for value in self {
            value.pack(to);
        }
    }

    fn unpack(from: &mut Unpacker<'_>) -> Vec<T> {
        (0..from.take::<usize>()).map(|_| from.take()).collect()
    }
}

impl<A: Pack, B: Pack> Pack for (A, B) {
    fn pack(&self, to: &mut Packer<'_>) {
        self.0.pack(to);
        self.1.pack(to);
    }

    fn unpack(from: &mut Unpacker<'_>) -> (A, B) {
        let first = from.take();
        let second = from.take();
        (first, second)
    }
}
