//! `holdfast preflight` on a cluster that has Holdfast's Namespace already.

use std::path::Path;

use holdfast_e2e::control_plane::{ControlPlane, new_control_plane};
use holdfast_test_support::{Process, command, eventually, free_addresses};
use serde_json::Value;

const ROOT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../..");

/// Runs preflight for the chart, and returns the check about this subject.
fn run_check(control_plane: &ControlPlane, flags: &str, about: &str) -> Value {
    let script = format!("holdfast preflight --kubernetes --helm -o json {flags}");
    let answer = control_plane.shell(Path::new(ROOT), &script).json();

    let mut items = answer["items"].as_array().expect("a list").iter();
    items
        .find(|item| item["about"] == about)
        .unwrap_or_else(|| panic!("no check of {about}: {answer:#}"))
        .clone()
}

#[test]
fn the_remedy_for_pod_security_makes_the_check_pass() {
    let control_plane = new_control_plane();
    let shell = |script: &str| control_plane.shell(Path::new(ROOT), script).expect(0);
    let check = || run_check(&control_plane, "--local-storage", "Pod Security");
    assert_eq!(
        check()["found"],
        "a new Namespace (tried in default) admits the Pods"
    );

    shell(
        "kubectl create namespace holdfast; kubectl label namespace holdfast pod-security.kubernetes.io/enforce=baseline",
    );
    shell("kubectl -n holdfast wait --for=create serviceaccount/default");
    let failed = check();
    assert!(
        failed["fit"] == false && failed["found"].to_string().contains("enforces baseline"),
        "{failed}"
    );

    shell(failed["todo"].as_str().expect("a remedy"));
    assert_eq!(check()["found"], "Namespace holdfast admits the Pods");
    assert_eq!(
        shell("kubectl get pods --all-namespaces -o name")
            .out
            .trim(),
        ""
    );
}

#[tokio::test]
async fn the_lease_of_the_installation_that_would_be_upgraded_passes() {
    let control_plane = new_control_plane();
    let shell = |script: &str| control_plane.shell(Path::new(ROOT), script);
    let check =
        |flags: &str| run_check(&control_plane, flags, "Lease kube-system/holdfast")["fit"] == true;

    // There is no kubelet, so a replica runs here, with the Namespace that it would have in its
    // Pod.
    let directory = tempfile::tempdir().expect("a directory");
    let kubeconfig = directory.path().join("kubeconfig");
    let copy = format!(
        "kubectl config view --flatten > {0}; export KUBECONFIG={0}",
        kubeconfig.display()
    );
    shell(&format!(
        "{copy}; kubectl config set-context --current --namespace=holdfast"
    ))
    .expect(0);
    let address = free_addresses(1).remove(0);
    let mut serve = command();
    serve.args([
        "serve",
        "--kubernetes",
        "--name=a",
        "--listen",
        &address,
        &format!("--initial-members=a={address}"),
    ]);
    serve.arg("--data-dir").arg(directory.path().join("data"));
    serve
        .env("KUBECONFIG", &kubeconfig)
        .env("HOLDFAST_REQUIRE_PERSISTENT_STORAGE", "false");
    let _replica = Process::start(&mut serve);
    let has_lease =
        async || (shell("kubectl -n kube-system get lease holdfast").code == 0).then_some(());
    eventually("the replica holds the Lease", has_lease).await;
    assert!(
        !check("--egress-gateway"),
        "a controller outside Kubernetes is another installation"
    );

    control_plane.apply_base();
    assert!(check("--egress-gateway"));
    assert!(!check("--namespace other"));
    assert!(!check("--cluster 0123456789abcdef"));
}
