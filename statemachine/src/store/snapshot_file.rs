//! The snapshot file format: all rows and the history at one log entry.
//!
//! A file is a magic string followed by blocks: a header, records and a trailer. Each block has its
//! own checksum, which locates corruption. The trailer has a hash of everything before it, which
//! detects missing, duplicated or reordered blocks. `raft/FORMATS.md` specifies every byte.
//!
//! Every reader here also accepts a snapshot in an envelope, as 0.4.0 to 0.7.0 sent backups to
//! some clients. An envelope is itself a snapshot file, whose records have the bytes of the real one.

use std::fs::{self, File};
use std::io::{BufReader, BufWriter, Read, Write};
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};
use sled::IVec;
use xxhash_rust::xxh3::Xxh3;

use super::disk::{Disk, sync_path};
use super::error::StoreError;
use super::key::META;
use super::meta::Meta;
use super::records::{Record, put_record, take_records};
use crate::codec::{self, Kind};
use crate::{Revision, Rules};

/// Every file begins with this. It never changes: the version of the format is in the frame of the
/// header.
pub const MAGIC: &[u8; 12] = b"HOLDFAST0001";
const HEADER: u8 = b'H';
const RECORDS: u8 = b'R';
const TRAILER: u8 = b'T';
/// The cluster version in an envelope's header. No ledger has it.
const ENVELOPE_VERSION: Rules = 0;
/// The header of a block: its tag, the length of its payload, and the CRC-32 of both and of the
/// payload.
const BLOCK_HEADER_BYTES: usize = 9;
/// Where the header's value begins in a file.
pub(super) const HEADER_AT: usize = MAGIC.len() + BLOCK_HEADER_BYTES;
/// A block of records is written when it has this many bytes.
const BLOCK_BYTES: usize = 64 * 1024;
/// The most bytes of a payload. A block is at most one record longer than [`BLOCK_BYTES`], and the
/// size of requests bounds the key of that record.
const BLOCK_BYTES_MAX: usize = 32 * 1024 * 1024;

/// A snapshot's file is synced after every so many bytes. A sync of the log on the same disk waits
/// for what is being written, which would otherwise be the whole file.
pub const SYNC_BYTES: usize = 256 << 10;

/// The store state that a snapshot captures.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SnapshotInfo {
    /// The store's metadata as of the entry at which the snapshot was begun.
    pub meta: Meta,
    /// The ledger's revision as of that entry.
    pub revision: Revision,
}

#[derive(Serialize, Deserialize)]
struct Trailer {
    /// The number of records in all blocks.
    pub(super) records: u64,
    /// XXH3-128 of all bytes before the trailer's block.
    pub(super) hash: u128,
}

/// Writes a snapshot to a file beside `path`, syncs it, and renames it. `next` appends the next
/// keys and values, ascending, and returns whether there are more.
pub(super) fn write(
    path: &Path,
    info: &SnapshotInfo,
    next: impl FnMut(&mut Vec<(IVec, IVec)>) -> Result<bool, StoreError>,
) -> Result<(), StoreError> {
    let fresh = path.with_added_extension("new");
    let written = write_file(&fresh, info, next).and_then(|()| {
        fs::rename(&fresh, path).map_err(StoreError::io("rename", &fresh))?;
        match path
            .parent()
            .filter(|parent| !parent.as_os_str().is_empty())
        {
            Some(parent) => sync_path(parent),
            None => sync_path(Path::new(".")),
        }
    });
    if written.is_err() {
        // If the file cannot be removed, the next snapshot overwrites it.
        drop(fs::remove_file(&fresh));
    }
    written
}

/// Like `write`, from an iterator of ascending keys and values.
pub(super) fn write_all(
    path: &Path,
    info: &SnapshotInfo,
    mut records: impl Iterator<Item = Result<(IVec, IVec), StoreError>>,
) -> Result<(), StoreError> {
    write(path, info, |items| {
        items.extend(records.next().transpose()?);
        Ok(!items.is_empty())
    })
}

fn write_file(
    path: &Path,
    info: &SnapshotInfo,
    mut next: impl FnMut(&mut Vec<(IVec, IVec)>) -> Result<bool, StoreError>,
) -> Result<(), StoreError> {
    let mut file = BlockWriter::create(path)?;
    file.write_value(HEADER, Kind::SnapshotHeader, info)?;
    let mut records = 0;
    let mut block = Vec::with_capacity(2 * BLOCK_BYTES);
    let mut items = Vec::new();
    let mut more = true;
    while more {
        more = next(&mut items)?;
        for (key, value) in items.drain(..) {
            put_record(&mut block, &key, &value);
            records += 1;
            if block.len() >= BLOCK_BYTES {
                file.write_block(RECORDS, &block)?;
                block.clear();
            }
        }
    }
    if !block.is_empty() {
        file.write_block(RECORDS, &block)?;
    }
    let hash = file.hasher.digest128();
    file.write_value(TRAILER, Kind::SnapshotTrailer, &Trailer { records, hash })?;
    file.sync()
}

/// Reads only the header of a snapshot file.
pub fn info(path: &Path) -> Result<SnapshotInfo, StoreError> {
    open_supported(path).map(|(_, info)| info)
}

/// Reads a whole file, and refuses it if any byte is not as it was written.
pub fn verify(path: &Path) -> Result<SnapshotInfo, StoreError> {
    read(path, |_| Ok(()))
}

/// Like [`verify`], but accepts a snapshot of any later build, because it interprets no record.
/// Returns `None` if the header has a later format.
pub fn verify_checksums(path: &Path) -> Result<Option<SnapshotInfo>, StoreError> {
    let (mut file, header) = BlockReader::open(path)?;
    let info = match file.decode_value(Kind::SnapshotHeader, &header) {
        Err(error) if error.is_newer() => None,
        decoded => Some(decoded?),
    };

    while let Some(payload) = file.read_records_block()? {
        file.split_records(&payload)?;
    }
    Ok(info)
}

/// Puts all records of a file into an empty database.
pub(super) fn load_into(path: &Path, disk: &Disk) -> Result<(), StoreError> {
    let info = read(path, |records| {
        disk.tree.write(
            records
                .iter()
                .map(|(key, value)| (IVec::from(*key), Some(IVec::from(*value))))
                .collect(),
        )
    })?;
    let meta = codec::encode(Kind::Meta, &info.meta);
    let meta = meta.map_err(|source| StoreError::Value {
        key: "the store's metadata".to_owned(),
        source,
    })?;
    disk.tree.write([(META.into(), Some(meta.into()))].into())
}

fn read(
    path: &Path,
    mut each: impl FnMut(&[Record<'_>]) -> Result<(), StoreError>,
) -> Result<SnapshotInfo, StoreError> {
    let (mut file, info) = open_supported(path)?;
    let mut latest = Vec::new();
    while let Some(payload) = file.read_records_block()? {
        let block = file.split_records(&payload)?;
        for (key, _) in &block {
            if *key <= &latest[..] {
                return Err(file.corruption_error("keys out of order"));
            }
            latest.clear();
            latest.extend_from_slice(key);
        }
        each(&block)?;
    }
    Ok(info)
}

/// Opens a snapshot of a cluster version that this build supports, and reads its header.
fn open_supported(path: &Path) -> Result<(BlockReader, SnapshotInfo), StoreError> {
    let (file, header) = BlockReader::open(path)?;
    let info: SnapshotInfo = file.decode_value(Kind::SnapshotHeader, &header)?;
    info.meta.check_rules()?;
    Ok((file, info))
}

struct BlockWriter {
    file: BufWriter<File>,
    path: PathBuf,
    hasher: Xxh3,
    unsynced: usize,
}

impl BlockWriter {
    fn create(path: &Path) -> Result<BlockWriter, StoreError> {
        let file = File::create(path).map_err(StoreError::io("create", path))?;
        let file = BufWriter::with_capacity(4 * BLOCK_BYTES, file);
        let mut writer = BlockWriter {
            file,
            path: path.to_owned(),
            hasher: Xxh3::new(),
            unsynced: 0,
        };
        writer.write_bytes(MAGIC)?;
        Ok(writer)
    }

    fn write_bytes(&mut self, bytes: &[u8]) -> Result<(), StoreError> {
        self.hasher.update(bytes);
        self.file
            .write_all(bytes)
            .map_err(StoreError::io("write", &self.path))?;
        self.unsynced += bytes.len();
        if self.unsynced >= SYNC_BYTES {
            self.sync()
        } else {
            Ok(())
        }
    }

    fn write_block(&mut self, tag: u8, payload: &[u8]) -> Result<(), StoreError> {
        let header = block_header(tag, payload);
        self.write_bytes(&header)?;
        self.write_bytes(payload)
    }

    fn write_value<T: Serialize>(
        &mut self,
        tag: u8,
        kind: Kind,
        value: &T,
    ) -> Result<(), StoreError> {
        let bytes = codec::encode(kind, value);
        let bytes = bytes.map_err(|source| StoreError::Value {
            key: "a snapshot block".to_owned(),
            source,
        })?;
        self.write_block(tag, &bytes)
    }

    fn sync(&mut self) -> Result<(), StoreError> {
        self.unsynced = 0;
        self.file
            .flush()
            .map_err(StoreError::io("write", &self.path))?;
        self.file
            .get_ref()
            .sync_all()
            .map_err(StoreError::io("sync", &self.path))
    }
}

fn block_header(tag: u8, payload: &[u8]) -> [u8; BLOCK_HEADER_BYTES] {
    let length = u32::try_from(payload.len()).expect("a block is below BLOCK_BYTES_MAX");
    let mut header = [tag; BLOCK_HEADER_BYTES];
    header[1..5].copy_from_slice(&length.to_le_bytes());
    let mut checksum = crc32fast::Hasher::new();
    checksum.update(&header[..5]);
    checksum.update(payload);
    header[5..].copy_from_slice(&checksum.finalize().to_le_bytes());
    header
}

/// Where the bytes of a snapshot are.
enum Input {
    File(BufReader<File>),
    /// In the records of an envelope. `unread` is the rest of those that were read.
    Envelope {
        outer: Box<BlockReader>,
        unread: Vec<u8>,
    },
}

impl Input {
    /// Reads this many bytes, or fewer at the end.
    fn read_up_to(&mut self, length: usize, path: &Path) -> Result<Vec<u8>, StoreError> {
        match self {
            Input::File(file) => {
                let mut bytes = Vec::with_capacity(length.min(2 * BLOCK_BYTES));
                file.take(length as u64)
                    .read_to_end(&mut bytes)
                    .map_err(StoreError::io("read", path))?;
                Ok(bytes)
            }
            Input::Envelope { outer, unread } => {
                while unread.len() < length
                    && let Some(payload) = outer.read_records_block()?
                {
                    for (_, part) in outer.split_records(&payload)? {
                        unread.extend_from_slice(part);
                    }
                }
                let rest = unread.split_off(length.min(unread.len()));
                Ok(std::mem::replace(unread, rest))
            }
        }
    }
}

struct BlockReader {
    input: Input,
    path: PathBuf,
    hasher: Xxh3,
    /// Where the latest block begins, and where it ends.
    at: u64,
    end: u64,
    /// The number of records so far.
    records: u64,
    is_past_trailer: bool,
}

impl BlockReader {
    /// Opens a snapshot, or the one in an envelope. Returns the payload of its header too.
    fn open(path: &Path) -> Result<(BlockReader, Vec<u8>), StoreError> {
        let file = File::open(path).map_err(StoreError::io("open", path))?;
        let (reader, header) = BlockReader::begin(
            Input::File(BufReader::with_capacity(4 * BLOCK_BYTES, file)),
            path,
        )?;

        let info = codec::decode::<SnapshotInfo>(Kind::SnapshotHeader, &header);
        if info.is_ok_and(|info| info.meta.rules == ENVELOPE_VERSION) {
            return BlockReader::begin(
                Input::Envelope {
                    outer: Box::new(reader),
                    unread: Vec::new(),
                },
                path,
            );
        }
        Ok((reader, header))
    }

    /// Reads the magic string and the header's block.
    fn begin(input: Input, path: &Path) -> Result<(BlockReader, Vec<u8>), StoreError> {
        let path = path.to_owned();
        let mut reader = BlockReader {
            input,
            path,
            hasher: Xxh3::new(),
            at: 0,
            end: 0,
            records: 0,
            is_past_trailer: false,
        };
        if reader.read_bytes(MAGIC.len())? != MAGIC {
            return Err(
                reader.corruption_error("not a snapshot; if it is compressed, decompress it first")
            );
        }

        let (HEADER, header) = reader.read_block()? else {
            return Err(reader.corruption_error("unexpected block"));
        };
        Ok((reader, header))
    }

    fn corruption_error(&self, why: &str) -> StoreError {
        StoreError::Snapshot {
            path: self.path.clone(),
            at: self.at,
            why: why.to_owned(),
        }
    }

    fn read_bytes(&mut self, length: usize) -> Result<Vec<u8>, StoreError> {
        let bytes = self.input.read_up_to(length, &self.path)?;
        if bytes.len() < length {
            return Err(self.corruption_error("truncated"));
        }
        self.hasher.update(&bytes);
        self.end += length as u64;
        Ok(bytes)
    }

    fn read_block(&mut self) -> Result<(u8, Vec<u8>), StoreError> {
        self.at = self.end;
        let header = self.read_bytes(BLOCK_HEADER_BYTES)?;
        let length = u32::from_le_bytes([header[1], header[2], header[3], header[4]]);
        let length = usize::try_from(length).unwrap_or(usize::MAX);
        if length > BLOCK_BYTES_MAX {
            return Err(self.corruption_error("block too long"));
        }
        let payload = self.read_bytes(length)?;
        if block_header(header[0], &payload)[..] != header[..] {
            return Err(self.corruption_error("block checksum mismatch"));
        }
        Ok((header[0], payload))
    }

    /// Reads the next block of records, which the caller passes to [`Self::split_records`]. `None`
    /// once the trailer has confirmed all blocks.
    fn read_records_block(&mut self) -> Result<Option<Vec<u8>>, StoreError> {
        if self.is_past_trailer {
            return Ok(None);
        }

        let hash = self.hasher.digest128();
        let trailer: Trailer = match self.read_block()? {
            (RECORDS, payload) => return Ok(Some(payload)),
            (TRAILER, payload) => self.decode_value(Kind::SnapshotTrailer, &payload)?,
            _ => return Err(self.corruption_error("unexpected block")),
        };

        if (trailer.records, trailer.hash) != (self.records, hash) {
            return Err(self.corruption_error("trailer does not match the contents"));
        }
        if !self.input.read_up_to(1, &self.path)?.is_empty() {
            return Err(self.corruption_error("bytes after the trailer"));
        }
        self.is_past_trailer = true;
        Ok(None)
    }

    /// Splits a block into its records, and counts them.
    fn split_records<'a>(&mut self, payload: &'a [u8]) -> Result<Vec<Record<'a>>, StoreError> {
        let records = take_records(payload)
            .ok_or_else(|| self.corruption_error("malformed records in a block"))?;
        self.records += records.len() as u64;
        Ok(records)
    }

    fn decode_value<T: serde::de::DeserializeOwned>(
        &self,
        kind: Kind,
        payload: &[u8],
    ) -> Result<T, StoreError> {
        codec::decode(kind, payload).map_err(|error| match error {
            newer if newer.is_newer() => StoreError::Value {
                key: "a snapshot block".to_owned(),
                source: newer,
            },
            error => self.corruption_error(&error.to_string()),
        })
    }
}
