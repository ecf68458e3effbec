//! The handle through which reconcilers report to Events, conditions and `holdfast status`.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;

use holdfast_k8s_objects::key::Key;
use holdfast_k8s_objects::reasons::EventReason;
use holdfast_k8s_status::Refusal;
use holdfast_statemachine::Name;
use jiff::Timestamp;
use parking_lot::Mutex;

use super::Event;
use super::floating::FloatingStates;
use super::unlisted::Unlisted;
use crate::diagnostics::report::Report;
use crate::events::Recorder;

/// The most pairs of IPs in one Event, whose note has at most 1 KiB.
const PAIRS_MAX: usize = 10;

/// The channels through which one leader session reports to users.
#[derive(Debug)]
pub struct Feedback {
    pub recorder: Recorder,
    pub report: Arc<Report>,
    /// The objects whose current spec is rejected, and since when. Their conditions report it.
    refusals: Mutex<BTreeMap<Key, (Refusal, Timestamp)>>,
    /// The IPPools in which two Pods use one IP, each with a message.
    duplicates: Mutex<BTreeMap<Key, String>>,
    /// Reserved addresses that Antrea's agents cannot see yet.
    pub unlisted: Unlisted,
    pub floating: FloatingStates,
}

impl Feedback {
    pub fn new(recorder: Recorder, report: Arc<Report>) -> Feedback {
        Feedback {
            recorder,
            report,
            refusals: Mutex::default(),
            duplicates: Mutex::default(),
            unlisted: Unlisted::default(),
            floating: FloatingStates::default(),
        }
    }

    pub fn refusal(&self, key: &Key) -> Option<Refusal> {
        self.refusals
            .lock()
            .get(key)
            .map(|(refusal, _)| refusal.clone())
    }

    pub fn list_refused(&self) -> Vec<(Key, Timestamp)> {
        self.refusals
            .lock()
            .iter()
            .map(|(key, (_, since))| (key.clone(), *since))
            .collect()
    }

    /// Returns whether the refusal is new or has changed.
    pub fn set_refusal(&self, key: &Key, refusal: Refusal, since: Timestamp) -> bool {
        let message = refusal.message.clone();
        let mut refusals = self.refusals.lock();
        if refusals
            .get(key)
            .is_some_and(|(before, _)| *before == refusal)
        {
            return false;
        }
        refusals.insert(key.clone(), (refusal, since));
        drop(refusals);
        self.report
            .change(|state| state.refused.insert(key.clone(), message));
        true
    }

    /// Returns whether the object was refused before.
    pub fn clear_refusal(&self, key: &Key) -> bool {
        let is_new = self.refusals.lock().remove(key).is_some();
        if is_new {
            self.report.change(|state| state.refused.remove(key));
        }
        is_new
    }

    pub fn duplicate_ip_message(&self, pool: &Key) -> Option<String> {
        self.duplicates.lock().get(pool).cloned()
    }

    /// Returns the pools whose message has changed.
    pub fn set_duplicates(&self, now: BTreeMap<Key, String>) -> Vec<Key> {
        let mut all = self.duplicates.lock();
        let changed = all
            .keys()
            .chain(now.keys())
            .filter(|pool| all.get(pool) != now.get(pool))
            .cloned()
            .collect();
        *all = now;
        changed
    }

    /// Warns that an owner got other IPs than it had, and counts it. Each pair is a previous IP and
    /// its replacement.
    pub fn report_renumbering(&self, key: &Key, uid: &Name, pairs: &[(IpAddr, IpAddr)]) {
        let mut listed: Vec<String> = pairs
            .iter()
            .take(PAIRS_MAX)
            .map(|(had, has)| format!("{has} instead of {had}"))
            .collect();
        if pairs.len() > PAIRS_MAX {
            listed.push(format!("and {} more", pairs.len() - PAIRS_MAX));
        }

        self.report.metrics.renumbered.inc();
        let note = format!("got other IPs than it had: {}", listed.join(", "));
        self.recorder.record(Event::new(
            key.clone(),
            uid.clone(),
            EventReason::Renumbered,
            note,
        ));
    }

    /// Forgets an object that is gone.
    pub fn forget_object(&self, key: &Key) {
        self.refusals.lock().remove(key);
        self.report.change(|state| {
            state.refused.remove(key);
            state.contested.remove(key);
            state.failures.remove(key);
        });
    }
}
