//! Reads the `DaemonSets` and custom resources of a CNI, which may be installed in any Namespace.

use holdfast_k8s_client::{RequestError, with_timeout};
use k8s_openapi::api::apps::v1::DaemonSet;
use k8s_openapi::api::core::v1::Container;
use kube::api::{ApiResource, DynamicObject, GroupVersionKind, ListParams};
use kube::{Api, Client, ResourceExt};

/// The API server answers this from its cache. In etcd, it would read every object of the kind.
pub fn select_by_name(name: &str) -> ListParams {
    ListParams::default()
        .fields(&format!("metadata.name={name}"))
        .match_any()
}

pub async fn list_daemon_sets(client: &Client, name: &str) -> Result<Vec<DaemonSet>, RequestError> {
    let all =
        with_timeout(Api::<DaemonSet>::all(client.clone()).list(&select_by_name(name))).await?;
    Ok(all.into_iter().filter(|it| it.name_any() == name).collect())
}

fn list_containers(set: &DaemonSet) -> impl Iterator<Item = &Container> {
    set.spec.template.spec.iter().flat_map(|it| &it.containers)
}

pub fn read_env_var<'a>(set: &'a DaemonSet, name: &str) -> Option<&'a str> {
    let mut variables = list_containers(set).flat_map(|it| it.env.iter().flatten());
    variables
        .find(|it| it.name.eq_ignore_ascii_case(name))?
        .value
        .as_deref()
}

/// Calico stores its objects in the first group, or with `useV3CRDs` in the second.
pub async fn list_calico_objects(
    client: &Client,
    kind: &str,
) -> Result<Vec<DynamicObject>, RequestError> {
    for (group, version) in [("crd.projectcalico.org", "v1"), ("projectcalico.org", "v3")] {
        let api = Api::all_with(
            client.clone(),
            &ApiResource::from_gvk(&GroupVersionKind::gvk(group, version, kind)),
        );
        let listed = with_timeout(async {
            match api.list(&ListParams::default()).await {
                Err(kube::Error::Api(status)) if status.code == 404 => Ok(Vec::new()),
                list => list.map(|list| list.items),
            }
        });
        let objects = listed.await?;
        if !objects.is_empty() {
            return Ok(objects);
        }
    }
    Ok(Vec::new())
}
