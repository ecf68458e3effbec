//! Restores with the gateway on. The witnesses keep traffic going before, and the restore must not
//! make that worse.

use std::fs;
use std::time::Duration;

use holdfast_e2e::harness::{Kind, pool, range};
use holdfast_e2e::lab::flows::Flows;
use holdfast_e2e::lab::host::Host::{self, Pod};
use holdfast_e2e::lab::host::{Dual, MAIN, MEMORY, NODES, SECOND, of_pools};
use holdfast_e2e::lab::route::expect_sources;
use holdfast_e2e::lab::verdict::verdict;
use holdfast_e2e::lab::wait::until;
use holdfast_e2e::lab::{LEASE, Lab};
use serde_json::json;

use crate::ports::expect_certified_blocks;

/// An Egress, its Pods, its IPs and their Node.
type Tenant = (&'static str, &'static [Host], Dual, u8);

const AT_THE_BACKUP: [Tenant; 3] = [
    ("main", &[Pod(1, 'a'), Pod(3, 'a')], MAIN, 1),
    ("shop", &[Pod(2, 'a')], SECOND, 2),
    ("closed", &[Pod(4, 'a')], of_pools(3), 3),
];
/// `bank` has the IPs that `shop` had, and `heir` the Pod that `closed` had.
const AT_THE_LOSS: [Tenant; 4] = [
    AT_THE_BACKUP[0],
    ("shop", &[Pod(2, 'a')], of_pools(4), 3),
    ("bank", &[Pod(3, 'b')], SECOND, 4),
    ("heir", &[Pod(4, 'a')], of_pools(5), 2),
];

/// Failure mode: "Most replicas lose their data".
pub fn an_old_backup_gives_no_pod_a_wrong_ip_and_costs_less_than_a_failover(lab: &mut Lab) {
    let backup = format!("{MEMORY}/backup");
    for tenant in AT_THE_BACKUP {
        create(lab, tenant);
    }
    lab.expect_witnesses(&NODES);
    lab.replicas.holdfast("drain node4");
    lab.replicas.holdfast(&format!("snapshot save {backup}"));
    lab.replicas.holdfast("undrain node4");

    lab.objects.delete(Kind::Egress, "closed");
    lab.objects.patch(
        Kind::Egress,
        "shop",
        &json!({"spec": {"egressIPs": AT_THE_LOSS[1].2}}),
    );
    for node in [1, 2, 4] {
        lab.reboot(node);
        lab.expect_witnesses(&NODES);
    }
    for tenant in AT_THE_LOSS {
        create(lab, tenant);
    }
    lab.judge();
    let flows = AT_THE_LOSS.map(|(_, pods, ..)| Flows::to_partner(pods));

    lab.replicas.lose_data();
    lab.agent(1).expect_extensions(2);
    lab.replicas.restore(&backup);
    // The import waits for the Lease of the lost cluster. The agents must not be served from the
    // backup meanwhile.
    lab.observer.watch_for(LEASE + Duration::from_secs(2));
    lab.free_controller_lease();
    expect_recovery(lab, &flows);
    flows[0].expect_no_loss();
    assert!(
        lab.replicas.nodes().iter().all(|it| !it.drained),
        "node4 hosts an IP, so the backup's drain has ended"
    );

    // A new installation over running agents has no backup at all.
    lab.replicas.lose_data();
    lab.free_controller_lease();
    lab.replicas.heal();
    expect_recovery(lab, &flows);
    fs::remove_file(backup).expect("removes");
}

pub fn pools_wait_for_a_silent_agent(lab: &mut Lab) {
    let backup = format!("{MEMORY}/backup");
    let ranges = [range("10.77.0.10", "10.77.0.19")];
    lab.objects
        .create(Kind::IpPool, &pool("vms", &ranges, "10.77.0.1", 24));
    let grant = |lab: &Lab, owner| {
        lab.replicas
            .group
            .holdfast(&["grant", owner, "--pool", "vms"])
    };
    until(
        "the pool allocates",
        || grant(lab, "old"),
        |it| it.code == 0,
    );
    lab.replicas.holdfast(&format!("snapshot save {backup}"));

    lab.agent(2).kill();
    lab.replicas.lose_data();
    lab.replicas.restore(&backup);
    lab.free_controller_lease();
    until(
        "the status names only the silent Node",
        || lab.replicas.group.holdfast(&["status"]).out,
        |it| it.contains("have reported: node2\n"),
    );
    assert!(grant(lab, "old").expect(0).out.contains("10.77.0."));
    let refused = grant(lab, "new").expect(1);
    assert!(refused.err.contains("allocates no free IP"), "{refused:#?}");

    lab.agent(2).heal();
    until(
        "the pool allocates",
        || grant(lab, "new"),
        |it| it.code == 0,
    );

    for owner in ["old", "new"] {
        lab.replicas.holdfast(&format!("release {owner}"));
    }
    lab.objects.delete(Kind::IpPool, "vms");
    fs::remove_file(backup).expect("removes");
}

fn create(lab: &Lab, (name, pods, addresses, node): Tenant) {
    if lab.objects.get(Kind::Egress, name).is_null() {
        lab.objects.create_egress(name, pods, addresses);
    }
    lab.replicas.move_to(name, &addresses, node);
    lab.objects.expect_assigned(name, node);
    expect_sources(pods, addresses);
}

fn expect_recovery(lab: &mut Lab, flows: &[Flows]) {
    lab.expect_sessions();
    lab.expect_witnesses(&NODES);
    for ((name, _, addresses, _), flows) in AT_THE_LOSS.into_iter().zip(flows) {
        lab.replicas.expect_realised(&addresses, |_| true);
        flows.expect_answers();
        assert_eq!(
            flows.all_sources(),
            addresses.into(),
            "the sources of {name}"
        );
        println!("  {name} lost {:?}", flows.longest_gap());
        assert!(
            flows.longest_gap() < LEASE,
            "{name} lost {:?}",
            flows.longest_gap()
        );
    }
    // Each IP has stayed, or has moved once.
    let frames = lab.observer.take();
    let placed = lab.replicas.placements();
    let first_host = |address| {
        frames
            .iter()
            .find(|it| it.source == address)
            .map_or(0, |it| it.mac[5])
    };
    assert_eq!(
        verdict(&frames, |address| vec![
            first_host(address),
            placed[&address].0
        ]),
        Ok(())
    );

    // The restore has voided the port certificates, and the host's audit brings them back.
    expect_certified_blocks(lab, AT_THE_LOSS[0].1);
}
