//! Removing a kustomize base keeps the ledger.

use holdfast_e2e::control_plane::new_control_plane;
use holdfast_e2e::manual::Page;
use holdfast_test_support::ROOT;

#[test]
fn the_documented_uninstall_leaves_the_namespace_and_the_volumes() {
    let control_plane = new_control_plane();
    let run = |script: &str| control_plane.shell(ROOT.as_ref(), script).expect(0).out;
    let page = Page::read("docs/install.md").section("Uninstall with kustomize");

    for base in ["deploy", "deploy/gateway"] {
        run(&format!(
            "kubectl apply --server-side -k {base}
             kubectl -n holdfast wait pvc/data-holdfast-2 --for=create"
        ));
        for step in &page.steps {
            run(&step.command.replace("-k deploy ", &format!("-k {base} ")));
        }

        let left = run(&format!(
            "kubectl get -k {base} --ignore-not-found --output=name"
        ));
        assert_eq!(left, "namespace/holdfast\n");
        let deletions = run(
            "kubectl -n holdfast get namespace/holdfast pvc/data-holdfast-{0,1,2} \
             --output='jsonpath={.items[*].metadata.deletionTimestamp}'",
        );
        assert_eq!(deletions, "");
    }

    let namespace = run("kubectl get namespace/holdfast --output=yaml");
    for annotation in [
        "argocd.argoproj.io/sync-options: Prune=false,Delete=false",
        "kustomize.toolkit.fluxcd.io/prune: disabled",
    ] {
        assert!(namespace.contains(annotation), "{namespace}");
    }
}
