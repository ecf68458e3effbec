//! Converts ledger objects to protobuf messages, with their derived fields.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::ops::Bound;

use holdfast_api::sandbox::container_id;
use holdfast_api::v1;
use holdfast_k8s_status::{egress_annotations, pool_annotations};
use holdfast_statemachine::attachment::{AttachmentId, AttachmentRow};
use holdfast_statemachine::command::{ReservationId, Retention};
use holdfast_statemachine::ledger::{Block, Holding, SetAsideIp, blocks};
use holdfast_statemachine::row::{
    EgressItemRow, EgressRow, GrantRow, Holder, NodeRow, OrdinalRow, Pending, PodRef, PoolRow,
    ReservationRow, SetAsideReason,
};
use holdfast_statemachine::scheduler::Explanation;
use holdfast_statemachine::session::Life;
use holdfast_statemachine::{Family, Ledger, Name, PoolId, Range};

use crate::wire::Wire;
use crate::wire::answer::{holder, wait};
use crate::wire::words::{count, counted, retention, time};

/// The maximum number of blocks listed for a reservation.
const BLOCKS_MAX: usize = 1_000;
/// Why an address is on a Node that is not ready.
const NOT_MOVED_REASON: &str = "not moved: its Node is not ready, but neither are most other Nodes";

pub fn encode_set_aside(address: IpAddr, set_aside: &SetAsideIp) -> v1::SetAsideAddress {
    v1::SetAsideAddress {
        address: address.to_string(),
        pool: set_aside.pool.to_string(),
        owner: Some(holder(&set_aside.owner)),
        since: time(set_aside.since),
        until: set_aside.strength.deadline().map_or_default(time),
        strict: set_aside.strength.is_exclusive(),
        reason: set_aside.reason.name().to_owned(),
    }
}

fn count_by_reason(ledger: &Ledger, pool: &PoolId) -> BTreeMap<String, u32> {
    let counts = SetAsideReason::ALL
        .iter()
        .map(|reason| (reason, ledger.count_set_aside(pool, *reason)));
    counts
        .filter(|(_, count)| *count > 0)
        .map(|(reason, count)| {
            (
                reason.name().to_owned(),
                count.try_into().unwrap_or(u32::MAX),
            )
        })
        .collect()
}

/// Returns `None` if the pool is neither declared nor retired.
pub fn encode_pool(ledger: &Ledger, id: &PoolId) -> Option<v1::Pool> {
    let tables = ledger.tables();
    let declared = tables.pools().get(id);
    let retired = tables.retired().get(id);
    let ranges = declared
        .map(|row| &row.ranges)
        .or(retired.map(|row| &row.ranges))?;

    let usage = ledger.usage(id).unwrap_or_default();
    let waiting = declared.and_then(|row| pool_wait(ledger, id, row));
    let mut state = match (declared, &waiting, usage.retired) {
        (None, _, held) => format!(
            "retired, {} still allocated",
            counted(held, "address", "addresses")
        ),
        (Some(_), Some(waiting), _) => format!("waiting: {}", waiting.text),
        (Some(_), None, 0) => "ready".to_owned(),
        (Some(_), None, held) => {
            format!(
                "ready; {} still allocated from an earlier spec",
                counted(held, "address", "addresses")
            )
        }
    };
    if tables.pool_works().contains_key(id) {
        // It was deleted or changed, and the next log entries still reconcile the objects that use
        // it.
        state.push_str("; progressing");
    }

    let v1::Reference { kind, name, .. } = id.to_message();
    Some(v1::Pool {
        kind,
        name,
        source: declared.map(|row| row.source.to_string()),
        ranges: ranges.iter().copied().map(Range::brief).collect(),
        total: count(usage.total),
        used: count(usage.used),
        kept: count(usage.closed),
        free: count(usage.free),
        cooling: count(usage.cooling),
        headroom: count(usage.headroom),
        largest_free_run: count(usage.largest_free_run),
        retired_held: usage.retired,
        waiting,
        state,
        namespaces: declared.map_or_default(|row| row.wanted.tenants.namespaces.to_string()),
        quota: declared.and_then(|row| row.wanted.tenants.quota),
        annotations: to_owned_keys(pool_annotations(tables, id)),
        withheld: ledger.list_idle(id).map(Range::brief).collect(),
        allocation_order: ledger.allocation_order(id).to_message(),
        remembered: count(ledger.count_remembered(id)),
        set_aside: count_by_reason(ledger, id),
    })
}

fn to_owned_keys(annotations: BTreeMap<&str, String>) -> BTreeMap<String, String> {
    annotations
        .into_iter()
        .map(|(key, value)| (key.to_owned(), value))
        .collect()
}

// A row has the reasons of the ledger's last attempt. A new pool or a released address may have
// changed them, so they are recomputed. If none is left, the next entry ends the wait; until then
// the recorded ones are shown.

fn pool_wait(ledger: &Ledger, id: &PoolId, row: &PoolRow) -> Option<v1::Wait> {
    let (since, recorded) = row.waiting.as_ref()?;
    Some(wait(
        *since,
        &[ledger.pool_waiting(id).unwrap_or_else(|| recorded.clone())],
    ))
}

pub fn reservation_wait(
    ledger: &Ledger,
    id: &ReservationId,
    row: &ReservationRow,
) -> Option<v1::Wait> {
    let (since, recorded) = row.waiting.as_ref()?;
    let now = ledger.reservation_waiting(id);
    Some(wait(*since, if now.is_empty() { recorded } else { &now }))
}

fn item_wait(
    ledger: &Ledger,
    egress: &Name,
    position: u32,
    row: &EgressItemRow,
) -> Option<v1::Wait> {
    let (since, recorded) = row.waiting.as_ref()?;
    Some(wait(
        *since,
        &[ledger
            .item_waiting(egress, position)
            .unwrap_or_else(|| recorded.clone())],
    ))
}

pub fn encode_held_address(ledger: &Ledger, address: IpAddr, row: &GrantRow) -> v1::HeldAddress {
    let tables = ledger.tables();
    let bound = match &row.holder {
        Holder::Ordinal { id, ordinal, .. } => tables.ordinals().get(&(id.clone(), *ordinal)),
        _ => None,
    };
    let placement = tables.placements().get(&address);
    let uid = match &row.holder {
        Holder::Pod { pod, .. } => Some(&pod.uid),
        _ => bound
            .as_ref()
            .filter(|_| row.holder.is_floating() && ledger.pod_using(address).is_some())
            .and_then(|ordinal| Some(&ordinal.pod.as_ref()?.pod.uid)),
    };
    let floating = uid
        .filter(|_| row.holder.is_floating())
        .and_then(|uid| tables.floating().get(uid));
    let node = placement
        .map(|row| &row.node)
        .or(floating.map(|pod| &pod.node));

    v1::HeldAddress {
        address: address.to_string(),
        pool: row.pool.to_string(),
        holder: Some(holder(&row.holder)),
        revision: row.stamp.revision,
        since: time(row.stamp.at),
        pod: bound.as_ref().and_then(bound_pod_name),
        node: node.map(ToString::to_string),
        epoch: placement.map(|row| row.stamp.revision),
        pinned: placement.is_some_and(|row| row.pinned),
    }
}

/// Skips the addresses that are not held.
pub fn encode_held_addresses(
    ledger: &Ledger,
    addresses: impl IntoIterator<Item = IpAddr>,
) -> Vec<v1::HeldAddress> {
    let grants = ledger.tables().grants();
    addresses
        .into_iter()
        .filter_map(|address| Some(encode_held_address(ledger, address, &grants.get(&address)?)))
        .collect()
}

/// The Pod bound to an ordinal.
fn bound_pod_name(row: &OrdinalRow) -> Option<String> {
    row.pod.as_ref().map(|bound| pod_name(&bound.pod))
}

/// `shop/kafka-0`.
pub fn pod_name(pod: &PodRef) -> String {
    format!("{}/{}", pod.namespace, pod.name)
}

/// A reservation without its ordinals.
pub fn encode_reservation(
    ledger: &Ledger,
    id: &ReservationId,
    row: &ReservationRow,
) -> v1::Reservation {
    let holdings = ledger.holdings(id);
    let pods = ordinal_rows(ledger, id, None)
        .filter(|(_, row)| row.pod.is_some())
        .count();
    let (retained, retained_until) = count_retained_ordinals(ledger, id, row);
    let blocks = blocks(&holdings);
    let block_count = saturating_u32(blocks.len());
    let spec = row.spec.as_ref();
    v1::Reservation {
        namespace: id.namespace.to_string(),
        name: id.encoded_name().to_string(),
        phase: reservation_phase(row, &holdings).to_owned(),
        remaining: row.pending.map_or(0, |pending| {
            count_pending_ordinals(ledger, id, row, pending, &holdings)
        }),
        source: row.source.to_string(),
        start: spec.map(|spec| spec.start),
        replicas: spec.map(|spec| spec.replicas),
        pools: spec.map_or_default(|spec| spec.pools.to_message()),
        addresses: saturating_u32(holdings.len()),
        pods: saturating_u32(pods),
        blocks: blocks.iter().take(BLOCKS_MAX).map(encode_block).collect(),
        block_count,
        headroom: ledger.headroom(id).into_iter().map(Range::brief).collect(),
        waiting: reservation_wait(ledger, id, row),
        ordinals: Vec::new(),
        retained,
        retained_until,
    }
}

/// Counts the ordinals that are neither wanted nor have a Pod, and returns when the last of them
/// expires.
fn count_retained_ordinals(
    ledger: &Ledger,
    id: &ReservationId,
    row: &ReservationRow,
) -> (u32, Option<String>) {
    let wanted = wanted_ordinals(row);
    let rows = ordinal_rows(ledger, id, None)
        .filter(|(ordinal, row)| row.pod.is_none() && !wanted.contains(ordinal));
    let ends: Vec<Option<u64>> = rows
        .map(|(_, row)| row.retained.map(|retained| retained.until))
        .collect();
    let last = ends
        .iter()
        .copied()
        .collect::<Option<Vec<u64>>>()
        .and_then(|ends| ends.into_iter().max());
    (saturating_u32(ends.len()), last.map(time))
}

/// Counts the ordinals that the next entries still reconcile: those that hold an address or have a
/// row, and the wanted ones if their addresses are still to be allocated.
fn count_pending_ordinals(
    ledger: &Ledger,
    id: &ReservationId,
    row: &ReservationRow,
    pending: Pending,
    holdings: &[Holding],
) -> u32 {
    let next = pending.next;
    let first = holdings.partition_point(|it| it.ordinal < next);
    let mut left: BTreeSet<u32> = holdings[first..].iter().map(|it| it.ordinal).collect();
    left.extend(ordinal_rows(ledger, id, next.checked_sub(1)).map(|(ordinal, _)| ordinal));
    let spec = row
        .spec
        .as_ref()
        .filter(|spec| pending.plan && !spec.pools.is_empty());
    let wanted = spec.map_or(0..0, |spec| {
        spec.start..spec.start.saturating_add(spec.replicas)
    });
    left.retain(|ordinal| !wanted.contains(ordinal));
    saturating_u32(left.len() + wanted.len())
}

fn reservation_phase(row: &ReservationRow, holdings: &[Holding]) -> &'static str {
    if row.pending.is_some() {
        return "Progressing";
    }
    match (&row.spec, &row.waiting) {
        (None, _) => "Releasing",
        (Some(_), None) => "Granted",
        (Some(_), Some(_)) if holdings.is_empty() => "Pending",
        (Some(_), Some(_)) => "Partial",
    }
}

fn encode_block(block: &Block) -> v1::Block {
    v1::Block {
        text: block.range.brief(),
        pool: block.pool.name.to_string(),
        first: block.range.first().to_string(),
        last: block.range.last().to_string(),
        first_ordinal: block.first_ordinal,
        count: block.count,
    }
}

fn ordinal_rows<'a>(
    ledger: &'a Ledger,
    id: &ReservationId,
    after: Option<u32>,
) -> impl Iterator<Item = (u32, OrdinalRow)> + use<'a> {
    let first = match after {
        None => Bound::Included((id.clone(), 0)),
        Some(ordinal) => Bound::Excluded((id.clone(), ordinal)),
    };
    let rows = ledger
        .tables()
        .ordinals()
        .range((first, Bound::Included((id.clone(), u32::MAX))));
    rows.map(|((_, ordinal), row)| (ordinal, row))
}

fn wanted_ordinals(row: &ReservationRow) -> std::ops::Range<u32> {
    row.spec.as_ref().map_or(0..0, |spec| {
        spec.start..spec.start.saturating_add(spec.replicas)
    })
}

/// Whether an ordinal is wanted, and if not, how long it keeps its addresses.
fn ordinal_state(row: Option<&OrdinalRow>, wanted: bool) -> String {
    let Some(row) = row.filter(|row| !wanted || row.retained.is_some()) else {
        return if wanted { "wanted" } else { "not wanted" }.to_owned();
    };
    match (row.retained, row.left, &row.pod) {
        (Some(retained), ..) => format!("retained until {}", time(retained.until)),
        (None, Some(Retention::After(millis)), Some(_)) if millis > 0 => {
            format!(
                "not wanted: retained until {} after its Pod is gone",
                retention(Retention::After(millis))
            )
        }
        (None, _, Some(_)) => "not wanted: retained while it has a Pod".to_owned(),
        // By the rule `retain`. Under any other rule, the next entry retains the ordinal for a time
        // or frees it.
        (None, _, None) => "not wanted: retained".to_owned(),
    }
}

/// Describes how long the holding ordinal retains its address. `None` if it is wanted, or if the
/// holder is no ordinal.
pub fn describe_retention_period(ledger: &Ledger, holder: &Holder) -> Option<String> {
    let Holder::Ordinal { id, ordinal, .. } = holder else {
        return None;
    };
    let reservation = ledger.tables().reservations().get(id)?;
    let state = ordinal_state(
        ledger
            .tables()
            .ordinals()
            .get(&(id.clone(), *ordinal))
            .as_ref(),
        false,
    );
    (!wanted_ordinals(reservation).contains(ordinal)).then_some(state)
}

/// Counts the remaining unwanted ordinals, by how long they retain their addresses.
pub fn count_by_retention(
    ledger: &Ledger,
    id: &ReservationId,
    row: &ReservationRow,
) -> BTreeMap<String, u32> {
    let wanted = wanted_ordinals(row);
    let mut kept = BTreeMap::new();
    for (_, row) in ordinal_rows(ledger, id, None).filter(|(ordinal, _)| !wanted.contains(ordinal))
    {
        *kept.entry(ordinal_state(Some(&row), false)).or_default() += 1;
    }
    kept
}

/// Lists up to `limit` ordinals after `after` that are wanted, hold an address or have a Pod.
pub fn encode_ordinals(
    ledger: &Ledger,
    (id, row): (&ReservationId, &ReservationRow),
    after: Option<u32>,
    limit: usize,
) -> Vec<v1::Ordinal> {
    let behind = after.map_or(Some(0), |after| after.checked_add(1));
    let Some(behind) = behind else {
        return Vec::new();
    };

    let holdings = ledger.holdings_from(id, behind, limit);
    let wanted = wanted_ordinals(row);
    let mut listed: BTreeSet<u32> = (wanted.start.max(behind)..wanted.end).take(limit).collect();
    listed.extend(holdings.iter().map(|it| it.ordinal));
    listed.extend(
        ordinal_rows(ledger, id, after)
            .map(|(ordinal, _)| ordinal)
            .take(limit),
    );

    let one = |ordinal: u32| {
        let row = ledger.tables().ordinals().get(&(id.clone(), ordinal));
        let row = row.as_ref();
        let first = holdings.partition_point(|it| it.ordinal < ordinal);
        let mut held: Vec<&Holding> = holdings[first..]
            .iter()
            .take_while(|it| it.ordinal == ordinal)
            .collect();
        held.sort_by_key(|it| (Family::of(it.address), it.former, it.address));
        let wanted = wanted.contains(&ordinal);
        let retained_until = row
            .and_then(|row| row.retained)
            .map(|retained| time(retained.until));
        let state = ordinal_state(row, wanted);
        let addresses = encode_held_addresses(ledger, held.into_iter().map(|it| it.address));
        v1::Ordinal {
            ordinal,
            wanted,
            addresses,
            pod: row.and_then(bound_pod_name),
            state,
            retained_until,
        }
    };
    listed.into_iter().take(limit).map(one).collect()
}

/// Says how many Nodes fail each eligibility check for an unassigned egress IP.
pub fn format_ineligible_counts(nodes: &Explanation) -> String {
    let counts = holdfast_k8s_status::count_ineligible_nodes(nodes);
    let counts: Vec<String> = counts
        .iter()
        .filter(|(nodes, _)| *nodes > 0)
        .map(|(nodes, test)| format!("{nodes} {test}"))
        .collect();
    if counts.is_empty() {
        "no Nodes exist".to_owned()
    } else {
        counts.join(", ")
    }
}

pub fn encode_egress(ledger: &Ledger, name: &Name, row: &EgressRow) -> v1::Egress {
    let items = row.items.iter().zip(0..);
    v1::Egress {
        name: name.to_string(),
        source: row.source.to_string(),
        addresses: items
            .map(|(item, position)| encode_egress_address(ledger, (name, position), item))
            .collect(),
        annotations: to_owned_keys(egress_annotations(ledger.tables(), name)),
    }
}

fn encode_egress_address(
    ledger: &Ledger,
    (egress, position): (&Name, u32),
    item: &EgressItemRow,
) -> v1::EgressAddress {
    let tables = ledger.tables();
    let granted = item.granted();
    let placement = granted.and_then(|address| tables.placements().get(&address));
    // An IP on a Node that is not ready stays there: any move would have been made by the same
    // entry.
    let stays = placement.and_then(|row| tables.life(&row.node)) == Some(Life::NotReady);
    let waiting = item_wait(ledger, egress, position, item);

    let (state, why) = match (&item.pool, granted, placement) {
        (None, ..) => ("Static", String::new()),
        (_, None, _) => (
            "Waiting",
            waiting.as_ref().map_or_default(|wait| wait.text.clone()),
        ),
        (_, Some(address), None) => (
            "Unplaced",
            format_ineligible_counts(&ledger.count_nodes_for(address)),
        ),
        (.., Some(row)) => (
            if row.pinned { "Pinned" } else { "Placed" },
            if stays {
                NOT_MOVED_REASON.to_owned()
            } else {
                String::new()
            },
        ),
    };

    v1::EgressAddress {
        pool: item.pool.to_message(),
        // A static Egress names its addresses itself: none is granted.
        address: granted
            .or(item.asked.filter(|_| item.pool.is_none()))
            .to_message(),
        asked: item.asked.is_some(),
        node: placement.map(|row| row.node.to_string()),
        epoch: placement.map_or(0, |row| row.stamp.revision),
        state: state.to_owned(),
        why,
        waiting,
        stays,
    }
}

/// A Node with its egress IP count, but without the list of IPs.
pub fn encode_node(ledger: &Ledger, name: &Name, row: &NodeRow) -> v1::Node {
    let (carried, capacity) = ledger.load(name).unwrap_or_default();
    let ready = if row.ready { "Ready" } else { "NotReady" };
    v1::Node {
        name: name.to_string(),
        source: row.source.to_string(),
        ready: row.ready,
        drained: row.drained,
        state: [
            ready,
            if row.drained { ",Drained" } else { "" },
            if row.fenced { ",Fenced" } else { "" },
        ]
        .concat(),
        carried,
        capacity,
        labels: row.labels.to_message(),
        agent: ledger.tables().agents().contains_key(name),
        addresses: Vec::new(),
    }
}

pub fn encode_attachment(id: &AttachmentId, row: &AttachmentRow) -> v1::Attachment {
    v1::Attachment {
        node: id.node.to_string(),
        container: container_id(&id.container).to_owned(),
        interface: id.interface.to_string(),
        network: row.network.to_string(),
        pod: pod_name(&row.pod),
        pod_uid: row.pod.uid.to_string(),
        addresses: row
            .addresses
            .iter()
            .map(|it| it.address.to_string())
            .collect(),
        since: time(row.stamp.at),
    }
}

fn saturating_u32(count: usize) -> u32 {
    u32::try_from(count).unwrap_or(u32::MAX)
}
