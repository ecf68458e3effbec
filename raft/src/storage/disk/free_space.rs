//! The free space on the disk that holds a replica's data.

use holdfast_statemachine::store::{Operation, Operations};
use parking_lot::Mutex;

use std::fmt;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// A function that measures the free space of a directory, in bytes.
#[derive(Clone)]
pub struct FreeSpace(Arc<Probe>);

type Probe = dyn Fn(&Path) -> io::Result<u64> + Send + Sync;

impl FreeSpace {
    /// Uses `probe`, which takes the directory and returns bytes.
    pub fn new(probe: impl Fn(&Path) -> io::Result<u64> + Send + Sync + 'static) -> FreeSpace {
        FreeSpace(Arc::new(probe))
    }
}

impl Default for FreeSpace {
    /// Uses `statvfs`.
    fn default() -> FreeSpace {
        FreeSpace::new(|dir| {
            let stat = rustix::fs::statvfs(dir)?;
            Ok(stat.f_bavail.saturating_mul(stat.f_frsize))
        })
    }
}

impl fmt::Debug for FreeSpace {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("FreeSpace")
    }
}

/// The disk that holds a replica's data directory.
#[derive(Clone, Debug)]
pub(crate) struct DataDisk {
    free_space: FreeSpace,
    dir: PathBuf,
    operations: Operations,
    /// Locked during a measurement.
    measuring: Arc<Mutex<()>>,
    last_free_bytes: Arc<Mutex<Option<u64>>>,
}

impl DataDisk {
    pub(crate) fn new(free_space: &FreeSpace, dir: &Path) -> DataDisk {
        DataDisk {
            free_space: free_space.clone(),
            dir: dir.to_owned(),
            operations: Operations::default(),
            measuring: Arc::default(),
            last_free_bytes: Arc::default(),
        }
    }

    pub(crate) fn with_operations(self, operations: Operations) -> DataDisk {
        DataDisk { operations, ..self }
    }

    /// Its free space in bytes; `None` if that could not be measured.
    pub(crate) fn free_bytes(&self) -> Option<u64> {
        // A file system that hangs holds up only one thread. The others get the last value.
        if let Some(_turn) = self.measuring.try_lock() {
            let _measuring = self.operations.begin(Operation::MeasureFreeSpace);
            let free = (self.free_space.0)(&self.dir).ok();
            *self.last_free_bytes.lock() = free;
        }
        *self.last_free_bytes.lock()
    }
}
