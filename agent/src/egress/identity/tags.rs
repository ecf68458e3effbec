//! The tag of a Pod's link, which is stored as the link's group.
//!
//! An index or a name may come back with the next Pod, but a new link always has the group 0. A
//! group is set without an nftables transaction, and outlasts the agent and `nft flush ruleset`.

use crate::netlink::network::Link;

const PREFIX: u32 = 0x7600_0000;
const PREFIX_MASK: u32 = 0xff00_0000;
/// The bit that says that nothing selects the link's Pod.
const OPEN: u32 = 0x0080_0000;

/// The mask and the value that match the group of an open link.
pub const OPEN_BITS: (u32, u32) = (PREFIX_MASK | OPEN, PREFIX | OPEN);

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Tag(pub u32);

impl Tag {
    pub fn random() -> Tag {
        Tag(PREFIX | rand::random_range(0..OPEN))
    }

    pub fn from_link(link: &Link) -> Option<Tag> {
        (link.group & PREFIX_MASK == PREFIX).then(|| Tag::from_group(link.group))
    }

    pub fn from_group(group: u32) -> Tag {
        Tag(group & !OPEN)
    }

    pub fn to_group(self, is_open: bool) -> u32 {
        if is_open { self.0 | OPEN } else { self.0 }
    }
}

pub fn is_open(link: &Link) -> bool {
    let (mask, value) = OPEN_BITS;
    link.group & mask == value
}
