//! Length limits for lists and strings, which keep the CEL rules within the API server's cost budget.

/// The most `ipRanges` of a pool.
pub const RANGES_MAX: u32 = 256;
/// The most `egressIPs`, and the most `externalIPPools`, of an Egress.
pub const EGRESS_ITEMS_MAX: u32 = 16;
/// The longest text of an address: an IPv6 address that ends in an IPv4 one.
pub const ADDRESS_LENGTH_MAX: u32 = 45;
/// The longest text of a CIDR: such an address and `/128`.
pub const CIDR_LENGTH_MAX: u32 = 49;
