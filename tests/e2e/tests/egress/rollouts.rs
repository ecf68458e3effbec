//! Rollouts are routine, so they must not teach an operator to ignore warnings.

use holdfast_e2e::harness::Kind;
use holdfast_e2e::lab::Lab;
use holdfast_e2e::lab::floating::{
    HOMES, create_set, expect_working, read_hosted, schedule_ordinal, start_flows, start_ordinal,
};
use holdfast_e2e::lab::host::Host::Node;
use holdfast_e2e::lab::host::NODES;
use holdfast_e2e::lab::wait::until;

/// What the lab's own setup earns at each start: it has no TLS, and keeps its data in memory.
const OF_THE_LAB: [&str; 2] = ["TLS is off", "can erase the data directory"];

/// Remembers how much of each log has been checked.
struct LogReader {
    lines_read: Vec<usize>,
}

impl LogReader {
    fn skip_to_end(lab: &mut Lab) -> LogReader {
        let lines_read = read_logs(lab).iter().map(|(_, log)| log.len()).collect();
        LogReader { lines_read }
    }

    /// The warnings and errors since the last call, each with `step` and its process.
    fn take_warnings(&mut self, lab: &mut Lab, step: &str) -> Vec<String> {
        let mut warnings = Vec::new();
        for ((process, log), read) in read_logs(lab).iter().zip(&mut self.lines_read) {
            for line in &log[*read..] {
                let is_warning = line.contains("WARN") || line.contains("ERROR");
                if is_warning && !OF_THE_LAB.iter().any(|text| line.contains(text)) {
                    warnings.push(format!("{step}: {process}: {line}"));
                }
            }
            *read = log.len();
        }
        warnings
    }
}

fn read_logs(lab: &mut Lab) -> Vec<(String, Vec<String>)> {
    let mut logs = Vec::new();
    for replica in 0..3 {
        logs.push((format!("replica {replica}"), lab.replicas.log(replica)));
    }
    for node in NODES {
        logs.push((format!("agent {node}"), lab.agent(node).log()));
    }
    logs
}

pub fn a_healthy_cluster_logs_no_warning(lab: &mut Lab) {
    let [first_home, home] = HOMES;
    let set_hairpin = "bridge link set dev pod1b hairpin";
    lab.change(
        Node(1),
        &format!("{set_hairpin} on"),
        &format!("{set_hairpin} off"),
    );
    lab.main_egress_on(2);
    lab.agent(2).expect_renewals(2);
    let mut reader = LogReader::skip_to_end(lab);

    create_set(lab);
    start_ordinal(lab, first_home);
    expect_working(lab, first_home);

    // A Pod that stops leaves its connections in conntrack.
    let flows = start_flows(first_home);
    flows.expect_answers();
    lab.objects.delete(Kind::Pod, "db-0");
    until(
        "the IPs have no Pod",
        || read_hosted(lab),
        |hosted| hosted["status"] != "True",
    );
    lab.agent(1).expect_renewals(2);
    drop(flows);

    // A kubelet takes a while to create the sandbox.
    schedule_ordinal(lab, first_home);
    lab.agent(1).expect_renewals(2);
    lab.objects
        .report_addresses("db-0", &first_home.addresses());
    expect_working(lab, first_home);

    // The next Pod follows at once, on another Node.
    let flows = start_flows(first_home);
    flows.expect_answers();
    lab.objects.delete(Kind::Pod, "db-0");
    start_ordinal(lab, home);
    expect_working(lab, home);
    drop(flows);
    let flows = start_flows(home);
    flows.expect_answers();
    let mut warnings = reader.take_warnings(lab, "Pods");

    // The leader goes last, so that it sees the others restart.
    let leader = lab.replicas.group.leader();
    for replica in (1..=3).map(|step| (leader + step) % 3) {
        lab.replicas.terminate(replica);
        lab.revive();
    }
    expect_working(lab, home);
    warnings.extend(reader.take_warnings(lab, "replicas"));

    for node in NODES {
        lab.agent(node).terminate();
        lab.revive();
    }
    expect_working(lab, home);
    lab.agent(2).expect_renewals(2);
    warnings.extend(reader.take_warnings(lab, "agents"));

    assert!(warnings.is_empty(), "{}", warnings.join("\n"));
}
