//! The subject of a read: an object or an address.

use std::net::IpAddr;

use holdfast_api::v1;
use holdfast_statemachine::command::ReservationId;
use holdfast_statemachine::row::Holder;
use holdfast_statemachine::{Name, PoolId, PoolKind};

use super::command::parse_namespaced_name;
use super::fields::{address, name, parse_text};
use super::invalid::{Invalid, Within};
use super::message::Wire;

/// An address, or an object that contains, holds or hosts one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Subject {
    /// An address.
    Address(IpAddr),
    /// A pool of this kind, or of either.
    Pool(Option<PoolKind>, Name),
    /// A StatefulSet, or one of its ordinals.
    Reservation(ReservationId, Option<u32>),
    /// A Pod, by namespace and name.
    Pod(Name, Name),
    /// An Egress.
    Egress(Name),
    /// A Node.
    Node(Name),
    /// A named owner.
    Owner(Name),
    /// An owner recorded by another allocator, spelled as that allocator does.
    Observed(Name),
}

impl Subject {
    /// Parses a reference in a request.
    pub fn of(message: v1::Reference) -> Result<Subject, Invalid> {
        Ok(match message.kind.as_str() {
            "Address" => Subject::Address(address("name", &message.name)?),
            "Pool" => Subject::Pool(None, name("name", message.name)?),
            "IPPool" | "ExternalIPPool" => {
                let id = PoolId::from_message(message)?;
                Subject::Pool(Some(id.kind), id.name)
            }
            "StatefulSet" => {
                let ordinal = message.ordinal;
                Subject::Reservation(ReservationId::from_message(message)?, ordinal)
            }
            "IPAMClaim" => {
                let (namespace, name) = parse_namespaced_name(message)?;
                Subject::Reservation(ReservationId::for_claim(&namespace, &name), Some(0))
            }
            "Pod" => parse_namespaced_name(message)
                .map(|(namespace, name)| Subject::Pod(namespace, name))?,
            "Egress" => Subject::Egress(name("name", message.name)?),
            "Node" => Subject::Node(name("name", message.name)?),
            "Owner" => Subject::Owner(name("name", message.name)?),
            "Observed" => Subject::Observed(parse_text(message.name).within("name")?),
            _ => {
                let allowed = "Address, Pool, IPPool, ExternalIPPool, StatefulSet, IPAMClaim, Pod, Egress, Node, Owner, Observed";
                return Err(Invalid::new("kind", message.kind, allowed));
            }
        })
    }

    /// Whether this subject matches a pool.
    pub fn is_pool(&self, pool: &PoolId) -> bool {
        matches!(self, Subject::Pool(kind, name) if *name == pool.name && kind.is_none_or(|kind| kind == pool.kind))
    }

    /// Whether this subject matches an address's holder.
    pub fn is_holder(&self, holder: &Holder) -> bool {
        match (self, holder) {
            (
                Subject::Reservation(id, which),
                Holder::Ordinal {
                    id: of, ordinal, ..
                },
            ) => id.includes(of) && which.is_none_or(|which| which == *ordinal),
            (Subject::Pod(namespace, name), Holder::Pod { pod, .. }) => {
                *namespace == pod.namespace && *name == pod.name
            }
            (Subject::Egress(name), Holder::Egress { name: held })
            | (Subject::Owner(name), Holder::Named { name: held, .. })
            | (Subject::Observed(name), Holder::Observed { owner: held }) => name == held,
            _ => false,
        }
    }
}
