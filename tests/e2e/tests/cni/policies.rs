//! NetworkPolicies, as the CNI enforces them.

use holdfast_e2e::lab::host::Host::{self, Outside};
use holdfast_e2e::lab::host::{Dual, MAIN, V4, V6};
use holdfast_e2e::lab::route::{Route, expect_sources};
use serde_json::{Value, json};

use crate::network::Pod;
use crate::site::{DB, PEER, Site};

fn select_pods(label: &str, value: &str) -> Vec<Value> {
    vec![json!({"podSelector": {"matchLabels": {label: value}}})]
}

fn select_addresses(addresses: Dual) -> Vec<Value> {
    let cidrs = [
        format!("{}/32", addresses[V4]),
        format!("{}/128", addresses[V6]),
    ];
    cidrs.map(|cidr| json!({"ipBlock": {"cidr": cidr}})).into()
}

fn apply_policy(site: &Site, spec: &Value) {
    println!("the policy is {spec}");
    site.cluster.apply(&[json!({
        "apiVersion": "networking.k8s.io/v1",
        "kind": "NetworkPolicy",
        "metadata": {"name": "only"},
        "spec": spec,
    })]);
}

fn limit_ingress_of_db(site: &Site, from: &[Value]) {
    let selector = json!({"matchLabels": {"app": "db"}});
    apply_policy(
        site,
        &json!({"podSelector": selector, "policyTypes": ["Ingress"], "ingress": [{"from": from}]}),
    );
}

fn limit_egress_of_all(site: &Site, to: &[Value]) {
    apply_policy(
        site,
        &json!({"podSelector": {}, "policyTypes": ["Egress"], "egress": [{"to": to}]}),
    );
}

#[track_caller]
fn expect_verdict(routes: impl IntoIterator<Item = Route>, is_admitted: bool) {
    for route in routes {
        if is_admitted {
            route.connect().download(1);
        } else {
            route.expect_dropped();
        }
    }
}

fn list_direct_routes(client: Host, server: &Pod) -> [Route; 2] {
    server
        .addresses
        .map(|address| Route::to(client, server.host, address))
}

pub fn ingress_rules_give_one_verdict_for_both_ips_of_a_pod(site: &mut Site) {
    let db = site.place(DB, 1);
    let [beside, elsewhere, _] = site.await_pods("web");

    // No two in a row admit the same.
    for (from, admitted) in [
        (select_pods("name", &beside.name), beside.host),
        (select_pods("name", &elsewhere.name), elsewhere.host),
        (select_addresses(Outside.addresses()), Outside),
    ] {
        limit_ingress_of_db(site, &from);
        for client in [beside.host, elsewhere.host, Outside] {
            if client != Outside {
                expect_verdict(list_direct_routes(client, &db), client == admitted);
            }
            expect_verdict(DB.list_routes(client, &db), client == admitted);
        }
    }
}

pub fn egress_rules_apply_before_snat(site: &mut Site) {
    let db = site.place(DB, 1);
    let selected = site.await_pods("shop");
    let senders = [
        db.host,
        selected[0].host,
        selected[1].host,
        selected[2].host,
    ];

    limit_egress_of_all(site, &select_addresses(Outside.addresses()));
    expect_verdict(Route::to_partner(&senders), false);
    expect_sources(&senders[..1], DB.addresses);
    expect_sources(&senders[1..], MAIN);
    for client in &selected {
        expect_verdict(DB.list_routes(client.host, &db), false);
    }

    // Cilium checks this rule before the DNAT. The manual says so, and gives the remedy.
    limit_egress_of_all(site, &select_pods("app", "db"));
    for client in &selected {
        expect_verdict(list_direct_routes(client.host, &db), true);
        expect_verdict(DB.list_routes(client.host, &db), !site.has_cilium());
    }
    if site.has_cilium() {
        let rules =
            json!([{"toCIDR": ["10.88.200.0/24", "fd88::e:0/112"]}, {"toEntities": ["host"]}]);
        site.cluster.apply(&[json!({
            "apiVersion": "cilium.io/v2",
            "kind": "CiliumNetworkPolicy",
            "metadata": {"name": "floating"},
            "spec": {"endpointSelector": {}, "egress": rules},
        })]);
        for client in &selected {
            expect_verdict(DB.list_routes(client.host, &db), true);
        }
    }
}

/// With `peer-source: floating-ip`, one matches a peer on the same Node, and the other one
/// elsewhere.
pub fn peers_need_a_selector_and_a_block(site: &mut Site) {
    let db = site.place(DB, 1);
    let by_label = select_pods("app", "peer");
    let by_address = select_addresses(PEER.addresses);
    site.let_peers_see_floating_ips();

    for node in [2, 1] {
        let peer = site.place(PEER, node);
        let routes = DB.list_routes(peer.host, &db);
        let (fitting, unfitting) = if node == db.node {
            (&by_label, &by_address)
        } else {
            (&by_address, &by_label)
        };

        limit_ingress_of_db(site, fitting);
        DB.expect_client(peer.host, &db, PEER.addresses);
        limit_ingress_of_db(site, unfitting);
        expect_verdict(routes, false);
    }
}
