//! `holdfast bug-report` without Kubernetes.

use std::collections::BTreeMap;
use std::fs::File;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use flate2::read::GzDecoder;
use holdfast_test_support::{LocalCluster, command, examples, free_addresses, run};

/// The files of a report, by their path below its one directory.
fn read_report(path: &Path) -> BTreeMap<String, String> {
    let mut archive = tar::Archive::new(GzDecoder::new(File::open(path).expect("a report")));
    let mut files = BTreeMap::new();

    for entry in archive.entries().expect("an archive") {
        let entry = entry.expect("an entry");
        let path = entry.path().expect("a path").display().to_string();
        let (_, name) = path.split_once('/').expect("a directory");
        files.insert(
            name.to_owned(),
            std::io::read_to_string(entry).expect("text"),
        );
    }

    files
}

#[test]
#[ignore = "slow: .ci/run runs it"]
fn a_report_has_the_ledger_with_and_without_a_quorum() {
    let mut cluster = LocalCluster::start(3, &[]);
    let manifests = examples().display().to_string();
    cluster.holdfast(&["apply", "-f", &manifests]).expect(0);
    let directory = tempfile::tempdir().expect("a directory");
    let path = directory.path().join("report.tar.gz");
    let args = ["bug-report", path.to_str().expect("text"), "-o", "json"];

    assert_eq!(cluster.holdfast(&args).expect(0).json()["file"], args[1]);
    let healthy = read_report(&path);
    assert_eq!(healthy.get("errors.txt"), None);
    assert!(healthy.contains_key("controller/leader/node-problems.json"));
    let mode = path.metadata().expect("a file").permissions().mode();
    assert_eq!(mode & 0o777, 0o600);

    // Only the leader is sure to have applied the manifests.
    let leader = cluster.leader();
    let lost = [(leader + 1) % 3, (leader + 2) % 3];
    for replica in lost {
        cluster.kill(replica);
    }

    let ran = cluster.holdfast(&args).expect(0);
    let degraded = read_report(&path);
    for replica in lost {
        let endpoint = &cluster.endpoints[replica];
        assert!(degraded["errors.txt"].contains(endpoint), "{ran:#?}");
        assert!(ran.err.contains(endpoint), "{ran:#?}");
    }

    for (files, replicas) in [(healthy, 3), (degraded, 1)] {
        let statuses = files.keys().filter(|name| name.contains("/status/"));
        assert_eq!(statuses.count(), replicas);

        for (name, text) in [
            ("version.json", env!("CARGO_PKG_VERSION")),
            ("controller/settings.json", "defaultCapacity"),
            ("controller/nodes.json", "gateway-1"),
            ("controller/pools.json", "pods-v4"),
            ("controller/reservations.json", "kafka"),
            ("controller/egresses.json", "payments"),
            ("controller/addresses.json", "10.20.0.10"),
        ] {
            assert!(files[name].contains(text), "{name} lacks {text}");
        }
    }
}

#[test]
fn a_failed_report_leaves_no_file() {
    let directory = tempfile::tempdir().expect("a directory");
    let nobody = free_addresses(1).remove(0);

    for (argument, code, text) in [
        ("report.tar.gz", 3, nobody.as_str()),
        (".", 2, "this is a directory"),
        ("missing/report.tar.gz", 1, "missing/report.tar.gz"),
        ("--tail=many", 2, "--tail"),
        ("--context=other", 2, "require --kubernetes"),
    ] {
        let args = ["bug-report", argument, "--endpoints", &nobody];
        let ran = run(command().args(args).current_dir(directory.path())).expect(code);

        assert!(ran.err.contains(text), "{ran:#?}");
        assert_eq!(directory.path().read_dir().expect("lists").count(), 0);
    }
}
