//! Tells the leader which source ports of the hosted egress IPs have other Pods' UDP tuples, so that
//! it can certify the rest.

use std::collections::BTreeMap;
use std::io;
use std::net::IpAddr;
use std::time::Instant;

use holdfast_api::ports::TUPLE_LIFETIME;
use holdfast_api::v1::{PortAudit, TrafficReport};

use super::{AUDIT_BACKOFF, AUDIT_INTERVAL, REPORTED_MAX};
use crate::egress::heard;
use crate::egress::plan::Plan;
use crate::netlink::conntrack::{Connection, UDP};
use crate::netlink::socket::Netlink;

/// The hosted egress IPs as of some routes.
#[derive(Default)]
pub struct Audited {
    /// As in `NodeOrder.ports_serial`.
    serial: u64,
    epochs: BTreeMap<IpAddr, u64>,
    /// The block of each of their Pods.
    blocks: BTreeMap<IpAddr, BTreeMap<IpAddr, u32>>,
}

impl Audited {
    pub fn from_plan(plan: &Plan) -> Audited {
        let epochs = plan
            .egress_ips()
            .map(|address| (address, plan.orders.assignments[&address].epoch));
        let blocks = plan.list_mapped_pods().into_iter().map(|(address, pods)| {
            let own = pods.into_iter().map(|(pod, ports)| (pod, ports.own));
            (address, own.collect())
        });

        Audited {
            serial: plan.orders.ports_serial,
            epochs: epochs.collect(),
            blocks: blocks.collect(),
        }
    }

    pub fn has_same_ips(&self, other: &Audited) -> bool {
        self.epochs == other.epochs
    }

    /// The IPs whose Pods do not keep their ports.
    pub fn list_mapped_ips(&self) -> impl Iterator<Item = IpAddr> {
        self.blocks.keys().copied()
    }
}

#[derive(Default)]
pub struct Auditor {
    /// The last audit of each hosted IP, with the epoch in which it was made.
    audits: BTreeMap<IpAddr, (u64, PortAudit)>,
    released: BTreeMap<IpAddr, Instant>,
    /// The earliest time for another listing, and the time at which contested ports need one.
    pause_end: Option<Instant>,
    due: Option<Instant>,
}

impl Auditor {
    /// `is_current` returns whether the data plane still hosts what `audited` has.
    pub fn update(
        &mut self,
        netlink: &Netlink,
        audited: &Audited,
        is_current: impl Fn(&Audited) -> bool,
        now: Instant,
    ) -> io::Result<()> {
        let ended = self.audits.extract_if(.., |address, (epoch, _)| {
            audited.epochs.get(address) != Some(epoch)
        });
        self.released
            .extend(ended.map(|(address, _)| (address, now)));
        self.released.retain(|address, at| {
            now < *at + TUPLE_LIFETIME && !audited.epochs.contains_key(address)
        });
        if audited.epochs.is_empty() {
            return Ok(());
        }

        self.follow_listening(netlink, audited)?;
        if !self.is_listing_due(audited, now) {
            return Ok(());
        }

        // The sweep makes a flow heard before it removes its entry, so this order misses none.
        let mut flows = Connection::list(netlink, |it| {
            it.protocol == UDP && audited.epochs.contains_key(&it.source.ip())
        })?;
        flows.extend(heard::list_tuples(netlink)?);
        self.pause_end = Some(now + now.elapsed() * AUDIT_BACKOFF);
        self.due = Some(now + AUDIT_INTERVAL);

        // A timer that has started or ended meanwhile voids the listing.
        if !self.follow_listening(netlink, audited)? && is_current(audited) {
            self.judge_flows(flows, audited);
        }
        Ok(())
    }

    /// Returns whether the Node has begun or ceased to listen for any IP.
    fn follow_listening(&mut self, netlink: &Netlink, audited: &Audited) -> io::Result<bool> {
        let mut has_changed = false;
        for (address, left) in heard::read_listening(netlink, audited.epochs.keys().copied())? {
            let is_listening = !left.is_zero();
            let blank = PortAudit {
                is_listening,
                ..PortAudit::default()
            };

            let known = self.audits.get(&address);
            if known.is_none_or(|(_, audit)| audit.is_listening != is_listening) {
                self.audits
                    .insert(address, (audited.epochs[&address], blank));
                has_changed = true;
            }
        }
        Ok(has_changed)
    }

    fn is_listing_due(&self, audited: &Audited, now: Instant) -> bool {
        let may_have_changed = |audit: &PortAudit| {
            audit.serial != audited.serial || (!audit.contested.is_empty() && Some(now) >= self.due)
        };
        let mut audits = self.audits.values().map(|(_, audit)| audit);
        Some(now) >= self.pause_end && audits.any(|it| !it.is_listening && may_have_changed(it))
    }

    fn judge_flows(&mut self, flows: Vec<Connection>, audited: &Audited) {
        let mut by_ip = BTreeMap::<_, Vec<_>>::new();
        for flow in flows {
            by_ip.entry(flow.source.ip()).or_default().push(flow);
        }

        let no_pods = BTreeMap::new();
        for (address, (_, audit)) in &mut self.audits {
            if !audit.is_listening {
                let flows = by_ip.get(address).into_iter().flatten();
                let blocks = audited.blocks.get(address).unwrap_or(&no_pods);
                audit.contested = heard::find_contested(flows, blocks);
                audit.serial = audited.serial;
            }
        }
    }

    pub fn fill_report(&self, report: &mut TrafficReport) {
        let audits = self.audits.iter();
        report.audits = audits
            .map(|(address, (_, audit))| (address.to_string(), audit.clone()))
            .collect();

        let released = self.released.keys().take(REPORTED_MAX);
        report.released = released.map(IpAddr::to_string).collect();
    }
}
