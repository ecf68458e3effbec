//! What the CLI and the alert's metric say of floating IPs, against what the packets do.

use std::time::{Duration, Instant};

use holdfast_e2e::harness::Kind;
use holdfast_e2e::lab::Lab;
use holdfast_e2e::lab::floating::{
    FLOATING, HOMES, create_set, expect_working, list_inbound, read_hosted, schedule_pod,
    start_ordinal, start_pod,
};
use holdfast_e2e::lab::host::Host::{Neighbour, Node, Outside, Pod};
use holdfast_e2e::lab::host::{V4, V6, ip, of_pools};
use holdfast_e2e::lab::metrics::metric;
use holdfast_e2e::lab::objects::{POOLS, denies};
use holdfast_e2e::lab::wait::{until, until_within};
use serde_json::{Value, json};

/// Waits until the rows of a Pod are in these states, and returns them.
#[track_caller]
fn await_rows(lab: &Lab, pod: &str, states: &[&str]) -> Vec<Value> {
    let list_rows = || {
        let mut rows = lab.replicas.items("floating list");
        rows.retain(|row| row["pod"] == pod);
        rows
    };
    until(&format!("{pod} is {states:?}"), list_rows, |rows| {
        rows.iter().map(|row| &row["state"]).eq(states)
    })
}

/// Checks that every view of `db-0` has these rows, and that none names an Egress.
#[track_caller]
fn expect_agreement(lab: &Lab, node: &str, rows: &[Value]) {
    let node_get = format!("node get {node}");
    for command in [
        "explain db-0",
        "explain db",
        "reservation get db",
        &node_get,
    ] {
        let items = lab.replicas.items(command);
        let shown = items
            .iter()
            .filter_map(|item| item["floatingIps"].as_array())
            .flatten();
        assert!(shown.eq(rows), "{command}: {items:#?}");

        let text = lab.replicas.holdfast(command) + &json!(items).to_string();
        for name in ["(floating)", "floating:", "Egress Node:"] {
            assert!(!text.contains(name), "{command}: {text}");
        }
    }

    let failing = rows.iter().filter(|row| row["state"] != "Hosted");
    let status = lab.replicas.holdfast("status");
    for row in failing.clone() {
        let reason = row["reason"].as_str().expect("it has a reason");
        assert!(status.contains(reason), "{status}");
    }
    assert_eq!(status.contains("Pod default/db-0"), failing.count() > 0);
}

fn read_hosted_column(lab: &Lab) -> String {
    let table = lab.control_plane.kubectl(&["get", "reservation", "db"]);
    let table = table.expect(0).out;
    let last_cells = table.lines().filter_map(|line| line.rsplit(' ').next());
    last_cells.collect::<Vec<_>>().join(" ")
}

fn count_faults(lab: &Lab) -> u64 {
    let page = lab.replicas.metrics_of_leader();
    metric(&page, "holdfast_bridge_floating_ip_faults", "").expect("the leader has it")
}

pub fn every_view_shows_a_dead_ip(lab: &mut Lab) {
    create_set(lab);
    await_rows(lab, "db-0", &["Reserved", "Reserved"]);

    // Another host has the IPv4 address.
    let conflict = format!("{}/16 dev eth0", FLOATING[V4]);
    lab.change(
        Neighbour,
        &format!("ip address add {conflict}"),
        &format!("ip address delete {conflict}"),
    );
    start_ordinal(lab, HOMES[1]);
    until(
        "the Reservation names the other host",
        || read_hosted(lab),
        |hosted| denies(hosted, "02:88:00:00:00:05"),
    );

    let rows = await_rows(lab, "db-0", &["NotHosted", "Hosted"]);
    assert_eq!(rows[V4]["address"], FLOATING[V4].to_string());
    assert_eq!(rows[V4]["node"], "node2");
    expect_agreement(lab, "node2", &rows);
    assert_eq!(read_hosted_column(lab), "HOSTED False");
    list_inbound(Outside, HOMES[1])[V6].expect_source(Outside.addresses()[V6]);
    println!("{}", lab.replicas.holdfast("floating list"));
    println!("{}", lab.replicas.holdfast("explain db-0"));

    lab.undo_last_change();
    expect_working(lab, HOMES[1]);
    expect_agreement(lab, "node2", &await_rows(lab, "db-0", &["Hosted"; 2]));
    assert_eq!(read_hosted_column(lab), "HOSTED True");

    // This Pod is not in the ledger.
    lab.objects.delete(Kind::Pod, "db-0");
    let metadata =
        json!({"name": "db-0", "annotations": {"holdfast.dev/floating-ip-pools": "lost"}});
    schedule_pod(lab, HOMES[1], metadata);
    lab.objects.report_addresses("db-0", &HOMES[1].addresses());
    await_rows(lab, "db-0", &["Waiting", "Reserved", "Reserved"]);

    let explained = lab.replicas.holdfast("explain db-0");
    println!("{explained}");
    assert!(
        explained.contains("ExternalIPPool named lost"),
        "{explained}"
    );
    assert!(!explained.contains("(floating)"), "{explained}");
}

pub fn only_the_platforms_faults_count_for_the_alert(lab: &mut Lab) {
    create_set(lab);
    start_ordinal(lab, HOMES[0]);
    expect_working(lab, HOMES[0]);
    lab.objects.confine(&POOLS, Some("node1"));

    // All that a tenant can do: no sandbox, one family, no interface on the Node, an IP that is
    // taken, a missing pool, and a Node that the pool does not select.
    let annotations = json!({"holdfast.dev/floating-ip-pools": POOLS.join(",")});
    for name in ["unstarted", "elsewhere"] {
        schedule_pod(
            lab,
            HOMES[0],
            json!({"name": name, "annotations": annotations}),
        );
    }
    lab.objects
        .report_addresses("elsewhere", &[ip("10.249.9.9")]);
    lab.objects.delete(Kind::Pod, "pod1a");
    start_pod(lab, "rival", Pod(1, 'a'), POOLS, FLOATING);
    lab.objects.delete(Kind::Pod, "pod3b");
    start_pod(lab, "misspelt", Pod(3, 'b'), ["no", "pool"], of_pools(52));
    start_stray_ordinal(lab);

    for name in ["unstarted", "elsewhere", "stray-0"] {
        await_rows(lab, name, &["NotHosted"; 2]);
    }
    for name in ["rival", "misspelt"] {
        await_rows(lab, name, &["Waiting"]);
    }

    // The bridge of `node1` is the platform's. The tenant's IPs have failed for longer than this
    // one, so they would be counted first.
    lab.set_sysctl(Node(1), "bridge/bridge-nf-call-iptables", 0);
    let broken = Instant::now();
    let count = until_within(
        Duration::from_mins(2),
        "the broken IP counts",
        || count_faults(lab),
        |count| *count > 0,
    );
    assert_eq!(count, 1);
    assert!(broken.elapsed() >= Duration::from_mins(1));

    // A tenant can delete its Pod, but on a dead Node the eviction must not end the alert.
    let eviction = ["delete", "pod", "db-0", "--wait=false"];
    lab.control_plane.kubectl(&eviction).expect(0);
    until(
        "it stops counting",
        || count_faults(lab),
        |count| *count == 0,
    );
    lab.objects.set_ready(1, "Unknown");
    until_within(
        Duration::from_mins(2),
        "the evicted Pod's IP counts",
        || count_faults(lab),
        |count| *count == 1,
    );

    lab.undo_last_change();
    until("it works again", || count_faults(lab), |count| *count == 0);
}

/// Starts a StatefulSet's Pod on `node2`. Unlike other Pods, it gets its IPs on any Node.
fn start_stray_ordinal(lab: &Lab) {
    let annotations = json!({"holdfast.dev/floating-ip-pools": POOLS.join(",")});
    let mut set = holdfast_e2e::harness::set("default", "stray", 1, "");
    set["spec"]["template"]["metadata"]["annotations"] = annotations.clone();
    lab.objects.create(Kind::StatefulSet, &set);

    let uid = &lab.objects.get(Kind::StatefulSet, "stray")["metadata"]["uid"];
    let owner = json!({"apiVersion": "apps/v1", "kind": "StatefulSet", "name": "stray", "uid": uid, "controller": true});
    let metadata =
        json!({"name": "stray-0", "annotations": annotations, "ownerReferences": [owner]});
    schedule_pod(lab, HOMES[1], metadata);
    lab.objects
        .report_addresses("stray-0", &HOMES[1].addresses());
}
