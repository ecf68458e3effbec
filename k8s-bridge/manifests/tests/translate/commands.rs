//! Tests of each translation rule, kind by kind.

use holdfast_k8s_objects::Object;
use holdfast_k8s_translate::annotations::FIXED;
use holdfast_k8s_translate::{member, remains};
use holdfast_statemachine::command::{
    Contiguity, Grant, Kubelet, Operator, Owner, OwnerRef, PodOwner, RangeSpec, ReleaseGrant,
    Requirement, ReservationId, Retention, Subnet,
};
use holdfast_statemachine::{Action, Name, PoolKind};

use super::*;

const POOLS: &str = "ipam.antrea.io/ippools";

#[test]
fn the_templates_pools_replace_the_namespaces() {
    let cases = [
        ("", "", &[][..]),
        ("ipam.antrea.io/ippools: 'ns-a,ns-b'", "", &["ns-a", "ns-b"]),
        (
            "ipam.antrea.io/ippools: 'ns-a,ns-b'",
            "ipam.antrea.io/ippools: ' own , '",
            &["own"],
        ),
        (
            "ipam.antrea.io/ippools: ns-a",
            "ipam.antrea.io/ippools: ''",
            &[],
        ),
        ("other: x", "ipam.antrea.io/ippools: 'b,a'", &["b", "a"]),
    ];
    for (of_namespace, of_template, expected) in cases {
        let text = namespace(of_namespace) + &set("", of_template, "");
        assert_eq!(
            reserve(&text).spec.pools,
            names(expected),
            "{of_namespace} / {of_template}"
        );
    }
}

#[test]
fn the_namespace_applies_regardless_of_input_order() {
    let annotation = format!("{POOLS}: late");
    let text = set("", "", "") + &namespace(&annotation);
    assert_eq!(reserve(&text).spec.pools, names(&["late"]));
    let elsewhere = namespace(&annotation).replace("name: db", "name: other");
    assert_eq!(
        reserve(&(set("", "", "") + &elsewhere)).spec.pools,
        names(&[])
    );
}

#[test]
fn omitted_settings_have_their_defaults() {
    let spec = reserve(&set("", &format!("{POOLS}: a"), "")).spec;
    assert_eq!(
        (spec.start, spec.replicas, spec.headroom, spec.rolled_out),
        (0, 1, 0, true)
    );
    assert_eq!(spec.contiguity, Contiguity::Preferred);
    assert_eq!(
        (spec.when_scaled, spec.when_deleted),
        (Retention::Retain, Retention::Release)
    );
    assert_eq!(spec.fixed, Vec::<std::net::IpAddr>::new());
}

#[test]
fn options_are_read_from_the_stateful_sets_own_annotations() {
    let own = "holdfast.dev/headroom: '3', holdfast.dev/contiguous: required, holdfast.dev/when-scaled: 10m, \
               holdfast.dev/when-deleted: 7d";
    let spec = reserve(&set(
        own,
        "ipam.antrea.io/ippools: a",
        "  replicas: 4\n  ordinals: {start: 5}",
    ))
    .spec;
    assert_eq!((spec.start, spec.replicas, spec.headroom), (5, 4, 3));
    assert_eq!(spec.contiguity, Contiguity::Required);
    assert_eq!(
        (spec.when_scaled, spec.when_deleted),
        (Retention::After(600_000), Retention::After(604_800_000))
    );
}

#[test]
fn fixed_addresses_are_the_templates_alone() {
    let fixed = "ipam.antrea.io/pod-ips: ' 10.0.0.5,,fd00::5 '";
    let spec = reserve(&(namespace(fixed) + &set("", fixed, ""))).spec;
    assert_eq!(
        spec.fixed,
        ["10.0.0.5", "fd00::5"].map(|ip| ip.parse::<std::net::IpAddr>().expect("is one"))
    );
    assert_eq!(
        reserve(&(namespace(fixed) + &set("", "", ""))).spec.fixed,
        Vec::<std::net::IpAddr>::new()
    );
}

#[test]
fn a_host_network_set_reserves_nothing() {
    let own = "ipam.antrea.io/ippools: a, ipam.antrea.io/pod-ips: 10.0.0.5";
    let text = namespace(&format!("{POOLS}: b"))
        + &set("", own, "    spec: {hostNetwork: true}\n  replicas: 2");
    let spec = reserve(&text).spec;
    assert_eq!(
        (spec.pools, spec.fixed.len(), spec.replicas),
        (names(&[]), 0, 2)
    );
}

#[test]
fn a_set_is_rolled_out_when_its_revisions_agree_and_the_controller_has_seen_its_template() {
    let cases = [
        ("", true),
        ("status: null", true),
        ("status: {replicas: 3}", true),
        ("status: {currentRevision: a, updateRevision: a}", true),
        ("status: {currentRevision: a, updateRevision: b}", false),
        ("status: {updateRevision: b}", false),
        (
            "status: {currentRevision: a, updateRevision: a, observedGeneration: 6}",
            false,
        ),
        (
            "status: {currentRevision: a, updateRevision: a, observedGeneration: 7}",
            true,
        ),
        (
            "status: {currentRevision: a, updateRevision: b, observedGeneration: 7}",
            false,
        ),
    ];
    for (status, rolled_out) in cases {
        let text = set("", "", status).replace("name: pg", "name: pg\n  generation: 7");
        assert_eq!(reserve(&text).spec.rolled_out, rolled_out, "{status}");
    }
}

/// The controller leaves `currentRevision` as it is under `OnDelete`.
#[test]
fn a_set_whose_pods_are_replaced_by_hand_is_rolled_out_when_all_were() {
    for (strategy, updated, rolled_out) in [
        ("OnDelete", 2, false),
        ("OnDelete", 3, true),
        ("RollingUpdate", 2, false),
        ("RollingUpdate", 3, false),
    ] {
        let status = format!(
            "  updateStrategy: {{type: {strategy}}}\nstatus: {{currentRevision: a, updateRevision: b, \
             observedGeneration: 7, replicas: 3, updatedReplicas: {updated}}}"
        );
        let text = set("", "", &status).replace("name: pg", "name: pg\n  generation: 7");
        assert_eq!(
            reserve(&text).spec.rolled_out,
            rolled_out,
            "{strategy} {updated}"
        );
        let unseen = text.replace("observedGeneration: 7", "observedGeneration: 6");
        assert!(!reserve(&unseen).spec.rolled_out, "{strategy} {updated}");
    }
}

#[test]
fn a_uid_that_is_missing_is_the_name() {
    assert_eq!(&*reserve(&set("", "", "")).uid, "db/pg");
    assert_eq!(&*put_node(&node("", "")).uid, "node");
    let text = set("", "", "").replace("name: pg", "name: pg\n  uid: 12-34");
    assert_eq!(&*reserve(&text).uid, "12-34");
    let text = set("", "", "").replace("namespace: db\n", "uid: ''\n");
    assert_eq!(&*reserve(&text).uid, "default/pg");
}

#[test]
fn a_sets_pod_is_bound_to_the_ordinal_of_its_name() {
    let grant = |pools: &[&str]| {
        let owner = Owner::Pod(PodOwner {
            namespace: "db".into(),
            name: "pg-11".into(),
            uid: "db/pg-11".into(),
            ordinal: Some((ReservationId::for_stateful_set("db", "pg"), 11)),
            ..PodOwner::default()
        });
        vec![Action::Grant(Grant {
            owner,
            kind: PoolKind::IpPool,
            pools: names(pools),
            addresses: Vec::new(),
        })]
    };
    let of_namespace = namespace(&format!("{POOLS}: b"));
    let own = format!("{POOLS}: a");
    let set = "StatefulSet, name: pg";
    assert_eq!(actions(&pod("pg-11", &own, set, "")), grant(&["a"]));
    assert_eq!(
        actions(&(pod("pg-11", &own, set, "") + &of_namespace)),
        grant(&["a"])
    );
    assert_eq!(
        actions(&(pod("pg-11", "", set, "") + &of_namespace)),
        grant(&["b"])
    );
    assert_eq!(
        actions(&pod("pg-11", &own, set, "status: {phase: Pending}")),
        grant(&["a"])
    );
    let deleting = pod("pg-11", &own, set, "").replace(
        "name: pg-11",
        "name: pg-11, deletionTimestamp: 2026-01-01T00:00:00Z",
    );
    assert_eq!(actions(&deleting), grant(&["a"]));
}

#[test]
fn a_pod_without_pools_or_a_stateful_set_yields_nothing() {
    let own = format!("{POOLS}: a");
    let set = "StatefulSet, name: pg";
    let mut not_controlled = pod("pg-1", &own, set, "");
    not_controlled = not_controlled.replace("controller: true", "controller: false");
    let other_group = pod("pg-1", &own, set, "").replace("apps/v1", "apps.example/v1");
    for text in [
        pod("pg-1", "", set, ""),
        pod("pg-1", "ipam.antrea.io/ippools: ''", set, "")
            + &namespace("ipam.antrea.io/ippools: b"),
        pod("pg-1", &own, set, "spec: {hostNetwork: true}"),
        pod(
            "pg-1",
            &own,
            set,
            "spec: {hostNetwork: true}\nstatus: {phase: Failed}",
        ),
        pod("pg-1", &own, "", ""),
        pod("pg-1", &own, "ReplicaSet, name: pg", ""),
        not_controlled,
        other_group,
    ] {
        assert_eq!(actions(&text), Vec::<Action>::new(), "{text}");
    }
    for name in ["pg-01", "pg-x", "pg", "pg-4294967296", "other-1"] {
        let text = pod(name, &own, set, "");
        assert_eq!(actions(&text), Vec::<Action>::new(), "{text}");
        let warning = format!(
            "Pod db/{name}: the Pod belongs to StatefulSet pg but is not named pg-<ordinal>, so it gets no reserved \
             address"
        );
        assert_eq!(warnings(&text), [warning]);
    }
}

#[test]
fn a_terminated_pod_is_released_whoever_owns_it() {
    let owner = OwnerRef::Pod("db".into(), "pg-0".into());
    let release = Action::ReleaseGrant(ReleaseGrant {
        owner,
        uid: "db/pg-0".into(),
        revision: None,
    });
    for phase in ["Succeeded", "Failed"] {
        for owner in ["StatefulSet, name: pg", ""] {
            let text = pod("pg-0", "", owner, &format!("status: {{phase: {phase}}}"));
            assert_eq!(actions(&text), std::slice::from_ref(&release), "{text}");
        }
    }
}

#[test]
fn a_node_is_ready_unless_its_condition_says_otherwise() {
    let cases = [
        ("", true),
        ("status: {conditions: []}", true),
        (
            "status: {conditions: [{type: DiskPressure, status: 'True'}]}",
            true,
        ),
        (
            "status: {conditions: [{type: DiskPressure, status: 'False'}, {type: Ready, status: 'True'}]}",
            true,
        ),
        (
            "status: {conditions: [{type: Ready, status: 'False'}]}",
            false,
        ),
        (
            "status: {conditions: [{type: Ready, status: Unknown}]}",
            false,
        ),
    ];
    for (status, ready) in cases {
        assert_eq!(put_node(&node("", status)).ready, ready, "{status}");
    }
}

#[test]
fn a_nodes_capacity_is_an_integer_or_the_default() {
    for (value, capacity) in [("5", 5), ("0", 0), ("255", 255), ("+7", 7)] {
        let text = node(&format!("node.antrea.io/max-egress-ips: '{value}'"), "");
        assert_eq!(put_node(&text).capacity, Some(capacity), "{value}");
        assert_eq!(warnings(&text).len(), 0);
    }
    for (value, capacity) in [("-3", 0), ("256", 255), ("1000", 255)] {
        let text = node(&format!("node.antrea.io/max-egress-ips: '{value}'"), "");
        assert_eq!(put_node(&text).capacity, Some(capacity), "{value}");
        let warning = format!(
            "Node node: metadata.annotations[node.antrea.io/max-egress-ips]: {value} is outside the range 0 to 255; \
             using {capacity}"
        );
        assert_eq!(warnings(&text), [warning]);
    }
    assert_eq!(put_node(&node("", "")).capacity, None);
    for value in ["many", "1.5", "", " 5", "99999999999999999999"] {
        let text = node(&format!("node.antrea.io/max-egress-ips: '{value}'"), "");
        assert_eq!(put_node(&text).capacity, None, "{value}");
        let warning = format!(
            "Node node: metadata.annotations[node.antrea.io/max-egress-ips]: {value:?} is not allowed; expected an integer; \
             using the default capacity"
        );
        assert_eq!(warnings(&text), [warning]);
    }
}

/// The Node and grace period of a deleted Pod with this `spec` and phase, if it may still run.
fn remains_of(spec: &str, phase: &str) -> Option<(String, u64)> {
    let text = pod(
        "pg-0",
        "",
        "",
        &format!("spec: {{{spec}}}\nstatus: {{phase: {phase}}}"),
    );
    let manifests = read_text("x.yaml", &text).unwrap_or_else(|problems| panic!("{problems:#?}"));
    let object = manifests.objects().next().expect("there is one");
    remains(object).map(|it| (it.node.expect("it had one").to_string(), it.grace))
}

#[test]
fn a_pod_may_still_run_if_its_last_phase_was_not_final() {
    let left = |grace| Some(("node".to_owned(), grace));
    assert_eq!(remains_of("nodeName: node", "Running"), left(90_000));
    assert_eq!(
        remains_of(
            "nodeName: node, terminationGracePeriodSeconds: 60",
            "Pending"
        ),
        left(120_000)
    );
    assert_eq!(
        remains_of(
            "nodeName: node, terminationGracePeriodSeconds: 0",
            "Unknown"
        ),
        left(60_000)
    );
    for (spec, phase) in [
        ("nodeName: node", "Succeeded"),
        ("nodeName: node", "Failed"),
        ("terminationGracePeriodSeconds: 60", "Pending"),
        ("nodeName: node, hostNetwork: true", "Running"),
    ] {
        assert_eq!(remains_of(spec, phase), None, "{spec} {phase}");
    }
}

#[test]
fn a_node_reports_its_kubelets_state() {
    let taint = "spec: {taints: [{key: node.kubernetes.io/out-of-service, effect: NoExecute}]}";
    let status =
        |ready: &str| format!("status: {{conditions: [{{type: Ready, status: '{ready}'}}]}}");
    for (more, kubelet) in [
        // No kubelet reports on a manifest.
        (String::new(), Kubelet::Ready),
        (taint.to_owned(), Kubelet::Ready),
        (status("True"), Kubelet::Ready),
        (status("Unknown"), Kubelet::Silent),
        (status("False"), Kubelet::Silent),
        (
            format!("{taint}\n{}", status("Unknown")),
            Kubelet::OutOfService,
        ),
        (format!("{taint}\n{}", status("True")), Kubelet::Ready),
    ] {
        assert_eq!(put_node(&node("", &more)).kubelet, kubelet, "{more}");
    }
}

#[test]
fn a_nodes_labels_are_kept() {
    let text = node("", "").replace(
        "name: node",
        "name: node, labels: {kubernetes.io/os: linux, zone: a}",
    );
    let labels = put_node(&text).labels;
    assert_eq!(
        labels,
        [("kubernetes.io/os", "linux"), ("zone", "a")]
            .map(|(k, v)| (Name::from(k), v.into()))
            .into()
    );
}

#[test]
fn a_pool_is_put_as_written() {
    let spec = "ipRanges: [{cidr: 10.0.0.0/24}, {start: 10.0.1.5, end: 10.0.1.9}], \
                subnetInfo: {gateway: 10.0.0.1, prefixLength: 16, vlan: 7}";
    let pool = put_pool(&ip_pool(
        "holdfast.dev/cool-down: 90s, holdfast.dev/strict-cool-down: 'true'",
        spec,
    ));
    assert!(pool.strict);
    let ranges = vec![
        RangeSpec::Cidr("10.0.0.0/24".into()),
        RangeSpec::StartEnd("10.0.1.5".into(), "10.0.1.9".into()),
    ];
    assert_eq!(pool.ranges, ranges);
    assert_eq!(
        pool.subnet,
        Some(Subnet {
            gateway: "10.0.0.1".into(),
            prefix_length: 16,
            vlan: Some(7)
        })
    );
    assert_eq!((pool.cool_down, pool.pool.kind), (90_000, PoolKind::IpPool));
}

#[test]
fn an_external_pool_selects_nodes() {
    let pool = put_pool(&external_pool(
        "ipRanges: [{cidr: 1.1.1.0/30}], nodeSelector: {}",
    ));
    assert_eq!(
        (pool.subnet, pool.node_selector, pool.cool_down),
        (None, <_>::default(), 0)
    );
    let selector = "matchLabels: {zone: a}, matchExpressions: [{key: k, operator: In, values: [x, w]}, \
                    {key: k, operator: NotIn, values: [z]}, {key: l, operator: Exists}, \
                    {key: m, operator: DoesNotExist, values: []}]";
    let spec = format!("ipRanges: [{{cidr: 1.1.1.0/30}}], nodeSelector: {{{selector}}}");
    let selector = put_pool(&external_pool(&spec)).node_selector;
    let requirement = |key: &str, operator, values: &[&str]| Requirement {
        key: key.into(),
        operator,
        values: names(values),
    };
    assert_eq!(selector.match_labels, [("zone".into(), "a".into())].into());
    assert_eq!(
        selector.match_expressions,
        [
            requirement("k", Operator::In, &["x", "w"]),
            requirement("k", Operator::NotIn, &["z"]),
            requirement("l", Operator::Exists, &[]),
            requirement("m", Operator::DoesNotExist, &[]),
        ]
    );
}

#[test]
fn a_pod_found_by_name_is_bound_if_it_may_use_its_ordinals_addresses() {
    let id = ReservationId::for_stateful_set("db", "pg");
    let own = format!("{POOLS}: a");
    let runs = "status: {phase: Running, podIPs: [{ip: 10.0.0.5}]}";
    let elsewhere = runs.replace("10.0.0.5", "10.0.0.6");
    let set = "StatefulSet, name: pg";
    let cases = [
        (
            "its StatefulSet's",
            pod("pg-1", &own, set, ""),
            Some(&["a"][..]),
        ),
        ("nobody's any more", pod("pg-1", &own, "", ""), Some(&["a"])),
        (
            "in a Namespace with pools",
            pod("pg-1", "", "", "") + &namespace(&format!("{POOLS}: 'b,c'")),
            Some(&["b", "c"]),
        ),
        (
            "runs with it, whatever is said now",
            pod("pg-1", "", set, runs),
            Some(&["held"]),
        ),
        (
            "runs with it, and draws from another",
            pod("pg-1", &own, set, runs),
            Some(&["held", "a"]),
        ),
        (
            "another's by now, and runs with it",
            pod("pg-1", &own, "ReplicaSet, name: pg", runs),
            Some(&["held"]),
        ),
        (
            "runs with another, in a Namespace without pools",
            pod("pg-1", "", set, &elsewhere),
            None,
        ),
        (
            "names other addresses",
            pod(
                "pg-1",
                &format!("{own}, {FIXED}: '10.0.0.6,10.0.0.7'"),
                set,
                "",
            ),
            None,
        ),
        (
            "names it",
            pod(
                "pg-1",
                &format!("{own}, {FIXED}: '10.0.0.6,10.0.0.5'"),
                set,
                "",
            ),
            Some(&["a"]),
        ),
        (
            "another's",
            pod("pg-1", &own, "ReplicaSet, name: pg", &elsewhere),
            None,
        ),
        (
            "another StatefulSet's",
            pod("pg-1", &own, "StatefulSet, name: p", ""),
            None,
        ),
        (
            "done",
            pod("pg-1", &own, set, "status: {phase: Succeeded}"),
            None,
        ),
        (
            "on its Node's network",
            pod("pg-1", &own, set, "spec: {hostNetwork: true}"),
            None,
        ),
    ];
    for (what, text, expected) in cases {
        let manifests = read_text("x.yaml", &text).expect("it reads");
        let mut namespace = None;
        let mut asked = None;
        for object in manifests.objects() {
            match object {
                Object::Namespace(it) => namespace = Some(it),
                it => asked = Some(it),
            }
        }
        let held = [("10.0.0.5".parse().expect("is one"), "held".into())].into();
        let action = member(
            asked.expect("a Pod"),
            namespace,
            (id.clone(), 1),
            &held,
            false,
        );
        let pools = action.map(|action| match action {
            Action::Grant(Grant {
                owner: Owner::Pod(PodOwner { ordinal, .. }),
                pools,
                ..
            }) => {
                assert_eq!(ordinal, Some((id.clone(), 1)), "{what}");
                pools
            }
            other => panic!("{what}: {other:?}"),
        });
        assert_eq!(pools, expected.map(names), "{what}");
    }
}

/// The Namespace named pools when the Pod was created, and does not any more. The Pod reports no
/// address yet.
#[test]
fn a_pod_that_starts_may_use_the_pools_that_its_namespace_named_before() {
    let id = ReservationId::for_stateful_set("db", "pg");
    let held = [("10.0.0.5".parse().expect("is one"), "held".into())].into();
    let pools = |text: &str, is_rolled_out| {
        let manifests = read_text("x.yaml", text).expect("it reads");
        let pod = manifests.objects().next().expect("a Pod");
        match member(pod, None, (id.clone(), 1), &held, is_rolled_out) {
            Some(Action::Grant(grant)) => grant.pools,
            _ => Vec::new(),
        }
    };
    let starts = pod("pg-1", "", "StatefulSet, name: pg", "");
    assert_eq!(pools(&starts, true), names(&["held"]));
    assert_eq!(
        pools(&starts, false),
        names(&[]),
        "it may be of a new template, which names no pools"
    );
    let runs = pod(
        "pg-1",
        "",
        "StatefulSet, name: pg",
        "status: {podIPs: [{ip: 10.0.0.6}]}",
    );
    assert_eq!(pools(&runs, true), names(&[]));
}
