//! The encoding of votes and entries in the log files. `raft/FORMATS.md` specifies it.
//!
//! raft-log appends a checksum to each record, but the length is part of the record. A flipped bit
//! in that length would look like a torn write, and all later records would be dropped. So each
//! payload begins with its length and a checksum of that length alone, which distinguishes
//! corruption from a torn write.

use std::cmp::Ordering;
use std::io;

use bytes::Bytes;
use holdfast_statemachine::codec::{self, Kind};
use openraft::EntryPayload;
use raft_log::codeq::{Decode, Encode};

use super::flushed::FlushCallback;
use crate::stored::Stored;
use crate::types::{Entry, LogId, Membership, Payload, Proposal, Vote};

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct LogTypes;

impl raft_log::Types for LogTypes {
    type LogId = RecordId;
    type LogPayload = RecordPayload;
    type Vote = RecordVote;
    type Callback = FlushCallback;
    type UserData = String;

    fn log_index(log_id: &RecordId) -> u64 {
        log_id.0.index
    }

    fn payload_size(payload: &RecordPayload) -> u64 {
        payload.size() as u64
    }
}

/// A log id. It is written as term, leader and index, 8 bytes each, big-endian.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct RecordId(pub(crate) LogId);

impl Encode for RecordId {
    fn encode<W: io::Write>(&self, mut w: W) -> io::Result<usize> {
        for word in <[u64; 3]>::from(self.0.to_layout()) {
            w.write_all(&word.to_be_bytes())?;
        }
        Ok(24)
    }
}

impl Decode for RecordId {
    fn decode<R: io::Read>(mut r: R) -> io::Result<Self> {
        let mut word = || {
            let mut bytes = [0; 8];
            r.read_exact(&mut bytes)?;
            io::Result::Ok(u64::from_be_bytes(bytes))
        };

        Ok(RecordId(LogId::from_layout((word()?, word()?, word()?))))
    }
}

/// A vote. It is written as a frame of the codec.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct RecordVote(pub(crate) Vote);

impl PartialOrd for RecordVote {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        self.0.partial_cmp(&other.0)
    }
}

impl Encode for RecordVote {
    fn encode<W: io::Write>(&self, w: W) -> io::Result<usize> {
        write_block(
            w,
            &self
                .0
                .encode_as(Kind::LogVote)
                .map_err(invalid_data_error)?,
        )
    }
}

impl Decode for RecordVote {
    fn decode<R: io::Read>(r: R) -> io::Result<Self> {
        Vote::decode_as(Kind::LogVote, &read_block(r)?)
            .map(RecordVote)
            .map_err(invalid_data_error)
    }
}

/// The type of an entry. The discriminant is stored.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub(crate) enum RecordKind {
    /// No payload. This is the first entry of each new leader.
    Blank = 0,
    /// Commands.
    Proposal = 1,
    /// A membership change.
    Membership = 2,
}

impl TryFrom<u8> for RecordKind {
    type Error = io::Error;

    fn try_from(byte: u8) -> io::Result<RecordKind> {
        match byte {
            0 => Ok(RecordKind::Blank),
            1 => Ok(RecordKind::Proposal),
            2 => Ok(RecordKind::Membership),
            other => Err(invalid_data_error(format!("unknown entry kind {other}"))),
        }
    }
}

/// An entry without its log id. It is written as the kind (1 byte) and the payload.
///
/// The payload stays encoded until the entry is used, so that opening a log costs no more than
/// reading it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct RecordPayload {
    pub(crate) kind: RecordKind,
    pub(crate) bytes: Bytes,
}

impl Encode for RecordPayload {
    fn encode<W: io::Write>(&self, mut w: W) -> io::Result<usize> {
        w.write_all(&[self.kind as u8])?;
        Ok(1 + write_block(w, &self.bytes)?)
    }
}

impl Decode for RecordPayload {
    fn decode<R: io::Read>(mut r: R) -> io::Result<Self> {
        let mut kind = [0];
        r.read_exact(&mut kind)?;
        let kind = RecordKind::try_from(kind[0])?;
        Ok(RecordPayload {
            kind,
            bytes: read_block(r)?.into(),
        })
    }
}

impl RecordPayload {
    /// The approximate size of the entry in memory, on disk or in a message: its payload, plus 64
    /// bytes of overhead.
    pub(super) fn size(&self) -> usize {
        self.bytes.len() + 64
    }

    /// Encodes an entry. The log and the peers get the same bytes.
    pub(crate) fn encode_entry(payload: Payload) -> io::Result<RecordPayload> {
        Ok(match payload {
            EntryPayload::Blank => RecordPayload {
                kind: RecordKind::Blank,
                bytes: Bytes::new(),
            },
            EntryPayload::Normal(proposal) => RecordPayload {
                kind: RecordKind::Proposal,
                bytes: proposal.bytes,
            },
            EntryPayload::Membership(membership) => {
                let bytes = membership
                    .encode_as(Kind::LogEntry)
                    .map_err(invalid_data_error)?;
                RecordPayload {
                    kind: RecordKind::Membership,
                    bytes: bytes.into(),
                }
            }
        })
    }

    pub(crate) fn into_entry(self, log_id: LogId) -> io::Result<Entry> {
        let payload = match self.kind {
            RecordKind::Blank => EntryPayload::Blank,
            RecordKind::Proposal => EntryPayload::Normal(Proposal::from(self.bytes)),
            RecordKind::Membership => {
                let membership = Membership::decode_as(Kind::LogEntry, &self.bytes)
                    .map_err(invalid_data_error)?;
                EntryPayload::Membership(membership)
            }
        };
        Ok(Entry { log_id, payload })
    }
}

/// The error for corrupt bytes. It is never `UnexpectedEof`, because `check` treats that as a torn
/// write.
fn invalid_data_error(error: impl Into<Box<dyn std::error::Error + Send + Sync>>) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, error)
}

fn write_block<W: io::Write>(mut w: W, bytes: &[u8]) -> io::Result<usize> {
    let length = u32::try_from(bytes.len())
        .map_err(invalid_data_error)?
        .to_be_bytes();
    w.write_all(&length)?;
    w.write_all(&crc32fast::hash(&length).to_be_bytes())?;
    w.write_all(bytes)?;
    Ok(8 + bytes.len())
}

fn read_block<R: io::Read>(mut r: R) -> io::Result<Vec<u8>> {
    let mut length = [0; 4];
    let mut sum = [0; 4];
    r.read_exact(&mut length)?;
    r.read_exact(&mut sum)?;
    if crc32fast::hash(&length).to_be_bytes() != sum {
        return Err(invalid_data_error(
            "the payload length does not match its checksum",
        ));
    }

    let length = u32::from_be_bytes(length) as usize;
    if length > codec::PAYLOAD_BYTES_MAX + codec::HEADER_BYTES {
        return Err(invalid_data_error(format!(
            "a payload of {length} bytes is too long"
        )));
    }

    let mut bytes = vec![0; length];
    r.read_exact(&mut bytes)?;
    Ok(bytes)
}
