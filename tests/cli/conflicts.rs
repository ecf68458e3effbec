//! Addresses that something else has, and Pods that say what they run with, by `apply` and `dev`.

use holdfast_test_support::{Dev, Ran, command, manifests, run};

fn pool(range: &str, exclude: &str) -> String {
    format!(
        "---\napiVersion: crd.antrea.io/v1beta1\nkind: IPPool\n\
         metadata: {{name: pods, annotations: {{holdfast.dev/exclude: '{exclude}'}}}}\n\
         spec: {{ipRanges: [{range}], subnetInfo: {{gateway: 10.40.0.1, prefixLength: 24}}}}\n"
    )
}

fn annotations(fixed: &str) -> String {
    format!("annotations: {{ipam.antrea.io/ippools: pods, ipam.antrea.io/pod-ips: '{fixed}'}}")
}

fn set(name: &str, replicas: u32, fixed: &str) -> String {
    format!(
        "---\napiVersion: apps/v1\nkind: StatefulSet\nmetadata: {{name: {name}, namespace: shop}}\n\
         spec: {{replicas: {replicas}, template: {{metadata: {{{}}}}}}}\n",
        annotations(fixed)
    )
}

fn pod(uid: &str, fixed: &str, shown: &str) -> String {
    format!(
        "---\napiVersion: v1\nkind: Pod\nmetadata: {{name: db-0, namespace: shop, uid: {uid}, {}, ownerReferences: \
         [{{apiVersion: apps/v1, kind: StatefulSet, name: db, uid: shop/db, controller: true}}]}}\n\
         status: {{phase: Running, podIPs: [{{ip: {shown}}}]}}\n",
        annotations(fixed)
    )
}

fn node(address: &str) -> String {
    format!(
        "---\napiVersion: v1\nkind: Node\nmetadata: {{name: worker}}\n\
         status: {{addresses: [{{type: Hostname, address: worker}}, {{type: InternalIP, address: {address}}}]}}\n"
    )
}

const WHOLE: &str = "{start: 10.40.0.0, end: 10.40.0.255}";

fn apply(dev: &Dev, parts: &[String]) -> Ran {
    let files = manifests(&parts.concat());
    dev.holdfast(&[
        "apply",
        "-f",
        files.path().to_str().expect("text"),
        "--set",
        "dev",
    ])
}

fn explain(dev: &Dev, address: &str) -> String {
    dev.holdfast(&["explain", address]).expect(0).out
}

#[test]
#[ignore = "slow: .ci/run runs it"]
fn a_pool_skips_its_subnet_its_exclusions_and_the_nodes() {
    let excluded = "10.40.0.3, 10.40.0.4/30, 10.40.0.8 - 10.40.0.250";
    let files = manifests(&[pool(WHOLE, excluded), node("10.40.0.2"), set("db", 4, "")].concat());
    let dev = Dev::start(files.path());
    assert!(
        dev.holdfast(&["reservation", "list"])
            .expect(0)
            .line("shop/db")
            .contains("10.40.0.251-254")
    );
    for (last, why) in [
        (0, "network address"),
        (2, "Node worker"),
        (4, "holdfast.dev/exclude lists it"),
        (255, "broadcast address"),
    ] {
        let address = format!("10.40.0.{last}");
        assert!(explain(&dev, &address).contains(why), "{address}");
        let refused = dev
            .holdfast(&["grant", "vm", "--pool", "pods", "--address", &address])
            .expect(1);
        assert!(refused.err.contains(why), "{refused:#?}");
    }
    let moved = apply(&dev, &[node("10.40.0.252")]).expect(0);
    assert!(
        moved.out.contains(
            "warning: StatefulSet shop/db ordinal 1 keeps 10.40.0.252, but it is an address of Node"
        ),
        "{moved:#?}"
    );
    assert!(
        dev.holdfast(&["grant", "vm", "--pool", "pods"])
            .expect(0)
            .out
            .contains("10.40.0.2")
    );
    dev.holdfast(&["check"]).expect(0);
}

#[test]
fn a_mistake_in_the_exclusions_is_named() {
    let once = |exclude: &str| {
        run(command()
            .arg("dev")
            .arg(manifests(&pool(WHOLE, exclude)).path())
            .arg("--once"))
    };
    for item in [
        "10.40.0.5-9",
        "10.40.0.9-10.40.0.5",
        "10.40.0.5-fd00::1",
        "10.40.0.0/33",
        "printer",
        "::ffff:10.40.0.5",
    ] {
        let ran = once(&format!("10.40.0.3,{item}"));
        assert!(
            ran.code != 0 && ran.err.contains("holdfast.dev/exclude") && ran.err.contains(item),
            "{ran:#?}"
        );
    }
    let ran = once("10.40.0.3,10.41.0.3").expect(0);
    assert!(ran.err.contains("10.41.0.3 has no effect"), "{ran:#?}");
}

#[test]
#[ignore = "slow: .ci/run runs it"]
fn a_pod_that_is_replaced_together_with_its_fixed_address_frees_the_old_one() {
    // The second Pod has its fixed address on a secondary interface.
    for shown in ["10.40.0.25", "10.244.0.7"] {
        let before = [
            pool(WHOLE, ""),
            set("db", 1, "10.40.0.20"),
            pod("first", "10.40.0.20", "10.40.0.20"),
        ];
        let files = manifests(&before.concat());
        let dev = Dev::start(files.path());
        let after = [
            set("db", 1, "10.40.0.25"),
            pod("second", "10.40.0.25", shown),
            set("next", 1, "10.40.0.20"),
        ];
        apply(&dev, &after).expect(0);
        assert!(
            explain(&dev, "10.40.0.20").contains("allocated to StatefulSet shop/next"),
            "{shown}"
        );
        assert!(
            explain(&dev, "10.40.0.25").contains("allocated to StatefulSet shop/db"),
            "{shown}"
        );
    }
}

#[test]
fn a_pod_that_is_first_seen_with_an_old_address_keeps_it() {
    let files = manifests(&[pool(WHOLE, ""), set("db", 1, "10.40.0.25")].concat());
    let dev = Dev::start(files.path());
    let ran = apply(
        &dev,
        &[
            pod("old", "10.40.0.20", "10.40.0.20"),
            set("next", 1, "10.40.0.20"),
        ],
    )
    .expect(0);
    assert!(
        ran.out
            .contains("10.40.0.20 is allocated to StatefulSet shop/db ordinal 0"),
        "{ran:#?}"
    );
}
