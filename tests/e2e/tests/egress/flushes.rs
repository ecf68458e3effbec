//! What leaves a Node between `nft flush ruleset` and its repair. The agent is stopped for that
//! time.

use holdfast_e2e::lab::Lab;
use holdfast_e2e::lab::host::Host::{self, Node, Outside, Pod};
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
    lab.change(
        Node(3),
        "ip link set pod3a nomaster
        ip link add port link pod3a type macvlan mode passthru
        ip link set port master pods up",
        "ip link delete port; ip link set pod3a master pods",
    );
    Node(3).shell(FLUSH);
    expect_no_leak(pod);

    lab.undo_last_change();
    lab.agent(3).process().go_on();
    expect_sources(&[pod], MAIN);
}
