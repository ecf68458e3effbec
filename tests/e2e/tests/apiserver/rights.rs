//! The RBAC permissions in `deploy/standalone` and `deploy/antrea` are all used, and are
//! sufficient.

use std::collections::BTreeSet;
use std::time::Instant;

use holdfast_e2e::control_plane::control_plane;
use holdfast_e2e::harness::{
    Fixture, Harness, Kind, PATIENCE, PAUSE, Rows, egress, external_pool, node, pool, range,
    run_of, set,
};
use k8s_openapi::api::authorization::v1::{
    ResourceAttributes, SelfSubjectAccessReview, SelfSubjectAccessReviewSpec,
};
use k8s_openapi::api::rbac::v1::ClusterRole;
use kube::api::PostParams;
use kube::{Api, Client};
use serde_json::{Value, json};

use crate::antrea_controller::AntreaControllerSteps;
use crate::ipam_claims::{CLAIM_CRD, NETWORK_CRD, claim, expect_status, network, ours};

/// A request: verb, group, `resource` or `resource/subresource`, and the object's name if there is
/// one.
type Asked<'a> = (&'a str, &'a str, &'a str, Option<&'a str>);

async fn may(client: &Client, (verb, group, resource, name): Asked<'_>) -> bool {
    let (resource, subresource) = resource
        .split_once('/')
        .map_or((resource, None), |(one, other)| (one, Some(other)));
    let attributes = ResourceAttributes {
        verb: Some(verb.into()),
        group: Some(group.into()),
        resource: Some(resource.into()),
        subresource: subresource.map(Into::into),
        name: name.map(Into::into),
        ..ResourceAttributes::default()
    };
    let spec = SelfSubjectAccessReviewSpec {
        resource_attributes: Some(attributes),
        ..Default::default()
    };
    let review = SelfSubjectAccessReview {
        spec,
        ..Default::default()
    };
    let answer = Api::all(client.clone())
        .create(&PostParams::default(), &review)
        .await
        .expect("it may ask");
    answer.status.expect("an answer").allowed
}

#[tokio::test]
async fn a_token_of_the_service_account_has_exactly_the_rights_of_its_role() {
    let control_plane = control_plane();
    control_plane.apply_base();
    let role = Api::<ClusterRole>::all(control_plane.client().await)
        .get("holdfast")
        .await
        .expect("is applied");
    let bridge = control_plane.client_of("holdfast", "holdfast").await;
    let before = control_plane.audit_length();
    let mut granted = 0;
    for rule in role.rules.iter().flatten() {
        let names = rule
            .resource_names
            .iter()
            .flatten()
            .map(|name| Some(name.as_str()));
        let names: Vec<_> = if rule.resource_names.is_some() {
            names.collect()
        } else {
            vec![None]
        };
        for group in rule.api_groups.iter().flatten() {
            for resource in rule.resources.iter().flatten() {
                for asked in rule
                    .verbs
                    .iter()
                    .flat_map(|verb| names.iter().map(move |name| (verb, *name)))
                {
                    let asked: Asked<'_> = (asked.0, group, resource, asked.1);
                    assert!(!format!("{asked:?}").contains('*'), "{asked:?} is too much");
                    assert!(may(&bridge, asked).await, "{asked:?}");
                    granted += 1;
                }
            }
        }
    }
    assert!(granted > 20, "{granted}");
    let ours = "crd.antrea.io";
    for asked in [
        ("get", "", "secrets", None),
        ("get", "", "services", None),
        ("delete", "", "pods", None),
        ("patch", "", "pods", None),
        ("patch", "", "nodes", None),
        ("update", "apps", "statefulsets", None),
        ("patch", "cilium.io", "ciliumegressgatewaypolicies", None),
        ("patch", ours, "ippools", None),
        ("patch", ours, "externalippools", None),
        ("update", ours, "egresses", None),
        ("delete", ours, "egresses", None),
        ("create", ours, "ippools", None),
        ("get", ours, "antreacontrollerinfos", Some("another")),
        (
            "get",
            "apiextensions.k8s.io",
            "customresourcedefinitions",
            Some("tiers.crd.antrea.io"),
        ),
        (
            "patch",
            "apiextensions.k8s.io",
            "customresourcedefinitions",
            Some("ippools.crd.antrea.io"),
        ),
        ("get", "events.k8s.io", "events", None),
        ("update", "holdfast.dev", "reservations", None),
        ("get", "", "configmaps", Some("another")),
        ("update", "coordination.k8s.io", "leases", Some("another")),
        ("create", "coordination.k8s.io", "leases", None),
    ] {
        assert!(!may(&bridge, asked).await, "{asked:?}");
    }
    let user = "system:serviceaccount:holdfast:holdfast";
    let asked = control_plane
        .audit_since(before)
        .iter()
        .filter(|event| event["user"]["username"] == user)
        .count();
    assert!(asked > granted, "each question is in the record: {asked}");
}

/// A right: group, resource with subresource, verb, and the object's name if the right is limited
/// to it.
type Right = (String, String, String, String);

/// The rights that a manifest grants.
fn granted(manifest: &str) -> BTreeSet<Right> {
    let path = format!("{}/../../deploy/{manifest}", env!("CARGO_MANIFEST_DIR"));
    let text = std::fs::read_to_string(path).expect("is there");
    let objects: Vec<Value> = serde_saphyr::from_multiple(&text).expect("is YAML");
    let roles = objects
        .iter()
        .filter(|object| object["kind"] == "ClusterRole");
    let mut rights = BTreeSet::new();
    for rule in roles.flat_map(|role| role["rules"].as_array().expect("rules")) {
        let each = |field: &str| -> Vec<String> {
            let texts = rule[field]
                .as_array()
                .unwrap_or_else(|| panic!("{field} of {rule}"));
            texts
                .iter()
                .map(|text| text.as_str().expect("text").to_owned())
                .collect()
        };
        let names = if rule["resourceNames"].is_null() {
            vec![String::new()]
        } else {
            each("resourceNames")
        };
        for (group, resource) in each("apiGroups")
            .iter()
            .flat_map(|it| each("resources").into_iter().map(move |of| (it, of)))
        {
            for verb in each("verbs") {
                rights.extend(
                    names
                        .iter()
                        .map(|name| (group.clone(), resource.clone(), verb.clone(), name.clone())),
                );
            }
        }
    }
    rights
}

/// The rights that a request used. An update that created an object needed the right to create it,
/// too.
fn used(asked: &Value, granted: &BTreeSet<Right>) -> Vec<Right> {
    let right = right(asked, granted);
    let created = asked["verb"] == "update" && asked["responseStatus"]["code"] == 201;
    let create = created.then(|| {
        (
            right.0.clone(),
            right.1.clone(),
            "create".to_owned(),
            right.3.clone(),
        )
    });
    std::iter::once(right).chain(create).collect()
}

fn right(asked: &Value, granted: &BTreeSet<Right>) -> Right {
    let of = &asked["objectRef"];
    let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
    let resource = match (of["resource"].as_str(), of["subresource"].as_str()) {
        (None, _) => text(&asked["requestURI"]),
        (Some(resource), None) => resource.to_owned(),
        (Some(resource), Some(subresource)) => format!("{resource}/{subresource}"),
    };
    let right = (
        text(&of["apiGroup"]),
        resource,
        text(&asked["verb"]),
        text(&of["name"]),
    );
    if granted.contains(&right) {
        right
    } else {
        (right.0, right.1, right.2, String::new())
    }
}

/// Creates one object of each kind that the mode follows, all named `gone`, so that the ledger
/// holds something for each. Without a kubelet Pods are deleted at once.
async fn one_of_each(harness: &Harness, space: &str) {
    harness
        .api
        .create(
            Kind::IpPool,
            &pool("gone", &[range("10.2.2.100", "10.2.2.110")], "10.2.2.1", 24),
        )
        .await;
    harness
        .api
        .create(Kind::StatefulSet, &set(space, "gone", 1, "gone"))
        .await;
    let has_pod = |rows: &Rows| rows.ordinals.values().any(|row| row.pod.is_some());
    if harness.is_beside_antrea() {
        harness
            .holds("gone", (space, "gone"), 0, &run_of("10.2.2.100", 1))
            .await;
        harness.ledger("a Pod", has_pod).await;
        return;
    }
    harness.api.create(Kind::Node, &node("gone")).await;
    harness
        .api
        .create(
            Kind::ExternalIpPool,
            &external_pool("gone", &[range("192.0.2.10", "192.0.2.20")]),
        )
        .await;
    harness
        .api
        .create(
            Kind::Egress,
            &egress("gone", &json!({"externalIPPool": "gone"})),
        )
        .await;
    harness.ledger("a Pod", has_pod).await;
    harness.quiescent().await;
    harness
        .api
        .create(Kind::Network, &network(space, "gone", &ours(&["gone"])))
        .await;
    harness
        .api
        .create(Kind::IpamClaim, &claim(space, "gone", "gone"))
        .await;
    expect_status(
        harness,
        (space, "gone"),
        &["10.2.2.101/24"],
        "SuccessfulAllocation",
    )
    .await;

    let running = json!({"status": {"phase": "Running", "podIP": "10.2.2.100", "podIPs": [{"ip": "10.2.2.100"}]}});
    harness
        .api
        .patch_status(Kind::Pod, space, "gone-0", "kubelet", &running)
        .await;
    for (kind, name) in [
        (Kind::StatefulSet, "gone"),
        (Kind::Pod, "gone-0"),
        (Kind::IpamClaim, "gone"),
    ] {
        let has_record =
            |it: &Value| it["metadata"]["annotations"]["holdfast.dev/recorded-ips"].is_string();
        harness
            .api
            .until(kind, space, name, "a record of its IPs", |it| {
                it.is_some_and(has_record)
            })
            .await;
    }
}

/// Gives the StatefulSet `gone` another UID, so that its Reservation gets another owner. A
/// Reservation without a StatefulSet is deleted.
async fn changes_reservations(harness: &Harness, space: &str) {
    let owned_by = |uid: &Value| {
        let uid = uid.clone();
        move |it: &Value| {
            it["metadata"]["ownerReferences"][0]["uid"] == uid && it["status"].is_object()
        }
    };
    let first = harness
        .api
        .get(Kind::StatefulSet, space, "gone")
        .await
        .expect("is there");
    harness
        .reservation(
            (space, "gone"),
            "its owner",
            owned_by(&first["metadata"]["uid"]),
        )
        .await;
    harness.api.orphan(Kind::StatefulSet, space, "gone").await;
    harness
        .api
        .until(Kind::StatefulSet, space, "gone", "no StatefulSet", |it| {
            it.is_none()
        })
        .await;
    let second = harness
        .api
        .create(Kind::StatefulSet, &set(space, "gone", 1, "gone"))
        .await;
    harness
        .reservation(
            (space, "gone"),
            "its new owner",
            owned_by(&second["metadata"]["uid"]),
        )
        .await;

    // The garbage collector may have deleted the first Reservation, so that no owner was replaced.
    let disowned = json!({"metadata": {"ownerReferences": null}});
    harness
        .api
        .patch(Kind::Reservation, space, "gone", &disowned)
        .await;
    harness
        .reservation(
            (space, "gone"),
            "its owner again",
            owned_by(&second["metadata"]["uid"]),
        )
        .await;

    let forged = json!({"metadata": {"name": "forged", "namespace": space}, "madeBy": "holdfast"});
    harness.api.create(Kind::Reservation, &forged).await;
    harness
        .api
        .until(Kind::Reservation, space, "forged", "no Reservation", |it| {
            it.is_none()
        })
        .await;
}

/// Repeats an Event about the StatefulSet `gone` until it is counted. Only the leader session that
/// recorded it first can do so.
async fn repeats_an_event(harness: &mut Harness, space: &str) {
    let is_refused = |bridge: &Value| {
        bridge["refused"]
            .to_string()
            .contains(&format!("StatefulSet {space}/gone"))
    };
    for _ in 0..5 {
        let sessions = harness.leader_sessions();
        for fixed in [json!("ten"), Value::Null].iter().cycle().take(4) {
            let metadata = json!({"annotations": {"ipam.antrea.io/pod-ips": fixed}});
            let template = json!({"spec": {"template": {"metadata": metadata}}});
            harness
                .api
                .patch(Kind::StatefulSet, space, "gone", &template)
                .await;
            let as_wanted = |bridge: &Value| is_refused(bridge) != fixed.is_null();
            harness
                .bridge(&format!("what it thinks of pod-ips {fixed}"), as_wanted)
                .await;
        }
        let deadline = Instant::now() + PATIENCE;
        while harness.leader_sessions() == sessions {
            let events = harness.events(Kind::StatefulSet, "gone", "Refused").await;
            if events
                .iter()
                .any(|it| it["series"]["count"].as_u64() >= Some(2))
            {
                return;
            }
            assert!(
                Instant::now() < deadline,
                "the repetition is not counted: {events:#?}"
            );
            tokio::time::sleep(PAUSE).await;
        }
    }
    panic!("no leader session lasts");
}

/// Makes the bridge do everything that the mode does. Each right of the manifest must be used, and
/// no other.
async fn uses_what_is_granted(mut harness: Harness, manifest: &str) {
    let space = harness.namespace("rights").await;
    one_of_each(&harness, &space).await;
    changes_reservations(&harness, &space).await;
    repeats_an_event(&mut harness, &space).await;
    // The objects are deleted while no replica runs, so the bridge asks for each.
    (0..3).for_each(|replica| harness.group.kill(replica));
    harness.api.delete(Kind::StatefulSet, &space, "gone").await;
    harness.api.delete(Kind::IpamClaim, &space, "gone").await;
    harness
        .api
        .until(Kind::Pod, &space, "gone-0", "an end", |it| it.is_none())
        .await;
    for kind in [Kind::Egress, Kind::IpPool, Kind::ExternalIpPool, Kind::Node] {
        harness.api.delete(kind, "", "gone").await;
    }
    (0..3).for_each(|replica| harness.group.start_replica(replica));
    harness.leader().await;
    let released = |rows: &Rows| {
        rows.grants.is_empty()
            && rows.pools.is_empty()
            && rows.reservations.is_empty()
            && rows.egresses.is_empty()
            && rows.nodes.is_empty()
    };
    harness.ledger("nothing", released).await;
    harness.seen().await;
    let granted = granted(manifest);
    // Every authenticated client may ask which kinds there are (system:discovery).
    let asked = harness
        .asked()
        .into_iter()
        .filter(|asked| !asked["objectRef"].is_null());
    let used: BTreeSet<Right> = asked.flat_map(|asked| used(&asked, &granted)).collect();
    let unused: Vec<_> = granted.difference(&used).collect();
    let beyond: Vec<_> = used.difference(&granted).collect();
    assert!(
        unused.is_empty() && beyond.is_empty(),
        "granted, not used: {unused:#?}; used, not granted: {beyond:#?}"
    );
    // The harness checks that nothing was forbidden.
    harness.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_rights_used_are_the_rights_granted() {
    let fixture = Fixture::empty().await;
    for crd in [NETWORK_CRD, CLAIM_CRD, "lan/cilium-policy.yaml"] {
        fixture.install_foreign_crd(crd);
    }
    // The bridge reads the configuration of an antrea-controller that is at work.
    fixture.define_antrea_controller().await;
    fixture
        .configure_antrea(
            &json!({"AntreaIPAM": false, "Egress": false, "ServiceExternalIP": false}),
        )
        .await;
    fixture.start_antrea_controller("antrea-controller").await;
    uses_what_is_granted(fixture.start_group(&[]), "standalone/rbac.yaml").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn beside_antrea_the_rights_used_are_the_rights_granted() {
    let fixture = Fixture::beside_antrea().await;
    uses_what_is_granted(fixture.start_group(&[]), "antrea/rbac.yaml").await;
}
