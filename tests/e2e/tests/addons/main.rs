//! Floating IPs beside the real programs that also write a Node's netfilter rules: kube-proxy in both
//! modes, and kube-router, whose policy engine k3s embeds.

mod redis;

use std::path::Path;
use std::process::ExitCode;

use holdfast_e2e::case;
use holdfast_e2e::harness::Kind;
use holdfast_e2e::lab::Lab;
use holdfast_e2e::lab::floating::{
    FLOATING, HOMES, create_set, expect_inbound, expect_working, list_inbound, start_ordinal,
};
use holdfast_e2e::lab::host::Host::{self, Neighbour, Node, Outside, Pod};
use holdfast_e2e::lab::host::{V4, V6, ip};
use holdfast_e2e::lab::route::{PORT, Route};
use holdfast_e2e::lab::wait::until;
use holdfast_e2e::lan::{self, Case, Suite};
use holdfast_e2e::tools::tool;
use holdfast_test_support::Process;
use serde_json::{Value, json};

/// Where the Nodes reach the API server.
const MASTER: &str = "--master=http://10.88.0.1:8001";
const CLUSTER_IPS: [&str; 2] = ["10.96.0.50", "fd96::50"];
const NODE_PORTS: [u16; 2] = [30_054, 30_056];
const CLIENTS: [Host; 4] = [Pod(1, 'a'), Pod(2, 'a'), Outside, Neighbour];

const CASES: &[Case<Lab>] = &[
    case!(services_and_floating_ips_leave_each_other_alone),
    case!(a_policy_gives_the_same_verdict_for_both_ips_of_a_pod),
];

fn main() -> ExitCode {
    lan::main(vec![
        Suite::new("addons", CASES),
        Suite::new("redis", redis::CASES),
    ])
}

fn expose_api_server(lab: &Lab) -> Process {
    let args = ["proxy", "--address=10.88.0.1", "--accept-hosts=^10.88.0.1$"];
    let mut proxy = Process::start(&mut lab.control_plane.kubectl_command(&args));
    proxy.line(|line| line.contains("Starting to serve"));
    proxy
}

fn start_addon(node: u8, program: &str, args: &str) -> Process {
    let mut command = Node(node).command(&tool(program).to_string_lossy());
    command.args([MASTER, &format!("--hostname-override=node{node}")]);
    Process::start(command.args(args.split_whitespace()))
}

#[track_caller]
fn apply_object(lab: &Lab, object: &Value) {
    let script = format!("kubectl apply -f - <<< '{object}'");
    lab.control_plane.shell(Path::new("/"), &script).expect(0);
}

/// Makes the Service of a family lead to this Pod.
fn apply_service(lab: &Lab, family: usize, backend: Host) {
    let name = format!("db-{family}");
    let address_type = ["IPv4", "IPv6"][family];
    let ports = ["TCP", "UDP"].map(
        |protocol| json!({"name": protocol.to_lowercase(), "protocol": protocol, "port": PORT}),
    );
    let slice = json!({
        "apiVersion": "discovery.k8s.io/v1",
        "kind": "EndpointSlice",
        "metadata": {"name": name, "labels": {"kubernetes.io/service-name": name}},
        "addressType": address_type,
        "endpoints": [{"addresses": [backend.addresses()[family]]}],
        "ports": ports,
    });
    apply_object(lab, &slice);

    let ports = ports.map(|mut port| {
        port["nodePort"] = json!(NODE_PORTS[family]);
        port
    });
    let service = json!({
        "apiVersion": "v1",
        "kind": "Service",
        "metadata": {"name": name},
        "spec": {"type": "NodePort", "clusterIP": CLUSTER_IPS[family], "ports": ports},
    });
    apply_object(lab, &service);
}

fn services_and_floating_ips_leave_each_other_alone(lab: &mut Lab) {
    // Conntrack's settings are the whole machine's. NodePorts are open on every address.
    let options = "--cluster-cidr=10.240.0.0/12,fd44::/16 --nodeport-addresses=0.0.0.0/0,::/0 \
        --conntrack-max-per-core=0 --conntrack-tcp-timeout-established=0 \
        --conntrack-tcp-timeout-close-wait=0 --oom-score-adj=0";
    let _api = expose_api_server(lab);
    let _proxies = [(1, "iptables"), (2, "nftables")].map(|(node, mode)| {
        start_addon(
            node,
            "kube-proxy",
            &format!("{options} --proxy-mode={mode}"),
        )
    });
    Node(1).shell("bridge link set dev pod1b hairpin on");
    create_set(lab);

    for (home, node) in HOMES.into_iter().zip([1, 2]) {
        start_ordinal(lab, home);
        let peer = Pod(3 - node, 'a');
        for family in [V4, V6] {
            for (client, backend) in [(home, peer), (peer, home)] {
                apply_service(lab, family, backend);
                Route::new(client, backend, family)
                    .dialling(ip(CLUSTER_IPS[family]), PORT)
                    .expect_source(client.addresses()[family]);

                let dial = |address| {
                    Route::new(Outside, backend, family).dialling(address, NODE_PORTS[family])
                };
                for entry in [1, 2] {
                    dial(Node(entry).addresses()[family]).connect().download(1);
                }
                expect_working(lab, home);
                assert!(dial(FLOATING[family]).tcp().is_err());
            }
        }

        for client in CLIENTS.into_iter().chain([Node(1), Node(2)]) {
            expect_inbound(client, home, client.addresses());
        }
        expect_inbound(home, home, FLOATING);
        lab.objects.delete(Kind::Pod, "db-0");
    }
}

/// kube-router finds the Pods of its Node by this field.
fn report_host_ip(lab: &Lab, pod: &str, node: u8) {
    let patch = json!({"status": {"hostIP": Node(node).addresses()[V4]}}).to_string();
    lab.control_plane
        .kubectl(&["patch", "pod", pod, "--subresource=status", "-p", &patch])
        .expect(0);
}

fn select_pod(app: &str) -> Value {
    json!([{"podSelector": {"matchLabels": {"app": app}}}])
}

fn select_addresses(host: Host) -> Value {
    json!([{"ipBlock": {"cidr": format!("{}/32", host.addresses()[V4])}}])
}

/// Each policy's spec, and which of [`CLIENTS`] it admits. No two in a row admit the same.
fn list_policies(home: Host) -> [(Value, [bool; 4]); 8] {
    let ingress = |from: Value| json!({"podSelector": {"matchLabels": {"app": "db"}}, "policyTypes": ["Ingress"], "ingress": [{"from": from}]});
    let egress =
        |to: Value| json!({"podSelector": {}, "policyTypes": ["Egress"], "egress": [{"to": to}]});
    let lan = json!([{"ipBlock": {"cidr": "10.88.0.0/16"}}]);
    [
        (ingress(select_pod("pod1a")), [true, false, false, false]),
        (ingress(select_pod("pod2a")), [false, true, false, false]),
        (
            ingress(select_addresses(Outside)),
            [false, false, true, false],
        ),
        // This would admit a Pod that arrives masqueraded as its Node.
        (ingress(lan.clone()), [false, false, false, true]),
        (egress(select_pod("pod1a")), [false, false, true, true]),
        (egress(select_pod("db")), [true; 4]),
        (egress(lan), [false, false, true, true]),
        (egress(select_addresses(home)), [true; 4]),
    ]
}

/// This kube-router names its IPv6 sets wrongly, so it enforces only IPv4. The Egress tier checks the
/// addresses in the forward hook for both families.
fn a_policy_gives_the_same_verdict_for_both_ips_of_a_pod(lab: &mut Lab) {
    let options = "--run-router=false --run-service-proxy=false";
    let _api = expose_api_server(lab);
    let _engines = [1, 2].map(|node| {
        report_host_ip(lab, &Pod(node, 'a').to_string(), node);
        let mut engine = start_addon(node, "kube-router", options);
        engine.line(|line| line.contains("Starting network policy controller full sync"));
        engine
    });
    create_set(lab);

    for (home, node) in HOMES.into_iter().zip([1, 2]) {
        start_ordinal(lab, home);
        report_host_ip(lab, "db-0", node);
        expect_working(lab, home);

        for (spec, verdicts) in list_policies(home) {
            println!("{home}: {spec}");
            let policy = json!({
                "apiVersion": "networking.k8s.io/v1",
                "kind": "NetworkPolicy",
                "metadata": {"name": "only"},
                "spec": spec,
            });
            apply_object(lab, &policy);
            for (client, is_admitted) in CLIENTS.into_iter().zip(verdicts) {
                expect_verdict(client, home, is_admitted);
            }
        }

        // The last policy lets no Pod out, and the floating IP is no way around that.
        Route::new(home, Outside, V4).expect_dropped();
        lab.control_plane
            .kubectl(&["delete", "networkpolicy", "only"])
            .expect(0);
        expect_working(lab, home);
        lab.objects.delete(Kind::Pod, "db-0");
    }
}

#[track_caller]
fn expect_verdict(client: Host, home: Host, is_admitted: bool) {
    for route in [Route::new(client, home, V4), list_inbound(client, home)[V4]] {
        if is_admitted {
            route.expect_source(client.addresses()[V4]);
        } else {
            until(
                &format!("{route:?} is refused"),
                || route.tcp().is_err(),
                |is_refused| *is_refused,
            );
        }
    }
}
