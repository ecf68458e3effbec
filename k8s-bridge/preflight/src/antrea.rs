//! Checks Antrea's components and feature gates for conflicts with Holdfast.

use holdfast_k8s_client::with_timeout;
use holdfast_statemachine::adopt::Mode;
use k8s_openapi::api::core::v1::Pod;
use kube::api::ListParams;
use kube::{Api, Client};

use super::finding::Finding;
use crate::antrea_controller::{
    AGENT_GATES, AntreaConfig, AntreaController, CONFIG, Component, ConfigError, NAMESPACE,
};

const CONTROLLER: &str = "antrea-controller";
const AGENTS: &str = "antrea-agent";

/// Checks antrea-controller and the Antrea agents.
pub async fn check(client: &Client, mode: Mode) -> Vec<Finding> {
    let controller = match with_timeout(AntreaController::find(client)).await {
        Ok(controller) => controller,
        Err(error) => return vec![Finding::unknown(CONTROLLER, &error.to_string())],
    };
    let namespace = controller.as_ref().map_or(NAMESPACE, |it| &it.namespace);
    let config = with_timeout(AntreaConfig::read(client, namespace))
        .await
        .map_err(ConfigError::from)
        .flatten();
    match mode {
        Mode::Standalone => {
            let of_controller = match &controller {
                None => Finding::passed(CONTROLLER, "has never run in this cluster"),
                Some(controller) => check_controller_is_passive(client, controller).await,
            };
            // Without a controller there are no agents either, unless there is a configuration for
            // them.
            let of_agents = match config {
                Ok(config) => Some(check_agents_are_passive(client, namespace, &config).await),
                Err(why) => controller
                    .is_some()
                    .then(|| Finding::unknown(AGENTS, &why.to_string())),
            };
            std::iter::once(of_controller).chain(of_agents).collect()
        }
        Mode::Antrea => vec![
            check_controller_runs(controller.as_ref()),
            check_ipam_gate(config),
        ],
    }
}

/// In mode `standalone`, the controller must be stopped, or write no pools and Egresses.
async fn check_controller_is_passive(client: &Client, controller: &AntreaController) -> Finding {
    let heartbeat = controller.heartbeat;
    if !controller.is_running() {
        return Finding::passed(CONTROLLER, format!("no heartbeat since {heartbeat}"));
    }
    match with_timeout(controller.find_write_conflict(client)).await {
        Ok(None) => Finding::passed(
            CONTROLLER,
            "is running, and does not write pools or Egresses",
        ),
        Ok(Some(why)) => {
            let todo = "disable its feature gates AntreaIPAM, Egress and ServiceExternalIP, and restart it";
            Finding::failed(
                CONTROLLER,
                format!("is running and may write pools and Egresses: {why}"),
                todo,
            )
        }
        Err(error) => Finding::unknown(CONTROLLER, &error.to_string()),
    }
}

async fn check_agents_are_passive(
    client: &Client,
    namespace: &str,
    config: &AntreaConfig,
) -> Finding {
    if config.agents.enable_bridging_mode == Some(true) {
        let found =
            "allocate Pod IPs from IPPools (enableBridgingMode), so Pods depend on Antrea's IPAM";
        return Finding::failed(
            AGENTS,
            found,
            "run Holdfast alongside Antrea: --mode antrea",
        );
    }

    let on = config.agents.filter_not_disabled(&AGENT_GATES);
    if !on.is_empty() {
        let found = format!(
            "may write pools and Egresses: the feature gates {} are not disabled",
            on.join(", ")
        );
        return Finding::failed(
            AGENTS,
            found,
            "disable their feature gates AntreaIPAM and Egress, and restart them",
        );
    }

    let pods = Api::<Pod>::namespaced(client.clone(), namespace);
    let of_agents = ListParams::default().labels("app=antrea,component=antrea-agent");
    match with_timeout(pods.list(&of_agents)).await {
        Err(error) => Finding::unknown(AGENTS, &error.to_string()),
        Ok(pods) => match pods.iter().filter(|pod| !config.is_loaded_by(pod)).count() {
            0 => Finding::passed(AGENTS, "do not write pools or Egresses"),
            older => {
                let found = format!(
                    "{older} of {} have not restarted since their configuration changed",
                    pods.items.len()
                );
                Finding::failed(
                    AGENTS,
                    found,
                    format!("kubectl -n {namespace} rollout restart daemonset/antrea-agent"),
                )
            }
        },
    }
}

/// In mode `antrea`, the controller must run.
fn check_controller_runs(controller: Option<&AntreaController>) -> Finding {
    let start = "install Antrea, or start antrea-controller";
    match controller {
        None => Finding::failed(CONTROLLER, "has never run in this cluster", start),
        Some(it) if it.is_running() => Finding::passed(CONTROLLER, "runs"),
        Some(it) => Finding::failed(
            CONTROLLER,
            format!("no heartbeat since {}", it.heartbeat),
            start,
        ),
    }
}

/// In mode `antrea`, controller and agents must have the feature by which Pods get addresses of
/// IPPools.
fn check_ipam_gate(config: Result<AntreaConfig, ConfigError>) -> Finding {
    let about = format!("ConfigMap {CONFIG}");
    let config = match config {
        Ok(config) => config,
        Err(why) => return Finding::unknown(about, &why.to_string()),
    };
    // In all Antrea releases so far the gate is off, unless it or `AllAlpha` is enabled.
    let has_it = |it: &Component| {
        it.is_gate_enabled("AntreaIPAM")
            .or(it.is_gate_enabled("AllAlpha"))
            == Some(true)
    };
    let components = [(CONTROLLER, &config.controller), (AGENTS, &config.agents)];
    let without: Vec<_> = components
        .iter()
        .filter(|(_, it)| !has_it(it))
        .map(|(name, _)| *name)
        .collect();
    if without.is_empty() {
        return Finding::passed(about, "enables the feature gate AntreaIPAM");
    }
    let without = without.join(" and ");
    let todo = format!("enable the feature gate AntreaIPAM for {without}, and restart them");
    Finding::failed(
        about,
        format!("does not enable the feature gate AntreaIPAM for {without}"),
        todo,
    )
}
