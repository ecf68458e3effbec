//! What the ledger says of an object, as Kubernetes holds it: rows in, `spec` and `status` out.
//!
//! Everything here is pure: it asks no API server, no clock and no other module of the bridge.
//!
//! | file | does |
//! |---|---|
//! | `shape` | declares the `status` of the three kinds, field by field |
//! | `pool`, `egress` | make `spec` and `status` from rows |
//! | `realised` | makes the `status` of an Egress from what agents have realised |
//! | `selected_pods` | adds the number of its Pods to the `status` of an Egress |
//! | `reservation` | makes the `status` of a Reservation from the rows of a StatefulSet |
//! | `completion` | completes a `status` with what only the object knows, and says whether it needs a write |
//! | `awaited` | says who waits for what a new `status` shows |
//! | `size` | cuts a `status` that is too large for one object |
//! | `egress_addresses` | says which addresses of an Egress's spec the ledger chose, and which it should show |
//! | `listed_address` | reads `status.ipAddresses`, whoever wrote it |
//! | `export` | makes whole objects for `holdfast export` |

mod awaited;
mod completion;
mod egress;
mod egress_addresses;
mod export;
mod listed_address;
mod pool;
mod realised;
mod reservation;
mod selected_pods;
mod shape;
mod size;

#[cfg(test)]
mod tests;

pub use awaited::{Awaited, awaited};
pub use completion::{
    Observed, Refusal, complete, is_newer, is_newer_in, is_up_to_date, loses_pods, refuse, spec_is_not_written,
};
pub use egress::{egress_spec, egress_status};
pub use egress_addresses::{
    SpecDiff, addresses_were_chosen, chosen_address_was_removed, compare, drop_replaced_choices,
};
pub use export::{Exported, List, Metadata, Whole, list};
pub use listed_address::{ListedAddress, ListedPod, listed_items};
pub use pool::{
    external_ip_pool_spec, external_ip_pool_status, ip_pool_spec, ip_pool_status, pool_changed, pool_entries,
};
pub use realised::{Realisation, Realisations, Realised, realised_status};
pub use reservation::{
    ReservationStatus, ReservedBlock, RetainedOrdinals, ShownRevision, Times, cut_message, reservation_status,
    shows_reservation,
};
pub use selected_pods::{lacks_only_pruned_count, pruned_count, put_selected_pods};
pub use shape::{
    Condition, EgressAddress, EgressStatus, ExternalIpPoolStatus, Holdfast, IpAddressState, IpPoolStatus, Owner,
    PodOwner, StatefulSetOwner, Usage, time_of,
};
pub use size::{STATUS_MAX, cut_to_size, json_bytes, left_out};
