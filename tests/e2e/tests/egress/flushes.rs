//! What leaves a Node between `nft flush ruleset` and its repair. The agent is stopped for that
//! time.

use holdfast_e2e::lab::Lab;
use holdfast_e2e::lab::host::Host::{self, Neighbour, Node, Outside, Pod};
use holdfast_e2e::lab::host::{MAIN, V4, V6};
use holdfast_e2e::lab::nftables::FLUSH;
use holdfast_e2e::lab::route::{Route, expect_sources};

#[track_caller]
fn expect_no_leak(pod: Host) {
    for family in [V4, V6] {
        Route::new(pod, Outside, family).expect_no_source_but(MAIN[family]);
    }
}

/// The kernel removes the hooks one by one, so a packet may pass only those before routing.
pub fn a_packet_that_one_overtakes_is_dropped(lab: &mut Lab) {
    // One Pod runs on the Egress Node, and the other comes through the tunnel.
    let pods = [Pod(2, 'a'), Pod(1, 'a')];
    lab.main_egress_on(2);

    lab.agent(2).process().stop();
    Node(2).shell("nft 'delete chain inet holdfast translate; delete chain inet holdfast verify'");
    for pod in pods {
        expect_no_leak(pod);
    }

    lab.agent(2).process().go_on();
    expect_sources(&pods, MAIN);
}

pub fn a_bridged_pod_is_held_whatever_the_kind_of_its_port(lab: &mut Lab) {
    let pod = Pod(3, 'a');
    lab.main_egress_on(2);
    lab.agent(3).process().stop();

    // The Pod sends to the router by a VXLAN link, whose socket is on the neighbour.
    let tunnel = |peer: Host| {
        let remote = peer.addresses()[V4];
        format!("ip link add guest type vxlan id 17 dstport 4999 remote {remote}")
    };
    let port = format!("{}; ip link set guest master pods up", tunnel(Neighbour));
    lab.change(Node(3), &port, "ip link delete guest");
    Neighbour.shell(&format!(
        "{}; ip link set guest netns {pod}",
        tunnel(Node(3))
    ));
    lab.change(
        pod,
        "ip link set guest up
        for outside in 203.0.113.1 2001:db8::1; do
            ip route add $outside dev guest
            ip neighbour add $outside lladdr 02:88:00:00:00:00 dev guest
        done",
        "ip link delete guest",
    );

    Node(3).shell(FLUSH);
    expect_no_leak(pod);

    lab.undo_changes();
    lab.agent(3).process().go_on();
    expect_sources(&[pod], MAIN);
}
