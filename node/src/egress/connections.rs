//! Reconciles conntrack with the plan. A tracked connection keeps its original SNAT source even after the rules change.

use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::io;
use std::net::{IpAddr, SocketAddr};

use holdfast_api::gateway::{SHARED_BLOCK, SourcePorts};
use tracing::warn;

use super::plan::{Path, Plan, Pod, Verdict};
use super::ruleset::{self, Claimed};
use crate::netlink::conntrack::{Connection, Entry};
use crate::netlink::nft::Transaction;
use crate::netlink::ranges::Ranges;
use crate::netlink::socket::Netlink;
use crate::netlink::tickle;

/// The NAT mappings of the selected Pods as of the last conntrack sweep.
pub struct Swept {
    mappings: Mappings,
    /// Whether the tables were incomplete since the last sweep, so that any Pod may have connections with a wrong
    /// source.
    is_in_doubt: bool,
    /// Connections that predate their Pod's current selection. Their NAT alone may not distinguish them from later
    /// ones.
    outdated: HashSet<(u8, SocketAddr, SocketAddr)>,
}

/// The mappings by Pod and destination.
type Mappings = BTreeMap<IpAddr, Ranges<Option<Mapping>>>;

#[derive(Clone, PartialEq)]
struct Mapping {
    /// `None` for a Pod that is known only from the previous agent's tables.
    uid: Option<String>,
    is_local: bool,
    /// Empty if the leader sends no name.
    egress: String,
    /// The source that its connections need on this Node.
    source: IpAddr,
    /// For a Pod of this Node, the Node that actually hosts its egress IP.
    way: Option<String>,
    /// The Pod's egress IP when it last had a `host_node`.
    known_as: Option<IpAddr>,
}

/// The action for a conntrack entry.
#[derive(Debug, PartialEq)]
enum Fate {
    Stays,
    /// The egress IP has moved to the Pod's Node or away from it. With this source, the other end sees no change.
    Converted(IpAddr),
    Ends,
}

impl Mapping {
    /// `None` for traffic that bypasses the gateway, or that is from another Node and has no SNAT here.
    fn of(address: IpAddr, pod: &Pod, path: &Path, before: Option<&Mapping>) -> Option<Mapping> {
        let source = match path.verdict {
            Verdict::Snat(source) => source,
            Verdict::Tunnel | Verdict::Drop if pod.is_local => address,
            _ => return None,
        };
        let is_open = path.is_realised || source != address;
        let way = (pod.is_local && is_open).then(|| path.egress_node.to_owned());
        let (uid, egress) = (Some(pod.route.pod_uid.clone()), path.egress.to_owned());
        let mut mapping = Mapping { uid, is_local: pod.is_local, egress, source, way, known_as: None };
        let former = before.filter(|it| mapping.has_egress_of(it)).and_then(|it| it.known_as);
        mapping.known_as = if mapping.way.is_some() { path.source } else { former };
        Some(mapping)
    }

    fn has_egress_of(&self, before: &Mapping) -> bool {
        let is_same_egress = self.egress == before.egress || self.egress.is_empty() || before.egress.is_empty();
        before.uid.is_none() || (self.uid == before.uid && is_same_egress)
    }

    /// Whether the servers of an earlier mapping's connections still see the same source IP.
    fn keeps_source_of(&self, before: &Mapping) -> bool {
        self.has_egress_of(before) && before.known_as.is_none_or(|it| self.known_as == Some(it))
    }

    /// Whether the earlier mapping's connections need no update. Listing them adds milliseconds to a move.
    fn continues(&self, before: &Mapping) -> bool {
        let has_same_way = self.source == before.source && (self.way.is_none() || self.way == before.way);
        before.uid.is_some() && self.keeps_source_of(before) && has_same_way
    }

    /// `source` is the connection's source IP after NAT on this Node.
    fn fate(&self, before: Option<&Mapping>, pod: IpAddr, source: IpAddr) -> Fate {
        let was_right = |it: &Mapping| source == it.source || (it.uid.is_none() && Some(source) == self.known_as);
        let has_moved = self.is_local && (source == pod || self.source == pod);
        if source == self.source {
            Fate::Stays
        } else if has_moved && before.is_some_and(|it| self.keeps_source_of(it) && was_right(it)) {
            Fate::Converted(self.source)
        } else {
            Fate::Ends
        }
    }
}

impl Swept {
    pub fn inherited(claimed: &Claimed) -> Swept {
        let mapping =
            |source| Mapping { uid: None, is_local: false, egress: String::new(), source, way: None, known_as: None };
        let mappings = claimed.iter().map(|(pod, claimed)| (*pod, claimed.map(|it| it.then(|| mapping(*pod)))));
        Swept { mappings: mappings.collect(), is_in_doubt: false, outdated: HashSet::new() }
    }

    pub fn doubt(&mut self) {
        self.is_in_doubt = true;
    }

    /// The destinations of this Node's Pods to which an Egress applied at the last sweep, and applies no longer.
    pub fn deselected(&self, plan: &Plan) -> Claimed {
        let deselected = plan.local_pods().filter_map(|(address, pod)| {
            let before = self.mappings.get(&address)?;
            let lost = pod.paths.zip(before, |path, then| path.verdict == Verdict::Bypass && then.is_some());
            (lost.uniform() != Some(&false)).then_some((address, lost))
        });
        deselected.collect()
    }

    /// Records the connections that a plan makes stale. Call it before writing the tables, and sweep afterwards.
    pub fn note_outdated(&mut self, netlink: &Netlink, plan: &Plan) -> io::Result<()> {
        let reselected = self.reselected(&self.mappings_of(plan));
        if !reselected.is_empty() {
            let entries = Entry::list(netlink, |it| at(&reselected, it) == Some(&true))?;
            self.outdated = entries.iter().map(|entry| key(&entry.connection)).collect();
        }
        Ok(())
    }

    fn mappings_of(&self, plan: &Plan) -> Mappings {
        let all = plan.pods.iter().map(|(&address, pod)| {
            let mappings = match self.mappings.get(&address) {
                Some(before) => pod.paths.zip(before, |path, then| Mapping::of(address, pod, path, then.as_ref())),
                None => pod.paths.map(|path| Mapping::of(address, pod, path, None)),
            };
            (address, mappings)
        });
        all.filter(|(_, mappings)| mappings.values().any(Option::is_some)).collect()
    }

    /// Returns the traffic that a sweep would inspect, and the traffic that it would end.
    #[cfg(test)]
    pub fn follow(&mut self, plan: &Plan) -> [Claimed; 2] {
        let now = self.mappings_of(plan);
        let found = [self.changed(&now), self.reselected(&now)];
        self.mappings = now;
        found
    }

    /// The traffic whose earlier connections must end, whatever their NAT is.
    fn reselected(&self, now: &Mappings) -> Claimed {
        self.compare(now, |pod, now, before| {
            now.is_some_and(|now| before.map_or(now.source == pod, |before| !now.keeps_source_of(before)))
        })
    }

    /// The traffic whose connections may need an update.
    fn changed(&self, now: &Mappings) -> Claimed {
        self.compare(now, |_, now, before| match (now, before) {
            (Some(now), Some(before)) => self.is_in_doubt || !now.continues(before),
            (None, None) => false,
            _ => true,
        })
    }

    /// Applies `test` to each new and previous mapping. Omits the Pods for which it is always false.
    fn compare(&self, now: &Mappings, test: impl Fn(IpAddr, Option<&Mapping>, Option<&Mapping>) -> bool) -> Claimed {
        let present = now.iter().map(|(&pod, now)| match self.mappings.get(&pod) {
            Some(before) => (pod, now.zip(before, |now, then| test(pod, now.as_ref(), then.as_ref()))),
            None => (pod, now.map(|now| test(pod, now.as_ref(), None))),
        });
        let gone = self.mappings.iter().filter(|(pod, _)| !now.contains_key(*pod));
        let gone = gone.map(|(&pod, before)| (pod, before.map(|then| test(pod, None, then.as_ref()))));
        present.chain(gone).filter(|(_, holds)| holds.uniform() != Some(&false)).collect()
    }

    /// Deletes the connections whose external source has changed, and rewrites the NAT of the others.
    ///
    /// Local Pods get a tickle ACK on each TCP connection. On a deleted connection, the Pod's reply gets a reset. On a
    /// surviving one, the server has missed the Pod's last ACKs and would wait for its retransmission timer, and after
    /// a failure the next Egress Node learns of the connection only from the Pod.
    pub fn sweep(&mut self, netlink: &Netlink, plan: &Plan) -> io::Result<()> {
        let now = self.mappings_of(plan);
        let changed = self.changed(&now);
        let is_affected = |it: &Connection| at(&changed, it) == Some(&true) && !is_exempt(plan, it);
        let entries = if changed.is_empty() { Vec::new() } else { Entry::list(netlink, is_affected)? };

        let (mut ended, mut tickled, mut resetting) = (Vec::new(), Vec::new(), BTreeSet::new());
        for entry in entries {
            let (connection, pod) = (entry.connection, entry.connection.client.ip());
            let [mapping, before] = [&now, &self.mappings].map(|all| at(all, &connection).and_then(Option::as_ref));
            let mapping = mapping.filter(|_| !self.outdated.contains(&key(&connection)));
            let fate = mapping.map_or(Fate::Ends, |it| it.fate(before, pod, connection.source.ip()));
            match fate {
                Fate::Stays => {}
                Fate::Converted(source)
                    if connection.can_be_added() && (source == pod || !has_shared_port(plan, &connection)) =>
                {
                    let source = SocketAddr::new(source, connection.source.port());
                    entry.replace(netlink, &Connection { source, ..connection })?;
                }
                Fate::Converted(_) | Fate::Ends => {
                    if connection.is_open() && plan.pods.get(&pod).is_some_and(|it| it.is_local) {
                        resetting.insert(pod);
                        tickled.push(connection);
                    }
                    ended.push(entry);
                    continue;
                }
            }
            let has_way = mapping.is_some_and(|it| it.way.is_some());
            tickled.extend(Some(connection).filter(|it| it.is_established() && has_way));
        }
        if !resetting.is_empty() {
            let mut transaction = Transaction::begin();
            transaction.refill(&ruleset::resetting(resetting));
            transaction.commit(netlink)?;
        }
        ended.iter().try_for_each(|entry| entry.remove(netlink))?;
        if let Err(error) = tickle::clients(&tickled) {
            warn!(%error, "failed to send tickle ACKs; some connections stall until their Pod sends");
        }
        *self = Swept { mappings: now, is_in_doubt: false, outdated: HashSet::new() };
        Ok(())
    }
}

/// The value for a connection's Pod, and its destination after DNAT.
fn at<'a, T>(pods: &'a BTreeMap<IpAddr, Ranges<T>>, connection: &Connection) -> Option<&'a T> {
    pods.get(&connection.client.ip()).map(|it| it.at(connection.server.ip()))
}

/// Whether the previous Egress Node chose the connection's port. The port that it has here may have been another Pod's.
fn has_shared_port(plan: &Plan, it: &Connection) -> bool {
    plan.pods.get(&it.client.ip()).is_some_and(|pod| pod.paths.at(it.server.ip()).ports.shared != 0)
        && SourcePorts::of(SHARED_BLOCK).is_some_and(|shared| shared.range_with(it.source.port()).is_some())
}

fn key(it: &Connection) -> (u8, SocketAddr, SocketAddr) {
    (it.protocol, it.client, it.asked)
}

/// Must agree with the chain `exempt`.
fn is_exempt(plan: &Plan, it: &Connection) -> bool {
    let server = it.server.ip();
    let is_plain = (it.source, it.server) == (it.client, it.asked);
    plan.internal.contains(server)
        || plan.network.theirs().any(|own| own.network.addr() == server)
        || (is_plain && plan.lans.iter().any(|lan| lan.contains(&server)) && plan.is_bridged(it.client.ip()))
}

#[test]
fn a_connection_survives_only_if_its_server_sees_the_same_source() {
    let [pod, ours, other, node] = [1, 2, 3, 4].map(|last| IpAddr::from([10, 0, 0, last]));
    let (uid, egress, way) = (Some("u".to_owned()), "e".to_owned(), Some("n".to_owned()));
    let tunnelled = Mapping { uid, is_local: true, egress, source: pod, way, known_as: Some(ours) };
    let direct = Mapping { source: ours, ..tunnelled.clone() };
    for (what, before, now, source, fate) in [
        ("the IP moves between other Nodes", &tunnelled, tunnelled.clone(), pod, Fate::Stays),
        ("the IP comes here", &tunnelled, direct.clone(), pod, Fate::Converted(ours)),
        ("the IP goes away", &direct, tunnelled.clone(), ours, Fate::Converted(pod)),
        ("it was masqueraded while the tables were gone", &direct, direct.clone(), node, Fate::Ends),
        (
            "another IP comes here",
            &tunnelled,
            Mapping { source: other, known_as: Some(other), ..direct.clone() },
            pod,
            Fate::Ends,
        ),
    ] {
        assert_eq!(now.fate(Some(before), pod, source), fate, "{what}");
    }
    for (what, now, keeps_source) in [
        ("another IP", Mapping { known_as: Some(other), ..tunnelled.clone() }, false),
        ("another Egress", Mapping { egress: "f".to_owned(), ..tunnelled.clone() }, false),
        ("an older leader", Mapping { egress: String::new(), ..tunnelled.clone() }, true),
        ("another Pod", Mapping { uid: Some("v".to_owned()), ..tunnelled.clone() }, false),
    ] {
        assert_eq!(now.keeps_source_of(&tunnelled), keeps_source, "{what}");
    }
}
