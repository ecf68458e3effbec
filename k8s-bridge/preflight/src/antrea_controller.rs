//! Detects whether antrea-controller is running, and whether it would write the same objects as
//! Holdfast.
//!
//! antrea-controller also computes network policies for Antrea's agents. It may therefore run
//! alongside mode `standalone` if the feature gates that make it write pools and Egresses are
//! disabled.

use std::collections::BTreeMap;
use std::fmt::Debug;

use holdfast_k8s_client::{RequestError, is_served, or_absent};
use jiff::{SignedDuration, Timestamp};
use k8s_openapi::NamespaceResourceScope;
use k8s_openapi::api::core::v1::{ConfigMap, Pod};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ManagedFieldsEntry;
use kube::api::{ApiResource, DynamicObject, GroupVersionKind};
use kube::{Api, Client, Resource, ResourceExt};
use serde::Deserialize;
use serde::de::DeserializeOwned;

/// antrea-controller counts as running if its last heartbeat is younger than this. It sends one a
/// minute.
const HEARTBEAT_MAX: SignedDuration = SignedDuration::from_mins(5);
/// The ConfigMap with the configurations of Antrea's controller and agents.
pub const CONFIG: &str = "antrea-config";
/// Antrea's Namespace, unless its controller reports another.
pub const NAMESPACE: &str = "kube-system";
/// The feature gates with which antrea-controller allocates from pools, or writes their status.
pub const CONTROLLER_GATES: [&str; 3] = ["AntreaIPAM", "Egress", "ServiceExternalIP"];
/// The feature gates with which Antrea's agents write pools or Egresses.
pub const AGENT_GATES: [&str; 2] = ["AntreaIPAM", "Egress"];

/// antrea-controller, as reported in `AntreaControllerInfo`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AntreaController {
    /// Its last heartbeat.
    pub heartbeat: Timestamp,
    /// The Namespace of its Pod.
    pub namespace: String,
    pod: String,
}

/// The parsed `antrea-config` ConfigMap.
#[derive(Debug)]
pub struct AntreaConfig {
    /// The settings of antrea-controller.
    pub controller: Component,
    /// The settings of antrea-agent.
    pub agents: Component,
    /// The last change of its data, in seconds since the Unix epoch.
    changed: Option<i64>,
}

/// The configuration of one component of Antrea.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Component {
    /// The explicit feature gates. The others have the default of Antrea's release.
    #[serde(default)]
    feature_gates: Option<BTreeMap<String, bool>>,
    /// Whether Pods are bridged into the Nodes' network, with addresses from IPPools.
    #[serde(default)]
    pub enable_bridging_mode: Option<bool>,
}

impl Component {
    /// Whether a feature is on. `None` if that depends on Antrea's release.
    pub fn is_gate_enabled(&self, feature: &str) -> Option<bool> {
        self.feature_gates.as_ref()?.get(feature).copied()
    }

    /// The given feature gates that are not explicitly disabled.
    pub fn filter_not_disabled(&self, features: &[&'static str]) -> Vec<&'static str> {
        features
            .iter()
            .copied()
            .filter(|feature| self.is_gate_enabled(feature) != Some(false))
            .collect()
    }
}

/// The reason why Antrea's configuration, or the Pod that uses it, is unknown.
#[derive(Debug, thiserror::Error)]
pub enum ConfigError {
    /// The kind, Namespace and name of a missing object.
    #[error("{0} {1}/{2} not found")]
    NotFound(String, String, String),
    /// The object could not be read.
    #[error(transparent)]
    Request(#[from] RequestError),
    /// The ConfigMap in this Namespace lacks this file.
    #[error("ConfigMap {0}/{CONFIG} has no {1}")]
    MissingFile(String, &'static str),
    /// This file is malformed.
    #[error("failed to parse {0}: {1}")]
    Malformed(&'static str, #[source] Box<serde_saphyr::Error>),
}

impl AntreaController {
    /// `None` if antrea-controller has never run in this cluster.
    pub async fn find(client: &Client) -> Result<Option<AntreaController>, kube::Error> {
        let kind = GroupVersionKind::gvk("crd.antrea.io", "v1beta1", "AntreaControllerInfo");
        let resource = ApiResource::from_gvk_with_plural(&kind, "antreacontrollerinfos");
        let infos = Api::<DynamicObject>::all_with(client.clone(), &resource);
        let name = "antrea-controller";
        match or_absent::<DynamicObject, _>(infos.get(name).await, &resource, name) {
            Ok(info) => Ok(info
                .ok()
                .and_then(|info| AntreaController::from_info(&info))),
            Err(error) => {
                // Without Antrea the kind is not defined, which only API discovery can prove.
                if is_served(client, &resource).await? {
                    Err(error)
                } else {
                    Ok(None)
                }
            }
        }
    }

    fn from_info(info: &DynamicObject) -> Option<AntreaController> {
        let conditions = info.data.get("controllerConditions")?.as_array()?;
        let times = conditions
            .iter()
            .filter_map(|it| it.get("lastHeartbeatTime")?.as_str()?.parse().ok());
        let of_pod = |field: &str| Some(info.data.get("podRef")?.get(field)?.as_str()?.to_owned());
        Some(AntreaController {
            heartbeat: times.max()?,
            namespace: of_pod("namespace").unwrap_or_else(|| NAMESPACE.to_owned()),
            pod: of_pod("name").unwrap_or_default(),
        })
    }

    /// Whether its last heartbeat is recent.
    pub fn is_running(&self) -> bool {
        Timestamp::now().duration_since(self.heartbeat) < HEARTBEAT_MAX
    }

    /// Why it may write pools or Egresses. `None` if it certainly writes none.
    pub async fn find_write_conflict(
        &self,
        client: &Client,
    ) -> Result<Option<String>, kube::Error> {
        let config = match AntreaConfig::read(client, &self.namespace).await? {
            Ok(config) => config,
            Err(why) => return Ok(Some(why.to_string())),
        };
        let on = config.controller.filter_not_disabled(&CONTROLLER_GATES);
        if !on.is_empty() {
            return Ok(Some(format!(
                "its feature gates {} are not disabled",
                on.join(", ")
            )));
        }
        if self.pod.is_empty() {
            return Ok(Some("it does not report its Pod name".to_owned()));
        }
        Ok(
            match get_if_readable::<Pod>(client, &self.namespace, &self.pod).await? {
                Ok(pod) if config.is_loaded_by(&pod) => None,
                Ok(_) => Some(format!(
                    "its Pod {} has not restarted since its configuration changed",
                    self.pod
                )),
                Err(why) => Some(why.to_string()),
            },
        )
    }
}

impl AntreaConfig {
    /// Whether a Pod of Antrea runs with this configuration. It reads the configuration once, when
    /// it starts.
    pub fn is_loaded_by(&self, pod: &Pod) -> bool {
        pod.metadata
            .creation_timestamp
            .as_ref()
            .map(|at| at.0.as_second())
            >= self.changed
    }

    /// Reads Antrea's configuration. The inner error says why it is unavailable.
    pub async fn read(
        client: &Client,
        namespace: &str,
    ) -> Result<Result<AntreaConfig, ConfigError>, kube::Error> {
        let config = match get_if_readable::<ConfigMap>(client, namespace, CONFIG).await? {
            Ok(config) => config,
            Err(why) => return Ok(Err(why)),
        };
        let component = |file: &'static str| -> Result<Component, ConfigError> {
            let text = config.data.as_ref().and_then(|data| data.get(file));
            let text = text.ok_or_else(|| ConfigError::MissingFile(namespace.to_owned(), file))?;
            serde_saphyr::from_str(text)
                .map_err(|error| ConfigError::Malformed(file, Box::new(error)))
        };
        let is_of_data = |it: &&ManagedFieldsEntry| {
            it.fields_v1
                .as_ref()
                .is_none_or(|it| it.0.get("f:data").is_some())
        };
        let writers = config.managed_fields().iter().filter(is_of_data);
        let changed = writers
            .filter_map(|it| it.time.as_ref())
            .map(|at| at.0.as_second())
            .max();
        let read = || {
            let controller = component("antrea-controller.conf")?;
            let agents = component("antrea-agent.conf")?;
            Ok(AntreaConfig {
                controller,
                agents,
                changed,
            })
        };
        Ok(read())
    }
}

/// GETs an object. The inner error says that it is missing, or that the API server refused the
/// request.
async fn get_if_readable<K>(
    client: &Client,
    namespace: &str,
    name: &str,
) -> Result<Result<K, ConfigError>, kube::Error>
where
    K: Resource<DynamicType = (), Scope = NamespaceResourceScope>
        + Clone
        + Debug
        + DeserializeOwned,
{
    let answer = Api::<K>::namespaced(client.clone(), namespace)
        .get(name)
        .await;
    match or_absent::<K, _>(answer, &(), name) {
        Ok(Ok(object)) => Ok(Ok(object)),
        Ok(Err(_)) => Ok(Err(ConfigError::NotFound(
            K::kind(&()).into(),
            namespace.into(),
            name.into(),
        ))),
        Err(error @ kube::Error::Api(_)) => Ok(Err(ConfigError::Request(error.into()))),
        Err(error) => Err(error),
    }
}

#[cfg(test)]
mod tests {
    use holdfast_fake_api as fake_api;
    use serde_json::json;

    use super::*;

    #[tokio::test]
    async fn antrea_is_absent_only_if_it_has_no_heartbeat_or_its_kind_is_not_defined() {
        let server = fake_api::Api::new();
        let define = |resource: &str| {
            let resource = json!({"name": resource, "singularName": "", "namespaced": false, "kind": "", "verbs": []});
            let list = json!({"groupVersion": "crd.antrea.io/v1beta1", "resources": [resource]});
            server.put_document("/apis/crd.antrea.io/v1beta1", list);
        };
        define("antreacontrollerinfos");
        assert_eq!(
            AntreaController::find(&server.client())
                .await
                .expect("there is none"),
            None
        );
        server.hide("antreacontrollerinfos", "404 page not found");
        assert!(AntreaController::find(&server.client()).await.is_err());
        define("egresses");
        assert_eq!(
            AntreaController::find(&server.client())
                .await
                .expect("there is none"),
            None
        );
    }

    /// Runs the check with this configuration, changed at 10:00, and a Pod that was created at
    /// `pod`.
    async fn may_write(config: Option<&str>, pod: &str) -> Option<String> {
        let server = fake_api::Api::new();
        let namespace = "/api/v1/namespaces/antrea";
        if let Some(config) = config {
            server.put(&format!("{namespace}/configmaps/{CONFIG}"), |it| {
                *it = json!({
                    "metadata": {
                        "name": CONFIG,
                        "managedFields": [{"manager": "kubectl", "time": "2026-11-30T10:00:00Z"}],
                    },
                    "data": {"antrea-controller.conf": config, "antrea-agent.conf": "apiPort: 10350"},
                });
            });
        }
        server.put(&format!("{namespace}/pods/one"), |it| {
            *it = json!({"metadata": {"name": "one", "creationTimestamp": pod}});
        });
        let heartbeat = Timestamp::now();
        let controller = AntreaController {
            heartbeat,
            namespace: "antrea".to_owned(),
            pod: "one".to_owned(),
        };
        controller
            .find_write_conflict(&server.client())
            .await
            .expect("the API server answers")
    }

    #[tokio::test]
    async fn a_controller_writes_nothing_only_if_it_started_with_all_its_features_off() {
        let off = "featureGates:\n  AntreaIPAM: false\n  Egress: false\n  ServiceExternalIP: false\napiPort: 10349\n";
        assert_eq!(may_write(Some(off), "2026-11-30T10:00:01Z").await, None);
        let why = may_write(Some(off), "2026-11-30T09:59:59Z")
            .await
            .expect("it may write");
        assert!(why.contains("has not restarted"), "{why}");
        let why = may_write(None, "2026-11-30T10:00:01Z")
            .await
            .expect("it may write");
        assert!(
            why.contains("ConfigMap antrea/antrea-config not found"),
            "{why}"
        );
        for (left, config) in [
            ("Egress", off.replace("Egress: false", "Egress: true")),
            // The default of Antrea's release is not known here.
            (
                "ServiceExternalIP",
                off.replace(
                    "  ServiceExternalIP: false\n",
                    "#  ServiceExternalIP: true\n",
                ),
            ),
            (
                "AntreaIPAM, Egress, ServiceExternalIP",
                "featureGates:\n".to_owned(),
            ),
        ] {
            let why = may_write(Some(&config), "2026-11-30T10:00:01Z").await;
            assert_eq!(
                why,
                Some(format!("its feature gates {left} are not disabled"))
            );
        }
    }
}
