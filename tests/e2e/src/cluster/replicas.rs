//! The replicas and the agents as Pods.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use holdfast_api::{Access, Client};
use holdfast_test_support::{ROOT, Ran, SLOW_ELECTIONS, command, credentials, run};
use k8s_openapi::api::core::v1::Secret;
use kube::Api;
use tempfile::TempDir;

use super::nodes::Cluster;
use crate::lan::{Fixture, RUNTIME};
use crate::manual::{Page, Terminal};

const INSTALL_REFERENCE: &str = "docs/reference/install.md";

/// Three replicas, and an agent on each Node.
pub struct Replicas {
    pub cluster: Cluster,
    /// The certificates of the user `admin`, as files.
    pub certificates: TempDir,
    pub access: Access,
}

impl Replicas {
    /// Installs with kustomize as the manual says, on Nodes that have no network.
    pub async fn deploy(cluster: Cluster) -> Replicas {
        Replicas::install(cluster, INSTALL_REFERENCE, "With agents", &manifests()).await
    }

    /// Installs with Helm as the manual says, on ordinary Nodes.
    pub async fn deploy_with_helm(cluster: Cluster) -> Replicas {
        Replicas::install(
            cluster,
            INSTALL_REFERENCE,
            "Example with both features",
            &chart(),
        )
        .await
    }

    /// Runs the commands of a section, checks their exit codes and the output that it shows, and
    /// waits until replicas and agents are ready.
    async fn install(cluster: Cluster, page: &str, heading: &str, checkout: &TempDir) -> Replicas {
        let section = Page::read(page).section(heading);
        assert!(
            section.steps.iter().any(|step| !step.shown.is_empty()),
            "{heading} shows no output"
        );
        let existing =
            cluster.kube("get crds,namespaces,clusterroles,priorityclasses --output=name");
        assert!(
            !existing.contains("holdfast") && !existing.contains("antrea"),
            "a new user has none: {existing}"
        );

        let mut terminal = Terminal::new(&cluster, checkout.path());
        terminal.follow(&section);
        terminal.finish();

        for pods in ["statefulset/holdfast", "daemonset/holdfast-agent"] {
            cluster
                .kubectl(&[
                    "--namespace=holdfast",
                    "rollout",
                    "status",
                    pods,
                    "--timeout=300s",
                ])
                .expect(0);
        }

        let certificates = tempfile::tempdir().expect("a temporary directory");
        let secrets = Api::<Secret>::namespaced(cluster.client().await, "holdfast");
        for (name, content) in secrets
            .get("holdfast-admin")
            .await
            .expect("it is made")
            .data
            .into_iter()
            .flatten()
        {
            std::fs::write(certificates.path().join(name), content.0).expect("writes");
        }
        let access = Access {
            credentials: Some(credentials(certificates.path(), true)),
            ..Access::default()
        };
        Replicas {
            cluster,
            certificates,
            access,
        }
    }

    /// Runs kubectl in the replicas' Namespace.
    #[track_caller]
    pub fn kubectl(&self, args: &[&str]) -> Ran {
        self.cluster
            .kubectl(&[&["--namespace=holdfast"], args].concat())
    }

    /// Waits until the Pods of the newest template are ready.
    #[track_caller]
    pub fn rolled_out(&self) {
        self.kubectl(&[
            "rollout",
            "status",
            "statefulset/holdfast",
            "--timeout=300s",
        ])
        .expect(0);
    }

    /// Waits until Nodes, replicas and agents are ready.
    #[track_caller]
    pub fn all_ready(&self) {
        self.cluster
            .kube("wait --for=condition=Ready --timeout=180s nodes --all");
        self.rolled_out();
        self.kubectl(&[
            "rollout",
            "status",
            "daemonset/holdfast-agent",
            "--timeout=180s",
        ])
        .expect(0);
    }

    /// The Node that a replica's Pod runs on.
    #[track_caller]
    pub fn node_of(&self, replica: &str) -> usize {
        let name = self
            .kubectl(&["get", "pod", replica, "--output=jsonpath={.spec.nodeName}"])
            .expect(0)
            .out;
        name.trim_start_matches("node")
            .parse()
            .expect("a Node's number")
    }

    /// The variables by which client subcommands find the replicas and are the administrator's.
    pub fn client_variables(&self) -> [(&'static str, String); 4] {
        let file = |name: &str| self.certificates.path().join(name).display().to_string();
        [
            (
                "HOLDFAST_ENDPOINTS",
                (0..3).map(endpoint).collect::<Vec<_>>().join(","),
            ),
            ("HOLDFAST_CERTIFICATE_AUTHORITY", file("ca.crt")),
            ("HOLDFAST_CLIENT_CERTIFICATE", file("tls.crt")),
            ("HOLDFAST_CLIENT_KEY", file("tls.key")),
        ]
    }

    /// Runs a client subcommand as the administrator.
    pub fn holdfast(&self, words: &str) -> Ran {
        run(command()
            .args(words.split(' '))
            .envs(self.client_variables()))
    }

    /// A client of these replicas.
    pub fn client(&self, ordinals: impl IntoIterator<Item = usize>) -> Client {
        Client::with_access(ordinals.into_iter().map(endpoint), &self.access)
            .expect("endpoints")
            .with_timeout(Duration::from_secs(30))
    }
}

impl Fixture for Replicas {
    fn start(directory: PathBuf) -> Replicas {
        RUNTIME.block_on(Replicas::deploy(
            Cluster::without_nodes(directory).with_nodes(),
        ))
    }
}

/// A directory with a copy of `deploy`, in which the replicas have the election timeouts of the
/// tests.
pub fn checkout() -> TempDir {
    let root = tempfile::tempdir().expect("a temporary directory");
    run(Command::new("cp")
        .arg("-a")
        .arg(Path::new(ROOT).join("deploy"))
        .arg(root.path()))
    .expect(0);
    for file in [
        "group/statefulset.yaml",
        "chart/files/group/statefulset.yaml",
    ] {
        add_variables(&root, file, &SLOW_ELECTIONS);
    }
    root
}

/// That copy for kustomize, and for Nodes whose bridge does not call iptables.
pub fn manifests() -> TempDir {
    let root = checkout();
    add_variables(
        &root,
        "agent/daemonset.yaml",
        &[("HOLDFAST_IGNORE_CHECKS", "sysctls")],
    );
    root
}

/// That copy for Helm. Three Nodes share this machine, so an agent may not run for seconds, and
/// needs a longer lease. A test may create the Secret `archive` with the address and the
/// credentials of its own S3 server.
pub fn chart() -> TempDir {
    let root = checkout();
    for (default, value) in [
        ("\noptions: {}", "\noptions: {HOLDFAST_EGRESS_LEASE: 8s}"),
        (
            "\nenvFrom: []",
            "\nenvFrom: [{secretRef: {name: archive, optional: true}}]",
        ),
    ] {
        replace(&root, "chart/values.yaml", default, value);
    }
    root
}

fn add_variables(root: &TempDir, file: &str, variables: &[(&str, &str)]) {
    const NEXT: &str = "            - name: HOLDFAST_LOG_FORMAT";
    let added = variables
        .iter()
        .map(|(name, value)| format!("            - {{name: {name}, value: {value}}}"));
    replace(
        root,
        file,
        NEXT,
        &added
            .chain([NEXT.to_owned()])
            .collect::<Vec<_>>()
            .join("\n"),
    );
}

fn replace(root: &TempDir, file: &str, from: &str, to: &str) {
    let file = root.path().join("deploy").join(file);
    let text = std::fs::read_to_string(&file).expect("it is there");
    assert!(text.contains(from), "{} lacks {from}", file.display());
    std::fs::write(file, text.replace(from, to)).expect("writes");
}

fn endpoint(ordinal: usize) -> String {
    format!("holdfast-{ordinal}.holdfast-peers.holdfast.svc:7601")
}
