//! `Attach` and `Detach`: the Pod interfaces on which addresses are in use (`spec/21-attachments.md`).

use std::net::IpAddr;

use super::Ledger;
use super::agents::{TEXT_MAX, check_field_lengths};
use super::grants::check_request_limits;
use super::rejections::{malformed, unknown};
use super::returning::Claimant;
use super::tenants::Tenant;
use crate::attachment::{AgentRow, Attach, AttachmentId, AttachmentRow, Detach, InterfaceAddress};
use crate::change::Event;
use crate::holder::{Holder, PodRef};
use crate::object::{PoolId, PoolKind, Source, StatefulSetId};
use crate::outcome::{Outcome, Rejection};
use crate::stamp::Stamp;
use crate::{Family, Name};

/// The maximum number of addresses per Pod: R21.23.
const PER_POD_MAX: usize = 32;

/// R21.6
fn check_attachment_id(id: &AttachmentId) -> Result<(), Rejection> {
    check_field_lengths(&[("container", &id.container), ("interface", &id.interface)])
}

/// R21.6
fn check_attach(attach: &Attach) -> Result<(), Rejection> {
    check_attachment_id(&attach.id)?;
    let PodRef { namespace, name, uid, .. } = &attach.pod;
    check_field_lengths(&[
        ("network", &attach.network),
        ("pod.namespace", namespace),
        ("pod.name", name),
        ("pod.uid", uid),
    ])?;
    if attach.sandbox.len() > TEXT_MAX {
        return Err(malformed("sandbox", &attach.sandbox, "at most 512 bytes"));
    }
    check_request_limits(&attach.pools, &attach.addresses)
}

fn in_use_rejection(address: IpAddr, by: &AttachmentId, row: &AttachmentRow) -> Rejection {
    Rejection::InUse { address, by: by.clone(), pod: row.pod.clone() }
}

impl Ledger {
    /// R21.7 to R21.16
    pub(super) fn attach(&mut self, source: &Source, attach: &Attach) -> Result<Outcome, Rejection> {
        self.record_attachment(attach, |ledger| ledger.allocate_exclusively(source, attach, None))
    }

    /// R21.11 to R21.15. `identity` is the name of the Pod's identity, if it has one.
    pub(super) fn allocate_exclusively(
        &mut self,
        source: &Source,
        attach: &Attach,
        identity: Option<&Name>,
    ) -> Result<Vec<InterfaceAddress>, Rejection> {
        let addresses = self.allocate_for_attachment(source, attach, identity)?;
        // A rejection rolls back the whole command.
        addresses.iter().try_for_each(|it| self.check_no_other_user(attach, it.address, |_, _| false))?;
        Ok(addresses)
    }

    /// R21.1, R21.15. `may_share` allows an attachment of another Pod.
    pub(super) fn check_no_other_user(
        &self,
        Attach { id, pod, .. }: &Attach,
        address: IpAddr,
        may_share: impl Fn(&AttachmentId, &AttachmentRow) -> bool,
    ) -> Result<(), Rejection> {
        let is_conflict = |(other, row): &(&AttachmentId, &AttachmentRow)| {
            (&other.node, &other.interface, &row.pod.uid) != (&id.node, &id.interface, &pod.uid)
                && !may_share(other, row)
        };
        self.attachments_of(address)
            .find(is_conflict)
            .map_or(Ok(()), |(by, row)| Err(in_use_rejection(address, by, row)))
    }

    /// R21.7 to R21.10, R21.16. `choose_addresses` is for an attachment without a predecessor.
    pub(super) fn record_attachment(
        &mut self,
        attach: &Attach,
        choose_addresses: impl FnOnce(&mut Ledger) -> Result<Vec<InterfaceAddress>, Rejection>,
    ) -> Result<Outcome, Rejection> {
        check_attach(attach)?;
        let Attach { id, boot, pod, network, sandbox, .. } = attach.clone();
        let agent = self.require_agent(&id.node, &boot)?;
        let is_alike = |row: &AttachmentRow| row.pod.uid == pod.uid && row.network == network;
        if let Some(row) = self.tables().attachments().get(&id) {
            let other = row.addresses.first().filter(|_| !is_alike(row));
            return other.map_or(Ok(Outcome::default()), |first| Err(in_use_rejection(first.address, &id, row)));
        }
        if agent.detached.contains(&id.fingerprint()) {
            return Err(Rejection::Detached { id });
        }
        let here = || self.tables().attachments_on(&id.node);
        if here().count() >= AttachmentRow::PER_NODE_MAX {
            return Err(malformed("node", &id.node, "at most 4096 attachments on one Node"));
        }
        let predecessor = here().find(|(other, row)| other.interface == id.interface && is_alike(row));
        let addresses = match predecessor.map(|(_, row)| row.addresses.clone()) {
            Some(addresses) => addresses,
            None => choose_addresses(self)?,
        };
        let pod = PodRef { container_id: None, interface: None, ..pod };
        let mut stamp = Stamp::default();
        for &InterfaceAddress { address, .. } in &addresses {
            stamp = self.emit(Event::Attached { address, id: id.clone(), pod: pod.clone() });
        }
        self.put(id, AttachmentRow { pod, network, boot, sandbox, addresses, stamp });
        Ok(Outcome::default())
    }

    /// The addresses of an attachment without a predecessor. Those that the Pod lacks are granted: R21.11 to R21.14.
    fn allocate_for_attachment(
        &mut self,
        source: &Source,
        attach: &Attach,
        identity: Option<&Name>,
    ) -> Result<Vec<InterfaceAddress>, Rejection> {
        let mut pools = self.resolve_attachment_pools(attach)?;
        if let Some(pod) = self.find_same_name_pod(&attach.pod) {
            return Err(Rejection::OtherPod { pod });
        }
        let lacks_pool = |address: &IpAddr| self.pools_of_family(&pools, Family::of(*address)).is_empty();
        if let Some(address) = attach.addresses.iter().copied().find(lacks_pool) {
            return Err(Rejection::AddressOutside { address, pools });
        }
        let (mut addresses, mut asked) = (Vec::new(), attach.addresses.clone());
        for family in Family::ALL {
            let Some(address) = self.find_interface_address(attach, &self.pools_of_family(&pools, family), family)?
            else {
                continue;
            };
            let by_name = asked.extract_if(.., |other| Family::of(*other) == family).next();
            if by_name.is_some_and(|other| other != address) {
                let grant = self.tables().grants().get(&address).expect("the Pod holds it");
                return Err(Rejection::OwnerHolds { owner: grant.holder, address, pool: grant.pool });
            }
            pools.retain(|pool| self.family_of(pool) != Some(family));
            addresses.push(address);
        }
        if !pools.is_empty() && self.pod_grants(&attach.pod.namespace, &attach.pod.name).len() >= PER_POD_MAX {
            return Err(malformed("interface", &attach.id.interface, "at most 32 addresses per Pod"));
        }
        let pod = PodRef { container_id: None, interface: Some(attach.id.interface.clone()), ..attach.pod.clone() };
        let tenant = Tenant { namespace: &attach.pod.namespace, labels: &attach.namespace_labels };
        let holder = Holder::Pod { pod, source: source.clone() };
        let new =
            self.allocate_for_new_owner(Claimant { holder: &holder, tenant: Some(tenant), identity }, &pools, &asked)?;
        addresses.extend(new.granted.iter().map(|granted| granted.first));
        addresses.sort_unstable();
        addresses.into_iter().map(|address| self.to_interface_address(address)).collect()
    }

    /// R21.11
    pub(super) fn resolve_attachment_pools(&self, attach: &Attach) -> Result<Vec<PoolId>, Rejection> {
        if attach.pools.is_empty() {
            return Err(malformed("pools", "", "at least one pool"));
        }
        self.resolve_pools(PoolKind::IpPool, &attach.pools)
    }

    /// A Pod of the same name and another UID that is bound, or else that holds an address.
    fn find_same_name_pod(&self, pod: &PodRef) -> Option<PodRef> {
        let at = self.find_binding_by_name(&pod.namespace, &pod.name);
        let bound = at.and_then(|at| Some(self.tables().ordinals().get(&at)?.pod?.pod));
        let holding = self.pod_grants(&pod.namespace, &pod.name).into_iter().filter_map(|(_, row)| match row.holder {
            Holder::Pod { pod, .. } => Some(pod),
            _ => None,
        });
        bound.into_iter().chain(holding).find(|other| other.uid != pod.uid)
    }

    /// The address of these pools that the Pod has already for the interface: R21.12, R21.13.
    fn find_interface_address(
        &self,
        attach: &Attach,
        pools: &[PoolId],
        family: Family,
    ) -> Result<Option<IpAddr>, Rejection> {
        let Attach { id, pod, .. } = attach;
        let fits = |address: &IpAddr| {
            let mut others = self.attachments_of(*address);
            let is_on_another = others.any(|(other, row)| row.pod.uid == pod.uid && other.interface != id.interface);
            self.find_pool_containing(pools, *address).is_some() && !is_on_another
        };
        let held = self.pod_grants(&pod.namespace, &pod.name);
        let held_for = |interface: Option<&Name>| -> Vec<IpAddr> {
            let is_for =
                |holder: &Holder| matches!(holder, Holder::Pod { pod, .. } if pod.interface.as_ref() == interface);
            held.iter().filter(|(_, row)| is_for(&row.holder)).map(|(address, _)| *address).collect()
        };
        let serving = self.bindings_for_interface(attach);
        let reserved = serving.iter().filter_map(|((set, ordinal), _)| self.reserved_address(set, *ordinal, family));
        let reserved = reserved.map(|(address, _)| address);
        let own: Vec<IpAddr> =
            held_for(Some(&id.interface)).into_iter().chain(reserved).chain(held_for(None)).filter(fits).collect();
        let address = own.iter().find(|address| attach.addresses.contains(address)).or(own.first()).copied();
        for ((set, ordinal), bound) in serving.into_iter().filter(|_| address.is_none()) {
            let names = |pool: &PoolId| bound.pools.contains(&pool.name);
            let is_served = self.reserved_address(&set, ordinal, family).is_some_and(|(_, pool)| names(pool));
            if pools.iter().any(names) && !is_served {
                let waiting = self.recorded_waiting(&set);
                return Err(Rejection::Unreserved { id: set, ordinal, waiting });
            }
        }
        Ok(address)
    }

    /// The reserved address of a bound Pod, and its pool: R21.21.
    fn reserved_address(&self, id: &StatefulSetId, ordinal: u32, family: Family) -> Option<(IpAddr, &PoolId)> {
        let both = [self.address_used_by_pod(id, ordinal, family), self.current_address(id, ordinal, family)];
        both.into_iter().flatten().find_map(|address| Some((address, self.spaces().pool_containing(address)?)))
    }

    /// Adds the subnet of its IPPool to a held address.
    pub(super) fn to_interface_address(&self, address: IpAddr) -> Result<InterfaceAddress, Rejection> {
        let pool = &self.tables().grants().get(&address).expect("the Pod holds it").pool;
        let subnet = self.tables().pools().get(pool).and_then(|row| row.wanted.subnet.clone());
        let subnet = subnet.ok_or_else(|| unknown(pool.kind.name(), &pool.name))?;
        Ok(InterfaceAddress { address, prefix_length: subnet.prefix_length, gateway: subnet.gateway })
    }

    /// R21.8, R21.17
    pub(super) fn detach(&mut self, detach: &Detach) -> Result<Outcome, Rejection> {
        let Detach { id, boot } = detach;
        check_attachment_id(id)?;
        let mut agent = self.require_agent(&id.node, boot)?.clone();
        if self.tables().attachments().contains_key(id) {
            self.end_attachment(id);
        } else if agent.detached.contains(&id.fingerprint()) {
            return Ok(Outcome::default());
        } else {
            self.emit(Event::Detached { id: id.clone(), had: None });
        }
        if agent.detached.len() == AgentRow::DETACHED_MAX {
            agent.detached.pop_front();
        }
        agent.detached.push_back(id.fingerprint());
        self.put(id.node.clone(), agent);
        Ok(Outcome::default())
    }

    /// R21.18
    pub(super) fn end_first_attachment(&mut self, node: &Name) {
        let first = self.tables().attachments_on(node).next().map(|(id, _)| id.clone());
        if let Some(id) = first {
            self.end_attachment(&id);
        }
    }

    /// R21.17, R21.19, R21.20
    fn end_attachment(&mut self, id: &AttachmentId) {
        let Some(AttachmentRow { pod, addresses, .. }) = self.remove::<AttachmentRow>(id) else { return };
        for &InterfaceAddress { address, .. } in &addresses {
            self.emit(Event::Detached { id: id.clone(), had: Some((address, pod.clone())) });
        }
        for InterfaceAddress { address, .. } in addresses {
            if self.find_unneeded_retention(address).is_some() {
                self.record_pods_ended(address);
            }
        }
    }

    /// The attachments that have an address, in the order of their names.
    pub fn attachments_of(&self, address: IpAddr) -> impl Iterator<Item = (&AttachmentId, &AttachmentRow)> {
        let ids = self.derived().attached_to(address);
        ids.filter_map(|id| self.tables().attachments().get_key_value(id))
    }
}
