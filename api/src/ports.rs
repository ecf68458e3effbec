//! The division of an egress IP's source ports, which the leader and the agents share.
//!
//! Block 2^d + i is part i of 2^d equal parts, so the halves of block b are 2b and 2b + 1. The
//! smallest parts are *cells*.
//!
//! | ports | block | TCP | UDP |
//! |---|---|---|---|
//! | 1024 to 33279 | 2 | the Pods' blocks | the Pods' blocks |
//! | 33280 to 49407 | 6 | shared | shared |
//! | 49408 to 65535 | 7 | shared | spare blocks |

use std::fmt;
use std::ops::{Range, RangeInclusive};
use std::time::Duration;

/// A UDP tuple stays its Pod's for this long after its last datagram. It is the default of
/// `nf_conntrack_udp_timeout_stream`.
pub const TUPLE_LIFETIME: Duration = Duration::from_mins(2);

/// The ports that are divided among the Pods.
pub const PODS_BLOCK: u32 = 2;
/// The ports that belong to no Pod.
pub const SHARED_BLOCK: u32 = 3;
/// Those of them that UDP shares.
pub const SHARED_UDP_BLOCK: u32 = 6;
/// The others, from which a Pod without a certified block gets UDP ports after a failover.
pub const SPARE_BLOCK: u32 = 7;

/// A Pod's block is at least a 2^11th of the ports.
pub const PORT_DEPTH_MAX: u32 = 11;
/// A cell is a 2^13th, which is seven or eight ports.
pub const CELL_DEPTH: u32 = 13;

/// The first port and the number of the privileged ports, and of the others.
const CLASSES: [(u32, u32); 2] = [(0, 1024), (1024, 64_512)];

/// The source ports of a block.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SourcePorts {
    /// For connections from a port below 1024, which servers such as NFS require. The smallest
    /// blocks may have none.
    pub privileged: RangeInclusive<u16>,
    /// For connections from any other port.
    pub unprivileged: RangeInclusive<u16>,
}

impl SourcePorts {
    /// `None` for 0, which stands for no block.
    pub fn of(block: u32) -> Option<SourcePorts> {
        let depth = find_depth(block)?;
        let [privileged, unprivileged] = CLASSES.map(|(first, count)| {
            let [start, end] = [0, 1]
                .map(|next| (first + (((block - (1 << depth) + next) * count) >> depth)).max(1));
            Some(u16::try_from(start).ok()?..=u16::try_from(end - 1).ok()?)
        });

        Some(SourcePorts {
            privileged: privileged?,
            unprivileged: unprivileged?,
        })
    }

    /// The range that has this port.
    pub fn range_with(&self, port: u16) -> Option<&RangeInclusive<u16>> {
        [&self.privileged, &self.unprivileged]
            .into_iter()
            .find(|range| range.contains(&port))
    }
}

/// Such as `1-63,1024-5055`.
impl fmt::Display for SourcePorts {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if !self.privileged.is_empty() {
            write!(f, "{}-{},", self.privileged.start(), self.privileged.end())?;
        }
        write!(
            f,
            "{}-{}",
            self.unprivileged.start(),
            self.unprivileged.end()
        )
    }
}

fn find_depth(block: u32) -> Option<u32> {
    block.checked_ilog2().filter(|depth| *depth <= CELL_DEPTH)
}

/// The cells of a block. Block 0 has none.
pub fn list_cells(block: u32) -> Range<u32> {
    let Some(depth) = find_depth(block) else {
        return 0..0;
    };

    let size = 1 << (CELL_DEPTH - depth);
    let first = (block - (1 << depth)) * size;
    first..first + size
}

/// The cell that has a port.
pub fn find_cell(port: u16) -> u32 {
    let (first, count) = CLASSES[usize::from(port >= 1024)];
    (((u32::from(port) - first + 1) << CELL_DEPTH) - 1) / count
}

/// Whether a port belongs to a block.
pub fn is_in_block(port: u16, block: u32) -> bool {
    list_cells(block).contains(&find_cell(port))
}

#[test]
fn the_blocks_of_one_depth_divide_the_ports() {
    for depth in 0..=CELL_DEPTH {
        let mut all = [Vec::new(), Vec::new()];
        for block in 1 << depth..2 << depth {
            let ports = SourcePorts::of(block).unwrap();
            for (all, range) in all.iter_mut().zip([ports.privileged, ports.unprivileged]) {
                assert!(
                    range.clone().all(|port| is_in_block(port, block)),
                    "{block}"
                );
                all.extend(range);
            }
        }

        assert!(all.concat().into_iter().eq(1..=u16::MAX), "{depth}");
    }
    assert_eq!([0, 2 << CELL_DEPTH].map(SourcePorts::of), [None, None]);
}
