//! `Float`, and the placement of floating IPs (`spec/29-floating-ips.md`).

use std::collections::HashMap;
use std::net::IpAddr;

use super::Ledger;
use super::derived::bindings::Ordinal;
use super::grants::{check_pod, check_request_limits};
use super::nodes::check_node_name;
use super::rejections::malformed;
use super::retained_pods::check_identity;
use crate::command::{Labels, ObjectId, ReservationId, ReserveSpec};
use crate::floating::{Float, FloatingIp, FloatingRow, Obstacle, PER_NODE_MAX};
use crate::row::Holder;
use crate::{
    Barred, Event, Family, Name, Outcome, PoolId, PoolKind, Rejection, Source, Waiting, rules,
};

/// Rejects a command that is malformed, whatever the ledger holds: R29.3.
fn check_float(float: &Float) -> Result<(), Rejection> {
    check_pod(&float.pod)?;
    check_request_limits(&float.pools, &float.addresses)?;
    check_request_limits(&[], &float.pod_ips)?;
    float.identity.iter().try_for_each(check_identity)?;
    float
        .node
        .iter()
        .try_for_each(|node| check_node_name("node", node))?;

    match &float.pod.ordinal {
        _ if float.pools.is_empty() => Err(malformed("pools", "", "at least one pool")),
        Some((id, _)) if !id.is_floating() => Err(malformed(
            "ordinal",
            id.encoded_name(),
            "a floating reservation",
        )),
        _ => Ok(()),
    }
}

impl Ledger {
    /// Whether tenants may take a pool's IPs as floating IPs.
    pub fn is_floating_pool(&self, pool: &PoolId) -> bool {
        self.tables()
            .pool_options()
            .get(pool)
            .is_some_and(|options| options.is_floating)
    }

    pub(super) fn find_closed_pool(&self, pools: &[PoolId]) -> Option<Barred> {
        let pool = pools
            .iter()
            .find(|pool| pool.kind == PoolKind::ExternalIpPool && !self.is_floating_pool(pool))?;
        Some(Barred::NotFloating { pool: pool.clone() })
    }

    /// Why a reservation gets no address from any of its pools: R5.4, R29.2, R29.20.
    pub(super) fn find_unusable_pools(
        &self,
        id: &ReservationId,
        spec: &ReserveSpec,
    ) -> Option<Waiting> {
        let named = spec.pools_for(id);
        let unknown: Vec<PoolId> = named
            .iter()
            .filter(|pool| !self.tables().pools().contains_key(pool))
            .cloned()
            .collect();
        if !unknown.is_empty() {
            return Some(Waiting::UnknownPool { pools: unknown });
        }

        let closed = self.find_closed_pool(&named).map(Waiting::Barred);
        closed.or_else(|| named.iter().find_map(|pool| self.find_pending_rename(pool)))
    }

    /// Why a floating pool has no ranges yet, if it may be about to inherit them: R29.20.
    fn find_pending_rename(&self, pool: &PoolId) -> Option<Waiting> {
        let row = self.tables().pools().get(pool)?;
        let (_, why) = row.waiting.as_ref()?;

        let may_inherit =
            pool.kind == PoolKind::ExternalIpPool && rules::inherits_deleted_pools(self.now.rules);
        let is_pending = row.ranges.is_empty() && matches!(why, Waiting::PoolOverlap { .. });
        (may_inherit && is_pending).then(|| why.clone())
    }

    /// Gives a Pod floating IPs unless it has them, and records where it runs: R29.3 to R29.6.
    pub(super) fn float_pod(
        &mut self,
        source: &Source,
        float: &Float,
    ) -> Result<Outcome, Rejection> {
        check_float(float)?;
        let pod = &float.pod;

        match &pod.ordinal {
            Some(at) if self.is_bindable(source, pod, &at.0, at.1) => {
                self.take_over_and_bind(source, pod, at, &float.pools)?;
            }
            _ if self.is_floating_pod(&pod.namespace, &pod.name, &pod.uid) => {}
            Some((id, _)) => {
                return Err(malformed(
                    "ordinal",
                    id.encoded_name(),
                    "that of the Pod's other bindings",
                ));
            }
            None if self.pins_floating_ips() => {}
            None => self.allocate_floating_ips(source, float, &float.pools, &float.addresses)?,
        }

        let before = self.list_floating_placements(&pod.uid);
        if self.pins_floating_ips() {
            self.complete_floating_ips(source, float)?;
        }

        if let Some(node) = &float.node
            && self.is_floating_pod(&pod.namespace, &pod.name, &pod.uid)
        {
            self.record_floating_pod(float, node);
        }
        self.emit_floating_changes(&pod.uid, &before);
        Ok(Outcome::default())
    }

    /// Records a Pod's Node, sandbox, Pod IPs and Namespace labels, if any has changed: R29.6.
    fn record_floating_pod(&mut self, float: &Float, node: &Name) {
        let pod = &float.pod;
        let namespace_labels = if rules::stores_floating_labels(self.now.rules) {
            pod.namespace_labels.clone()
        } else {
            Labels::new()
        };

        let old = self.tables().floating().get(&pod.uid);
        let on_node = old.filter(|row| row.node == *node);
        let in_sandbox =
            on_node.filter(|row| row.pod_ips == float.pod_ips && row.sandbox == float.sandbox);
        if in_sandbox.is_some_and(|row| row.namespace_labels == namespace_labels) {
            return;
        }

        let placed = on_node.map(|row| row.placed);
        let changed = in_sandbox.map(|row| row.changed);
        let stamp = self.emit(Event::Put(ObjectId::Pod(
            pod.namespace.clone(),
            pod.name.clone(),
        )));
        self.put(
            pod.uid.clone(),
            FloatingRow {
                namespace: pod.namespace.clone(),
                name: pod.name.clone(),
                node: node.clone(),
                pod_ips: float.pod_ips.clone(),
                sandbox: float.sandbox.clone(),
                placed: placed.unwrap_or(stamp),
                changed: changed.unwrap_or(stamp.revision),
                namespace_labels,
            },
        );
    }

    /// Call it after a Pod has lost a binding or an address: R29.7.
    pub(super) fn end_floating_if_unused(&mut self, uid: &Name) {
        if self
            .tables()
            .floating()
            .get(uid)
            .is_some_and(|row| !self.is_floating_pod(&row.namespace, &row.name, uid))
        {
            self.remove::<FloatingRow>(uid);
        }
    }

    /// Whether a Pod has floating IPs, or is bound to an ordinal that waits for them.
    pub fn is_floating_pod(&self, namespace: &Name, name: &Name, uid: &Name) -> bool {
        self.find_floating_binding(uid).is_some()
            || !self.list_floating_ips_of(namespace, name, uid).is_empty()
    }

    pub(super) fn find_floating_binding(&self, uid: &Name) -> Option<Ordinal> {
        let mut all = self.bindings_of(uid).into_iter().map(|(at, _)| at);
        all.find(|(id, _)| id.is_floating())
    }

    /// A Pod's floating IPs, IPv4 first.
    pub fn list_floating_ips_of(&self, namespace: &Name, name: &Name, uid: &Name) -> Vec<IpAddr> {
        let mut direct = self.list_direct_floating_ips(namespace, name, uid);
        let Some((id, ordinal)) = self.find_floating_binding(uid) else {
            return direct;
        };

        // A Pod keeps what it had before a StatefulSet adopted it: R29.10.
        if !self.pins_floating_ips() {
            direct.clear();
        }
        let find_address = |family| {
            self.address_used_by_pod(&id, ordinal, family)
                .or_else(|| direct.iter().copied().find(|ip| Family::of(*ip) == family))
        };
        Family::ALL.into_iter().filter_map(find_address).collect()
    }

    fn list_direct_floating_ips(&self, namespace: &Name, name: &Name, uid: &Name) -> Vec<IpAddr> {
        let own = self
            .pod_grants(namespace, name)
            .into_iter()
            .filter(|(_, row)| {
                row.pool.kind == PoolKind::ExternalIpPool
                    && row.holder.is_floating()
                    && matches!(&row.holder, Holder::Pod { pod, .. } if pod.uid == *uid)
            });
        own.map(|(address, _)| address).collect()
    }

    /// The floating IPs of all scheduled Pods, in the order of their epochs: R29.8, R29.9.
    pub fn list_floating_ips(&self) -> Vec<FloatingIp<'_>> {
        self.place_floating_ips(self.tables().floating().iter())
    }

    /// The part of [`Ledger::list_floating_ips`] that is of the Pods on one Node.
    pub fn list_floating_ips_on(&self, node: &Name) -> Vec<FloatingIp<'_>> {
        let uids = self.derived().floating_pods_by_node.get(node);
        let pods = self.tables().floating();
        self.place_floating_ips(uids.into_iter().flatten().map(|uid| (uid, &pods[uid])))
    }

    /// The scheduled Pod with floating IPs that holds or uses an address.
    pub fn find_floating_pod(&self, address: IpAddr) -> Option<&FloatingRow> {
        let pod = match self.tables().grants().get(&address)?.holder {
            Holder::Pod { pod, .. } => pod,
            _ => self.pod_using(address)?,
        };
        self.tables().floating().get(&pod.uid)
    }

    /// `pods` must have all Pods of each of their Nodes, because those share its capacity.
    fn place_floating_ips<'a>(
        &self,
        pods: impl Iterator<Item = (&'a Name, &'a FloatingRow)>,
    ) -> Vec<FloatingIp<'a>> {
        let mut all = Vec::new();
        for (uid, pod) in pods {
            for address in self.list_floating_ips_of(&pod.namespace, &pod.name, uid) {
                all.extend(
                    self.tables()
                        .grants()
                        .get(&address)
                        .map(|grant| FloatingIp {
                            address,
                            uid,
                            pod,
                            placed: std::cmp::max_by_key(pod.placed, grant.stamp, |stamp| {
                                stamp.revision
                            }),
                            obstacle: self.find_hosting_blocker(&grant.pool, &pod.node),
                            pool: grant.pool,
                        }),
                );
            }
        }
        all.sort_unstable_by_key(|ip| (ip.placed.revision, ip.address));

        let mut loads = HashMap::<&Name, usize>::new();
        for ip in all.iter_mut().filter(|ip| ip.obstacle.is_none()) {
            let load = loads.entry(&ip.pod.node).or_default();
            *load += 1;
            ip.obstacle = (*load > PER_NODE_MAX).then_some(Obstacle::AtCapacity);
        }
        all
    }

    fn find_hosting_blocker(&self, pool: &PoolId, node: &Name) -> Option<Obstacle> {
        let tables = self.tables();
        match (tables.pools().get(pool), tables.nodes().get(node)) {
            _ if !self.is_floating_pool(pool) => Some(Obstacle::NotFloating),
            (None, _) => Some(Obstacle::NotFloating),
            (_, None) => Some(Obstacle::NodeGone),
            (Some(pool), Some(node)) if pool.wanted.node_selector.matches(&node.labels) => None,
            (Some(_), Some(_)) => Some(Obstacle::SelectorMismatch),
        }
    }
}
