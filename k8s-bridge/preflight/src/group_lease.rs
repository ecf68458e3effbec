//! Finds the Holdfast installation that manages a Kubernetes cluster, by the Lease that its bridge
//! renews.

use std::time::Duration;

use holdfast_k8s_client::{or_absent, with_timeout};
use k8s_openapi::api::coordination::v1::Lease;
use kube::{Api, Client, ResourceExt};
use tokio::time::{Instant, sleep};

/// The Lease's name.
pub const NAME: &str = "holdfast";
/// The Lease's Namespace. It is the same for Raft clusters in all Namespaces, and for those outside
/// the Kubernetes cluster. It always exists, and tenants cannot write to it.
pub const NAMESPACE: &str = "kube-system";
/// A Raft cluster is gone if it has not renewed the Lease for this long.
pub const DURATION: Duration = Duration::from_secs(30);
/// The annotation that says which replica renews the Lease.
pub const REPLICA_ANNOTATION: &str = "holdfast.dev/replica";
/// The interval between two reads of the Lease.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// A Raft cluster that holds the Lease.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Holder {
    /// The Raft cluster's id.
    pub cluster: String,
    /// The replica that renews the Lease, and its Namespace.
    pub replica: String,
    /// The Lease's `acquireTime`.
    pub since: String,
}

impl std::fmt::Display for Holder {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(
            f,
            "Raft cluster {} ({}, since {})",
            self.cluster, self.replica, self.since
        )
    }
}

impl Holder {
    /// The Raft cluster that this Lease names. `None` if it was given up.
    pub fn from_lease(lease: &Lease) -> Option<Holder> {
        let spec = lease.spec.as_ref()?;
        let cluster = spec
            .holder_identity
            .clone()
            .filter(|holder| !holder.is_empty())?;
        let replica = lease
            .annotations()
            .get(REPLICA_ANNOTATION)
            .cloned()
            .unwrap_or_else(|| "unknown replica".to_owned());
        let since = spec
            .acquire_time
            .as_ref()
            .map_or_else(|| "?".to_owned(), |at| at.0.to_string());
        Some(Holder {
            cluster,
            replica,
            since,
        })
    }
}

/// The Raft cluster that serves this Kubernetes API, if there is one. If a Lease names a Raft
/// cluster, this looks until the Raft cluster renews it, or until it counts as gone. `looking` is
/// called with that Raft cluster first.
pub async fn serving(
    client: &Client,
    looking: impl FnOnce(&Holder),
) -> Result<Option<Holder>, String> {
    let leases = Api::<Lease>::namespaced(client.clone(), NAMESPACE);
    let read = async || -> Result<Option<(Holder, Option<String>)>, kube::Error> {
        let found = or_absent::<Lease, _>(leases.get(NAME).await, &(), NAME)?;
        Ok(found
            .ok()
            .and_then(|lease| Some((Holder::from_lease(&lease)?, lease.resource_version()))))
    };
    let Some((holder, first)) = with_timeout(read())
        .await
        .map_err(|error| error.to_string())?
    else {
        return Ok(None);
    };
    looking(&holder);
    let seen = Instant::now();
    while seen.elapsed() < DURATION {
        sleep(POLL_INTERVAL).await;
        match with_timeout(read())
            .await
            .map_err(|error| error.to_string())?
        {
            None => return Ok(None),
            Some((holder, version)) if version != first => return Ok(Some(holder)),
            Some(_) => {}
        }
    }
    Ok(None)
}
