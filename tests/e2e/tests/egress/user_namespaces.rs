//! Agents that are root only of a user namespace, as under rootless kind and in LXC.

use std::path::PathBuf;

use holdfast_e2e::lab::Lab;
use holdfast_e2e::lab::floating;
use holdfast_e2e::lab::host::Host::{Outside, Pod};
use holdfast_e2e::lab::host::{MAIN, NODES, SECOND, V4};
use holdfast_e2e::lab::objects::POOLS;
use holdfast_e2e::lab::route::{Route, expect_sources};
use holdfast_e2e::lan::{Case, Fixture};

/// Newer kernels refuse this rule in a user namespace, and with it the gateway's.
const PROBE: &str = "table ip probe { chain probe { ip ttl set 1; }; }";
const OBSTACLE: &str = "this kernel forbids in a user namespace";

/// A lab that does not wait for working agents before a case.
pub struct Rootless(Lab);

impl Fixture for Rootless {
    fn start(directory: PathBuf) -> Rootless {
        Rootless(Lab::start(directory))
    }

    fn run(&mut self, (_, function): Case<Rootless>) {
        function(self);
    }
}

pub fn the_gateway_works_or_names_the_obstacle(Rootless(lab): &mut Rootless) {
    let mut probe = Outside.command("unshare");
    probe.args(["--map-root-user", "--net", "nft", PROBE]);
    let probed = holdfast_test_support::run(&mut probe);
    if probed.code == 0 {
        lab.heal();
        return crate::sources::every_pod_leaves_by_every_node(lab);
    }

    assert!(probed.err.contains("not permitted"), "{probed:?}");
    lab.replicas.heal();
    for node in NODES {
        lab.agent(node).heal();
        lab.replicas.expect_session(node, "active");
    }

    // Only the tunnel and the Pods that a Node bridges to its LAN need such rules.
    lab.objects.heal();
    lab.objects.confine(&POOLS, Some("node2"));
    lab.objects
        .create_egress("main", &[Pod(1, 'a'), Pod(2, 'a')], MAIN);
    lab.objects.expect_denied("main", &[OBSTACLE]);
    expect_sources(&[Pod(2, 'a')], MAIN);
    Route::new(Pod(1, 'a'), Outside, V4).expect_dropped();

    floating::create_set(lab);
    floating::start_ordinal(lab, Pod(2, 'b'));
    floating::expect_working(lab, Pod(2, 'b'));

    // Not even the rules that would drop its packets can be written.
    lab.objects.create_egress("second", &[Pod(3, 'a')], SECOND);
    lab.replicas.expect_session(3, "withdrawn");
    let leak = lab.objects.expect_fault("second", "NoRules");
    assert!(leak.contains(OBSTACLE), "{leak}");
}

pub fn an_agent_without_rights_over_the_network_says_so(Rootless(lab): &mut Rootless) {
    let binary = lab.agent(1).binary.clone();

    // The second has the capability, but in a user namespace that does not own the network.
    for wrapper in [
        ["setpriv", "--bounding-set=-net_admin"],
        ["unshare", "--map-root-user"],
    ] {
        let directory = tempfile::tempdir().expect("a directory");
        let mut agent = Outside.command(wrapper[0]);
        agent.arg(wrapper[1]).arg(&binary);
        agent
            .args(["agent", "--cleanup", "--run-dir"])
            .arg(directory.path());

        let ran = holdfast_test_support::run(&mut agent).expect(1);
        assert!(
            ran.err.contains("needs the capability NET_ADMIN"),
            "{ran:?}"
        );
    }
}
