//! One write pass over one object: the steps that all strategies share.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use holdfast_k8s_client::Live;
use holdfast_k8s_objects::Kind;
use holdfast_k8s_objects::key::Key;
use holdfast_k8s_objects::lane::Lane;
use holdfast_k8s_objects::reasons::EventReason;
use holdfast_k8s_status::Awaited;
use holdfast_statemachine::Name;
use tokio::time::Instant;
use tracing::warn;

use super::object_state::ObjectState;
use super::requests::{self, Failure};
use super::spec_refusal::SpecRefusal;
use super::write_conflict::WriteConflict;
use crate::diagnostics::metrics::{Load, Loaded};
use crate::events::Event;
use crate::events::feedback::Feedback;
use crate::requests::{ByteRateLimit, PodRateLimit, RateLimit};
use crate::watch::{Objects, WorkQueues};

/// The shortest time between two writes of one IPPool's status, and between two looks at one that is held back. So
/// reservations that are made at the same time are written together, which makes the last of them visible earlier.
const GATHERING: Duration = Duration::from_millis(100);

/// The longest pause between two looks at a status that is held back.
const LOOKS_MAX: Duration = Duration::from_millis(300);

/// What all passes of a leader session share.
pub struct Context {
    /// The objects.
    pub objects: Arc<Objects>,
    /// Where objects wait for another pass.
    pub queues: Arc<WorkQueues>,
    /// Reports to users.
    pub feedback: Arc<Feedback>,
    /// The rate of writes of specs.
    pub spec_budget: RateLimit,
    /// The rate of writes of statuses.
    pub status_budget: RateLimit,
    /// The bytes of all statuses.
    pub byte_budget: ByteRateLimit,
    /// The bytes of those for which Pods wait, if tenants are paced.
    pub pods_budget: Option<PodRateLimit>,
}

impl Context {
    /// With 200 writes of each sort a second, and 400 at once. Statuses have so many bytes a second.
    pub fn new(
        objects: Arc<Objects>,
        queues: Arc<WorkQueues>,
        feedback: Arc<Feedback>,
        status_rate: u64,
        pace_tenants: bool,
    ) -> Context {
        let (spec_budget, status_budget) = (RateLimit::new(200, 400), RateLimit::new(200, 400));
        let byte_budget = ByteRateLimit::new(status_rate);
        let pods_budget = pace_tenants.then(|| PodRateLimit::new(status_rate));
        Context { objects, queues, feedback, spec_budget, status_budget, byte_budget, pods_budget }
    }
}

impl Loaded for Context {
    fn load(&self) -> Load {
        let now = Instant::now();
        Load {
            placement_queue: self.queues.reconcile.of(Lane::Placement).due(),
            addresses_queue: self.queues.reconcile.of(Lane::Addresses).due(),
            reservations_queue: self.queues.reservations.due(),
            spec_budget: self.spec_budget.used(now),
            status_budget: self.status_budget.used(now),
            byte_budget: self.byte_budget.used(now),
            pods_budget: self.pods_budget.as_ref().map_or(0.0, |budget| budget.used(now)),
        }
    }
}

/// What follows from a pass over an object.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Next {
    /// Nothing: the object shows what it should.
    UpToDate,
    /// Nothing: the object does not exist.
    Gone,
    /// Its status needs a pass.
    Status,
    /// It needs another pass at this time.
    At(Instant),
}

/// The part of an object that a request writes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Part {
    /// `spec`.
    Spec,
    /// `status`.
    Status,
}

/// A pass over an object. `M` is what the strategy remembers of it.
pub struct Pass<M> {
    /// What all passes share.
    pub context: Arc<Context>,
    /// The object.
    pub key: Key,
    /// What is remembered of it.
    pub state: ObjectState<M>,
}

impl<M: Default> Pass<M> {
    /// The newest known version of the object. `None` if it is gone.
    pub fn newest(&mut self) -> Option<Arc<Live>> {
        Some(self.state.newest(self.context.objects.cache.get(&self.key)?))
    }

    /// Until when a request has to wait. `None` if it may be sent now.
    pub fn wait(&mut self, part: Part, now: Instant) -> Option<Instant> {
        if let Some(at) = self.state.not_before.filter(|at| *at > now) {
            return Some(at);
        }
        let (slot, budget) = match part {
            Part::Spec => (&mut self.state.spec_slot, &self.context.spec_budget),
            Part::Status => (&mut self.state.status_slot, &self.context.status_budget),
        };
        let at = *slot.get_or_insert_with(|| budget.take(now));
        if at > now {
            return Some(at);
        }
        *slot = None;
        None
    }

    /// Until when the write of a status of so many bytes has to wait. `None` if it may be sent now.
    ///
    /// The budget in bytes holds back only what nobody waits for. If tenants are paced, it also holds back what is
    /// awaited by Pods whose Namespaces have used up their own budget. Whoever is held back asks again with the newest
    /// status at the returned time, or earlier if the object changes. `now` is when the status began to be made.
    pub fn wait_for_status(&mut self, bytes: usize, awaited: Awaited, now: Instant) -> Option<Instant> {
        let ObjectState { pace, not_before, awaited_by, .. } = &mut self.state;
        let passes_at = match (&awaited, &self.context.pods_budget) {
            (Awaited::ByNobody, _) => None,
            (Awaited::ByPods(namespaces), Some(budget)) => Some(budget.when(now, bytes, namespaces)),
            (Awaited::ByPods(_), None) | (Awaited::ByOthers, _) => Some(now),
        };
        *awaited_by = BTreeSet::new();
        if passes_at.is_some_and(|at| at <= now) {
            pace.let_pass();
            if let Awaited::ByPods(namespaces) = awaited {
                *awaited_by = namespaces;
            }
        } else if let Some(until) = pace.hold_back(&self.context.byte_budget, bytes, now) {
            let until = passes_at.map_or(until, |at| at.min(until));
            if self.key.kind == Kind::IpPool {
                // The status of a large pool takes long to make, and every change leads to another look. Looks may take
                // a tenth of the time, but somebody may wait for what the next one shows.
                let pause = (now.elapsed() * 9).clamp(GATHERING, LOOKS_MAX);
                *not_before = Some((*not_before).unwrap_or(now).max(now + pause));
            }
            return Some(until);
        }
        self.wait(Part::Status, now)
    }

    /// Notes a successful write of a status of so many bytes, whose request began at this time.
    pub fn wrote_status(&mut self, bytes: usize, began: Instant) {
        let took = began.elapsed();
        self.context.feedback.report.metrics.status_write.observe(took.as_secs_f64());
        for trace in std::mem::take(&mut self.state.traces) {
            trace.status_written(&self.key, took);
        }
        self.state.succeeded();
        self.state.pace.wrote(&self.context.byte_budget, bytes, began);
        let awaited_by = std::mem::take(&mut self.state.awaited_by);
        if let Some(budget) = self.context.pods_budget.as_ref().filter(|_| !awaited_by.is_empty()) {
            budget.wrote(began, bytes, &awaited_by);
        }
        if self.key.kind == Kind::IpPool {
            let now = Instant::now();
            // A slow API server gets a pause of half the time that it took.
            self.state.not_before = Some((began + GATHERING).max(now + (now - began) / 2));
        }
        self.context.feedback.report.change(|state| {
            state.status_writes += 1;
            state.status_bytes += bytes as u64;
        });
    }

    /// Notes that the API server does not take the spec of this Egress. Its status is written all the same, and says
    /// so. People get an Event for each new reason.
    pub fn spec_refused(&mut self, uid: &Name, after: Option<Duration>, why: String) -> Next {
        let former = self.state.spec_refusal.take();
        let refusal = SpecRefusal::new(former.as_ref(), why, after, Instant::now());
        let Feedback { report, recorder, .. } = &*self.context.feedback;
        report.object_failed(&self.key, &format_args!("spec: {}", refusal.why));
        if former.is_none_or(|former| former.why != refusal.why) {
            let note = format!("failed to write the allocated IP to spec: {}", refusal.why);
            recorder.record(Event::new(self.key.clone(), uid.clone(), EventReason::SpecNotWritten, note));
        }
        self.state.spec_refusal = Some(refusal);
        Next::Status
    }

    /// What follows once the status shows what it should: nothing, unless the spec has to be tried again.
    pub fn status_is_right(&self) -> Next {
        self.state.spec_refusal.as_ref().map_or(Next::UpToDate, |refusal| Next::At(refusal.again))
    }

    /// Notes a failed request. Returns what follows, or `None` if the newest version is known now and the caller should
    /// try again at once.
    pub async fn failed(&mut self, failure: Failure) -> Option<Next> {
        if matches!(failure, Failure::Outdated) {
            self.context.feedback.report.metrics.conflicts.inc();
        }
        let failure = match failure {
            Failure::Outdated => match requests::get(&self.context.objects, &self.key).await {
                Ok(live) => {
                    self.state.answered(live);
                    return None;
                }
                Err(failure) => failure,
            },
            other => other,
        };
        Some(match failure {
            Failure::Gone(_) => Next::Gone,
            Failure::Outdated => self.give_up(),
            Failure::Refused(after, why) | Failure::Again(after, why) => {
                // The write may have been done although it has no answer.
                self.state.written = None;
                warn!(object = %self.key, why, "failed to update the object; retrying with backoff");
                self.context.feedback.report.object_failed(&self.key, &why);
                Next::At(self.state.failed(Instant::now(), after))
            }
        })
    }

    /// The object changes faster than it can be written. It gets another pass after a pause.
    pub fn give_up(&mut self) -> Next {
        Next::At(self.state.failed(Instant::now(), None))
    }

    /// Queues the object for another pass at this time, whatever follows from this one.
    pub fn queue_at(&self, at: Instant, now: Instant) {
        self.context.queues.mirror.add_after(self.key.clone(), at.saturating_duration_since(now));
    }

    fn conflict(&mut self, part: Part) -> &mut WriteConflict {
        match part {
            Part::Spec => &mut self.state.spec_conflict,
            Part::Status => &mut self.state.status_conflict,
        }
    }

    /// Notes that a part shows what it should. A write conflict ends if nobody has changed the part for long enough.
    pub fn found_intact(&mut self, part: Part) {
        if self.conflict(part).with().is_none() {
            return;
        }
        let now = Instant::now();
        if let Some(until) = self.conflict(part).found_intact(now) {
            return self.queue_at(until, now);
        }
        if self.state.spec_conflict.with().is_none() && self.state.status_conflict.with().is_none() {
            self.context.feedback.report.change(|state| state.contested.remove(&self.key));
        }
    }

    /// Notes that a change by another writer was overwritten. People get an Event, and another one if a conflict
    /// begins.
    pub fn repaired(&mut self, part: Part, uid: &Name, by: &Name) {
        let now = Instant::now();
        let conflict_begins = self.conflict(part).repaired(now, by);
        let paused_until = self.conflict(part).paused_until(now);
        let Feedback { report, recorder, .. } = &*self.context.feedback;
        report.change(|state| {
            state.repairs += 1;
            if paused_until.is_some() {
                state.contested.insert(self.key.clone(), by.to_string());
            }
        });
        let (reason, change) = match part {
            Part::Spec => (EventReason::SpecRestored, "removed the allocated IP from spec"),
            Part::Status => (EventReason::StatusRestored, "changed the status"),
        };
        let note = format!("{by} {change}; restored it from the ledger");
        recorder.record(Event::new(self.key.clone(), uid.clone(), reason, note));
        if conflict_begins {
            let note = format!(
                "{by} keeps overwriting fields that Holdfast manages; restoring them is now rate-limited to \
                     once a minute"
            );
            recorder.record(Event::new(self.key.clone(), uid.clone(), EventReason::Contested, note));
        }
        if let Some(until) = paused_until {
            self.queue_at(until, now);
        }
    }
}
