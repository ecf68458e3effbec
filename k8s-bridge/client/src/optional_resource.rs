//! The retry loop of a watch whose CRD or RBAC permissions may be missing, or be installed later.
//!
//! A proxy may answer 404 too, so a CRD counts as missing only once the API server has confirmed
//! that.

use k8s_openapi::apiextensions_apiserver::pkg::apis::apiextensions::v1::CustomResourceDefinition;
use kube::api::{ApiResource, DynamicObject, ListParams};
use kube::{Api, Client};
use tokio::sync::Notify;
use tokio::time::{Instant, sleep, timeout};

use super::absence::or_absent;
use super::backoff::{PAUSE_MAX, pause};
use super::response::{RequestError, with_timeout};

/// The source that confirms that a resource is missing.
pub enum AbsenceCheck {
    /// None: the resource is built in, so a 404 is an error.
    BuiltIn,
    /// The CRD of this name, which the client must be allowed to get.
    Crd(&'static str),
    /// API discovery, which needs no permission.
    Discovery(ApiResource),
}

/// The state of an optional resource.
#[derive(Debug)]
pub enum Availability {
    /// It can be listed. The caller watches it, and probes again when the watch ends.
    Served,
    /// Its CRD is not installed.
    Missing,
    /// It cannot be listed, but its objects may exist.
    Unknown(RequestError),
}

/// Probes an optional resource before each watch, because kube's watcher would log every refusal as
/// a warning.
pub struct OptionalResource {
    api: Api<DynamicObject>,
    params: ListParams,
    absence_check: AbsenceCheck,
    failures: u32,
    last_probe: Option<Instant>,
}

impl OptionalResource {
    /// A resource that has not been probed yet.
    pub fn new(
        api: Api<DynamicObject>,
        field_selector: Option<String>,
        absence_check: AbsenceCheck,
    ) -> Self {
        let params = ListParams {
            field_selector,
            limit: Some(1),
            ..ListParams::default()
        };
        OptionalResource {
            api,
            params,
            absence_check,
            failures: 0,
            last_probe: None,
        }
    }

    /// Probes the resource: at once the first time, and then with backoff. A notification of `wake`
    /// shortens that.
    pub async fn probe_after_backoff(&mut self, wake: Option<&Notify>) -> Availability {
        if let Some(last_probe) = self.last_probe {
            // A watch that has lasted has worked, so the backoff starts again.
            if last_probe.elapsed() > PAUSE_MAX {
                self.failures = 0;
            }
            if let Some(wake) = wake {
                sleep(pause(0)).await;
                _ = timeout(pause(self.failures), wake.notified()).await;
            } else {
                sleep(pause(self.failures)).await;
            }
            self.failures = self.failures.saturating_add(1);
        }
        let availability = match with_timeout(self.api.list(&self.params)).await {
            Ok(_) => Availability::Served,
            Err(error) if error.status_code() == Some(404) => {
                match with_timeout(Box::pin(self.is_missing())).await {
                    Ok(true) => Availability::Missing,
                    Ok(false) => Availability::Unknown(error),
                    Err(error) => Availability::Unknown(error),
                }
            }
            Err(error) => Availability::Unknown(error),
        };
        self.last_probe = Some(Instant::now());
        availability
    }

    async fn is_missing(&self) -> Result<bool, kube::Error> {
        let client = self.api.clone().into_client();
        Ok(match &self.absence_check {
            AbsenceCheck::BuiltIn => false,
            AbsenceCheck::Crd(name) => {
                let definition = Api::<CustomResourceDefinition>::all(client).get(name).await;
                or_absent::<CustomResourceDefinition, _>(definition, &(), name)?.is_err()
            }
            AbsenceCheck::Discovery(resource) => !is_served(&client, resource).await?,
        })
    }
}

/// Whether API discovery lists a resource.
pub async fn is_served(client: &Client, resource: &ApiResource) -> Result<bool, kube::Error> {
    match client.list_api_group_resources(&resource.api_version).await {
        Ok(served) => Ok(served.resources.iter().any(|it| it.name == resource.plural)),
        // A group without CRDs gets the same plain 404 that a proxy might send, so only the list of
        // groups can tell.
        Err(error) => {
            let groups = client.list_api_groups().await?.groups;
            let mut versions = groups.iter().flat_map(|group| &group.versions);
            if versions.any(|it| it.group_version == resource.api_version) {
                Err(error)
            } else {
                Ok(false)
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use holdfast_fake_api as fake_api;
    use serde_json::json;

    use super::*;
    use crate::{Networks, Watched};

    #[tokio::test(start_paused = true)]
    async fn a_404_of_a_proxy_does_not_prove_that_the_crd_is_missing() {
        let resource = ApiResource::erase::<Watched<Networks>>(&());
        for check in [
            AbsenceCheck::Crd("networks"),
            AbsenceCheck::Discovery(resource.clone()),
        ] {
            let server = fake_api::Api::new();
            let mut networks =
                OptionalResource::new(Api::all_with(server.client(), &resource), None, check);
            server.hide(&resource.plural, "404 page not found");
            assert!(matches!(
                networks.probe_after_backoff(None).await,
                Availability::Missing
            ));
            server.hide("", "404 page not found");
            assert!(matches!(
                networks.probe_after_backoff(None).await,
                Availability::Unknown(_)
            ));

            server.hide(&resource.plural, "404 page not found");
            let listed = json!({"name": resource.plural});
            server.put_document(
                "/apis/k8s.cni.cncf.io/v1",
                json!({"groupVersion": "", "resources": [listed]}),
            );
            server.put(
                "/apis/apiextensions.k8s.io/v1/customresourcedefinitions/networks",
                |_| (),
            );
            assert!(matches!(
                networks.probe_after_backoff(None).await,
                Availability::Unknown(_)
            ));
        }
    }
}
