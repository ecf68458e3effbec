//! Finds the Pods that still use the cluster IPs of Services `replica-N` that were recreated.
//!
//! A container gets those IPs as variables when it starts. Its open connections outlast the
//! Services, so nothing fails until a replica restarts.

use std::collections::BTreeSet;

use holdfast_k8s_client::{list_all, with_timeout};
use k8s_openapi::api::apps::v1::{DaemonSet, StatefulSet};
use k8s_openapi::api::core::v1::{Pod, Service};
use k8s_openapi::jiff::Timestamp;
use kube::api::ListParams;
use kube::{Api, Client, ResourceExt};

use super::finding::Finding;

/// A Service `replica-N`.
struct ReplicaService {
    name: String,
    /// How a Pod's spec refers to its cluster IP.
    reference: String,
    created: Timestamp,
}

/// A Pod that has the cluster IP of a Service which no longer exists.
struct OutdatedPod {
    name: String,
    /// The DaemonSet, if the Pod is an agent.
    daemon_set: Option<String>,
    services: Vec<String>,
}

/// Returns a finding with the remedy. `None` if no Pod is affected, or if the objects cannot be
/// listed.
pub async fn find_recreated_services(client: &Client, namespace: &str) -> Option<Finding> {
    // Many users may not list Services, so this is not retried.
    let services = Api::<Service>::namespaced(client.clone(), namespace);
    let services = with_timeout(services.list(&ListParams::default())).await;
    let services: Vec<_> = services.ok()?.iter().filter_map(parse_service).collect();
    let newest = services.iter().map(|service| service.created).max()?;

    // There is a Pod for each Node, so they are listed only if one can be older than a Service.
    let replicas = Api::<StatefulSet>::namespaced(client.clone(), namespace);
    let agents = Api::<DaemonSet>::namespaced(client.clone(), namespace);
    let mut workloads = list_all(&replicas, read_creation_time).await.ok()?;
    workloads.extend(list_all(&agents, read_creation_time).await.ok()?);
    if workloads.iter().all(|created| *created >= newest) {
        return None;
    }

    let pods = Api::<Pod>::namespaced(client.clone(), namespace);
    let outdated = list_all(&pods, |pod| check_pod(pod, &services)).await;
    describe_outdated_pods(&outdated.ok()?, namespace)
}

fn read_creation_time(object: &impl ResourceExt) -> Option<Timestamp> {
    Some(object.creation_timestamp()?.0)
}

fn parse_service(service: &Service) -> Option<ReplicaService> {
    let name = service.name_any();
    let ordinal: u32 = name.strip_prefix("replica-")?.parse().ok()?;

    Some(ReplicaService {
        reference: format!("$(REPLICA_{ordinal}_SERVICE_HOST)"),
        created: read_creation_time(service)?,
        name,
    })
}

fn check_pod(pod: &Pod, services: &[ReplicaService]) -> Option<OutdatedPod> {
    // A container that restarts gets new variables. Its start is by the Node's clock, which may lag,
    // so the Pod's creation is the lower bound.
    let containers = pod.status.as_ref()?.container_statuses.iter().flatten();
    let starts = containers.filter_map(|container| {
        let running = container.state.as_ref()?.running.as_ref()?;
        Some(running.started_at.as_ref()?.0)
    });
    let started = starts.min()?.max(read_creation_time(pod)?);

    let containers = pod.spec.as_ref()?.containers.iter();
    let variables = containers.flat_map(|container| container.env.iter().flatten());
    let values: Vec<_> = variables
        .filter_map(|variable| variable.value.as_ref())
        .collect();

    let mut recreated = Vec::new();
    for service in services {
        let is_used = values
            .iter()
            .any(|value| value.contains(&service.reference));
        if is_used && started < service.created {
            recreated.push(service.name.clone());
        }
    }
    if recreated.is_empty() {
        return None;
    }

    let mut owners = pod.owner_references().iter();
    let daemon_set = owners.find(|owner| owner.kind == "DaemonSet");
    Some(OutdatedPod {
        name: pod.name_any(),
        daemon_set: daemon_set.map(|owner| owner.name.clone()),
        services: recreated,
    })
}

fn describe_outdated_pods(pods: &[OutdatedPod], namespace: &str) -> Option<Finding> {
    if pods.is_empty() {
        return None;
    }

    let mut services = BTreeSet::new();
    let mut replicas = Vec::new();
    let mut daemon_sets = BTreeSet::new();
    for pod in pods {
        services.extend(pod.services.iter().map(String::as_str));
        if let Some(name) = &pod.daemon_set {
            daemon_sets.insert(name);
        } else {
            replicas.push(pod.name.as_str());
        }
    }

    // A rolling restart can stall, because the other replicas cannot reach the one that is new.
    let mut commands = Vec::new();
    if !replicas.is_empty() {
        let replicas = replicas.join(" ");
        commands.push(format!("`kubectl -n {namespace} delete pod {replicas}`"));
    }
    for name in daemon_sets {
        commands.push(format!(
            "`kubectl -n {namespace} rollout restart daemonset/{name}`"
        ));
    }

    Some(Finding::failed(
        "Services",
        format!(
            "recreated Services: {}; Pods that still use the previous ClusterIPs: {}",
            Vec::from_iter(services).join(", "),
            pods.len()
        ),
        format!("run {}", commands.join(", and then ")),
    ))
}

#[cfg(test)]
mod tests {
    use holdfast_fake_api as fake_api;
    use serde_json::{from_value, json};

    use super::*;

    fn format_hour(hour: u8) -> String {
        format!("2026-01-01T{hour:02}:00:00Z")
    }

    /// A Pod that uses `replica-0` and `replica-1`.
    fn build_pod(name: &str, owner: &str, created: u8, started: u8) -> Pod {
        let hosts = "a=$(REPLICA_0_SERVICE_HOST), b=$(REPLICA_1_SERVICE_HOST)";
        let owner = json!({"apiVersion": "apps/v1", "kind": owner, "name": "owner", "uid": "u"});
        let state = json!({"running": {"startedAt": format_hour(started)}});

        from_value(json!({
            "metadata": {"name": name, "creationTimestamp": format_hour(created), "ownerReferences": [owner]},
            "spec": {"containers": [{"name": "main", "env": [{"name": "HOLDFAST_RESOLVE", "value": hosts}]}]},
            "status": {"containerStatuses": [
                {"name": "main", "image": "", "imageID": "", "ready": true, "restartCount": 0, "state": state}
            ]},
        }))
        .expect("a Pod")
    }

    /// The workloads are from hour 2, and each Service from its own hour.
    async fn check(services: &[(&str, u8)], pods: &[Pod]) -> Option<Finding> {
        let server = fake_api::Api::new();
        let create = |collection: &str, name: &str, created: u8| {
            let metadata = json!({"name": name, "creationTimestamp": format_hour(created)});
            server.put(&format!("{collection}/{name}"), |object| {
                *object = json!({"metadata": metadata});
            });
        };

        create("/apis/apps/v1/namespaces/ns/statefulsets", "owner", 2);
        create("/apis/apps/v1/namespaces/ns/daemonsets", "owner", 2);
        for (name, created) in services {
            create("/api/v1/namespaces/ns/services", name, *created);
        }
        for pod in pods {
            let path = format!("/api/v1/namespaces/ns/pods/{}", pod.name_any());
            server.put(&path, |object| *object = json!(pod));
        }

        find_recreated_services(&server.client(), "ns").await
    }

    #[tokio::test]
    async fn a_service_that_is_newer_than_its_users_is_named_with_their_restart() {
        let pods = [
            build_pod("holdfast-0", "StatefulSet", 2, 2),
            build_pod("holdfast-1", "StatefulSet", 2, 2),
            build_pod("holdfast-2", "StatefulSet", 6, 6),
            build_pod("agent-x", "DaemonSet", 2, 2),
        ];
        let finding = check(&[("replica-0", 1), ("replica-1", 5)], &pods)
            .await
            .expect("a finding");

        assert_eq!(
            finding.found,
            "recreated Services: replica-1; Pods that still use the previous ClusterIPs: 3"
        );
        assert_eq!(
            finding.todo.expect("a remedy"),
            "run `kubectl -n ns delete pod holdfast-0 holdfast-1`, and then \
             `kubectl -n ns rollout restart daemonset/owner`"
        );
    }

    #[tokio::test]
    async fn a_restarted_container_a_lagging_clock_and_an_unused_service_cause_no_finding() {
        let pods = [
            build_pod("restarted", "DaemonSet", 2, 6),
            build_pod("lagging", "DaemonSet", 5, 4),
        ];
        assert!(
            check(&[("replica-1", 5), ("replica-3", 9)], &pods)
                .await
                .is_none()
        );
    }
}
