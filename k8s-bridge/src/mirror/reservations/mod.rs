//! The Reservation controller: maintains one Reservation object for each StatefulSet that has a
//! reservation.
//!
//! The rest of `mirror` updates objects that users create. Reservations belong to the bridge, which
//! creates, repairs and deletes them. Only adoption reads them, so they are written sequentially,
//! and the bridge works without their CRD.
//!
//! | file | purpose |
//! |---|---|
//! | `view` | the cached fields of one Reservation |
//! | `cache` | the cache of Reservations |
//! | `requests` | create, update and delete requests |
//! | `wanted` | the desired Reservation of a StatefulSet |
//! | `writer` | reconciles each Reservation |
//! | `watch` | watches Reservations |

mod cache;
mod requests;
mod view;
mod wanted;
mod watch;
mod writer;

#[cfg(test)]
mod tests;

pub(crate) use requests::cluster_api;
pub use writer::Reservations;
