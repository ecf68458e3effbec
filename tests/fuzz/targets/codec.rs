//! Any bytes as a stored key or value. A value that is read can be written and read again.

#![no_main]

use std::fmt::Debug;
use std::sync::LazyLock;

use holdfast_statemachine::codec::{self, HEADER_BYTES, Kind};
use holdfast_statemachine::store::{Meta, decode_key, encode_key};
use holdfast_statemachine::{Change, Command, Entry, Key, Outcome, Rejection, rules};
use serde::Serialize;
use serde::de::DeserializeOwned;

/// A key of each kind of row.
static KEYS: LazyLock<Vec<Key>> = LazyLock::new(|| {
    let lines = include_str!("../../../statemachine/tests/golden/key.hex").lines();
    let bytes = |hex: &str| -> Option<Vec<u8>> {
        (0..hex.len())
            .step_by(2)
            .map(|at| u8::from_str_radix(hex.get(at..at + 2)?, 16).ok())
            .collect()
    };
    lines
        .filter_map(|line| decode_key(&bytes(line.split_once(' ')?.1)?))
        .collect()
});

/// The frame with a right length and checksum, which a fuzzer would not find.
fn sealed(frame: &[u8]) -> Option<Vec<u8>> {
    let payload = frame.get(HEADER_BYTES..)?;
    let head = [
        &frame[..2],
        &u32::try_from(payload.len()).ok()?.to_le_bytes()[..],
    ]
    .concat();
    let checksum = crc32fast::hash(&[&head[..], payload].concat());
    Some([&head[..], &checksum.to_le_bytes()[..], payload].concat())
}

fn round_trip<T: Serialize + DeserializeOwned + PartialEq + Debug>(kind: Kind, frame: &[u8]) {
    if let Ok(value) = codec::decode::<T>(kind, frame) {
        let again = codec::encode(kind, &value).expect("what is read can be written");
        assert_eq!(codec::decode::<T>(kind, &again), Ok(value));
    }
}

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| {
    if let Some(key) = decode_key(bytes) {
        let mut again = Vec::new();
        encode_key(&key, &mut again);
        assert_eq!(decode_key(&again), Some(key));
    }
    round_trip::<Meta>(Kind::Meta, bytes);
    let Some(frame) = sealed(bytes) else { return };
    round_trip::<Meta>(Kind::Meta, &frame);
    round_trip::<Entry>(Kind::LogEntry, &frame);
    round_trip::<Vec<Command>>(Kind::PeerRequest, &frame);
    round_trip::<Vec<Change>>(Kind::Changes, &frame);
    round_trip::<Vec<Result<Outcome, Rejection>>>(Kind::Outcomes, &frame);
    for key in KEYS.iter() {
        if let Ok(row) = key.decode_row(&frame) {
            let again = row
                .encode(rules::NEWEST)
                .expect("what is read can be written");
            assert_eq!(key.decode_row(&again), Ok(row));
        }
    }
});
