//! Keeps conntrack in step with the plan. A connection keeps the source that it began with, whatever the tables say.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::io;
use std::net::{IpAddr, SocketAddr};

use holdfast_api::v1;
use tracing::warn;

use super::desired_state::tracked;
use super::plan::{Plan, Pod, Verdict};
use crate::netlink::conntrack::{Connection, Entry};
use crate::netlink::socket::Netlink;
use crate::netlink::tickle;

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
        |it: &Connection| plan.pods.get(&it.client.ip()).filter(|pod| pod.verdict == Verdict::Snat(it.source.ip()));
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

struct Mapping {
    /// It is `None` for a Pod that only a predecessor's tables show.
    uid: Option<String>,
    /// The source that its connections need on this Node.
    source: IpAddr,
    /// For a Pod of this Node, the Node that really carries its Egress address.
    way: Option<String>,
    /// The Egress address that it had when it last had a way.
    known_as: Option<IpAddr>,
}

impl Mapping {
    /// There is none for a Pod that is left alone, or that runs elsewhere and does not leave from here.
    fn of(address: IpAddr, pod: &Pod, before: Option<&Mapping>) -> Option<Mapping> {
        let source = match pod.verdict {
            Verdict::Snat(source) => source,
            Verdict::Tunnel | Verdict::Drop if pod.is_local => address,
            _ => return None,
        };
        let is_open = pod.route.realised || source != address;
        let way = (pod.is_local && is_open).then(|| pod.route.egress_node.clone());
        let known_as = if way.is_some() { pod.route.source.parse().ok() } else { before.and_then(|it| it.known_as) };
        Some(Mapping { uid: Some(pod.route.pod_uid.clone()), source, way, known_as })
    }

    /// Whether the connections of an earlier mapping need nothing. Listing them takes milliseconds, which count in a move.
    fn continues(&self, before: &Mapping) -> bool {
        (&self.uid, self.source) == (&before.uid, before.source) && (self.way.is_none() || self.way == before.way)
    }

    /// Whether those connections can go on now. Under another address a tickle would only have them reset, although
    /// their own may come back.
    fn resumes(&self, before: &Mapping) -> bool {
        self.way.is_some() && (before.uid.is_none() || self.known_as == before.known_as)
    }
}

impl Swept {
    pub fn inherited(selected: impl Iterator<Item = IpAddr>) -> Swept {
        Swept(selected.map(|pod| (pod, Mapping { uid: None, source: pod, way: None, known_as: None })).collect())
    }

    /// Removes the connections whose mapping has ended, and gives the others the source that they need here.
    ///
    /// A Pod of this Node whose way out has moved is tickled. The server has missed the Pod's last acknowledgements, and
    /// would wait for its timer. After a failure, the next Egress Node also learns of a connection only from the Pod.
    pub fn sweep(&mut self, netlink: &Netlink, plan: &Plan) -> io::Result<()> {
        let before = &self.0;
        let mapped = plan.pods.iter().filter_map(|(at, pod)| Some((*at, Mapping::of(*at, pod, before.get(at))?)));
        let now: BTreeMap<_, _> = mapped.collect();
        let is_same = |pod: &IpAddr| now.get(pod).zip(before.get(pod)).is_some_and(|(now, then)| now.continues(then));
        let changed: BTreeSet<IpAddr> = before.keys().chain(now.keys()).copied().filter(|pod| !is_same(pod)).collect();
        let is_own = |address| plan.network.theirs().any(|it| it.network.addr() == address);
        let has_changed = |it: &Connection| {
            let (pod, server) = (it.client.ip(), it.server.ip());
            let is_plain = (it.source, it.server) == (it.client, it.asked);
            let stays_on_lan = || is_plain && plan.near.contains(server) && plan.is_bridged(pod);
            changed.contains(&pod) && !plan.internal.contains(server) && !is_own(server) && !stays_on_lan()
        };
        let entries = if changed.is_empty() { Vec::new() } else { Entry::list(netlink, has_changed)? };
        let mut stalled = Vec::new();
        for entry in entries {
            let (pod, source) = (entry.connection.client.ip(), entry.connection.source.ip());
            let former = before.get(&pod).and_then(|it| it.uid.as_ref());
            let same = now.get(&pod).filter(|it| former.is_none() || former == it.uid.as_ref());
            if same.zip(before.get(&pod)).is_some_and(|(now, then)| now.resumes(then))
                && entry.connection.is_established()
            {
                stalled.push(entry.connection);
            }
            if same.is_some_and(|it| it.source == source) {
                continue;
            }
            entry.remove(netlink)?;
            // The address has moved to the Pod's Node or away from it, and the other end sees no change.
            let has_moved = |it: &Pod| it.is_local && (source == pod || it.route.source.parse() == Ok(source));
            if let Some(needed) = same.filter(|_| has_moved(&plan.pods[&pod]) && entry.connection.can_be_added()) {
                Connection {
                    source: SocketAddr::new(needed.source, entry.connection.client.port()),
                    ..entry.connection
                }
                .add(netlink)?;
            }
        }
        if let Err(error) = tickle::clients(&stalled) {
            warn!(%error, "some connections go on only when their Pod speaks");
        }
        self.0 = now;
        Ok(())
    }
}
