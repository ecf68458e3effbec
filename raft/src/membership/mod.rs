//! Membership changes, leadership transfer and the cluster version.
//!
//! | file | what it does |
//! |---|---|
//! | `poller` | polls the members for their free space, build and digest |
//! | `rollback_window` | delays a new cluster version after an upgrade |
//! | `floor` | whether the members allow the lowest cluster version that is served |
//! | `cluster_version` | raises the cluster version once every member supports it |
//! | `change` | the membership changes that an operator can request |
//! | `resignation` | makes an unfit leader hand over |
//! | `transfer` | transfers leadership to another voter |
//! | `changer` | adds, promotes, moves, replaces and removes members, as leader |
//! | `repair_plan`, `repair` | decide on and replace members that have come back empty, as leader |
//! | `router` | forwards a change to the leader |
//! | `non_member` | forwards a change from a replica that is not a member yet |
//! | `removal` | detects that this replica was removed |
//! | `duplicate_restore` | detects that another replica was restored, too |
//! | `superseded` | detects that a restored cluster has superseded this one |

mod change;
mod changer;
pub(crate) mod cluster_version;
mod duplicate_restore;
pub(crate) mod floor;
mod non_member;
pub(crate) mod poller;
mod removal;
mod repair;
mod repair_plan;
mod resignation;
pub(crate) mod rollback_window;
mod router;
mod superseded;
mod transfer;

pub use change::MemberChange;
pub(crate) use changer::{ChangeOutcome, MemberChanger};
pub(crate) use duplicate_restore::DuplicateRestoreCheck;
pub(crate) use non_member::forward_from_non_member;
pub(crate) use removal::{RemovalCheck, ensure_not_removed};
pub use repair::RepairRound;
pub(crate) use repair::repair_members;
pub(crate) use repair_plan::RepairPlanner;
pub(crate) use resignation::Resignation;
pub(crate) use router::ChangeRouter;
pub(crate) use superseded::{SupersededCheck, ensure_not_superseded, mark_superseded};
pub(crate) use transfer::LeadershipTransfer;
