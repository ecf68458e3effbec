//! Ordinary mistakes get an answer that says what to write.

use holdfast_test_support::{Dev, Ran, command, examples, holdfast, manifests, run};

const MANIFEST: &str = "\
apiVersion: crd.antrea.io/v1beta1
kind: ExternalIPPool
metadata: {name: lan, annotations: {holdfast.dev/floating: 'true'}}
spec: {ipRanges: [{cidr: 192.0.2.0/28}], nodeSelector: {}}
---
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: db}
spec:
  replicas: 3
  selector: {}
  template:
    metadata: {annotations: {holdfast.dev/floating-ip-pools: lan}}
    spec: {readinessGates: [{conditionType: holdfast.dev/floating-ip}], containers: []}
---
apiVersion: v1
kind: Pod
metadata: {name: web, labels: {app: web}}
spec: {readinessGates: [{conditionType: example.com/floating-ip}], containers: []}
";

fn apply(dev: &Dev, text: &str, more: &[&str]) -> Ran {
    let files = manifests(text);
    let path = files.path().to_str().expect("text");
    dev.holdfast(&[&["apply", "-f", path], more].concat())
}

#[test]
fn a_mistake_in_a_manifest_is_named_with_its_correction() {
    let empty = manifests("");
    let dev = Dev::start(empty.path());
    let gate = "did you mean holdfast.dev/floating-ip?";

    for (right, wrong, code, expected) in [
        ("dev/floating-ip}", "dev/floating-ips}", 0, gate),
        (
            "holdfast.dev/floating-ip}",
            "holdfast.io/floating-ip}",
            0,
            gate,
        ),
        ("holdfast.dev/floating-ip}", "floatingIP}", 0, gate),
        ("example.com/floating-ip", "holdfast.dev/ready", 0, gate),
        (
            "metadata: {annotations",
            "metadata: {labels",
            0,
            "spec.template.metadata.labels[holdfast.dev/floating-ip-pools] has no effect as a label",
        ),
        (
            "lan, annotations",
            "lan, labels",
            0,
            "write holdfast.dev/floating under annotations",
        ),
        (
            "app: web",
            "ipam.antrea.io/ippool: a",
            0,
            "write ipam.antrea.io/ippools under annotations",
        ),
        (
            "app: web",
            "holdfast.dev/headroom: '2'",
            0,
            "under annotations, on StatefulSets",
        ),
        (
            "app: web",
            "holdfast.dev/exclude-from-witness: 'true'",
            0,
            "did you mean holdfast.dev/exclude-from-witnesses?",
        ),
        (
            "crd.antrea.io",
            "holdfast.dev",
            0,
            "only in crd.antrea.io/v1beta1",
        ),
        (
            "crd.antrea.io",
            "example.com",
            0,
            "only in crd.antrea.io/v1beta1",
        ),
        (
            "replicas: 3",
            "replicas: '3'",
            1,
            "is not allowed; expected an integer",
        ),
    ] {
        let ran = apply(&dev, &MANIFEST.replace(right, wrong), &["--dry-run"]).expect(code);
        assert!(ran.err.contains(expected), "{wrong}: {ran:#?}");
    }

    let applied = apply(&dev, MANIFEST, &[]).expect(0);
    assert_eq!(applied.err, "");
    let of_set = applied
        .out
        .lines()
        .filter(|line| line.starts_with("StatefulSet"));
    assert_eq!(
        of_set.collect::<Vec<_>>(),
        ["StatefulSet default/db (floating IPs) created: 192.0.2.1-3"]
    );
    let results = apply(&dev, MANIFEST, &["-o", "json"]).expect(0).out;
    for name in ["\"default/db\"", "\"default/db@floating_ip\""] {
        assert!(results.contains(name), "{results}");
    }
}

#[test]
fn a_command_that_misses_its_object_leads_to_one_that_finds_it() {
    let dev = Dev::start(&examples());

    let tip = holdfast(&["history", "bank/db-1"]).expect(2).err;
    assert!(tip.contains(": expected an IPv4 or IPv6 address"), "{tip}");
    let suggested = tip.split('`').nth(1).expect("a command");
    let words: Vec<&str> = suggested.split(' ').skip(1).collect();
    let history = dev.holdfast(&words).expect(0);
    assert!(history.out.contains("172.18.200.11"), "{history:#?}");

    let tip = holdfast(&["floating", "get", "db-1"]).expect(2).err;
    assert!(tip.contains("`holdfast floating list`"), "{tip}");

    let released = dev.holdfast(&["release", "bank/db-1"]).expect(0);
    assert!(released.out.contains("no named owner"), "{released:#?}");

    let explained = dev.holdfast(&["explain", "172.18.200.11/16"]).expect(2);
    assert!(
        explained
            .err
            .starts_with("holdfast: \"172.18.200.11/16\" is not allowed; expected"),
        "{explained:#?}"
    );
}

#[test]
fn dev_ends_with_floating_ips_and_omits_empty_tables() {
    let once = |path| {
        run(command().arg("dev").arg(path).arg("--once"))
            .expect(0)
            .out
    };

    let of_examples = once(examples());
    let (_, last) = of_examples.trim_end().rsplit_once("\n\n").expect("tables");
    assert!(last.starts_with("FLOATING IPS\n"), "{of_examples}");
    assert!(of_examples.contains("on purpose"), "{of_examples}");

    let files = manifests(&MANIFEST.replace("replicas: 3", "replicas: 30"));
    let of_own = once(files.path().to_owned());
    assert!(of_own.contains("PROBLEMS\n"), "{of_own}");
    assert!(!of_own.contains("EGRESSES"), "{of_own}");
}
