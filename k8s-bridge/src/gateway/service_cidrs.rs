//! Lists the Service CIDRs. They are few and rarely change, so they are polled rather than watched.

use std::time::Duration;

use futures::{Stream, stream};
use holdfast_k8s_client::{RequestError, with_timeout};
use ipnet::IpNet;
use k8s_openapi::api::networking::v1::ServiceCIDR;
use kube::api::ListParams;
use kube::{Api, Client};
use tracing::{debug, warn};

const POLL_INTERVAL: Duration = Duration::from_mins(1);

/// Lists the Service CIDRs at once, and then periodically. A failed list yields `None`.
pub fn poll_service_cidrs(client: Client) -> impl Stream<Item = Option<Vec<IpNet>>> + Send {
    stream::unfold((client, Duration::ZERO), |(client, pause)| async move {
        tokio::time::sleep(pause).await;
        let networks = list_service_cidrs(client.clone())
            .await
            .unwrap_or_else(|error| {
                warn!(%error, will_retry = true, "failed to list ServiceCIDRs; the Egress gateway keeps using the last known ones");
                None
            });
        Some((networks, (client, POLL_INTERVAL)))
    })
}

/// `None` if the API server does not serve this resource, as before Kubernetes 1.33. That is not an
/// empty list, because a proxy may answer 404 too.
async fn list_service_cidrs(client: Client) -> Result<Option<Vec<IpNet>>, RequestError> {
    let list =
        match with_timeout(Api::<ServiceCIDR>::all(client).list(&ListParams::default())).await {
            Err(error) if error.status_code() == Some(404) => {
                debug!("the API server does not serve ServiceCIDRs");
                return Ok(None);
            }
            list => list?,
        };
    let cidrs = list
        .items
        .into_iter()
        .filter_map(|it| it.spec?.cidrs)
        .flatten();
    Ok(Some(cidrs.filter_map(|cidr| cidr.parse().ok()).collect()))
}

#[cfg(test)]
mod tests {
    use holdfast_fake_api as fake_api;

    use super::*;

    #[tokio::test]
    async fn an_api_server_without_service_cidrs_is_no_error() {
        let server = fake_api::Api::new();
        server.answer_lists("servicecidrs", &[404, 403]);
        assert_eq!(list_service_cidrs(server.client()).await.ok(), Some(None));
        assert!(list_service_cidrs(server.client()).await.is_err());
        assert_eq!(
            list_service_cidrs(server.client()).await.ok(),
            Some(Some(Vec::new()))
        );
    }
}
