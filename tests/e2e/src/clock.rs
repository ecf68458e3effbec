//! A fake wall clock that a test sets for other processes.

use std::path::PathBuf;

use tempfile::TempDir;

use crate::tools::faketime;

/// The wall clock of the processes that have its environment. Their monotonic clock stays real.
pub struct Clock {
    preloaded: PathBuf,
    directory: TempDir,
    file: PathBuf,
}

impl Clock {
    /// A clock that shows the real time.
    pub fn real() -> Clock {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let file = directory.path().join("offset");
        let clock = Clock {
            preloaded: faketime(),
            directory,
            file,
        };
        clock.set("+0");
        clock
    }

    /// Sets its offset from the real time, such as `+10m` or `-10y`.
    pub fn set(&self, offset: &str) {
        // Replace the file by renaming, because processes may read it at any moment.
        let new = self.directory.path().join("new");
        std::fs::write(&new, format!("{offset}\n")).expect("writes");
        std::fs::rename(&new, &self.file).expect("renames");
    }

    /// The environment variables that give a process this clock.
    pub fn environment(&self) -> [(&str, &str); 4] {
        [
            ("LD_PRELOAD", self.preloaded.to_str().expect("text")),
            ("FAKETIME_TIMESTAMP_FILE", self.file.to_str().expect("text")),
            ("FAKETIME_NO_CACHE", "1"),
            ("FAKETIME_DONT_FAKE_MONOTONIC", "1"),
        ]
    }
}
