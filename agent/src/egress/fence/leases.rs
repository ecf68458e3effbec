//! Arms and grants leases with command frames, and reads their state back from the kernel.

use std::collections::BTreeMap;
use std::io;
use std::time::{Duration, Instant};

use tracing::debug;

use super::rules::{ARMED_LONG, Command, SLOTS, Secret, TABLE};
use crate::netlink::frames::FrameSocket;
use crate::netlink::nft;
use crate::netlink::socket::Netlink;

/// The kernel rounds a timeout up to its next tick.
const KERNEL_TICK: Duration = Duration::from_millis(20);

/// One arming of a slot.
#[derive(Clone, Copy)]
struct Arming {
    /// Identifies the arming in heartbeats. Keys ascend.
    key: u32,
    at: Instant,
    length: Duration,
    is_for_restart: bool,
}

/// The remaining time of each armed slot.
pub type Timers = BTreeMap<u32, Duration>;

/// The sets `armed`, `armed-long` and `granted`.
pub trait Slots: Send {
    /// The clock of the kernel's timers.
    fn now(&self) -> Instant;
    fn send_command(&mut self, secret: &Secret, command: Command, slot: u32) -> io::Result<()>;
    /// Returns the normal and the long timers, and the granted slots.
    fn read_slots(&self) -> io::Result<([Timers; 2], Vec<u32>)>;
}

struct Nftables {
    socket: FrameSocket,
    netlink: Netlink,
}

impl Slots for Nftables {
    fn now(&self) -> Instant {
        Instant::now()
    }

    fn send_command(&mut self, secret: &Secret, command: Command, slot: u32) -> io::Result<()> {
        self.socket.send([0; 6], &command.to_frame(secret, slot))
    }

    fn read_slots(&self) -> io::Result<([Timers; 2], Vec<u32>)> {
        let read = |set| nft::look_up_elements(&self.netlink, TABLE, set, SLOTS);
        let timers = [read("armed")?, read(ARMED_LONG)?];
        Ok((timers, read("granted")?.into_keys().collect()))
    }
}

pub struct Leases {
    slots: Box<dyn Slots>,
    /// The armings by slot. Arming a slot again replaces its key, so a grant matches only its own
    /// arming.
    armings: BTreeMap<u32, Arming>,
    last_key: u32,
    /// The slots that have a grant, and about when the last of them expires.
    granted: Vec<u32>,
    end: Option<Instant>,
    long_end: Option<Instant>,
}

impl Leases {
    pub fn open() -> io::Result<Leases> {
        Leases::from_slots(Box::new(Nftables {
            socket: FrameSocket::open("lo")?,
            netlink: Netlink::open_netfilter()?,
        }))
    }

    pub fn from_slots(slots: Box<dyn Slots>) -> io::Result<Leases> {
        let mut leases = Leases {
            slots,
            armings: BTreeMap::new(),
            last_key: 0,
            granted: vec![],
            end: None,
            long_end: None,
        };
        leases.read_timers()?;
        Ok(leases)
    }

    /// The approximate expiry of the current lease. Safety never depends on it, only on the
    /// kernel's timer.
    pub fn end(&self) -> Option<Instant> {
        self.end
    }

    /// The same for the long lease.
    pub fn long_end(&self) -> Option<Instant> {
        self.long_end
    }

    /// Starts the timer of a lease that lets nothing through yet, and returns its key.
    pub fn arm(
        &mut self,
        secret: &Secret,
        lengths @ [length, _]: [Duration; 2],
        is_for_restart: bool,
    ) -> io::Result<u32> {
        // A burst of reports shares an arming, or it would use up the slots before the first answer
        // comes.
        let is_recent = |arming: &&Arming| self.slots.now() - arming.at < length / 12;
        let mut alike = self
            .armings
            .values()
            .filter(|arming| arming.length == length && arming.is_for_restart == is_for_restart);
        if let Some(recent) = alike.find(is_recent) {
            return Ok(recent.key);
        }

        let slot = self.choose_slot();
        let at = self.slots.now();
        let command = if is_for_restart {
            Command::ArmForRestart
        } else {
            Command::Arm
        };

        // The response to the slot's previous heartbeat must not grant the new timer, even if a
        // step below fails.
        self.armings.remove(&slot);
        self.slots.send_command(secret, command, slot)?;

        // A longer timer, or a grant that is left over, would give a lease for which the leader
        // does not wait.
        let has_timers = self
            .read_timers()?
            .iter()
            .zip(lengths)
            .all(|(timers, length)| {
                timers
                    .get(&slot)
                    .is_some_and(|left| *left <= length + KERNEL_TICK)
            });
        if !has_timers || self.granted.contains(&slot) {
            return Err(io::Error::other("the kernel has not armed the lease"));
        }

        self.last_key = self.last_key.wrapping_add(1).max(1);
        self.armings.insert(
            slot,
            Arming {
                key: self.last_key,
                at,
                length,
                is_for_restart,
            },
        );
        Ok(self.last_key)
    }

    /// The slot to arm next: an unused one, or else the oldest, with those for a restart last. It
    /// skips granted slots, because arming a slot revokes its grant.
    fn choose_slot(&self) -> u32 {
        let age = |slot: &u32| {
            self.armings
                .get(slot)
                .map(|arming| (arming.is_for_restart, arming.key))
        };
        SLOTS
            .filter(|slot| !self.granted.contains(slot))
            .min_by_key(age)
            .unwrap_or_default()
    }

    /// Sends `Grant` or `Extend` for an arming. Returns whether that lease or a later one is now
    /// the only one.
    pub fn grant(&mut self, secret: &Secret, command: Command, key: u32) -> io::Result<bool> {
        // A slot that was armed again has another key, because its timer started after the answered
        // heartbeat.
        let found = self.armings.iter().find(|(_, arming)| arming.key == key);
        let Some((&slot, &arming)) = found else {
            debug!(
                key,
                "not activating the lease: its arming has been replaced"
            );
            return Ok(false);
        };

        // A late answer must not shorten the lease.
        if let [granted] = self.granted[..]
            && let Some(current) = self.armings.get(&granted)
            && current.length == arming.length
            && current.at > arming.at
        {
            return Ok(true);
        }

        // A command frame has no response, so only the sets show whether the kernel has executed
        // it.
        self.slots.send_command(secret, command, slot)?;
        self.read_timers()?;
        if self.granted != [slot] {
            debug!(key, slot, granted = ?self.granted, "the kernel has not activated the lease");
            return Ok(false);
        }
        Ok(true)
    }

    /// Asks the kernel whether a granted slot has a running normal timer, and a running long one.
    pub fn read_validity(&mut self) -> io::Result<[bool; 2]> {
        let timers = self.read_timers()?;
        Ok(timers.map(|armed| self.granted.iter().any(|slot| armed.contains_key(slot))))
    }

    /// Call after the rules were rewritten, which may have removed the timers.
    pub fn forget_armings(&mut self) -> io::Result<()> {
        self.armings.clear();
        self.read_timers().map(drop)
    }

    fn read_timers(&mut self) -> io::Result<[Timers; 2]> {
        let now = self.slots.now();
        let (timers, granted) = self.slots.read_slots()?;

        let [end, long_end] = timers.each_ref().map(|armed| {
            granted
                .iter()
                .filter_map(|slot| now.checked_add(*armed.get(slot)?))
                .max()
        });
        self.granted = granted;
        self.end = end.or(self.end.map(|end| end.min(now)));
        self.long_end = long_end;
        Ok(timers)
    }
}
