//! The state shared by the steps of a reconcile.

use std::sync::Arc;

use super::floating_waits::{TemplateWaits, WaitingRivals};
use super::pod_checks::PodChecks;
use super::readiness::Readiness;
use super::service_addresses::AddressesByService;
use crate::watch::{LaneQueues, Objects, SeenSet, WorkQueues};

use crate::events::feedback::Feedback;
use crate::ledger::term_ledger::TermLedger;

/// Reconciles objects into the ledger, during one leader session.
pub struct Reconciler {
    pub(super) ledger: TermLedger,
    pub(super) objects: Arc<Objects>,
    pub(super) queues: Arc<WorkQueues>,
    pub(super) feedback: Arc<Feedback>,
    pub(super) readiness: Readiness,
    /// Objects whose deletion must be confirmed with the API server.
    pub(super) deletion_checks: LaneQueues,
    /// Lookups of Pods that may use addresses which a command would free.
    pub(super) pod_checks: PodChecks,
    /// Pods whose status does not show their address. Each gets one Event, unless another interface
    /// has the address.
    pub(super) misaddressed: SeenSet,
    /// Pods that the ledger knows and no watch has reported yet.
    pub(super) unobserved_pods: SeenSet,
    /// Pools for which all Pods have been queued for import.
    pub(super) importing: SeenSet,
    /// IPAMClaims whose empty `status.ips` has been acted on.
    pub(super) cleared_claims: SeenSet,
    pub(super) template_waits: TemplateWaits,
    pub(super) waiting_rivals: WaitingRivals,
    /// The IPs of the Services, once they are listed.
    pub(super) services: tokio::sync::Mutex<Option<AddressesByService>>,
}

impl Reconciler {
    pub fn new(
        ledger: TermLedger,
        objects: Arc<Objects>,
        queues: Arc<WorkQueues>,
        feedback: Arc<Feedback>,
        readiness: Readiness,
    ) -> Reconciler {
        Reconciler {
            ledger,
            objects,
            queues,
            feedback,
            readiness,
            deletion_checks: LaneQueues::default(),
            pod_checks: PodChecks::default(),
            misaddressed: SeenSet::default(),
            unobserved_pods: SeenSet::default(),
            importing: SeenSet::default(),
            cleared_claims: SeenSet::default(),
            template_waits: TemplateWaits::default(),
            waiting_rivals: WaitingRivals::default(),
            services: tokio::sync::Mutex::default(),
        }
    }
}
