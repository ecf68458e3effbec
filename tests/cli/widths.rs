//! The main views fit 120 columns, also with long names and IPv6.

use std::process::{Command, Stdio};

use holdfast_test_support::{Dev, binary, examples, manifests, run};
use serde_json::json;

const COLUMNS: usize = 120;
const NODE: &str = "ip-10-20-130-41.eu-west-1.compute.internal";
const IP: &str = "2001:db8:1234:5678::2";

#[track_caller]
fn assert_fits(text: &str) {
    let widest = text.lines().map(|line| line.chars().count()).max();
    assert!(widest.is_some_and(|width| width <= COLUMNS), "\n{text}");
}

fn show(dev: &Dev, line: &str) -> String {
    let words: Vec<&str> = line.split(' ').collect();
    dev.holdfast(&words).expect(0).out
}

/// Like `show`, it returns only the standard output.
fn show_in_terminal(dev: &Dev, line: &str) -> String {
    let script = format!("stty cols {COLUMNS} rows 40 && \"$BINARY\" {line} 2>/dev/null");
    let ran = run(Command::new("script")
        .args(["--quiet", "--return", "--command", &script, "/dev/null"])
        .env("BINARY", binary())
        .env("HOLDFAST_ENDPOINTS", dev.endpoints.join(","))
        .stdin(Stdio::null()));
    ran.expect(0).out
}

#[test]
fn the_views_of_the_example_fit_and_wide_has_the_other_columns() {
    let dev = Dev::start(&examples());
    for line in [
        "floating list",
        "egress list",
        "node list",
        "reservation get cache/redis",
        "explain 172.18.200.11",
        "explain 10.20.0.17",
        "pool map pods-v6",
    ] {
        assert_fits(&show(&dev, line));
    }

    for (line, further) in [
        ("pool list", "10.20.0.10-41"),
        ("reservation list", "12 needed"),
        ("grant list", "SINCE"),
        ("history 203.0.113.20", "by manifests:dev"),
        ("explain cache/redis", "RANGES"),
    ] {
        let usual = show(&dev, line);
        assert_fits(&usual);
        assert!(!usual.contains(further), "{usual}");

        let wide = show(&dev, &format!("{line} -o wide"));
        assert!(wide.contains(further), "{wide}");
    }
}

#[test]
fn explain_has_one_fact_on_each_line() {
    let dev = Dev::start(&examples());
    let explained = show(&dev, "explain cache/redis");
    let lines: Vec<&str> = explained.lines().collect();

    assert!(lines[0].ends_with("is Pending: it has no address"));
    assert!(lines[1].starts_with("  it has been waiting since revision "));
    assert_eq!(
        lines[2..4],
        [
            "  no pool has a long enough block of IPv4 addresses",
            "  IPPool cache-v4: 12 needed, 16 free, largest free run 8"
        ]
    );
}

#[test]
fn a_terminal_gets_long_rows_folded_and_a_pipe_gets_them_whole() {
    let object = |version: &str, kind: &str, name: &str, spec| json!({"apiVersion": version, "kind": kind, "metadata": {"name": name}, "spec": spec});
    let antrea = "crd.antrea.io/v1beta1";
    let ranges = json!([{"start": IP, "end": "2001:db8:1234:5678:ffff:ffff:ffff:ffff"}]);
    let egress = |name, pool| {
        let spec = json!({"appliedTo": {}, "externalIPPool": pool});
        object(antrea, "Egress", name, spec)
    };
    let items = [
        object("v1", "Node", NODE, json!({})),
        object(
            antrea,
            "ExternalIPPool",
            "partners-v6",
            json!({"ipRanges": ranges, "nodeSelector": {}}),
        ),
        egress("payments-production", "partners-v6"),
    ];
    let files = manifests(&json!({"apiVersion": "v1", "kind": "List", "items": items}).to_string());
    let dev = Dev::start(files.path());

    let history = format!("history {IP}");
    for line in [
        "pool list",
        "pool get partners-v6",
        "pool map partners-v6",
        "egress list",
        "node list",
        "grant list",
        &history,
        &format!("explain {IP}"),
        "explain payments-production",
    ] {
        assert_fits(&show_in_terminal(&dev, line));
    }

    let piped = show(&dev, &history);
    let who = format!("Node {NODE} for Egress payments-production");
    assert!(piped.lines().any(|line| line.ends_with(&who)), "{piped}");

    let folded = show_in_terminal(&dev, &history);
    assert!(folded.lines().count() > piped.lines().count(), "{folded}");
    assert!(
        folded.split_whitespace().eq(piped.split_whitespace()),
        "{folded}\n{piped}"
    );
}
