//! The networks of Services. They are few and hardly ever change, so they are listed and not watched.

use std::time::Duration;

use futures::{Stream, stream};
use ipnet::IpNet;
use k8s_openapi::api::networking::v1::ServiceCIDR;
use kube::api::ListParams;
use kube::{Api, Client};
use tracing::warn;

use crate::requests::answered;

/// The time between two lists.
const PERIOD: Duration = Duration::from_mins(1);

/// The result of one list after another, of which the first is made at once. A list that fails gives `None`.
pub fn service_cidrs(client: Client) -> impl Stream<Item = Option<Vec<IpNet>>> + Send {
    stream::unfold((client, Duration::ZERO), |(client, pause)| async move {
        tokio::time::sleep(pause).await;
        let networks = list(client.clone()).await;
        if let Err(error) = &networks {
            warn!(%error, "the ServiceCIDRs cannot be listed; the Egress gateway goes on with those that it knows");
        }
        Some((networks.ok(), (client, PERIOD)))
    })
}

async fn list(client: Client) -> Result<Vec<IpNet>, String> {
    let list = answered(Api::<ServiceCIDR>::all(client).list(&ListParams::default())).await?;
    let cidrs = list.items.into_iter().filter_map(|it| it.spec?.cidrs).flatten();
    Ok(cidrs.filter_map(|cidr| cidr.parse().ok()).collect())
}
