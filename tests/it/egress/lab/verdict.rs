//! Judges the witness's frames by their order.

use std::collections::BTreeMap;
use std::net::IpAddr;

use super::frame::Frame;
use super::host::{is_of_pools, mac};

/// Checks that no frame has a foreign source, and that Nodes took turns with each address in the ledger's order.
///
/// `placed` gives that order. A Node may miss its turn, but it may not come back after its successor has begun.
pub fn verdict(frames: &[Frame], placed: impl Fn(IpAddr) -> Vec<u8>) -> Result<(), String> {
    let mut turns = BTreeMap::<IpAddr, Vec<&Frame>>::new();
    for frame in frames {
        if !is_of_pools(frame.source) {
            return Err(format!("a packet left for the partner without an Egress address: {frame:?}"));
        }
        let firsts = turns.entry(frame.source).or_default();
        if firsts.last().is_none_or(|first| first.mac != frame.mac) {
            firsts.push(frame);
        }
    }
    for (address, firsts) in turns {
        let nodes = placed(address);
        let mut due = nodes.iter();
        if let Some(wrong) = firsts.iter().position(|first| !due.any(|node| mac(*node) == first.mac)) {
            let seen = &firsts[..=wrong];
            return Err(format!("the ledger had {address} on the Nodes {nodes:?}, but the turns began with {seen:?}"));
        }
    }
    Ok(())
}

#[test]
fn a_node_that_speaks_out_of_turn_is_found() {
    use super::frame::Content;
    use super::host::ip;

    let passes = |source: &str, seen: &[u8], placed: &[u8]| {
        let (at, source) = (std::time::UNIX_EPOCH, ip(source));
        let frame = |node: &u8| Frame { at, mac: mac(*node), source, content: Content::Udp };
        verdict(&seen.iter().map(frame).collect::<Vec<_>>(), |_| placed.to_vec()).is_ok()
    };
    assert!(passes("10.88.200.1", &[1, 1, 3, 3, 1], &[1, 2, 3, 1]));
    assert!(!passes("10.88.200.1", &[1, 2, 1, 2], &[1, 2]));
    assert!(!passes("fd88::e:1", &[3], &[1, 2]));
    assert!(!passes("10.88.1.1", &[1], &[1]));
}
