//! A pool with more allocations than fit into its status.

use std::net::IpAddr;

use holdfast_e2e::fake_kubelet::{Addresses, Kubelet};
use holdfast_e2e::harness::{Harness, Held, Kind, entries, pool, range, set};
use serde_json::{Value, json};

/// All of them belong to one StatefulSet.
const REPLICAS: u32 = 20_000;
/// The largest status that is written, in bytes of JSON.
const LARGEST: usize = 1 << 20;

/// A StatefulSet of the pool `large`. Only its first Pod is created, because that never becomes
/// Ready.
fn set_with_one_pod(space: &str, name: &str, replicas: u32) -> Value {
    let mut large = set(space, name, replicas, "large");
    large["spec"]["podManagementPolicy"] = "OrderedReady".into();
    large["spec"]["template"]["spec"]["readinessGates"] = json!([{"conditionType": "never"}]);
    large
}

/// The list is cut to size, the addresses of running Pods go first, and a condition says so. The
/// ledger has all addresses, in one block.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_pool_of_20_000_held_addresses() {
    let harness = Harness::start().await;
    harness
        .group
        .holdfast(&["settings", "set", "--max-replicas", &REPLICAS.to_string()])
        .expect(0);
    let _kubelet = Kubelet::of_harnesses(harness.api.client.clone(), Addresses::Others);
    let space = harness.namespace("large").await;
    harness
        .api
        .create(
            Kind::IpPool,
            &pool(
                "large",
                &[range("10.64.0.10", "10.64.127.250")],
                "10.64.0.1",
                17,
            ),
        )
        .await;
    let mut large = set_with_one_pod(&space, "large", REPLICAS);
    large["metadata"]["annotations"] = json!({"holdfast.dev/when-scaled": "release"});
    harness.api.create(Kind::StatefulSet, &large).await;
    let entries = |pool: &Value| {
        pool["status"]["ipAddresses"]
            .as_array()
            .cloned()
            .unwrap_or_default()
    };
    let all_used = |pool: Option<&Value>| {
        pool.is_some_and(|pool| {
            pool["status"]["usage"]["used"] == REPLICAS
                && entries(pool).iter().any(|it| it["phase"] == "Allocated")
        })
    };
    // A debug build on a busy machine needs more than the usual minute for so many.
    let patience = std::time::Duration::from_mins(4);
    let large = (Kind::IpPool, "", "large");
    let shown = harness
        .api
        .until_within(patience, large, "all addresses held", all_used)
        .await
        .expect("is there");
    assert!(
        shown["status"].to_string().len() <= LARGEST,
        "{} bytes",
        shown["status"].to_string().len()
    );
    let listed = entries(&shown);
    assert!(
        listed.len() < REPLICAS as usize && listed.len() > 4_000,
        "{} are listed",
        listed.len()
    );
    assert!(
        listed
            .iter()
            .any(|it| it["phase"] == "Allocated" && it["owner"]["pod"]["name"] == "large-0")
    );
    let addresses: Vec<IpAddr> = listed
        .iter()
        .map(|it| {
            it["ipAddress"]
                .as_str()
                .expect("text")
                .parse()
                .expect("an address")
        })
        .collect();
    assert!(addresses.is_sorted());
    let ready = harness
        .condition(Kind::IpPool, "large", "Ready", "True", "InForce")
        .await;
    let message = ready["message"].as_str().expect("text");
    assert!(
        message.contains(&format!(
            "{} of the 20000 allocated addresses are omitted",
            20_000 - listed.len()
        )),
        "{message}"
    );
    let held = harness.rows().await.addresses(&space, "large");
    assert_eq!(held.len(), REPLICAS as usize);
    let first = u32::from(
        "10.64.0.10"
            .parse::<std::net::Ipv4Addr>()
            .expect("an address"),
    );
    for (ordinal, addresses) in &held {
        assert_eq!(
            addresses,
            &[IpAddr::from(std::net::Ipv4Addr::from(first + ordinal))]
        );
    }
    // Once few addresses are held, the list is complete again, and the condition says nothing about
    // it.
    harness.scale(&space, "large", 10).await;
    let whole = |pool: Option<&Value>| pool.is_some_and(|pool| entries(pool).len() == 10);
    let shown = harness
        .api
        .until_within(patience, large, "ten addresses held", whole)
        .await
        .expect("is there");
    assert_eq!(shown["status"]["usage"]["used"], 10);
    let ready = harness
        .condition(Kind::IpPool, "large", "Ready", "True", "InForce")
        .await;
    assert!(
        !ready["message"].as_str().expect("text").contains("omitted"),
        "{ready}"
    );
    harness.end().await;
}

/// All replicas are lost. Listed ordinals keep their addresses, and so does a Pod that runs with
/// one that is left out. The other ordinals get addresses again, and an Event says how many were
/// missing.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_new_group_recovers_from_a_list_that_was_cut() {
    const ORDINALS: u32 = 5_000;
    let mut harness = Harness::start().await;
    // Long names fill the list with fewer addresses.
    let name = "x".repeat(50);
    let space = harness.namespace(&name).await;
    harness
        .api
        .create(
            Kind::IpPool,
            &pool(
                "large",
                &[range("10.64.0.10", "10.64.127.250")],
                "10.64.0.1",
                17,
            ),
        )
        .await;
    harness
        .api
        .create(
            Kind::StatefulSet,
            &set_with_one_pod(&space, &name, ORDINALS),
        )
        .await;
    let all_used =
        |pool: Option<&Value>| pool.is_some_and(|pool| pool["status"]["usage"]["used"] == ORDINALS);
    harness
        .api
        .until(Kind::IpPool, "", "large", "all addresses held", all_used)
        .await;
    let left_out = harness.rows().await.addresses(&space, &name)[&(ORDINALS - 1)][0];
    (0..3).for_each(|replica| harness.group.kill(replica));

    let spec = json!({"containers": [{"name": "only", "image": "none"}]});
    harness
        .api
        .create(
            Kind::Pod,
            &json!({"metadata": {"namespace": space, "name": "runs"}, "spec": spec}),
        )
        .await;
    let status =
        json!({"status": {"phase": "Running", "podIP": left_out, "podIPs": [{"ip": left_out}]}});
    harness
        .api
        .patch_status(Kind::Pod, &space, "runs", "kubelet", &status)
        .await;
    // After this change, the API server refuses a write of the previous leader that is still on its
    // way.
    let shown = harness
        .api
        .patch(
            Kind::IpPool,
            "",
            "large",
            &json!({"metadata": {"labels": {"group": "lost"}}}),
        )
        .await;
    let listed = entries(&shown, &space, &name);
    let missing = ORDINALS as usize - listed.len();
    assert!((1..1_000).contains(&missing), "{missing} are left out");

    harness.replace_group().await;
    let note = harness.event(Kind::IpPool, "large", "NotAdopted").await;
    assert!(
        note.contains(&format!("lacks {missing} allocated addresses")),
        "{note}"
    );
    harness.bridge("that it works", |_| true).await;
    let rows = harness
        .ledger("all ordinals", |rows| {
            rows.addresses(&space, &name).len() == ORDINALS as usize
        })
        .await;
    assert_eq!(
        rows.grants[&left_out].held,
        Held::Other(format!("{space}/runs"))
    );
    let held = rows.addresses(&space, &name);
    for (ordinal, address, _) in listed {
        let ordinal = u32::try_from(ordinal).expect("fits");
        assert_eq!(held[&ordinal][0].to_string(), address, "ordinal {ordinal}");
    }
    harness.end().await;
}
