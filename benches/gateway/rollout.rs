//! What a rollout of Pods with floating IPs costs a Node that has none of them.
//!
//! The bystanders have kube-proxy's chains and a busy conntrack table. With `--reference`, one of the
//! two runs that agent, so both builds see the same rollout.

use std::path::Path;
use std::time::{Duration, Instant};

use holdfast_e2e::lab::Lab;
use holdfast_e2e::lab::host::Host;
use holdfast_e2e::lab::nftables::{add_services, generation, time_iptables_save};
use holdfast_e2e::lab::rollout::Rollout;
use holdfast_e2e::lab::wait::until_within;

use crate::process_usage::read_cpu_time;

const SERVICES: usize = 5_000;
const FLOWS: u16 = 50_000;
const REFERENCE_NODE: u8 = 3;
const NODE: u8 = 4;
/// The dump begins in the middle of the rollout's first burst.
const SAVE_DELAY: Duration = Duration::from_secs(1);

pub fn run(lab: &mut Lab, is_quick: bool, reference: Option<&Path>) -> Vec<(String, String)> {
    let pods = if is_quick { 20 } else { 200 };
    let mut nodes = vec![(NODE, "this build")];
    if let Some(binary) = reference {
        nodes.push((REFERENCE_NODE, "the reference"));
        binary.clone_into(&mut lab.agent(REFERENCE_NODE).binary);
        lab.agent(REFERENCE_NODE).terminate();
        lab.revive();
    }

    let rollout = Rollout::start(lab, pods);
    for (node, _) in &nodes {
        add_services(lab, *node, SERVICES);
        fill_conntrack(lab, *node);
    }
    let before: Vec<_> = nodes
        .iter()
        .map(|(node, _)| read_usage(lab, *node))
        .collect();

    let began = Instant::now();
    let saves: Vec<Duration> = std::thread::scope(|scope| {
        let time_save = |node: u8| {
            std::thread::sleep(SAVE_DELAY);
            time_iptables_save(node, SERVICES)
        };
        let savers: Vec<_> = nodes
            .iter()
            .map(|(node, _)| scope.spawn(move || time_save(*node)))
            .collect();
        rollout.replace_pods(lab);

        let savers = savers.into_iter();
        savers.map(|saver| saver.join().expect("it ends")).collect()
    });
    until_within(
        Duration::from_mins(1),
        "the bystander has the last Pod",
        || rollout.is_mapped_on(NODE),
        |is_mapped| *is_mapped,
    );

    let took = began.elapsed();
    let mut rows = Vec::new();
    for (((node, build), before), save) in nodes.into_iter().zip(before).zip(saves) {
        let after = read_usage(lab, node);
        rows.push((
            format!("A bystander of {build}, while {pods} Pods with floating IPs are replaced in {took:.0?}"),
            format!(
                "{:.1?} of the agent's CPU, {} transactions, `iptables-save` in {save:.1?}",
                after.0.saturating_sub(before.0),
                after.1 - before.1
            ),
        ));
    }

    if reference.is_some() {
        lab.agent(REFERENCE_NODE).binary = holdfast_test_support::binary();
        lab.agent(REFERENCE_NODE).terminate();
    }
    rows
}

/// The agent's CPU time, and the Node's count of nftables transactions.
fn read_usage(lab: &mut Lab, node: u8) -> (Duration, u32) {
    let cpu = read_cpu_time(lab.agent(node).process().id()).expect("the agent runs");
    (cpu, generation(node))
}

fn fill_conntrack(lab: &mut Lab, node: u8) {
    let timeout = "/proc/sys/net/netfilter/nf_conntrack_udp_timeout";
    lab.change(
        Host::Node(node),
        &format!("echo 200 > {timeout}"),
        &format!("echo 30 > {timeout}"),
    );

    Host::Node(node).enter(|| {
        let socket = std::net::UdpSocket::bind("127.0.0.1:0").expect("a socket");
        for port in 10_000..10_000 + FLOWS {
            socket
                .send_to(&[0], ("127.0.1.1", port))
                .expect("it has a route");
        }
    });
}
