//! Compares the source IP that `holdfast explain` predicts for a Pod with real packets.

use std::ops::RangeInclusive;

use holdfast_e2e::harness::Kind;
use holdfast_e2e::lab::Lab;
use holdfast_e2e::lab::cut::Cut;
use holdfast_e2e::lab::host::Host::{self, Outside, Pod};
use holdfast_e2e::lab::host::{MAIN, SECOND, SELECTED, V4, V6};
use holdfast_e2e::lab::objects::POOLS;
use holdfast_e2e::lab::route::Route;
use holdfast_e2e::lab::wait::until;
use serde_json::Value;

/// A `PodEgress`. `options` begins with a space, or is empty.
fn explain(lab: &Lab, pod: Host, options: &str) -> Value {
    lab.replicas
        .items(&format!("explain default/{pod}{options}"))
        .remove(0)["egress"]
        .take()
}

/// The `EgressPath` of one of a Pod's addresses, or null.
fn path(lab: &Lab, pod: Host, family: usize, options: &str) -> Value {
    let explained = explain(lab, pod, options);
    let address = pod.addresses()[family].to_string();
    explained["paths"]
        .as_array()
        .into_iter()
        .flatten()
        .find(|it| it["podAddress"] == address)
        .cloned()
        .unwrap_or_default()
}

fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

pub fn it_names_the_source_the_ports_and_the_path(lab: &mut Lab) {
    lab.main_egress_on(2);
    for family in [V4, V6] {
        let mut blocks: Vec<RangeInclusive<u16>> = Vec::new();
        for pod in SELECTED {
            let tunnel = if pod == Pod(2, 'a') { "unused" } else { "up" };
            let is_complete = |it: &Value| it["rule"] == "yes" && it["tunnel"] == tunnel;
            let path = until(
                &format!("the path of {pod} is complete"),
                || path(lab, pod, family, ""),
                is_complete,
            );
            let seen = Route::new(pod, Outside, family)
                .connect()
                .server
                .peer_addr()
                .expect("it is connected");
            assert_eq!(
                (text(&path["source"]), text(&path["egressNode"])),
                (&*seen.ip().to_string(), "node2")
            );
            assert!(!text(&path["verdict"]).is_empty(), "{path}");
            let (first, last) = text(&path["sourcePorts"])
                .split_once('-')
                .expect("FIRST-LAST");
            let block = first.parse().expect("a port")..=last.parse().expect("a port");
            assert!(
                block.contains(&seen.port()),
                "{pod} left from {seen}: {path}"
            );
            let overlaps =
                |it: &RangeInclusive<u16>| it.start() <= block.end() && block.start() <= it.end();
            assert!(
                !blocks.iter().any(overlaps),
                "{block:?} overlaps one of {blocks:?}"
            );
            blocks.push(block);
        }
    }
    let selected = explain(lab, Pod(1, 'a'), "");
    assert_eq!(
        (text(&selected["egress"]), text(&selected["node"])),
        ("main", "node1")
    );
    let other = explain(lab, Pod(1, 'b'), "");
    assert!(
        text(&other["egress"]).is_empty() && !text(&other["selection"]).is_empty(),
        "{other}"
    );
    let printed = lab.replicas.holdfast("explain default/pod1a");
    println!("$ holdfast explain default/pod1a\n{printed}");
    assert!(
        ["main", "10.88.200.1", "node2"]
            .iter()
            .all(|word| printed.contains(word))
    );

    lab.objects.confine(&POOLS, Some("node2"));
    let cut = Cut::off_the_tunnel(1);
    until(
        "the tunnel is down",
        || path(lab, Pod(1, 'a'), V4, ""),
        |it| it["tunnel"] == "down",
    );
    cut.mend();
    until(
        "the tunnel is up",
        || path(lab, Pod(1, 'a'), V4, ""),
        |it| it["tunnel"] == "up",
    );

    lab.objects.confine(&POOLS, Some("nobody"));
    let unplaced =
        |it: &Value| text(&it["egressNode"]).is_empty() && !text(&it["verdict"]).is_empty();
    until(
        "there is no Egress Node",
        || path(lab, Pod(1, 'a'), V4, ""),
        unplaced,
    );
}

pub fn it_says_why_a_destination_is_exempt(lab: &mut Lab) {
    let pod = Pod(1, 'a');
    lab.agent(1).start(&["--egress-except=198.18.0.0/15"], &[]);
    lab.expect_sessions();
    lab.main_egress_on(2);
    let to_outside = Route::new(pod, Outside, V4);
    let exempt = |lab: &Lab, to: &str| {
        text(&path(lab, pod, V4, &format!(" --to {to}"))["exempt"]).to_owned()
    };
    assert_eq!(exempt(lab, "203.0.113.1"), "");
    // No Egress uses this pool, and still its range is exempt from all.
    lab.objects
        .create_pool("unused", "203.0.113.1", "203.0.113.1", None);
    for (to, words) in [
        ("203.0.113.1", "unused"),
        ("10.96.0.10", "Service"),
        ("10.88.3.1", "Node"),
        ("198.18.0.1", "--egress-except"),
    ] {
        until(
            &format!("{to} is exempt for {words:?}"),
            || exempt(lab, to),
            |why| why.contains(words),
        );
    }
    lab.objects.delete(Kind::ExternalIpPool, "unused");
    until(
        "the exemption ends",
        || exempt(lab, "203.0.113.1"),
        String::is_empty,
    );
    to_outside.expect_source(MAIN[V4]);
}

pub fn the_list_and_the_status_count_the_selected_pods(lab: &mut Lab) {
    let expect_count = |egress: &str, count: u64| {
        let counts = || {
            let listed = lab
                .replicas
                .items("egress list")
                .into_iter()
                .find(|it| it["name"] == egress);
            let status = &lab.objects.get(Kind::Egress, egress)["status"];
            [&listed.unwrap_or_default(), status].map(|it| it["selectedPods"].as_u64())
        };
        until(&format!("{egress} selects {count} Pods"), counts, |it| {
            *it == [Some(count); 2]
        });
    };
    lab.objects.create_egress("main", &SELECTED, MAIN);
    lab.objects.create_egress("second", &["misspelt"], SECOND);
    expect_count("main", 4);
    expect_count("second", 0);
    lab.objects.relabel(Pod(1, 'a'), "misspelt");
    expect_count("main", 3);
    expect_count("second", 1);
}
