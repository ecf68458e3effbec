//! Checks that the cluster meets the mode's prerequisites.

use std::time::Duration;

use holdfast_k8s_client::{or_absent, pause, with_timeout};
use holdfast_k8s_objects::crds;
use holdfast_k8s_preflight::antrea_controller::AntreaController;
use holdfast_statemachine::adopt::Mode;
use jiff::Timestamp;
use k8s_openapi::apiextensions_apiserver::pkg::apis::apiextensions::v1::CustomResourceDefinition;
use kube::api::PartialObjectMeta;
use kube::{Api, Client, ResourceExt};
use tracing::warn;

use super::group_lease::{self, Holder};
use crate::diagnostics::report::Report;

/// An unmet prerequisite of the mode.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Unfit {
    /// A CRD is missing.
    #[error("mode {mode}: CustomResourceDefinition {name} is not installed: {todo}")]
    Missing {
        /// The requested mode.
        mode: Mode,
        /// The CRD's name.
        name: String,
        /// The remedy.
        todo: &'static str,
    },
    /// A CRD is not Holdfast's.
    #[error(
        "mode standalone: CustomResourceDefinition {name} is not Holdfast's (it lacks the label {label}); apply \
         deploy/crds, or run alongside Antrea with --mode antrea"
    )]
    NotOurs {
        /// The CRD's name.
        name: String,
        /// The label, with its value.
        label: String,
    },
    /// A CRD is Holdfast's.
    #[error(
        "mode antrea: CustomResourceDefinition {name} is Holdfast's (it has the label {label}); run with \
         --mode standalone, or install Antrea's CRDs"
    )]
    Ours {
        /// The CRD's name.
        name: String,
        /// The label, with its value.
        label: String,
    },
    /// The controller was initialized in another mode.
    #[error(
        "mode {asked}: this Raft cluster was initialized in mode {recorded}, and the mode cannot be changed; to \
         switch, start a new Raft cluster with empty data directories"
    )]
    OtherMode {
        /// The mode at initialization.
        recorded: Mode,
        /// The requested mode.
        asked: Mode,
    },
    /// The controller cannot be initialized in this mode.
    #[error("failed to import existing allocations: {why}")]
    Refused {
        /// The ledger's reason.
        why: String,
    },
    /// antrea-controller is running, and may write pools and Egresses.
    #[error(
        "mode standalone: antrea-controller is running (last heartbeat at {heartbeat}), and {why}: two controllers \
         would write the same objects; see `holdfast preflight --kubernetes`, or run with --mode antrea"
    )]
    AntreaRuns {
        /// Its newest heartbeat.
        heartbeat: Timestamp,
        /// Why it may write them.
        why: String,
    },
    /// Another Raft cluster manages this Kubernetes cluster, or did until recently.
    #[error(
        "{holder} holds the Lease {}/{}, and this one takes over after {} s without a renewal. After a restore or a \
         reinstall, wait for that. If the renewals go on, two installations are running: stop one",
        group_lease::NAMESPACE, group_lease::NAME, expiry.as_secs()
    )]
    OtherGroup {
        /// The other Raft cluster.
        holder: Holder,
        /// How long its Lease must stay unchanged.
        expiry: Duration,
    },
}

/// Checks the mode's prerequisites. Retries until the API server responds.
pub async fn check(client: &Client, mode: Mode, report: &Report) -> Result<(), Unfit> {
    let mut failures = 0;
    loop {
        match with_timeout(check_once(client, mode)).await {
            Ok(fits) => return fits,
            Err(error) => {
                warn!(
                    error = error.to_string(),
                    will_retry = true,
                    "failed to check the mode's prerequisites; retrying"
                );
                report.failed(&error);
            }
        }
        tokio::time::sleep(pause(failures)).await;
        failures += 1;
    }
}

async fn check_once(client: &Client, mode: Mode) -> Result<Result<(), Unfit>, kube::Error> {
    let definitions = Api::<PartialObjectMeta<CustomResourceDefinition>>::all(client.clone());
    let label = || format!("{}: {}", crds::LABEL, crds::STANDALONE);
    for name in crds::NAMES {
        let answer = definitions.get_metadata(name).await;
        let Ok(definition) = or_absent::<CustomResourceDefinition, _>(answer, &(), name)? else {
            let todo = match mode {
                Mode::Standalone => "apply deploy/crds",
                Mode::Antrea => "install Antrea with the feature gate AntreaIPAM enabled",
            };
            return Ok(Err(Unfit::Missing {
                mode,
                name: name.to_owned(),
                todo,
            }));
        };

        let ours = definition
            .labels()
            .get(crds::LABEL)
            .is_some_and(|value| value == crds::STANDALONE);
        match mode {
            Mode::Standalone if !ours => {
                return Ok(Err(Unfit::NotOurs {
                    name: name.to_owned(),
                    label: label(),
                }));
            }
            Mode::Antrea if ours => {
                return Ok(Err(Unfit::Ours {
                    name: name.to_owned(),
                    label: label(),
                }));
            }
            _ => {}
        }
    }

    if mode == Mode::Standalone
        && let Some(controller) = AntreaController::find(client).await?
        && controller.is_running()
        && let Some(why) = controller.find_write_conflict(client).await?
    {
        return Ok(Err(Unfit::AntreaRuns {
            heartbeat: controller.heartbeat,
            why,
        }));
    }
    Ok(Ok(()))
}

#[cfg(test)]
mod tests {
    use holdfast_fake_api as fake_api;

    use super::*;

    #[tokio::test]
    async fn a_crd_is_missing_only_if_the_api_server_says_so() {
        let server = fake_api::Api::new();
        server.hide("customresourcedefinitions", "404 page not found");
        assert!(
            check_once(&server.client(), Mode::Standalone)
                .await
                .is_err()
        );
        server.unhide();
        let fits = check_once(&server.client(), Mode::Standalone)
            .await
            .expect("the API server answers");
        assert!(matches!(fits, Err(Unfit::Missing { .. })));
    }
}
