//! The write strategy of mode `standalone`, in which Holdfast owns the whole status of pools and
//! Egresses.

use std::sync::Arc;
use std::time::Duration;

use holdfast_k8s_client::Live;
use holdfast_k8s_objects::key::Key;
use holdfast_k8s_objects::{Kind, Object};
use holdfast_k8s_status::{
    Awaited, SpecDiff, awaited, chosen_address_was_removed, compare, complete,
    differs_only_in_pruned_count, is_newer, is_newer_in, is_up_to_date, json_bytes, left_out,
    pruned_count, put_egress_ready, put_selected_pods, spec_is_not_written, time_of,
};
use holdfast_statemachine::Name;
use holdfast_statemachine::command::ReservationId;
use jiff::Timestamp;
use serde_json::Value;
use tokio::time::Instant;
use tracing::debug;

use super::cilium::write_gateway;
use super::ipam_claim::write_claim_status;
use super::other_writer;
use super::pass::{Next, Part, Pass};
use super::requests::{Failure, patch_spec, put_status};
use super::strategy::Strategy;
use super::wanted_status::{WantedStatus, wanted_status};
use crate::gateway::GatewayStatus;
use crate::ledger::term_ledger::TermLedger;

/// The most writes in one pass while they fail with conflicts.
const ATTEMPTS: usize = 4;
/// How often a pool's writer checks whether the ledger has completed a large reservation.
const GRANT_POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Writes whole statuses, and the addresses that the ledger chose for Egresses.
pub struct Standalone {
    ledger: TermLedger,
    gateway: Option<Arc<GatewayStatus>>,
}

impl Standalone {
    /// With a gateway, an Egress's status follows the agents' reports.
    pub fn new(ledger: TermLedger, gateway: Option<Arc<GatewayStatus>>) -> Standalone {
        Standalone { ledger, gateway }
    }

    /// Who waits for the update of a status.
    fn classify_update(
        &self,
        pass: &Pass<Option<Value>>,
        live: &Live,
        wanted: &WantedStatus,
        now: Instant,
    ) -> Awaited {
        // Between two truncated lists, entries come and go with the Pods.
        if !wanted.is_whole && left_out(&live.status) > 0 {
            return Awaited::ByNobody;
        }

        let mut namespaces = match awaited(pass.key.kind, &live.status, &wanted.status) {
            Awaited::ByPods(namespaces) if pass.context.pods_budget.is_some() => namespaces,
            awaited => return awaited,
        };

        // The ledger grants a large StatefulSet in many steps. A write for each would use up its
        // Namespace's limit, and delay the last. So only the complete grant counts as awaited.
        let count = namespaces.len();
        namespaces.retain(|namespace| !self.is_granting_in(namespace));
        if namespaces.len() < count {
            // The last step may not change this pool, and then nothing else queues it.
            pass.requeue_at(now + GRANT_POLL_INTERVAL, now);
        }

        if namespaces.is_empty() {
            Awaited::ByNobody
        } else {
            Awaited::ByPods(namespaces)
        }
    }

    /// Whether the ledger has yet to allocate the rest of a reservation in this Namespace.
    fn is_granting_in(&self, namespace: &Name) -> bool {
        let first = ReservationId::start_of_namespace(namespace.clone());
        self.ledger.read(|ledger| {
            let reservations = ledger.tables().reservations().range(first..);
            reservations
                .take_while(|(id, _)| id.namespace == *namespace)
                .any(|(_, row)| row.pending.is_some_and(|pending| pending.plan))
        })
    }

    fn has_status_from_later_leader(&self, live: &Live, wanted: &WantedStatus) -> bool {
        let there = &live.status;
        let managers = &live.managers;
        let cluster = self.ledger.cluster();
        wanted
            .index
            .is_some_and(|at| is_newer(there, managers, cluster, at))
            || is_newer_in("term", there, managers, cluster, self.ledger.term())
    }

    /// The fields that the spec of an Egress lacks, and who removed them if somebody did. `None` if
    /// it lacks none.
    fn compute_spec_patch(&self, key: &Key, live: &Live) -> Option<(Value, Option<Name>)> {
        let Ok(Object::Egress(egress)) = &live.object else {
            return None;
        };
        let row = self.ledger.read(|ledger| {
            ledger
                .tables()
                .egresses()
                .get(&key.name)
                .filter(|row| row.uid == live.uid)
                .cloned()
        })?;
        let SpecDiff::Patch(fields) = compare(egress, &row) else {
            return None;
        };
        let was_removed =
            chosen_address_was_removed(&egress.spec, &live.status, self.ledger.cluster(), &row);
        Some((
            fields,
            was_removed.then(|| other_writer::find_spec_writer(live)),
        ))
    }

    /// The completed desired status. `None` if the ledger has none for this object.
    fn compute_status(&self, pass: &Pass<Option<Value>>, live: &Arc<Live>) -> Option<WantedStatus> {
        let time = time_of(Timestamp::now().as_second());
        let gateway = self.gateway.as_deref();
        let mut wanted = wanted_status(
            &self.ledger,
            &pass.context.feedback,
            gateway,
            &pass.key,
            live,
            &time,
        )?;
        if let Some(findings) = gateway.filter(|_| pass.key.kind == Kind::Egress) {
            put_selected_pods(
                &mut wanted.status,
                findings.selected(&pass.key.name),
                &live.status,
            );
        }
        if let Some(refusal) = &pass.state.spec_refusal {
            spec_is_not_written(&mut wanted.status, &refusal.why, live.generation, &time);
        }
        if pass.key.kind == Kind::Egress {
            put_egress_ready(&mut wanted.status, gateway.is_some());
        }
        complete(&mut wanted.status, &live.status, wanted.observed);
        Some(wanted)
    }
}

impl Strategy for Standalone {
    /// The last status that was sent for an IPAMClaim.
    type ExtraState = Option<Value>;

    async fn write_spec(&self, pass: &mut Pass<Option<Value>>) -> Next {
        match (pass.key.kind, &self.gateway) {
            (Kind::Egress, _) => {}
            (Kind::CiliumPolicy, Some(gateway)) => {
                return write_gateway(&self.ledger, gateway, pass).await;
            }
            (Kind::CiliumPolicy, None) => return Next::Gone,
            _ => return Next::Status,
        }

        for _ in 0..ATTEMPTS {
            let Some(live) = pass.newest_version() else {
                return Next::Gone;
            };
            let Some((fields, other)) = self.compute_spec_patch(&pass.key, &live) else {
                pass.record_up_to_date(Part::Spec);
                pass.state.spec_refusal = None;
                return Next::Status;
            };

            let now = Instant::now();
            if pass
                .state
                .spec_refusal
                .as_ref()
                .is_some_and(|refusal| refusal.retry_at > now)
            {
                return Next::Status;
            }
            if other.is_some()
                && let Some(until) = pass.state.spec_conflict.paused_until(now)
            {
                pass.requeue_at(until, now);
                return Next::Status;
            }
            if let Some(at) = pass.reserve_write(Part::Spec, now) {
                return Next::At(at);
            }

            match patch_spec(
                &pass.context.objects.client,
                &pass.key,
                &live.resource_version,
                &fields,
            )
            .await
            {
                Ok(live) => {
                    pass.state.reset_backoff();
                    pass.state.spec_refusal = None;
                    pass.context
                        .feedback
                        .report
                        .change(|state| state.spec_writes += 1);
                    if let Some(other) = other {
                        pass.record_repair(Part::Spec, &live.uid, &other);
                    }
                    pass.state.answered(live);
                    return Next::Status;
                }
                Err(Failure::Refused(after, why)) => {
                    return pass.handle_spec_refusal(&live.uid, after, why);
                }
                Err(failure) => {
                    if let Some(next) = pass.handle_failure(failure).await {
                        return next;
                    }
                }
            }
        }

        // Either the Egress changes constantly, or a webhook rejects the write with 409.
        let Some(live) = pass.newest_version() else {
            return Next::Gone;
        };
        pass.handle_spec_refusal(
            &live.uid,
            None,
            format!("all {ATTEMPTS} attempts failed with a conflict"),
        )
    }

    async fn write_status(&self, pass: &mut Pass<Option<Value>>) -> Next {
        if pass.key.kind == Kind::IpamClaim {
            return write_claim_status(&self.ledger, pass).await;
        }

        for _ in 0..ATTEMPTS {
            let Some(live) = pass.newest_version() else {
                return Next::Gone;
            };
            let now = Instant::now();
            if let Some(at) = pass.state.not_before.filter(|at| *at > now) {
                return Next::At(at);
            }

            let Some(wanted) = self.compute_status(pass, &live) else {
                return Next::UpToDate;
            };
            if self.has_status_from_later_leader(&live, &wanted) {
                debug!(object = %pass.key, "status is newer than this replica's ledger; skipping the update");
                return Next::UpToDate;
            }
            if is_up_to_date(&live.status, &wanted.status)
                || differs_only_in_pruned_count(
                    &live.status,
                    &wanted.status,
                    pass.state.pruned_count,
                )
            {
                pass.record_up_to_date(Part::Status);
                return pass.next_after_status();
            }

            let other = other_writer::find_status_writer(
                &live,
                pass.state.written.as_deref(),
                self.ledger.cluster(),
            );
            if other.is_some()
                && let Some(until) = pass.state.status_conflict.paused_until(now)
            {
                return Next::At(until);
            }

            let bytes = json_bytes(&wanted.status);
            let awaited = if other.is_some() {
                Awaited::ByOthers
            } else {
                self.classify_update(pass, &live, &wanted, now)
            };
            if let Some(at) = pass.reserve_status_write(bytes, awaited, now) {
                return Next::At(at);
            }

            let began = Instant::now();
            match put_status(
                &pass.context.objects.client,
                &pass.key,
                &live.resource_version,
                &wanted.status,
            )
            .await
            {
                Ok(live) => {
                    pass.record_status_write(bytes, began);
                    if let Some(other) = other {
                        pass.record_repair(Part::Status, &live.uid, &other);
                    }
                    pass.state.answered(live.clone());
                    pass.state.pruned_count = pruned_count(&wanted.status, &live.status);
                    pass.state.written = Some(live);
                    return pass.next_after_status();
                }
                Err(failure) => {
                    if let Some(next) = pass.handle_failure(failure).await {
                        return next;
                    }
                }
            }
        }

        pass.back_off()
    }
}
