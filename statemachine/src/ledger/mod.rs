//! The ledger: its rows, their indexes, and the single function that changes both.
//!
//! `statemachine/spec` specifies each command, and comments cite its rules by number. This file
//! applies an entry. The other modules, from the commands down to the rows:
//!
//! - commands: `pools`, `reservations`, `release`, `grants`, `pods`, `lost`, `egresses`, `nodes`,
//!   `settings`, `sweep`, `observe`, `adopt`, `agents`, `attachments`, `networks`, `sessions`,
//!   `witnesses`, `exclusions`, `ports`, `withheld`, `running`, `address_conflict`, `ipam_claims`,
//!   `set_aside`, `records`, `retained_pods`, `reported`, `floating`, `floating_plan`,
//!   `floating_allocation`;
//! - reconciliation: `work` applies what `plan` and `retention` decide, `waiting` retries pending
//!   requests, and `inheritance` passes a deleted pool's addresses to its successor;
//! - allocation: `tenants` filters the pools, `returning` and `search` find addresses, `holding`
//!   allocates and releases them, `remembered` knows whose they were, and `quarantine` keeps a
//!   floating IP in its Namespace;
//! - time: `time_in_doubt` postpones the periods that began while the time lagged;
//! - rows: `state` writes them, updates the `derived` indexes, and can roll both back;
//! - queries: `ip_state`, `preview`, `views`, `blocks`, `identities`, `check`.

mod address_conflict;
mod adopt;
mod agents;
mod attachments;
mod awaited_agents;
mod blocks;
mod check;
mod derived;
mod egresses;
mod exclusions;
mod floating;
mod floating_allocation;
mod floating_history;
mod floating_plan;
mod grants;
mod holding;
mod identities;
mod inheritance;
mod ip_state;
mod ipam_claims;
mod lost;
mod networks;
mod nodes;
mod observe;
mod outcomes;
mod plan;
mod pods;
mod pool_growth;
mod pools;
mod ports;
mod preview;
mod quarantine;
mod records;
mod rejections;
mod release;
mod remembered;
mod reported;
mod reservations;
mod retained_pods;
mod retention;
mod returning;
mod running;
mod search;
mod sessions;
mod set_aside;
mod settings;
mod state;
mod sweep;
mod tenants;
mod time_in_doubt;
mod views;
mod waiting;
mod withheld;
mod witnesses;
mod work;

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use crate::change::{Cause, Change, Event};
use crate::command::ReservationId;
use crate::entry::{Action, Command, Entry};
use crate::object::Source;
use crate::outcome::{Note, Outcome, Rejection};
use crate::row::{Clock, DisplacedRow, RememberedRow};
use crate::rules::{self, Rules};
use crate::scheduler::Scheduler;
use crate::settings::Policy;
use crate::stamp::Stamp;
use crate::time_note::TimeNote;
use crate::{Key, Millis, Name, PoolId, Revision, Row, Tables};

use derived::bindings::Ordinal;
use derived::holders::{Holders, OwnerKey};
use derived::spaces::Spaces;
use derived::waiters::Waiters;
use derived::{Deadline, Derive, Derived};
use state::State;

pub use blocks::{Block, blocks};
pub use check::Violation;
pub use identities::Held;
pub use ip_state::{IpState, SetAsideIp, Strength};
pub use plan::Needed;
pub use records::RecordVerdict;
pub use views::{Holding, Usage};

/// An entry with commands moves the ledger's time forward by this at most (R1.7). A leader that
/// finds the ledger further behind, and trusts its own clock, first proposes empty entries.
pub const TIME_STEP_MAX: Millis = 60 * 60 * 1000;

/// The state machine. Equal logs make equal ledgers.
#[derive(Clone, Debug, Default)]
pub struct Ledger {
    state: State,
    now: EntryContext,
    changes: Vec<Change>,
    /// The notes on addresses that the current command allocated: R4.17.
    address_notes: Vec<(OwnerKey, IpAddr, Note)>,
    /// For each Node, the latest command of the entry that changed it, its session or its
    /// exclusions: R11.23.
    node_causes: BTreeMap<Name, Cause>,
    /// The latest entry may have left work to the next.
    has_unfinished_work: bool,
    deferred_work: DeferredWork,
}

/// Work that began before a preview. It is skipped, so that the preview shows only the effects of
/// its own command.
#[derive(Clone, Debug, Default)]
struct DeferredWork {
    reservations: BTreeSet<ReservationId>,
    pools: BTreeSet<PoolId>,
}

/// The entry being applied: its clock, the cause of its next changes, and its budget use.
#[derive(Clone, Debug)]
struct EntryContext {
    revision: Revision,
    index: u64,
    time: Millis,
    placements: Revision,
    rules: Rules,
    cause: Cause,
    /// The cost of this entry's work so far, mostly one unit for each change: R18.2.
    budget_used: u64,
}

impl Default for EntryContext {
    fn default() -> EntryContext {
        let Clock {
            revision,
            time,
            placements,
            rules,
        } = Clock::default();
        EntryContext {
            revision,
            index: 0,
            time,
            placements,
            rules,
            cause: Cause::Deadline,
            budget_used: 0,
        }
    }
}

/// The result of applying one entry.
#[derive(Clone, Debug, Default)]
pub struct Applied {
    /// One for each command, in order.
    pub outcomes: Vec<Result<Outcome, Rejection>>,
    /// The changes, by ascending revision, without gaps.
    pub changes: Vec<Change>,
    /// The keys of the rows that were put or removed. [`Tables::row`] returns each one's new value.
    pub touched: BTreeSet<Key>,
    /// The touched keys that had no row before the entry.
    pub fresh: BTreeSet<Key>,
}

/// A row that is invalid in a ledger.
#[derive(Debug, thiserror::Error)]
#[error("row {key:?}: {why}")]
pub struct BadRow {
    /// The row's key.
    pub key: Key,
    /// The reason.
    pub why: String,
}

impl Ledger {
    /// An empty ledger, at revision 0.
    pub fn new() -> Ledger {
        Ledger::default()
    }

    /// The ledger that has these rows. All that is derived from rows is recomputed.
    pub fn from_rows(rows: impl IntoIterator<Item = (Key, Row)>) -> Result<Ledger, BadRow> {
        let mut ledger = Ledger::new();
        ledger.state.scheduler_mut().defer_rings();
        let restored = rows
            .into_iter()
            .try_for_each(|(key, row)| ledger.state.restore_row(key, row));
        restored.map_err(|key| BadRow {
            key,
            why: "its value is of another kind".to_owned(),
        })?;
        ledger.state.scheduler_mut().build_deferred_rings();

        for pool in ledger.spaces().pools_with_retired_addresses() {
            let retired = ledger.tables().retired().get(pool);
            let in_retired = |address: &IpAddr| {
                retired.is_some_and(|row| row.ranges.iter().any(|r| r.contains(*address)))
            };
            if let Some(address) = ledger
                .spaces()
                .retired_addresses(pool)
                .find(|address| !in_retired(address))
            {
                return Err(BadRow {
                    key: Key::Grant(address),
                    why: format!("{pool} has no such address"),
                });
            }
        }
        ledger.begin_entry(0, 0);
        // Only a trial shows whether a new scheduler has anything to move.
        let mut trial = ledger.scheduler().clone();
        let is_behind = !trial.place(1).is_empty() || !trial.recompute(1).is_empty();
        ledger.has_unfinished_work = ledger.has_work() || is_behind;
        Ok(ledger)
    }

    /// Applies one entry: R1.1. That cannot fail: a refusal is the outcome of its command.
    pub fn apply(&mut self, entry: &Entry) -> Applied {
        self.begin_entry(entry.index, entry.proposed_at);
        if entry.commands.is_empty() && rules::empty_entry_takes_any_time(self.now.rules) {
            self.now.time = self.now.time.max(entry.proposed_at);
        }
        if rules::notes_time_in_doubt(self.now.rules)
            && let Some(note) = TimeNote::from_commands(&entry.commands)
        {
            self.apply_time_note(note, entry.proposed_at);
        }
        self.process_due_deadlines();
        let mut outcomes = Vec::with_capacity(entry.commands.len());
        for command in &entry.commands {
            outcomes.push(self.apply_command(entry.term, command));
            self.state.commit();
        }
        self.finish_entry();
        let touched = self.state.take_touched_keys();
        let fresh = self.state.take_created_keys();
        #[cfg(debug_assertions)]
        self.assert_touched_rows_valid(&touched);
        Applied {
            outcomes,
            changes: std::mem::take(&mut self.changes),
            touched,
            fresh,
        }
    }

    /// All rows, for reading.
    pub fn tables(&self) -> &Tables {
        self.state.tables()
    }

    /// When an entry should be applied even if nobody has a command: at the next deadline (R1.8).
    /// It is 0, which means at once, if the latest entry may have left work to the next.
    pub fn next_deadline(&self) -> Option<Millis> {
        if self.has_unfinished_work {
            return Some(0);
        }
        self.derived().deadlines.first().map(|(time, _)| time)
    }

    /// Begins an entry where the one before it ended: R1.6, R1.7.
    fn begin_entry(&mut self, index: u64, proposed_at: Millis) {
        let clock = self.tables().clock();
        let Clock {
            revision,
            time,
            placements,
            rules,
        } = clock;
        let farthest = if clock == Clock::default() {
            Millis::MAX
        } else {
            time.saturating_add(TIME_STEP_MAX)
        };
        let time = time.max(proposed_at.min(farthest));
        self.now = EntryContext {
            revision,
            index,
            time,
            placements,
            rules,
            cause: Cause::Deadline,
            budget_used: 0,
        };
        self.node_causes.clear();
    }

    /// Ends an entry: places egress IPs (R11.17, R11.30) and stores the clock (R15.11).
    fn finish_entry(&mut self) {
        self.place_at_entry_end();
        let EntryContext {
            revision,
            time,
            placements,
            rules,
            ..
        } = self.now;
        let clock = Clock {
            revision,
            time,
            placements,
            rules,
        };
        if clock != self.tables().clock() {
            self.put((), clock);
        }
        self.state.commit();
        // The next entry finds out whether work is left. Doing so here would mean retrying every
        // waiter.
        self.has_unfinished_work = !self.has_budget() || self.scheduler().is_behind();
    }

    /// Processes expired deadlines in time order, while budget remains: R1.8, R1.9, R18.8.
    fn process_due_deadlines(&mut self) {
        while self.has_budget() {
            let first = self
                .derived()
                .deadlines
                .first()
                .filter(|(time, _)| *time <= self.now.time);
            let Some((_, deadline)) = first else { break };
            self.now.cause = Cause::Deadline;
            match deadline {
                Deadline::Retention(id, ordinal) => self.end_retention(&id, ordinal),
                Deadline::CoolDown(address) => self.expire_cool_down(address),
                Deadline::LostPods(address) => self.expire_lost_pods(address),
                Deadline::Attachments(node) => self.end_first_attachment(&node),
                Deadline::Remembered(address) => self.expire_row::<RememberedRow>(&address),
                Deadline::Displaced(id) => self.expire_row::<DisplacedRow>(&id),
            }
            self.run_pending_work();
            self.state.commit();
        }
        self.run_pending_work();
        self.state.commit();
    }

    /// Deletes a row without an event: R28.5.
    fn expire_row<R: Derive>(&mut self, key: &R::Key) {
        self.remove::<R>(key);
        self.now.budget_used += 1;
    }

    fn has_budget(&self) -> bool {
        self.now.budget_used < self.entry_budget()
    }

    fn budget_left(&self) -> u64 {
        self.entry_budget().saturating_sub(self.now.budget_used)
    }

    /// The budget that bounds the work of one entry: R18.1.
    fn entry_budget(&self) -> u64 {
        u64::from(self.tables().settings().entry_changes)
    }

    /// Applies one command and its side effects, or rolls it all back: R1.2, R1.5, R1.10, R18.4,
    /// R18.5.
    fn apply_command(&mut self, term: u64, command: &Command) -> Result<Outcome, Rejection> {
        if needs_placement_pass(&command.action) {
            self.place_entry_changes();
        }
        if let Some(meant) = command.only_in_term.filter(|meant| *meant != term) {
            return Err(Rejection::StaleTerm { meant, term });
        }
        rules::gate(&command.action, self.now.rules)?;
        let mark = self.state.savepoint();
        let before = self.now.clone();
        let changes = self.changes.len();
        self.address_notes.clear();
        self.now.cause = command_cause(command);
        let mut outcome = match self.dispatch_action(&command.source, &command.action) {
            Ok(outcome) => outcome,
            Err(rejection) => {
                self.state.roll_back(mark);
                self.now = before;
                self.changes.truncate(changes);
                return Err(rejection);
            }
        };
        if self.now.revision != before.revision {
            self.run_pending_work();
        }
        self.fill_outcome(&command.action, changes, &mut outcome);
        outcome.revision = self.now.revision;
        outcome.changed = self.now.revision != before.revision;
        Ok(outcome)
    }

    /// Handlers that do not take `source` are open to every source: R1.13.
    fn dispatch_action(&mut self, source: &Source, action: &Action) -> Result<Outcome, Rejection> {
        self.check_action_allowed(action)?;
        match action {
            Action::PutPool {
                put,
                exclude,
                options,
            } => self.declare_pool(source, put, exclude, options),
            Action::DeletePool(delete) => self.delete_pool(source, delete),
            Action::Reserve(reserve) => self.reserve(source, reserve),
            Action::ReleaseReservation(release) => self.release_reservation(source, release),
            Action::ReleaseRetained(release) => self.release_retained(release),
            Action::Grant(grant) => self.grant_and_record_running(source, grant),
            Action::ReleaseGrant(release) => self.release_grant(source, release),
            Action::PutEgress { put, is_zonal } => self.put_egress(source, put, *is_zonal),
            Action::DeleteEgress(delete) => self.delete_egress(source, delete),
            Action::PutNode { put, addresses } => self.declare_node(source, put, addresses),
            Action::DeleteNode(delete) => self.delete_node(source, delete),
            Action::Drain(drain) => self.drain(drain),
            Action::Undrain(undrain) => self.undrain(undrain),
            Action::Pin(pin) => self.pin(pin),
            Action::Unpin(unpin) => self.unpin(unpin),
            Action::Rebalance(rebalance) => self.rebalance(rebalance),
            Action::PutSettings(put) => self.put_settings(put),
            Action::Sweep(sweep) => self.sweep(source, sweep),
            Action::Observe(observe) => self.apply_observation(observe),
            Action::Adopt(adopt) => self.adopt(source, adopt),
            Action::RaiseRules(raise) => self.raise_rules(raise),
            Action::Fence(fence) => self.fence_node(fence),
            Action::LosePod(lose) => self.handle_lost_pod(lose),
            Action::PutAgent(put) => self.put_agent(put),
            Action::DeleteAgent(delete) => self.delete_agent(delete),
            Action::Attach(attach) => self.attach(source, attach),
            Action::AttachClaim(attach) => self.attach_claim(attach),
            Action::Detach(detach) => self.detach(detach),
            Action::PutSessions(put) => self.put_sessions(put),
            Action::PutWitnesses(put) => self.put_witnesses(put),
            Action::PutExclusions(put) => self.put_exclusions(put),
            Action::PutPorts(put) => self.put_ports(put),
            Action::Decline(decline) => self.handle_address_conflict(decline),
            Action::SetAside(reason, items) => self.set_addresses_aside(items, *reason),
            Action::Confirm(addresses) => self.confirm_addresses(addresses),
            Action::PutAllocationOrder(order) => Ok(self.put_allocation_order(*order)),
            Action::ReleaseSetAside(addresses) => self.release_set_aside(addresses),
            Action::AttachRetained(attach) => self.attach_retained(source, attach),
            Action::Float(float) => self.float_pod(source, float),
            Action::RetainPod(retain) => self.retain_pod(retain),
            Action::Withhold(withhold) => self.withhold(withhold),
        }
    }

    /// Resumes unfinished work and retries waiters while there is budget: R18.9, R18.10, R18.11,
    /// R8.8.
    fn run_pending_work(&mut self) {
        while self.has_budget() {
            let derived = self.derived();
            let left_alone = &self.deferred_work;
            let reservation = derived
                .pending
                .iter()
                .find(|(_, id)| !left_alone.reservations.contains(id));
            let pool = derived
                .pool_works
                .iter()
                .find(|(_, pool)| !left_alone.pools.contains(pool));
            if let Some((_, id)) = reservation.cloned() {
                self.continue_work(&id);
            } else if let Some((_, pool)) = pool.cloned() {
                self.continue_pool_work(&pool);
            } else if self.is_adopting() || !self.retry_next_waiter() {
                break;
            }
        }
    }

    /// Makes one change, which takes the next revision: R1.3, R1.4, R15.1.
    fn emit(&mut self, event: Event) -> Stamp {
        self.now.revision += 1;
        self.now.budget_used += 1;
        let EntryContext {
            revision,
            index,
            time,
            ..
        } = self.now;
        self.changes.push(Change {
            revision,
            index,
            at: time,
            cause: self.now.cause.clone(),
            event,
        });
        Stamp {
            revision,
            index,
            at: time,
        }
    }

    fn policy(&self) -> Policy {
        self.tables().settings().policy
    }

    fn derived(&self) -> &Derived {
        self.state.derived()
    }

    fn spaces(&self) -> &Spaces {
        &self.derived().spaces
    }

    fn holders(&self) -> &Holders {
        &self.derived().holders
    }

    fn find_binding_by_uid(&self, uid: &str) -> Option<Ordinal> {
        self.derived().bindings.by_uid(self.tables(), uid)
    }

    fn find_binding_by_name(&self, namespace: &str, name: &str) -> Option<Ordinal> {
        self.derived()
            .bindings
            .by_name(self.tables(), namespace, name)
    }

    fn waiters(&self) -> &Waiters {
        &self.derived().waiters
    }

    fn scheduler(&self) -> &Scheduler {
        &self.derived().scheduler
    }

    fn put<R: Derive>(&mut self, key: R::Key, row: R) {
        self.state.put(key, row);
    }

    fn remove<R: Derive>(&mut self, key: &R::Key) -> Option<R> {
        self.state.remove(key)
    }
}

/// Whether a placement pass comes before a command, so that it sees all addresses where they
/// belong: R11.18.
fn needs_placement_pass(action: &Action) -> bool {
    matches!(
        action,
        Action::Drain(_)
            | Action::Undrain(_)
            | Action::Pin(_)
            | Action::Unpin(_)
            | Action::Rebalance(_)
            | Action::PutSettings(_)
            | Action::Adopt(crate::adopt::Adopt::Held(_))
    )
}

/// Identifies the command, its object and its source in the changes that it causes: R15.4.
fn command_cause(command: &Command) -> Cause {
    let Command { action, source, .. } = command;
    Cause::Command {
        name: action.name().into(),
        object: action.object_name().into(),
        source: source.to_string().into(),
    }
}
