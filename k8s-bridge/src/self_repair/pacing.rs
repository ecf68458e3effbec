//! Holds a plan back until its reason has lasted, and plans less often while nothing happens.

use std::time::{Duration, Instant};

use k8s_openapi::api::core::v1::{Node, NodeSpec, PersistentVolumeClaim, Pod};

use super::placement::is_node_ready;
use super::plan::{Member, Plan};

/// The longest time between two plans, each of which may list all Nodes and volumes.
const BACKOFF_MAX: Duration = Duration::from_secs(30);

/// The pace of one member's repair.
#[derive(Debug, Default)]
pub(super) struct Pacing {
    /// The Node with the member's data, whose deletion or return must not wait for the back-off.
    pub(super) data_node: Option<String>,
    held: Option<HeldPlan>,
    backoff: Option<Backoff>,
}

#[derive(Debug)]
struct HeldPlan {
    note: String,
    after: Duration,
    since: Instant,
}

#[derive(Debug)]
struct Backoff {
    inputs: Inputs,
    unchanged_since: Instant,
    until: Instant,
}

/// The inputs of a plan that are cheap to read.
#[derive(Debug, PartialEq)]
struct Inputs {
    member: Member,
    pod: Pod,
    claims: Vec<PersistentVolumeClaim>,
    data_node: Option<NodeSpec>,
    is_data_node_ready: bool,
}

impl Pacing {
    /// Returns whether to plan now. The pause doubles while these inputs stay the same.
    pub(super) fn try_begin_plan(
        &mut self,
        member: &Member,
        pod: &Pod,
        claims: &[PersistentVolumeClaim],
        data_node: Option<&Node>,
        now: Instant,
    ) -> bool {
        let inputs = Inputs {
            member: member.clone(),
            pod: pod.clone(),
            claims: claims.to_vec(),
            data_node: data_node.and_then(|node| node.spec.clone()),
            is_data_node_ready: data_node.is_some_and(is_node_ready),
        };
        self.backoff.take_if(|backoff| backoff.inputs != inputs);
        let backoff = self.backoff.get_or_insert(Backoff {
            inputs,
            unchanged_since: now,
            until: now,
        });
        if now < backoff.until {
            return false;
        }

        backoff.until = now + now.duration_since(backoff.unchanged_since).min(BACKOFF_MAX);
        true
    }

    /// Records the plan, and returns whether its steps are due.
    pub(super) fn is_due(&mut self, plan: &Plan, now: Instant) -> bool {
        let earlier = self.held.take();
        let Plan::Act { after, note, .. } = plan else {
            return false;
        };

        // Another delay has another reason. The time during which the steps were barred does count.
        let same = earlier.filter(|held| {
            held.note == *note && (held.after == *after || held.after == Duration::MAX)
        });
        let since = same.map_or(now, |held| held.since);
        let remaining = after.saturating_sub(now.duration_since(since));
        if remaining.is_zero() {
            return true;
        }

        if let Some(backoff) = &mut self.backoff {
            backoff.until = backoff.until.min(now + remaining.min(BACKOFF_MAX));
        }
        self.held = Some(HeldPlan {
            note: note.clone(),
            after: *after,
            since,
        });
        false
    }
}
