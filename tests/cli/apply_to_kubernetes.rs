//! `holdfast apply` against a controller that watches the Kubernetes API.

use holdfast_fake_api::Store;
use holdfast_test_support::{Process, command, free_addresses, manifests, run};

const POOL: &str = "
apiVersion: crd.antrea.io/v1beta1
kind: ExternalIPPool
metadata: {name: unseen}
spec: {ipRanges: [{cidr: 198.18.0.0/29}], nodeSelector: {}}
";

/// Objects from manifests are only in the ledger, where kubectl does not see them. `apply` says so.
#[tokio::test(flavor = "multi_thread")]
async fn apply_warns_that_kubectl_will_not_show_the_objects() {
    let addresses = free_addresses(2);
    let directory = tempfile::tempdir().expect("a temporary directory");
    let store = std::sync::Arc::new(Store::default());
    let mut serve = command();
    serve.env(
        "KUBECONFIG",
        store
            .serve(&addresses[0], directory.path())
            .await
            .expect("the address is free"),
    );
    serve.args([
        "serve",
        "--kubernetes",
        "--name",
        "a",
        "--listen",
        &addresses[1],
        "--disk-watermark",
        "0",
    ]);
    serve.args(["--initial-members", &format!("a={}", addresses[1])]);
    serve.arg("--data-dir").arg(directory.path().join("data"));
    let files = manifests(POOL);
    tokio::task::block_in_place(|| {
        let mut replica = Process::start(&mut serve);
        replica.line(|line| line.contains(": ready "));
        let client = |verb: &[&str]| {
            let mut client = command();
            client.env("HOLDFAST_ENDPOINTS", &addresses[1]).args(verb);
            client
        };
        let mut changes = Process::start(&mut client(&["watch", "--after", "0", "-o", "json"]));
        changes.line(|line| line.contains("\"AdoptionEnded\""));
        let ran = run(client(&["apply", "-f"]).arg(files.path())).expect(0);
        assert_eq!(ran.out, "ExternalIPPool unseen created\n");
        assert!(
            ran.err
                .contains("watches the Kubernetes API (mode standalone)"),
            "{ran:#?}"
        );
    });
}
