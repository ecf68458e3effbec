//! Moves a network from whereabouts or host-local to `holdfast-ipam`, so that running Pods keep
//! their addresses.
//!
//! This only changes Kubernetes objects, in an order that is safe. The controller does the rest: it
//! records the addresses that Pods show in a pool with the import annotation, and their ordinals
//! take them over (R24.6, R24.7).
//!
//! | file | purpose |
//! |---|---|
//! | `section` | reads the fields of an `ipam` section |
//! | `ranges` | converts its ranges |
//! | `previous_ipam` | the configuration of whereabouts or host-local |
//! | `plan` | the pools to create and the objects to patch |

mod plan;
mod previous_ipam;
mod ranges;
mod section;

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use holdfast_k8s_client::FailedRequest;
use kube::api::{ApiResource, DynamicObject, Patch, PatchParams};
use kube::{Api, Client, Resource};
use serde_json::Value;

pub use plan::{Holder, Plan, Request};
pub use ranges::checked_range;

use holdfast_k8s_client::{
    ExternalIpPools, IpPools, Namespaces, Networks, Pods, Watchable, Watched, list_all,
    with_timeout,
};
use holdfast_k8s_objects::Object;
use holdfast_k8s_status::{ListedAddress, left_out, listed_items};

/// How long the controller may take to record the holders. Status writes of a large pool are rate
/// limited.
const RECORD_TIMEOUT: Duration = Duration::from_mins(2);
/// The interval between two checks of the pools.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// Reads the cluster and plans the import.
pub async fn plan(client: &Client, request: &Request) -> Result<Plan, String> {
    Plan::of(
        request,
        &list_objects(client, request)
            .await
            .map_err(|error| error.to_string())?,
    )
}

async fn list_objects(client: &Client, request: &Request) -> Result<Vec<Object>, FailedRequest> {
    let mut objects = fetch_objects::<IpPools>(client).await?;
    objects.extend(fetch_objects::<ExternalIpPools>(client).await?);
    objects.extend(match request.network {
        Some(_) => fetch_objects::<Networks>(client).await?,
        None => fetch_objects::<Namespaces>(client).await?,
    });
    objects.extend(fetch_objects::<Pods>(client).await?);
    Ok(objects)
}

/// Creates the pools, waits until every Pod reports its IP and the pools have recorded it, and only
/// then lets Pods allocate from them. Returns the plan as it was executed.
pub async fn apply(client: &Client, request: &Request, first: &Plan) -> Result<Plan, String> {
    for pool in &first.pools {
        let api = Watched::<IpPools>::api(client.clone());
        let patch = Patch::Apply(pool);
        let applied = with_timeout(api.patch(
            name_of(pool),
            &PatchParams::apply("holdfast-import"),
            &patch,
        ))
        .await;
        applied.map_err(|why| format!("failed to apply IPPool {}: {why}", name_of(pool)))?;
    }
    let began = Instant::now();
    loop {
        // The previous IPAM goes on allocating until the switch.
        let now = plan(client, request).await?;
        let blocker = match (now.conflicts.first(), now.starting.first()) {
            (Some(conflict), _) => Some(conflict.clone()),
            (None, Some(pod)) => Some(format!(
                "{pod} is being set up, and shows no IP yet: wait for it, or delete it"
            )),
            (None, None) => find_unrecorded_holder(client, &now)
                .await
                .map_err(|error| error.to_string())?,
        };
        let Some(blocker) = blocker else {
            for patch in &now.patches {
                apply_patch(client, patch)
                    .await
                    .map_err(|error| format!("{error}; repeat the import"))?;
            }
            return Ok(now);
        };
        if began.elapsed() > RECORD_TIMEOUT {
            return Err(format!(
                "{blocker}; the pools exist, but no Pod uses them yet, so the import can be repeated"
            ));
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Describes the first holder that the pools' status lacks, if any.
async fn find_unrecorded_holder(
    client: &Client,
    plan: &Plan,
) -> Result<Option<String>, FailedRequest> {
    let todo = "check with `holdfast status` that the controller runs in mode standalone";
    for name in plan.pools.iter().map(name_of) {
        let pool = with_timeout(Watched::<IpPools>::api(client.clone()).get(name)).await;
        let live = pool
            .map_err(|error| error.with_context(format!("failed to get IPPool {name}")))?
            .live;
        if live.status.is_null() {
            return Ok(Some(format!("IPPool {name} has no status: {todo}")));
        }

        let listed = listed_items(&live.status)
            .iter()
            .filter_map(|item| ListedAddress::read(item).ok());
        let listed: BTreeSet<_> = listed
            .filter_map(|it| {
                Some((
                    it.address,
                    it.owner.pod.map(|pod| (pod.namespace, pod.name))?,
                ))
            })
            .collect();

        let is_listed =
            |it: &Holder| listed.contains(&(it.address, (it.namespace.clone(), it.pod.clone())));
        let missing: Vec<&Holder> = plan
            .holders
            .iter()
            .filter(|it| it.pool == name && !is_listed(it))
            .collect();

        // The status of a very large pool counts the addresses that it does not list.
        if missing.len() as u64 > left_out(&live.status) {
            let Holder {
                address,
                namespace,
                pod,
                ..
            } = missing[0];
            return Ok(Some(format!(
                "IPPool {name} has not recorded {address} for Pod {namespace}/{pod}: {todo}"
            )));
        }
    }
    Ok(None)
}

async fn apply_patch(client: &Client, patch: &Value) -> Result<(), FailedRequest> {
    let api: Api<DynamicObject> = match patch["metadata"]["namespace"].as_str() {
        Some(within) => Api::namespaced_with(
            client.clone(),
            within,
            &ApiResource::erase::<Watched<Networks>>(&()),
        ),
        None => Api::all_with(
            client.clone(),
            &ApiResource::erase::<Watched<Namespaces>>(&()),
        ),
    };
    let changed = with_timeout(api.patch(
        name_of(patch),
        &PatchParams::default(),
        &Patch::Merge(patch),
    ))
    .await;
    let kind = patch["kind"].as_str().unwrap_or_default();
    changed
        .map(drop)
        .map_err(|error| error.with_context(format!("failed to patch {kind} {}", name_of(patch))))
}

async fn fetch_objects<T: Watchable>(client: &Client) -> Result<Vec<Object>, FailedRequest>
where
    Watched<T>: Resource<DynamicType = ()>,
{
    let all = list_all(&Watched::<T>::api(client.clone()), |it| {
        it.live.object.as_ref().ok().cloned()
    })
    .await;
    all.map_err(|error| error.with_context(format!("failed to list {}", T::PLURAL)))
}

fn name_of(object: &Value) -> &str {
    object["metadata"]["name"].as_str().unwrap_or_default()
}
