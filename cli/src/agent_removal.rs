//! Cleans up a Node when its agent stops for good.
//!
//! Networks and drop rules outlive the agent, so that a restart or a crash disturbs no Pod. A
//! stopping agent therefore asks the API server whether its DaemonSet will start a successor.
//! Without a clear answer, it removes nothing.

use std::path::PathBuf;
use std::str::FromStr;
use std::time::Duration;

use holdfast_agent::Installation;
use holdfast_k8s_client::{cause, or_absent};
use holdfast_k8s_translate::annotations::is_object_name;
use holdfast_server::kubeconfig::Kubeconfig;
use k8s_openapi::api::apps::v1::DaemonSet;
use k8s_openapi::api::core::v1::Container;
use kube::Api;
use tracing::{info, warn};

use crate::failure::Failure;

/// With the gateway's shutdown, this must fit into the Pod's termination grace period.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(5);
/// The volume of the Node's CNI configuration directory. With `agent.ipam=false`, the chart makes
/// it an `emptyDir`.
const CNI_CONF_VOLUME: &str = "cni-conf";

/// The Namespace and the name of the agents' DaemonSet.
#[derive(Clone, Debug)]
pub struct DaemonSetName {
    pub namespace: String,
    name: String,
}

impl FromStr for DaemonSetName {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<DaemonSetName, &'static str> {
        match text.split_once('/') {
            Some((namespace, name)) if is_object_name(namespace) && is_object_name(name) => {
                Ok(DaemonSetName {
                    namespace: namespace.to_owned(),
                    name: name.to_owned(),
                })
            }
            _ => Err("expected NAMESPACE/NAME, such as holdfast/holdfast-agent"),
        }
    }
}

/// The state that this agent may have to remove from its Node.
pub struct Removal {
    pub daemon_set: DaemonSetName,
    /// The installation and the agent's directory, if the agent installs networks.
    pub networks: Option<(Installation, PathBuf)>,
    /// The runtime directory and the agent's, if the agent runs the gateway and may remove its rules.
    pub gateway: Option<(PathBuf, PathBuf)>,
}

impl Removal {
    /// Call after the agent has stopped.
    pub async fn clean_up_if_unwanted(self) -> Result<(), Failure> {
        if self.networks.is_none() && self.gateway.is_none() {
            return Ok(());
        }

        let answer = tokio::time::timeout(ANSWER_TIMEOUT, read_daemon_set(&self.daemon_set)).await;
        let successor =
            match answer.unwrap_or_else(|_| Err("the API server does not respond".to_owned())) {
                Ok(daemon_set) => Successor::of(daemon_set.as_ref()),
                Err(why) => {
                    warn!(
                        why,
                        "cannot read the DaemonSet; leaving this Node's networks and rules in place"
                    );
                    return Ok(());
                }
            };

        // A failure of one part must not keep the other from being removed.
        let networks = self
            .networks
            .filter(|_| !successor.can_install_networks)
            .map(|(installation, agent_dir)| {
                info!("no agent will serve IPAM here; removing the networks");
                holdfast_agent::remove_networks(&installation, &agent_dir)
            });
        let gateway = self.gateway.filter(|_| !successor.can_run_gateway).map(
            |(run_dir, agent_dir)| {
                info!(
                    "no agent will run the Egress gateway here; removing its IPs, rules and routes"
                );
                holdfast_agent::cleanup(&run_dir, &agent_dir)
            },
        );
        Ok(networks
            .into_iter()
            .chain(gateway)
            .collect::<std::io::Result<()>>()?)
    }
}

/// Returns `None` only if the API server states that exactly this DaemonSet does not exist.
async fn read_daemon_set(
    DaemonSetName { namespace, name }: &DaemonSetName,
) -> Result<Option<DaemonSet>, String> {
    let client = Kubeconfig::default()
        .retrying_client()
        .await
        .map_err(|error| error.to_string())?;
    let answer = Api::<DaemonSet>::namespaced(client, namespace)
        .get(name)
        .await;

    or_absent::<DaemonSet, _>(answer, &(), name)
        .map(Result::ok)
        .map_err(|error| cause(&error))
}

/// The abilities of the next agent. Its options may come from anywhere, so only its privileges
/// prove what it cannot do.
#[derive(Debug, PartialEq, Eq)]
struct Successor {
    can_install_networks: bool,
    can_run_gateway: bool,
}

impl Successor {
    fn of(daemon_set: Option<&DaemonSet>) -> Successor {
        let remaining = daemon_set.filter(|it| it.metadata.deletion_timestamp.is_none());
        let Some(pod) = remaining.and_then(|it| it.spec.template.spec.as_ref()) else {
            return Successor {
                can_install_networks: false,
                can_run_gateway: false,
            };
        };

        let mut volumes = pod.volumes.iter().flatten();
        Successor {
            can_install_networks: !volumes
                .any(|volume| volume.name == CNI_CONF_VOLUME && volume.empty_dir.is_some()),
            can_run_gateway: pod.containers.iter().any(has_net_admin),
        }
    }
}

fn has_net_admin(container: &Container) -> bool {
    let Some(context) = &container.security_context else {
        return false;
    };
    let added = context
        .capabilities
        .iter()
        .flat_map(|it| it.add.iter().flatten());
    let mut names = added.map(|name| name.to_uppercase());

    context.privileged == Some(true)
        || names.any(|name| name == "ALL" || name.ends_with("NET_ADMIN"))
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn abilities(metadata: &Value, volume: &Value, context: &Value) -> (bool, bool) {
        let pod = json!({"containers": [{"name": "agent", "securityContext": context}], "volumes": [volume]});
        let object =
            json!({"metadata": metadata, "spec": {"selector": {}, "template": {"spec": pod}}});
        let successor = Successor::of(Some(&serde_json::from_value(object).unwrap()));
        (successor.can_install_networks, successor.can_run_gateway)
    }

    #[test]
    fn a_feature_ends_only_if_no_successor_can_have_it() {
        let live = json!({});
        let deleted = json!({"deletionTimestamp": "2026-01-01T00:00:00Z"});
        let mounted = json!({"name": "cni-conf", "hostPath": {"path": "/etc/cni/net.d"}});
        let renamed = json!({"name": "other", "hostPath": {"path": "/etc"}});
        let unmounted = json!({"name": "cni-conf", "emptyDir": {}});
        let gateway = json!({"capabilities": {"add": ["NET_ADMIN"]}});

        assert_eq!(abilities(&live, &mounted, &gateway), (true, true));
        assert_eq!(
            abilities(&live, &renamed, &json!({"privileged": true})),
            (true, true)
        );
        assert_eq!(abilities(&live, &unmounted, &gateway), (false, true));
        assert_eq!(
            abilities(
                &live,
                &mounted,
                &json!({"capabilities": {"add": ["DAC_OVERRIDE"]}})
            ),
            (true, false)
        );
        assert_eq!(abilities(&deleted, &mounted, &gateway), (false, false));
        assert_eq!(
            Successor::of(None),
            Successor {
                can_install_networks: false,
                can_run_gateway: false
            }
        );
    }
}
