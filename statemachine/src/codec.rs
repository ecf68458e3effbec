//! The binary encoding of every value in sled, the Raft log, snapshots and peer messages.
//!
//! A value is a frame: kind (1 byte), format version of that kind (1), payload length (4,
//! little-endian), CRC-32 of the preceding fields and the payload (4, little-endian), payload. The
//! payload uses bincode's legacy layout, so new enum variants must go at the end. No other module
//! uses bincode. `raft/FORMATS.md` specifies every byte.

use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::Rules;

/// The type of an encoded value. Its number is stored, and is never reused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[repr(u8)]
pub enum Kind {
    /// A [`Row`](crate::Row) of the ledger.
    Row = 1,
    /// Consecutive [`Change`](crate::Change)s of the history.
    Changes = 2,
    /// The store's metadata.
    Meta = 3,
    /// The first record of a snapshot file.
    SnapshotHeader = 4,
    /// The last record of a snapshot file.
    SnapshotTrailer = 5,
    /// A piece of the history index, which finds changes by address or owner.
    Index = 6,
    /// A value of the audit trail. Its key determines its type.
    Trail = 7,
    /// An entry of the log.
    LogEntry = 16,
    /// The vote of a replica.
    LogVote = 17,
    /// A replica's remaining log state.
    LogState = 18,
    /// A replica's identity: its cluster and its node ID.
    Identity = 19,
    /// The position of an entry: its log id and the membership in effect.
    Position = 20,
    /// Consecutive log entries in an archive.
    LogSegment = 21,
    /// A request between replicas.
    PeerRequest = 32,
    /// The reply to a request between replicas.
    PeerReply = 33,
    /// The outcomes of an entry's commands, as answered to the replica that forwarded them.
    Outcomes = 34,
}

impl Kind {
    /// The cluster version that introduced each format version of this kind, version 1 first. A
    /// kind whose layout changes gets the next version here, a reader of the previous ones, and a
    /// writer that asks which cluster version is in effect. Rows have versions of their own, in
    /// `layouts`.
    pub fn versions(self) -> &'static [Rules] {
        &[1]
    }

    /// The newest format version of this kind. Values are written in it, and so far only this one
    /// is read.
    pub fn version(self) -> u8 {
        version_at(self.versions(), Rules::MAX)
    }
}

/// The format version in which a value is written under the current cluster version. `versions` are
/// the cluster versions that introduced each version of its kind.
pub(crate) fn version_at(versions: &[Rules], cluster_version: Rules) -> u8 {
    let known = versions
        .iter()
        .take_while(|since| **since <= cluster_version)
        .count();
    u8::try_from(known).expect("no kind has 256 versions")
}

/// Bytes before the payload.
pub const HEADER_BYTES: usize = 10;

/// The maximum payload length, in bytes. A header that declares more is corrupt.
pub const PAYLOAD_BYTES_MAX: usize = 64 * 1024 * 1024;

/// Bytes that are not a value of the kind expected, or a value too long to write.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum CodecError {
    /// Fewer bytes than a header has.
    #[error("truncated frame: {found} bytes, but the header needs {HEADER_BYTES}")]
    Header {
        /// The number of bytes found.
        found: usize,
    },
    /// A value of another kind.
    #[error("wrong frame kind: found {found}, expected {} ({expected:?})", *expected as u8)]
    Kind {
        /// The expected kind.
        expected: Kind,
        /// The kind byte.
        found: u8,
    },
    /// The value is intact, but this build cannot read its format version.
    #[error("{kind:?} has format version {found}; this build reads versions up to {reads}")]
    Version {
        /// The kind.
        kind: Kind,
        /// The version byte.
        found: u8,
        /// The newest version that this build reads.
        reads: u8,
    },
    /// The frame is truncated or has trailing bytes.
    #[error("{kind:?} length mismatch: the header declares {said} bytes of payload, found {found}")]
    Length {
        /// The kind.
        kind: Kind,
        /// The payload length that the header declares.
        said: usize,
        /// The actual payload length.
        found: usize,
    },
    /// The checksum does not match.
    #[error("{kind:?} checksum mismatch: computed {found:08x}, stored {said:08x}")]
    Checksum {
        /// The kind.
        kind: Kind,
        /// The stored checksum.
        said: u32,
        /// The computed checksum.
        found: u32,
    },
    /// The frame is intact, but does not decode as this type. Another program wrote it, or a type
    /// changed its layout.
    #[error("cannot decode {kind:?}: {why}")]
    Payload {
        /// The kind.
        kind: Kind,
        /// The decoder's error message.
        why: String,
    },
    /// A value that cannot be written: longer than [`PAYLOAD_BYTES_MAX`].
    #[error("cannot encode {kind:?}: {why}")]
    Unwritable {
        /// The kind.
        kind: Kind,
        /// The encoder's error message.
        why: String,
    },
}

impl CodecError {
    /// Whether the value is undamaged and of a newer format than this build reads.
    pub fn is_newer(&self) -> bool {
        matches!(self, CodecError::Version { found, reads, .. } if found > reads)
    }
}

fn bincode_config() -> impl bincode::config::Config {
    bincode::config::legacy().with_limit::<PAYLOAD_BYTES_MAX>()
}

/// Encodes a value as a frame.
pub fn encode<T: Serialize + ?Sized>(kind: Kind, value: &T) -> Result<Vec<u8>, CodecError> {
    let mut bytes = Vec::with_capacity(128);
    encode_into(kind, value, &mut bytes)?;
    Ok(bytes)
}

/// Appends the frame of a value. On an error the buffer is as it was.
pub fn encode_into<T: Serialize + ?Sized>(
    kind: Kind,
    value: &T,
    bytes: &mut Vec<u8>,
) -> Result<(), CodecError> {
    encode_version_into(kind, kind.version(), value, bytes)
}

/// Appends the frame of a value whose layout has a version of its own, as the layouts of rows do.
pub(crate) fn encode_version_into<T: Serialize + ?Sized>(
    kind: Kind,
    version: u8,
    value: &T,
    bytes: &mut Vec<u8>,
) -> Result<(), CodecError> {
    let start = bytes.len();
    bytes.extend_from_slice(&[kind as u8, version, 0, 0, 0, 0, 0, 0, 0, 0]);
    let unwritable = |bytes: &mut Vec<u8>, why: String| {
        bytes.truncate(start);
        Err(CodecError::Unwritable { kind, why })
    };
    if let Err(error) = bincode::serde::encode_into_std_write(value, bytes, bincode_config()) {
        return unwritable(bytes, error.to_string());
    }
    let length = bytes.len() - start - HEADER_BYTES;
    let Some(said) = u32::try_from(length)
        .ok()
        .filter(|_| length <= PAYLOAD_BYTES_MAX)
    else {
        return unwritable(
            bytes,
            format!("{length} bytes exceed the limit of {PAYLOAD_BYTES_MAX}"),
        );
    };
    bytes[start + 2..start + 6].copy_from_slice(&said.to_le_bytes());
    let checksum = checksum(&bytes[start..]);
    bytes[start + 6..start + HEADER_BYTES].copy_from_slice(&checksum.to_le_bytes());
    Ok(())
}

/// Decodes a frame that fills `bytes`.
pub fn decode<T: DeserializeOwned>(kind: Kind, bytes: &[u8]) -> Result<T, CodecError> {
    decode_version(kind, kind.version(), bytes)
}

/// Decodes a frame whose layout has a version of its own.
pub(crate) fn decode_version<T: DeserializeOwned>(
    kind: Kind,
    version: u8,
    bytes: &[u8],
) -> Result<T, CodecError> {
    let payload = payload_of_version(kind, version, bytes)?;
    let (value, used) =
        bincode::serde::decode_from_slice(payload, bincode_config()).map_err(|error| {
            CodecError::Payload {
                kind,
                why: error.to_string(),
            }
        })?;
    if used != payload.len() {
        let why = format!("{} trailing bytes", payload.len() - used);
        return Err(CodecError::Payload { kind, why });
    }
    Ok(value)
}

/// The unverified length of the first frame in `bytes` according to its header, header included.
pub fn frame_bytes(bytes: &[u8]) -> Option<usize> {
    let length = bytes.get(2..6)?.try_into().ok().map(u32::from_le_bytes)?;
    usize::try_from(length).ok()?.checked_add(HEADER_BYTES)
}

/// The error for a frame that is undamaged, and of a newer format version than this build reads.
/// `None` for any other.
pub fn newer(kind: Kind, bytes: &[u8]) -> Option<CodecError> {
    let reads = kind.version();
    // The checksum is expensive, and only needed if the version byte is higher.
    let found = *bytes.get(1).filter(|found| **found > reads)?;
    verify_frame(kind, bytes)
        .ok()
        .map(|_| CodecError::Version { kind, found, reads })
}

fn payload_of_version(kind: Kind, version: u8, bytes: &[u8]) -> Result<&[u8], CodecError> {
    let payload = verify_frame(kind, bytes)?;
    if bytes[1] != version {
        return Err(CodecError::Version {
            kind,
            found: bytes[1],
            reads: version,
        });
    }
    Ok(payload)
}

/// Verifies a frame of any version and returns its payload. All versions have the same header, and
/// the checksum covers the version byte, so a corrupt version byte is not mistaken for a newer
/// version.
fn verify_frame(kind: Kind, bytes: &[u8]) -> Result<&[u8], CodecError> {
    let found = bytes.len();
    let (Some(whole), Some(sum)) = (frame_bytes(bytes), bytes.get(6..HEADER_BYTES)) else {
        return Err(CodecError::Header { found });
    };
    if bytes[0] != kind as u8 {
        return Err(CodecError::Kind {
            expected: kind,
            found: bytes[0],
        });
    }
    if whole != found {
        return Err(CodecError::Length {
            kind,
            said: whole - HEADER_BYTES,
            found: found - HEADER_BYTES,
        });
    }
    let said = u32::from_le_bytes([sum[0], sum[1], sum[2], sum[3]]);
    let found = checksum(bytes);
    if said != found {
        return Err(CodecError::Checksum { kind, said, found });
    }
    Ok(&bytes[HEADER_BYTES..])
}

/// The checksum of a frame, which leaves out the four bytes of the checksum itself.
fn checksum(frame: &[u8]) -> u32 {
    let mut hasher = crc32fast::Hasher::new();
    hasher.update(&frame[..6]);
    hasher.update(&frame[HEADER_BYTES..]);
    hasher.finalize()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_value_round_trips() {
        let value = ("name".to_owned(), 7u64, vec![1u8, 2, 3]);
        let bytes = encode(Kind::Row, &value).unwrap();
        assert_eq!(
            decode::<(String, u64, Vec<u8>)>(Kind::Row, &bytes),
            Ok(value)
        );
    }

    #[test]
    fn every_flipped_bit_is_refused() {
        let bytes = encode(Kind::Row, &("name".to_owned(), 7u64)).unwrap();
        for bit in 0..bytes.len() * 8 {
            let mut bad = bytes.clone();
            bad[bit / 8] ^= 1 << (bit % 8);
            assert!(
                decode::<(String, u64)>(Kind::Row, &bad).is_err(),
                "bit {bit}"
            );
        }
    }

    #[test]
    fn truncated_frames_and_trailing_bytes_are_rejected() {
        let bytes = encode(Kind::Row, &("name".to_owned(), 7u64)).unwrap();
        for length in 0..bytes.len() {
            assert!(
                decode::<(String, u64)>(Kind::Row, &bytes[..length]).is_err(),
                "{length} bytes"
            );
        }
        let mut long = bytes;
        long.push(0);
        assert_eq!(
            decode::<(String, u64)>(Kind::Row, &long),
            Err(CodecError::Length {
                kind: Kind::Row,
                said: 20,
                found: 21
            })
        );
    }

    #[test]
    fn decode_errors_name_the_cause() {
        let mut bytes = encode(Kind::Row, &7u64).unwrap();
        assert_eq!(
            decode::<u64>(Kind::Row, &bytes[..9]),
            Err(CodecError::Header { found: 9 })
        );
        assert_eq!(
            decode::<u64>(Kind::Meta, &bytes),
            Err(CodecError::Kind {
                expected: Kind::Meta,
                found: 1
            })
        );
        assert!(matches!(
            decode::<u32>(Kind::Row, &bytes),
            Err(CodecError::Payload { .. })
        ));
        assert!(matches!(
            decode::<String>(Kind::Row, &bytes),
            Err(CodecError::Payload { .. })
        ));
        bytes[12] ^= 1;
        assert!(matches!(
            decode::<u64>(Kind::Row, &bytes),
            Err(CodecError::Checksum { .. })
        ));
    }

    #[test]
    fn a_newer_version_is_distinguished_from_corruption() {
        let version = |version| {
            let mut bytes = Vec::new();
            encode_version_into(Kind::LogEntry, version, &7u64, &mut bytes).unwrap();
            bytes
        };
        let error = CodecError::Version {
            kind: Kind::LogEntry,
            found: 2,
            reads: 1,
        };
        assert_eq!(
            decode::<u64>(Kind::LogEntry, &version(2)),
            Err(error.clone())
        );
        assert_eq!(
            error.to_string(),
            "LogEntry has format version 2; this build reads versions up to 1"
        );
        assert!(error.is_newer());
        assert_eq!(newer(Kind::LogEntry, &version(2)), Some(error));
        assert_eq!(newer(Kind::LogEntry, &version(1)), None);
        assert!(
            !decode::<u64>(Kind::LogEntry, &version(0))
                .unwrap_err()
                .is_newer()
        );
        let mut damaged = version(1);
        damaged[1] = 2;
        assert!(matches!(
            decode::<u64>(Kind::LogEntry, &damaged),
            Err(CodecError::Checksum { .. })
        ));
        assert_eq!(newer(Kind::LogEntry, &damaged), None);
    }

    #[test]
    fn the_format_version_follows_the_cluster_version() {
        assert_eq!(
            [1, 2, 3, 4, 5].map(|rules| version_at(&[1, 3, 4], rules)),
            [1, 1, 2, 3, 3]
        );
    }

    #[test]
    fn an_oversized_value_is_not_encoded() {
        let mut bytes = vec![1, 2];
        let long = "x".repeat(PAYLOAD_BYTES_MAX);
        assert!(matches!(
            encode_into(Kind::Row, &long, &mut bytes),
            Err(CodecError::Unwritable { .. })
        ));
        assert_eq!(bytes, [1, 2]);
    }

    #[test]
    fn a_false_length_in_the_payload_is_rejected_without_allocating() {
        let mut bytes = encode(Kind::Row, &(u64::MAX, 0u64)).unwrap();
        let sum = checksum(&bytes);
        bytes[6..10].copy_from_slice(&sum.to_le_bytes());
        assert!(matches!(
            decode::<Vec<u64>>(Kind::Row, &bytes),
            Err(CodecError::Payload { .. })
        ));
    }
}
