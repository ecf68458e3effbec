//! `holdfast apply` against a controller that watches the Kubernetes API.

use holdfast_test_support::{manifests, run};

use crate::bridged::Bridged;

const POOL: &str = "
apiVersion: crd.antrea.io/v1beta1
kind: ExternalIPPool
metadata: {name: unseen}
spec: {ipRanges: [{cidr: 198.18.0.0/29}], nodeSelector: {}}
";

/// Objects from manifests are only in the ledger, where kubectl does not see them. `apply` says so.
#[test]
#[ignore = "slow: .ci/run runs it"]
fn apply_warns_that_kubectl_will_not_show_the_objects() {
    let controller = Bridged::start();
    let files = manifests(POOL);

    let ran = run(controller.client(&["apply", "-f"]).arg(files.path())).expect(0);
    assert_eq!(ran.out, "ExternalIPPool unseen created\n");
    assert!(
        ran.err
            .contains("watches the Kubernetes API (mode standalone)"),
        "{ran:#?}"
    );
}
