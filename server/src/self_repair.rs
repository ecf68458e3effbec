//! `--self-repair`: the leader replaces empty members, and on Kubernetes the volumes of deleted
//! Nodes.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use holdfast_bridge::report::Report;
use holdfast_bridge::self_repair::{Member, VolumeRepair};
use holdfast_raft::{MemberRepair, Node};

/// How long a member must be empty or unreachable. Safety does not depend on it. A Node's
/// replacement waits for it at most twice.
const GRACE: Duration = Duration::from_secs(15);
const ROUND_INTERVAL: Duration = Duration::from_secs(2);

/// Runs until it is dropped.
pub async fn run(node: Node, kubernetes: Option<(kube::Client, Arc<Report>)>) {
    let mut members = MemberRepair::new(node.clone(), GRACE);
    let mut volumes = kubernetes.map(|(client, report)| (VolumeRepair::new(client), report));

    loop {
        tokio::time::sleep(ROUND_INTERVAL).await;
        let round = members.run_round().await;

        let Some((volumes, report)) = &mut volumes else {
            continue;
        };
        if let Some((name, id)) = &round.replaced {
            volumes.record_replacement(name, *id).await;
        }

        let is_leader = || node.leads_now().is_some();
        let members = list_members(&node, &round.unreachable).await;
        volumes.repair_members(&members, &is_leader).await;

        // One warning for the cluster is enough.
        report.set_volume_warnings(if is_leader() || !node.has_leader() {
            volumes.warnings()
        } else {
            &[]
        });
    }
}

async fn list_members(node: &Node, unreachable: &[String]) -> Vec<Member> {
    let all = node.members().await;
    let names: BTreeSet<&String> = all.iter().map(|member| &member.id.name).collect();

    let describe = |name: &String| {
        // During a replacement, the namesake that is still a learner has no data of value.
        let mut namesakes: Vec<_> = all
            .iter()
            .filter(|member| member.id.name == *name)
            .collect();
        if namesakes.len() > 1 {
            namesakes.retain(|member| member.voter);
        }

        let mut member = Member::default();
        member.name.clone_from(name);
        member.is_unreachable = unreachable.contains(name);
        if let [only] = namesakes[..]
            && node.leads_now().is_some()
        {
            member.id = Some(only.id.node);
        }
        member
    };
    names.into_iter().map(describe).collect()
}
