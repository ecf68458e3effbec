//! Turns the ledger changes of one log entry into Events: one per object and occurrence, not one
//! per address.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use holdfast_k8s_objects::key::Key;
use holdfast_k8s_objects::reasons::EventReason;
use holdfast_statemachine::change::MoveReason;
use holdfast_statemachine::command::{ObjectId, ReservationId};
use holdfast_statemachine::row::Holder;
use holdfast_statemachine::{self as statemachine, Change, Name, PoolId, Range, Waiting, address};

use super::event::Event;

/// The most blocks that one line names.
const BLOCKS_MAX: usize = 8;

/// One address of an ordinal.
type OrdinalAddress = (PoolId, IpAddr, u32);

/// The changes of one StatefulSet in one entry.
#[derive(Default)]
struct SetChanges {
    granted: Vec<OrdinalAddress>,
    /// Superseded addresses that become current again.
    regained: Vec<OrdinalAddress>,
    /// Addresses that were replaced, and are kept while Pods use them.
    superseded: Vec<OrdinalAddress>,
    released: Vec<OrdinalAddress>,
    waits: Vec<Waiting>,
    /// Whether its wait has ended.
    is_met: bool,
}

/// The changes of one Egress in one entry.
#[derive(Default)]
struct EgressChanges {
    granted: BTreeMap<IpAddr, PoolId>,
    released: BTreeSet<IpAddr>,
    /// The previous Node, the new Node and the reason of each move.
    moved: BTreeMap<IpAddr, (Option<Name>, Option<Name>, MoveReason)>,
    waits: Vec<Waiting>,
    gone: bool,
}

#[derive(Default)]
struct Changes {
    sets: BTreeMap<ReservationId, SetChanges>,
    egresses: BTreeMap<Name, EgressChanges>,
    /// The Events of pools and Pods, which need no merging.
    others: Vec<Event>,
}

/// The Events for the changes of one entry. Their UIDs are empty, because changes have none.
pub fn from_changes(
    changes: &[Change],
    why_excluded: impl Fn(&Name) -> Option<String>,
) -> Vec<Event> {
    let mut all = Changes::default();
    for change in changes {
        all.add(&change.event);
    }
    let mut events = all.others;
    for (id, set) in all.sets {
        let before = events.len();
        push_set_events(&id, set, &mut events);
        if let Some(label) = id.label() {
            for event in &mut events[before..] {
                event.note = format!("network {label}: {}", event.note);
            }
        }
    }
    for (name, egress) in all.egresses {
        if !egress.gone {
            push_egress_events(&Key::egress(&name), egress, &why_excluded, &mut events);
        }
    }
    events
}

impl Changes {
    fn set_changes_mut(&mut self, id: &ReservationId) -> &mut SetChanges {
        self.sets.entry(id.clone()).or_default()
    }

    fn egress_changes_mut(&mut self, name: &Name) -> &mut EgressChanges {
        self.egresses.entry(name.clone()).or_default()
    }

    #[expect(clippy::too_many_lines, reason = "one arm for each event")]
    fn add(&mut self, event: &statemachine::Event) {
        use statemachine::Event;
        match event {
            Event::Granted {
                address,
                pool,
                holder,
            } => match holder {
                Holder::Ordinal { id, ordinal, .. } => {
                    self.set_changes_mut(id)
                        .granted
                        .push((pool.clone(), *address, *ordinal));
                }
                Holder::Egress { name } => drop(
                    self.egress_changes_mut(name)
                        .granted
                        .insert(*address, pool.clone()),
                ),
                _ => {}
            },
            Event::Released {
                address,
                pool,
                holder,
                ..
            } => match holder {
                Holder::Ordinal { id, ordinal, .. } => {
                    self.set_changes_mut(id)
                        .released
                        .push((pool.clone(), *address, *ordinal));
                }
                Holder::Egress { name } => {
                    self.egress_changes_mut(name).released.insert(*address);
                }
                _ => {}
            },
            // An address whose pool is inherited keeps its holder.
            Event::Transferred {
                address,
                pool,
                from,
                to:
                    to @ Holder::Ordinal {
                        id,
                        ordinal,
                        former,
                    },
            } if from != to => {
                let set = self.set_changes_mut(id);
                let list = if *former {
                    &mut set.superseded
                } else {
                    &mut set.regained
                };
                list.push((pool.clone(), *address, *ordinal));
            }
            Event::Placed {
                address,
                egress,
                from,
                to,
                why,
            } => {
                self.egress_changes_mut(egress)
                    .moved
                    .insert(*address, (from.clone(), Some(to.clone()), *why));
            }
            Event::Unplaced {
                address,
                egress,
                from,
                why,
            } if *why != MoveReason::AddressGone => {
                self.egress_changes_mut(egress)
                    .moved
                    .insert(*address, (Some(from.clone()), None, *why));
            }
            Event::Waits {
                object, waiting, ..
            } => self.add_waits(object, waiting),
            Event::Met {
                object: ObjectId::Pool(pool),
                ..
            } => {
                self.add_pool_event(
                    pool,
                    EventReason::InForce,
                    "the ranges in the spec are in effect".to_owned(),
                );
            }
            Event::Met {
                object: ObjectId::Reservation(id),
                ..
            } => {
                let set = self.set_changes_mut(id);
                set.waits.clear();
                set.is_met = true;
            }
            Event::Declined {
                address,
                pod,
                mac,
                cooling_until,
                ..
            } => {
                let next = if cooling_until.is_some() {
                    "the Pod gets another IP at its next try, if one is free"
                } else {
                    "the Pod keeps this IP, and cannot start while that host answers; stop that host, or give up an IP \
                     that is not fixed by adding it to its pool's holdfast.dev/exclude"
                };
                let note =
                    format!("{address} is in use by the host with MAC address {mac}; {next}");
                let about = Key::pod(&pod.namespace, &pod.name);
                self.others.push(super::Event::new(
                    about,
                    "".into(),
                    EventReason::AddressConflict,
                    note,
                ));
            }
            Event::Deleted(ObjectId::Egress(name)) => self.egress_changes_mut(name).gone = true,
            Event::Put(ObjectId::Egress(name)) => {
                if let Some(egress) = self.egresses.get_mut(name) {
                    egress.gone = false;
                }
            }
            _ => {}
        }
    }

    fn add_waits(&mut self, object: &ObjectId, waiting: &[Waiting]) {
        match object {
            ObjectId::Reservation(id) => {
                let set = self.set_changes_mut(id);
                set.waits = waiting.to_vec();
                set.is_met = false;
            }
            ObjectId::Egress(name) => self
                .egress_changes_mut(name)
                .waits
                .extend_from_slice(waiting),
            ObjectId::Pool(pool) => {
                self.add_pool_event(
                    pool,
                    EventReason::NotInForce,
                    format!(
                        "the ranges in the spec are not in effect: {}",
                        join_reasons(waiting)
                    ),
                );
            }
            _ => {}
        }
    }

    fn add_pool_event(&mut self, pool: &PoolId, reason: EventReason, note: String) {
        self.others
            .push(Event::new(Key::pool(pool), "".into(), reason, note));
    }
}

/// The note of a `Waiting` Event.
pub fn format_waiting_note(waiting: &[Waiting]) -> String {
    format!("waiting: {}", join_reasons(waiting))
}

fn join_reasons(waiting: &[Waiting]) -> String {
    waiting
        .iter()
        .map(ToString::to_string)
        .collect::<Vec<_>>()
        .join("; ")
}

fn push_set_events(id: &ReservationId, set: SetChanges, events: &mut Vec<Event>) {
    let SetChanges {
        granted,
        regained,
        superseded,
        released,
        waits: waiting,
        is_met,
    } = set;
    let about = Key::owner_of(id);
    let has_ordinals = id.claim_name().is_none();
    let format_blocks = |held| format_blocks(held, has_ordinals);
    let mut add = |reason, note| events.push(Event::new(about.clone(), "".into(), reason, note));

    let moved = !superseded.is_empty() || !regained.is_empty();
    let now = [granted, regained].concat();
    if moved && !now.is_empty() {
        let former = match superseded.len() {
            0 => String::new(),
            1 => format!("; keeping {} while Pods use it", format_blocks(superseded)),
            _ => format!(
                "; keeping {} while Pods use them",
                format_blocks(superseded)
            ),
        };
        add(
            EventReason::Moved,
            format!("moved to {}{former}", format_blocks(now)),
        );
    } else if !now.is_empty() {
        add(
            EventReason::Reserved,
            format!("reserved {}", format_blocks(now)),
        );
    }

    if !released.is_empty() {
        add(
            EventReason::Released,
            format!("released {}", format_blocks(released)),
        );
    }
    if !waiting.is_empty() {
        add(EventReason::Waiting, format_waiting_note(&waiting));
    }
    if is_met {
        add(
            EventReason::NoLongerWaiting,
            "no longer waiting for addresses".to_owned(),
        );
    }
}

/// `10.0.0.2-6 from IPPool web for ordinals 0-4; ...`. An IPAMClaim has no ordinals to name.
fn format_blocks(mut held: Vec<OrdinalAddress>, has_ordinals: bool) -> String {
    held.sort_unstable();
    let mut blocks: Vec<(OrdinalAddress, OrdinalAddress)> = Vec::new();
    for one in held {
        match blocks.last_mut() {
            Some((_, last)) if is_consecutive(last, &one) => *last = one,
            _ => blocks.push((one.clone(), one)),
        }
    }
    let more = blocks.len().saturating_sub(BLOCKS_MAX);
    let mut text: Vec<String> = blocks
        .into_iter()
        .take(BLOCKS_MAX)
        .map(|(first, last)| format_block(&first, &last, has_ordinals))
        .collect();
    if more > 0 {
        text.push(format!("and {more} more"));
    }
    text.join("; ")
}

fn is_consecutive(last: &OrdinalAddress, next: &OrdinalAddress) -> bool {
    last.0 == next.0
        && address::offset(last.1, 1) == Some(next.1)
        && last.2.checked_add(1) == Some(next.2)
}

fn format_block(
    (pool, first, from): &OrdinalAddress,
    (_, last, to): &OrdinalAddress,
    has_ordinals: bool,
) -> String {
    if !has_ordinals {
        return format!("{first} from {pool}");
    }
    if first == last {
        return format!("{first} from {pool} for ordinal {from}");
    }
    let range = Range::new(*first, *last).map_or_else(|| first.to_string(), Range::brief);
    format!("{range} from {pool} for ordinals {from}-{to}")
}

fn push_egress_events(
    about: &Key,
    egress: EgressChanges,
    why_excluded: impl Fn(&Name) -> Option<String>,
    events: &mut Vec<Event>,
) {
    let EgressChanges {
        granted,
        mut moved,
        released,
        waits: waiting,
        ..
    } = egress;
    let mut add = |reason, note| events.push(Event::new(about.clone(), "".into(), reason, note));

    for address in released {
        add(EventReason::AddressReleased, format!("released {address}"));
    }

    for (address, pool) in granted {
        match moved.remove(&address) {
            Some((_, Some(to), _)) => {
                add(
                    EventReason::Allocated,
                    format!("allocated {address} from {pool}, assigned to Node {to}"),
                );
            }
            _ => add(
                EventReason::Allocated,
                format!("allocated {address} from {pool}"),
            ),
        }
    }

    for (address, (from, to, why)) in moved {
        let detail = from
            .as_ref()
            .filter(|_| why == MoveReason::NodeExcluded)
            .and_then(&why_excluded);
        let why = detail.as_deref().unwrap_or(describe_move_reason(why));
        match (from, to) {
            (Some(from), Some(to)) => {
                add(
                    EventReason::Moved,
                    format!("{address} moved from Node {from} to Node {to}: {why}"),
                );
            }
            (None, Some(to)) => add(
                EventReason::Placed,
                format!("{address} assigned to Node {to}"),
            ),
            (Some(from), None) => {
                add(
                    EventReason::Unplaced,
                    format!("{address} removed from Node {from} and is now unassigned: {why}"),
                );
            }
            (None, None) => {}
        }
    }

    if !waiting.is_empty() {
        add(EventReason::Waiting, format_waiting_note(&waiting));
    }
}

fn describe_move_reason(why: MoveReason) -> &'static str {
    match why {
        MoveReason::Homeless => "it was unassigned",
        MoveReason::NodeNotReady => "the Node is not ready",
        MoveReason::NoAgent => "the Node's agent has no active session",
        MoveReason::NodeGone => "the Node was deleted",
        MoveReason::NodeMismatch => {
            "the Node no longer matches the pool's selector, or is not Linux"
        }
        MoveReason::OverCapacity => "the Node's egress IP capacity was lowered",
        MoveReason::NodeDrained => "the Node is drained",
        MoveReason::NodeExcluded => "the Node is cordoned or cannot serve the pool",
        MoveReason::Pin => "the IP was pinned",
        MoveReason::Rebalance => "egress IPs were rebalanced",
        MoveReason::Recomputed => "the consistent-hash policy selected another Node",
        MoveReason::AddressGone => "the IP was removed from the Egress",
    }
}

#[cfg(test)]
mod tests {
    use holdfast_statemachine::change::Cause;
    use holdfast_statemachine::outcome::PoolRoom;
    use holdfast_statemachine::{Event, Family, PoolKind};

    use super::*;

    fn changes(events: Vec<Event>) -> Vec<Change> {
        let change = |event| Change {
            revision: 1,
            index: 1,
            at: 0,
            cause: Cause::Deadline,
            event,
        };
        events.into_iter().map(change).collect()
    }

    fn lines(events: Vec<Event>) -> Vec<String> {
        let line =
            |event: super::Event| format!("{} {}: {}", event.regarding, event.reason, event.note);
        from_changes(&changes(events), |_| None)
            .into_iter()
            .map(line)
            .collect()
    }

    fn pool(name: &str) -> PoolId {
        PoolId {
            kind: PoolKind::IpPool,
            name: name.into(),
        }
    }

    fn ip(last: u8) -> IpAddr {
        [10, 0, 0, last].into()
    }

    fn of(ordinal: u32, former: bool) -> Holder {
        Holder::Ordinal {
            id: ReservationId::for_stateful_set("db", "pg"),
            ordinal,
            former,
        }
    }

    #[test]
    fn a_reservation_leads_to_one_event_that_names_its_blocks() {
        let granted = |(ordinal, last)| Event::Granted {
            address: ip(last),
            pool: pool("a"),
            holder: of(ordinal, false),
        };
        let events = [(0, 2), (1, 3), (2, 4), (3, 9)].map(granted).to_vec();
        assert_eq!(
            lines(events),
            [
                "StatefulSet db/pg Reserved: reserved 10.0.0.2-4 from IPPool a for ordinals 0-2; 10.0.0.9 from IPPool \
                 a for ordinal 3"
            ]
        );
    }

    #[test]
    fn a_move_is_not_a_reservation() {
        let events = vec![
            Event::Transferred {
                address: ip(2),
                pool: pool("a"),
                from: of(0, false),
                to: of(0, true),
            },
            Event::Granted {
                address: ip(20),
                pool: pool("b"),
                holder: of(0, false),
            },
        ];
        assert_eq!(
            lines(events),
            [
                "StatefulSet db/pg Moved: moved to 10.0.0.20 from IPPool b for ordinal 0; keeping 10.0.0.2 from \
                 IPPool a for ordinal 0 while Pods use it"
            ]
        );
        let events = vec![Event::Released {
            address: ip(2),
            pool: pool("a"),
            holder: of(0, true),
            cooling_until: None,
        }];
        assert_eq!(
            lines(events),
            ["StatefulSet db/pg Released: released 10.0.0.2 from IPPool a for ordinal 0"]
        );
    }

    #[test]
    fn a_reservation_that_waits_says_how_many_addresses_are_free() {
        let id = ReservationId::for_stateful_set("db", "pg");
        let room = PoolRoom {
            pool: pool("a"),
            needed: 5,
            free: 3,
            largest_free_run: 2,
        };
        let waiting = vec![Waiting::Exhausted {
            family: Family::V4,
            tried: vec![room],
        }];
        let events = vec![Event::Waits {
            object: ObjectId::Reservation(id),
            item: None,
            waiting,
        }];
        assert_eq!(
            lines(events),
            [
                "StatefulSet db/pg Waiting: waiting: no pool has enough IPv4 addresses; IPPool a: 5 needed, 3 free, \
                 largest free run 2"
            ]
        );
    }

    #[test]
    fn the_end_of_a_wait_emits_an_event() {
        let id = ReservationId::for_stateful_set("db", "pg");
        let object = || ObjectId::Reservation(id.clone());
        let met = || Event::Met {
            object: object(),
            item: None,
        };
        let waits = || Event::Waits {
            object: object(),
            item: None,
            waiting: vec![Waiting::NotAdopted],
        };
        let granted = Event::Granted {
            address: ip(2),
            pool: pool("a"),
            holder: of(0, false),
        };
        let ends = "StatefulSet db/pg NoLongerWaiting: no longer waiting for addresses";
        let reserved = "StatefulSet db/pg Reserved: reserved 10.0.0.2 from IPPool a for ordinal 0";
        assert_eq!(lines(vec![granted, met()]), [reserved, ends]);
        // Only the newest state counts.
        assert_eq!(lines(vec![waits(), met()]), [ends]);
        let told = lines(vec![met(), waits()]);
        assert!(
            told.len() == 1 && told[0].starts_with("StatefulSet db/pg Waiting"),
            "{told:?}"
        );
    }

    #[test]
    fn an_egress_gets_events_about_its_address_and_its_node() {
        let external = PoolId {
            kind: PoolKind::ExternalIpPool,
            name: "e".into(),
        };
        let holder = Holder::Egress { name: "web".into() };
        let placed = |from: Option<&str>, why| Event::Placed {
            address: ip(2),
            egress: "web".into(),
            from: from.map(Into::into),
            to: "b".into(),
            why,
        };
        let granted = Event::Granted {
            address: ip(2),
            pool: external,
            holder,
        };
        let egress = |line: &str| vec![format!("Egress web {line}")];
        assert_eq!(
            lines(vec![granted, placed(None, MoveReason::Homeless)]),
            egress("Allocated: allocated 10.0.0.2 from ExternalIPPool e, assigned to Node b")
        );
        assert_eq!(
            lines(vec![placed(Some("a"), MoveReason::NodeNotReady)]),
            egress("Moved: 10.0.0.2 moved from Node a to Node b: the Node is not ready")
        );
        let unplaced = |why| Event::Unplaced {
            address: ip(2),
            egress: "web".into(),
            from: "a".into(),
            why,
        };
        assert_eq!(
            lines(vec![unplaced(MoveReason::NodeGone)]),
            egress(
                "Unplaced: 10.0.0.2 removed from Node a and is now unassigned: the Node was deleted"
            )
        );
        // A deleted Egress gets no Event.
        let gone = Event::Deleted(ObjectId::Egress("web".into()));
        assert_eq!(
            lines(vec![gone, unplaced(MoveReason::AddressGone)]),
            [""; 0]
        );
    }
}
