//! The list of floating IPs: the ledger's allocations, joined with the leader's verdict on each Pod.
//!
//! The condition `Hosted`, the readiness gates and the alert come from the same verdicts.
//!
//! The ledger is locked for one Node or one reservation at a time, so a list may span revisions.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::net::IpAddr;
use std::time::Duration;

use holdfast_api::v1;
use holdfast_bridge::pods::{FloatingCause, FloatingState};
use holdfast_k8s_objects::key::Key;
use holdfast_statemachine::command::ReservationId;
use holdfast_statemachine::floating::{FloatingIp, FloatingRow, Obstacle};
use holdfast_statemachine::ledger::Holding;
use holdfast_statemachine::owner_kind::ReservationOwner;
use holdfast_statemachine::row::{Holder, ReservationRow};
use holdfast_statemachine::{Ledger, Name, PoolKind, Store, Tables};

use super::batches::visit_in_batches;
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

/// The request's filters, which apply before rows are built.
#[derive(Default)]
struct Scope {
    namespace: Option<Name>,
    set: Option<Name>,
    pod: Option<Name>,
    node: Option<Name>,
}

impl Scope {
    fn new(ledger: &Ledger, namespace: &str, of: &[Subject]) -> Scope {
        let mut scope = Scope::default();
        if !namespace.is_empty() {
            scope.namespace = Some(namespace.into());
        }

        for subject in of {
            match subject {
                Subject::Node(node) => scope.node = Some(node.clone()),
                Subject::Pod(namespace, pod) => {
                    scope.namespace = Some(namespace.clone());
                    scope.pod = Some(pod.clone());
                }
                Subject::Reservation(id, _) => {
                    scope.namespace = Some(id.namespace.clone());
                    scope.set = Some(name_stateful_set(id));
                }
                Subject::Address(address) => {
                    // No Pod has an empty name, so an address without a row selects nothing.
                    let (namespace, pod) = find_pod_name(ledger, *address).unwrap_or_default();
                    scope.namespace = Some(namespace);
                    scope.pod = Some(pod);
                }
                _ => {}
            }
        }
        scope
    }

    fn has_pod(&self, ledger: &Ledger, pod: &FloatingRow) -> bool {
        allows(self.namespace.as_ref(), &pod.namespace)
            && allows(self.pod.as_ref(), &pod.name)
            && allows(self.node.as_ref(), &pod.node)
            && (self.set.is_none()
                || self.set == find_stateful_set(ledger, &pod.namespace, &pod.name))
    }

    fn has_reservation(&self, id: &ReservationId, row: &ReservationRow) -> bool {
        // Of a reservation's own rows, only those of its waiting Pods have a Node.
        id.is_floating()
            && allows(self.namespace.as_ref(), &id.namespace)
            && allows(self.set.as_ref(), &name_stateful_set(id))
            && (self.node.is_none() || row.waiting.is_some())
    }

    fn list_holdings(&self, ledger: &Ledger, id: &ReservationId) -> Vec<Holding> {
        let Some(pod) = &self.pod else {
            return ledger.holdings(id);
        };

        let ordinal = pod.rsplit_once('-').and_then(|(_, last)| last.parse().ok());
        match ordinal {
            Some(ordinal) if id.pod_name(ordinal) == *pod => ledger.holdings_from(id, ordinal, 1),
            _ => Vec::new(),
        }
    }
}

fn allows(only: Option<&Name>, name: &Name) -> bool {
    only.is_none_or(|only| only == name)
}

/// The Namespace and the Pod under which an address is listed.
fn find_pod_name(ledger: &Ledger, address: IpAddr) -> Option<(Name, Name)> {
    if let Some(pod) = ledger.find_floating_pod(address) {
        return Some((pod.namespace.clone(), pod.name.clone()));
    }
    match ledger.tables().grants().get(&address)?.holder {
        Holder::Ordinal { id, ordinal, .. } => Some((id.namespace.clone(), id.pod_name(ordinal))),
        _ => None,
    }
}

/// The rows from a page on that are of this Namespace, unless it is empty, and match all subjects.
/// Each comes with its page token.
pub fn list_floating_ips(
    store: &Store,
    verdicts: &Verdicts,
    page: &PageRequest,
    namespace: &str,
    of: &[Subject],
) -> Result<VecDeque<(String, v1::FloatingIpStatus)>, Invalid> {
    let after: Option<RowKey> = if page.after.is_empty() {
        None
    } else {
        Some(serde_json::from_str(&page.after).map_err(|_| page.invalid_token_error())?)
    };

    let scope = store.read(|ledger| Scope::new(ledger, namespace, of));
    let mut rows = read_rows(store, &scope);
    for (pod, verdict) in verdicts {
        apply_verdict(&mut rows, store, pod, verdict);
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
    Ok(items.collect())
}

/// Counts the floating IPs of running Pods that only an operator can repair.
pub fn count_platform_faults(store: &Store, verdicts: &Verdicts) -> usize {
    let mut failing = BTreeSet::new();
    for (address, ip) in verdicts.values().flat_map(|verdict| &verdict.ips) {
        let is_lasting = ip
            .failing_since
            .is_some_and(|since| since.elapsed() >= FAULT_AGE_MIN);

        // A Pod can choose a network that gives it no interface on its Node.
        let lacks_interface = matches!(ip.cause, Some(FloatingCause::NoPodInterface { .. }));
        if is_lasting && !lacks_interface {
            failing.insert(*address);
        }
    }
    let find_node = |address: &IpAddr| {
        store.read(|ledger| Some(ledger.find_floating_pod(*address)?.node.clone()))
    };
    let nodes: BTreeSet<Name> = failing.iter().filter_map(find_node).collect();

    // A tenant chooses its Pods' Nodes. The ledger is asked, because without the gateway no verdict
    // names the obstacle.
    let is_misplaced = |ip: &FloatingIp| {
        matches!(
            ip.obstacle,
            Some(Obstacle::SelectorMismatch | Obstacle::AtCapacity)
        )
    };
    let count_on = |ledger: &Ledger, node| {
        let all = ledger.list_floating_ips_on(node);
        all.iter()
            .filter(|ip| failing.contains(&ip.address) && !is_misplaced(ip))
            .count()
    };
    nodes
        .iter()
        .map(|node| store.read(|ledger| count_on(ledger, node)))
        .sum()
}

/// The rows that the ledger alone gives: all in the scope, and the others of their Nodes.
fn read_rows(store: &Store, scope: &Scope) -> BTreeMap<RowKey, Row> {
    let mut reservations = Vec::new();
    visit_in_batches(store, Tables::reservations, |_, id, row| {
        if scope.has_reservation(id, row) {
            reservations.push(id.clone());
        }
    });
    let mut nodes = BTreeSet::new();
    visit_in_batches(store, Tables::floating, |ledger, _, pod| {
        if scope.has_pod(ledger, pod) {
            nodes.insert(pod.node.clone());
        }
    });

    let mut rows = BTreeMap::new();
    for id in &reservations {
        store.read(|ledger| add_reserved_rows(&mut rows, ledger, id, scope));
    }
    for node in &nodes {
        store.read(|ledger| add_assigned_rows(&mut rows, ledger, node));
    }
    rows
}

/// Adds a row for each IP of a Node's Pods. It replaces the row of a reserved IP.
fn add_assigned_rows(rows: &mut BTreeMap<RowKey, Row>, ledger: &Ledger, node: &Name) {
    for ip in ledger.list_floating_ips_on(node) {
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
}

/// Adds a row for each IP of a reservation, and for each of its scheduled Pods that has none.
fn add_reserved_rows(
    rows: &mut BTreeMap<RowKey, Row>,
    ledger: &Ledger,
    id: &ReservationId,
    scope: &Scope,
) {
    let set = name_stateful_set(id);
    for holding in scope.list_holdings(ledger, id) {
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
    store: &Store,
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
            set: store.read(|ledger| find_stateful_set(ledger, &pod.namespace, &pod.name)),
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

fn name_stateful_set(id: &ReservationId) -> Name {
    match id.owner() {
        ReservationOwner::StatefulSet(name)
        | ReservationOwner::Network { set: name, .. }
        | ReservationOwner::FloatingIps(name)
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

#[cfg(test)]
mod tests {
    use holdfast_statemachine::floating::Float;
    use holdfast_statemachine::row::PoolOptions;
    use holdfast_statemachine::{Action, rules};

    use super::*;
    use crate::grpc::Replica;
    use crate::grpc::tests::mock_replica::MockReplica;
    use crate::grpc::tests::{external_pool, node, reserve};

    fn build_set_id(name: &str) -> ReservationId {
        ReservationId::for_stateful_set("default", name).for_floating_ips()
    }

    /// `db` has 30 ordinals, of which 20 have Pods on ten Nodes. `web-0` waits on `n0`, and `solo`
    /// has no StatefulSet and runs on `n1`.
    fn build_replica() -> MockReplica {
        let Action::PutPool { put: pool, .. } = external_pool("lan", "10.0.0.0/24") else {
            unreachable!("it puts a pool");
        };
        let options = PoolOptions {
            is_floating: true,
            ..PoolOptions::default()
        };
        let raise = holdfast_statemachine::command::RaiseRules { to: rules::NEWEST };
        let mut actions = vec![
            Action::RaiseRules(raise),
            Action::PutPool {
                put: pool,
                exclude: Vec::new(),
                options,
            },
            reserve(build_set_id("db").encoded_name(), 30, "lan"),
            reserve(build_set_id("web").encoded_name(), 1, "missing"),
        ];
        actions.extend((0..10).map(|nth| node(&format!("n{nth}"), true)));

        let mut float = |name: &str, ordinal, pool: &str, node: u32| {
            let mut float = Float::default();
            float.pod.namespace = "default".into();
            float.pod.name = name.into();
            float.pod.uid = name.into();
            float.pod.ordinal = ordinal;
            float.pools = vec![pool.into()];
            float.node = Some(format!("n{node}").into());
            actions.push(Action::Float(float));
        };
        for nth in 0..20 {
            float(
                &format!("db-{nth}"),
                Some((build_set_id("db"), nth)),
                "lan",
                nth % 10,
            );
        }
        float("web-0", Some((build_set_id("web"), 0)), "missing", 0);
        float("solo", None, "lan", 1);

        let replica = MockReplica::new();
        replica.apply_actions(actions);
        replica
    }

    #[test]
    fn a_list_of_one_object_has_all_its_rows_and_builds_few_others() {
        let replica = build_replica();
        let store = replica.store();
        let all = read_rows(&store, &Scope::default());
        assert_eq!(all.len(), 32);

        let pod = |name: &str| Subject::Pod("default".into(), name.into());
        let address_of = |name: &str| {
            let key = all.keys().find(|(_, pod, _)| pod == name);
            Subject::Address(key.and_then(|key| key.2).expect("it has an IP"))
        };
        for (subject, listed) in [
            (pod("db-3"), 1),
            (pod("db-25"), 1),
            (pod("web-0"), 1),
            (pod("solo"), 1),
            (address_of("db-3"), 1),
            (address_of("db-25"), 1),
            (address_of("solo"), 1),
            (Subject::Address([10, 9, 9, 9].into()), 0),
            (Subject::Node("n0".into()), 3),
            (Subject::Reservation(build_set_id("web"), None), 1),
        ] {
            let scope = store.read(|ledger| Scope::new(ledger, "", std::slice::from_ref(&subject)));
            let built = read_rows(&store, &scope);
            assert!(built.len() <= 4, "{} rows for {subject:?}", built.len());

            let select = |rows: &BTreeMap<RowKey, Row>| -> Vec<_> {
                rows.iter()
                    .filter(|(key, row)| matches_subject(key, row, &subject))
                    .map(|(key, row)| (key.clone(), row.state.name()))
                    .collect()
            };
            assert_eq!(select(&built), select(&all), "{subject:?}");
            assert_eq!(select(&built).len(), listed, "{subject:?}");
        }
    }
}
