//! The archived objects of one Raft cluster. `raft/FORMATS.md` specifies their names.
//!
//! An object's name gives its range of entries, and only committed entries are archived. So it is
//! harmless if a previous leader writes concurrently with its successor.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::Permissions;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::SystemTime;

use futures::{StreamExt, TryStreamExt, stream};
use holdfast_raft::Segment;
use object_store::buffered::BufWriter;
use object_store::path::Path as ObjectPath;
use object_store::{ObjectStore, ObjectStoreExt, PutPayload};
use tokio::io::AsyncWriteExt;
use tracing::warn;

use super::error::ArchiveError;
use super::location::Location;

/// The number of snapshot parts that are uploaded concurrently. Each takes 10 MiB of memory.
const UPLOAD_CONCURRENCY: usize = 2;

/// The size of each object, and its entity tag if that is known.
pub(super) type Versions = BTreeMap<ObjectPath, (u64, Option<String>)>;

/// The archived objects of one Raft cluster: those that were listed, and those written since.
pub struct Folder {
    store: Arc<dyn ObjectStore>,
    group: String,
    /// Where its objects are, if they are files.
    directory: Option<PathBuf>,
    pub(super) versions: Versions,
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
        let mut versions = Versions::new();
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
            versions.insert(object.location, (object.size, object.e_tag));
        }

        let directory = match location {
            Location::Directory(path) => Some(path.join(group)),
            Location::Bucket(..) => None,
        };
        Ok(Folder {
            store,
            group: group.to_owned(),
            directory,
            versions,
            snapshots,
            segments,
        })
    }

    /// An object that a restore would read, and that `before` lacks or has in another version.
    pub(super) fn find_changed_object(&self, before: &Versions) -> Option<ObjectPath> {
        let (newest, _) = self.snapshots.last_key_value()?;
        let segments = self.segments.iter().filter(|(_, last)| last > newest);
        let mut needed = segments
            .map(|range| self.segment_path(*range))
            .chain([self.snapshot_path(*newest)]);

        needed.find(|path| {
            let both = before.get(path).zip(self.versions.get(path));
            both.is_none_or(|(then, now)| then.0 != now.0 || (then.1.is_some() && then.1 != now.1))
        })
    }

    /// Closes a directory to other users, because the ledger has the witnesses' key.
    pub(super) async fn make_private(&self) -> Result<(), ArchiveError> {
        let Some(directory) = &self.directory else {
            return Ok(());
        };

        let mut builder = tokio::fs::DirBuilder::new();
        if let Err(error) = builder.mode(0o700).create(directory).await
            && !directory.is_dir()
        {
            return Err(error.into());
        }
        restrict_access(directory, 0o700).await;
        Ok(())
    }

    async fn record_upload(&mut self, path: ObjectPath, size: u64) -> Result<(), ArchiveError> {
        // A file can be edited in place, which a bucket's object cannot.
        let mut tag = None;
        if let Some((directory, name)) = self.directory.as_ref().zip(path.filename()) {
            restrict_access(&directory.join(name), 0o600).await;
            tag = self.store.head(&path).await?.e_tag;
        }

        self.versions.insert(path, (size, tag));
        Ok(())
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
        self.make_private().await?;
        let mut file = tokio::fs::File::open(from).await?;
        let object = BufWriter::new(self.store.clone(), self.snapshot_path(index));
        let mut object = object.with_max_concurrency(UPLOAD_CONCURRENCY);
        let size = tokio::io::copy(&mut file, &mut object).await?;
        object.shutdown().await?;

        self.record_upload(self.snapshot_path(index), size).await?;
        self.snapshots.insert(index, SystemTime::now());
        Ok(())
    }

    pub(super) async fn put_segment(&mut self, segment: Segment) -> Result<(), ArchiveError> {
        self.make_private().await?;
        let range = (segment.first, segment.last);
        let size = segment.bytes.len() as u64;
        self.store
            .put(&self.segment_path(range), PutPayload::from(segment.bytes))
            .await?;

        self.record_upload(self.segment_path(range), size).await?;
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

/// A share that has no modes, or another owner, is still better than no archive.
async fn restrict_access(path: &Path, mode: u32) {
    let is_open = |it: std::fs::Metadata| it.permissions().mode() & 0o077 != 0;
    if tokio::fs::metadata(path).await.is_ok_and(is_open)
        && let Err(error) = tokio::fs::set_permissions(path, Permissions::from_mode(mode)).await
    {
        warn!(path = %path.display(), %error, "cannot close the archive to other users");
    }
}
