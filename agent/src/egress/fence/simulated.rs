//! An in-memory model of the fence's nftables table, for simulated agents.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;

use super::Fence;
use super::leases::{Leases, Slots, Timers};
use super::rules::{Command, Epochs, LeaseDurations, Secret};
use super::writer::{CommittedFence, DesiredFence};

/// The kernel of one boot. It outlasts its agents, and clones share it.
#[derive(Clone, Default)]
pub struct Kernel(Arc<Mutex<Table>>);

#[derive(Default)]
struct Table {
    /// With `None`, the timers run in real time.
    time: Option<Instant>,
    rules: Option<(LeaseDurations, Secret)>,
    carried: Epochs,
    long: BTreeSet<IpAddr>,
    /// When each slot's normal and long timer expire.
    armed: BTreeMap<u32, [Instant; 2]>,
    granted: Option<u32>,
    /// How much later than intended a timer expires.
    lag: Duration,
}

impl Kernel {
    /// Stops the real clock, and sets this time.
    pub fn set_time(&self, now: Instant) {
        self.0.lock().time = Some(now);
    }

    /// Makes the timers slow, as by a drifting clock. The agent cannot see that, because it reads
    /// the same clock.
    pub fn set_timer_lag(&self, lag: Duration) {
        self.0.lock().lag = lag;
    }

    /// The IPs that pass while a lease is valid.
    pub fn carried_ips(&self) -> Vec<IpAddr> {
        self.0.lock().carried.keys().copied().collect()
    }

    /// The rest of the valid lease.
    pub fn lease_left(&self) -> Option<Duration> {
        let now = self.now();
        let table = self.0.lock();
        let [end, _] = *table.armed.get(&table.granted?)?;
        (end + table.lag).checked_duration_since(now)
    }

    /// The IPs that pass under a valid long lease.
    pub fn long_leased_ips(&self) -> Vec<IpAddr> {
        let now = self.now();
        let table = self.0.lock();
        let timers = table.granted.and_then(|slot| table.armed.get(&slot));
        let is_valid = timers.is_some_and(|[_, end]| now <= *end + table.lag);

        let long = table.long.iter().copied();
        long.filter(|ip| is_valid && table.carried.contains_key(ip))
            .collect()
    }

    pub(in crate::egress) fn open_fence(&self) -> io::Result<Fence> {
        let leases = Leases::from_slots(Box::new(self.clone()))?;
        let table = self.0.lock();
        Ok(Fence::inherit(
            leases,
            table.carried.clone(),
            table.long.clone(),
        ))
    }

    pub(in crate::egress) fn commit(
        &self,
        DesiredFence {
            serial,
            carried,
            long,
            lengths,
            ..
        }: DesiredFence,
    ) -> Option<CommittedFence> {
        let mut table = self.0.lock();
        let lengths = lengths?;
        let (previous, mut secret) = table.rules.unwrap_or((lengths, Secret::default()));
        secret[0] = secret[0].wrapping_add((previous != lengths).into());
        table.rules = Some((lengths, secret));
        table.carried = carried;
        table.long = long;
        Some(CommittedFence {
            serial,
            lengths,
            secret,
        })
    }
}

impl Slots for Kernel {
    fn now(&self) -> Instant {
        self.0.lock().time.unwrap_or_else(Instant::now)
    }

    fn send_command(&mut self, secret: &Secret, command: Command, slot: u32) -> io::Result<()> {
        let is_leased = self.lease_left().is_some();
        let now = self.now();
        let mut table = self.0.lock();
        let Some((lengths, _)) = table.rules.filter(|(_, known)| known == secret) else {
            return Ok(());
        };
        let timers = match command {
            Command::Arm => lengths.timers(false),
            Command::ArmForRestart => lengths.timers(true),
            Command::Extend if !is_leased => return Ok(()),
            Command::Grant | Command::Extend => {
                table.granted = Some(slot);
                return Ok(());
            }
        };
        table.granted.take_if(|granted| *granted == slot);
        table.armed.insert(slot, timers.map(|length| now + length));
        Ok(())
    }

    fn read_slots(&self) -> io::Result<([Timers; 2], Vec<u32>)> {
        let now = self.now();
        let table = self.0.lock();
        let timers = [0, 1].map(|timer: usize| {
            let armed = table.armed.iter();
            armed
                .filter_map(|(slot, ends)| Some((*slot, ends[timer].checked_duration_since(now)?)))
                .collect()
        });
        Ok((timers, table.granted.into_iter().collect()))
    }
}
