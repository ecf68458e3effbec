//! The README's commands install the controller on a cluster that has nothing of Holdfast.

use std::path::{Path, PathBuf};

use holdfast_e2e::case;
use holdfast_e2e::cluster::nodes::Cluster;
use holdfast_e2e::cluster::replicas::checkout;
use holdfast_e2e::lan::{Case, Fixture};
use holdfast_test_support::ROOT;

use crate::wait::eventually;

pub const CASES: &[Case<NewCluster>] = &[case!(async its_commands_install_a_controller_that_allocates_ips)];

pub struct NewCluster(Cluster);

impl Fixture for NewCluster {
    fn start(directory: PathBuf) -> NewCluster {
        NewCluster(Cluster::without_nodes(directory).with_ordinary_nodes())
    }
}

async fn its_commands_install_a_controller_that_allocates_ips(NewCluster(cluster): &NewCluster) {
    let checkout = checkout();
    let run = |command: &str| cluster.shell(checkout.path(), command);
    let readme = std::fs::read_to_string(Path::new(ROOT).join("README.md")).expect("it is there");
    let section = readme.split("\n## ").find(|it| it.starts_with("Install on Kubernetes\n")).expect("a section");
    for command in section.lines().filter_map(|line| line.strip_prefix("    ")) {
        run(command).expect(0);
    }
    assert_eq!(cluster.kube("-n holdfast get statefulset/holdfast --output=jsonpath={.status.readyReplicas}"), "3");
    assert_eq!(cluster.kube("-n holdfast get daemonsets --output=name"), "", "no Node's networking may change");

    run("kubectl apply -f deploy/agent/example/db.yaml").expect(0);
    eventually("the controller shows the StatefulSet's block", async || {
        run("holdfast reservation list --kubernetes").out.contains("10.88.100.10").then_some(())
    })
    .await;
}
