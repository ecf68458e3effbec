//! Why an accepted request is still pending (`spec/08-waiting.md`).

use std::fmt;
use std::net::IpAddr;

use serde::{Deserialize, Serialize};

use crate::address_user::UserKind;
use crate::holder::Holder;
use crate::object::PoolId;
use crate::tenant_denial::Barred;
use crate::withheld::Withheld;
use crate::{Family, Range};

/// Why an accepted request is still pending. The ledger retries it automatically.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Waiting {
    /// Some of the pools named do not exist.
    UnknownPool {
        /// The missing pools, in the order named.
        pools: Vec<PoolId>,
    },
    /// No pool of this family has enough free addresses.
    Exhausted {
        /// The family.
        family: Family,
        /// Each pool of that family that was tried, in order.
        tried: Vec<PoolRoom>,
    },
    /// A block is required, and no pool of this family has a free run that is long enough.
    NoBlock {
        /// The family.
        family: Family,
        /// Each pool of that family that was tried, in order.
        tried: Vec<PoolRoom>,
    },
    /// An explicitly requested address is held by someone else.
    AddressHeld {
        /// The address.
        address: IpAddr,
        /// The current holder.
        by: Holder,
    },
    /// An explicitly requested address is not allocatable from the named pools.
    AddressOutside {
        /// The address.
        address: IpAddr,
        /// The pools named, of that family; or the one pool of an Egress's item.
        pools: Vec<PoolId>,
    },
    /// The list of fixed addresses is shorter than the replicas; the other ordinals are granted.
    FixedAddressMissing {
        /// The family.
        family: Family,
        /// The first ordinal without one.
        first_ordinal: u32,
        /// How many ordinals have none.
        count: u32,
    },
    /// The ranges of the pool overlap with those of another pool: R3.4.
    PoolOverlap {
        /// The overlapping range.
        range: Range,
        /// The other pool.
        with: PoolId,
    },
    /// The pool has held addresses that its new ranges do not have: R3.6.
    RangeStillHeld {
        /// The lowest of them.
        address: IpAddr,
        /// Its holder.
        by: Holder,
        /// The number of such addresses.
        held: u64,
    },
    /// Allocation is paused until the adoption completes: R16.7.
    NotAdopted,
    /// The entry had no budget left. A later entry resumes the work: R18.18, R10.12.
    Queued,
    /// A pool denies the requesting Namespace: R20.8.
    Barred(Barred),
    /// An explicitly requested address is withheld: R25.3.
    AddressWithheld {
        /// The address.
        address: IpAddr,
        /// The reason.
        why: Withheld,
    },
}

/// The free space that a request found in a pool.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PoolRoom {
    /// The pool.
    pub pool: PoolId,
    /// Addresses needed from it.
    pub needed: u128,
    /// Addresses free in it, cooling and headroom included.
    pub free: u128,
    /// Its longest run of free addresses inside one range.
    pub largest_free_run: u128,
}

impl Waiting {
    /// A stable code for programs.
    pub fn code(&self) -> &'static str {
        match self {
            Waiting::UnknownPool { .. } => "UnknownPool",
            Waiting::Exhausted { .. } => "Exhausted",
            Waiting::NoBlock { .. } => "NoBlock",
            Waiting::AddressHeld { .. } => "AddressHeld",
            Waiting::AddressOutside { .. } => "AddressOutside",
            Waiting::FixedAddressMissing { .. } => "FixedAddressMissing",
            Waiting::PoolOverlap { .. } => "PoolOverlap",
            Waiting::RangeStillHeld { .. } => "RangeStillHeld",
            Waiting::NotAdopted => "NotAdopted",
            Waiting::Queued => "Queued",
            Waiting::Barred(barred) => barred.code(),
            Waiting::AddressWithheld { .. } => "AddressWithheld",
        }
    }
}

impl fmt::Display for Waiting {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let rooms = |f: &mut fmt::Formatter<'_>, tried: &[PoolRoom]| {
            for room in tried {
                write!(
                    f,
                    "; {}: {} needed, {} free, largest free run {}",
                    room.pool, room.needed, room.free, room.largest_free_run
                )?;
            }
            Ok(())
        };

        match self {
            Waiting::UnknownPool { pools } => {
                write!(f, "there is no {}", join_pool_names(pools, " and no "))
            }
            Waiting::Exhausted { family, tried } => {
                write!(f, "no pool has enough {family} addresses")?;
                rooms(f, tried)
            }
            Waiting::NoBlock { family, tried } => {
                write!(f, "no pool has a long enough block of {family} addresses")?;
                rooms(f, tried)
            }
            Waiting::AddressHeld { address, by } => write!(f, "{address} is allocated to {by}"),
            Waiting::AddressOutside { address, pools } => {
                f.write_str(&format_address_outside(*address, pools))
            }
            Waiting::FixedAddressMissing {
                family,
                first_ordinal,
                count: 1,
            } => {
                write!(
                    f,
                    "there is no fixed {family} address for ordinal {first_ordinal}"
                )
            }
            Waiting::FixedAddressMissing {
                family,
                first_ordinal,
                count,
            } => {
                write!(
                    f,
                    "there is no fixed {family} address for {count} ordinals, from ordinal {first_ordinal} on"
                )
            }
            Waiting::PoolOverlap { range, with } => {
                write!(
                    f,
                    "its ranges overlap with {with}, which also has {}",
                    range.brief()
                )
            }
            Waiting::RangeStillHeld {
                address,
                by,
                held: 1,
            } => {
                write!(
                    f,
                    "{address} is outside the new ranges, and is still allocated to {by}"
                )
            }
            Waiting::RangeStillHeld { address, by, held } => {
                write!(
                    f,
                    "{held} addresses outside the new ranges are still allocated; the lowest is {address}, allocated to {by}"
                )
            }
            Waiting::NotAdopted => f.write_str(
                "allocation is paused until existing allocations are imported (adoption)",
            ),
            Waiting::Queued => f.write_str("queued behind other work; it continues automatically"),
            Waiting::Barred(barred) => write!(f, "{barred}"),
            Waiting::AddressWithheld { address, why } => {
                write!(f, "{address} cannot be allocated: {why}")?;
                if matches!(why, Withheld::NamedBy(user) if user.kind == UserKind::ServiceSpec) {
                    f.write_str("; remove it from that Service's loadBalancerIP or externalIPs")?;
                }
                Ok(())
            }
        }
    }
}

fn join_pool_names(pools: &[PoolId], separator: &str) -> String {
    pools
        .iter()
        .map(PoolId::to_string)
        .collect::<Vec<_>>()
        .join(separator)
}

/// Why an address cannot come from the pools named: those of its family, or none.
pub(crate) fn format_address_outside(address: IpAddr, pools: &[PoolId]) -> String {
    match pools {
        [] => format!(
            "{address} needs an {} pool, but none is specified",
            Family::of(address)
        ),
        [pool] => format!("{address} is not an allocatable address of {pool}"),
        pools => format!(
            "{address} is not an allocatable address of any of {}",
            join_pool_names(pools, ", ")
        ),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::object::PoolKind;

    #[test]
    fn a_count_of_one_is_worded_in_the_singular() {
        let pool = |name: &str| PoolId {
            kind: PoolKind::IpPool,
            name: name.into(),
        };
        let address = IpAddr::from([10, 0, 0, 7]);
        let outside = |address, pools| Waiting::AddressOutside { address, pools }.to_string();
        let v6 = IpAddr::V6("2001:db8::7".parse().expect("an address"));
        assert_eq!(
            outside(v6, vec![]),
            "2001:db8::7 needs an IPv6 pool, but none is specified"
        );
        assert_eq!(
            outside(address, vec![pool("a")]),
            "10.0.0.7 is not an allocatable address of IPPool a"
        );
        assert_eq!(
            outside(address, vec![pool("a"), pool("b")]),
            "10.0.0.7 is not an allocatable address of any of IPPool a, IPPool b"
        );
        let unknown = |pools| Waiting::UnknownPool { pools }.to_string();
        assert_eq!(unknown(vec![pool("a")]), "there is no IPPool a");
        assert_eq!(
            unknown(vec![pool("a"), pool("b")]),
            "there is no IPPool a and no IPPool b"
        );
        let fixed = |count| {
            Waiting::FixedAddressMissing {
                family: Family::V4,
                first_ordinal: 4,
                count,
            }
            .to_string()
        };
        assert_eq!(fixed(1), "there is no fixed IPv4 address for ordinal 4");
        assert_eq!(
            fixed(2),
            "there is no fixed IPv4 address for 2 ordinals, from ordinal 4 on"
        );
        let held = |held| {
            let by = Holder::Egress { name: "web".into() };
            Waiting::RangeStillHeld { address, by, held }.to_string()
        };
        assert_eq!(
            held(1),
            "10.0.0.7 is outside the new ranges, and is still allocated to Egress web"
        );
        assert_eq!(
            held(2),
            "2 addresses outside the new ranges are still allocated; the lowest is 10.0.0.7, allocated to Egress web"
        );
        let overlap = |last: u8| {
            let range = Range::new(address, [10, 0, 0, last].into()).expect("ordered");
            Waiting::PoolOverlap {
                range,
                with: pool("b"),
            }
            .to_string()
        };
        assert_eq!(
            overlap(7),
            "its ranges overlap with IPPool b, which also has 10.0.0.7"
        );
        assert_eq!(
            overlap(9),
            "its ranges overlap with IPPool b, which also has 10.0.0.7-9"
        );
    }
}
