//! `holdfast watch`, and lists with `--watch`.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use holdfast_test_support::{Dev, Process, copied_examples, eventually, examples};
use serde_json::Value;

fn changes(dev: &Dev, after: u64, limit: u64) -> Vec<Value> {
    let after = after.to_string();
    let limit = limit.to_string();
    let ran = dev
        .holdfast(&["watch", "--after", &after, "--limit", &limit, "-o", "json"])
        .expect(0);
    ran.out
        .lines()
        .map(|line| serde_json::from_str(line).expect("a line of JSON"))
        .collect()
}

#[test]
fn a_watch_that_is_resumed_has_no_gap_and_repeats_nothing() {
    let dev = Dev::start(&examples());
    let whole = changes(&dev, 0, 30);
    let revisions: Vec<u64> = whole
        .iter()
        .filter_map(|change| change["revision"].as_u64())
        .collect();
    assert_eq!(revisions, (1..=30).collect::<Vec<_>>());
    let mut parts = changes(&dev, 0, 11);
    parts.extend(changes(&dev, 11, 19));
    assert_eq!(parts, whole);
}

#[test]
fn a_watch_shows_causes_and_applies_its_filter() {
    let dev = Dev::start(&examples());
    let mut all = Process::start(&mut dev.client(&["watch", "--after", "0"]));
    all.line(|line| line.contains("Egress lab-tests applied"));
    let mut web = Process::start(&mut dev.client(&["watch", "--after", "0", "--egress", "web"]));
    web.line(|line| line.contains("Egress web applied"));
    dev.holdfast(&["drain", "gateway-2", "--force"]).expect(0);
    dev.holdfast(&["drain", "gateway-1", "--force"]).expect(0);
    all.line(|line| {
        line.contains("Node gateway-2 drained") && line.ends_with("[Drain gateway-2 by api]")
    });
    all.line(|line| {
        line.contains("Egress web: 203.0.113.17") && line.contains("its Node is drained")
    });
    web.line(|line| line.contains("203.0.113.17") && line.contains("its Node is drained"));
    assert!(
        web.seen().iter().all(|line| line.contains("web")),
        "{:#?}",
        web.seen()
    );
}

#[test]
fn a_watched_list_prints_the_rows_that_change() {
    let dev = Dev::start(&examples());
    let mut list = Process::start(&mut dev.client(&["egress", "list", "--watch"]));
    let line = list.line(|line| line.starts_with("web "));
    let from = if line.contains("gateway-1") {
        "gateway-1"
    } else {
        "gateway-2"
    };
    dev.holdfast(&["drain", from, "--force"]).expect(0);
    list.line(|line| line.starts_with("web ") && !line.contains(from));
}

/// The example's Pod `db-1` moves to another Node, and its Egresses go.
fn edit_examples(directory: &Path) {
    let file = directory.join("70-floating-ips.yaml");
    let text = std::fs::read_to_string(&file).expect("reads");
    let moved = text.replace("nodeName: worker-2", "nodeName: gateway-1");
    std::fs::write(&file, moved).expect("writes");
    std::fs::remove_file(directory.join("60-egresses.yaml")).expect("it exists");
}

#[tokio::test]
async fn a_replayed_json_watch_gives_the_list() {
    let directory = copied_examples();
    let dev = Dev::start(directory.path());
    let mut watches = ["egress", "floating", "grant", "node", "pool", "reservation"].map(|noun| {
        let mut watch = Process::start(&mut dev.client(&[noun, "list", "--watch", "-o", "json"]));
        watch.line(|line| line.contains("present"));
        (noun, watch)
    });

    edit_examples(directory.path());
    watches[0].1.line(|line| line.contains("gone"));
    watches[1].1.line(|line| line.contains("gateway-1"));

    for (noun, mut watch) in watches {
        eventually(noun, async || {
            let mut replayed = BTreeMap::new();
            for line in watch.output() {
                let event: Value = serde_json::from_str(line).expect("a line of JSON");
                let item = (event["change"] != "gone").then(|| event["item"].to_string());
                replayed.insert(event["name"].to_string(), item);
            }
            let replayed: BTreeSet<_> = replayed.into_values().flatten().collect();

            let list = dev.holdfast(&[noun, "list", "-o", "json"]).expect(0).json();
            let items = list["items"].as_array().expect("a list");
            (replayed == items.iter().map(Value::to_string).collect()).then_some(())
        })
        .await;
    }
}

#[test]
fn the_watch_and_the_history_name_a_floating_ip_with_its_pod_and_node() {
    let directory = copied_examples();
    let dev = Dev::start(directory.path());
    let mut watch = Process::start(&mut dev.client(&["watch", "--after", "0"]));

    edit_examples(directory.path());
    for change in ["removed from Node worker-2", "assigned to Node gateway-1"] {
        let text = format!("Pod bank/db-1: floating IP 172.18.200.11 {change}");
        watch.line(|line| line.contains(&text));
    }

    let both = ["gateway-1 true", "worker-2 false"];
    for (of, expected) in [
        ("172.18.200.11", &both[..]),
        ("--pod=bank/db-1", &both),
        ("--node=worker-2", &both[1..]),
    ] {
        let history = dev
            .holdfast(&["history", of, "-o", "json"])
            .expect(0)
            .json();
        let items = history["items"].as_array().expect("a list").iter();
        let found: Vec<_> = items
            .filter(|it| it["pod"] == "bank/db-1" && it["address"] == "172.18.200.11")
            .map(|it| {
                format!(
                    "{} {}",
                    it["node"].as_str().expect("text"),
                    it["to"].is_null()
                )
            })
            .collect();
        assert_eq!(found, expected, "{of}");
    }
}
