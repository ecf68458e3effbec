//! Wraps a snapshot file so that the CLIs of releases before 0.4.0 can save it, but no build of
//! them can restore it.
//!
//! Those CLIs keep a backup only if its header has a cluster version that they support, and read no
//! row of it. So an envelope is itself a snapshot file, with cluster version 0 in its header. Its
//! records have the bytes of the real file. Their keys are in the range of rows but name none, so
//! loading them as rows fails, and the error shows the key.

use std::collections::VecDeque;
use std::fs::File;
use std::io::{self, Read};
use std::path::Path;

use xxhash_rust::xxh3::Xxh3;

use super::error::StoreError;
use super::records::put_record;
use super::snapshot_file::{
    self, BLOCK_BYTES, ENVELOPE_VERSION, HEADER, MAGIC, RECORDS, TRAILER, Trailer, block_header,
};
use crate::Rules;
use crate::codec::{self, Kind};

/// The first cluster version that no release before 0.4.0 supports. An earlier snapshot is never
/// wrapped, because a rollback may need it.
const FIRST_WRAPPED_VERSION: Rules = 4;

/// The key of an envelope's record.
fn format_part_key(number: u64) -> String {
    format!("<this backup needs Holdfast 0.4.0 or later> {number:012}")
}

/// The bytes of an envelope, which are made while they are read.
pub struct Envelope {
    /// The real file. `None` once the trailer is made.
    file: Option<File>,
    unread: VecDeque<u8>,
    hasher: Xxh3,
    records: u64,
}

impl Envelope {
    /// Wraps a snapshot file. `None` if its cluster version is too low to need that.
    pub fn wrap(path: &Path) -> Result<Option<Envelope>, StoreError> {
        let mut info = snapshot_file::info(path)?;
        if info.meta.rules < FIRST_WRAPPED_VERSION {
            return Ok(None);
        }

        info.meta.rules = ENVELOPE_VERSION;
        let header = codec::encode(Kind::SnapshotHeader, &info);
        let header = header.map_err(|source| StoreError::Value {
            key: "a snapshot block".to_owned(),
            source,
        })?;

        let file = File::open(path).map_err(StoreError::io("open", path))?;
        let mut envelope = Envelope {
            file: Some(file),
            unread: VecDeque::new(),
            hasher: Xxh3::new(),
            records: 0,
        };
        envelope.push_bytes(MAGIC);
        envelope.push_block(HEADER, &header);
        Ok(Some(envelope))
    }

    /// Makes the next block, if there is one.
    fn push_next_block(&mut self) -> io::Result<()> {
        let Some(file) = &self.file else {
            return Ok(());
        };
        let mut part = Vec::with_capacity(BLOCK_BYTES);
        file.take(BLOCK_BYTES as u64).read_to_end(&mut part)?;

        if part.is_empty() {
            let trailer = Trailer {
                records: self.records,
                hash: self.hasher.digest128(),
            };
            self.push_block(
                TRAILER,
                &codec::encode(Kind::SnapshotTrailer, &trailer).map_err(io::Error::other)?,
            );
            self.file = None;
            return Ok(());
        }

        let mut block = Vec::new();
        put_record(&mut block, format_part_key(self.records).as_bytes(), &part);
        self.push_block(RECORDS, &block);
        self.records += 1;
        Ok(())
    }

    fn push_block(&mut self, tag: u8, payload: &[u8]) {
        self.push_bytes(&block_header(tag, payload));
        self.push_bytes(payload);
    }

    fn push_bytes(&mut self, bytes: &[u8]) {
        self.hasher.update(bytes);
        self.unread.extend(bytes);
    }
}

impl Read for Envelope {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if self.unread.is_empty() {
            self.push_next_block()?;
        }
        self.unread.read(buffer)
    }
}
