//! Reads the conntrack entries of an egress IP from the kernel, and writes them on its next Node.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::io;
use std::net::IpAddr;

use tracing::warn;

use super::continuity::{Continuity, is_flow_in_block};
use super::cooling_ports::is_placeholder;
use super::plan::{Plan, Verdict};
use crate::netlink::conntrack::{Connection, Entry};
use crate::netlink::socket::Netlink;

/// The connections of each of these addresses. `is_local` returns whether a Pod runs here.
pub fn export_connections(
    netlink: &Netlink,
    addresses: &BTreeSet<IpAddr>,
    is_local: impl Fn(IpAddr) -> bool,
) -> io::Result<BTreeMap<IpAddr, Vec<Connection>>> {
    let mut all: BTreeMap<_, _> = addresses
        .iter()
        .map(|address| (*address, Vec::new()))
        .collect();
    for mut connection in Connection::list(netlink, |connection| {
        addresses.contains(&connection.source.ip()) && connection.can_be_added()
    })? {
        if is_local(connection.client.ip()) {
            // It keeps its translated port when it goes into the tunnel.
            connection.client.set_port(connection.source.port());
        }
        all.entry(connection.source.ip())
            .or_default()
            .push(connection);
    }
    Ok(all)
}

/// The outcome of an import.
#[derive(Default)]
pub struct Import {
    /// The connections of Pods that the leader has not sent, and the UDP flows on shared ports that
    /// this Node will not use.
    pub skipped: usize,
    pub rejected: Vec<Connection>,
}

/// Imports an IP's pending connections.
pub fn import_connections(
    netlink: &Netlink,
    plan: &Plan,
    continuity: &Continuity,
) -> io::Result<Import> {
    let mut import = Import::default();
    let mut added = Vec::new();
    let mut of_local_pods = HashMap::new();
    for connection in continuity.pending_import().unwrap_or_default() {
        let pod = plan.pods.get(&connection.client.ip()).filter(|pod| {
            let path = pod.paths.value_at(connection.server.ip());
            path.verdict == Verdict::Snat(connection.source.ip())
                && continuity.may_import(connection, path.ports.shared)
        });
        match pod {
            None if is_placeholder(connection) => added.push(*connection),
            None => import.skipped += 1,
            Some(pod) if pod.is_local => {
                _ = of_local_pods.insert(
                    (connection.protocol, connection.client, connection.server),
                    *connection,
                );
            }
            Some(_) => added.push(*connection),
        }
    }

    // The connections of this Node's own Pods are tracked here already, on their way into the
    // tunnel.
    let in_tunnel =
        |connection: &Connection| (connection.protocol, connection.source, connection.server);
    let is_handed = |connection: &Connection| of_local_pods.contains_key(&in_tunnel(connection));
    let entries = if of_local_pods.is_empty() {
        Vec::new()
    } else {
        Entry::list(netlink, is_handed)?
    };
    let replaced = entries.into_iter().filter_map(|entry| {
        let Connection {
            client,
            original_destination,
            ..
        } = entry.connection;
        let handed = of_local_pods.remove(&in_tunnel(&entry.connection))?;
        Some((
            entry,
            Connection {
                client,
                original_destination,
                ..handed
            },
        ))
    });
    let replaced: Vec<_> = replaced.collect();
    added.extend(of_local_pods.into_values());

    // Another Node's message must not keep this one from hosting the IP.
    if let Err(error) = Entry::replace_all(netlink, &replaced) {
        warn!(%error, "failed to import the connections of this Node's own Pods");
        import
            .rejected
            .extend(replaced.iter().map(|(_, connection)| *connection));
    }
    let rejected = Connection::add_all(netlink, &added)?;
    if let Some((_, error)) = rejected.first() {
        warn!(%error, connections = rejected.len(), "the kernel rejects imported connections");
    }
    import
        .rejected
        .extend(rejected.into_iter().map(|(connection, _)| connection));
    Ok(import)
}

/// Removes the UDP flows of an IP on a block of ports.
pub fn remove_flows(netlink: &Netlink, address: IpAddr, block: u32) -> io::Result<()> {
    let is_affected = |connection: &Connection| {
        connection.source.ip() == address && is_flow_in_block(connection, block)
    };
    Entry::remove_all(netlink, &Entry::list(netlink, is_affected)?)
}
