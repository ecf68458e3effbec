//! The `Cluster` gRPC service: status, members, checks and snapshots.

use std::sync::Arc;
use std::time::{Duration, Instant, UNIX_EPOCH};

use futures::StreamExt;
use futures::stream::BoxStream;
use holdfast_api::tls::Credentials;
use holdfast_api::v1;
use holdfast_api::v1::cluster_server::Cluster as Service;
use holdfast_raft::{
    HeldBack, MemberChange, MemberError, MemberStatus, Phase, Role, Status as ReplicaStatus,
    applied_index,
};
use holdfast_statemachine::{Ledger, Store};
use tokio::sync::Semaphore;
use tonic::metadata::MetadataMap;
use tonic::{Extensions, Request, Response, Status};

use super::agents::Reports;
use super::backup::stream_backup;
use super::deadline::request_deadline;
use super::kubernetes::Kubernetes;
use super::lost_pods::lost_pod_addresses;
use super::replica::Replica;
use super::set_aside::count_set_aside_addresses;
use super::usage::LedgerStats;
use super::{disk_reads, status};
use crate::archive::Progress;
use crate::auth::{Audit, Caller};
use crate::wire::words::time;
use crate::wire::{self, Within};

/// The maximum number of findings that `Check` returns.
const FINDINGS_MAX: usize = 1_000;
/// The number of in-memory rows that are checked per batch.
const CHECK_ROWS: usize = 256;
/// Each check builds a second ledger from all rows.
const CONCURRENT_CHECKS_MAX: usize = 1;
/// How long a replica waits to apply a membership change that it has forwarded to the leader.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(10);
/// A larger skew between this replica's clock and the ledger's causes a warning.
const SKEW_MAX_MS: u64 = 60_000;

/// The work of a leader that its status warns of.
#[derive(Default)]
pub struct LeaderTasks {
    pub reports: Arc<Reports>,
    pub archive: Option<Arc<Progress>>,
}

impl LeaderTasks {
    fn list_warnings(&self, ledger: &Ledger) -> Vec<String> {
        let mut warnings = Vec::from_iter(self.reports.describe_wait(ledger));
        if self.archive.as_ref().is_some_and(|it| it.is_failing()) {
            warnings.push("the archive is behind: this replica's log says why".to_owned());
        }
        warnings
    }
}

/// `holdfast.v1.Cluster`.
pub struct ClusterService<R> {
    replica: R,
    kubernetes: Option<Kubernetes>,
    credentials: Option<Arc<Credentials>>,
    tasks: LeaderTasks,
    checks: Arc<Semaphore>,
}

impl<R: Replica> ClusterService<R> {
    pub fn new(
        replica: R,
        kubernetes: Option<Kubernetes>,
        credentials: Option<Arc<Credentials>>,
        tasks: LeaderTasks,
    ) -> ClusterService<R> {
        ClusterService {
            replica,
            kubernetes,
            credentials,
            tasks,
            checks: Arc::new(Semaphore::new(CONCURRENT_CHECKS_MAX)),
        }
    }

    /// Changes the membership, and returns this replica's status afterwards.
    async fn change_membership(
        &self,
        change: MemberChange,
        metadata: &MetadataMap,
        extensions: &Extensions,
    ) -> Result<ReplicaStatus, Status> {
        let (call, name) = match &change {
            MemberChange::AddLearner(name, _) => ("MemberAdd", Some(name)),
            MemberChange::Promote(name) => ("MemberPromote", Some(name)),
            MemberChange::Remove(name) => ("MemberRemove", Some(name)),
            MemberChange::Update(name, _) => ("MemberUpdate", Some(name)),
            MemberChange::Replace(name, _) => ("MemberReplace", Some(name)),
            MemberChange::Transfer(name) => ("LeaderTransfer", name.as_ref()),
        };
        let object = name.map_or_else(|| "group".to_owned(), |name| format!("member {name}"));
        let audit = Audit::begin(Caller::of(extensions), call, vec![object]);

        let removed = name
            .filter(|_| matches!(change, MemberChange::Remove(_)))
            .cloned();
        let until = request_deadline(metadata);
        if let Err(error) = self.replica.change(change, until).await {
            if !matches!(
                error,
                MemberError::Deadline { .. } | MemberError::NotReady { .. }
            ) {
                audit.finish(["refused"], None);
            }
            return Err(status::from_member_error(&error));
        }

        // The leader has made the change, and this replica may not have it yet. It never gets its
        // own removal.
        let is_removed = removed == Some(self.replica.status().await.name);
        let catch_up_timeout =
            CATCH_UP_TIMEOUT.min(until.saturating_duration_since(Instant::now()) / 2);
        let has_change = !is_removed
            && self
                .replica
                .read_index(Instant::now() + catch_up_timeout)
                .await
                .is_ok();

        let mut status = self.replica.status().await;
        audit.finish(["done"], status.applied.filter(|_| has_change));
        status
            .members
            .retain(|member| Some(&member.id.name) != removed.as_ref());
        Ok(status)
    }

    /// Takes a snapshot, and returns the last log index in it.
    async fn take_snapshot(
        &self,
        call: &'static str,
        caller: Caller,
        until: Instant,
    ) -> Result<u64, Status> {
        let audit = Audit::begin(caller, call, vec!["ledger".to_owned()]);
        let index = self
            .replica
            .snapshot(until)
            .await
            .map_err(|error| status::from_member_error(&error))?;
        audit.finish(["done"], Some(index));
        Ok(index)
    }
}

fn parse_member_name(name: String) -> Result<String, Status> {
    wire::name("name", name)
        .map(|name| name.to_string())
        .map_err(status::invalid)
}

fn parse_member_address(address: String) -> Result<String, Status> {
    wire::host_and_port("address", address).map_err(status::invalid)
}

/// Runs blocking work while holding a permit. Other callers wait for the permit until their
/// deadline.
async fn run_blocking_with_permit<T: Send + 'static>(
    permits: &Arc<Semaphore>,
    until: Instant,
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<T, Status> {
    let permit = tokio::time::timeout_at(until.into(), permits.clone().acquire_owned()).await;
    let Ok(Ok(permit)) = permit else {
        return Err(status::overloaded("check at a time", CONCURRENT_CHECKS_MAX));
    };
    // The work continues if the RPC is cancelled, and holds the permit until it is done.
    let done = tokio::task::spawn_blocking(move || {
        let done = work();
        drop(permit);
        done
    });
    done.await
        .map_err(|error| Status::internal(format!("the check failed: {error}")))
}

fn format_node_id(node: u64) -> String {
    format!("{node:016x}")
}

fn encode_member(member: &MemberStatus) -> v1::Member {
    v1::Member {
        name: member.id.name.clone(),
        id: format_node_id(member.id.node),
        address: member.id.address.clone(),
        voter: member.voter,
        leader: member.leader,
        unreachable: member.unreachable,
        matched_index: member.matched,
        free_disk_bytes: member.free_bytes,
        rules: member.build.as_ref().map(|build| build.rules),
        version: member.build.as_ref().map(|build| build.version.clone()),
    }
}

fn encode_member_list(status: &ReplicaStatus) -> v1::MemberListResponse {
    let cluster_id = status.cluster.map_or_default(|id| id.to_string());
    let items = status.members.iter().map(encode_member).collect();
    v1::MemberListResponse {
        cluster_id,
        items,
        warnings: voter_warning(status).into_iter().collect(),
    }
}

/// As in etcd, an even number of voters is allowed. It needs a larger quorum than one voter less,
/// and survives no more failures.
fn voter_warning(status: &ReplicaStatus) -> Option<String> {
    let voters = status.members.iter().filter(|member| member.voter).count();
    let fewer = voters.checked_sub(1)?;
    let survives = voters.checked_sub(1)? / 2;
    (voters % 2 == 0)
        .then(|| format!("{voters} voters tolerate no more failures ({survives}) than {fewer} would: promote or remove a member"))
}

/// Describes what blocks the upgrade of the cluster version.
fn describe_upgrade_blocker(by: &HeldBack) -> String {
    match by {
        HeldBack::Member {
            name,
            known: Some(known),
        } => format!("{name} supports cluster version {known}"),
        HeldBack::Member { name, known: None } => {
            format!("{name} does not report its supported cluster version")
        }
        HeldBack::Operator { hold } => format!("an operator holds the cluster version at {hold}"),
        HeldBack::RollbackWindow { remaining } => {
            let minutes = remaining.as_secs() / 60;
            format!(
                "the previous release can be restored for {}h{}m more (--rollback-window)",
                minutes / 60,
                minutes % 60
            )
        }
    }
}

fn role_name(role: Role) -> &'static str {
    match role {
        Role::None => "Unformed",
        Role::Learner => "Learner",
        Role::Follower => "Follower",
        Role::Candidate => "Candidate",
        Role::Leader => "Leader",
        Role::Stopped => "Stopping",
    }
}

/// A replica that was restarted at another address is unreachable until the membership has the new
/// address.
fn address_warning(status: &ReplicaStatus) -> Option<String> {
    let ReplicaStatus { name, address, .. } = status;
    let known = &status
        .members
        .iter()
        .find(|member| member.id.node == status.node)?
        .id
        .address;
    let command = format!("`holdfast member update {name} --address {address}`");
    (known != address).then(|| {
        format!(
            "this replica's member address is still {known}: if the other members have a leader, run {command}; that \
             needs a quorum, so otherwise start enough members at their previous addresses, and move one at a time"
        )
    })
}

/// Conditions that an operator should look at.
fn status_warnings(status: &ReplicaStatus) -> Vec<String> {
    let mut warnings = Vec::new();
    match &status.phase {
        Phase::Forming { why } | Phase::Outside { why } => warnings.push(why.clone()),
        Phase::Member if status.leader.is_none() => {
            warnings.push("no leader is known".to_owned());
            warnings.extend(address_warning(status));
        }
        Phase::Member => {}
    }

    if status.disks_full {
        warnings.push("fewer than a quorum of voters have enough disk space, so no IPs are allocated: free up space".to_owned());
    }
    if let Some(file_system) = status.ephemeral_storage {
        warnings.push(format!(
            "this replica's data is on {file_system}, which a reboot or a restart can erase: move it to a persistent volume"
        ));
    }

    if status.ledger_broken {
        warnings.push(
            "this replica's ledger failed its consistency check: run `holdfast check`".to_owned(),
        );
    }
    if status.rows_disputed {
        warnings.push(
            "the replicas' ledger rows differ, and no majority agrees: run `holdfast check`"
                .to_owned(),
        );
    }
    for name in status
        .members
        .iter()
        .filter(|member| member.diverged)
        .map(|member| &member.id.name)
    {
        warnings.push(format!(
            "replica {name} has stopped because its ledger diverged from the majority: replace it"
        ));
    }

    // One warning for the cluster is enough.
    warnings.extend(voter_warning(status).filter(|_| status.role == Role::Leader));
    if let Some(skew) = status
        .clock_skew_ms
        .filter(|skew| skew.unsigned_abs() > SKEW_MAX_MS)
    {
        let by = skew.unsigned_abs() / 1_000;
        let direction = if skew > 0 { "ahead of" } else { "behind" };
        warnings.push(format!(
            "this replica's clock is {by} s {direction} the ledger's"
        ));
    }
    warnings
}

/// The earliest expiry of these certificates.
fn format_expiry(credentials: &Credentials) -> String {
    let since = credentials
        .expires()
        .duration_since(UNIX_EPOCH)
        .unwrap_or_default();
    time(u64::try_from(since.as_millis()).unwrap_or(u64::MAX))
}

fn format_digest(digest: u128) -> String {
    format!("{digest:032x}")
}

/// Checks the store's invariants, and recomputes its digest if possible.
fn check_store(store: &Arc<Store>) -> v1::CheckResponse {
    // Check the in-memory ledger in batches, because each batch blocks applying log entries.
    let mut findings = Vec::new();
    let mut after = None;
    while findings.len() < FINDINGS_MAX {
        let (found, last) = store.read(|ledger| ledger.check_part(after.as_ref(), CHECK_ROWS));
        findings.extend(found.iter().map(ToString::to_string));
        if last.is_none() {
            break;
        }
        after = last;
    }
    // Check the rows on disk, and a ledger built from them. Entries are applied meanwhile, but all
    // figures here belong to the same one.
    let (meta, recomputed_digest) = match store.check() {
        Ok(found) => {
            let digest = format_digest(found.digest);
            (found, digest)
        }
        Err(error) => {
            findings.push(error.to_string());
            (store.meta(), String::new())
        }
    };
    v1::CheckResponse {
        index: applied_index(&meta).unwrap_or_default(),
        revision: meta.history.last(),
        digest: format_digest(meta.digest),
        recomputed_digest,
        findings,
        ..v1::CheckResponse::default()
    }
}

#[tonic::async_trait]
impl<R: Replica> Service for ClusterService<R> {
    async fn status(
        &self,
        _: Request<v1::StatusRequest>,
    ) -> Result<Response<v1::StatusResponse>, Status> {
        let store = self.replica.store();
        let summary =
            disk_reads::read_blocking(store.clone(), |store| Ok(LedgerStats::of(store).summary()));
        let summary = disk_reads::unless_disk_stalls(&store, summary)
            .await
            .transpose()?;
        let status = self.replica.status().await;
        // Digest, index and revision are of the same entry, so that replicas can be compared.
        let meta = store.meta();

        let mut warnings = status_warnings(&status);
        warnings.extend(self.replica.list_obstacles());
        warnings.extend(
            self.replica
                .describe_unfitness()
                .map(|why| format!("this replica is unfit to lead: {why}")),
        );
        warnings.extend(
            self.kubernetes
                .iter()
                .flat_map(|bridge| bridge.report.volume_warnings()),
        );
        let blocker = self
            .kubernetes
            .as_ref()
            .and_then(|it| it.gateway.as_ref()?.failover_blocker());
        warnings.extend(blocker.map(|why| format!("egress IPs cannot fail over, because {why}")));

        let (ledger_time, kubernetes) = store.read(|ledger| {
            if status.role == Role::Leader {
                warnings.extend(self.tasks.list_warnings(ledger));
            }
            let kubernetes = self
                .kubernetes
                .as_ref()
                .map(|bridge| bridge.status(ledger.tables().adoption()));
            (ledger.tables().clock().time, kubernetes)
        });
        let history = store.history_extent();
        let v1::MemberListResponse {
            cluster_id, items, ..
        } = encode_member_list(&status);

        Ok(Response::new(v1::StatusResponse {
            cluster_id,
            name: status.name,
            id: format_node_id(status.node),
            version: env!("CARGO_PKG_VERSION").to_owned(),
            commit: crate::version::read_commit().to_owned(),
            role: role_name(status.role).to_owned(),
            term: status.term,
            leader: status.leader.map(|leader| leader.name),
            last_log_index: status.last_log.unwrap_or(0),
            committed_index: status.committed.unwrap_or(0),
            applied_index: applied_index(&meta).unwrap_or(0),
            snapshot_index: status.snapshot,
            purged_index: status.purged,
            revision: meta.history.last(),
            ledger_time: time(ledger_time),
            digest: format_digest(meta.digest),
            history_first_revision: if history.count() == 0 {
                0
            } else {
                history.first
            },
            history_rows: history.count(),
            clock_skew_ms: status.clock_skew_ms.unwrap_or(0),
            free_disk_bytes: status.free_bytes,
            rules: Some(v1::RulesStatus {
                // From the same entry as the digest.
                in_force: meta.rules,
                known: status.rules.known,
                held_back: status
                    .rules
                    .held_back
                    .iter()
                    .map(describe_upgrade_blocker)
                    .collect(),
            }),
            warnings,
            members: items,
            kubernetes,
            certificate_expires: self
                .credentials
                .as_ref()
                .map(|credentials| format_expiry(credentials)),
            lost_pod_addresses: lost_pod_addresses(&store) as u64,
            set_aside_addresses: count_set_aside_addresses(&store) as u64,
            ledger: summary,
        }))
    }

    async fn member_list(
        &self,
        _: Request<v1::MemberListRequest>,
    ) -> Result<Response<v1::MemberListResponse>, Status> {
        Ok(Response::new(encode_member_list(
            &self.replica.status().await,
        )))
    }

    async fn member_add(
        &self,
        request: Request<v1::MemberAddRequest>,
    ) -> Result<Response<v1::MemberListResponse>, Status> {
        let (metadata, extensions, request) = request.into_parts();
        let name = parse_member_name(request.name)?;
        let address = parse_member_address(request.address)?;
        let status = self
            .change_membership(
                MemberChange::AddLearner(name, address),
                &metadata,
                &extensions,
            )
            .await?;
        Ok(Response::new(encode_member_list(&status)))
    }

    async fn member_promote(
        &self,
        request: Request<v1::MemberPromoteRequest>,
    ) -> Result<Response<v1::MemberListResponse>, Status> {
        let (metadata, extensions, request) = request.into_parts();
        let name = parse_member_name(request.name)?;
        let status = self
            .change_membership(MemberChange::Promote(name), &metadata, &extensions)
            .await?;
        Ok(Response::new(encode_member_list(&status)))
    }

    async fn member_remove(
        &self,
        request: Request<v1::MemberRemoveRequest>,
    ) -> Result<Response<v1::MemberListResponse>, Status> {
        let (metadata, extensions, request) = request.into_parts();
        let name = parse_member_name(request.name)?;
        let status = self
            .change_membership(MemberChange::Remove(name), &metadata, &extensions)
            .await?;
        Ok(Response::new(encode_member_list(&status)))
    }

    async fn member_update(
        &self,
        request: Request<v1::MemberUpdateRequest>,
    ) -> Result<Response<v1::MemberListResponse>, Status> {
        let (metadata, extensions, request) = request.into_parts();
        let name = parse_member_name(request.name)?;
        let address = parse_member_address(request.address)?;
        let status = self
            .change_membership(MemberChange::Update(name, address), &metadata, &extensions)
            .await?;
        Ok(Response::new(encode_member_list(&status)))
    }

    async fn member_replace(
        &self,
        request: Request<v1::MemberReplaceRequest>,
    ) -> Result<Response<v1::MemberListResponse>, Status> {
        let (metadata, extensions, request) = request.into_parts();
        let name = parse_member_name(request.name)?;
        let address = Some(request.address)
            .filter(|address| !address.is_empty())
            .map(parse_member_address)
            .transpose()?;
        let status = self
            .change_membership(MemberChange::Replace(name, address), &metadata, &extensions)
            .await?;
        Ok(Response::new(encode_member_list(&status)))
    }

    async fn leader_transfer(
        &self,
        request: Request<v1::LeaderTransferRequest>,
    ) -> Result<Response<v1::LeaderTransferResponse>, Status> {
        let (metadata, extensions, request) = request.into_parts();
        let to = wire::name_or_empty(request.to)
            .within("to")
            .map_err(status::invalid)?;
        let to = (!to.is_empty()).then(|| to.to_string());
        let status = self
            .change_membership(MemberChange::Transfer(to), &metadata, &extensions)
            .await?;
        let leader = status.leader.map_or_default(|leader| leader.name);
        Ok(Response::new(v1::LeaderTransferResponse { leader }))
    }

    async fn snapshot(
        &self,
        request: Request<v1::SnapshotRequest>,
    ) -> Result<Response<v1::SnapshotResponse>, Status> {
        let index = self
            .take_snapshot(
                "Snapshot",
                Caller::of(request.extensions()),
                request_deadline(request.metadata()),
            )
            .await?;
        Ok(Response::new(v1::SnapshotResponse { index }))
    }

    type SnapshotSaveStream = BoxStream<'static, Result<v1::SnapshotSaveResponse, Status>>;

    async fn snapshot_save(
        &self,
        request: Request<v1::SnapshotSaveRequest>,
    ) -> Result<Response<Self::SnapshotSaveStream>, Status> {
        let until = request_deadline(request.metadata());
        if !request.get_ref().stale {
            self.replica
                .read_index(until)
                .await
                .map_err(|error| status::from_read_error(&error))?;
        }
        self.take_snapshot("SnapshotSave", Caller::of(request.extensions()), until)
            .await?;
        let path = self
            .replica
            .snapshot_file()
            .ok_or_else(|| Status::internal("the snapshot is gone"))?;
        let failed =
            |error: std::io::Error| Status::internal(format!("cannot read the snapshot: {error}"));

        let parts = stream_backup(path).await.map_err(failed)?;
        let parts = parts.map(move |part| {
            part.map(|data| v1::SnapshotSaveResponse { data })
                .map_err(failed)
        });
        Ok(Response::new(parts.boxed()))
    }

    async fn compare(
        &self,
        request: Request<v1::CompareRequest>,
    ) -> Result<Response<v1::CompareResponse>, Status> {
        let compared = self
            .replica
            .compare(request_deadline(request.metadata()))
            .await;
        compared
            .map(Response::new)
            .map_err(|error| status::from_read_error(&error))
    }

    async fn check(
        &self,
        request: Request<v1::CheckRequest>,
    ) -> Result<Response<v1::CheckResponse>, Status> {
        let until = request_deadline(request.metadata());
        let name = self.replica.status().await.name;
        let store = self.replica.store();
        let checked =
            run_blocking_with_permit(&self.checks, until, move || check_store(&store)).await?;
        Ok(Response::new(v1::CheckResponse { name, ..checked }))
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;
    use std::time::Duration;

    use tonic::Code;

    use super::*;

    #[tokio::test]
    async fn a_second_check_waits_for_the_permit_until_its_deadline() {
        let permits = Arc::new(Semaphore::new(CONCURRENT_CHECKS_MAX));
        let soon = || Instant::now() + Duration::from_millis(20);
        let late = || Instant::now() + Duration::from_mins(1);
        let (go, wait) = mpsc::channel::<()>();
        let first = tokio::spawn({
            let permits = permits.clone();
            async move { run_blocking_with_permit(&permits, late(), move || wait.recv().is_ok()).await }
        });
        while permits.available_permits() > 0 {
            tokio::task::yield_now().await;
        }
        let refused = run_blocking_with_permit(&permits, soon(), || ())
            .await
            .expect_err("the first is not done");
        assert_eq!(
            (refused.code(), refused.message()),
            (
                Code::ResourceExhausted,
                "limit reached: at most 1 check at a time"
            )
        );
        // The caller is cancelled; its work continues and holds the permit.
        first.abort();
        assert!(
            run_blocking_with_permit(&permits, soon(), || ())
                .await
                .is_err()
        );
        let second = run_blocking_with_permit(&permits, late(), || 2);
        go.send(()).expect("it waits");
        assert_eq!(second.await.expect("it is its turn"), 2);
    }
}
