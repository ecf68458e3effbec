//! Any bytes as a snapshot file. One that passes verification is installed or refused.

#![no_main]

use std::sync::Arc;

use holdfast_statemachine::codec::{self, Kind};
use holdfast_statemachine::store::Options;
use holdfast_statemachine::{Store, snapshot};
use xxhash_rust::xxh3::xxh3_128;

/// The file with right checksums in its blocks and a right trailer, which a fuzzer would not find:
/// raft/FORMATS.md.
fn sealed(file: &[u8]) -> Option<Vec<u8>> {
    let (magic, mut rest) = file.split_at_checked(12)?;
    let mut sealed = magic.to_vec();
    let mut records = 0_u64;
    while let Some((head, body)) = rest
        .split_first_chunk::<9>()
        .filter(|(head, _)| head[0] != b'T')
    {
        let (payload, next) = body.split_at(number(head, 1)?.min(body.len()));
        records += if head[0] == b'R' { count(payload) } else { 0 };
        push_block(&mut sealed, head[0], payload);
        rest = next;
    }
    let trailer = codec::encode(Kind::SnapshotTrailer, &(records, xxh3_128(&sealed))).ok()?;
    push_block(&mut sealed, b'T', &trailer);
    Some(sealed)
}

fn number(bytes: &[u8], at: usize) -> Option<usize> {
    Some(u32::from_le_bytes(*bytes.get(at..)?.first_chunk()?) as usize)
}

fn count(records: &[u8]) -> u64 {
    let next = |at: &usize| Some(at + 8 + number(records, *at)? + number(records, at + 4)?);
    std::iter::successors(Some(0), next).count() as u64 - 1
}

fn push_block(file: &mut Vec<u8>, tag: u8, payload: &[u8]) {
    let head = [
        &[tag][..],
        &u32::try_from(payload.len())
            .expect("inputs are short")
            .to_le_bytes()[..],
    ]
    .concat();
    let checksum = crc32fast::hash(&[&head[..], payload].concat());
    file.extend([&head[..], &checksum.to_le_bytes()[..], payload].concat());
}

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let path = directory.path().join("snapshot");
    let verify = |bytes: &[u8]| {
        std::fs::write(&path, bytes).expect("it is written");
        snapshot::verify(&path).is_ok()
    };
    if verify(bytes) || sealed(bytes).is_some_and(|sealed| verify(&sealed)) {
        let opened = Store::open(&directory.path().join("ledger"), Options::default())
            .expect("an empty store opens");
        let store = Arc::new(opened.store);
        if store.install(&path).is_ok() {
            drop(store.check());
        }
    }
});
