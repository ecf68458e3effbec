//! Length limits for lists and strings, which keep the CEL rules within the API server's cost
//! budget.

/// The maximum number of `ipRanges` in a pool.
pub const RANGES_MAX: u32 = 256;
/// The maximum number of `egressIPs`, and of `externalIPPools`, in an Egress.
pub const EGRESS_ITEMS_MAX: u32 = 16;
/// The maximum length of an IP address as text: an IPv6 address that ends in an IPv4 one.
pub const ADDRESS_LENGTH_MAX: u32 = 45;
/// The maximum length of a CIDR as text: the longest address plus `/128`.
pub const CIDR_LENGTH_MAX: u32 = 49;
