//! Gives a replica another volume after its Node or its claim was deleted. The replica then starts
//! empty, and the Raft leader replaces its member.
//!
//! | file | purpose |
//! |---|---|
//! | `volume` | the replicas' volumes, and their Nodes |
//! | `placement` | chooses a free Node |
//! | `plan` | decides the next step |
//! | `objects` | reads the objects, and takes a step |

mod objects;
mod placement;
mod plan;
#[cfg(test)]
mod tests;
mod volume;

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use futures::future::BoxFuture;
use holdfast_k8s_client::RequestError;
use holdfast_k8s_objects::reasons::EventReason;
use k8s_openapi::api::core::v1::{ObjectReference, Pod};
use kube::{Client, ResourceExt};
use tracing::{info, warn};

use self::objects::ReplicaObjects;
use self::plan::{Replica, Step, decide_next_step};
use crate::events;

/// How long one replica's repair may delay that of another.
const TURN: Duration = Duration::from_mins(5);
/// A member that does not answer for this long is reported, because it blocks every drain of a
/// replica's Node.
const OUTAGE_MAX: Duration = Duration::from_mins(5);
/// The interval at which a lasting obstacle is reported again. The API server forgets an Event
/// after an hour.
const REPEAT_INTERVAL: Duration = Duration::from_mins(30);

/// Repairs the volumes of the replicas in the client's default Namespace. A member has the name of
/// its Pod.
#[non_exhaustive]
pub struct VolumeRepair {
    client: Client,
    objects: ReplicaObjects,
    /// The member whose repair has begun, and when.
    current: Option<(String, Instant)>,
    /// The time since which each member has not answered.
    unreachable_since: BTreeMap<String, Instant>,
    /// The obstacles that were reported lately, and when.
    obstacles: Vec<(String, Instant)>,
}

impl VolumeRepair {
    /// Makes no request yet.
    pub fn new(client: Client) -> VolumeRepair {
        VolumeRepair {
            objects: ReplicaObjects::new(client.clone()),
            client,
            current: None,
            unreachable_since: BTreeMap::new(),
            obstacles: Vec::new(),
        }
    }

    /// Takes at most one step, for one of the members that do not answer. Without such members, it
    /// makes no request. `is_leader` is asked right before the step.
    #[inline(never)]
    pub fn run_round<'a>(
        &'a mut self,
        unreachable: &'a [String],
        is_leader: &'a (dyn Fn() -> bool + Sync),
    ) -> BoxFuture<'a, ()> {
        Box::pin(async move {
            self.current
                .take_if(|(member, since)| !unreachable.contains(member) || since.elapsed() > TURN);
            self.obstacles
                .retain(|(_, at)| !unreachable.is_empty() && at.elapsed() < REPEAT_INTERVAL);
            self.unreachable_since
                .retain(|member, _| unreachable.contains(member));

            for member in unreachable {
                self.unreachable_since
                    .entry(member.clone())
                    .or_insert_with(Instant::now);
                if self
                    .current
                    .as_ref()
                    .is_none_or(|(current, _)| current == member)
                {
                    self.repair_member(member, is_leader).await;
                }
            }
        })
    }

    /// Records the Event for a member that the leader has replaced.
    #[inline(never)]
    pub fn record_replacement<'a>(&'a self, member: &'a str, id: u64) -> BoxFuture<'a, ()> {
        Box::pin(async move {
            let note = format!(
                "{member} came back without its data, and is now the Raft member {id:016x}"
            );
            match self.objects.read_pod(member).await {
                Ok(Some(pod)) => {
                    self.record_event(&pod, EventReason::MemberReplaced, &note)
                        .await;
                }
                Ok(None) => {}
                Err(error) => warn!(%error, note, "failed to record an Event"),
            }
        })
    }

    async fn repair_member(&mut self, member: &str, is_leader: &(dyn Fn() -> bool + Sync)) {
        let pod = match self.objects.read_pod(member).await {
            Ok(Some(pod)) => pod,
            Ok(None) => return,
            Err(error) => {
                if self.is_new_obstacle(member) {
                    warn!(member, %error, "cannot read the Pod of a member that does not answer");
                }
                return;
            }
        };

        let obstacle = match Box::pin(self.take_next_step(pod.clone(), is_leader)).await {
            Ok(None) => return,
            Ok(Some(obstacle)) => obstacle,
            // The object has changed since it was read, and the next round decides again.
            Err(error) if error.status_code() == Some(409) => return,
            Err(error) => format!("cannot check or replace the volume of {member}: {error}"),
        };
        if self.is_new_obstacle(&obstacle) {
            warn!(member, obstacle, "self-repair is blocked");
            self.record_event(&pod, EventReason::RepairBlocked, &obstacle)
                .await;
        }
    }

    /// Returns the obstacle, if there is one.
    async fn take_next_step(
        &mut self,
        pod: Pod,
        is_leader: &(dyn Fn() -> bool + Sync),
    ) -> Result<Option<String>, RequestError> {
        let replica = Box::pin(self.objects.read_replica(pod)).await?;
        let step = decide_next_step(&replica);
        let Some(note) = describe_step(&replica, &step) else {
            let since = self.unreachable_since.get(&replica.pod.name_any());
            return Ok(since
                .is_some_and(|it| it.elapsed() > OUTAGE_MAX)
                .then(|| describe_outage(&replica.pod)));
        };
        if step == Step::WaitForFreeNode {
            return Ok(Some(note));
        }
        if !is_leader() {
            return Ok(None);
        }

        self.objects.take_step(&replica, &step).await?;
        self.current
            .get_or_insert_with(|| (replica.pod.name_any(), Instant::now()));
        info!(
            member = replica.pod.name_any(),
            step = note,
            "repairing a replica's volume"
        );
        if matches!(step, Step::CreateVolume(_) | Step::DeleteClaim) {
            self.record_event(&replica.pod, EventReason::VolumeReplaced, &note)
                .await;
        }
        Ok(None)
    }

    fn is_new_obstacle(&mut self, obstacle: &str) -> bool {
        let is_new = self.obstacles.iter().all(|(known, _)| known != obstacle);
        if is_new {
            self.obstacles.push((obstacle.to_owned(), Instant::now()));
        }
        is_new
    }

    /// The Event is about the Pod's StatefulSet, which outlives a repair.
    async fn record_event(&self, pod: &Pod, reason: EventReason, note: &str) {
        let Some(owner) = pod.owner_references().first().cloned() else {
            return;
        };
        let regarding = ObjectReference {
            api_version: Some(owner.api_version),
            kind: Some(owner.kind),
            namespace: pod.namespace(),
            name: Some(owner.name),
            uid: Some(owner.uid),
            ..ObjectReference::default()
        };

        if let Err(error) = events::create(self.client.clone(), regarding, reason, note).await {
            warn!(%error, note, "failed to record an Event");
        }
    }
}

fn describe_outage(pod: &Pod) -> String {
    let status = pod.status.clone().unwrap_or_default();
    let containers = status.container_statuses.into_iter().flatten();
    let waiting = containers.filter_map(|it| it.state?.waiting?.reason);
    let unmet = status
        .conditions
        .into_iter()
        .flatten()
        .filter(|it| it.status == "False")
        .filter_map(|it| it.message);
    let reason = waiting
        .chain(unmet)
        .chain(status.phase)
        .next()
        .unwrap_or_default();

    format!(
        "{} has not answered for {} minutes ({reason}): if its volume is lost, delete its PVC and its Pod",
        pod.name_any(),
        OUTAGE_MAX.as_secs() / 60
    )
}

fn describe_step(replica: &Replica, step: &Step) -> Option<String> {
    let member = replica.pod.name_any();
    let volume = replica
        .volume
        .as_ref()
        .map(ResourceExt::name_any)
        .unwrap_or_default();
    let node = replica.pin.as_ref().map_or("", |pin| &pin.node);

    Some(match step {
        Step::Wait => return None,
        Step::WaitForFreeNode => format!(
            "the volume of {member} is on the deleted Node {node}, and no other Node is Ready, schedulable for it and \
             without a replica"
        ),
        Step::CreateVolume(successor) => {
            let to = replica.free_node.as_deref().unwrap_or(node);
            format!(
                "created the PersistentVolume {} on Node {to} for {member}",
                successor.name_any()
            )
        }
        Step::RetainVolume => {
            format!("set the reclaim policy of the PersistentVolume {volume} to Retain")
        }
        Step::DeleteClaim => {
            format!(
                "deleted the PVC of {member}, because its Node {node} is deleted; the PersistentVolume {volume} is kept"
            )
        }
        Step::DeletePod => format!("deleted the Pod {member}, so that it gets a new PVC"),
    })
}
