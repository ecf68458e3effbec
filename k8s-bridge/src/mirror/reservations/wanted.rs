//! Computes the desired Reservation of a StatefulSet.

use std::collections::BTreeMap;

use holdfast_k8s_objects::key::Key;
use holdfast_k8s_objects::{Kind, Object};
use holdfast_k8s_status::{
    Refusal, ReservationStatus, Times, cut_message, refuse, reservation_status, time_of,
};
use holdfast_k8s_translate::floating;
use holdfast_k8s_translate::{ObjectLookup, served_networks};
use holdfast_statemachine::command::{ObjectId, ReservationId, Retention};
use holdfast_statemachine::row::ReservationRow;
use holdfast_statemachine::{Ledger as Rows, Millis, Mode, Name, PoolId, Revision, Source};
use jiff::Timestamp;
use serde_json::Value;

use crate::events::feedback::Feedback;
use crate::events::floating::FloatingState;
use crate::events::unlisted::ListingState;
use crate::ledger::term_ledger::TermLedger;
use crate::watch::Objects;

/// The owner reference of a Reservation, which is garbage-collected with its owner.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Owner {
    /// The StatefulSet with this UID.
    StatefulSet(Name),
    /// None: addresses are retained after the StatefulSet's deletion, and the Reservation says
    /// until when.
    Nobody,
    /// The current owner. The StatefulSet is gone and nothing is retained, so the garbage collector
    /// may delete the Reservation, and it is not created again.
    Unchanged,
}

/// The desired Reservation, before it is completed from the live object.
#[derive(Debug)]
pub struct DesiredReservation {
    pub owner: Owner,
    pub status: Value,
}

/// It is not known yet whether the pool's status lists the StatefulSet's addresses for Antrea's
/// agents, or whether its floating IPs are hosted.
#[derive(Debug)]
pub struct ListingUnknown;

/// Until each Pod is checked, the condition `Hosted` of the previous leader must stay.
fn has_unchecked_floating_pod(
    ledger: &TermLedger,
    feedback: &Feedback,
    objects: &Objects,
    set: &ReservationId,
) -> bool {
    let ordinals = ledger.read(|rows| {
        let spec = rows
            .tables()
            .reservations()
            .get(&set.for_floating_ips())?
            .spec
            .as_ref()?;
        Some(spec.start..spec.start.saturating_add(spec.replicas))
    });
    ordinals.into_iter().flatten().any(|ordinal| {
        let key = Key::pod(&set.namespace, &set.pod_name(ordinal));
        !feedback.floating.contains(&key)
            && matches!(objects.cache.object(&key), Some(Object::Pod(pod)) if floating::is_requested(&pod))
    })
}

/// The Reservation that a StatefulSet should have. `None` if it should have none. `present` is the
/// status of the one that it has.
pub fn build_desired_reservation(
    ledger: &TermLedger,
    feedback: &Feedback,
    objects: &Objects,
    key: &Key,
    present: Option<&Value>,
) -> Result<Option<DesiredReservation>, ListingUnknown> {
    let Some(ObjectId::Reservation(id)) = key.object().filter(|_| key.kind == Kind::StatefulSet)
    else {
        return Ok(None);
    };

    let cache = &objects.cache;
    let refusal = feedback.refusal(key);
    // A StatefulSet that was never accepted has a Reservation all the same, which says why.
    let refused = refusal.as_ref().and_then(|_| cache.uid(key));

    let now = Timestamp::now();
    let times = Times {
        waiting_since: None,
        now: Millis::try_from(now.as_millisecond()).unwrap_or_default(),
    };
    let ids = ledger.read(|rows| rows.reservations_of(&id));
    let since: Vec<Option<Millis>> = ids.iter().map(|id| waiting_since(ledger, id)).collect();
    let found = ledger.read(|rows| {
        let shown = |of: &ReservationId| {
            rows.tables()
                .reservations()
                .get(of)
                .filter(|row| needs_reservation_object(rows, of, row))
        };
        let all: Vec<_> = ids
            .iter()
            .zip(&since)
            .filter_map(|(of, since)| Some((of, shown(of)?, *since)))
            .collect();
        let row = all
            .iter()
            .map(|(_, row, _)| *row)
            .min_by_key(|row| row.spec.is_none());
        let owner = match (
            row.map_or(Owner::Unchanged, |row| choose_owner(rows, row)),
            refused,
        ) {
            (Owner::Unchanged, Some(uid)) => Owner::StatefulSet(uid),
            (owner, _) => row.map(|_| owner)?,
        };

        let status = |of, row, waiting_since| {
            reservation_status(
                rows,
                of,
                row,
                ledger.cluster(),
                Times {
                    waiting_since,
                    ..times
                },
            )
        };
        let joined = all
            .iter()
            .map(|(of, row, since)| status(*of, Some(*row), *since))
            .reduce(ReservationStatus::joined);
        let mut whole = joined.unwrap_or_else(|| status(&id, None, None));
        whole.put_ips(rows, &ids);
        Some((
            owner,
            whole,
            row.is_some(),
            newest_grant_revisions(rows, &id),
        ))
    });
    let Some((owner, mut status, is_known, granted)) = found else {
        return Ok(None);
    };

    if let Some(set) = cache.object(key) {
        for (network, pools) in
            served_networks(&set, cache.namespace(&key.namespace).as_ref(), objects)
        {
            status.name_network(&network, &pools);
        }
    }

    for (pool, granted_at) in granted {
        // The list of a deleted pool is of no use to anyone.
        if cache.uid(&Key::pool(&pool)).is_some() {
            match feedback.unlisted.listing_state(&pool.name, &id, granted_at) {
                ListingState::Listed => {}
                ListingState::Missing(why) => status.not_listed(&why, times.now),
                ListingState::NotCompared => return Err(ListingUnknown),
            }
        }
    }

    if has_unchecked_floating_pod(ledger, feedback, objects, &id) {
        return Err(ListingUnknown);
    }
    let pods = feedback.floating.list_for_set(key);
    put_floating_states(&mut status, pods, present.is_some_and(is_hosted), times.now);
    ledger.read(|rows| status.name_previous_floating_ips(rows, &id.for_floating_ips()));

    let mut status = serde_json::to_value(status)
        .expect("a status holds only numbers, texts and lists, which are JSON");
    if let Some(refusal) = refusal {
        show_refusal(&mut status, refusal, is_known, now);
    }

    Ok(Some(DesiredReservation { owner, status }))
}

/// Shows why a StatefulSet's spec is refused. `is_known` means that the ledger has an earlier one.
fn show_refusal(status: &mut Value, refusal: Refusal, is_known: bool, now: Timestamp) {
    // The generation that is refused is the StatefulSet's, and a condition names that of its own
    // object.
    let kept = if is_known {
        "; the last accepted spec stays in effect"
    } else {
        ""
    };
    let message = cut_message(refusal.message) + kept;
    let refusal = Refusal {
        message,
        generation: None,
        ..refusal
    };
    refuse(
        status,
        Kind::StatefulSet,
        &refusal,
        &time_of(now.as_second()),
    );
}

/// In mode `antrea`, the pools of which the ordinals of a StatefulSet have addresses, each with the
/// revision at which the newest of these was granted.
fn newest_grant_revisions(rows: &Rows, id: &ReservationId) -> BTreeMap<PoolId, Revision> {
    let mut granted = BTreeMap::new();
    if is_antrea_mode(rows) {
        let current = rows
            .holdings(id)
            .into_iter()
            .filter(|holding| !holding.former);
        for (grant, holding) in
            current.filter_map(|it| Some((rows.tables().grants().get(&it.address)?, it)))
        {
            let newest: &mut Revision = granted.entry(holding.pool).or_default();
            *newest = (*newest).max(grant.stamp.revision);
        }
    }
    granted
}

fn is_antrea_mode(rows: &Rows) -> bool {
    rows.tables()
        .adoption()
        .is_some_and(|adoption| adoption.mode == Mode::Antrea)
}

/// The ledger keeps the row of a StatefulSet that no longer names pools, so a row alone is not
/// enough.
fn needs_reservation_object(rows: &Rows, id: &ReservationId, row: &ReservationRow) -> bool {
    let names_pools = row.spec.as_ref().is_some_and(|spec| !spec.pools.is_empty());

    // The floating IPs that Pods ask for by themselves are not their StatefulSet's: R29.12.
    let is_of_pods = id.is_floating() && row.uid.is_empty();
    let holds_addresses = !is_of_pods && !rows.holdings_from(id, 0, 1).is_empty();

    row.source == Source::Kubernetes && (names_pools || holds_addresses)
}

/// The time of the entry that first made the reservation wait, if the history goes back that far.
fn waiting_since(ledger: &TermLedger, id: &ReservationId) -> Option<Millis> {
    let since =
        ledger.read(|rows| Some(rows.tables().reservations().get(id)?.waiting.as_ref()?.0))?;
    ledger
        .changes(since.saturating_sub(1), 1)
        .ok()?
        .first()
        .map(|change| change.at)
}

fn choose_owner(rows: &Rows, row: &ReservationRow) -> Owner {
    // R17.7: beside Antrea nothing is kept for a time after the StatefulSet.
    let is_kept =
        matches!(row.when_deleted, Retention::After(millis) if millis > 0) && !is_antrea_mode(rows);
    match &row.spec {
        _ if is_kept => Owner::Nobody,
        Some(_) => Owner::StatefulSet(row.uid.clone()),
        None => Owner::Unchanged,
    }
}

fn is_hosted(status: &Value) -> bool {
    let mut conditions = status["conditions"].as_array().into_iter().flatten();
    conditions.any(|condition| condition["type"] == "Hosted" && condition["status"] == "True")
}

fn put_floating_states(
    status: &mut ReservationStatus,
    pods: Vec<(Name, FloatingState)>,
    was_hosted: bool,
    now: Millis,
) {
    let mut hosting = Vec::new();
    let mut warnings = Vec::new();
    for (pod, state) in pods {
        let of_pod = state.list_warnings().into_iter();
        warnings.extend(of_pod.map(|warning| format!("{pod}: {warning}")));
        hosting.push((pod, state.check_hosted(was_hosted)));
    }

    status.put_hosted(&hosting, now);
    status.add_hosting_warnings(&warnings);
}
