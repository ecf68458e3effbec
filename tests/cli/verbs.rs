//! The table, JSON and YAML output of each subcommand.

use holdfast_test_support::{Dev, examples};
use serde_json::Value;

#[test]
#[ignore = "slow: .ci/run runs it"]
fn every_json_output_has_its_fields() {
    let dev = Dev::start(&examples());
    let cases: [(&[&str], &[&str]); 16] = [
        (
            &["pool", "list"],
            &[
                "/header/revision",
                "/header/servedBy",
                "/items/0/largestFreeRun",
            ],
        ),
        (
            &["pool", "get", "pods-v4"],
            &["/items/0/ranges/0", "/items/0/used"],
        ),
        (
            &["reservation", "list"],
            &[
                "/items/1/waiting/reasons/0/tried/0/largestFreeRun",
                "/items/2/blocks/0/first",
            ],
        ),
        (
            &["reservation", "get", "shop/postgres"],
            &[
                "/items/0/ordinals/2/addresses/1/address",
                "/items/0/ordinals/0/pod",
            ],
        ),
        (
            &["egress", "list", "--pool", "lab"],
            &["/items/0/addresses/0/why"],
        ),
        (
            &["egress", "get", "web"],
            &["/items/0/addresses/0/node", "/items/0/addresses/0/epoch"],
        ),
        (&["node", "list"], &["/items/0/capacity", "/items/4/ready"]),
        (
            &["node", "get", "gateway-1"],
            &["/items/0/addresses/0/address"],
        ),
        (
            &["grant", "list", "--pool", "pods-v4"],
            &["/items/0/holder/ordinal", "/items/0/since"],
        ),
        (
            &["grant", "get", "10.20.0.10"],
            &[
                "/items/0/addresses/0/holder/kind",
                "/items/0/addresses/0/pod",
            ],
        ),
        (
            &["explain", "egress", "lab-tests"],
            &["/items/0/text", "/items/0/nodes/4/answer"],
        ),
        (
            &["history", "203.0.113.20"],
            &["/items/0/from/cause", "/items/1/holder/name"],
        ),
        (
            &["settings", "show"],
            &[
                "/settings/policy",
                "/settings/historyAge",
                "/settings/maxReplicas",
                "/settings/entryChanges",
            ],
        ),
        (&["member", "list"], &["/items/2/address"]),
        (
            &["status"],
            &[
                "/items/2/digest",
                "/items/0/endpoint",
                "/items/0/members/0/address",
                "/items/0/clusterId",
            ],
        ),
        (&["check"], &["/items/2/recomputedDigest", "/group/alike/2"]),
    ];
    let path = concat!(env!("CARGO_MANIFEST_DIR"), "/docs/reference/json.md");
    let reference = std::fs::read_to_string(path).expect("the JSON reference exists");
    for (args, fields) in cases {
        let json = dev
            .holdfast(&[args, &["-o", "json"]].concat())
            .expect(0)
            .json();
        for field in fields {
            assert!(
                !matches!(json.pointer(field), None | Some(Value::Null)),
                "{args:?}: no {field} in {json:#}"
            );
        }
        for field in json
            .pointer("/items/0")
            .and_then(Value::as_object)
            .into_iter()
            .flat_map(|item| item.keys())
        {
            assert!(
                reference.contains(&format!("`{field}`")),
                "{args:?}: the JSON reference lacks {field}"
            );
        }
        let yaml = dev
            .holdfast(&[args, &["-o", "yaml"]].concat())
            .expect(0)
            .out;
        serde_saphyr::from_str::<Value>(&yaml)
            .unwrap_or_else(|error| panic!("{args:?}: {error}: {yaml}"));
    }
}

#[test]
fn the_status_and_the_charts_fit_one_screen() {
    let dev = Dev::start(&examples());
    let status = dev.holdfast(&["status"]).expect(0);
    for start in [
        "members: ",
        "pools nearly full: none",
        "waiting: 1 reservation (for up to ",
    ] {
        status.line(start);
    }
    assert!(status.out.starts_with("degraded: "), "{status:#?}");
    status.line("Egress IPs without a Node: 1 NotReady");
    assert!(
        status.line("REPLICA").contains(" LAG ") && status.out.lines().count() < 24,
        "{status:#?}"
    );
    let map = dev.holdfast(&["pool", "map", "pods-v4"]).expect(0);
    assert!(
        map.line("B ").ends_with(" 4     StatefulSet shop/kafka"),
        "{map:#?}"
    );
    assert!(map.line("IPPool pods-v4").contains(" 7 used"), "{map:#?}");
    assert!(
        map.line("10.20.0.10")
            .ends_with(&format!(" AAABBBB++{}", "·".repeat(23))),
        "{map:#?}"
    );
    dev.holdfast(&["pool", "map", "none"]).expect(1);
    let load = dev.holdfast(&["node", "load"]).expect(0);
    assert!(
        load.line("gateway-1").ends_with(" ██") && load.line("worker-2").contains(" █·"),
        "{load:#?}"
    );
}

#[test]
fn explain_shows_counts_and_nodes() {
    let dev = Dev::start(&examples());
    let redis = dev
        .holdfast(&["explain", "reservation", "cache/redis"])
        .expect(0)
        .out;
    assert!(
        redis.contains("12 needed, 16 free, largest free run 8"),
        "{redis}"
    );
    let lab = dev
        .holdfast(&["explain", "egress", "lab-tests"])
        .expect(0)
        .out;
    assert!(
        lab.contains("has no Node: 1 NotReady, 4 SelectorMismatch")
            && lab.contains("worker-3    NotReady"),
        "{lab}"
    );
    let pool = dev.holdfast(&["explain", "pool", "pods-v4"]).expect(0).out;
    assert!(pool.contains("IPPool pods-v4 is ready"), "{pool}");
    // Without a kind, `explain` shows everything of that name.
    for (what, said) in [
        (
            "10.20.0.10",
            "is allocated to StatefulSet shop/postgres ordinal 0",
        ),
        (
            "shop/kafka",
            "StatefulSet shop/kafka is Granted: it has 4 addresses (10.20.0.13-16)",
        ),
        ("uplink", "ExternalIPPool uplink is ready"),
        (
            "gateway-1",
            "Node gateway-1 is Ready, and hosts 2 of at most 2 egress IPs",
        ),
    ] {
        let out = dev.holdfast(&["explain", what]).expect(0).out;
        assert!(out.contains(said), "{out}");
    }
    dev.holdfast(&["explain", "nobody"]).expect(1);
    let refused = dev.holdfast(&["explain", "volume", "uplink"]).expect(2).err;
    assert!(
        refused.contains("\"volume\"") && refused.contains("statefulset"),
        "{refused}"
    );
}

#[test]
fn a_destination_is_checked_and_ignored_without_a_gateway() {
    let dev = Dev::start(&examples());
    let plain = dev.holdfast(&["explain", "shop/kafka"]).expect(0);
    let with = dev
        .holdfast(&["explain", "shop/kafka", "--to", "192.0.2.1"])
        .expect(0);
    assert_eq!((plain.out, plain.err.as_str()), (with.out, ""));
    assert!(
        with.err
            .contains("--to 192.0.2.1 is ignored: the Egress gateway is off"),
        "{}",
        with.err
    );
    dev.holdfast(&["explain", "shop/nobody", "--to", "192.0.2.1"])
        .expect(1);
    for (args, said) in [
        (
            &["shop/kafka", "--to=example.com"][..],
            ["--to", "example.com", "an IPv4 or IPv6 address"],
        ),
        (
            &["shop/kafka", "--to=192.0.2.1/24"],
            ["--to", "192.0.2.1/24", "without a prefix length"],
        ),
        (
            &["pool", "uplink", "--to=192.0.2.1"],
            ["--to", "\"pool\"", "only with pod"],
        ),
    ] {
        let refused = dev.holdfast(&[&["explain"], args].concat()).expect(2).err;
        assert!(said.iter().all(|part| refused.contains(part)), "{refused}");
    }
}

#[test]
fn a_node_that_is_off_is_fenced() {
    let dev = Dev::start(&examples());
    assert_eq!(
        dev.holdfast(&["node", "fence", "worker-3"])
            .expect(0)
            .out
            .trim(),
        "Node worker-3 fenced"
    );
    assert_eq!(
        dev.holdfast(&["node", "fence", "worker-3"])
            .expect(0)
            .out
            .trim(),
        "Node worker-3 unchanged"
    );
    assert!(
        dev.holdfast(&["node", "get", "worker-3"])
            .expect(0)
            .out
            .contains("NotReady,Fenced")
    );
    assert!(
        dev.holdfast(&["node", "attachments", "worker-3"])
            .expect(0)
            .err
            .contains("none found")
    );
    let refused = dev.holdfast(&["node", "fence", "gateway-1"]).expect(1).err;
    assert!(refused.contains("Node gateway-1 is Ready"), "{refused}");
}

#[test]
fn a_named_owner_gets_one_address_and_a_history() {
    let dev = Dev::start(&examples());
    assert_eq!(
        dev.holdfast(&["grant", "vm", "--pool", "pods-v4"])
            .expect(0)
            .out
            .trim(),
        "owner vm granted: 10.20.0.19"
    );
    assert_eq!(
        dev.holdfast(&["grant", "vm", "--pool", "pods-v4"])
            .expect(0)
            .out
            .trim(),
        "owner vm unchanged: 10.20.0.19"
    );
    // An ExternalIPPool is found without its kind.
    assert_eq!(
        dev.holdfast(&["grant", "appliance", "--pool", "anywhere"])
            .expect(0)
            .out
            .split(':')
            .next(),
        Some("owner appliance granted")
    );
    assert!(
        dev.holdfast(&["grant", "list", "--owner", "vm"])
            .expect(0)
            .out
            .contains("10.20.0.19")
    );
    assert_eq!(
        dev.holdfast(&["release", "vm"]).expect(0).out.trim(),
        "owner vm released"
    );
    assert!(
        dev.holdfast(&["grant", "release", "vm"])
            .expect(0)
            .out
            .contains("no named owner of that name exists")
    );
    let history = dev
        .holdfast(&["history", "--owner", "vm", "-o", "wide"])
        .expect(0)
        .out;
    assert!(
        history.contains("Grant vm by api") && history.contains("ReleaseGrant vm by api"),
        "{history}"
    );
}

#[test]
fn a_pinned_egress_stays_through_a_rebalance_and_settings_are_changed() {
    let dev = Dev::start(&examples());
    let node = dev
        .holdfast(&["egress", "get", "web", "-o", "json"])
        .expect(0)
        .json();
    let node = node["items"][0]["addresses"][0]["node"]
        .as_str()
        .expect("a Node")
        .to_owned();
    assert_eq!(
        dev.holdfast(&["pin", "web", &node]).expect(0).out.trim(),
        "Egress web pinned"
    );
    dev.holdfast(&["rebalance", "--max-moves", "100"]).expect(0);
    let state = dev.holdfast(&["egress", "get", "web"]).expect(0).out;
    assert!(state.contains(&node) && state.contains("Pinned"), "{state}");
    dev.holdfast(&["rebalance", "--max-moves", "1", "--at", "1"])
        .expect(1);
    assert_eq!(
        dev.holdfast(&["unpin", "web"]).expect(0).out.trim(),
        "Egress web unpinned"
    );
    dev.holdfast(&["settings", "set", "--default-capacity", "256"])
        .expect(2);
    let refused = dev
        .holdfast(&["settings", "set", "--default-capacity", "0"])
        .expect(1)
        .err;
    assert!(
        refused.contains("without a Node") && refused.contains("--force"),
        "{refused}"
    );
    dev.holdfast(&[
        "settings",
        "set",
        "--default-capacity",
        "7",
        "--policy",
        "spread",
    ])
    .expect(0);
    let settings = dev.holdfast(&["settings", "get"]).expect(0).out;
    assert!(
        settings.contains("spread") && settings.lines().any(|line| line == "default-capacity   7"),
        "{settings}"
    );
    dev.holdfast(&["settings", "set", "--default-capacity", "0", "--force"])
        .expect(0);
    assert!(
        dev.holdfast(&["egress", "list"])
            .expect(0)
            .out
            .contains("Unassigned")
    );
}

#[test]
fn a_stale_read_reports_its_staleness() {
    let dev = Dev::start(&examples());
    let ran = dev.holdfast(&["pool", "list", "--stale"]).expect(0);
    assert!(ran.err.contains("stale by"), "{ran:#?}");
    assert!(
        dev.holdfast(&["pool", "list", "--stale", "-o", "json"])
            .expect(0)
            .json()["header"]["staleByMs"]
            .is_u64()
    );
}

#[test]
fn leadership_is_transferred_and_snapshots_are_taken() {
    let dev = Dev::start(&examples());
    let leader = dev.holdfast(&["leader", "show"]).expect(0).out;
    let other = if leader.trim() == "dev-3" {
        "dev-1"
    } else {
        "dev-3"
    };
    assert_eq!(
        dev.holdfast(&["leader", "transfer", "--to", other])
            .expect(0)
            .out
            .trim(),
        other
    );
    assert_eq!(
        dev.holdfast(&["leader", "show"]).expect(0).out.trim(),
        other
    );
    let taken = dev
        .holdfast(&["snapshot", "take", "-o", "json"])
        .expect(0)
        .json();
    assert_eq!(taken["items"].as_array().map(Vec::len), Some(3), "{taken}");
    assert_eq!(
        dev.holdfast(&["member", "list"])
            .expect(0)
            .out
            .lines()
            .count(),
        4
    );
}
