//! Joins the agents' measurements, and finds where the connections of each egress IP stop.
//!
//! These faults move no IP. They depend on what Pods send, so a tenant could otherwise drive an IP
//! from Node to Node.

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::net::{IpAddr, SocketAddr};
use std::ops::Deref;
use std::time::{Duration, Instant};

use holdfast_api::v1::traffic_report::{Exhaustion, Stall, Step};
use holdfast_api::v1::{FloatingWarning, NodeReport, TrafficReport};
use holdfast_gateway_core::TrafficFault;
use holdfast_statemachine::Name;

use crate::routes::Routes;

/// How long a report must be missing before that counts. Two agents notice the same stall up to
/// three samples apart.
const REPORT_DELAY_MAX: Duration = Duration::from_secs(7);
/// How much older than a reply a stall must be to have certainly begun before it. Ages are rounded
/// down, and each agent samples them every 2 s.
const AGE_MARGIN_SECONDS: u64 = 4;
/// The most Nodes without an agent whose Pods are looked up.
const AGENTLESS_MAX: usize = 64;
/// The most Pods without UDP ports that a condition names.
const WAITING_NAMED_MAX: usize = 10;

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Fault {
    pub kind: TrafficFault,
    pub message: String,
    /// The Node to look at.
    pub node: Name,
    /// The Node whose Pods are affected, unless all are.
    pub pod_node: Option<Name>,
}

#[derive(Default)]
pub struct Traffic {
    /// The reports with at least one fault.
    reports: BTreeMap<Name, TrafficReport>,
    /// The Nodes whose list of stalls is complete.
    complete: HashSet<Name>,
    /// The Nodes that cannot write their rules, with the error.
    rule_errors: BTreeMap<Name, String>,
    /// The Nodes that warn of their floating IPs.
    floating_warnings: BTreeMap<Name, Vec<FloatingWarning>>,
    /// The time since which a Node has had no agent, or a stall that the IP's Egress Node does not
    /// confirm.
    suspected: HashMap<(Name, Option<IpAddr>), Instant>,
    faults: BTreeMap<IpAddr, BTreeSet<Fault>>,
    /// The Nodes without an agent whose rules lead past an IP's Node, each with that IP.
    stranded: BTreeSet<(Name, IpAddr)>,
}

impl Traffic {
    pub fn handle_report(&mut self, node: &Name, report: &mut NodeReport) {
        let traffic = report.traffic.take().unwrap_or_default();
        _ = if traffic.is_complete {
            self.complete.insert(node.clone())
        } else {
            self.complete.remove(node)
        };
        self.reports.remove(node);
        if !(traffic.stalls.is_empty()
            && traffic.misdirected.is_empty()
            && traffic.exhausted.is_empty())
        {
            self.reports.insert(node.clone(), traffic);
        }
        self.rule_errors.remove(node);
        // An agent that cannot even write its fence has no lease, and so gets no routes.
        if report.lacks_rules || (report.lease == 0 && !report.trouble.is_empty()) {
            let error = if report.trouble.is_empty() {
                "the kernel does not finish the update"
            } else {
                &report.trouble
            };
            self.rule_errors.insert(node.clone(), error.to_owned());
        }
    }

    pub fn set_floating_warnings(&mut self, node: &Name, warnings: &[FloatingWarning]) {
        if warnings.is_empty() {
            self.floating_warnings.remove(node);
        } else {
            self.floating_warnings
                .insert(node.clone(), warnings.to_vec());
        }
    }

    /// A NetworkPolicy may be the cause, so none of these is an outage.
    fn list_floating_faults(&self) -> impl Iterator<Item = (IpAddr, Fault)> {
        self.floating_warnings.iter().flat_map(|(node, warnings)| {
            warnings.iter().filter_map(move |warning| {
                let fault = Fault {
                    kind: TrafficFault::Filtered,
                    message: format!("on Node {node}, {}", warning.message),
                    node: node.clone(),
                    pod_node: None,
                };
                Some((warning.address.parse().ok()?, fault))
            })
        })
    }

    pub fn retain_nodes(&mut self, is_reporting: impl Fn(&Name) -> bool) {
        self.floating_warnings.retain(|node, _| is_reporting(node));
        self.reports.retain(|node, _| is_reporting(node));
        self.complete.retain(&is_reporting);
        self.rule_errors.retain(|node, _| is_reporting(node));
    }

    /// Returns whether the faults have changed. `hosts` has the Node of each hosted IP.
    /// `has_moved` returns whether an IP was placed after a Node's last session had ended.
    pub fn update_faults<'a>(
        &mut self,
        hosts: &impl Deref<Target = HashMap<IpAddr, &'a Name>>,
        agentless: impl Iterator<Item = &'a Name>,
        has_moved: impl Fn(&Name, IpAddr) -> bool,
        routes: &Routes,
        now: Instant,
    ) -> bool {
        let mut suspected = HashMap::new();
        let mut has_lasted = |key: (Name, Option<IpAddr>)| {
            let since = self.suspected.get(&key).copied().unwrap_or(now);
            suspected.insert(key, since);
            now >= since + REPORT_DELAY_MAX
        };

        let agentless = agentless
            .filter(|node| routes.ips_used_on(node).next().is_some())
            .take(AGENTLESS_MAX);
        let agentless = agentless
            .filter(|node| has_lasted(((*node).clone(), None)))
            .map(|node| (node, None));
        let failing = self
            .rule_errors
            .iter()
            .map(|(node, error)| (node, Some(error)));
        self.stranded.clear();
        let nodes = agentless.chain(failing);
        let mut faults = find_missing_rules(nodes, has_moved, routes, &mut self.stranded);

        let find_host = |address: &str| {
            hosts
                .get_key_value(&address.parse().ok()?)
                .map(|(ip, host)| (*ip, *host))
        };
        let mut receivers = HashMap::<_, Vec<_>>::new();
        let mut stalled_at_host = HashSet::new();
        for (node, report) in &self.reports {
            let foreign = report
                .misdirected
                .iter()
                .filter(|it| find_host(it).is_some_and(|(_, host)| host != node));
            for address in foreign {
                receivers.entry(address).or_default().push((node, report));
            }
            stalled_at_host.extend(
                report
                    .stalls
                    .iter()
                    .filter(|it| *it.egress_node == **node && it.step() != Step::DatagramAnswered)
                    .map(path_key),
            );
        }

        for (node, report) in &self.reports {
            for stall in &report.stalls {
                let Some((address, host)) =
                    find_host(&stall.address).filter(|(_, it)| ***it == *stall.egress_node)
                else {
                    continue;
                };
                // A Node's report is trusted only for its own traffic.
                let fault = if node == host {
                    let candidates = receivers.get(&stall.address).map_or(&[][..], Vec::as_slice);
                    let receiver = self.find_receiver(address, host, stall, candidates);
                    explain_egress_node_stall(stall, receiver)
                } else if **node == *stall.pod_node
                    && routes.ips_used_on(node).any(|it| it == address)
                {
                    let is_lost = || {
                        self.complete.contains(host) && has_lasted((node.clone(), Some(address)))
                    };
                    explain_pod_node_stall(
                        stall,
                        stalled_at_host.contains(&path_key(stall)),
                        is_lost,
                    )
                } else {
                    None
                };
                faults
                    .entry(address)
                    .or_default()
                    .extend(fault.map(|it| add_example(it, stall, routes)));
            }
            for it in &report.exhausted {
                if let Some((address, _)) = find_host(&it.address).filter(|(_, host)| *host == node)
                {
                    faults
                        .entry(address)
                        .or_default()
                        .insert(describe_exhaustion(node, it, routes));
                }
            }
        }

        for (address, host, pods) in routes.certificates().list_waiting() {
            let fault = describe_waiting(address, host, &pods, routes);
            faults.entry(address).or_default().insert(fault);
        }
        for (address, fault) in self.list_floating_faults() {
            if hosts.get(&address) == Some(&&fault.node) {
                faults.entry(address).or_default().insert(fault);
            }
        }
        self.suspected = suspected;
        std::mem::replace(&mut self.faults, faults) != self.faults
    }

    /// The Node among `candidates` that gets the replies which a stall on `host` lacks.
    fn find_receiver<'a>(
        &self,
        address: IpAddr,
        host: &Name,
        stall: &Stall,
        candidates: &[(&'a Name, &TrafficReport)],
    ) -> Option<&'a Name> {
        // The two ages grow in turns, so a verdict near the margin would flap.
        let is_established = self
            .faults_of(address)
            .filter(|fault| {
                fault.node == *host && fault.pod_node.as_deref() == Some(&stall.pod_node)
            })
            .any(|fault| fault.kind == TrafficFault::Misdirected);

        candidates
            .iter()
            .find(|(_, report)| has_reply_during(report, stall))
            .or_else(|| candidates.first().filter(|_| is_established))
            .map(|(node, _)| *node)
    }

    /// The faults of an egress IP, the worst first.
    pub fn faults_of(&self, address: IpAddr) -> impl Iterator<Item = &Fault> {
        self.faults.get(&address).into_iter().flatten()
    }

    /// Whether a fault of an egress IP certainly stops traffic.
    pub fn is_outage(&self, address: IpAddr, fault: &Fault) -> bool {
        fault.kind.is_outage()
            || (fault.kind == TrafficFault::AgentMissing
                && self.stranded.contains(&(fault.node.clone(), address)))
    }

    pub fn rule_error(&self, node: &str) -> Option<&String> {
        self.rule_errors.get(node)
    }

    pub fn warnings_by_node(&self) -> BTreeMap<Name, BTreeSet<String>> {
        let mut warnings = BTreeMap::<_, BTreeSet<_>>::new();
        // A Node's own error is already shown.
        for fault in self
            .faults
            .values()
            .flatten()
            .filter(|it| it.kind != TrafficFault::NoRules)
        {
            warnings
                .entry(fault.node.clone())
                .or_default()
                .insert(fault.message.clone());
        }
        for (node, address) in self
            .reports
            .iter()
            .filter_map(|(node, it)| Some((node, it.misdirected.first()?)))
        {
            let warning = format!(
                "drops replies to {address}, which it does not host: check the router's route"
            );
            warnings.entry(node.clone()).or_default().insert(warning);
        }
        warnings
    }
}

fn path_key(stall: &Stall) -> [&str; 3] {
    [&stall.address, &stall.pod_node, &stall.egress_node]
}

/// Whether a Node has got a reply since a stall began. An earlier one says nothing about the route
/// as it is now: the IP may have been moving. Reports without ages are taken at their word.
fn has_reply_during(report: &TrafficReport, stall: &Stall) -> bool {
    let reply_age = report.misdirected_age_seconds.get(&stall.address);
    stall
        .age_seconds
        .zip(reply_age)
        .is_none_or(|(stall_age, reply_age)| {
            stall_age.saturating_sub(*reply_age) >= AGE_MARGIN_SECONDS
        })
}

/// The fault behind a stall on the Egress Node. `receiver` is another Node that gets replies to its
/// IP.
fn explain_egress_node_stall(stall: &Stall, receiver: Option<&Name>) -> Option<Fault> {
    let Stall {
        address,
        pod_node,
        egress_node: host,
        ..
    } = stall;
    let (kind, message) = match (stall.step(), receiver) {
        (Step::Sent, _) if pod_node == host => return Some(describe_filtered(stall)),
        (Step::Sent, _) => (
            // A few attempts may have gone to a destination that the firewall is meant to deny.
            if stall.is_sustained {
                TrafficFault::Dropped
            } else {
                TrafficFault::Filtered
            },
            format!(
                "new connections arrive on Node {host} from the tunnel, but do not leave by its uplink: check its \
                 routes, and let its firewall forward from holdfast0"
            ),
        ),
        (_, Some(other)) => (
            TrafficFault::Misdirected,
            format!(
                "connections leave Node {host}, but the replies arrive on Node {other}: check the router's route to {address}"
            ),
        ),
        // Syslog and other one-way protocols get no answer.
        (Step::DatagramAnswered, None) => return None,
        (_, None) => (
            TrafficFault::Unanswered,
            format!(
                "new connections leave Node {host}, but get no answer: the server may be down, or a firewall or \
                 router does not know {address}"
            ),
        ),
    };
    Some(Fault {
        kind,
        message,
        node: host.into(),
        pod_node: Some(pod_node.into()),
    })
}

/// The fault behind a stall on the Pods' Node, unless the Egress Node's report explains it.
fn explain_pod_node_stall(
    stall: &Stall,
    is_stalled_at_host: bool,
    is_lost: impl FnOnce() -> bool,
) -> Option<Fault> {
    let Stall {
        pod_node,
        egress_node: host,
        ..
    } = stall;
    if stall.step() == Step::Sent {
        return Some(describe_filtered(stall));
    } else if is_stalled_at_host || stall.step() == Step::DatagramAnswered {
        return None;
    }
    let (kind, outcome) = if stall.is_sustained && is_lost() {
        (
            TrafficFault::Dropped,
            "they or their replies are lost between the two: let both firewalls pass holdfast0 in both directions",
        )
    } else {
        (TrafficFault::Unanswered, "get no answer")
    };
    let message = format!(
        "new connections enter the tunnel from Node {pod_node} to Node {host}, but {outcome}"
    );
    Some(Fault {
        kind,
        message,
        node: pod_node.into(),
        pod_node: Some(pod_node.into()),
    })
}

/// Names a connection that has failed, so that a denied port can be told from an outage.
fn add_example(fault: Fault, stall: &Stall, routes: &Routes) -> Fault {
    let (Ok(pod), Ok(destination)) = (
        stall.pod.parse::<IpAddr>(),
        stall.destination.parse::<SocketAddr>(),
    ) else {
        return fault;
    };

    let name = routes.pod_name(pod).unwrap_or_else(|| pod.to_string());
    Fault {
        message: format!(
            "{} (such as from Pod {name} to {destination})",
            fault.message
        ),
        ..fault
    }
}

fn describe_filtered(Stall { pod_node, .. }: &Stall) -> Fault {
    let message = format!(
        "new connections of Pods on Node {pod_node} are steered, but do not leave that Node: a NetworkPolicy, its \
         firewall or a missing route drops them"
    );
    Fault {
        kind: TrafficFault::Filtered,
        message,
        node: pod_node.into(),
        pod_node: Some(pod_node.into()),
    }
}

fn describe_missing_rules(node: &Name, error: Option<&String>) -> Fault {
    let (kind, cause) = match error {
        Some(error) => (
            TrafficFault::NoRules,
            format!("cannot write its rules: {error}"),
        ),
        None => (TrafficFault::AgentMissing, "is not connected".to_owned()),
    };
    let message =
        format!("Pods on Node {node} may leave with the Node's IP, because its agent {cause}");
    Fault {
        kind,
        message,
        node: node.clone(),
        pod_node: Some(node.clone()),
    }
}

/// The faults of the IPs that the Pods of these Nodes use. Each Node comes with the error of its
/// rules, or with `None` if it has no agent. Adds those whose IP has moved to `stranded`.
fn find_missing_rules<'a>(
    nodes: impl Iterator<Item = (&'a Name, Option<&'a String>)>,
    has_moved: impl Fn(&Name, IpAddr) -> bool,
    routes: &Routes,
    stranded: &mut BTreeSet<(Name, IpAddr)>,
) -> BTreeMap<IpAddr, BTreeSet<Fault>> {
    let mut faults = BTreeMap::<_, BTreeSet<_>>::new();
    for (node, error) in nodes {
        let stale = routes.list_stale_ips(node, |address| has_moved(node, address));
        for address in routes.ips_used_on(node) {
            let mut fault = describe_missing_rules(node, error);
            if error.is_none() && stale.contains(&address) {
                fault.message = format!(
                    "Pods on Node {node} have no way out, because its agent is not connected and their egress IP has moved"
                );
                stranded.insert((node.clone(), address));
            }
            faults.entry(address).or_default().insert(fault);
        }
    }
    faults
}

fn describe_waiting(address: IpAddr, host: &Name, pods: &[IpAddr], routes: &Routes) -> Fault {
    let name = |pod: &IpAddr| routes.pod_name(*pod).unwrap_or_else(|| pod.to_string());
    let mut names: Vec<String> = pods.iter().take(WAITING_NAMED_MAX).map(name).collect();
    if pods.len() > names.len() {
        names.push(format!("{} more", pods.len() - names.len()));
    }

    let message = format!(
        "these Pods can open no UDP flow from {address} for at most two minutes, until Node {host} has heard which \
         ports servers still send to: {}",
        names.join(", ")
    );
    Fault {
        kind: TrafficFault::AwaitingPorts,
        message,
        node: host.clone(),
        pod_node: None,
    }
}

fn describe_exhaustion(
    node: &Name,
    Exhaustion {
        address,
        server,
        pod,
    }: &Exhaustion,
    routes: &Routes,
) -> Fault {
    let name = pod.parse().ok().and_then(|it| routes.pod_name(it));
    let message = format!(
        "{address} has no shared source port left for {server}: Pod {} uses the most",
        name.as_ref().unwrap_or(pod)
    );
    Fault {
        kind: TrafficFault::PortsExhausted,
        message,
        node: node.clone(),
        pod_node: None,
    }
}

#[cfg(test)]
mod tests;
