//! Errors in manifests name the file, the document, the field, its value and what is allowed.
//! Nothing is applied then.

use std::process::Stdio;

use holdfast_test_support::{Dev, command, examples, manifests, run};

const POOL: &str = "
apiVersion: crd.antrea.io/v1beta1
kind: IPPool
metadata: {name: fresh}
spec:
  ipRanges: [{start: 10.77.0.10, end: 10.77.0.20}]
  subnetInfo: {gateway: 10.77.0.1, prefixLength: 24}
";

#[test]
fn dev_exits_with_1_and_names_the_error() {
    let bad = manifests(&format!(
        "{POOL}---{}",
        POOL.replace("fresh", "other")
            .replace("10.77.0.20", "10.77.0.2000")
    ));
    let ran = run(command().arg("dev").arg(bad.path())).expect(1);
    for text in [
        "all.yaml",
        "document 2",
        "spec.ipRanges[0].end",
        "\"10.77.0.2000\"",
        "is not allowed",
        "nothing was applied",
    ] {
        assert!(ran.err.contains(text), "{text:?} is not in {}", ran.err);
    }
    assert!(ran.out.is_empty(), "{ran:#?}");
}

#[test]
fn apply_changes_nothing_if_one_file_of_several_is_wrong() {
    let dev = Dev::start(&examples());
    let good = manifests(POOL);
    let bad = manifests("apiVersion: v1\nkind: Node\nmetadata: {name: 5}\n");
    let paths = [good.path(), bad.path()].map(|path| path.to_str().expect("text"));
    let ran = dev
        .holdfast(&["apply", "-f", paths[0], "-f", paths[1]])
        .expect(1);
    assert!(
        ran.err.contains("metadata.name") && ran.err.contains("nothing was applied"),
        "{ran:#?}"
    );
    dev.holdfast(&["pool", "get", "fresh"]).expect(1);
    dev.holdfast(&["apply", "-f", paths[0]]).expect(0);
    dev.holdfast(&["pool", "get", "fresh"]).expect(0);
}

#[test]
#[ignore = "slow: .ci/run runs it"]
fn an_object_past_a_limit_is_named_before_anything_is_applied() {
    let dev = Dev::start(&examples());
    let object = |kind: &str, metadata: &str| {
        format!("{{apiVersion: v1, kind: {kind}, metadata: {{{metadata}}}}}")
    };
    let labels = |count: usize, length: usize| {
        let labels: Vec<String> = (0..count)
            .map(|at| format!("l{at}: {}", "x".repeat(length)))
            .collect();
        format!("name: big, labels: {{{}}}", labels.join(", "))
    };
    let set = |replicas: u32| {
        format!(
            "{{apiVersion: apps/v1, kind: StatefulSet, metadata: {{name: db, namespace: big}}, spec: {{replicas: \
             {replicas}, template: {{metadata: {{annotations: {{ipam.antrea.io/ippools: fresh}}}}}}}}}}"
        )
    };
    for (text, expected) in [
        (object("Node", &labels(1, 2_000)), "Node big: labels: "),
        (object("Node", &labels(1_100, 1_000)), "Node big: size: "),
        (
            format!("{}\n---\n{}", set(1), object("Namespace", &labels(65, 1))),
            "StatefulSet big/db: metadata.labels: ",
        ),
        (
            set(10_001),
            "StatefulSet big/db: spec.replicas: 10001 is not allowed; expected at most 10000",
        ),
    ] {
        let files = manifests(&format!("{POOL}---\n{text}"));
        let ran = dev
            .holdfast(&["apply", "-f", files.path().to_str().expect("text")])
            .expect(1);
        assert!(
            ran.err
                .contains(&format!("all.yaml: document 2 (line 9): {expected}")),
            "{ran:#?}"
        );
        dev.holdfast(&["pool", "get", "fresh"]).expect(1);
    }
}

#[test]
fn other_kinds_are_skipped_with_a_line_and_standard_input_is_read() {
    let dev = Dev::start(&examples());
    let text = format!("apiVersion: v1\nkind: Service\nmetadata: {{name: s}}\n---{POOL}");
    let mut apply = dev.client(&["apply", "-f", "-"]);
    let mut child = apply
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .expect("starts");
    std::io::Write::write_all(&mut child.stdin.take().expect("is piped"), text.as_bytes())
        .expect("is read");
    let output = child.wait_with_output().expect("ends");
    let out = String::from_utf8_lossy(&output.stdout);
    let err = String::from_utf8_lossy(&output.stderr);
    assert_eq!(output.status.code(), Some(0), "{out}{err}");
    assert!(out.contains("IPPool fresh created"), "{out}");
    assert!(err.contains("Service s (v1) skipped"), "{err}");
}

#[test]
fn a_misspelt_kind_deletes_nothing() {
    let dev = Dev::start(&examples());
    let good = manifests(POOL);
    let misspelt = manifests(&POOL.replace("IPPool", "IpPool"));
    let [good, misspelt] = [&good, &misspelt].map(|files| files.path().to_str().expect("text"));
    dev.holdfast(&["apply", "-f", good]).expect(0);
    for more in [&["--prune"][..], &["--prune", "--lenient"]] {
        let ran = dev
            .holdfast(&[&["apply", "-f", misspelt], more].concat())
            .expect(1);
        assert!(ran.err.contains("did you mean IPPool?"), "{ran:#?}");
        dev.holdfast(&["pool", "get", "fresh"]).expect(0);
    }
}

#[test]
fn files_without_a_known_object_are_refused() {
    let dev = Dev::start(&examples());
    let empty = manifests("# nothing\n");
    dev.holdfast(&[
        "apply",
        "-f",
        empty.path().to_str().expect("text"),
        "--prune",
    ])
    .expect(1);
}

#[test]
#[ignore = "slow: .ci/run runs it"]
fn unknown_fields_are_refused_unless_lenient() {
    let misspelt = manifests(&POOL.replace("ipRanges", "ipranges: []\n  ipRanges"));
    let what = "spec.ipranges is not a field of IPPool; did you mean spec.ipRanges?";
    let dev_once = |more: &[&str]| {
        run(command()
            .arg("dev")
            .arg(misspelt.path())
            .arg("--once")
            .args(more))
    };
    let ran = dev_once(&[]).expect(1);
    assert!(
        ran.err.contains(what) && ran.err.contains("nothing was applied"),
        "{ran:#?}"
    );
    let ran = dev_once(&["--lenient"]).expect(0);
    assert!(
        ran.err.contains("ignored: ") && ran.err.contains(what) && ran.out.contains("fresh"),
        "{ran:#?}"
    );

    let dev = Dev::start(&examples());
    let path = misspelt.path().to_str().expect("text");
    assert!(
        dev.holdfast(&["apply", "-f", path])
            .expect(1)
            .err
            .contains(what)
    );
    assert!(
        dev.holdfast(&["apply", "-f", path, "--lenient"])
            .expect(0)
            .err
            .contains(what)
    );
}

#[test]
fn dev_warns_of_values_that_may_be_mistakes() {
    let node = "apiVersion: v1\nkind: Node\nmetadata:\n  name: a\n  annotations: {node.antrea.io/max-egress-ips: \"300\", \
                node.antrea.io/max-egress-ip: \"3\"}\n";
    let ran = run(command()
        .arg("dev")
        .arg(manifests(node).path())
        .arg("--once"))
    .expect(0);
    for text in [
        "warning: Node a: metadata.annotations[node.antrea.io/max-egress-ip] is not a known annotation; did you \
         mean node.antrea.io/max-egress-ips?",
        "warning: Node a: metadata.annotations[node.antrea.io/max-egress-ips]: 300 is outside the range 0 to 255; using 255",
    ] {
        assert!(ran.err.contains(text), "{text:?} is not in {}", ran.err);
    }
}
