//! Ties each Pod IP to a Pod's UID and link, and keeps the Pod's verdict. No clock and no I/O.
//!
//! A sandbox's record makes a tie. Without one, the kubelet's report of an IP does, but only once:
//! the next link with that IP may be another Pod's.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::time::{Duration, Instant};

use holdfast_api::v1;
use ipnet::IpNet;
use tracing::debug;

use super::local_pods::{Guard, Interface, LocalPod, LocalPods, is_selected, strip_egress_ips};
use super::sandboxes::Sandbox;
use super::selectors::{Selectors, is_needed_by_controller};
use super::tags::{self, Tag};
use crate::egress::options::GatewayOptions;
use crate::netlink::ip::Networks;
use crate::netlink::network::{CILIUM_LINK, Link, Network};

/// How long a new link waits for its record, on a Node that has records.
pub const RECORD_WAIT: Duration = Duration::from_secs(5);
/// The most ties that are kept for links that are gone.
const ENDED_MAX: usize = 1024;

#[derive(Clone, Debug, PartialEq)]
pub struct Tie {
    pub uid: String,
    pub address: IpAddr,
    /// The tie has ended if no link has this.
    pub tag: Tag,
    /// The sandbox whose record has made it. Empty if the kubelet's report has.
    pub container: String,
    /// The last `PodRoute.sandbox` that was about this link.
    pub reported: Option<String>,
    pub verdict: Option<v1::PodRoute>,
}

/// What the Node shows at one moment.
pub struct Evidence<'a> {
    pub options: &'a GatewayOptions,
    pub selectors: &'a Selectors,
    /// The ranges from which Pods get their IPs.
    pub pod_ranges: &'a Networks,
    pub network: &'a Network,
    /// The links that have the Node's IP or a default route.
    pub uplinks: &'a BTreeSet<u32>,
    pub filters_bridges: bool,
    pub sandboxes: &'a [Sandbox],
    /// The link whose peer is in a sandbox.
    pub find_peer: &'a dyn Fn(&Sandbox, IpAddr) -> Option<u32>,
    /// The link that leads to an IP and to no other Pod.
    pub find_own_link: &'a dyn Fn(IpAddr) -> Option<u32>,
    pub now: Instant,
}

/// The first sight of a link.
struct Sighting {
    name: String,
    /// `None` if it was there before the agent.
    at: Option<Instant>,
    /// As in [`Ties::questions`].
    question: u64,
}

/// The tag of each link, by its index.
type Tags = BTreeMap<u32, Tag>;

#[derive(Default)]
pub struct Ties {
    node: String,
    /// The oldest comes first.
    all: Vec<Tie>,
    /// The leader's routes of this Node's Pods, without their egress IPs. No batching delays them.
    routes: BTreeMap<IpAddr, v1::PodRoute>,
    has_routes: bool,
    /// Whether a selected Pod has no known IP yet, and the stream on which the leader has said so.
    awaits_pods: Option<(bool, u64)>,
    /// `None` before the first look.
    sightings: Option<BTreeMap<u32, Sighting>>,
    /// Counts the times at which new links were seen. The leader's word is good only for the links
    /// that came before it.
    questions: u64,
    answered: u64,
    /// Whether the kernel holds unidentified Pods back. Until then they have a way out, and keep it.
    pub is_closed: bool,
    /// Whether it did so under an earlier agent, so that its rules need no leader.
    pub has_closing_rules: bool,
}

impl Ties {
    pub fn new(node: String, all: Vec<Tie>) -> Ties {
        Ties {
            node,
            all,
            ..Ties::default()
        }
    }

    pub fn list(&self) -> &[Tie] {
        &self.all
    }

    pub fn questions(&self) -> u64 {
        self.questions
    }

    /// Returns whether the order may change a tie or a verdict.
    pub fn apply_order(&mut self, order: &v1::NodeOrder, stream: u64) -> bool {
        let mut has_changed = order.all_routes || order.topology.is_some();
        if order.all_routes {
            self.routes.clear();
            self.has_routes = true;
        }

        for address in order.ended_routes.iter().filter_map(|ip| ip.parse().ok()) {
            has_changed |= self.routes.remove(&address).is_some();
        }
        for route in &order.routes {
            let Ok(address) = route.address.parse() else {
                continue;
            };
            if route.node != self.node {
                has_changed |= self.routes.remove(&address).is_some();
                continue;
            }

            let kept = v1::PodRoute {
                sandbox: route.sandbox.clone(),
                lacks_sandbox: route.lacks_sandbox,
                ..strip_egress_ips(route)
            };
            has_changed |= self.routes.get(&address) != Some(&kept);
            self.routes.insert(address, kept);
        }

        if let Some(awaits) = order.awaits_pods {
            self.awaits_pods = Some((awaits, stream));
            self.answered = self.questions;
            has_changed |= !awaits;
        }
        has_changed
    }

    /// Records that the leader has answered a heartbeat which followed these questions.
    pub fn record_answer(&mut self, questions: u64, stream: u64) {
        if self.awaits_pods.is_some_and(|(_, of)| of == stream) {
            self.answered = self.answered.max(questions);
        }
    }

    /// Updates the ties and their verdicts. Returns the group that each tagged link must have.
    pub fn identify(&mut self, evidence: &Evidence) -> BTreeMap<u32, u32> {
        let links = &evidence.network.links;
        let mut tags: Tags = links
            .iter()
            .filter_map(|(index, link)| Some((*index, Tag::from_link(link)?)))
            .collect();

        let is_first = self.sightings.is_none();
        self.record_sightings(evidence);
        self.tie_records(evidence, &mut tags);
        self.tie_reports(evidence, &mut tags);

        // The Pods that run when the Node begins to close must not be interrupted.
        let should_close = evidence.selectors.has_any() && !evidence.options.drops_unknown_pods;
        let is_closing =
            should_close && !self.is_closed && (self.has_routes || self.has_closing_rules);
        self.is_closed = should_close && (self.is_closed || is_closing);

        let mut admitted = self.list_cleared_links(evidence, &tags, is_closing);
        if is_first {
            let open = links.iter().filter(|(_, link)| tags::is_open(link));
            admitted.extend(open.map(|(index, _)| *index));
        }
        for link in &admitted {
            self.assign_tag(*link, &mut tags);
        }

        self.update_verdicts(evidence, &tags, &admitted, is_closing);
        self.remove_ended(evidence, &tags);
        self.choose_groups(evidence, &tags, &admitted)
    }

    /// Undoes the ties to a link that has not taken its tag.
    pub fn remove_tag(&mut self, tag: Tag) {
        self.all.retain(|tie| tie.tag != tag);
    }

    fn record_sightings(&mut self, evidence: &Evidence) {
        let at = self.sightings.is_some().then_some(evidence.now);
        let mut before = self.sightings.take().unwrap_or_default();
        let question = self.questions + 1;

        let mut sightings = BTreeMap::new();
        for (index, link) in evidence
            .network
            .links
            .iter()
            .filter(|(_, link)| link.is_pair())
        {
            let known = before.remove(index).filter(|known| known.name == link.name);
            let sighting = known.unwrap_or_else(|| {
                self.questions = question;
                let name = link.name.clone();
                Sighting { name, at, question }
            });
            sightings.insert(*index, sighting);
        }
        self.sightings = Some(sightings);
    }

    fn assign_tag(&self, link: u32, tags: &mut Tags) -> Tag {
        if let Some(tag) = tags.get(&link) {
            return *tag;
        }

        loop {
            let tag = Tag::random();
            if !is_live(tag, tags) && self.all.iter().all(|tie| tie.tag != tag) {
                tags.insert(link, tag);
                return tag;
            }
        }
    }

    /// Replaces the earlier ties of this IP to the same Pod or link.
    fn add_tie(&mut self, mut tie: Tie) {
        debug!(pod = %tie.address, uid = tie.uid, container = tie.container, "identified a Pod");

        let is_replaced = |old: &mut Tie| {
            old.address == tie.address
                && (old.tag == tie.tag || (old.uid == tie.uid && old.container.is_empty()))
        };
        let replaced: Vec<Tie> = self.all.extract_if(.., is_replaced).collect();

        let of_pod = replaced.into_iter().find(|old| old.uid == tie.uid);
        tie.verdict = of_pod.and_then(|old| old.verdict);
        self.all.push(tie);
    }

    fn tie_records(&mut self, evidence: &Evidence, tags: &mut Tags) {
        let addresses = evidence.sandboxes.iter().flat_map(|sandbox| {
            sandbox
                .addresses
                .iter()
                .map(move |address| (sandbox, *address))
        });

        for (sandbox, address) in addresses {
            // Only its namespace could show that an ended tie's sandbox still has a link.
            let is_done = |tie: &Tie| {
                (tie.address, &tie.container) == (address, &sandbox.container)
                    && (sandbox.netns.is_none() || is_live(tie.tag, tags))
            };
            if self.all.iter().any(is_done) {
                continue;
            }
            let Some(link) = (evidence.find_peer)(sandbox, address) else {
                continue;
            };

            self.add_tie(Tie {
                uid: sandbox.uid.clone(),
                address,
                tag: self.assign_tag(link, tags),
                container: sandbox.container.clone(),
                reported: None,
                verdict: None,
            });
        }
    }

    /// The routes that no tie has followed yet.
    fn list_unused_reports(&self, tags: &Tags) -> Vec<(IpAddr, &v1::PodRoute)> {
        let mut by_address = BTreeMap::<IpAddr, Vec<&Tie>>::new();
        for tie in &self.all {
            by_address.entry(tie.address).or_default().push(tie);
        }

        let is_unused = |(address, route): &(IpAddr, &v1::PodRoute)| {
            let has_used = |tie: &&Tie| {
                if is_live(tie.tag, tags) {
                    tie.uid == route.pod_uid || !tie.container.is_empty()
                } else {
                    tie.uid == route.pod_uid && tie.reported.as_ref() == Some(&route.sandbox)
                }
            };
            !route.lacks_sandbox
                && !by_address
                    .get(address)
                    .is_some_and(|ties| ties.iter().any(has_used))
        };
        let routes = self.routes.iter().map(|(address, route)| (*address, route));
        routes.filter(is_unused).collect()
    }

    fn tie_reports(&mut self, evidence: &Evidence, tags: &mut Tags) {
        let unused = self.list_unused_reports(tags).into_iter();
        let unused: Vec<_> = unused
            .map(|(address, route)| (address, route.pod_uid.clone()))
            .collect();

        for (address, uid) in unused {
            let Some(link) = (evidence.find_own_link)(address) else {
                continue;
            };
            let mut of_link = self
                .all
                .iter()
                .filter(|tie| tags.get(&link) == Some(&tie.tag));
            let owner = of_link.find(|tie| !tie.container.is_empty());
            if owner.map_or_else(|| self.may_get_record(link, evidence), |tie| tie.uid != uid) {
                continue;
            }

            self.add_tie(Tie {
                uid,
                address,
                tag: self.assign_tag(link, tags),
                container: String::new(),
                reported: None,
                verdict: None,
            });
        }
    }

    /// A CNI makes the link before the runtime writes the record.
    fn may_get_record(&self, link: u32, evidence: &Evidence) -> bool {
        !evidence.sandboxes.is_empty() && self.is_new(link, evidence)
    }

    fn is_new(&self, link: u32, evidence: &Evidence) -> bool {
        let seen = self.sightings.as_ref().and_then(|all| all.get(&link)?.at);
        seen.is_some_and(|at| evidence.now < at + RECORD_WAIT)
    }

    /// The links that may pass although their Pod has no verdict. With `is_closing` that is all of
    /// them. Otherwise the leader must know that each selected Pod is behind another link.
    fn list_cleared_links(
        &self,
        evidence: &Evidence,
        tags: &Tags,
        is_closing: bool,
    ) -> BTreeSet<u32> {
        let is_found = |address: IpAddr, route: &v1::PodRoute| {
            let is_tied = |tie: &Tie| {
                (tie.address, &tie.uid) == (address, &route.pod_uid) && is_live(tie.tag, tags)
            };
            // Cilium's Pods share a route, and yet each has a link of its own, which may be the new one.
            let has_no_link = || {
                is_behind_shared_link(address, evidence)
                    && evidence.network.link_named(CILIUM_LINK).is_none()
            };
            self.all.iter().any(is_tied) || has_no_link()
        };
        let are_selected_found = || {
            let mut selected = self.routes.iter().filter(|(_, route)| is_selected(route));
            self.has_routes
                && self.awaits_pods.is_some_and(|(awaits, _)| !awaits)
                && selected.all(|(address, route)| is_found(*address, route))
        };
        if !self.is_closed || !(is_closing || are_selected_found()) {
            return BTreeSet::new();
        }

        let is_cleared = |(index, sighting): &(&u32, &Sighting)| {
            let link = &evidence.network.links[index];
            let is_tied = self.all.iter().any(|tie| tags.get(index) == Some(&tie.tag));
            let is_answered = sighting.question <= self.answered;

            if is_tied {
                // COMPAT(0.7.0): that leader names a Pod only once the kubelet has reported its IP.
                is_answered && !evidence.selectors.are_reported
            } else {
                !tags::is_open(link)
                    && (is_closing || (is_answered && !self.may_get_record(**index, evidence)))
                    && leads_to_pods(**index, link, evidence)
            }
        };
        let cleared = self.sightings.iter().flatten().filter(is_cleared);
        cleared.map(|(index, _)| *index).collect()
    }

    fn update_verdicts(
        &mut self,
        evidence: &Evidence,
        tags: &Tags,
        admitted: &BTreeSet<u32>,
        is_closing: bool,
    ) {
        for tie in &mut self.all {
            let route = self.routes.get(&tie.address);
            let Some(route) = route.filter(|route| route.pod_uid == tie.uid) else {
                continue;
            };

            tie.verdict = Some(strip_egress_ips(route));
            if route.lacks_sandbox {
                tie.reported = None;
            } else if is_live(tie.tag, tags) {
                tie.reported = Some(route.sandbox.clone());
            }
        }

        for at in 0..self.all.len() {
            let tie = &self.all[at];
            if tie.verdict.is_none() && is_live(tie.tag, tags) {
                let is_admitted = is_closing || admitted.iter().any(|link| tags[link] == tie.tag);
                self.all[at].verdict = self.infer_verdict(tie, evidence, tags, is_admitted);
            }
        }
    }

    /// The verdict on a Pod IP that the leader has not named.
    fn infer_verdict(
        &self,
        tie: &Tie,
        evidence: &Evidence,
        tags: &Tags,
        is_admitted: bool,
    ) -> Option<v1::PodRoute> {
        let open = v1::PodRoute {
            address: tie.address.to_string(),
            pod_uid: tie.uid.clone(),
            node: self.node.clone(),
            ..v1::PodRoute::default()
        };
        let mut sandboxes = evidence.sandboxes.iter();
        let sandbox = sandboxes.find(|sandbox| sandbox.container == tie.container);

        if sandbox.is_some_and(|it| is_needed_by_controller(it, &evidence.options.own_namespace)) {
            return Some(open);
        }
        if evidence.options.drops_unknown_pods {
            return None;
        }

        // A verdict belongs to the UID, and so holds for the Pod's next sandbox.
        let of_routes = self.routes.iter().map(|(address, route)| (*address, route));
        let of_ties = self
            .all
            .iter()
            .rev()
            .filter_map(|old| Some((old.address, old.verdict.as_ref()?)));
        let earlier = of_routes.chain(of_ties).find(|(address, route)| {
            route.pod_uid == tie.uid && address.is_ipv4() == tie.address.is_ipv4()
        });
        if let Some((_, route)) = earlier {
            return Some(v1::PodRoute {
                address: open.address,
                ..strip_egress_ips(route)
            });
        }

        let is_unselected =
            self.is_closed && sandbox.is_some_and(|it| !evidence.selectors.may_select(it));
        // Nothing can select a static Pod without a mirror Pod, and the leader never names it.
        let is_unmirrored = sandbox.is_some_and(|it| it.is_static)
            && tags
                .iter()
                .any(|(link, tag)| *tag == tie.tag && !self.is_new(*link, evidence));
        (is_admitted || is_unselected || is_unmirrored).then_some(open)
    }

    /// An ended tie is kept for as long as the leader may name its Pod with its IP.
    fn remove_ended(&mut self, evidence: &Evidence, tags: &Tags) {
        let ended = self.all.iter().filter(|tie| !is_live(tie.tag, tags));
        let mut excess = ended.count().saturating_sub(ENDED_MAX);

        self.all.retain(|tie| {
            if is_live(tie.tag, tags) {
                return true;
            }
            if excess > 0 {
                excess -= 1;
                return false;
            }

            let route = self.routes.get(&tie.address);
            !self.has_routes
                || route.is_some_and(|route| route.pod_uid == tie.uid)
                || evidence
                    .sandboxes
                    .iter()
                    .any(|sandbox| sandbox.container == tie.container)
        });
    }

    fn choose_groups(
        &self,
        evidence: &Evidence,
        tags: &Tags,
        admitted: &BTreeSet<u32>,
    ) -> BTreeMap<u32, u32> {
        let choose = |(index, tag): (&u32, &Tag)| {
            let mut ties = self.all.iter().filter(|tie| tie.tag == *tag).peekable();
            let is_open = if ties.peek().is_some() {
                ties.all(|tie| {
                    tie.verdict
                        .as_ref()
                        .is_some_and(|route| !is_selected(route))
                })
            } else {
                !evidence.options.drops_unknown_pods
                    && (admitted.contains(index) || tags::is_open(&evidence.network.links[index]))
            };
            (*index, tag.to_group(is_open))
        };
        tags.iter().map(choose).collect()
    }

    /// The Pods that run, given the groups that [`Ties::identify`] has chosen.
    pub fn list_pods(&self, evidence: &Evidence, groups: &BTreeMap<u32, u32>) -> LocalPods {
        let tags = read_tags(groups);
        let links: BTreeMap<Tag, u32> = tags.iter().map(|(link, tag)| (*tag, *link)).collect();
        let mut by_ip = BTreeMap::new();

        for (address, route) in self.list_unused_reports(&tags) {
            if is_behind_shared_link(address, evidence) {
                let pod = LocalPod {
                    uid: route.pod_uid.clone(),
                    interface: None,
                    verdict: Some(strip_egress_ips(route)),
                };
                by_ip.insert(address, pod);
            }
        }

        // Of two ties of one IP, the later one counts.
        for tie in &self.all {
            let Some(link) = links.get(&tie.tag) else {
                continue;
            };
            let interface = is_visible(*link, evidence).then(|| Interface {
                tag: tie.tag,
                guard: Guard::find(evidence.network, tie.address, *link),
            });
            let pod = LocalPod {
                uid: tie.uid.clone(),
                interface,
                verdict: tie.verdict.clone(),
            };
            by_ip.insert(tie.address, pod);
        }

        let mut closed_ranges = Networks::default();
        if self.is_closed || evidence.options.drops_unknown_pods {
            let known = by_ip.keys().copied().map(IpNet::from);
            closed_ranges = evidence.pod_ranges.cidrs().chain(known).collect();
        }
        LocalPods {
            by_ip,
            closed_ranges,
        }
    }

    /// The IPs of the sandboxes that run and have a record, as in `Sandboxes.addresses`.
    pub fn list_recorded(
        &self,
        evidence: &Evidence,
        pods: &LocalPods,
    ) -> Vec<v1::sandboxes::Address> {
        let mut recorded = BTreeMap::new();
        for sandbox in evidence.sandboxes {
            for address in &sandbox.addresses {
                let pod = pods.by_ip.get(address).filter(|pod| pod.uid == sandbox.uid);
                let mut ties = self.all.iter().rev().filter(|tie| tie.address == *address);
                if pod.is_some()
                    && ties
                        .next()
                        .is_some_and(|tie| tie.container == sandbox.container)
                {
                    recorded.insert((!sandbox.is_primary, *address), sandbox.uid.clone());
                }
            }
        }

        let describe = |((_, address), pod_uid): ((bool, IpAddr), String)| v1::sandboxes::Address {
            address: address.to_string(),
            pod_uid,
        };
        recorded.into_iter().map(describe).collect()
    }

    /// The IPs of the Pods that the leader or a record places on this Node.
    pub fn list_addresses(&self) -> impl Iterator<Item = IpAddr> {
        self.routes
            .keys()
            .copied()
            .chain(self.all.iter().map(|tie| tie.address))
    }

    /// Whether a route still has to be tied, or a link that may be a Pod's is not identified.
    pub fn is_searching(&self, evidence: &Evidence, groups: &BTreeMap<u32, u32>) -> bool {
        let has_no_verdict = |link: &u32| {
            let mut ties = self.all.iter();
            groups.get(link).is_none_or(|group| {
                ties.any(|tie| tie.tag == Tag::from_group(*group) && tie.verdict.is_none())
            })
        };
        let mut links = self.sightings.iter().flat_map(BTreeMap::keys);
        let mut unused = self.list_unused_reports(&read_tags(groups)).into_iter();

        unused.any(|(address, _)| !is_behind_shared_link(address, evidence))
            || links.any(|link| self.is_new(*link, evidence) && has_no_verdict(link))
    }
}

fn is_live(tag: Tag, tags: &Tags) -> bool {
    tags.values().any(|other| *other == tag)
}

fn read_tags(groups: &BTreeMap<u32, u32>) -> Tags {
    let tags = groups.iter();
    tags.map(|(link, group)| (*link, Tag::from_group(*group)))
        .collect()
}

/// Whether nftables sees by which link a Pod's packets come. Behind Open vSwitch it does not.
fn is_visible(link: u32, evidence: &Evidence) -> bool {
    let links = &evidence.network.links;
    match links[&link].master.and_then(|master| links.get(&master)) {
        Some(master) => master.kind == "bridge" && evidence.filters_bridges,
        None => true,
    }
}

/// Whether the route to a Pod takes a link that other Pods share, and that is no Linux bridge.
fn is_behind_shared_link(pod: IpAddr, evidence: &Evidence) -> bool {
    let network = evidence.network;
    let Some(route) = network.route_to(pod) else {
        return false;
    };

    let may_lead_to_pods = |link: &Link| link.kind != "bridge" && link.name != "lo";
    !evidence.uplinks.contains(&route.link)
        && network.links.get(&route.link).is_some_and(may_lead_to_pods)
        && Guard::find(network, pod, route.link).is_none()
}

/// Whether a Pod may be behind a link, and not another machine or a container of another program.
fn leads_to_pods(index: u32, link: &Link, evidence: &Evidence) -> bool {
    let network = evidence.network;
    if evidence.uplinks.contains(&index) || network.outward_veths.contains(&index) {
        return false;
    }

    let overlaps = |destination: IpNet| {
        evidence.pod_ranges.contains(destination.addr())
            || evidence
                .pod_ranges
                .cidrs()
                .any(|range| destination.contains(&range))
    };
    let mut routes = network.main_routes.iter();
    // The routes to Cilium's Pods take another link than their own.
    link.name.starts_with("lxc")
        || routes.any(|route| {
            route.link == link.master.unwrap_or(index)
                && link.peer_namespace.is_some()
                && route.destination.prefix_len() > 0
                && overlaps(route.destination)
        })
}
