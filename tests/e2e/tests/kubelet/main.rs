//! Holdfast on real Nodes, each with a kubelet, containerd and a disk of its own.

#![allow(clippy::too_many_lines, reason = "a test reads best in one piece")]

mod cni;
mod deployment;
mod egress;
mod identity;
mod ipv6;
mod leaving;
mod load;
mod manual;
mod multus;
mod node_checks;
mod pods;
mod replacement;
mod restore;
mod virtual_machines;
mod wait;

use std::process::ExitCode;

use holdfast_e2e::lan::{self, Suite};

fn main() -> ExitCode {
    lan::main(vec![
        Suite::new("identity", identity::CASES),
        Suite::new("pods", pods::CASES),
        Suite::new("deployment", deployment::CASES),
        Suite::new("manual", manual::CASES),
        Suite::new("replacement", replacement::WITH_LOCAL_STORAGE),
        Suite::new("replacement_with_class", replacement::WITH_STORAGE_CLASS),
        Suite::new("kind", manual::kind::CASES),
        Suite::new("services", manual::kind::SERVICE_CASES),
        Suite::new("power", manual::power::CASES),
        Suite::new("quick_start", manual::quick_start::CASES),
        Suite::new("leaving", leaving::CASES),
        Suite::new("cni", cni::CASES),
        Suite::new("ipv6", ipv6::CASES),
        Suite::new("timed", identity::TIMED).alone(),
    ])
}
