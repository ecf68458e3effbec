//! `Attach` and `Detach`: the Pod interfaces on which addresses are in use
//! (`spec/21-attachments.md`).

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
use crate::object::{PoolId, PoolKind, ReservationId, Source};
use crate::outcome::{Outcome, Rejection};
use crate::row::GrantRow;
use crate::stamp::Stamp;
use crate::{Family, Name};

/// The maximum number of addresses per Pod: R21.23.
const PER_POD_MAX: usize = 32;

/// Limits the names that an agent chooses, because the ledger stores them: R21.6.
fn check_attachment_id(id: &AttachmentId) -> Result<(), Rejection> {
    check_field_lengths(&[("container", &id.container), ("interface", &id.interface)])
}

/// Limits the texts and the lists of an `Attach`: R21.6.
fn check_attach(attach: &Attach) -> Result<(), Rejection> {
    check_attachment_id(&attach.id)?;
    let PodRef {
        namespace,
        name,
        uid,
        ..
    } = &attach.pod;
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
    Rejection::InUse {
        address,
        by: by.clone(),
        pod: row.pod.clone(),
    }
}

/// The addresses among a Pod's direct grants that are for this interface, or with `None` for no
/// particular one.
fn addresses_for_interface(grants: &[(IpAddr, GrantRow)], interface: Option<&Name>) -> Vec<IpAddr> {
    let is_for_interface = |holder: &Holder| matches!(holder, Holder::Pod { pod, .. } if pod.interface.as_ref() == interface);
    grants
        .iter()
        .filter(|(_, row)| is_for_interface(&row.holder))
        .map(|(address, _)| *address)
        .collect()
}

impl Ledger {
    /// Records an attachment with addresses that no other Pod uses: R21.7 to R21.16.
    pub(super) fn attach(
        &mut self,
        source: &Source,
        attach: &Attach,
    ) -> Result<Outcome, Rejection> {
        self.record_attachment(attach, |ledger| {
            ledger.allocate_exclusively(source, attach, None)
        })
    }

    /// Chooses an attachment's addresses, and rejects any that is in use: R21.11 to R21.15.
    /// `identity` is the name of the Pod's identity, if it has one.
    pub(super) fn allocate_exclusively(
        &mut self,
        source: &Source,
        attach: &Attach,
        identity: Option<&Name>,
    ) -> Result<Vec<InterfaceAddress>, Rejection> {
        let addresses = self.allocate_for_attachment(source, attach, identity)?;

        // A grant only entitles the Pod to an address, which a previous Pod may still use. A
        // rejection rolls back the whole command, and so the new grants.
        for allocated in &addresses {
            self.check_no_other_user(attach, allocated.address, |_, _| false)?;
        }
        Ok(addresses)
    }

    /// Rejects an address that is in use elsewhere: R21.1, R21.15. `may_share` allows an attachment
    /// of another Pod.
    pub(super) fn check_no_other_user(
        &self,
        attach: &Attach,
        address: IpAddr,
        may_share: impl Fn(&AttachmentId, &AttachmentRow) -> bool,
    ) -> Result<(), Rejection> {
        let Attach { id, pod, .. } = attach;
        for (other, row) in self.attachments_of(address) {
            // Another sandbox of the same Pod, with the same Node and interface, is no second user.
            let is_same_user =
                other.node == id.node && other.interface == id.interface && row.pod.uid == pod.uid;
            if !is_same_user && !may_share(other, row) {
                return Err(in_use_rejection(address, other, row));
            }
        }
        self.check_no_lost_pod(attach, address)?;
        self.check_not_reported_by_other(attach, address)
    }

    /// Validates and stores an attachment: R21.7 to R21.10, R21.16.
    /// `choose_addresses` is for an attachment without a predecessor.
    pub(super) fn record_attachment(
        &mut self,
        attach: &Attach,
        choose_addresses: impl FnOnce(&mut Ledger) -> Result<Vec<InterfaceAddress>, Rejection>,
    ) -> Result<Outcome, Rejection> {
        check_attach(attach)?;
        let Attach {
            id,
            boot,
            pod,
            network,
            sandbox,
            ..
        } = attach.clone();
        let agent = self.require_agent(&id.node, &boot)?;

        // A repeated Attach changes nothing, but no other Pod or network may take over the
        // attachment: R21.7.
        let has_same_pod_and_network =
            |row: &AttachmentRow| row.pod.uid == pod.uid && row.network == network;
        if let Some(row) = self.tables().attachments().get(&id) {
            return match row.addresses.first() {
                Some(first) if !has_same_pod_and_network(row) => {
                    Err(in_use_rejection(first.address, &id, row))
                }
                _ => Ok(Outcome::default()),
            };
        }

        // An Attach that arrives after its Detach would leak its addresses: R21.8.
        if agent.detached.contains(&id.fingerprint()) {
            return Err(Rejection::Detached { id });
        }

        let on_node = || self.tables().attachments_on(&id.node);
        if on_node().count() >= AttachmentRow::PER_NODE_MAX {
            return Err(malformed(
                "node",
                &id.node,
                "at most 4096 attachments on one Node",
            ));
        }

        // A recreated sandbox keeps the addresses of its predecessor, whoever holds them now:
        // R21.10.
        let predecessor = on_node()
            .find(|(other, row)| other.interface == id.interface && has_same_pod_and_network(row));
        let addresses = match predecessor.map(|(_, row)| row.addresses.clone()) {
            Some(addresses) => addresses,
            None => choose_addresses(self)?,
        };

        let pod = PodRef {
            container_id: None,
            interface: None,
            ..pod
        };
        let mut stamp = Stamp::default();
        for &InterfaceAddress { address, .. } in &addresses {
            stamp = self.emit(Event::Attached {
                address,
                id: id.clone(),
                pod: pod.clone(),
            });
        }
        self.put(
            id,
            AttachmentRow {
                pod,
                network,
                boot,
                sandbox,
                addresses,
                stamp,
            },
        );
        Ok(Outcome::default())
    }

    /// The addresses of an attachment without a predecessor. Those that the Pod lacks are granted:
    /// R21.11 to R21.14.
    fn allocate_for_attachment(
        &mut self,
        source: &Source,
        attach: &Attach,
        identity: Option<&Name>,
    ) -> Result<Vec<InterfaceAddress>, Rejection> {
        let mut pools = self.resolve_attachment_pools(attach)?;

        // Grants and bindings are found by name, so this Pod would get those of the previous one:
        // R21.11.
        if let Some(pod) = self.find_same_name_pod(&attach.pod) {
            return Err(Rejection::OtherPod { pod });
        }

        let lacks_pool = |address: &IpAddr| {
            self.pools_of_family(&pools, Family::of(*address))
                .is_empty()
        };
        if let Some(address) = attach.addresses.iter().copied().find(lacks_pool) {
            return Err(Rejection::AddressOutside { address, pools });
        }

        // What the Pod has already comes first. Only the other families stay in `pools` and
        // `requested`: R21.12.
        let mut addresses = Vec::new();
        let mut requested = attach.addresses.clone();
        for family in Family::ALL {
            let family_pools = self.pools_of_family(&pools, family);
            let Some(address) = self.find_interface_address(attach, &family_pools, family)? else {
                continue;
            };

            // A request cannot replace the address that the Pod holds: R21.14.
            let requested_in_family = requested
                .extract_if(.., |other| Family::of(*other) == family)
                .next();
            if requested_in_family.is_some_and(|other| other != address) {
                let grant = self
                    .tables()
                    .grants()
                    .get(&address)
                    .expect("the Pod holds it");
                return Err(Rejection::OwnerHolds {
                    owner: grant.holder,
                    address,
                    pool: grant.pool,
                });
            }

            pools.retain(|pool| self.family_of(pool) != Some(family));
            addresses.push(address);
        }

        // Without a limit, a Node could exhaust a pool by inventing interfaces for one Pod: R21.23.
        if !pools.is_empty()
            && self
                .pod_grants(&attach.pod.namespace, &attach.pod.name)
                .len()
                >= PER_POD_MAX
        {
            return Err(malformed(
                "interface",
                &attach.id.interface,
                "at most 32 addresses per Pod",
            ));
        }

        let pod = PodRef {
            container_id: None,
            interface: Some(attach.id.interface.clone()),
            ..attach.pod.clone()
        };
        let tenant = Tenant {
            namespace: &attach.pod.namespace,
            labels: &attach.namespace_labels,
        };
        let holder = Holder::Pod {
            pod,
            source: source.clone(),
        };
        let claimant = Claimant {
            holder: &holder,
            tenant: Some(tenant),
            identity,
        };
        let new = self.allocate_for_new_owner(claimant, &pools, &requested)?;

        addresses.extend(new.granted.iter().map(|granted| granted.first));
        addresses.sort_unstable();
        addresses
            .into_iter()
            .map(|address| self.to_interface_address(address))
            .collect()
    }

    /// Finds the IPPools of an attachment, which must name at least one: R21.11.
    pub(super) fn resolve_attachment_pools(
        &self,
        attach: &Attach,
    ) -> Result<Vec<PoolId>, Rejection> {
        if attach.pools.is_empty() {
            return Err(malformed("pools", "", "at least one pool"));
        }
        self.resolve_pools(PoolKind::IpPool, &attach.pools)
    }

    /// A Pod of the same name and another UID that is bound, or else that holds an address.
    fn find_same_name_pod(&self, pod: &PodRef) -> Option<PodRef> {
        let at = self.find_binding_by_name(&pod.namespace, &pod.name);
        let bound = at.and_then(|at| Some(self.tables().ordinals().get(&at)?.pod?.pod));
        let holding = self
            .pod_grants(&pod.namespace, &pod.name)
            .into_iter()
            .filter_map(|(_, row)| match row.holder {
                Holder::Pod { pod, .. } => Some(pod),
                _ => None,
            });
        bound
            .into_iter()
            .chain(holding)
            .find(|other| other.uid != pod.uid)
    }

    /// The address of these pools that the Pod has already for the interface: R21.12, R21.13.
    fn find_interface_address(
        &self,
        attach: &Attach,
        pools: &[PoolId],
        family: Family,
    ) -> Result<Option<IpAddr>, Rejection> {
        let Attach { id, pod, .. } = attach;
        let grants = self.pod_grants(&pod.namespace, &pod.name);
        let bindings = self.bindings_for_interface(attach);

        // The candidates, in the order of R21.12.
        let reserved = bindings
            .iter()
            .filter_map(|((set, ordinal), _)| self.reserved_address(set, *ordinal, family));
        let candidates: Vec<IpAddr> = addresses_for_interface(&grants, Some(&id.interface))
            .into_iter()
            .chain(reserved.map(|(address, _)| address))
            .chain(addresses_for_interface(&grants, None))
            .filter(|address| self.fits_interface(attach, pools, *address))
            .collect();

        let requested = candidates
            .iter()
            .find(|address| attach.addresses.contains(address));
        if let Some(address) = requested.or(candidates.first()) {
            return Ok(Some(*address));
        }

        // A bound Pod gets no new address while its ordinal is still due one: R21.13.
        for ((set, ordinal), bound) in bindings {
            let is_in_binding = |pool: &PoolId| bound.pools.contains(&pool.name);
            let is_served = self
                .reserved_address(&set, ordinal, family)
                .is_some_and(|(_, pool)| is_in_binding(pool));
            if pools.iter().any(is_in_binding) && !is_served {
                let waiting = self.recorded_waiting(&set);
                return Err(Rejection::Unreserved {
                    id: set,
                    ordinal,
                    waiting,
                });
            }
        }
        Ok(None)
    }

    /// Whether an address is usable in one of these pools, and not on another interface of the Pod:
    /// R21.12.
    fn fits_interface(&self, attach: &Attach, pools: &[PoolId], address: IpAddr) -> bool {
        let Attach { id, pod, .. } = attach;
        let is_on_other_interface = self
            .attachments_of(address)
            .any(|(other, row)| row.pod.uid == pod.uid && other.interface != id.interface);
        self.find_pool_containing(pools, address).is_some() && !is_on_other_interface
    }

    /// The reserved address of a bound Pod, and its pool: R21.21.
    fn reserved_address(
        &self,
        id: &ReservationId,
        ordinal: u32,
        family: Family,
    ) -> Option<(IpAddr, &PoolId)> {
        let both = [
            self.address_used_by_pod(id, ordinal, family),
            self.current_address(id, ordinal, family),
        ];
        both.into_iter()
            .flatten()
            .find_map(|address| Some((address, self.spaces().pool_containing(address)?)))
    }

    /// Adds the subnet of its IPPool to a held address.
    pub(super) fn to_interface_address(
        &self,
        address: IpAddr,
    ) -> Result<InterfaceAddress, Rejection> {
        let pool = &self
            .tables()
            .grants()
            .get(&address)
            .expect("the Pod holds it")
            .pool;
        let subnet = self
            .tables()
            .pools()
            .get(pool)
            .and_then(|row| row.wanted.subnet.clone());
        let subnet = subnet.ok_or_else(|| unknown(pool.kind.name(), &pool.name))?;
        Ok(InterfaceAddress {
            address,
            prefix_length: subnet.prefix_length,
            gateway: subnet.gateway,
        })
    }

    /// Ends an attachment, and lists it among the recent detaches of its agent: R21.8, R21.17.
    pub(super) fn detach(&mut self, detach: &Detach) -> Result<Outcome, Rejection> {
        let Detach { id, boot } = detach;
        check_attachment_id(id)?;
        let mut agent = self.require_agent(&id.node, boot)?.clone();

        if self.tables().attachments().contains_key(id) {
            self.end_attachment(id);
        } else if agent.detached.contains(&id.fingerprint()) {
            return Ok(Outcome::default());
        } else {
            self.emit(Event::Detached {
                id: id.clone(),
                had: None,
            });
        }

        // An unknown attachment is listed too, because its Attach may still arrive: R21.8.
        if agent.detached.len() == AgentRow::DETACHED_MAX {
            agent.detached.pop_front();
        }
        agent.detached.push_back(id.fingerprint());
        self.put(id.node.clone(), agent);
        self.end_reports(&id.node, Some(id));
        Ok(Outcome::default())
    }

    /// Ends only one of a Node's attachments, so that an entry's work stays bounded: R21.18.
    pub(super) fn end_first_attachment(&mut self, node: &Name) {
        let first = self
            .tables()
            .attachments_on(node)
            .next()
            .map(|(id, _)| id.clone());
        if let Some(id) = first {
            self.end_attachment(&id);
        }
    }

    /// Removes an attachment, and stops retaining the addresses that only it has kept: R21.17,
    /// R21.19, R21.20.
    fn end_attachment(&mut self, id: &AttachmentId) {
        let Some(AttachmentRow { pod, addresses, .. }) = self.remove::<AttachmentRow>(id) else {
            return;
        };
        for &InterfaceAddress { address, .. } in &addresses {
            self.emit(Event::Detached {
                id: id.clone(),
                had: Some((address, pod.clone())),
            });
        }

        // A released address starts to cool only once it has neither attachments nor lost Pods:
        // R21.20.
        for InterfaceAddress { address, .. } in addresses {
            if self.find_unneeded_retention(address).is_some() {
                self.record_pods_ended(address);
            }
        }
    }

    /// The attachments that have an address, in the order of their names.
    pub fn attachments_of(
        &self,
        address: IpAddr,
    ) -> impl Iterator<Item = (&AttachmentId, &AttachmentRow)> {
        let ids = self.derived().attached_to(address);
        ids.filter_map(|id| self.tables().attachments().get_key_value(id))
    }
}
