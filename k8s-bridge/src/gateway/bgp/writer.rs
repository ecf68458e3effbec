//! Writes the status and the Events of BGPPolicies. It runs beside the controller, so no agent
//! waits for a write.

use std::collections::BTreeSet;
use std::time::Duration;

use holdfast_k8s_client::{pause, with_timeout};
use holdfast_k8s_objects::FIELD_MANAGER;
use holdfast_k8s_objects::crds::bgp_policy::{API_VERSION, KIND};
use holdfast_k8s_status::time_of;
use jiff::Timestamp;
use k8s_openapi::api::core::v1::ObjectReference;
use kube::api::{DynamicObject, PostParams};
use kube::{Api, ResourceExt};
use tokio::sync::watch;
use tokio::time::{sleep, timeout};
use tracing::{debug, warn};

use super::report::PolicyReport;
use crate::events;

/// The minimum interval between two passes. The counts change with every Node that joins.
const PERIOD: Duration = Duration::from_secs(1);

/// Writes the latest reports, until their sender is dropped.
pub async fn write_reports(
    api: Api<DynamicObject>,
    mut reports: watch::Receiver<Vec<PolicyReport>>,
) {
    let mut emitted = BTreeSet::new();
    let mut failures = 0_u32;
    loop {
        let latest = reports.borrow_and_update().clone();
        let before = std::mem::take(&mut emitted);
        let mut is_done = true;
        for report in &latest {
            is_done &= emit_warnings(&api, report, &before, &mut emitted).await;
            is_done &= write_status(&api, report, failures == 0).await;
        }
        sleep(PERIOD).await;
        failures = if is_done {
            0
        } else {
            failures.saturating_add(1)
        };
        if !is_done {
            drop(timeout(pause(failures), reports.changed()).await);
        } else if reports.changed().await.is_err() {
            return;
        }
    }
}

/// The emitted Warnings, by policy UID and message.
type Emitted = BTreeSet<(Option<String>, String)>;

/// Emits the Warnings that are new since the previous pass. Returns whether all were created.
async fn emit_warnings(
    api: &Api<DynamicObject>,
    report: &PolicyReport,
    before: &Emitted,
    now: &mut Emitted,
) -> bool {
    let mut is_done = true;
    for condition in &report.conditions {
        let Some(reason) = condition.event else {
            continue;
        };
        let key = (report.object.uid(), condition.message.clone());
        if !before.contains(&key) {
            let regarding = ObjectReference {
                api_version: Some(API_VERSION.to_owned()),
                kind: Some(KIND.to_owned()),
                name: Some(report.object.name_any()),
                uid: report.object.uid(),
                ..ObjectReference::default()
            };
            let created = events::create(
                api.clone().into_client(),
                regarding,
                reason,
                &condition.message,
            )
            .await;
            if let Err(why) = created {
                debug!(why = why.to_string(), "failed to create an Event; retrying");
                is_done = false;
                continue;
            }
            warn!(policy = report.object.name_any(), %reason, "{}", condition.message);
        }
        now.insert(key);
    }
    is_done
}

/// Returns whether the status is up to date in the API server.
async fn write_status(api: &Api<DynamicObject>, report: &PolicyReport, logs_failure: bool) -> bool {
    let status = report.status(&time_of(Timestamp::now().as_second()));
    if report.object.data["status"] == status {
        return true;
    }
    let name = report.object.name_any();
    let mut object = DynamicObject::clone(&report.object);
    object.data["status"] = status;
    let params = PostParams {
        field_manager: Some(FIELD_MANAGER.to_owned()),
        ..PostParams::default()
    };
    let written = with_timeout(async {
        match api.replace_status(&name, &params, &object).await {
            // Antrea's CRD has no status, but may be replaced. After a conflict, the watch brings
            // the newer version.
            Err(kube::Error::Api(status)) if matches!(status.code, 404 | 409) => Ok(false),
            answer => answer.map(|_| true),
        }
    });
    written.await.unwrap_or_else(|why| {
        if logs_failure {
            warn!(
                policy = name,
                why = why.to_string(),
                "failed to write the status of a BGPPolicy; retrying"
            );
        }
        false
    })
}
