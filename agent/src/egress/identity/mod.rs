//! Finds out which Pod is behind each interface. A packet leaves the cluster only from an interface
//! whose Pod is identified, and as that Pod's verdict says.
//!
//! A Pod IP proves nothing: the CNI passes it on, whether or not a controller is there to say so.
//!
//! | file | does |
//! |---|---|
//! | `tags` | marks a Pod's link, so that the kernel can tell it from every later one |
//! | `local_pods` | holds the result, from which the tables are built |
//! | `sandboxes` | reads the records of the container runtime and of `holdfast-ipam` |
//! | `selectors` | tells without a leader that nothing selects a Pod |
//! | `ties` | ties Pods to links, and keeps their verdicts |
//! | `identifier` | gathers the evidence from the Node, and sets the tags |

mod identifier;
mod local_pods;
mod sandboxes;
mod selectors;
pub mod tags;
mod ties;

pub use identifier::{Cluster, Identifier};
#[cfg(test)]
pub use local_pods::Interface;
pub use local_pods::{Guard, LocalPod, LocalPods, is_selected};
#[cfg(test)]
pub use sandboxes::Sandbox;
pub use sandboxes::Sandboxes;
pub use selectors::Selectors;
#[cfg(test)]
pub use ties::{Evidence, RECORD_WAIT};
pub use ties::{Tie, Ties};
