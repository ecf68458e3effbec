//! Destinations, and how the IPs of one Egress share its Pods.

use std::net::IpAddr;

use holdfast_e2e::harness::{self, Kind};
use holdfast_e2e::lab::Lab;
use holdfast_e2e::lab::flows::Flows;
use holdfast_e2e::lab::host::Host::{self, Node, Outside};
use holdfast_e2e::lab::host::{Dual, MAIN, NODES, PARTNER, SECOND, SELECTED, V4, V6, ip};
use holdfast_e2e::lab::objects::{POOLS, applied_to, condition, denies};
use holdfast_e2e::lab::route::{Route, expect_sources, expect_usual_sources};
use holdfast_e2e::lab::wait::until;
use serde_json::{Value, json};

const DESTINATIONS: &str = "holdfast.dev/destinations";
const EXCLUDED: &str = "holdfast.dev/excluded-destinations";
const BALANCE: &str = "holdfast.dev/balance";
/// The outside host's first addresses, the partner's, and both.
const OUTSIDE_ONLY: &str = "203.0.113.1/32, 2001:db8::1/128";
const PARTNER_ONLY: &str = "203.0.113.2/32, 2001:db8::2/128";
const BOTH: &str = "203.0.113.0/24, 2001:db8::/64";

fn create(lab: &Lab, name: &str, pools: &[&str], addresses: &[IpAddr], annotations: Value) {
    let fields = json!({"appliedTo": applied_to(&SELECTED), "externalIPPools": pools, "egressIPs": addresses});
    let mut egress = harness::egress(name, &fields);
    egress["metadata"]["annotations"] = annotations;
    lab.objects.create(Kind::Egress, &egress);
}

fn annotate(lab: &Lab, name: &str, annotations: &Value) {
    lab.objects.patch(
        Kind::Egress,
        name,
        &json!({"metadata": {"annotations": annotations}}),
    );
}

#[track_caller]
fn expect_at_partner(sources: Dual) {
    for pod in SELECTED {
        for family in [V4, V6] {
            Route::to(pod, Outside, PARTNER[family]).expect_source(sources[family]);
        }
    }
}

/// After the case, the lab also checks that no packet to the partner had a source other than an
/// egress IP.
pub fn each_destination_has_the_egress_with_the_longest_prefix(lab: &mut Lab) {
    let status = |name: &str, kind: &str| condition(&lab.objects.get(Kind::Egress, name), kind);
    create(lab, "main", &POOLS, &MAIN, json!({DESTINATIONS: BOTH}));
    lab.replicas.move_to("main", &MAIN, 2);
    expect_sources(&SELECTED, MAIN);
    let flows = Flows::to_partner(&SELECTED);
    annotate(lab, "main", &json!({DESTINATIONS: PARTNER_ONLY}));
    expect_usual_sources(&SELECTED);
    expect_at_partner(MAIN);
    let shown = || status("main", "Steered")["message"].to_string();
    until("the status shows the destinations", shown, |it| {
        it.contains("203.0.113.2/32")
    });

    create(lab, "second", &POOLS, &SECOND, json!({DESTINATIONS: BOTH}));
    for node in [3, 2] {
        lab.replicas.move_to("second", &SECOND, node);
        expect_sources(&SELECTED, SECOND);
        expect_at_partner(MAIN);
    }
    for (to, egress, source) in [
        ("203.0.113.2", "main", "10.88.200.1"),
        ("2001:db8::1", "second", "fd88::e:2"),
    ] {
        let explained = lab
            .replicas
            .items(&format!("explain default/pod1a --to {to}"))
            .remove(0)["egress"]
            .take();
        assert!(
            explained["egress"] == egress && explained["paths"][0]["source"] == source,
            "{explained}"
        );
    }
    assert!(
        status("second", "AppliedToAll").is_null(),
        "a longer prefix is no overlap"
    );

    // Of equal prefixes the older Egress wins. Within one second, the name decides likewise.
    annotate(lab, "main", &json!({DESTINATIONS: BOTH}));
    expect_sources(&SELECTED, MAIN);
    until(
        "the younger one names the older",
        || status("second", "AppliedToAll"),
        |it| denies(it, "main"),
    );

    // An excluded destination falls to the next Egress, or to none.
    annotate(
        lab,
        "main",
        &json!({DESTINATIONS: null, EXCLUDED: OUTSIDE_ONLY}),
    );
    expect_at_partner(SECOND);
    annotate(lab, "second", &json!({EXCLUDED: PARTNER_ONLY}));
    expect_at_partner(MAIN);
    expect_sources(&SELECTED, SECOND);
    lab.objects.delete(Kind::Egress, "second");
    expect_usual_sources(&SELECTED);

    annotate(lab, "main", &json!({EXCLUDED: "203.0.113/24"}));
    until(
        "the mistake is reported",
        || status("main", "IPAllocated"),
        |it| denies(it, "203.0.113/24"),
    );
    expect_usual_sources(&SELECTED);
    flows.expect_answers();
}

/// Creates `main` with IPv4 addresses of two pools, and returns these.
fn two_addresses(lab: &Lab, balance: &str) -> [IpAddr; 2] {
    let addresses = [MAIN[V4], ip("10.88.201.1")];
    lab.objects
        .create_pool("spare", "10.88.201.1", "10.88.201.9", None);
    // An address that came later than the other would get none of the Pods.
    let is_ready = || condition(&lab.objects.get(Kind::ExternalIpPool, "spare"), "Ready");
    until("the pool is ready", is_ready, |it| it["status"] == "True");
    create(
        lab,
        "main",
        &["four", "spare"],
        &addresses,
        json!({BALANCE: balance}),
    );
    lab.replicas.expect_realised(&addresses, |_| true);
    addresses
}

#[track_caller]
fn expect_each(sources: [IpAddr; 4]) {
    for (pod, source) in SELECTED.into_iter().zip(sources) {
        Route::new(pod, Outside, V4).expect_source(source);
    }
}

pub fn spread_pods_keep_their_address_until_it_is_lost(lab: &mut Lab) {
    let [first, spare] = two_addresses(lab, "spread");
    let seen = || SELECTED.map(|pod| Route::new(pod, Outside, V4).udp(1).ok());
    let is_even = |all: &[Option<IpAddr>; 4]| {
        [first, spare]
            .iter()
            .all(|it| all.iter().flatten().filter(|at| *at == it).count() == 2)
    };
    let sources =
        until("each address has two Pods", seen, is_even).map(|it| it.expect("it has an answer"));
    let of = |source: IpAddr| -> Host {
        SELECTED[sources
            .iter()
            .position(|it| *it == source)
            .expect("it has Pods")]
    };
    let [stays, moves] = [first, spare].map(|it| Route::to(of(it), Outside, PARTNER[V4]).connect());

    let node = lab.replicas.carriers()[&spare] % 4 + 1;
    lab.replicas.move_to("main", &[spare], node);
    moves.upload(1);
    drop(moves);
    expect_each(sources);

    lab.objects.confine(&["spare"], Some("nobody"));
    expect_each([first; 4]);
    lab.objects.confine(&["spare"], None);
    lab.replicas.expect_realised(&[spare], |_| true);
    // A leader that chose again would give half of the Pods to the address that has returned.
    let leader = lab.replicas.group.leader();
    lab.replicas.kill(leader);
    lab.revive();
    until(
        "the new leader has listed the Pods",
        || lab.replicas.describe().selected_pods,
        |it| !it.is_empty(),
    );
    lab.agent(1).expect_renewals(2);
    expect_each([first; 4]);
    stays.upload(1);
}

pub fn a_pod_uses_the_address_in_its_zone_while_there_is_one(lab: &mut Lab) {
    lab.expect_working_links();
    for node in NODES {
        lab.objects
            .set_zone(Node(node), Some(if node <= 2 { "west" } else { "east" }));
    }
    let labelled = || {
        lab.replicas
            .nodes()
            .iter()
            .filter(|it| it.labels.contains_key("topology.kubernetes.io/zone"))
            .count()
    };
    until("the ledger has the zones", labelled, |it| *it == 4);
    let [first, spare] = two_addresses(lab, "zone");
    let carriers = lab.replicas.carriers();
    assert_ne!(
        carriers[&first] <= 2,
        carriers[&spare] <= 2,
        "they are in different zones"
    );
    let [west, east] = if carriers[&first] <= 2 {
        [first, spare]
    } else {
        [spare, first]
    };
    expect_each([west, west, east, east]);
    lab.objects.confine(&["spare"], Some("nobody"));
    expect_each([first; 4]);
    lab.objects.confine(&["spare"], None);
    expect_each([west, west, east, east]);
    // The zone is that of the address's Node.
    lab.replicas.move_to("main", &[west], 3);
    lab.replicas.move_to("main", &[east], 1);
    expect_each([east, east, west, west]);
}
