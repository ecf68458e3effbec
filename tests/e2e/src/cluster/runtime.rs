//! Calls the real CNI bridge plugin as a container runtime does, in orders that a kubelet cannot be
//! made to produce.

use std::collections::BTreeMap;
use std::io::Write;
use std::os::unix::net::UnixStream;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

use holdfast_api::Client;
use holdfast_api::v1::ListAttachmentsRequest;
use holdfast_test_support::{Process, binary, command_of, eventually, run};
use k8s_openapi::api::core::v1::Pod;
use kube::api::{Api, DeleteParams, PostParams};
use rustix::process::{Pid, Signal, kill_process_group};
use serde_json::{Value, json};
use tempfile::TempDir;

use super::nodes::Cluster;
use super::workloads::{node, pod, pool};
use crate::control_plane::kubeconfig_of;
use crate::lan::{Fixture, RUNTIME};
use crate::tools::tool;

pub const GROUP: &str = "127.0.0.1:7601";
pub const METRICS: &str = "127.0.0.1:7681";
pub const PODS: usize = 8;

/// A Node without a kubelet, with the Pods `pod-0` and so on, and a cluster of one replica.
pub struct Runtime {
    pub cluster: Cluster,
    pub files: TempDir,
    pub plugins: PathBuf,
    pods: Api<Pod>,
    uids: Vec<String>,
    /// The pools that the network names, if any.
    pub pools: Option<[&'static str; 1]>,
    /// The network's `cniVersion`.
    pub version: &'static str,
    /// Whether `CNI_ARGS` has `K8S_POD_UID`.
    pub passes_uid: bool,
    pub replica: Process,
    pub agent: Process,
}

pub fn start_agent(binary: &Path, machine: &Path, endpoints: &str, more: &[&str]) -> Process {
    let mut agent = command_of(binary);
    agent
        .args(["agent", "--node-name=driven", "--endpoints", endpoints])
        .args(more);
    Process::start(
        agent
            .arg("--agent-dir")
            .arg(machine.join("disk"))
            .arg("--run-dir")
            .arg(machine.join("run")),
    )
}

pub fn ready_agent(binary: &Path, machine: &Path) -> Process {
    let mut agent = start_agent(binary, machine, GROUP, &["--metrics-listen", METRICS]);
    agent.line(|line| line.ends_with(": ready"));
    agent
}

pub fn start_replica(
    binary: &Path,
    cluster: &Cluster,
    mode: &str,
    listen: &str,
    others: &str,
) -> Process {
    Process::start(
        replica(binary, cluster, mode, listen, others).arg(format!("--kubernetes={mode}")),
    )
}

fn replica(binary: &Path, cluster: &Cluster, data: &str, listen: &str, others: &str) -> Command {
    let mut serve = command_of(binary);
    serve.args([
        "serve",
        "--name=a",
        "--listen",
        listen,
        &format!("--initial-members=a={listen}{others}"),
    ]);
    serve.arg("--data-dir").arg(cluster.directory.join(data));
    serve.env("KUBECONFIG", kubeconfig_of(&cluster.directory, "admin"));
    serve
}

/// Creates a Pod of the pool `lan`, or one with these annotations. Returns its UID.
async fn create(pods: &Api<Pod>, number: usize, annotations: Option<Value>) -> String {
    let mut pod = pod(&format!("pod-{number}"), "lan", "driven");
    if let Some(annotations) = annotations {
        pod["metadata"]["annotations"] = annotations;
    }
    pod["spec"]["tolerations"] = json!([{"operator": "Exists"}]);
    let created = pods
        .create(
            &PostParams::default(),
            &serde_json::from_value(pod).expect("a Pod"),
        )
        .await;
    created
        .expect("it is allowed")
        .metadata
        .uid
        .expect("it has one")
}

/// The address of a call's result, or its error.
pub fn answer(call: Child) -> Result<String, String> {
    let output = call.wait_with_output().expect("it ends");
    let printed: Value = serde_json::from_slice(&output.stdout).unwrap_or_default();
    let address = printed["ips"][0]["address"]
        .as_str()
        .unwrap_or_default()
        .trim_end_matches("/16");
    if output.status.success() {
        Ok(address.to_owned())
    } else {
        Err(printed.to_string())
    }
}

/// Kills the main plugin and ours. They may have ended already.
pub fn kill(call: &Child) {
    let _ = kill_process_group(Pid::from_child(call), Signal::KILL);
}

impl Runtime {
    /// Starts the replica and the agent of a build. Its CNI plugin lies beside the binary.
    pub async fn of_build(binary: &Path, directory: PathBuf) -> Runtime {
        let cluster = Cluster::without_nodes(directory);
        cluster.install_crds();
        cluster.apply(&[
            node("driven"),
            pool("lan", "10.88.100.1", "10.88.100.8", "10.88.0.1/16"),
        ]);
        let pods = Api::default_namespaced(cluster.client().await);
        let mut uids = Vec::new();
        for number in 0..PODS {
            uids.push(create(&pods, number, None).await);
        }
        let files = tempfile::tempdir().expect("a temporary directory");
        let replica = start_replica(binary, &cluster, "standalone", GROUP, "");
        let agent = ready_agent(binary, files.path());
        Runtime {
            agent,
            cluster,
            files,
            plugins: binary.with_file_name(""),
            pods,
            uids,
            pools: None,
            version: "1.1.0",
            passes_uid: true,
            replica,
        }
    }

    /// Begins a call. `more` are further `CNI_ARGS`, which come first.
    pub fn call(&self, verb: &str, pod: usize, container: &str, more: &str) -> Child {
        let netns = self.files.path().join(container);
        if verb == "ADD" && !netns.exists() {
            std::fs::write(&netns, "").expect("writes");
            run(Command::new("unshare").args([&format!("--net={}", netns.display()), "true"]))
                .expect(0);
        }
        let uid = if self.passes_uid {
            format!(";K8S_POD_UID={}", self.uids[pod])
        } else {
            String::new()
        };
        let named = format!("K8S_POD_NAMESPACE=default;K8S_POD_NAME=pod-{pod}{uid}");
        let mut bridge = Command::new(tool("bridge"));
        bridge.envs([
            ("CNI_COMMAND", verb),
            ("CNI_CONTAINERID", container),
            ("CNI_IFNAME", "eth0"),
        ]);
        bridge.env("CNI_ARGS", format!("IgnoreUnknown=1;{more}{named}"));
        bridge
            .env("CNI_NETNS", netns)
            .env("CNI_PATH", &self.plugins);
        let mut call = bridge
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .process_group(0)
            .spawn()
            .expect("it starts");
        let mut ipam = json!({"type": "holdfast-ipam", "agentDir": self.files.path().join("disk")});
        if let Some(pools) = self.pools {
            ipam["pools"] = json!(pools);
        }
        let config = json!({"cniVersion": self.version, "name": "pods", "type": "bridge", "bridge": "lan", "ipam": ipam});
        call.stdin
            .take()
            .expect("is piped")
            .write_all(config.to_string().as_bytes())
            .expect("it reads");
        call
    }

    pub fn add(&self, pod: usize, container: &str) -> Result<String, String> {
        answer(self.call("ADD", pod, container, ""))
    }

    /// The namespace stays, so that only the DEL can end the attachment.
    pub fn del(&self, pod: usize, container: &str) {
        answer(self.call("DEL", pod, container, "")).expect("a DEL always succeeds");
    }

    /// Deletes a Pod by force, and creates another of its name.
    pub async fn replace(&mut self, pod: usize, annotations: Option<Value>) {
        self.pods
            .delete(
                &format!("pod-{pod}"),
                &DeleteParams::default().grace_period(0),
            )
            .await
            .expect("it is there");
        self.uids[pod] = create(&self.pods, pod, annotations).await;
    }

    /// Kills the replica, and starts one of a build on its data. Without options, it has no
    /// Kubernetes bridge.
    pub fn restart_replica(&mut self, binary: &Path, options: &[&str]) {
        self.replica.kill();
        self.replica.end();
        let mut serve = replica(binary, &self.cluster, "standalone", GROUP, "");
        self.replica = Process::start(serve.arg("--log-format=json").args(options));
        self.replica.line(|line| line.contains("\"ready\""));
    }

    /// Kills the agent, starts one of a build, and waits until that takes calls. It may not be
    /// ready yet.
    pub async fn restart_agent(&mut self, binary: &Path, options: &[&str]) {
        self.kill_agent();
        self.agent = start_agent(binary, self.files.path(), GROUP, options);
        eventually("the agent listens", async || {
            UnixStream::connect(self.files.path().join("disk/add.sock")).ok()
        })
        .await;
    }

    pub fn kill_agent(&mut self) {
        self.agent.kill();
        self.agent.end();
    }

    /// Waits until the spool is empty and the ledger has exactly these containers, each with its
    /// address.
    pub async fn settles_at(&self, expected: &[(&str, &str)]) {
        let client = Client::new([GROUP]).expect("an endpoint");
        let expected = expected.iter().copied().collect::<BTreeMap<_, _>>();
        eventually(&format!("the ledger has {expected:?}"), async || {
            let is_drained = self
                .files
                .path()
                .join("disk/spool")
                .read_dir()
                .ok()?
                .count()
                == 0;
            let all = client
                .list_attachments(ListAttachmentsRequest::default())
                .await
                .ok()?
                .attachments;
            let all: BTreeMap<&str, &str> = all
                .iter()
                .map(|it| (&*it.container, &*it.addresses[0]))
                .collect();
            (is_drained && all == expected).then_some(())
        })
        .await;
    }
}

impl Fixture for Runtime {
    fn start(directory: PathBuf) -> Runtime {
        RUNTIME.block_on(Runtime::of_build(&binary(), directory))
    }
}
