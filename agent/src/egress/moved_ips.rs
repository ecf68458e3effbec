//! Keeps this Node's Pods from the previous Pod of another Node's floating IP, while the change of
//! the map waits in the backlog. They reach the IP by the LAN meanwhile, as an outside host does.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::IpAddr;
use std::time::{Duration, Instant};

use holdfast_api::v1;

use super::commands::Commands;
use super::desired_state::DesiredState;
use super::ruleset::{Command, INET, STALLED};
use crate::netlink::conntrack::{Connection, Entry};
use crate::netlink::nft;
use crate::netlink::socket::Netlink;

/// How often the connections to previous Pods are removed. Each time lists all of conntrack.
const SWEEP_INTERVAL: Duration = Duration::from_millis(500);

#[derive(Default)]
pub struct MovedIps {
    /// The IPs whose change is in the backlog, and those whose change awaits its transaction.
    queued: BTreeSet<IpAddr>,
    dequeued: BTreeSet<IpAddr>,
    next_sweep: Option<Instant>,
}

impl MovedIps {
    /// `desired` has the map that is in the kernel, or is about to be.
    pub fn handle_update(
        &mut self,
        update: &v1::FloatingUpdate,
        desired: &DesiredState,
        commands: &Commands,
        now: Instant,
    ) {
        let mut changes: BTreeMap<IpAddr, Option<IpAddr>> = BTreeMap::new();
        if update.is_whole {
            changes.extend(desired.floating.keys().map(|address| (*address, None)));
        }
        changes.extend(update.list_mappings());

        for (address, pod) in changes {
            let before = desired
                .floating
                .get(&address)
                .and_then(|target| target.pod_ip);
            if before.is_some() && before != pod && self.queued.insert(address) {
                commands.send(Command::SkipMapping(address));
                self.next_sweep.get_or_insert(now + SWEEP_INTERVAL);
            }
        }
    }

    pub fn record_dequeue(&mut self) {
        self.dequeued.append(&mut self.queued);
    }

    /// Call once the tables and conntrack have the dequeued map.
    pub fn record_written(&mut self, commands: &Commands) {
        for address in std::mem::take(&mut self.dequeued).difference(&self.queued) {
            commands.send(Command::UseMapping(*address));
        }
    }

    pub fn next_deadline(&self) -> Option<Instant> {
        self.next_sweep
    }

    /// Removes the connections that still have the previous DNAT, if any of them has had a packet.
    pub fn sweep(&mut self, netlink: &Netlink, now: Instant) -> io::Result<()> {
        if self.next_sweep.is_none_or(|due| now < due) {
            return Ok(());
        }
        self.next_sweep = (!self.queued.is_empty()).then(|| now + SWEEP_INTERVAL);

        let stalled = nft::read_expiries(netlink, INET, STALLED)?;
        if !stalled.keys().any(|address| self.queued.contains(address)) {
            return Ok(());
        }

        let is_stale = |connection: &Connection| {
            let address = connection.original_destination.ip();
            self.queued.contains(&address) && connection.server.ip() != address
        };
        Entry::remove_all(netlink, &Entry::list(netlink, is_stale)?)
    }
}
