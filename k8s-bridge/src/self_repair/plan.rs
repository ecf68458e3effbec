//! Decides how a replica gets a usable volume. There is no I/O and no clock here.
//!
//! Before a PVC is deleted, its volume is retained, and labelled with the member's ID. So the move
//! can be undone for as long as that ID is a member: the labelled volume is the replica's
//! *original*, and any other is a *replacement* that has never voted. Everything follows from the
//! objects, so the next leader continues where this one has stopped.
//!
//! A PVC that somebody else has deleted is their decision. Its volume is only *kept*, for a new PVC
//! that gets no other.

use std::time::Duration;

use k8s_openapi::api::core::v1::{PersistentVolume, PersistentVolumeClaim, Pod};
use kube::ResourceExt;

use super::label::{Label, Role, Spent, has_role};
use super::snapshot::{Snapshot, find_scheduled_node, is_ready};
use super::volume::{
    LocalVolume, bound_volume_name, find_claim_uid, find_node_pin, fits_claim, has_provisioner,
    is_provisioned, is_retained, uses_local_storage,
};

/// This is short, because a move can be undone, and the next drain waits for it.
const NODE_ABSENCE: Duration = Duration::from_secs(15);
/// The time in which Kubernetes binds a PVC, if it can.
const BINDING_TIMEOUT: Duration = Duration::from_secs(20);
/// The time in which a replica must start on a replacement.
const START_TIMEOUT: Duration = Duration::from_secs(90);
/// The same while its Node still pulls the image or mounts the volume.
const CREATION_TIMEOUT: Duration = Duration::from_mins(5);
/// How often one repair may delete a Pod with its PVC, each of which can leave a retained volume.
/// The last deletion is saved for the return to the original.
pub(super) const DELETIONS_MAX: u8 = 7;

/// What Raft knows of a member.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Member {
    /// Its name, which is that of its Pod.
    pub name: String,
    /// Its ID. Only the leader knows that for sure, and not while two namesakes vote.
    pub id: Option<u64>,
    /// Whether nothing has answered the leader at its address for the grace period.
    pub is_unreachable: bool,
}

/// One write to the API server. None deletes a volume or its data.
#[derive(Clone, Debug, PartialEq)]
pub(super) enum Step {
    /// Sets a volume's reclaim policy to `Retain`, and sets or removes its label.
    Retain {
        volume: String,
        label: Option<Label>,
    },
    /// Lets the next PVC of the same name bind to a released volume.
    Reserve {
        volume: String,
    },
    CreateVolume(Box<PersistentVolume>),
    /// A dry run. If the PVC may not be deleted, each retry would otherwise delete another Pod.
    CheckClaimDeletion,
    /// The StatefulSet controller recreates a missing PVC together with its Pod.
    DeletePod,
    DeleteClaim,
}

impl Step {
    /// Any replica may give a volume back, which can restore a lost quorum and harms nothing.
    pub(super) fn needs_leader(&self) -> bool {
        !matches!(self, Step::Reserve { .. })
    }
}

#[derive(Clone, Debug, PartialEq)]
pub(super) enum Plan {
    /// The replica has a usable volume, or Kubernetes is about to act.
    Wait,
    Blocked(String),
    /// Takes the steps in order, once they have been planned for the time `after`.
    Act {
        steps: Vec<Step>,
        after: Duration,
        note: String,
    },
}

pub(super) fn plan_repair(member: &Member, pod: &Pod, objects: &Snapshot) -> Plan {
    let Some(claim) = objects.find_claim(pod) else {
        // This finishes a deletion, and cannot repeat: the next Pod is created after its PVC.
        let is_stranded = member.is_unreachable && find_scheduled_node(pod).is_none();
        return if is_stranded {
            plan_pod_deletion(member)
        } else {
            Plan::Wait
        };
    };

    let list_labelled = |role| {
        objects.list_volumes_of(claim).filter(move |volume| {
            Label::read(volume)
                .is_some_and(|label| label.role == role && Some(label.member) == member.id)
        })
    };
    // 0.5.0 counted no deletions, and also gave this label to the volumes of PVCs that others had
    // deleted. With local storage, only self-repair moves a replica.
    let was_left_by_repair = |volume: &&PersistentVolume| {
        Label::read(volume).is_some_and(|label| label.spent.deletions > 0)
            || uses_local_storage(claim)
    };
    let labels = objects.list_volumes_of(claim).filter_map(Label::read);
    let replica = Replica {
        member,
        pod,
        claim,
        objects,
        original: list_labelled(Role::Original).find(was_left_by_repair),
        failed: list_labelled(Role::Failed).collect(),
        spent: labels.map(|label| label.spent).max().unwrap_or_default(),
    };

    let is_terminating = claim.metadata.deletion_timestamp.is_some();
    let plan = match objects.find_bound_volume(claim) {
        Some(volume) if is_terminating => replica.plan_for_terminating_claim(volume),
        Some(volume) => replica.plan_for_bound_claim(volume),
        None if is_terminating || bound_volume_name(claim).is_some() => None,
        None if uses_local_storage(claim) && !member.is_unreachable => {
            replica.plan_local_rebinding()
        }
        None if uses_local_storage(claim) => replica.plan_local_volume(),
        None => replica
            .plan_rebinding()
            .or_else(|| replica.plan_provisioning_again()),
    };
    plan.unwrap_or(Plan::Wait)
}

fn plan_pod_deletion(member: &Member) -> Plan {
    Plan::Act {
        steps: vec![Step::DeletePod],
        after: Duration::ZERO,
        note: format!("deleted the Pod {}, so that it gets a new PVC", member.name),
    }
}

/// The volume that a replica's next PVC should get.
#[derive(Clone, Copy, PartialEq)]
enum Destination {
    Original,
    Replacement,
}

struct Replica<'a> {
    member: &'a Member,
    pod: &'a Pod,
    claim: &'a PersistentVolumeClaim,
    objects: &'a Snapshot,
    /// The volume with the member's data, if a repair has begun to leave it.
    original: Option<&'a PersistentVolume>,
    /// The replacements that this repair has left.
    failed: Vec<&'a PersistentVolume>,
    /// The deletions since the replica was last ready.
    spent: Spent,
}

impl Replica<'_> {
    /// A deletion cannot be undone, but its volume can be kept for the next PVC.
    fn plan_for_terminating_claim(&self, volume: &PersistentVolume) -> Option<Plan> {
        if is_ready(self.pod) && self.member.id.is_some() {
            let note = format!(
                "retained the PersistentVolume {}, whose PVC is Terminating",
                volume.name_any()
            );
            let label = self.build_label(Role::Kept, Spent::default());
            return self.plan_only_label(volume, Some(label), note);
        }

        // The StatefulSet controller has recreated the Pod between the two deletions.
        let holds_failed_claim = self.member.is_unreachable
            && self.failed.contains(&volume)
            && self.pod.metadata.deletion_timestamp.is_none();
        holds_failed_claim.then(|| plan_pod_deletion(self.member))
    }

    fn plan_for_bound_claim(&self, volume: &PersistentVolume) -> Option<Plan> {
        let left_original = self
            .original
            .filter(|original| !self.has_same_data(original, volume));
        let is_back = self.original.is_some()
            && left_original.is_none()
            && find_scheduled_node(self.pod).is_some();

        if is_ready(self.pod) {
            self.plan_only_label(volume, None, "the repair is over".to_owned())
        } else if is_back {
            // A Node that comes and goes must not renew the budget.
            let label = self.build_label(Role::Kept, self.spent.clone());
            self.plan_only_label(
                volume,
                Some(label),
                "the replica is back on its data".to_owned(),
            )
        } else if !self.member.is_unreachable {
            None
        } else if let Some(original) = left_original {
            self.plan_leaving_replacement(volume, original)
        } else {
            self.plan_leaving_deleted_node(volume)
        }
    }

    /// All local volumes on one Node are the same directory.
    fn has_same_data(&self, one: &PersistentVolume, other: &PersistentVolume) -> bool {
        one == other
            || (uses_local_storage(self.claim)
                && find_node_pin(one, self.claim) == find_node_pin(other, self.claim))
    }

    fn build_label(&self, role: Role, spent: Spent) -> Label {
        Label {
            role,
            member: self.member.id.unwrap_or_default(),
            spent,
        }
    }

    fn build_retain_step(&self, volume: &PersistentVolume, role: Role, spent: Spent) -> Step {
        Step::Retain {
            volume: volume.name_any(),
            label: Some(self.build_label(role, spent)),
        }
    }

    /// Gives the bound volume this label, and then removes those of the replica's other volumes.
    fn plan_only_label(
        &self,
        bound: &PersistentVolume,
        label: Option<Label>,
        note: String,
    ) -> Option<Plan> {
        let others = self
            .objects
            .list_volumes_of(self.claim)
            .filter(|other| *other != bound);
        let steps: Vec<Step> = std::iter::once((bound, label))
            .chain(others.map(|other| (other, None)))
            .filter(|(volume, wanted)| Label::read(volume) != *wanted)
            .map(|(volume, label)| Step::Retain {
                volume: volume.name_any(),
                label,
            })
            .collect();

        (!steps.is_empty()).then_some(Plan::Act {
            steps,
            after: Duration::ZERO,
            note,
        })
    }

    /// A Node that is only unready or cordoned may come back. So may one whose Pod is still
    /// scheduled: the kubelet would mount a deleted PVC, and the next restart would lose it.
    fn plan_leaving_deleted_node(&self, volume: &PersistentVolume) -> Option<Plan> {
        let node = self.objects.find_deleted_node(volume, self.claim)?;
        if !self.can_get_replacement(&self.failed) {
            return Some(self.block_on_free_node(&node));
        }

        let why = format!("its Node {node} is deleted");
        let after = if find_scheduled_node(self.pod).is_some() {
            Duration::MAX
        } else {
            NODE_ABSENCE
        };
        Some(self.plan_deletion(volume, Destination::Replacement, after, &why))
    }

    fn plan_leaving_replacement(
        &self,
        volume: &PersistentVolume,
        original: &PersistentVolume,
    ) -> Option<Plan> {
        if !self.objects.can_delete_pod(self.pod) {
            return None;
        }
        // Local storage gets a new volume for the same directory, which always fits.
        if let Some(node) = self.objects.find_node_with(self.pod, original)
            && (uses_local_storage(self.claim) || fits_claim(original, self.claim))
        {
            let why = format!("Node {node} is back with its data");
            return Some(self.plan_deletion(original, Destination::Original, Duration::ZERO, &why));
        }

        let avoided = [&self.failed[..], &[volume]].concat();
        let timeout = if is_being_created(self.pod) {
            CREATION_TIMEOUT
        } else {
            START_TIMEOUT
        };
        let why = "it has not started on its new Node";
        self.can_get_replacement(&avoided)
            .then(|| self.plan_deletion(original, Destination::Replacement, timeout, why))
    }

    /// Another replica that has no volume yet may take the same Node or volume.
    fn can_get_replacement(&self, avoided: &[&PersistentVolume]) -> bool {
        let is_bound = |pod: &Pod| {
            self.objects
                .find_claim(pod)
                .and_then(bound_volume_name)
                .is_some()
        };
        self.objects.pods.iter().all(is_bound)
            && self
                .objects
                .find_replacement(self.pod, self.claim, avoided)
                .is_some()
    }

    /// The only plan that deletes a PVC. Before that, it counts the deletion in the original's label.
    fn plan_deletion(
        &self,
        original: &PersistentVolume,
        destination: Destination,
        after: Duration,
        why: &str,
    ) -> Plan {
        let name = &self.member.name;
        let spent = self.spent.add_deletion(self.claim);
        let allowed = match destination {
            Destination::Original => DELETIONS_MAX,
            Destination::Replacement => DELETIONS_MAX - 1,
        };
        if spent.deletions > allowed {
            return Plan::Blocked(format!(
                "{name} is not ready after {} attempts to give it another volume, so self-repair \
                 has stopped; now {why}: correct the cause, and then delete its PVC and its Pod",
                self.spent.deletions
            ));
        }

        let bound = self.objects.find_bound_volume(self.claim);
        let mut steps = vec![
            Step::CheckClaimDeletion,
            self.build_retain_step(original, Role::Original, spent),
        ];
        if let Some(replacement) = bound.filter(|bound| *bound != original) {
            steps.push(self.build_retain_step(replacement, Role::Failed, Spent::default()));
        }
        if destination == Destination::Original && !uses_local_storage(self.claim) {
            steps.push(Step::Reserve {
                volume: original.name_any(),
            });
        }
        // The Pod is deleted first, which fails if it has changed since it was read.
        steps.extend([Step::DeletePod, Step::DeleteClaim]);

        let kept = bound.unwrap_or(original).name_any();
        let note = format!(
            "deleted the PVC of {name}, because {why}; the PersistentVolume {kept} is kept"
        );
        Plan::Act { steps, after, note }
    }

    /// A recreated PVC cannot bind to the local volume of its predecessor, and no provisioner makes
    /// another.
    fn plan_local_volume(&self) -> Option<Plan> {
        let latest = LocalVolume::find_latest(&self.objects.volumes, self.claim)?;
        if !self.is_released(&latest.volume) {
            return None;
        }

        let with_data = self.original.unwrap_or(&latest.volume);
        let own_node = find_node_pin(with_data, self.claim)?.node;
        let exists = self
            .objects
            .find_deleted_node(with_data, self.claim)
            .is_none();
        let replacement = || {
            self.objects
                .find_replacement(self.pod, self.claim, &self.failed)
        };
        let returned = match self.original {
            Some(original) => self.objects.find_node_with(self.pod, original),
            None => exists.then(|| own_node.clone()),
        };
        let Some(hostname) = returned.or_else(replacement) else {
            return Some(self.block_on_free_node(&own_node));
        };

        let volume = latest.build_successor(self.claim, &hostname);
        let note = format!(
            "created the PersistentVolume {} on Node {hostname} for {}",
            volume.name_any(),
            self.member.name
        );

        // Whoever has deleted the PVC, it is self-repair that leaves the directory.
        let mut steps = Vec::new();
        if self.original.is_none() && !exists {
            steps.push(self.build_retain_step(with_data, Role::Original, self.spent.clone()));
        }
        steps.push(Step::CreateVolume(Box::new(volume)));
        Some(Plan::Act {
            steps,
            after: Duration::ZERO,
            note,
        })
    }

    /// Gives an unbound PVC its original volume, or else its last one if it gets no other.
    fn plan_rebinding(&self) -> Option<Plan> {
        if let Some(original) = self.original {
            self.objects.find_node_with(self.pod, original)?;
            return self.plan_reserving(original, Duration::ZERO);
        }

        let volumes = self.objects.list_volumes_of(self.claim);
        let usable =
            volumes.filter(|volume| self.objects.find_node_with(self.pod, volume).is_some());
        let last = usable.max_by_key(|volume| {
            let status = volume.status.as_ref();
            let released = status.and_then(|status| status.last_phase_transition_time.as_ref());
            (has_role(volume, Role::Kept), released)
        })?;

        // A PVC may name its provisioner only once its Pod is scheduled.
        let may_get_another = has_provisioner(self.claim)
            || is_provisioned(last)
            || self
                .objects
                .find_replacement(self.pod, self.claim, &[])
                .is_some();
        if !may_get_another {
            self.plan_reserving(last, BINDING_TIMEOUT)
        } else if has_role(last, Role::Kept) {
            self.plan_reserving(last, CREATION_TIMEOUT)
        } else {
            None
        }
    }

    /// Without a leader, nobody creates a local volume. The delay lets a leader go first.
    fn plan_local_rebinding(&self) -> Option<Plan> {
        let latest = LocalVolume::find_latest(&self.objects.volumes, self.claim)?.volume;
        self.objects.find_node_with(self.pod, &latest)?;
        if has_role(&latest, Role::Failed) {
            return None;
        }
        self.plan_reserving(&latest, BINDING_TIMEOUT * 2)
    }

    /// A provisioner may hang on the Node that the scheduler has chosen for a replacement.
    fn plan_provisioning_again(&self) -> Option<Plan> {
        let original = self.original?;
        let is_waiting = self.member.is_unreachable && has_provisioner(self.claim);
        let why = "its new PVC has got no volume";
        is_waiting
            .then(|| self.plan_deletion(original, Destination::Replacement, CREATION_TIMEOUT, why))
    }

    fn plan_reserving(&self, volume: &PersistentVolume, after: Duration) -> Option<Plan> {
        if !self.is_released(volume) || !is_retained(volume) || !fits_claim(volume, self.claim) {
            return None;
        }

        let volume = volume.name_any();
        let note = format!(
            "gave the PersistentVolume {volume} back to {}",
            self.member.name
        );
        Some(Plan::Act {
            steps: vec![Step::Reserve { volume }],
            after,
            note,
        })
    }

    /// Whether the volume still names an earlier PVC.
    fn is_released(&self, volume: &PersistentVolume) -> bool {
        find_claim_uid(volume).is_some_and(|uid| Some(uid) != self.claim.metadata.uid.as_deref())
    }

    fn block_on_free_node(&self, node: &str) -> Plan {
        Plan::Blocked(format!(
            "the volume of {} is on the deleted Node {node}, and no other Node is Ready, \
             schedulable for it, without a replica and able to give it a volume",
            self.member.name
        ))
    }
}

/// Whether the kubelet has neither started a container nor failed to.
fn is_being_created(pod: &Pod) -> bool {
    let status = pod.status.clone().unwrap_or_default();
    let containers = status
        .init_container_statuses
        .into_iter()
        .chain(status.container_statuses);
    let first_reason = containers
        .flatten()
        .next()
        .and_then(|container| container.state?.waiting?.reason);
    matches!(
        first_reason.as_deref(),
        Some("ContainerCreating" | "PodInitializing")
    )
}
