//! Checks that the StatefulSets which ask for floating IPs can get them. These only warn.

use holdfast_k8s_client::{RequestError, with_timeout};
use kube::api::{ApiResource, DynamicObject, GroupVersionKind, ListParams};
use kube::{Api, Client, ResourceExt};

use super::check::Check;
use super::finding::Finding;
use super::plan::Plan;

const ABOUT: &str = "floating IPs";

async fn list(
    client: &Client,
    group: &str,
    version: &str,
    kind: &str,
) -> Result<Vec<DynamicObject>, RequestError> {
    let api = Api::all_with(
        client.clone(),
        &ApiResource::from_gvk(&GroupVersionKind::gvk(group, version, kind)),
    );
    match with_timeout(api.list(&ListParams::default())).await {
        Err(error) if error.status_code() == Some(404) => Ok(Vec::new()),
        listed => Ok(listed?.items),
    }
}

/// A warning if no admission policy gives Pods the readiness gate. A planned install brings one.
async fn check_readiness_gate(client: &Client, is_planned: bool) -> Option<Check> {
    const SUBJECT: &str = "readiness gate";
    const GROUP: &str = "admissionregistration.k8s.io";
    const KIND: &str = "MutatingAdmissionPolicy";

    for version in ["v1", "v1beta1", "v1alpha1"] {
        let group = format!("{GROUP}/{version}");
        let served = match with_timeout(client.list_api_group_resources(&group)).await {
            Ok(served) => served.resources,
            Err(error) if error.status_code() == Some(404) => continue,
            Err(error) => return Some(Check::unknown(SUBJECT, &error.to_string())),
        };
        if served.iter().all(|it| it.kind != KIND) {
            continue;
        }

        let policies = list(client, GROUP, version, KIND).await.ok()?;
        let exists = policies
            .iter()
            .any(|it| it.name_any() == "readiness-gate.holdfast.dev");
        return (!exists && !is_planned).then(|| {
            let found = "a StatefulSet with floating IPs lacks it, and no policy adds it";
            let todo = format!(
                "set the chart's agent.egressGateway=true,agent.readinessGate.enabled=true,\
                 agent.readinessGate.apiVersion={version}, or add the kustomize component readiness-gate"
            );
            Check::new(Finding::failed(SUBJECT, found, todo), false)
        });
    }

    let found = "Pods with a floating IP do not get it by themselves, because the API server serves no \
                 MutatingAdmissionPolicies, as before Kubernetes 1.36";
    let todo = "set `readinessGates: [{conditionType: holdfast.dev/floating-ip}]` in their templates: see \
                \"Make readiness depend on it\" in docs/floating-ips.md";
    Some(Check::new(Finding::failed(SUBJECT, found, todo), false))
}

/// Says nothing about a cluster that neither uses nor plans any.
pub async fn check(client: &Client, plan: &Plan) -> Vec<Check> {
    let mut sets = list(client, "apps", "v1", "StatefulSet")
        .await
        .unwrap_or_default();
    sets.retain(|set| list_pool_names(set).next().is_some());

    let mut checks = Vec::new();
    let has_gateway = plan.egress_gateway && !plan.egress_cilium;
    let are_all_gated = sets.iter().all(has_readiness_gate);
    if has_gateway || !are_all_gated {
        let is_planned = are_all_gated || (has_gateway && plan.installs_crds);
        checks.extend(check_readiness_gate(client, is_planned).await);
    }
    if !sets.is_empty() {
        checks.extend(check_sets(client, plan, &sets).await);
    }
    checks
}

fn has_readiness_gate(set: &DynamicObject) -> bool {
    let gates = set.data["spec"]["template"]["spec"]["readinessGates"].as_array();
    let mut gates = gates.into_iter().flatten();
    gates.any(|gate| gate["conditionType"] == "holdfast.dev/floating-ip")
}

async fn check_sets(client: &Client, plan: &Plan, sets: &[DynamicObject]) -> Vec<Check> {
    let listed = tokio::try_join!(
        list(client, "crd.antrea.io", "v1beta1", "ExternalIPPool"),
        list(client, "holdfast.dev", "v1beta1", "Reservation")
    );
    let (pools, reservations) = match listed {
        Ok(both) => both,
        Err(error) => return vec![Check::unknown(ABOUT, &error.to_string())],
    };
    sets.iter()
        .filter_map(|set| check_set(set, plan, &pools, &reservations))
        .map(|finding| Check::new(finding, false))
        .collect()
}

fn list_pool_names(set: &DynamicObject) -> impl Iterator<Item = &str> {
    let listed =
        set.data["spec"]["template"]["metadata"]["annotations"]["holdfast.dev/floating-ip-pools"]
            .as_str();
    listed
        .unwrap_or_default()
        .split(',')
        .map(str::trim)
        .filter(|name| !name.is_empty())
}

fn check_set(
    set: &DynamicObject,
    plan: &Plan,
    pools: &[DynamicObject],
    reservations: &[DynamicObject],
) -> Option<Finding> {
    let fail = |why: &str, todo: &str| {
        Finding::failed(
            ABOUT,
            format!(
                "StatefulSet {}/{}: {why}",
                set.namespace().unwrap_or_default(),
                set.name_any()
            ),
            todo,
        )
    };

    let is_open = |name: &str| {
        pools.iter().any(|pool| {
            pool.name_any() == name
                && pool
                    .annotations()
                    .get("holdfast.dev/floating")
                    .is_some_and(|value| value == "true")
        })
    };
    if let Some(pool) = list_pool_names(set).find(|name| !is_open(name)) {
        return Some(fail(
            &format!("ExternalIPPool {pool} is missing, or has not opted in"),
            &format!("kubectl annotate externalippool {pool} holdfast.dev/floating=true"),
        ));
    }

    // A running controller knows the Nodes and their agents.
    let reservation = reservations
        .iter()
        .filter(|other| (other.namespace(), other.name_any()) == (set.namespace(), set.name_any()));
    let mut conditions = reservation
        .filter_map(|reservation| reservation.data["status"]["conditions"].as_array())
        .flatten();
    match conditions.find(|condition| condition["type"] == "Hosted") {
        Some(hosted) if hosted["status"] == "True" => None,
        Some(hosted) => Some(fail(
            hosted["message"].as_str()?,
            "see \"When it does not work\" in docs/floating-ips.md",
        )),
        None => (!plan.egress_gateway || plan.egress_cilium).then(|| {
            fail(
                "it needs Holdfast's own Egress gateway",
                "set the chart's agent.egressGateway=true,agent.egressCilium=false",
            )
        }),
    }
}
