//! The archive: copies of snapshots and of the log outside the group, from which a lost group is restored.
//!
//! | file | what it does |
//! |---|---|
//! | `error` | says why an archive cannot be used |
//! | `location` | opens a directory or a bucket |
//! | `folder` | lists, writes, reads and removes what an archive has of one group |
//! | `progress` | says how the archive keeps up |
//! | `archiver` | keeps the archive up to date while this replica leads |

mod archiver;
mod error;
mod folder;
mod location;
mod progress;

pub use archiver::{Archiver, Options};
pub use error::ArchiveError;
pub use folder::Folder;
pub use location::Location;
pub use progress::Progress;
