//! Truncates `IPPool.status.ipAddresses` when the status would exceed the size limit.

use holdfast_k8s_objects::reasons::ConditionType;
use serde_json::Value;

use super::listed_address::listed_items;
use super::shape::{IpAddressState, IpPoolStatus};

/// The largest `status` that is written, in bytes of JSON. An API server takes objects of up to 1.5
/// MiB.
pub const STATUS_MAX: usize = 1 << 20;
/// Bytes left for the fields beside the list.
const OTHER_FIELDS_BYTES: usize = 16 << 10;

/// Leaves out the entries that do not fit. Addresses in use are kept first, then the lowest. The
/// condition `Ready` says how many are left out. Returns whether the list is whole.
///
/// Addresses in use go first because antrea-controller, if it takes over the pool, would give away
/// what is not listed.
pub fn cut_to_size(status: &mut IpPoolStatus, largest: usize) -> Result<bool, serde_json::Error> {
    let sizes = status
        .ip_addresses
        .iter()
        .map(entry_bytes)
        .collect::<Result<Vec<usize>, _>>()?;
    let most = largest.saturating_sub(OTHER_FIELDS_BYTES);
    if sizes.iter().sum::<usize>() <= most {
        return Ok(true);
    }

    let mut order: Vec<usize> = (0..sizes.len()).collect();
    order.sort_by_key(|at| (status.ip_addresses[*at].phase != "Allocated", *at));
    let mut room = most;
    let mut kept: Vec<usize> = order
        .into_iter()
        .take_while(|at| {
            let fits = sizes[*at] <= room;
            room = room.saturating_sub(sizes[*at]);
            fits
        })
        .collect();
    kept.sort_unstable();

    let all = status.ip_addresses.len();
    let mut at = 0;
    let mut keep = kept.iter().peekable();
    status.ip_addresses.retain(|_| {
        let kept = keep.next_if(|kept| **kept == at).is_some();
        at += 1;
        kept
    });

    let left_out = all - status.ip_addresses.len();
    let are = if left_out == 1 { "is" } else { "are" };
    let note = format!(
        "; the list is truncated: {left_out} of the {all} allocated addresses {are} omitted; `holdfast grant list` shows \
         all of them"
    );
    if let Some(ready) = status
        .conditions
        .iter_mut()
        .find(|condition| condition.kind == ConditionType::Ready)
    {
        ready.message.push_str(&note);
    }
    Ok(false)
}

/// The number of held addresses that Holdfast omitted from a truncated status.
pub fn left_out(status: &Value) -> u64 {
    let is_ours = status.get("holdfast").is_some_and(Value::is_object);
    let held = status
        .pointer("/usage/used")
        .and_then(Value::as_u64)
        .filter(|_| is_ours);
    held.unwrap_or_default()
        .saturating_sub(listed_items(status).len() as u64)
}

/// Bytes of an entry in the list, with its comma.
fn entry_bytes(entry: &IpAddressState) -> Result<usize, serde_json::Error> {
    Ok(serde_json::to_string(entry)?.len() + 1)
}

/// Bytes of a value as JSON.
pub fn json_bytes(value: &Value) -> usize {
    struct Count(usize);
    impl std::io::Write for Count {
        fn write(&mut self, bytes: &[u8]) -> std::io::Result<usize> {
            self.0 += bytes.len();
            Ok(bytes.len())
        }
        fn flush(&mut self) -> std::io::Result<()> {
            Ok(())
        }
    }
    let mut count = Count(0);
    // Counting cannot fail, and every `Value` is JSON.
    let _ = serde_json::to_writer(&mut count, value);
    count.0
}

#[cfg(test)]
mod tests {
    use std::net::IpAddr;

    use holdfast_k8s_objects::reasons::ConditionReason;

    use super::*;
    use crate::shape::{Condition, Holdfast, Owner, Usage};

    fn status(entries: u32) -> IpPoolStatus {
        let entry = |n: u32| IpAddressState {
            ip_address: IpAddr::from((0x0a00_0000 + n).to_be_bytes()),
            phase: if n.is_multiple_of(4) {
                "Allocated"
            } else {
                "Reserved"
            },
            owner: Owner {
                name: Some("x".repeat(100).into()),
                ..Owner::default()
            },
        };
        let ready = Condition {
            kind: ConditionType::Ready,
            status: "True",
            last_transition_time: String::new(),
            reason: ConditionReason::IN_FORCE,
            message: "the IP ranges are in effect".into(),
        };
        IpPoolStatus {
            ip_addresses: (0..entries).map(entry).collect(),
            usage: Usage {
                total: 0,
                used: entries.into(),
                free: 0,
                largest_free_run: 0,
            },
            conditions: vec![ready],
            holdfast: Holdfast::default(),
        }
    }

    #[test]
    fn a_list_that_fits_stays_whole() {
        let mut small = status(100);
        assert!(cut_to_size(&mut small, STATUS_MAX).expect("is JSON"));
        assert_eq!(small, status(100));
    }

    #[test]
    fn addresses_in_use_are_kept_first_and_the_list_stays_sorted() {
        let mut large = status(1_000);
        assert!(!cut_to_size(&mut large, 100_000).expect("is JSON"));
        let in_use = large
            .ip_addresses
            .iter()
            .filter(|entry| entry.phase == "Allocated")
            .count();
        assert_eq!(in_use, 250);
        let kept = large.ip_addresses.len();
        assert!((300..1_000).contains(&kept), "{kept}");
        assert!(
            large
                .ip_addresses
                .is_sorted_by_key(|entry| entry.ip_address)
        );
        let lowest_reserved = large
            .ip_addresses
            .iter()
            .filter(|entry| entry.phase == "Reserved");
        let expected = status(1_000)
            .ip_addresses
            .into_iter()
            .filter(|entry| entry.phase == "Reserved");
        assert!(lowest_reserved.cloned().eq(expected.take(kept - 250)));
        let message = &large.conditions[0].message;
        let left_out = 1_000 - kept;
        assert!(
            message.contains(&format!(
                "{left_out} of the 1000 allocated addresses are omitted"
            )),
            "{message}"
        );
        let mut written = serde_json::to_value(&large).expect("is JSON");
        assert!(
            json_bytes(&written) <= 100_000 && json_bytes(&written) == written.to_string().len()
        );
        // Whoever reads the status knows how many are missing, unless another writer counts
        // otherwise.
        assert_eq!(super::left_out(&written), left_out as u64);
        written["holdfast"].take();
        assert_eq!(super::left_out(&written), 0);
    }
}
