//! Reads all rows of the ledger.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use holdfast_api::v1::ExportRequest;
use holdfast_api::{Client, ClientError};
use holdfast_statemachine::row::{
    AdoptionRow, EgressRow, Holder, NodeRow, OrdinalRow, PlacementRow, PoolRow, ReservationRow,
};
use holdfast_statemachine::{Key, PoolId, PoolKind, Row};

/// Who holds an address.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Held {
    /// An ordinal of a StatefulSet.
    Ordinal {
        /// Its namespace.
        namespace: String,
        /// Its name.
        name: String,
        /// Its number.
        ordinal: u32,
        /// Whether the address is kept only as long as a Pod may use it.
        former: bool,
    },
    /// An Egress.
    Egress(String),
    /// Any other holder, as text.
    Other(String),
}

/// A grant.
#[derive(Clone, Debug)]
pub struct GrantRow {
    /// The kind of the pool.
    pub kind: PoolKind,
    /// The pool's name.
    pub pool: String,
    /// The holder.
    pub held: Held,
    /// The revision at which the holder got it, or at which it became a former address.
    pub revision: u64,
}

/// The rows at one revision.
#[derive(Clone, Debug, Default)]
pub struct Rows {
    /// The cluster's id.
    pub cluster: String,
    /// The index of the log entry at which they were read.
    pub index: u64,
    /// The ledger's revision.
    pub revision: u64,
    /// The holder of each address.
    pub grants: BTreeMap<IpAddr, GrantRow>,
    /// Freed addresses that only their former holders get for now.
    pub kept: BTreeSet<IpAddr>,
    /// Declared pools.
    pub pools: BTreeMap<(bool, String), PoolRow>,
    /// The names of retired pools.
    pub retired: BTreeSet<(bool, String)>,
    /// Reservations by namespace and name.
    pub reservations: BTreeMap<(String, String), ReservationRow>,
    /// Ordinals that have, or had, a Pod.
    pub ordinals: BTreeMap<(String, String, u32), OrdinalRow>,
    /// Egresses.
    pub egresses: BTreeMap<String, EgressRow>,
    /// The Node of each egress IP.
    pub placements: BTreeMap<IpAddr, PlacementRow>,
    /// Nodes.
    pub nodes: BTreeMap<String, NodeRow>,
    /// The adoption on the first start.
    pub adoption: Option<AdoptionRow>,
    /// How many egress IPs a Node may host if its annotation does not say.
    pub default_capacity: u32,
}

/// Whether a pool is an ExternalIPPool, and its name.
fn pool_key(pool: &PoolId) -> (bool, String) {
    (pool.kind == PoolKind::ExternalIpPool, pool.name.to_string())
}

impl Rows {
    /// Whether an address is held, or kept for its former holder.
    pub fn is_taken(&self, address: &IpAddr) -> bool {
        self.grants.contains_key(address) || self.kept.contains(address)
    }

    /// Reads the rows.
    pub async fn read(client: &Client) -> Rows {
        Rows::try_read(client).await.expect("the ledger answers")
    }

    /// Reads the rows of a cluster that may have no leader.
    pub async fn try_read(client: &Client) -> Result<Rows, ClientError> {
        let parts = client
            .export(ExportRequest {
                read: None,
                rows: true,
            })
            .await?;
        let header = parts[0].header.clone().expect("each part has one");
        let mut rows = Rows {
            cluster: header.cluster_id,
            index: header.index,
            revision: header.revision,
            // Settings that were never changed have no row.
            default_capacity: 255,
            ..Rows::default()
        };
        for row in parts.iter().flat_map(|part| &part.items) {
            let (key, row) = serde_json::from_str(row).expect("a key and its row");
            rows.take(key, row);
        }
        Ok(rows)
    }

    fn take(&mut self, key: Key, row: Row) {
        match (key, row) {
            (Key::Pool(id), Row::Pool(row)) => drop(self.pools.insert(pool_key(&id), row)),
            (Key::Retired(id), _) => drop(self.retired.insert(pool_key(&id))),
            (Key::Grant(address), Row::Grant(row)) => {
                let kind = row.pool.kind;
                let pool = row.pool.name.to_string();
                let revision = row.stamp.revision;
                self.grants.insert(
                    address,
                    GrantRow {
                        kind,
                        pool,
                        held: held(row.holder),
                        revision,
                    },
                );
            }
            (Key::Cooling(address), Row::Cooling(row)) if row.is_closed() => {
                self.kept.insert(address);
            }
            (Key::Reservation(id), Row::Reservation(row)) => {
                self.reservations.insert(
                    (id.namespace.to_string(), id.encoded_name().to_string()),
                    row,
                );
            }
            (Key::Ordinal((id, ordinal)), Row::Ordinal(row)) => {
                self.ordinals.insert(
                    (
                        id.namespace.to_string(),
                        id.encoded_name().to_string(),
                        ordinal,
                    ),
                    row,
                );
            }
            (Key::Egress(name), Row::Egress(row)) => {
                drop(self.egresses.insert(name.to_string(), row));
            }
            (Key::Placement(address), Row::Placement(row)) => {
                drop(self.placements.insert(address, row));
            }
            (Key::Node(name), Row::Node(row)) => drop(self.nodes.insert(name.to_string(), row)),
            (_, Row::Settings(settings)) => self.default_capacity = settings.default_capacity,
            (_, Row::Adoption(row)) => self.adoption = Some(row),
            _ => {}
        }
    }

    /// The held addresses of a pool, with their holders.
    pub fn grants_of(&self, kind: PoolKind, pool: &str) -> BTreeMap<IpAddr, &Held> {
        let of = self
            .grants
            .iter()
            .filter(|(_, grant)| grant.kind == kind && grant.pool == pool);
        of.map(|(address, grant)| (*address, &grant.held)).collect()
    }

    /// The addresses of a StatefulSet by ordinal, ascending, without former ones.
    pub fn addresses(&self, namespace: &str, name: &str) -> BTreeMap<u32, Vec<IpAddr>> {
        let mut addresses = BTreeMap::<u32, Vec<IpAddr>>::new();
        for (address, grant) in &self.grants {
            match &grant.held {
                Held::Ordinal {
                    namespace: of,
                    name: set,
                    ordinal,
                    former: false,
                } if of == namespace && set == name => {
                    addresses.entry(*ordinal).or_default().push(*address);
                }
                _ => {}
            }
        }
        addresses
    }
}

fn held(holder: Holder) -> Held {
    match holder {
        Holder::Ordinal {
            id,
            ordinal,
            former,
        } => Held::Ordinal {
            namespace: id.namespace.to_string(),
            name: id.encoded_name().to_string(),
            ordinal,
            former,
        },
        Holder::Egress { name } => Held::Egress(name.to_string()),
        Holder::Named { name, .. } => Held::Other(name.to_string()),
        Holder::Observed { owner } => Held::Other(owner.to_string()),
        Holder::Pod { pod, .. } => Held::Other(format!("{}/{}", pod.namespace, pod.name)),
    }
}
