//! The leader replaces members that have come back empty.

use std::collections::BTreeMap;

use std::time::{Duration, Instant};

use futures::future::join_all;
use tracing::{info, warn};

use super::changer::MemberChanger;
use super::repair_plan::{Observation, RepairPlanner};
use crate::types::NodeId;

/// The time for one attempt. A successor that needs longer keeps catching up, and the next attempt
/// completes it.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(30);

/// The result of one round of [`MemberRepair`](crate::MemberRepair).
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RepairRound {
    /// The name and the new ID of the member that was replaced.
    pub replaced: Option<(String, NodeId)>,
    /// The names of the members that have not answered for the grace period, ascending.
    pub unreachable: Vec<String>,
}

/// Observes the other members, and replaces at most one. `changer` is `None` unless this replica
/// leads.
pub(crate) async fn repair_members(
    planner: &mut RepairPlanner,
    changer: Option<&MemberChanger>,
) -> RepairRound {
    let Some(changer) = changer else {
        planner.plan(BTreeMap::new(), Instant::now());
        return RepairRound::default();
    };

    let observations = observe_members(changer).await;
    let plan = planner.plan(observations, Instant::now());
    let mut round = RepairRound {
        replaced: None,
        unreachable: plan.unreachable,
    };
    let Some((name, successor)) = plan.replace else {
        return round;
    };

    info!(
        member = name,
        "a member has come back without its data; replacing it"
    );
    changer
        .chosen_successors
        .lock()
        .insert(name.clone(), successor);
    match changer
        .replace(&name, None, Instant::now() + ATTEMPT_TIMEOUT)
        .await
    {
        Ok(()) => {
            info!(member = name, "replaced a member");
            round.replaced = Some((name, successor));
        }
        Err(error) => {
            warn!(member = name, %error, will_retry = true, "failed to replace a member; retrying later");
        }
    }
    round
}

async fn observe_members(changer: &MemberChanger) -> BTreeMap<String, Observation> {
    let others = changer
        .members
        .all()
        .into_iter()
        .filter(|(node, ..)| *node != changer.node);
    let addresses: BTreeMap<String, String> = others
        .map(|(_, member, _)| (member.name, member.address))
        .collect();

    let observations = addresses.into_iter().map(|(name, address)| async move {
        let observation = observe_member(changer, &name, &address).await;
        (name, observation)
    });
    join_all(observations).await.into_iter().collect()
}

async fn observe_member(changer: &MemberChanger, name: &str, address: &str) -> Observation {
    let Ok(answer) = changer.join_client.identify(address).await else {
        return Observation::Unreachable;
    };

    // A replacement at another address is an operator's, who decides which of the two stays.
    let namesakes = changer.members.find_by_name(name);
    if answer.name != name
        || namesakes
            .iter()
            .any(|(_, member, _)| member.address != address)
    {
        return Observation::Present;
    }

    let is_member = namesakes.iter().any(|(node, ..)| *node == answer.node);
    let is_successor = if is_member {
        namesakes.len() > 1
    } else {
        answer.empty || changer.was_never_added(&answer)
    };
    if is_successor {
        Observation::Successor(answer.node)
    } else {
        Observation::Present
    }
}
