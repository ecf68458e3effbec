//! Gives a replica another volume after its Node or its claim was deleted, or its own again if the
//! Node returns. On another volume it starts empty, and the Raft leader replaces its member.
//!
//! | file | purpose |
//! |---|---|
//! | `node_selector` | matches node affinities |
//! | `volume` | the replicas' volumes, and their Nodes |
//! | `label` | a repair's state and budget, on its volumes |
//! | `placement` | chooses a free Node |
//! | `snapshot` | the objects that a plan depends on |
//! | `plan` | decides the next steps |
//! | `pacing` | holds them back until their reason has lasted, and backs off |
//! | `objects` | reads the objects, and takes a step |

#[cfg(test)]
mod generated_tests;
mod label;
mod node_selector;
mod objects;
mod pacing;
mod placement;
mod plan;
mod snapshot;
#[cfg(test)]
mod tests;
mod volume;

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use futures::future::BoxFuture;
use holdfast_k8s_client::RequestError;
use holdfast_k8s_objects::reasons::EventReason;
use holdfast_k8s_preflight::check_claim;
use k8s_openapi::api::core::v1::{ObjectReference, PersistentVolumeClaim, Pod};
use kube::{Client, ResourceExt};
use tracing::{debug, info, warn};

use self::objects::ReplicaObjects;
use self::pacing::Pacing;
pub use self::plan::Member;
use self::plan::{Plan, Step, plan_repair};
pub(crate) use self::snapshot::format_claim_name;
use self::snapshot::{find_named, is_ready};
use self::volume::bound_volume_name;
use crate::events;

/// The interval at which the PVCs are read while all members answer.
const CLAIM_CHECK_INTERVAL: Duration = Duration::from_secs(10);
/// A member that does not answer for this long is reported, because it blocks every drain of a
/// replica's Node.
const OUTAGE_MAX: Duration = Duration::from_mins(5);
/// The interval at which a lasting obstacle is reported again. The API server forgets an Event
/// after an hour.
const REPEAT_INTERVAL: Duration = Duration::from_mins(30);

/// Repairs the volumes of the replicas in the client's default Namespace. A member has the name of
/// its Pod.
pub struct VolumeRepair {
    client: Client,
    objects: ReplicaObjects,
    pacing: BTreeMap<String, Pacing>,
    /// The members' PVCs at the last check.
    claims: Vec<PersistentVolumeClaim>,
    next_claim_check: Instant,
    /// The members that were ready, with nothing to do, when this leader last looked.
    settled: BTreeSet<String>,
    warnings: Vec<String>,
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
            pacing: BTreeMap::new(),
            claims: Vec::new(),
            next_claim_check: Instant::now(),
            settled: BTreeSet::new(),
            warnings: Vec::new(),
            unreachable_since: BTreeMap::new(),
            obstacles: Vec::new(),
        }
    }

    /// Takes the steps that are due for these members. Call it every few seconds, on followers too.
    /// `is_leader` is asked right before each step that needs the leader.
    #[inline(never)]
    pub fn repair_members<'a>(
        &'a mut self,
        members: &'a [Member],
        is_leader: &'a (dyn Fn() -> bool + Sync),
    ) -> BoxFuture<'a, ()> {
        Box::pin(async move {
            let unreachable: BTreeSet<&String> = members
                .iter()
                .filter(|member| member.is_unreachable)
                .map(|member| &member.name)
                .collect();
            self.obstacles
                .retain(|(_, at)| at.elapsed() < REPEAT_INTERVAL);
            self.unreachable_since
                .retain(|name, _| unreachable.contains(name));
            self.settled
                .retain(|name| is_leader() && !unreachable.contains(name));
            for name in &unreachable {
                self.unreachable_since
                    .entry((*name).clone())
                    .or_insert_with(Instant::now);
            }

            if unreachable.is_empty() && Instant::now() < self.next_claim_check {
                return;
            }
            self.next_claim_check = Instant::now() + CLAIM_CHECK_INTERVAL;
            let with_bad_claim = self.check_claims(members).await;

            for member in members {
                let is_unsettled = is_leader() && !self.settled.contains(&member.name);
                if member.is_unreachable || is_unsettled || with_bad_claim.contains(&member) {
                    self.repair_member(member, members, is_leader).await;
                } else {
                    self.pacing.remove(&member.name);
                }
            }
        })
    }

    /// The PVCs that an operator must look after, one sentence for each.
    pub fn warnings(&self) -> &[String] {
        &self.warnings
    }

    /// Updates the warnings, and returns the members whose PVCs are unbound or terminating.
    async fn check_claims<'a>(&mut self, members: &'a [Member]) -> Vec<&'a Member> {
        self.claims = match self.objects.read_claims(members).await {
            Ok(claims) => claims,
            Err(error) => {
                debug!(%error, "cannot read the replicas' PVCs");
                return Vec::new();
            }
        };

        let findings = self.claims.iter().filter_map(check_claim);
        self.warnings = findings
            .map(|finding| format!("{}; {}", finding.found, finding.todo.unwrap_or_default()))
            .collect();

        let has_bad_claim = |member: &&Member| {
            find_named(&self.claims, &format_claim_name(&member.name)).is_some_and(|claim| {
                bound_volume_name(claim).is_none() || claim.metadata.deletion_timestamp.is_some()
            })
        };
        members.iter().filter(has_bad_claim).collect()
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

    async fn repair_member(
        &mut self,
        raft_member: &Member,
        members: &[Member],
        is_leader: &(dyn Fn() -> bool + Sync),
    ) {
        let member = &raft_member.name;
        let pod = match self.objects.read_pod(member).await {
            Ok(Some(pod)) => pod,
            Ok(None) => return,
            Err(error) => {
                if self.is_new_obstacle(member) {
                    warn!(member, %error, "cannot read the Pod of a member");
                }
                return;
            }
        };

        let obstacle = match Box::pin(self.follow_plan(raft_member, &pod, members, is_leader)).await
        {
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
    async fn follow_plan(
        &mut self,
        member: &Member,
        pod: &Pod,
        members: &[Member],
        is_leader: &(dyn Fn() -> bool + Sync),
    ) -> Result<Option<String>, RequestError> {
        let pacing = self.pacing.entry(member.name.clone()).or_default();
        let data_node = match &pacing.data_node {
            Some(name) => self.objects.read_node(name).await?,
            None => None,
        };
        if !pacing.try_begin_plan(
            member,
            pod,
            &self.claims,
            data_node.as_ref(),
            Instant::now(),
        ) {
            return Ok(None);
        }

        let mut objects = Box::pin(self.objects.read_snapshot(pod, members)).await?;
        pacing.data_node = objects.find_data_node(pod);
        let plan = plan_repair(member, pod, &objects);
        let is_due = pacing.is_due(&plan, Instant::now());
        debug!(member = member.name, ?plan, is_due, "planned a repair");

        self.settled.remove(&member.name);
        let (steps, note) = match plan {
            Plan::Act { steps, note, .. } if is_due => (steps, note),
            Plan::Act { .. } => return Ok(None),
            Plan::Blocked(obstacle) => return Ok(Some(obstacle)),
            Plan::Wait => {
                // A kept volume loses its label once the replica is ready with its next PVC.
                let keeps_claim = objects
                    .find_claim(pod)
                    .is_none_or(|claim| claim.metadata.deletion_timestamp.is_none());
                if is_ready(pod) && keeps_claim {
                    self.settled.insert(member.name.clone());
                }
                let since = self.unreachable_since.get(&member.name);
                return Ok(since
                    .is_some_and(|since| since.elapsed() > OUTAGE_MAX)
                    .then(|| describe_outage(pod)));
            }
        };

        for step in &steps {
            if step.needs_leader() && !is_leader() {
                return Ok(None);
            }
            self.objects.take_step(step, pod, &mut objects).await?;
        }
        self.pacing.remove(&member.name);

        info!(
            member = member.name,
            step = note,
            "repairing a replica's volume"
        );
        let changes_volume = |step: &Step| !matches!(step, Step::DeletePod | Step::Retain { .. });
        if steps.iter().any(changes_volume) {
            self.record_event(pod, EventReason::VolumeReplaced, &note)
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
