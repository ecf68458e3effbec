//! The links between the Nodes and the LAN.

use super::host::Host;

/// Deletes a Node's `eth0`, and configures a new one as `tests/e2e/lan/hosts` does.
pub fn recreate(node: u8) {
    let routed = format!(
        "address add 10.88.{node}.1/16 dev eth0
         address add fd88::{node}:1/64 dev eth0 nodad
         link set eth0 up
         route add default via 10.88.0.1
         route add ::/0 via fd88::1
         route add 10.24{other}.0.0/16 via 10.88.{other}.1
         route add fd44:{other}::/64 via fd88::{other}:1",
        other = node % 2 + 1
    );
    let settings = if node <= 2 {
        routed.as_str()
    } else {
        "link set eth0 master pods up"
    };
    Host::Router.shell(&format!(
        "ip link delete node{node}
         ip link add node{node} master lan up type veth peer name eth0 address 02:88:00:00:00:0{node} netns node{node}
         ip -netns node{node} -batch - <<< '{settings}'"
    ));
}
