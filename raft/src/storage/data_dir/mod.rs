//! The metadata files in a replica's data directory. `raft/FORMATS.md` specifies them.
//!
//! | file | what it does |
//! |---|---|
//! | `durable` | replaces a file so that a crash leaves the old one or the new one |
//! | `identity` | the file `identity`: this replica's name and ID |
//! | `group` | the file `group`: the Raft cluster that it belongs to |
//! | `bootstrap_version` | the file `bootstrap-version`: tells a new cluster from an upgraded one |
//! | `previous_members` | the file `previous_members`: the members of the clusters from which it was restored |
//! | `format` | recognises a directory of format 0 |
//! | `ephemeral` | recognises a directory on overlayfs or tmpfs |
//! | `lock` | the file `lock`: keeps other processes out |
//! | `marker` | the files `diverged`, `removed`, `superseded` and `restoring`: why this replica must not start |
//! | `set_aside` | the directories `replaced-*`: the data of earlier members |

mod bootstrap_version;
mod durable;
mod ephemeral;
mod format;
mod group;
mod identity;
mod lock;
mod marker;
mod previous_members;
mod set_aside;

pub(crate) use bootstrap_version::read_bootstrap_version;
pub(crate) use durable::{replace_file, sync_parent};
pub use ephemeral::EphemeralStorage;
pub(crate) use format::{ensure_not_first_format, list_dir_or_empty};
pub(crate) use group::ClusterRecord;
pub(crate) use identity::Identity;
pub(crate) use lock::DirLock;
pub(crate) use marker::{Marker, ensure_not_half_restored};
pub(crate) use previous_members::PreviousMembers;
pub(crate) use set_aside::set_aside_removed_data;
