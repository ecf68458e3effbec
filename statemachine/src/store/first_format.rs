//! Reads a store of format 0, which commit 19a7e00 wrote before the first release.
//!
//! Its values claim format version 1 like those of the release, so only their layouts tell the two
//! apart. Rows are converted to the bytes of format 1, which every later build reads. So nothing
//! here follows later changes of a row.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::io::Read;
use std::net::IpAddr;
use std::path::{Path, PathBuf};

use serde::Serialize;
use serde::de::DeserializeOwned;
use sled::{IVec, Tree};

use super::batch::value_error;
use super::disk::{catch_sled_panic, count_parts, row_digest, split_into_parts};
use super::error::StoreError;
use super::index::RUN_CHANGES;
use super::key::{CHANGES, INDEX, META, ROWS, ROWS_END, part_key};
use super::meta::{Extent, Meta};
use super::scrub::copy_files;
use super::snapshot_file::{self, SnapshotInfo};
use crate::codec::{self, Kind};
use crate::command::{Contiguity, Kubelet, RangeSpec, Retention, Selector, Subnet};
use crate::row::{CreationKey, Holder, PodRef, Policy, Settings, Stamp};
use crate::{Conflict, Millis, Mode, Name, PoolId, Range, Revision, Source, Waiting};

// The layouts of format 0. A tuple is encoded like a struct with the same fields.
type Record = (Option<Vec<u8>>, u128, u64, Extent, Revision);
type PutPool = (
    PoolId,
    Name,
    Vec<RangeSpec>,
    Option<Subnet>,
    Selector,
    Millis,
);
type Pool = (
    Source,
    PutPool,
    Vec<Range>,
    Option<(Revision, Waiting)>,
    Stamp,
    Stamp,
);
type Spec = (
    u32,
    u32,
    Vec<Name>,
    Vec<IpAddr>,
    u32,
    Contiguity,
    Retention,
    Retention,
    bool,
);
type Reservation = (
    Source,
    Name,
    Option<Spec>,
    Retention,
    Option<(Revision, Vec<Waiting>)>,
    Stamp,
);
type Ordinal = (
    Option<(PodRef, Vec<Name>, Source)>,
    Option<Millis>,
    Stamp,
    Option<Retention>,
);
type Item = (
    Option<Name>,
    Option<IpAddr>,
    Option<IpAddr>,
    Option<(Revision, Waiting)>,
);
type Egress = ((Source, Name, CreationKey, bool, Vec<Item>), Name, Stamp);
type Node = (
    Source,
    Name,
    BTreeMap<Name, Name>,
    bool,
    Option<u32>,
    bool,
    Stamp,
);
type Adoption = (Mode, bool, (Vec<Conflict>, u64, BTreeSet<u64>, Stamp));

/// A file is searched in windows of this many bytes, which overlap by [`RECORD_BYTES_MAX`].
const WINDOW_BYTES: u64 = 1 << 20;
/// More than the store's record takes, with the members in it.
const RECORD_BYTES_MAX: usize = 16 << 10;

/// The sled database of the store in `dir`, if it has format 0. This writes nothing.
///
/// sled cannot open a database without writing to it. So this searches sled's file for the store's
/// record, which format 0 wrote with every entry, uncompressed and with a checksum.
pub fn database(dir: &Path) -> Result<Option<PathBuf>, StoreError> {
    let Ok(current) = fs::read_to_string(dir.join("CURRENT")) else {
        return Ok(None);
    };
    let database = dir.join(current.trim_end());
    let path = database.join("db");
    // A database that has this file was opened in a later format, which spares most starts the
    // search.
    if database.join("layout-1").exists() || !path.is_file() {
        return Ok(None);
    }
    let mut file = File::open(&path).map_err(StoreError::io("open", &path))?;
    let mut window = Vec::new();
    while (&mut file)
        .take(WINDOW_BYTES)
        .read_to_end(&mut window)
        .map_err(StoreError::io("read", &path))?
        > 0
    {
        let mut starts = (0..window.len()).filter(|at| window[*at] == Kind::Meta as u8);
        if starts.any(|at| starts_with_frame::<Record>(Kind::Meta, &window[at..])) {
            return Ok(Some(database));
        }
        window.drain(..window.len().saturating_sub(RECORD_BYTES_MAX));
    }
    Ok(None)
}

/// Whether a file is a snapshot of format 0.
pub fn is_snapshot(path: &Path) -> bool {
    let mut start = Vec::new();
    let read = File::open(path)
        .and_then(|file| file.take(RECORD_BYTES_MAX as u64).read_to_end(&mut start));
    let header = start
        .get(snapshot_file::HEADER_AT..)
        .filter(|_| read.is_ok());
    header
        .is_some_and(|header| starts_with_frame::<(Record, Revision)>(Kind::SnapshotHeader, header))
}

fn starts_with_frame<T: DeserializeOwned>(kind: Kind, bytes: &[u8]) -> bool {
    let frame = codec::frame_bytes(bytes)
        .filter(|length| *length <= RECORD_BYTES_MAX)
        .and_then(|end| bytes.get(..end));
    frame.is_some_and(|frame| codec::decode_version::<T>(kind, 1, frame).is_ok())
}

/// Writes a snapshot of format 1 with the rows and the history of a database of format 0. The
/// database is only read: sled opens a copy at `scratch`, which the caller removes.
pub fn convert(
    database: &Path,
    scratch: &Path,
    snapshot: &Path,
) -> Result<SnapshotInfo, StoreError> {
    copy_files(database, scratch)?;
    catch_sled_panic(|| {
        let db = sled::Config::new()
            .path(scratch)
            .cache_capacity(16 << 20)
            .flush_every_ms(None)
            .open()?;
        let tree = db.open_tree("rows")?;
        let record = tree
            .get(META)?
            .ok_or_else(|| StoreError::Damaged("the store is empty".to_owned()))?;
        let (position, digest, count, history, _): Record = decode(Kind::Meta, META, &record)?;

        let old = read_rows(&tree)?;
        let mut buffer = Vec::new();
        let mut digest_of = |rows: &Rows| {
            rows.iter().fold(0u128, |sum, (key, row)| {
                sum.wrapping_add(row_digest(key, row, &mut buffer))
            })
        };
        if (old.len() as u64, digest_of(&old)) != (count, digest) {
            return Err(StoreError::Damaged(
                "the rows do not match their digest".to_owned(),
            ));
        }

        let new = convert_rows(&old)?;
        // The changes have kept their layout. Their index has not, and is built again by the first
        // entry.
        let indexed = (history.first - 1) / RUN_CHANGES * RUN_CHANGES + 1;
        let meta = Meta {
            position,
            digest: digest_of(&new),
            rows: new.len() as u64,
            history,
            indexed,
            rules: 1,
        };
        let info = SnapshotInfo {
            meta,
            revision: history.last(),
        };

        let rows = new
            .iter()
            .flat_map(|(key, row)| split_into_parts(key, row))
            .map(Ok);
        snapshot_file::write_all(
            snapshot,
            &info,
            rows.chain(tree.range([CHANGES]..[INDEX]).map(|item| Ok(item?))),
        )?;
        Ok(info)
    })
}

/// Whole values by their keys.
type Rows = BTreeMap<Vec<u8>, Vec<u8>>;

fn read_rows(tree: &Tree) -> Result<Rows, StoreError> {
    let mut rows = Rows::new();
    let mut items = tree.range([ROWS]..[ROWS_END]);
    while let Some((key, first)) = items.next().transpose()? {
        let mut whole = first.to_vec();
        for number in 1..count_parts(&first) {
            // A missing part fails the digest.
            let part = items
                .next()
                .transpose()?
                .filter(|(next, _)| *next == part_key(&key, number));
            whole.extend_from_slice(&part.map_or_else(IVec::default, |(_, part)| part));
        }
        rows.insert(key.to_vec(), whole);
    }
    Ok(rows)
}

fn decode<T: DeserializeOwned>(kind: Kind, key: &[u8], value: &[u8]) -> Result<T, StoreError> {
    codec::decode_version(kind, 1, value).map_err(value_error(&key.escape_ascii().to_string()))
}

/// A row of format 0, which begins with the number of its kind.
fn decode_old_row<T: DeserializeOwned>(key: &[u8], value: &[u8]) -> Result<T, StoreError> {
    decode::<(u32, T)>(Kind::Row, key, value).map(|(_, row)| row)
}

/// Adds a row of format 1. Its key has another first byte than in format 0, and the same rest.
fn put_format_1_row(
    rows: &mut Rows,
    tag: u8,
    key: &[u8],
    row: &impl Serialize,
) -> Result<(), StoreError> {
    let mut value = Vec::new();
    codec::encode_version_into(Kind::Row, 1, row, &mut value).map_err(value_error(&key))?;
    rows.insert([&[tag], &key[1..]].concat(), value);
    Ok(())
}

#[expect(clippy::too_many_lines, reason = "one arm for each kind of row")]
fn convert_rows(old: &Rows) -> Result<Rows, StoreError> {
    let mut new = Rows::new();
    // For each range: its pool and that pool's cool-down. Pools precede cooling addresses in the
    // order of keys.
    let mut ranges: Vec<(Range, PoolId, Millis)> = Vec::new();
    let Settings {
        policy,
        default_capacity,
        history_rows,
        history_age,
        mut max_replicas,
        ..
    } = Settings::DEFAULT;
    let mut settings: (Policy, u32, u64, Millis) =
        (policy, default_capacity, history_rows, history_age);

    for (key, value) in old {
        match key[0] {
            0x10 => {
                put_format_1_row(
                    &mut new,
                    0x10,
                    key,
                    &(
                        decode_old_row::<(Revision, Millis, Revision)>(key, value)?,
                        1u32,
                    ),
                )?;
            }
            0x11 => settings = decode_old_row(key, value)?,
            0x12 => {
                let (source, wanted, usable, waiting, stamp, used): Pool =
                    decode_old_row(key, value)?;
                ranges.extend(
                    usable
                        .iter()
                        .map(|range| (*range, wanted.0.clone(), wanted.5)),
                );
                let strict = false;
                let tenants = (Selector::default(), None::<u32>);
                put_format_1_row(
                    &mut new,
                    0x12,
                    key,
                    &(source, (wanted, strict, tenants), usable, waiting, stamp),
                )?;
                put_format_1_row(&mut new, 0x13, key, &used)?;
            }
            0x13 => {
                let retired: (Vec<Range>, Millis, Stamp) = decode_old_row(key, value)?;
                if let Some(crate::Key::Retired(pool)) =
                    super::decode_key(&[&[0x14], &key[1..]].concat())
                {
                    ranges.extend(
                        retired
                            .0
                            .iter()
                            .map(|range| (*range, pool.clone(), retired.1)),
                    );
                }
                put_format_1_row(&mut new, 0x14, key, &retired)?;
            }
            0x14 => put_format_1_row(
                &mut new,
                0x15,
                key,
                &decode_old_row::<(PoolId, Holder, Stamp)>(key, value)?,
            )?,
            0x15 => {
                let (until, former): (Millis, Holder) = decode_old_row(key, value)?;
                let cooling = super::decode_key(&[&[0x16], &key[1..]].concat());
                let has = |range: &Range| matches!(cooling, Some(crate::Key::Cooling(it)) if range.contains(it));
                // An address that no pool has cannot be allocated, so it has nothing to cool down
                // for.
                if let Some((_, pool, cool_down)) = ranges.iter().find(|(range, ..)| has(range)) {
                    put_format_1_row(
                        &mut new,
                        0x16,
                        key,
                        &(
                            until.saturating_sub(*cool_down),
                            Some(until),
                            false,
                            former,
                            pool,
                        ),
                    )?;
                }
            }
            0x16 => {
                let (source, uid, spec, when_deleted, waiting, stamp): Reservation =
                    decode_old_row(key, value)?;
                // The limit is new, and must not refuse what is there.
                max_replicas =
                    max_replicas.max(spec.as_ref().map_or(0, |spec| spec.1.min(100_000)));
                let spec = spec.map(|spec| (spec, BTreeMap::<Name, Name>::new()));
                let pending = None::<()>;
                put_format_1_row(
                    &mut new,
                    0x17,
                    key,
                    &(source, uid, spec, when_deleted, waiting, stamp, pending),
                )?;
            }
            0x17 => {
                let (pod, until, stamp, left): Ordinal = decode_old_row(key, value)?;
                let retained = until.map(|until| (until, until.saturating_sub(stamp.at)));
                put_format_1_row(&mut new, 0x18, key, &(pod, retained, stamp, left))?;
            }
            0x18 => {
                let (egress, rest, stamp): Egress = decode_old_row(key, value)?;
                put_format_1_row(&mut new, 0x19, key, &(egress, stamp))?;
                if !rest.is_empty() {
                    put_format_1_row(&mut new, 0x1a, key, &rest)?;
                }
            }
            0x19 => put_format_1_row(
                &mut new,
                0x1b,
                key,
                &decode_old_row::<(Name, Name, bool, Stamp)>(key, value)?,
            )?,
            0x1a => {
                let (source, uid, labels, ready, capacity, drained, stamp): Node =
                    decode_old_row(key, value)?;
                let kubelet = if ready {
                    Kubelet::Ready
                } else {
                    Kubelet::Silent
                };
                let fenced = false;
                let node = (
                    source, uid, labels, ready, capacity, drained, kubelet, stamp.at, fenced, stamp,
                );
                put_format_1_row(&mut new, 0x1c, key, &node)?;
            }
            0x1b => {
                let (mode, complete, rest) = decode_old_row::<Adoption>(key, value)?;
                let restored = false;
                put_format_1_row(&mut new, 0x1d, key, &(mode, complete, restored, rest))?;
            }
            _ => {
                return Err(StoreError::Damaged(format!(
                    "{} is not a row key",
                    key.escape_ascii()
                )));
            }
        }
    }

    let default = Settings::DEFAULT;
    if old.contains_key(&[0x11][..]) || max_replicas != default.max_replicas {
        let added = (
            max_replicas,
            default.unready_share,
            default.entry_changes,
            default.rules_hold,
            default.lost_pod_age,
        );
        put_format_1_row(&mut new, 0x11, &[0x11], &(settings, added))?;
    }
    Ok(new)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Row;
    use crate::store::disk::decode_row;

    /// The golden bytes of 19a7e00, which have a key and a row of each kind.
    #[test]
    fn every_kind_of_row_is_converted() {
        let bytes = |hex: &str| -> Vec<u8> {
            (0..hex.len())
                .step_by(2)
                .map(|at| u8::from_str_radix(&hex[at..at + 2], 16).unwrap())
                .collect()
        };
        let lines = include_str!("../../../tests/compat/releases/19a7e00/rows.hex").lines();
        let old: Rows = lines
            .map(|line| line.split_once(' ').unwrap())
            .map(|(k, v)| (bytes(k), bytes(v)))
            .collect();
        let new = convert_rows(&old).unwrap();
        assert_eq!(
            (old.len(), new.len()),
            (12, 14),
            "a pool and an Egress have two rows now"
        );
        for (key, value) in &new {
            match decode_row(key, value).unwrap().1 {
                Row::Settings(row) => {
                    assert_eq!((row.history_rows, row.history_age), (1_000, 60_000));
                }
                Row::Cooling(row) => assert_eq!(
                    (row.until, &*row.pool.name),
                    (Some(1_700_000_000_000), "blue")
                ),
                Row::Adoption(row) => assert!(row.complete && !row.restored),
                Row::Node(row) => assert!(row.ready && row.drained && !row.fenced),
                _ => {}
            }
        }
    }
}
