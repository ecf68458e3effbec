//! Fencing: the kernel drops every frame from an egress IP unless the Node hosts that IP under a
//! valid lease.
//!
//! A lease is *armed* before its heartbeat is sent, which starts its timer in the kernel. The
//! response only *grants* it, so no stall of the agent can extend a lease. `gateway/FENCING.md` has
//! the safety argument.
//!
//! The table has two writers. Only the session decides which frames pass, through [`Fence`]. The
//! data plane decides which frames are checked, through [`build_check_table`].

pub mod arp;
mod leases;
mod rules;
pub mod simulated;
mod writer;

use std::collections::BTreeSet;
use std::io;
use std::net::IpAddr;
use std::time::Instant;

use tracing::debug;

#[cfg(test)]
pub use self::rules::build_grant_table;
pub use self::rules::{
    Epochs, LeaseDurations, SLOTS, TABLE, build_check_table, build_closed_table, is_in_grant_table,
    match_hooked_links,
};
pub use self::writer::{CommittedFence, DesiredFence, Writer};

use self::leases::Leases;
use self::rules::{Command, LONG, long_lease_rule};
use crate::netlink::nft::{KernelTable, Value};
use crate::netlink::socket::Netlink;

/// The allowed IPs that have a valid lease.
#[derive(Clone, Debug, PartialEq)]
pub enum Leased {
    All,
    /// The normal lease has expired, and these are under the long one.
    Only(BTreeSet<IpAddr>),
}

impl Leased {
    pub const NONE: Leased = Leased::Only(BTreeSet::new());

    pub fn covers(&self, address: IpAddr) -> bool {
        match self {
            Leased::All => true,
            Leased::Only(addresses) => addresses.contains(&address),
        }
    }
}

pub struct Fence {
    leases: Leases,
    wanted: DesiredFence,
    /// The serial of the last transaction that was taken.
    requested: u64,
    written: Option<CommittedFence>,
    /// The IPs that are in the kernel's set `carried`, or that a pending transaction may add.
    open: Epochs,
    /// The same for the set `long`.
    long: BTreeSet<IpAddr>,
}

impl Fence {
    /// Reads the previous agent's fence, and changes nothing.
    pub fn open() -> io::Result<Fence> {
        let netlink = Netlink::open_netfilter()?;
        let present = KernelTable::read(&netlink, TABLE)?;
        let epoch = |value: &Value| match value {
            Value::Comment(text) => text.strip_prefix("epoch ")?.parse().ok(),
            _ => None,
        };
        let open: Epochs = present
            .set_elements("carried")
            .map(|(address, value)| (address, epoch(value).unwrap_or(0)))
            .collect();

        // Without its rule, the set lets nothing through.
        let mut long = BTreeSet::new();
        if present.has_rule("slots", &long_lease_rule()) {
            long.extend(present.set_elements(LONG).map(|(address, _)| address));
        }

        Ok(Fence::inherit(Leases::open()?, open, long))
    }

    fn inherit(leases: Leases, open: Epochs, long: BTreeSet<IpAddr>) -> Fence {
        let wanted = DesiredFence {
            serial: 0,
            carried: open.clone(),
            long: long.clone(),
            lengths: None,
        };
        Fence {
            leases,
            wanted,
            requested: 0,
            written: None,
            open,
            long,
        }
    }

    /// The next transaction, if anything has changed. Its result is for [`Fence::handle_commit`].
    pub fn take_transaction(&mut self) -> Option<DesiredFence> {
        if self.requested == self.wanted.serial {
            return None;
        }

        self.requested = self.wanted.serial;
        Some(self.wanted.clone())
    }

    /// The IPs that the fence may let through.
    pub fn allowed_ips(&self) -> &Epochs {
        &self.open
    }

    pub fn lease_end(&self) -> Option<Instant> {
        self.leases.end()
    }

    /// The IPs that may pass under the long lease.
    pub fn long_ips(&self) -> &BTreeSet<IpAddr> {
        &self.long
    }

    pub fn long_lease_end(&self) -> Option<Instant> {
        // The timer always runs, but covers only these IPs.
        if self.long.is_empty() {
            return None;
        }
        self.leases.long_end()
    }

    /// Asks the kernel which IPs have a valid lease now.
    pub fn read_leased(&mut self) -> Leased {
        match self.leases.read_validity() {
            Ok([true, _]) => Leased::All,
            Ok([_, true]) => Leased::Only(self.long.clone()),
            _ => Leased::NONE,
        }
    }

    pub fn set_long_ips(&mut self, long: BTreeSet<IpAddr>) {
        if self.wanted.long != long {
            self.long.extend(&long);
            self.wanted.long = long;
            self.mark_dirty();
        }
    }

    /// Whether the kernel may still have an IP under the long lease that was removed from it.
    pub fn has_stale_long_ips(&self) -> bool {
        self.long.len() != self.wanted.long.len()
    }

    pub fn lease_durations(&self) -> Option<LeaseDurations> {
        self.wanted.lengths
    }

    pub fn set_lease_durations(&mut self, lengths: LeaseDurations) {
        if self.wanted.lengths.replace(lengths) != Some(lengths) {
            self.mark_dirty();
        }
    }

    pub fn set_allowed_ips(&mut self, carried: Epochs) {
        if self.wanted.carried != carried {
            // An added IP counts at once, and a removed one until its removal is committed.
            self.open.extend(&carried);
            self.wanted.carried = carried;
            self.mark_dirty();
        }
    }

    /// Returns whether the rules are new, so that a lease is needed at once.
    pub fn handle_commit(&mut self, written: CommittedFence) -> io::Result<bool> {
        let is_new = self
            .written
            .as_ref()
            .is_none_or(|previous| previous.secret != written.secret);
        self.written = Some(written);

        // While a later transaction is pending, the kernel may still have IPs that are no longer
        // wanted.
        if self.is_committed() {
            self.open.clone_from(&self.wanted.carried);
            self.long.clone_from(&self.wanted.long);
        }

        if is_new {
            self.leases.forget_armings()?;
        }
        Ok(is_new)
    }

    /// Whether every change so far is committed.
    pub fn is_committed(&self) -> bool {
        self.written
            .as_ref()
            .is_some_and(|written| written.serial == self.wanted.serial)
    }

    /// Whether every removal so far is committed. Before that, a new lease would cover an address
    /// that the Node has lost.
    pub fn may_grant(&self) -> bool {
        self.open.len() == self.wanted.carried.len()
    }

    /// Starts the timer of a lease, and returns its key. It is `None` until the kernel has rules
    /// for these lengths.
    pub fn arm_lease(&mut self, is_for_restart: bool) -> io::Result<Option<u32>> {
        let Some(CommittedFence {
            lengths, secret, ..
        }) = &self.written
        else {
            return Ok(None);
        };
        // The rules set the timer, which could outlast the lease for which this leader waits.
        if Some(*lengths) != self.wanted.lengths {
            return Ok(None);
        }

        self.leases
            .arm(secret, lengths.timers(is_for_restart), is_for_restart)
            .map(Some)
    }

    /// Activates an armed lease, and revokes all others. Returns whether the kernel has done so.
    pub fn grant_lease(&mut self, key: u32) -> io::Result<bool> {
        self.send_command(Command::Grant, key)
    }

    /// Like a grant, but without a leader. The kernel refuses it once the lease has expired,
    /// because another Node may have the IPs by then.
    pub fn extend_lease(&mut self, key: u32) -> io::Result<bool> {
        self.send_command(Command::Extend, key)
    }

    fn send_command(&mut self, command: Command, key: u32) -> io::Result<bool> {
        let Some(written) = &self.written else {
            return Ok(false);
        };
        // The lease would cover an IP that the Node has lost.
        if !self.may_grant() {
            debug!(key, "not activating the lease: a removal is not committed");
            return Ok(false);
        }

        self.leases.grant(&written.secret, command, key)
    }

    fn mark_dirty(&mut self) {
        self.wanted.serial += 1;
    }
}
