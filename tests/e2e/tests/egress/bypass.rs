//! Traffic that a CNI hides from the gateway. Only its settings are here: `cargo xtask cni` runs
//! the real Cilium.

use holdfast_e2e::harness::Kind;
use holdfast_e2e::lab::Lab;
use holdfast_e2e::lab::floating::{
    HOMES, create_set, expect_reason, expect_working, read_hosted, start_ordinal,
};
use holdfast_e2e::lab::host::Host::{Node, Pod};
use holdfast_e2e::lab::host::MAIN;
use holdfast_e2e::lab::objects::{condition, denies};
use holdfast_e2e::lab::route::{Route, expect_sources};
use holdfast_e2e::lab::wait::until;
use serde_json::{Value, json};

use crate::parties::add_rule;

fn run_kubectl(lab: &Lab, words: &str) {
    let arguments: Vec<&str> = words.split(' ').collect();
    lab.control_plane.kubectl(&arguments).expect(0);
}

fn configure_host_routing(lab: &Lab, namespace: &str) {
    let settings =
        "--from-literal=kube-proxy-replacement=true --from-literal=enable-bpf-masquerade=true";
    run_kubectl(
        lab,
        &format!("-n {namespace} create configmap cilium-config {settings}"),
    );
}

fn read_ready(lab: &Lab) -> Value {
    condition(&lab.objects.get(Kind::Egress, "main"), "Ready")
}

/// The promise of 30 s is the limit of every wait.
#[track_caller]
fn expect_bypass(lab: &Lab, words: &str) {
    until(
        "the Egress is not ready",
        || read_ready(lab),
        |ready| denies(ready, words),
    );
}

pub fn it_is_never_green_and_moves_nothing(lab: &mut Lab) {
    lab.main_egress_on(1);
    create_set(lab);
    start_ordinal(lab, HOMES[1]);
    expect_working(lab, HOMES[1]);
    let placed = lab.replicas.placements();

    configure_host_routing(lab, "kube-system");
    expect_bypass(lab, "bpf.hostLegacyRouting=true");
    expect_reason(lab, "bpf.hostLegacyRouting=true");

    // A moment of green would change the time of the last transition.
    let before = [read_ready(lab), read_hosted(lab)];
    for _ in 0..3 {
        lab.replicas.holdfast("leader transfer");
        lab.agent(1).expect_renewals(3);
    }
    assert_eq!([read_ready(lab), read_hosted(lab)], before);
    assert_eq!(lab.replicas.placements(), placed);

    lab.replicas.set_options(&["--ignore-cni-bypass"]);
    expect_working(lab, HOMES[1]);
    lab.objects.expect_assigned("main", 1);
    run_kubectl(lab, "-n kube-system delete configmap cilium-config");
}

pub fn a_tenant_cannot_fake_one(lab: &mut Lab) {
    lab.main_egress_on(1);
    configure_host_routing(lab, "default");

    // Cilium is checked first, so Calico's verdict shows that the ConfigMap was read and ignored.
    lab.objects
        .define_calico_kind("FelixConfiguration", "felixconfigurations");
    let spec = json!({"nodeSelector": "has(rack)", "bpfEnabled": true});
    lab.create_calico_object("FelixConfiguration", "workers", &spec);
    expect_bypass(lab, "switch Calico to its iptables or nftables data plane");
    lab.objects.delete(
        Kind::Definition,
        "felixconfigurations.crd.projectcalico.org",
    );

    let spec = json!({"nodeName": "node1", "hostNetwork": true, "containers": [{"name": "only", "image": "none"}]});
    lab.objects.create(
        Kind::Pod,
        &json!({"metadata": {"namespace": "default", "name": "cilium"}, "spec": spec}),
    );
    expect_bypass(lab, "default/cilium-config");

    run_kubectl(lab, "-n default delete configmap cilium-config");
    lab.objects.expect_assigned("main", 1);
}

pub fn untracked_packets_are_dropped_and_counted_on_every_node(lab: &mut Lab) {
    lab.main_egress_on(2);

    for node in [1, 2] {
        let pod = Pod(node, 'a');
        let before = lab.agent(node).count("egress_dropped_packets", "untracked");
        add_rule(
            lab,
            Node(node),
            "inet proxy",
            "filter hook prerouting priority raw",
            "udp dport 7 notrack",
        );

        let send = || {
            for route in Route::to_partner(&[pod]) {
                assert!(route.udp(1).is_err(), "{route:?}");
            }
            lab.replicas.warnings(node, &["hidden from conntrack"])
        };
        until("the Node warns", send, |all| !all.is_empty());
        until(
            "the drops are counted",
            || lab.agent(node).count("egress_dropped_packets", "untracked"),
            |count| *count > before,
        );

        // The warning would outlast this case.
        lab.undo_last_change();
        lab.agent(node).terminate();
        lab.revive();
        expect_sources(&[pod], MAIN);
    }
}
