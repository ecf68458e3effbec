//! The README's first example and the page on floating IPs, on Nodes that are like kind's.

use std::path::PathBuf;

use holdfast_e2e::case;
use holdfast_e2e::cluster::nodes::NODES;
use holdfast_e2e::lan::{Case, Fixture};
use holdfast_e2e::manual::Page;

use super::Reader;

pub const CASES: &[Case<KindReader>] = &[case!(
    the_first_example_reaches_a_pod_before_and_after_it_moves
)];

pub struct KindReader(Reader);

impl Fixture for KindReader {
    fn start(directory: PathBuf) -> KindReader {
        std::fs::write(directory.join("like-kind"), "").expect("writes");
        let reader = Reader::without_holdfast(directory);
        reader.run_on_router("ip address add 172.18.0.1/16 dev lan");

        // What kind's controller manager does. The router is also the control plane's Node.
        for node in NODES {
            reader.run_on_router(&format!(
                r#"kubectl patch node node{node} -p '{{"spec": {{"podCIDR": "10.244.{node}.0/24"}}}}'
                ip route add 10.244.{node}.0/24 via 10.88.{node}.1"#
            ));
        }
        KindReader(reader)
    }
}

fn the_first_example_reaches_a_pod_before_and_after_it_moves(KindReader(reader): &mut KindReader) {
    let readme = Page::read("README.md");
    let (_comment, manifest) = include_str!("../../../../../deploy/example-floating.yaml")
        .split_once('\n')
        .expect("several lines");
    assert!(
        readme.section("What you write").steps[0]
            .command
            .contains(manifest),
        "the README shows another manifest"
    );

    reader.follow(&readme.section("Try it in kind"));
    reader.follow(&Page::read("docs/floating-ips.md"));

    // Services and each floating IP, from each Pod, and so through both modes of kube-proxy.
    reader.run_on_router(
        r#"set -e
        kubectl create service nodeport db --tcp=80 --node-port=30080
        service=$(kubectl get service db -o jsonpath='{.spec.clusterIP}')
        for node in 1 2 3; do curl -sS --retry 10 --retry-all-errors --max-time 2 10.88.$node.1:30080; done
        for from in 0 1 2; do
            kubectl exec db-$from -- wget -qO- http://$service
            for to in 0 1 2; do [ "$(kubectl exec db-$from -- wget -qO- http://172.18.200.1$to)" = db-$to ]; done
            for port in 10250 30080; do if curl -s --max-time 2 172.18.200.1$from:$port; then exit 1; fi; done
        done"#,
    );
    check_downward_api(reader);
}

/// Runs the page's recipe, with `echo` in the place of Redis.
fn check_downward_api(reader: &Reader) {
    let page = include_str!("../../../../../docs/floating-ips.md");
    let recipe = page
        .split("```")
        .find_map(|block| block.strip_prefix("yaml\n"))
        .expect("the page has a manifest");
    let spec = recipe
        .replace("redis:8", "busybox:1.37")
        .replace("exec redis-server", "echo");

    reader.run_on_router(&format!(
        r#"set -e
kubectl create -f - << 'END'
apiVersion: v1
kind: Pod
metadata:
  name: redis
  annotations: {{holdfast.dev/floating-ip-pools: lan, ipam.antrea.io/pod-ips: 172.18.200.30}}
{spec}  restartPolicy: Never
END
kubectl wait pod/redis --for=jsonpath='{{.status.phase}}'=Succeeded --timeout=2m
kubectl logs redis -c redis | grep "announce-ip 172.18.200.30$""#
    ));
}
