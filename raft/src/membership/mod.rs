//! What an operator changes: who belongs to the group, who votes, and who leads.
//!
//! | file | what it does |
//! |---|---|
//! | `survey` | polls the members for their free space, build and digest |
//! | `cluster_version` | raises the cluster version once every member supports it |
//! | `change` | the changes that an operator can ask for |
//! | `transfer` | transfers leadership to another voter |
//! | `changer` | adds, promotes, moves, replaces and removes members, as leader |
//! | `router` | has the leader make a change, whichever replica was asked |
//! | `outside` | the same for a replica that belongs to no group yet |
//! | `removal` | notices that this replica was removed |
//! | `succession` | notices that a restored group has superseded its group |

mod change;
mod changer;
pub(crate) mod cluster_version;
mod outside;
mod removal;
mod router;
mod succession;
pub(crate) mod survey;
mod transfer;

pub use change::MemberChange;
pub(crate) use changer::{Made, MemberChanger};
pub(crate) use outside::ask_group;
pub(crate) use removal::{Removal, refuse_removed};
pub(crate) use router::ChangeRouter;
pub(crate) use succession::{Succession, refuse_superseded};
pub(crate) use transfer::LeadershipTransfer;
