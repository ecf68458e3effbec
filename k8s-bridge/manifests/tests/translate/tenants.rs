//! Tests of Namespace selectors and quotas on pools.

use holdfast_statemachine::command::{Labels, Tenants};
use holdfast_statemachine::{Command, Entry, Ledger};

use super::*;

const SPEC: &str = "ipRanges: [{start: 10.0.0.10, end: 10.0.0.19}], subnetInfo: {gateway: 10.0.0.1, prefixLength: 24}";
const POOL: &str = "ipam.antrea.io/ippools: p";

fn labels(labels: &[(&str, &str)]) -> Labels {
    labels
        .iter()
        .map(|(key, value)| ((*key).into(), (*value).into()))
        .collect()
}

#[test]
fn a_pools_tenants_are_its_annotations() {
    let pool = put_pool(&ip_pool(
        "holdfast.dev/namespaces: 'team in (web,db)', holdfast.dev/quota: '20'",
        SPEC,
    ));
    assert_eq!(
        pool.tenants,
        Tenants {
            namespaces: "team in (web,db)".parse().expect("is one"),
            quota: Some(20)
        }
    );
    assert_eq!(put_pool(&ip_pool("", SPEC)).tenants, Tenants::default());
}

#[test]
fn a_pool_whose_tenants_cannot_be_read_is_refused() {
    let refused = problems(&ip_pool(
        "holdfast.dev/namespaces: 'team within (web)', holdfast.dev/quota: some",
        SPEC,
    ));
    assert_eq!(refused.len(), 2, "{refused:#?}");
    assert!(refused[0].starts_with(
        "metadata.annotations[holdfast.dev/namespaces] | \"team within (web)\" | a label"
    ));
    assert!(
        refused[1].starts_with("metadata.annotations[holdfast.dev/quota] | \"some\" | an integer")
    );
}

#[test]
fn an_external_pool_has_tenants_too() {
    let text = external_pool("ipRanges: [{cidr: 10.1.0.0/24}], nodeSelector: {}");
    let text = text.replace(
        "{name: p}",
        "{name: p, annotations: {holdfast.dev/quota: '2'}}",
    );
    assert_eq!(warnings(&text), [""; 0]);
    assert_eq!(put_pool(&text).tenants.quota, Some(2));
}

#[test]
fn a_reservation_includes_the_labels_of_its_namespace() {
    let name = ("kubernetes.io/metadata.name", "db");
    assert_eq!(
        reserve(&set("", POOL, "")).spec.namespace_labels,
        labels(&[name])
    );
    let namespace = namespace("").replace("name: db,", "name: db, labels: {team: web},");
    let told = reserve(&(namespace.clone() + &set("", POOL, "")))
        .spec
        .namespace_labels;
    assert_eq!(told, labels(&[name, ("team", "web")]));
    // So a label change has no effect on a StatefulSet without pools.
    assert_eq!(
        reserve(&(namespace + &set("", "", "")))
            .spec
            .namespace_labels,
        Labels::new()
    );
}

#[test]
fn files_are_checked_against_the_namespaces_in_them() {
    let apply = |text: &str| {
        let commands: Vec<Command> = plan_of(text).commands;
        let mut ledger = Ledger::new();
        let applied = ledger.apply(&Entry {
            index: 1,
            term: 1,
            proposed_at: 1,
            commands,
        });
        let outcome = applied
            .outcomes
            .into_iter()
            .next_back()
            .expect("the StatefulSet")
            .expect("is accepted");
        outcome
            .waiting
            .iter()
            .map(ToString::to_string)
            .collect::<Vec<_>>()
    };
    let pool = ip_pool("holdfast.dev/namespaces: team=web", SPEC) + "---\n";
    let of_web = namespace("").replace("name: db,", "name: db, labels: {team: web},");
    assert_eq!(
        apply(&(pool.clone() + &of_web + &set("", POOL, ""))),
        [""; 0]
    );
    assert_eq!(
        apply(&(pool + &namespace("") + &set("", POOL, ""))),
        ["IPPool p is restricted to Namespaces that match team=web, and Namespace db does not"]
    );
}
