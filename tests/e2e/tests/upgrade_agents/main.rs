//! The agents of the last release with the replicas of this build, and the other way round.

use std::path::{Path, PathBuf};
use std::process::ExitCode;

use holdfast_e2e::case;
use holdfast_e2e::cluster::runtime::Runtime;
use holdfast_e2e::lab::Lab;
use holdfast_e2e::lab::flows::Flows;
use holdfast_e2e::lab::host::{MAIN, NODES, SELECTED};
use holdfast_e2e::lan::{self, Case, Suite};
use holdfast_e2e::tools::released;
use holdfast_test_support::binary;

fn main() -> ExitCode {
    let ipam: &[Case<Runtime>] = &[case!(async pods_keep_their_addresses_in_every_mix)];
    let gateway: &[Case<Lab>] = &[case!(egress_ips_keep_their_node_and_fail_over_in_every_mix)];
    lan::main(vec![Suite::new("ipam", ipam), Suite::new("gateway", gateway)])
}

/// The builds of the replicas and of the agents. These are an upgrade with the replicas first, and the way back. Then
/// comes an upgrade with the agents first.
fn mixes() -> impl Iterator<Item = (PathBuf, PathBuf)> {
    let build = |is_new| if is_new { binary() } else { released() };
    let (old, new) = (false, true);
    let steps = [(old, old), (new, old), (new, new), (new, old), (old, old), (old, new), (new, new)];
    steps.into_iter().map(move |(replicas, agents)| (build(replicas), build(agents)))
}

async fn pods_keep_their_addresses_in_every_mix(runtime: &mut Runtime) {
    let mut sandboxes: Vec<(String, String)> = Vec::new();
    for (pod, (replica, agent)) in mixes().enumerate() {
        // While the replica is down, the agent answers from the journal of its predecessor. So far, the plugin is also
        // the predecessor's.
        runtime.replica.stop();
        runtime.restart_agent(&agent, &[]).await;
        if let Some((container, address)) = sandboxes.last_mut() {
            let again = format!("{container}-again");
            assert_eq!(runtime.add(pod - 1, &again).as_ref(), Ok(&*address));
            runtime.del(pod - 1, &std::mem::replace(container, again));
        }
        runtime.restart_replica(&replica, &["--kubernetes=standalone"]);
        runtime.plugins = agent.with_file_name("");
        let container = format!("sandbox{pod}");
        let address = runtime.add(pod, &container).expect("the pool has room");
        assert!(sandboxes.iter().all(|(_, other)| *other != address), "{address} twice: {sandboxes:?}");
        sandboxes.push((container, address));
        runtime.settles_at(&sandboxes.iter().map(|(container, it)| (&**container, &**it)).collect::<Vec<_>>()).await;
    }
}

fn egress_ips_keep_their_node_and_fail_over_in_every_mix(lab: &mut Lab) {
    lab.main_egress_on(1);
    for (replicas, agents) in mixes() {
        let (flows, placed) = (Flows::to_partner(&SELECTED), lab.replicas.placements());
        replace_replicas(lab, &replicas);
        // Each agent takes over the fence and the lease that its predecessor has left in the kernel.
        for node in NODES {
            if lab.agent(node).binary != agents {
                lab.agent(node).binary.clone_from(&agents);
                lab.agent(node).terminate();
                lab.revive();
                lab.agent(node).expect_renewals(1);
            }
        }
        flows.expect_no_loss();
        assert_eq!(lab.replicas.placements(), placed);
        drop(flows);
        if replicas != agents {
            lab.agent(1).kill();
            lab.expect_takeover(1);
            lab.revive();
            lab.replicas.move_to("main", &MAIN, 1);
        }
    }
}

fn replace_replicas(lab: &mut Lab, build: &Path) {
    if lab.replicas.group.binary == build {
        return;
    }
    build.clone_into(&mut lab.replicas.group.binary);
    for at in 0..3 {
        let replica = lab.replicas.group.replicas[at].as_mut().expect("it runs");
        replica.terminate();
        assert_eq!(replica.end(), 0);
        lab.replicas.group.replicas[at] = None;
        lab.revive();
    }
}
