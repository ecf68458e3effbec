//! The addresses of IPAMClaims, and the Pods that use them (`spec/26-ipam-claims.md`).

use std::net::IpAddr;

use super::Ledger;
use super::rejections::unknown;
use crate::Family;
use crate::attachment::{AttachClaim, AttachmentId, AttachmentRow, InterfaceAddress};
use crate::object::ReservationId;
use crate::outcome::{Outcome, Rejection};

/// Whether an attachment is that of the other Pod in the command's live migration: R26.6.
fn is_migration_peer(command: &AttachClaim, other: &AttachmentId, row: &AttachmentRow) -> bool {
    let AttachClaim {
        attach,
        migration_peer,
        ..
    } = command;
    migration_peer.as_ref() == Some(&row.pod.uid)
        && row.pod.uid != attach.pod.uid
        && other.node != attach.id.node
        && row.pod.namespace == attach.pod.namespace
        && row.network == attach.network
}

impl Ledger {
    /// A claim's current addresses, IPv4 first.
    pub fn claim_addresses(&self, id: &ReservationId) -> Vec<IpAddr> {
        Family::ALL
            .into_iter()
            .filter_map(|family| self.current_address(id, 0, family))
            .collect()
    }

    /// Attaches a Pod to the addresses of its IPAMClaim, and allocates nothing: R26.3.
    pub(super) fn attach_claim(&mut self, command: &AttachClaim) -> Result<Outcome, Rejection> {
        self.record_attachment(&command.attach, |ledger| {
            ledger.find_claimed_addresses(command)
        })
    }

    /// The claim's addresses in the families of the listed pools, if the Pod may use them: R26.4 to
    /// R26.6.
    fn find_claimed_addresses(
        &self,
        command: &AttachClaim,
    ) -> Result<Vec<InterfaceAddress>, Rejection> {
        let AttachClaim {
            attach, claim, uid, ..
        } = command;
        let pools = self.resolve_attachment_pools(attach)?;

        // A Pod uses only a claim of its own Namespace, and not another claim of the same name:
        // R26.4.
        let id = ReservationId::for_claim(&attach.pod.namespace, claim);
        if self
            .tables()
            .reservations()
            .get(&id)
            .is_none_or(|row| row.uid != *uid)
        {
            return Err(unknown("IPAMClaim", claim));
        }

        let mut addresses = Vec::new();
        for family in Family::ALL
            .into_iter()
            .filter(|family| !self.pools_of_family(&pools, *family).is_empty())
        {
            let Some(address) = self.current_address(&id, 0, family) else {
                return Err(Rejection::Unreserved {
                    waiting: self.recorded_waiting(&id),
                    id,
                    ordinal: 0,
                });
            };
            if self.find_pool_containing(&pools, address).is_none() {
                return Err(Rejection::AddressOutside { address, pools });
            }
            addresses.push(address);
        }

        // Nothing is allocated here, so a Pod can request only the claim's addresses: R26.3, R26.5.
        if !attach
            .addresses
            .iter()
            .all(|requested| addresses.contains(requested))
        {
            let grant = self
                .tables()
                .grants()
                .get(&addresses[0])
                .expect("the claim holds it");
            return Err(Rejection::OwnerHolds {
                owner: grant.holder,
                address: addresses[0],
                pool: grant.pool,
            });
        }

        // A command has at most one peer, so at most two Pods have an address: R26.6.
        for address in &addresses {
            self.check_no_other_user(attach, *address, |other, row| {
                is_migration_peer(command, other, row)
            })?;
        }

        addresses
            .into_iter()
            .map(|address| self.to_interface_address(address))
            .collect()
    }
}
