//! Removes all of the Egress gateway's state from the kernel.

use std::collections::BTreeSet;
use std::io;
use std::path::Path;

use holdfast_cni::Directory;

use super::advertiser::Advertiser;
use super::checkpoint::Checkpoint;
use super::fence;
use super::identity::tags::Tag;
use super::ruleset::{BRIDGE, INET, SELECTED, TUNNEL};
use super::saved_routes::SavedRoutes;
use crate::netlink::conntrack::{Connection, Entry};
use crate::netlink::network::Network;
use crate::netlink::nft::{KernelTable, Transaction};
use crate::netlink::socket::{Netlink, ignore_not_found};
use crate::netlink::{peers, route_link, routing, tunnel, vlan};

/// Finds every object by its name or its mark, so it needs no options. The fence is removed last.
pub fn cleanup(run_dir: &Path, directory: &Directory) -> io::Result<()> {
    let route = Netlink::open_route()?;
    let netfilter = Netlink::open_netfilter()?;
    let network = Network::read(&route)?;
    let inet = KernelTable::read(&netfilter, INET)?;
    let remove = |id| {
        let mut transaction = Transaction::begin();
        transaction.remove_table(id);
        ignore_not_found(transaction.commit(&netfilter))
    };
    network
        .agent_addresses()
        .try_for_each(|it| routing::remove_address(&route, it.link, it.network.addr()))?;
    // Without the tables, the packets that other Nodes still send here would leave without SNAT.
    tunnel::remove(&route, &network)?;
    [BRIDGE, INET, TUNNEL].into_iter().try_for_each(remove)?;
    let pods: BTreeSet<_> = inet.set_elements(SELECTED).map(|(pod, _)| pod).collect();
    // A connection to a Service needs its entry, and has none of ours unless its source is
    // translated.
    let is_ours = |it: &Connection| it.original_destination == it.server || it.source != it.client;
    Entry::remove_all(
        &netfilter,
        &Entry::list(&netfilter, |it| {
            pods.contains(&it.client.ip()) && is_ours(it)
        })?,
    )?;
    for rule in routing::MarkRule::list(&route)? {
        rule.remove(&route)?;
    }
    // A link loses its routes with its last IPv4 address.
    let mut network = Network::read(&route)?;
    network
        .our_routes
        .iter()
        .try_for_each(|it| routing::remove_route(&route, it))?;
    route_link::remove(&route, &mut network)?;
    vlan::reconcile_links(&route, &mut network, None, &BTreeSet::new())?;
    Advertiser::remove_saved_config(run_dir)?;
    SavedRoutes::new(run_dir).remove()?;
    Checkpoint::remove(directory)?;

    // A Pod's link may be deleted meanwhile, and a tag without rules does no harm.
    for (index, _) in network
        .links
        .iter()
        .filter(|(_, link)| Tag::from_link(link).is_some())
    {
        peers::set_group(&route, *index, 0).ok();
    }
    if !KernelTable::read(&netfilter, fence::arp::TABLE)?.is_empty() {
        remove(fence::arp::TABLE)?;
    }
    remove(fence::TABLE)
}
