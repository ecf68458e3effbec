//! The system tests that every commit must pass. The full run has all others, so a new test needs
//! no entry here.
//!
//! These are the first test that ARCHITECTURE.md names for each invariant, the README's install,
//! and a few main paths. A cold `.ci/run` must stay within 45 minutes on two cores: check its table
//! when you add one. The upgrade tier does not fit, because it builds the last release.

use crate::tiers::{APISERVER, EGRESS, FAULTS, KUBELET, Tier};

/// For each tier, parts of test names.
pub const MAIN_TESTS: &[(&Tier, &[&str])] = &[
    (
        &FAULTS,
        &[
            "bounds::the_next_leader_continues_a_large_reservation",
            "damage::a_store_that_is_lost",
            "failed_writes::a_disk_that_is_full",
            "kill::nothing_is_lost",
            "operations::every_procedure_works",
            "ownership::",
            "reads::a_read_from_any_replica",
        ],
    ),
    (
        &APISERVER,
        &[
            "egresses::losing_a_node",
            "partition::a_leader_that_was_paused",
            "partition::a_leader_without_a_quorum_writes_nothing",
            "proofs::a_proxy_that_finds_no_pod",
            "reservations::a_block_skips_node_ips",
            "reservations::scaling",
            "restored::running_pods_keep",
            "rights::the_rights_used",
        ],
    ),
    (
        &EGRESS,
        &[
            "cilium::a_policy_names_only",
            "fencing::faults_never_give_a_routed_address",
            "floating::a_partition_and_a_forced_deletion",
            "identity::only_the_connections",
            "identity::without_a_controller",
            "operation::an_upgrade_moves_nothing",
            "restore::an_old_backup",
            "rollouts::a_healthy_cluster_logs_no_warning",
            "scopes::an_ip_whose_rules_are_refused",
            "stored::three_replicas_of_each_release",
            "traffic::connections::all_survive_a_drain",
            "traffic::sources::every_pod_leaves_by_every_node",
        ],
    ),
    (
        &KUBELET,
        &[
            "cni::kills_at_random_points",
            "cni::the_attachments_of_a_deleted_node",
            "pods::a_vm_keeps_its_ip",
            "pods::after_a_deletion_by_force",
            "pods::each_ordinal_has_its_address",
            "kind::",
        ],
    ),
];

pub fn list_tiers() -> Vec<&'static Tier> {
    MAIN_TESTS.iter().map(|(tier, _)| *tier).collect()
}

pub fn find_filters(tier: &Tier) -> &'static [&'static str] {
    MAIN_TESTS
        .iter()
        .find(|(listed, _)| listed.name == tier.name)
        .map_or(&[], |(_, filters)| filters)
}
