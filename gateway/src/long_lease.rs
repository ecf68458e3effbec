//! The leader's view of one Node's long lease: the floating IPs that its kernel may pass after its
//! session has ended. `gateway/FENCING.md` has the safety argument. No clock and no I/O.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr};
use std::time::{Duration, Instant};

use holdfast_api::gateway::{LONG_LEASE, LONG_RESTART_LEASE};
use holdfast_api::v1;
use holdfast_gateway_core::IpOwner;
use holdfast_statemachine::Name;
use holdfast_statemachine::session::{Session, SessionState};

use crate::options::{to_millis, with_margin};

/// An IP that a kernel may pass under a long lease.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum HeldIp {
    /// The IPs that a restored ledger may lack.
    Any,
    Known(IpAddr),
}

impl HeldIp {
    /// How the ledger's record lists [`HeldIp::Any`]. Both sort first.
    const RECORDED_ANY: IpAddr = IpAddr::V4(Ipv4Addr::UNSPECIFIED);

    fn from_record(address: IpAddr) -> HeldIp {
        if address == HeldIp::RECORDED_ANY {
            HeldIp::Any
        } else {
            HeldIp::Known(address)
        }
    }

    fn to_record(self) -> IpAddr {
        match self {
            HeldIp::Any => HeldIp::RECORDED_ANY,
            HeldIp::Known(address) => address,
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Expiry {
    /// The Node's session may still renew the timer.
    AfterSession,
    At(Instant),
}

#[derive(Clone, Debug, Default)]
pub struct LongLease {
    /// The record in the ledger, and in the pending proposal.
    pub recorded: Option<Session>,
    pub proposed: Option<Session>,
    boot: Name,
    /// The IPs that the kernel of that boot may pass. No other boot may be assigned one.
    held: BTreeMap<HeldIp, Expiry>,
    /// The end of a restart lease that no grant is known to have revoked.
    restart_end: Option<Instant>,
    /// The IPs that the agent has requested, and those of them that the orders permit.
    requested: BTreeSet<IpAddr>,
    permitted: BTreeSet<IpAddr>,
    /// Whether a report has shown this leader that the kernel passes no IP beyond `held`.
    is_confirmed: bool,
}

impl LongLease {
    /// Starts from the ledger's record, which a previous leader may have renewed as late as
    /// `renewed`.
    pub fn from_record(record: &Session, renewed: Instant) -> LongLease {
        let length = Duration::from_millis(record.lease);
        let held = list_recorded(record).iter();

        // Only a restart lease is longer than the constant.
        let mut restart_end = None;
        if length > LONG_LEASE {
            restart_end = Some(renewed + with_margin(length));
        }

        LongLease {
            recorded: Some(record.clone()),
            proposed: Some(record.clone()),
            boot: record.boot.clone(),
            held: held
                .map(|address| (HeldIp::from_record(*address), Expiry::AfterSession))
                .collect(),
            restart_end,
            ..LongLease::default()
        }
    }

    /// The record that the ledger should have.
    pub fn build_record(&self) -> Option<Session> {
        if self.held.is_empty() {
            return None;
        }

        // A pool may contain the address that stands for any.
        let mut holds: Vec<IpAddr> = self.list_held().map(HeldIp::to_record).collect();
        holds.dedup();

        Some(Session {
            boot: self.boot.clone(),
            lease: to_millis(self.length()),
            state: SessionState::Restarting { holds },
        })
    }

    /// Whether every later leader will wait as long as this one.
    pub fn is_recorded(&self) -> bool {
        self.recorded == self.proposed && self.recorded == self.build_record()
    }

    /// Whether neither the kernel nor the ledger has anything left of it.
    pub fn is_over(&self) -> bool {
        self.held.is_empty() && self.is_recorded()
    }

    pub fn boot(&self) -> &Name {
        &self.boot
    }

    pub fn length(&self) -> Duration {
        if self.restart_end.is_some() {
            LONG_RESTART_LEASE
        } else {
            LONG_LEASE
        }
    }

    pub fn holds(&self, address: IpAddr) -> bool {
        self.held.contains_key(&HeldIp::Known(address))
    }

    /// Whether the kernel may pass IPs of which a restored ledger knows nothing.
    pub fn may_hold_unknown_ips(&self) -> bool {
        self.held.contains_key(&HeldIp::Any)
    }

    pub fn list_held(&self) -> impl Iterator<Item = HeldIp> {
        self.held.keys().copied()
    }

    pub fn list_permitted(&self) -> impl Iterator<Item = IpAddr> {
        self.permitted.iter().copied()
    }

    /// Passes to the boot that reports, unless another may still have a timer. A restored ledger
    /// does not know the boot.
    pub fn follow_boot(&mut self, boot: &Name, is_restored: bool) {
        if self.held.is_empty() || is_restored || self.may_hold_unknown_ips() {
            self.boot.clone_from(boot);
        }
    }

    /// Passes to a later boot of the same machine, which has no timers and has requested nothing.
    pub fn follow_reboot(&mut self, boot: &Name) {
        self.boot.clone_from(boot);
        self.requested.clear();
        self.permitted.clear();
    }

    /// Returns whether the request has changed.
    pub fn set_requested(&mut self, requested: BTreeSet<IpAddr>) -> bool {
        std::mem::replace(&mut self.requested, requested) != self.requested
    }

    /// Call when the agent requests a restart lease. Returns whether the record changes.
    pub fn begin_restart(&mut self, now: Instant) -> bool {
        self.restart_end
            .replace(now + with_margin(LONG_RESTART_LEASE))
            .is_none()
    }

    /// Call when a grant has revoked any restart lease. Returns whether the record changes.
    pub fn end_restart(&mut self) -> bool {
        self.restart_end.take().is_some()
    }

    /// Call when the kernel passes no IP that is not permitted. Returns whether any was released.
    pub fn confirm_release(&mut self, assignments: &BTreeMap<IpAddr, v1::Assignment>) -> bool {
        let before = self.held.len();

        self.held.retain(|held, _| match held {
            HeldIp::Any => false,
            // An IP that waits for its record stays, or each heartbeat would undo the proposal.
            HeldIp::Known(address) => {
                self.permitted.contains(address)
                    || (self.requested.contains(address) && is_floating(assignments, *address))
            }
        });
        self.is_confirmed = true;

        self.held.len() < before
    }

    /// Permits the requested floating IPs that every later leader will find in the ledger, and has
    /// the others recorded. Returns whether the agent needs an order.
    pub fn update_permitted(&mut self, assignments: &BTreeMap<IpAddr, v1::Assignment>) -> bool {
        let mut permitted = BTreeSet::new();
        for &address in &self.requested {
            // Any other IP must fail over when the normal lease ends.
            if !is_floating(assignments, address) {
                continue;
            }
            // The ledger would reject a longer record.
            if self.held.len() >= Session::HOLDS_MAX - 1 && !self.holds(address) {
                continue;
            }
            self.held
                .insert(HeldIp::Known(address), Expiry::AfterSession);

            // The next leader may find either record, and waits only for the IPs in it.
            let is_covered = [&self.recorded, &self.proposed].into_iter().all(|record| {
                record.as_ref().is_some_and(|record| {
                    record.boot == self.boot
                        && list_recorded(record).binary_search(&address).is_ok()
                })
            });
            if is_covered {
                permitted.insert(address);
            }
        }

        std::mem::replace(&mut self.permitted, permitted) != self.permitted
    }

    /// Call once the Node has no normal lease, without which it can renew no timer.
    pub fn end_renewals(&mut self, now: Instant) {
        self.requested.clear();
        self.permitted.clear();

        let end = (now + with_margin(LONG_LEASE)).max(self.restart_end.unwrap_or(now));
        for expiry in self.held.values_mut() {
            // A session that was never permitted an IP has not renewed it.
            if *expiry == Expiry::AfterSession {
                *expiry = Expiry::At(end);
            }
        }
    }

    /// Assumes the longest lease for any IP, unless the agent has shown otherwise.
    pub fn assume_longest(&mut self, now: Instant) {
        if !self.is_confirmed {
            let end = now + with_margin(LONG_RESTART_LEASE);
            self.restart_end = Some(end);
            self.held.insert(HeldIp::Any, Expiry::At(end));
        }
    }

    /// Forgets the IPs whose timers have ended, and returns them as the record lists them.
    pub fn take_expired(&mut self, now: Instant) -> Vec<IpAddr> {
        let expired = self.held.extract_if(
            ..,
            |_, expiry| matches!(expiry, Expiry::At(end) if now >= *end),
        );
        expired.map(|(held, _)| held.to_record()).collect()
    }
}

pub fn is_floating(assignments: &BTreeMap<IpAddr, v1::Assignment>, address: IpAddr) -> bool {
    let assignment = assignments.get(&address);
    assignment.is_some_and(|assignment| IpOwner::parse(&assignment.egress).is_pod())
}

/// The IPs of a record, in ascending order.
fn list_recorded(record: &Session) -> &[IpAddr] {
    match &record.state {
        SessionState::Restarting { holds } => holds,
        _ => &[],
    }
}
