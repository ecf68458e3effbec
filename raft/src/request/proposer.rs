//! Proposes commands locally on the leader, or forwards them to it.

use std::sync::Arc;
use std::time::Instant;

use holdfast_api::raft::v1 as pb;
use holdfast_statemachine::Command;
use holdfast_statemachine::codec::{self, Kind};
use holdfast_statemachine::rules::Rules;
use tokio::sync::watch;

use super::gated::GatedCommands;
use super::group_commit::{GroupCommit, Proposed};
use super::read_index::ReadIndex;
use crate::config::{Limits, Timings};
use crate::election::{LeaderContact, Leadership};
use crate::error::{ProposeError, ReadError};
use crate::lifecycle::Lifecycle;
use crate::network::members::Members;
use crate::network::{CallError, Peers, refusal};
use crate::storage::applied::Applied;
use crate::storage::disk::Watermark;
use crate::telemetry::new_traced_request;
use crate::time::deadline::pause_before_retry;
use crate::types::{Member, NodeId};

pub(crate) struct Proposer {
    pub(crate) node: NodeId,
    pub(crate) group_commit: Arc<GroupCommit>,
    pub(crate) reads: Arc<ReadIndex>,
    pub(crate) leadership: Arc<Leadership>,
    pub(crate) members: Members,
    pub(crate) applied: watch::Receiver<Applied>,
    pub(crate) watermark: Arc<Watermark>,
    pub(crate) contact: Arc<LeaderContact>,
    pub(crate) peers: Peers,
    pub(crate) lifecycle: Lifecycle,
    pub(crate) limits: Limits,
    pub(crate) timings: Timings,
}

impl Proposer {
    /// Proposes these commands as part of one entry, on the leader. A call that may have reached
    /// the leader is never retried.
    pub(crate) async fn propose(
        &self,
        commands: Vec<Command>,
        deadline: Instant,
    ) -> Result<Proposed, ProposeError> {
        let gated = self.find_gated_commands(&commands, deadline).await?;
        let mut proposed = self
            .propose_ungated(gated.remove_from(Arc::new(commands)), deadline)
            .await?;
        gated.insert_rejections_into(&mut proposed.outcomes);
        Ok(proposed)
    }

    /// Fails unless this replica is the leader.
    pub(crate) async fn propose_as_leader(
        &self,
        commands: Vec<Command>,
        deadline: Instant,
    ) -> Result<Proposed, ProposeError> {
        let bytes = self.encode_within_limits(&commands)?.len();
        self.propose_encoded(Arc::new(commands), bytes, deadline)
            .await
    }

    /// As `propose_as_leader`, for the entry that raises the cluster version to `version`. The
    /// entry may contain commands of that version.
    pub(crate) async fn propose_upgrade(
        &self,
        version: Rules,
        commands: Vec<Command>,
        deadline: Instant,
    ) -> Result<Proposed, ProposeError> {
        let bytes = self.encode_within_limits(&commands)?.len();
        self.check_leadership()?;
        // Below the floor, not even the releases that would free some space are served.
        if self.leadership.check_floor().is_ok() {
            self.watermark.check_space_for(&commands)?;
        }

        self.propose_at_version(version, Arc::new(commands), bytes, deadline)
            .await
    }

    /// As `propose_as_leader`, for commands whose encoding is `bytes` long.
    pub(crate) async fn propose_encoded(
        &self,
        commands: Arc<Vec<Command>>,
        bytes: usize,
        deadline: Instant,
    ) -> Result<Proposed, ProposeError> {
        self.check_leadership()?;
        if let Err(why) = self.leadership.check_floor() {
            // A caller that waited in vain could lose the reason to its own timeout.
            if self.leadership.has_floor_obstacle() {
                return Err(ProposeError::Deadline { why });
            }
            return Err(ProposeError::NotReady { why });
        }
        self.watermark.check_space_for(&commands)?;

        let version = self.applied.borrow().rules;
        self.propose_at_version(version, commands, bytes, deadline)
            .await
    }

    fn check_leadership(&self) -> Result<(), ProposeError> {
        if self.lifecycle.is_stopping() {
            return Err(ProposeError::Stopping);
        }
        if self.leadership.term().is_none() || self.leadership.is_transferring() {
            return Err(ProposeError::NotLeader {
                leader: self.members.remote_leader().map(|(node, _)| node),
            });
        }
        Ok(())
    }

    /// Rejects the commands that are newer than `version`, and proposes the others.
    async fn propose_at_version(
        &self,
        version: Rules,
        commands: Arc<Vec<Command>>,
        bytes: usize,
        deadline: Instant,
    ) -> Result<Proposed, ProposeError> {
        let gated = GatedCommands::new(&commands, version);
        let mut proposed = self
            .group_commit
            .propose(gated.remove_from(commands), bytes, deadline)
            .await?;
        gated.insert_rejections_into(&mut proposed.outcomes);
        Ok(proposed)
    }

    /// The commands that the current cluster version does not support yet. A replica that is behind
    /// may not know the current version, so it catches up before it refuses a command.
    async fn find_gated_commands(
        &self,
        commands: &[Command],
        deadline: Instant,
    ) -> Result<GatedCommands, ProposeError> {
        let gated = || GatedCommands::new(commands, self.applied.borrow().rules);
        if gated().is_empty() {
            return Ok(GatedCommands::default());
        }
        self.reads
            .wait_until_linearizable(deadline)
            .await
            .map_err(|error| match error {
                ReadError::Deadline { why } => ProposeError::Deadline { why },
                ReadError::NotReady { why } => ProposeError::NotReady { why },
                ReadError::Stopping => ProposeError::Stopping,
            })?;
        Ok(gated())
    }

    async fn propose_ungated(
        &self,
        commands: Arc<Vec<Command>>,
        deadline: Instant,
    ) -> Result<Proposed, ProposeError> {
        let encoded = self.encode_within_limits(&commands)?;
        // A replica that finds no leader for longer than elections take may be cut off. Its client
        // then asks another one.
        let retry_deadline = deadline.min(Instant::now() + self.timings.election_max * 4);
        // The leader named by the last replica that was contacted.
        let mut hint = None;

        loop {
            let (node, member) = match self
                .propose_encoded(commands.clone(), encoded.len(), deadline)
                .await
            {
                Err(ProposeError::NotLeader { leader }) => {
                    let named = leader.or(hint.take()).filter(|node| *node != self.node);
                    let named = named.and_then(|node| Some((node, self.members.get(node)?)));
                    let Some(leader) = named.or_else(|| self.members.remote_leader()) else {
                        self.wait_before_retry(retry_deadline, "no leader is known")
                            .await?;
                        continue;
                    };
                    leader
                }
                Err(ProposeError::NotReady { why }) => {
                    self.wait_before_retry(retry_deadline, &why).await?;
                    continue;
                }
                done => return done,
            };

            match self
                .forward_to_leader(node, &member, encoded.clone(), deadline)
                .await
            {
                Err(ProposeError::NotLeader { leader }) => {
                    // A replica that names itself has been elected and is not ready to lead yet.
                    hint = leader.filter(|leader| *leader != node);
                    self.wait_before_retry(
                        retry_deadline,
                        "the contacted replica is not the leader",
                    )
                    .await?;
                }
                Err(ProposeError::Stopping) => {
                    self.wait_before_retry(retry_deadline, "the leader is stopping")
                        .await?;
                }
                Err(ProposeError::NotReady { why }) => {
                    self.wait_before_retry(retry_deadline, &why).await?;
                }
                done => return done,
            }
        }
    }

    /// Encodes commands, and refuses those that do not fit into one entry.
    fn encode_within_limits(&self, commands: &[Command]) -> Result<Vec<u8>, ProposeError> {
        let limits = &self.limits;
        let too_large = |unit, size, max| Err(ProposeError::TooLarge { unit, size, max });
        if commands.len() > limits.entry_commands {
            return too_large("commands", commands.len(), limits.entry_commands);
        }
        match codec::encode(Kind::PeerRequest, commands) {
            Ok(encoded) if encoded.len() > limits.entry_bytes => {
                too_large("bytes", encoded.len(), limits.entry_bytes)
            }
            Ok(encoded) => Ok(encoded),
            Err(_longer_than_any_value) => too_large("bytes", usize::MAX, limits.entry_bytes),
        }
    }

    async fn wait_before_retry(&self, deadline: Instant, why: &str) -> Result<(), ProposeError> {
        let has_time = pause_before_retry(self.timings.heartbeat, deadline).await;
        if has_time {
            Ok(())
        } else {
            Err(ProposeError::Deadline {
                why: why.to_owned(),
            })
        }
    }

    /// The deadline is sent as a time on the leader's own clock, so the leader rejects commands
    /// that were delayed in transit.
    async fn forward_to_leader(
        &self,
        node: NodeId,
        member: &Member,
        commands: Vec<u8>,
        deadline: Instant,
    ) -> Result<Proposed, ProposeError> {
        use pb::propose_response::Result as Answer;
        let not_ready = |why: String| ProposeError::NotReady { why };
        let client = self.peers.message_client(&member.address);
        let mut client = client.map_err(|status| not_ready(status.to_string()))?;
        let leader_time = self.contact.leader_time();
        let leader_time = leader_time
            .ok_or_else(|| not_ready("the leader's clock is not known yet".to_owned()))?;
        let request = pb::ProposeRequest {
            route: Some(self.peers.route_to(node)),
            commands: commands.into(),
            term: leader_time.term,
            deadline_ms: leader_time.leader_millis_at(deadline),
        };

        // The leader enforces the deadline itself. Its response needs a moment longer.
        let timeout = deadline + self.timings.heartbeat / 4;
        let unknown = |why: String| ProposeError::Unknown { why };
        let answer = match tokio::time::timeout_at(
            timeout.into(),
            client.propose(new_traced_request(request)),
        )
        .await
        {
            Ok(Ok(answer)) => answer.into_inner(),
            Ok(Err(status)) => {
                return Err(match CallError::from_status(&status) {
                    CallError::NotDone(why) => not_ready(why),
                    CallError::Unknown(why) => unknown(why),
                });
            }
            Err(_) => {
                return Err(unknown(
                    "no response from the leader before the deadline".to_owned(),
                ));
            }
        };

        match answer.result {
            Some(Answer::Applied(applied)) => {
                let outcomes = codec::decode(Kind::Outcomes, &applied.outcomes);
                let outcomes = outcomes.map_err(|error| unknown(error.to_string()))?;
                Ok(Proposed {
                    index: applied.index,
                    term: applied.term,
                    outcomes,
                })
            }
            Some(Answer::Refused(refused)) => Err(refusal::decode_propose_error(refused)),
            None => Err(unknown("empty response from the leader".to_owned())),
        }
    }
}
