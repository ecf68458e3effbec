//! Builds a Reservation's `status` from ledger rows: a StatefulSet's reserved and pending
//! addresses.
//!
//! Its size is bounded, however many replicas and pools there are.

use std::fmt::Write;
use std::net::IpAddr;

use holdfast_k8s_objects::reasons::{ConditionReason, ConditionType};
use holdfast_statemachine::command::{ReservationId, ReserveSpec};
use holdfast_statemachine::ledger::{Block, Holding, blocks};
use holdfast_statemachine::row::{OrdinalRow, ReservationRow};
use holdfast_statemachine::{Ledger, Millis, Name, Range, Revision, Waiting, address};
use serde::Serialize;
use serde_json::Value;

use super::shape::{Condition, time_of};

/// The most blocks that are listed.
const BLOCKS_MAX: usize = 100;
/// The most ranges in `ips`. They fit into an object of the API server, even in IPv6.
const RANGES_MAX: usize = 10_000;
/// The most blocks in the summary line.
const NAMED_MAX: usize = 3;
/// The longest message of a condition, in bytes. A StatefulSet may name thousands of pools, and
/// each has its numbers.
const MESSAGE_MAX: usize = 1_024;

/// `status` of a Reservation.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct ReservationStatus {
    /// `Pending`, `Partial`, `Granted` or `Releasing`.
    pub phase: &'static str,
    /// How many replicas are to have addresses. `None` if the ledger does not know the StatefulSet.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub replicas: Option<u32>,
    /// A human-readable summary of the first blocks.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub addresses: String,
    /// The first 100 blocks, by ordinal.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub blocks: Vec<ReservedBlock>,
    /// How many blocks there are.
    pub block_count: usize,
    /// Every address that its Pods use or will use, as ascending ranges.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub ips: Vec<String>,
    /// Whether there are more ranges than `ips` can have.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub ips_truncated: bool,
    /// The free addresses that are kept for growth, of each family.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub headroom: String,
    /// The ordinals outside the replica range that keep their addresses.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub retained: Option<RetainedOrdinals>,
    /// `Accepted` and `Granted`.
    pub conditions: Vec<Condition>,
    /// The state of the ledger that this shows.
    pub holdfast: LedgerRevision,
}

/// Consecutive addresses of consecutive ordinals.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct ReservedBlock {
    /// `first-last`, or the only address.
    pub addresses: String,
    /// Their IPPool.
    pub pool: Name,
    /// The ordinal that has the first of them.
    pub first_ordinal: u32,
    /// The network that they are for, as the Pod template names it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub network: Option<String>,
}

/// Ordinals outside the replica range that keep their addresses.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct RetainedOrdinals {
    /// How many there are.
    pub ordinals: usize,
    /// When the last of them is freed. `None` if one of them has no such time: it is kept until the
    /// StatefulSet wants it again, or while its Pod runs.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub until: Option<String>,
}

/// A revision of a ledger.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct LedgerRevision {
    /// The id of the Raft cluster.
    pub cluster: Name,
    /// The ledger's revision when the status was made.
    pub revision: Revision,
}

/// Timestamps that are not in the ledger's rows.
#[derive(Clone, Copy, Debug, Default)]
pub struct Times {
    /// The start of the reservation's wait, if it is known.
    pub waiting_since: Option<Millis>,
    /// The time now.
    pub now: Millis,
}

/// `status` of the Reservation of a StatefulSet. `row` is `None` if the ledger does not know the
/// StatefulSet, because it never accepted it.
pub fn reservation_status(
    ledger: &Ledger,
    id: &ReservationId,
    row: Option<&ReservationRow>,
    cluster: &str,
    times: Times,
) -> ReservationStatus {
    let message = "the StatefulSet's current spec is in effect".to_owned();
    let accepted = Condition::new(
        ConditionType::Accepted,
        true,
        times.now,
        ConditionReason::IN_FORCE,
        message,
    );
    let holdfast = LedgerRevision {
        cluster: cluster.into(),
        revision: ledger.tables().clock().revision,
    };

    let Some(row) = row else {
        let message = "the StatefulSet was never accepted: see the Accepted condition".to_owned();
        let granted = Condition::new(
            ConditionType::Granted,
            false,
            times.now,
            ConditionReason::NOT_ACCEPTED,
            message,
        );
        return ReservationStatus {
            phase: "Pending",
            replicas: None,
            addresses: String::new(),
            blocks: Vec::new(),
            block_count: 0,
            ips: Vec::new(),
            ips_truncated: false,
            headroom: String::new(),
            retained: None,
            conditions: vec![accepted, granted],
            holdfast,
        };
    };

    let holdings = ledger.holdings(id);
    let blocks = blocks(&holdings);
    let spec = row.spec.as_ref().filter(|spec| !spec.pools.is_empty());
    let (phase, mut granted) = compute_phase(ledger, id, row, spec, &holdings, times.waiting_since);

    let mut addresses = summarize_blocks(&blocks);
    if let Some(network) = id.network().map(network_name) {
        if phase != "Granted" {
            granted.message = cut_message(format!("network {network}: {}", granted.message));
        }
        if !addresses.is_empty() {
            addresses = format!("{network}: {addresses}");
        }
    }

    let headroom: Vec<String> = ledger.headroom(id).iter().map(Range::to_string).collect();
    ReservationStatus {
        phase,
        replicas: Some(spec.map_or(0, |spec| spec.replicas)),
        addresses,
        blocks: blocks
            .iter()
            .take(BLOCKS_MAX)
            .map(|block| to_reserved_block(id, block))
            .collect(),
        block_count: blocks.len(),
        ips: Vec::new(),
        ips_truncated: false,
        headroom: headroom.join(", "),
        retained: find_retained_ordinals(ledger, id, spec),
        conditions: vec![accepted, granted],
        holdfast,
    }
}

impl ReservationStatus {
    /// Lists the current and the previous addresses of all of a StatefulSet's reservations.
    pub fn put_ips(&mut self, ledger: &Ledger, ids: &[ReservationId]) {
        let holdings = ids.iter().flat_map(|id| ledger.holdings(id));
        let mut addresses: Vec<IpAddr> = holdings.map(|it| it.address).collect();
        addresses.sort_unstable();

        let mut ranges = addresses
            .chunk_by(|below, above| address::offset(*below, 1) == Some(*above))
            .filter_map(|run| Range::new(*run.first()?, *run.last()?));
        let listed = ranges.by_ref().take(RANGES_MAX);
        self.ips = listed.map(|range| range.to_string()).collect();
        self.ips_truncated = ranges.next().is_some();
    }

    /// Adds the condition `Hosted`, from the state of each Pod that has floating IPs or asks for them.
    pub fn put_hosted(&mut self, pods: &[(Name, Result<(), String>)], now: Millis) {
        if pods.is_empty() {
            return;
        }
        let failing = pods
            .iter()
            .filter_map(|(pod, state)| Some(format!("{pod}: {}", state.as_ref().err()?)));
        let mut why: Vec<String> = failing.take(NAMED_MAX).collect();
        let replicas = self.replicas.unwrap_or(0) as usize;
        why.extend((pods.len() < replicas).then(|| {
            format!(
                "only {} of {replicas} Pods exist and ask for a floating IP",
                pods.len()
            )
        }));

        let (reason, message) = if why.is_empty() {
            (
                ConditionReason::HOSTED,
                "every Pod's floating IPs are hosted on its Node".to_owned(),
            )
        } else {
            (ConditionReason::NOT_HOSTED, cut_message(why.join("; ")))
        };
        self.conditions.push(Condition::new(
            ConditionType::Hosted,
            why.is_empty(),
            now,
            reason,
            message,
        ));
    }

    /// Adds to the message of the condition `Hosted` what keeps some clients from the floating IPs.
    /// Its status stays as it is.
    pub fn add_hosting_warnings(&mut self, warnings: &[String]) {
        let mut conditions = self.conditions.iter_mut();
        let Some(hosted) = conditions.find(|it| it.kind == ConditionType::Hosted) else {
            return;
        };

        for warning in warnings.iter().take(NAMED_MAX) {
            hosted.message = cut_message(format!("{}; {warning}", hosted.message));
        }
    }

    /// Adds to the condition `Hosted` which Pods have other floating IPs than the blocks show.
    pub fn name_previous_floating_ips(&mut self, ledger: &Ledger, id: &ReservationId) {
        let mut conditions = self.conditions.iter_mut();
        let Some(hosted) = conditions.find(|it| it.kind == ConditionType::Hosted) else {
            return;
        };

        let previous = ledger
            .holdings(id)
            .into_iter()
            .filter(|holding| holding.former);
        let notes = previous.filter_map(|Holding { address, .. }| {
            let pod = ledger.pod_using(address)?;
            Some(format!(
                "; {} keeps {address} until it is replaced",
                pod.name
            ))
        });
        hosted.message.extend(notes.take(NAMED_MAX));
    }

    /// Merges this status with that of the StatefulSet's reservation on another network.
    #[must_use]
    pub fn joined(mut self, other: ReservationStatus) -> ReservationStatus {
        // A waiting network takes precedence, and one that the StatefulSet has left comes last.
        let rank = |phase| {
            ["Releasing", "Granted"]
                .iter()
                .position(|it| *it == phase)
                .unwrap_or(2)
        };
        let ours = rank(self.phase);
        let theirs = rank(other.phase);
        if theirs > ours {
            self.conditions = other.conditions;
        }
        if ours == 0 {
            self.phase = other.phase;
        } else if theirs > 0 && self.phase != other.phase {
            self.phase = "Partial";
        }

        let join = |a: String, b: String| {
            cut_message(
                [a, b]
                    .into_iter()
                    .filter(|it| !it.is_empty())
                    .collect::<Vec<_>>()
                    .join("; "),
            )
        };
        self.blocks.extend(other.blocks);
        self.blocks.truncate(BLOCKS_MAX);
        let retained = self
            .retained
            .into_iter()
            .chain(other.retained)
            .reduce(|a, b| RetainedOrdinals {
                ordinals: a.ordinals.max(b.ordinals),
                until: a.until.zip(b.until).map(|(a, b)| a.max(b)),
            });

        ReservationStatus {
            replicas: self.replicas.max(other.replicas),
            addresses: join(self.addresses, other.addresses),
            block_count: self.block_count + other.block_count,
            headroom: join(self.headroom, other.headroom),
            retained,
            ..self
        }
    }

    /// Sets the network of the blocks of these pools.
    pub fn name_network(&mut self, label: &str, pools: &[Name]) {
        for block in self
            .blocks
            .iter_mut()
            .filter(|block| pools.contains(&block.pool))
        {
            block.network.get_or_insert_with(|| network_name(label));
        }
    }

    /// Reports that Pods cannot use all of their reserved addresses yet. A wait in the ledger takes
    /// precedence.
    pub fn not_listed(&mut self, why: &str, now: Millis) {
        if self.phase != "Granted" {
            return;
        }
        self.phase = "Partial";
        if let Some(granted) = self
            .conditions
            .iter_mut()
            .find(|it| it.kind == ConditionType::Granted)
        {
            let message = cut_message(format!("waiting: {why}"));
            *granted = Condition::new(
                ConditionType::Granted,
                false,
                now,
                ConditionReason::NOT_LISTED,
                message,
            );
        }
    }
}

fn compute_phase(
    ledger: &Ledger,
    id: &ReservationId,
    row: &ReservationRow,
    spec: Option<&ReserveSpec>,
    holdings: &[Holding],
    waiting_since: Option<Millis>,
) -> (&'static str, Condition) {
    let changed = row.stamp.at;
    if spec.is_none() {
        let message = "no replica needs addresses any more; the remaining ones stay reserved until they are released";
        let granted = Condition::new(
            ConditionType::Granted,
            false,
            changed,
            ConditionReason::RELEASING,
            message.to_owned(),
        );
        return ("Releasing", granted);
    }

    // The current reasons. There are none yet if later log entries are still to grant the
    // addresses.
    let mut waiting = ledger.reservation_waiting(id);
    if waiting.is_empty() && row.pending.is_some_and(|pending| pending.plan) {
        waiting.push(Waiting::Queued);
    }
    let Some(first) = waiting.first() else {
        let message = "every replica has its addresses".to_owned();
        return (
            "Granted",
            Condition::new(
                ConditionType::Granted,
                true,
                changed,
                ConditionReason::GRANTED,
                message,
            ),
        );
    };

    let why: Vec<String> = waiting.iter().map(ToString::to_string).collect();
    let message = cut_message(format!("waiting: {}", why.join("; ")));
    let granted = Condition::new(
        ConditionType::Granted,
        false,
        waiting_since.unwrap_or(changed),
        first.into(),
        message,
    );
    (
        if holdings.is_empty() {
            "Pending"
        } else {
            "Partial"
        },
        granted,
    )
}

/// Truncates a message to 1,024 bytes.
pub fn cut_message(mut message: String) -> String {
    if message.len() > MESSAGE_MAX {
        let more = "…";
        message.truncate(message.floor_char_boundary(MESSAGE_MAX - more.len()));
        message.push_str(more);
    }
    message
}

/// The network of a reservation, as the Pod template names it.
fn network_name(label: &str) -> String {
    label.replacen(':', "/", 1)
}

fn to_reserved_block(id: &ReservationId, block: &Block) -> ReservedBlock {
    ReservedBlock {
        addresses: block.range.to_string(),
        pool: block.pool.name.clone(),
        first_ordinal: block.first_ordinal,
        network: id.label().map(network_name),
    }
}

fn summarize_blocks(blocks: &[Block]) -> String {
    let named: Vec<String> = blocks
        .iter()
        .take(NAMED_MAX)
        .map(|block| block.range.to_string())
        .collect();
    let mut line = named.join(", ");
    match blocks.len().saturating_sub(NAMED_MAX) {
        0 => {}
        1 => line.push_str(" and 1 more block"),
        more => write!(line, " and {more} more blocks").expect("a String takes any text"),
    }
    line
}

/// The ordinals outside the replica range that have a row. One that never had a Pod has none, and
/// is freed at once.
fn find_retained_ordinals(
    ledger: &Ledger,
    id: &ReservationId,
    spec: Option<&ReserveSpec>,
) -> Option<RetainedOrdinals> {
    let wanted = spec.map_or(0..0, |spec| {
        spec.start..spec.start.saturating_add(spec.replicas)
    });
    let ordinals = ledger.tables().ordinals();
    let at = |ordinal| (id.clone(), ordinal);
    let rows = ordinals
        .range(at(0)..at(wanted.start))
        .chain(ordinals.range(at(wanted.end)..=at(u32::MAX)));
    let kept: Vec<OrdinalRow> = rows.map(|(_, row)| row).collect();
    let ends: Option<Vec<Millis>> = kept
        .iter()
        .map(|row| row.retained.map(|retained| retained.until))
        .collect();
    let last = ends.and_then(|ends| ends.into_iter().max());
    // The address is free at this second, not before.
    let until = last.map(|last| time_of(i64::try_from(last.div_ceil(1_000)).unwrap_or(i64::MAX)));
    (!kept.is_empty()).then_some(RetainedOrdinals {
        ordinals: kept.len(),
        until,
    })
}

/// Whether a status needs no write. The revision alone makes no difference: otherwise every change
/// of the ledger would lead to one.
pub fn shows_reservation(there: &Value, wanted: &Value) -> bool {
    let mut wanted = wanted.clone();
    if there["holdfast"]["revision"].is_u64() {
        wanted["holdfast"]["revision"] = there["holdfast"]["revision"].clone();
    }
    *there == wanted
}

#[cfg(test)]
mod tests {
    use holdfast_k8s_objects::{Kind, Object};
    use holdfast_k8s_translate::{Accepted, translate};
    use holdfast_statemachine::command::{
        Grant, Labels, Owner, OwnerRef, PodOwner, ReleaseGrant, ReleaseReservation,
    };
    use holdfast_statemachine::{Action, Command, Entry, PoolKind, Source};
    use serde_json::json;

    use super::*;

    /// 2026-11-30T08:00:00Z.
    const TIME: Millis = 1_796_025_600_000;

    fn id() -> ReservationId {
        ReservationId::for_stateful_set("db", "pg")
    }

    fn asked(kind: Kind, object: &Value) -> Action {
        let object = Object::from_value(kind, object).expect("is readable");
        translate(Accepted::default(), &object, None, &())
            .expect("is right")
            .into_first_action()
            .expect("asks for something")
    }

    fn pool(name: &str, first: &str, last: &str) -> Action {
        let subnet = if first.contains(':') {
            json!(["2001:db8::1", 64])
        } else {
            json!(["10.0.0.1", 16])
        };
        let pool = json!({
            "metadata": {"name": name, "uid": name},
            "spec": {
                "ipRanges": [{"start": first, "end": last}],
                "subnetInfo": {"gateway": subnet[0], "prefixLength": subnet[1]},
            },
        });
        asked(Kind::IpPool, &pool)
    }

    fn set(replicas: u32, pools: &str, annotations: &Value) -> Action {
        let template = json!({"metadata": {"annotations": {"ipam.antrea.io/ippools": pools}}});
        let set = json!({
            "metadata": {"name": "pg", "namespace": "db", "uid": "u", "annotations": annotations},
            "spec": {"replicas": replicas, "template": template},
        });
        asked(Kind::StatefulSet, &set)
    }

    fn bind(ordinal: u32) -> Action {
        Action::Grant(Grant {
            owner: Owner::Pod(PodOwner {
                namespace: "db".into(),
                name: format!("pg-{ordinal}").into(),
                uid: format!("uid-{ordinal}").into(),
                container_id: None,
                interface: None,
                ordinal: Some((id(), ordinal)),
                namespace_labels: Labels::default(),
            }),
            kind: PoolKind::IpPool,
            pools: vec!["a".into()],
            addresses: Vec::new(),
        })
    }

    fn unbind(ordinal: u32) -> Action {
        let owner = OwnerRef::Pod("db".into(), format!("pg-{ordinal}").into());
        Action::ReleaseGrant(ReleaseGrant {
            owner,
            uid: format!("uid-{ordinal}").into(),
            revision: None,
        })
    }

    /// Applies these actions, each in an entry of its own, one second after the other.
    fn apply(ledger: &mut Ledger, actions: impl IntoIterator<Item = Action>) {
        for action in actions {
            let revision = ledger.tables().clock().revision;
            let proposed_at = ledger.tables().clock().time.max(TIME) + 1_000;
            let command = Command {
                source: Source::Kubernetes,
                only_in_term: None,
                action,
            };
            let entry = Entry {
                index: revision + 100,
                term: 1,
                proposed_at,
                commands: vec![command],
            };
            for outcome in ledger.apply(&entry).outcomes {
                outcome.expect("is accepted");
            }
        }
    }

    fn status(ledger: &Ledger) -> ReservationStatus {
        let row = ledger.tables().reservations().get(&id());
        reservation_status(
            ledger,
            &id(),
            row,
            "c",
            Times {
                waiting_since: Some(TIME),
                now: TIME,
            },
        )
    }

    /// Phase, addresses, and the status, the reason and the message of `Granted`.
    fn brief(status: &ReservationStatus) -> [String; 5] {
        let granted = status
            .conditions
            .iter()
            .find(|it| it.kind == ConditionType::Granted)
            .expect("always there");
        let reason = granted.reason.to_string();
        [
            status.phase,
            &status.addresses,
            granted.status,
            &reason,
            &granted.message,
        ]
        .map(str::to_owned)
    }

    #[test]
    fn a_wait_is_reported_with_numbers_and_a_time() {
        let mut ledger = Ledger::new();
        apply(
            &mut ledger,
            [pool("a", "10.0.0.10", "10.0.0.12"), set(5, "a", &json!({}))],
        );
        let waits = status(&ledger);
        let message = "waiting: no pool has enough IPv4 addresses; IPPool a: 5 needed, 3 free, largest free run 3";
        assert_eq!(
            brief(&waits),
            ["Pending", "", "False", "Exhausted", message]
        );
        assert_eq!(
            (waits.replicas, &*waits.conditions[1].last_transition_time),
            (Some(5), "2026-11-30T08:00:00Z")
        );
        apply(&mut ledger, [set(2, "a", &json!({}))]);
        let all = "every replica has its addresses";
        assert_eq!(
            brief(&status(&ledger)),
            ["Granted", "10.0.0.10-10.0.0.11", "True", "Granted", all]
        );
        // The growth waits, and what is held stays.
        apply(&mut ledger, [set(4, "a", &json!({}))]);
        let partial = status(&ledger);
        assert_eq!(
            brief(&partial)[..4],
            ["Partial", "10.0.0.10-10.0.0.11", "False", "Exhausted"]
        );
        assert_eq!(
            partial.holdfast,
            LedgerRevision {
                cluster: "c".into(),
                revision: ledger.tables().clock().revision
            }
        );
    }

    #[test]
    fn blocks_have_a_pool_and_a_first_ordinal_and_headroom_is_behind_them() {
        let mut ledger = Ledger::new();
        let headroom = json!({"holdfast.dev/headroom": "2"});
        let pools = [
            pool("a", "10.0.0.10", "10.0.0.99"),
            pool("b", "2001:db8::10", "2001:db8::99"),
        ];
        apply(
            &mut ledger,
            pools.into_iter().chain([set(3, "a, b", &headroom)]),
        );
        let shown = serde_json::to_value(status(&ledger)).expect("is JSON");
        let blocks = json!([
            {"addresses": "10.0.0.10-10.0.0.12", "pool": "a", "firstOrdinal": 0},
            {"addresses": "2001:db8::10-2001:db8::12", "pool": "b", "firstOrdinal": 0},
        ]);
        assert_eq!(
            (&shown["blocks"], &shown["blockCount"]),
            (&blocks, &json!(2))
        );
        assert_eq!(
            shown["headroom"],
            "10.0.0.13-10.0.0.14, 2001:db8::13-2001:db8::14"
        );
        assert_eq!(
            shown["addresses"],
            "10.0.0.10-10.0.0.12, 2001:db8::10-2001:db8::12"
        );
        assert_eq!(shown["retained"], Value::Null);
    }

    #[test]
    fn the_ips_include_those_that_old_pods_still_use() {
        let mut ledger = Ledger::new();
        let pools = [
            pool("a", "10.0.0.10", "10.0.0.99"),
            pool("b", "10.0.1.10", "10.0.1.99"),
        ];
        let first = [set(3, "a", &json!({})), bind(0), bind(1)];
        apply(&mut ledger, pools.into_iter().chain(first));
        apply(&mut ledger, [set(3, "b", &json!({}))]);

        let mut shown = status(&ledger);
        shown.put_ips(&ledger, &[id()]);

        assert_eq!(shown.addresses, "10.0.1.10-10.0.1.12");
        assert!(shown.ips[0].starts_with("10.0.0.10-10.0.0.1"), "{shown:?}");
        assert_eq!(shown.ips[1..], ["10.0.1.10-10.0.1.12"]);
    }

    #[test]
    fn retention_has_an_end_only_if_every_ordinal_has_one() {
        let mut ledger = Ledger::new();
        let rules = json!({"holdfast.dev/when-scaled": "30m", "holdfast.dev/when-deleted": "1h"});
        let grown = [
            pool("a", "10.0.0.10", "10.0.0.99"),
            set(3, "a", &rules),
            bind(0),
            bind(1),
            bind(2),
        ];
        apply(&mut ledger, grown);
        apply(&mut ledger, [set(1, "a", &rules), unbind(2)]);
        // The Pod of ordinal 1 still runs, so nobody knows when its address is free.
        let retained = |ledger: &Ledger| status(ledger).retained.map(|it| (it.ordinals, it.until));
        assert_eq!(retained(&ledger), Some((2, None)));
        apply(&mut ledger, [unbind(1)]);
        let time = |ledger: &Ledger, minutes: u64| {
            let millis = ledger.tables().clock().time + minutes * 60_000;
            Some(time_of(i64::try_from(millis / 1_000).expect("is a time")))
        };
        assert_eq!(retained(&ledger), Some((2, time(&ledger, 30))));
        assert_eq!(
            brief(&status(&ledger))[..2],
            ["Granted", "10.0.0.10-10.0.0.12"]
        );
        // The StatefulSet is deleted, and its last Pod ends.
        apply(
            &mut ledger,
            [
                Action::ReleaseReservation(ReleaseReservation {
                    id: id(),
                    uid: "u".into(),
                }),
                unbind(0),
            ],
        );
        let released = status(&ledger);
        assert_eq!((released.phase, released.replicas), ("Releasing", Some(0)));
        assert_eq!(retained(&ledger), Some((3, time(&ledger, 60))));
    }

    #[test]
    fn a_status_has_a_bounded_size() {
        let mut ledger = Ledger::new();
        // No two of the addresses are consecutive.
        let fixed: Vec<String> = (0..150)
            .map(|n| format!("10.0.{}.{}", n / 100, 10 + n % 100 * 2))
            .collect();
        let template = json!({
            "ipam.antrea.io/ippools": "a",
            "ipam.antrea.io/pod-ips": fixed.join(","),
        });
        let scattered = json!({
            "metadata": {"name": "pg", "namespace": "db", "uid": "u"},
            "spec": {"replicas": 150, "template": {"metadata": {"annotations": template}}},
        });
        apply(
            &mut ledger,
            [
                pool("a", "10.0.0.10", "10.0.200.250"),
                asked(Kind::StatefulSet, &scattered),
            ],
        );
        let shown = status(&ledger);
        assert_eq!((shown.blocks.len(), shown.block_count), (BLOCKS_MAX, 150));
        assert_eq!(
            shown.addresses,
            "10.0.0.10, 10.0.0.12, 10.0.0.14 and 147 more blocks"
        );
        assert!(serde_json::to_string(&shown).expect("is JSON").len() < 16 << 10);
    }

    #[test]
    fn a_long_message_is_cut_between_two_characters() {
        let message = cut_message("\u{fc}".repeat(1_000));
        assert_eq!((message.len(), message.ends_with("\u{fc}…")), (1_023, true));
        assert_eq!(cut_message("short".to_owned()), "short");
    }

    #[test]
    fn another_revision_alone_needs_no_write() {
        let at = |cluster: &str, revision: u64| json!({"phase": "Granted", "holdfast": {"cluster": cluster, "revision": revision}});
        assert!(shows_reservation(&at("c", 1), &at("c", 2)));
        assert!(!shows_reservation(&at("c", 1), &at("d", 1)));
        assert!(!shows_reservation(
            &json!({"phase": "Granted"}),
            &at("c", 1)
        ));
        assert!(!shows_reservation(&Value::Null, &at("c", 1)));
    }
}
