//! IPAMClaims get their IPs, keep them, and show them.

use holdfast_e2e::harness::{Fixture, Harness, Kind, Rows, pool, range};
use holdfast_test_support::{command, run};
use serde_json::{Value, json};

pub const NETWORK_CRD: &str = "cluster/multus/definition.yaml";
pub const CLAIM_CRD: &str = "cluster/multus/ipam-claim.yaml";

/// The network has another name in its CNI configuration than as an object.
pub fn network(space: &str, name: &str, ipam: &Value) -> Value {
    let config = json!({"name": name, "allowPersistentIPs": true, "plugins": [{"type": "bridge", "ipam": ipam}]});
    json!({"metadata": {"namespace": space, "name": format!("of-{name}")}, "spec": {"config": config.to_string()}})
}

pub fn ours(pools: &[&str]) -> Value {
    json!({"type": "holdfast-ipam", "pools": pools})
}

pub fn claim(space: &str, name: &str, network: &str) -> Value {
    json!({"metadata": {"namespace": space, "name": name}, "spec": {"network": network, "interface": ""}})
}

async fn set_ips(fixture: &Fixture, space: &str, name: &str, ips: &[&str]) {
    fixture
        .api
        .patch_status(
            Kind::IpamClaim,
            space,
            name,
            "another",
            &json!({"status": {"ips": ips}}),
        )
        .await;
}

/// Waits for these IPs and this reason, and returns the condition's message.
pub async fn expect_status(
    fixture: &Fixture,
    (space, name): (&str, &str),
    ips: &[&str],
    reason: &str,
) -> String {
    let is_met = |it: Option<&Value>| {
        it.is_some_and(|it| {
            it["status"]["ips"] == json!(ips) && it["status"]["conditions"][0]["reason"] == reason
        })
    };
    fixture
        .api
        .until(
            Kind::IpamClaim,
            space,
            name,
            &format!("{ips:?} and {reason}"),
            is_met,
        )
        .await;
    let claim = fixture
        .api
        .get(Kind::IpamClaim, space, name)
        .await
        .expect("is there");
    claim["status"]["conditions"][0]["message"]
        .as_str()
        .expect("text")
        .to_owned()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_claim_gets_and_keeps_its_ips_by_the_rules_of_the_pool() {
    let harness = Harness::start().await;
    let space = harness.namespace("claims").await;
    let tenant = harness.namespace("claims").await;
    let mut four = pool("four", &[range("10.9.8.10", "10.9.8.19")], "10.9.8.1", 24);
    four["metadata"]["annotations"] =
        json!({"holdfast.dev/quota": "3", "holdfast.dev/exclude": "10.9.8.10"});
    harness.api.create(Kind::IpPool, &four).await;
    harness
        .api
        .create(
            Kind::IpPool,
            &pool("six", &[range("fd09::10", "fd09::19")], "fd09::1", 64),
        )
        .await;
    harness.bridge("that it works", |_| true).await;
    harness.install_foreign_crd(NETWORK_CRD);
    harness.install_foreign_crd(CLAIM_CRD);
    for (name, network, ips) in [
        ("moved", "lan", "10.9.8.15/24"),
        ("foreign", "other", "10.9.8.16/24"),
    ] {
        harness
            .api
            .create(Kind::IpamClaim, &claim(&space, name, network))
            .await;
        set_ips(&harness, &space, name, &[ips]).await;
    }
    // The bridge must see the claims' IPs before their networks, which come by another watch.
    harness.seen().await;
    harness
        .api
        .create(
            Kind::Network,
            &network(&space, "other", &json!({"type": "whereabouts"})),
        )
        .await;
    harness
        .api
        .create(Kind::Network, &network(&space, "lan", &ours(&["four"])))
        .await;
    harness
        .api
        .create(
            Kind::Network,
            &network(&space, "dual", &ours(&["four", "six"])),
        )
        .await;
    expect_status(
        &harness,
        (&space, "moved"),
        &["10.9.8.15/24"],
        "SuccessfulAllocation",
    )
    .await;
    harness
        .api
        .create(Kind::IpamClaim, &claim(&space, "dual", "dual"))
        .await;
    expect_status(
        &harness,
        (&space, "dual"),
        &["10.9.8.11/24", "fd09::10/64"],
        "SuccessfulAllocation",
    )
    .await;
    for chosen in ["10.9.8.18/24", "10.9.8.15/24"] {
        set_ips(&harness, &space, "moved", &[chosen]).await;
        let is_held = |rows: &Rows| {
            rows.grants
                .keys()
                .any(|address| format!("{address}/24") == chosen)
        };
        harness.ledger("the chosen IP", is_held).await;
        expect_status(
            &harness,
            (&space, "moved"),
            &[chosen],
            "SuccessfulAllocation",
        )
        .await;
    }

    // A claim of another Namespace asks for an IP that is held.
    harness
        .api
        .create(Kind::IpamClaim, &claim(&tenant, "rival", "late"))
        .await;
    set_ips(&harness, &tenant, "rival", &["10.9.8.15/24"]).await;
    harness
        .api
        .create(Kind::Network, &network(&space, "late", &ours(&["missing"])))
        .await;
    expect_status(
        &harness,
        (&tenant, "rival"),
        &["10.9.8.15/24"],
        "InternalError",
    )
    .await;
    harness.api.delete(Kind::Network, &space, "of-late").await;
    harness
        .api
        .create(Kind::Network, &network(&space, "late", &ours(&["four"])))
        .await;
    let message = expect_status(
        &harness,
        (&tenant, "rival"),
        &["10.9.8.15/24"],
        "IPAddressConflict",
    )
    .await;
    assert!(
        message.contains(&format!("IPAMClaim {space}/moved")),
        "{message}"
    );
    set_ips(&harness, &tenant, "rival", &[]).await;
    expect_status(
        &harness,
        (&tenant, "rival"),
        &["10.9.8.12/24"],
        "SuccessfulAllocation",
    )
    .await;

    harness
        .api
        .create(Kind::IpamClaim, &claim(&space, "third", "lan"))
        .await;
    expect_status(
        &harness,
        (&space, "third"),
        &["10.9.8.13/24"],
        "SuccessfulAllocation",
    )
    .await;
    harness
        .api
        .create(Kind::IpamClaim, &claim(&space, "fourth", "lan"))
        .await;
    assert!(
        expect_status(&harness, (&space, "fourth"), &[], "SubnetExhausted")
            .await
            .contains("quota")
    );
    assert!(
        harness
            .event(Kind::IpamClaim, "fourth", "Waiting")
            .await
            .contains("quota")
    );
    harness.api.delete(Kind::IpamClaim, &space, "third").await;
    expect_status(
        &harness,
        (&space, "fourth"),
        &["10.9.8.13/24"],
        "SuccessfulAllocation",
    )
    .await;

    harness.api.delete(Kind::Network, &space, "of-dual").await;
    harness
        .api
        .create(Kind::Network, &network(&space, "dual", &ours(&["four"])))
        .await;
    expect_status(
        &harness,
        (&space, "dual"),
        &["10.9.8.11/24", "fd09::10/64"],
        "IPAddressConflict",
    )
    .await;
    set_ips(&harness, &space, "dual", &["10.9.8.11/24"]).await;
    expect_status(
        &harness,
        (&space, "dual"),
        &["10.9.8.11/24"],
        "SuccessfulAllocation",
    )
    .await;

    harness.api.delete(Kind::Network, &space, "of-lan").await;
    harness.seen().await;
    let explained = harness
        .group
        .holdfast(&["explain", "ipamclaim", &format!("{space}/moved")])
        .expect(0)
        .out;
    assert!(
        explained.contains("has 1 address (10.9.8.15)"),
        "{explained}"
    );
    let foreign = harness
        .api
        .get(Kind::IpamClaim, &space, "foreign")
        .await
        .expect("is there");
    assert_eq!(foreign["status"], json!({"ips": ["10.9.8.16/24"]}));
    assert_eq!(
        harness.api.list_in(Kind::Reservation, &space).await,
        [Value::Null; 0]
    );
    harness.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn claims_keep_their_ips_through_a_restore_and_a_reinstall() {
    let fixture = Fixture::empty().await;
    fixture.install_foreign_crd(NETWORK_CRD);
    fixture.install_foreign_crd(CLAIM_CRD);
    let mut harness = fixture.start_group(&[]);
    let space = harness.namespace("claims").await;
    harness
        .api
        .create(
            Kind::IpPool,
            &pool("vms", &[range("10.9.8.10", "10.9.8.19")], "10.9.8.1", 24),
        )
        .await;
    harness
        .api
        .create(Kind::Network, &network(&space, "lan", &ours(&["vms"])))
        .await;
    let create = async |harness: &Harness, name: &str, last: u8| {
        harness
            .api
            .create(Kind::IpamClaim, &claim(&space, name, "lan"))
            .await;
        expect_status(
            harness,
            (&space, name),
            &[&format!("10.9.8.{last}/24")],
            "SuccessfulAllocation",
        )
        .await;
    };
    for (name, last) in [("kept", 10), ("deleted", 11), ("recreated", 12)] {
        create(&harness, name, last).await;
    }
    harness
        .api
        .create(
            Kind::IpPool,
            &pool("old", &[range("10.9.7.10", "10.9.7.19")], "10.9.7.1", 24),
        )
        .await;
    harness
        .api
        .create(Kind::Network, &network(&space, "moving", &ours(&["old"])))
        .await;
    harness
        .api
        .create(Kind::IpamClaim, &claim(&space, "moved", "moving"))
        .await;
    expect_status(
        &harness,
        (&space, "moved"),
        &["10.9.7.10/24"],
        "SuccessfulAllocation",
    )
    .await;
    let backup = harness.group.data(0).with_file_name("backup");
    harness
        .group
        .holdfast(&["snapshot", "save", backup.to_str().expect("text")])
        .expect(0);
    for name in ["deleted", "recreated"] {
        harness.api.delete(Kind::IpamClaim, &space, name).await;
    }
    harness
        .ledger("two claims", |rows| rows.grants.len() == 2)
        .await;
    for (name, last) in [("heir", 11), ("newer", 12), ("recreated", 13)] {
        create(&harness, name, last).await;
    }
    harness.api.delete(Kind::Network, &space, "of-moving").await;
    harness
        .api
        .create(Kind::Network, &network(&space, "moving", &ours(&["vms"])))
        .await;
    expect_status(
        &harness,
        (&space, "moved"),
        &["10.9.7.10/24"],
        "IPAddressConflict",
    )
    .await;
    set_ips(&harness, &space, "moved", &[]).await;
    expect_status(
        &harness,
        (&space, "moved"),
        &["10.9.8.14/24"],
        "SuccessfulAllocation",
    )
    .await;
    let expect_holders = async |harness: &Harness| {
        harness.bridge("that it works", |_| true).await;
        harness
            .ledger("five claims", |rows| rows.reservations.len() == 5)
            .await;
        let held = harness.group.holdfast(&["grant", "list"]).expect(0);
        for (name, last) in [
            ("kept", 10),
            ("heir", 11),
            ("newer", 12),
            ("recreated", 13),
            ("moved", 14),
        ] {
            assert!(
                held.line(&format!("10.9.8.{last}"))
                    .contains(&format!("IPAMClaim {space}/{name}")),
                "{held:#?}"
            );
        }
    };

    (0..3).for_each(|replica| harness.group.kill(replica));
    std::fs::remove_dir_all(harness.group.data(0)).expect("removes");
    run(command()
        .args(["snapshot", "restore"])
        .arg(&backup)
        .arg("--data")
        .arg(harness.group.data(0)))
    .expect(0);
    harness.forget_groups().await;
    harness.group.start_replica(0);
    expect_holders(&harness).await;
    // Without its network, only the pool's status shows that a claim is ours.
    let has_moved_claim =
        |it: Option<&Value>| it.is_some_and(|it| it["status"].to_string().contains("10.9.8.14"));
    harness
        .api
        .until(Kind::IpPool, "", "vms", "the moved claim", has_moved_claim)
        .await;
    harness.api.delete(Kind::Network, &space, "of-moving").await;
    harness.replace_group().await;
    expect_holders(&harness).await;

    // The claims go with their CRD, while no replica watches.
    (0..3).for_each(|replica| harness.group.kill(replica));
    harness
        .control_plane()
        .kubectl(&["delete", "crd/ipamclaims.k8s.cni.cncf.io"])
        .expect(0);
    (0..3).for_each(|replica| harness.group.start_replica(replica));
    harness
        .ledger("nothing", |rows| rows.grants.is_empty())
        .await;
    harness.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_older_crd_that_prunes_the_conditions_causes_no_loop() {
    let fixture = Fixture::empty().await;
    fixture.install_foreign_crd(NETWORK_CRD);
    fixture.install_foreign_crd(CLAIM_CRD);
    let field = "/spec/versions/0/schema/openAPIV3Schema/properties/status/properties/conditions";
    let patch = json!([{"op": "remove", "path": field}]).to_string();
    fixture
        .control_plane()
        .kubectl(&[
            "patch",
            "crd/ipamclaims.k8s.cni.cncf.io",
            "--type=json",
            "-p",
            &patch,
        ])
        .expect(0);
    let harness = fixture.start_group(&[]);
    let space = harness.namespace("claims").await;
    harness
        .api
        .create(
            Kind::IpPool,
            &pool("vms", &[range("10.9.8.10", "10.9.8.19")], "10.9.8.1", 24),
        )
        .await;
    harness
        .api
        .create(Kind::Network, &network(&space, "lan", &ours(&["vms"])))
        .await;
    harness
        .api
        .create(Kind::IpamClaim, &claim(&space, "vm", "lan"))
        .await;
    let has_ip =
        |it: Option<&Value>| it.is_some_and(|it| it["status"] == json!({"ips": ["10.9.8.10/24"]}));
    harness
        .api
        .until(Kind::IpamClaim, &space, "vm", "its IP", has_ip)
        .await;
    harness.seen().await;
    let writes = harness
        .writes()
        .into_iter()
        .filter(|it| it["objectRef"]["resource"] == "ipamclaims")
        .count();
    assert!(writes <= 3, "{writes} writes");
    harness.end().await;
}
