//! The options of a pool, and their encoding.
//!
//! Log entries contain them, and have only one layout. So the byte that held a boolean in cluster
//! version 5 is now a set of flags, and options of that version keep their bytes.

use serde::de::{Error, Unexpected};
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::Rules;
use crate::settings::AllocationOrder;

const FLOATING: u8 = 1;
const FLOATING_PEER_SOURCE: u8 = 2;

/// What a pool can declare since cluster version 5.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PoolOptions {
    /// Overrides the ledger's allocation order: R28.1.
    pub allocation_order: Option<AllocationOrder>,
    /// Whether tenants may take an ExternalIPPool's IPs as floating IPs: R29.2.
    pub is_floating: bool,
    /// Only the gateway reads it: R29.21.
    pub peer_source: PeerSource,
}

/// The source IP with which a Pod that has a floating IP reaches another Pod's.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum PeerSource {
    /// The Pod's own IP, which a NetworkPolicy's `podSelector` matches.
    #[default]
    PodIp,
    /// Its floating IP, if the pools of both Pods say so.
    FloatingIp,
}

impl PeerSource {
    /// The value of the annotation `holdfast.dev/peer-source`.
    pub fn name(self) -> &'static str {
        match self {
            PeerSource::PodIp => "pod-ip",
            PeerSource::FloatingIp => "floating-ip",
        }
    }
}

impl PoolOptions {
    /// Whether no option is set.
    pub fn is_default(&self) -> bool {
        *self == PoolOptions::default()
    }

    /// The lowest cluster version that can store these options.
    pub(crate) fn cluster_version(&self) -> Rules {
        match self.peer_source {
            PeerSource::PodIp => 5,
            PeerSource::FloatingIp => 6,
        }
    }
}

/// The form for JSON and other formats that name their fields.
#[derive(Serialize, Deserialize)]
#[serde(remote = "PoolOptions")]
struct Named {
    allocation_order: Option<AllocationOrder>,
    is_floating: bool,
    #[serde(default)]
    peer_source: PeerSource,
}

impl Serialize for PoolOptions {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        if serializer.is_human_readable() {
            return Named::serialize(self, serializer);
        }

        let mut flags = 0;
        if self.is_floating {
            flags |= FLOATING;
        }
        if self.peer_source == PeerSource::FloatingIp {
            flags |= FLOATING_PEER_SOURCE;
        }
        (self.allocation_order, flags).serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for PoolOptions {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<PoolOptions, D::Error> {
        if deserializer.is_human_readable() {
            return Named::deserialize(deserializer);
        }

        let (allocation_order, flags) = <(_, u8)>::deserialize(deserializer)?;
        if flags & !(FLOATING | FLOATING_PEER_SOURCE) != 0 {
            let found = Unexpected::Unsigned(flags.into());
            return Err(D::Error::invalid_value(found, &"known pool flags"));
        }

        let peer_source = match flags & FLOATING_PEER_SOURCE {
            0 => PeerSource::PodIp,
            _ => PeerSource::FloatingIp,
        };
        Ok(PoolOptions {
            allocation_order,
            is_floating: flags & FLOATING != 0,
            peer_source,
        })
    }
}

#[test]
fn each_combination_of_options_has_fixed_bytes() {
    use crate::codec::{self, HEADER_BYTES, Kind};

    for (is_floating, peer_source, flags) in [
        (false, PeerSource::PodIp, 0),
        (true, PeerSource::PodIp, 1),
        (false, PeerSource::FloatingIp, 2),
        (true, PeerSource::FloatingIp, 3),
    ] {
        let options = PoolOptions {
            allocation_order: None,
            is_floating,
            peer_source,
        };
        let frame = codec::encode(Kind::Row, &options).expect("it encodes");
        assert_eq!(frame[HEADER_BYTES..], [0, flags]);
        assert_eq!(codec::decode(Kind::Row, &frame).ok(), Some(options));
    }

    let unknown = codec::encode(Kind::Row, &[0u8, 4]).expect("it encodes");
    assert!(codec::decode::<PoolOptions>(Kind::Row, &unknown).is_err());
}
