//! Agents and attachments: `spec/21-attachments.md`.

use std::net::IpAddr;

use holdfast_statemachine::address_user::UserKind;
use holdfast_statemachine::attachment::{
    AgentRow, Attach, AttachClaim, AttachmentId, AttachmentRow, DeleteAgent, Detach,
    InterfaceAddress, PutAgent,
};
use holdfast_statemachine::command::{Grant, Kubelet, Owner, PodOwner, ReservationId};
use holdfast_statemachine::row::{Holder, PodRef, Stamp};
use holdfast_statemachine::{
    Event, Family, Name, Outcome, PoolId, PoolKind, Rejection, Source, Withheld,
};

use super::node::unknown;
use super::outcome::malformed;
use super::reservation::pod_ref;
use super::search::ip_pool;
use super::{Model, Verdict};

/// An identifier has 1 to 512 bytes: R21.6.
fn check_text(field: &str, text: &str) -> Result<(), Rejection> {
    if (1..=512).contains(&text.len()) {
        Ok(())
    } else {
        Err(malformed(field))
    }
}

/// Checks the limits of an Attach's fields: R21.6.
fn check_attach(attach: &Attach) -> Result<(), Rejection> {
    check_text("container", &attach.id.container)?;
    check_text("interface", &attach.id.interface)?;
    check_text("network", &attach.network)?;
    check_text("pod.namespace", &attach.pod.namespace)?;
    check_text("pod.name", &attach.pod.name)?;
    check_text("pod.uid", &attach.pod.uid)?;
    if attach.sandbox.len() > 512 {
        return Err(malformed("sandbox"));
    }
    if attach.pools.len() > 16 {
        return Err(malformed("pools"));
    }
    if Family::ALL
        .into_iter()
        .any(|family| by_name(attach, family).len() > 1)
    {
        return Err(malformed("addresses"));
    }
    Ok(())
}

fn by_name(attach: &Attach, family: Family) -> Vec<IpAddr> {
    attach
        .addresses
        .iter()
        .copied()
        .filter(|address| Family::of(*address) == family)
        .collect()
}

fn has(row: &AttachmentRow, address: IpAddr) -> bool {
    row.addresses.iter().any(|one| one.address == address)
}

impl Model {
    pub(super) fn is_attached(&self, address: IpAddr) -> bool {
        self.attachments.values().any(|row| has(row, address))
    }

    fn count_attachments(&self, node: &Name) -> usize {
        self.attachments
            .keys()
            .filter(|id| id.node == *node)
            .count()
    }

    /// Records a Node's agent, unless the Node is out of service or another agent has attachments
    /// there: R21.2, R21.3.
    pub(super) fn put_agent(&mut self, put: &PutAgent) -> Verdict {
        let PutAgent {
            node,
            machine,
            boot,
        } = put.clone();
        check_text("machine", &machine)?;
        check_text("boot", &boot)?;
        if self
            .nodes
            .get(&node)
            .ok_or_else(|| unknown("Node", &node))?
            .kubelet
            == Kubelet::OutOfService
        {
            return Err(Rejection::OutOfService { node });
        }
        let old = self.agents.get(&node);
        if self.count_attachments(&node) > 0
            && old.is_some_and(|row| row.machine != machine && row.boot != boot)
        {
            return Err(Rejection::OtherAgent { node });
        }
        if old.is_none_or(|row| row.machine != machine || row.boot != boot) {
            let detached = old.map_or_default(|row| row.detached.clone());
            let row = AgentRow {
                machine,
                boot: boot.clone(),
                detached,
                stamp: Stamp::default(),
            };
            if old.is_some_and(|row| row.boot != boot) {
                self.end_reports(&node, "");
            }
            self.agents.insert(node.clone(), row);
            self.emit(Event::AgentAccepted { node, boot });
        }
        Ok(Outcome::default())
    }

    /// The Node must have an agent with this boot: R21.4.
    fn check_agent(&self, node: &Name, boot: &Name) -> Result<(), Rejection> {
        check_text("boot", boot)?;
        let is_agent = self.agents.get(node).is_some_and(|row| row.boot == *boot);
        if is_agent {
            Ok(())
        } else {
            Err(Rejection::NoAgent { node: node.clone() })
        }
    }

    /// Removes the agent, unless its Node is declared and has attachments: R21.5.
    pub(super) fn delete_agent(&mut self, delete: &DeleteAgent) -> Verdict {
        self.check_agent(&delete.node, &delete.boot)?;
        if self.count_attachments(&delete.node) == 0 || !self.nodes.contains_key(&delete.node) {
            self.remove_agent(&delete.node);
        }
        Ok(Outcome::default())
    }

    /// Deletes the agent's record, if there is one: R21.5.
    pub(super) fn remove_agent(&mut self, node: &Name) {
        if self.agents.remove(node).is_some() {
            self.emit(Event::AgentRemoved { node: node.clone() });
            self.end_reports(node, "");
        }
    }

    /// Records an attachment with its predecessor's addresses, or else those of `choose`, unless
    /// they are in use: R21.1, R21.7 to R21.10, R21.15, R21.16, R26.6.
    pub(super) fn attach(
        &mut self,
        attach: &Attach,
        peer: Option<&Name>,
        choose: impl FnOnce(&mut Model) -> Result<Vec<InterfaceAddress>, Rejection>,
    ) -> Verdict {
        let id = &attach.id;
        check_attach(attach)?;
        self.check_agent(&id.node, &attach.boot)?;
        if let Some(row) = self.attachments.get(id) {
            if row.pod.uid == attach.pod.uid && row.network == attach.network {
                return Ok(Outcome::default());
            }
            return Err(Rejection::InUse {
                address: row.addresses[0].address,
                by: id.clone(),
                pod: row.pod.clone(),
            });
        }
        if self.agents[&id.node].detached.contains(&id.fingerprint()) {
            return Err(Rejection::Detached { id: id.clone() });
        }
        if self.count_attachments(&id.node) >= 4_096 {
            return Err(malformed("node"));
        }
        let (own, mut others): (Vec<_>, Vec<_>) =
            self.attachments
                .clone()
                .into_iter()
                .partition(|(other, row)| {
                    other.node == id.node
                        && other.interface == id.interface
                        && row.pod.uid == attach.pod.uid
                });
        let is_new = own.iter().all(|(_, row)| row.network != attach.network);
        let addresses = match own
            .into_iter()
            .find(|(_, row)| row.network == attach.network)
        {
            Some((_, predecessor)) => {
                others.clear();
                predecessor.addresses
            }
            None => choose(self)?,
        };
        others.retain(|(other, row)| {
            peer != Some(&row.pod.uid)
                || row.pod.uid == attach.pod.uid
                || other.node == id.node
                || row.pod.namespace != attach.pod.namespace
                || row.network != attach.network
        });
        for one in &addresses {
            if let Some((by, row)) = others.iter().find(|(_, row)| has(row, one.address)) {
                return Err(Rejection::InUse {
                    address: one.address,
                    by: by.clone(),
                    pod: row.pod.clone(),
                });
            }

            // So is one that a lost Pod may run with: R19.4.
            let mut lost = self
                .lost
                .get(&one.address)
                .into_iter()
                .flat_map(|row| &row.pods);
            if let Some(lost) = lost.find(|lost| lost.pod.uid != attach.pod.uid)
                && self.clock.rules >= 7
                && is_new
            {
                return Err(Rejection::MayBeInUse {
                    address: one.address,
                    pod: lost.pod.clone(),
                    node: lost.node.clone(),
                });
            }

            // An address that another sandbox names is withheld: R25.22.
            let itself = format!(
                "Pod {}/{} on Node {}",
                attach.pod.namespace, attach.pod.name, id.node
            );
            if let Some(user) = self
                .users_naming(one.address)
                .into_iter()
                .find(|user| is_new && user.kind == UserKind::Sandbox && user.to_string() != itself)
            {
                return Err(Rejection::AddressWithheld {
                    address: one.address,
                    why: Withheld::NamedBy(user),
                });
            }
        }
        let Attach {
            pod,
            network,
            boot,
            sandbox,
            ..
        } = attach.clone();
        let pod = PodRef {
            container_id: None,
            interface: None,
            ..pod
        };
        let row = AttachmentRow {
            pod,
            network,
            boot,
            sandbox,
            addresses,
            stamp: Stamp::default(),
        };
        self.attachments.insert(id.clone(), row.clone());
        for one in &row.addresses {
            self.emit(Event::Attached {
                address: one.address,
                id: id.clone(),
                pod: row.pod.clone(),
            });
        }
        Ok(Outcome::default())
    }

    /// What Pods of this name hold outside reservations, ascending, and as whom they hold it.
    fn held_under_name(&self, of: &PodRef) -> Vec<(IpAddr, PodRef)> {
        let with_pod = |address: IpAddr| {
            let Holder::Pod { pod, .. } = &self.grants[&address].holder else {
                unreachable!("a Pod holds it")
            };
            (address, pod.clone())
        };
        self.held_by_pod(&of.namespace, &of.name)
            .into_iter()
            .map(with_pod)
            .collect()
    }

    /// The claim's address in each family of the listed pools: R26.1, R26.4, R26.5.
    pub(super) fn claimed_addresses(
        &self,
        command: &AttachClaim,
    ) -> Result<Vec<InterfaceAddress>, Rejection> {
        let attach = &command.attach;
        let pools = self.known_pools(&command.attach)?;
        let id = ReservationId::from_encoded(
            attach.pod.namespace.clone(),
            format!("ipamclaim:{}", command.claim),
        );
        let row = self
            .reservations
            .get(&id)
            .filter(|row| row.uid == command.uid);
        let row = row.ok_or_else(|| unknown("IPAMClaim", &command.claim))?;
        let mut found = Vec::new();
        for family in Family::ALL
            .into_iter()
            .filter(|family| pools.iter().any(|pool| self.family(pool) == *family))
        {
            let waiting = row.waiting.clone().map_or_default(|(_, waiting)| waiting);
            let address = self.current(&id, 0, family).ok_or(Rejection::Unreserved {
                id: id.clone(),
                ordinal: 0,
                waiting,
            })?;
            if !pools.iter().any(|pool| self.gives(pool, address)) {
                return Err(Rejection::AddressOutside { address, pools });
            }
            found.push(address);
        }
        if attach
            .addresses
            .iter()
            .any(|address| !found.contains(address))
        {
            let row = self.grants[&found[0]].clone();
            return Err(Rejection::OwnerHolds {
                owner: row.holder,
                address: found[0],
                pool: row.pool,
            });
        }
        Ok(found
            .into_iter()
            .map(|address| self.with_subnet(address))
            .collect())
    }

    fn with_subnet(&self, address: IpAddr) -> InterfaceAddress {
        let subnet = self.pools[&self.pool_of(address)]
            .wanted
            .subnet
            .clone()
            .expect("an IPPool has one");
        InterfaceAddress {
            address,
            prefix_length: subnet.prefix_length,
            gateway: subnet.gateway,
        }
    }

    fn known_pools(&self, attach: &Attach) -> Result<Vec<PoolId>, Rejection> {
        let pools: Vec<PoolId> = attach.pools.iter().map(ip_pool).collect();
        if pools.is_empty() {
            return Err(malformed("pools"));
        }
        if let Some(pool) = pools.iter().find(|pool| !self.pools.contains_key(*pool)) {
            return Err(unknown("IPPool", &pool.name));
        }
        Ok(pools)
    }

    /// The listed pools, unless another Pod of this name is still bound or holds an address:
    /// R21.11.
    fn pools_to_attach(&self, attach: &Attach) -> Result<Vec<PoolId>, Rejection> {
        let pools = self.known_pools(attach)?;
        let bound = self
            .ordinals
            .values()
            .filter_map(|row| row.pod.clone())
            .map(|bound| bound.pod);
        let holding = self
            .held_under_name(&attach.pod)
            .into_iter()
            .map(|(_, pod)| pod);
        for pod in bound.chain(holding) {
            if pod.namespace == attach.pod.namespace
                && pod.name == attach.pod.name
                && pod.uid != attach.pod.uid
            {
                return Err(Rejection::OtherPod { pod });
            }
        }
        for &address in &attach.addresses {
            if pools
                .iter()
                .all(|pool| self.family(pool) != Family::of(address))
            {
                return Err(Rejection::AddressOutside { address, pools });
            }
        }
        Ok(pools)
    }

    /// For each family, the Pod's own address, or else a new direct grant: R21.12, R21.14.
    pub(super) fn addresses_to_attach(
        &mut self,
        source: &Source,
        attach: &Attach,
        identity: Option<&Name>,
    ) -> Result<Vec<InterfaceAddress>, Rejection> {
        let named = self.pools_to_attach(attach)?;
        let mut found = Vec::<IpAddr>::new();
        let mut lacking = Vec::<PoolId>::new();
        let mut asked = Vec::<IpAddr>::new();
        for family in Family::ALL {
            let pools: Vec<PoolId> = named
                .iter()
                .filter(|pool| self.family(pool) == family)
                .cloned()
                .collect();
            let own = self.own_addresses(attach, &pools, family);
            match (own.first().copied(), by_name(attach, family).pop()) {
                (None, wish) => {
                    for at in self.serving(attach) {
                        self.refuse_unreserved(at, &pools, family)?;
                    }
                    lacking.extend(pools);
                    asked.extend(wish);
                }
                (Some(address), Some(wish)) if !own.contains(&wish) => {
                    let row = self.grants[&address].clone();
                    return Err(Rejection::OwnerHolds {
                        owner: row.holder,
                        address,
                        pool: row.pool,
                    });
                }
                (Some(first), wish) => found.push(wish.unwrap_or(first)),
            }
        }
        let PodRef {
            namespace,
            name,
            uid,
            ..
        } = attach.pod.clone();
        // A Pod has at most 32 direct grants, so that a Node cannot exhaust a pool: R21.23.
        if !lacking.is_empty() && self.held_by_pod(&namespace, &name).len() >= 32 {
            return Err(malformed("interface"));
        }
        let interface = Some(attach.id.interface.clone());
        let namespace_labels = attach.namespace_labels.clone();
        let pod = PodOwner {
            namespace,
            name,
            uid,
            interface,
            namespace_labels,
            ..PodOwner::default()
        };
        let holder = Holder::Pod {
            pod: pod_ref(&pod),
            source: source.clone(),
        };
        let grant = Grant {
            owner: Owner::Pod(pod),
            kind: PoolKind::IpPool,
            pools: Vec::new(),
            addresses: asked,
        };
        let before = self.grants.clone();
        self.grant_new((&holder, identity), &grant, &lacking)?;
        found.extend(
            self.grants
                .keys()
                .filter(|address| !before.contains_key(*address)),
        );
        found.sort_unstable();
        Ok(found
            .into_iter()
            .map(|address| self.with_subnet(address))
            .collect())
    }

    /// The addresses that the Pod has already and that count, in order: R21.12.
    fn own_addresses(&self, attach: &Attach, pools: &[PoolId], family: Family) -> Vec<IpAddr> {
        let held = self.held_under_name(&attach.pod);
        let for_this = held
            .iter()
            .filter(|(_, pod)| pod.interface.as_ref() == Some(&attach.id.interface));
        let mut own: Vec<IpAddr> = for_this.map(|(address, _)| *address).collect();
        own.extend(
            self.serving(attach)
                .iter()
                .filter_map(|at| self.reserved_address(at, family)),
        );
        own.extend(
            held.iter()
                .filter(|(_, pod)| pod.interface.is_none())
                .map(|(address, _)| *address),
        );
        own.retain(|address| pools.iter().any(|pool| self.gives(pool, *address)));
        for (id, row) in &self.attachments {
            if row.pod.uid == attach.pod.uid && id.interface != attach.id.interface {
                own.retain(|address| !has(row, *address));
            }
        }
        own
    }

    /// The address that a bound Pod uses or, if that is retired, its ordinal's current one: R21.21.
    fn reserved_address(
        &self,
        (id, ordinal): &(ReservationId, u32),
        family: Family,
    ) -> Option<IpAddr> {
        let is_given = |address: &IpAddr| self.gives(&self.pool_of(*address), *address);
        let current = self.current(id, *ordinal, family).filter(is_given);
        self.pod_uses(id, *ordinal, family)
            .filter(is_given)
            .or(current)
    }

    /// A bound Pod gets no new address while its ordinal is still due one: R21.13.
    fn refuse_unreserved(
        &self,
        at: (ReservationId, u32),
        pools: &[PoolId],
        family: Family,
    ) -> Result<(), Rejection> {
        let binding = self.binding(&at);
        let names = |pool: &PoolId| binding.pools.contains(&pool.name);
        let is_served = self
            .reserved_address(&at, family)
            .is_some_and(|address| names(&self.pool_of(address)));
        if is_served || !pools.iter().any(names) {
            return Ok(());
        }
        let (id, ordinal) = at;
        let waiting = self.reservations[&id]
            .waiting
            .clone()
            .map_or_default(|(_, waiting)| waiting);
        Err(Rejection::Unreserved {
            id,
            ordinal,
            waiting,
        })
    }

    /// Ends an attachment, and remembers it, so that a late Attach is rejected: R21.8, R21.17.
    pub(super) fn detach(&mut self, detach: &Detach) -> Verdict {
        let id = &detach.id;
        check_text("container", &id.container)?;
        check_text("interface", &id.interface)?;
        self.check_agent(&id.node, &detach.boot)?;
        let last = &mut self
            .agents
            .get_mut(&id.node)
            .expect("it was checked")
            .detached;
        if last.contains(&id.fingerprint()) {
            return Ok(Outcome::default());
        }
        last.push_back(id.fingerprint());
        if last.len() > 256 {
            last.pop_front();
        }
        if self.attachments.contains_key(id) {
            self.end_attachment(id);
        } else {
            self.emit(Event::Detached {
                id: id.clone(),
                had: None,
            });
        }
        self.end_reports(&id.node, &format!("{:016x}", id.fingerprint()));
        Ok(Outcome::default())
    }

    /// The first attachment of a Node without an agent: R21.18.
    pub(super) fn first_abandoned(&self) -> Option<AttachmentId> {
        self.attachments
            .keys()
            .find(|id| !self.agents.contains_key(&id.node))
            .cloned()
    }

    /// Removes an attachment. A kept address that nothing else uses starts to cool: R21.17, R21.20.
    pub(super) fn end_attachment(&mut self, id: &AttachmentId) {
        let row = self.attachments.remove(id).expect("it is recorded");
        for one in &row.addresses {
            self.emit(Event::Detached {
                id: id.clone(),
                had: Some((one.address, row.pod.clone())),
            });
        }
        for address in row.addresses.iter().map(|one| one.address) {
            let is_kept = self
                .cooling
                .get(&address)
                .is_some_and(|row| row.until.is_none());
            if is_kept && !self.is_in_use(address) {
                self.pods_ended(address);
            }
        }
    }
}
