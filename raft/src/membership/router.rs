//! Forwards a membership change to the leader.

use std::sync::Arc;
use std::time::{Duration, Instant};

use holdfast_api::raft::v1 as pb;
use tonic::Status;

use super::change::MemberChange;
use super::changer::{ChangeOutcome, MemberChanger};
use crate::election::Leadership;
use crate::error::MemberError;
use crate::network::members::Members;
use crate::network::{Peers, refusal};
use crate::time::deadline::{millis_until, pause_before_retry};

/// Applies changes locally on the leader, or forwards them to it.
pub(crate) struct ChangeRouter {
    pub(crate) changer: Arc<MemberChanger>,
    pub(crate) leadership: Arc<Leadership>,
    pub(crate) members: Members,
    pub(crate) peers: Peers,
    pub(crate) heartbeat: Duration,
}

impl ChangeRouter {
    /// If a leader steps down or does not respond, the change is retried until the deadline. Every
    /// change is idempotent.
    pub(crate) async fn submit_change(
        &self,
        change: &MemberChange,
        deadline: Instant,
    ) -> Result<(), MemberError> {
        // An attempt whose response was lost may have succeeded. The next one then finds no member
        // to remove or replace.
        let leaving = match change {
            MemberChange::Remove(name) | MemberChange::Replace(name, _) => {
                self.members.find_by_name(name)
            }
            _ => Vec::new(),
        };
        let has_left = || {
            leaving
                .iter()
                .any(|(node, ..)| self.members.get(*node).is_none())
        };
        let answered = |answer| match answer {
            Err(error) if is_already_applied(change, &error, !leaving.is_empty(), has_left()) => {
                Ok(())
            }
            answer => answer,
        };

        // The next leader would transfer its own leadership.
        let is_transfer = matches!(change, MemberChange::Transfer(_));
        loop {
            let why = if self.leadership.term().is_some() {
                match self.apply_as_leader(change, deadline).await {
                    Ok(ChangeOutcome::Done) => return Ok(()),
                    Ok(ChangeOutcome::ByNextLeader) => "leadership was transferred".to_owned(),
                    Err(MemberError::Deadline { why }) if !is_transfer => why,
                    Err(error) => return answered(Err(error)),
                }
            } else if let Some((node, member)) = self.members.remote_leader() {
                match forward_change(
                    &self.peers,
                    &member.address,
                    self.peers.route_to(node),
                    change,
                    deadline,
                )
                .await
                {
                    Err(error) => error.to_string(),
                    Ok(Err(MemberError::Deadline { why })) if !is_transfer => why,
                    Ok(answer) => return answered(answer),
                }
            } else {
                "no leader is known".to_owned()
            };

            if !pause_before_retry(self.heartbeat, deadline).await {
                return Err(MemberError::Deadline { why });
            }
        }
    }

    pub(crate) async fn apply_as_leader(
        &self,
        change: &MemberChange,
        deadline: Instant,
    ) -> Result<ChangeOutcome, MemberError> {
        let changer = &self.changer;
        match change {
            MemberChange::Replace(name, address) => {
                changer.replace(name, address.as_deref(), deadline).await?;
            }
            MemberChange::AddLearner(name, address) => {
                changer.add_learner(name, address, deadline).await?;
            }
            MemberChange::Promote(name) => changer.promote(name, deadline).await?,
            MemberChange::Update(name, address) => {
                changer.update_address(name, address, deadline).await?;
            }
            MemberChange::Remove(name) => return changer.remove(name, deadline).await,
            MemberChange::Transfer(to) => changer.transfer.run(to.as_deref(), deadline).await?,
        }
        Ok(ChangeOutcome::Done)
    }
}

/// Whether an error shows that an earlier attempt succeeded. `was_member`: a member had the name
/// before the first attempt. `has_left`: one such member has since been removed.
///
/// The latter alone proves no replacement. It may be the new replica, whose addition the next
/// leader has undone.
fn is_already_applied(
    change: &MemberChange,
    error: &MemberError,
    was_member: bool,
    has_left: bool,
) -> bool {
    match (change, error) {
        (MemberChange::Remove(_), MemberError::Unknown { .. }) => was_member,
        (MemberChange::Replace(..), MemberError::NothingToReplace { .. }) => has_left,
        _ => false,
    }
}

/// Why a forwarded change has no final answer.
#[derive(Debug, thiserror::Error)]
pub(super) enum ForwardError {
    #[error(transparent)]
    Connect(Status),
    #[error("{}", .0.message())]
    Call(#[source] Status),
    #[error("no response from the leader")]
    TimedOut,
    #[error("{why}")]
    NotLeader { why: String },
}

/// Sends a change to the replica at `address`. The outer `Err` means that the change was not made
/// or that the response was lost, so the caller retries.
pub(super) async fn forward_change(
    peers: &Peers,
    address: &str,
    route: pb::Route,
    change: &MemberChange,
    deadline: Instant,
) -> Result<Result<(), MemberError>, ForwardError> {
    let mut client = peers
        .message_client(address)
        .map_err(ForwardError::Connect)?;
    let request = pb::ChangeMembersRequest {
        route: Some(route),
        timeout_ms: millis_until(deadline),
        change: Some(change.to_wire()),
    };
    let answer = tokio::time::timeout_at(deadline.into(), client.change_members(request)).await;
    let answer = answer.map_err(|_| ForwardError::TimedOut)?;
    match answer.map_err(ForwardError::Call)?.into_inner().refused {
        None => Ok(Ok(())),
        Some(refused) => {
            refusal::decode_member_error(&refused)
                .map(Err)
                .ok_or(ForwardError::NotLeader {
                    why: refused.message,
                })
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_retried_replacement_succeeds_only_if_the_leader_finds_nothing_to_replace() {
        let counts = |error: &MemberError, has_left| {
            let forwarded =
                refusal::decode_member_error(&refusal::encode_member_error(error.clone()))
                    .expect("it is final");
            is_already_applied(
                &MemberChange::Replace("b".to_owned(), None),
                &forwarded,
                true,
                has_left,
            )
        };
        let nothing_to_replace = MemberError::NothingToReplace {
            name: "b".to_owned(),
        };
        assert!(counts(&nothing_to_replace, true));
        assert!(
            !counts(&nothing_to_replace, false),
            "the member had its data all the time"
        );
        assert!(!counts(
            &MemberError::Refused {
                why: "b.test:7701 does not answer".to_owned()
            },
            true
        ));
    }
}
