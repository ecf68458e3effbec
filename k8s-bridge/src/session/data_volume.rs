//! Tells a new installation from one whose disks are not mounted yet.
//!
//! Both have empty data directories. But each leader names its volume in the Lease, so an empty
//! replica that finds its own volume there has had a ledger. A reinstall has new PVCs.

use std::collections::BTreeMap;
use std::path::Path;

use holdfast_k8s_client::{or_absent, with_timeout};
use holdfast_k8s_preflight::group_lease::{Holder, NAME, NAMESPACE};
use k8s_openapi::api::coordination::v1::Lease;
use k8s_openapi::api::core::v1::PersistentVolumeClaim;
use kube::{Api, Client, ResourceExt};
use tokio::sync::OnceCell;
use tracing::debug;

use crate::self_repair::format_claim_name;

/// The annotation of the Lease with the volumes of its holder: a JSON object by member name.
pub(super) const VOLUMES_ANNOTATION: &str = "holdfast.dev/volumes";

/// Where a replica keeps its data.
#[derive(Debug)]
pub struct DataVolume {
    member: String,
    /// `None` in a Pod without a PVC, whose data is meant to go with it.
    identity: OnceCell<Option<String>>,
}

fn parse_volumes(lease: &Lease) -> BTreeMap<String, String> {
    let text = lease.annotations().get(VOLUMES_ANNOTATION);
    text.and_then(|text| serde_json::from_str(text).ok())
        .unwrap_or_default()
}

impl DataVolume {
    /// The PVC of a replica in the StatefulSet.
    pub fn in_pod(member: &str) -> DataVolume {
        DataVolume {
            member: member.to_owned(),
            identity: OnceCell::new(),
        }
    }

    /// A directory of this machine. Its path counts, not what is mounted there.
    pub fn on_machine(member: &str, data_dir: &Path) -> DataVolume {
        let host = hostname::get().unwrap_or_default();
        let path = std::path::absolute(data_dir).unwrap_or_else(|_| data_dir.to_owned());
        let identity = format!("{}:{}", host.display(), path.display());
        DataVolume {
            member: member.to_owned(),
            identity: OnceCell::from(Some(identity)),
        }
    }

    async fn identify(&self, client: &Client) -> Result<Option<&String>, kube::Error> {
        let read = async || {
            let name = format_claim_name(&self.member);
            let claims = Api::<PersistentVolumeClaim>::default_namespaced(client.clone());
            let claim = or_absent::<PersistentVolumeClaim, _>(claims.get(&name).await, &(), &name)?;
            Ok::<_, kube::Error>(
                claim
                    .ok()
                    .and_then(|claim| claim.uid())
                    .map(|uid| format!("PVC {name} (UID {uid})")),
            )
        };
        Ok(self.identity.get_or_try_init(read).await?.as_ref())
    }

    /// Adds this volume to a Lease that is about to be written. The next renewal retries a failure.
    pub(super) async fn record_in(&self, client: &Client, lease: &mut Lease) {
        match self.identify(client).await {
            Ok(Some(identity)) => {
                let mut volumes = parse_volumes(lease);
                volumes.insert(self.member.clone(), identity.clone());
                lease.annotations_mut().insert(
                    VOLUMES_ANNOTATION.to_owned(),
                    serde_json::json!(volumes).to_string(),
                );
            }
            Ok(None) => {}
            Err(error) => debug!(%error, "cannot read this replica's PVC"),
        }
    }

    /// Why this replica, which is empty, must not help to bootstrap a Raft cluster now.
    pub async fn find_bootstrap_objection(&self, client: &Client) -> Option<String> {
        match with_timeout(self.find_previous_cluster(client)).await {
            Ok(previous) => previous.map(|(cluster, volume)| format!(
                "{volume} is empty, but had the ledger of Raft cluster {cluster}: mount the disks, and restart the \
                 replicas; if the data is lost, restore a snapshot, or allow a new ledger with `kubectl -n \
                 {NAMESPACE} delete lease {NAME}`"
            )),
            Err(error) => Some(format!("cannot check the Lease {NAMESPACE}/{NAME} for a previous ledger: {error}")),
        }
    }

    async fn find_previous_cluster(
        &self,
        client: &Client,
    ) -> Result<Option<(String, String)>, kube::Error> {
        let leases = Api::<Lease>::namespaced(client.clone(), NAMESPACE);
        let lease = or_absent::<Lease, _>(leases.get(NAME).await, &(), NAME)?.unwrap_or_default();
        let Some((holder, recorded)) =
            Holder::from_lease(&lease).zip(parse_volumes(&lease).remove(&self.member))
        else {
            return Ok(None);
        };

        let is_same = self.identify(client).await? == Some(&recorded);
        Ok(is_same.then_some((holder.cluster, recorded)))
    }
}
