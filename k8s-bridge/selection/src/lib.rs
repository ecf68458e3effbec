//! Maps Pod IPs to the Egresses that select them. Pure: no clock, no API.
//!
//! | file | purpose |
//! |---|---|
//! | `precedence` | decides which of a Pod's Egresses gets each destination |
//! | `rules` | finds the Egresses that select a label set |
//! | `groups` | caches that result for all Pods of a Namespace with the same labels |
//! | `pod_counts` | counts selected Pods per Egress, and those without an IP per Node |
//! | `pod_selection` | explains which Egress selects a Pod, or why none does |
//! | `sandboxes` | holds the Pod IPs that the Nodes' agents have found |
//! | `selection` | maps Pod IPs to Egresses, and computes incremental updates |

mod groups;
mod pod_counts;
mod pod_selection;
mod precedence;
mod rules;
mod sandboxes;
mod selection;

#[cfg(test)]
mod tests;

pub use groups::{Overlaps, Reach};
pub use pod_selection::PodSelection;
pub use precedence::ByDestination;
pub use rules::Rule;
pub use sandboxes::NodeSandboxes;
pub use selection::{FLOATING_PLACEHOLDER, PodAddress, RunningPod, Selection};
