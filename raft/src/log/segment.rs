//! Log segments: committed entries in the archive's format.

use holdfast_statemachine::codec::Kind;

use super::store::LogStore;
use crate::error::Error;
use crate::stored::Stored;
use crate::types::Entry;

/// A run of consecutive committed entries.
#[derive(Clone, Debug)]
pub struct Segment {
    /// The index of the first entry.
    pub first: u64,
    /// The index of the last entry.
    pub last: u64,
    /// The entries, with a checksum.
    pub bytes: Vec<u8>,
}

impl Segment {
    /// Reads a batch of applied entries, starting at `first`. `None` if the log does not have that
    /// entry.
    pub(crate) fn read(log: &LogStore, first: u64, applied: u64) -> Result<Option<Segment>, Error> {
        let entries = log.read_batch(first, applied + 1)?;
        if entries
            .first()
            .is_none_or(|entry| entry.log_id.index != first)
        {
            return Ok(None);
        }
        let bytes = entries
            .encode_as(Kind::LogSegment)
            .map_err(|error| Error::undecodable_entry(first, error))?;
        Ok(Some(Segment {
            first,
            last: first + entries.len() as u64 - 1,
            bytes,
        }))
    }

    pub(crate) fn entries(&self) -> Result<Vec<Entry>, Error> {
        Vec::decode_as(Kind::LogSegment, &self.bytes)
            .map_err(|error| Error::undecodable_entry(self.first, error))
    }
}
