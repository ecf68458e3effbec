//! `spec/29-floating-ips.md`.

use std::collections::BTreeSet;
use std::net::IpAddr;

use holdfast_statemachine::command::{Grant, ObjectId, Owner, PodOwner, ReservationId};
use holdfast_statemachine::floating::{Float, FloatingPlacement};
use holdfast_statemachine::row::{Holder, PodRef, RunningRow};
use holdfast_statemachine::{
    Barred, Event, Family, Name, Outcome, PoolId, PoolKind, Rejection, Source, Waiting,
};

use super::node::unknown;
use super::outcome::malformed;
use super::reservation::pod_ref;
use super::{Model, Verdict};
use crate::fixture::external;

impl Model {
    /// The first IPPool, while the agents are awaited: R16.43.
    pub(super) fn awaiting_pool(&self, pools: &[PoolId]) -> Option<Barred> {
        let pool = pools.iter().find(|it| it.kind == PoolKind::IpPool)?.clone();
        self.awaits_agents()
            .then_some(Barred::AwaitingAgents { pool })
    }

    /// The first ExternalIPPool that lacks the option `floating`: R29.2.
    pub(super) fn not_floating(&self, pools: &[PoolId]) -> Option<Barred> {
        let is_open = |pool: &PoolId| {
            pool.kind == PoolKind::IpPool
                || self.pool_options.get(pool).is_some_and(|it| it.is_floating)
        };
        pools
            .iter()
            .find(|pool| !is_open(pool))
            .map(|pool| Barred::NotFloating { pool: pool.clone() })
    }

    /// The overlap of the first pool that has no ranges in effect, for which a floating reservation
    /// waits: R29.20.
    pub(super) fn overlap_of_heir(&self, pools: &[PoolId]) -> Option<Waiting> {
        pools
            .iter()
            .filter(|pool| pool.kind == PoolKind::ExternalIpPool && self.clock.rules >= 6)
            .filter_map(|pool| self.pools.get(pool).filter(|row| row.ranges.is_empty()))
            .filter_map(|row| Some(row.waiting.clone()?.1))
            .find(|why| matches!(why, Waiting::PoolOverlap { .. }))
    }

    fn floats(&self, uid: &Name) -> bool {
        self.all_bound_where(|bound| bound.pod.uid == *uid).iter().any(|(id, _)| id.encoded_name().ends_with("@floating_ip"))
            || self.grants.values().any(|row| matches!(&row.holder, Holder::Pod { pod, .. } if pod.uid == *uid && pod.interface.as_deref() == Some("floating_ip")))
    }

    /// Deletes a Pod's record once it has neither a floating binding nor a floating IP: R29.7.
    pub(super) fn end_floating(&mut self, uid: &Name) {
        if !self.floats(uid) {
            self.floating.remove(uid);
        }
    }

    /// Binds a Pod or allocates its floating IPs, and records where it runs: R29.3 to R29.6.
    pub(super) fn float(&mut self, source: &Source, float: &Float) -> Verdict {
        let pod = &float.pod;
        if float.pools.is_empty() {
            return Err(malformed("pools"));
        }

        let grant = Grant {
            owner: Owner::Pod(pod.clone()),
            kind: PoolKind::ExternalIpPool,
            pools: float.pools.clone(),
            addresses: Vec::new(),
        };
        if pod.ordinal.is_some() {
            self.grant(source, &grant)?;
            if !self.floats(&pod.uid) {
                return Err(malformed("ordinal"));
            }
        }
        let before = self.placements_of(&pod.uid);
        if self.clock.rules >= 6 {
            self.float_for_life(source, float)?;
        } else if !self.floats(&pod.uid) {
            self.allocate_floating(source, float)?;
        }

        if let Some(node) = float.node.as_ref().filter(|_| self.floats(&pod.uid)) {
            self.locate(float, node);
        }

        // R29.25.
        let after = self.placements_of(&pod.uid);
        for ended in before.iter().filter(|it| !after.contains(it)) {
            self.emit(Event::FloatingUnplaced(ended.clone()));
        }
        for begun in after.iter().filter(|it| !before.contains(it)) {
            self.emit(Event::FloatingPlaced(begun.clone()));
        }
        Ok(Outcome::default())
    }

    fn placements_of(&self, uid: &Name) -> Vec<FloatingPlacement> {
        let place = |family| {
            let row = self.floating.get(uid).filter(|_| self.clock.rules >= 7)?;
            Some(FloatingPlacement {
                address: self.floating_ip(uid, family)?,
                pod: PodRef {
                    namespace: row.namespace.clone(),
                    name: row.name.clone(),
                    uid: uid.clone(),
                    container_id: None,
                    interface: None,
                },
                node: row.node.clone(),
            })
        };
        Family::ALL.into_iter().filter_map(place).collect()
    }

    /// Announces that the Pods of these addresses lose them: R29.26.
    pub(super) fn unplace_floating(&mut self, addresses: &[IpAddr]) {
        let all = self.floating.keys().flat_map(|uid| self.placements_of(uid));
        let ended: Vec<_> = all.filter(|it| addresses.contains(&it.address)).collect();
        for placement in ended {
            self.emit(Event::FloatingUnplaced(placement));
        }
    }

    /// Records a Pod's Node, sandbox and Pod IPs, and emits `Put` for a change: R29.6.
    fn locate(&mut self, float: &Float, node: &Name) {
        let pod = &float.pod;
        let old = self.floating.get(&pod.uid).cloned().unwrap_or_default();
        let mut row = old.clone();
        row.namespace = pod.namespace.clone();
        row.name = pod.name.clone();
        row.node = node.clone();
        row.pod_ips.clone_from(&float.pod_ips);
        row.sandbox.clone_from(&float.sandbox);
        if row != old {
            row.changed = self.clock.revision + 1;
        }
        if self.clock.rules >= 6 {
            row.namespace_labels.clone_from(&pod.namespace_labels);
        }

        if row != old {
            let stamp = self.emit(Event::Put(ObjectId::Pod(
                pod.namespace.clone(),
                pod.name.clone(),
            )));
            if row.node != old.node {
                row.placed = stamp;
            }
            self.floating.insert(pod.uid.clone(), row);
        }
    }

    fn floating_ordinal(&self, uid: &Name) -> Option<(ReservationId, u32)> {
        let all = self.all_bound_where(|bound| bound.pod.uid == *uid);
        all.into_iter().find(|(id, _)| id.is_floating())
    }

    /// A Pod's one floating IP of a family: R29.10.
    fn floating_ip(&self, uid: &Name, family: Family) -> Option<IpAddr> {
        let direct = self.grants.iter().find(|(address, row)| {
            Family::of(**address) == family
                && row.holder.is_floating()
                && matches!(&row.holder, Holder::Pod { pod, .. } if pod.uid == *uid)
        });
        self.floating_ordinal(uid)
            .and_then(|(id, ordinal)| self.pod_uses(&id, ordinal, family))
            .or(direct.map(|(address, _)| *address))
    }

    fn has_floating_ip(&self, uid: &Name) -> bool {
        Family::ALL
            .into_iter()
            .any(|family| self.floating_ip(uid, family).is_some())
    }

    /// Pins an address of its ordinal to a Pod, without an event: R29.10.
    pub(super) fn pin_silently(&mut self, at: (ReservationId, u32), uid: &Name, address: IpAddr) {
        let old = self.running.remove(&at).filter(|row| row.uid == *uid);
        let mut addresses = old.map_or_default(|row| row.addresses);
        addresses.retain(|other| Family::of(*other) != Family::of(address));
        addresses.push(address);
        addresses.sort_unstable();
        self.running.insert(
            at,
            RunningRow {
                uid: uid.clone(),
                addresses,
            },
        );
    }

    fn pin_to_pod(&mut self, pod: &PodOwner, addresses: &[IpAddr]) {
        let Some(at) = self
            .floating_ordinal(&pod.uid)
            .filter(|_| !addresses.is_empty())
        else {
            return;
        };
        for address in addresses {
            self.pin_silently(at.clone(), &pod.uid, *address);
        }
        self.emit(Event::Running {
            addresses: self.running[&at].addresses.clone(),
            id: at.0,
            ordinal: at.1,
            pod: pod_ref(pod),
        });
    }

    /// Pins to each bound Pod the floating IPs that it uses, at the raise to cluster version 6:
    /// R29.15.
    pub(super) fn pin_all(&mut self) {
        for (at, row) in self.ordinals.clone() {
            for family in Family::ALL.into_iter().filter(|_| at.0.is_floating()) {
                if let Some((bound, address)) =
                    row.pod.as_ref().zip(self.pod_uses(&at.0, at.1, family))
                {
                    self.pin_silently(at.clone(), &bound.pod.uid, address);
                }
            }
        }
    }

    /// Gives a Pod the floating IPs that it lacks, from its ordinal or else from the pools: R29.10
    /// to R29.14.
    fn float_for_life(&mut self, source: &Source, float: &Float) -> Result<(), Rejection> {
        let uid = &float.pod.uid;
        let at = self.floating_ordinal(uid);
        let spec = at.as_ref().and_then(|(id, ordinal)| {
            let spec = self.reservations[id].spec.clone()?;
            let is_same = Self::is_wanted(Some(&spec), *ordinal) && spec.pools == float.pools;
            (is_same && !self.adopting()).then_some((spec, *ordinal))
        });
        let pinned = at.as_ref().and_then(|at| self.running.get(at));
        let mut requests = [
            pinned.map_or_default(|row| row.addresses.clone()),
            float.addresses.clone(),
        ];
        if self.adopting() {
            requests.reverse();
        }

        let mut reserved = Vec::new();
        let mut rest = float.clone();
        rest.pools.clear();
        rest.addresses.clear();
        for family in Family::ALL {
            let asked = requests
                .concat()
                .into_iter()
                .find(|it| Family::of(*it) == family);
            let overrides = self.adopting() && at.is_some() && asked.is_some();
            let held = self.floating_ip(uid, family);
            if held.is_some() && (held == asked || !overrides) {
                continue;
            }

            let mut pools = float.pools.clone();
            pools.retain(|name| {
                self.pools.contains_key(&external(name)) && self.family(&external(name)) == family
            });
            let find_giver = |address| {
                pools
                    .iter()
                    .find(|name| self.gives(&external(name), address))
            };
            let mut of_ordinal = at.iter().flat_map(|(id, n)| {
                self.current(id, *n, family)
                    .into_iter()
                    .chain(self.former(id, *n, family))
            });
            let fitting = of_ordinal.find(|it| {
                asked.is_none_or(|asked| asked == *it) && (overrides || find_giver(*it).is_some())
            });
            reserved.extend(fitting);
            if fitting.is_some()
                || spec
                    .as_ref()
                    .is_some_and(|(spec, n)| spec.fixed_for(*n, family) == asked)
            {
                continue;
            }

            rest.addresses.extend(asked);
            if let Some(giver) = asked.and_then(find_giver) {
                rest.pools.push(giver.clone());
            } else if asked.is_some() {
                rest.pools.clone_from(&float.pools);
            } else if !self.adopting() {
                rest.pools.extend(pools);
            }
        }
        self.pin_to_pod(&float.pod, &reserved);

        if !self.has_floating_ip(uid)
            && rest.addresses.is_empty()
            && spec.is_none()
            && !self.adopting()
        {
            rest.pools.clone_from(&float.pools);
        }
        if rest.pools.is_empty() || (float.node.is_none() && !self.adopting()) {
            return Ok(());
        }
        match self.allocate_floating(source, &rest) {
            Err(rejection) if !self.has_floating_ip(uid) => Err(rejection),
            _ => Ok(()),
        }
    }

    /// The pools that select a Node. Each family must keep one: R29.13.
    fn pools_selecting(&self, pools: &[PoolId], node: &Name) -> Result<Vec<PoolId>, Rejection> {
        let labels = &self.nodes.get(node).ok_or(unknown("Node", node))?.labels;
        let mut left = pools.to_vec();
        left.retain(|pool| self.pools[pool].wanted.node_selector.matches(labels));

        let families = |pools: &[PoolId]| -> BTreeSet<Family> {
            pools.iter().map(|it| self.family(it)).collect()
        };
        if families(&left) == families(pools) {
            Ok(left)
        } else {
            Err(malformed("spec.nodeName"))
        }
    }

    /// Allocates floating IPs that no reservation provides: R29.5, R29.12.
    fn allocate_floating(&mut self, source: &Source, float: &Float) -> Result<(), Rejection> {
        let mut pools: Vec<PoolId> = float.pools.iter().map(|name| external(name)).collect();
        if let Some(pool) = pools.iter().find(|pool| !self.pools.contains_key(pool)) {
            return Err(unknown("ExternalIPPool", &pool.name));
        }
        if let Some(barred) = self.not_floating(&pools) {
            return Err(Rejection::Barred(barred));
        }

        let requested: Vec<Family> = float.addresses.iter().copied().map(Family::of).collect();
        if self.adopting()
            && pools
                .iter()
                .any(|pool| !requested.contains(&self.family(pool)))
        {
            return Err(Rejection::NotAdopted);
        }

        if self.clock.rules >= 6 && !self.adopting() {
            pools = self.pools_selecting(&pools, float.node.as_ref().expect("it is scheduled"))?;
        }

        let own = &float.pod;
        let grant = &Grant {
            owner: Owner::Pod(PodOwner {
                interface: Some("floating_ip".into()),
                ..own.clone()
            }),
            kind: PoolKind::ExternalIpPool,
            pools: float.pools.clone(),
            addresses: float.addresses.clone(),
        };
        if let Some((id, ordinal)) = self.floating_ordinal(&own.uid) {
            let before = self.addresses_of(&id, ordinal);
            let holder = Holder::Ordinal {
                id: id.clone(),
                ordinal,
                former: true,
            };
            self.grant_new((&holder, None), grant, &pools)?;

            let mut new = self.addresses_of(&id, ordinal);
            new.retain(|address| !before.contains(address));
            self.pin_to_pod(own, &new);
            if self.reservations[&id].spec.is_some() {
                self.begin_work(&id, true, None);
            }
            return Ok(());
        }

        let identity = float.identity.as_ref().map(|it| &it.name);
        let of_identity = self.identities.iter().filter(|(_, row)| {
            row.namespace == own.namespace && Some(&row.identity.name) == identity
        });
        for address in self
            .held_by_pod(&own.namespace, &own.name)
            .into_iter()
            .chain(of_identity.map(|(address, _)| *address))
        {
            if let Holder::Pod { pod, .. } = &self.grants[&address].holder
                && pod.uid != own.uid
            {
                return Err(Rejection::OtherPod { pod: pod.clone() });
            }
        }

        let holder = grant.owner.holder(source);
        self.grant_new((&holder, identity), grant, &pools)?;
        let Holder::Pod { pod, .. } = holder else {
            unreachable!("it is a Pod")
        };
        self.set_identity(&pod, float.identity.as_ref());
        Ok(())
    }
}
