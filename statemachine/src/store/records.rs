//! The encoding of key-value sequences in snapshots and chunks.

/// A key and its value.
pub(super) type Record<'a> = (&'a [u8], &'a [u8]);

/// How many bytes [`put_record`] appends.
pub(super) fn record_bytes((key, value): &Record<'_>) -> usize {
    8 + key.len() + value.len()
}

/// Appends the length of the key, the length of the value (4 bytes each, little-endian), the key
/// and the value.
pub(super) fn put_record(bytes: &mut Vec<u8>, key: &[u8], value: &[u8]) {
    for length in [key.len(), value.len()] {
        let length =
            u32::try_from(length).expect("keys are bounded by requests and values by PART_BYTES");
        bytes.extend_from_slice(&length.to_le_bytes());
    }
    bytes.extend_from_slice(key);
    bytes.extend_from_slice(value);
}

/// The records that fill these bytes. `None` if they are something else.
pub(super) fn take_records(mut bytes: &[u8]) -> Option<Vec<Record<'_>>> {
    let mut records = Vec::new();
    while !bytes.is_empty() {
        let (key, rest) = bytes.split_first_chunk::<4>()?;
        let (value, rest) = rest.split_first_chunk::<4>()?;
        let length = |bytes: &[u8; 4]| usize::try_from(u32::from_le_bytes(*bytes)).ok();
        let (key, rest) = rest.split_at_checked(length(key)?)?;
        let (value, rest) = rest.split_at_checked(length(value)?)?;
        records.push((key, value));
        bytes = rest;
    }
    Some(records)
}
