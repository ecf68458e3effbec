//! Migrates a data directory of format 0, which commit 19a7e00 wrote before the first release.
//!
//! Its log entries cannot be applied any more. So its store must be complete, as it is after a
//! clean stop.

use std::fs;
use std::path::{Path, PathBuf};

use holdfast_statemachine::store::first_format;
use openraft::EntryPayload;

use super::restore::Remains;
use crate::error::Error;
use crate::log::LogStore;
use crate::storage::applied::Position;
use crate::storage::data_dir::{Identity, list_dir_or_empty};

/// A data directory of format 0, in which no replica runs.
#[derive(Debug)]
pub struct FirstFormat {
    data_dir: PathBuf,
    database: PathBuf,
    /// The file that a replica of that format locks.
    _lock: Option<fs::File>,
}

impl FirstFormat {
    /// Finds the store, even if release 0.1.0 has set it aside as damaged. This writes nothing.
    pub fn open(data_dir: &Path) -> Result<FirstFormat, Error> {
        let is_store = |path: &PathBuf| {
            path.file_name().is_some_and(|name| {
                name == "ledger" || name.to_string_lossy().starts_with("ledger.bad-")
            })
        };
        let mut stores: Vec<PathBuf> = list_dir_or_empty(data_dir)
            .into_iter()
            .filter(is_store)
            .collect();
        // The store in use comes first, then the one that was set aside last.
        stores.sort_by_key(|path| (path.ends_with("ledger"), path.clone()));
        let found = stores
            .iter()
            .rev()
            .find_map(|store| first_format::database(store).transpose());
        let database = found
            .transpose()
            .map_err(|error| Error::Store(error.to_string()))?
            .ok_or_else(|| {
                let why = format!(
                    "{} has no ledger of commit 19a7e00, so there is nothing to migrate",
                    data_dir.display()
                );
                Error::Config {
                    key: "data_dir",
                    why,
                }
            })?;
        let lock = fs::File::open(data_dir.join("ledger.lock")).ok();
        if lock.as_ref().is_some_and(|lock| lock.try_lock().is_err()) {
            return Err(Error::InUse {
                path: data_dir.to_owned(),
            });
        }
        Ok(FirstFormat {
            data_dir: data_dir.to_owned(),
            database,
            _lock: lock,
        })
    }

    /// Converts the data into the new directory `into`, and leaves the original as it is. In the
    /// new Raft cluster the replica is at `address`, or at its previous address.
    pub fn convert(&self, into: &Path, address: Option<String>) -> Result<Remains, Error> {
        let missing = || {
            Error::Store(format!(
                "{} has no file `identity`",
                self.data_dir.display()
            ))
        };
        let name = Identity::load(&self.data_dir)?.ok_or_else(missing)?.name;
        let scratch = into.join("scratch");
        let file = scratch.join("snapshot");
        let snapshot = first_format::convert(&self.database, &scratch.join("ledger"), &file);
        let snapshot = snapshot
            .map_err(|error| Error::from_store_error(self.database.display().to_string(), error))?;
        let position = Position::decode(snapshot.meta.position.as_deref())?;
        self.ensure_log_applied(&position, &scratch.join("log"), &name)?;
        let remains = Remains::from_snapshot(&file, into, Some(name), address)?;
        fs::remove_dir_all(&scratch).map_err(Error::io("remove", &scratch))?;
        // Of several members, another one may have had later writes.
        Ok(if position.membership.membership().nodes().count() == 1 {
            remains.assume_lossless()
        } else {
            remains
        })
    }

    /// Refuses a log with commands that the store lacks. Opening a log may repair it, so this reads
    /// a copy.
    fn ensure_log_applied(
        &self,
        position: &Position,
        copy: &Path,
        name: &str,
    ) -> Result<(), Error> {
        fs::create_dir_all(copy).map_err(Error::io("create", copy))?;
        for file in list_dir_or_empty(&self.data_dir.join("log")) {
            fs::copy(&file, copy.join(file.file_name().unwrap_or_default()))
                .map_err(Error::io("copy", &file))?;
        }
        let log = LogStore::open(copy, &self.data_dir.join("log-used"), name)?;
        let applied = position.applied.map_or(0, |id| id.index);
        let newest = log.last_log_id().map_or(0, |id| id.index);
        let behind = || Error::NotCleanlyStopped {
            path: self.data_dir.clone(),
            applied,
            last: newest,
        };
        if log.purged() > position.applied {
            return Err(behind());
        }
        for index in applied + 1..=newest {
            let changes_nothing =
                log.read_batch(index, index + 1)?
                    .iter()
                    .all(|entry| match &entry.payload {
                        EntryPayload::Blank => true,
                        EntryPayload::Normal(proposal) => proposal
                            .decode()
                            .is_ok_and(|(_, commands)| commands.is_empty()),
                        EntryPayload::Membership(_) => false,
                    });
            if !changes_nothing {
                return Err(behind());
            }
        }
        Ok(())
    }
}
