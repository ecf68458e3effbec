//! Builds the `spec` and `status` of Kubernetes objects from ledger rows.
//!
//! Everything here is pure: it uses no API server and no clock.
//!
//! | file | purpose |
//! |---|---|
//! | `shape` | the `status` types of the three kinds |
//! | `pool`, `egress` | build `spec` and `status` from rows |
//! | `realised` | builds an Egress's `status` from the agents' reports |
//! | `selected_pods` | adds the Pod count to an Egress's `status` |
//! | `steering` | shows the destinations and the balance of an Egress |
//! | `reservation` | builds a Reservation's `status` |
//! | `ipam_claim` | builds an IPAMClaim's `status` |
//! | `completion` | completes a `status` from the live object, and decides whether to write it |
//! | `awaited` | classifies a status update by who is waiting for it |
//! | `size` | truncates an oversized `status` |
//! | `egress_addresses` | distinguishes allocated from user-specified IPs in an Egress's spec |
//! | `listed_address` | parses `status.ipAddresses` |
//! | `export` | builds whole objects for `holdfast export` |

mod awaited;
mod completion;
mod egress;
mod egress_addresses;
mod export;
mod ipam_claim;
mod listed_address;
mod pool;
mod realised;
mod reservation;
mod selected_pods;
mod shape;
mod size;
mod steering;

#[cfg(test)]
mod tests;

pub use awaited::{Awaited, awaited};
pub use completion::{
    Observed, Refusal, complete, is_newer, is_newer_in, is_up_to_date, loses_pods, put_duplicate,
    put_egress_ready, refuse, spec_is_not_written, warn_of_floating_pods, warn_of_pod_range,
};
pub use egress::{count_ineligible_nodes, egress_spec, egress_status};
pub use egress_addresses::{SpecDiff, chosen_address_was_removed, compare, keep_requested_ips};
pub use export::{Exported, List, Metadata, Whole, egress_annotations, list, pool_annotations};
pub use ipam_claim::{claim_status, is_claim_unallocated};
pub use listed_address::{ListedAddress, ListedPod, listed_items};
pub use pool::{
    external_ip_pool_spec, external_ip_pool_status, ip_pool_spec, ip_pool_status, pool_changed,
    pool_entries,
};
pub use realised::realised_status;
pub use reservation::{
    LedgerRevision, ReservationStatus, ReservedBlock, RetainedOrdinals, Times, cut_message,
    reservation_status, shows_reservation,
};
pub use selected_pods::{differs_only_in_pruned_count, pruned_count, put_selected_pods};
pub use shape::{
    Condition, EgressAddress, EgressStatus, ExternalIpPoolStatus, Holdfast, IpAddressState,
    IpPoolStatus, Owner, PodOwner, StatefulSetOwner, Usage, time_of,
};
pub use size::{STATUS_MAX, cut_to_size, json_bytes, left_out};
pub use steering::steered;
