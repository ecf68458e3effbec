//! Derives the replicas' endpoints from their StatefulSet.

use k8s_openapi::api::apps::v1::StatefulSet;
use kube::{Api, Client};

use super::super::names::Namespaced;
use super::errors::{api_error, role_binding_remedy};
use crate::failure::Failure;

/// The name of the container's port that replicas listen on.
const PORT_NAME: &str = "grpc";

/// Why a StatefulSet yields no endpoints.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
enum BadStatefulSet {
    #[error("none of its containers has a port named {}", PORT_NAME)]
    PortMissing,
    #[error("it has no serviceName, so its Pods have no DNS names")]
    ServiceMissing,
    #[error("it has no replicas")]
    ScaledToZero,
}

/// The DNS name and port of each replica, as in its certificate.
pub async fn fetch_endpoints(client: &Client, group: &Namespaced) -> Result<Vec<String>, Failure> {
    let Namespaced { namespace, name } = group;
    let sets = Api::<StatefulSet>::namespaced(client.clone(), namespace);
    let what = format!("StatefulSet {name} in the Namespace {namespace}");
    let set = sets
        .get_opt(name)
        .await
        .map_err(|error| api_error(&what, &error, &role_binding_remedy(namespace)))?;
    let set = set.ok_or_else(|| {
        Failure::Refused(format!(
            "there is no {what}; pass --kubernetes=NAMESPACE/NAME, and find it with: kubectl get statefulsets -A \
             -l app.kubernetes.io/name=holdfast"
        ))
    })?;
    derive_endpoints(&set, group).map_err(|why| Failure::Refused(format!("{what}: {why}")))
}

fn derive_endpoints(
    set: &StatefulSet,
    Namespaced { namespace, name }: &Namespaced,
) -> Result<Vec<String>, BadStatefulSet> {
    let spec = &set.spec;
    let containers = spec.template.spec.iter().flat_map(|pod| &pod.containers);
    let mut ports = containers.flat_map(|container| container.ports.iter().flatten());
    let port = ports.find(|port| port.name.as_deref() == Some(PORT_NAME));
    let port = port.ok_or(BadStatefulSet::PortMissing)?.container_port;
    let service = spec
        .service_name
        .as_deref()
        .filter(|service| !service.is_empty());
    let service = service.ok_or(BadStatefulSet::ServiceMissing)?;
    let first = spec
        .ordinals
        .as_ref()
        .and_then(|ordinals| ordinals.start)
        .unwrap_or(0);
    let replicas = spec.replicas.unwrap_or(1);
    if replicas < 1 {
        return Err(BadStatefulSet::ScaledToZero);
    }
    Ok((first..first + replicas)
        .map(|ordinal| format!("{name}-{ordinal}.{service}.{namespace}.svc:{port}"))
        .collect())
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn found(change: impl Fn(&mut Value)) -> Result<Vec<String>, BadStatefulSet> {
        let mut set = json!({"metadata": {}, "spec": {
            "replicas": 3,
            "serviceName": "peers",
            "selector": {},
            "template": {"spec": {"containers": [
                {"name": "other"},
                {"name": "holdfast", "ports": [
                    {"name": "metrics", "containerPort": 9090}, {"name": "grpc", "containerPort": 7601},
                ]},
            ]}},
        }});
        change(&mut set["spec"]);
        let group = Namespaced {
            namespace: "ns".to_owned(),
            name: "group".to_owned(),
        };
        derive_endpoints(&serde_json::from_value(set).expect("a StatefulSet"), &group)
    }

    #[test]
    fn replicas_have_the_names_of_their_pods() {
        let named = |ordinals: &[u32]| {
            Ok(ordinals
                .iter()
                .map(|it| format!("group-{it}.peers.ns.svc:7601"))
                .collect::<Vec<_>>())
        };
        assert_eq!(found(|_| ()), named(&[0, 1, 2]));
        assert_eq!(
            found(|spec| spec["ordinals"] = json!({"start": 5})),
            named(&[5, 6, 7])
        );
        assert_eq!(found(|spec| spec["replicas"] = Value::Null), named(&[0]));
    }

    #[test]
    fn an_unrelated_statefulset_is_rejected_with_the_reason() {
        let port = |spec: &mut Value| {
            spec["template"]["spec"]["containers"][1]["ports"][1]["name"] = json!("http");
        };
        assert_eq!(found(port), Err(BadStatefulSet::PortMissing));
        assert_eq!(
            found(|spec| spec["serviceName"] = Value::Null),
            Err(BadStatefulSet::ServiceMissing)
        );
        assert_eq!(
            found(|spec| spec["replicas"] = json!(0)),
            Err(BadStatefulSet::ScaledToZero)
        );
    }
}
