//! The addresses of IPAMClaims, and the Pods that use them (`spec/26-ipam-claims.md`).

use std::net::IpAddr;

use super::Ledger;
use super::rejections::unknown;
use crate::Family;
use crate::attachment::{AttachClaim, AttachmentId, AttachmentRow, InterfaceAddress};
use crate::object::StatefulSetId;
use crate::outcome::{Outcome, Rejection};

impl Ledger {
    /// A claim's current addresses, IPv4 first.
    pub fn claim_addresses(&self, id: &StatefulSetId) -> Vec<IpAddr> {
        Family::ALL.into_iter().filter_map(|family| self.current_address(id, 0, family)).collect()
    }

    /// R26.3
    pub(super) fn attach_claim(&mut self, command: &AttachClaim) -> Result<Outcome, Rejection> {
        self.record_attachment(&command.attach, |ledger| ledger.find_claimed_addresses(command))
    }

    /// R26.4 to R26.6
    fn find_claimed_addresses(&self, command: &AttachClaim) -> Result<Vec<InterfaceAddress>, Rejection> {
        let AttachClaim { attach, claim, uid, migration_peer } = command;
        let pools = self.resolve_attachment_pools(attach)?;
        let id = StatefulSetId::for_claim(&attach.pod.namespace, claim);
        if self.tables().reservations().get(&id).is_none_or(|row| row.uid != *uid) {
            return Err(unknown("IPAMClaim", claim));
        }
        let mut addresses = Vec::new();
        for family in Family::ALL.into_iter().filter(|family| !self.pools_of_family(&pools, *family).is_empty()) {
            let Some(address) = self.current_address(&id, 0, family) else {
                return Err(Rejection::Unreserved { waiting: self.recorded_waiting(&id), id, ordinal: 0 });
            };
            if self.find_pool_containing(&pools, address).is_none() {
                return Err(Rejection::AddressOutside { address, pools });
            }
            addresses.push(address);
        }
        if !attach.addresses.iter().all(|requested| addresses.contains(requested)) {
            let grant = self.tables().grants().get(&addresses[0]).expect("the claim holds it");
            return Err(Rejection::OwnerHolds { owner: grant.holder, address: addresses[0], pool: grant.pool });
        }
        let is_peer = |other: &AttachmentId, row: &AttachmentRow| {
            migration_peer.as_ref() == Some(&row.pod.uid)
                && row.pod.uid != attach.pod.uid
                && other.node != attach.id.node
                && (&row.pod.namespace, &row.network) == (&attach.pod.namespace, &attach.network)
        };
        addresses.iter().try_for_each(|address| self.check_no_other_user(attach, *address, is_peer))?;
        addresses.into_iter().map(|address| self.to_interface_address(address)).collect()
    }
}
