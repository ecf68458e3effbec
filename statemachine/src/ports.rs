//! Port certificates: the UDP source ports of an egress IP that its next host may give out
//! (`spec/30-port-certificates.md`).

use std::net::IpAddr;

use serde::{Deserialize, Serialize};

/// The port certificates of one egress IP: R30.1. The ledger does not interpret them.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PortsRow {
    /// The runs of cells that have no UDP flow, each as its first cell and the one after its last.
    pub clean: Vec<(u16, u16)>,
    /// The blocks that have only one Pod's UDP flows, each after the hash of that Pod's UID.
    pub certified: Vec<(u64, u16)>,
}

impl PortsRow {
    /// The number of its runs and blocks.
    pub fn count_items(&self) -> usize {
        self.clean.len() + self.certified.len()
    }
}

/// See [`Action::PutPorts`](crate::Action::PutPorts).
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PutPorts {
    /// Egress IPs, each with its new row. `None` deletes the row.
    pub ips: Vec<(IpAddr, Option<PortsRow>)>,
}

impl PutPorts {
    /// How many IPs one command lists at most.
    pub const IPS_MAX: usize = 256;
    /// How many runs and blocks it has at most, which keeps it below 256 KiB.
    pub const ITEMS_MAX: usize = 16_384;
}
