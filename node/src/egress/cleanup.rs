//! Removes all of the Egress gateway's state from the kernel.

use std::collections::BTreeSet;
use std::io;
use std::path::Path;

use super::advertiser::Advertiser;
use super::fence;
use super::ruleset::{BRIDGE, INET, SELECTED, TUNNEL};
use crate::netlink::conntrack::{Connection, Entry};
use crate::netlink::network::Network;
use crate::netlink::nft::{Present, Transaction};
use crate::netlink::socket::{Netlink, or_missing};
use crate::netlink::{route_link, routing, tunnel, vlan};

/// Finds every object by its name or its mark, so it needs no options. The fence is removed last.
pub fn cleanup(run_dir: &Path) -> io::Result<()> {
    let (route, netfilter) = (Netlink::route()?, Netlink::netfilter()?);
    let (network, inet) = (Network::read(&route)?, Present::read(&netfilter, INET)?);
    let remove = |id| {
        let mut transaction = Transaction::begin();
        transaction.remove_table(id);
        or_missing(transaction.commit(&netfilter))
    };
    network.ours().try_for_each(|it| routing::remove_address(&route, it.link, it.network.addr()))?;
    [BRIDGE, INET, TUNNEL].into_iter().try_for_each(remove)?;
    let pods: BTreeSet<_> = inet.addresses(SELECTED).map(|(pod, _)| pod).collect();
    // A connection to a Service needs its entry, and has none of ours unless its source is translated.
    let is_ours = |it: &Connection| it.asked == it.server || it.source != it.client;
    Entry::list(&netfilter, |it| pods.contains(&it.client.ip()) && is_ours(it))?
        .iter()
        .try_for_each(|it| it.remove(&netfilter))?;
    routing::set_rules(&route, &[])?;
    // A link loses its routes with its last IPv4 address.
    let mut network = Network::read(&route)?;
    network.our_routes.iter().try_for_each(|it| routing::remove_route(&route, it))?;
    tunnel::remove(&route, &network)?;
    route_link::remove(&route, &mut network)?;
    vlan::reconcile_links(&route, &mut network, None, &BTreeSet::new())?;
    Advertiser::forget(run_dir)?;
    if !Present::read(&netfilter, fence::arp::TABLE)?.is_empty() {
        remove(fence::arp::TABLE)?;
    }
    remove(fence::TABLE)
}
