//! What the CLI says while replicas are down.

use holdfast_test_support::{LocalCluster, Ran, holdfast};

const ONE_LEFT: &str = "no quorum: 1 of 3 voters reachable, 2 needed";

fn read_verdict(status: &Ran) -> &str {
    status.out.lines().next().expect("a first line")
}

/// Kills all replicas but one, and returns its index.
fn lose_quorum(cluster: &mut LocalCluster, is_survivor_leader: bool) -> usize {
    let survivor = (cluster.leader() + usize::from(!is_survivor_leader)) % 3;
    cluster.kill((survivor + 1) % 3);
    cluster.kill((survivor + 2) % 3);

    // The survivor's lease, or its trust in the leader, ends meanwhile.
    cluster
        .holdfast(&["pool", "list", "--timeout=3s"])
        .expect(3);
    survivor
}

#[test]
fn the_status_begins_with_a_verdict_and_exits_with_0_while_there_is_a_leader() {
    let mut cluster = LocalCluster::start(3, &[]);
    let leader = cluster.leader();
    let name = LocalCluster::name(leader);

    let status = cluster.holdfast(&["status"]).expect(0);
    assert_eq!(
        read_verdict(&status),
        format!("ok: {name} leads; 3 of 3 members checked")
    );
    assert!(status.out.lines().all(|line| line.len() <= 120));
    assert!(status.line("REPLICA").ends_with("CLUSTER-VERSION"));

    let follower = &cluster.endpoints[(leader + 1) % 3];
    let status = holdfast(&["status", "--endpoints", follower]).expect(0);
    assert_eq!(
        read_verdict(&status),
        format!("ok: {name} leads; 1 of 3 members checked")
    );

    cluster.kill((leader + 1) % 3);
    assert_eq!(
        read_verdict(&cluster.holdfast(&["status"]).expect(0)),
        format!("degraded: {name} leads; 1 endpoint is unreachable")
    );
}

#[test]
#[ignore = "slow: .ci/run runs it"]
fn during_an_election_no_command_names_the_dead_leader() {
    let mut cluster = LocalCluster::start(3, &[]);
    let dead = cluster.leader();
    cluster.kill(dead);
    assert_ne!(cluster.leader(), dead);

    cluster.start_replica(dead);
    cluster.holdfast(&["pool", "list"]).expect(0);
    let dead = cluster.leader();
    cluster.kill(dead);
    let status = cluster.holdfast(&["status"]).expect(0);
    assert_ne!(
        read_verdict(&status).split(' ').nth(1),
        Some(LocalCluster::name(dead))
    );
}

#[test]
#[ignore = "slow: .ci/run runs it"]
fn without_a_quorum_the_status_prints_what_it_knows_and_exits_with_3() {
    for is_survivor_leader in [false, true] {
        let mut cluster = LocalCluster::start(3, &[]);
        let survivor = lose_quorum(&mut cluster, is_survivor_leader);

        let status = cluster.holdfast(&["status"]).expect(3);
        assert_eq!(read_verdict(&status), ONE_LEFT);
        assert_eq!(status.line("members"), "members: a, b, c");
        status.line("the rest may be out of date");
        status.line("waiting: none");

        let endpoint = &cluster.endpoints[survivor];
        let json = holdfast(&["status", "-o=json", "--endpoints", endpoint])
            .expect(3)
            .json();
        assert_eq!(json["verdict"], ONE_LEFT);
        assert!(json["items"][0]["leader"].is_null(), "{json}");
    }
}

#[test]
#[ignore = "slow: .ci/run runs it"]
fn without_a_quorum_each_command_says_so_and_only_stale_reads_succeed() {
    let mut cluster = LocalCluster::start(3, &[]);
    lose_quorum(&mut cluster, false);
    let run = |line: &str| cluster.holdfast(&line.split(' ').collect::<Vec<_>>());

    for noun in ["pool", "floating", "egress", "node", "member"] {
        let failed = run(&format!("{noun} list --timeout=500ms")).expect(3);
        assert!(
            failed.out.is_empty()
                && failed.err.contains(&format!("holdfast: {ONE_LEFT}"))
                && failed.err.contains("--stale"),
            "{failed:#?}"
        );

        let stale = run(&format!("{noun} list --stale")).expect(0);
        assert!(stale.err.contains(ONE_LEFT), "{stale:#?}");
    }

    for line in ["leader show", "drain n1", "check"] {
        let failed = run(&format!("{line} --timeout=1s")).expect(3);
        let error = failed.err.lines().last().expect("an error");
        assert!(error.contains(ONE_LEFT), "{failed:#?}");
    }

    let waited = run("pool list --timeout=4s").expect(3);
    let notice = format!("waiting up to 4s for a leader ({ONE_LEFT})");
    assert_eq!(waited.err.matches(&notice).count(), 1, "{waited:#?}");
}
