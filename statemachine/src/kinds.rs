//! The row kinds, each declared once with its key, table and storage tag.
//!
//! `raft/FORMATS.md` says how to add one.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::ops::Bound;

use serde::{Deserialize, Serialize};

use crate::address_user::AddressUser;
use crate::attachment::AttachmentId;
use crate::codec::CodecError;
use crate::keys::KeyBytes;
use crate::layouts::Layouts;
use crate::object::{ObjectId, PoolId, ReservationId, Source};
use crate::packed::{Pack, PackedMap};
use crate::ports::PortsRow;
use crate::row::{
    AdoptionRow, AgentRow, AllocationOrder, AttachmentRow, Clock, ConfirmedRow, CoolingRow,
    DisplacedRow, EgressRest, EgressRow, EgressSpread, FloatingRow, GrantRow, IdentityRow, LostRow,
    NamedAddresses, NodeAddresses, NodeRow, OrdinalRow, PlacementRow, PoolExclusions, PoolOptions,
    PoolRow, PoolUse, PoolWork, RememberedRow, ReservationRow, RetiredRow, RunningRow,
    SetAsideReason,
};
use crate::session::{ExclusionRow, Life, Liveness, Session};
use crate::settings::{Policy, Settings};
use crate::witness::Witnesses;
use crate::{Name, Rules};

/// A row type, with its table and its conversions to [`Key`] and [`Row`].
pub trait Kind: Clone + PartialEq + Sized {
    /// The key type of this kind.
    type Key: Ord + Clone;
    /// Wraps a key in [`Key`].
    fn key(key: Self::Key) -> Key;
    /// Wraps the row in [`Row`].
    fn row(self) -> Row;
    /// Puts a row into its table, or removes it. Returns the row that was there.
    fn set(tables: &mut Tables, key: &Self::Key, row: Option<&Self>) -> Option<Self>;
}

/// The rows of one kind. They are in a [`PackedMap`] if there may be one for each address and they
/// are read one by one. Attachments are not, because all those of a Node are read for each new one.
pub(crate) trait Table<K, R> {
    fn set(&mut self, key: &K, row: Option<&R>) -> Option<R>;
    fn get_cloned(&self, key: &K) -> Option<R>;
    fn iter_from(&self, from: Bound<K>) -> impl Iterator<Item = (K, R)>;
}

impl<K: Ord + Clone, R: Clone> Table<K, R> for BTreeMap<K, R> {
    fn set(&mut self, key: &K, row: Option<&R>) -> Option<R> {
        match row {
            Some(row) => self.insert(key.clone(), row.clone()),
            None => self.remove(key),
        }
    }

    fn get_cloned(&self, key: &K) -> Option<R> {
        self.get(key).cloned()
    }

    fn iter_from(&self, from: Bound<K>) -> impl Iterator<Item = (K, R)> {
        self.range((from, Bound::Unbounded))
            .map(|(key, row)| (key.clone(), row.clone()))
    }
}

impl<K: Pack + Ord + Clone, R: Pack> Table<K, R> for PackedMap<K, R> {
    fn set(&mut self, key: &K, row: Option<&R>) -> Option<R> {
        match row {
            Some(row) => self.insert(key, row),
            None => self.remove(key),
        }
    }

    fn get_cloned(&self, key: &K) -> Option<R> {
        self.get(key)
    }

    fn iter_from(&self, from: Bound<K>) -> impl Iterator<Item = (K, R)> {
        self.range((from, Bound::Unbounded))
    }
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct KindName {
    /// The tag that its rows are stored under.
    pub(crate) tag: u8,
    /// As in [`Key`].
    pub(crate) name: &'static str,
}

macro_rules! row_kinds {
    ($( $(#[$doc:meta])* $tag:literal $kind:ident($key:ty) $vis:vis $table:ident: $row:ident in $map:ident; )*) => {
        /// Names one row.
        #[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
        pub enum Key { $( $(#[$doc])* $kind($key), )* }

        /// One row. The variant always agrees with that of its [`Key`].
        #[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
        pub enum Row { $( #[doc = concat!("See [`Key::", stringify!($kind), "`].")] $kind($row), )* }

        pub(crate) const KINDS: &[KindName] = &[ $( KindName { tag: $tag, name: stringify!($kind) }, )* ];

        /// All rows, by kind. The ledger changes them through its transactions alone.
        #[derive(Clone, Debug, Default, PartialEq)]
        pub struct Tables { $( $table: $map<$key, $row>, )* }

        impl Tables {
            $( $(#[$doc])* $vis fn $table(&self) -> &$map<$key, $row> { &self.$table } )*

            /// One row, if it is there.
            pub fn row(&self, key: &Key) -> Option<Row> {
                match key { $( Key::$kind(key) => self.$table.get_cloned(key).map(Row::$kind), )* }
            }

            /// Every row, in the order of the keys.
            pub fn rows(&self) -> impl Iterator<Item = (Key, Row)> + '_ {
                std::iter::empty()
                    $( .chain(self.$table.iter_from(Bound::Unbounded).map(|(key, row)| (Key::$kind(key), Row::$kind(row)))) )*
            }

            /// Appends the frame of a row as it is stored under the current cluster version;
            /// `false` if the row is not there.
            pub(crate) fn encode_row(&self, key: &Key, bytes: &mut Vec<u8>) -> Result<bool, CodecError> {
                let cluster_version = self.clock().rules;
                match key {
                    $( Key::$kind(key) => match self.$table.get(key) {
                        Some(row) => row.encode(cluster_version, bytes).map(|()| true),
                        None => Ok(false),
                    }, )*
                }
            }
        }

        /// Does `$then` with a key and a row of one kind, or `$otherwise` if they do not belong
        /// together.
        macro_rules! with_row {
            ($pair:expr, |$k:ident, $r:ident| $then:expr, $otherwise:expr) => {
                match $pair {
                    $( ($crate::Key::$kind($k), $crate::Row::$kind($r)) => $then, )*
                    _ => $otherwise,
                }
            };
        }
        pub(crate) use with_row;

        /// Does `$then` with a key of one kind and the type of its rows.
        macro_rules! with_key {
            ($which:expr, |$k:ident, $R:ident| $then:expr) => {
                match $which {
                    $( $crate::Key::$kind($k) => {
                        type $R = $crate::row::$row;
                        $then
                    } )*
                }
            };
        }
        pub(crate) use with_key;

        impl Key {
            /// The tag that rows of this kind are stored under. No tag is ever used again for
            /// another kind.
            pub fn tag(&self) -> u8 {
                match self { $( Key::$kind(_) => $tag, )* }
            }

            /// The kind's name, as in this enum.
            pub fn kind(&self) -> &'static str {
                match self { $( Key::$kind(_) => stringify!($kind), )* }
            }

            /// Appends the part of the stored key that follows the tag.
            pub(crate) fn encode(&self, bytes: &mut Vec<u8>) {
                match self { $( Key::$kind(key) => key.encode_to(bytes), )* }
            }

            /// Decodes a key from its tag and the bytes after it.
            pub(crate) fn decode(tag: u8, rest: &mut &[u8]) -> Option<Key> {
                match tag { $( $tag => <$key as KeyBytes>::decode_from(rest).map(Key::$kind), )* _ => None }
            }

            /// The row in a frame that is stored under this key, whatever its layout.
            pub fn decode_row(&self, frame: &[u8]) -> Result<Row, CodecError> {
                match self {
                    $( Key::$kind(_) => <$row>::decode(frame).map(Row::$kind), )*
                }
            }
        }

        impl Row {
            /// The kind's name, as in this enum.
            pub fn kind(&self) -> &'static str {
                match self { $( Row::$kind(_) => stringify!($kind), )* }
            }

            /// Encodes the row in the layout of this cluster version.
            pub fn encode(&self, cluster_version: Rules) -> Result<Vec<u8>, CodecError> {
                let mut bytes = Vec::with_capacity(128);
                match self {
                    $( Row::$kind(row) => row.encode(cluster_version, &mut bytes)?, )*
                }
                Ok(bytes)
            }
        }

        $( impl Kind for $row {
            type Key = $key;
            fn key(key: $key) -> Key { Key::$kind(key) }
            fn row(self) -> Row { Row::$kind(self) }
            fn set(tables: &mut Tables, key: &$key, row: Option<&$row>) -> Option<$row> { tables.$table.set(key, row) }
        } )*
    };
}

// The tables that say whose an IP was are private: other crates ask `Ledger::ip_state`.
row_kinds! {
    /// The ledger's position.
    0 Clock(()) pub clocks: Clock in BTreeMap;
    /// The cluster-wide settings.
    1 Settings(()) pub all_settings: Settings in BTreeMap;
    /// Declared pools.
    2 Pool(PoolId) pub pools: PoolRow in BTreeMap;
    /// When an address of a pool was last granted or freed.
    3 PoolUse(PoolId) pub pool_uses: PoolUse in BTreeMap;
    /// Deleted pools that still have allocated addresses.
    4 Retired(PoolId) pub retired: RetiredRow in BTreeMap;
    /// The holder of each allocated address.
    5 Grant(IpAddr) pub grants: GrantRow in PackedMap;
    /// Released addresses in cool-down.
    6 Cooling(IpAddr) pub(crate) cooling: CoolingRow in PackedMap;
    /// StatefulSets' reservations.
    7 Reservation(ReservationId) pub reservations: ReservationRow in BTreeMap;
    /// Ordinals that have or had a Pod.
    8 Ordinal((ReservationId, u32)) pub ordinals: OrdinalRow in PackedMap;
    /// Egresses.
    9 Egress(Name) pub egresses: EgressRow in BTreeMap;
    /// The opaque remainder of each Egress's spec.
    10 EgressRest(Name) pub egress_rests: EgressRest in BTreeMap;
    /// The egress IPs on Nodes.
    11 Placement(IpAddr) pub placements: PlacementRow in BTreeMap;
    /// Nodes.
    12 Node(Name) pub nodes: NodeRow in BTreeMap;
    /// The state of the adoption, if one was ever begun.
    13 Adoption(()) pub adoptions: AdoptionRow in BTreeMap;
    /// Changed pools whose users are still to be reconciled.
    14 PoolWork(PoolId) pub pool_works: PoolWork in BTreeMap;
    /// Addresses with which lost Pods may still run.
    15 Lost(IpAddr) pub(crate) lost: LostRow in BTreeMap;
    /// The agents of Nodes.
    16 Agent(Name) pub agents: AgentRow in BTreeMap;
    /// Interfaces of Pods that have addresses.
    17 Attachment(AttachmentId) pub attachments: AttachmentRow in BTreeMap;
    /// The source of Node liveness.
    18 Liveness(()) pub livenesses: Liveness in BTreeMap;
    /// The sessions of agents, by Node.
    19 Session(Name) pub sessions: Session in BTreeMap;
    /// The witness sets, since cluster version 2.
    20 Witnesses(()) pub all_witnesses: Witnesses in BTreeMap;
    /// The pools for which a Node is not eligible, by Node, since cluster version 2.
    21 Exclusion(Name) pub exclusions: ExclusionRow in BTreeMap;
    /// The exclusions of pools, since cluster version 2.
    22 PoolExclusions(PoolId) pub pool_exclusions: PoolExclusions in BTreeMap;
    /// The addresses of Nodes, since cluster version 2.
    23 NodeAddresses(Name) pub node_addresses: NodeAddresses in BTreeMap;
    /// The addresses that bound Pods run with, since cluster version 2.
    24 Running((ReservationId, u32)) pub running: RunningRow in BTreeMap;
    /// The zonal Egresses, since cluster version 2.
    25 EgressSpread(Name) pub egress_spreads: EgressSpread in BTreeMap;
    /// The identities of the Pods whose addresses outlive them, since cluster version 4.
    26 Identity(IpAddr) pub(crate) identities: IdentityRow in BTreeMap;
    /// The addresses that other objects name, since cluster version 4.
    27 NamedAddresses(AddressUser) pub named_addresses: NamedAddresses in BTreeMap;
    /// The allocation order of pools that have none of their own, since cluster version 5.
    28 DefaultOrder(()) pub default_orders: AllocationOrder in BTreeMap;
    /// The options of pools, since cluster version 5.
    29 PoolOptions(PoolId) pub pool_options: PoolOptions in BTreeMap;
    /// Why each cooling address is set aside, since cluster version 5.
    30 Reason(IpAddr) pub(crate) reasons: SetAsideReason in PackedMap;
    /// The addresses that static owners have freed, since cluster version 5.
    31 Remembered(IpAddr) pub(crate) remembered: RememberedRow in PackedMap;
    /// The owners whose records name the addresses of others, since cluster version 5.
    32 Displaced(ReservationId) pub displaced: DisplacedRow in BTreeMap;
    /// The held addresses that their owners have used, since cluster version 5.
    33 Confirmed(IpAddr) pub(crate) confirmed: ConfirmedRow in PackedMap;
    /// The scheduled Pods with floating IPs, by UID, since cluster version 5.
    34 Floating(Name) pub floating: FloatingRow in BTreeMap;
    /// The port certificates of egress IPs, since cluster version 7.
    35 Ports(IpAddr) pub ports: PortsRow in BTreeMap;
}

impl Tables {
    /// The ledger's position. It is at revision 0 if nothing was applied yet.
    pub fn clock(&self) -> Clock {
        self.clocks.get(&()).copied().unwrap_or_default()
    }

    /// The settings in effect.
    pub fn settings(&self) -> &Settings {
        self.all_settings.get(&()).unwrap_or(&Settings::DEFAULT)
    }

    /// The allocation order of pools that have none of their own.
    pub fn default_order(&self) -> AllocationOrder {
        self.default_orders.get(&()).copied().unwrap_or_default()
    }

    /// The state of the adoption, if one was ever begun.
    pub fn adoption(&self) -> Option<&AdoptionRow> {
        self.adoptions.get(&())
    }

    /// The source of Node liveness.
    pub fn liveness(&self) -> Liveness {
        self.livenesses.get(&()).copied().unwrap_or_default()
    }

    /// Whether a Node counts as live: R22.8, R22.9, R22.12. `None` if it is not declared.
    pub fn life(&self, node: &str) -> Option<Life> {
        let session = self.sessions.get(node).map(|session| &session.state);
        Some(
            match self
                .liveness()
                .node_life(self.nodes.get(node)?.ready, session)
            {
                Life::Away if self.settings().policy == Policy::ConsistentHash => Life::Live,
                life => life,
            },
        )
    }

    /// The pools from which a Node is excluded, if it has exclusions and they count: R23.8.
    pub fn excluded(&self, node: &str) -> Option<&BTreeSet<Name>> {
        self.exclusions
            .get(node)
            .filter(|_| self.liveness() != Liveness::Kubelet)
            .map(|row| &row.pools)
    }

    /// The rest of an Egress's declaration. It is empty if there is none.
    pub fn egress_rest(&self, name: &Name) -> Name {
        self.egress_rests
            .get(name)
            .map_or_default(|rest| rest.text.clone())
    }

    /// The attachments of a Node, in the order of their names.
    pub fn attachments_on<'a>(
        &'a self,
        node: &'a Name,
    ) -> impl Iterator<Item = (&'a AttachmentId, &'a AttachmentRow)> {
        let first = AttachmentId {
            node: node.clone(),
            ..AttachmentId::default()
        };
        self.attachments
            .range(first..)
            .take_while(move |(id, _)| id.node == *node)
    }

    /// Whether a reservation was adopted and never declared, so that its ordinals are kept though
    /// nothing wants them.
    pub fn is_adopted(&self, id: &ReservationId) -> bool {
        let told = self
            .reservations
            .get(id)
            .is_some_and(|row| row.spec.is_none() && !row.uid.is_empty());
        let mut ordinals = self
            .ordinals
            .range((id.clone(), 0)..=(id.clone(), u32::MAX));
        told && ordinals.any(|(_, row)| row.pod.is_none() && row.retained.is_none())
    }
}

impl Row {
    /// The object that this row declares, with its UID and its source, if it declares one.
    pub fn declaration<'a>(&'a self, key: &Key) -> Option<(ObjectId, &'a Name, &'a Source)> {
        match (key, self) {
            (Key::Pool(id), Row::Pool(row)) => {
                Some((ObjectId::Pool(id.clone()), &row.wanted.uid, &row.source))
            }
            (Key::Reservation(id), Row::Reservation(row)) if row.spec.is_some() => {
                Some((ObjectId::Reservation(id.clone()), &row.uid, &row.source))
            }
            (Key::Egress(name), Row::Egress(row)) => {
                Some((ObjectId::Egress(name.clone()), &row.uid, &row.source))
            }
            (Key::Node(name), Row::Node(row)) => {
                Some((ObjectId::Node(name.clone()), &row.uid, &row.source))
            }
            (
                Key::Ordinal(..),
                Row::Ordinal(OrdinalRow {
                    pod: Some(bound), ..
                }),
            ) => Some((
                ObjectId::Pod(bound.pod.namespace.clone(), bound.pod.name.clone()),
                &bound.pod.uid,
                &bound.source,
            )),
            _ => None,
        }
    }
}
