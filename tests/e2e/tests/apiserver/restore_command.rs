//! What a restore with `--kubernetes` leaves on the StatefulSet. The kubelet tier restores data.

use holdfast_test_support::ROOT;

use crate::port_forward::Laptop;

/// `apply N` applies the base with N replicas. It is server-side and does not force, as Helm 4.
const APPLY: &str = r#"
    apply() { kubectl kustomize deploy | sed "s/^  replicas: 3$/  replicas: $1/" | kubectl apply --server-side -f -; }"#;
/// Does the work of the volume controller, and of the kubelet for the restore's Pod.
const RESTORE: &str = r#"
    claim() { kubectl -n holdfast patch pvc/data-holdfast-0 --subresource=status --type=merge -p "status: {phase: $1}"; }
    pod() { kubectl -n holdfast "$1" pod/holdfast-0-restore "${@:2}"; }
    claim Bound
    timeout 120 holdfast recover --kubernetes --survivor holdfast-0 --force-new-group --force &
    pod wait --for=create --timeout=1m
    pod wait --for=jsonpath={.status.phase}=Running --timeout=1m
    pod patch --subresource=status --type=merge -p 'status: {phase: Succeeded}'
    wait $!
    claim Pending"#;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn after_a_restore_a_server_side_apply_changes_the_replicas_without_a_conflict() {
    let laptop = Laptop::start().await;
    laptop.reapply_base_at_end();
    laptop.forwarder.set_log("holdfast-0-restore", "");
    let run = |script: &str| {
        let control_plane = laptop.fixture.control_plane();
        let ran = control_plane.shell(ROOT.as_ref(), &format!("{APPLY}\n{script}"));
        ran.expect(0).out
    };
    let read = "kubectl -n holdfast get statefulset/holdfast --output=jsonpath={.spec.replicas}{.metadata.annotations}";

    // With one replica, no member has to be added to the Raft cluster that stands in for the Pods.
    run("apply 1");
    let restored = run(RESTORE);
    assert!(restored.contains("restored: the members are"), "{restored}");
    assert_eq!(run(read), "1");

    run("apply 3");
    assert_eq!(run(read), "3");
}
