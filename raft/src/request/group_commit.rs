//! Group commit: the leader batches the commands of many callers into one entry.
//!
//! Each entry costs a sync and an RPC. While one is in flight, callers queue, and the next
//! entry takes as many of their commands as fit. If no entry is in flight, commands are proposed at
//! once. [`Limits`] bounds the queue.

use std::sync::Arc;
use std::sync::atomic::{AtomicU8, AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use futures::future::BoxFuture;
use futures::stream::{FuturesUnordered, StreamExt};
use holdfast_statemachine::{Command, Ledger, Millis, Outcome, Rejection, Store, TimeNote, rules};
use openraft::async_runtime::WatchReceiver;
use openraft::errors::ClientWriteError;
use openraft::impls::ProgressResponder;
use openraft::raft::{ClientWriteResponse, ClientWriteResult};
use tokio::sync::{mpsc, oneshot, watch};

use crate::config::Limits;
use crate::error::ProposeError;
use crate::storage::applied::Applied;
use crate::telemetry::Traces;
use crate::time::leader_clock::{
    CLOCK_TOLERANCE, LeaderClock, catch_up_entry_count, wall_clock_ms,
};
use crate::time::wall_clock::{find_majority_time, may_lag};
use crate::types::{Proposal, Raft, TypeConfig};

/// The pause before the voters are asked for the time again, if their answer has left this
/// replica's wall clock in doubt. Asking delays commands.
const CLOCK_CONFIRM_INTERVAL: Duration = Duration::from_secs(10);
/// Without an answer after a downtime, new periods would begin in the past.
const CLOCK_CONFIRM_ATTEMPTS: usize = 3;

/// Returns the time that the clocks of a majority of voters have reached.
pub(crate) type ConfirmClock = Box<dyn Fn() -> BoxFuture<'static, Option<Millis>> + Send + Sync>;

/// Returns each voter's steady clock, if it has just reported one. This makes no call.
pub(crate) type ReadClocks = Box<dyn Fn() -> Vec<Option<Millis>> + Send + Sync>;

/// The result of a proposal.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Proposed {
    /// The log index of the entry that holds the commands. Other proposals may be in the same
    /// entry.
    pub index: u64,
    /// That entry's term.
    pub term: u64,
    /// One for each command, in order.
    pub outcomes: Vec<Result<Outcome, Rejection>>,
}

/// The leader's proposal queue.
#[derive(Debug)]
pub(crate) struct GroupCommit {
    queue: mpsc::UnboundedSender<QueuedProposal>,
    limits: Limits,
    waiting: Arc<QueueSize>,
    /// The number of callers that are waiting for a result.
    unanswered: watch::Sender<usize>,
    leadership: watch::Receiver<Option<u64>>,
}

/// The number and total size of the queued commands.
#[derive(Debug, Default)]
struct QueueSize {
    commands: AtomicUsize,
    bytes: AtomicUsize,
}

struct QueuedProposal {
    commands: Arc<Vec<Command>>,
    bytes: usize,
    /// After this the commands are not proposed any more.
    deadline: Instant,
    claim: Arc<Claim>,
    traces: Traces,
    reply: oneshot::Sender<Result<Proposed, ProposeError>>,
}

/// Decides whether queued commands are proposed or abandoned. The batcher and the caller both try
/// to claim them, and the first one wins. So a caller that times out knows for certain whether its
/// commands were proposed.
#[derive(Debug, Default)]
struct Claim(AtomicU8);

const UNCLAIMED: u8 = 0;
const PROPOSED: u8 = 1;
const ABANDONED: u8 = 2;

impl Claim {
    /// Returns `false` if another claim was made before.
    fn try_claim(&self, claim: u8) -> bool {
        self.0
            .compare_exchange(UNCLAIMED, claim, Ordering::AcqRel, Ordering::Acquire)
            .is_ok()
    }
}

impl GroupCommit {
    /// The second value is the task that proposes the entries. The caller spawns it.
    pub(crate) fn new(
        raft: Raft,
        store: Arc<Store>,
        limits: Limits,
        leadership: watch::Receiver<Option<u64>>,
        applied: watch::Receiver<Applied>,
        confirm_clock: ConfirmClock,
        read_clocks: ReadClocks,
    ) -> (GroupCommit, impl Future<Output = ()> + Send) {
        let (queue, incoming) = mpsc::unbounded_channel();
        let waiting = Arc::new(QueueSize::default());
        let batcher = Batcher {
            raft,
            store,
            limits: limits.clone(),
            leadership: leadership.clone(),
            applied,
            clock: LeaderClock::default(),
            confirm_clock,
            read_clocks,
            doubt: Doubt::default(),
            last_clock_check: None,
            stamped: (0, 0),
            waiting: waiting.clone(),
            incoming,
            next_batch_first: None,
            in_flight: FuturesUnordered::new(),
        };
        (
            GroupCommit {
                queue,
                limits,
                waiting,
                unanswered: watch::Sender::new(0),
                leadership,
            },
            batcher.run(),
        )
    }

    /// Proposes commands that are `bytes` long if this replica leads, and waits until they are
    /// applied. Commands that are not proposed before the deadline never will be.
    pub(crate) async fn propose(
        &self,
        commands: Arc<Vec<Command>>,
        bytes: usize,
        deadline: Instant,
    ) -> Result<Proposed, ProposeError> {
        self.reserve_queue_space(commands.len(), bytes)?;
        let _unanswered = PendingCallerGuard::new(&self.unanswered);
        let claim = Arc::new(Claim::default());
        let (reply, answer) = oneshot::channel();
        let caller = QueuedProposal {
            commands,
            bytes,
            deadline,
            claim: claim.clone(),
            traces: Traces::current(),
            reply,
        };
        self.queue
            .send(caller)
            .map_err(|_| ProposeError::Stopping)?;

        let mut leadership = self.leadership.clone();
        let answer = tokio::select! {
            biased;
            answer = tokio::time::timeout_at(deadline.into(), answer) => answer,
            // Without the lease, this replica may never learn the outcome.
            Ok(_) = leadership.wait_for(Option::is_none) => return Err(lease_end_error(&claim)),
        };
        match answer {
            Ok(Ok(answer)) => answer,
            // The batcher ended while the commands were in its queue.
            Ok(Err(_)) if claim.try_claim(ABANDONED) => Err(ProposeError::Stopping),
            Ok(Err(_)) => Err(ProposeError::Unknown {
                why: "this replica stopped".to_owned(),
            }),
            Err(_) if claim.try_claim(ABANDONED) => Err(queue_timeout_error()),
            Err(_) => Err(ProposeError::Unknown {
                why: "not applied before the deadline".to_owned(),
            }),
        }
    }

    /// Waits until every caller has its result, or until the deadline.
    pub(crate) async fn drain(&self, deadline: Instant) {
        let mut unanswered = self.unanswered.subscribe();
        drop(
            tokio::time::timeout_at(
                deadline.into(),
                unanswered.wait_for(|callers| *callers == 0),
            )
            .await,
        );
    }

    fn reserve_queue_space(&self, commands: usize, bytes: usize) -> Result<(), ProposeError> {
        // A proposal without commands takes a place in the queue, too.
        let count = commands.max(1);
        let all_commands = self.waiting.commands.fetch_add(count, Ordering::AcqRel) + count;
        let all_bytes = self.waiting.bytes.fetch_add(bytes, Ordering::AcqRel) + bytes;
        if all_commands > self.limits.waiting_commands || all_bytes > self.limits.waiting_bytes {
            self.waiting.remove(commands, bytes);
            return Err(ProposeError::Overloaded {
                commands: all_commands - count,
                bytes: all_bytes - bytes,
            });
        }
        Ok(())
    }
}

/// Counts a caller until it has its result or is cancelled.
struct PendingCallerGuard<'a>(&'a watch::Sender<usize>);

impl PendingCallerGuard<'_> {
    fn new(callers: &watch::Sender<usize>) -> PendingCallerGuard<'_> {
        callers.send_modify(|callers| *callers += 1);
        PendingCallerGuard(callers)
    }
}

impl Drop for PendingCallerGuard<'_> {
    fn drop(&mut self) {
        self.0.send_modify(|callers| *callers -= 1);
    }
}

impl QueueSize {
    fn remove(&self, commands: usize, bytes: usize) {
        self.commands.fetch_sub(commands.max(1), Ordering::AcqRel);
        self.bytes.fetch_sub(bytes, Ordering::AcqRel);
    }
}

type WriteResult = ClientWriteResult<TypeConfig>;

/// An entry that openraft was given and that is not applied yet.
struct InFlight {
    callers: Vec<QueuedProposal>,
    /// Its term and its time.
    stamp: (u64, Millis),
}

/// Whether the ledger's time is in doubt, once the entries of this term are applied.
#[derive(Default)]
struct Doubt {
    term: u64,
    is_noted: bool,
    /// How far the leader's clock has jumped since the last note.
    jump: Millis,
}

/// Batches the queued commands into entries.
struct Batcher {
    raft: Raft,
    store: Arc<Store>,
    limits: Limits,
    leadership: watch::Receiver<Option<u64>>,
    clock: LeaderClock,
    applied: watch::Receiver<Applied>,
    confirm_clock: ConfirmClock,
    read_clocks: ReadClocks,
    doubt: Doubt,
    /// The term and the time of the last call of `confirm_clock` that has left a doubt.
    last_clock_check: Option<(u64, Instant)>,
    /// The term of the last entry that was proposed, and the ledger's time once that entry is
    /// applied.
    stamped: (u64, Millis),
    waiting: Arc<QueueSize>,
    incoming: mpsc::UnboundedReceiver<QueuedProposal>,
    /// The first caller whose commands did not fit into the last entry.
    next_batch_first: Option<QueuedProposal>,
    in_flight: FuturesUnordered<BoxFuture<'static, (Option<WriteResult>, InFlight)>>,
}

impl Batcher {
    async fn run(mut self) {
        loop {
            let room = self.in_flight.len() < self.limits.entries_in_flight;
            if room && let Some(first) = self.next_batch_first.take() {
                self.propose_batch(first).await;
                continue;
            }
            tokio::select! {
                Some((result, entry)) = self.in_flight.next() => {
                    self.review_entry_time(entry.stamp).await;
                    entry.finish(result);
                }
                first = self.incoming.recv(), if room => match first {
                    Some(first) => self.propose_batch(first).await,
                    None => return,
                },
                // After this replica has lost leadership, the outcome of entries in flight may stay
                // unknown for long. Later callers must not wait behind them.
                changed = self.leadership.changed() => {
                    if changed.is_err() {
                        return;
                    }
                    for mut entry in std::mem::take(&mut self.in_flight) {
                        tokio::spawn(async move {
                            let (result, entry) = (&mut entry).await;
                            entry.finish(result);
                        });
                    }
                }
            }
        }
    }

    /// Proposes one entry with the commands of `first` and of as many other callers as fit.
    async fn propose_batch(&mut self, first: QueuedProposal) {
        // This may wait, so it comes before the check of the callers' deadlines.
        self.synchronize_clock().await;
        let callers = self.collect_batch(first);
        let Some(term) = *self.leadership.borrow() else {
            let leader = self.raft.metrics().borrow_watched().current_leader;
            return fail_callers(callers, &ProposeError::NotLeader { leader });
        };
        let commands: Vec<&Command> = callers
            .iter()
            .flat_map(|caller| caller.commands.iter())
            .collect();
        let now = self.choose_entry_time(term).await;
        self.advance_ledger_time(term, now).await;
        let proposed = Proposal::encode(now, &commands);
        let mut proposal = match proposed {
            Ok(proposal) => proposal,
            Err(error) => {
                let why = format!("the commands cannot be encoded: {error}");
                return fail_callers(callers, &ProposeError::Deadline { why });
            }
        };
        proposal.traces = Traces::merge(callers.iter().map(|caller| &caller.traces));
        let entry = InFlight {
            callers,
            stamp: (term, now),
        };
        let (responder, answer) = ProgressResponder::complete_only();
        match self.raft.client_write_ff(proposal, Some(responder)).await {
            Ok(()) => self
                .in_flight
                .push(Box::pin(async move { (answer.await.ok(), entry) })),
            Err(_stopped) => fail_callers(entry.callers, &ProposeError::Stopping),
        }
    }

    /// A lower bound for the time now, from the applied entries. 0 if the ledger is empty.
    fn estimate_ledger_time(&self) -> Millis {
        self.applied.borrow().ledger_now()
    }

    fn leader_time(&mut self, term: u64) -> Millis {
        self.clock.now(term, self.estimate_ledger_time())
    }

    /// Asks the voters for the time if this replica's wall clock differs from the ledger's. Either
    /// that clock is wrong, or the cluster was down.
    async fn synchronize_clock(&mut self) {
        let Some(term) = *self.leadership.borrow() else {
            return;
        };
        let has_just_asked = self
            .last_clock_check
            .is_some_and(|(of_term, at)| of_term == term && at.elapsed() < CLOCK_CONFIRM_INTERVAL);
        if has_just_asked || self.matches_wall_clock(term) {
            return;
        }

        for _ in 0..CLOCK_CONFIRM_ATTEMPTS {
            let Some(confirmed) = (self.confirm_clock)().await else {
                continue;
            };
            tracing::debug!(confirmed, "a majority of clocks has reached this time");
            self.advance_clock(term, confirmed);
            break;
        }
        self.last_clock_check = (!self.matches_wall_clock(term)).then(|| (term, Instant::now()));
    }

    fn advance_clock(&mut self, term: u64, confirmed: Millis) {
        // An empty ledger has no time that could jump.
        let ledger = self.estimate_ledger_time();
        if ledger > 0 {
            let jump = confirmed.saturating_sub(self.leader_time(term));
            self.load_doubt(term).jump += jump;
        }
        self.clock.advance_to(term, ledger.max(confirmed));
    }

    /// A leader has applied all notes of earlier terms.
    fn load_doubt(&mut self, term: u64) -> &mut Doubt {
        if self.doubt.term != term {
            self.doubt = Doubt {
                term,
                is_noted: self.store.read(Ledger::is_time_in_doubt),
                jump: 0,
            };
        }
        &mut self.doubt
    }

    /// Returns the time of the next entry. It first proposes a note if a doubt about that time
    /// begins or ends, or if the time jumps during one.
    async fn choose_entry_time(&mut self, term: u64) -> Millis {
        if !rules::notes_time_in_doubt(self.applied.borrow().rules) {
            return self.leader_time(term);
        }

        // A leader whose own clock has stood still sees no reason to ask the voters.
        let voters = (self.read_clocks)();
        let clocks: Vec<Millis> = voters.iter().flatten().copied().collect();
        if let Some(reached) = find_majority_time(&clocks, voters.len())
            && reached.saturating_sub(self.leader_time(term)) > CLOCK_TOLERANCE
        {
            self.advance_clock(term, reached);
        }

        let now = self.leader_time(term);
        let is_in_doubt = may_lag(now, &clocks, voters.len());
        let doubt = self.load_doubt(term);
        let was_in_doubt = std::mem::replace(&mut doubt.is_noted, is_in_doubt);
        if is_in_doubt == was_in_doubt && !(is_in_doubt && doubt.jump > CLOCK_TOLERANCE) {
            return now;
        }

        let jump = std::mem::take(&mut doubt.jump);
        if was_in_doubt {
            // The time up to the jump has really passed, and counts for every period.
            self.propose_unawaited(now.saturating_sub(jump), &[]).await;
        }
        let note = if is_in_doubt {
            TimeNote::InDoubt
        } else {
            TimeNote::Confirmed
        };
        tracing::info!(?note, now, clocks = ?voters, "compared the ledger's time with the voters' clocks");
        self.propose_unawaited(now, &[&note.to_command()]).await;
        now
    }

    /// The responses that have committed an entry may be the first since a suspension. If they put
    /// the time in doubt, that reaches back to the entry.
    async fn review_entry_time(&mut self, (term, time): (u64, Millis)) {
        let was_trusted = rules::notes_time_in_doubt(self.applied.borrow().rules)
            && *self.leadership.borrow() == Some(term)
            && !self.load_doubt(term).is_noted;
        if !was_trusted {
            return;
        }

        let voters = (self.read_clocks)();
        let clocks: Vec<Millis> = voters.iter().flatten().copied().collect();
        if may_lag(self.leader_time(term), &clocks, voters.len()) {
            tracing::info!(time, clocks = ?voters, "the time of the last entry is in doubt");
            self.doubt = Doubt {
                term,
                is_noted: true,
                jump: 0,
            };
            self.propose_unawaited(time.saturating_sub(1), &[&TimeNote::InDoubt.to_command()])
                .await;
        }
    }

    /// If this entry is lost, so are the later ones of its term.
    async fn propose_unawaited(&mut self, time: Millis, commands: &[&Command]) {
        let proposal = Proposal::encode(time, commands).expect("the entry is small");
        drop(self.raft.client_write_ff(proposal, None).await);
    }

    fn matches_wall_clock(&mut self, term: u64) -> bool {
        let has_time = self.estimate_ledger_time() > 0 || self.clock.is_running(term);
        has_time && wall_clock_ms().abs_diff(self.leader_time(term)) <= CLOCK_TOLERANCE
    }

    /// Proposes empty entries if the ledger's time is far behind the leader's, because one entry
    /// moves it by a bounded step. Otherwise a period that the next entry begins would end early.
    /// Nothing waits for these entries: they are applied before the next one.
    async fn advance_ledger_time(&mut self, term: u64, now: Millis) {
        let clock = self.store.read(|ledger| ledger.tables().clock());
        // Entries that are not applied yet have caught up already.
        let (last_term, last) = std::mem::replace(&mut self.stamped, (term, now));
        let reached = if last_term == term {
            last.max(clock.time)
        } else {
            clock.time
        };
        let behind = catch_up_entry_count(reached, now, clock.rules);
        for _ in 0..behind {
            self.propose_unawaited(now, &[]).await;
        }
    }

    /// Dequeues proposals, starting with `first`, until the entry is full or the queue is empty.
    fn collect_batch(&mut self, first: QueuedProposal) -> Vec<QueuedProposal> {
        let mut commands = 0;
        let mut bytes = 0;
        let now = Instant::now();
        let mut callers = Vec::new();
        let mut next = Some(first);
        while let Some(caller) = next {
            commands += caller.commands.len();
            bytes += caller.bytes;
            if !callers.is_empty()
                && (commands > self.limits.entry_commands || bytes > self.limits.entry_bytes)
            {
                self.next_batch_first = Some(caller);
                break;
            }
            self.waiting.remove(caller.commands.len(), caller.bytes);
            // A caller that went away before its deadline has made no claim.
            if now >= caller.deadline {
                if caller.claim.try_claim(ABANDONED) {
                    caller.send_result(Err(queue_timeout_error()));
                }
            } else if caller.claim.try_claim(PROPOSED) {
                callers.push(caller);
            }
            next = self.incoming.try_recv().ok();
        }
        callers
    }
}

fn lease_end_error(claim: &Claim) -> ProposeError {
    if claim.try_claim(ABANDONED) {
        ProposeError::NotLeader { leader: None }
    } else {
        ProposeError::Unknown {
            why: "this replica lost its leadership".to_owned(),
        }
    }
}

fn queue_timeout_error() -> ProposeError {
    ProposeError::Deadline {
        why: "the commands were still queued".to_owned(),
    }
}

fn fail_callers(callers: Vec<QueuedProposal>, error: &ProposeError) {
    for caller in callers {
        caller.send_result(Err(error.clone()));
    }
}

impl QueuedProposal {
    fn send_result(self, answer: Result<Proposed, ProposeError>) {
        // A caller whose deadline has passed is gone.
        drop(self.reply.send(answer));
    }
}

impl InFlight {
    /// `result` is `None` if openraft dropped the entry without an answer.
    fn finish(self, result: Option<WriteResult>) {
        let error = match result {
            Some(Ok(response)) => return self.distribute_outcomes(response),
            // The entry was never in the log. One that was gets `LogEntryDiscarded`.
            Some(Err(ClientWriteError::ForwardToLeader(forward))) => ProposeError::NotLeader {
                leader: forward.leader_id,
            },
            Some(Err(error)) => ProposeError::Unknown {
                why: error.to_string(),
            },
            None => ProposeError::Unknown {
                why: "this replica stopped".to_owned(),
            },
        };
        fail_callers(self.callers, &error);
    }

    /// Gives each caller the outcomes of its own commands.
    fn distribute_outcomes(self, response: ClientWriteResponse<TypeConfig>) {
        let index = response.log_id.index;
        let term = response.log_id.leader_id.term;
        let mut outcomes = response.data.outcomes.into_iter();
        for caller in self.callers {
            let outcomes = outcomes.by_ref().take(caller.commands.len()).collect();
            caller.send_result(Ok(Proposed {
                index,
                term,
                outcomes,
            }));
        }
    }
}
