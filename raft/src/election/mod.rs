//! Leader election.
//!
//! openraft 0.9.25 counts votes and replicates. This module adds three things that it lacks:
//! pre-vote, stepping down without a quorum (check-quorum), and waiting for the ledger to catch up
//! before acting as leader.
//!
//! | file | what it does |
//! |---|---|
//! | `leader_contact` | a follower's view of its leader |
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
mod voter;

pub(crate) use keep_alive::send_keep_alives;
pub(crate) use leader_contact::{LeaderContact, LeaderTime};
pub(crate) use leadership::Leadership;
pub(crate) use pre_vote::{JUST_STARTED_REASON, PreVote};
pub(crate) use voter::Voter;
