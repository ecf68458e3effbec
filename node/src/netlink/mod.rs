//! The parts of Linux that the Egress gateway uses. Nothing here knows an Egress, and no program is called.
//!
//! | file | is |
//! |---|---|
//! | `ip` | addresses of either family |
//! | `socket` | the socket |
//! | `nft` | nftables |
//! | `conntrack` | the tracked connections |
//! | `tickle` | a segment that makes a TCP client speak |
//! | `network` | links, addresses and routes, as they are |
//! | `routing` | the agent's own addresses, routes and rules |
//! | `tunnel` | the VXLAN link |
//! | `neighbours` | who on the LAN says that it has an address |
//! | `frames` | frames of the agent's own protocol |
//! | `monitor` | notifications of changes |

pub mod conntrack;
pub mod frames;
pub mod ip;
pub mod monitor;
pub mod neighbours;
pub mod network;
pub mod nft;
pub mod routing;
pub mod socket;
pub mod tickle;
pub mod tunnel;
