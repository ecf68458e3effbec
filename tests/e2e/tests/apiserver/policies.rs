//! The admission policies in `deploy/policies`, on a real API server.

use std::time::Instant;

use holdfast_e2e::control_plane::ControlPlane;
use holdfast_e2e::harness::{
    Api, Fixture, Kind, PATIENCE, PAUSE, egress, external_pool, node, pool, range, run_of, set,
};
use holdfast_test_support::Ran;
use kube::api::{Patch, PatchParams};
use serde_json::{Value, json};

const BASE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../deploy/policies");

/// The policies, until this is dropped.
struct Policies<'a>(&'a ControlPlane);

/// Runs kubectl until its result is as expected. The API server needs a moment to follow its
/// policies.
#[track_caller]
fn until(control_plane: &ControlPlane, args: &[&str], expected: impl Fn(&Ran) -> bool) -> Ran {
    let deadline = Instant::now() + PATIENCE;
    loop {
        // There is no pause, because each try starts a process.
        let ran = control_plane.kubectl(args);
        if expected(&ran) {
            return ran;
        }
        assert!(Instant::now() < deadline, "kubectl {args:?}: {ran:#?}");
    }
}

/// Tries what a policy refuses. It changes nothing, whether it is refused or not.
const TRY: [&str; 5] = [
    "create",
    "--dry-run=server",
    "--namespace=limited",
    "-f",
    PROBE,
];
const PROBE: &str = concat!(
    env!("CARGO_MANIFEST_DIR"),
    "/tests/apiserver/policy-probe.yaml"
);

impl Policies<'_> {
    fn apply(control_plane: &ControlPlane) -> Policies<'_> {
        control_plane
            .kubectl(&["create", "namespace", "limited"])
            .expect(0);
        let none = "holdfast.dev/allowed-pools=none";
        control_plane
            .kubectl(&["annotate", "namespace", "limited", none])
            .expect(0);
        control_plane
            .kubectl(&["apply", "--server-side", "--validate=strict", "-k", BASE])
            .expect(0);
        let policies = Policies(control_plane);
        until(control_plane, &TRY, |ran| {
            ran.code != 0 && ran.err.contains("names pods")
        });
        policies
    }
}

impl Drop for Policies<'_> {
    fn drop(&mut self) {
        let deleted = self.0.kubectl(&["delete", "-k", BASE]);
        // A second panic would abort the tests.
        if !std::thread::panicking() {
            deleted.expect(0);
            // Other tests delete pools that are in use.
            until(self.0, &TRY, |ran| ran.code == 0);
            self.0
                .kubectl(&["delete", "namespace", "limited"])
                .expect(0);
        }
    }
}

/// Waits until a change of the Egress `web` would be refused. Returns why.
async fn refused(api: &Api, patch: &Value) -> String {
    let deadline = Instant::now() + PATIENCE;
    loop {
        let tried = api
            .of(Kind::Egress, "")
            .patch(
                "web",
                &PatchParams::default().dry_run(),
                &Patch::Merge(patch),
            )
            .await;
        if let Err(error) = tried {
            return error.to_string();
        }
        assert!(Instant::now() < deadline, "{patch} is not refused");
        tokio::time::sleep(PAUSE).await;
    }
}

/// Tries Pods in the Namespace `limited`, which allows the pool `blue`. Its Pod `web-0` names
/// `pods` already.
fn pods_name_only_blue(control_plane: &ControlPlane) {
    let tried = |args: &[&str]| {
        control_plane.kubectl(&[args, &["--dry-run=server", "--namespace=limited"]].concat())
    };
    let owner = json!({"apiVersion": "apps/v1", "kind": "StatefulSet", "name": "web", "uid": "1", "controller": true});
    let forged = format!(
        "--overrides={}",
        json!({"metadata": {"ownerReferences": [owner]}})
    );
    for args in [
        &["run", "bare", "--image=none", "--annotations"][..],
        &[
            "run",
            "web-1",
            "--image=none",
            forged.as_str(),
            "--annotations",
        ],
        &["annotate", "--overwrite", "pod/web-0"],
    ] {
        for key in ["ipam.antrea.io/ippools", "holdfast.dev/floating-ip-pools"] {
            let [blue, red] = ["blue", "red"].map(|pool| format!("{key}={pool}"));
            tried(&[args, &[blue.as_str()]].concat()).expect(0);
            let said = tried(&[args, &[red.as_str()]].concat()).expect(1).err;
            assert!(
                said.contains("names red; Namespace limited may name: blue"),
                "{args:?}: {said}"
            );
        }
    }
    tried(&["run", "bare", "--image=none"]).expect(0);
    tried(&["label", "pod/web-0", "a=b"]).expect(0);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_policies_refuse_what_they_say_and_let_the_replicas_work() {
    let fixture = Fixture::empty().await;
    let harness = fixture.start_group(&[]);
    let control_plane = harness.control_plane();
    let policies = Policies::apply(control_plane);
    let space = harness.namespace("policies").await;
    harness
        .api
        .create(
            Kind::IpPool,
            &pool("pods", &[range("10.9.0.10", "10.9.0.19")], "10.9.0.1", 24),
        )
        .await;

    // A pool in use.
    harness
        .api
        .create(Kind::StatefulSet, &set(&space, "web", 2, "pods"))
        .await;
    harness
        .holds("pods", (&space, "web"), 0, &run_of("10.9.0.10", 2))
        .await;
    let shown = |it: Option<&Value>| it.is_some_and(|it| it["status"]["usage"]["used"] == 2);
    harness
        .api
        .until(Kind::IpPool, "", "pods", "two addresses in use", shown)
        .await;
    let kept = until(
        control_plane,
        &["delete", "--dry-run=server", "ippool", "pods"],
        |ran| ran.code != 0,
    );
    assert!(
        kept.err.contains("2 of its addresses are used"),
        "{kept:#?}"
    );
    control_plane
        .kubectl(&[
            "annotate",
            "ippool",
            "pods",
            "holdfast.dev/delete-in-use=true",
        ])
        .expect(0);
    control_plane
        .kubectl(&["delete", "ippool", "pods"])
        .expect(0);

    // The replicas write the address of an Egress, and could write nothing else.
    harness.api.create(Kind::Node, &node("gateway")).await;
    harness
        .api
        .create(
            Kind::ExternalIpPool,
            &external_pool("out", &[range("192.0.2.10", "192.0.2.11")]),
        )
        .await;
    harness
        .api
        .create(
            Kind::Egress,
            &egress("web", &json!({"externalIPPool": "out"})),
        )
        .await;
    let has_address =
        |it: Option<&Value>| it.is_some_and(|it| it["spec"]["egressIP"] == "192.0.2.10");
    harness
        .api
        .until(Kind::Egress, "", "web", "its address", has_address)
        .await;
    let bridge = Api::new(control_plane.client_of("holdfast", "holdfast").await);
    for (patch, why) in [
        (
            json!({"spec": {"appliedTo": {"podSelector": {"matchLabels": {"app": "other"}}}}}),
            "egressIPs alone",
        ),
        (
            json!({"spec": {"externalIPPool": null, "egressIP": "192.0.2.77"}}),
            "egressIPs alone",
        ),
        (json!({"metadata": {"labels": {"a": "b"}}}), "no metadata"),
    ] {
        let said = refused(&bridge, &patch).await;
        assert!(said.contains(why), "{patch}: {said}");
    }
    harness
        .api
        .patch(
            Kind::Egress,
            "",
            "web",
            &json!({"metadata": {"labels": {"a": "b"}}}),
        )
        .await;

    // A Namespace that may name some pools alone.
    let annotate =
        |pools: &str| json!({"metadata": {"annotations": {"holdfast.dev/allowed-pools": pools}}});
    harness
        .api
        .patch(Kind::Namespace, "", "limited", &annotate("blue, pods"))
        .await;
    until(control_plane, &TRY, |ran| ran.code == 0);
    harness
        .api
        .create(Kind::StatefulSet, &set("limited", "web", 0, "pods"))
        .await;
    harness
        .api
        .patch(Kind::Namespace, "", "limited", &annotate("blue"))
        .await;
    let said = until(control_plane, &TRY, |ran| ran.code != 0).err;
    assert!(
        said.contains("names pods; Namespace limited may name: blue"),
        "{said}"
    );
    // What named it before can still be scaled.
    harness
        .api
        .patch(
            Kind::StatefulSet,
            "limited",
            "web",
            &json!({"spec": {"replicas": 1}}),
        )
        .await;
    harness
        .api
        .until(
            Kind::Pod,
            "limited",
            "web-0",
            "the controller's Pod",
            |it| it.is_some(),
        )
        .await;
    pods_name_only_blue(control_plane);
    harness
        .api
        .delete(Kind::StatefulSet, "limited", "web")
        .await;
    drop(policies);
    harness.end().await;
}
