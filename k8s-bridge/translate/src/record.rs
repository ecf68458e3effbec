//! The annotation in which a StatefulSet, a Pod or an IPAMClaim records its IPs.
//!
//! Backup tools drop UIDs and status, but keep annotations. Anyone who can edit the object can edit
//! the record, so it is only a preference among free IPs.

use std::collections::BTreeMap;
use std::net::IpAddr;

use holdfast_k8s_objects::{Object, ObjectMeta};
use holdfast_statemachine::command::ReservationId;
use holdfast_statemachine::row::{Holder, PodRef};
use holdfast_statemachine::set_aside::SetAside;
use holdfast_statemachine::{Family, Name, PoolId, PoolKind, Source, address};
use serde::{Deserialize, Serialize};

use super::annotations::{self, Fault, RECORD};
use super::identity::parse_identity;
use super::ordinal::split_pod_name;
use super::uid::uid;

/// The most addresses of a record: a dual-stack StatefulSet with the default limit of replicas.
const ADDRESSES_MAX: usize = 20_000;

/// The most blocks of a record, about 60 KiB. An object's annotations have at most 256 KiB.
const BLOCKS_MAX: usize = 1_000;

/// The place of one address within its object. Consecutive ordinals of a block sort together.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Slot {
    /// The network of a StatefulSet's reservation: R24.1.
    pub network: Option<Name>,
    /// The interface of a Pod outside reservations.
    pub interface: Option<Name>,
    /// The address's family.
    pub family: Family,
    /// The ordinal. `None` for a Pod outside reservations.
    pub ordinal: Option<u32>,
}

impl Slot {
    /// The slot in which a holder has an address.
    pub fn of(holder: &Holder, address: IpAddr) -> Slot {
        let slot = Slot {
            network: None,
            interface: None,
            family: Family::of(address),
            ordinal: None,
        };
        match holder {
            Holder::Ordinal { id, ordinal, .. } => Slot {
                network: id.label().map(Name::from),
                ordinal: Some(*ordinal),
                ..slot
            },
            Holder::Pod { pod, .. } => Slot {
                interface: pod.interface.clone(),
                ..slot
            },
            Holder::Named { .. } | Holder::Egress { .. } | Holder::Observed { .. } => slot,
        }
    }

    /// The holder that has this slot of an object. `None` if the object has no such slot.
    fn holder_in(&self, object: &Object) -> Option<Holder> {
        let metadata = object.metadata();
        let namespace = metadata.namespace();

        let id = match (object, self.ordinal) {
            (Object::StatefulSet(_), Some(_)) => {
                ReservationId::for_stateful_set(namespace, metadata.name.clone())
            }
            (Object::IpamClaim(_), Some(0)) if self.network.is_none() => {
                ReservationId::for_claim(&namespace, &metadata.name)
            }
            (Object::Pod(_), Some(ordinal)) => {
                let (set, _) = split_pod_name(&metadata.name).filter(|(_, own)| *own == ordinal)?;
                ReservationId::for_stateful_set(namespace, set)
            }
            (Object::Pod(_), None) => {
                let name = parse_identity(object).ok()??.name;
                let pod = PodRef {
                    namespace,
                    name,
                    uid: uid(object.kind(), metadata),
                    container_id: None,
                    interface: self.interface.clone(),
                };
                return Some(Holder::Pod {
                    pod,
                    source: Source::Kubernetes,
                });
            }
            _ => return None,
        };

        let id = self
            .network
            .as_ref()
            .map_or_else(|| id.clone(), |network| id.on_network(network));
        Some(Holder::Ordinal {
            id,
            ordinal: self.ordinal?,
            former: false,
        })
    }
}

/// The address in each slot of an object, with the name of its IPPool. An address without a pool is
/// no longer the object's. It is recorded only so that its replacement is reported.
pub type Record = BTreeMap<Slot, (IpAddr, Option<Name>)>;

/// The annotation's JSON.
#[derive(Serialize, Deserialize)]
struct Written {
    /// `NAMESPACE/NAME`. A copy of the object under another name has no claim to its IPs.
    owner: String,
    ips: Vec<Block>,
}

/// Consecutive addresses of consecutive ordinals.
#[derive(Serialize, Deserialize)]
struct Block {
    ip: IpAddr,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    count: Option<u32>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pool: Option<Name>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    ordinal: Option<u32>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    network: Option<Name>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    interface: Option<Name>,
}

impl Block {
    /// `None` beyond the last address or ordinal.
    fn nth(&self, n: u32) -> Option<(Slot, (IpAddr, Option<Name>))> {
        let ordinal = match self.ordinal {
            Some(first) => Some(first.checked_add(n)?),
            None => None,
        };
        let slot = Slot {
            network: self.network.clone(),
            interface: self.interface.clone(),
            family: Family::of(self.ip),
            ordinal,
        };
        Some((
            slot,
            (address::offset(self.ip, n.into())?, self.pool.clone()),
        ))
    }

    fn has_valid_names(&self) -> bool {
        self.pool
            .iter()
            .all(|pool| annotations::is_object_name(pool))
            && self
                .network
                .iter()
                .chain(&self.interface)
                .all(|name| name.len() <= 512)
    }
}

fn owner_name(object: &ObjectMeta) -> String {
    format!("{}/{}", object.namespace(), object.name)
}

/// An object's record. It is empty if there is none, or if it was written for an object of another
/// name.
pub fn parse(object: &ObjectMeta) -> Result<Record, Fault> {
    let Some(text) = object.annotations.get(RECORD) else {
        return Ok(Record::new());
    };
    let refuse = |why: &str| Fault::new(text, format!("the JSON that Holdfast writes ({why})"));

    let written: Written =
        serde_json::from_str(text).map_err(|error| refuse(&error.to_string()))?;
    if written.owner != owner_name(object) {
        return Ok(Record::new());
    }
    if !written.ips.iter().all(Block::has_valid_names) {
        return Err(refuse("a name is invalid"));
    }

    let entries = written
        .ips
        .iter()
        .flat_map(|block| (0..block.count.unwrap_or(1)).map_while(|n| block.nth(n)));
    Ok(entries.take(ADDRESSES_MAX).collect())
}

/// The annotation's value. `None` for an empty record.
pub fn format(object: &ObjectMeta, record: &Record) -> Option<String> {
    let mut ips: Vec<Block> = Vec::new();
    for (slot, entry) in record.iter().take(ADDRESSES_MAX) {
        if let Some(last) = ips.last_mut()
            && let count = last.count.unwrap_or(1)
            && last
                .nth(count)
                .is_some_and(|next| (&next.0, &next.1) == (slot, entry))
        {
            last.count = Some(count + 1);
            continue;
        }

        let Slot {
            network,
            interface,
            ordinal,
            ..
        } = slot.clone();
        ips.push(Block {
            ip: entry.0,
            count: None,
            pool: entry.1.clone(),
            ordinal,
            network,
            interface,
        });
    }
    ips.truncate(BLOCKS_MAX);

    let written = (!ips.is_empty()).then(|| Written {
        owner: owner_name(object),
        ips,
    })?;
    Some(serde_json::to_string(&written).expect("a record holds only numbers, texts and lists"))
}

/// The addresses of a record, each to be set aside for the object's holder of its slot.
pub fn list_preferences(object: &Object, record: &Record) -> Vec<SetAside> {
    let preference = |(slot, (address, pool)): (&Slot, &(IpAddr, Option<Name>))| {
        let owner = slot.holder_in(object)?;
        let kind = if owner.is_floating() {
            PoolKind::ExternalIpPool
        } else {
            PoolKind::IpPool
        };
        Some(SetAside::new(
            *address,
            PoolId {
                kind,
                name: pool.clone()?,
            },
            owner,
        ))
    };
    record.iter().filter_map(preference).collect()
}
