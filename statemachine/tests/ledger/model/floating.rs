//! `spec/29-floating-ips.md`.

use holdfast_statemachine::command::{Grant, ObjectId, Owner, PodOwner};
use holdfast_statemachine::floating::Float;
use holdfast_statemachine::row::Holder;
use holdfast_statemachine::{
    Barred, Event, Family, Name, Outcome, PoolId, PoolKind, Rejection, Source,
};

use super::node::unknown;
use super::outcome::malformed;
use super::{Model, Verdict};
use crate::fixture::external;

impl Model {
    /// R29.2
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

    fn floats(&self, uid: &Name) -> bool {
        self.all_bound_where(|bound| bound.pod.uid == *uid).iter().any(|(id, _)| id.name.ends_with("@floating_ip"))
            || self.grants.values().any(|row| matches!(&row.holder, Holder::Pod { pod, .. } if pod.uid == *uid && pod.interface.as_deref() == Some("floating_ip")))
    }

    /// R29.7
    pub(super) fn end_floating(&mut self) {
        let mut rows = std::mem::take(&mut self.floating);
        rows.retain(|uid, _| self.floats(uid));
        self.floating = rows;
    }

    /// R29.3 to R29.6
    pub(super) fn float(&mut self, source: &Source, float: &Float) -> Verdict {
        let pod = &float.pod;
        if float.pools.is_empty() {
            return Err(malformed("pools"));
        }

        let mut grant = Grant {
            owner: Owner::Pod(pod.clone()),
            kind: PoolKind::ExternalIpPool,
            pools: float.pools.clone(),
            addresses: Vec::new(),
        };
        if pod.ordinal.is_some() {
            self.grant(source, &grant)?;
        } else if !self.floats(&pod.uid) {
            grant.owner = Owner::Pod(PodOwner {
                interface: Some("floating_ip".into()),
                ..pod.clone()
            });
            grant.addresses.clone_from(&float.addresses);
            self.float_alone(source, float, &grant)?;
        }
        if !self.floats(&pod.uid) {
            return Err(malformed("ordinal"));
        }

        let mut row = self.floating.get(&pod.uid).cloned().unwrap_or_default();
        if let Some(node) = float.node.clone().filter(|node| {
            (node, &float.pod_ips, &float.sandbox) != (&row.node, &row.pod_ips, &row.sandbox)
        }) {
            let stamp = self.emit(Event::Put(ObjectId::Pod(
                pod.namespace.clone(),
                pod.name.clone(),
            )));
            row.namespace = pod.namespace.clone();
            row.name = pod.name.clone();
            row.pod_ips.clone_from(&float.pod_ips);
            row.sandbox.clone_from(&float.sandbox);
            row.changed = self.clock.revision;
            if std::mem::replace(&mut row.node, node) != row.node {
                row.placed = stamp;
            }
            self.floating.insert(pod.uid.clone(), row);
        }
        Ok(Outcome::default())
    }

    /// R29.5
    fn float_alone(
        &mut self,
        source: &Source,
        float: &Float,
        grant: &Grant,
    ) -> Result<(), Rejection> {
        let pools: Vec<PoolId> = float.pools.iter().map(|name| external(name)).collect();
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

        let own = &float.pod;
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
