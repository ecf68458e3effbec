//! Checks the log files before raft-log opens them, and distinguishes a torn write from corruption.

use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};

use holdfast_statemachine::codec::CodecError;
use raft_log::RaftLogRecord;
use raft_log::codeq::Decode;

use super::record::LogTypes;
use crate::error::Error;

/// Decodes every record of every file. A crash may leave part of a record, or zeros, at the end of
/// the last file, and that is cut off. Anything else that does not decode is an error, even where
/// raft-log would drop it.
///
/// The files are also synced. A killed process may have left records that it had not synced yet,
/// and from now on this replica acts on them as if they were on disk.
pub(super) fn check_log(dir: &Path) -> Result<(), Error> {
    let mut files = Vec::new();
    for item in std::fs::read_dir(dir).map_err(Error::io("list", dir))? {
        let path = item.map_err(Error::io("list", dir))?.path();
        if path.extension().is_some_and(|extension| extension == "wal") {
            files.push(path);
        }
    }
    files.sort();
    let mut last = files.len().saturating_sub(1);
    // chunked-wal 0.2.3 creates a new file while the last write to the one before it is still
    // queued, and writes to the new one only after that write is synced
    // (`ChunkedWal::remove_incomplete_tail_chunks`). A crash in between leaves both files
    // unfinished.
    while last > 0 && has_no_record(&files[last])? {
        last -= 1;
    }
    files
        .into_iter()
        .enumerate()
        .try_for_each(|(i, path)| check_file(path, i >= last))?;
    File::open(dir)
        .and_then(|dir| dir.sync_all())
        .map_err(Error::io("sync", dir))
}

/// Whether a file lacks even a complete first record.
fn has_no_record(path: &Path) -> Result<bool, Error> {
    let bytes = std::fs::read(path).map_err(Error::io("read", path))?;
    let mut rest = bytes.as_slice();
    Ok(
        bytes.is_empty()
            || skip_record(&mut rest).is_err_and(|error| is_torn_write(&bytes, &error)),
    )
}

fn check_file(path: PathBuf, may_be_torn: bool) -> Result<(), Error> {
    let bytes = std::fs::read(&path).map_err(Error::io("read", &path))?;
    File::open(&path)
        .and_then(|file| file.sync_all())
        .map_err(Error::io("sync", &path))?;
    let mut rest = bytes.as_slice();
    while !rest.is_empty() {
        let record = rest;
        if let Err(error) = skip_record(&mut rest) {
            let offset = (bytes.len() - record.len()) as u64;
            if may_be_torn && is_torn_write(record, &error) {
                tracing::warn!(file = %path.display(), offset, "dropping a torn record left by a crash");
                return truncate_file(&path, offset).map_err(Error::io("cut", &path));
            }
            let source = error
                .get_ref()
                .and_then(|source| source.downcast_ref::<CodecError>());
            if let Some(source) = source.filter(|source| source.is_newer()).cloned() {
                return Err(Error::NewerFormat {
                    place: format!("{}, byte {offset}", path.display()),
                    source,
                });
            }
            return Err(Error::Damaged {
                path,
                offset,
                why: error.to_string(),
            });
        }
    }
    Ok(())
}

pub(super) fn skip_record(bytes: &mut &[u8]) -> io::Result<()> {
    RaftLogRecord::<LogTypes>::decode(bytes).map(drop)
}

/// Truncates the file after its last complete record. raft-log 0.4.6 would itself drop a partial
/// record, or zeros, but it rejects zeros after a partial record (`ChunkedWal::open`). It removes a
/// file that is left empty.
fn truncate_file(path: &Path, offset: u64) -> io::Result<()> {
    let file = File::options().write(true).open(path)?;
    file.set_len(offset)?;
    file.sync_all()
}

/// Whether a crash can have left these bytes after the last complete record.
///
/// A crash leaves a partial record, and zeros where the file system allocated space that was never
/// written. A complete record after those is rare: only a power cut that persists pages out of
/// order leaves one. That looks like damage to synced records, so it is treated as such.
fn is_torn_write(tail: &[u8], error: &io::Error) -> bool {
    let zeros = tail.iter().rev().take_while(|byte| **byte == 0).count();
    let is_cut = error.kind() == io::ErrorKind::UnexpectedEof || ends_in_zeros(tail, zeros);
    zeros == tail.len()
        || (is_cut && !(1..tail.len()).any(|start| starts_with_record(&tail[start..])))
}

/// Whether the trailing zeros replace all or the end of a record's checksum. A record ends with its
/// CRC-32, as a big-endian number of 8 bytes.
fn ends_in_zeros(tail: &[u8], zeros: usize) -> bool {
    let Some((record, checksum)) = tail.split_last_chunk::<8>() else {
        return false;
    };
    let written = 8_usize.saturating_sub(zeros);
    let wanted = u64::from(crc32fast::hash(record)).to_be_bytes();
    written <= 4 || (zeros > 0 && wanted[..written] == checksum[..written])
}

fn starts_with_record(bytes: &[u8]) -> bool {
    // A record begins with its type, 0 to 5 in 4 bytes, and ends with a checksum of 8 bytes.
    let mut rest = bytes;
    bytes.len() > 12 && bytes[..3] == [0; 3] && bytes[3] <= 5 && skip_record(&mut rest).is_ok()
}
