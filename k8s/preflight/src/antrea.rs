//! Checks Antrea's components and feature gates for conflicts with Holdfast.

use holdfast_k8s_client::answered;
use holdfast_statemachine::adopt::Mode;
use k8s_openapi::api::core::v1::Pod;
use kube::api::ListParams;
use kube::{Api, Client};

use super::finding::Finding;
use crate::antrea_controller::{AntreaConfig, AntreaController, CONFIG, Component, ConfigError, NAMESPACE, OF_AGENTS};

const CONTROLLER: &str = "antrea-controller";
const AGENTS: &str = "antrea-agent";

/// Checks antrea-controller and the Antrea agents.
pub async fn check(client: &Client, mode: Mode) -> Vec<Finding> {
    let controller = match answered(AntreaController::find(client)).await {
        Ok(controller) => controller,
        Err(error) => return vec![Finding::unknown(CONTROLLER, &error.to_string())],
    };
    let namespace = controller.as_ref().map_or(NAMESPACE, |it| &it.namespace);
    let config = answered(AntreaConfig::read(client, namespace)).await.map_err(ConfigError::from).flatten();
    match mode {
        Mode::Standalone => {
            let of_controller = match &controller {
                None => Finding::fit(CONTROLLER, "has never run in this cluster"),
                Some(controller) => writes_nothing(client, controller).await,
            };
            // Without a controller there are no agents either, unless there is a configuration for them.
            let of_agents = match config {
                Ok(config) => Some(agents_write_nothing(client, namespace, &config).await),
                Err(why) => controller.is_some().then(|| Finding::unknown(AGENTS, &why.to_string())),
            };
            std::iter::once(of_controller).chain(of_agents).collect()
        }
        Mode::Antrea => vec![is_at_work(controller.as_ref()), has_ipam(config)],
    }
}

/// In mode `standalone`, the controller must be stopped, or write no pools and Egresses.
async fn writes_nothing(client: &Client, controller: &AntreaController) -> Finding {
    let heartbeat = controller.heartbeat;
    if !controller.is_at_work() {
        return Finding::fit(CONTROLLER, format!("no heartbeat since {heartbeat}"));
    }
    match answered(controller.may_write(client)).await {
        Ok(None) => Finding::fit(CONTROLLER, "is running, and does not write pools or Egresses"),
        Ok(Some(why)) => {
            let todo = "disable its feature gates AntreaIPAM, Egress and ServiceExternalIP, and restart it";
            Finding::unfit(CONTROLLER, format!("is running and may write pools and Egresses: {why}"), todo)
        }
        Err(error) => Finding::unknown(CONTROLLER, &error.to_string()),
    }
}

async fn agents_write_nothing(client: &Client, namespace: &str, config: &AntreaConfig) -> Finding {
    if config.agents.enable_bridging_mode == Some(true) {
        let found = "allocate Pod IPs from IPPools (enableBridgingMode), so Pods depend on Antrea's IPAM";
        return Finding::unfit(AGENTS, found, "run Holdfast alongside Antrea: --kubernetes=antrea");
    }
    let on = config.agents.not_off(&OF_AGENTS);
    if !on.is_empty() {
        let found = format!("may write pools and Egresses: the feature gates {} are not disabled", on.join(", "));
        return Finding::unfit(AGENTS, found, "disable their feature gates AntreaIPAM and Egress, and restart them");
    }
    let pods = Api::<Pod>::namespaced(client.clone(), namespace);
    let of_agents = ListParams::default().labels("app=antrea,component=antrea-agent");
    match answered(pods.list(&of_agents)).await {
        Err(error) => Finding::unknown(AGENTS, &error.to_string()),
        Ok(pods) => match pods.iter().filter(|pod| !config.is_known_to(pod)).count() {
            0 => Finding::fit(AGENTS, "do not write pools or Egresses"),
            older => {
                let found =
                    format!("{older} of {} have not restarted since their configuration changed", pods.items.len());
                Finding::unfit(AGENTS, found, format!("kubectl -n {namespace} rollout restart daemonset/antrea-agent"))
            }
        },
    }
}

/// In mode `antrea`, the controller must run.
fn is_at_work(controller: Option<&AntreaController>) -> Finding {
    let start = "install Antrea, or start antrea-controller";
    match controller {
        None => Finding::unfit(CONTROLLER, "has never run in this cluster", start),
        Some(it) if it.is_at_work() => Finding::fit(CONTROLLER, "runs"),
        Some(it) => Finding::unfit(CONTROLLER, format!("no heartbeat since {}", it.heartbeat), start),
    }
}

/// In mode `antrea`, controller and agents must have the feature by which Pods get addresses of IPPools.
fn has_ipam(config: Result<AntreaConfig, ConfigError>) -> Finding {
    let about = format!("ConfigMap {CONFIG}");
    let config = match config {
        Ok(config) => config,
        Err(why) => return Finding::unknown(about, &why.to_string()),
    };
    // In all Antrea releases so far the gate is off, unless it or `AllAlpha` is enabled.
    let has_it = |it: &Component| it.has("AntreaIPAM").or(it.has("AllAlpha")) == Some(true);
    let components = [(CONTROLLER, &config.controller), (AGENTS, &config.agents)];
    let without: Vec<_> = components.iter().filter(|(_, it)| !has_it(it)).map(|(name, _)| *name).collect();
    if without.is_empty() {
        return Finding::fit(about, "enables the feature gate AntreaIPAM");
    }
    let without = without.join(" and ");
    let todo = format!("enable the feature gate AntreaIPAM for {without}, and restart them");
    Finding::unfit(about, format!("does not enable the feature gate AntreaIPAM for {without}"), todo)
}
