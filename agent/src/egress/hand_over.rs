//! Reads the conntrack entries of an egress IP from the kernel, and writes them on its next Node.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::io::{self, ErrorKind};
use std::net::IpAddr;
use std::time::{Duration, Instant};

use holdfast_api::ports::TUPLE_LIFETIME;
use tracing::warn;

use super::continuity::Knowledge;
use super::heard;
use super::plan::{Plan, Verdict};
use crate::netlink::conntrack::{Connection, Entry};
use crate::netlink::socket::Netlink;

/// No Node hosts an IP while its heard tuples are listed, and the kernel takes quadratic time for
/// that. This is enough for about 60,000.
const LISTING_TIME_MAX: Duration = Duration::from_millis(500);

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

/// Adds the heard tuples to the exported connections.
pub fn add_heard_tuples(
    exported: BTreeMap<IpAddr, Vec<Connection>>,
) -> BTreeMap<IpAddr, Knowledge> {
    if exported.is_empty() {
        return BTreeMap::new();
    }

    let read = Netlink::open_netfilter().and_then(|netlink| {
        let netlink = netlink.with_deadline(Instant::now() + LISTING_TIME_MAX);
        let tuples = heard::list_tuples(&netlink)?;
        Ok((
            tuples,
            heard::read_listening(&netlink, exported.keys().copied())?,
        ))
    });
    let (tuples, listening) = read.unwrap_or_else(|error| {
        warn!(%error, "cannot read the heard UDP tuples; the next Node will listen for them");
        Default::default()
    });

    let mut all = BTreeMap::new();
    for (address, connections) in exported {
        let listening = listening.get(&address).copied().unwrap_or(TUPLE_LIFETIME);
        all.insert(
            address,
            Knowledge {
                connections,
                listening,
            },
        );
    }
    for tuple in tuples {
        all.entry(tuple.source.ip())
            .and_modify(|known| known.connections.push(tuple));
    }
    all
}

/// The outcome of an import.
#[derive(Default)]
pub struct Import {
    /// The connections that have got no entry with their port, and the heard tuples.
    pub untracked: Vec<Connection>,
    /// How many of them are connections that break.
    pub lost: usize,
}

/// Imports an IP's pending connections.
pub fn import_connections(
    netlink: &Netlink,
    plan: &Plan,
    pending: &[Connection],
) -> io::Result<Import> {
    let mut import = Import::default();
    let mut added = Vec::new();
    let mut of_local_pods = HashMap::new();
    for connection in pending {
        let pod = plan.pods.get(&connection.client.ip()).filter(|pod| {
            let path = pod.paths.value_at(connection.server.ip());
            path.verdict == Verdict::Snat(connection.source.ip())
        });
        match pod {
            None => {
                import.untracked.push(*connection);
                import.lost += usize::from(!heard::is_tuple(connection));
            }
            Some(pod) if pod.is_local => {
                let key = (connection.protocol, connection.client, connection.server);
                import
                    .untracked
                    .extend(of_local_pods.insert(key, *connection));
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
    match Entry::replace_all(netlink, &replaced, |opened| import.untracked.push(opened)) {
        Ok(overtaken) => import.untracked.extend(overtaken),
        Err(error) => {
            warn!(%error, "failed to import the connections of this Node's own Pods");
            import.lost += replaced.len();
            import
                .untracked
                .extend(replaced.iter().map(|(_, connection)| *connection));
        }
    }

    let rejected = Connection::add_all(netlink, &added)?;
    import
        .untracked
        .extend(rejected.iter().map(|(connection, _)| *connection));

    let errors = rejected.iter().map(|(_, error)| error);
    let errors: Vec<_> = errors
        .filter(|error| error.kind() != ErrorKind::AlreadyExists)
        .collect();
    if let Some(error) = errors.first() {
        warn!(%error, connections = errors.len(), "the kernel rejects imported connections");
    }
    import.lost += errors.len();
    Ok(import)
}
