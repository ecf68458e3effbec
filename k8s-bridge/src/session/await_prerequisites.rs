//! Waits until the cluster meets the mode's prerequisites.

use std::mem::{Discriminant, discriminant};
use std::sync::Arc;
use std::time::Duration;

use holdfast_k8s_client::pause;
use holdfast_k8s_objects::Kind;
use holdfast_k8s_objects::key::Key;
use holdfast_k8s_objects::reasons::EventReason;
use holdfast_statemachine::adopt::Mode;
use holdfast_statemachine::{Action, Adopt, Command, Source};
use kube::Client;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};
use tracing::{info, warn};

use super::group_lease::{GroupLease, RENEWAL};
use super::prerequisites::{self, Unfit};
use crate::diagnostics::report::{Phase, Report};
use crate::events::{self, Event, Recorder};
use crate::ledger::Ledger;
use crate::ledger::any_ledger::AnyLedger;
use crate::watch::Objects;

/// The API server forgets an Event after an hour, so the Event is repeated.
const REPEAT_INTERVAL: Duration = Duration::from_mins(10);

/// Returns once this Raft cluster holds the Lease and the mode's prerequisites are met.
///
/// Before adoption has completed, it fails at once: an operator is installing the controller and
/// can act. After that, workloads depend on the ledger, so it waits until the cause is gone. It
/// always waits for a Lease that another Raft cluster holds.
pub async fn wait_until_met(
    ledger: &AnyLedger,
    term: u64,
    client: &Client,
    lease: &GroupLease,
    mode: Mode,
    report: &Arc<Report>,
) -> Result<(), Unfit> {
    report.enter(Phase::Checking);
    let mut warning = None;
    let mut failures = 0;
    while let Err(unfit) = acquire_lease_and_check(ledger, client, lease, mode, report).await {
        let is_other_group = matches!(unfit, Unfit::OtherGroup { .. });
        let has_adopted = ledger.read(|it| {
            it.tables()
                .adoption()
                .is_some_and(|row| row.complete || row.restored)
        });
        if !is_other_group && !has_adopted {
            return Err(unfit);
        }
        report.record_preflight_failure(&unfit);
        warning
            .get_or_insert_with(|| Warning::new(client, report))
            .emit(&unfit);
        if is_other_group {
            reopen_adoption(ledger, term, report).await;
        }
        sleep(if is_other_group {
            RENEWAL
        } else {
            pause(failures)
        })
        .await;
        failures += 1;
    }
    if warning.is_some() {
        info!("the cluster meets the mode's prerequisites again");
    }
    Ok(())
}

/// Another holder of the Lease proves that this ledger may have missed decisions. It is recorded
/// before the Lease is taken, which erases the proof.
async fn reopen_adoption(ledger: &AnyLedger, term: u64, report: &Report) {
    let command = Command {
        source: Source::Kubernetes,
        only_in_term: Some(term),
        action: Action::Adopt(Adopt::Reopen),
    };

    let mut failures = 0;
    while ledger
        .preview(&command)
        .is_ok_and(|changes| !changes.is_empty())
    {
        warn!(
            will_retry = true,
            "another Raft cluster has been in charge; allocation stops until its allocations are imported"
        );
        if let Err(error) = ledger.propose(vec![command.clone()]).await {
            report.failed(&error);
        }
        sleep(pause(failures)).await;
        failures += 1;
    }
}

/// Returns once a prerequisite is no longer met. It checks once per `period`.
pub async fn wait_until_unmet(
    client: &Client,
    mode: Mode,
    period: Duration,
    report: &Report,
) -> Unfit {
    loop {
        sleep(period).await;
        if let Err(unfit) = prerequisites::check(client, mode, report).await {
            return unfit;
        }
    }
}

async fn acquire_lease_and_check(
    ledger: &AnyLedger,
    client: &Client,
    lease: &GroupLease,
    mode: Mode,
    report: &Report,
) -> Result<(), Unfit> {
    acquire_lease(lease, report).await?;
    prerequisites::check(client, mode, report).await?;
    match ledger.read(|ledger| ledger.tables().adoption().map(|row| row.mode)) {
        Some(recorded) if recorded != mode => Err(Unfit::OtherMode {
            recorded,
            asked: mode,
        }),
        _ => Ok(()),
    }
}

/// Retries until the API server responds.
async fn acquire_lease(lease: &GroupLease, report: &Report) -> Result<(), Unfit> {
    let mut failures = 0;
    loop {
        match lease.take().await {
            Ok(taken) => {
                let expiry = lease.expiry();
                return taken.map_err(|holder| Unfit::OtherGroup { holder, expiry });
            }
            Err(error) => {
                warn!(
                    error,
                    will_retry = true,
                    "failed to acquire the Lease; retrying"
                );
                report.failed(&error);
            }
        }
        sleep(pause(failures)).await;
        failures += 1;
    }
}

/// Reports an unmet prerequisite in the log and as an Event on the replicas' Namespace, since the
/// CRDs may be missing.
struct Warning {
    recorder: Recorder,
    namespace: String,
    /// The cause and the time of the last warning.
    last: Option<(Discriminant<Unfit>, Instant)>,
    /// Writes the Events. Dropping the set ends the task in it.
    _writer: JoinSet<()>,
}

impl Warning {
    fn new(client: &Client, report: &Arc<Report>) -> Warning {
        let (recorder, events) = Recorder::new(report.clone());
        let mut writer = JoinSet::new();
        writer.spawn(events::write(
            events,
            Arc::new(Objects::new(client.clone())),
            report.clone(),
        ));
        Warning {
            recorder,
            namespace: client.default_namespace().to_owned(),
            last: None,
            _writer: writer,
        }
    }

    /// Warns if the cause is new, or if the last warning is old. The text alone may change with
    /// each heartbeat of antrea-controller.
    fn emit(&mut self, unfit: &Unfit) {
        let cause = discriminant(unfit);
        if self
            .last
            .is_some_and(|(last, at)| last == cause && at.elapsed() < REPEAT_INTERVAL)
        {
            return;
        }

        // Unlike the Event, a line of the log does not expire.
        let previous = self.last.replace((cause, Instant::now()));
        if previous.is_none_or(|(last, _)| last != cause) {
            warn!(why = %unfit, "Kubernetes reconciliation is paused until the cluster meets the mode's prerequisites");
        }

        let about = Key::cluster(Kind::Namespace, self.namespace.as_str().into());
        self.recorder.record(Event::new(
            about,
            "".into(),
            EventReason::Unfit,
            unfit.to_string(),
        ));
    }
}
