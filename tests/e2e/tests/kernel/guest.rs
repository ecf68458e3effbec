//! A VM with two more Nodes (`vm/hosts`), on the LAN of a lab.

use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::path::PathBuf;

use holdfast_e2e::harness::Kind;
use holdfast_e2e::lab::Lab;
use holdfast_e2e::lab::replicas::ENDPOINTS;
use holdfast_e2e::lab::wait::until;
use holdfast_e2e::lan::{Case, Fixture};
use holdfast_test_support::binary;
use serde_json::json;

use crate::vm::Vm;

pub const NODES: [u8; 2] = [6, 7];

/// The suite whose agents are root only of a user namespace.
pub const USER_NAMESPACES: &str = "user_namespaces";

pub struct Guest {
    pub lab: Lab,
    has_user_namespaces: bool,
    vm: Vm,
}

impl Fixture for Guest {
    fn start(directory: PathBuf) -> Guest {
        let has_user_namespaces = directory.ends_with(USER_NAMESPACES);
        let mut lab = Lab::start(directory);
        let vm = Vm::boot();

        // Emulation is up to twenty times slower.
        lab.replicas.set_options(&["--egress-lease=6s"]);
        lab.revive();
        for node in NODES {
            lab.objects.create_node(node);
            lab.objects.patch(
                Kind::Node,
                &format!("node{node}"),
                &json!({"metadata": {"labels": {"guest": "yes"}}}),
            );
        }

        let mut guest = Guest {
            lab,
            has_user_namespaces,
            vm,
        };
        let argument = if has_user_namespaces {
            USER_NAMESPACES
        } else {
            ""
        };
        let release = guest.shell(&format!("./hosts {argument}; uname -r"));
        println!("the guest runs Linux {release}");
        guest
    }

    /// Each case finds the guest's Nodes without agents.
    fn run(&mut self, (name, function): Case<Guest>) {
        self.lab.objects.heal();
        let outcome = catch_unwind(AssertUnwindSafe(|| function(self)));
        if outcome.is_err() {
            self.lab.diagnose(name);
            println!(
                "{}",
                self.shell("tail /run/node*/log; ip -all netns exec ip -brief address || true")
            );
        }
        for node in NODES {
            self.stop_agent(node, "TERM");
            self.clean_up(node);
        }
        self.shell("rm -rf /run/modprobe.d");
        outcome.unwrap_or_else(|panic| resume_unwind(panic));
    }
}

impl Guest {
    /// Runs a script, which must succeed, and returns what it printed.
    #[track_caller]
    pub fn shell(&mut self, script: &str) -> String {
        self.vm.shell(script)
    }

    fn agent_command(&self, node: u8) -> String {
        let mut namespaces = format!("--net=/run/netns/node{node}");
        if self.has_user_namespaces {
            namespaces =
                format!("{namespaces} --user=/run/node{node}.userns --preserve-credentials");
        }

        let setpriv = "setpriv --bounding-set=-all,+net_admin,+net_raw";
        let binary = binary();
        format!(
            "nsenter {namespaces} {setpriv} '{}' agent --run-dir=/run/node{node}/run",
            binary.display()
        )
    }

    /// Waits until the agent has logged these words. Loading its modules can take half a minute.
    pub fn start_agent(&mut self, node: u8, words: &str) {
        let agent = self.agent_command(node);
        let endpoints = ENDPOINTS.join(",");
        self.shell(&format!(
            "mkdir -p /run/node{node}/{{agent,bin,conf}}; cd /run/node{node}; : > log
             {agent} --egress-gateway --node-name=node{node} --endpoints={endpoints} --restart-lease=0s \
                 --lease-without-quorum=drop --agent-dir=agent --cni-bin-dir=bin --cni-conf-dir=conf &>> log &
             echo $! > pid
             until grep -q '{words}' log; do ((SECONDS < 120)); sleep 1; done"
        ));
    }

    /// Waits for a Node's warning with these words.
    #[track_caller]
    pub fn expect_warning(&self, node: u8, words: &str) -> String {
        let what = format!("node{node} warns: {words}");
        let list = || self.lab.replicas.warnings(node, &[words]);
        until(&what, list, |all| !all.is_empty()).remove(0)
    }

    pub fn stop_agent(&mut self, node: u8, signal: &str) {
        let file = format!("/run/node{node}/pid");
        self.shell(&format!(
            "[ -e {file} ] || exit 0; pid=$(< {file}); rm {file}
             kill -{signal} $pid; while [ -e /proc/$pid ]; do sleep 0.2; done"
        ));
    }

    pub fn clean_up(&mut self, node: u8) {
        self.shell(&format!("{} --cleanup", self.agent_command(node)));
    }

    /// Lets only the guest's Nodes host a pool's IPs.
    pub fn confine_pool(&self, pool: &str) {
        self.lab.objects.patch(
            Kind::ExternalIpPool,
            pool,
            &json!({"spec": {"nodeSelector": {"matchLabels": {"guest": "yes"}}}}),
        );
    }
}
