//! The validation and the status of BGPPolicies, with exactly the RBAC permissions that
//! `deploy/gateway` grants.

use holdfast_e2e::harness::{Fixture, Harness, Kind, node};
use holdfast_test_support::ROOT;
use serde_json::{Value, json};

const SECRET: &str = "antrea-bgp-passwords";

fn policy(name: &str, local_asn: u64, peer: &Value) -> Value {
    let spec = json!({"nodeSelector": {}, "localASN": local_asn, "advertisements": {"egress": {}}, "bgpPeers": [peer]});
    json!({"metadata": {"name": name}, "spec": spec})
}

/// Waits until a policy has a condition with this reason. Returns the policy.
async fn expect(harness: &Harness, name: &str, reason: &str) -> Value {
    let has_reason = |policy: &Value| {
        policy["status"]["conditions"]
            .as_array()
            .is_some_and(|all| all.iter().any(|it| it["reason"] == reason))
    };
    harness
        .api
        .until(Kind::BgpPolicy, "", name, reason, |it| {
            it.is_some_and(has_reason)
        })
        .await
        .expect("is there")
}

/// Applies the objects of this kind that the gateway adds for BGP.
fn apply(fixture: &Fixture, kind: &str) {
    let all = fixture
        .control_plane()
        .kubectl(&["kustomize", &format!("{ROOT}/deploy/gateway")])
        .expect(0)
        .out;
    let objects: Vec<Value> = serde_saphyr::from_multiple(&all).expect("is YAML");
    let is_wanted = |it: &&Value| it["metadata"]["name"] == "holdfast-bgp" && it["kind"] == kind;
    let file = tempfile::NamedTempFile::new().expect("a temporary file");
    std::fs::write(
        &file,
        objects
            .iter()
            .find(is_wanted)
            .expect("is there")
            .to_string(),
    )
    .expect("writes");
    let path = file.path().to_str().expect("text");
    fixture
        .control_plane()
        .kubectl(&["apply", "--server-side", "--force-conflicts", "-f", path])
        .expect(0);
    fixture.at_end(&["-n", "holdfast", "delete", kind, "holdfast-bgp"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_bgp_policy_is_validated_and_reports_what_does_not_apply() {
    let fixture = Fixture::empty().await;
    let peer = json!({"address": "2001:db8::1", "asn": 4_294_967_294_u32});
    for (refused, field) in [
        (policy("refused", 1 << 32, &peer), "spec.localASN"),
        (
            policy("refused", 1, &json!({"address": "router", "asn": 1})),
            "spec.bgpPeers[0].address",
        ),
        (
            policy(
                "refused",
                1,
                &json!({"address": "192.0.2.1", "asn": 1, "multihopTTL": 0}),
            ),
            "multihopTTL",
        ),
    ] {
        let error = fixture
            .api
            .try_create(Kind::BgpPolicy, &refused)
            .await
            .expect_err("is refused")
            .to_string();
        assert!(error.contains(field), "{error}");
    }
    let made = fixture
        .api
        .create(Kind::BgpPolicy, &policy("a-first", 4_200_000_000, &peer))
        .await;
    let with_defaults = &made["spec"]["bgpPeers"][0];
    assert_eq!(
        [&with_defaults["port"], &with_defaults["multihopTTL"]],
        [&json!(179), &json!(1)]
    );
    let with_bfd = json!({"address": "192.0.2.1", "asn": 65_000, "bfd": {"enabled": true}});
    fixture
        .api
        .create(Kind::BgpPolicy, &policy("b-second", 23_456, &with_bfd))
        .await;
    fixture.api.create(Kind::Node, &node("rack-1")).await;
    let secret = json!({
        "metadata": {"namespace": "holdfast", "name": SECRET},
        "stringData": {"2001-db8--1-4294967294": "open sesame"},
    });
    fixture.api.create(Kind::Secret, &secret).await;
    fixture.at_end(&[
        "-n",
        "holdfast",
        "delete",
        "secret",
        SECRET,
        "--ignore-not-found",
    ]);

    // The replicas are in the Namespace `holdfast`, and may not read the Secret yet.
    let text = std::fs::read_to_string(fixture.kubeconfig()).expect("reads");
    let mut kubeconfig: Value = serde_json::from_str(&text).expect("is JSON");
    kubeconfig["contexts"][0]["context"]["namespace"] = "holdfast".into();
    std::fs::write(fixture.kubeconfig(), kubeconfig.to_string()).expect("writes");
    for kind in ["ClusterRole", "ClusterRoleBinding", "Role"] {
        apply(&fixture, kind);
    }
    let mut harness = fixture.start_group(&["--egress-gateway=on"]);
    expect(&harness, "a-first", "SecretUnreadable").await;
    apply(&harness, "RoleBinding");
    expect(&harness, "a-first", "PasswordsSet").await;
    let first = expect(&harness, "a-first", "InForce").await;
    assert_eq!(first["status"]["effectiveNodes"], 1, "{first}");
    for reason in [
        "Malformed",
        "UnsupportedFields",
        "NoPassword",
        "OlderPolicy",
    ] {
        let second = expect(&harness, "b-second", reason).await;
        assert_eq!(
            [
                &second["status"]["selectedNodes"],
                &second["status"]["effectiveNodes"]
            ],
            [&json!(1), &json!(0)]
        );
    }
    let refusal = harness.event(Kind::BgpPolicy, "b-second", "Refused").await;
    assert!(
        refusal.starts_with("spec.localASN: 23456 is not allowed"),
        "{refusal}"
    );
    harness.api.delete(Kind::Secret, "holdfast", SECRET).await;
    expect(&harness, "a-first", "NoPassword").await;
    assert!(
        !harness
            .log()
            .iter()
            .any(|line| line.contains("sesame") || line.contains("b3BlbiBzZXNhbWU"))
    );

    let user = "--as=system:serviceaccount:holdfast:holdfast";
    for (namespace, secrets) in [
        ("holdfast", "secrets"),
        ("default", "secrets/antrea-bgp-passwords"),
    ] {
        harness
            .control_plane()
            .kubectl(&["auth", "can-i", "list", secrets, "-n", namespace, user])
            .expect(1);
    }
    harness.check().await;
}
