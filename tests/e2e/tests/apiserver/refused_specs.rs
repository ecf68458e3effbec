//! Rejected specs: the API server rejects an allocated IP, or the ledger rejects a user's spec.

use std::time::Instant;

use holdfast_e2e::harness::{Fixture, Harness, Kind, PATIENCE, egress, external_pool, node, range};
use holdfast_test_support::manifests;
use serde_json::{Value, json};

/// A policy that keeps everybody from writing an address into an Egress of the pool `refused`.
struct Policy {
    directory: tempfile::TempDir,
}

impl Policy {
    /// Returns once the API server enforces it.
    fn enforce(fixture: &Fixture) -> Policy {
        let policy = Policy {
            directory: tempfile::tempdir().expect("a temporary directory"),
        };
        let group = "admissionregistration.k8s.io/v1";
        let name = json!({"name": "harness-refused"});
        let rule = json!({
            "apiGroups": ["crd.antrea.io"], "apiVersions": ["v1beta1"], "operations": ["CREATE", "UPDATE"],
            "resources": ["egresses"],
        });
        let expression = "!has(object.spec.externalIPPool) || object.spec.externalIPPool != 'refused' || !has(object.spec.egressIP)";
        let objects = json!({"apiVersion": "v1", "kind": "List", "items": [
            {
                "apiVersion": group, "kind": "ValidatingAdmissionPolicy", "metadata": name,
                "spec": {
                    "matchConstraints": {"resourceRules": [rule]},
                    "validations": [{"expression": expression, "message": "nobody writes addresses here"}],
                },
            },
            {
                "apiVersion": group, "kind": "ValidatingAdmissionPolicyBinding", "metadata": name,
                "spec": {"policyName": "harness-refused", "validationActions": ["Deny"]},
            },
        ]});
        fixture
            .control_plane()
            .kubectl(&["apply", "-f", &policy.file("policy", &objects)])
            .expect(0);
        let mut probe = egress(
            "probe",
            &json!({"externalIPPool": "refused", "egressIP": "192.0.2.11"}),
        );
        probe["apiVersion"] = "crd.antrea.io/v1beta1".into();
        probe["kind"] = "Egress".into();
        let probe = policy.file("probe", &probe);
        // The API server reads policies after a moment. There is no pause, because each try starts
        // a process.
        let tried = || {
            fixture
                .control_plane()
                .kubectl(&["create", "--dry-run=server", "-f", &probe])
        };
        let deadline = Instant::now() + PATIENCE;
        while !tried().err.contains("nobody writes addresses here") {
            assert!(
                Instant::now() < deadline,
                "the policy does not come into force"
            );
        }
        policy
    }

    fn lift(&self, fixture: &Fixture) {
        let file = self.directory.path().join("policy.json");
        fixture
            .control_plane()
            .kubectl(&["delete", "-f", file.to_str().expect("text")])
            .expect(0);
    }

    fn file(&self, name: &str, object: &Value) -> String {
        let path = self.directory.path().join(format!("{name}.json"));
        std::fs::write(&path, object.to_string()).expect("writes");
        path.to_str().expect("text").to_owned()
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_egress_whose_spec_a_policy_protects_has_a_status_that_says_so() {
    let harness = Harness::start().await;
    let policy = Policy::enforce(&harness);
    let api = &harness.api;
    api.create(Kind::Node, &node("node1")).await;
    api.create(
        Kind::ExternalIpPool,
        &external_pool("refused", &[range("192.0.2.10", "192.0.2.10")]),
    )
    .await;
    api.create(
        Kind::Egress,
        &egress("refused", &json!({"externalIPPool": "refused"})),
    )
    .await;
    let condition = harness
        .condition(
            Kind::Egress,
            "refused",
            "SpecWritten",
            "False",
            "WriteFailed",
        )
        .await;
    let message = condition["message"].as_str().expect("text");
    assert!(
        message.contains("nobody writes addresses here"),
        "{message}"
    );
    // The rest of the status is what it would be otherwise.
    let placed = |egress: Option<&Value>| {
        egress.is_some_and(|it| {
            it["status"]["egressIP"] == "192.0.2.10" && it["status"]["egressNode"] == "node1"
        })
    };
    let shown = api
        .until(
            Kind::Egress,
            "",
            "refused",
            "its address and its Node",
            placed,
        )
        .await
        .expect("is there");
    assert_eq!(shown["spec"]["egressIP"], Value::Null);
    let note = harness
        .event(Kind::Egress, "refused", "SpecNotWritten")
        .await;
    assert!(note.contains("nobody writes addresses here"), "{note}");
    let bridge = harness
        .bridge("the failure", |bridge| bridge["failuresTotal"] == 1)
        .await;
    assert_eq!(bridge["failures"][0]["object"], "Egress refused");
    // Once the policy is gone, the address is written without anybody's help.
    policy.lift(&harness);
    let is_whole = |egress: Option<&Value>| {
        egress.is_some_and(|it| {
            let conditions = it["status"]["conditions"].as_array().map(Vec::len);
            it["spec"]["egressIP"] == "192.0.2.10" && conditions == Some(3)
        })
    };
    api.until(Kind::Egress, "", "refused", "its address in spec", is_whole)
        .await;
    harness.quiescent().await;
    harness
        .bridge("no failure", |bridge| bridge["failuresTotal"] == 0)
        .await;
    assert!(
        harness
            .events(Kind::Egress, "refused", "SpecRestored")
            .await
            .is_empty()
    );
    harness.end().await;
}

/// A refused object is looked at again and again, because its reason may be gone. That must not
/// fill the log.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_pool_that_stays_refused_makes_no_entries_of_the_log() {
    const LOOKS: u64 = 20;
    let harness = Harness::start().await;
    let api = &harness.api;
    harness.seen().await;
    let declared = manifests(
        "{apiVersion: crd.antrea.io/v1beta1, kind: ExternalIPPool, metadata: {name: second}, spec: {ipRanges: \
         [{cidr: 192.0.2.128/25}], nodeSelector: {}}}",
    );
    harness
        .group
        .holdfast(&["apply", "-f", declared.path().to_str().expect("text")])
        .expect(0);
    api.create(
        Kind::ExternalIpPool,
        &external_pool("second", &[range("192.0.2.10", "192.0.2.10")]),
    )
    .await;
    harness
        .condition(
            Kind::ExternalIpPool,
            "second",
            "Ready",
            "False",
            "OtherSource",
        )
        .await;
    let before = harness.rows().await.index;
    for look in 1..=LOOKS {
        let spec =
            json!({"spec": {"ipRanges": [range("192.0.2.10", &format!("192.0.2.{}", 10 + look))]}});
        api.patch(Kind::ExternalIpPool, "", "second", &spec).await;
        harness
            .condition(
                Kind::ExternalIpPool,
                "second",
                "Ready",
                "False",
                "OtherSource",
            )
            .await;
    }
    // The controller may have made some entries of its own, such as that of a new leader.
    let made = harness.rows().await.index - before;
    assert!(made < LOOKS, "{made} entries");
    let bridge = harness
        .bridge("the refusal", |bridge| bridge["refusedTotal"] == 1)
        .await;
    assert_eq!(bridge["refused"][0]["object"], "ExternalIPPool second");
    harness.end().await;
}
