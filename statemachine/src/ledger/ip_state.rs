//! Whether an IP is free, held or set aside, for whom, why and until when.
//!
//! Several tables store the answer, and only this crate knows how they combine.

use std::net::IpAddr;
use std::ops::RangeBounds;

use super::Ledger;
use crate::row::{CoolingRow, GrantRow, Holder, LostPod, SetAsideReason};
use crate::set_aside::PodIdentity;
use crate::{Millis, PoolId};

/// Which owner has an IP, or may come back for it.
///
/// In any state, the IP may also be [withheld](Ledger::withheld), or lie outside every pool.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum IpState {
    /// No owner has it, and none gets it back.
    Free,
    /// It is free, but others avoid it, and the owner that freed it gets it back: R28.7.
    Remembered {
        /// The static owner that freed it.
        owner: Holder,
        /// When the ledger forgets that owner.
        until: Millis,
    },
    /// It has no holder, and waits for one owner.
    SetAside(SetAsideIp),
    /// An owner holds it.
    Held {
        /// The holder, the pool, and the time of the grant.
        grant: GrantRow,
        /// The identity for which it is set aside once its Pod is gone: R27.13.
        identity: Option<PodIdentity>,
    },
}

impl IpState {
    /// The details of an IP that is set aside. `None` in every other state.
    pub fn into_set_aside(self) -> Option<SetAsideIp> {
        match self {
            IpState::SetAside(set_aside) => Some(set_aside),
            IpState::Free | IpState::Remembered { .. } | IpState::Held { .. } => None,
        }
    }
}

/// An IP that waits for one owner: R27.16.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SetAsideIp {
    /// The owner that gets it back.
    pub owner: Holder,
    /// The pool that it was set aside in, which may not exist.
    pub pool: PoolId,
    /// Why it is set aside.
    pub reason: SetAsideReason,
    /// When it was set aside.
    pub since: Millis,
    /// How firmly it is kept from other owners, and until when.
    pub strength: Strength,
}

impl SetAsideIp {
    fn from_rows(cooling: CoolingRow, stored_reason: Option<SetAsideReason>) -> SetAsideIp {
        let reason = cooling.resolve_reason(stored_reason);
        let strength = match cooling.until {
            None => Strength::WhileInUse,
            Some(until) if cooling.strict => Strength::Strict { until },
            Some(until) => Strength::Preferred { until },
        };

        SetAsideIp {
            owner: cooling.former,
            pool: cooling.pool,
            reason,
            since: cooling.since,
            strength,
        }
    }
}

/// How firmly an IP that is set aside is kept from other owners, and until when.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Strength {
    /// Others get it only if no other IP is free: R4.3.
    Preferred {
        /// When the wait ends.
        until: Millis,
    },
    /// Others are refused it, even if no other IP is free: R4.21.
    Strict {
        /// When the wait ends.
        until: Millis,
    },
    /// Others are refused it for as long as a Pod may still run with it. No command can end that
    /// early: R19.9.
    WhileInUse,
}

impl Strength {
    /// Whether other owners are refused the IP, even as a last resort: R4.22.
    pub fn is_exclusive(self) -> bool {
        match self {
            Strength::Preferred { .. } => false,
            Strength::Strict { .. } | Strength::WhileInUse => true,
        }
    }

    /// When the wait ends, unless that depends on a Pod.
    pub fn deadline(self) -> Option<Millis> {
        match self {
            Strength::Preferred { until } | Strength::Strict { until } => Some(until),
            Strength::WhileInUse => None,
        }
    }
}

impl Ledger {
    /// Whether an IP is free, held or set aside, for whom, why and until when.
    pub fn ip_state(&self, address: IpAddr) -> IpState {
        let tables = self.tables();
        if let Some(grant) = tables.grants().get(&address) {
            let row = tables.identities().get(&address);
            let identity = row.map(|row| row.identity.clone());
            return IpState::Held { grant, identity };
        }

        if let Some(cooling) = tables.cooling().get(&address) {
            let reason = tables.reasons().get(&address);
            return IpState::SetAside(SetAsideIp::from_rows(cooling, reason));
        }

        match self.find_remembered_owner(address) {
            Some(row) => IpState::Remembered {
                until: row.until(),
                owner: row.owner,
            },
            None => IpState::Free,
        }
    }

    /// The IPs of a range that are set aside, ascending.
    pub fn list_set_aside(
        &self,
        range: impl RangeBounds<IpAddr> + Clone,
    ) -> impl Iterator<Item = (IpAddr, SetAsideIp)> {
        // A reason is stored only beside a cool-down, so one pass over both tables pairs them.
        let mut reasons = self.tables().reasons().range(range.clone()).peekable();
        let cool_downs = self.tables().cooling().range(range);

        cool_downs.map(move |(address, cooling)| {
            let stored = reasons.next_if(|(next, _)| *next == address);
            let reason = stored.map(|(_, reason)| reason);
            (address, SetAsideIp::from_rows(cooling, reason))
        })
    }

    /// The IPs that Pods hold under an identity, ascending.
    pub fn list_held_with_identity(
        &self,
    ) -> impl Iterator<Item = (IpAddr, GrantRow, &PodIdentity)> {
        let tables = self.tables();
        tables.identities().iter().filter_map(|(address, row)| {
            let grant = tables.grants().get(address)?;
            Some((*address, grant, &row.identity))
        })
    }

    /// The deleted Pods that may still run with an IP, whoever holds it now: R19.2.
    pub fn lost_pods(&self, address: IpAddr) -> &[LostPod] {
        match self.tables().lost().get(&address) {
            Some(row) => &row.pods,
            None => &[],
        }
    }

    /// The IPs that have [lost Pods](Ledger::lost_pods), ascending.
    pub fn list_ips_of_lost_pods(&self) -> impl Iterator<Item = IpAddr> {
        self.tables().lost().keys().copied()
    }
}
