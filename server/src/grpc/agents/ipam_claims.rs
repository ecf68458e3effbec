//! Attaches the interfaces of VMs: those for which a Pod names an IPAMClaim, and those of a
//! migration's target.

use std::net::IpAddr;

use holdfast_bridge::pods::{PodView, Unserved};
use holdfast_k8s_objects::launcher::Launcher;
use holdfast_statemachine::address_user::UserKind;
use holdfast_statemachine::attachment::{Attach, AttachClaim};
use holdfast_statemachine::command::{Kubelet, ReservationId};
use holdfast_statemachine::{Action, Ledger, Name};

/// The interface of the Pod network, whose IP a guest does not see under KubeVirt's masquerade
/// binding.
const POD_INTERFACE: &str = "eth0";

/// An interface, with the claim and the VM of its Pod. It may have neither.
#[derive(Default)]
pub struct VmInterface {
    pub claim: Option<Name>,
    pub launcher: Option<Launcher>,
    /// Whether the sandbox already runs with the requested addresses.
    pub in_use: bool,
}

impl VmInterface {
    /// `None` if the Pod gets an IP of its own: without a claim, or if it already runs with another
    /// than its claim's.
    pub fn build_action(
        &self,
        ledger: &Ledger,
        pods: &PodView,
        attach: &Attach,
    ) -> Result<Option<Action>, Unserved> {
        let Some(claim) = &self.claim else {
            return self.check_not_migrating(pods, attach).map(|()| None);
        };
        let held = ledger.claim_addresses(&ReservationId::for_claim(&attach.pod.namespace, claim));
        if self.in_use
            && !attach
                .addresses
                .iter()
                .all(|address| held.contains(address))
        {
            return Ok(None);
        }

        let uid = pods.resolve_claim(&attach.pod.namespace, claim, &attach.network)?;
        if !self.in_use {
            let source = self.find_source(ledger, pods, attach);
            check_source_has_claimed_addresses(source.as_ref(), claim, &held)?;
            check_no_imported_vm(
                ledger,
                pods,
                attach,
                &held,
                source.as_ref().map(|(name, _)| name),
            )?;
        }

        let mut users = held
            .iter()
            .flat_map(|address| ledger.attachments_of(*address))
            .map(|(_, row)| &row.pod);
        let peer = users.find(|pod| {
            pods.find_launcher(pod)
                .is_some_and(|other| self.is_migrating_with(&other))
        });
        let migration_peer = peer.map(|pod| pod.uid.clone());
        Ok(Some(Action::AttachClaim(AttachClaim {
            attach: attach.clone(),
            claim: claim.clone(),
            uid,
            migration_peer,
        })))
    }

    pub fn is_migration_target(&self) -> bool {
        self.launcher
            .as_ref()
            .is_some_and(Launcher::is_migration_target)
    }

    /// The source of this target, with its IPs on the interface. If another IPAM allocated them, it
    /// has no attachment.
    fn find_source(
        &self,
        ledger: &Ledger,
        pods: &PodView,
        target: &Attach,
    ) -> Option<(Name, Vec<IpAddr>)> {
        let launcher = self
            .launcher
            .as_ref()
            .filter(|launcher| launcher.is_migration_target())?;
        let attached = ledger.tables().attachments().iter().find(|(id, row)| {
            (&id.interface, &row.network, &row.pod.namespace)
                == (&target.id.interface, &target.network, &target.pod.namespace)
                && pods
                    .find_launcher(&row.pod)
                    .is_some_and(|other| launcher.is_migration_target_of(&other))
        });

        attached
            .map(|(_, row)| {
                (
                    row.pod.name.clone(),
                    row.addresses
                        .iter()
                        .map(|attached| attached.address)
                        .collect(),
                )
            })
            .or_else(|| {
                pods.find_migration_source(&target.pod.namespace, launcher, &target.id.interface)
            })
    }

    /// Without a claim, a target would get another IP, and the guest would go on using one that is
    /// then freed.
    fn check_not_migrating(&self, pods: &PodView, target: &Attach) -> Result<(), Unserved> {
        let is_guest_interface = !self.in_use && &*target.id.interface != POD_INTERFACE;
        let launcher = self
            .launcher
            .as_ref()
            .filter(|launcher| is_guest_interface && launcher.is_migration_target());
        let source = launcher.and_then(|launcher| {
            pods.find_migration_source(&target.pod.namespace, launcher, &target.id.interface)
        });
        let Some((pod, addresses)) = source else {
            return Ok(());
        };

        Err(Unserved::Refused(format!(
            "the VM runs in Pod {pod} with {}, and cannot keep it in a migration without an IPAMClaim: set \
             \"allowPersistentIPs\": true in network {}, and migrate again",
            addresses[0], target.network
        )))
    }

    /// After a restore, the two Nodes of a migration report their running sandboxes in any order.
    fn is_migrating_with(&self, other: &Launcher) -> bool {
        let own = self.launcher.as_ref();
        own.is_some_and(|own| {
            own.is_migration_target_of(other) || (self.in_use && other.is_migration_target_of(own))
        })
    }
}

/// A guest goes on using its source's IPs. The bridge may be about to hand them over to the claim.
fn check_source_has_claimed_addresses(
    source: Option<&(Name, Vec<IpAddr>)>,
    claim: &Name,
    held: &[IpAddr],
) -> Result<(), Unserved> {
    let Some((pod, addresses)) = source else {
        return Ok(());
    };
    let Some(other) = addresses.iter().find(|address| !held.contains(address)) else {
        return Ok(());
    };

    Err(Unserved::NotYet(format!(
        "the VM runs in Pod {pod} with {other}, which is not the IP of IPAMClaim {claim}: see the claim's Events, or \
         restart the VM before it migrates"
    )))
}

/// A VM whose IP another IPAM allocated has no attachment, so the ledger alone would let a second
/// Pod have that IP.
fn check_no_imported_vm(
    ledger: &Ledger,
    pods: &PodView,
    attach: &Attach,
    held: &[IpAddr],
    source: Option<&Name>,
) -> Result<(), Unserved> {
    let is_fenced = |name: &Name| {
        let node = pods.find_node(&attach.pod.namespace, name);
        node.is_some_and(|node| {
            ledger
                .tables()
                .nodes()
                .get(&node)
                .is_none_or(|row| row.fenced || row.kubelet == Kubelet::OutOfService)
        })
    };

    for address in held {
        let is_attached = |name: &Name| {
            ledger
                .attachments_of(*address)
                .any(|(_, row)| row.pod.name == *name)
        };
        let other = ledger.users_naming(*address).find(|user| {
            user.kind == UserKind::VmPod
                && user.namespace == attach.pod.namespace
                && user.name != attach.pod.name
                && Some(&user.name) != source
                && !is_attached(&user.name)
                && !is_fenced(&user.name)
        });
        if let Some(user) = other {
            return Err(Unserved::NotYet(format!(
                "{address} is still in use by {user}"
            )));
        }
    }
    Ok(())
}
