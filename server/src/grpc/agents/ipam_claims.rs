//! Attaches the interfaces for which a Pod names an IPAMClaim.

use holdfast_bridge::pods::{PodView, Unserved};
use holdfast_k8s_objects::launcher::Launcher;
use holdfast_statemachine::attachment::{Attach, AttachClaim};
use holdfast_statemachine::command::StatefulSetId;
use holdfast_statemachine::{Action, Ledger, Name, rules};

pub struct ClaimedInterface {
    pub claim: Name,
    pub launcher: Option<Launcher>,
    /// Whether the sandbox already runs with the requested addresses.
    pub in_use: bool,
}

impl ClaimedInterface {
    /// Below cluster version 3, the Pod gets an IP of its own. So does one that already runs with another than its claim's.
    pub fn build_action(&self, ledger: &Ledger, pods: &PodView, attach: Attach) -> Result<Action, Unserved> {
        let held = ledger.claim_addresses(&StatefulSetId::for_claim(&attach.pod.namespace, &self.claim));
        let has_other_address = self.in_use && !attach.addresses.iter().all(|address| held.contains(address));
        if has_other_address || !rules::supports_ipam_claims(ledger.tables().clock().rules) {
            return Ok(Action::Attach(attach));
        }
        let uid = pods.resolve_claim(&attach.pod.namespace, &self.claim, &attach.network)?;
        let mut users = held.iter().flat_map(|address| ledger.attachments_of(*address)).map(|(_, row)| &row.pod);
        let peer = users.find(|pod| pods.find_launcher(pod).is_some_and(|other| self.is_migrating_with(&other)));
        let migration_peer = peer.map(|pod| pod.uid.clone());
        if migration_peer.is_none() && !self.in_use && self.is_migration_target() {
            self.check_source_has_no_other_address(ledger, pods, &attach)?;
        }
        Ok(Action::AttachClaim(AttachClaim { attach, claim: self.claim.clone(), uid, migration_peer }))
    }

    pub fn is_migration_target(&self) -> bool {
        self.launcher.as_ref().is_some_and(Launcher::is_migration_target)
    }

    /// A VM that started before its claim was served has its Pod's own IP, and would go on using it once that is freed.
    fn check_source_has_no_other_address(
        &self,
        ledger: &Ledger,
        pods: &PodView,
        target: &Attach,
    ) -> Result<(), Unserved> {
        let source = ledger.tables().attachments().iter().find(|(id, row)| {
            (&id.interface, &row.network, &row.pod.namespace)
                == (&target.id.interface, &target.network, &target.pod.namespace)
                && pods.find_launcher(&row.pod).is_some_and(|other| self.is_migrating_with(&other))
        });
        let Some((_, row)) = source else { return Ok(()) };
        Err(Unserved::Refused(format!(
            "the VM runs in Pod {} with {}, which is not the IP of IPAMClaim {}: restart the VM before it migrates",
            row.pod.name, row.addresses[0].address, self.claim
        )))
    }

    /// After a restore, the two Nodes of a migration report their running sandboxes in any order.
    fn is_migrating_with(&self, other: &Launcher) -> bool {
        let own = self.launcher.as_ref();
        own.is_some_and(|own| own.is_migration_target_of(other) || (self.in_use && other.is_migration_target_of(own)))
    }
}
