//! Keeps conntrack in step with the plan. A connection keeps the source that it began with, whatever the tables say.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::io;
use std::net::{IpAddr, SocketAddr};

use holdfast_api::v1;
use tracing::warn;

use super::orders::tracked;
use super::plan::{Fate, Plan};
use crate::kernel::conntrack::{Connection, Entry};
use crate::kernel::netlink::Netlink;

/// The most connections that are handed over at once. They are part of a heartbeat, which must stay below 4 MiB.
const HANDED_MAX: usize = 30_000;

/// The connections of addresses that this Node gives up.
pub fn export(netlink: &Netlink, addresses: &BTreeSet<IpAddr>) -> io::Result<Vec<v1::HandOver>> {
    let mut entries = Entry::list(netlink, |it| addresses.contains(&it.source.ip()) && it.can_be_added())?;
    // Established connections have the longest timeouts.
    entries.sort_unstable_by_key(|entry| std::cmp::Reverse(entry.connection.timeout_seconds));
    let mut all: BTreeMap<_, _> = addresses.iter().map(|address| (*address, Vec::new())).collect();
    for Entry { connection, .. } in entries.iter().take(HANDED_MAX) {
        all.entry(connection.source.ip()).or_default().push(tracked(connection));
    }
    Ok(all
        .into_iter()
        .map(|(address, connections)| v1::HandOver { address: address.to_string(), connections })
        .collect())
}

/// Takes over the connections of another Node, as far as they are of Pods that the leader has named.
pub fn import(netlink: &Netlink, plan: &Plan, connections: impl Iterator<Item = Connection>) -> io::Result<()> {
    let key = |it: &Connection| (it.protocol, it.client, it.server);
    let pod =
        |it: &Connection| plan.pods.get(&it.client.ip()).filter(|pod| pod.fate == Fate::Translated(it.source.ip()));
    let mut handed: HashMap<_, _> = connections.filter(|it| pod(it).is_some()).map(|it| (key(&it), it)).collect();
    // The connections of this Node's own Pods are tracked here already, on their way into the tunnel.
    let has_local = handed.values().any(|it| pod(it).is_some_and(|pod| pod.is_local));
    let local = if has_local { Entry::list(netlink, |it| handed.contains_key(&key(it)))? } else { Vec::new() };
    let mut result = Ok(());
    for entry in local {
        let Some(connection) = handed.remove(&key(&entry.connection)) else { continue };
        entry.remove(netlink)?;
        result = result.and(Connection { asked: entry.connection.asked, ..connection }.add(netlink));
    }
    // Another Node's word must not keep this one from carrying the address.
    if let Err(error) = handed.values().map(|it| it.add(netlink)).fold(result, Result::and) {
        warn!(%error, "not all connections are taken over");
    }
    Ok(())
}

/// The selected Pods for which conntrack was last put right.
pub struct Swept(BTreeMap<IpAddr, Mapping>);

#[derive(PartialEq, Eq)]
struct Mapping {
    /// It is `None` for a Pod that only a predecessor's tables show.
    uid: Option<String>,
    fate: Fate,
}

impl Swept {
    pub fn inherited(selected: impl Iterator<Item = IpAddr>) -> Swept {
        Swept(selected.map(|pod| (pod, Mapping { uid: None, fate: Fate::Dropped })).collect())
    }

    /// Removes the connections whose mapping has ended, and gives the others the source that they need here.
    pub fn sweep(&mut self, netlink: &Netlink, plan: &Plan) -> io::Result<()> {
        let selected = plan.pods.iter().filter(|(_, pod)| pod.route.selected);
        let now: BTreeMap<_, _> = selected
            .map(|(address, pod)| (*address, Mapping { uid: Some(pod.route.pod_uid.clone()), fate: pod.fate }))
            .collect();
        let before = &self.0;
        if *before == now {
            return Ok(());
        }
        let is_own = |address| plan.network.theirs().any(|it| it.network.addr() == address);
        let has_changed = |it: &Connection| {
            let (pod, server) = (it.client.ip(), it.server.ip());
            before.get(&pod) != now.get(&pod) && !plan.internal.contains(server) && !is_own(server)
        };
        for entry in Entry::list(netlink, has_changed)? {
            let (pod, source) = (entry.connection.client.ip(), entry.connection.source.ip());
            let former = before.get(&pod).and_then(|it| it.uid.as_ref());
            let same =
                plan.pods.get(&pod).filter(|it| it.route.selected && former.is_none_or(|uid| *uid == it.route.pod_uid));
            let needed = same.map(|it| if let Fate::Translated(source) = it.fate { source } else { pod });
            if needed == Some(source) {
                continue;
            }
            entry.remove(netlink)?;
            // The address has moved to the Pod's Node or away from it, and the other end sees no change.
            let has_moved =
                same.is_some_and(|it| it.is_local && (source == pod || it.route.source.parse() == Ok(source)));
            if let Some(needed) = needed.filter(|_| has_moved && entry.connection.can_be_added()) {
                Connection { source: SocketAddr::new(needed, entry.connection.client.port()), ..entry.connection }
                    .add(netlink)?;
            }
        }
        self.0 = now;
        Ok(())
    }
}
