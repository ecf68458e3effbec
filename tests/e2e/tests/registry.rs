//! The files of `cargo xtask dist` are pushed to a registry on loopback, and a cluster installs
//! Holdfast from there.

use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode};

use holdfast_e2e::case;
use holdfast_e2e::cluster::nodes::{Cluster, NODES};
use holdfast_e2e::cluster::workloads::is_reachable;
use holdfast_e2e::lan::{self, Fixture, Suite};
use holdfast_e2e::server::Server;
use holdfast_e2e::tools::tool;
use holdfast_test_support::{ROOT, SLOW_ELECTIONS, eventually, run};
use serde_json::json;

const VERSION: &str = env!("CARGO_PKG_VERSION");
/// containerd takes plain HTTP only from loopback. So each Node serves the same storage on its own.
const REGISTRY: &str = "127.0.0.1:5000";
/// The storage is relative to the cluster's directory, which Nodes see under another path.
const SETTINGS: &str = "{version: 0.1, storage: {filesystem: {rootdirectory: registry}}, http: {addr: '127.0.0.1:5000'}}";

struct Release {
    cluster: Cluster,
    _registry: Server,
}

impl Fixture for Release {
    fn start(directory: PathBuf) -> Release {
        let cluster = Cluster::without_nodes(directory).with_nodes();
        std::fs::write(cluster.directory.join("registry.yaml"), SETTINGS).expect("writes");
        let mut serve = Command::new(tool("docker-registry"));
        serve
            .args(["serve", "registry.yaml"])
            .current_dir(&cluster.directory);
        let registry = Server::start(&mut serve, &cluster.directory.join("registry.log"));
        for node in NODES {
            let serve = format!(
                "docker-registry serve registry.yaml < /dev/null &> node{node}/registry.log"
            );
            cluster
                .on(node, &format!("cd /run/cluster; setsid --fork {serve}"))
                .expect(0);
        }
        Release {
            cluster,
            _registry: registry,
        }
    }
}

fn push(cluster: &Cluster, artifacts: &Path) {
    let buildah =
        "buildah --storage-driver vfs --root $PWD/buildah/storage --runroot $PWD/buildah/run";
    let artifacts = artifacts.display();
    let script = format!(
        "{buildah} manifest create index
         {buildah} manifest add index \"oci-archive:$(echo '{artifacts}'/*.oci.tar)\"
         {buildah} manifest push --all --tls-verify=false index docker://{REGISTRY}/holdfast:{VERSION}"
    );
    cluster.shell(&cluster.directory, &script).expect(0);
    let chart = format!("{artifacts}/holdfast-{VERSION}.tgz");
    let to = format!("oci://{REGISTRY}/charts");
    cluster
        .helm(&["push", "--plain-http", &chart, &to])
        .expect(0);
}

async fn a_release_installs_from_a_registry(release: &Release) {
    let cluster = &release.cluster;
    let artifacts =
        PathBuf::from(std::env::var_os("HOLDFAST_ARTIFACTS").expect("run `cargo xtask registry`"));
    run(Command::new("sha256sum")
        .args(["--check", "--strict", "SHA256SUMS"])
        .current_dir(&artifacts))
    .expect(0);
    eventually("the registry listens", async || {
        TcpStream::connect(REGISTRY).ok()
    })
    .await;
    push(cluster, &artifacts);

    let image = format!("{REGISTRY}/holdfast:{VERSION}");
    let values = json!({
        "image": image,
        "hostNetwork": true,
        "options": serde_json::Map::from_iter(SLOW_ELECTIONS.map(|(name, value)| (name.into(), value.into()))),
        "agent": {
            "enabled": true,
            "networks": {"10-pods.conflist": include_str!("../../../deploy/agent/example/10-pods.conflist")},
            // These Nodes masquerade Service traffic, and do without br_netfilter.
            "options": {"HOLDFAST_IGNORE_CHECKS": "sysctls"},
        },
    });
    let file = cluster.directory.join("values.json");
    std::fs::write(&file, values.to_string()).expect("writes");
    let install = format!(
        "install holdfast oci://{REGISTRY}/charts/holdfast --plain-http --version {VERSION} \
         --namespace holdfast --create-namespace --wait --values"
    );
    cluster
        .helm(&install.split(' ').chain(file.to_str()).collect::<Vec<_>>())
        .expect(0);

    let pulled = cluster.kube(
        "-n holdfast get pod/holdfast-0 --output=jsonpath={.status.containerStatuses[0].imageID}",
    );
    assert!(
        pulled.starts_with(&format!("{REGISTRY}/holdfast@sha256:")),
        "{pulled}"
    );
    cluster
        .kubectl(&[
            "apply",
            "--filename",
            &format!("{ROOT}/deploy/agent/example/db.yaml"),
        ])
        .expect(0);
    assert_eq!(cluster.running("db-0").await, ["10.88.100.10"]);
    eventually("the Pod answers", async || {
        is_reachable("10.88.100.10").then_some(())
    })
    .await;
}

fn main() -> ExitCode {
    lan::main(vec![Suite::new::<Release>(
        "registry",
        &[case!(async a_release_installs_from_a_registry)],
    )])
}
