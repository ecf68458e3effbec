//! `holdfast floating list`, and the floating IPs of the Pods in manifests.

use std::path::Path;

use holdfast_api::{Client, v1};
use holdfast_test_support::{
    Dev, LocalCluster, Process, Ran, copied_examples, eventually, examples, manifests, run,
};
use serde_json::{Value, json};

use crate::bridged::Bridged;

/// The rows of a table, with one space between the cells.
fn list_rows(ran: Ran) -> Vec<String> {
    let rows = ran.expect(0).out;
    let squeeze = |row: &str| row.split_whitespace().collect::<Vec<_>>().join(" ");
    rows.lines().skip(1).map(squeeze).collect()
}

fn apply(cluster: &LocalCluster, path: &Path, options: &[&str]) -> Ran {
    let path = path.to_str().expect("text");
    cluster.holdfast(&[&["apply", "-f", path], options].concat())
}

fn build_pool(last: u8, selector: &Value) -> Value {
    json!({
        "apiVersion": "crd.antrea.io/v1beta1", "kind": "ExternalIPPool",
        "metadata": {"name": "lan", "uid": "lan", "annotations": {"holdfast.dev/floating": "true"}},
        "spec": {"ipRanges": [{"start": "10.0.0.1", "end": format!("10.0.0.{last}")}], "nodeSelector": selector},
    })
}

fn build_node() -> Value {
    json!({"apiVersion": "v1", "kind": "Node", "metadata": {"name": "n1", "uid": "n1"}})
}

fn build_pod(name: &str, uid: &str) -> Value {
    let annotations = json!({"holdfast.dev/floating-ip-pools": "lan"});
    json!({
        "apiVersion": "v1", "kind": "Pod",
        "metadata": {"namespace": "default", "name": name, "uid": uid, "annotations": annotations},
        "spec": {"nodeName": "n1", "containers": [{"name": "a", "image": "a"}]},
    })
}

fn write_list(items: &[Value]) -> tempfile::TempDir {
    manifests(&json!({"apiVersion": "v1", "kind": "List", "items": items}).to_string())
}

#[test]
fn the_examples_floating_ip_follows_its_pod() {
    let directory = copied_examples();
    let dev = Dev::start(directory.path());
    let mut watch = Process::start(&mut dev.client(&["floating", "list", "--watch"]));
    watch.line(|line| line.contains("172.18.200.11   worker-2"));

    let file = directory.path().join("70-floating-ips.yaml");
    let text = std::fs::read_to_string(&file).expect("reads");
    std::fs::write(
        &file,
        text.replace("nodeName: worker-2", "nodeName: gateway-1"),
    )
    .expect("writes");
    watch.line(|line| line.contains("172.18.200.11   gateway-1"));

    let both = [
        "bank/db-0 172.18.200.10 worker-1 lan Assigned -",
        "bank/db-1 172.18.200.11 gateway-1 lan Assigned -",
    ];
    for (filter, rows) in [
        ("-A", &both[..]),
        ("--namespace=bank", &both),
        ("--pool=lan", &both),
        ("--node=gateway-1", &both[1..]),
        ("--namespace=shop", &[]),
        ("--pool=uplink", &[]),
    ] {
        assert_eq!(
            list_rows(dev.holdfast(&["floating", "list", filter])),
            rows,
            "{filter}"
        );
    }
    let misspelt = dev
        .holdfast(&["floating", "list", "--node=gateway-9"])
        .expect(1);
    assert!(misspelt.err.contains("gateway-9"), "{misspelt:#?}");
}

#[test]
#[ignore = "slow: .ci/run runs it"]
fn every_view_has_the_rows_of_the_list() {
    let cluster = LocalCluster::start(1, &[]);
    let directory = copied_examples();
    let file = directory.path().join("70-floating-ips.yaml");
    let text = std::fs::read_to_string(&file).expect("reads");
    let confined = text.replace("nodeSelector: {}", "nodeSelector: {matchLabels: {a: b}}");
    std::fs::write(&file, confined.replace("replicas: 2", "replicas: 3")).expect("writes");
    apply(&cluster, directory.path(), &[]).expect(0);

    let read = |words: &str| {
        let words: Vec<&str> = words.split(' ').chain(["-o", "json"]).collect();
        cluster.holdfast(&words).expect(0).json()
    };
    let listed = read("floating list");
    let rows = listed["items"].as_array().expect("a list");
    let found: Vec<&Value> = rows.iter().map(|row| &row["state"]).collect();
    assert_eq!(found, ["NotHosted", "NotHosted", "Reserved"]);

    for (command, expected) in [
        ("explain bank/db", &rows[..]),
        ("reservation get bank/db", &rows[..]),
        ("explain db-1", &rows[1..2]),
        ("explain 172.18.200.11", &rows[1..2]),
        ("explain bank/db-2", &rows[2..]),
        ("explain node worker-1", &rows[..1]),
        ("node get worker-1", &rows[..1]),
    ] {
        let printed = read(command);
        let items = printed["items"].as_array().expect("a list").iter();
        let shown = items
            .filter_map(|item| item["floatingIps"].as_array())
            .flatten();
        assert!(shown.eq(expected), "{command}: {printed:#}");
    }
    assert_eq!(read("status")["failingFloatingIps"], json!(rows[..2]));

    let status = cluster.holdfast(&["status"]).expect(0);
    assert_eq!(
        status.line("floating IPs"),
        "floating IPs: 2 NotHosted, 1 Reserved"
    );
    assert!(status.line("  Pod bank/db-1").contains("nodeSelector"));
    let explained = cluster.holdfast(&["explain", "bank/db"]).expect(0).out;
    assert!(
        explained.contains("2 floating IPs do not work"),
        "{explained}"
    );
    let absent = cluster.holdfast(&["explain", "bank/db-2"]).expect(0);
    assert!(absent.line("Pod bank/db-2").contains("missing"));
}

#[test]
fn a_dry_run_has_the_results_of_the_real_one_and_pages_have_every_row() {
    let cluster = LocalCluster::start(1, &[]);
    let dry = apply(&cluster, &examples(), &["--dry-run", "-o", "json"]).expect(0);
    assert_eq!(list_rows(cluster.holdfast(&["floating", "list"])), [""; 0]);

    let real = apply(&cluster, &examples(), &["-o", "json"]).expect(0);
    assert_eq!(dry.json()["results"], real.json()["results"]);
    assert!(real.out.contains("bank/db-1"), "{real:#?}");

    let runtime = tokio::runtime::Runtime::new().expect("a runtime");
    let mut request = v1::ListFloatingIpsRequest::default();
    request.read.get_or_insert_default().page_size = 1;
    for (pod, is_last) in [("db-0", false), ("db-1", true)] {
        let page = runtime.block_on(async {
            let client = Client::new(&cluster.endpoints).expect("endpoints");
            client
                .list_floating_ips(request.clone())
                .await
                .expect("a page")
        });
        assert!(
            page.items.iter().map(|item| &item.pod).eq([pod]),
            "{page:?}"
        );
        assert_eq!(page.next_page_token.is_empty(), is_last);
        request.read.get_or_insert_default().page_token = page.next_page_token;
    }
}

#[test]
fn a_pod_gets_the_ip_of_one_that_the_same_files_replace() {
    let cluster = LocalCluster::start(1, &[]);
    let apply_pods = |pods: &[Value]| {
        let files = write_list(&[&[build_pool(1, &json!({})), build_node()], pods].concat());
        apply(&cluster, files.path(), &["--prune"])
    };

    for (name, uid) in [("a", "first"), ("a", "second"), ("b", "third")] {
        apply_pods(&[build_pod(name, uid)]).expect(0);
        assert_eq!(
            list_rows(cluster.holdfast(&["floating", "list"])),
            [format!("default/{name} 10.0.0.1 n1 lan Assigned -")]
        );
    }

    let full = apply_pods(&[build_pod("b", "third"), build_pod("c", "fourth")]).expect(1);
    assert!(full.err.contains("Pod default/c refused"), "{full:#?}");
    apply_pods(&[]).expect(0);
    assert_eq!(list_rows(cluster.holdfast(&["floating", "list"])), [""; 0]);
}

#[test]
fn a_pod_without_a_node_is_told_why_it_has_no_ip() {
    let cluster = LocalCluster::start(1, &[]);
    let mut pod = build_pod("a", "a");
    pod["spec"]["nodeName"] = Value::Null;

    let files = write_list(&[build_pool(1, &json!({})), pod]);
    let ran = apply(&cluster, files.path(), &[]).expect(0);
    assert!(
        ran.err.contains("Pod default/a has no spec.nodeName"),
        "{ran:#?}"
    );
}

#[test]
#[ignore = "slow: .ci/run runs it"]
fn the_leader_adds_the_pods_that_wait_and_why_an_ip_does_not_work() {
    let controller = Bridged::start();
    let default = json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": "default", "uid": "default"}});
    controller.store.put("namespaces", default);
    controller.store.put("nodes", build_node());
    controller
        .store
        .put("externalippools", build_pool(1, &json!({})));

    let await_row = |start: &str, words: &str| {
        let find_row = async || {
            let rows = list_rows(run(&mut controller.client(&["floating", "list"])));
            rows.into_iter()
                .find(|row| row.starts_with(start) && row.contains(words))
        };
        controller.runtime.block_on(eventually(start, find_row))
    };
    controller.store.put("pods", build_pod("a", "a"));
    await_row(
        "default/a 10.0.0.1 n1 lan NotHosted",
        "the Egress gateway is off",
    );
    controller.store.put("pods", build_pod("b", "b"));
    let waiting = await_row("default/b - n1 lan Waiting", "0 free");

    let explained = run(&mut controller.client(&["explain", "b"]));
    assert_eq!(list_rows(explained).last(), Some(&waiting));
}
