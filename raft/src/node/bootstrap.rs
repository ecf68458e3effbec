//! One-time bootstrap of the Raft cluster.
//!
//! The first initial member coordinates:
//! 1. It asks the others for their IDs.
//! 2. It generates the cluster ID and writes it to its own disk, with the IDs of all initial
//!    members.
//! 3. It has each of the others write the same.
//! 4. It starts the cluster when all have responded.
//!
//! A crash at any point is harmless. A replica that has that file but neither a vote nor an entry
//! still counts as empty, so the first member starts over with the others' current IDs.
//!
//! An empty replica does not join an existing cluster by itself, because it may have voted there
//! before it lost its data. It waits for the leader's self-repair or `holdfast member replace`, or
//! for `holdfast member add` if no member has its name.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use holdfast_api::raft::v1 as pb;
use holdfast_statemachine::rules::FLOOR;
use holdfast_statemachine::store::{Operation, Operations};
use tonic::Status;

use super::replica::Replica;
use crate::error::Error;
use crate::membership::mark_superseded;
use crate::network::{JoinClient, wire};
use crate::status::Phase;
use crate::storage::data_dir::ClusterRecord;
use crate::types::{ClusterId, Member, NodeId};

#[cfg(test)]
mod tests;

/// Enough for the four syncs of a cluster record on a disk that can still elect a leader.
const JOIN_TIMEOUT: Duration = Duration::from_secs(15);

/// The step after which bootstrap stops. In production that is [`Started`](BootstrapStep::Started).
/// Tests stop where a crash might.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum BootstrapStep {
    /// All other initial members have reported their IDs.
    Identified,
    /// The cluster record is on the first member's disk.
    Recorded,
    /// This many other members have stored it too.
    Joined(usize),
    /// The cluster is started.
    Started,
}

/// Why bootstrap has not completed.
#[derive(Debug)]
pub(crate) enum BootstrapError {
    /// A transient failure, or a configuration that an operator has to correct. Bootstrap is
    /// retried.
    Retry(String),
    /// This replica is not an initial member, or the cluster already exists. The text tells the
    /// operator what to do.
    NeedsOperator(String),
    /// A fatal error.
    Failed(Error),
}

impl From<Error> for BootstrapError {
    fn from(error: Error) -> BootstrapError {
        BootstrapError::Failed(error)
    }
}

/// Starts the replica as a cluster member: at once if it was one before, otherwise after bootstrap
/// or after it is added.
pub(crate) async fn run(replica: Arc<Replica>, group: Option<ClusterRecord>) {
    let is_first = replica
        .config
        .initial_members
        .first()
        .is_some_and(|(name, _)| *name == replica.config.name);
    if let Some(group) = group {
        let is_half_formed = is_first && replica.log.is_unused() && !group.founders.is_empty();
        if !is_half_formed {
            let is_alone = replica.membership().membership().nodes().count() == 1;
            if is_alone
                && let Some(what) = replica
                    .duplicate_restore_check()
                    .find_conflicting_restore(true)
                    .await
            {
                return replica.lifecycle.report_fatal(&mark_superseded(
                    &replica.config.data_dir,
                    &replica.config.name,
                    what,
                ));
            }

            let _joining = replica.cluster_record.lock().await;
            if let Err(error) = replica.start_as_member(&group).await {
                replica.lifecycle.report_fatal(&error);
            }
            return;
        }
    }

    loop {
        let outcome = if is_first {
            coordinate_bootstrap(&replica, BootstrapStep::Started).await
        } else {
            check_for_existing_cluster(&replica).await
        };
        if replica.running().is_some() {
            // The first member continues until the cluster is started. If it was added to another
            // cluster instead, that record has no initial members, and there is nothing left to
            // bootstrap.
            let was_added = replica
                .cluster_record
                .lock()
                .await
                .as_ref()
                .is_some_and(|group| group.founders.is_empty());
            if !is_first || was_added || outcome.is_ok() {
                return;
            }
        }

        match outcome {
            Ok(()) => {}
            Err(BootstrapError::Retry(why)) => set_phase(&replica, Phase::Forming { why }),
            Err(BootstrapError::NeedsOperator(why)) => set_phase(&replica, Phase::Outside { why }),
            Err(BootstrapError::Failed(error)) => return replica.lifecycle.report_fatal(&error),
        }
        tokio::time::sleep(replica.config.timings.housekeeping).await;
    }
}

/// Publishes and logs the phase, unless the replica has become a member meanwhile.
fn set_phase(replica: &Replica, phase: Phase) {
    replica.phase.send_if_modified(|current| {
        let changes = *current != Phase::Member && *current != phase;
        if changes {
            match &phase {
                Phase::Outside { why } => {
                    tracing::error!(why, "this replica cannot join the Raft cluster");
                }
                Phase::Forming { why } => {
                    tracing::info!(why, "the Raft cluster is not bootstrapped yet");
                }
                Phase::Member => {}
            }
            *current = phase;
        }
        changes
    });
}

/// The first member's part in bootstrap. It may be restarted at any time before the cluster is
/// started.
pub(crate) async fn coordinate_bootstrap(
    replica: &Replica,
    last: BootstrapStep,
) -> Result<(), BootstrapError> {
    let own_node = replica.node_id();
    let name = &replica.config.name;
    let join_client = replica.join_client();

    let mut founders = BTreeMap::new();
    for (other, address) in &replica.config.initial_members {
        let member = Member {
            name: other.clone(),
            address: address.clone(),
        };
        let node = if other == name {
            own_node
        } else {
            identify_empty_replica(replica, &join_client, &member).await?
        };
        if founders.insert(node, member).is_some() {
            return Err(BootstrapError::Retry(format!(
                "two initial members have the same ID {node:016x}"
            )));
        }
    }
    check_own_objection(replica)?;
    if last == BootstrapStep::Identified {
        return Ok(());
    }

    let mut joining = replica.cluster_record.lock().await;
    // A restarted bootstrap keeps the cluster ID.
    let group = match joining.as_ref() {
        Some(begun) => ClusterRecord {
            cluster: begun.cluster,
            founders,
        },
        None => ClusterRecord::new(founders),
    };
    store_record(replica, &mut joining, &group).await?;
    if last == BootstrapStep::Recorded {
        return Ok(());
    }

    let others = group.founders.iter().filter(|(node, _)| **node != own_node);
    for (done, (node, member)) in others.enumerate() {
        if last == BootstrapStep::Joined(done) {
            return Ok(());
        }
        let route = pb::Route {
            cluster: group.cluster.0,
            target: *node,
        };
        let joined = join_client
            .request_join(route, &member.address, &group.founders, JOIN_TIMEOUT)
            .await;
        joined.map_err(|error| waiting_for_member_error(member, &error.to_string()))?;
    }
    if last < BootstrapStep::Started {
        return Ok(());
    }

    replica.start_as_member(&group).await?;
    let running = replica
        .running()
        .expect("the replica has just begun to take part");
    match running.raft.initialize(group.founders).await {
        Ok(()) => tracing::info!(cluster = %group.cluster, "bootstrapped the Raft cluster"),
        // A previous attempt has started it.
        Err(error) if error.api_error().is_some() => tracing::info!(
            %error,
            "the Raft cluster was already bootstrapped"
        ),
        Err(error) => return Err(BootstrapError::Failed(Error::Raft(error.to_string()))),
    }
    Ok(())
}

/// Does nothing if `stored` is that record already, so a retry is faster than the first attempt.
async fn store_record(
    replica: &Replica,
    stored: &mut Option<ClusterRecord>,
    group: &ClusterRecord,
) -> Result<(), Error> {
    if stored.as_ref() == Some(group) {
        return Ok(());
    }

    for _ in 0..group.count_syncs() {
        replica
            .delays
            .wait(Operation::SyncLog, &Operations::default())
            .await;
    }
    let record = group.clone();
    let data_dir = replica.config.data_dir.clone();
    let written = tokio::task::spawn_blocking(move || record.store(&data_dir)).await;
    written.map_err(|error| Error::Store(error.to_string()))??;

    *stored = Some(group.clone());
    Ok(())
}

/// Tells the operator how to join an existing cluster. That depends on whether the responding
/// replica knows a member with this replica's name.
fn cluster_exists_error(replica: &Replica, answer: &pb::IdentifyResponse) -> BootstrapError {
    let cluster = ClusterId(answer.cluster);
    let name = &replica.config.name;
    let membership = wire::decode_membership(&answer.membership).unwrap_or_default();
    let mut members = membership.membership().nodes();
    BootstrapError::NeedsOperator(if members.any(|(_, member)| member.name == *name) {
        format!(
            "Raft cluster {cluster} already exists, and this replica has none of its data; check that its volume is \
             mounted; if the data is lost, run `holdfast member replace {name}`, which needs a quorum of the others; \
             a leader with --self-repair does that by itself"
        )
    } else {
        format!(
            "Raft cluster {cluster} has no member {name}; to join, run {}",
            member_add_command(replica)
        )
    })
}

fn check_own_objection(replica: &Replica) -> Result<(), BootstrapError> {
    let objection = replica.bootstrap_objection.lock().clone();
    objection.map(BootstrapError::Retry).map_or(Ok(()), Err)
}

fn member_add_command(replica: &Replica) -> String {
    format!(
        "`holdfast member add {} --address {}`",
        replica.config.name, replica.config.address
    )
}

fn waiting_for_member_error(member: &Member, why: &str) -> BootstrapError {
    BootstrapError::Retry(format!(
        "waiting for {} at {}: {why}",
        member.name, member.address
    ))
}

/// The ID of the replica at an initial member's address. That replica must be empty.
async fn identify_empty_replica(
    replica: &Replica,
    join_client: &JoinClient,
    member: &Member,
) -> Result<NodeId, BootstrapError> {
    let answer = join_client
        .identify(&member.address)
        .await
        .map_err(|error| waiting_for_member_error(member, &error.to_string()))?;
    if answer.name != member.name {
        return Err(waiting_for_member_error(
            member,
            &format!("the replica there is named {}", answer.name),
        ));
    }
    if !answer.empty {
        return Err(cluster_exists_error(replica, &answer));
    }
    if let Some(why) = &answer.bootstrap_objection {
        return Err(waiting_for_member_error(member, why));
    }
    if wire::decode_build(answer.build).is_none_or(|build| build.rules < FLOOR) {
        return Err(waiting_for_member_error(
            member,
            &format!("the replica there does not support cluster version {FLOOR}: upgrade it"),
        ));
    }
    Ok(answer.node)
}

/// The other members' part in bootstrap. They wait for a `Join` request, and meanwhile check
/// whether the cluster already exists.
async fn check_for_existing_cluster(replica: &Replica) -> Result<(), BootstrapError> {
    let members = &replica.config.initial_members;
    let join_client = replica.join_client();
    for (_, address) in members
        .iter()
        .filter(|(name, _)| *name != replica.config.name)
    {
        if let Ok(answer) = join_client.identify(address).await
            && !answer.empty
        {
            return Err(cluster_exists_error(replica, &answer));
        }
    }
    check_own_objection(replica)?;
    Err(match members.first() {
        Some((first, address)) if members.iter().any(|(name, _)| *name == replica.config.name) => {
            BootstrapError::Retry(format!(
                "waiting for {first} at {address} to bootstrap the Raft cluster"
            ))
        }
        _ => BootstrapError::NeedsOperator(format!(
            "this replica is not in --initial-members; to join, run {}",
            member_add_command(replica)
        )),
    })
}

/// Joins the cluster if this replica is empty.
pub(crate) async fn handle_join_request(
    replica: &Replica,
    request: &pb::JoinRequest,
) -> Result<(), Status> {
    let route = request
        .route
        .ok_or_else(|| Status::invalid_argument("route is missing"))?;
    if route.target != replica.node_id() {
        let meant = route.target;
        let mine = replica.node_id();
        return Err(Status::failed_precondition(format!(
            "meant for replica {meant:016x}; this is {mine:016x}"
        )));
    }
    if route.cluster == 0 {
        return Err(Status::invalid_argument("the cluster ID must not be 0"));
    }
    check_initial_members(&replica.config.initial_members, &request.members)?;

    let cluster = ClusterId(route.cluster);
    let mut joining = replica.cluster_record.lock().await;
    if !replica.log.is_unused() {
        return match joining.as_ref() {
            Some(group) if group.cluster == cluster => Ok(()),
            group => {
                let mine = group.map_or_else(String::new, |group| group.cluster.to_string());
                Err(Status::failed_precondition(format!(
                    "this replica belongs to Raft cluster {mine}"
                )))
            }
        };
    }

    let member = |member: &pb::Member| {
        (
            member.node,
            Member {
                name: member.name.clone(),
                address: member.address.clone(),
            },
        )
    };
    let group = ClusterRecord {
        cluster,
        founders: request.members.iter().map(member).collect(),
    };
    let begun = match store_record(replica, &mut joining, &group).await {
        Ok(()) => replica.start_as_member(&group).await,
        failed => failed,
    };
    begun.map_err(|error| {
        replica.lifecycle.report_fatal(&error);
        Status::internal(error.to_string())
    })
}

/// Refuses to bootstrap a cluster whose members differ from this replica's initial members.
fn check_initial_members(mine: &[(String, String)], theirs: &[pb::Member]) -> Result<(), Status> {
    let mine: BTreeSet<_> = mine
        .iter()
        .map(|(name, address)| (name.as_str(), address.as_str()))
        .collect();
    let theirs: BTreeSet<_> = theirs
        .iter()
        .map(|member| (member.name.as_str(), member.address.as_str()))
        .collect();
    if theirs.is_empty() || theirs == mine {
        return Ok(());
    }
    let text = |members: &BTreeSet<(&str, &str)>| {
        members
            .iter()
            .map(|(name, address)| format!("{name}={address}"))
            .collect::<Vec<_>>()
            .join(",")
    };
    let mine = text(&mine);
    let theirs = text(&theirs);
    Err(Status::failed_precondition(format!(
        "its initial members are {mine}, not {theirs}: all replicas need the same --initial-members"
    )))
}

/// Rejects a caller with another token. The comparison takes constant time, so timing reveals
/// nothing about the token.
pub(crate) fn check_token(replica: &Replica, token: &str) -> Result<(), Status> {
    let mine = replica.config.cluster_token.as_bytes();
    let differ = mine.len() != token.len()
        || mine
            .iter()
            .zip(token.as_bytes())
            .fold(0, |differ, (a, b)| differ | (a ^ b))
            != 0;
    if differ {
        Err(Status::permission_denied("cluster token mismatch"))
    } else {
        Ok(())
    }
}
