//! The leader refuses proposals while fewer than a quorum of voters have enough disk space.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};

use holdfast_statemachine::command::PutSettings;
use holdfast_statemachine::{Action, Command};
use parking_lot::Mutex;

use crate::error::ProposeError;
use crate::types::NodeId;

/// A voter's name, and its free space in bytes if it answered.
type VoterSpace = (String, Option<u64>);

/// The free space that a quorum must have, and the leader's view of its voters' disks.
#[derive(Debug)]
pub(crate) struct Watermark {
    bytes: u64,
    /// This replica's name.
    name: String,
    /// This replica's free space at the last measurement.
    own: AtomicU64,
    /// The voters' responses to the last poll. Empty on a follower.
    voters: Mutex<BTreeMap<NodeId, VoterSpace>>,
}

/// The commands that the leader accepts, depending on its voters' free space.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum AdmissionLevel {
    /// Fewer than a quorum have a quarter of the watermark free. What is left is for elections.
    Nothing,
    /// Fewer than a quorum have the watermark free. Commands that release something or report a
    /// Node's state are accepted.
    Freeing,
    All,
}

/// Below the watermark divided by this, every command is rejected.
const HARD_LIMIT_DIVISOR: u64 = 4;

impl Watermark {
    pub(crate) fn new(name: &str, bytes: u64) -> Watermark {
        Watermark {
            bytes,
            name: name.to_owned(),
            own: AtomicU64::new(u64::MAX),
            voters: Mutex::default(),
        }
    }

    pub(crate) fn bytes(&self) -> u64 {
        self.bytes
    }

    pub(crate) fn set_own_free_bytes(&self, free: u64) {
        self.own.store(free, Ordering::Release);
    }

    /// Records the result of a poll. It is empty on a follower.
    pub(crate) fn set_voter_space(&self, voters: BTreeMap<NodeId, VoterSpace>) {
        *self.voters.lock() = voters;
    }

    /// A voter's free space in bytes, if it answered in the last round.
    pub(crate) fn voter_free_bytes(&self, node: NodeId) -> Option<u64> {
        self.voters.lock().get(&node)?.1
    }

    pub(crate) fn is_refusing_commands(&self) -> bool {
        self.admission_level(&self.voters()).0 != AdmissionLevel::All
    }

    /// Refuses commands that too few voters have room for.
    pub(crate) fn check_space_for(&self, commands: &[Command]) -> Result<(), ProposeError> {
        let voters = self.voters();
        let (admits, watermark) = self.admission_level(&voters);
        let all_free = || {
            commands
                .iter()
                .all(|command| is_allowed_on_low_disk(&command.action))
        };
        if admits == AdmissionLevel::All || (admits == AdmissionLevel::Freeing && all_free()) {
            return Ok(());
        }
        Err(ProposeError::DiskFull {
            watermark,
            free: voters,
        })
    }

    /// A new leader uses only its own disk until its first poll.
    fn voters(&self) -> Vec<VoterSpace> {
        let voters = self.voters.lock();
        if voters.is_empty() {
            return vec![(self.name.clone(), Some(self.own.load(Ordering::Acquire)))];
        }
        voters.values().cloned().collect()
    }

    /// Returns the level, and the threshold in bytes that decided it.
    fn admission_level(&self, voters: &[VoterSpace]) -> (AdmissionLevel, u64) {
        let last = self.bytes / HARD_LIMIT_DIVISOR;
        if quorum_lacks_space(voters, last) {
            (AdmissionLevel::Nothing, last)
        } else if quorum_lacks_space(voters, self.bytes) {
            (AdmissionLevel::Freeing, self.bytes)
        } else {
            (AdmissionLevel::All, self.bytes)
        }
    }
}

/// Whether a full disk keeps a quorum of voters from having `bytes` free. Voters that do not
/// respond may be down, which is not a disk problem: Raft decides whether the others are enough.
fn quorum_lacks_space(voters: &[VoterSpace], bytes: u64) -> bool {
    let known = voters.iter().filter_map(|(_, free)| *free);
    let (enough, less): (Vec<u64>, Vec<u64>) = known.partition(|free| *free >= bytes);
    !less.is_empty() && enough.len() <= voters.len() / 2
}

/// Whether an action releases something, bounds the history, or reports on a Node, its agent, the
/// end of a Pod or the IPs of another object. Every other action adds or moves rows.
fn is_allowed_on_low_disk(action: &Action) -> bool {
    if let Action::PutSettings(put) = action {
        return PutSettings {
            history_rows: None,
            history_age: None,
            force: false,
            ..*put
        } == PutSettings::default();
    }
    matches!(
        action,
        Action::ReleaseGrant(_)
            | Action::ReleaseReservation(_)
            | Action::ReleaseRetained(_)
            | Action::DeleteEgress(_)
            | Action::DeletePool(_)
            | Action::DeleteNode(_)
            | Action::PutNode { .. }
            | Action::Sweep(_)
            | Action::Fence(_)
            | Action::LosePod(_)
            | Action::PutAgent(_)
            | Action::DeleteAgent(_)
            | Action::Detach(_)
            | Action::PutSessions(_)
            | Action::PutWitnesses(_)
            | Action::PutExclusions(_)
            | Action::PutPorts(_)
            | Action::Decline(_)
            | Action::ReleaseSetAside(_)
            | Action::Withhold(_)
            | Action::Confirm(_)
            | Action::Float(_)
    )
}

#[cfg(test)]
mod tests {
    use holdfast_statemachine::Name;
    use holdfast_statemachine::attachment::{Attach, AttachmentId, DeleteAgent, Detach, PutAgent};
    use holdfast_statemachine::row::PodRef;
    use holdfast_statemachine::session::{PutExclusions, PutSessions};
    use holdfast_statemachine::witness::Witnesses;

    use super::*;

    fn watermark(free: &[Option<u64>]) -> Watermark {
        let watermark = Watermark::new("r1", 400);
        let voter = |(node, free): (u64, &Option<u64>)| (node, (format!("r{node}"), *free));
        watermark.set_voter_space((1..).zip(free).map(voter).collect());
        watermark
    }

    fn admitted(watermark: &Watermark) -> (AdmissionLevel, u64) {
        watermark.admission_level(&watermark.voters())
    }

    #[test]
    fn a_quorum_of_the_voters_decides_what_is_admitted() {
        for (free, admits) in [
            (&[][..], (AdmissionLevel::All, 400)),
            (&[Some(400), Some(400), Some(0)], (AdmissionLevel::All, 400)),
            (
                &[Some(400), Some(399), Some(0)],
                (AdmissionLevel::Freeing, 400),
            ),
            (
                &[Some(400), Some(100), Some(0)],
                (AdmissionLevel::Freeing, 400),
            ),
            (
                &[Some(400), Some(99), Some(0)],
                (AdmissionLevel::Nothing, 100),
            ),
            (&[Some(0), Some(0), Some(0)], (AdmissionLevel::Nothing, 100)),
            // A voter that does not answer may be down, and that is not its disk's fault.
            (&[Some(400), None, None], (AdmissionLevel::All, 400)),
            (
                &[Some(400), Some(399), None],
                (AdmissionLevel::Freeing, 400),
            ),
        ] {
            assert_eq!(admitted(&watermark(free)), admits, "{free:?}");
        }
    }

    #[test]
    fn attach_is_the_only_agent_command_that_needs_disk_space() {
        let text = Name::default;
        let attach = Attach {
            id: AttachmentId::default(),
            boot: text(),
            pod: PodRef {
                namespace: text(),
                name: text(),
                uid: text(),
                container_id: None,
                interface: None,
            },
            network: text(),
            sandbox: text(),
            pools: Vec::new(),
            addresses: Vec::new(),
            namespace_labels: BTreeMap::new(),
        };
        assert!(!is_allowed_on_low_disk(&Action::Attach(attach)));
        for action in [
            Action::PutAgent(PutAgent {
                node: text(),
                machine: text(),
                boot: text(),
            }),
            Action::DeleteAgent(DeleteAgent {
                node: text(),
                boot: text(),
            }),
            Action::Detach(Detach {
                id: AttachmentId::default(),
                boot: text(),
            }),
            Action::PutSessions(PutSessions::default()),
            Action::PutWitnesses(Witnesses {
                cluster: 1,
                sets: Vec::new(),
            }),
            Action::PutExclusions(PutExclusions::default()),
        ] {
            assert!(is_allowed_on_low_disk(&action), "{action:?}");
        }
    }

    #[test]
    fn a_new_leader_uses_its_own_free_space_until_the_first_poll() {
        let watermark = Watermark::new("r1", 400);
        assert_eq!(
            admitted(&watermark).0,
            AdmissionLevel::All,
            "no disk was measured yet"
        );
        watermark.set_own_free_bytes(99);
        assert_eq!(admitted(&watermark).0, AdmissionLevel::Nothing);
        assert_eq!(
            watermark.voters(),
            [("r1".to_owned(), Some(99))],
            "the error names this replica"
        );
        watermark.set_voter_space(
            [
                (1, ("r1".to_owned(), Some(99))),
                (2, ("r2".to_owned(), Some(400))),
            ]
            .into(),
        );
        assert_eq!(admitted(&watermark).0, AdmissionLevel::Nothing);
        watermark.set_voter_space(
            (1..4)
                .map(|node| (node, ("r".to_owned(), Some(99 + 400 * (node / 2)))))
                .collect(),
        );
        assert_eq!(admitted(&watermark).0, AdmissionLevel::All);
    }
}
