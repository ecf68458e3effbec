//! Leader election.
//!
//! openraft counts votes and replicates. This module decides when to campaign and whom to vote for,
//! and keeps the leader lease. `raft/REPLICATION.md` says why openraft's own timers do not.
//!
//! | file | what it does |
//! |---|---|
//! | `leader_contact` | a follower's view of its leader |
//! | `standing` | this replica's role and vote, as openraft has them |
//! | `leadership` | whether this replica is the leader, and in which term |
//! | `voter` | casts this replica's vote |
//! | `campaign` | one attempt to be elected, however slow the disks are |
//! | `pre_vote` | election timeouts and pre-vote |
//! | `keep_alive` | heartbeats that wait for no disk |
//! | `probes` | measurements for this replica's fitness |

mod campaign;
mod keep_alive;
mod leader_contact;
mod leadership;
mod pre_vote;
pub(crate) mod probes;
mod standing;
mod voter;

pub(crate) use keep_alive::send_keep_alives;
pub(crate) use leader_contact::{LeaderContact, LeaderTime};
pub(crate) use leadership::Leadership;
pub(crate) use pre_vote::{JUST_STARTED_REASON, PreVote};
pub(crate) use standing::Standing;
pub(crate) use voter::Voter;
