//! The list of floating IPs: the ledger's allocations, joined with the leader's verdict on each Pod.
//!
//! The condition `Hosted`, the readiness gates and the alert come from the same verdicts.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::time::Duration;

use holdfast_api::v1;
use holdfast_bridge::pods::{FloatingCause, FloatingState};
use holdfast_k8s_objects::key::Key;
use holdfast_statemachine::command::StatefulSetId;
use holdfast_statemachine::floating::{FloatingIp, Obstacle};
use holdfast_statemachine::owner_kind::ReservationOwner;
use holdfast_statemachine::{Ledger, Name, PoolKind};

use super::lists::Page;
use super::page::PageRequest;
use crate::wire::{Invalid, Subject, Wire};

/// How long one IP must fail before it counts as a fault. Every new Pod fails briefly, so without
/// this a tenant could keep the count above zero by creating Pods.
const FAULT_AGE_MIN: Duration = Duration::from_mins(1);

/// The leader's verdict on each Pod that has floating IPs or asks for them.
pub type Verdicts = BTreeMap<Key, FloatingState>;

/// The Namespace, the Pod and its IP, which order the list.
type RowKey = (Name, Name, Option<IpAddr>);

#[derive(Clone, Copy)]
enum State {
    Hosted,
    NotHosted,
    Waiting,
    Reserved,
    Assigned,
}

impl State {
    /// The value of `FloatingIpStatus.state`.
    fn name(self) -> &'static str {
        match self {
            State::Hosted => "Hosted",
            State::NotHosted => "NotHosted",
            State::Waiting => "Waiting",
            State::Reserved => "Reserved",
            State::Assigned => "Assigned",
        }
    }
}

struct Row {
    /// Of the scheduled Pod that has the IP.
    uid: Option<Name>,
    set: Option<Name>,
    node: Option<Name>,
    pools: Vec<Name>,
    state: State,
    reason: String,
}

/// One page of the rows that are of this Namespace, unless it is empty, and match all subjects.
pub fn list_floating_ips(
    ledger: &Ledger,
    verdicts: &Verdicts,
    page: &PageRequest,
    namespace: &str,
    of: &[Subject],
) -> Result<Page<v1::FloatingIpStatus>, Invalid> {
    let after: Option<RowKey> = if page.after.is_empty() {
        None
    } else {
        Some(serde_json::from_str(&page.after).map_err(|_| page.invalid_token_error())?)
    };

    let mut rows = read_rows(ledger);
    for (pod, verdict) in verdicts {
        apply_verdict(&mut rows, ledger, pod, verdict);
    }

    let items = rows
        .into_iter()
        .filter(|(key, _)| after.as_ref().is_none_or(|after| key > after))
        .filter(|(key, _)| namespace.is_empty() || key.0 == *namespace)
        .filter(|(key, row)| of.iter().all(|subject| matches_subject(key, row, subject)))
        .map(|(key, row)| {
            let token = serde_json::to_string(&key).expect("a key consists of texts");
            (token, encode_row(&key, row))
        });
    Ok(page.fill_page(items))
}

/// Counts the floating IPs of running Pods that only an operator can repair.
pub fn count_platform_faults(ledger: &Ledger, verdicts: &Verdicts) -> usize {
    let mut failing = BTreeSet::new();
    for (address, ip) in verdicts.values().flat_map(|verdict| &verdict.ips) {
        let is_lasting = ip
            .failing_since
            .is_some_and(|since| since.elapsed() >= FAULT_AGE_MIN);

        // A Pod can choose a network that gives it no interface on its Node.
        let lacks_interface = matches!(ip.cause, Some(FloatingCause::NoPodInterface(..)));
        if is_lasting && !lacks_interface {
            failing.insert(*address);
        }
    }
    if failing.is_empty() {
        return 0;
    }

    // A tenant chooses its Pods' Nodes.
    let is_misplaced = |ip: &FloatingIp| {
        matches!(
            ip.obstacle,
            Some(Obstacle::SelectorMismatch | Obstacle::AtCapacity)
        )
    };
    let all = ledger.list_floating_ips();
    all.iter()
        .filter(|ip| failing.contains(&ip.address) && !is_misplaced(ip))
        .count()
}

/// The rows that the ledger alone gives.
fn read_rows(ledger: &Ledger) -> BTreeMap<RowKey, Row> {
    let mut rows = BTreeMap::new();
    let reservations = ledger.tables().reservations().keys();
    for id in reservations.filter(|id| id.is_floating()) {
        add_reserved_rows(&mut rows, ledger, id);
    }

    // These replace the rows of the reserved IPs that a Pod has.
    for ip in ledger.list_floating_ips() {
        let FloatingIp { pod, .. } = ip;
        let (state, reason) = match ip.obstacle {
            Some(why) => (State::NotHosted, why.to_string()),
            None => (State::Assigned, String::new()),
        };

        let row = Row {
            uid: Some(ip.uid.clone()),
            set: find_stateful_set(ledger, &pod.namespace, &pod.name),
            node: Some(pod.node.clone()),
            pools: vec![ip.pool.name],
            state,
            reason,
        };
        let key = (pod.namespace.clone(), pod.name.clone(), Some(ip.address));
        rows.insert(key, row);
    }
    rows
}

/// Adds a row for each IP of a reservation, and for each of its scheduled Pods that has none.
fn add_reserved_rows(rows: &mut BTreeMap<RowKey, Row>, ledger: &Ledger, id: &StatefulSetId) {
    let set = name_stateful_set(id);
    for holding in ledger.holdings(id) {
        let row = Row {
            uid: None,
            set: Some(set.clone()),
            node: None,
            pools: vec![holding.pool.name],
            state: State::Reserved,
            reason: "no scheduled Pod has it".to_owned(),
        };
        let pod = id.pod_name(holding.ordinal);
        rows.insert((id.namespace.clone(), pod, Some(holding.address)), row);
    }

    let Some(why) = ledger.reservation_waiting(id).into_iter().next() else {
        return;
    };
    let tables = ledger.tables();
    let spec = tables.reservations()[id].spec.as_ref();
    let ordinals = tables
        .ordinals()
        .range((id.clone(), 0)..=(id.clone(), u32::MAX));
    for pod in ordinals.filter_map(|(_, row)| Some(row.pod?.pod)) {
        let held = ledger.list_floating_ips_of(&pod.namespace, &pod.name, &pod.uid);
        if held.is_empty() {
            let row = Row {
                uid: None,
                set: Some(set.clone()),
                node: tables.floating().get(&pod.uid).map(|row| row.node.clone()),
                pools: spec.map_or_default(|spec| spec.pools.clone()),
                state: State::Waiting,
                reason: why.to_string(),
            };
            rows.insert((pod.namespace, pod.name, None), row);
        }
    }
}

fn apply_verdict(
    rows: &mut BTreeMap<RowKey, Row>,
    ledger: &Ledger,
    pod: &Key,
    verdict: &FloatingState,
) {
    let key = |address| (pod.namespace.clone(), pod.name.clone(), address);

    for (address, ip) in &verdict.ips {
        // A verdict may be a moment older than the ledger, and so be about the previous Pod.
        let row = rows.get_mut(&key(Some(*address)));
        let Some(row) = row.filter(|row| row.uid.as_ref() == Some(&verdict.uid)) else {
            continue;
        };

        (row.state, row.reason) = match &ip.cause {
            None => (
                State::Hosted,
                Vec::from_iter(ip.warnings.clone()).join("; "),
            ),
            Some(cause) if cause.is_lack_of_evidence() => (State::Assigned, cause.to_string()),
            Some(cause) => (State::NotHosted, cause.to_string()),
        };
    }

    if let Some(cause) = &verdict.grant_cause {
        let row = Row {
            uid: None,
            set: find_stateful_set(ledger, &pod.namespace, &pod.name),
            node: verdict.node.clone(),
            pools: verdict.pools.clone(),
            state: State::Waiting,
            reason: cause.to_string(),
        };
        rows.insert(key(None), row);
    }
}

/// The StatefulSet to whose ordinal a Pod is bound.
fn find_stateful_set(ledger: &Ledger, namespace: &Name, pod: &Name) -> Option<Name> {
    let (id, _) = ledger.bound_to(namespace, pod)?;
    Some(name_stateful_set(&id))
}

fn name_stateful_set(id: &StatefulSetId) -> Name {
    match id.owner() {
        ReservationOwner::StatefulSet(name)
        | ReservationOwner::Network { set: name, .. }
        | ReservationOwner::IpamClaim(name) => name.into(),
    }
}

fn matches_subject((namespace, pod, address): &RowKey, row: &Row, subject: &Subject) -> bool {
    match subject {
        Subject::Address(only) => *address == Some(*only),
        Subject::Pool(kind, name) => *kind != Some(PoolKind::IpPool) && row.pools.contains(name),
        Subject::Pod(of, name) => of == namespace && name == pod,
        Subject::Node(name) => row.node.as_ref() == Some(name),
        Subject::Reservation(id, ordinal) => {
            id.namespace == *namespace
                && row.set == Some(name_stateful_set(id))
                && ordinal.is_none_or(|ordinal| id.pod_name(ordinal) == *pod)
        }
        Subject::Egress(_) | Subject::Owner(_) | Subject::Observed(_) => false,
    }
}

fn encode_row((namespace, pod, address): &RowKey, row: Row) -> v1::FloatingIpStatus {
    let mut item = v1::FloatingIpStatus {
        address: address.to_message().unwrap_or_default(),
        namespace: namespace.to_message(),
        pod: pod.to_message(),
        stateful_set: row.set.to_message().unwrap_or_default(),
        node: row.node.to_message().unwrap_or_default(),
        pools: row.pools.to_message(),
        ..v1::FloatingIpStatus::default()
    };
    row.state.name().clone_into(&mut item.state);
    item.reason = row.reason;
    item
}
