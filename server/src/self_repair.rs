//! `--self-repair`: the leader replaces empty members, and on Kubernetes the volumes of deleted
//! Nodes.

use std::time::Duration;

use holdfast_bridge::self_repair::VolumeRepair;
use holdfast_raft::{MemberRepair, Node};

/// How long a member must be empty or unreachable. Safety does not depend on it. A Node's
/// replacement waits for it at most twice.
const GRACE: Duration = Duration::from_secs(15);
const ROUND_INTERVAL: Duration = Duration::from_secs(2);

/// Runs until it is dropped, and does nothing on a follower.
pub async fn run(node: Node, client: Option<kube::Client>) {
    let mut members = MemberRepair::new(node.clone(), GRACE);
    let mut volumes = client.map(VolumeRepair::new);

    loop {
        tokio::time::sleep(ROUND_INTERVAL).await;
        let round = members.run_round().await;

        let Some(volumes) = &mut volumes else {
            continue;
        };
        if let Some((name, id)) = &round.replaced {
            volumes.record_replacement(name, *id).await;
        }
        volumes
            .run_round(&round.unreachable, &|| node.leads_now().is_some())
            .await;
    }
}
