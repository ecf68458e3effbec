//! Versioned row layouts: the current and previous encodings of each row kind.
//!
//! To change a layout:
//!
//! 1. In [`layouts`], replace the kind's version with the cluster version that introduces the new
//!    layout.
//! 2. Give the previous layout its own type, and name it after the new version.
//! 3. Write the conversions between the two types, in both directions.
//!
//! A previous layout stays readable forever. It is also written while the cluster version is below
//! the new one.

use std::net::IpAddr;

use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::codec::{self, CodecError, Kind};
use crate::command::Labels;
use crate::ports::PortsRow;
use crate::row::{
    AdoptionRow, AgentRow, AllocationOrder, AttachmentRow, Clock, ConfirmedRow, CoolingRow,
    DisplacedRow, EgressRest, EgressRow, EgressSpread, FloatingRow, GrantRow, IdentityRow, LostRow,
    NamedAddresses, NodeAddresses, NodeRow, OrdinalRow, PlacementRow, PoolExclusions, PoolOptions,
    PoolRow, PoolUse, PoolWork, RememberedRow, ReservationRow, RetiredRow, RunningRow,
    SetAsideReason,
};
use crate::session::{ExclusionRow, Liveness, Session};
use crate::settings::Settings;
use crate::stamp::Stamp;
use crate::witness::Witnesses;
use crate::{Name, Revision, Rules};

/// The versioned encoding of a row type.
pub(crate) trait Layouts: Serialize + DeserializeOwned {
    /// The cluster version that introduced each layout, version 1 first. The last layout is that of
    /// this type itself.
    const SINCE: &'static [Rules];

    /// Appends the frame of the row, in the newest layout that the current cluster version
    /// supports.
    fn encode(&self, cluster_version: Rules, bytes: &mut Vec<u8>) -> Result<(), CodecError>;

    /// The row in a frame, whatever its layout.
    fn decode(frame: &[u8]) -> Result<Self, CodecError>;
}

fn is_layout_introduced_by(since: &[Rules], version: u8, rules: Rules) -> bool {
    since.get(usize::from(version).wrapping_sub(1)) == Some(&rules)
}

/// For each type of row: the cluster version that introduced its layout, then its previous layouts,
/// the oldest first. Each previous layout has the cluster version that introduced it, and the type
/// with that layout.
macro_rules! layouts {
    ($( $(#[$attribute:meta])* $row:ty: $newest:literal $(, formerly $since:literal as $former:ty)*; )*) => { $(
        $(#[$attribute])*
        impl Layouts for $row {
            const SINCE: &'static [Rules] = &[$( $since, )* $newest];

            fn encode(&self, cluster_version: Rules, bytes: &mut Vec<u8>) -> Result<(), CodecError> {
                let version = codec::version_at(Self::SINCE, cluster_version);
                $( if is_layout_introduced_by(Self::SINCE, version, $since) {
                    return codec::encode_version_into(Kind::Row, version, &<$former>::from(self), bytes);
                } )*
                codec::encode_version_into(Kind::Row, version, self, bytes)
            }

            fn decode(frame: &[u8]) -> Result<$row, CodecError> {
                // The version is not checked yet. `decode_version` checks the whole frame before it
                // reads it.
                $( if frame.get(1).is_some_and(|version| is_layout_introduced_by(Self::SINCE, *version, $since)) {
                    return codec::decode_version::<$former>(Kind::Row, frame[1], frame).map(<$row>::from);
                } )*
                codec::decode_version(Kind::Row, codec::version_at(Self::SINCE, Rules::MAX), frame)
            }
        }
    )* };
}

layouts! {
    Clock: 1;
    Settings: 1;
    PoolRow: 1;
    #[cfg(not(feature = "next-rules"))]
    PoolUse: 1;
    #[cfg(feature = "next-rules")]
    PoolUse: 8, formerly 1 as PoolUse1;
    RetiredRow: 1;
    GrantRow: 1;
    CoolingRow: 1;
    ReservationRow: 1;
    OrdinalRow: 1;
    EgressRow: 1;
    EgressRest: 1;
    PlacementRow: 1;
    NodeRow: 1;
    AdoptionRow: 1;
    PoolWork: 1;
    LostRow: 1;
    AgentRow: 1;
    AttachmentRow: 1;
    Liveness: 1;
    Session: 1;
    Witnesses: 2;
    ExclusionRow: 2;
    PoolExclusions: 2;
    NodeAddresses: 2;
    RunningRow: 2;
    EgressSpread: 2;
    IdentityRow: 4;
    NamedAddresses: 4;
    AllocationOrder: 5;
    PoolOptions: 5;
    SetAsideReason: 5;
    RememberedRow: 5;
    DisplacedRow: 5;
    ConfirmedRow: 5;
    FloatingRow: 6, formerly 5 as FloatingRow1;
    PortsRow: 7;
}

/// Version 1 of the layout of [`FloatingRow`], without the labels of the Namespace.
#[derive(Serialize, serde::Deserialize)]
struct FloatingRow1 {
    namespace: Name,
    name: Name,
    node: Name,
    pod_ips: Vec<IpAddr>,
    sandbox: Option<Name>,
    placed: Stamp,
    changed: Revision,
}

impl From<&FloatingRow> for FloatingRow1 {
    fn from(row: &FloatingRow) -> FloatingRow1 {
        FloatingRow1 {
            namespace: row.namespace.clone(),
            name: row.name.clone(),
            node: row.node.clone(),
            pod_ips: row.pod_ips.clone(),
            sandbox: row.sandbox.clone(),
            placed: row.placed,
            changed: row.changed,
        }
    }
}

impl From<FloatingRow1> for FloatingRow {
    fn from(row: FloatingRow1) -> FloatingRow {
        FloatingRow {
            namespace: row.namespace,
            name: row.name,
            node: row.node,
            pod_ips: row.pod_ips,
            sandbox: row.sandbox,
            placed: row.placed,
            changed: row.changed,
            namespace_labels: Labels::new(),
        }
    }
}

/// Version 1 of the layout of [`PoolUse`]: that of a build without cluster version 8.
#[cfg(feature = "next-rules")]
#[derive(Serialize, serde::Deserialize)]
struct PoolUse1 {
    stamp: Stamp,
}

#[cfg(feature = "next-rules")]
impl From<&PoolUse> for PoolUse1 {
    fn from(row: &PoolUse) -> PoolUse1 {
        PoolUse1 { stamp: row.stamp }
    }
}

#[cfg(feature = "next-rules")]
impl From<PoolUse1> for PoolUse {
    fn from(row: PoolUse1) -> PoolUse {
        PoolUse { stamp: row.stamp }
    }
}

#[cfg(test)]
mod tests {
    use serde::Deserialize;

    use super::*;

    #[derive(Serialize, Deserialize)]
    struct First(u32);
    #[derive(Serialize, Deserialize)]
    struct Second(u32, u8);
    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    struct Third {
        number: u64,
        more: u8,
    }

    impl From<&Third> for First {
        fn from(row: &Third) -> First {
            First(u32::try_from(row.number).unwrap())
        }
    }
    impl From<First> for Third {
        fn from(row: First) -> Third {
            Third {
                number: row.0.into(),
                more: 0,
            }
        }
    }
    impl From<&Third> for Second {
        fn from(row: &Third) -> Second {
            Second(u32::try_from(row.number).unwrap(), row.more)
        }
    }
    impl From<Second> for Third {
        fn from(row: Second) -> Third {
            Third {
                number: row.0.into(),
                more: row.1,
            }
        }
    }

    layouts! {
        Third: 4, formerly 1 as First, formerly 3 as Second;
    }

    fn written(cluster_version: Rules) -> Vec<u8> {
        let mut bytes = Vec::new();
        Third { number: 7, more: 9 }
            .encode(cluster_version, &mut bytes)
            .unwrap();
        bytes
    }

    #[test]
    fn a_row_is_written_in_the_layout_of_the_cluster_version() {
        let header_bytes = codec::HEADER_BYTES;
        let told =
            [1, 2, 3, 4, 5].map(|rules| (written(rules)[1], written(rules).len() - header_bytes));
        assert_eq!(told, [(1, 4), (1, 4), (2, 5), (3, 9), (3, 9)]);
    }

    #[test]
    fn every_layout_is_read() {
        assert_eq!(Third::decode(&written(2)), Ok(Third { number: 7, more: 0 }));
        assert_eq!(Third::decode(&written(3)), Ok(Third { number: 7, more: 9 }));
        assert_eq!(Third::decode(&written(4)), Ok(Third { number: 7, more: 9 }));
    }

    #[test]
    fn a_layout_that_is_not_known_is_refused() {
        let mut bytes = Vec::new();
        codec::encode_version_into(Kind::Row, 4, &7u64, &mut bytes).unwrap();
        assert_eq!(
            Third::decode(&bytes),
            Err(CodecError::Version {
                kind: Kind::Row,
                found: 4,
                reads: 3
            })
        );
        let mut damaged = written(4);
        damaged[1] = 1;
        assert!(matches!(
            Third::decode(&damaged),
            Err(CodecError::Checksum { .. })
        ));
        assert_eq!(Third::decode(&[]), Err(CodecError::Header { found: 0 }));
    }
}
