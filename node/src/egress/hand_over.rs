//! Transfers the conntrack entries of an egress IP to its next Node.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::io;
use std::net::IpAddr;

use holdfast_api::v1;
use tracing::warn;

use super::desired_state::to_tracked_connection;
use super::plan::{Plan, Verdict};
use crate::netlink::conntrack::{Connection, Entry};
use crate::netlink::socket::Netlink;

/// The most connections that are handed over at once. They are part of a heartbeat, which must stay below 4 MiB.
const HANDED_MAX: usize = 30_000;

/// The connections of addresses that this Node releases. `is_local` returns whether a Pod runs here.
pub fn export_connections(
    netlink: &Netlink,
    addresses: &BTreeSet<IpAddr>,
    is_local: impl Fn(IpAddr) -> bool,
) -> io::Result<Vec<v1::HandOver>> {
    let mut entries = Entry::list(netlink, |it| addresses.contains(&it.source.ip()) && it.can_be_added())?;
    // Established connections have the longest timeouts.
    entries.sort_unstable_by_key(|entry| std::cmp::Reverse(entry.connection.timeout_seconds));
    let mut all: BTreeMap<_, _> = addresses.iter().map(|address| (*address, Vec::new())).collect();
    for mut connection in entries.iter().take(HANDED_MAX).map(|entry| entry.connection) {
        if is_local(connection.client.ip()) {
            // It keeps its translated port when it goes into the tunnel.
            connection.client.set_port(connection.source.port());
        }
        all.entry(connection.source.ip()).or_default().push(to_tracked_connection(&connection));
    }
    Ok(all
        .into_iter()
        .map(|(address, connections)| v1::HandOver { address: address.to_string(), connections })
        .collect())
}

/// Imports another Node's connections, but only for the Pods that the leader has sent.
pub fn import_connections(
    netlink: &Netlink,
    plan: &Plan,
    connections: impl Iterator<Item = Connection>,
) -> io::Result<()> {
    let key = |it: &Connection| (it.protocol, it.client, it.server);
    let tunnelled = |it: &Connection| (it.protocol, it.source, it.server);
    let pod = |it: &Connection| {
        let verdict = Verdict::Snat(it.source.ip());
        plan.pods.get(&it.client.ip()).filter(|pod| pod.paths.value_at(it.server.ip()).verdict == verdict)
    };
    let mut handed: HashMap<_, _> = connections.filter(|it| pod(it).is_some()).map(|it| (key(&it), it)).collect();
    // The connections of this Node's own Pods are tracked here already, on their way into the tunnel.
    let has_local = handed.values().any(|it| pod(it).is_some_and(|pod| pod.is_local));
    let local = if has_local { Entry::list(netlink, |it| handed.contains_key(&tunnelled(it)))? } else { Vec::new() };
    let mut result = Ok(());
    for entry in local {
        let Some(connection) = handed.remove(&tunnelled(&entry.connection)) else { continue };
        let Connection { client, original_destination, .. } = entry.connection;
        result = result.and(entry.replace(netlink, &Connection { client, original_destination, ..connection }));
    }
    // Another Node's message must not keep this one from hosting the IP.
    if let Err(error) = handed.values().map(|it| it.add(netlink)).fold(result, Result::and) {
        warn!(%error, "failed to import some conntrack entries from the previous Egress Node");
    }
    Ok(())
}
