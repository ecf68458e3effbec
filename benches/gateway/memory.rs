//! The memory of an agent whose Node has 100 Pods: 50 with floating IPs, which are all replaced
//! once, and 50 of an Egress that the Node hosts.

use std::time::Duration;

use holdfast_e2e::lab::Lab;
use holdfast_e2e::lab::host::{MANY, SECOND, of_many};
use holdfast_e2e::lab::rollout::Rollout;

use crate::process_usage::read_memory_mib;

const NODE: u8 = 2;
const FLOATING_PODS: u32 = 50;
/// After the Pod IPs that the rollout uses.
const OTHER_PODS: std::ops::Range<u32> = 101..151;
/// The allocator returns freed memory after a delay.
const SETTLE_TIME: Duration = Duration::from_secs(15);

pub fn run(lab: &mut Lab, _is_quick: bool) -> Vec<(String, String)> {
    // tokio would start a worker for each core of a large server.
    lab.agent(NODE)
        .start(&[], &[("TOKIO_WORKER_THREADS", "64")]);
    lab.expect_sessions();
    let idle = describe_memory(lab);

    let names: Vec<String> = OTHER_PODS.map(|number| format!("other{number}")).collect();
    for (name, number) in names.iter().zip(OTHER_PODS) {
        lab.objects.create_pod(name, MANY, &[of_many(number)]);
    }
    lab.objects.create_egress("others", &names, SECOND);
    lab.replicas.move_to("others", &SECOND, NODE);
    Rollout::start(lab, FLOATING_PODS).replace_pods(lab);

    vec![
        ("An idle agent's memory".to_owned(), idle),
        (
            "The same with 100 Pods and 50 floating IPs".to_owned(),
            describe_memory(lab),
        ),
    ]
}

fn describe_memory(lab: &mut Lab) -> String {
    std::thread::sleep(SETTLE_TIME);

    let pid = lab.agent(NODE).process().id();
    let [resident, peak, anonymous] = ["VmRSS", "VmHWM", "RssAnon"]
        .map(|field| read_memory_mib(pid, field).expect("the agent runs"));
    format!(
        "{resident:.1} MiB, of which {anonymous:.1} MiB are heap and stacks; at most {peak:.1} MiB"
    )
}
