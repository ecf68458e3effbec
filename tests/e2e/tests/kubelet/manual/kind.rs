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

pub const SERVICE_CASES: &[Case<KindReader>] =
    &[case!(recreated_services_are_named_and_the_remedy_works)];

pub struct KindReader(pub(super) Reader);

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

/// Failure mode: "A Node is drained and replaced".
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
    reader.follow(&Page::read("docs/reference/floating-ips.md"));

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
    check_gate_stops_drain(reader);
}

/// Drains all Pods from the only Node that their pool selects.
fn check_gate_stops_drain(reader: &Reader) {
    const DRAIN: &str = "kubectl drain node1 --pod-selector app=db";

    reader.run_on_router(
        r#"set -ex
        kubectl uncordon node1
        kubectl cordon node2 node3
        kubectl rollout restart statefulset/db
        kubectl rollout status statefulset/db --timeout=3m
        kubectl uncordon node2 node3
        kubectl patch externalippool lan --type=merge \
            -p '{"spec": {"nodeSelector": {"matchLabels": {"kubernetes.io/hostname": "node1"}}}}'
        kubectl create poddisruptionbudget db --selector app=db --max-unavailable 1
        kubectl wait poddisruptionbudget/db --for=condition=DisruptionAllowed"#,
    );

    // The second drain begins once nothing but the gate keeps the first Pod from being ready.
    reader.run_on_router(&format!(
        r#"set -ex
        if {DRAIN} --timeout=30s; then exit 1; fi
        moved=$(kubectl get pods -l app=db --field-selector spec.nodeName!=node1 -o name)
        kubectl wait "$moved" --for=condition=ContainersReady --timeout=2m
        kubectl get "$moved" -o jsonpath='{{.status.conditions[?(@.type=="holdfast.dev/floating-ip")]}}' |
            grep 'does not select the Node.*"status":"False"'

        if refusal=$({DRAIN} --timeout=10s 2>&1); then exit 1; fi
        echo "$refusal" | grep 'disruption budget'
        for pod in 0 1 2; do
            [ pod/db-$pod = "$moved" ] || [ "$(curl -sS --max-time 5 172.18.200.1$pod)" = db-$pod ]
        done"#
    ));

    // A Pod that is ready answers at once.
    reader.run_on_router(&format!(
        r#"set -ex
        kubectl patch externalippool lan --type=merge -p '{{"spec": {{"nodeSelector": {{"matchLabels": null}}}}}}'
        {DRAIN} --timeout=3m
        kubectl rollout status statefulset/db --timeout=2m
        for pod in 0 1 2; do [ "$(curl -sS --max-time 5 172.18.200.1$pod)" = db-$pod ]; done"#
    ));
}

fn recreated_services_are_named_and_the_remedy_works(KindReader(reader): &mut KindReader) {
    let mut setup = Page::read("README.md").section("Try it in kind");
    setup
        .steps
        .retain(|step| step.shown.is_empty() && !step.command.contains("db-1"));
    reader.follow(&setup);

    reader.run_on_router(
        "set -ex
        kubectl -n holdfast delete service replica-0 replica-1 replica-2
        helm upgrade holdfast deploy/chart -n holdfast --reuse-values --wait
        holdfast status --kubernetes | grep replica-0 | grep 'delete pod holdfast-0 holdfast-1 holdfast-2'",
    );

    let page = Page::read("docs/troubleshooting.md");
    reader.follow(&page.section("The Services replica-N were recreated"));
    reader.run_on_router(
        r#"set -ex
        kubectl -n holdfast rollout status statefulset/holdfast --timeout=3m
        kubectl -n holdfast rollout status daemonset/holdfast-agent --timeout=3m
        kubectl delete pod db-1
        kubectl rollout status statefulset/db --timeout=2m
        for pod in 0 1 2; do [ "$(curl -sS --retry 5 --retry-all-errors --max-time 5 172.18.200.1$pod)" = db-$pod ]; done
        status=$(holdfast status --kubernetes)
        [[ $status == ok:* && $status != *replica-0* ]]"#,
    );
}
