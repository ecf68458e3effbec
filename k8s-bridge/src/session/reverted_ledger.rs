//! Detects that the replicas' disks were reverted to an earlier state.
//!
//! Raft cannot, because the replicas agree with each other. But each leader writes its ledger's
//! revision into the Lease, and a new leader has applied all that any earlier one had.

use holdfast_statemachine::{Action, Adopt, Revision};
use k8s_openapi::api::coordination::v1::Lease;
use kube::ResourceExt;
use tracing::warn;

use crate::ledger::Unproposed;
use crate::ledger::term_ledger::TermLedger;

/// The annotation of the Lease with `CLUSTER/REVISION`. It names its Raft cluster, because a holder
/// that does not know the annotation leaves that of its predecessor in place.
const REVISION_ANNOTATION: &str = "holdfast.dev/ledger-revision";

fn read_revision(ledger: &TermLedger) -> Revision {
    ledger.read(|ledger| ledger.tables().clock().revision)
}

fn parse_revision(lease: &Lease, own_cluster: &str) -> Option<Revision> {
    let (cluster, revision) = lease
        .annotations()
        .get(REVISION_ANNOTATION)?
        .split_once('/')?;
    if cluster != own_cluster {
        return None;
    }
    revision.parse().ok()
}

/// Adds the ledger's revision to a Lease that is about to be written.
pub fn record_revision(ledger: &TermLedger, lease: &mut Lease) {
    let value = format!("{}/{}", ledger.cluster(), read_revision(ledger));
    lease
        .annotations_mut()
        .insert(REVISION_ANNOTATION.to_owned(), value);
}

/// Reopens the adoption if the ledger is behind the Lease, because it lacks allocations that are in
/// use. Call it before a session first writes the Lease, which erases the proof.
pub async fn reopen_if_reverted(ledger: &TermLedger, lease: &Lease) -> Result<(), Unproposed> {
    let revision = read_revision(ledger);
    if let Some(recorded) = parse_revision(lease, ledger.cluster())
        && recorded > revision
    {
        warn!(
            recorded,
            revision,
            "the ledger has gone back, as when the replicas' disks are reverted; run \
             `holdfast recover --kubernetes --survivor POD --force-new-group --force`"
        );
        // It is rejected in mode `antrea`, and before the first adoption, which imports anyway.
        ledger.propose(vec![Action::Adopt(Adopt::Reopen)]).await?;
    }
    Ok(())
}
