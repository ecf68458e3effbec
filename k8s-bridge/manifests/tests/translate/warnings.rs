//! Tests of the exact warnings about objects that are accepted but probably wrong.

use holdfast_k8s_translate::shared_with;
use holdfast_statemachine::command::{Contiguity, Retention};
use holdfast_statemachine::{Entry, Ledger};

use super::*;

#[test]
fn an_annotation_in_the_wrong_place_or_misspelt() {
    let ignored = "has no effect here: it applies only to";
    let cases = [
        (
            set("ipam.antrea.io/ippools: p", "", ""),
            format!(
                "StatefulSet db/pg: metadata.annotations[ipam.antrea.io/ippools] {ignored} Pod templates \
                 (spec.template.metadata), Pods and Namespaces"
            ),
        ),
        (
            set("ipam.antrea.io/pod-ips: 10.0.0.5", "", ""),
            format!(
                "StatefulSet db/pg: metadata.annotations[ipam.antrea.io/pod-ips] {ignored} Pod templates \
                 (spec.template.metadata)"
            ),
        ),
        (
            set("", "holdfast.dev/headroom: '3'", ""),
            format!(
                "StatefulSet db/pg: spec.template.metadata.annotations[holdfast.dev/headroom] {ignored} StatefulSets"
            ),
        ),
        (
            set("holdfast.dev/headrom: '3'", "", ""),
            "StatefulSet db/pg: metadata.annotations[holdfast.dev/headrom] is not a known annotation; did you mean \
             holdfast.dev/headroom?"
                .to_owned(),
        ),
        (
            namespace("ipam.antrea.io/ippool: p"),
            "Namespace db: metadata.annotations[ipam.antrea.io/ippool] is not a known annotation; did you mean \
             ipam.antrea.io/ippools?"
                .to_owned(),
        ),
        (
            node("holdfast.dev/cool-down: 1m", ""),
            format!("Node node: metadata.annotations[holdfast.dev/cool-down] {ignored} IPPools and ExternalIPPools"),
        ),
        (
            pod("a", "node.antrea.io/max-egress-ips: '3'", "", ""),
            format!("Pod db/a: metadata.annotations[node.antrea.io/max-egress-ips] {ignored} Nodes"),
        ),
    ];
    for (text, expected) in cases {
        assert_eq!(warnings(&text), [expected], "{text}");
    }
}

#[test]
fn pods_do_not_repeat_what_their_template_was_warned_of() {
    let pool = "ipam.antrea.io/ippools: p, holdfast.dev/headroom: '3'";
    assert_eq!(
        warnings(&pod("pg-0", pool, "StatefulSet, name: pg", "")),
        Vec::<String>::new()
    );
    assert_eq!(warnings(&pod("pg-0", pool, "", "")).len(), 1);
}

#[test]
fn an_invalid_option_does_not_block_the_rest_of_the_object() {
    let cases = [
        ("headroom", "x", "an integer from 0 to 65536; using 0"),
        ("contiguous", "yes", "required or preferred; using required"),
        (
            "when-scaled",
            "soon",
            "retain, release or a duration in ms, s, m, h or d, such as 90s, 1h30m or 7d, of at most \
             36500d; using retain",
        ),
        (
            "when-deleted",
            "retain",
            "release or a duration in ms, s, m, h or d, such as 90s, 1h30m or 7d, of at most 36500d; \
             using 36500d",
        ),
    ];
    for (name, value, expected) in cases {
        let text = set(
            &format!("holdfast.dev/{name}: '{value}'"),
            "ipam.antrea.io/ippools: p",
            "  replicas: 5",
        );
        let expected = format!(
            "StatefulSet db/pg: metadata.annotations[holdfast.dev/{name}]: {value:?} is not allowed; expected {expected}"
        );
        assert_eq!(warnings(&text), [expected]);
        let spec = reserve(&text).spec;
        assert_eq!(
            (spec.replicas, spec.headroom, spec.when_scaled),
            (5, 0, Retention::Retain),
            "{name}"
        );
        assert_eq!(
            spec.contiguity == Contiguity::Required,
            name == "contiguous"
        );
        assert_eq!(
            spec.when_deleted == Retention::Release,
            name != "when-deleted"
        );
    }
    let spec = "ipRanges: [{cidr: 10.0.0.0/24}], subnetInfo: {gateway: 10.0.0.1, prefixLength: 24}";
    let pool = ip_pool("holdfast.dev/cool-down: 10 minutes", spec);
    assert_eq!(put_pool(&pool).cool_down, 0);
    assert!(
        warnings(&pool)[0].ends_with("at most 36500d; using 0s"),
        "{:?}",
        warnings(&pool)
    );
    let strict = ip_pool("holdfast.dev/strict-cool-down: yes please", spec);
    assert!(
        put_pool(&strict).strict && warnings(&strict)[0].ends_with("true or false; using true")
    );
    let node = node("node.antrea.io/max-egress-ips: many", "");
    assert!(
        warnings(&node)[0].ends_with("an integer; using the default capacity"),
        "{:?}",
        warnings(&node)
    );
}

#[test]
fn a_cidr_with_host_bits() {
    let pool = external_pool(
        "ipRanges: [{cidr: 1.1.1.0/29}, {cidr: 1.1.1.13/29}, {cidr: 1.1.1.33/32}], nodeSelector: {}",
    );
    let expected =
        "ExternalIPPool p: spec.ipRanges[1].cidr: 1.1.1.13/29 has host bits set; using 1.1.1.8/29";
    assert_eq!(warnings(&pool), [expected]);
}

#[test]
fn a_static_address_of_two_egresses() {
    let named = |name: &str, spec: &str| {
        egress_of(spec).replace("name: e", &format!("name: {name}")) + "---\n"
    };
    let text =
        named("a", "egressIP: 192.0.2.200") + &named("b", "egressIPs: [192.0.2.199, 192.0.2.200]");
    let expected =
        "Egress b: static IP 192.0.2.200 is also used by Egress a; both Egresses keep it";
    assert_eq!(warnings(&text), [expected]);
    // A static address is not granted, so the ledger does not see that a pool gives it to another
    // Egress.
    let of_pool = named("a", "egressIP: 192.0.2.200, externalIPPool: p");
    assert_eq!(
        warnings(&(of_pool.clone() + &named("b", "egressIP: 192.0.2.200"))),
        [expected]
    );
    let of_pool_too = of_pool.clone() + &of_pool.replace("name: a", "name: b");
    assert_eq!(
        warnings(&of_pool_too),
        Vec::<String>::new(),
        "the ledger grants it to one only"
    );

    // The same of what the ledger has recorded before.
    let mut ledger = Ledger::new();
    let commands = plan_of(&named("a", "egressIP: 192.0.2.200")).commands;
    let applied = ledger.apply(&Entry {
        index: 1,
        term: 1,
        proposed_at: 1,
        commands,
    });
    assert!(
        applied.outcomes.iter().all(Result::is_ok),
        "{:?}",
        applied.outcomes
    );
    let warned = |text: &str| {
        shared_with(ledger.tables(), &put_egress(text))
            .iter()
            .map(ToString::to_string)
            .collect::<Vec<_>>()
    };
    assert_eq!(warned(&named("b", "egressIP: 192.0.2.200")), [expected]);
    assert_eq!(
        warned(&named("a", "egressIP: 192.0.2.200")),
        Vec::<String>::new(),
        "its own"
    );
    assert_eq!(
        warned(&named("b", "egressIP: 192.0.2.201")),
        Vec::<String>::new()
    );
    let expected = "Egress b: 192.0.2.200 is also the static IP of Egress a; both Egresses keep it";
    assert_eq!(
        warned(&named("b", "egressIP: 192.0.2.200, externalIPPool: p")),
        [expected]
    );
}

#[test]
fn a_static_address_that_a_pool_has_given_to_another_egress() {
    let named =
        |name: &str, spec: &str| egress_of(spec).replace("name: e", &format!("name: {name}"));
    let pool =
        external_pool("ipRanges: [{start: 192.0.2.200, end: 192.0.2.200}], nodeSelector: {}");
    let mut ledger = Ledger::new();
    let commands = plan_of(&format!("{pool}---\n{}", named("a", "externalIPPool: p"))).commands;
    let applied = ledger.apply(&Entry {
        index: 1,
        term: 1,
        proposed_at: 1,
        commands,
    });
    assert!(
        applied.outcomes.iter().all(Result::is_ok),
        "{:?}",
        applied.outcomes
    );
    let warned = |text: &str| {
        shared_with(ledger.tables(), &put_egress(text))
            .iter()
            .map(ToString::to_string)
            .collect::<Vec<_>>()
    };
    let expected =
        "Egress b: static IP 192.0.2.200 is also used by Egress a; both Egresses keep it";
    assert_eq!(warned(&named("b", "egressIP: 192.0.2.200")), [expected]);
    assert_eq!(
        warned(&named("b", "egressIP: 192.0.2.200, externalIPPool: p")),
        Vec::<String>::new()
    );
}

#[test]
fn fixed_addresses_without_effect_cause_a_warning() {
    let fixed = "ipam.antrea.io/pod-ips: 10.0.0.5";
    let expected = "StatefulSet db/pg: spec.template.metadata.annotations[ipam.antrea.io/pod-ips] has no effect: \
         ipam.antrea.io/ippools names no pool, here or on the Namespace";
    assert_eq!(warnings(&set("", fixed, "")), [expected]);
    let with_pool = namespace("ipam.antrea.io/ippools: p") + &set("", fixed, "");
    assert_eq!(warnings(&with_pool), Vec::<String>::new());

    let expected = "Pod db/a: metadata.annotations[ipam.antrea.io/pod-ips] has no effect here: it applies only to Pod \
         templates (spec.template.metadata)";
    assert_eq!(warnings(&pod("a", fixed, "", "")), [expected]);
    assert_eq!(
        warnings(&pod("pg-0", fixed, "StatefulSet, name: pg", "")),
        Vec::<String>::new()
    );
}

#[test]
fn an_ipam_claim_that_gets_no_ip_names_the_cause() {
    let ours = r#"{"name": "lan", "allowPersistentIPs": true, "ipam": {"type": "holdfast-ipam", "pools": ["p"]}}"#;
    let warn = |config: &str, network: &str| {
        warnings(&format!(
            "apiVersion: k8s.cni.cncf.io/v1\nkind: NetworkAttachmentDefinition\nmetadata: {{name: vms}}\n\
             spec: {{config: '{config}'}}\n---\napiVersion: k8s.cni.cncf.io/v1alpha1\nkind: IPAMClaim\n\
             metadata: {{name: db.lan}}\nspec: {{network: {network}, interface: a}}\n"
        ))
    };

    for (config, network, cause) in [
        (
            &*ours.replace("}}", "},}"),
            "lan",
            "spec.config of NetworkAttachmentDefinition vms is not JSON: trailing",
        ),
        (
            ours,
            "lam",
            "no NetworkAttachmentDefinition has valid JSON with this \"name\"",
        ),
        (
            ours,
            "vms",
            "in spec.config of NetworkAttachmentDefinition vms, which is \"lan\"",
        ),
        (
            &*ours.replace("true", "false"),
            "lan",
            "set \"allowPersistentIPs\": true",
        ),
    ] {
        let found = warn(config, network);
        let start = format!(
            "IPAMClaim default/db.lan: spec.network: no IP is allocated on \"{network}\": "
        );
        assert!(
            matches!(&found[..], [only] if only.starts_with(&start) && only.contains(cause)),
            "{found:?}"
        );
    }

    for config in [
        ours,
        r#"{"name": "lan", "allowPersistentIPs": true, "type": "ovn-k8s-cni-overlay"}"#,
    ] {
        assert_eq!(warn(config, "lan"), [""; 0]);
    }
}

#[test]
fn more_than_64_networks_get_one_warning_that_names_the_limit() {
    let warnings_for = |count: usize| {
        let names: Vec<String> = (0..count).map(|nth| format!("n{nth}")).collect();
        let networks = format!("k8s.v1.cni.cncf.io/networks: '{}'", names.join(","));
        warnings(&set("", &networks, ""))
    };

    assert_eq!(warnings_for(64).len(), 64, "each is missing");
    assert_eq!(
        warnings_for(65),
        [
            "StatefulSet db/pg: spec.template.metadata.annotations[k8s.v1.cni.cncf.io/networks]: the value is not \
          allowed; expected at most 64 networks, not 65"
        ]
    );
}
