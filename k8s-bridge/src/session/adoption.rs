//! Adoption: imports existing allocations from the Kubernetes API into the ledger on the first
//! start.
//!
//! Conflicting claims are reported individually, and no owner loses an address. The claims of
//! running Pods go first.
//!
//! Adoption runs again after a restore. In that case an address in use is taken from any other
//! recorded owner.

use std::collections::{BTreeSet, VecDeque};
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use holdfast_k8s_client::{FailedRequest, REQUEST_TIMEOUT, pause, with_timeout};
use holdfast_k8s_objects::Kind;
use holdfast_k8s_objects::key::Key;
use holdfast_k8s_objects::reasons::EventReason;
use holdfast_statemachine::adopt::{Adopt, AdoptItem, Conflict, Mode};
use holdfast_statemachine::command::Undrain;
use holdfast_statemachine::ledger::IpState;
use holdfast_statemachine::outcome::Note;
use holdfast_statemachine::row::Holder;
use holdfast_statemachine::{Action, Name, PoolId, Source};
use tokio::time::{Instant, sleep};
use tracing::{info, warn};

use super::absent_owners::AbsentOwners;
use super::claims::{Claims, PoolClaims, claimed_addresses, is_pod_claim};
use super::ended::SessionEnd;
use super::floating::FloatingImport;
use super::invalid_pools::{find_blocking_pool, translate_pool};
use super::prerequisites::Unfit;
use super::restored::Restored;
use super::waiting_pools::WaitingPools;
use crate::diagnostics::report::{PassedOver, Phase};
use crate::events::Event;
use crate::events::feedback::Feedback;
use crate::ledger::Unproposed;
use crate::ledger::term_ledger::{Deposed, TermLedger};
use crate::reconcile::{Reconciler, Services};
use crate::watch::Objects;

/// The most claims in one entry.
const ENTRY_MAX: usize = 200;

const OPTIONAL_LIST_POLL_INTERVAL: Duration = Duration::from_millis(50);

/// Runs adoption during one leader session.
pub struct Adoption {
    ledger: TermLedger,
    objects: Arc<Objects>,
    feedback: Arc<Feedback>,
    mode: Mode,
}

impl Adoption {
    pub fn new(
        ledger: TermLedger,
        objects: Arc<Objects>,
        feedback: Arc<Feedback>,
        mode: Mode,
    ) -> Adoption {
        Adoption {
            ledger,
            objects,
            feedback,
            mode,
        }
    }

    /// Starts adoption unless it was started before. From then on the ledger allocates no address
    /// until adoption is complete. Returns whether it is complete already.
    pub async fn begin(&self) -> Result<bool, SessionEnd> {
        if let Some(is_complete) = self
            .ledger
            .read(|ledger| ledger.tables().adoption().map(|row| row.complete))
        {
            return Ok(is_complete);
        }
        match self.propose(Adopt::Begin { mode: self.mode }).await? {
            Some(why) => Err(SessionEnd::Unfit(Unfit::Refused { why })),
            None => Ok(false),
        }
    }

    /// Adopts everything in the initial lists.
    pub async fn complete(
        &self,
        reconciler: &Reconciler,
        services: &Services,
    ) -> Result<(), Deposed> {
        self.feedback.report.enter(Phase::Adopting);
        let is_restored = self.claims().is_restored();
        self.wait_for_optional_kinds().await;

        let protects_absent = is_restored && self.ledger.is_standalone();
        if protects_absent {
            let mut failures = 0;
            while let Some(pool) = find_blocking_pool(&self.ledger, &self.objects.cache).await {
                let why = format!("the import waits until you correct or delete {pool}");
                self.pause_import(&why, &mut failures).await;
            }
            self.set_aside_for_absent(|absent| absent.plan_for_egresses())
                .await?;
        }
        if is_restored {
            for release in self.claims().release_outdated_ipam_claims() {
                self.propose_with_retry(release).await?;
            }
            self.update_pools().await?;
        }
        self.reconcile_pools_and_nodes(reconciler).await?;
        let mut failures = 0;
        while is_restored && let Some(why) = self.activate_claimed_ranges(services).await? {
            self.pause_import(&why, &mut failures).await;
            self.update_pools().await?;
        }
        let mut passed_over = PassedOver::default();
        let (items, left_out) = self.collect_claims(services).await;
        for (pool, why) in left_out {
            self.report_skipped_claim(pool, why, &mut passed_over);
        }
        if is_restored {
            self.update_egress_nodes(reconciler, &items[3]).await?;
            self.adopt_after_restore(items.clone(), &mut passed_over)
                .await?;
            if protects_absent {
                self.set_aside_for_absent_workloads(items, &mut passed_over)
                    .await?;
            }
            self.delete_vanished_egresses(reconciler).await?;
            // Ranges that a pool kept only for the claims are leaving again.
            self.update_pools().await?;
        } else {
            self.adopt_claims(&items.concat(), &mut passed_over).await?;
        }
        self.protect_listed_addresses(reconciler, services).await?;
        let skipped = self.floating().record_pods(reconciler).await?;
        for (pod, why) in skipped {
            self.report_skipped_claim(pod, why, &mut passed_over);
        }

        self.propose(Adopt::End).await?;
        // A leader that is deposed before this does not know the result, and the next one repeats
        // the adoption.
        self.feedback
            .report
            .change(|state| state.passed_over = passed_over);
        let conflicts = self.ledger.read(|ledger| {
            ledger
                .tables()
                .adoption()
                .map_or(0, |row| row.conflicts_total)
        });
        info!(conflicts, "adopted");
        Ok(())
    }

    /// Reports why the import cannot go on, and waits before the next attempt.
    async fn pause_import(&self, why: &str, failures: &mut u32) {
        warn!(
            why,
            will_retry = true,
            "import of existing allocations is blocked"
        );
        self.feedback.report.failed(&why);
        sleep(pause(*failures)).await;
        *failures += 1;
    }

    /// Sets aside the addresses of the owners that a restore of etcd has removed, because they are
    /// likely to return.
    pub async fn set_aside_after_etcd_restore(&self) -> Result<(), Deposed> {
        self.wait_for_optional_kinds().await;

        self.set_aside_for_absent(|absent| absent.plan_for_egresses())
            .await?;
        self.set_aside_for_absent(|absent| absent.plan_for_vanished_reservations())
            .await
    }

    /// Proposes the commands that set aside the addresses of absent owners.
    async fn set_aside_for_absent(
        &self,
        plan: impl FnOnce(AbsentOwners<'_>) -> Vec<Action>,
    ) -> Result<(), Deposed> {
        for action in self.ledger.read(|ledger| {
            plan(AbsentOwners {
                ledger,
                cache: &self.objects.cache,
            })
        }) {
            if let Action::SetAside(_, items) = &action {
                info!(
                    addresses = items.len(),
                    "setting aside the IPs of owners that are missing after the restore"
                );
            }
            if let Some(why) = self.propose_with_retry(action).await? {
                warn!(why, "failed to set aside the IPs of missing owners");
            }
        }
        Ok(())
    }

    /// A running Pod may have an address of an absent owner, so the claims of those Pods are
    /// adopted again afterwards.
    async fn set_aside_for_absent_workloads(
        &self,
        [used, running, _, external]: [Vec<AdoptItem>; 4],
        passed_over: &mut PassedOver,
    ) -> Result<(), Deposed> {
        let load_balancers = external
            .iter()
            .flat_map(claimed_addresses)
            .map(|(_, address)| address)
            .collect();
        self.set_aside_for_absent(|absent| absent.plan_for_workloads(&load_balancers))
            .await?;

        let mut in_use = [used, running].concat();
        self.ledger.read(|ledger| {
            in_use.retain(|item| {
                claimed_addresses(item)
                    .iter()
                    .all(|(_, address)| matches!(ledger.ip_state(*address), IpState::SetAside(_)))
            });
        });
        if in_use.is_empty() {
            Ok(())
        } else {
            self.adopt_claims(&in_use, passed_over).await
        }
    }

    /// Withholds and sets aside what the listed objects name and record, before waiters and Pods
    /// get any address.
    async fn protect_listed_addresses(
        &self,
        reconciler: &Reconciler,
        services: &Services,
    ) -> Result<(), Deposed> {
        let kinds = [
            Kind::StatefulSet,
            Kind::Pod,
            Kind::IpamClaim,
            Kind::CiliumPolicy,
        ];
        let keys: Vec<Key> = kinds
            .into_iter()
            .flat_map(|kind| self.objects.cache.keys(kind))
            .collect();

        let mut failures = 0;
        while !reconciler.protect_addresses(&keys).await? {
            sleep(pause(failures)).await;
            failures += 1;
        }
        services.withhold_listed(reconciler).await
    }

    /// Waits for the lists of IPAMClaims, Cilium policies and networks, in mode `standalone`.
    async fn wait_for_optional_kinds(&self) {
        for kind in [Kind::IpamClaim, Kind::CiliumPolicy, Kind::Network] {
            let began = Instant::now();
            while self.mode == Mode::Standalone && !self.objects.cache.is_settled(kind) {
                if began.elapsed() > REQUEST_TIMEOUT {
                    self.feedback.report.failed(&format_args!(
                        "the import waits for the list of each {}",
                        kind.name()
                    ));
                }
                sleep(OPTIONAL_LIST_POLL_INTERVAL).await;
            }
        }
    }

    /// Gives a pool's action the exclusions and the options of its object. An action that is planned
    /// from the pool's row has none, and would clear them.
    fn with_exclusions(&self, action: Action) -> Action {
        let Action::PutPool { put, .. } = action else {
            return action;
        };
        let live = self.objects.cache.get(&Key::pool(&put.pool));
        match live.and_then(|live| translate_pool(&self.ledger, &live).ok()) {
            Some(Action::PutPool {
                exclude, options, ..
            }) => Action::PutPool {
                put,
                exclude,
                options,
            },
            _ => Action::from(put),
        }
    }

    fn claims(&self) -> Claims<'_> {
        Claims {
            ledger: &self.ledger,
            cache: &self.objects.cache,
            mode: self.mode,
        }
    }

    fn floating(&self) -> FloatingImport<'_> {
        FloatingImport {
            ledger: &self.ledger,
            objects: &self.objects,
            report: &self.feedback.report,
        }
    }

    /// All claims in the order of their adoption, and the entries that cannot be adopted.
    async fn collect_claims(
        &self,
        services: &Services,
    ) -> ([Vec<AdoptItem>; 4], Vec<(Key, String)>) {
        let claims = self.claims();
        let PoolClaims {
            mut used,
            mut others,
            left_out,
        } = claims.collect_from_pools();
        let mut running = Vec::new();
        let mut external = Vec::new();
        if self.mode == Mode::Standalone {
            // A restored ledger may refuse the entry of a Pod, so every Pod makes its own claim
            // there.
            let is_restored = claims.is_restored();
            running = claims
                .collect_from_running_pods(used.iter().chain(&others).filter(|_| !is_restored));
            external = services.collect_claims().await;
            external.extend(claims.collect_from_egresses());
            external.extend(claims.collect_from_cilium_policies());
            external.extend(claims.collect_from_ipam_claims());

            let mut floating = self.floating().collect_claims().await;
            used.extend(floating.extract_if(.., |item| is_pod_claim(item)));
            others.extend(floating);
        }
        ([used, running, others, external], left_out)
    }

    /// Updates the pools of a restored ledger to their current ranges. The reconciler might first
    /// wait to bind Pods, which adoption rejects. Nothing is at risk here, because the claims of
    /// all Pods follow.
    async fn update_pools(&self) -> Result<(), Deposed> {
        for kind in [Kind::IpPool, Kind::ExternalIpPool] {
            let mut pools = self.objects.cache.list(kind);
            // Of two pools that overlap, the older one takes effect.
            pools.sort_by_key(|(_, live)| {
                live.object
                    .as_ref()
                    .ok()
                    .and_then(|it| it.metadata().creation_timestamp)
            });
            for (_, live) in pools {
                let Ok(Action::PutPool { put, .. }) = translate_pool(&self.ledger, &live) else {
                    continue;
                };
                let known = self
                    .ledger
                    .read(|it| Some(it.tables().pools().get(&put.pool)?.wanted.ranges.clone()));
                if known.is_none_or(|ranges| ranges != put.ranges) {
                    // The reconciler reports a refusal later.
                    self.propose_with_retry(Action::from(put)).await?;
                }
            }
        }
        Ok(())
    }

    /// Puts the ranges with claimed addresses into effect. Returns why adoption is blocked, if it
    /// is.
    async fn activate_claimed_ranges(
        &self,
        services: &Services,
    ) -> Result<Option<String>, Deposed> {
        if self.ledger.read(|it| {
            it.tables()
                .pools()
                .values()
                .all(|row| row.waiting.is_none())
        }) {
            return Ok(None);
        }
        let gone = match self.find_deleted_pools().await {
            Ok(gone) => gone,
            Err(error) => return Ok(Some(error.to_string())),
        };
        let restored = Restored {
            claims: self.claims(),
        };
        let ([used, running, others, external], _) = self.collect_claims(services).await;
        // A Pod does not say which pool gave its address, so the ledger's record wins if there is
        // one.
        let items = [used, restored.filter_unrecorded(running), others, external].concat();
        let in_use = self.claims().list_pod_addresses();
        let (actions, outdated) = self
            .ledger
            .read(|it| WaitingPools::new(it, self.mode).plan_activation(&items, in_use, &gone));
        for action in actions {
            if let Some(why) = self.propose_with_retry(action).await? {
                warn!(
                    why,
                    "failed to update a pool in the restored ledger; leaving it unchanged"
                );
            }
        }
        self.revoke_grants(&outdated).await?;

        let pairs = self
            .ledger
            .read(|it| WaitingPools::new(it, self.mode).plan_inheritance(&items));
        for pair in pairs {
            info!("taking claimed ranges from a deleted pool");
            match self.ledger.propose(pair.into()).await {
                // If it is rejected, the pool is reported as a blocker below.
                Ok(_) => {}
                Err(Unproposed::NotLeader) => return Err(Deposed),
                Err(Unproposed::Again(why) | Unproposed::TooLarge(why)) => return Ok(Some(why)),
            }
        }

        // Even if nothing was revoked, this lets the pools take effect: R16.38.
        self.propose(Adopt::Revoke(Vec::new())).await?;
        let items = restored.filter_unrecorded(self.collect_claims(services).await.0.concat());
        Ok(self
            .ledger
            .read(|it| WaitingPools::new(it, self.mode).find_blocker(&items)))
    }

    /// The ledger's pools whose deletion the API server confirms.
    async fn find_deleted_pools(&self) -> Result<BTreeSet<PoolId>, FailedRequest> {
        let pools: Vec<PoolId> = self.ledger.read(|ledger| {
            let ours = ledger
                .tables()
                .pools()
                .iter()
                .filter(|(_, row)| row.source == Source::Kubernetes);
            ours.map(|(pool, _)| pool.clone()).collect()
        });
        let mut gone = BTreeSet::new();
        for pool in pools {
            let key = Key::pool(&pool);
            if self.objects.cache.uid(&key).is_none()
                && with_timeout(self.objects.fetch(&key))
                    .await
                    .map_err(|error| error.with_context(&key))?
                    .is_err()
            {
                gone.insert(pool);
            }
        }
        Ok(gone)
    }

    /// A Node that hosts an egress IP must not lose it for the labels, the selectors or a drain of
    /// the backup.
    async fn update_egress_nodes(
        &self,
        reconciler: &Reconciler,
        claims: &[AdoptItem],
    ) -> Result<(), Deposed> {
        for kind in [Kind::ExternalIpPool, Kind::Node] {
            reconciler
                .reconcile_keys(self.objects.cache.keys(kind))
                .await?;
        }
        let placements = claims.iter().flat_map(|it| {
            if let AdoptItem::Egress { placed, .. } = it {
                &placed[..]
            } else {
                &[]
            }
        });
        let is_drained = |node: &Name| {
            self.ledger
                .read(|it| it.tables().nodes().get(node).is_some_and(|row| row.drained))
        };
        for (_, node) in placements {
            if is_drained(node) {
                info!(%node, "ending the backup's drain of a Node that hosts an egress IP");
                self.propose_with_retry(Action::Undrain(Undrain { node: node.clone() }))
                    .await?;
            }
        }
        Ok(())
    }

    /// The gateway resumes when the adoption ends. By then no Egress of the backup may select the
    /// Pods of another.
    async fn delete_vanished_egresses(&self, reconciler: &Reconciler) -> Result<(), Deposed> {
        for failures in 0.. {
            let mut vanished = reconciler.find_unlisted();
            vanished.retain(|key| key.kind == Kind::Egress);
            if vanished.is_empty() {
                break;
            }
            if failures > 0 {
                sleep(pause(failures)).await;
            }
            reconciler.release_if_gone(vanished).await?;
        }
        Ok(())
    }

    /// Adopts claims into a restored ledger. Addresses in use are first revoked from any other
    /// recorded holder.
    async fn adopt_after_restore(
        &self,
        items: [Vec<AdoptItem>; 4],
        passed_over: &mut PassedOver,
    ) -> Result<(), Deposed> {
        let restored = Restored {
            claims: self.claims(),
        };
        let [used, running, others, external] = &items;
        let revoked = restored
            .find_grants_to_revoke(used.iter().chain(running).chain(external).collect(), others);
        self.revoke_grants(&revoked).await?;
        for part in items {
            self.adopt_claims(&restored.filter_unrecorded(part), passed_over)
                .await?;
        }
        Ok(())
    }

    async fn revoke_grants(&self, revoked: &[(IpAddr, Holder)]) -> Result<(), Deposed> {
        for entry in revoked.chunks(ENTRY_MAX) {
            if let Some(why) = self.propose(Adopt::Revoke(entry.to_vec())).await? {
                warn!(
                    why,
                    "failed to reassign in-use addresses; keeping their owners and listing them as conflicts"
                );
            }
        }
        Ok(())
    }

    async fn adopt_claims(
        &self,
        items: &[AdoptItem],
        passed_over: &mut PassedOver,
    ) -> Result<(), Deposed> {
        info!(
            items = items.len(),
            "importing existing allocations from the Kubernetes API"
        );
        let mut entries: VecDeque<Vec<AdoptItem>> =
            items.chunks(ENTRY_MAX).map(<[AdoptItem]>::to_vec).collect();
        while let Some(mut entry) = entries.pop_front() {
            match self.propose(Adopt::Held(entry.clone())).await? {
                None => {}
                // One claim that is refused must not keep the others from being adopted.
                Some(_) if entry.len() > 1 => {
                    let rest = entry.split_off(entry.len() / 2);
                    entries.push_front(rest);
                    entries.push_front(entry);
                }
                Some(why) => {
                    for item in &entry {
                        self.report_skipped_claim(
                            claimant_key(item),
                            format!("{why}: {item:?}"),
                            passed_over,
                        );
                    }
                }
            }
        }
        Ok(())
    }

    /// Reconciles pools and Nodes until the ledger has recorded or rejected each.
    async fn reconcile_pools_and_nodes(&self, reconciler: &Reconciler) -> Result<(), Deposed> {
        for kind in [Kind::IpPool, Kind::ExternalIpPool, Kind::Node] {
            let mut failures = 0;
            loop {
                let keys = self.objects.cache.keys(kind).into_iter();
                let unknown: Vec<Key> = keys
                    .filter(|key| !self.is_recorded_or_refused(key))
                    .collect();
                if unknown.is_empty() {
                    break;
                }
                if failures > 0 {
                    sleep(pause(failures)).await;
                }
                failures += 1;
                reconciler.reconcile_keys(unknown).await?;
            }
        }
        Ok(())
    }

    fn is_recorded_or_refused(&self, key: &Key) -> bool {
        let is_known = key.object().is_some_and(|object| {
            self.ledger
                .read(|ledger| ledger.recorded(&object).is_some())
        });
        is_known || self.feedback.refusal(key).is_some()
    }

    async fn propose(&self, adopt: Adopt) -> Result<Option<String>, Deposed> {
        self.propose_with_retry(Action::Adopt(adopt)).await
    }

    /// Proposes until there is an outcome, and reports its conflicts. Returns the rejection, if
    /// any.
    async fn propose_with_retry(&self, action: Action) -> Result<Option<String>, Deposed> {
        let action = self.with_exclusions(action);
        let mut failures = 0;
        loop {
            match self.ledger.propose(vec![action.clone()]).await {
                Ok(outcomes) => {
                    return match outcomes.into_iter().next() {
                        Some(Ok(outcome)) => {
                            outcome
                                .notes
                                .iter()
                                .for_each(|note| self.report_conflict(note));
                            Ok(None)
                        }
                        Some(Err(rejection)) => Ok(Some(rejection.to_string())),
                        None => Ok(None),
                    };
                }
                Err(Unproposed::NotLeader) => return Err(Deposed),
                Err(Unproposed::TooLarge(why)) => return Ok(Some(why)),
                Err(Unproposed::Again(why)) => {
                    self.feedback.report.failed(&why);
                    sleep(pause(failures)).await;
                    failures += 1;
                }
            }
        }
    }

    fn report_conflict(&self, note: &Note) {
        let Note::Conflict(conflict) = note else {
            return;
        };
        warn!(%conflict, "an existing allocation conflicts with the ledger");
        let about = conflict_event_target(conflict);
        let uid = self.uid(&about);
        self.feedback.recorder.record(Event::new(
            about,
            uid,
            EventReason::AdoptConflict,
            conflict.to_string(),
        ));
    }

    /// Reports a claim that is skipped because it is invalid or has no owner.
    fn report_skipped_claim(&self, about: Key, why: String, passed_over: &mut PassedOver) {
        let note = format!("not imported: {why}");
        warn!(object = %about, "{note}");
        let uid = self.uid(&about);
        self.feedback.recorder.record(Event::new(
            about.clone(),
            uid,
            EventReason::NotAdopted,
            note,
        ));
        passed_over.add(about, why);
    }

    fn uid(&self, key: &Key) -> Name {
        self.objects.cache.uid(key).unwrap_or_default()
    }
}

/// The object that makes a claim.
fn claimant_key(item: &AdoptItem) -> Key {
    match item {
        AdoptItem::Address { pool, .. } => Key::pool(pool),
        AdoptItem::Egress { put, .. } => Key::egress(&put.name),
    }
}

/// The object whose Events report a conflict: the one whose claim failed, or the pool if that has
/// no Events.
fn conflict_event_target(conflict: &Conflict) -> Key {
    match &conflict.claimed_by {
        Holder::Ordinal { id, .. } => Key::owner_of(id),
        Holder::Egress { name } => Key::egress(name),
        Holder::Pod { pod, .. } => Key::pod(&pod.namespace, &pod.name),
        Holder::Named { .. } | Holder::Observed { .. } => Key::pool(&conflict.pool),
    }
}

#[cfg(test)]
mod tests;
