//! Verdict maps that select a chain by a packet's Pod IP, and then by its remote IP.
//!
//! That costs one hash lookup. A Pod whose Egresses have destinations needs a second lookup, in an interval map. Pods
//! with the same ranges and chains share that map.

use std::net::IpAddr;

use crate::netlink::ip::Family;
use crate::netlink::nft::{Field, Present, Rule, SetKind, Table, Value};
use crate::netlink::ranges::Ranges;

/// An empty chain. Going there accepts the packet.
pub const LEFT_ALONE: &str = "left-alone";

/// Adds the verdict map `name`, whose keys are Pods. `far` is the field that has the other end's address.
pub fn dispatch(table: &mut Table, name: &str, far: Field, pods: impl IntoIterator<Item = (IpAddr, Ranges<String>)>) {
    let mut elements = Vec::new();
    for (pod, chains) in pods {
        let chain = chains.uniform().cloned().unwrap_or_else(|| {
            let map = table.ranges(name, &chains);
            table.chain(&map, None, [Rule::ip(chains.family()).vmap(far, &map)]);
            map
        });
        elements.push((pod, Value::Goto(chain)));
    }
    table.map(name, SetKind::ToChain, elements);
}

/// The destinations to which an Egress applies, for a Pod that the kernel's map sends to this chain.
pub fn claimed(present: &Present, pod: IpAddr, chain: &str) -> Ranges<bool> {
    let is_claimed = |value: &Value| !matches!(value, Value::Goto(chain) if chain == LEFT_ALONE);
    Ranges::new(Family::of(pod), true, present.addresses(chain).map(|(start, value)| (start, is_claimed(value))))
}
