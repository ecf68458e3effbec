//! The admission policy confines what self-repair may do to volumes. The kubelet tier has the
//! repairs themselves.

use std::path::Path;

use holdfast_e2e::control_plane::{ControlPlane, new_control_plane};
use holdfast_test_support::{ROOT, Ran, eventually};
use serde_json::{Value, json};

const AS_REPLICA: &str = "--as=system:serviceaccount:ipam:holdfast --dry-run=server";
const PATH: &str = "/srv/it's";

fn shell(control_plane: &ControlPlane, script: &str) -> Ran {
    control_plane.shell(Path::new(ROOT), script)
}

fn volume(name: &str, namespace: &str) -> Value {
    json!({
        "apiVersion": "v1",
        "kind": "PersistentVolume",
        "metadata": {"name": name},
        "spec": {
            "accessModes": ["ReadWriteOnce"],
            "capacity": {"storage": "1Gi"},
            "claimRef": {"namespace": namespace, "name": "data-holdfast-1", "uid": "earlier"},
            "hostPath": {"path": PATH},
        },
    })
}

fn create(control_plane: &ControlPlane, flags: &str, volume: &Value) -> Ran {
    shell(
        control_plane,
        &format!("kubectl create {flags} -f - << 'END'\n{volume}\nEND"),
    )
}

#[track_caller]
fn assert_denied(ran: &Ran) {
    assert!(
        ran.code != 0 && ran.err.contains("self-repair.holdfast.dev"),
        "{ran:#?}"
    );
}

#[tokio::test]
async fn with_local_storage_replicas_create_only_their_own_volumes_at_its_path() {
    let control_plane = new_control_plane();
    let values = format!(
        "storage.local.enabled=true,storage.local.path={PATH},storage.local.nodes={{a,b,c}}"
    );
    shell(
        &control_plane,
        &format!(
            "helm install holdfast deploy/chart -n ipam --create-namespace --set \"{values}\""
        ),
    )
    .expect(0);
    let own = volume("ipam-data-holdfast-1-1", "ipam");
    let try_with = |pointer: &str, field: &str, value: Value| {
        let mut volume = own.clone();
        volume.pointer_mut(pointer).expect("is there")[field] = value;
        create(&control_plane, AS_REPLICA, &volume)
    };
    let is_enforced = async || {
        try_with("/spec/hostPath", "path", json!("/"))
            .err
            .contains("self-repair")
            .then_some(())
    };
    eventually("the policy is in effect", is_enforced).await;

    create(&control_plane, AS_REPLICA, &own).expect(0);
    for (pointer, field, value) in [
        ("/spec/hostPath", "path", json!(format!("{PATH}/link"))),
        ("/spec/claimRef", "namespace", json!("default")),
        ("/spec/claimRef", "name", json!("other")),
        ("/spec", "claimRef", Value::Null),
        ("/spec", "persistentVolumeReclaimPolicy", json!("Recycle")),
        ("/metadata", "name", json!("other")),
        (
            "/metadata",
            "annotations",
            json!({"pv.kubernetes.io/provisioned-by": "any"}),
        ),
    ] {
        assert_denied(&try_with(pointer, field, value));
    }
    let mut remote = own.clone();
    remote["spec"]["hostPath"] = Value::Null;
    remote["spec"]["nfs"] = json!({"server": "files.example", "path": PATH});
    assert_denied(&create(&control_plane, AS_REPLICA, &remote));
}

#[tokio::test]
async fn with_a_storage_class_replicas_only_retain_their_own_volumes() {
    let control_plane = new_control_plane();
    shell(
        &control_plane,
        "helm install holdfast deploy/chart -n ipam --create-namespace",
    )
    .expect(0);
    for (name, namespace) in [("own", "ipam"), ("other", "default")] {
        let mut volume = volume(name, namespace);
        volume["spec"]["persistentVolumeReclaimPolicy"] = "Delete".into();
        create(&control_plane, "", &volume).expect(0);
    }
    let patch = |name: &str, more: &str| {
        let patch = format!("spec: {{persistentVolumeReclaimPolicy: Retain, {more}}}");
        shell(
            &control_plane,
            &format!("kubectl patch pv/{name} {AS_REPLICA} --type=merge -p '{patch}'"),
        )
    };
    eventually("the policy is in effect", async || {
        patch("other", "").err.contains("self-repair").then_some(())
    })
    .await;

    patch("own", "").expect(0);
    patch("own", "claimRef: {uid: null}").expect(0);
    assert_denied(&patch("own", "claimRef: {uid: other}"));
    let label = |key: &str| {
        let patch = json!({
            "metadata": {"labels": {key: "any"}},
            "spec": {"persistentVolumeReclaimPolicy": "Retain"},
        });
        shell(
            &control_plane,
            &format!("kubectl patch pv/own {AS_REPLICA} --type=merge -p '{patch}'"),
        )
    };
    label("holdfast.dev/self-repair").expect(0);
    assert_denied(&label("other"));
    assert_denied(&patch("other", "claimRef: {namespace: ipam}"));
    assert_denied(&patch("own", "claimRef: {name: data-holdfast-2}"));
    assert_denied(&patch("own", "capacity: {storage: 2Gi}"));
    let refused = create(
        &control_plane,
        AS_REPLICA,
        &volume("ipam-data-holdfast-1-1", "ipam"),
    )
    .expect(1);
    assert!(
        refused.err.contains("cannot create resource"),
        "{}",
        refused.err
    );
}
