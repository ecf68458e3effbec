//! A naive ledger: rows in plain maps and no index, written from `spec/` rule by rule. Its
//! functions cite the rules that they implement.
//!
//! It is slow on purpose, and pools are small here. It shares with the crate only the types of its
//! rows, the arithmetic of ranges, fingerprints, and `Selector::matches`.

mod adopt;
mod attachment;
mod budget;
mod conflict;
mod egress;
mod exclusion;
mod floating;
mod grant;
mod inheritance;
mod lost;
mod network;
mod node;
mod order;
mod outcome;
mod placement;
mod plan;
mod pool;
mod ports;
mod reservation;
mod returning;
mod search;
mod session;
mod tenants;
mod time;
mod usable;
mod witness;

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use holdfast_statemachine::address_user::{AddressUser, NamedAddresses, UserKind};
use holdfast_statemachine::adopt::Adopt;
use holdfast_statemachine::attachment::{AgentRow, AttachmentId, AttachmentRow};
use holdfast_statemachine::command::{ObjectId, ReservationId};
use holdfast_statemachine::floating::FloatingRow;
use holdfast_statemachine::outcome::Note;
use holdfast_statemachine::ports::PortsRow;
use holdfast_statemachine::row::{
    AdoptionRow, AllocationOrder, Clock, ConfirmedRow, CoolingRow, DisplacedRow, EgressRest,
    EgressRow, EgressSpread, GrantRow, Holder, IdentityRow, LostRow, NodeAddresses, NodeRow,
    OrdinalRow, PlacementRow, PoolExclusions, PoolOptions, PoolRow, PoolUse, PoolWork,
    RememberedRow, ReservationRow, RetiredRow, RunningRow, SetAsideReason, Settings, Stamp,
};
use holdfast_statemachine::session::{ExclusionRow, Liveness, Session};
use holdfast_statemachine::witness::Witnesses;
use holdfast_statemachine::{
    Action, Cause, Change, Command, Entry, Event, Key, Millis, Name, Outcome, PoolId, Rejection,
    Row, Source,
};

use crate::machine::{Answer, Machine};
pub use outcome::malformed;
pub use search::same_owner;

/// The outcome of a command, before its consequences.
type Verdict = Result<Outcome, Rejection>;

/// The naive ledger.
#[derive(Clone, Debug, Default)]
pub struct Model {
    clock: Clock,
    /// `None` until they are changed: R15.11.
    changed_settings: Option<Settings>,
    pools: BTreeMap<PoolId, PoolRow>,
    uses: BTreeMap<PoolId, PoolUse>,
    retired: BTreeMap<PoolId, RetiredRow>,
    grants: BTreeMap<IpAddr, GrantRow>,
    cooling: BTreeMap<IpAddr, CoolingRow>,
    reservations: BTreeMap<ReservationId, ReservationRow>,
    ordinals: BTreeMap<(ReservationId, u32), OrdinalRow>,
    egresses: BTreeMap<Name, EgressRow>,
    rests: BTreeMap<Name, EgressRest>,
    placements: BTreeMap<IpAddr, PlacementRow>,
    nodes: BTreeMap<Name, NodeRow>,
    adoption: Option<AdoptionRow>,
    pool_works: BTreeMap<PoolId, PoolWork>,
    lost: BTreeMap<IpAddr, LostRow>,
    agents: BTreeMap<Name, AgentRow>,
    attachments: BTreeMap<AttachmentId, AttachmentRow>,
    /// `None` until it is changed: R22.3.
    liveness: Option<Liveness>,
    sessions: BTreeMap<Name, Session>,
    witnesses: Option<Witnesses>,
    exclusions: BTreeMap<Name, ExclusionRow>,
    ports: BTreeMap<IpAddr, PortsRow>,
    pool_exclusions: BTreeMap<PoolId, PoolExclusions>,
    node_addresses: BTreeMap<Name, NodeAddresses>,
    running: BTreeMap<(ReservationId, u32), RunningRow>,
    spreads: BTreeSet<Name>,
    identities: BTreeMap<IpAddr, IdentityRow>,
    named: BTreeMap<AddressUser, NamedAddresses>,
    order: Option<AllocationOrder>,
    confirmed: BTreeSet<IpAddr>,
    pool_options: BTreeMap<PoolId, PoolOptions>,
    reasons: BTreeMap<IpAddr, SetAsideReason>,
    remembered: BTreeMap<IpAddr, RememberedRow>,
    displaced: BTreeMap<ReservationId, DisplacedRow>,
    floating: BTreeMap<Name, FloatingRow>,
    /// The log index of the entry being applied.
    index: u64,
    changes: Vec<Change>,
    /// What the entry spent of its budget so far: R18.2.
    spent: u64,
    /// For each Node, the latest command of the entry that changed or deleted it: R11.23.
    node_causes: BTreeMap<Name, Cause>,
    cause: Option<Cause>,
    source: Option<Source>,
    /// Notes on the addresses that the command being applied granted: R4.17.
    noted: Vec<(Holder, IpAddr, Note)>,
}

impl Machine for Model {
    fn empty() -> Model {
        Model::default()
    }

    /// Applies the deadlines, the pending work, the commands and the placement pass, in this order:
    /// R1.1, R15.5.
    fn apply(&mut self, entry: &Entry) -> Answer {
        self.index = entry.index;
        self.spent = 0;
        self.node_causes.clear();
        self.note_time(entry);
        self.clock.time = self.time_of(entry);
        self.cause = Some(Cause::Deadline);
        self.deadlines();
        self.consequences();
        let outcomes = entry
            .commands
            .iter()
            .map(|command| self.command(entry.term, command))
            .collect();
        self.place_for_the_entry();
        self.recompute_for_the_entry();
        (outcomes, std::mem::take(&mut self.changes))
    }

    /// The rows that the ledger must have in this state: R15.11, R15.9, R15.10.
    fn rows(&self) -> BTreeMap<Key, Row> {
        let mut rows = BTreeMap::new();
        if self.clock != Clock::default() {
            rows.insert(Key::Clock(()), Row::Clock(self.clock));
        }
        rows.extend(
            self.changed_settings
                .iter()
                .map(|r| (Key::Settings(()), Row::Settings(r.clone()))),
        );
        rows.extend(
            self.pools
                .iter()
                .map(|(k, r)| (Key::Pool(k.clone()), Row::Pool(r.clone()))),
        );
        rows.extend(
            self.uses
                .iter()
                .map(|(k, r)| (Key::PoolUse(k.clone()), Row::PoolUse(*r))),
        );
        rows.extend(
            self.retired
                .iter()
                .map(|(k, r)| (Key::Retired(k.clone()), Row::Retired(r.clone()))),
        );
        rows.extend(
            self.grants
                .iter()
                .map(|(k, r)| (Key::Grant(*k), Row::Grant(r.clone()))),
        );
        rows.extend(
            self.cooling
                .iter()
                .map(|(k, r)| (Key::Cooling(*k), Row::Cooling(r.clone()))),
        );
        rows.extend(
            self.reservations
                .iter()
                .map(|(k, r)| (Key::Reservation(k.clone()), Row::Reservation(r.clone()))),
        );
        rows.extend(
            self.ordinals
                .iter()
                .map(|(k, r)| (Key::Ordinal(k.clone()), Row::Ordinal(r.clone()))),
        );
        rows.extend(
            self.egresses
                .iter()
                .map(|(k, r)| (Key::Egress(k.clone()), Row::Egress(r.clone()))),
        );
        rows.extend(
            self.rests
                .iter()
                .map(|(k, r)| (Key::EgressRest(k.clone()), Row::EgressRest(r.clone()))),
        );
        rows.extend(
            self.placements
                .iter()
                .map(|(k, r)| (Key::Placement(*k), Row::Placement(r.clone()))),
        );
        rows.extend(
            self.nodes
                .iter()
                .map(|(k, r)| (Key::Node(k.clone()), Row::Node(r.clone()))),
        );
        rows.extend(
            self.adoption
                .iter()
                .map(|r| (Key::Adoption(()), Row::Adoption(r.clone()))),
        );
        rows.extend(
            self.pool_works
                .iter()
                .map(|(k, r)| (Key::PoolWork(k.clone()), Row::PoolWork(r.clone()))),
        );
        rows.extend(
            self.lost
                .iter()
                .map(|(k, r)| (Key::Lost(*k), Row::Lost(r.clone()))),
        );
        rows.extend(
            self.agents
                .iter()
                .map(|(k, r)| (Key::Agent(k.clone()), Row::Agent(r.clone()))),
        );
        rows.extend(
            self.attachments
                .iter()
                .map(|(k, r)| (Key::Attachment(k.clone()), Row::Attachment(r.clone()))),
        );
        rows.extend(self.liveness.map(|r| (Key::Liveness(()), Row::Liveness(r))));
        rows.extend(
            self.sessions
                .iter()
                .map(|(k, r)| (Key::Session(k.clone()), Row::Session(r.clone()))),
        );
        rows.extend(
            self.witnesses
                .iter()
                .map(|r| (Key::Witnesses(()), Row::Witnesses(r.clone()))),
        );
        rows.extend(
            self.exclusions
                .iter()
                .map(|(k, r)| (Key::Exclusion(k.clone()), Row::Exclusion(r.clone()))),
        );
        rows.extend(
            self.ports
                .iter()
                .map(|(k, r)| (Key::Ports(*k), Row::Ports(r.clone()))),
        );
        rows.extend(self.pool_exclusions.iter().map(|(k, r)| {
            (
                Key::PoolExclusions(k.clone()),
                Row::PoolExclusions(r.clone()),
            )
        }));
        rows.extend(
            self.node_addresses
                .iter()
                .map(|(k, r)| (Key::NodeAddresses(k.clone()), Row::NodeAddresses(r.clone()))),
        );
        rows.extend(
            self.running
                .iter()
                .map(|(k, r)| (Key::Running(k.clone()), Row::Running(r.clone()))),
        );
        rows.extend(self.spreads.iter().map(|k| {
            (
                Key::EgressSpread(k.clone()),
                Row::EgressSpread(EgressSpread::Zones),
            )
        }));
        rows.extend(
            self.identities
                .iter()
                .map(|(k, r)| (Key::Identity(*k), Row::Identity(r.clone()))),
        );
        rows.extend(self.named.iter().map(|(k, r)| {
            (
                Key::NamedAddresses(k.clone()),
                Row::NamedAddresses(r.clone()),
            )
        }));
        rows.extend(
            self.order
                .map(|r| (Key::DefaultOrder(()), Row::DefaultOrder(r))),
        );
        rows.extend(
            self.confirmed
                .iter()
                .map(|k| (Key::Confirmed(*k), Row::Confirmed(ConfirmedRow::default()))),
        );
        rows.extend(
            self.pool_options
                .clone()
                .into_iter()
                .map(|(k, r)| (Key::PoolOptions(k), Row::PoolOptions(r))),
        );
        rows.extend(
            self.reasons
                .clone()
                .into_iter()
                .map(|(k, r)| (Key::Reason(k), Row::Reason(r))),
        );
        rows.extend(
            self.remembered
                .clone()
                .into_iter()
                .map(|(k, r)| (Key::Remembered(k), Row::Remembered(r))),
        );
        rows.extend(
            self.displaced
                .clone()
                .into_iter()
                .map(|(k, r)| (Key::Displaced(k), Row::Displaced(r))),
        );
        rows.extend(
            self.floating
                .clone()
                .into_iter()
                .map(|(k, r)| (Key::Floating(k), Row::Floating(r))),
        );
        rows
    }

    fn rebuilt(&self) -> Model {
        Model::from_rows(self.rows())
    }
}

/// Whether a placement pass comes right after a command that changed anything: R11.19.
/// `put_settings` makes its own.
fn is_placed_after(action: &Action) -> bool {
    matches!(
        action,
        Action::Drain(_) | Action::Undrain(_) | Action::Pin(_) | Action::Rebalance(_)
    )
}

/// Whether a placement pass precedes this command: R11.18.
fn is_placed_before(action: &Action) -> bool {
    let also = matches!(
        action,
        Action::Unpin(_) | Action::PutSettings(_) | Action::Adopt(Adopt::Held(_))
    );
    also || is_placed_after(action)
}

impl Model {
    /// The model that has these rows.
    pub fn from_rows(rows: impl IntoIterator<Item = (Key, Row)>) -> Model {
        let mut model = Model::default();
        for (key, row) in rows {
            match (key, row) {
                (Key::Clock(()), Row::Clock(row)) => model.clock = row,
                (Key::Settings(()), Row::Settings(row)) => model.changed_settings = Some(row),
                (Key::Pool(key), Row::Pool(row)) => drop(model.pools.insert(key, row)),
                (Key::PoolUse(key), Row::PoolUse(row)) => drop(model.uses.insert(key, row)),
                (Key::Retired(key), Row::Retired(row)) => drop(model.retired.insert(key, row)),
                (Key::Grant(key), Row::Grant(row)) => drop(model.grants.insert(key, row)),
                (Key::Cooling(key), Row::Cooling(row)) => drop(model.cooling.insert(key, row)),
                (Key::Reservation(key), Row::Reservation(row)) => {
                    drop(model.reservations.insert(key, row));
                }
                (Key::Ordinal(key), Row::Ordinal(row)) => drop(model.ordinals.insert(key, row)),
                (Key::Egress(key), Row::Egress(row)) => drop(model.egresses.insert(key, row)),
                (Key::EgressRest(key), Row::EgressRest(row)) => drop(model.rests.insert(key, row)),
                (Key::Placement(key), Row::Placement(row)) => {
                    drop(model.placements.insert(key, row));
                }
                (Key::Node(key), Row::Node(row)) => drop(model.nodes.insert(key, row)),
                (Key::Adoption(()), Row::Adoption(row)) => model.adoption = Some(row),
                (Key::PoolWork(key), Row::PoolWork(row)) => drop(model.pool_works.insert(key, row)),
                (Key::Lost(key), Row::Lost(row)) => drop(model.lost.insert(key, row)),
                (Key::Agent(key), Row::Agent(row)) => drop(model.agents.insert(key, row)),
                (Key::Attachment(key), Row::Attachment(row)) => {
                    drop(model.attachments.insert(key, row));
                }
                (Key::Liveness(()), Row::Liveness(row)) => model.liveness = Some(row),
                (Key::Session(key), Row::Session(row)) => drop(model.sessions.insert(key, row)),
                (Key::Witnesses(()), Row::Witnesses(row)) => model.witnesses = Some(row),
                (Key::Ports(key), Row::Ports(row)) => drop(model.ports.insert(key, row)),
                (Key::Exclusion(key), Row::Exclusion(row)) => {
                    drop(model.exclusions.insert(key, row));
                }
                (Key::PoolExclusions(key), Row::PoolExclusions(row)) => {
                    drop(model.pool_exclusions.insert(key, row));
                }
                (Key::NodeAddresses(key), Row::NodeAddresses(row)) => {
                    drop(model.node_addresses.insert(key, row));
                }
                (Key::Running(key), Row::Running(row)) => drop(model.running.insert(key, row)),
                (Key::EgressSpread(key), Row::EgressSpread(EgressSpread::Zones)) => {
                    _ = model.spreads.insert(key);
                }
                (Key::Identity(key), Row::Identity(row)) => drop(model.identities.insert(key, row)),
                (Key::NamedAddresses(key), Row::NamedAddresses(row)) => {
                    drop(model.named.insert(key, row));
                }
                (Key::DefaultOrder(()), Row::DefaultOrder(row)) => model.order = Some(row),
                (Key::Confirmed(key), Row::Confirmed(_)) => _ = model.confirmed.insert(key),
                (Key::PoolOptions(key), Row::PoolOptions(row)) => {
                    _ = model.pool_options.insert(key, row);
                }
                (Key::Reason(key), Row::Reason(row)) => _ = model.reasons.insert(key, row),
                (Key::Remembered(key), Row::Remembered(row)) => {
                    _ = model.remembered.insert(key, row);
                }
                (Key::Floating(key), Row::Floating(row)) => _ = model.floating.insert(key, row),
                (Key::Displaced(key), Row::Displaced(row)) => _ = model.displaced.insert(key, row),
                (key, row) => panic!("{key:?} does not name {row:?}"),
            }
        }
        model
    }

    fn time(&self) -> Millis {
        self.clock.time
    }

    fn settings(&self) -> &Settings {
        self.changed_settings.as_ref().unwrap_or(&Settings::DEFAULT)
    }

    /// The ledger's time after an entry. It never goes back, and commands advance it by at most an
    /// hour: R1.6, R1.7.
    fn time_of(&self, entry: &Entry) -> Millis {
        if self.clock == Clock::default() {
            return entry.proposed_at;
        }
        if self.clock.rules >= 2 && entry.commands.is_empty() {
            return self.time().max(entry.proposed_at);
        }
        self.time()
            .max(entry.proposed_at.min(self.time().saturating_add(3_600_000)))
    }

    /// Applies one command and its pending work, or changes nothing: R1.2, R1.5, R1.10, R15.12,
    /// R18.4.
    fn command(&mut self, term: u64, command: &Command) -> Verdict {
        if is_placed_before(&command.action) {
            self.place_for_the_entry();
        }
        if let Some(meant) = command.only_in_term.filter(|meant| *meant != term) {
            return Err(Rejection::StaleTerm { meant, term });
        }
        let before = self.clone();
        self.cause = Some(outcome::cause(command));
        self.source = Some(command.source.clone());
        self.noted.clear();
        match self.act(&command.source, &command.action) {
            Ok(mut outcome) => {
                let acted = self.clock.revision > before.clock.revision;
                if acted && is_placed_after(&command.action) {
                    self.place();
                }
                if matches!(command.action, Action::Drain(_) | Action::Undrain(_)) {
                    outcome.moves = self.changes[before.changes.len()..]
                        .iter()
                        .filter_map(outcome::moved)
                        .collect();
                }
                let changed = self.clock.revision > before.clock.revision;
                if changed {
                    self.consequences();
                }
                let action = &command.action;
                match action {
                    Action::PutPool { put, .. } => {
                        outcome.notes.extend(self.note_retired(&put.pool));
                    }
                    Action::DeletePool(delete) if changed => {
                        outcome.notes.extend(self.note_retired(&delete.pool));
                    }
                    _ => {}
                }
                self.complete(action, &before, &mut outcome);
                outcome.notes.extend(self.notes_on_withheld(action));
                Ok(outcome)
            }
            Err(rejection) => {
                *self = before;
                Err(rejection)
            }
        }
    }

    fn act(&mut self, source: &Source, action: &Action) -> Verdict {
        self.refuse_below_version(action)?;
        self.refuse_in_adoption(action)?;
        match action {
            Action::PutPool {
                put,
                exclude,
                options,
            } => self.put_pool_excluding(source, put, exclude, options),
            Action::DeletePool(delete) => self.delete_pool(source, delete),
            Action::Reserve(reserve) => self.reserve(source, reserve),
            Action::ReleaseReservation(release) => self.release_reservation(source, release),
            Action::ReleaseRetained(release) => self.release_retained(release),
            Action::Grant(grant) => self.grant_running(source, grant),
            Action::ReleaseGrant(release) => self.release_grant(source, release),
            Action::PutEgress { put, is_zonal } => self.put_egress(source, put, *is_zonal),
            Action::DeleteEgress(delete) => self.delete_egress(source, delete),
            Action::PutNode { put, addresses } => self.put_node_at(source, put, addresses),
            Action::DeleteNode(delete) => self.delete_node(source, delete),
            Action::Drain(drain) => self.drain(drain),
            Action::Undrain(undrain) => self.undrain(undrain),
            Action::Pin(pin) => self.pin(pin),
            Action::Unpin(unpin) => self.unpin(unpin),
            Action::Rebalance(rebalance) => self.rebalance(rebalance),
            Action::PutSettings(put) => self.put_settings(put),
            Action::Sweep(sweep) => self.sweep(source, sweep),
            Action::Observe(observe) => self.observe(observe),
            Action::Adopt(adopt) => self.adopt(source, adopt),
            Action::RaiseRules(raise) => self.raise_rules(raise),
            Action::Fence(fence) => self.fence(fence),
            Action::LosePod(lose) => self.lose_pod(lose),
            Action::PutAgent(put) => self.put_agent(put),
            Action::DeleteAgent(delete) => self.delete_agent(delete),
            Action::Attach(attach) => self.attach(attach, None, |model| {
                model.addresses_to_attach(source, attach, None)
            }),
            Action::AttachClaim(it) => {
                self.attach(&it.attach, it.migration_peer.as_ref(), |model| {
                    model.claimed_addresses(it)
                })
            }
            Action::Detach(detach) => self.detach(detach),
            Action::PutSessions(put) => self.put_sessions(put),
            Action::PutWitnesses(put) => self.put_witnesses(put),
            Action::PutExclusions(put) => self.put_exclusions(put),
            Action::PutPorts(put) => self.put_ports(put),
            Action::Decline(decline) => self.decline(decline),
            Action::SetAside(reason, items) => self.set_aside(items, *reason),
            Action::Confirm(addresses) => self.confirm(addresses),
            Action::PutAllocationOrder(order) => Ok(self.put_order(*order)),
            Action::ReleaseSetAside(addresses) => self.release_set_aside(addresses),
            Action::AttachRetained(attach) => self.attach_retained(source, attach),
            Action::Float(float) => self.float(source, float),
            Action::RetainPod(retain) => self.retain_pod(retain),
            Action::Withhold(withhold) => self.withhold(withhold),
        }
    }

    /// Rejects a command that needs a higher cluster version: R23.11, R26.3, R27.15.
    fn refuse_below_version(&self, action: &Action) -> Result<(), Rejection> {
        let (what, needs) = match action {
            Action::PutWitnesses(_) => ("PutWitnesses", 2),
            Action::PutExclusions(_) => ("PutExclusions", 2),
            Action::PutPorts(_) => ("PutPorts", 7),
            Action::PutNode { addresses, .. } if !addresses.is_empty() => {
                ("PutNode with addresses", 2)
            }
            Action::PutEgress { is_zonal: true, .. } => ("PutEgress with zones", 2),
            Action::Decline(_) => ("Decline", 2),
            Action::AttachClaim(_) => ("AttachClaim", 3),
            Action::SetAside(SetAsideReason::Unknown, _) => ("SetAside", 4),
            Action::ReleaseSetAside(_) => ("ReleaseSetAside", 4),
            Action::AttachRetained(_) => ("AttachRetained", 4),
            Action::RetainPod(_) => ("RetainPod", 4),
            Action::SetAside(SetAsideReason::Quarantine, _) => ("SetAside", 7),
            Action::SetAside(..) => ("SetAside", 5),
            Action::Float(_) => ("Float", 5),
            Action::Reserve(it) if it.id.is_floating() => ("a floating reservation", 5),
            Action::Confirm(_) => ("Confirm", 5),
            Action::PutAllocationOrder(_) => ("PutAllocationOrder", 5),
            Action::Adopt(Adopt::Reopen) => ("Adopt", 5),
            Action::Adopt(Adopt::AgentsReported) => ("Adopt", 7),
            // A `peer_source` other than the default needs cluster version 6: R29.21.
            Action::PutPool { options, .. } if options.peer_source.name() != "pod-ip" => {
                ("PutPool with options", 6)
            }
            Action::PutPool { options, .. } if *options != PoolOptions::default() => {
                ("PutPool with options", 5)
            }
            Action::PutPool { exclude, .. } if !exclude.is_empty() => {
                ("PutPool with exclusions", 2)
            }
            Action::Withhold(withhold)
                if matches!(
                    withhold.user.kind,
                    UserKind::ServiceSpec | UserKind::Sandbox
                ) =>
            {
                ("Withhold", 5)
            }
            Action::Withhold(_) => ("Withhold", 4),
            _ => return Ok(()),
        };
        if self.clock.rules < needs {
            return Err(Rejection::NotYet {
                what: what.into(),
                needs,
                in_force: self.clock.rules,
            });
        }
        Ok(())
    }

    /// Records a change, which takes the next revision and costs 1 of the budget: R1.3, R1.4,
    /// R18.2.
    fn emit(&mut self, event: Event) -> Stamp {
        self.clock.revision += 1;
        self.spent += 1;
        let stamp = Stamp {
            revision: self.clock.revision,
            index: self.index,
            at: self.time(),
        };
        self.stamp_rows(&event, stamp);
        if let Event::Put(ObjectId::Node(name)) | Event::Deleted(ObjectId::Node(name)) = &event {
            self.node_causes.insert(
                name.clone(),
                self.cause.clone().expect("every change has a cause"),
            );
        }
        self.changes.push(Change {
            revision: stamp.revision,
            index: stamp.index,
            at: stamp.at,
            cause: self.cause.clone().expect("every change has a cause"),
            event,
        });
        stamp
    }

    /// Stamps the rows that an event concerns: R15.6, R15.7.
    fn stamp_rows(&mut self, event: &Event, stamp: Stamp) {
        match event {
            Event::Put(object) | Event::Waits { object, .. } | Event::Met { object, .. } => {
                self.stamp_object(object, stamp);
            }
            Event::Granted {
                address, holder, ..
            }
            | Event::Released {
                address, holder, ..
            } => {
                self.stamp_address(*address, stamp);
                self.stamp_holder(holder, stamp);
            }
            // A floating IP's grant keeps its stamp in a transfer, so that its epoch stays: R29.9.
            Event::Transferred { address, from, .. }
                if from.is_floating() && self.clock.rules >= 6 =>
            {
                self.stamp_used(*address, stamp);
            }
            Event::Transferred {
                address, from, to, ..
            } => {
                self.stamp_address(*address, stamp);
                self.stamp_holder(from, stamp);
                self.stamp_holder(to, stamp);
            }
            Event::Bound { id, ordinal, .. } | Event::Unbound { id, ordinal, .. } => {
                for address in self.addresses_of(id, *ordinal) {
                    self.stamp_used(address, stamp);
                }
                self.stamp_ordinal(id, *ordinal, stamp);
            }
            Event::Retained { id, ordinal, .. } => self.stamp_ordinal(id, *ordinal, stamp),
            Event::Placed {
                address, egress, ..
            } => {
                if let Some(row) = self.placements.get_mut(address) {
                    row.stamp = stamp;
                }
                self.stamp_object(&ObjectId::Egress(egress.clone()), stamp);
                self.clock.placements = stamp.revision;
            }
            Event::Unplaced { egress, .. } | Event::Pinned { egress, .. } => {
                self.stamp_object(&ObjectId::Egress(egress.clone()), stamp);
                self.clock.placements = stamp.revision;
            }
            Event::Cooled { address }
            | Event::SetAside { address, .. }
            | Event::PodsEnded { address, .. }
            | Event::Declined {
                address,
                cooling_until: Some(_),
                ..
            } => self.stamp_used(*address, stamp),
            Event::Drained { node, .. } | Event::Fenced { node } => {
                self.stamp_object(&ObjectId::Node(node.clone()), stamp);
            }
            Event::Retired { pool, .. } => {
                if let Some(row) = self.retired.get_mut(pool) {
                    row.stamp = stamp;
                }
            }
            Event::AdoptionBegun { .. } | Event::Conflict(_) | Event::AdoptionEnded { .. } => {
                if let Some(row) = &mut self.adoption {
                    row.stamp = stamp;
                }
            }
            Event::AgentAccepted { node, .. } => {
                self.agents.get_mut(node).expect("it is recorded").stamp = stamp;
            }
            Event::Attached { id, .. } => {
                self.attachments.get_mut(id).expect("it is recorded").stamp = stamp;
            }
            Event::Deleted(_)
            | Event::Settings
            | Event::Rules { .. }
            | Event::PodLost { .. }
            | Event::AgentRemoved { .. }
            | Event::Liveness(_)
            | Event::SessionBegun { .. }
            | Event::SessionChanged { .. }
            | Event::SessionEnded { .. }
            | Event::Witnesses { .. }
            | Event::Excluded { .. }
            | Event::Running { .. }
            | Event::Withheld { .. }
            | Event::FloatingPlaced(_)
            | Event::FloatingUnplaced(_)
            | Event::Declined { .. }
            | Event::Detached { .. } => {}
        }
    }

    fn stamp_object(&mut self, object: &ObjectId, stamp: Stamp) {
        match object {
            ObjectId::Pool(id) => {
                if let Some(row) = self.pools.get_mut(id) {
                    row.stamp = stamp;
                    self.uses.insert(id.clone(), PoolUse { stamp });
                }
            }
            ObjectId::Reservation(id) => {
                if let Some(row) = self.reservations.get_mut(id) {
                    row.stamp = stamp;
                }
            }
            ObjectId::Egress(name) => {
                if let Some(row) = self.egresses.get_mut(name) {
                    row.stamp = stamp;
                }
            }
            ObjectId::Node(name) => {
                if let Some(row) = self.nodes.get_mut(name) {
                    row.stamp = stamp;
                }
            }
            ObjectId::Pod(..) => {}
        }
    }

    fn stamp_address(&mut self, address: IpAddr, stamp: Stamp) {
        if let Some(row) = self.grants.get_mut(&address) {
            row.stamp = stamp;
        }
        self.stamp_used(address, stamp);
    }

    fn stamp_used(&mut self, address: IpAddr, stamp: Stamp) {
        for (id, row) in &self.pools {
            if row.ranges.iter().any(|range| range.contains(address)) {
                self.uses.insert(id.clone(), PoolUse { stamp });
            }
        }
    }

    fn stamp_holder(&mut self, holder: &Holder, stamp: Stamp) {
        if let Holder::Egress { name } = holder {
            self.stamp_object(&ObjectId::Egress(name.clone()), stamp);
        }
    }

    fn stamp_ordinal(&mut self, id: &ReservationId, ordinal: u32, stamp: Stamp) {
        if let Some(row) = self.ordinals.get_mut(&(id.clone(), ordinal)) {
            row.stamp = stamp;
        }
    }
}
