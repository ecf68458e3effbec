//! A fake antrea-controller: its heartbeats, Pod and configuration as API objects, without a
//! process.

use std::time::Instant;

use holdfast_e2e::harness::{Fixture, Kind, PATIENCE, PAUSE, now};
use serde_json::{Value, json};

const HEARTBEATS: &str = "antreacontrollerinfos.crd.antrea.io";
/// Antrea's Namespace.
const NAMESPACE: &str = "kube-system";

#[easy_ext::ext(AntreaControllerSteps)]
pub impl Fixture {
    /// Creates the definition of the heartbeats. It is deleted when the test is over.
    async fn define_antrea_controller(&self) {
        let schema = json!({"type": "object", "x-kubernetes-preserve-unknown-fields": true});
        let definition = json!({
            "metadata": {"name": HEARTBEATS},
            "spec": {
                "group": "crd.antrea.io",
                "scope": "Cluster",
                "names": {
                    "kind": "AntreaControllerInfo",
                    "plural": "antreacontrollerinfos",
                    "singular": "antreacontrollerinfo",
                },
                "versions": [
                    {"name": "v1beta1", "served": true, "storage": true, "schema": {"openAPIV3Schema": schema}},
                ],
            },
        });
        self.api.create(Kind::Definition, &definition).await;
        self.at_end(&[
            "delete",
            "customresourcedefinition",
            HEARTBEATS,
            "--ignore-not-found",
            "--timeout=60s",
        ]);
    }

    /// A heartbeat of this time, by the controller in this Pod.
    async fn antrea_controller_beats(&self, pod: &str, at: &str) {
        let conditions =
            json!([{"type": "ControllerHealthy", "status": "True", "lastHeartbeatTime": at}]);
        let info = json!({
            "metadata": {"name": "antrea-controller"},
            "podRef": {"namespace": NAMESPACE, "name": pod},
            "controllerConditions": conditions,
        });
        let deadline = Instant::now() + PATIENCE;
        loop {
            match self.api.try_create(Kind::AntreaControllerInfo, &info).await {
                Ok(_) => return,
                Err(kube::Error::Api(status)) if status.code == 409 => break,
                Err(error) => assert!(Instant::now() < deadline, "the kind is not served: {error}"),
            }
            tokio::time::sleep(PAUSE).await;
        }
        self.api
            .patch(Kind::AntreaControllerInfo, "", "antrea-controller", &info)
            .await;
    }

    /// Creates Antrea's configuration with these features in it, which are the same for controller
    /// and agents. It is deleted when the test is over.
    async fn configure_antrea(&self, features: &Value) {
        // JSON is YAML, too.
        let text = json!({"featureGates": features}).to_string();
        let config = json!({
            "metadata": {"namespace": NAMESPACE, "name": "antrea-config"},
            "data": {"antrea-controller.conf": text, "antrea-agent.conf": text},
        });
        self.api.create(Kind::ConfigMap, &config).await;
        self.at_end(&[
            "-n",
            NAMESPACE,
            "delete",
            "configmap",
            "antrea-config",
            "--ignore-not-found",
        ]);
    }

    /// Starts the controller in a Pod of this name. The Pod is deleted when the test is over.
    async fn start_antrea_controller(&self, pod: &str) {
        self.start_of_antrea(pod, "antrea-controller").await;
        self.antrea_controller_beats(pod, &now()).await;
    }

    /// Starts a component of Antrea in a Pod of this name. The Pod is deleted when the test is
    /// over.
    async fn start_of_antrea(&self, pod: &str, component: &str) {
        let labels = json!({"app": "antrea", "component": component});
        let object = json!({
            "metadata": {"namespace": NAMESPACE, "name": pod, "labels": labels},
            "spec": {"containers": [{"name": component, "image": "none"}]},
        });
        self.api.create(Kind::Pod, &object).await;
        self.at_end(&[
            "-n",
            NAMESPACE,
            "delete",
            "pod",
            pod,
            "--ignore-not-found",
            "--now",
        ]);
    }
}
