//! `cargo xtask cluster`: a three-Node playground cluster with Holdfast installed.

use std::process::ExitCode;

use holdfast_e2e::cluster::nodes::Cluster;
use holdfast_e2e::cluster::replicas::Replicas;
use holdfast_e2e::lan;

fn main() -> ExitCode {
    lan::run(async |directory| {
        let replicas = Replicas::deploy(Cluster::without_nodes(directory).with_nodes()).await;
        let shell = replicas
            .cluster
            .shell_from_outside(&replicas.client_variables());
        println!("The cluster runs until Ctrl-C. This starts a shell in it:\n\n    {shell}\n");
        std::future::pending::<()>().await;
    })
}
