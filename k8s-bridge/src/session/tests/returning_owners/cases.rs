//! Records, claims and annotations that users edit.

use holdfast_k8s_translate::annotations::{FIXED, NAMESPACES, QUOTA, WHEN_DELETED};
use holdfast_statemachine::row::AllocationOrder;
use holdfast_statemachine::{Family, Row};
use serde_json::{Value, json};

use super::cluster::Cluster;
use super::manifests::{self, Owner, OwnerKind, RECORD};
use super::new_ledger;
use crate::ledger::Ledger;

async fn start_cluster() -> Cluster {
    let mut cluster = Cluster::new(new_ledger(AllocationOrder::Lowest, 0));
    cluster.start().await;
    for object in manifests::infrastructure(false) {
        cluster.create(object);
    }
    cluster.run_for(2).await;
    cluster
}

fn manifest(kind: OwnerKind, name: &str, replicas: u32) -> Value {
    Owner {
        kind,
        namespace: "db",
        name: name.to_owned(),
        replicas,
        is_dual_stack: false,
        has_retention: true,
    }
    .manifest(0)
}

fn recorded_set(name: &str, recorded_for: &str, first_ip: &str) -> Value {
    let mut set = manifest(OwnerKind::StatefulSet, name, 2);
    let ips = json!([{"ip": first_ip, "count": 2, "pool": "pods", "ordinal": 0}]);
    set["metadata"]["annotations"][RECORD] =
        json!({"owner": format!("db/{recorded_for}"), "ips": ips})
            .to_string()
            .into();
    set
}

fn list_held(cluster: &Cluster) -> Vec<String> {
    cluster.ledger.read(|ledger| {
        ledger
            .tables()
            .grants()
            .iter()
            .map(|(ip, _)| ip.to_string())
            .collect()
    })
}

#[tokio::test(start_paused = true)]
async fn a_record_takes_no_held_ip_and_is_ignored_in_a_copy() {
    let mut cluster = start_cluster().await;
    for set in [
        recorded_set("a", "a", "10.1.0.50"),
        recorded_set("b", "b", "10.1.0.50"),
        recorded_set("c", "a", "10.1.0.60"),
    ] {
        cluster.create(set);
        cluster.run_for(15).await;
    }

    assert_eq!(
        list_held(&cluster),
        [10, 11, 12, 13, 50, 51].map(|last| format!("10.1.0.{last}"))
    );
    let is_renumbered = |name| {
        cluster
            .list_warnings(name)
            .iter()
            .any(|(reason, _)| reason == "Renumbered")
    };
    assert_eq!(["a", "b", "c"].map(is_renumbered), [false, true, false]);
}

#[tokio::test(start_paused = true)]
async fn a_record_does_not_override_a_selector_or_a_quota() {
    for (key, value) in [(NAMESPACES, "team=other"), (QUOTA, "1")] {
        let mut cluster = start_cluster().await;
        cluster.edit(&manifests::infrastructure(false)[0], |pool| {
            pool["metadata"]["annotations"][key] = value.into();
        });
        cluster.run_for(2).await;

        cluster.create(recorded_set("a", "a", "10.1.0.50"));
        cluster.run_for(5).await;
        assert!(
            list_held(&cluster).len() <= usize::from(key == QUOTA),
            "{key}: {:?}",
            list_held(&cluster)
        );
    }
}

#[tokio::test(start_paused = true)]
async fn a_claim_follows_its_status_and_its_pod_until_the_vm_runs() {
    let mut cluster = start_cluster().await;
    let claim = manifest(OwnerKind::Vm, "vm", 1);
    let write_ips = async |cluster: &mut Cluster, ips: Value| {
        cluster.edit(&claim, |claim| claim["status"]["ips"] = ips);
        cluster.run_for(15).await;
        cluster.list("IPAMClaim")[0]["status"]["ips"].clone()
    };
    // Without a Node, its Pod does not start.
    cluster.create(claim.clone());
    cluster.run_for(3).await;

    assert_eq!(
        write_ips(&mut cluster, json!(["10.2.0.40/24"])).await,
        json!(["10.2.0.40/24"])
    );
    let other = write_ips(&mut cluster, json!([])).await;
    assert!(
        other[0].is_string() && other[0] != "10.2.0.40/24",
        "{other}"
    );
    assert!(
        cluster
            .list_warnings("vm")
            .iter()
            .any(|(reason, note)| reason == "Renumbered" && note.contains("10.2.0.40"))
    );

    cluster.edit(&cluster.list("Pod")[0], |pod| {
        pod["metadata"]["annotations"][FIXED] = "10.2.0.41".into();
    });
    cluster.create(manifests::node());
    cluster.run_for(5).await;
    assert_eq!(
        write_ips(&mut cluster, json!(["10.2.0.42/24"])).await,
        json!(["10.2.0.41/24"])
    );
    assert_eq!(list_held(&cluster), ["10.2.0.41"]);
}

#[tokio::test(start_paused = true)]
async fn a_running_pod_that_is_annotated_keeps_its_ip_and_its_successor_waits() {
    let mut cluster = start_cluster().await;
    let owner = Owner {
        kind: OwnerKind::RenamedPod,
        namespace: "db",
        name: "ldap".to_owned(),
        replicas: 1,
        is_dual_stack: false,
        has_retention: true,
    };
    let mut first = owner.manifest(0);
    first["metadata"]["annotations"]
        .as_object_mut()
        .unwrap()
        .remove(WHEN_DELETED);
    cluster.create(manifests::node());
    cluster.create(first.clone());
    cluster.run_for(5).await;

    cluster.edit(&first, |pod| {
        pod["metadata"]["annotations"][WHEN_DELETED] = "1h".into();
    });
    cluster.run_for(2).await;
    cluster.create(owner.manifest(1));
    cluster.run_for(5).await;
    assert_eq!(list_held(&cluster), ["10.2.0.10"], "the successor waits");

    cluster.delete(&cluster.list("Pod")[0]).await;
    cluster.create(manifest(OwnerKind::Vm, "newcomer", 1));
    cluster.run_for(5).await;
    assert_eq!(
        cluster.read_ips()[&("ldap".to_owned(), 0, Family::V4)].to_string(),
        "10.2.0.10"
    );
}

fn count_set_aside(cluster: &Cluster) -> usize {
    cluster
        .ledger
        .read(|ledger| ledger.list_set_aside(..).count())
}

#[tokio::test(start_paused = true)]
async fn a_record_outside_every_pool_goes_with_its_object_or_with_a_closed_pool() {
    let mut cluster = start_cluster().await;
    let deleted = recorded_set("a", "a", "10.9.0.50");
    let mut staying = recorded_set("b", "b", "10.1.0.200");
    staying["spec"]["replicas"] = 0.into();
    cluster.create(deleted.clone());
    cluster.create(staying);
    cluster.run_for(15).await;
    assert_eq!(count_set_aside(&cluster), 4);

    for object in cluster.list("Pod").iter().chain([&deleted]) {
        cluster.delete(object).await;
    }
    cluster.run_for(2).await;
    assert_eq!(count_set_aside(&cluster), 2);

    let mut bank = manifests::infrastructure(false).remove(0);
    bank["metadata"] = json!({"name": "bank", "annotations": {NAMESPACES: "team=bank"}});
    bank["spec"]["ipRanges"] = json!([{"start": "10.1.0.200", "end": "10.1.0.209"}]);
    cluster.create(bank);
    cluster.run_for(2).await;
    assert_eq!(count_set_aside(&cluster), 0);
}

#[tokio::test(start_paused = true)]
async fn a_requested_load_balancer_ip_counts_only_in_an_open_pool() {
    let mut cluster = start_cluster().await;
    cluster.edit(&manifests::infrastructure(false)[0], |pool| {
        pool["metadata"]["annotations"][NAMESPACES] = "team=bank".into();
    });
    let mut service = manifests::service();
    service["spec"]["loadBalancerIP"] = "10.1.0.10".into();
    service["spec"]["externalIPs"] = json!(["10.1.0.11"]);
    cluster.create(service);
    let are_withheld = |cluster: &Cluster| {
        [10, 11].map(|last| {
            cluster
                .ledger
                .read(|ledger| ledger.withheld([10, 1, 0, last].into()).is_some())
        })
    };

    cluster.run_for(11).await;
    assert_eq!(are_withheld(&cluster), [false, true]);
    cluster.edit(&manifests::namespace("web"), |namespace| {
        namespace["metadata"]["labels"]["team"] = "bank".into();
    });
    cluster.run_for(11).await;
    assert_eq!(are_withheld(&cluster), [true, true]);
}

#[tokio::test(start_paused = true)]
async fn nothing_is_set_aside_for_a_name_that_cannot_return() {
    for (version, kind, returns) in [
        ("batch/v1", "Job", false),
        ("apps/v1", "ReplicaSet", false),
        ("example.com/v1", "Job", true),
    ] {
        let mut cluster = start_cluster().await;
        let mut pod = manifest(OwnerKind::NamedPod, "report", 1);
        pod["metadata"]["ownerReferences"] = json!([{"apiVersion": version, "kind": kind, "name": "report", "uid": "1", "controller": true}]);
        cluster.create(manifests::node());
        cluster.create(pod);
        cluster.run_for(5).await;
        let confirmed = cluster.ledger.read(|ledger| {
            let rows = ledger.tables().rows();
            rows.filter(|(_, row)| matches!(row, Row::Confirmed(_)))
                .count()
        });
        assert_eq!(confirmed, usize::from(returns));

        cluster.edit(&cluster.list("Pod")[0], |pod| {
            pod["status"]["phase"] = "Succeeded".into();
        });
        cluster.delete(&cluster.list("Pod")[0]).await;
        cluster.run_for(5).await;
        assert_eq!(count_set_aside(&cluster), usize::from(returns));
        assert_eq!(
            cluster
                .list_warnings("report")
                .iter()
                .any(|(reason, _)| reason == "AnnotationIgnored"),
            !returns
        );
    }
}

#[tokio::test(start_paused = true)]
async fn a_record_counts_although_its_pod_runs_on_another_network() {
    let mut cluster = start_cluster().await;
    let mut pod = manifest(OwnerKind::RenamedPod, "ldap", 1);
    let ips = json!([{"ip": "10.2.0.50", "pool": "lan", "interface": "net1"}]);
    pod["metadata"]["annotations"][RECORD] = json!({"owner": "db/ldap-x0", "ips": ips})
        .to_string()
        .into();
    pod["status"] =
        json!({"phase": "Running", "podIP": "192.168.0.1", "podIPs": [{"ip": "192.168.0.1"}]});
    cluster.create(manifests::node());
    cluster.create(pod.clone());
    cluster.run_for(15).await;
    assert_eq!(cluster.list_warnings("ldap")[0].0, "AddressNotUsed");

    cluster.delete(&pod).await;
    cluster.create(manifest(OwnerKind::RenamedPod, "ldap", 1));
    cluster.run_for(5).await;
    assert_eq!(list_held(&cluster), ["10.2.0.50"]);
}
