//! Kubernetes Events. They are best effort; conditions record every transition.
//!
//! - `event`: an Event about one object.
//! - `recorder`: queues Events from all parts of the bridge without blocking.
//! - `writer`: writes Events to the API server in priority order.
//! - `series`: deduplicates recent Events into series.
//! - `repetition`: the schedule on which lasting warnings are repeated.
//! - `unlisted`: in mode `antrea`, reserved addresses that an IPPool's status does not list yet.
//! - `feedback`: the handle through which reconcilers report to Events, conditions and
//!   `holdfast status`.
//! - `reminders`: emits an Event again while its cause lasts.
//! - `duplicates`: running Pods that show the same IP.
//! - `node_problems`: Node problems that agents report.
//! - `from_changes`: turns ledger changes into Events.

pub(crate) mod duplicates;
mod event;
pub(crate) mod feedback;
pub mod floating;
pub mod floating_cause;
mod from_changes;
pub(crate) mod node_problems;
mod recorder;
pub(crate) mod reminders;
mod repetition;
mod series;
#[cfg(test)]
mod tests;
pub(crate) mod unlisted;
mod writer;

pub use event::Event;
pub use from_changes::{format_waiting_note, from_changes};
#[cfg(test)]
pub use recorder::EventReceivers;
pub use recorder::Recorder;
pub use repetition::last_repetition_due;
pub use writer::{create, micro_time, write};
