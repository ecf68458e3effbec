//! Tracks the Pod lookups that must complete before addresses are released, and their results.
//!
//! A lane's loop never blocks on the API server. If a command puts addresses at risk, the loop
//! queues a lookup here and continues with other objects. `unobserved_pods` runs the lookups
//! concurrently, one Namespace at a time. The object is then reconciled again in its latest
//! version, and the result is valid for that one pass.

use std::collections::{BTreeMap, BTreeSet};

use holdfast_k8s_objects::key::Key;
use holdfast_statemachine::Name;
use holdfast_statemachine::command::ReservationId;
use parking_lot::Mutex;
use tokio::sync::Notify;

use super::addresses_at_risk::AddressesAtRisk;

/// An ordinal of a StatefulSet.
pub type Ordinal = (ReservationId, u32);

/// The error of each StatefulSet whose Pod lookup failed.
pub type LookupErrors = BTreeMap<ReservationId, String>;

/// The Pod lookups of one leader session.
#[derive(Debug, Default)]
pub struct PodChecks {
    state: Mutex<State>,
    requested: Notify,
}

#[derive(Debug, Default)]
struct State {
    /// A logical clock that orders lookups and unbindings.
    clock: u64,
    lookups: BTreeMap<Key, Lookup>,
    /// The pending check of each Namespace.
    due: BTreeMap<Name, Check>,
    /// The Namespaces with a check in progress. Lookups that arrive meanwhile are batched into the
    /// next one.
    running: BTreeSet<Name>,
    /// When each ordinal lost its Pod, since the oldest lookup.
    unbound: BTreeMap<Ordinal, u64>,
}

/// The lookup that must complete before an object's command is proposed.
#[derive(Debug)]
struct Lookup {
    ordinals: BTreeSet<Ordinal>,
    /// The logical time of the request.
    at: u64,
    /// The number of Namespaces without a result.
    open: usize,
    /// The first error.
    unknown: Option<String>,
}

/// A batch of ordinals in one Namespace whose Pods are looked up together.
#[derive(Debug)]
pub struct Check {
    pub namespace: Name,
    /// The ordinals, with their addresses.
    pub at_risk: AddressesAtRisk,
    /// The objects that wait for the result.
    objects: BTreeSet<Key>,
    /// The logical time of the first request.
    at: u64,
}

/// The objects whose lookups have finished.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct FinishedLookups {
    /// All of their Pods were looked up.
    pub succeeded: Vec<Key>,
    /// The lookup failed with this error, and must be requested again.
    pub failed: Vec<(Key, String)>,
}

impl PodChecks {
    /// Requests a lookup of the Pods of these ordinals. An object has one lookup at a time: if one
    /// is pending, the object is reconciled again after it anyway.
    pub fn request_lookup(&self, key: &Key, at_risk: AddressesAtRisk) {
        let mut state = self.state.lock();
        if state.lookups.contains_key(key) {
            return;
        }
        state.clock += 1;
        let at = state.clock;
        let ordinals = ordinals(&at_risk).collect();
        let mut namespaces = BTreeSet::new();
        for (id, held) in at_risk {
            let namespace = id.namespace.clone();
            let check = state.due.entry(namespace.clone()).or_insert_with(|| Check {
                namespace: namespace.clone(),
                at_risk: AddressesAtRisk::new(),
                objects: BTreeSet::new(),
                at,
            });
            check.at_risk.entry(id).or_default().extend(held);
            check.objects.insert(key.clone());
            namespaces.insert(namespace);
        }
        let lookup = Lookup {
            ordinals,
            at,
            open: namespaces.len(),
            unknown: None,
        };
        state.lookups.insert(key.clone(), lookup);
        drop(state);
        self.requested.notify_one();
    }

    pub fn has_lookup(&self, key: &Key) -> bool {
        self.state.lock().lookups.contains_key(key)
    }

    /// Consumes the object's result, and returns whether it covers all of these ordinals.
    ///
    /// It does not cover an ordinal that has lost its Pod since the request: the Pod's successor
    /// may run already.
    pub fn consume_result(&self, key: &Key, at_risk: &AddressesAtRisk) -> bool {
        let mut state = self.state.lock();
        let answered = match state.lookups.get(key) {
            Some(lookup) if lookup.open == 0 => state.lookups.remove(key),
            _ => None,
        };
        let is_known = |ordinal: &Ordinal| {
            answered.as_ref().is_some_and(|lookup| {
                let unbound = state.unbound.get(ordinal);
                lookup.ordinals.contains(ordinal) && unbound.is_none_or(|at| *at < lookup.at)
            })
        };
        let all_known = ordinals(at_risk).all(|ordinal| is_known(&ordinal));
        if state.lookups.is_empty() {
            state.unbound.clear();
        }
        all_known
    }

    /// Drops the result of an object that no longer has an action.
    pub fn discard_result(&self, key: &Key) {
        self.consume_result(key, &AddressesAtRisk::new());
    }

    /// Notes ordinals that are about to lose their Pods.
    pub fn record_unbinding(&self, ordinals: impl IntoIterator<Item = Ordinal>) {
        let mut state = self.state.lock();
        if state.lookups.is_empty() {
            return;
        }
        state.clock += 1;
        let at = state.clock;
        state
            .unbound
            .extend(ordinals.into_iter().map(|ordinal| (ordinal, at)));
    }

    /// Waits for a pending check in a Namespace that has none in progress.
    pub async fn next_check(&self) -> Check {
        loop {
            if let Some(check) = self.take_due() {
                return check;
            }
            self.requested.notified().await;
        }
    }

    /// The same, if there is one now.
    pub fn take_due(&self) -> Option<Check> {
        let mut state = self.state.lock();
        let waiting = state
            .due
            .values()
            .filter(|check| !state.running.contains(&check.namespace));
        let namespace = waiting.min_by_key(|check| check.at)?.namespace.clone();
        state.running.insert(namespace.clone());
        state.due.remove(&namespace)
    }

    /// Finishes a check. `unknown` has the StatefulSets whose lookup failed.
    pub fn finish_check(&self, check: Check, unknown: &LookupErrors) -> FinishedLookups {
        let mut state = self.state.lock();
        state.running.remove(&check.namespace);
        let mut closed = FinishedLookups::default();
        for key in check.objects {
            let Some(lookup) = state.lookups.get_mut(&key) else {
                continue;
            };
            lookup.open -= 1;
            let why = unknown.iter().find(|(id, _)| {
                let first = ((*id).clone(), 0);
                lookup
                    .ordinals
                    .range(first..)
                    .next()
                    .is_some_and(|(next, _)| next == *id)
            });
            lookup.unknown = lookup
                .unknown
                .take()
                .or_else(|| why.map(|(_, why)| why.clone()));
            if lookup.open > 0 {
                continue;
            }
            match lookup.unknown.take() {
                None => closed.succeeded.push(key),
                Some(why) => {
                    state.lookups.remove(&key);
                    closed.failed.push((key, why));
                }
            }
        }
        closed
    }
}

fn ordinals(at_risk: &AddressesAtRisk) -> impl Iterator<Item = Ordinal> {
    at_risk
        .iter()
        .flat_map(|(id, held)| held.keys().map(|ordinal| (id.clone(), *ordinal)))
}

#[cfg(test)]
mod tests {
    use holdfast_k8s_objects::Kind;

    use super::*;

    fn set(namespace: &str) -> ReservationId {
        ReservationId::for_stateful_set(namespace, "pg")
    }

    /// These ordinals of the StatefulSet `pg` in each of these Namespaces.
    fn at_risk(namespaces: &[&str], ordinals: &[u32]) -> AddressesAtRisk {
        let held = || {
            ordinals
                .iter()
                .map(|ordinal| (*ordinal, BTreeMap::new()))
                .collect()
        };
        namespaces
            .iter()
            .map(|namespace| (set(namespace), held()))
            .collect()
    }

    fn pool(name: &str) -> Key {
        Key::cluster(Kind::IpPool, name.into())
    }

    #[test]
    fn lookups_in_a_namespace_are_batched_while_another_runs() {
        let checks = PodChecks::default();
        checks.request_lookup(&pool("a"), at_risk(&["x"], &[0]));
        let first = checks.take_due().expect("it is due");
        checks.request_lookup(&pool("b"), at_risk(&["x"], &[1]));
        checks.request_lookup(&pool("c"), at_risk(&["x", "y"], &[2]));
        assert_eq!(
            &*checks.take_due().expect("another Namespace").namespace,
            "y"
        );
        assert!(
            checks.take_due().is_none(),
            "a Namespace is asked for once at a time"
        );
        assert_eq!(
            checks.finish_check(first, &LookupErrors::new()).succeeded,
            [pool("a")]
        );
        let second = checks.take_due().expect("it is due");
        assert_eq!(second.at_risk, at_risk(&["x"], &[1, 2]));
    }

    #[test]
    fn an_object_waits_for_all_of_its_namespaces() {
        let checks = PodChecks::default();
        checks.request_lookup(&pool("a"), at_risk(&["x", "y"], &[0]));
        let x = checks.take_due().expect("x");
        let y = checks.take_due().expect("y");
        let unknown = LookupErrors::from([(set("x"), "no answer".to_owned())]);
        assert_eq!(checks.finish_check(x, &unknown), FinishedLookups::default());
        assert!(!checks.consume_result(&pool("a"), &at_risk(&["x"], &[0])));
        assert_eq!(
            checks.finish_check(y, &LookupErrors::new()).failed,
            [(pool("a"), "no answer".to_owned())]
        );
        assert!(
            !checks.consume_result(&pool("a"), &at_risk(&["y"], &[0])),
            "it has to ask again"
        );
    }

    #[test]
    fn a_result_counts_once_and_only_for_ordinals_that_kept_their_state() {
        let checks = PodChecks::default();
        // The other lookup stays pending, so all unbindings are recorded.
        checks.request_lookup(&pool("other"), at_risk(&["y"], &[0]));
        let other = checks.take_due().expect("it is due");
        for (ordinals, known) in [
            (&[0, 3][..], true),
            (&[1], false),
            (&[0, 2], false),
            (&[], true),
        ] {
            checks.record_unbinding([(set("x"), 3)]);
            checks.request_lookup(&pool("a"), at_risk(&["x"], &[0, 1, 3]));
            let check = checks.take_due().expect("it is due");
            checks.record_unbinding([(set("x"), 1)]);
            checks.finish_check(check, &LookupErrors::new());
            assert_eq!(
                checks.consume_result(&pool("a"), &at_risk(&["x"], ordinals)),
                known,
                "{ordinals:?}"
            );
            assert!(
                !checks.consume_result(&pool("a"), &at_risk(&["x"], &[0])),
                "the answer is used up"
            );
        }
        checks.finish_check(other, &LookupErrors::new());
    }
}
