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
use crate::diagnostics::metrics::{Load, LoadSource};
use crate::events::Event;
use crate::events::feedback::Feedback;
use crate::requests::{ByteRateLimit, PodRateLimit, RateLimit};
use crate::watch::{Objects, WorkQueues};

/// The minimum interval between two status writes of one IPPool, and between two passes over a
/// delayed one. It batches concurrent reservations, which makes the last of them visible earlier.
const POOL_WRITE_INTERVAL: Duration = Duration::from_millis(100);

/// The maximum interval between two passes over a delayed status.
const RECHECK_INTERVAL_MAX: Duration = Duration::from_millis(300);

/// The state that all write passes of a leader session share.
pub struct Context {
    pub objects: Arc<Objects>,
    pub queues: Arc<WorkQueues>,
    pub feedback: Arc<Feedback>,
    pub spec_budget: RateLimit,
    pub status_budget: RateLimit,
    pub byte_budget: ByteRateLimit,
    /// The limit on the statuses that Pods wait for, if tenants are rate-limited.
    pub pods_budget: Option<Arc<PodRateLimit>>,
}

impl Context {
    /// Allows 200 spec and 200 status writes per second, in bursts of 400. `status_rate` is in
    /// bytes per second.
    pub fn new(
        objects: Arc<Objects>,
        queues: Arc<WorkQueues>,
        feedback: Arc<Feedback>,
        status_rate: u64,
        pods_budget: Option<Arc<PodRateLimit>>,
    ) -> Context {
        let spec_budget = RateLimit::new(200, 400);
        let status_budget = RateLimit::new(200, 400);
        let byte_budget = ByteRateLimit::new(status_rate);
        Context {
            objects,
            queues,
            feedback,
            spec_budget,
            status_budget,
            byte_budget,
            pods_budget,
        }
    }
}

impl LoadSource for Context {
    fn load(&self) -> Load {
        let now = Instant::now();
        Load {
            placement_queue: self.queues.reconcile.for_lane(Lane::Placement).due_count(),
            addresses_queue: self.queues.reconcile.for_lane(Lane::Addresses).due_count(),
            reservations_queue: self.queues.reservations.due_count(),
            spec_budget: self.spec_budget.utilization(now),
            status_budget: self.status_budget.utilization(now),
            byte_budget: self.byte_budget.utilization(now),
            pods_budget: self
                .pods_budget
                .as_ref()
                .map_or(0.0, |budget| budget.utilization(now)),
        }
    }
}

/// The next step after a pass over an object.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Next {
    /// None: the object is up to date.
    UpToDate,
    /// None: the object does not exist.
    Gone,
    /// Its status needs a pass.
    Status,
    /// It needs another pass at this time.
    At(Instant),
}

/// The part of an object that a request writes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Part {
    Spec,
    Status,
}

/// A write pass over an object. `M` is the strategy's own state.
pub struct Pass<M> {
    pub context: Arc<Context>,
    pub key: Key,
    pub state: ObjectState<M>,
}

impl<M: Default> Pass<M> {
    /// The newest known version of the object. `None` if it is gone.
    pub fn newest_version(&mut self) -> Option<Arc<Live>> {
        Some(
            self.state
                .resolve_newest(self.context.objects.cache.get(&self.key)?),
        )
    }

    /// The time until which a request is delayed. `None` if it may be sent now.
    pub fn reserve_write(&mut self, part: Part, now: Instant) -> Option<Instant> {
        if let Some(at) = self.state.not_before.filter(|at| *at > now) {
            return Some(at);
        }
        let (slot, budget) = match part {
            Part::Spec => (&mut self.state.spec_slot, &self.context.spec_budget),
            Part::Status => (&mut self.state.status_slot, &self.context.status_budget),
        };
        let at = *slot.get_or_insert_with(|| budget.reserve(now));
        if at > now {
            return Some(at);
        }
        *slot = None;
        None
    }

    /// The time until which a status write of this size is delayed. `None` if it may be sent now.
    ///
    /// The byte rate limit delays only writes that nobody waits for and, if tenants are
    /// rate-limited, those for Pods whose Namespaces are over their own limit. The caller retries
    /// with the newest status at the returned time, or earlier if the object changes. `now` is when
    /// the computation of the status began.
    pub fn reserve_status_write(
        &mut self,
        bytes: usize,
        awaited: Awaited,
        now: Instant,
    ) -> Option<Instant> {
        let ObjectState {
            pace,
            not_before,
            awaited_by,
            ..
        } = &mut self.state;
        let passes_at = match (&awaited, &self.context.pods_budget) {
            (Awaited::ByNobody, _) => None,
            (Awaited::ByPods(namespaces), Some(budget)) => {
                Some(budget.available_at(now, bytes, namespaces))
            }
            (Awaited::ByPods(_), None) | (Awaited::ByOthers, _) => Some(now),
        };
        *awaited_by = BTreeSet::new();
        if passes_at.is_some_and(|at| at <= now) {
            pace.bypass_limit();
            if let Awaited::ByPods(namespaces) = awaited {
                *awaited_by = namespaces;
            }
        } else if let Some(until) = pace.reserve_write(&self.context.byte_budget, bytes, now) {
            let until = passes_at.map_or(until, |at| at.min(until));
            if self.key.kind == Kind::IpPool {
                // A large pool's status is slow to compute, and every change triggers another pass.
                // Passes may take a tenth of the time, but the next one may have a change that
                // somebody waits for.
                let pause = (now.elapsed() * 9).clamp(POOL_WRITE_INTERVAL, RECHECK_INTERVAL_MAX);
                *not_before = Some((*not_before).unwrap_or(now).max(now + pause));
            }
            return Some(until);
        }
        self.reserve_write(Part::Status, now)
    }

    /// Records a successful status write whose request started at `began`.
    pub fn record_status_write(&mut self, bytes: usize, began: Instant) {
        let took = began.elapsed();
        self.context
            .feedback
            .report
            .metrics
            .status_write
            .observe(took.as_secs_f64());
        for trace in std::mem::take(&mut self.state.traces) {
            trace.status_written(&self.key, took);
        }
        self.state.reset_backoff();
        self.state
            .pace
            .record_write(&self.context.byte_budget, bytes, began);
        let awaited_by = std::mem::take(&mut self.state.awaited_by);
        if let Some(budget) = self
            .context
            .pods_budget
            .as_ref()
            .filter(|_| !awaited_by.is_empty())
        {
            budget.charge(began, bytes, &awaited_by);
        }
        if self.key.kind == Kind::IpPool {
            let now = Instant::now();
            // A slow API server gets a delay of half its response time.
            self.state.not_before =
                Some((began + POOL_WRITE_INTERVAL).max(now + (now - began) / 2));
        }
        self.context.feedback.report.change(|state| {
            state.status_writes += 1;
            state.status_bytes += bytes as u64;
        });
    }

    /// Records that the API server rejects the spec of this Egress. Its status is still written,
    /// and reports that. Each new reason emits an Event.
    pub fn handle_spec_refusal(
        &mut self,
        uid: &Name,
        after: Option<Duration>,
        why: String,
    ) -> Next {
        let previous = self.state.spec_refusal.take();
        let refusal = SpecRefusal::new(previous.as_ref(), why, after, Instant::now());
        let Feedback {
            report, recorder, ..
        } = &*self.context.feedback;
        report.object_failed(&self.key, &format_args!("spec: {}", refusal.why));
        if previous.is_none_or(|previous| previous.why != refusal.why) {
            let note = format!("failed to write the allocated IP to spec: {}", refusal.why);
            recorder.record(Event::new(
                self.key.clone(),
                uid.clone(),
                EventReason::SpecNotWritten,
                note,
            ));
        }
        self.state.spec_refusal = Some(refusal);
        Next::Status
    }

    /// The next step once the status is up to date: none, unless the spec must be retried.
    pub fn next_after_status(&self) -> Next {
        self.state
            .spec_refusal
            .as_ref()
            .map_or(Next::UpToDate, |refusal| Next::At(refusal.retry_at))
    }

    /// Returns the next step, or `None` if the newest version was fetched and the caller should
    /// retry at once.
    pub async fn handle_failure(&mut self, failure: Failure) -> Option<Next> {
        if matches!(failure, Failure::Conflict) {
            self.context.feedback.report.metrics.conflicts.inc();
        }
        let failure = match failure {
            Failure::Conflict => match requests::get(&self.context.objects, &self.key).await {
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
            Failure::Conflict => self.back_off(),
            Failure::Refused(after, why) | Failure::Unavailable(after, why) => {
                // The write may have been applied although it got no response.
                self.state.written = None;
                warn!(object = %self.key, why, will_retry = true, "failed to update the object; retrying with backoff");
                self.context.feedback.report.object_failed(&self.key, &why);
                Next::At(self.state.record_failure(Instant::now(), after))
            }
        })
    }

    /// Backs off because the object changes faster than it can be written.
    pub fn back_off(&mut self) -> Next {
        Next::At(self.state.record_failure(Instant::now(), None))
    }

    /// Queues another pass at this time, whatever the result of this one.
    pub fn requeue_at(&self, at: Instant, now: Instant) {
        self.context
            .queues
            .mirror
            .add_after(self.key.clone(), at.saturating_duration_since(now));
    }

    fn conflict_mut(&mut self, part: Part) -> &mut WriteConflict {
        match part {
            Part::Spec => &mut self.state.spec_conflict,
            Part::Status => &mut self.state.status_conflict,
        }
    }

    /// Records that a part is up to date. A write conflict ends once nobody has changed the part
    /// for long enough.
    pub fn record_up_to_date(&mut self, part: Part) {
        if self.conflict_mut(part).other_writer().is_none() {
            return;
        }
        let now = Instant::now();
        if let Some(until) = self.conflict_mut(part).record_up_to_date(now) {
            return self.requeue_at(until, now);
        }
        if self.state.spec_conflict.other_writer().is_none()
            && self.state.status_conflict.other_writer().is_none()
        {
            self.context
                .feedback
                .report
                .change(|state| state.contested.remove(&self.key));
        }
    }

    /// Records that another writer's change was overwritten. Emits an Event, and another if a
    /// conflict begins.
    pub fn record_repair(&mut self, part: Part, uid: &Name, by: &Name) {
        let now = Instant::now();
        let conflict_begins = self.conflict_mut(part).record_repair(now, by);
        let paused_until = self.conflict_mut(part).paused_until(now);
        let Feedback {
            report, recorder, ..
        } = &*self.context.feedback;
        report.change(|state| {
            state.repairs += 1;
            if paused_until.is_some() {
                state.contested.insert(self.key.clone(), by.to_string());
            }
        });
        let (reason, change) = match part {
            Part::Spec => (
                EventReason::SpecRestored,
                "removed the allocated IP from spec",
            ),
            Part::Status => (EventReason::StatusRestored, "changed the status"),
        };
        let note = format!("{by} {change}; restored it from the ledger");
        recorder.record(Event::new(self.key.clone(), uid.clone(), reason, note));
        if conflict_begins {
            let note = format!(
                "{by} keeps overwriting fields that Holdfast manages; restoring them is now rate-limited to \
                     once a minute"
            );
            recorder.record(Event::new(
                self.key.clone(),
                uid.clone(),
                EventReason::Contested,
                note,
            ));
        }
        if let Some(until) = paused_until {
            self.requeue_at(until, now);
        }
    }
}
