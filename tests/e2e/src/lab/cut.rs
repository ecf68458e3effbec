//! Network partitions that leave the Node's link up.

use super::host::Host;

const OPEN_TUNNELS: &str = "nft 'add table bridge cut; delete table bridge cut'";

/// A partition that lasts until it is mended, or until the lab is healed.
pub struct Cut {
    undo: String,
}

impl Cut {
    /// Keeps a Node from the replicas, and leaves it the LAN.
    pub fn off_the_group(node: u8) -> Cut {
        Host::Router.shell(&format!(
            "nft add element ip router cut {{ 10.88.{node}.1 }}"
        ));
        Cut {
            undo: "nft flush set ip router cut".to_owned(),
        }
    }

    /// Keeps a Node from everything.
    pub fn off_the_lan(node: u8) -> Cut {
        Host::Router.shell(&format!("ip link set node{node} nomaster"));
        Cut {
            undo: format!("ip link set node{node} master lan"),
        }
    }

    /// Keeps a Node from the other agents, and leaves it the replicas and the LAN.
    pub fn off_the_tunnel(node: u8) -> Cut {
        Host::Router.shell(&format!(
            "nft 'table bridge cut {{ chain forward {{
                type filter hook forward priority filter
                iifname node{node} udp dport 8479 drop
                oifname node{node} udp dport 8479 drop
            }}; }}'"
        ));
        Cut {
            undo: OPEN_TUNNELS.to_owned(),
        }
    }

    /// Ends all partitions, and removes the addresses that cases have added.
    pub fn heal() {
        Host::Router.shell(&format!("./heal; {OPEN_TUNNELS}"));
    }

    pub fn mend(self) {
        Host::Router.shell(&self.undo);
    }
}
