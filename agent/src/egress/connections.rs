//! Reconciles conntrack with the plan. A tracked connection keeps its original SNAT source even
//! after the rules change.

use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::io;
use std::net::{IpAddr, SocketAddr};

use holdfast_api::ports::is_in_block;
use ipnet::IpNet;
use tracing::{info, warn};

use super::commands::Commands;
use super::floating::FloatingPlan;
use super::heard;
use super::plan::{FLOATING, Path, Plan, Pod, Verdict};
use super::ruleset::{self, SelectedTraffic};
use crate::netlink::conntrack::{Connection, Entry, UDP};
use crate::netlink::ip::Networks;
use crate::netlink::nft::Transaction;
use crate::netlink::ranges::Ranges;
use crate::netlink::socket::Netlink;
use crate::netlink::tickle;

/// A clash that outlasts so many listings is between two live flows.
const PEER_SWEEPS_MAX: usize = 8;

/// The NAT mappings of the selected Pods as of the last conntrack sweep.
pub struct ConntrackSweeper {
    mappings: Mappings,
    /// As in [`Plan::internal`]. Empty before any tables were written.
    internal: Networks,
    /// Whether the tables were incomplete since the last sweep, so that any Pod may have
    /// connections with a wrong source.
    needs_full_sweep: bool,
    /// Connections that predate their Pod's current selection. Their NAT alone may not distinguish
    /// them from later ones.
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
    host_node: Option<String>,
    /// The Pod's egress IP when it last had a `host_node`.
    egress_ip: Option<IpAddr>,
}

/// The action for a conntrack entry.
#[derive(Debug, PartialEq)]
enum ConntrackAction {
    Keep,
    /// The egress IP has moved to the Pod's Node or away from it. With this source, the other end
    /// sees no change.
    Rewrite(IpAddr),
    Delete,
}

impl Mapping {
    /// `None` for traffic that bypasses the gateway, or that is from another Node and has no SNAT
    /// here.
    fn from_path(
        address: IpAddr,
        pod: &Pod,
        path: &Path,
        before: Option<&Mapping>,
    ) -> Option<Mapping> {
        let source = match path.verdict {
            Verdict::Snat(source) => source,
            Verdict::Tunnel | Verdict::Drop if pod.is_local => address,
            _ => return None,
        };
        let is_open = path.is_realised || source != address;
        let host_node = (pod.is_local && is_open).then(|| path.egress_node.to_owned());
        let uid = Some(pod.route.pod_uid.clone());
        let egress = path.egress.to_owned();
        let mut mapping = Mapping {
            uid,
            is_local: pod.is_local,
            egress,
            source,
            host_node,
            egress_ip: None,
        };
        let previous = before
            .filter(|earlier| mapping.has_same_egress(earlier))
            .and_then(|earlier| earlier.egress_ip);
        // An agent that starts during a move has only the plan to tell which IP the Pod had.
        let is_inherited = pod.is_local && before.is_some_and(|earlier| earlier.uid.is_none());
        // A floating IP stays its Pod's while it is not hosted.
        let is_floating = path.egress == FLOATING;
        mapping.egress_ip = if mapping.host_node.is_some() || is_inherited || is_floating {
            path.source
        } else {
            previous
        };
        Some(mapping)
    }

    fn has_same_egress(&self, before: &Mapping) -> bool {
        let is_same_egress =
            self.egress == before.egress || self.egress.is_empty() || before.egress.is_empty();
        before.uid.is_none() || (self.uid == before.uid && is_same_egress)
    }

    /// Whether the servers of an earlier mapping's connections still see the same source IP.
    fn has_same_external_source(&self, before: &Mapping) -> bool {
        self.has_same_egress(before) && before.egress_ip.is_none_or(|ip| self.egress_ip == Some(ip))
    }

    /// Whether the earlier mapping's connections need no update. Listing them adds milliseconds to
    /// a move.
    fn is_unchanged_from(&self, before: &Mapping) -> bool {
        let has_same_host = self.source == before.source
            && (self.host_node.is_none() || self.host_node == before.host_node);
        before.uid.is_some() && self.has_same_external_source(before) && has_same_host
    }

    /// `source` is the connection's source IP after NAT on this Node.
    fn choose_action(
        &self,
        before: Option<&Mapping>,
        pod: IpAddr,
        source: IpAddr,
    ) -> ConntrackAction {
        let was_right = |earlier: &Mapping| {
            source == earlier.source || (earlier.uid.is_none() && Some(source) == self.egress_ip)
        };
        let has_moved = self.is_local && (source == pod || self.source == pod);
        if source == self.source {
            ConntrackAction::Keep
        } else if has_moved
            && before
                .is_some_and(|earlier| self.has_same_external_source(earlier) && was_right(earlier))
        {
            ConntrackAction::Rewrite(self.source)
        } else {
            ConntrackAction::Delete
        }
    }
}

impl ConntrackSweeper {
    pub fn from_inherited(claimed: &SelectedTraffic, internal: Networks) -> ConntrackSweeper {
        let mapping = |source| Mapping {
            uid: None,
            is_local: false,
            egress: String::new(),
            source,
            host_node: None,
            egress_ip: None,
        };
        let mappings = claimed.iter().map(|(pod, claimed)| {
            (
                *pod,
                claimed.map(|is_claimed| is_claimed.then(|| mapping(*pod))),
            )
        });
        ConntrackSweeper {
            mappings: mappings.collect(),
            internal,
            needs_full_sweep: false,
            outdated: HashSet::new(),
        }
    }

    pub fn request_full_sweep(&mut self) {
        self.needs_full_sweep = true;
    }

    /// The destinations of this Node's Pods to which an Egress applied at the last sweep, and
    /// applies no longer.
    pub fn deselected_traffic(&self, plan: &Plan) -> SelectedTraffic {
        let deselected = plan.local_pods().filter_map(|(address, pod)| {
            let before = self.mappings.get(&address)?;
            let lost = pod.paths.zip(before, |path, then| {
                path.verdict == Verdict::Bypass && then.is_some()
            });
            (lost.uniform_value() != Some(&false)).then_some((address, lost))
        });
        deselected.collect()
    }

    /// Records the connections that a plan makes stale. Call it before writing the tables, and
    /// sweep afterwards.
    pub fn record_outdated(&mut self, netlink: &Netlink, plan: &Plan) -> io::Result<()> {
        let reselected = self.reselected_traffic(&self.build_mappings(plan));
        if !reselected.is_empty() || self.has_other_exemptions(plan) {
            let entries = Entry::list(netlink, |connection| {
                look_up_connection(&reselected, connection) == Some(&true)
                    || self.has_exemption_changed(plan, connection)
            })?;
            self.outdated = entries
                .iter()
                .map(|entry| connection_key(&entry.connection))
                .collect();
        }
        Ok(())
    }

    fn has_other_exemptions(&self, plan: &Plan) -> bool {
        !self.mappings.is_empty() && self.internal != plan.internal
    }

    /// Whether a selected Pod's server has joined or left the exempt ranges. The connection's NAT is
    /// then that of the other path, and would keep it broken for as long as the Pod sends.
    fn has_exemption_changed(&self, plan: &Plan, connection: &Connection) -> bool {
        let server = connection.server.ip();
        self.internal.contains(server) != plan.internal.contains(server)
            && look_up_connection(&self.mappings, connection).is_some_and(Option::is_some)
            && !is_on_link(plan, connection)
    }

    fn build_mappings(&self, plan: &Plan) -> Mappings {
        let all = plan.pods.iter().map(|(&address, pod)| {
            let mappings = match self.mappings.get(&address) {
                Some(before) => pod.paths.zip(before, |path, then| {
                    Mapping::from_path(address, pod, path, then.as_ref())
                }),
                None => pod
                    .paths
                    .map(|path| Mapping::from_path(address, pod, path, None)),
            };
            (address, mappings)
        });
        all.filter(|(_, mappings)| mappings.values().any(Option::is_some))
            .collect()
    }

    /// Returns the traffic that a sweep would inspect, and the traffic that it would end.
    #[cfg(test)]
    pub fn simulate_sweep(&mut self, plan: &Plan) -> [SelectedTraffic; 2] {
        let now = self.build_mappings(plan);
        let found = [self.changed_traffic(&now), self.reselected_traffic(&now)];
        self.mappings = now;
        found
    }

    /// The traffic whose earlier connections must end, whatever their NAT is.
    fn reselected_traffic(&self, now: &Mappings) -> SelectedTraffic {
        self.compare_mappings(now, |pod, now, before| {
            now.is_some_and(|now| {
                before.map_or(now.source == pod, |before| {
                    !now.has_same_external_source(before)
                })
            })
        })
    }

    /// The traffic whose connections may need an update.
    fn changed_traffic(&self, now: &Mappings) -> SelectedTraffic {
        self.compare_mappings(now, |_, now, before| match (now, before) {
            (Some(now), Some(before)) => self.needs_full_sweep || !now.is_unchanged_from(before),
            (None, None) => false,
            _ => true,
        })
    }

    /// Applies `test` to each new and previous mapping. Omits the Pods for which it is always
    /// false.
    fn compare_mappings(
        &self,
        now: &Mappings,
        test: impl Fn(IpAddr, Option<&Mapping>, Option<&Mapping>) -> bool,
    ) -> SelectedTraffic {
        let present = now.iter().map(|(&pod, now)| match self.mappings.get(&pod) {
            Some(before) => (
                pod,
                now.zip(before, |now, then| test(pod, now.as_ref(), then.as_ref())),
            ),
            None => (pod, now.map(|now| test(pod, now.as_ref(), None))),
        });
        let gone = self
            .mappings
            .iter()
            .filter(|(pod, _)| !now.contains_key(*pod));
        let gone =
            gone.map(|(&pod, before)| (pod, before.map(|then| test(pod, None, then.as_ref()))));
        present
            .chain(gone)
            .filter(|(_, holds)| holds.uniform_value() != Some(&false))
            .collect()
    }

    /// Deletes the connections whose external source has changed, and rewrites the NAT of the
    /// others.
    ///
    /// Local Pods get a tickle ACK on each TCP connection. On a deleted connection, the Pod's reply
    /// gets a reset. On a surviving one, the server has missed the Pod's last ACKs and would wait
    /// for its retransmission timer, and after a failure the next Egress Node learns of the
    /// connection only from the Pod.
    pub fn sweep(&mut self, netlink: &Netlink, commands: &Commands, plan: &Plan) -> io::Result<()> {
        let now = self.build_mappings(plan);
        let entries = self.list_affected(netlink, plan, &now)?;

        let mut rewritten = Vec::new();
        let mut ended = Vec::new();
        let mut tickled = Vec::new();
        let mut resetting = BTreeSet::new();
        for entry in entries {
            let connection = entry.connection;
            let pod = entry.connection.client.ip();
            let [mapping, before] = [&now, &self.mappings]
                .map(|all| look_up_connection(all, &connection).and_then(Option::as_ref));
            let is_outdated = self.outdated.contains(&connection_key(&connection))
                || is_exempt(plan, &connection);
            let mapping = if is_outdated { None } else { mapping };
            let action = mapping.map_or(ConntrackAction::Delete, |mapping| {
                mapping.choose_action(before, pod, connection.source.ip())
            });
            match action {
                ConntrackAction::Keep => {}
                ConntrackAction::Rewrite(source)
                    if connection.can_be_added()
                        && (source == pod || may_keep_port(plan, &connection)) =>
                {
                    let source = SocketAddr::new(source, connection.source.port());
                    rewritten.push((
                        entry,
                        Connection {
                            source,
                            ..connection
                        },
                    ));
                }
                ConntrackAction::Rewrite(_) | ConntrackAction::Delete => {
                    if connection.is_open()
                        && plan.pods.get(&pod).is_some_and(|planned| planned.is_local)
                    {
                        resetting.insert(pod);
                        tickled.push(connection);
                    }
                    ended.push(entry);
                    continue;
                }
            }
            let is_hosted = mapping.is_some_and(|mapping| mapping.host_node.is_some());
            tickled.extend(
                Some(connection).filter(|connection| connection.is_established() && is_hosted),
            );
        }

        // A Pod that loses its verdict keeps its entries, but not their tuples.
        let egress_ips = plan.egress_ips().collect();
        let replaced = rewritten.iter().map(|(entry, _)| &entry.connection);
        keep_tuples_taken(commands, &egress_ips, replaced);
        Entry::replace_all(netlink, &rewritten, |opened| {
            keep_tuples_taken(commands, &egress_ips, [&opened]);
        })?;

        if !resetting.is_empty() {
            let mut transaction = Transaction::begin();
            transaction.replace_set_elements(&ruleset::build_reset_set(resetting));
            transaction.commit(netlink)?;
        }
        end_connections(netlink, commands, &egress_ips, &ended)?;
        if let Err(error) = tickle::send_to_clients(&tickled) {
            warn!(%error, "failed to send tickle ACKs; some connections stall until their Pod sends");
        }
        *self = ConntrackSweeper {
            mappings: now,
            internal: plan.internal.clone(),
            needs_full_sweep: false,
            outdated: HashSet::new(),
        };
        Ok(())
    }

    /// Ends the connections that selected Pods had under their egress IPs or floating IPs.
    pub fn end_pods(
        &self,
        netlink: &Netlink,
        commands: &Commands,
        egress_ips: &BTreeSet<IpAddr>,
        pods: &BTreeSet<IpAddr>,
    ) -> io::Result<()> {
        let is_outbound = |connection: &Connection| {
            pods.contains(&connection.client.ip())
                && !self.internal.contains(connection.server.ip())
        };
        let is_inbound = |connection: &Connection| {
            pods.contains(&connection.server.ip())
                && connection.server != connection.original_destination
        };

        let ended = Entry::list(netlink, |it| is_outbound(it) || is_inbound(it))?;
        end_connections(netlink, commands, egress_ips, &ended)
    }

    /// The entries that a sweep must judge. `now` has the plan's mappings.
    fn list_affected(
        &self,
        netlink: &Netlink,
        plan: &Plan,
        now: &Mappings,
    ) -> io::Result<Vec<Entry>> {
        let changed = self.changed_traffic(now);
        if changed.is_empty() && !self.needs_full_sweep && !self.has_other_exemptions(plan) {
            return Ok(Vec::new());
        }

        let fenced = plan.fenced_networks();
        Entry::list(netlink, |connection| {
            if is_reply_tracked_as_new(plan, &fenced, connection) {
                return true;
            }

            let source = connection.source.ip();
            let has_egress_ip = source != connection.client.ip() && fenced.contains(source);
            if self.has_exemption_changed(plan, connection) {
                // A connection that began under the new tables has the right NAT.
                return !is_exempt(plan, connection)
                    || has_egress_ip
                    || self.outdated.contains(&connection_key(connection));
            }

            let is_unplanned =
                has_egress_ip && look_up_connection(now, connection).is_none_or(Option::is_none);
            (look_up_connection(&changed, connection) == Some(&true) || is_unplanned)
                && !is_exempt(plan, connection)
        })
    }
}

fn end_connections(
    netlink: &Netlink,
    commands: &Commands,
    egress_ips: &BTreeSet<IpAddr>,
    entries: &[Entry],
) -> io::Result<()> {
    let connections = entries.iter().map(|entry| &entry.connection);
    keep_tuples_taken(commands, egress_ips, connections);
    Entry::remove_all(netlink, entries)
}

/// The UDP tuples of `egress_ips` must stay taken without their entries, because their servers may
/// still send.
fn keep_tuples_taken<'a>(
    commands: &Commands,
    egress_ips: &BTreeSet<IpAddr>,
    connections: impl IntoIterator<Item = &'a Connection>,
) {
    let has_egress_ip = |connection: &&Connection| egress_ips.contains(&connection.source.ip());
    heard::remember_flows(commands, connections.into_iter().filter(has_egress_ip));
}

/// Removes the entries that are left from an earlier time at which this Node hosted these IPs. They
/// have missed packets since, so TCP's window check would reject all further ones. A local Pod's
/// entries have missed none.
pub fn remove_leftovers(
    netlink: &Netlink,
    plan: &Plan,
    arriving: &BTreeSet<IpAddr>,
) -> io::Result<()> {
    let pooled: Networks = arriving
        .iter()
        .filter(|address| plan.orders.assignments[*address].epoch != 0)
        .map(|address| IpNet::from(*address))
        .collect();
    let is_outdated = |connection: &Connection| {
        let source = connection.source.ip();
        arriving.contains(&source)
            && match plan.pods.get(&connection.client.ip()) {
                Some(pod) => !pod.is_local && !is_exempt(plan, connection),
                // Other programs use a static IP, too.
                None => plan.orders.assignments[&source].epoch != 0,
            }
    };
    let leftovers = Entry::list(netlink, |connection| {
        is_outdated(connection) || is_reply_tracked_as_new(plan, &pooled, connection)
    })?;

    if !leftovers.is_empty() {
        info!(addresses = ?arriving, connections = leftovers.len(), "removing leftover conntrack entries");
    }
    Entry::remove_all(netlink, &leftovers)
}

/// Removes the connections to floating IPs whose NAT differs from the plan. A UDP stream
/// would otherwise keep its entry for ever.
pub fn sweep_inbound(
    netlink: &Netlink,
    plan: &Plan,
    before: Option<&FloatingPlan>,
) -> io::Result<()> {
    let fenced = plan.fenced_networks();
    let has_stale_source =
        |connection: &Connection| plan.floating.peers.has_stale_source(connection, &fenced);
    let mut stale = Entry::list(netlink, |connection| {
        let address = connection.original_destination.ip();
        let target = plan.floating.targets.get(&address);
        let may_be_stale = match before {
            Some(before) => before.targets.get(&address) != target,
            None => {
                target.is_some() || (fenced.contains(address) && connection.server.ip() != address)
            }
        };
        (may_be_stale && target != Some(&connection.server.ip())) || has_stale_source(connection)
    })?;

    // A client that reaches another Node's floating IP by the LAN rightly has no DNAT here.
    stale.retain(|entry| {
        let address = entry.connection.original_destination.ip();
        let goes_by_lan =
            entry.connection.server.ip() == address && !plan.exits.contains_key(&address);
        !(goes_by_lan && entry.is_answered) || has_stale_source(&entry.connection)
    });
    Entry::remove_all(netlink, &stale)?;

    if stale.is_empty() || plan.floating.peers.pods.is_empty() {
        return Ok(());
    }

    // A peer's packet may have clashed with one of those entries since they were listed. Its own
    // entry is then stale, and the next packet of the other peer may clash with that.
    for _ in 0..PEER_SWEEPS_MAX {
        let clashed = Entry::list(netlink, has_stale_source)?;
        if clashed.is_empty() {
            return Ok(());
        }
        Entry::remove_all(netlink, &clashed)?;
    }

    // One socket may reach a peer both directly and through a Service.
    warn!("two UDP flows between floating IPs need the same ports, so one keeps another port");
    Ok(())
}

/// The value for a connection's Pod, and its destination after DNAT.
fn look_up_connection<'a, T>(
    pods: &'a BTreeMap<IpAddr, Ranges<T>>,
    connection: &Connection,
) -> Option<&'a T> {
    pods.get(&connection.client.ip())
        .map(|ranges| ranges.value_at(connection.server.ip()))
}

/// Whether conntrack took a server's reply for a new connection, as it does while the Node has no
/// rules. Such an entry occupies a Pod's port, and NAT would move the Pod into another's block.
fn is_reply_tracked_as_new(plan: &Plan, egress_ips: &Networks, connection: &Connection) -> bool {
    let server = connection.server.ip();

    // A floating IP takes connections from any address, so `sweep_inbound` judges those.
    egress_ips.contains(server)
        && !plan.internal.contains(connection.client.ip())
        && !plan.floating.targets.contains_key(&server)
}

/// Whether a connection may keep the port that it had in the tunnel, now that this Node hosts its
/// egress IP. A UDP flow may have had another one on the previous Egress Node.
fn may_keep_port(plan: &Plan, connection: &Connection) -> bool {
    let Some(pod) = plan.pods.get(&connection.client.ip()) else {
        return false;
    };
    let ports = pod.paths.value_at(connection.server.ip()).ports;

    connection.protocol != UDP
        || ports.is_kept()
        || is_in_block(connection.source.port(), ports.safe_block())
}

fn connection_key(connection: &Connection) -> (u8, SocketAddr, SocketAddr) {
    (
        connection.protocol,
        connection.client,
        connection.original_destination,
    )
}

/// Must agree with the chain `exempt`.
fn is_exempt(plan: &Plan, connection: &Connection) -> bool {
    plan.internal.contains(connection.server.ip()) || is_on_link(plan, connection)
}

/// Whether the Node routes none of a connection's packets: it is the server, or only bridges them.
fn is_on_link(plan: &Plan, connection: &Connection) -> bool {
    let server = connection.server.ip();
    let is_plain = (connection.source, connection.server)
        == (connection.client, connection.original_destination);
    plan.network
        .node_addresses()
        .any(|own| own.network.addr() == server)
        || (is_plain
            && plan.lans.iter().any(|lan| lan.contains(&server))
            && plan.is_bridged(connection.client.ip()))
}

#[test]
#[expect(clippy::too_many_lines, reason = "a table of cases")]
fn a_connection_survives_only_if_its_server_sees_the_same_source() {
    let [pod, ours, other, node] = [1, 2, 3, 4].map(|last| IpAddr::from([10, 0, 0, last]));
    let uid = Some("u".to_owned());
    let egress = "e".to_owned();
    let host_node = Some("n".to_owned());
    let tunnelled = Mapping {
        uid,
        is_local: true,
        egress,
        source: pod,
        host_node,
        egress_ip: Some(ours),
    };
    let direct = Mapping {
        source: ours,
        ..tunnelled.clone()
    };
    for (what, before, now, source, action) in [
        (
            "the IP moves between other Nodes",
            &tunnelled,
            tunnelled.clone(),
            pod,
            ConntrackAction::Keep,
        ),
        (
            "the IP comes here",
            &tunnelled,
            direct.clone(),
            pod,
            ConntrackAction::Rewrite(ours),
        ),
        (
            "the IP goes away",
            &direct,
            tunnelled.clone(),
            ours,
            ConntrackAction::Rewrite(pod),
        ),
        (
            "it was masqueraded while the tables were gone",
            &direct,
            direct.clone(),
            node,
            ConntrackAction::Delete,
        ),
        (
            "another IP comes here",
            &tunnelled,
            Mapping {
                source: other,
                egress_ip: Some(other),
                ..direct.clone()
            },
            pod,
            ConntrackAction::Delete,
        ),
    ] {
        assert_eq!(
            now.choose_action(Some(before), pod, source),
            action,
            "{what}"
        );
    }
    for (what, now, keeps_source) in [
        (
            "another IP",
            Mapping {
                egress_ip: Some(other),
                ..tunnelled.clone()
            },
            false,
        ),
        (
            "another Egress",
            Mapping {
                egress: "f".to_owned(),
                ..tunnelled.clone()
            },
            false,
        ),
        (
            "a cold start, which names no Egress",
            Mapping {
                egress: String::new(),
                ..tunnelled.clone()
            },
            true,
        ),
        (
            "another Pod",
            Mapping {
                uid: Some("v".to_owned()),
                ..tunnelled.clone()
            },
            false,
        ),
    ] {
        assert_eq!(
            now.has_same_external_source(&tunnelled),
            keeps_source,
            "{what}"
        );
    }
}
