//! The bounds of a valid witness set.

/// A lone witness would keep its own IPs forever if it were cut off.
pub(super) const MEMBERS_MIN: usize = 2;
/// Generations are milliseconds since 1970. A reported one must leave room for its successors.
pub(super) const GENERATION_MAX: u64 = u64::MAX / 2;
