//! Verdict maps that select a chain by a packet's Pod IP, and then by its remote IP.
//!
//! That costs one hash lookup. A Pod whose Egresses have destinations needs a second lookup, in an
//! interval map. Pods with the same ranges and chains share that map.

use std::net::IpAddr;

use crate::netlink::ip::Family;
use crate::netlink::nft::{Field, KernelTable, Rule, SetKind, Table, Value};
use crate::netlink::ranges::Ranges;

/// An empty chain. Going there accepts the packet.
pub const BYPASS_CHAIN: &str = "left-alone";

/// Adds the verdict map `name`, whose keys are Pods. `far` is the field that has the other end's
/// address.
pub fn add_dispatch_map(
    table: &mut Table,
    name: &str,
    far: Field,
    pods: impl IntoIterator<Item = (IpAddr, Ranges<String>)>,
) {
    let mut elements = Vec::new();
    for (pod, chains) in pods {
        let chain = chains.uniform_value().cloned().unwrap_or_else(|| {
            let map = table.add_range_map(name, &chains);
            let look_up = Rule::ip(chains.family()).vmap(far, &map);
            // The map has no gaps, but a flush may empty it after the first lookup.
            table.add_chain(&map, None, [look_up, Rule::any().discard()]);
            map
        });
        elements.push((pod, Value::Goto(chain)));
    }
    table.add_map(name, SetKind::ToChain, elements);
}

/// The destinations to which an Egress applies, for a Pod that the kernel's map sends to this
/// chain.
pub fn read_selected_destinations(present: &KernelTable, pod: IpAddr, chain: &str) -> Ranges<bool> {
    let is_claimed = |value: &Value| !matches!(value, Value::Goto(chain) if chain == BYPASS_CHAIN);
    Ranges::new(
        Family::from_address(pod),
        true,
        present
            .set_elements(chain)
            .map(|(start, value)| (start, is_claimed(value))),
    )
}
