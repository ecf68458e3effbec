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

/// Says nothing about a cluster that uses none, or whose StatefulSets it may not read.
pub async fn check(client: &Client, plan: &Plan) -> Vec<Check> {
    let mut sets = list(client, "apps", "v1", "StatefulSet")
        .await
        .unwrap_or_default();
    sets.retain(|set| list_pool_names(set).next().is_some());
    if sets.is_empty() {
        return Vec::new();
    }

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
                "set the chart's agent.egressGateway, without agent.egressCilium",
            )
        }),
    }
}
