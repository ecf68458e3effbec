//! A floating IP: how soon it answers after its Pod has moved, how soon the Pod's readiness gate is
//! true, and its TCP throughput.
//!
//! The references for the throughput are two Pods with the same kind of link behind the CNI's
//! masquerade: one on the same Node, and one on a Node without an agent. All take short turns.

use std::net::IpAddr;
use std::time::{Duration, Instant};

use holdfast_e2e::harness::{self, Kind};
use holdfast_e2e::lab::Lab;
use holdfast_e2e::lab::host::{Host, V4, of_pools};
use holdfast_e2e::lab::objects::POOLS;
use holdfast_e2e::lab::route::{Connection, PORT, Route};
use holdfast_e2e::lab::wait::as_soon_as;
use serde_json::{Value, json};

use crate::throughput::{SERVER, add_bare_nodes, measure_gigabits, median};

const GATE: &str = "holdfast.dev/floating-ip";
const FLOATING: IpAddr = of_pools(50)[V4];
/// The Pod alternates between these Nodes, in the namespace of their Pod `b`.
const HOMES: [u8; 2] = [1, 2];
/// Where it is after an even number of starts.
const POD: Host = Host::Pod(HOMES[1], 'b');
/// Each Pod with the number of its Node.
const REFERENCES: [(Host, u8, &str); 2] = [
    (Host::Pod(2, 'a'), 2, "on the same Node"),
    (Host::Pod(6, 'b'), 6, "on a Node without an agent"),
];

pub fn run(lab: &mut Lab, is_quick: bool) -> Vec<(String, String)> {
    let (starts, turns) = if is_quick { (4, 5) } else { (20, 75) };
    add_bare_nodes();
    create_set(lab);

    let mut rows = measure_starts(lab, starts).to_vec();
    Route::new(POD, SERVER, V4).expect_source(FLOATING);

    let outbound = || measure_upload(connect_from(POD, FLOATING));
    rows.extend(compare_rates("out of", turns, outbound, measure_upload));

    // Nothing can connect to a masqueraded Pod, so the references download.
    let route = Route::new(SERVER, POD, V4).dialling(FLOATING, PORT);
    let inbound = || measure_upload(route.connect());
    rows.extend(compare_rates("into", turns, inbound, measure_download));
    rows
}

fn build_annotations() -> Value {
    json!({"holdfast.dev/floating-ip-pools": POOLS[V4], "ipam.antrea.io/pod-ips": FLOATING})
}

/// Creates the StatefulSet `db`, and frees the addresses for its Pod.
fn create_set(lab: &Lab) {
    for node in HOMES {
        lab.objects
            .delete(Kind::Pod, &Host::Pod(node, 'b').to_string());
    }

    let opt_in = json!({"metadata": {"annotations": {"holdfast.dev/floating": "true"}}});
    lab.objects.patch(Kind::ExternalIpPool, POOLS[V4], &opt_in);

    let mut set = harness::set("default", "db", 1, "");
    set["spec"]["template"]["metadata"]["annotations"] = build_annotations();
    lab.objects.create(Kind::StatefulSet, &set);
}

fn schedule_pod(lab: &Lab, node: u8) {
    let set = lab.objects.get(Kind::StatefulSet, "db");
    let owner = json!({
        "apiVersion": "apps/v1", "kind": "StatefulSet", "name": "db",
        "uid": set["metadata"]["uid"], "controller": true,
    });
    let metadata = json!({
        "namespace": "default", "name": "db-0", "labels": {"app": "db"},
        "annotations": build_annotations(), "ownerReferences": [owner],
    });
    let spec = json!({
        "nodeName": Host::Node(node).to_string(),
        "readinessGates": [{"conditionType": GATE}],
        "containers": [{"name": "only", "image": "none"}],
    });
    lab.objects
        .create(Kind::Pod, &json!({"metadata": metadata, "spec": spec}));
}

/// The status follows the deletion and the scheduling at once, so each time includes the IP's move.
/// A real kubelet would give that a head start.
fn measure_starts(lab: &Lab, starts: usize) -> [(String, String); 2] {
    let mut times = Vec::new();
    for node in HOMES.into_iter().cycle().take(starts) {
        if !times.is_empty() {
            lab.objects.delete(Kind::Pod, "db-0");
        }
        schedule_pod(lab, node);
        times.push(measure_start(lab, Host::Pod(node, 'b')));
    }

    let (answers, gates) = times.into_iter().unzip();
    [
        describe_times("its floating IP answers", answers),
        describe_times("its readiness gate is true", gates),
    ]
}

fn describe_times(event: &str, mut times: Vec<Duration>) -> (String, String) {
    let starts = times.len();
    times.sort_unstable();
    (
        format!("From a Pod's `status.podIP` until {event} ({starts} Pods)"),
        format!(
            "p50 {} ms, at worst {} ms",
            times[starts / 2].as_millis(),
            times[starts - 1].as_millis()
        ),
    )
}

/// Writes the Pod's status, and sends datagrams from behind the router until one comes back.
/// Returns the time until then, and that until the gate is true as well.
fn measure_start(lab: &Lab, pod: Host) -> (Duration, Duration) {
    let route = Route::new(Host::Outside, pod, V4);
    let [client, server] = route.udp_sockets(PORT).expect("the port is free");
    client.connect((FLOATING, PORT)).expect("it has a route");
    for socket in [&client, &server] {
        socket.set_nonblocking(true).expect("Linux has it");
    }

    let began = Instant::now();
    lab.objects.report_addresses("db-0", &[route.listens]);
    as_soon_as("the floating IP answers", || {
        // Until then, an ICMP error may fail any call.
        drop(client.send(&[0]));
        if let Ok((_, source)) = server.recv_from(&mut [0]) {
            drop(server.send_to(&[0], source));
        }
        client.recv(&mut [0]).is_ok()
    });
    let answered = began.elapsed();

    // Asking the API server any sooner would take CPU from the move.
    as_soon_as("the gate is true", || is_gate_true(lab));
    (answered, began.elapsed())
}

fn is_gate_true(lab: &Lab) -> bool {
    let pod = lab.objects.get(Kind::Pod, "db-0");
    let mut conditions = pod["status"]["conditions"].as_array().into_iter().flatten();
    conditions.any(|condition| condition["type"] == GATE && condition["status"] == "True")
}

/// Returns a row for each reference.
fn compare_rates(
    direction: &str,
    turns: usize,
    measure_floating: impl Fn() -> f64,
    measure_reference: fn(Connection) -> f64,
) -> [(String, String); 2] {
    let mut rates = Vec::new();
    for _ in 0..turns {
        let references = REFERENCES.map(|(pod, node, _)| {
            measure_reference(connect_from(pod, Host::Node(node).addresses()[V4]))
        });
        rates.push((measure_floating(), references));
    }

    let floating = median(rates.iter().map(|(own, _)| *own));
    [0_usize, 1].map(|at| {
        let (_, _, place) = REFERENCES[at];
        let plain = median(rates.iter().map(|(_, others)| others[at]));
        let ratio = median(rates.iter().map(|(own, others)| own / others[at]));
        (
            format!("TCP throughput {direction} a floating IP ÷ a masqueraded Pod {place}"),
            format!("{ratio:.2} ({floating:.1} and {plain:.1} Gbit/s)"),
        )
    })
}

fn connect_from(pod: Host, source: IpAddr) -> Connection {
    let connection = Route::new(pod, SERVER, V4).connect();
    assert_eq!(connection.source, source, "it took another path");
    connection
}

fn measure_upload(connection: Connection) -> f64 {
    measure_gigabits(connection.client, connection.server)
}

fn measure_download(connection: Connection) -> f64 {
    measure_gigabits(connection.server, connection.client)
}
