//! Checks and releases the controller Lease for `holdfast dev --kubernetes`.

use holdfast_bridge::session::group_lease::{self, GroupLease};
use holdfast_server::kubeconfig::Kubeconfig;

use crate::commands::eprint_line;
use crate::failure::Failure;

/// The cluster of the current kubeconfig.
pub struct Cluster {
    client: kube::Client,
}

impl Cluster {
    /// Connects, and fails if another controller serves the cluster. The Lease of a killed
    /// controller lasts for 30 s.
    pub async fn connect_if_lease_is_free() -> Result<Cluster, Failure> {
        let client = Kubeconfig::default().client().await?;
        let is_served = group_lease::serving(&client, |holder| {
            eprint_line(format_args!(
                "{holder} holds the Lease; waiting up to 30 s to see if it is still running"
            ));
        });
        match is_served.await {
            Ok(None) => Ok(Cluster { client }),
            Ok(Some(holder)) => {
                let why = "two controllers would allocate duplicate IPs and overwrite each other's status";
                Err(Failure::Refused(format!(
                    "kubernetes: {holder} serves this cluster: {why}"
                )))
            }
            Err(error) => Err(Failure::Refused(format!("kubernetes: {error}"))),
        }
    }

    /// Releases the Lease, so that the next `holdfast dev` need not wait.
    pub async fn release_lease(&self, group: &str) {
        GroupLease::new(&self.client, group).release().await;
    }
}
