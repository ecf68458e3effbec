//! Reservations: for each StatefulSet that has one, an object that shows it to whoever reads the Kubernetes API.
//!
//! The other files of `mirror` write into objects that users declare. These objects are the bridge's own: it creates,
//! restores and deletes them. Nothing waits for them. So they are written one after the other, and the bridge works
//! without their definition.
//!
//! | file | does |
//! |---|---|
//! | `view` | holds what is kept of one Reservation |
//! | `cache` | holds the Reservations that the API server has |
//! | `requests` | creates, changes and deletes one |
//! | `wanted` | says what the Reservation of a StatefulSet should be |
//! | `writer` | writes each that needs it |
//! | `watch` | follows the Reservations of the API server |

mod cache;
mod requests;
mod view;
mod wanted;
mod watch;
mod writer;

#[cfg(test)]
mod tests;

pub use writer::Reservations;
