//! Times the operations that can hang, so that a health check can name one without waiting for it.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use parking_lot::Mutex;

/// A shorter operation is forgotten when it ends.
const REMEMBERED_MIN: Duration = Duration::from_millis(200);
/// How long a longer one is remembered after its end.
const MEMORY: Duration = Duration::from_secs(30);

/// An operation of a replica that can hang.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Operation {
    /// One lookup in sled.
    ReadStore,
    /// One batch or flush of sled.
    WriteStore,
    /// One write of the Raft log, with its sync.
    SyncLog,
    /// One block of a snapshot file.
    WriteSnapshot,
    /// One access to the copy that a compaction makes.
    CompactStore,
    /// One `statvfs`.
    MeasureFreeSpace,
    /// Applying all that was committed at some moment. This may include installing a snapshot.
    Apply,
    /// One line on standard error.
    WriteStderr,
}

impl Operation {
    /// Whether it is one disk access, whose time does not grow with the ledger.
    pub fn is_disk_access(self) -> bool {
        !matches!(self, Operation::Apply | Operation::WriteStderr)
    }

    /// Whether requests wait for it.
    pub fn blocks_requests(self) -> bool {
        !matches!(self, Operation::WriteSnapshot | Operation::CompactStore)
    }

    /// Its name in messages and metrics.
    pub fn name(self) -> &'static str {
        match self {
            Operation::ReadStore => "ledger store read",
            Operation::WriteStore => "ledger store write",
            Operation::SyncLog => "Raft log sync",
            Operation::WriteSnapshot => "snapshot write",
            Operation::CompactStore => "ledger store compaction",
            Operation::MeasureFreeSpace => "free space query",
            Operation::Apply => "apply of committed entries",
            Operation::WriteStderr => "write to standard error",
        }
    }
}

/// The running operations of a replica, and its recent delays. Clones share the state, whose lock
/// is never held during an operation.
#[derive(Clone, Debug, Default)]
pub struct Operations {
    state: Arc<Mutex<State>>,
    /// Whether all operations through this handle count as [`Operation::CompactStore`].
    is_of_copy: Arc<AtomicBool>,
}

#[derive(Debug, Default)]
struct State {
    next_id: u64,
    running: BTreeMap<u64, (Operation, Instant)>,
    delays: VecDeque<Delay>,
}

#[derive(Debug)]
struct Delay {
    operation: Operation,
    took: Duration,
    ended: Instant,
}

/// An operation in progress. Dropping this ends it.
#[derive(Debug)]
#[must_use]
pub struct OperationGuard {
    state: Arc<Mutex<State>>,
    id: u64,
}

impl Operations {
    /// A handle for a copy of the database, for which no request waits before [`Self::promote`].
    pub(super) fn share_with_copy(&self) -> Operations {
        Operations {
            state: self.state.clone(),
            is_of_copy: Arc::new(true.into()),
        }
    }

    pub(super) fn promote(&self) {
        self.is_of_copy.store(false, Ordering::Relaxed);
    }

    /// Records that an operation begins.
    pub fn begin(&self, operation: Operation) -> OperationGuard {
        let operation = if self.is_of_copy.load(Ordering::Relaxed) {
            Operation::CompactStore
        } else {
            operation
        };

        let mut state = self.state.lock();
        let id = state.next_id;
        state.next_id += 1;
        state.running.insert(id, (operation, Instant::now()));

        OperationGuard {
            state: self.state.clone(),
            id,
        }
    }

    /// The running operations and their ages, the oldest first.
    pub fn list_running(&self) -> Vec<(Operation, Duration)> {
        let state = self.state.lock();
        let running = state.running.values();
        running
            .map(|(operation, began)| (*operation, began.elapsed()))
            .collect()
    }

    /// The operations that have delayed requests in the last 30 s, and by how much.
    pub fn list_delays(&self) -> Vec<(Operation, Duration)> {
        let state = self.state.lock();
        let recent = state
            .delays
            .iter()
            .filter(|delay| delay.ended.elapsed() < MEMORY);
        recent.map(|delay| (delay.operation, delay.took)).collect()
    }
}

impl State {
    fn record_end(&mut self, operation: Operation, began: Instant, ended: Instant) {
        let took = ended.saturating_duration_since(began);
        if took < REMEMBERED_MIN || !operation.blocks_requests() {
            return;
        }

        // One pause of the disk or the machine holds up several operations, and counts once.
        if let Some(last) = self
            .delays
            .back_mut()
            .filter(|last| began + took / 2 < last.ended)
        {
            last.took = last.took.max(took);
            return;
        }

        self.delays
            .retain(|delay| ended.saturating_duration_since(delay.ended) < MEMORY);
        self.delays.push_back(Delay {
            operation,
            took,
            ended,
        });
    }
}

impl Drop for OperationGuard {
    fn drop(&mut self) {
        let mut state = self.state.lock();
        if let Some((operation, began)) = state.running.remove(&self.id) {
            state.record_end(operation, began, Instant::now());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_pause_is_one_delay() {
        let start = Instant::now();
        let at = |millis| start + Duration::from_millis(millis);
        let mut state = State::default();

        state.record_end(Operation::SyncLog, at(100), at(2_000));
        state.record_end(Operation::Apply, at(0), at(2_010));
        state.record_end(Operation::ReadStore, at(2_010), at(2_020));
        state.record_end(Operation::SyncLog, at(1_990), at(3_000));
        state.record_end(Operation::WriteSnapshot, at(3_000), at(9_000));

        let delays: Vec<_> = state
            .delays
            .iter()
            .map(|delay| delay.took.as_millis())
            .collect();
        assert_eq!(delays, [2_010, 1_010]);
    }
}
