//! The Kubernetes cluster that `holdfast dev --kubernetes` follows.

use holdfast_bridge::session::group_lease::{self, GroupLease};
use holdfast_server::kubeconfig::Kubeconfig;

use crate::commands::remark;
use crate::failure::Failure;

/// The cluster of the current kubeconfig.
pub struct Cluster {
    client: kube::Client,
}

impl Cluster {
    /// The cluster, unless another group serves it. A group that was killed counts as serving for half a minute.
    pub async fn unserved() -> Result<Cluster, Failure> {
        let client = Kubeconfig::default().client().await?;
        let is_served = group_lease::serving(&client, |holder| {
            remark(format_args!("{holder} was here before; looking for up to 30 s whether it still is"));
        });
        match is_served.await {
            Ok(None) => Ok(Cluster { client }),
            Ok(Some(holder)) => {
                let why = "two groups would give the same addresses, and rewrite each other's decisions";
                Err(Failure::Refused(format!("kubernetes: {holder} serves this cluster: {why}")))
            }
            Err(error) => Err(Failure::Refused(format!("kubernetes: {error}"))),
        }
    }

    /// Leaves the cluster to others, so that the next `holdfast dev` need not wait.
    pub async fn release(&self, group: &str) {
        GroupLease::new(&self.client, group).release().await;
    }
}
