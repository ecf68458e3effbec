//! Decides how a replica gets a usable volume. There is no I/O and no clock here.
//!
//! Before a PVC is deleted, its volume is retained, and labelled with the member's ID. So the move
//! can be undone for as long as that ID is a member: the labelled volume is the replica's
//! *original*, and any other is a *replacement* that has never voted. Everything follows from the
//! objects, so the next leader continues where this one has stopped.

use std::time::Duration;

use k8s_openapi::api::core::v1::{PersistentVolume, PersistentVolumeClaim, Pod};
use kube::ResourceExt;

use super::snapshot::{Snapshot, find_scheduled_node, is_ready};
use super::volume::{
    LocalVolume, bound_volume_name, find_claim_uid, find_node_pin, has_provisioner, is_retained,
    uses_local_storage,
};

/// The label of the volumes that a repair in progress has left: `original-ID` or `failed-ID`.
pub(super) const REPAIR_LABEL: &str = "holdfast.dev/self-repair";
const ORIGINAL: &str = "original";
const FAILED: &str = "failed";

/// This is short, because a move can be undone, and the next drain waits for it.
const NODE_ABSENCE: Duration = Duration::from_secs(15);
/// The time in which Kubernetes binds a PVC, if it can.
const BINDING_TIMEOUT: Duration = Duration::from_secs(20);
/// The time in which a replica must start on a replacement.
const START_TIMEOUT: Duration = Duration::from_secs(90);
/// The same while its Node still pulls the image or mounts the volume.
const CREATION_TIMEOUT: Duration = Duration::from_mins(5);
/// Each failed replacement leaves a retained volume.
const FAILED_REPLACEMENTS_MAX: usize = 5;

/// What Raft knows of a member.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Member {
    /// Its name, which is that of its Pod.
    pub name: String,
    /// Its ID. Only the leader knows that for sure, and not while two namesakes vote.
    pub id: Option<u64>,
    /// Whether nothing has answered the leader at its address for the grace period.
    pub is_unreachable: bool,
}

impl Member {
    fn format_label(&self, role: &str) -> String {
        format!("{role}-{:016x}", self.id.unwrap_or_default())
    }
}

/// One write to the API server. None deletes a volume or its data.
#[derive(Clone, Debug, PartialEq)]
pub(super) enum Step {
    /// Sets a volume's reclaim policy to `Retain`, and sets or removes its [`REPAIR_LABEL`].
    Retain {
        volume: String,
        label: Option<String>,
    },
    /// Lets the next PVC of the same name bind to a released volume.
    Reserve {
        volume: String,
    },
    CreateVolume(Box<PersistentVolume>),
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

fn act_now(step: Step, note: String) -> Plan {
    Plan::Act {
        steps: vec![step],
        after: Duration::ZERO,
        note,
    }
}

pub(super) fn plan_repair(member: &Member, pod: &Pod, objects: &Snapshot) -> Plan {
    let Some(claim) = objects.find_claim(pod) else {
        let is_stranded = member.is_unreachable && find_scheduled_node(pod).is_none();
        return if is_stranded {
            plan_pod_deletion(member)
        } else {
            Plan::Wait
        };
    };

    let list_labelled = |role| {
        let label = member.id.map(|_| member.format_label(role));
        let volumes = objects.list_volumes_of(claim);
        volumes.filter(move |volume| {
            label.is_some() && volume.labels().get(REPAIR_LABEL) == label.as_ref()
        })
    };
    let replica = Replica {
        member,
        pod,
        claim,
        objects,
        original: list_labelled(ORIGINAL).next(),
        failed: list_labelled(FAILED).collect(),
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
    act_now(
        Step::DeletePod,
        format!("deleted the Pod {}, so that it gets a new PVC", member.name),
    )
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
}

impl Replica<'_> {
    /// A deletion cannot be undone, but its volume can be kept for the next PVC.
    fn plan_for_terminating_claim(&self, volume: &PersistentVolume) -> Option<Plan> {
        if is_ready(self.pod) && self.member.id.is_some() && self.original != Some(volume) {
            let volume = volume.name_any();
            let note = format!("retained the PersistentVolume {volume}, whose PVC is Terminating");
            let label = Some(self.member.format_label(ORIGINAL));
            return Some(act_now(Step::Retain { volume, label }, note));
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

        if is_ready(self.pod) || is_back {
            self.plan_label_removal()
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

    fn plan_label_removal(&self) -> Option<Plan> {
        let mut volumes = self.objects.list_volumes_of(self.claim);
        let volume = volumes
            .find(|volume| volume.labels().contains_key(REPAIR_LABEL))?
            .name_any();
        let note = format!("the repair is over; removed its label from {volume}");
        Some(act_now(
            Step::Retain {
                volume,
                label: None,
            },
            note,
        ))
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
        Some(self.plan_leaving(volume, ORIGINAL, None, after, &why))
    }

    fn plan_leaving_replacement(
        &self,
        volume: &PersistentVolume,
        original: &PersistentVolume,
    ) -> Option<Plan> {
        if !self.objects.can_delete_pod(self.pod) {
            return None;
        }
        if let Some(node) = self.objects.find_node_with(self.pod, original) {
            // Local storage gets a new volume for the same directory instead.
            let reserve = (!uses_local_storage(self.claim)).then(|| Step::Reserve {
                volume: original.name_any(),
            });
            let why = format!("Node {node} is back with its data");
            return Some(self.plan_leaving(volume, FAILED, reserve, Duration::ZERO, &why));
        }

        let avoided = [&self.failed[..], &[volume]].concat();
        let may_try_another =
            self.failed.len() < FAILED_REPLACEMENTS_MAX && self.can_get_replacement(&avoided);
        let timeout = if is_being_created(self.pod) {
            CREATION_TIMEOUT
        } else {
            START_TIMEOUT
        };
        may_try_another.then(|| {
            self.plan_leaving(
                volume,
                FAILED,
                None,
                timeout,
                "it has not started on its new Node",
            )
        })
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

    /// The Pod is deleted first, which fails if it has changed since it was read.
    fn plan_leaving(
        &self,
        volume: &PersistentVolume,
        role: &str,
        reserve: Option<Step>,
        after: Duration,
        why: &str,
    ) -> Plan {
        let volume = volume.name_any();
        let note = format!(
            "deleted the PVC of {}, because {why}; the PersistentVolume {volume} is kept",
            self.member.name
        );

        let label = Some(self.member.format_label(role));
        let mut steps = vec![Step::Retain { volume, label }];
        steps.extend(reserve);
        steps.extend([Step::DeletePod, Step::DeleteClaim]);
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
        Some(act_now(Step::CreateVolume(Box::new(volume)), note))
    }

    /// Gives an unbound PVC its original volume, or else its last one if it can get no other.
    fn plan_rebinding(&self) -> Option<Plan> {
        let is_usable =
            |volume: &&PersistentVolume| self.objects.find_node_with(self.pod, volume).is_some();
        let (volume, after) = if let Some(original) = self.original {
            (Some(original).filter(is_usable)?, Duration::ZERO)
        } else if has_provisioner(self.claim)
            || self
                .objects
                .find_replacement(self.pod, self.claim, &[])
                .is_some()
        {
            return None;
        } else {
            let volumes = self.objects.list_volumes_of(self.claim).filter(is_usable);
            let last = volumes
                .max_by_key(|volume| volume.status.as_ref()?.last_phase_transition_time.as_ref())?;
            (last, BINDING_TIMEOUT)
        };
        self.plan_reserving(volume, after)
    }

    /// Without a leader, nobody creates a local volume. The delay lets a leader go first.
    fn plan_local_rebinding(&self) -> Option<Plan> {
        let latest = LocalVolume::find_latest(&self.objects.volumes, self.claim)?.volume;
        self.objects.find_node_with(self.pod, &latest)?;
        if latest
            .labels()
            .get(REPAIR_LABEL)
            .is_some_and(|label| label.starts_with(FAILED))
        {
            return None;
        }
        self.plan_reserving(&latest, BINDING_TIMEOUT * 2)
    }

    /// A provisioner may hang on the Node that the scheduler has chosen for a replacement.
    fn plan_provisioning_again(&self) -> Option<Plan> {
        let is_waiting =
            self.original.is_some() && self.member.is_unreachable && has_provisioner(self.claim);
        is_waiting.then(|| Plan::Act {
            steps: vec![Step::DeletePod, Step::DeleteClaim],
            after: CREATION_TIMEOUT,
            note: format!(
                "deleted the new PVC of {}, because it got no volume",
                self.member.name
            ),
        })
    }

    fn plan_reserving(&self, volume: &PersistentVolume, after: Duration) -> Option<Plan> {
        if !self.is_released(volume) || !is_retained(volume) {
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
