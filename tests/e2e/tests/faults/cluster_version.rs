//! The log entry with which a new Raft cluster raises its cluster version.

use holdfast_e2e::fault_cluster::FaultCluster;
use holdfast_statemachine::rules::NEWEST;
use holdfast_test_support::eventually;

/// Waits for that entry, after which an idle cluster's log and revision no longer change. All
/// members must run.
pub(crate) async fn until_raised(group: &FaultCluster) {
    eventually("the cluster version is raised", async || {
        let all = group.quiescent().await;
        all.iter()
            .all(|status| {
                status
                    .rules
                    .as_ref()
                    .is_some_and(|it| it.in_force == NEWEST)
            })
            .then_some(())
    })
    .await;
}
