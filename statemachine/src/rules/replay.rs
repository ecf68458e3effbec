//! What has changed up to [`FLOOR`](super::FLOOR).
//!
//! A log has commands and not results, so its entries must be applied under the rules that wrote
//! them. Nothing is served under these rules, so only the ledger and the leader's clock ask for them.

use crate::Rules;

/// From cluster version 6 on, every leader knows that the lease of a floating IP may outlast that of
/// its Node's egress IPs: `gateway/FENCING.md`.
pub(crate) fn leases_floating_ips_longer(in_force: Rules) -> bool {
    in_force >= 6
}

/// From cluster version 6 on, the ledger stores which floating IPs each Pod has, and allocates them
/// from pools that select its Node: R29.10 to R29.15.
pub(crate) fn pins_floating_ips(in_force: Rules) -> bool {
    in_force >= 6
}

/// From cluster version 6 on, the row of a Pod with floating IPs has its Namespace's labels: R29.6.
pub(crate) fn stores_floating_labels(in_force: Rules) -> bool {
    in_force >= 6
}

/// From cluster version 6 on, a floating pool inherits the addresses of a deleted pool: R29.16.
pub(crate) fn inherits_deleted_pools(in_force: Rules) -> bool {
    in_force >= 6
}

/// From cluster version 5 on, the ledger knows whose a free address was, why it is set aside, and
/// whether its owner has used it: `spec/28-allocation-order.md`, R27.16, R25.18.
pub(crate) fn remembers_owners(in_force: Rules) -> bool {
    in_force >= 5
}

/// From cluster version 4 on, an owner gets back the addresses that are set aside for it:
/// `spec/27-returning-owners.md`.
pub(crate) fn returns_addresses(in_force: Rules) -> bool {
    in_force >= 4
}

/// From cluster version 3 on, only a Pod's own attachment takes the place of its record as a lost
/// Pod: R19.14.
pub(crate) fn keeps_pod_lost_until_own_attach(in_force: Rules) -> bool {
    in_force >= 3
}

/// From cluster version 3 on, the agent and the attachments of a Node outlast its deletion: R21.24.
pub(crate) fn keeps_agents_of_deleted_nodes(in_force: Rules) -> bool {
    in_force >= 3
}

/// From cluster version 3 on, a zonal Egress prefers a free zone to a Node without a zone: R11.45.
pub(crate) fn prefers_zoned_nodes(in_force: Rules) -> bool {
    in_force >= 3
}

/// From cluster version 3 on, Pods can use the addresses of an IPAMClaim: R26.3.
pub(crate) fn supports_ipam_claims(in_force: Rules) -> bool {
    in_force >= 3
}

/// From version 2 on, a StatefulSet has a reservation for each network, and its ordinals take over
/// the addresses that their first Pods have: R24.1 to R24.8.
pub(crate) fn reserves_by_network(in_force: Rules) -> bool {
    in_force >= 2
}

/// Since cluster version 2, the addresses of a subnet and of Nodes are withheld, and what a Pod
/// runs with counts: `spec/25-conflicts.md`.
pub(crate) fn avoids_conflicts(in_force: Rules) -> bool {
    in_force >= 2
}

/// From cluster version 2 on, an entry without commands moves the ledger's time by any amount:
/// R1.7.
pub fn empty_entry_takes_any_time(in_force: Rules) -> bool {
    in_force >= 2
}

/// From cluster version 6 on, a period that began while the time lagged keeps its length: R1.17 to
/// R1.20.
pub fn notes_time_in_doubt(in_force: Rules) -> bool {
    in_force >= 6
}

/// From cluster version 2 on, the audit trail takes over the changes that the feed drops for their
/// number.
pub(crate) fn keeps_audit_trail(in_force: Rules) -> bool {
    in_force >= 2
}
