//! This build on the whole installation that each release has left. That is the upgrade by stopping
//! everything, and starting on the same data.

use holdfast_e2e::harness::Kind;
use holdfast_e2e::lab::Lab;
use holdfast_e2e::lab::floating::expect_working;
use holdfast_e2e::lab::host::{MAIN, SELECTED, ip};
use holdfast_e2e::lab::recording::{
    FLOATING_POD, IPAM_NODE, Recording, add_sandbox, ask, list_objects, serve_without_kubernetes,
    start_without_kubernetes,
};
use holdfast_e2e::lab::route::expect_sources;
use holdfast_e2e::lab::wait::until;
use holdfast_test_support::{Process, assert_same_answer};
use serde_json::{Map, Value, json};

const V0_1_0: &str = "9f02e8c";
const V0_2_0: &str = "727ea03";
const V0_5_0: &str = "35af071";
const V0_6_0: &str = "8456d74";
const LEASE_KEY: &str = "/registry/leases/kube-system/holdfast";
const IP_OF_KV_0: &str = "10.88.100.1";

pub fn three_replicas_of_each_release_agree_and_answer_as_it_did(lab: &mut Lab) {
    for recording in Recording::list() {
        recording.load(lab);
        let _replicas = start_without_kubernetes(lab);

        for (words, released) in recording.read_answers() {
            assert_same_answer(&words, &ask(lab, &words), &released);
        }
        // This compares the rows that the release has written with those that this build has.
        lab.replicas.holdfast("check");
        for replica in lab.replicas.items("status") {
            assert!(
                replica["rules"]["inForce"].as_u64() >= Some(6),
                "{replica:#}"
            );
        }
    }
    lab.revive();
}

/// The recording is held at version 5.
pub fn a_member_below_the_floor_stops_all_service_until_it_is_gone(lab: &mut Lab) {
    Recording::of_commit(V0_5_0).load(lab);
    let start = |at: usize| Process::start(&mut serve_without_kubernetes(lab, at));
    let start_old = |at: usize| {
        let mut serve = serve_without_kubernetes(lab, at);
        let mut replica = Process::start(serve.env("FAILPOINT_OLD_BUILD", ""));
        replica.line(|line| line.contains("Raft cluster member"));
        replica
    };
    let old = start_old(2);
    let [first, second] = [0, 1].map(start);

    let holdfast = |line: &str| {
        lab.replicas
            .group
            .holdfast(&line.split(' ').collect::<Vec<_>>())
    };
    let is_explained = |text: &String| {
        [
            "replica c",
            "supports only 5",
            "through 0.7.0",
            "on the same data",
        ]
        .iter()
        .all(|words| text.contains(words))
    };
    until(
        "the status says why",
        || holdfast("status").out,
        is_explained,
    );
    let list_versions = || -> Vec<Value> {
        let status = holdfast("status -o json").json();
        let replicas = status["items"].as_array().expect("a list").iter();
        replicas
            .map(|replica| json!([replica["rules"]["inForce"], replica["ledger"]["revision"]]))
            .collect()
    };
    let agreed = until("all have replayed", list_versions, |all| {
        all.len() == 3 && all.iter().all(|one| *one == all[0])
    });
    assert_eq!(agreed[0][0], 5);

    for line in [
        "pool list --timeout 3s",
        "settings set --rules-hold 6 --timeout 3s",
    ] {
        let ran = holdfast(line);
        assert!(ran.code != 0 && is_explained(&ran.err), "{line}: {ran:#?}");
    }
    assert_eq!(list_versions(), agreed);

    // In a rollback, a replica of the previous release gets to lead.
    let show_leader = || holdfast("leader show").out.trim().to_owned();
    until(
        "a leads",
        || holdfast("leader transfer --to a"),
        |ran| ran.code == 0,
    );
    drop(second);
    let rolled_back = start_old(1);
    until("an old replica leads", show_leader, |name| {
        name == "b" || name == "c"
    });

    // A majority does not wait for an absent member.
    drop((old, rolled_back));
    let second = start(1);
    let settings = until(
        "it serves",
        || holdfast("settings get -o json"),
        |ran| ran.code == 0,
    );
    assert_eq!(settings.json()["settings"]["rulesHold"], 6);
    until("the version rises", list_versions, |all| {
        all.len() == 2 && all.iter().all(|one| one[0] == 6)
    });

    drop((first, second));
    lab.revive();
}

pub fn installs_of_0_2_0_and_0_6_0_start_on_their_data(lab: &mut Lab) {
    for commit in [V0_2_0, V0_6_0] {
        start_on_data(lab, &Recording::of_commit(commit));
    }
}

pub fn installs_of_the_other_releases_start_on_their_data(lab: &mut Lab) {
    let tested = [V0_2_0, V0_6_0].map(Recording::of_commit);
    for recording in Recording::list() {
        if !tested.contains(&recording) {
            start_on_data(lab, &recording);
        }
    }
}

pub fn the_objects_of_each_release_rebuild_a_lost_ledger(lab: &mut Lab) {
    for recording in Recording::list() {
        recording.load(lab);
        lab.replicas.lose_data();
        lab.free_controller_lease();

        lab.revive();
        expect_same_ips(lab, &recording);
    }
}

/// 0.1.0 wrote no checkpoint.
pub fn the_checkpoint_of_each_release_starts_a_pod_without_a_leader(lab: &mut Lab) {
    for recording in Recording::list() {
        if recording == Recording::of_commit(V0_1_0) {
            continue;
        }

        recording.load(lab);
        lab.agent(IPAM_NODE).start(&[], &[]);
        assert_eq!(add_sandbox(lab, "second"), ip(IP_OF_KV_0));
        let log = lab.agent(IPAM_NODE).log().join("\n");
        assert!(log.contains("from the checkpoint"), "{log}");
    }
    lab.revive();
}

fn start_on_data(lab: &mut Lab, recording: &Recording) {
    recording.load(lab);
    lab.revive();
    expect_same_ips(lab, recording);

    // Only the ledger knows of this owner.
    let list_grants = |grants: &Value| -> Vec<Value> {
        let items = grants["items"].as_array().expect("a list").iter();
        items
            .map(|grant| json!([grant["address"], grant["holder"]["text"]]))
            .collect()
    };
    let released = list_grants(&recording.read_answers()["grant list"]);
    assert!(
        released
            .iter()
            .any(|grant| grant.to_string().contains("vm-1"))
    );
    assert_eq!(list_grants(&ask(lab, "grant list")), released);

    let cluster = &recording.read_answers()["grant list"]["header"]["clusterId"];
    assert!(cluster.is_string(), "{cluster}");
    assert_eq!(ask(lab, "grant list")["header"]["clusterId"], *cluster);
    let read_lease = |objects: &Map<String, Value>| {
        let lease = &objects[LEASE_KEY];
        json!([lease["metadata"]["uid"], lease["spec"]["holderIdentity"]])
    };
    assert_eq!(
        read_lease(&list_objects(lab)),
        read_lease(&recording.read_objects())
    );
    lab.replicas.holdfast("check");
}

/// Checks the IPs by their packets, and by what the objects say.
fn expect_same_ips(lab: &mut Lab, recording: &Recording) {
    let released = recording.read_objects();
    expect_sources(&SELECTED, MAIN);
    if released.contains_key(&format!("{}default/db-0", Kind::Pod.etcd_prefix())) {
        expect_working(lab, FLOATING_POD);
    }
    assert_eq!(add_sandbox(lab, "second"), ip(IP_OF_KV_0));

    // The Lease names the cluster that is in charge, and no IP.
    for (key, before) in released.iter().filter(|(key, _)| *key != LEASE_KEY) {
        let is_same = |now: &Value| {
            let annotations = before["metadata"]["annotations"].as_object();
            let mut annotations = annotations.into_iter().flatten();
            let kept = ["/metadata/uid", "/status/egressIP", "/status/egressIPs"];

            kept.iter()
                .all(|path| now.pointer(path) == before.pointer(path))
                && annotations.all(|(name, ips)| now["metadata"]["annotations"][name] == *ips)
        };
        until(
            &format!("{key} is kept"),
            || list_objects(lab)[key].take(),
            is_same,
        );
    }

    let events = ["get", "events", "-A", "--field-selector=reason=Renumbered"];
    assert_eq!(lab.control_plane.kubectl(&events).expect(0).out, "");
    // The next recording has another history.
    lab.observer.take();
}
