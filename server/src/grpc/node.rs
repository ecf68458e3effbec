//! Implements the services' replica trait for a Raft node.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

use holdfast_api::v1::CompareResponse;
use holdfast_raft::{
    ClusterId, MemberChange, MemberError, Node, ProposeError, Proposed, ReadError, Status,
};
use holdfast_statemachine::{Command, Millis, Revision, Store};
use tokio::sync::watch;

use super::replica::Replica;

const SNAPSHOT_POLL_INTERVAL: Duration = Duration::from_millis(20);
/// How often the request for a snapshot is repeated. openraft drops it while it writes
/// another snapshot, which may be too old (`SnapshotHandler::trigger_snapshot`).
const SNAPSHOT_RETRY_INTERVAL: Duration = Duration::from_secs(1);

/// A follower with a stuck disk sends its callers to another replica at once.
fn find_reason_to_refuse(node: &Node) -> Option<String> {
    if node.leads_now().is_some() {
        return None;
    }
    let fitness = node.fitness();
    fitness
        .describe_problem()
        .filter(|_| fitness.is_disk_stuck())
}

impl Replica for Node {
    async fn propose(
        &self,
        commands: Vec<Command>,
        deadline: Instant,
    ) -> Result<Proposed, ProposeError> {
        if let Some(why) = find_reason_to_refuse(self) {
            return Err(ProposeError::NotReady { why });
        }
        Node::propose(self, commands, deadline).await
    }

    async fn read_index(&self, deadline: Instant) -> Result<(), ReadError> {
        if let Some(why) = find_reason_to_refuse(self) {
            return Err(ReadError::NotReady { why });
        }
        Node::read_index(self, deadline).await
    }

    fn staleness(&self) -> Option<Duration> {
        Node::staleness(self)
    }

    fn election_timeout(&self) -> Duration {
        Node::election_timeout(self)
    }

    fn cluster(&self) -> Option<ClusterId> {
        Node::cluster(self)
    }

    fn applied_index(&self) -> Option<u64> {
        Node::applied_index(self)
    }

    fn store(&self) -> Arc<Store> {
        Arc::clone(Node::store(self))
    }

    fn now(&self) -> Millis {
        Node::now(self)
    }

    fn subscribe(&self) -> watch::Receiver<Revision> {
        Node::subscribe(self)
    }

    async fn ready(&self, deadline: Instant) -> Result<(), ReadError> {
        Node::ready(self, deadline).await
    }

    async fn status(&self) -> Status {
        Node::status(self).await
    }

    fn describe_unfitness(&self) -> Option<String> {
        self.fitness().describe_problem()
    }

    fn list_obstacles(&self) -> Vec<String> {
        let mut obstacles = self.describe_unreachable_peers();
        obstacles.extend(self.describe_slow_disk());
        obstacles.extend(self.describe_version_below_floor());
        obstacles
    }

    async fn change(&self, change: MemberChange, deadline: Instant) -> Result<(), MemberError> {
        Node::change(self, change, deadline).await
    }

    async fn snapshot(&self, deadline: Instant) -> Result<u64, MemberError> {
        let wanted = Node::applied_index(self);
        if wanted.is_none() {
            return Err(MemberError::Refused {
                why: "cannot take a snapshot: no entry is applied yet".to_owned(),
            });
        }

        let has_room = self.has_room_for_snapshot();
        let failed = self.metrics().snapshots_failed.get();
        let mut next_request = Instant::now();
        loop {
            if has_room && Instant::now() >= next_request {
                self.take_snapshot()
                    .await
                    .map_err(|error| MemberError::NotReady {
                        why: error.to_string(),
                    })?;
                next_request = Instant::now() + SNAPSHOT_RETRY_INTERVAL;
            }

            let Status {
                snapshot: taken,
                name,
                ..
            } = Node::status(self).await;
            if let Some(index) = taken.filter(|_| taken >= wanted) {
                return Ok(index);
            }

            if !has_room {
                let why = format!(
                    "{name} has no disk space for a snapshot: free up space, or use another replica"
                );
                return Err(MemberError::Refused { why });
            }
            if self.metrics().snapshots_failed.get() > failed {
                let why = format!("{name} failed to write a snapshot: see its logs");
                return Err(MemberError::Refused { why });
            }
            if Instant::now() + SNAPSHOT_POLL_INTERVAL >= deadline {
                return Err(MemberError::Deadline {
                    why: "the snapshot is still being written".to_owned(),
                });
            }
            tokio::time::sleep(SNAPSHOT_POLL_INTERVAL).await;
        }
    }

    fn snapshot_file(&self) -> Option<PathBuf> {
        Node::snapshot_file(self)
    }

    async fn compare(&self, deadline: Instant) -> Result<CompareResponse, ReadError> {
        let compared = Node::compare(self, deadline).await?;
        let mut answer = CompareResponse {
            index: compared.index,
            ..CompareResponse::default()
        };
        for member in compared.members {
            if !member.voter {
                answer.learners.push(member.name.clone());
            }
            if let Some(how) = member.difference {
                answer.differing.insert(member.name, how);
            } else if let Some(why) = member.unknown {
                answer.unknown.insert(member.name, why);
            } else {
                answer.alike.push(member.name);
            }
        }
        answer.alike.sort();
        Ok(answer)
    }
}
