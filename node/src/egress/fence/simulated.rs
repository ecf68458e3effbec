//! An in-memory model of the fence's nftables table, for simulated agents.

use std::collections::BTreeMap;
use std::io;
use std::sync::mpsc::{Receiver, channel};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};

use super::Fence;
use super::leases::{Leases, Slots};
use super::rules::{Command, Epochs, Lengths, Secret};
use super::writer::{Wanted, Written};

pub struct Kernel {
    table: SharedTable,
    requests: Receiver<Option<Wanted>>,
    results: UnboundedSender<io::Result<Written>>,
}

#[derive(Clone, Default)]
struct SharedTable(Arc<Mutex<Table>>);

#[derive(Default)]
struct Table {
    rules: Option<(Lengths, Secret)>,
    /// When each slot's timer expires.
    armed: BTreeMap<u32, Instant>,
    granted: Option<u32>,
}

impl Kernel {
    /// Returns it with what [`Fence::open`] returns on a Node that has just booted.
    pub fn boot() -> io::Result<(Kernel, Fence, UnboundedReceiver<io::Result<Written>>)> {
        let ((writer, requests), (results, written)) = (channel(), unbounded_channel());
        let table = SharedTable::default();
        let wanted = Wanted { serial: 0, carried: Epochs::new(), lengths: None, keeps_inherited: false };
        let leases = Leases::of(Box::new(table.clone()))?;
        let fence = Fence { leases, writer, wanted, written: None, open: Epochs::new() };
        Ok((Kernel { table, requests, results }, fence, written))
    }

    /// Commits the transactions that the fence has asked for.
    pub fn commit(&mut self) {
        let Some(Wanted { serial, lengths: Some(lengths), .. }) = self.requests.try_iter().flatten().last() else {
            return;
        };
        let mut table = self.table.lock();
        let secret = table.rules.filter(|(then, _)| *then == lengths).map_or_else(rand::random, |(_, secret)| secret);
        table.rules = Some((lengths, secret));
        drop(self.results.send(Ok(Written { serial, lengths, secret })));
    }
}

impl SharedTable {
    fn lock(&self) -> MutexGuard<'_, Table> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Slots for SharedTable {
    fn command(&mut self, secret: &Secret, command: Command, slot: u32) -> io::Result<()> {
        let (mut table, now) = (self.lock(), Instant::now());
        let Some((lengths, _)) = table.rules.filter(|(_, known)| known == secret) else { return Ok(()) };
        let is_leased = table.granted.and_then(|slot| table.armed.get(&slot)).is_some_and(|end| now < *end);
        let length = match command {
            Command::Arm => lengths.usual,
            Command::ArmForRestart => lengths.restart,
            Command::Extend if !is_leased => return Ok(()),
            Command::Grant | Command::Extend => {
                table.granted = Some(slot);
                return Ok(());
            }
        };
        table.granted.take_if(|granted| *granted == slot);
        table.armed.insert(slot, now + length);
        Ok(())
    }

    fn read(&self) -> io::Result<(BTreeMap<u32, Duration>, Vec<u32>)> {
        let (table, now) = (self.lock(), Instant::now());
        let armed = table.armed.iter().filter_map(|(slot, end)| Some((*slot, end.checked_duration_since(now)?)));
        Ok((armed.collect(), table.granted.into_iter().collect()))
    }
}
