//! Checks the order of the frames that the observer captured.

use std::collections::BTreeMap;
use std::net::IpAddr;

use super::frame::Frame;
use super::host::{is_of_pools, mac};

/// Checks that no frame has a foreign source, and that Nodes took turns with each address in the
/// ledger's order.
///
/// `placed` gives that order. A Node may miss its turn, but it may not come back after its
/// successor has begun.
pub fn verdict(frames: &[Frame], placed: impl Fn(IpAddr) -> Vec<u8>) -> Result<(), String> {
    let mut turns = BTreeMap::<IpAddr, Vec<&Frame>>::new();
    for frame in frames {
        if !is_of_pools(frame.source) {
            return Err(format!(
                "a packet left for the partner without an egress IP: {frame:?}"
            ));
        }
        let firsts = turns.entry(frame.source).or_default();
        if firsts.last().is_none_or(|first| first.mac != frame.mac) {
            firsts.push(frame);
        }
    }
    for (address, firsts) in turns {
        let nodes = placed(address);
        let mut due = nodes.iter();
        if let Some(wrong) = firsts
            .iter()
            .position(|first| !due.any(|node| mac(*node) == first.mac))
        {
            let seen = &firsts[..=wrong];
            return Err(format!(
                "the ledger had {address} on the Nodes {nodes:?}, but the turns began with {seen:?}"
            ));
        }
    }
    Ok(())
}
