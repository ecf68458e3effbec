//! Collects the existing allocations of IPAMClaims and Cilium policies, for adoption.

use std::sync::Arc;

use holdfast_k8s_client::Live;
use holdfast_k8s_objects::Kind;
use holdfast_k8s_objects::key::Key;
use holdfast_k8s_status::is_claim_unallocated;
use holdfast_k8s_translate::{self as translate, Accepted};
use holdfast_statemachine::Action;
use holdfast_statemachine::adopt::{AdoptItem, AdoptedBy};
use holdfast_statemachine::command::{ReleaseReservation, StatefulSetId};

use super::claims::Claims;
use crate::gateway::cilium::{as_policy, find_selected_node, plan_egresses};
use crate::ledger::Ledger;

impl<L: Ledger> Claims<'_, L> {
    /// The `status.ips` of the IPAMClaims on our networks, except of those that only wait for them.
    pub fn collect_from_ipam_claims(&self) -> Vec<AdoptItem> {
        let mut items = Vec::new();
        for (key, live) in self.cache.list(Kind::IpamClaim) {
            let Some(object) = live.object.as_ref().ok().filter(|_| !is_claim_unallocated(&live.status)) else {
                continue;
            };
            let namespace = self.cache.namespace(&key.namespace);
            let translated = translate::translate_among(Accepted::default(), object, namespace.as_ref(), self.cache);
            let Some(Action::Reserve(reserve)) = translated.ok().and_then(|it| it.action) else { continue };
            for address in reserve.spec.fixed {
                let (id, uid) = (reserve.id.clone(), reserve.uid.clone());
                let by = AdoptedBy::Ordinal { id, uid, ordinal: 0, pod: None, pools: Vec::new() };
                let pool = self.find_pool(address).filter(|pool| reserve.spec.pools.contains(&pool.name));
                items.extend(pool.map(|pool| AdoptItem::Address { pool, address, by }));
            }
        }
        items
    }

    /// Releases the reservations of IPAMClaims that were recreated since a backup. Their specs would replace the IPs of
    /// the present claims when the adoption ends.
    pub fn release_recreated_ipam_claims(&self) -> Vec<Action> {
        let release = |(key, live): (Key, Arc<Live>)| {
            let uid = self.ledger.recorded_uid(&key.object()?).filter(|uid| *uid != live.uid)?;
            let id = StatefulSetId::for_claim(&key.namespace, &key.name);
            Some(Action::ReleaseReservation(ReleaseReservation { id, uid }))
        };
        self.cache.list(Kind::IpamClaim).into_iter().filter_map(release).collect()
    }

    /// The IPs that Cilium policies name, each on the Node that its policy selects.
    pub fn collect_from_cilium_policies(&self) -> Vec<AdoptItem> {
        let lives = self.cache.list(Kind::CiliumPolicy);
        let policies: Vec<_> = lives.iter().filter_map(|(_, live)| as_policy(live)).collect();
        self.ledger.read(|ledger| {
            let items = plan_egresses(ledger, &policies).into_iter().filter_map(|(policy, put)| {
                let address = put.items[0].address.filter(|it| policy.spec.egress_gateway.address() == Some(*it))?;
                let placed = Vec::from_iter(find_selected_node(ledger, policy).map(|node| (address, node)));
                Some(AdoptItem::Egress { put, chosen: Vec::new(), placed })
            });
            items.collect()
        })
    }
}
