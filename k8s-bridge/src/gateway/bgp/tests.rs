//! Tests that BGPPolicies, Nodes and the Secret yield each Node's configuration and each policy's
//! status.

use std::sync::Arc;

use base64::prelude::{BASE64_STANDARD, Engine as _};
use holdfast_gateway_core::SpeakerConfig;
use holdfast_statemachine::Name;
use kube::ResourceExt;
use kube::api::DynamicObject;
use serde_json::{Value, json};

use super::index::PolicyIndex;
use super::passwords::Passwords;
use super::policy::Policy;
use super::report::{PolicyReport, SecretState};

/// A policy for one rack with one peer, created at `minute`. `fields` override its spec.
fn policy(name: &str, minute: u8, rack: &str, fields: &Value) -> Arc<DynamicObject> {
    let mut spec = json!({
        "nodeSelector": {"matchLabels": {"rack": rack}},
        "localASN": 4_200_000_000_u32,
        "listenPort": 179,
        "advertisements": {"egress": {}},
        "bgpPeers": [{"address": "10.0.0.1", "asn": 65_000, "gracefulRestartTimeSeconds": 120}],
    });
    for (field, value) in fields.as_object().into_iter().flatten() {
        spec[field] = value.clone();
    }
    let metadata = json!({"name": name, "generation": 1, "creationTimestamp": format!("2026-01-01T00:{minute:02}:00Z")});
    Arc::new(
        serde_json::from_value(json!({"metadata": metadata, "spec": spec})).expect("is an object"),
    )
}

fn secret(entries: &[(&str, &str)]) -> Passwords {
    let data: Value = entries
        .iter()
        .map(|(key, password)| (*key, BASE64_STANDARD.encode(password)))
        .collect();
    let object: DynamicObject =
        serde_json::from_value(json!({"metadata": {}, "data": data})).expect("is an object");
    Passwords::from_secret(Some(&object))
}

fn put_node(index: &mut PolicyIndex, name: &str, rack: &str, annotations: &Value, address: &str) {
    let node = json!({
        "metadata": {"name": name, "labels": {"rack": rack}, "annotations": annotations},
        "status": {"addresses": [{"type": "InternalIP", "address": address}]},
    });
    index.put_node(&serde_json::from_value(node).expect("is a Node"));
}

/// The Node `a` is in rack 1, and `b` in rack 2. The Secret has not been read.
fn two_racks() -> PolicyIndex {
    let mut index = PolicyIndex::default();
    put_node(&mut index, "a", "1", &json!({}), "10.1.0.2");
    put_node(&mut index, "b", "2", &json!({}), "10.2.0.2");
    index
}

fn put(index: &mut PolicyIndex, policies: &[&Arc<DynamicObject>]) {
    index.put_policies(
        policies
            .iter()
            .map(|it| (Name::from(it.name_any()), Policy::from_object(it)))
            .collect(),
    );
}

/// Each Node whose configuration has changed, with its policy, router ID and passwords.
fn changes(index: &mut PolicyIndex) -> Vec<String> {
    let line = |(node, config): (Name, Option<SpeakerConfig>)| match config {
        None => format!("{node} deleted"),
        Some(SpeakerConfig::Off) => format!("{node} off"),
        Some(SpeakerConfig::On {
            policy,
            router_id,
            peers,
            ..
        }) => {
            let passwords = peers.iter().filter_map(|peer| peer.password.as_ref());
            let passwords: Vec<_> = passwords
                .map(|it| String::from_utf8_lossy(it.expose()))
                .collect();
            format!("{node} {policy} {router_id} [{}]", passwords.join(" "))
        }
    };
    index.take_changes().into_iter().map(line).collect()
}

fn status(index: &PolicyIndex, object: &Arc<DynamicObject>, failure: Option<&str>) -> Value {
    let secret = SecretState {
        name: "holdfast/antrea-bgp-passwords",
        failure,
    };
    PolicyReport::new(object, index, &secret)
        .expect("the index has it")
        .status("now")
}

/// `STATUS REASON: MESSAGE`, or nothing.
fn condition(status: &Value, kind: &str) -> String {
    let found = status["conditions"]
        .as_array()
        .expect("a list")
        .iter()
        .find(|it| it["type"] == kind);
    let text = |it: &Value, field: &str| it[field].as_str().expect("text").to_owned();
    found.map_or_default(|it| {
        format!(
            "{} {}: {}",
            text(it, "status"),
            text(it, "reason"),
            text(it, "message")
        )
    })
}

#[test]
fn the_oldest_policy_wins_and_a_change_touches_only_its_nodes() {
    let mut index = two_racks();
    index.put_passwords(Passwords::default());
    let old = policy("old", 1, "1", &json!({}));
    let all = policy("all", 2, "", &json!({"nodeSelector": {}}));
    put(&mut index, &[&old, &all]);
    assert_eq!(
        changes(&mut index),
        ["a old 10.1.0.2 []", "b all 10.2.0.2 []"]
    );
    let shown = status(&index, &all, None);
    assert_eq!(
        (&shown["selectedNodes"], &shown["effectiveNodes"]),
        (&json!(2), &json!(1))
    );
    assert!(
        condition(&shown, "AppliedToAll").ends_with("on selected Nodes: old"),
        "{shown}"
    );
    assert_eq!(condition(&status(&index, &old, None), "AppliedToAll"), "");

    put(&mut index, &[&old, &all]);
    put_node(&mut index, "a", "1", &json!({}), "10.1.0.2");
    assert!(!index.has_changed());
    put(&mut index, &[&all]);
    assert_eq!(changes(&mut index), ["a all 10.1.0.2 []"]);
    assert_eq!(condition(&status(&index, &all, None), "AppliedToAll"), "");

    // As in Antrea, a policy that advertises no egress IPs still wins.
    let pods = policy("pods", 0, "2", &json!({"advertisements": {"pod": {}}}));
    put(&mut index, &[&all, &pods]);
    index.delete_node(&"a".into());
    assert_eq!(changes(&mut index), ["a deleted", "b off"]);
    assert!(
        condition(&status(&index, &pods, None), "Accepted").starts_with("False NothingAdvertised")
    );
    assert_eq!(status(&index, &all, None)["effectiveNodes"], 0);
}

#[test]
fn the_router_id_is_the_annotation_or_the_ipv4_address_or_a_hash_of_the_name() {
    let mut index = PolicyIndex::default();
    index.put_passwords(Passwords::default());
    put(&mut index, &[&policy("p", 0, "1", &json!({}))]);
    let annotated = |id: &str| json!({"node.antrea.io/bgp-router-id": id});
    put_node(&mut index, "a", "1", &json!({}), "fd00::2");
    put_node(&mut index, "b", "1", &annotated("1.2.3.4"), "10.1.0.3");
    put_node(&mut index, "c", "1", &annotated("0.0.0.0"), "10.1.0.4");
    // The FNV-1a hash of "a" is 0xe40c292c.
    assert_eq!(
        changes(&mut index),
        ["a p 228.12.41.44 []", "b p 1.2.3.4 []", "c p 10.1.0.4 []"]
    );
}

#[test]
fn a_node_gets_only_its_own_passwords_and_nothing_while_the_secret_is_unknown() {
    let mut index = two_racks();
    let peers =
        json!([{"address": "2001:db8::1", "asn": 65_001}, {"address": "10.0.0.2", "asn": 65_001}]);
    let one = policy("one", 0, "1", &json!({}));
    let two = policy("two", 0, "2", &json!({"bgpPeers": peers}));
    put(&mut index, &[&one]);
    assert_eq!(changes(&mut index), ["b off"]);
    let shown = status(&index, &one, Some("403 Forbidden"));
    assert!(
        condition(&shown, "Accepted").starts_with("False SecretUnreadable"),
        "{shown}"
    );
    assert!(
        condition(&shown, "Authenticated").ends_with("403 Forbidden"),
        "{shown}"
    );

    put(&mut index, &[&one, &two]);
    let passwords = secret(&[
        ("10.0.0.1-65000", "hunter"),
        ("2001-0DB8-0--1-65001", "sesame"),
        ("10.0.0.2-1", "x"),
    ]);
    assert!(
        !format!("{passwords:?}").contains("104, 117"),
        "{passwords:?}"
    );
    index.put_passwords(passwords);
    assert_eq!(
        changes(&mut index),
        ["a one 10.1.0.2 [hunter]", "b two 10.2.0.2 [sesame]"]
    );
    assert!(
        condition(&status(&index, &one, None), "Authenticated").starts_with("True PasswordsSet")
    );
    let shown = status(&index, &two, None);
    assert!(
        condition(&shown, "Authenticated").ends_with("keys 10.0.0.2-65001"),
        "{shown}"
    );
    assert!(!shown.to_string().contains("sesame"));

    let long = "x".repeat(81);
    index.put_passwords(secret(&[("2001-db8--1-65001", long.as_str())]));
    let said = condition(&status(&index, &two, None), "Authenticated");
    assert!(
        said.starts_with("False Malformed") && said.ends_with("80 bytes: 2001-db8--1-65001"),
        "{said}"
    );
}

#[test]
fn an_invalid_policy_is_reported_and_changes_no_node() {
    let peer = |address: &str, asn: i64| json!({"address": address, "asn": asn});
    for (fields, expected) in [
        (
            json!({"localASN": 23_456}),
            "spec.localASN: 23456 is not allowed; expected any ASN but",
        ),
        (
            json!({"localASN": null}),
            "spec.localASN: missing; expected an integer from 1 to 4294967295",
        ),
        (
            json!({"bgpPeers": [peer("10.0.0.1", -1)]}),
            "spec.bgpPeers[0].asn: -1 is not allowed",
        ),
        (
            json!({"bgpPeers": [peer("fe80::1", 1)]}),
            "spec.bgpPeers[0].address: \"fe80::1\" is not allowed",
        ),
        (
            json!({"bgpPeers": [peer("10.0.0.1", 1), peer("10.0.0.1", 2)]}),
            "one peer per address and port",
        ),
        (
            json!({"nodeSelector": {"matchLabels": {"rack": 1}}}),
            "spec.nodeSelector: ",
        ),
        (
            json!({"nodeSelector": {"matchExpressions": [{"key": "a", "operator": "In"}]}}),
            "at least one value for In",
        ),
    ] {
        let invalid = policy("p", 0, "1", &fields);
        let mut index = two_racks();
        let mut of_next_leader = two_racks();
        index.put_passwords(Passwords::default());
        put(&mut index, &[&policy("p", 0, "1", &json!({}))]);
        assert_eq!(changes(&mut index), ["a p 10.1.0.2 []", "b off"]);
        put(&mut index, &[&invalid]);
        assert_eq!(changes(&mut index), [""; 0], "{fields}");
        let said = condition(&status(&index, &invalid, None), "Accepted");
        assert!(
            said.starts_with("False Malformed") && said.contains(expected),
            "{said}"
        );
        put(&mut index, &[]);
        assert_eq!(changes(&mut index), ["a off"], "{fields}");

        of_next_leader.put_passwords(Passwords::default());
        put(&mut of_next_leader, &[&invalid]);
        assert!(
            changes(&mut of_next_leader)
                .iter()
                .all(|change| change == "b off"),
            "{fields}"
        );
    }
}

#[test]
fn ignored_fields_are_named_unless_they_have_their_default() {
    assert_eq!(
        Policy::from_object(&policy("p", 0, "1", &json!({}))).unsupported,
        [""; 0]
    );
    let peer = json!({"address": "10.0.0.1", "asn": 1, "bfd": {"enabled": true}, "gracefulRestartTimeSeconds": 9});
    let advertisements = json!({"egress": {}, "service": {"ipTypes": ["ClusterIP"]}});
    let fields = json!({"listenPort": 1179, "confederation": {}, "advertisements": advertisements, "bgpPeers": [peer]});
    let mut index = two_racks();
    let object = policy("p", 0, "1", &fields);
    index.put_passwords(Passwords::default());
    put(&mut index, &[&object]);
    assert_eq!(changes(&mut index), ["a p 10.1.0.2 []", "b off"]);
    let said = condition(&status(&index, &object, None), "Supported");
    assert!(said.starts_with("False UnsupportedFields"), "{said}");
    for field in [
        "listenPort",
        "confederation",
        "advertisements.service",
        "bgpPeers[0].bfd",
        "bgpPeers[0].graceful",
    ] {
        assert!(said.contains(&format!("spec.{field}")), "{said}");
    }
}

#[test]
fn an_unchanged_status_is_not_rewritten_with_a_new_time() {
    let mut index = two_racks();
    let mut object = policy("p", 0, "1", &json!({}));
    put(&mut index, &[&object]);
    let secret = SecretState {
        name: "holdfast/antrea-bgp-passwords",
        failure: None,
    };
    let first = PolicyReport::new(&object, &index, &secret)
        .expect("the index has it")
        .status("earlier");
    Arc::make_mut(&mut object).data["status"] = first.clone();
    assert_eq!(status(&index, &object, None), first);
}
