//! `holdfast watch`, and lists with `--watch`.

use holdfast_test_support::{Dev, Process, examples};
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
    all.line(|line| line.contains("Egress lab-tests declared"));
    let mut web = Process::start(&mut dev.client(&["watch", "--after", "0", "--egress", "web"]));
    web.line(|line| line.contains("Egress web declared"));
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
