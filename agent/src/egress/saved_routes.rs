//! Keeps the routes of selected Pods for the next agent of this boot.
//!
//! A Pod on its own Egress Node is known to no other agent. If the leader changes while this one
//! restarts, the Pod would get another port block, or another egress IP.

use std::path::{Path, PathBuf};
use std::{fs, io};

use holdfast_api::v1;
use prost::Message;
use tracing::warn;

use crate::files;

pub struct SavedRoutes {
    file: PathBuf,
    has_failed: bool,
}

impl SavedRoutes {
    /// The file has its own directory, because [`files::write_atomically`] allows one writer per
    /// directory.
    pub fn new(run_dir: &Path) -> SavedRoutes {
        SavedRoutes {
            file: run_dir.join("routes/selected"),
            has_failed: false,
        }
    }

    /// Returns no routes if the file is missing or damaged.
    pub fn load(&self) -> Vec<v1::PodRoute> {
        fs::read(&self.file)
            .ok()
            .and_then(|bytes| v1::NodeOrder::decode(&*bytes).ok())
            .unwrap_or_default()
            .routes
    }

    pub fn save(&mut self, routes: Vec<v1::PodRoute>) {
        let bytes = v1::NodeOrder {
            routes,
            ..v1::NodeOrder::default()
        }
        .encode_to_vec();
        let result = files::write_atomically(&self.file, &bytes, 0o600);

        if let Err(error) = &result {
            // Stale routes would be worse than none.
            let removed = self.remove();
            if !self.has_failed {
                warn!(%error, ?removed, "cannot save the Pods' routes; they may get other ports after a restart");
            }
        }
        self.has_failed = result.is_err();
    }

    pub fn remove(&self) -> io::Result<()> {
        files::remove_if_exists(&self.file)
    }
}
