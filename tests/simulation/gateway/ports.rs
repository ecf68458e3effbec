//! Opens UDP flows of every Pod, and checks that no host could give one's tuple to another Pod. The
//! server goes on sending to it, whatever has become of its Pod.
//!
//! The only exemption is an IP that no Node has hosted for two minutes.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};
use std::time::{Duration, Instant};

use holdfast_api::ports::TUPLE_LIFETIME;
use holdfast_statemachine::Name;

use crate::machine::Machine;

/// How often the server sends what is due.
const CHECK_INTERVAL: Duration = Duration::from_millis(500);

struct Flow {
    source: SocketAddr,
    uid: String,
    interval: Duration,
    next_datagram: Instant,
    /// When the server stops, if it does.
    end: Option<Instant>,
    is_lost: bool,
}

/// The server's view of one egress IP.
#[derive(Default)]
pub struct Server {
    flows: Vec<Flow>,
    /// The last host, the version of its rules, and when it was checked.
    host: Option<(Name, u64, Instant)>,
    /// The Pods that have opened flows on it.
    served: BTreeSet<String>,
    /// How many flows a host has lacked, although their Pod still ran.
    pub lost: usize,
    /// Whether the host listens, and how many of its Pods have got no port.
    pub is_listening: bool,
    pub waiting: usize,
}

#[derive(Default)]
pub struct PortChecker {
    /// The IPs that have flows.
    pub servers: BTreeMap<IpAddr, Server>,
    opened: usize,
}

impl PortChecker {
    /// From now on, the IP's Pods open flows on each host.
    pub fn start_flows(&mut self, ip: IpAddr) {
        let server = self.servers.entry(ip).or_default();
        server.served.clear();
        server.lost = 0;
    }

    /// Call whenever the machine passes the IP. Returns a violation.
    pub fn check_host(&mut self, machine: &Machine, ip: IpAddr, now: Instant) -> Option<String> {
        let conntrack = &machine.boot.conntrack;
        let version = conntrack.read_version(ip)?;
        let server = self.servers.get_mut(&ip)?;

        let is_listening = conntrack.is_listening(ip, now);
        let mut has_changed =
            std::mem::replace(&mut server.is_listening, is_listening) != is_listening;
        match &server.host {
            Some((node, checked_version, at)) => {
                let is_same = *node == machine.name && version >= *checked_version;
                has_changed |= !is_same || version != *checked_version || server.served.is_empty();
                if !has_changed && now < *at + CHECK_INTERVAL {
                    return None;
                }

                if !is_same {
                    server.served.clear();
                }
                if now >= *at + TUPLE_LIFETIME {
                    server.flows.clear();
                }
            }
            None => has_changed = true,
        }
        server.host = Some((machine.name.clone(), version, now));

        // Otherwise only a timeout changes a flow's fate, which its next datagram shows.
        let pods = if has_changed {
            conntrack.list_pods(ip)
        } else {
            BTreeMap::new()
        };
        server
            .flows
            .retain(|flow| flow.end.is_none_or(|end| now < end));
        for flow in server
            .flows
            .iter_mut()
            .filter(|it| has_changed || now >= it.next_datagram)
        {
            if let Some(rival) = conntrack.find_rival(flow.source, &flow.uid, now) {
                let Flow { source, uid, .. } = flow;
                return Some(format!(
                    "{} may give {rival} the replies to {source}, which are for {uid}",
                    machine.name
                ));
            }

            if !flow.is_lost && conntrack.find_pod(flow.source, now).is_none() {
                flow.is_lost = true;
                server.lost += usize::from(pods.contains_key(&flow.uid));
            }
            if now >= flow.next_datagram {
                conntrack.receive(flow.source, now);
                flow.next_datagram = now + flow.interval;
            }
        }

        if has_changed {
            server.waiting = 0;
        }
        for (uid, pod) in pods {
            if server.served.contains(&uid) {
                continue;
            }
            self.opened += 1;
            let sources = conntrack.open_flows(pod, ip, self.opened * 7_919, now);
            if sources.is_empty() {
                server.waiting += 1;
                continue;
            }

            let interval = Duration::from_secs([1, 7, 25][self.opened % 3]);
            let is_endless = self.opened.is_multiple_of(2);
            server.flows.extend(sources.into_iter().map(|source| Flow {
                source,
                uid: uid.clone(),
                interval,
                next_datagram: now + interval,
                end: (!is_endless).then_some(now + Duration::from_mins(1)),
                is_lost: false,
            }));
            server.served.insert(uid);
        }
        None
    }
}
