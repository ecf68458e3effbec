//! Checks that Pod Security admission accepts the planned Pods.
//!
//! The cluster's default level is in a file of the API server, so only a dry run shows it.

use holdfast_k8s_client::{RequestError, or_absent, with_timeout};
use k8s_openapi::api::core::v1::{Namespace, Pod};
use kube::api::PostParams;
use kube::{Api, Client, ResourceExt};
use serde_json::json;

use super::check::Check;
use super::finding::Finding;
use super::plan::{Plan, Storage};

const ABOUT: &str = "Pod Security";
const ENFORCE_LABEL: &str = "pod-security.kubernetes.io/enforce";
/// Namespaces that every cluster has. Without a label, one is treated like a new Namespace.
/// `kube-system` is usually exempt.
const STAND_INS: [&str; 3] = ["default", "kube-public", "kube-node-lease"];

/// What the planned Pods need beyond the level `restricted`. `baseline` forbids both.
#[derive(Clone, Copy)]
struct Needs {
    host_network: bool,
    host_path: bool,
}

/// `None` if the Pods meet every level.
pub async fn check(client: &Client, plan: &Plan) -> Option<Check> {
    let has_agents = plan.ipam || plan.egress_gateway;
    let is_local = plan.storage == Storage::Local;
    let needs = Needs {
        host_network: has_agents || plan.host_network,
        host_path: has_agents || is_local,
    };
    if !needs.host_network && !needs.host_path {
        return None;
    }

    // The kustomize bases label their Namespace, and the chart cannot.
    let uses_chart = plan.installs_crds || is_local;
    Some(
        match check_namespace(client, &plan.namespace, needs).await {
            Ok(finding) => Check::new(finding, uses_chart),
            Err(why) => {
                let todo = format!(
                    "if the cluster enforces a level by default, as Talos does, label Namespace {} with \
                 {ENFORCE_LABEL}=privileged",
                    plan.namespace
                );
                Check::new(
                    Finding::failed(ABOUT, format!("cannot be checked: {why}"), todo),
                    false,
                )
            }
        },
    )
}

async fn check_namespace(client: &Client, name: &str, needs: Needs) -> Result<Finding, String> {
    let own = get_namespace(client, name).await?;
    let label = own
        .as_ref()
        .and_then(|namespace| namespace.labels().get(ENFORCE_LABEL));
    let (tried, place) = if own.is_some() {
        (name, format!("Namespace {name}"))
    } else {
        let stand_in = find_unlabelled_namespace(client).await?;
        (stand_in, format!("a new Namespace (tried in {stand_in})"))
    };

    let level = match create_in_dry_run(client, tried, needs).await {
        Ok(()) => return Ok(Finding::passed(ABOUT, format!("{place} admits the Pods"))),
        Err(error) => {
            // Another check may reject the Pod first. The label is then the best evidence.
            let labelled = label.filter(|level| *level != "privileged").cloned();
            parse_violated_level(&error)
                .or(labelled)
                .ok_or_else(|| error.to_string())?
        }
    };

    let origin = if label.is_some() {
        "by its label"
    } else {
        "by the cluster's default, as on Talos"
    };
    let found = format!(
        "{place} enforces {level} {origin}, but agents, local storage and hostNetwork need privileged"
    );
    let create = if own.is_some() {
        String::new()
    } else {
        format!("kubectl create namespace {name}\n")
    };
    let todo =
        format!("{create}kubectl label --overwrite namespace {name} {ENFORCE_LABEL}=privileged");
    Ok(Finding::failed(ABOUT, found, todo))
}

async fn get_namespace(client: &Client, name: &str) -> Result<Option<Namespace>, String> {
    let namespaces = Api::<Namespace>::all(client.clone());
    let found =
        with_timeout(async { or_absent::<Namespace, _>(namespaces.get(name).await, &(), name) })
            .await;
    found.map(Result::ok).map_err(|error| error.to_string())
}

async fn find_unlabelled_namespace(client: &Client) -> Result<&'static str, String> {
    for name in STAND_INS {
        if get_namespace(client, name)
            .await?
            .is_some_and(|namespace| !namespace.labels().contains_key(ENFORCE_LABEL))
        {
            return Ok(name);
        }
    }
    Err(format!(
        "the Namespace does not exist, and {} have levels of their own",
        STAND_INS.join(", ")
    ))
}

/// Submits a Pod that has these needs, and is otherwise `restricted`. Nothing is stored.
async fn create_in_dry_run(
    client: &Client,
    namespace: &str,
    needs: Needs,
) -> Result<(), RequestError> {
    let volumes = needs
        .host_path
        .then(|| json!([{"name": "host", "hostPath": {"path": "/var/lib/holdfast"}}]));
    let pod = json!({
        "metadata": {"generateName": "holdfast-preflight-"},
        "spec": {
            "hostNetwork": needs.host_network,
            "volumes": volumes,
            "securityContext": {"runAsNonRoot": true, "seccompProfile": {"type": "RuntimeDefault"}},
            "containers": [{
                "name": "holdfast",
                "image": "holdfast",
                "securityContext": {"allowPrivilegeEscalation": false, "capabilities": {"drop": ["ALL"]}},
            }],
        },
    });
    let pod: Pod = serde_json::from_value(pod).expect("it is a Pod");

    let params = PostParams {
        dry_run: true,
        ..PostParams::default()
    };
    with_timeout(Api::<Pod>::namespaced(client.clone(), namespace).create(&params, &pod))
        .await
        .map(drop)
}

/// The level in a message such as `violates PodSecurity "baseline:latest": ...`.
fn parse_violated_level(error: &RequestError) -> Option<String> {
    let message = error.to_string();
    let (_, rest) = message.split_once("violates PodSecurity \"")?;
    rest.split([':', '"']).next().map(str::to_owned)
}
