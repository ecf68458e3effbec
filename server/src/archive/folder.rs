//! The archived objects of one Raft cluster. `raft/FORMATS.md` specifies their names.
//!
//! An object's name gives its range of entries, and only committed entries are archived. So it is
//! harmless if a previous leader writes concurrently with its successor.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::Arc;
use std::time::SystemTime;

use futures::{StreamExt, TryStreamExt, stream};
use holdfast_raft::Segment;
use object_store::buffered::BufWriter;
use object_store::path::Path as ObjectPath;
use object_store::{ObjectStore, ObjectStoreExt, PutPayload};
use tokio::io::AsyncWriteExt;

use super::error::ArchiveError;
use super::location::Location;

/// The number of snapshot parts that are uploaded concurrently. Each takes 10 MiB of memory.
const UPLOAD_CONCURRENCY: usize = 2;

/// The archived objects of one Raft cluster: those that were listed, and those written since.
pub struct Folder {
    store: Arc<dyn ObjectStore>,
    group: String,
    /// When each snapshot was archived, by its last index.
    pub snapshots: BTreeMap<u64, SystemTime>,
    /// The first and the last index of each segment of the log.
    pub segments: BTreeSet<(u64, u64)>,
}

impl Folder {
    /// Lists the archived objects of a Raft cluster. Objects with other names are ignored.
    pub async fn open(location: &Location, group: &str) -> Result<Folder, ArchiveError> {
        let store = location.open()?;
        let mut snapshots = BTreeMap::new();
        let mut segments = BTreeSet::new();
        let mut objects = store.list(Some(&ObjectPath::from(group)));
        while let Some(object) = objects.try_next().await? {
            let name = object.location.filename().unwrap_or_default();
            if let Some(index) = name
                .strip_suffix(".snapshot")
                .and_then(|index| index.parse::<u64>().ok())
            {
                snapshots.insert(index, SystemTime::from(object.last_modified));
            } else if let Some((first, last)) = name
                .strip_suffix(".log")
                .and_then(|both| both.split_once('-'))
                && let (Ok(first), Ok(last)) = (first.parse::<u64>(), last.parse::<u64>())
            {
                segments.insert((first, last));
            }
        }
        Ok(Folder {
            store,
            group: group.to_owned(),
            snapshots,
            segments,
        })
    }

    /// The last index of the archived log that follows `from` without a gap.
    pub(super) fn last_contiguous_index(&self, from: u64) -> u64 {
        self.segments.iter().fold(from, |end, (first, last)| {
            if *first <= end + 1 {
                end.max(*last)
            } else {
                end
            }
        })
    }

    /// Copies a snapshot to a file.
    pub async fn get_snapshot(&self, index: u64, to: &Path) -> Result<(), ArchiveError> {
        let mut parts = self
            .store
            .get(&self.snapshot_path(index))
            .await?
            .into_stream();
        let mut file = tokio::fs::File::create(to).await?;
        while let Some(part) = parts.try_next().await? {
            file.write_all(&part).await?;
        }
        Ok(file.flush().await?)
    }

    /// Reads a segment of the log.
    pub async fn get_segment(&self, (first, last): (u64, u64)) -> Result<Segment, ArchiveError> {
        let bytes = self
            .store
            .get(&self.segment_path((first, last)))
            .await?
            .bytes()
            .await?;
        Ok(Segment {
            first,
            last,
            bytes: bytes.to_vec(),
        })
    }

    pub(super) async fn put_snapshot(
        &mut self,
        index: u64,
        from: &Path,
    ) -> Result<(), ArchiveError> {
        let mut file = tokio::fs::File::open(from).await?;
        let object = BufWriter::new(self.store.clone(), self.snapshot_path(index));
        let mut object = object.with_max_concurrency(UPLOAD_CONCURRENCY);
        tokio::io::copy(&mut file, &mut object).await?;
        object.shutdown().await?;
        self.snapshots.insert(index, SystemTime::now());
        Ok(())
    }

    pub(super) async fn put_segment(&mut self, segment: Segment) -> Result<(), ArchiveError> {
        let range = (segment.first, segment.last);
        self.store
            .put(&self.segment_path(range), PutPayload::from(segment.bytes))
            .await?;
        self.segments.insert(range);
        Ok(())
    }

    /// Keeps the newest `keep` snapshots, and the log after the second newest, in case the newest
    /// is damaged.
    pub(super) async fn prune(&mut self, keep: usize) -> Result<(), ArchiveError> {
        let mut old = Vec::new();
        while self.snapshots.len() > keep
            && let Some((index, _)) = self.snapshots.pop_first()
        {
            old.push(Ok(self.snapshot_path(index)));
        }
        let base = self
            .snapshots
            .keys()
            .rev()
            .take(2)
            .min()
            .copied()
            .unwrap_or(0);
        while let Some(range) = self
            .segments
            .first()
            .copied()
            .filter(|(_, last)| *last <= base)
        {
            self.segments.remove(&range);
            old.push(Ok(self.segment_path(range)));
        }
        let mut removed = self.store.delete_stream(stream::iter(old).boxed());
        while let Some(result) = removed.next().await {
            if !matches!(result, Err(object_store::Error::NotFound { .. })) {
                result?;
            }
        }
        Ok(())
    }

    fn snapshot_path(&self, index: u64) -> ObjectPath {
        format!("{}/{index:020}.snapshot", self.group).into()
    }

    fn segment_path(&self, (first, last): (u64, u64)) -> ObjectPath {
        format!("{}/{first:020}-{last:020}.log", self.group).into()
    }
}
