//! The search keys of the history: the addresses and owners that a change affects.

use std::fmt::Write;
use std::net::IpAddr;

use xxhash_rust::xxh3::xxh3_64_with_seed;

use crate::Revision;
use crate::change::{Change, Event};
use crate::conflict::Conflict;
use crate::holder::{Holder, PodRef};
use crate::object::ReservationId;

/// The text that names a holder in a search of the history: `statefulset/NAMESPACE/NAME/ORDINAL`,
/// `named/NAME`, `pod/NAMESPACE/NAME`, `egress/NAME` or `observed/OWNER`. A Node is named by
/// `node/NAME`.
pub fn owner_text(holder: &Holder) -> String {
    let mut text = String::new();
    push_holder(holder, &mut text);
    text
}

fn push_holder(holder: &Holder, text: &mut String) {
    match holder {
        Holder::Ordinal { id, ordinal, .. } => push_ordinal(id, *ordinal, text),
        Holder::Named { name, .. } => push_strs(text, &["named/", name]),
        Holder::Pod { pod, .. } => push_pod(pod, text),
        Holder::Egress { name } => push_strs(text, &["egress/", name]),
        Holder::Observed { owner } => push_strs(text, &["observed/", owner]),
    }
}

fn push_strs(text: &mut String, pieces: &[&str]) {
    text.extend(pieces.iter().copied());
}

fn push_pod(pod: &PodRef, text: &mut String) {
    push_strs(text, &["pod/", &pod.namespace, "/", &pod.name]);
}

fn push_ordinal(id: &ReservationId, ordinal: u32, text: &mut String) {
    // Without the network, so that one search finds all networks of an ordinal, also those that it
    // has left.
    push_strs(
        text,
        &["statefulset/", &id.namespace, "/", id.set_name(), "/"],
    );
    write!(text, "{ordinal}").expect("writing to a String cannot fail");
}

/// A pair of the index: the hash of an address or an owner that a change concerns, and the change's
/// revision.
pub(crate) type IndexPair = (u32, Revision);

/// The hash of an address in the index. Different addresses and owners can have the same hash of 32
/// bits, so every change that is found has to be compared with what was looked for.
pub(crate) fn address_hash(address: IpAddr) -> u32 {
    match address {
        IpAddr::V4(v4) => upper_32_bits(xxh3_64_with_seed(&v4.octets(), ADDRESS)),
        IpAddr::V6(v6) => upper_32_bits(xxh3_64_with_seed(&v6.octets(), ADDRESS)),
    }
}

/// The hash of an owner's text in the index: see [`address_hash`].
pub(crate) fn owner_hash(owner: &str) -> u32 {
    upper_32_bits(xxh3_64_with_seed(owner.as_bytes(), OWNER))
}

fn upper_32_bits(hash: u64) -> u32 {
    u32::try_from(hash >> 32).expect("32 bits are left")
}

/// Seeds that keep the hashes of addresses apart from those of owners.
const ADDRESS: u64 = 1;
const OWNER: u64 = 2;

/// Calls `each` with the hash of everything that a change concerns. `text` is a buffer.
pub(crate) fn for_each_index_hash(change: &Change, text: &mut String, mut each: impl FnMut(u32)) {
    if let Some(address) = address_of(&change.event) {
        each(address_hash(address));
    }
    let mut latest = None;
    for_each_owner(&change.event, text, |text| {
        let hash = owner_hash(text);
        if latest.replace(hash) != Some(hash) {
            each(hash);
        }
    });
}

/// Calls `each` with the text of every owner that an event concerns. `text` is a buffer.
fn for_each_owner(event: &Event, text: &mut String, mut each: impl FnMut(&str)) {
    let mut one = |put: &dyn Fn(&mut String)| {
        text.clear();
        put(text);
        each(text);
    };

    match event {
        Event::Granted { holder, .. } | Event::Released { holder, .. } => {
            one(&|text| push_holder(holder, text));
        }
        Event::Conflict(conflict) => one(&|text| push_holder(&conflict.claimed_by, text)),
        Event::Transferred { from, to, .. } => {
            one(&|text| push_holder(from, text));
            one(&|text| push_holder(to, text));
        }
        Event::Bound { id, ordinal, pod }
        | Event::Unbound { id, ordinal, pod }
        | Event::Running {
            id, ordinal, pod, ..
        } => {
            one(&|text| push_ordinal(id, *ordinal, text));
            one(&|text| push_pod(pod, text));
        }
        Event::Placed {
            egress, from, to, ..
        } => {
            one(&|text| push_strs(text, &["egress/", egress]));
            if let Some(from) = from {
                one(&|text| push_strs(text, &["node/", from]));
            }
            one(&|text| push_strs(text, &["node/", to]));
        }
        Event::Unplaced { egress, from, .. } => {
            one(&|text| push_strs(text, &["egress/", egress]));
            one(&|text| push_strs(text, &["node/", from]));
        }
        Event::Declined { pod, .. } => one(&|text| push_pod(pod, text)),
        Event::Attached { id, pod, .. }
        | Event::Detached {
            id,
            had: Some((_, pod)),
        } => {
            one(&|text| push_pod(pod, text));
            one(&|text| push_strs(text, &["node/", &id.node]));
        }
        Event::FloatingPlaced(it) | Event::FloatingUnplaced(it) => {
            one(&|text| push_pod(&it.pod, text));
            one(&|text| push_strs(text, &["node/", &it.node]));
        }
        _ => {}
    }
}

fn address_of(event: &Event) -> Option<IpAddr> {
    match event {
        Event::Granted { address, .. }
        | Event::Transferred { address, .. }
        | Event::Released { address, .. }
        | Event::Placed { address, .. }
        | Event::Unplaced { address, .. }
        | Event::Attached { address, .. }
        | Event::Declined { address, .. }
        | Event::Detached {
            had: Some((address, _)),
            ..
        }
        | Event::Conflict(Conflict { address, .. }) => Some(*address),
        Event::FloatingPlaced(it) | Event::FloatingUnplaced(it) => Some(it.address),
        _ => None,
    }
}
