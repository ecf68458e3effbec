//! Runs every `sh` block of the page on systemd against one Raft cluster.

mod machines;

use std::fs;

use holdfast_e2e::clock::Clock;
use holdfast_e2e::disk::Disk;
use holdfast_statemachine::command::Drain;
use holdfast_statemachine::store::Options;
use holdfast_statemachine::{Action, Command, Entry, Source, Store};
use holdfast_test_support::{eventually, run};
use serde_json::Value;

use crate::archive::until_archived;
use machines::{Machines, metrics};

const MANIFESTS: &str = "\
{apiVersion: v1, kind: Node, metadata: {name: flipped}}
---
apiVersion: crd.antrea.io/v1beta1
kind: IPPool
metadata: {name: vms}
spec: {ipRanges: [{cidr: 192.0.2.0/24}], subnetInfo: {gateway: 192.0.2.1, prefixLength: 24}}
";

/// Runs a command until it succeeds, since a leader may change at any time.
fn insist(machines: &Machines, command: &str) {
    machines
        .run(&format!("until {command}; do sleep 0.1; done"))
        .expect(0);
}

fn grants(machines: &Machines) -> Value {
    machines.run("holdfast grant list -o json").expect(0).json()
}

/// Flips one bit of a row of replica `c`, with checksums and a digest that fit, as a fault of its
/// memory would.
async fn a_flipped_row_is_found(machines: &mut Machines) {
    machines
        .run("holdfast node get flipped --endpoints 10.0.0.3:7601; systemctl stop holdfast@c")
        .expect(0);
    let store = Store::open(
        &machines.path("/var/lib/holdfast/c/ledger"),
        Options::default(),
    )
    .expect("it opens")
    .store;
    let action = Action::Drain(Drain {
        node: "flipped".into(),
        force: true,
    });
    let commands = vec![Command {
        source: Source::Api,
        only_in_term: None,
        action,
    }];
    let position = store.position().expect("it has applied entries");
    store
        .apply(
            &Entry {
                index: 1,
                term: 1,
                proposed_at: 0,
                commands,
            },
            &position,
        )
        .expect("it is written");
    store.flush().expect("it is written");
    drop(store);
    machines.run("systemctl start holdfast@c").expect(0);
    let row = "first Node(\"flipped\")";
    let checked = eventually("the check names the row", async || {
        Some(run(&mut machines.step("Check for corruption", 0)))
            .filter(|checked| checked.err.contains(row))
    });
    checked.await.expect(1);
    let said = marker(machines, "c/diverged").await;
    assert!(said.contains(row), "{said}");
    assert!((1..=2).any(|host| metrics(host).contains("holdfast_member_diverged{member=\"c\"} 1")));
}

/// Waits for a file below the data directories, and reads it.
async fn marker(machines: &Machines, file: &str) -> String {
    let path = machines.path("/var/lib/holdfast").join(file);
    eventually("the replica is stopped", async || {
        fs::read_to_string(&path).ok()
    })
    .await
}

/// Restores `c` where it should be replaced, which stops the other two.
async fn a_mistaken_restore_is_undone(machines: &mut Machines) {
    // It gets another archive, so that the cluster's stays the only one in the page's.
    let mistake = "systemctl stop holdfast@c
        rm -r /var/lib/holdfast/c
        holdfast snapshot restore /mnt/backup/holdfast.snapshot --data-dir /var/lib/holdfast/c --name c
        HOLDFAST_ARCHIVE=/mnt/backup systemctl start holdfast@c";
    machines.run(mistake).expect(0);
    marker(machines, "a/superseded").await;
    marker(machines, "b/superseded").await;
    machines.follow("Undo a restore");
    insist(
        machines,
        "! holdfast check 2> said && grep 'c was not compared' said",
    );
}

fn certificates_are_rotated(machines: &mut Machines) {
    machines
        .run("cp -r /etc/holdfast/certs/admin former")
        .expect(0);
    let clock = Clock::real();
    for (offset, number) in [("-3h", 1), ("-90m", 0), ("+0", 0)] {
        clock.set(offset);
        run(machines
            .step("Rotate certificates", number)
            .envs(clock.environment()))
        .expect(0);
    }
    for host in 1..=3 {
        let ask = format!("holdfast status --endpoints 10.0.0.{host}:7601");
        insist(
            machines,
            &format!(
                "{ask} && ! {ask} --client-certificate former/tls.crt --client-key former/tls.key"
            ),
        );
    }
}

#[tokio::test]
async fn every_procedure_works_as_it_is_written() {
    let mut machines = Machines::new();
    let disk = Disk::in_memory(&machines.path("/var/lib/holdfast"), 400 << 20);
    machines.follow("Install");
    fs::write(machines.path("/all.yaml"), MANIFESTS).expect("writes");
    insist(
        &machines,
        "holdfast apply -f all.yaml && holdfast grant saved --pool vms",
    );
    let saved = grants(&machines);
    machines.follow("Back up");
    machines.follow("Upgrade");

    insist(&machines, "holdfast grant later --pool vms");
    a_flipped_row_is_found(&mut machines).await;
    a_mistaken_restore_is_undone(&mut machines).await;
    machines.follow("Replace a member");
    machines.follow("Check for corruption");
    certificates_are_rotated(&mut machines);

    disk.leave(240 << 20);
    fs::rename(
        disk.filler(),
        machines.path("/var/lib/holdfast/a/ledger.bad-0-damaged"),
    )
    .expect("renames");
    insist(
        &machines,
        "holdfast grant saved --pool vms 2>&1 | grep 'too few replicas have free disk space'",
    );
    let is_full = |host| metrics(host).contains("holdfast_disks_full 1");
    eventually("the leader reports it", async || {
        (1..=3).any(is_full).then_some(())
    })
    .await;
    machines.follow("Free disk space");
    insist(&machines, "holdfast grant archived --pool vms");
    let archived = grants(&machines);
    assert_eq!(
        archived["items"].as_array().map(Vec::len),
        Some(3),
        "{archived}"
    );
    let index = archived["header"]["index"].as_u64().expect("an index");
    until_archived(&machines.path("/mnt/archive/holdfast"), ".log", index).await;

    machines
        .run("systemctl kill holdfast@a holdfast@b holdfast@c")
        .expect(0);
    machines.follow("From the archive");
    machines.follow("Add the other members");
    assert_eq!(grants(&machines)["items"], archived["items"]);
    machines
        .run("systemctl kill holdfast@a holdfast@b holdfast@c")
        .expect(0);
    machines.follow("From a survivor");
    assert_eq!(grants(&machines)["items"], archived["items"]);
    machines.follow("From a file");
    assert_eq!(grants(&machines)["items"], saved["items"]);
    assert!(
        machines.left.is_empty(),
        "these were not run: {:#?}",
        machines.left
    );
}
