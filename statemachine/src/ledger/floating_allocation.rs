//! Gives a Pod its floating IPs, once and for its whole life (R29.5, R29.10 to R29.14).

use std::net::IpAddr;

use super::Ledger;
use super::derived::bindings::Ordinal;
use super::rejections::{malformed, unknown};
use super::returning::Claimant;
use super::tenants::Tenant;
use crate::command::{Owner, PodOwner};
use crate::floating::{Float, find_of_family};
use crate::holder::FLOATING_INTERFACE;
use crate::row::{Holder, RunningRow};
use crate::{Event, Family, Name, PoolId, PoolKind, Rejection, Source, rules};

impl Ledger {
    /// Whether the ledger stores which floating IPs each Pod has, so that they never change.
    pub(crate) fn pins_floating_ips(&self) -> bool {
        rules::pins_floating_ips(self.now.rules)
    }

    /// Whether a `Float` needs addresses that no reservation has or waits for: R29.12.
    pub fn needs_unreserved_floating_ips(&self, float: &Float) -> bool {
        self.pins_floating_ips() && !self.plan_floating_ips(float).pools.is_empty()
    }

    /// Gives a Pod a floating IP of each family that it asks for and lacks: R29.10, R29.13.
    pub(super) fn complete_floating_ips(
        &mut self,
        source: &Source,
        float: &Float,
    ) -> Result<(), Rejection> {
        let pod = &float.pod;
        let plan = self.plan_floating_ips(float);
        self.record_floating_ips(pod, &plan.reserved);

        // The Node decides between the pools, unless the Pod has its addresses from another ledger.
        let is_due = float.node.is_some() || self.is_adopting();
        if plan.pools.is_empty() || !is_due {
            return Ok(());
        }

        let allocated = self.allocate_floating_ips(source, float, &plan.pools, &plan.requested);

        // A family that is unavailable must not keep the other from following the Pod's sandbox.
        let held = self.list_floating_ips_of(&pod.namespace, &pod.name, &pod.uid);
        if held.is_empty() { allocated } else { Ok(()) }
    }

    /// Allocates an address of each family of these pools, or changes nothing: R29.5, R29.12.
    pub(super) fn allocate_floating_ips(
        &mut self,
        source: &Source,
        float: &Float,
        pools: &[Name],
        requested: &[IpAddr],
    ) -> Result<(), Rejection> {
        let mut pools = self.resolve_pools(PoolKind::ExternalIpPool, pools)?;
        if let Some(barred) = self.find_closed_pool(&pools) {
            return Err(Rejection::Barred(barred));
        }

        if self.is_adopting() {
            // An address that seems free during an adoption may be in use: R16.7.
            let is_requested = |pool: &PoolId| {
                let family = self.family_of(pool);
                family.is_some_and(|family| find_of_family(requested, family).is_some())
            };
            if !pools.iter().all(is_requested) {
                return Err(Rejection::NotAdopted);
            }
        } else if let Some(node) = &float.node
            && self.pins_floating_ips()
        {
            pools = self.select_pools_for_node(&pools, node)?;
        }

        match self.find_floating_binding(&float.pod.uid) {
            Some(at) => self.allocate_to_ordinal(&float.pod, at, &pools, requested),
            None => self.allocate_to_pod(source, float, &pools, requested),
        }
    }

    /// The pools that select a Node. Each family must keep one: R29.13.
    fn select_pools_for_node(
        &self,
        pools: &[PoolId],
        node: &Name,
    ) -> Result<Vec<PoolId>, Rejection> {
        let tables = self.tables();
        let row = tables.nodes().get(node);
        let labels = &row.ok_or_else(|| unknown("Node", node))?.labels;

        let mut selecting = pools.to_vec();
        selecting.retain(|pool| tables.pools()[pool].wanted.node_selector.matches(labels));

        let has_no_substitute = |pool: &&PoolId| {
            let family = self.family_of(pool);
            selecting
                .iter()
                .all(|other| self.family_of(other) != family)
        };
        if let Some(pool) = pools.iter().find(has_no_substitute) {
            let why = format!(
                "{pool}'s nodeSelector does not select the Node: give the Pod the same selector"
            );
            return Err(malformed("spec.nodeName", node, &why));
        }
        Ok(selecting)
    }

    /// The addresses are previous ones of the ordinal. So they are released after the Pod (R6.1),
    /// unless the spec comes to want them (R5.11).
    fn allocate_to_ordinal(
        &mut self,
        pod: &PodOwner,
        (id, ordinal): Ordinal,
        pools: &[PoolId],
        requested: &[IpAddr],
    ) -> Result<(), Rejection> {
        let claimant = Claimant {
            holder: &Holder::Ordinal {
                id: id.clone(),
                ordinal,
                former: true,
            },
            tenant: Some(Tenant {
                namespace: &pod.namespace,
                labels: &pod.namespace_labels,
            }),
            identity: None,
        };
        let outcome = self.allocate_for_new_owner(claimant, pools, requested)?;

        let addresses: Vec<IpAddr> = outcome.granted.iter().map(|run| run.first).collect();
        self.record_floating_ips(pod, &addresses);

        if self.tables().reservations()[&id].spec.is_some() {
            self.reconcile_reservation(&id, None);
        }
        Ok(())
    }

    fn allocate_to_pod(
        &mut self,
        source: &Source,
        float: &Float,
        pools: &[PoolId],
        requested: &[IpAddr],
    ) -> Result<(), Rejection> {
        // The bridge decides when the other Pod is released.
        let pod = float.pod.to_pod_ref();
        let identity = float.identity.as_ref();
        let same_name = self
            .pod_grants(&pod.namespace, &pod.name)
            .into_iter()
            .find_map(|(_, row)| match row.holder {
                Holder::Pod { pod: other, .. } if other.uid != pod.uid => Some(other),
                _ => None,
            });
        if let Some(other) =
            same_name.or_else(|| self.find_other_pod_with_identity(&pod, identity?))
        {
            return Err(Rejection::OtherPod { pod: other });
        }

        let owner = Owner::Pod(PodOwner {
            interface: Some(FLOATING_INTERFACE.into()),
            ..float.pod.clone()
        });
        let claimant = Claimant {
            holder: &owner.holder(source),
            tenant: Tenant::from_owner(&owner),
            identity: identity.map(|identity| &identity.name),
        };
        self.allocate_for_new_owner(claimant, pools, requested)?;
        self.set_identity(&pod, identity);
        Ok(())
    }

    /// Stores that a bound Pod has these addresses of its ordinal, beside those of other families.
    fn record_floating_ips(&mut self, pod: &PodOwner, new: &[IpAddr]) {
        if new.is_empty() {
            return;
        }
        let Some(at) = self.find_floating_binding(&pod.uid) else {
            return;
        };

        let old = self.reported_addresses(&at, &pod.uid);
        let choose = |family| find_of_family(new, family).or(find_of_family(old, family));
        let addresses: Vec<IpAddr> = Family::ALL.into_iter().filter_map(choose).collect();

        self.emit(Event::Running {
            id: at.0.clone(),
            ordinal: at.1,
            pod: pod.to_pod_ref(),
            addresses: addresses.clone(),
        });
        let uid = pod.uid.clone();
        self.put(at, RunningRow { uid, addresses });
    }

    /// Stores the floating IPs that R7.8 derives for each bound Pod: R29.15. Call it just before
    /// the cluster version rises to one that derives none.
    pub(super) fn record_derived_floating_ips(&mut self) {
        let tables = self.tables();
        let floating = tables.reservations().keys().filter(|id| id.is_floating());
        let ordinals = floating.flat_map(|id| {
            tables
                .ordinals()
                .range((id.clone(), 0)..=(id.clone(), u32::MAX))
        });
        let bindings: Vec<_> = ordinals
            .filter_map(|(at, row)| Some((at, row.pod?.pod)))
            .collect();

        for (at, pod) in bindings {
            let addresses = self.list_floating_ips_of(&pod.namespace, &pod.name, &pod.uid);
            if !addresses.is_empty() {
                let uid = pod.uid;
                self.put(at, RunningRow { uid, addresses });
            }
        }
    }
}
