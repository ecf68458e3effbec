//! The state that is kept for an object between two write passes.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use holdfast_k8s_client::{Live, PAUSE_MAX, is_newer, pause};
use holdfast_statemachine::Name;
use tokio::time::Instant;

use super::spec_refusal::SpecRefusal;
use super::status_pace::StatusPace;
use super::write_conflict::WriteConflict;
use crate::diagnostics::trace::Trace;

/// The state of one object during one leader session. `M` is the strategy's own state.
#[derive(Debug, Default)]
pub struct ObjectState<M> {
    uid: Name,
    /// The response to our last request, while it is newer than the cache.
    answered: Option<Arc<Live>>,
    /// The version that the cache had at the last pass.
    last_cached: Option<Arc<Live>>,
    /// The object as our last write of its status left it.
    pub written: Option<Arc<Live>>,
    /// The `selectedPods` that the API server has pruned from that write.
    pub pruned_count: Option<u64>,
    /// No request is made before this time.
    pub not_before: Option<Instant>,
    failures: u32,
    /// The time that the rate limit has reserved for the next spec write.
    pub spec_slot: Option<Instant>,
    /// The time that the rate limit has reserved for the next status write.
    pub status_slot: Option<Instant>,
    /// The delay of the status because of its size.
    pub pace: StatusPace,
    /// The Namespaces whose Pods wait for the status that is about to be written, if it is written
    /// for them.
    pub awaited_by: BTreeSet<Name>,
    /// Why the spec cannot be written, if the API server does not take it.
    pub spec_refusal: Option<SpecRefusal>,
    /// Changes of the spec by other writers.
    pub spec_conflict: WriteConflict,
    /// Changes of the status by other writers.
    pub status_conflict: WriteConflict,
    /// The traces of the requests whose changes the next write of the status shows.
    pub traces: Vec<Arc<dyn Trace>>,
    pub extra: M,
}

impl<M: Default> ObjectState<M> {
    /// The newer of the cached version and our last response.
    pub fn resolve_newest(&mut self, cached: Arc<Live>) -> Arc<Live> {
        // A watch delivers each version once, in order. A repeated or older version means a relist,
        // perhaps after an etcd restore that lost our write. If the write was not lost, the next
        // one conflicts, and the object is fetched.
        let is_listed_again = self.last_cached.as_ref().is_some_and(|last_cached| {
            !Arc::ptr_eq(last_cached, &cached)
                && !is_newer(&cached.resource_version, &last_cached.resource_version)
        });
        let answered = self.answered.as_ref().filter(|_| !is_listed_again);
        if let Some(answered) =
            answered.filter(|it| is_newer(&it.resource_version, &cached.resource_version))
        {
            self.last_cached = Some(cached);
            return answered.clone();
        }
        self.reset_if_replaced(&cached.uid);
        self.last_cached = Some(cached.clone());
        self.answered = None;
        // Statuses may be large, so both share one copy of the same version.
        if self
            .written
            .as_ref()
            .is_some_and(|it| it.resource_version == cached.resource_version)
        {
            self.written = Some(cached.clone());
        }
        cached
    }

    pub fn answered(&mut self, live: Arc<Live>) {
        self.reset_if_replaced(&live.uid);
        self.answered = Some(live);
    }

    /// Forgets everything if the name belongs to another object now.
    fn reset_if_replaced(&mut self, uid: &Name) {
        if self.uid != *uid {
            *self = ObjectState {
                uid: uid.clone(),
                traces: std::mem::take(&mut self.traces),
                ..ObjectState::default()
            };
        }
    }

    pub fn reset_backoff(&mut self) {
        self.failures = 0;
    }

    /// Records a failed request, and returns when to retry. `after` is the API server's
    /// `Retry-After`.
    pub fn record_failure(&mut self, now: Instant, after: Option<Duration>) -> Instant {
        let pause = match after {
            Some(after) => after.mul_f64(rand::random_range(1.0..1.25)),
            None => pause(self.failures),
        };
        self.failures = self.failures.saturating_add(1);
        // No response may block an object's writes for longer than this.
        let again = now + pause.min(PAUSE_MAX);
        self.not_before = Some(again);
        again
    }
}
