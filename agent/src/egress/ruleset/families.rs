//! Builds the same rule for IPv4 and for IPv6.

use crate::netlink::ip::Family;
use crate::netlink::nft::Rule;

pub(super) fn for_both_families(rule: impl Fn(Rule) -> Rule) -> [Rule; 2] {
    Family::BOTH.map(|family| rule(Rule::ip(family)))
}
