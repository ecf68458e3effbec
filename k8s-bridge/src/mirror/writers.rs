//! The pool of workers that write objects. They run concurrently, but never two on the same object.

use std::collections::{BTreeSet, HashMap, HashSet, VecDeque};
use std::sync::Arc;

use holdfast_k8s_objects::key::Key;
use holdfast_k8s_objects::lane::Lane;
use tokio::task::JoinSet;
use tokio::time::Instant;

use super::object_state::ObjectState;
use super::pass::{Context, Next, Part, Pass};
use super::strategy::Strategy;
use crate::diagnostics::report::Backlog;

const CONCURRENT_PASSES_MAX: usize = 32;

/// The result of a pass.
struct PassResult<M> {
    key: Key,
    state: ObjectState<M>,
    next: Next,
}

/// A FIFO queue without duplicates.
#[derive(Default)]
struct KeyQueue {
    order: VecDeque<Key>,
    members: HashSet<Key>,
}

impl KeyQueue {
    fn push(&mut self, key: Key) {
        if self.members.insert(key.clone()) {
            self.order.push_back(key);
        }
    }

    fn pop(&mut self) -> Option<Key> {
        let key = self.order.pop_front()?;
        self.members.remove(&key);
        Some(key)
    }
}

/// A set of waiting objects, with the time at which each was added.
#[derive(Default)]
struct WaitingSet {
    since: HashMap<Key, Instant>,
    oldest: BTreeSet<(Instant, Key)>,
}

impl WaitingSet {
    fn add(&mut self, key: &Key, now: Instant) {
        if !self.since.contains_key(key) {
            self.since.insert(key.clone(), now);
            self.oldest.insert((now, key.clone()));
        }
    }

    fn remove(&mut self, key: &Key) {
        if let Some(since) = self.since.remove(key) {
            self.oldest.remove(&(since, key.clone()));
        }
    }
}

/// Writes the objects of one lane as the strategy of a mode says.
pub struct Writers<S: Strategy> {
    lane: Lane,
    strategy: Arc<S>,
    context: Arc<Context>,
    /// The state of each object. A writer takes the state of its object with it.
    states: HashMap<Key, ObjectState<S::ExtraState>>,
    /// The objects with a pass in progress, and whether each was queued again meanwhile.
    busy: HashMap<Key, bool>,
    /// Objects whose spec needs a pass. They go before all of `statuses`.
    specs: KeyQueue,
    /// Objects whose status needs a pass.
    statuses: KeyQueue,
    /// Objects that may need a write.
    unwritten: WaitingSet,
    /// The subset whose status the byte rate limit delays.
    held_back: WaitingSet,
    passes: JoinSet<PassResult<S::ExtraState>>,
}

impl<S: Strategy> Writers<S> {
    pub fn new(lane: Lane, strategy: S, context: Arc<Context>) -> Writers<S> {
        Writers {
            lane,
            strategy: Arc::new(strategy),
            context,
            states: HashMap::new(),
            busy: HashMap::new(),
            specs: KeyQueue::default(),
            statuses: KeyQueue::default(),
            unwritten: WaitingSet::default(),
            held_back: WaitingSet::default(),
            passes: JoinSet::new(),
        }
    }

    /// Writes whatever is due until the future is dropped.
    pub async fn run(mut self) {
        let context = self.context.clone();
        loop {
            self.spawn_passes();
            self.report_backlog();
            tokio::select! {
                keys = context.queues.mirror.for_lane(self.lane).take_due() => keys.into_iter().for_each(|key| self.enqueue(key)),
                Some(passed) = self.passes.join_next() => match passed {
                    Ok(passed) => self.handle_pass_result(passed),
                    Err(error) => std::panic::resume_unwind(error.into_panic()),
                },
            }
        }
    }

    fn enqueue(&mut self, key: Key) {
        self.unwritten.add(&key, Instant::now());
        match self.busy.get_mut(&key) {
            Some(again) => *again = true,
            None => self.specs.push(key),
        }
    }

    fn pop_next(&mut self) -> Option<(Key, Part)> {
        let spec = self.specs.pop().map(|key| (key, Part::Spec));
        spec.or_else(|| self.statuses.pop().map(|key| (key, Part::Status)))
    }

    fn spawn_passes(&mut self) {
        while self.passes.len() < CONCURRENT_PASSES_MAX {
            let Some((key, part)) = self.pop_next() else {
                return;
            };
            if let Some(again) = self.busy.get_mut(&key) {
                // The key was in both queues. A pass over the spec leads to one over the status
                // anyway, so only a spec is queued again. Otherwise the two would alternate for
                // ever.
                *again |= part == Part::Spec;
                continue;
            }
            self.busy.insert(key.clone(), false);
            let mut state = self.states.remove(&key).unwrap_or_default();
            self.context
                .queues
                .traces
                .drain_into(&key, &mut state.traces);
            let mut pass = Pass {
                context: self.context.clone(),
                key,
                state,
            };
            let strategy = self.strategy.clone();
            self.passes.spawn(async move {
                let next = match part {
                    Part::Spec => strategy.write_spec(&mut pass).await,
                    Part::Status => strategy.write_status(&mut pass).await,
                };
                PassResult {
                    key: pass.key,
                    state: pass.state,
                    next,
                }
            });
        }
    }

    fn handle_pass_result(&mut self, passed: PassResult<S::ExtraState>) {
        let PassResult {
            key,
            mut state,
            next,
        } = passed;
        if next == Next::UpToDate {
            state.traces.clear();
        }
        let again = self.busy.remove(&key).unwrap_or_default();
        match next {
            Next::At(_) if state.pace.is_held_back() => self.held_back.add(&key, Instant::now()),
            Next::Status => {}
            Next::At(_) | Next::UpToDate | Next::Gone => self.held_back.remove(&key),
        }
        if next != Next::Gone {
            self.states.insert(key.clone(), state);
        }
        match next {
            Next::Status => self.statuses.push(key.clone()),
            Next::At(at) => {
                let delay = at.saturating_duration_since(Instant::now());
                self.context.queues.mirror.add_after(key.clone(), delay);
            }
            Next::UpToDate | Next::Gone if self.specs.members.contains(&key) => {}
            Next::UpToDate | Next::Gone => {
                self.unwritten.remove(&key);
                self.context
                    .feedback
                    .report
                    .change(|state| state.failures.remove(&key));
            }
        }
        if again {
            self.enqueue(key);
        }
    }

    fn report_backlog(&self) {
        let backlog = |waiting: &WaitingSet| Backlog {
            objects: waiting.since.len(),
            since: waiting.oldest.first().map(|(since, _)| *since),
        };
        self.context.feedback.report.set_backlog(
            self.lane,
            backlog(&self.unwritten),
            backlog(&self.held_back),
        );
    }
}
