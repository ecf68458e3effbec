//! Partitions. A Node notices neither kind, because its link stays up.

use super::host::Host;

/// A partition that lasts until it is mended, or until the lab is healed.
pub struct Cut {
    undo: String,
}

impl Cut {
    /// Keeps a Node from the replicas, and leaves it the LAN.
    pub fn off_the_group(node: u8) -> Cut {
        Host::Router.shell(&format!("nft add element ip router cut {{ 10.88.{node}.1 }}"));
        Cut { undo: "nft flush set ip router cut".to_owned() }
    }

    /// Keeps a Node from everything.
    pub fn off_the_lan(node: u8) -> Cut {
        Host::Router.shell(&format!("ip link set node{node} nomaster"));
        Cut { undo: format!("ip link set node{node} master lan") }
    }

    pub fn mend(self) {
        Host::Router.shell(&self.undo);
    }
}
