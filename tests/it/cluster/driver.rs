//! Calls the real bridge plugin as a container runtime does, in orders and with kills that no kubelet makes on demand.

use std::collections::BTreeMap;
use std::io::Write;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::Instant;

use holdfast_api::Client;
use holdfast_api::v1::ListAttachmentsRequest;
use k8s_openapi::api::core::v1::Pod;
use kube::api::{Api, DeleteParams, PostParams};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use rustix::process::{Pid, Signal, kill_process_group};
use serde_json::{Value, json};
use tempfile::TempDir;

use super::nodes::{Cluster, plugins};
use super::workloads::{node, pod, pool};
use crate::faults::group::eventually;
use crate::faults::{seed, serial};
use crate::fixtures::{Process, command, http_get, run};
use crate::kubernetes::control_plane::kubeconfig_of;

const GROUP: &str = "127.0.0.1:7601";
const METRICS: &str = "127.0.0.1:7681";
const PODS: usize = 8;

/// A Node without a kubelet, with the Pods `pod-0` and so on, and a group of one replica.
struct Runtime {
    cluster: Cluster,
    files: TempDir,
    plugins: PathBuf,
    pods: Api<Pod>,
    uids: Vec<String>,
    /// The pools that the network names, if any.
    pools: Option<[&'static str; 1]>,
    replica: Process,
    agent: Process,
}

fn start_agent(machine: &Path, endpoints: &str, more: &[&str]) -> Process {
    let mut agent = command();
    agent.args(["agent", "--node-name=driven", "--endpoints", endpoints]).args(more);
    Process::start(agent.arg("--agent-dir").arg(machine.join("disk")).arg("--run-dir").arg(machine.join("run")))
}

fn ready_agent(machine: &Path) -> Process {
    let mut agent = start_agent(machine, GROUP, &["--metrics-listen", METRICS]);
    agent.line(|line| line.ends_with(": ready"));
    agent
}

fn start_replica(cluster: &Cluster, mode: &str, listen: &str, others: &str) -> Process {
    let mut serve = command();
    serve.args(["serve", "--name=a", "--listen", listen, &format!("--initial-members=a={listen}{others}")]);
    serve.arg(format!("--kubernetes={mode}")).arg("--data-dir").arg(cluster.directory.join(mode));
    Process::start(serve.env("KUBECONFIG", kubeconfig_of(&cluster.directory, "admin")))
}

/// Creates a Pod of the pool `lan`, or one with these annotations. Returns its UID.
async fn create(pods: &Api<Pod>, number: usize, annotations: Option<Value>) -> String {
    let mut pod = pod(&format!("pod-{number}"), "lan", "driven");
    if let Some(annotations) = annotations {
        pod["metadata"]["annotations"] = annotations;
    }
    pod["spec"]["tolerations"] = json!([{"operator": "Exists"}]);
    let created = pods.create(&PostParams::default(), &serde_json::from_value(pod).expect("a Pod")).await;
    created.expect("it is allowed").metadata.uid.expect("it has one")
}

/// The address of a call's result, or its error.
fn answer(call: Child) -> Result<String, String> {
    let output = call.wait_with_output().expect("it ends");
    let printed: Value = serde_json::from_slice(&output.stdout).unwrap_or_default();
    let address = printed["ips"][0]["address"].as_str().unwrap_or_default().trim_end_matches("/16");
    if output.status.success() { Ok(address.to_owned()) } else { Err(printed.to_string()) }
}

/// Kills the main plugin and ours. They may have ended already.
fn kill(call: &Child) {
    let _ = kill_process_group(Pid::from_child(call), Signal::KILL);
}

#[track_caller]
fn assert_refused(answer: Result<String, String>, why: &str) {
    let error = answer.expect_err(why);
    assert!(error.contains(why), "{error}");
}

impl Runtime {
    async fn start(cluster: Cluster) -> Runtime {
        cluster.apply(&[node("driven"), pool("lan", "10.88.100.1", "10.88.100.8", "10.88.0.1/16")]);
        let (pods, mut uids) = (Api::default_namespaced(cluster.client().await), Vec::new());
        for number in 0..PODS {
            uids.push(create(&pods, number, None).await);
        }
        let files = tempfile::tempdir().expect("a temporary directory");
        let replica = start_replica(&cluster, "standalone", GROUP, "");
        let agent = ready_agent(files.path());
        Runtime { agent, cluster, files, plugins: plugins(), pods, uids, pools: None, replica }
    }

    /// Begins a call. `more` are further `CNI_ARGS`, which come first.
    fn call(&self, verb: &str, pod: usize, container: &str, more: &str) -> Child {
        let netns = self.files.path().join(container);
        if verb == "ADD" && !netns.exists() {
            std::fs::write(&netns, "").expect("writes");
            run(Command::new("unshare").args([&format!("--net={}", netns.display()), "true"])).expect(0);
        }
        let named = format!("K8S_POD_NAMESPACE=default;K8S_POD_NAME=pod-{pod};K8S_POD_UID={}", self.uids[pod]);
        let mut bridge = Command::new(self.cluster.node_programs.join("bridge"));
        bridge.envs([("CNI_COMMAND", verb), ("CNI_CONTAINERID", container), ("CNI_IFNAME", "eth0")]);
        bridge.env("CNI_ARGS", format!("IgnoreUnknown=1;{more}{named}"));
        bridge.env("CNI_NETNS", netns).env("CNI_PATH", &self.plugins);
        let mut call = bridge.stdin(Stdio::piped()).stdout(Stdio::piped()).process_group(0).spawn().expect("it starts");
        let mut ipam = json!({"type": "holdfast-ipam", "agentDir": self.files.path().join("disk")});
        if let Some(pools) = self.pools {
            ipam["pools"] = json!(pools);
        }
        let config = json!({"cniVersion": "1.1.0", "name": "pods", "type": "bridge", "bridge": "lan", "ipam": ipam});
        call.stdin.take().expect("is piped").write_all(config.to_string().as_bytes()).expect("it reads");
        call
    }

    fn add(&self, pod: usize, container: &str) -> Result<String, String> {
        answer(self.call("ADD", pod, container, ""))
    }

    /// The namespace stays, so that only the DEL can end the attachment.
    fn del(&self, pod: usize, container: &str) {
        answer(self.call("DEL", pod, container, "")).expect("a DEL always succeeds");
    }

    /// Deletes a Pod by force, and creates another of its name.
    async fn replace(&mut self, pod: usize, annotations: Option<Value>) {
        self.pods.delete(&format!("pod-{pod}"), &DeleteParams::default().grace_period(0)).await.expect("it is there");
        self.uids[pod] = create(&self.pods, pod, annotations).await;
    }

    fn kill_agent(&mut self) {
        self.agent.kill();
        self.agent.end();
    }

    /// Waits until the spool is empty and the ledger has exactly these containers, each with its address.
    async fn settles_at(&self, expected: &[(&str, &str)]) {
        let (client, expected) =
            (Client::new([GROUP]).expect("an endpoint"), expected.iter().copied().collect::<BTreeMap<_, _>>());
        eventually(&format!("the ledger has {expected:?}"), async || {
            let is_drained = self.files.path().join("disk/spool").read_dir().ok()?.count() == 0;
            let all = client.list_attachments(ListAttachmentsRequest::default()).await.ok()?.attachments;
            let all: BTreeMap<&str, &str> = all.iter().map(|it| (&*it.container, &*it.addresses[0])).collect();
            (is_drained && all == expected).then_some(())
        })
        .await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn calls_in_any_order_and_kills() {
    let _alone = serial().await;
    let Some(cluster) = Cluster::without_nodes("cluster::driver::calls_in_any_order_and_kills") else { return };
    let mut runtime = Runtime::start(cluster).await;
    a_late_del_takes_nothing_from_the_new_sandbox(&runtime).await;
    the_network_and_annotations_choose_the_address(&mut runtime).await;
    an_add_that_is_overtaken_by_its_del_leaves_nothing(&runtime).await;
    a_sandbox_outlives_the_journal_and_ends_with_its_namespace(&mut runtime).await;
    a_node_has_one_agent(&runtime);
    kills_at_random_points(&mut runtime).await;
    mode_antrea_refuses_the_plugin(&mut runtime);
}

async fn a_late_del_takes_nothing_from_the_new_sandbox(runtime: &Runtime) {
    assert_eq!(answer(runtime.call("ADD", 0, "old", "IP=10.88.100.5;")).as_deref(), Ok("10.88.100.5"));
    assert_eq!(runtime.add(0, "new").as_deref(), Ok("10.88.100.5"));
    runtime.del(0, "old");
    runtime.settles_at(&[("new", "10.88.100.5")]).await;
    assert_refused(answer(runtime.call("ADD", 1, "taken", "IP=10.88.100.5;")), "is held by Pod default/pod-0");
    assert_refused(answer(runtime.call("ADD", 0, "stale", "K8S_POD_UID=other;")), "does not have the UID other");
    runtime.del(0, "new");
}

async fn the_network_and_annotations_choose_the_address(runtime: &mut Runtime) {
    runtime.replace(4, Some(json!({"ipam.antrea.io/pod-ips": "10.88.100.7"}))).await;
    assert_refused(runtime.add(4, "without"), "the network pods names no pools");
    runtime.pools = Some(["lan"]);
    assert_eq!(runtime.add(4, "named").as_deref(), Ok("10.88.100.7"));
    runtime.del(4, "named");
    runtime.replace(4, Some(json!({"ipam.antrea.io/pod-ips": "10.99.0.7"}))).await;
    runtime.add(4, "second").expect("the annotation is of another network");
    runtime.del(4, "second");

    runtime.pools = None;
    runtime.cluster.kube("annotate namespace default ipam.antrea.io/ippools=lan");
    runtime.replace(4, Some(json!({}))).await;
    eventually("the pools of its Namespace count", async || {
        let container = format!("inherits-{}", rand::random::<u32>());
        let added = runtime.add(4, &container);
        runtime.del(4, &container);
        added.ok()
    })
    .await;
    runtime.settles_at(&[]).await;
}

async fn an_add_that_is_overtaken_by_its_del_leaves_nothing(runtime: &Runtime) {
    let counts = |what: &str| http_get(METRICS, "/metrics").contains(what).then_some(());
    runtime.replica.stop();
    let call = runtime.call("ADD", 1, "overtaken", "");
    eventually("the agent has the call", async || counts("adds_in_progress 1")).await;
    kill(&call);
    answer(call).expect_err("it was killed");
    eventually("the agent has stopped waiting", async || counts("abandoned\"} 1")).await;
    runtime.del(1, "overtaken");
    runtime.replica.go_on();
    runtime.settles_at(&[]).await;
    // The agent has forgotten the DEL, so this is the ledger's answer.
    assert_refused(runtime.add(1, "overtaken"), "on Node driven has been deleted");
}

async fn a_sandbox_outlives_the_journal_and_ends_with_its_namespace(runtime: &mut Runtime) {
    let address = runtime.add(2, "lives").expect("there is room");
    runtime.add(3, "vanishes").expect("there is room");
    runtime.kill_agent();
    std::fs::remove_dir_all(runtime.files.path().join("disk")).expect("removes");
    run(Command::new("umount").arg(runtime.files.path().join("vanishes"))).expect(0);
    runtime.agent = ready_agent(runtime.files.path());
    runtime.settles_at(&[("lives", &address)]).await;
}

fn a_node_has_one_agent(runtime: &Runtime) {
    let own = runtime.files.path();
    std::fs::create_dir_all(own.join("clone/disk")).expect("a directory");
    std::fs::copy(own.join("disk/machine"), own.join("clone/disk/machine")).expect("copies");
    for (machine, why) in [
        ("", "another agent runs on this Node"),
        ("other", "another machine has Pods as Node driven"),
        ("clone", "another agent of Node driven has not been silent"),
    ] {
        println!("{}", start_agent(&own.join(machine), GROUP, &[]).line(|line| line.contains(why)));
    }
    runtime.del(2, "lives");
}

/// Each Pod is deleted by force after its ADD, so only its attachment keeps its address from others.
/// The pool has one address for each Pod, so one that leaks is missed.
async fn kills_at_random_points(runtime: &mut Runtime) {
    let mut random = StdRng::seed_from_u64(seed());
    let began = Instant::now();
    runtime.add(0, "timed").expect("there is room");
    runtime.del(0, "timed");
    let usual = began.elapsed() / 2;
    let (mut running, mut broken) = (BTreeMap::<usize, (String, String)>::new(), 0);
    let mut most = 0;
    for round in 0..200 {
        most = most.max(running.len());
        let pod = random.random_range(0..PODS);
        let (verb, container) = running.remove(&pod).map_or(("ADD", format!("c{round}")), |(it, _)| ("DEL", it));
        let call = runtime.call(verb, pod, &container, "");
        // This chooses the moment of the fault.
        std::thread::sleep(usual.mul_f64(random.random()));
        let (of_plugin, of_agent) = [(true, false), (false, true), (true, true)][round % 3];
        if of_plugin {
            kill(&call);
        }
        if of_agent {
            runtime.kill_agent();
        }
        match answer(call) {
            Ok(address) if verb == "ADD" => {
                assert!(running.values().all(|(_, other)| *other != address), "{address} twice: {running:?}");
                running.insert(pod, (container, address));
            }
            Ok(_) => {}
            Err(_) => {
                broken += 1;
                runtime.del(pod, &container);
            }
        }
        if verb == "ADD" {
            runtime.replace(pod, None).await;
        }
        if of_agent {
            runtime.agent = ready_agent(runtime.files.path());
        }
        runtime.settles_at(&running.values().map(|(container, it)| (&**container, &**it)).collect::<Vec<_>>()).await;
    }
    println!("200 kills, of which {broken} broke their call");
    assert!(broken > 0 && most > 1, "the kills showed nothing: at most {most} sandboxes ran at once");
    for (pod, (container, _)) in running {
        runtime.del(pod, &container);
    }
    runtime.settles_at(&[]).await;
    for pod in 0..PODS {
        runtime.add(pod, &format!("last{pod}")).expect("no address has leaked");
    }
    run(command().args(["check", "--endpoints", GROUP])).expect(0);
}

fn mode_antrea_refuses_the_plugin(runtime: &mut Runtime) {
    // A leader would end, because this cluster has no Antrea. Every replica refuses alike.
    let _replica = start_replica(&runtime.cluster, "antrea", "127.0.0.1:7602", ",b=127.0.0.1:7603,c=127.0.0.1:7604");
    answer(runtime.call("STATUS", 0, "none", "")).expect("the Node was accepted");
    runtime.kill_agent();
    std::fs::remove_dir_all(runtime.files.path().join("disk")).expect("removes");
    runtime.agent = start_agent(runtime.files.path(), "127.0.0.1:7602", &[]);
    runtime.agent.line(|line| line.contains("mode antrea"));
    for verb in ["STATUS", "ADD"] {
        assert_refused(answer(runtime.call(verb, 0, "refused", "")), "mode antrea, where Antrea gives Pods");
    }
}
