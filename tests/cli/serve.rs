//! Raft clusters of `holdfast serve` processes.

use std::time::{Duration, Instant};

use holdfast_test_support::{
    LocalCluster, ROOT, command, free_addresses, http_get, http_until, run,
};

/// How long a test waits for anything. Only a failing test waits this long.
const PATIENCE: Duration = Duration::from_mins(1);

#[test]
#[ignore = "slow: .ci/run runs it"]
fn a_stopping_replica_transfers_leadership_and_exits_with_0() {
    let mut group = LocalCluster::start(3, &["--policy", "spread"]);
    // The first leader writes the settings into the ledger, which may take a moment.
    let deadline = Instant::now() + PATIENCE;
    loop {
        let settings = group.holdfast(&["settings", "get"]).expect(0).out;
        if settings.contains("spread") {
            break;
        }
        assert!(Instant::now() < deadline, "seeded at formation: {settings}");
    }
    let pool = holdfast_test_support::manifests(
        "apiVersion: crd.antrea.io/v1beta1\nkind: IPPool\nmetadata: {name: p}\nspec:\n  \
         ipRanges: [{cidr: 10.1.0.0/24}]\n  subnetInfo: {gateway: 10.1.0.1, prefixLength: 24}\n",
    );
    group
        .holdfast(&["apply", "-f", pool.path().to_str().expect("text")])
        .expect(0);
    group.holdfast(&["grant", "vm", "--pool", "p"]).expect(0);
    let before = group.holdfast(&["grant", "list"]).expect(0).out;
    let leader = group.leader();
    let mut process = group.replicas[leader].take().expect("runs");
    process.terminate();
    assert_eq!(process.end(), 0, "{:#?}", process.seen());
    assert_eq!(group.holdfast(&["grant", "list"]).expect(0).out, before);
    assert_ne!(group.leader(), leader);
    group.start_replica(leader);
    group.holdfast(&["grant", "vm-2", "--pool", "p"]).expect(0);
}

#[test]
fn acknowledged_writes_survive_a_killed_leader_and_a_lost_directory() {
    let mut group = LocalCluster::start(3, &[]);
    let pool = holdfast_test_support::manifests(
        "apiVersion: crd.antrea.io/v1beta1\nkind: IPPool\nmetadata: {name: p}\nspec:\n  \
         ipRanges: [{cidr: 10.1.0.0/24}]\n  subnetInfo: {gateway: 10.1.0.1, prefixLength: 24}\n",
    );
    group
        .holdfast(&["apply", "-f", pool.path().to_str().expect("text")])
        .expect(0);
    group.holdfast(&["grant", "vm", "--pool", "p"]).expect(0);
    let before = group.holdfast(&["grant", "list"]).expect(0).out;
    let lost = group.leader();
    group.kill(lost);
    assert_eq!(group.holdfast(&["grant", "list"]).expect(0).out, before);
    std::fs::remove_dir_all(group.data(lost)).expect("its data is there");
    group.start_replica(lost);
    let name = LocalCluster::name(lost);
    let command = format!("holdfast member replace {name}");
    group.replicas[lost]
        .as_mut()
        .expect("runs")
        .line(|line| line.contains(&command));
    group.holdfast(&["member", "replace", name]).expect(0);
    group.replicas[lost]
        .as_mut()
        .expect("runs")
        .line(|line| line.contains("\"ready\""));
    let own = ["grant", "list", "--endpoints", &group.endpoints[lost]];
    assert_eq!(group.holdfast(&own).expect(0).out, before);
    let check = group.holdfast(&["check", "-o", "json"]).expect(0).json();
    assert_eq!(check["items"].as_array().map(Vec::len), Some(3), "{check}");
}

#[test]
#[ignore = "slow: .ci/run runs it"]
fn with_self_repair_a_replica_rejoins_from_an_empty_disk_and_from_that_of_a_replaced_member() {
    let mut group = LocalCluster::start(3, &["--self-repair"]);
    group
        .holdfast(&["apply", "-f", &format!("{ROOT}/deploy/examples")])
        .expect(0);
    let before = group.holdfast(&["reservation", "list"]).expect(0).out;
    let shelf = tempfile::tempdir().expect("a temporary directory");
    let old_disk = shelf.path().join("disk");
    let rejoin = |group: &mut LocalCluster, replica: usize| {
        group.start_replica(replica);
        let leader = group.leader();
        group.replicas[leader]
            .as_mut()
            .expect("runs")
            .line(|line| line.contains("replaced a member"));

        let own = [
            "reservation",
            "list",
            "--endpoints",
            &group.endpoints[replica],
        ];
        assert_eq!(group.holdfast(&own).expect(0).out, before);
        // A script that repeats this until it succeeds must end.
        group
            .holdfast(&["member", "replace", LocalCluster::name(replica)])
            .expect(0);
    };
    let first = (group.leader() + 1) % 3;
    let second = (group.leader() + 2) % 3;

    group.kill(first);
    std::fs::rename(group.data(first), &old_disk).expect("its data is there");
    rejoin(&mut group, first);

    group.kill(second);
    std::fs::remove_dir_all(group.data(second)).expect("its data is there");
    std::fs::rename(&old_disk, group.data(second)).expect("its data is there");
    rejoin(&mut group, second);

    let mut entries = group
        .data(second)
        .read_dir()
        .expect("a directory")
        .flatten();
    assert!(
        entries.any(|entry| entry.path().join("identity").exists()),
        "the old data is kept"
    );
    group.holdfast(&["check"]).expect(0);
}

#[test]
#[ignore = "slow: .ci/run runs it"]
fn the_log_line_of_a_change_has_its_index_and_revision() {
    let mut group = LocalCluster::start(3, &["--log-level", "info,holdfast_raft=debug"]);
    let pool = holdfast_test_support::manifests(
        "apiVersion: crd.antrea.io/v1beta1\nkind: ExternalIPPool\nmetadata: {name: p}\nspec:\n  \
         ipRanges: [{cidr: 10.1.0.0/24}]\n  nodeSelector: {}\n",
    );
    group
        .holdfast(&["apply", "-f", pool.path().to_str().expect("text")])
        .expect(0);
    let process = group.replicas[0].as_mut().expect("runs");
    let line = process.line(|line| line.contains("\"revision\""));
    let json: serde_json::Value = serde_json::from_str(&line).expect("a line of JSON");
    assert!(
        json["index"].is_u64() && json["revision"].is_u64(),
        "{line}"
    );
}

#[test]
fn metrics_and_health_are_served_over_http() {
    let at = free_addresses(1).remove(0);
    let group = LocalCluster::start(1, &["--metrics-listen", &at]);
    let get = |path: &str| http_get(&at, path);
    assert!(get("/livez").starts_with("HTTP/1.1 200 "));
    http_until(
        &at,
        "/readyz?verbose",
        &["HTTP/1.1 200 ", "[+] up-to-date", "[+] read-index"],
    );
    let metrics = get("/metrics");
    assert!(
        metrics.lines().any(|line| line == "holdfast_leader 1.0") && metrics.contains("# EOF"),
        "{metrics}"
    );
    drop(group);
}

#[test]
fn an_invalid_configuration_names_its_key() {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let file = directory.path().join("holdfast.toml");
    std::fs::write(
        &file,
        "name = \"a\"\ndata-dir = \"/nowhere\"\nlisten = \"here\"\n",
    )
    .expect("writes");
    let ran = run(command().arg("serve").arg("--config").arg(&file)).expect(2);
    assert!(
        ran.err
            .contains("listen: \"here\" is not allowed; expected HOST:PORT"),
        "{ran:#?}"
    );
    let ran = run(command()
        .arg("serve")
        .arg("--config")
        .arg(&file)
        .env("HOLDFAST_LISTEN", "there"))
    .expect(2);
    assert!(
        ran.err.contains("listen: \"there\""),
        "the environment wins over the file: {ran:#?}"
    );
    let mut flag = command();
    flag.arg("serve")
        .arg("--config")
        .arg(&file)
        .env("HOLDFAST_LISTEN", "there")
        .args(["--listen", "everywhere"]);
    assert!(
        run(&mut flag)
            .expect(2)
            .err
            .contains("listen: \"everywhere\""),
        "flags win over both"
    );
    std::fs::write(&file, "nmae = \"a\"\n").expect("writes");
    let ran = run(command().arg("serve").arg("--config").arg(&file)).expect(2);
    assert!(ran.err.contains("nmae"), "{ran:#?}");
}

#[test]
#[ignore = "slow: .ci/run runs it"]
fn a_restore_replaces_data_only_when_it_succeeds_and_deletes_none() {
    let mut group = LocalCluster::start(1, &[]);
    let data = group.data(0);
    let files = tempfile::tempdir().expect("a directory");
    let [backup, truncated] = ["backup", "truncated"].map(|name| files.path().join(name));
    let policy = |group: &LocalCluster| group.holdfast(&["settings", "get"]).expect(0).out;
    group.leader();
    group
        .holdfast(&["settings", "set", "--policy", "spread"])
        .expect(0);
    group
        .holdfast(&["snapshot", "save", backup.to_str().expect("text")])
        .expect(0);
    group
        .holdfast(&["settings", "set", "--policy", "consistent-hash"])
        .expect(0);
    let bytes = std::fs::read(&backup).expect("reads");
    std::fs::write(&truncated, &bytes[..bytes.len() - 1]).expect("writes");
    let restore = |file| {
        let input = std::fs::File::open(file).expect("it is there");
        run(command()
            .args(["snapshot", "restore", "-", "--replace", "--data-dir"])
            .arg(&data)
            .stdin(input))
    };
    let set_aside = || {
        run(command()
            .args(["snapshot", "set-aside", "--data-dir"])
            .arg(&data))
    };
    let kept = || {
        data.read_dir()
            .expect("reads")
            .flatten()
            .filter(|it| it.path().join("identity").exists())
            .count()
    };

    assert!(
        restore(&backup).code != 0 && set_aside().code != 0,
        "the replica runs"
    );
    group.kill(0);
    assert_ne!(restore(&truncated).code, 0);
    group.start_replica(0);
    assert!(policy(&group).contains("consistent-hash") && kept() == 0);
    group.kill(0);
    restore(&backup).expect(0);
    group.start_replica(0);
    assert!(policy(&group).contains("spread") && kept() == 1);
    group.kill(0);
    for _ in 0..2 {
        set_aside().expect(0);
        assert!(!data.join("identity").exists() && kept() == 2);
    }
}

#[test]
fn a_restore_on_kubernetes_checks_its_arguments_before_it_needs_a_cluster() {
    for (words, why) in [
        ("snapshot restore file", "--data-dir"),
        (
            "snapshot restore file --kubernetes --data-dir d",
            "cannot be used with",
        ),
        (
            "snapshot restore file --force --data-dir d",
            "cannot be used with",
        ),
        ("snapshot restore - --kubernetes", "name a file"),
        (
            "snapshot restore missing.snapshot --kubernetes",
            "missing.snapshot",
        ),
        ("recover --kubernetes --force-new-group", "--survivor"),
        (
            "recover --kubernetes --survivor holdfast-0",
            "nothing was changed",
        ),
    ] {
        let ran = run(command()
            .args(words.split(' '))
            .env("KUBECONFIG", "/dev/null"));
        assert!(ran.code != 0 && ran.err.contains(why), "{words}: {ran:#?}");
    }
}

#[test]
#[ignore = "slow: .ci/run runs it"]
fn a_new_cluster_has_no_rollback_window_and_shows_its_commit() {
    let group = LocalCluster::start(3, &["--rollback-window=24h"]);
    let deadline = Instant::now() + PATIENCE;
    let status = loop {
        let status = group.holdfast(&["status", "-o", "json"]).expect(0).json()["items"][0].take();
        if status["rules"]["inForce"] == holdfast_statemachine::rules::NEWEST {
            break status;
        }
        assert!(Instant::now() < deadline, "{status}");
    };
    assert_eq!(status["commit"], env!("BUILD_COMMIT"));

    let build = format!(
        "{} (commit {})",
        env!("CARGO_PKG_VERSION"),
        status["commit"].as_str().expect("text")
    );
    assert_eq!(
        run(command().arg("--version")).expect(0).out.trim(),
        format!("holdfast {build}")
    );
    group
        .holdfast(&["status"])
        .expect(0)
        .line(&format!("version {build}: a, b, c"));
}
