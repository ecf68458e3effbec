//! Collects the existing allocations of IPAMClaims and Cilium policies, for adoption.

use std::net::IpAddr;
use std::sync::Arc;

use holdfast_k8s_client::Live;
use holdfast_k8s_objects::Kind;
use holdfast_k8s_objects::key::Key;
use holdfast_k8s_status::is_claim_unallocated;
use holdfast_k8s_translate::{self as translate, Accepted};
use holdfast_statemachine::adopt::{AdoptItem, AdoptedBy};
use holdfast_statemachine::command::{ReleaseReservation, ReservationId};
use holdfast_statemachine::{Action, Name, PoolId, address};

use super::claims::Claims;
use crate::gateway::cilium::{as_policy, find_selected_node, plan_egresses};
use crate::watch::SyncState;

impl Claims<'_> {
    /// The `status.ips` of the IPAMClaims on our networks, except of those that only wait for them.
    pub fn collect_from_ipam_claims(&self) -> Vec<AdoptItem> {
        let mut items = Vec::new();
        for (key, live) in self.cache.list(Kind::IpamClaim) {
            let Some(object) = live
                .object
                .as_ref()
                .ok()
                .filter(|_| !is_claim_unallocated(&live.status))
            else {
                continue;
            };
            let namespace = self.cache.namespace(&key.namespace);
            let translated =
                translate::translate(Accepted::default(), object, namespace.as_ref(), self.cache);
            let Some(Action::Reserve(reserve)) = translated
                .ok()
                .and_then(translate::Translated::into_first_action)
            else {
                continue;
            };
            for address in reserve.spec.fixed {
                let id = reserve.id.clone();
                let uid = reserve.uid.clone();
                let by = AdoptedBy::Ordinal {
                    id,
                    uid,
                    ordinal: 0,
                    pod: None,
                    pools: Vec::new(),
                };
                let pool = self
                    .find_pool(address)
                    .filter(|pool| reserve.spec.pools.contains(&pool.name));
                items.extend(pool.map(|pool| AdoptItem::Address { pool, address, by }));
            }
        }
        items
    }

    /// An IPAMClaim's entry in a pool's status, unless the claim is gone or shows other IPs. It
    /// protects the IP of a claim whose network is missing, or that waits for its other family.
    pub(super) fn build_ipam_claim_item(
        &self,
        pool: &PoolId,
        address: IpAddr,
        id: ReservationId,
    ) -> Option<AdoptItem> {
        let uid = match self.cache.get(&Key::owner_of(&id)) {
            Some(live) => {
                let listed = list_claim_addresses(&live);
                (listed.is_empty() || listed.contains(&address)).then(|| live.uid.clone())?
            }
            None => (self.cache.sync_state(Kind::IpamClaim) == Some(SyncState::Denied))
                .then(Name::default)?,
        };
        let by = AdoptedBy::Ordinal {
            id,
            uid,
            ordinal: 0,
            pod: None,
            pools: Vec::new(),
        };
        Some(AdoptItem::Address {
            pool: pool.clone(),
            address,
            by,
        })
    }

    /// Releases the reservations of IPAMClaims that were recreated, or got other IPs, since a
    /// backup. Their specs would replace the IPs of the present claims when the adoption ends.
    pub fn release_outdated_ipam_claims(&self) -> Vec<Action> {
        let release = |(key, live): (Key, Arc<Live>)| {
            let id = ReservationId::for_claim(&key.namespace, &key.name);
            let uid = self.ledger.recorded_uid(&key.object()?)?;
            let held = self.ledger.read(|ledger| ledger.claim_addresses(&id));
            let has_other_address = !is_claim_unallocated(&live.status)
                && list_claim_addresses(&live)
                    .iter()
                    .any(|it| !held.contains(it));
            // The IPs of a previous claim are otherwise set aside for its successor.
            has_other_address.then_some(Action::ReleaseReservation(ReleaseReservation { id, uid }))
        };
        self.cache
            .list(Kind::IpamClaim)
            .into_iter()
            .filter_map(release)
            .collect()
    }

    /// The IPs that Cilium policies name, each on the Node that its policy selects.
    pub fn collect_from_cilium_policies(&self) -> Vec<AdoptItem> {
        let lives = self.cache.list(Kind::CiliumPolicy);
        let policies = lives.iter().filter_map(|(_, live)| as_policy(live));
        let policies: Vec<_> = policies
            .filter(|it| it.spec.egress_gateway.address().is_some())
            .collect();
        self.ledger.read(|ledger| {
            let items = plan_egresses(ledger, &policies)
                .into_iter()
                .filter_map(|(policy, put)| {
                    let address = put.items[0]
                        .address
                        .filter(|it| policy.spec.egress_gateway.address() == Some(*it))?;
                    let placed = Vec::from_iter(
                        find_selected_node(ledger, policy).map(|node| (address, node)),
                    );
                    Some(AdoptItem::Egress {
                        put,
                        chosen: Vec::new(),
                        placed,
                    })
                });
            items.collect()
        })
    }
}

/// The valid IPs in a claim's `status.ips`.
fn list_claim_addresses(claim: &Live) -> Vec<IpAddr> {
    let listed = claim.status["ips"].as_array().into_iter().flatten();
    listed
        .filter_map(|text| address::parse(text.as_str()?.split('/').next()?).ok())
        .collect()
}
