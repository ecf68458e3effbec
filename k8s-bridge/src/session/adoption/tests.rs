//! Tests of adoption after a restore, when objects have changed since the snapshot. All addresses
//! are in 10.0.0.0/24.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use holdfast_fake_api::{Api, sign};
use holdfast_k8s_client::{Egresses, ExternalIpPools, IpPools, Live, Nodes, Pods, StatefulSets};
use holdfast_k8s_objects::key::Key;
use holdfast_k8s_objects::{IpPool, Kind, Object};
use holdfast_k8s_translate::annotations::{EXCLUDE, POOLS};
use holdfast_statemachine::Mode;
use serde_json::{Value, json};
use tokio::time::timeout;

use super::Adoption;
use crate::diagnostics::report::Report;
use crate::events::Recorder;
use crate::events::feedback::Feedback;
use crate::in_memory::{InMemory, to_cached};
use crate::ledger::Ledger;
use crate::ledger::any_ledger::AnyLedger;
use crate::ledger::term_ledger::TermLedger;
use crate::reconcile::{Readiness, Reconciler, Services};
use crate::watch::{Objects, SyncState};

type Listed = (Key, Live);

/// A ledger that was restored from a snapshot of these objects.
async fn restored(listed: &[Listed]) -> InMemory {
    let ledger = InMemory::new();
    adopt(&ledger, listed).await.expect("it adopts");
    ledger.apply(
        listed
            .iter()
            .filter_map(|(_, live)| live.desired_action())
            .collect(),
    );
    ledger.restore();
    ledger
}

/// If adoption is blocked, returns the reported reason.
async fn adopt(ledger: &InMemory, listed: &[Listed]) -> Result<(), String> {
    let objects = Arc::new(Objects::new(Api::new().client()));
    for (key, live) in listed {
        objects.cache.apply(key.clone(), Arc::new(live.clone()));
    }
    for kind in [Kind::IpamClaim, Kind::CiliumPolicy, Kind::Network] {
        objects.cache.set_sync_state(kind, SyncState::Missing);
    }
    let ledger = TermLedger::new(AnyLedger::new(ledger.clone()), 1, "c");
    let report = Arc::new(Report::default());
    let (recorder, _events) = Recorder::new(report.clone());
    let feedback = Arc::new(Feedback::new(recorder, report.clone()));
    let services = Services::new(ledger.clone(), objects.client.clone(), report.clone());
    let adoption = Adoption::new(
        ledger.clone(),
        objects.clone(),
        feedback.clone(),
        Mode::Standalone,
    );
    let reconciler = Reconciler::new(
        ledger,
        objects,
        Arc::default(),
        feedback,
        Readiness::default(),
    );
    assert!(matches!(adoption.begin().await, Ok(false)));
    match timeout(
        Duration::from_mins(1),
        Box::pin(adoption.complete(&reconciler, &services)),
    )
    .await
    {
        Ok(Ok(())) => Ok(()),
        _ => Err(report.state().last_error.map_or_default(|(_, why)| why)),
    }
}

fn grants(ledger: &InMemory) -> Vec<String> {
    ledger.read(|ledger| {
        let grants = ledger.tables().grants().iter();
        grants
            .map(|(address, row)| format!("{address} {} {}", row.pool.name, row.holder))
            .collect()
    })
}

fn ip(last: u8) -> IpAddr {
    IpAddr::from([10, 0, 0, last])
}

/// An IPPool of ten addresses, with the owners that its status lists.
fn pool(name: &str, first: u8, owners: &[(u8, Value)]) -> Listed {
    let entries: Vec<_> = owners
        .iter()
        .map(|(last, owner)| json!({"ipAddress": ip(*last), "owner": owner}))
        .collect();
    let ranges = json!([{"start": ip(first), "end": ip(first + 9)}]);
    to_cached::<IpPools>(&json!({
        "metadata": {"name": name, "uid": name},
        "spec": {"ipRanges": ranges, "subnetInfo": {"gateway": "10.0.0.1", "prefixLength": 24}},
        "status": {"ipAddresses": entries},
    }))
}

fn of_pod(name: &str) -> Value {
    json!({"pod": {"namespace": "db", "name": name}})
}

fn of_ordinal() -> Value {
    let mut owner = of_pod("web-0");
    owner["statefulSet"] = json!({"namespace": "db", "name": "web", "index": 0});
    owner
}

/// A running Pod. `web-0` is of the StatefulSet `web`.
fn pod(name: &str, last: u8) -> Listed {
    let uid = format!("{name}-{last}");
    let mut metadata =
        json!({"namespace": "db", "name": name, "uid": uid, "annotations": {POOLS: "p"}});
    if name == "web-0" {
        metadata["ownerReferences"] = json!([{"apiVersion": "apps/v1", "kind": "StatefulSet", "name": "web", "uid": "web", "controller": true}]);
    }
    to_cached::<Pods>(
        &json!({"metadata": metadata, "spec": {}, "status": {"podIPs": [{"ip": ip(last)}]}}),
    )
}

fn web() -> Listed {
    to_cached::<StatefulSets>(&json!({
        "metadata": {"namespace": "db", "name": "web", "uid": "web"},
        "spec": {"replicas": 1, "template": {"metadata": {"annotations": {POOLS: "p"}}}},
    }))
}

#[tokio::test(start_paused = true)]
async fn ranges_take_effect_with_the_pods_that_run_in_them() {
    let old = "10.0.0.10 p Pod db/old";
    let new = "10.0.0.30 p Pod db/new";
    let heir = || [pool("q", 10, &[(10, of_pod("heir"))]), pod("heir", 10)].to_vec();
    for (now, expected) in [
        // The pool has moved.
        (vec![pool("p", 30, &[]), pod("new", 30)], vec![new]),
        // It is in the middle of that move.
        (
            vec![pool("p", 30, &[]), pod("old", 10), pod("new", 30)],
            vec![old, new],
        ),
        // Another pool has its range, since it moved or since it was deleted.
        (
            [heir(), vec![pool("p", 30, &[])]].concat(),
            vec!["10.0.0.10 q Pod db/heir"],
        ),
        (heir(), vec!["10.0.0.10 q Pod db/heir"]),
        // Nothing shows that the other pool was ever in effect.
        (
            vec![pool("q", 10, &[]), pod("old", 10)],
            vec![old, "10.0.0.11 p vm"],
        ),
    ] {
        let ledger = restored(&[
            pool("p", 10, &[(11, json!({"name": "vm"}))]),
            pod("old", 10),
        ])
        .await;
        adopt(&ledger, &now).await.expect("it adopts");
        assert_eq!(grants(&ledger), expected);
    }
}

#[tokio::test(start_paused = true)]
async fn adoption_waits_with_a_reason_for_a_range_that_cannot_take_effect() {
    let ledger = restored(&[pool("p", 10, &[])]).await;
    let why = adopt(
        &ledger,
        &[pool("p", 10, &[]), pool("q", 15, &[]), pod("new", 22)],
    )
    .await
    .expect_err("it waits");
    assert!(
        why.starts_with("10.0.0.22 is in use but cannot be imported"),
        "{why}"
    );
    adopt(
        &ledger,
        &[pool("p", 10, &[]), pool("q", 20, &[]), pod("new", 22)],
    )
    .await
    .expect("it adopts");
    assert_eq!(grants(&ledger), ["10.0.0.22 q Pod db/new"]);
}

/// An IPPool after a change.
fn edited((key, mut live): Listed, edit: impl FnOnce(&mut IpPool)) -> Listed {
    let Ok(Object::IpPool(pool)) = &mut live.object else {
        panic!("{key} is an IPPool")
    };
    edit(pool);
    (key, live)
}

#[tokio::test(start_paused = true)]
async fn adoption_waits_for_an_invalid_pool_only_if_the_snapshot_lacks_its_ranges() {
    let without_subnet = |listed| edited(listed, |pool| pool.spec.subnet_info = None);
    let without_end = edited(pool("p", 10, &[]), |pool| pool.spec.ip_ranges[0].end = None);
    let with_other_gateway = edited(pool("p", 20, &[]), |pool| {
        let subnet = pool.spec.subnet_info.as_mut().expect("it has a subnet");
        subnet.gateway = "10.0.0.2".into();
    });
    let ledger = restored(&[pool("p", 10, &[])]).await;

    // No status lists the Pod's address, so it makes no claim until its range is in the ledger.
    for (invalid, field) in [
        (without_subnet(pool("q", 20, &[])), "spec.subnetInfo"),
        (without_subnet(pool("p", 20, &[])), "spec.subnetInfo"),
        (without_end, "spec.ipRanges[0].end"),
        (with_other_gateway, "spec.subnetInfo.gateway"),
    ] {
        let named = format!("correct or delete {}", invalid.0);
        let why = adopt(&ledger, &[invalid, pod("new", 22)])
            .await
            .expect_err("it waits");
        assert!(why.contains(&named) && why.contains(field), "{why}");
    }

    let known = without_subnet(pool("p", 10, &[]));
    let corrected = pool("q", 20, &[]);
    adopt(&ledger, &[known, corrected, pod("old", 10), pod("new", 22)])
        .await
        .expect("it adopts");
    assert_eq!(
        grants(&ledger),
        ["10.0.0.10 p Pod db/old", "10.0.0.22 q Pod db/new"]
    );
}

#[tokio::test(start_paused = true)]
async fn a_pool_with_an_invalid_annotation_gets_its_new_range_and_keeps_the_accepted_value() {
    let excluding = |first, text: &str| {
        edited(pool("p", first, &[]), |pool| {
            let annotations = &mut pool.metadata.annotations;
            annotations.insert(EXCLUDE.into(), text.into());
        })
    };
    let ledger = restored(&[excluding(10, "10.0.0.19")]).await;

    adopt(&ledger, &[excluding(15, "typo"), pod("new", 22)])
        .await
        .expect("it adopts");
    assert_eq!(grants(&ledger), ["10.0.0.22 p Pod db/new"]);
    let exclusions = ledger.read(|ledger| ledger.tables().pool_exclusions().values().count());
    assert_eq!(exclusions, 1);
}

#[tokio::test(start_paused = true)]
async fn a_named_owner_takes_its_address_only_from_a_holder_that_is_gone() {
    let then = [
        pool("p", 10, &[(10, of_ordinal())]),
        web(),
        pod("gone", 11),
        pod("runs", 12),
    ];
    let ledger = restored(&then).await;
    let owners = [10, 11, 12].map(|last| (last, json!({"name": format!("vm-{last}")})));
    adopt(&ledger, &[pool("p", 10, &owners), pod("runs", 12)])
        .await
        .expect("it adopts");
    // The ordinal gets another address, until the reconciler finds its StatefulSet gone.
    assert_eq!(
        grants(&ledger)[..3],
        [
            "10.0.0.10 p vm-10",
            "10.0.0.11 p vm-11",
            "10.0.0.12 p Pod db/runs"
        ]
    );
}

#[tokio::test(start_paused = true)]
async fn an_ordinal_gets_the_address_that_its_pod_runs_with() {
    for owners in [vec![(15, of_ordinal())], Vec::new()] {
        let ledger = restored(&[
            pool("p", 10, &[(10, of_ordinal())]),
            web(),
            pod("web-0", 10),
        ])
        .await;
        adopt(&ledger, &[pool("p", 10, &owners), web(), pod("web-0", 15)])
            .await
            .expect("it adopts");
        assert_eq!(
            grants(&ledger),
            ["10.0.0.15 p StatefulSet db/web ordinal 0"]
        );
        let conflicts = ledger.read(|it| {
            it.tables()
                .adoption()
                .expect("it has adopted")
                .conflicts
                .clone()
        });
        let [conflict] = &conflicts[..] else {
            panic!("{conflicts:?}")
        };
        assert!(
            conflict
                .to_string()
                .starts_with("the allocation of 10.0.0.10 "),
            "{conflict}"
        );
    }
}

/// Egresses with the addresses that were chosen for them and their Nodes, after their pool and the
/// Nodes `m` and `n`.
fn egresses(egresses: &[(&str, u8, &str)]) -> Vec<Listed> {
    let spec = json!({"ipRanges": [{"start": ip(10), "end": ip(19)}], "nodeSelector": {}});
    let mut listed = vec![to_cached::<ExternalIpPools>(
        &json!({"metadata": {"name": "x", "uid": "x"}, "spec": spec}),
    )];
    for name in ["m", "n"] {
        listed.push(to_cached::<Nodes>(&json!({
            "metadata": {"name": name, "uid": name, "labels": {"kubernetes.io/os": "linux"}},
            "status": {"conditions": [{"type": "Ready", "status": "True"}]},
        })));
    }
    for (name, last, node) in egresses {
        let mut egress = json!({
            "metadata": {"name": name, "uid": name},
            "spec": {"appliedTo": {}, "externalIPPool": "x", "egressIP": ip(*last)},
            "status": {"egressIP": ip(*last), "egressNode": node},
        });
        sign(&mut egress, "holdfast", "spec");
        listed.push(to_cached::<Egresses>(&egress));
    }
    listed
}

#[tokio::test(start_paused = true)]
async fn an_egress_keeps_the_ip_that_a_node_hosts() {
    let ledger = restored(&egresses(&[("a", 10, "m"), ("b", 11, "m"), ("c", 12, "m")])).await;
    adopt(
        &ledger,
        &egresses(&[("a", 11, "n"), ("b", 15, "n"), ("c", 12, "n")]),
    )
    .await
    .expect("it adopts");
    assert_eq!(
        grants(&ledger),
        [
            "10.0.0.11 x Egress a",
            "10.0.0.12 x Egress c",
            "10.0.0.15 x Egress b"
        ]
    );
    let nodes: Vec<_> = ledger.read(|it| {
        it.tables()
            .placements()
            .values()
            .map(|row| row.node.to_string())
            .collect()
    });
    // An address that has only changed its Node goes back: R16.31.
    assert_eq!(nodes, ["n", "m", "n"]);
}
