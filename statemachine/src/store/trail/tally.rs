//! Checks that the trail's queues, records and index agree.

use xxhash_rust::xxh3::xxh3_128;

use super::record::{Head, Place, Queue, Record};
use crate::Revision;
use crate::codec::Kind;
use crate::store::disk::decode_value;
use crate::store::error::StoreError;
use crate::store::key::{TRAIL_INDEX, TRAIL_QUEUES, TRAIL_RECORDS};

/// Sums of the hashes of keys. A queue demands the keys of its records, and a record its key in the
/// index.
#[derive(Default)]
pub(crate) struct Tally {
    expected: u128,
    found: u128,
}

impl Tally {
    pub(crate) fn add(&mut self, key: &[u8], value: &[u8]) -> Result<(), StoreError> {
        let add = |sum: &mut u128, key: &[u8]| *sum = sum.wrapping_add(xxh3_128(key));
        match key.first() {
            Some(&TRAIL_QUEUES) => {
                let Queue {
                    group, first, next, ..
                } = decode_value(Kind::Trail, key, value)?;
                let queue = group.id();
                (first..next)
                    .for_each(|number| add(&mut self.expected, &Place { queue, number }.key()));
            }
            Some(&TRAIL_RECORDS) => {
                let record: Record = decode_value(Kind::Trail, key, value)?;
                add(&mut self.found, key);
                if let Some(address) = record.subject.address() {
                    add(
                        &mut self.expected,
                        &Place::from_key(key)?.index_key(address),
                    );
                }
            }
            Some(&TRAIL_INDEX) => {
                decode_value::<(Revision, bool)>(Kind::Trail, key, value)?;
                add(&mut self.found, key);
            }
            _ => drop(decode_value::<Head>(Kind::Trail, key, value)?),
        }
        Ok(())
    }

    pub(crate) fn is_consistent(&self) -> bool {
        self.expected == self.found
    }
}
