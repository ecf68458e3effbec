//! Runs one leader session after another.

use std::future::pending;
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use kube::Client;
use tracing::{error, info, warn};

use super::await_prerequisites::{wait_until_met, wait_until_unmet};
use super::ended::SessionEnd;
use super::etcd_restore::RestoreDetector;
use super::group_lease::GroupLease;
use super::leader_session::LeaderSession;
use super::options::Options;
use super::prerequisites::Unfit;
use super::term_client::term_client;
use crate::diagnostics::report::Report;
use crate::ledger::Ledger;
use crate::ledger::any_ledger::AnyLedger;
use crate::ledger::term_ledger::TermLedger;
use crate::pods::PodView;

/// The delay before another session in the same term.
const RESTART_DELAY: Duration = Duration::from_secs(1);

/// Runs the bridge whenever this replica leads. Returns only if a prerequisite of the mode is not
/// met and the controller has never adopted the existing allocations.
pub async fn run<L: Ledger>(
    ledger: L,
    client: Client,
    options: Options,
    report: Arc<Report>,
    pods: Arc<PodView>,
) -> Unfit {
    run_boxed(AnyLedger::new(ledger), client, options, report, pods).await
}

/// The box keeps the bridge's code in this crate: an `async fn` is compiled in each crate that
/// awaits it.
#[inline(never)]
fn run_boxed(
    ledger: AnyLedger,
    client: Client,
    options: Options,
    report: Arc<Report>,
    pods: Arc<PodView>,
) -> BoxFuture<'static, Unfit> {
    Box::pin(run_sessions(ledger, client, options, report, pods))
}

async fn run_sessions(
    ledger: AnyLedger,
    client: Client,
    options: Options,
    report: Arc<Report>,
    pods: Arc<PodView>,
) -> Unfit {
    let mut leads = ledger.leads();
    let restores = Arc::<RestoreDetector>::default();

    loop {
        let term = *leads.borrow_and_update();
        let (Some(term), Some(cluster)) = (term, ledger.cluster()) else {
            if leads.changed().await.is_err() {
                // The replica has ended, and the process ends with it.
                pending::<()>().await;
            }
            continue;
        };

        let client = term_client(&client, ledger.clone(), term);
        // Only a restore has to wait. After a reinstall, the restart leases bridge the gap.
        let is_restored = ledger.read(|it| it.tables().adoption().is_some_and(|row| row.restored));
        let restart_lease = if is_restored {
            options.restart_lease
        } else {
            Duration::ZERO
        };
        let lease = Arc::new(
            GroupLease::new(&client, &cluster)
                .with_restore_detector(restores.clone())
                .with_ledger(TermLedger::new(ledger.clone(), term, &cluster))
                .with_restart_lease(restart_lease)
                .with_volume(options.volume.clone()),
        );
        let session = async {
            if let Err(unfit) =
                wait_until_met(&ledger, term, &client, &lease, options.mode, &report).await
            {
                return SessionEnd::Unfit(unfit);
            }

            // The ledger may have changed a lot until now. The session follows it from here on.
            let term_ledger = TermLedger::new(ledger.clone(), term, &cluster);
            let client_of_holder = lease.guard(&client);
            restores.begin_session();
            tokio::select! {
                ended = LeaderSession::run(term_ledger, client_of_holder, &options, report.clone(), &pods, &restores) => ended,
                // All watches belong to the session, so the next one lists everything again.
                evidence = restores.wait_for_restore() => {
                    warn!(%evidence, "listing all Kubernetes objects again");
                    report.failed(&evidence);
                    SessionEnd::Failed
                }
                // Another session begins in the same term, and waits until the cause is gone.
                unfit = wait_until_unmet(&client, options.mode, options.recheck_period, &report) => {
                    error!(%unfit, "the cluster no longer meets the mode's prerequisites");
                    SessionEnd::Failed
                }
            }
        };

        info!(term, "starting the Kubernetes bridge as leader");
        let ended = tokio::select! {
            ended = session => ended,
            // Another session begins in the same term, and waits for the other Raft cluster.
            holder = lease.keep(&report) => {
                error!(%holder, "another Holdfast installation took the Lease; stopping Kubernetes reconciliation");
                SessionEnd::Failed
            }
            _ = leads.wait_for(|now| *now != Some(term)) => SessionEnd::Deposed,
        };
        report.end_session();
        info!(term, "stopped the Kubernetes bridge");

        match ended {
            SessionEnd::Unfit(unfit) => {
                lease.release().await;
                return unfit;
            }
            // An entry of another term may have ended the session before this replica knows that it
            // was deposed. Or this replica was about to hand over the leadership, and may go on
            // leading in the same term.
            SessionEnd::Deposed => {
                let is_deposed = leads.wait_for(|now| *now != Some(term));
                let replica_ended = matches!(
                    tokio::time::timeout(RESTART_DELAY, is_deposed).await,
                    Ok(Err(_))
                );
                if replica_ended {
                    pending::<()>().await;
                }
            }
            SessionEnd::Failed => tokio::time::sleep(RESTART_DELAY).await,
        }
    }
}
