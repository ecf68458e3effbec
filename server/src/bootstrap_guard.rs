//! Keeps an empty replica from bootstrapping a second ledger on a volume that has had one.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use holdfast_bridge::session::DataVolume;
use holdfast_raft::Node;

/// The objection of a replica until its first check ends.
pub const UNCHECKED: &str = "checking the Lease for a previous ledger";

const CHECK_INTERVAL: Duration = Duration::from_secs(2);

pub fn locate_volume(member: &str, data_dir: &Path) -> DataVolume {
    // The kubelet sets this in every container.
    if std::env::var_os("KUBERNETES_SERVICE_HOST").is_some() {
        DataVolume::in_pod(member)
    } else {
        DataVolume::on_machine(member, data_dir)
    }
}

/// Runs until the replica may bootstrap, or has a ledger.
pub async fn run(node: Node, client: kube::Client, volume: Arc<DataVolume>) {
    while node.read(|ledger| ledger.tables().clock().revision) == 0 {
        let objection = volume.find_bootstrap_objection(&client).await;
        let is_allowed = objection.is_none();
        node.set_bootstrap_objection(objection);
        if is_allowed {
            return;
        }
        tokio::time::sleep(CHECK_INTERVAL).await;
    }
}
