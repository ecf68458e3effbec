//! Egress IPs for Cilium's policies, with real agents and a stand-in for Cilium.

use std::net::IpAddr;

use holdfast_e2e::harness::Kind;
use holdfast_e2e::lab::Lab;
use holdfast_e2e::lab::cilium::{Cilium, Verdict};
use holdfast_e2e::lab::cut::Cut;
use holdfast_e2e::lab::host::{Host, MAIN, MEMORY, NODES, SECOND, SELECTED, V4, V6, mac};
use holdfast_e2e::lab::wait::until;
use serde_json::{Value, json};

const POOL: &str = "holdfast.dev/external-ip-pool";
const CHOSEN_IP: &str = "holdfast.dev/egress-ip";

/// A YAML block of the manual's page.
fn documented(number: usize) -> &'static str {
    let page = include_str!("../../../../docs/cilium.md");
    page.split("```yaml\n")
        .nth(number)
        .and_then(|it| it.split("```").next())
        .expect("a block")
}

/// The manual's policy.
fn policy(name: &str, pool: &str, address: Option<IpAddr>) -> Value {
    let mut policy: Value = serde_saphyr::from_str(documented(2)).expect("YAML");
    policy["metadata"] = json!({"name": name, "annotations": {POOL: pool}});
    if pool == "six" {
        policy["spec"]["destinationCIDRs"] = json!(["::/0"]);
    }
    if let Some(address) = address {
        policy["metadata"]["annotations"][CHOSEN_IP] = json!(address);
    }
    policy
}

/// Applies a manifest as Flux does. Returns whether the API server has accepted it.
fn apply(lab: &Lab, manifest: &str) -> bool {
    let file = format!("{MEMORY}/manifest.yaml");
    std::fs::write(&file, manifest).expect("writes");
    lab.control_plane
        .kubectl(&[
            "apply",
            "--server-side",
            "--force-conflicts",
            "--field-manager=gitops",
            "-f",
            &file,
        ])
        .code
        == 0
}

/// The IP was always on the Node that the policy named, and no traffic leaked.
#[track_caller]
fn assert_safe(cilium: &Cilium, policy: &str) {
    let history = cilium.history(policy);
    assert!(
        history
            .iter()
            .all(|it| matches!(it, Verdict::NoGateway | Verdict::Snat(..))),
        "{policy}: {history:?}"
    );
}

#[track_caller]
fn expect_answers_from(lab: &Lab, address: IpAddr, node: u8) {
    let senders = || {
        lab.observer
            .watch(10)
            .into_iter()
            .filter(|it| it.source == address)
            .map(|it| it.mac)
            .collect::<Vec<_>>()
    };
    until(&format!("only node{node} answers"), senders, |all| {
        !all.is_empty() && all.iter().all(|it| *it == mac(node))
    });
}

fn start_agents_in_cilium_mode(lab: &mut Lab) {
    for node in NODES {
        lab.agent(node).terminate();
        lab.agent(node).start(&["--egress-cilium"], &[]);
        lab.agent(node).expect_ready();
    }
    lab.expect_sessions();
}

pub fn a_policy_names_only_the_node_that_hosts_its_ip(lab: &mut Lab) {
    let cilium = Cilium::start(lab);
    let address = MAIN[V4];
    // A new leader looks for the CRD at once.
    lab.replicas.holdfast("leader transfer");
    start_agents_in_cilium_mode(lab);
    lab.set_sysctl(Host::Node(1), "ipv4/ip_forward", 0);
    lab.objects.confine(&["four"], Some("nowhere"));
    assert!(apply(
        lab,
        &policy("shop", "four", Some(address)).to_string()
    ));
    until(
        "the IP is allocated",
        || lab.replicas.holdfast("egress list"),
        |list| list.contains("cilium:shop"),
    );
    assert_eq!(cilium.history("shop"), [Verdict::NoGateway]);
    lab.objects.confine(&["four"], Some("node1"));
    assert_eq!(cilium.expect_gateway("shop", address, 0), 1);
    expect_answers_from(lab, address, 1);

    lab.objects.confine(&["four"], None);
    let shown = Host::Node(1).shell("./show");
    assert!(
        ["holdfast0", "inet holdfast", "lookup 76"]
            .iter()
            .all(|it| !shown.contains(it)),
        "{shown}"
    );
    assert_eq!(lab.replicas.warnings(1, &[""]), [""; 0]);

    // A new leader does not change the policy.
    let version = |lab: &Lab| {
        lab.objects.get(Kind::CiliumPolicy, "shop")["metadata"]["resourceVersion"].take()
    };
    let before = version(lab);
    lab.replicas.holdfast("leader transfer");
    lab.agent(1).expect_renewals(4);
    assert_eq!(version(lab), before);

    lab.replicas.holdfast("drain node1");
    let second = cilium.expect_gateway("shop", address, 1);
    expect_answers_from(lab, address, second);
    lab.objects.patch(
        Kind::Node,
        &format!("node{second}"),
        &json!({"spec": {"unschedulable": true}}),
    );
    let third = cilium.expect_gateway("shop", address, second);
    let cut = Cut::off_the_group(third);
    let fourth = cilium.expect_gateway("shop", address, third);
    expect_answers_from(lab, address, fourth);
    cut.mend();
    lab.replicas.expect_session(third, "active");
    let cut = Cut::off_the_lan(fourth);
    lab.agent(fourth).kill();
    expect_answers_from(lab, address, cilium.expect_gateway("shop", address, fourth));
    cut.mend();
    lab.agent(fourth).start(&["--egress-cilium"], &[]);
    lab.expect_working_links();
    lab.objects.confine(&["four"], Some("nowhere"));
    cilium.expect("shop", |it| it == Verdict::NoGateway);
    lab.objects.confine(&["four"], None);
    let host = cilium.expect_gateway("shop", address, 0);
    assert_safe(&cilium, "shop");
    let history = lab.replicas.holdfast("history --egress cilium:shop");
    assert!(
        [1, second, third, fourth]
            .iter()
            .all(|node| history.contains(&format!("Node node{node}"))),
        "{history}"
    );
    assert!(
        lab.replicas
            .holdfast(&format!("explain {address}"))
            .contains(&format!("Node node{host} confirms"))
    );
    assert!(!lab.replicas.holdfast("export").contains("cilium:"));
    lab.judge();

    // A reinstall finds the IP in the policy.
    lab.replicas.lose_data();
    lab.free_controller_lease();
    lab.replicas.heal();
    lab.expect_sessions();
    lab.replicas
        .expect_realised(&[address], |node| node == host);
    cilium.expect("shop", |it| it == Verdict::Snat(host, address));

    // These agents apply no Egress, and its status must say so.
    lab.objects.create_egress("own", &SELECTED, SECOND);
    lab.objects.expect_denied("own", &["--egress-cilium"]);
    // The new ledger has no history of the earlier frames.
    lab.heal();
}

pub fn policies_share_an_ip_until_none_names_it(lab: &mut Lab) {
    let cilium = Cilium::start(lab);
    let address = MAIN[V6];
    let expect_egresses = |lab: &Lab, names: &[&str]| {
        let listed = || {
            lab.replicas
                .items("egress list")
                .into_iter()
                .map(|it| it["name"].clone())
                .collect::<Vec<_>>()
        };
        until(&format!("the Egresses are {names:?}"), listed, |all| {
            all == names
        });
    };
    // With the manual's admission policy, a manifest leaves out the gateway. This API server has
    // only its beta version.
    let mut bare = policy("first", "six", None);
    bare["spec"]
        .as_object_mut()
        .expect("a map")
        .remove("egressGateway");
    assert!(
        !apply(lab, &bare.to_string())
            && apply(
                lab,
                &documented(3).replace("k8s.io/v1\n", "k8s.io/v1beta1\n")
            )
    );
    until(
        "the admission policy is in effect",
        || apply(lab, &bare.to_string()),
        |is_accepted| *is_accepted,
    );
    lab.control_plane
        .kubectl(&[
            "wait",
            "--for=jsonpath={.spec.egressGateway.egressIP}",
            "--timeout=60s",
            "cegp/first",
        ])
        .expect(0);
    let node = cilium.expect_gateway("first", address, 0);
    expect_answers_from(lab, address, node);
    let applied = lab.objects.get(Kind::CiliumPolicy, "first");
    assert!(apply(lab, &bare.to_string()));
    assert_eq!(lab.objects.get(Kind::CiliumPolicy, "first"), applied);
    // A client-side apply removes the field in this way.
    lab.objects.patch(
        Kind::CiliumPolicy,
        "first",
        &json!({"spec": {"egressGateway": null}}),
    );
    assert_eq!(
        lab.objects.get(Kind::CiliumPolicy, "first")["spec"],
        applied["spec"]
    );
    lab.control_plane
        .kubectl(&[
            "delete",
            "mutatingadmissionpolicy,mutatingadmissionpolicybinding",
            "--all",
        ])
        .expect(0);

    lab.objects
        .create(Kind::CiliumPolicy, &policy("second", "six", Some(address)));
    assert_eq!(cilium.expect_gateway("second", address, 0), node);
    lab.objects.patch(
        Kind::CiliumPolicy,
        "first",
        &json!({"metadata": {"annotations": {CHOSEN_IP: SECOND[V6]}}}),
    );
    cilium.expect_gateway("first", SECOND[V6], 0);
    expect_egresses(lab, &["cilium:first", "cilium:first:2"]);
    lab.objects.delete(Kind::CiliumPolicy, "first");
    expect_egresses(lab, &["cilium:first"]);

    // A typo costs the policy neither its IP nor its failover.
    lab.objects.patch(
        Kind::CiliumPolicy,
        "second",
        &json!({"metadata": {"annotations": {CHOSEN_IP: "fd88::e;1"}}}),
    );
    lab.expect_event("Refused", "fd88::e;1");
    lab.replicas.holdfast(&format!("drain node{node}"));
    cilium.expect_gateway("second", address, node);

    let mut mixed = policy("mixed", "six", Some(address));
    mixed["spec"]["destinationCIDRs"] = json!(["::/0", "10.0.0.0/8"]);
    lab.objects.create(Kind::CiliumPolicy, &mixed);
    lab.expect_event("Refused", "10.0.0.0/8");
    assert_eq!(cilium.history("mixed"), [Verdict::NoGateway]);
    lab.objects.patch(
        Kind::CiliumPolicy,
        "mixed",
        &json!({"spec": {"destinationCIDRs": ["::/0"]}}),
    );
    let host = cilium.expect_gateway("mixed", address, 0);
    // A user who takes over the selector must not lose the IP.
    let selector = json!({"matchLabels": {"kubernetes.io/hostname": format!("node{host}")}, "matchExpressions": []});
    let takeover = json!({"metadata": {"annotations": null}, "spec": {"egressGateway": {"nodeSelector": selector}}});
    lab.objects.patch(Kind::CiliumPolicy, "mixed", &takeover);
    lab.objects
        .create(Kind::CiliumPolicy, &policy("waiting", "missing", None));
    lab.expect_event("Refused", "ExternalIPPool missing");
    assert_safe(&cilium, "mixed");
    for name in ["mixed", "waiting"] {
        lab.objects.delete(Kind::CiliumPolicy, name);
    }

    let mut by_hand = policy("by-hand", "", None);
    by_hand["metadata"]["annotations"] = json!({});
    by_hand["spec"]["egressGateway"]["egressIP"] = json!(address);
    lab.objects.create(Kind::CiliumPolicy, &by_hand);
    lab.objects.patch(
        Kind::CiliumPolicy,
        "second",
        &json!({"metadata": {"annotations": null}}),
    );
    cilium.expect("second", |it| it == Verdict::NoGateway);
    assert_eq!(
        lab.objects.get(Kind::CiliumPolicy, "second")["spec"]["egressGateway"]["egressIP"],
        Value::Null
    );

    let mut with_interface = policy("interface", "six", None);
    let mut with_list = policy("list", "six", None);
    with_interface["spec"]["egressGateway"]["interface"] = json!("eth0");
    with_list["spec"]["egressGateways"] = json!([with_list["spec"]["egressGateway"]]);
    for (refused, field) in [
        (with_interface, "spec.egressGateway.interface"),
        (with_list, "spec.egressGateways"),
    ] {
        lab.objects.create(Kind::CiliumPolicy, &refused);
        lab.expect_event("Refused", field);
    }
    expect_egresses(lab, &["cilium:first"]);
    lab.objects.delete(Kind::CiliumPolicy, "by-hand");
    expect_egresses(lab, &[]);
    for policy in ["first", "second"] {
        assert_safe(&cilium, policy);
    }
}

pub fn no_ip_goes_to_an_unready_cilium_and_a_lapse_changes_the_policy(lab: &mut Lab) {
    let cilium = Cilium::start(lab);
    let address = MAIN[V4];
    lab.replicas.holdfast("leader transfer");
    start_agents_in_cilium_mode(lab);
    let set_taints = |lab: &Lab, node: u8, taints: &Value| {
        lab.objects.patch(
            Kind::Node,
            &format!("node{node}"),
            &json!({"spec": {"taints": taints}}),
        );
    };
    let unready = json!([{"key": "node.cilium.io/agent-not-ready", "effect": "NoSchedule"}]);

    (1..=3).for_each(|node| set_taints(lab, node, &unready));
    let leader = lab.replicas.group.leader();
    let count_excluded = || {
        lab.replicas
            .log(leader)
            .iter()
            .filter(|it| it.contains("network is not ready"))
            .count()
    };
    until("three Nodes are excluded", count_excluded, |it| *it >= 3);
    lab.agent(4).expect_renewals(1);
    lab.objects
        .create(Kind::CiliumPolicy, &policy("shop", "four", Some(address)));
    assert_eq!(cilium.expect_gateway("shop", address, 0), 4);

    // Cilium's restart moves nothing.
    let placed = lab.replicas.placements();
    set_taints(lab, 4, &unready);
    NODES
        .into_iter()
        .take(3)
        .for_each(|node| set_taints(lab, node, &Value::Null));
    lab.agent(4).expect_renewals(4);
    set_taints(lab, 4, &Value::Null);

    let generation = |lab: &Lab| {
        lab.objects.get(Kind::CiliumPolicy, "shop")["metadata"]["resourceVersion"].take()
    };
    let before = generation(lab);
    lab.replicas.kill_all();
    until(
        "the lease lapses",
        || Host::Node(4).egress_addresses(),
        Vec::is_empty,
    );
    lab.free_controller_lease();
    lab.replicas.heal();

    until(
        "the policy changes",
        || generation(lab),
        |now| *now != before,
    );
    cilium.expect("shop", |it| it == Verdict::Snat(4, address));
    assert_eq!(lab.replicas.placements(), placed);
}
