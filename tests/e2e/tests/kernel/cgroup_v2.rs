//! A Node of the kubelet tier under cgroup v2, whichever version this machine has.

use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::path::PathBuf;

use holdfast_e2e::cluster::nodes::Cluster;
use holdfast_e2e::cluster::workloads::{is_reachable, pod};
use holdfast_e2e::lan::{Case, Fixture};
use holdfast_e2e::tools::tools;
use serde_json::json;

use crate::vm::Vm;

/// A control plane outside the VM, and its only Node inside.
pub struct Site {
    cluster: Cluster,
    vm: Vm,
}

impl Fixture for Site {
    fn start(directory: PathBuf) -> Site {
        let cluster = Cluster::without_nodes(directory);
        cluster.add_pause_image();

        let mut vm = Vm::boot();
        let directory = cluster.directory.display();
        vm.shell(&format!("./node '{directory}' '{}'", tools().display()));
        Site { cluster, vm }
    }

    fn run(&mut self, (_, function): Case<Site>) {
        if let Err(panic) = catch_unwind(AssertUnwindSafe(|| function(self))) {
            println!("{}", self.vm.shell("tail -n 30 /mnt/node1/*.log"));
            resume_unwind(panic);
        }
    }
}

pub async fn a_node_runs_a_pod_within_its_limits(Site { cluster, vm }: &mut Site) {
    cluster.kube("wait --for=create --timeout=180s node/node1");
    cluster.kube("wait --for=condition=Ready --timeout=180s node/node1");

    let mut limited = pod("limited", "", "node1");
    limited["spec"]["containers"][0]["resources"] =
        json!({"limits": {"cpu": "900m", "memory": "64Mi"}});
    cluster.apply(&[limited]);
    let addresses = cluster.running("limited").await;
    assert!(is_reachable(&addresses[0]));

    // These files exist only if each cgroup above has passed its controllers on.
    let limits = vm.shell("cat /sys/fs/cgroup/guest/node1/kubepods/pod*/{cpu,memory}.max");
    assert_eq!(limits, "90000 100000\n67108864");
}
