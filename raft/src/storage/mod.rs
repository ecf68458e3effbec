//! Local state beside the log and the snapshots: the data directory's small files, free disk space,
//! and the applied index.

pub(crate) mod applied;
pub(crate) mod compaction;
pub(crate) mod data_dir;
pub(crate) mod delays;
pub(crate) mod disk;
