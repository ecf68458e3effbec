//! Tests of the single-IP and multi-IP forms of an Egress.

use holdfast_statemachine::command::EgressItem;

use super::*;

fn items(spec: &str) -> (bool, Vec<EgressItem>) {
    let put = put_egress(&egress_of(spec));
    (put.plural, put.items)
}

fn item(pool: &str, address: &str) -> EgressItem {
    EgressItem {
        pool: (!pool.is_empty()).then(|| pool.into()),
        address: (!address.is_empty()).then(|| address.parse().expect("is an address")),
    }
}

#[test]
fn the_singular_form_is_one_item() {
    assert_eq!(
        items("egressIP: 1.1.1.1"),
        (false, vec![item("", "1.1.1.1")])
    );
    assert_eq!(
        items("egressIP: 1.1.1.1, externalIPPool: ''"),
        (false, vec![item("", "1.1.1.1")])
    );
    assert_eq!(items("externalIPPool: p"), (false, vec![item("p", "")]));
    assert_eq!(
        items("externalIPPool: p, egressIP: null, egressIPs: []"),
        (false, vec![item("p", "")])
    );
    assert_eq!(
        items("egressIP: 'fd00::1', externalIPPool: p"),
        (false, vec![item("p", "fd00::1")])
    );
}

#[test]
fn the_plural_form_pairs_addresses_with_pools() {
    let both = vec![item("p", ""), item("q", "")];
    assert_eq!(items("externalIPPools: [p, q]"), (true, both.clone()));
    assert_eq!(
        items("externalIPPools: [p, q], egressIPs: ['', '']"),
        (true, both)
    );
    let second = vec![item("p", ""), item("q", "1.1.1.2")];
    assert_eq!(
        items("externalIPPools: [p, q], egressIPs: ['', 1.1.1.2]"),
        (true, second)
    );
    let first = vec![item("p", "1.1.1.1"), item("q", "")];
    assert_eq!(
        items("externalIPPools: [p, q], egressIPs: [1.1.1.1]"),
        (true, first)
    );
    let fixed = vec![item("", "1.1.1.1"), item("", "fd00::1")];
    assert_eq!(items("egressIPs: [1.1.1.1, 'fd00::1']"), (true, fixed));
}

#[test]
fn a_creation_timestamp_is_kept_in_seconds() {
    let text = egress_of("egressIP: 1.1.1.1");
    assert_eq!(put_egress(&text).created, None);
    let text = text.replace(
        "name: e",
        "name: e, creationTimestamp: 2026-01-02T03:04:05Z",
    );
    assert_eq!(put_egress(&text).created, Some(1_767_323_045));
}

#[test]
fn opaque_fields_are_stored_as_text() {
    let text = egress_of("egressIP: 1.1.1.1, bandwidth: {burst: 2M, rate: 1M}").replace(
        "appliedTo: {}",
        "appliedTo: {podSelector: {matchLabels: {b: x, a: x}}, namespaceSelector: {matchExpressions: [{key: k, operator: Exists}]}}",
    );
    assert_eq!(
        &*put_egress(&text).rest,
        r#"{"appliedTo":{"podSelector":{"matchLabels":{"a":"x","b":"x"}},"namespaceSelector":{"matchExpressions":[{"key":"k","operator":"Exists"}]}},"bandwidth":{"rate":"1M","burst":"2M"}}"#
    );
}

#[test]
fn each_wrong_form_is_refused_by_field() {
    let seventeen = (0..17)
        .map(|i| format!("1.1.1.{i}"))
        .collect::<Vec<_>>()
        .join(", ");
    let seventeen = format!("egressIPs: [{seventeen}]");
    let long = format!(
        "egressIP: 1.1.1.1, bandwidth: {{rate: '{}', burst: 1M}}",
        "9".repeat(16 * 1024)
    );
    let cases = [
        (
            "egressIP: null",
            "spec.egressIP | nothing | one of egressIP, externalIPPool, egressIPs and",
        ),
        ("externalIPPool: ''", "spec.egressIP | nothing | one of"),
        (
            "egressIP: ''",
            r#"spec.egressIP | "" | an IPv4 or IPv6 address"#,
        ),
        (
            "egressIP: 1.1.1.256",
            r#"spec.egressIP | "1.1.1.256" | an IPv4 or IPv6 address"#,
        ),
        (
            "egressIP: 1.1.1.1, egressIPs: [1.1.1.2]",
            r#"spec.egressIP | "1.1.1.1" | no value together with egressIPs"#,
        ),
        (
            "egressIP: 1.1.1.1, externalIPPools: [p]",
            r#"spec.egressIP | "1.1.1.1" | no value together with"#,
        ),
        (
            "externalIPPool: p, externalIPPools: [q]",
            r#"spec.externalIPPool | "p" | no value together with"#,
        ),
        (
            "externalIPPool: p, egressIPs: [1.1.1.1]",
            r#"spec.externalIPPool | "p" | no value together with"#,
        ),
        (
            "egressIPs: ['']",
            r#"spec.egressIPs[0] | "" | an IPv4 or IPv6 address"#,
        ),
        (
            "egressIPs: [1.1.1.1, x]",
            r#"spec.egressIPs[1] | "x" | an IPv4 or IPv6 address"#,
        ),
        (
            "egressIPs: [1.1.1.1, 1.1.1.1]",
            r#"spec.egressIPs[1] | "1.1.1.1" | each address only once"#,
        ),
        (
            "externalIPPools: [p], egressIPs: [1.1.1.1, 1.1.1.2]",
            r#"spec.egressIPs[1] | "1.1.1.2" | at most one"#,
        ),
        (
            "externalIPPools: [p, p]",
            r#"spec.externalIPPools[1] | "p" | each pool only once"#,
        ),
        (
            "externalIPPools: [p, '']",
            r#"spec.externalIPPools[1] | "" | the name of an ExternalIPPool"#,
        ),
        (
            "externalIPPools: [p, q], egressIPs: ['', x]",
            r#"spec.egressIPs[1] | "x" | an IPv4 or IPv6 address"#,
        ),
        (
            "egressIP: 1.1.1.1, bandwidth: {rate: 1M}",
            "spec.bandwidth.burst | nothing | a value",
        ),
        ("egressIP: 5", "spec.egressIP | 5 | a string, in quotes"),
        (
            &seventeen,
            r#"spec.egressIPs | "17 items" | at most 16 items"#,
        ),
        (&long, r#"spec.appliedTo | "{\"appliedTo\":"#),
    ];
    for (spec, expected) in cases {
        let found = problems(&egress_of(spec));
        assert_eq!(found.len(), 1, "{spec}: {found:#?}");
        assert!(
            found[0].starts_with(expected),
            "{spec}: {}\n  should begin with {expected}",
            found[0]
        );
    }
}

#[test]
fn a_static_node_needs_a_name_and_an_egress_without_a_pool() {
    let warned = |node: &str, spec: &str| {
        let metadata = format!("{{name: e, annotations: {{holdfast.dev/static-node: '{node}'}}}}");
        warnings(&egress_of(spec).replace("{name: e}", &metadata)).join("\n")
    };
    let field = "Egress e: metadata.annotations[holdfast.dev/static-node]";
    assert_eq!(warned("node-1", "egressIP: 1.1.1.1"), "");
    assert_eq!(
        warned("a,b", "egressIP: 1.1.1.1"),
        format!(
            "{field}: \"a,b\" is not allowed; expected lower-case letters, digits, '-' and '.', beginning and \
             ending with a letter or digit, at most 253 characters; no Node will host the egress IP"
        )
    );
    assert_eq!(
        warned("node-1", "externalIPPool: p"),
        format!(
            "{field} has no effect here: it applies only to Egresses without an ExternalIPPool"
        )
    );
}

fn annotated(annotations: &str) -> String {
    egress_of("externalIPPool: p").replace(
        "{name: e}",
        &format!("{{name: e, annotations: {{{annotations}}}}}"),
    )
}

#[test]
fn destinations_and_balance_are_stored_in_one_form_and_shown() {
    let rest = |annotations: &str| put_egress(&annotated(annotations)).rest;
    assert_eq!(
        rest("holdfast.dev/balance: first, holdfast.dev/excluded-destinations: ''"),
        rest("")
    );
    assert_eq!(holdfast_k8s_status::steered(&rest(""), true, 0), None);
    let stored = rest(
        "holdfast.dev/destinations: ' 2001:DB8:0::/32, 10.0.0.0/8,,10.0.0.0/8', holdfast.dev/balance: zone, \
         holdfast.dev/excluded-destinations: 10.1.0.0/16",
    );
    let shown = |has_gateway| {
        holdfast_k8s_status::steered(&stored, has_gateway, 0).expect("it has annotations")
    };
    assert_eq!(
        shown(true).message,
        "applies to 10.0.0.0/8, 2001:db8::/32 except 10.1.0.0/16; balance=zone"
    );
    assert_eq!((shown(true).status, shown(false).status), ("True", "False"));
}

#[test]
fn only_the_balance_zone_changes_the_placement() {
    let is_zonal = |annotations: &str| {
        matches!(
            actions(&annotated(annotations))[..],
            [Action::PutEgress { is_zonal: true, .. }]
        )
    };
    assert_eq!(
        [
            "",
            "holdfast.dev/balance: spread",
            "holdfast.dev/balance: zone"
        ]
        .map(is_zonal),
        [false, false, true]
    );
}

#[test]
fn a_mistake_in_destinations_or_balance_refuses_the_egress() {
    let many: Vec<String> = (0..=128).map(|n| format!("10.{n}.0.0/16")).collect();
    let many = many.join(",");
    for (key, value, allowed) in [
        ("destinations", " , ", "at least one CIDR"),
        ("destinations", "10.0.0.0/8 11.0.0.0/8", "comma-separated"),
        ("destinations", "10.0.0.0/33", "comma-separated"),
        ("destinations", "010.0.0.0/8", "comma-separated"),
        ("destinations", "::ffff:10.0.0.0/104", "comma-separated"),
        ("destinations", "example.com", "comma-separated"),
        ("destinations", "10.0.0.1", "write 10.0.0.1/32"),
        ("destinations", many.as_str(), "at most 128"),
        (
            "excluded-destinations",
            "2001:db8::1/32",
            "write 2001:db8::/32 or 2001:db8::1/128",
        ),
        ("balance", "Spread", "first, spread or zone"),
    ] {
        let found = problems(&annotated(&format!("holdfast.dev/{key}: '{value}'")));
        let field = format!("metadata.annotations[holdfast.dev/{key}]");
        assert!(
            matches!(&found[..], [it] if it.starts_with(&field) && it.contains(allowed)),
            "{value}: {found:?}"
        );
    }
}

#[test]
fn the_longest_lists_fit_and_an_excluded_destination_is_reported() {
    let longest: Vec<String> = (0..128)
        .map(|n| format!("{}{:x}/128", "ffff:".repeat(7), 0xf000 + n))
        .collect();
    let longest = longest.join(",");
    let both = format!(
        "holdfast.dev/destinations: '{longest}', holdfast.dev/excluded-destinations: '{longest}'"
    );
    let warned = warnings(&annotated(&both));
    assert!(
        matches!(&warned[..], [it] if it.contains("f000/128 has no effect")),
        "{warned:?}"
    );
}
