//! Port certificates: the leader's record of the UDP source ports that are safe on a host that does
//! not know the flows of its predecessor. "UDP replies" in `gateway/FENCING.md` has the argument.
//!
//! `of_ip` keeps the record of one IP. This file follows the IPs' hosts, and has the records stored.

mod of_ip;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::time::Instant;

use holdfast_api::ports::{SourcePorts, TUPLE_LIFETIME};
use holdfast_api::v1::{PortAudit, PortCertificate};
use holdfast_statemachine::Name;
use holdfast_statemachine::ports::{PortsRow, PutPorts};
use tracing::debug;

use self::of_ip::IpCertificates;
pub use self::of_ip::{Member, PodName};

/// Where an egress IP is.
#[derive(Default)]
pub struct Hosting<'a> {
    /// The Node to which it is assigned.
    pub node: Option<&'a Name>,
    pub is_hosted: bool,
    /// With either of these, that Node may give out any port.
    pub keeps_ports: bool,
    pub has_old_agent: bool,
}

#[derive(Clone, Copy, Debug, Default, PartialEq)]
enum Mode {
    /// No Node has hosted it for two minutes, and its next one has not been told.
    Unused,
    #[default]
    Guarded,
    /// Its host ignores certificates.
    Exempt,
    /// It was exempt, or has come from 0.7.0. Its Pods need no certificates until an audit of this
    /// serial has provided them.
    Unaudited(u64),
}

#[derive(Default)]
struct Ip {
    certificates: IpCertificates,
    mode: Mode,
    node: Option<Name>,
    is_hosted: bool,
    keeps_ports: bool,
    /// When it lost its Node. `None` while it has one.
    idle_since: Option<Instant>,
    /// The last audit of its present host.
    audit: Option<PortAudit>,
}

impl Ip {
    fn needs_certificates(&self) -> bool {
        matches!(self.mode, Mode::Unused | Mode::Guarded)
    }

    /// Logs the ports that a member has now.
    fn log_block(&self, address: IpAddr, pod_ip: IpAddr) {
        let Some(member) = self.certificates.members.get(&pod_ip) else {
            return;
        };
        let block = SourcePorts::of(member.block).filter(|_| !self.keeps_ports);
        let ports = block.map_or("shared".to_owned(), |ports| ports.to_string());
        member.pod.log_ports(address, "all", &ports);
    }

    /// Whether its flows have timed out, as far as any NAT could tell.
    fn has_expired(&self, now: Instant) -> bool {
        self.idle_since
            .is_some_and(|since| now >= since + TUPLE_LIFETIME)
    }

    /// Whether its host may not know all flows.
    fn may_lack_flows(&self) -> bool {
        self.audit.as_ref().is_none_or(|audit| audit.is_listening)
    }

    /// Whether this leader has learnt nothing about its ports.
    fn is_unknown(&self) -> bool {
        self.mode == Mode::Guarded && self.certificates.is_blank()
    }
}

/// The routes and the orders that a review makes due.
#[derive(Default)]
pub struct Changes {
    /// Pod IPs, each with its Egress Node.
    pub routes: Vec<(IpAddr, Name)>,
    /// The hosts that need the present serial.
    pub hosts: BTreeSet<Name>,
}

#[derive(Default)]
pub struct Certificates {
    ips: BTreeMap<IpAddr, Ip>,
    /// Counts the changes, from a random number. So no audit for another leader's routes matches.
    serial: u64,
    first_serial: u64,
    /// Whether the ledger can store them. Otherwise the next leader finds none, which is safe too.
    is_durable: bool,
    /// The IPs that need a review, and those whose row is out of date.
    unreviewed: BTreeSet<IpAddr>,
    unstored: BTreeSet<IpAddr>,
    proposed: PutPorts,
    changes: Changes,
}

impl Certificates {
    pub fn new(rows: &BTreeMap<IpAddr, PortsRow>, random: u64) -> Certificates {
        let restore = |(address, row): (&IpAddr, _)| {
            let ip = Ip {
                certificates: IpCertificates::from_row(row),
                ..Ip::default()
            };
            (*address, ip)
        };
        let serial = random / 2 + 1;

        Certificates {
            ips: rows.iter().map(restore).collect(),
            serial,
            first_serial: serial,
            ..Certificates::default()
        }
    }

    pub fn serial(&self) -> u64 {
        self.serial
    }

    pub fn set_durable(&mut self, is_durable: bool) {
        if is_durable && !self.is_durable {
            self.unstored.extend(self.ips.keys());
        }
        self.is_durable = is_durable;
    }

    /// The entry of an IP for a change that its host must audit, and the serial of that change.
    fn begin_change(&mut self, address: IpAddr) -> (&mut Ip, u64) {
        self.serial += 1;
        self.unreviewed.insert(address);

        let ip = self.ips.entry(address).or_default();
        self.changes.hosts.extend(ip.node.clone());
        (ip, self.serial)
    }

    /// Records that a Node may have hosted an IP lately.
    pub fn record_use(&mut self, address: IpAddr) {
        if self
            .ips
            .get(&address)
            .is_none_or(|ip| ip.mode == Mode::Unused)
        {
            let (ip, serial) = self.begin_change(address);
            ip.mode = Mode::Guarded;
            ip.certificates.void(serial);
        }
    }

    /// Takes over the certificates in the routes of an IP's present host, unless the ledger has
    /// some. No other Node has given out ports since they were valid.
    pub fn adopt(&mut self, address: IpAddr, pods: &[(&str, Option<PortCertificate>)]) {
        if !self.ips.get(&address).is_none_or(Ip::is_unknown) {
            return;
        }

        let (ip, serial) = self.begin_change(address);
        if pods.iter().all(|(_, certificate)| certificate.is_none()) {
            ip.mode = Mode::Unaudited(serial);
        }
        for (uid, certificate) in pods {
            ip.certificates
                .adopt(uid, certificate.map_or(0, |it| it.block));
        }
        ip.certificates.review_all_members();
    }

    /// Follows all egress IPs. `is_upgrading` is whether 0.7.0 has run lately, which keeps no
    /// certificates.
    pub fn follow_hosts(
        &mut self,
        all: &BTreeMap<IpAddr, Hosting>,
        is_upgrading: bool,
        now: Instant,
    ) {
        for (address, hosting) in all {
            self.follow_host(*address, hosting, is_upgrading, now);
        }

        let others = self.ips.keys().filter(|address| !all.contains_key(address));
        for address in others.copied().collect::<Vec<_>>() {
            self.follow_host(address, &Hosting::default(), is_upgrading, now);
        }

        let expired = self.ips.extract_if(.., |address, ip| {
            let has_users = all.contains_key(address) || !ip.certificates.members.is_empty();
            ip.mode == Mode::Unused && !has_users
        });
        self.unstored.extend(expired.map(|(address, _)| address));
    }

    /// Whether [`Certificates::follow_hosts`] would find an IP that has been idle for long enough.
    pub fn has_expired_ip(&self, now: Instant) -> bool {
        self.ips
            .values()
            .any(|ip| ip.has_expired(now) && ip.mode != Mode::Unused)
    }

    fn follow_host(
        &mut self,
        address: IpAddr,
        hosting: &Hosting,
        is_upgrading: bool,
        now: Instant,
    ) {
        let known = self.ips.get(&address);
        let is_unused = known.is_none_or(|ip| ip.has_expired(now) && ip.mode != Mode::Unused);
        if is_unused {
            let (ip, serial) = self.begin_change(address);
            ip.mode = Mode::Unused;
            ip.idle_since = None;
            ip.certificates.clean_all(serial);
        }

        let ip = self.ips.get_mut(&address).expect("an unknown IP is unused");
        if std::mem::replace(&mut ip.keeps_ports, hosting.keeps_ports) != hosting.keeps_ports {
            ip.certificates
                .members
                .keys()
                .for_each(|pod_ip| ip.log_block(address, *pod_ip));
        }

        let mode = match ip.mode {
            _ if hosting.keeps_ports || hosting.has_old_agent => Mode::Exempt,
            Mode::Exempt => Mode::Unaudited(self.serial + 1),
            Mode::Guarded if is_upgrading && ip.is_unknown() && ip.may_lack_flows() => {
                Mode::Unaudited(self.serial + 1)
            }
            Mode::Unused if hosting.is_hosted => Mode::Guarded,
            mode => mode,
        };
        let has_moved = ip.node.as_ref() != hosting.node || ip.is_hosted != hosting.is_hosted;
        let is_timed = ip.idle_since.is_some() == hosting.node.is_none();
        if mode == ip.mode && !has_moved && is_timed {
            return;
        }

        self.changes.hosts.extend(hosting.node.cloned());
        let (ip, serial) = self.begin_change(address);
        if std::mem::replace(&mut ip.mode, mode) != mode && mode != Mode::Guarded {
            debug!(%address, ?mode, "an IP's Pods need no port certificates");
            ip.certificates.void(serial);
            self.resend_routes(address);
        }

        let ip = self.ips.get_mut(&address).expect("it was just changed");
        if has_moved {
            ip.audit = None;
        }
        ip.node = hosting.node.cloned();
        ip.is_hosted = hosting.is_hosted;
        ip.idle_since = hosting.node.is_none().then(|| ip.idle_since.unwrap_or(now));
    }

    fn resend_routes(&mut self, address: IpAddr) {
        let ip = &self.ips[&address];
        if let Some(node) = &ip.node {
            let pods = ip.certificates.members.keys();
            self.changes
                .routes
                .extend(pods.map(|pod| (*pod, node.clone())));
        }
    }

    /// Whether an IP's next host need not listen. That is said once, because a host that hears it
    /// again may have lost flows since.
    pub fn take_unused(&mut self, address: IpAddr) -> bool {
        let Some(ip) = self
            .ips
            .get_mut(&address)
            .filter(|ip| ip.mode == Mode::Unused)
        else {
            return false;
        };
        ip.mode = Mode::Guarded;
        ip.idle_since = None;
        true
    }

    pub fn is_clean(&self, address: IpAddr, block: u32) -> bool {
        let ip = self.ips.get(&address);
        ip.is_some_and(|ip| ip.certificates.is_clean(block))
    }

    /// The block that is certified for a Pod, or 0.
    pub fn find_certified(&self, address: IpAddr, pod: &PodName) -> u32 {
        let ip = self.ips.get(&address);
        ip.map_or(0, |ip| ip.certificates.find_certificate(pod))
    }

    pub fn add_pod(&mut self, address: IpAddr, pod_ip: IpAddr, pod: PodName, block: u32) {
        let (ip, serial) = self.begin_change(address);
        ip.certificates.add_member(pod_ip, pod, block, serial);
    }

    pub fn log_block(&self, address: IpAddr, pod_ip: IpAddr) {
        if let Some(ip) = self.ips.get(&address) {
            ip.log_block(address, pod_ip);
        }
    }

    pub fn halve_block(&mut self, address: IpAddr, pod_ip: IpAddr, half: u32) {
        let (ip, serial) = self.begin_change(address);
        ip.certificates.halve_block(pod_ip, half, serial);
        ip.log_block(address, pod_ip);
    }

    pub fn remove_pod(&mut self, address: IpAddr, pod_ip: IpAddr) {
        let (ip, serial) = self.begin_change(address);
        if let Some(member) = ip.certificates.remove_member(pod_ip, serial) {
            member.pod.log_ports(address, "all", "none");
        }
    }

    /// A Pod that was adopted from a route gets its name once the Pods are listed.
    pub fn rename_pod(&mut self, address: IpAddr, pod_ip: IpAddr, pod: PodName) {
        if let Some(ip) = self.ips.get_mut(&address)
            && let Some(member) = ip.certificates.members.get_mut(&pod_ip)
            && member.pod.name.is_none()
            && pod.name.is_some()
        {
            member.pod = pod;
            ip.log_block(address, pod_ip);
        }
    }

    pub fn keeps_ports(&self, address: IpAddr) -> bool {
        self.ips.get(&address).is_some_and(|ip| ip.keeps_ports)
    }

    pub fn list_members(&self, address: IpAddr) -> impl Iterator<Item = (&IpAddr, &Member)> {
        let ip = self.ips.get(&address).into_iter();
        ip.flat_map(|ip| &ip.certificates.members)
    }

    fn find_member(&self, address: IpAddr, pod_ip: IpAddr) -> Option<&Member> {
        self.ips.get(&address)?.certificates.members.get(&pod_ip)
    }

    /// The block of a Pod's `PortCertificate`. `None` if it needs none.
    pub fn find_granted(&self, address: IpAddr, pod_ip: IpAddr) -> Option<u32> {
        if self
            .ips
            .get(&address)
            .is_some_and(|ip| !ip.needs_certificates())
        {
            return None;
        }
        Some(self.find_member(address, pod_ip).map_or(0, |it| it.granted))
    }

    pub fn handle_audit(&mut self, node: &Name, address: IpAddr, audit: &PortAudit) {
        let is_new = |ip: &&mut Ip| {
            ip.is_hosted && ip.node.as_ref() == Some(node) && ip.audit.as_ref() != Some(audit)
        };
        let Some(ip) = self.ips.get_mut(&address).filter(is_new) else {
            return;
        };
        ip.audit = Some(audit.clone());
        self.unreviewed.insert(address);

        let oldest = match ip.mode {
            Mode::Exempt => return,
            Mode::Unaudited(serial) => serial,
            Mode::Unused | Mode::Guarded => self.first_serial,
        };
        if audit.is_listening || !(oldest..=self.serial).contains(&audit.serial) {
            return;
        }

        if ip.certificates.apply_audit(audit, self.serial + 1) {
            self.serial += 1;
            self.changes.hosts.insert(node.clone());
        }
        if std::mem::replace(&mut ip.mode, Mode::Guarded) != Mode::Guarded {
            debug!(%address, "an IP's Pods have their first port certificates");
            self.resend_routes(address);
        }
    }

    /// Certifies what can be, and returns what the hosts must be sent.
    pub fn review(&mut self) -> Changes {
        for address in std::mem::take(&mut self.unreviewed) {
            let Some(ip) = self.ips.get_mut(&address) else {
                continue;
            };

            ip.certificates.set_needs_spares(ip.may_lack_flows());
            ip.certificates.certify_needy();

            if !self.is_durable && std::mem::take(&mut ip.certificates.is_unstored) {
                ip.certificates.record_commit(&ip.certificates.to_row());
            }
            if ip.certificates.is_unstored {
                self.unstored.insert(address);
            }

            for pod in ip.certificates.grant_stored(address) {
                self.changes
                    .routes
                    .extend(ip.node.clone().map(|it| (pod, it)));
            }
        }
        std::mem::take(&mut self.changes)
    }

    /// The next rows to store. Call it only while no proposal is in flight.
    pub fn prepare_proposal(&mut self) -> Option<PutPorts> {
        if !self.is_durable {
            self.unstored.clear();
        }

        let mut room = PutPorts::ITEMS_MAX;
        while self.proposed.ips.len() < PutPorts::IPS_MAX
            && let Some(&address) = self.unstored.first()
        {
            let mut ip = self.ips.get_mut(&address);
            let row = ip.as_ref().map(|ip| ip.certificates.to_row());
            let Some(left) = room.checked_sub(row.as_ref().map_or(0, PortsRow::count_items)) else {
                break;
            };

            room = left;
            if let Some(ip) = &mut ip {
                ip.certificates.record_proposal();
            }
            self.unstored.remove(&address);
            self.proposed.ips.push((address, row));
        }
        (!self.proposed.ips.is_empty()).then(|| self.proposed.clone())
    }

    pub fn commit_proposal(&mut self) {
        for (address, row) in std::mem::take(&mut self.proposed.ips) {
            if let Some((ip, row)) = self.ips.get_mut(&address).zip(row) {
                ip.certificates.record_commit(&row);
                self.unreviewed.insert(address);
            }
        }
    }

    pub fn withdraw_proposal(&mut self) {
        let withdrawn = std::mem::take(&mut self.proposed.ips);
        self.unstored
            .extend(withdrawn.into_iter().map(|(address, _)| address));
    }

    /// The IPs whose hosts listen, each with its host and the Pods that have no UDP meanwhile.
    pub fn list_waiting(&self) -> impl Iterator<Item = (IpAddr, &Name, Vec<IpAddr>)> {
        self.ips.iter().filter_map(|(address, ip)| {
            if !(ip.needs_certificates() && ip.audit.as_ref()?.is_listening) {
                return None;
            }

            let pods: Vec<_> = ip
                .certificates
                .list_uncertified()
                .map(|(pod, _)| pod)
                .collect();
            (!pods.is_empty()).then_some((*address, ip.node.as_ref()?, pods))
        })
    }
}
