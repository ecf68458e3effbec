//! A whole installation as a release has left it: three replicas, four agents and the Kubernetes
//! objects.
//!
//! | file | has |
//! |---|---|
//! | `disks.tar.gz` | the replicas' data directories, and the agents' data and run directories |
//! | `objects.json` | the Kubernetes objects, by their keys in etcd |
//! | `answers.json` | what the release itself printed after a start on these data directories |
//!
//! The three logs end at different entries. One replica has missed all workloads, and the leader has
//! an entry that no other has. The ledgers of 0.1.0, 0.3.0 and 0.5.0 are held at their cluster
//! versions, and floating IPs came with 0.5.0.

use std::fs;
use std::io::{Read, Write};
use std::net::IpAddr;
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::process::Command;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use holdfast_test_support::{LocalCluster, Process, ROOT, command, run};
use serde_json::{Map, Value, json};

use super::host::{Host, MEMORY, NODES, ip};
use super::replicas::ENDPOINTS;
use super::wait::until;
use super::{Lab, floating};
use crate::harness::{self, Kind, name_of, namespace_of, range};

/// The network namespace of `db-0`, which has floating IPs.
pub const FLOATING_POD: Host = Host::Pod(2, 'b');
/// The Node of `kv-0`, which has its IP from the agent.
pub const IPAM_NODE: u8 = 3;

const RELEASES: &str = "tests/compat/releases";

const KINDS: [Kind; 9] = [
    Kind::Namespace,
    Kind::Node,
    Kind::IpPool,
    Kind::ExternalIpPool,
    Kind::Egress,
    Kind::StatefulSet,
    Kind::Pod,
    Kind::Reservation,
    Kind::Lease,
];

const QUESTIONS: [&str; 9] = [
    "settings get",
    "pool list",
    "reservation list",
    "grant list",
    "egress list",
    "node attachments node3",
    "history --egress main",
    "history --owner vm-1",
    "history --reservation default/kv --ordinal 0",
];

#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Recording(PathBuf);

impl Recording {
    /// The recording in a release's directory.
    pub fn of(release: &Path) -> Recording {
        Recording(release.join("cluster"))
    }

    pub fn of_commit(commit: &str) -> Recording {
        Recording::of(&Path::new(ROOT).join(RELEASES).join(commit))
    }

    /// That of each release.
    pub fn list() -> Vec<Recording> {
        let releases = Path::new(ROOT).join(RELEASES).read_dir();
        let releases = releases
            .expect("a directory")
            .map(|entry| entry.expect("an entry").path());

        // That commit is no release.
        let releases = releases.filter(|release| !release.ends_with("19a7e00"));
        let mut all: Vec<Recording> = releases.map(|release| Recording::of(&release)).collect();
        all.sort();
        assert!(!all.is_empty(), "no release is recorded");
        all
    }

    /// Records the build under test.
    pub fn write(&self, lab: &mut Lab) {
        fs::create_dir_all(&self.0).expect("a directory");
        lab.heal();
        // The answers must stay the same, however many years later they are compared.
        lab.replicas.holdfast("settings set --history-age 36500d");

        let leader = lab.replicas.group.leader();
        let [behind, follower] = [1, 2].map(|offset| (leader + offset) % 3);
        let mut ends = vec![lab.replicas.read_last_log_index(behind)];
        lab.replicas.kill(behind);

        lab.main_egress_on(1);
        lab.objects.expect_assigned("main", 1);
        start_ipam_pod(lab);
        floating::create_set(lab);
        floating::start_ordinal(lab, FLOATING_POD);
        floating::expect_working(lab, FLOATING_POD);
        lab.replicas.holdfast("grant vm-1 --pool kv");
        // The status writer and the checkpoints follow within this time.
        lab.agent(IPAM_NODE).expect_renewals(10);
        for node in NODES {
            lab.agent(node).terminate();
        }

        ends.push(lab.replicas.read_last_log_index(follower));
        lab.replicas.kill(follower);
        lab.replicas.propose_nothing(leader);
        ends.push(lab.replicas.read_last_log_index(leader));
        lab.replicas.kill(leader);
        assert!(ends.is_sorted_by(|a, b| a < b), "the logs end at {ends:?}");

        self.write_disks(lab);
        self.write_json("objects.json", list_objects(lab));
        let _replicas = start_without_kubernetes(lab);
        let answers = QUESTIONS.map(|words| (words.to_owned(), ask(lab, words)));
        self.write_json("answers.json", Map::from_iter(answers));
    }

    fn write_disks(&self, lab: &mut Lab) {
        let staging = tempfile::tempdir().expect("a directory");
        for (name, directory) in list_disks(lab) {
            copy(&directory, &staging.path().join(name));
        }

        let mut tar = Command::new("tar");
        tar.args(["--create", "--gzip", "--exclude=*.sock", "--file"]);
        run(tar
            .arg(self.0.join("disks.tar.gz"))
            .arg(".")
            .current_dir(&staging))
        .expect(0);
    }

    fn write_json(&self, name: &str, fields: Map<String, Value>) {
        let text = format!("{:#}\n", Value::Object(fields));
        fs::write(self.0.join(name), text).expect("writes");
    }

    fn read_json(&self, name: &str) -> Map<String, Value> {
        let bytes = fs::read(self.0.join(name)).expect("it is recorded");
        serde_json::from_slice(&bytes).expect("JSON")
    }

    /// What each subcommand printed.
    pub fn read_answers(&self) -> Map<String, Value> {
        self.read_json("answers.json")
    }

    /// The objects by their keys in etcd.
    pub fn read_objects(&self) -> Map<String, Value> {
        self.read_json("objects.json")
    }

    /// Stops all replicas and agents, and replaces their disks and the objects with the recording.
    pub fn load(&self, lab: &mut Lab) {
        println!("  {}", self.0.display());
        lab.reset_nodes();
        lab.replicas.kill_all();
        *lab.floating_nodes.lock() = vec![2];

        let staging = tempfile::tempdir().expect("a directory");
        let mut tar = Command::new("tar");
        tar.args(["--extract", "--file"]);
        run(tar.arg(self.0.join("disks.tar.gz")).current_dir(&staging)).expect(0);
        for (name, directory) in list_disks(lab) {
            if directory.exists() {
                fs::remove_dir_all(&directory).expect("removes");
            }
            copy(&staging.path().join(name), &directory);
        }

        self.load_objects(lab);
    }

    /// Writes into etcd, because the API server would give each object a new UID.
    fn load_objects(&self, lab: &Lab) {
        let encode = |text: &str| BASE64_STANDARD.encode(text);
        for kind in KINDS {
            let prefix = kind.etcd_prefix();
            let all = json!({"key": encode(&prefix), "range_end": encode(&format!("{prefix}~"))});
            lab.control_plane.ask_etcd("kv/deleterange", &all);
        }

        let objects = self.read_objects();
        for (key, object) in &objects {
            let pair = json!({"key": encode(key), "value": encode(&object.to_string())});
            lab.control_plane.ask_etcd("kv/put", &pair);
        }
        until(
            "the API server has the objects",
            || list_objects(lab),
            |served| served.keys().eq(objects.keys()),
        );
    }
}

/// Each directory, with its name in the archive.
fn list_disks(lab: &mut Lab) -> Vec<(String, PathBuf)> {
    let mut disks = Vec::new();
    for at in 0..3 {
        let name = format!("replica-{}", LocalCluster::name(at));
        disks.push((name, lab.replicas.group.data(at)));
    }
    for node in NODES {
        for name in ["agent-dir", "run"] {
            let directory = lab.agent(node).path(name);
            disks.push((format!("node{node}-{name}"), directory.into()));
        }
    }
    disks
}

fn copy(from: &Path, to: &Path) {
    fs::create_dir_all(to.parent().expect("it is no root")).expect("a directory");
    run(Command::new("cp").arg("--archive").args([from, to])).expect(0);
}

/// The objects by their keys in etcd, without the API server's own Lease.
pub fn list_objects(lab: &Lab) -> Map<String, Value> {
    let mut objects = Map::new();
    for kind in KINDS {
        for mut object in lab.objects.runtime.block_on(lab.objects.api.list(kind)) {
            if kind == Kind::Lease && name_of(&object) != "holdfast" {
                continue;
            }

            let path = [namespace_of(&object), name_of(&object)].join("/");
            object["apiVersion"] = kind.api_version().into();
            let metadata = object["metadata"].as_object_mut().expect("metadata");
            metadata.remove("resourceVersion");
            objects.insert(kind.etcd_prefix() + path.trim_start_matches('/'), object);
        }
    }
    objects
}

/// The command that starts one replica on its data.
pub fn serve_without_kubernetes(lab: &Lab, at: usize) -> Command {
    let mut serve = command();
    serve.args(["serve", "--plaintext", "--cluster-token=test"]);
    serve.args(["--log-format=json", "--disk-watermark=0"]);
    serve.args(["--name", LocalCluster::name(at), "--listen", ENDPOINTS[at]]);
    serve.arg("--data-dir").arg(lab.replicas.group.data(at));
    serve
}

/// Starts the replicas on their data, so that only the ledger decides what they answer.
pub fn start_without_kubernetes(lab: &Lab) -> Vec<Process> {
    let start = |at: usize| Process::start(&mut serve_without_kubernetes(lab, at));

    let mut replicas: Vec<Process> = (0..3).map(start).collect();
    for replica in &mut replicas {
        replica.line(|line| line.contains("\"ready\""));
    }
    replicas
}

pub fn ask(lab: &Lab, words: &str) -> Value {
    serde_json::from_str(&lab.replicas.holdfast(&format!("{words} -o json"))).expect("JSON")
}

/// Creates the StatefulSet `kv`, and starts its first Pod.
fn start_ipam_pod(lab: &Lab) {
    let ranges = [range("10.88.100.1", "10.88.100.8")];
    let pool = harness::pool("kv", &ranges, "10.88.0.1", 16);
    lab.objects.create(Kind::IpPool, &pool);
    let set = harness::set("default", "kv", 2, "kv");
    lab.objects.create(Kind::StatefulSet, &set);

    let uid = &lab.objects.get(Kind::StatefulSet, "kv")["metadata"]["uid"];
    let mut pod = set["spec"]["template"].clone();
    pod["metadata"]["namespace"] = json!("default");
    pod["metadata"]["name"] = json!("kv-0");
    pod["metadata"]["ownerReferences"] = json!([
        {"apiVersion": "apps/v1", "kind": "StatefulSet", "name": "kv", "uid": uid, "controller": true},
    ]);
    pod["spec"]["nodeName"] = json!(Host::Node(IPAM_NODE).to_string());
    lab.objects.create(Kind::Pod, &pod);

    let address = add_sandbox(lab, "first");
    lab.objects.report_addresses("kv-0", &[address]);
}

/// Asks the agent for the IP of `kv-0`, as the CNI plugin does.
#[track_caller]
pub fn add_sandbox(lab: &Lab, container: &str) -> IpAddr {
    let uid = &lab.objects.get(Kind::Pod, "kv-0")["metadata"]["uid"];
    let add = json!({
        "id": format!("{container}:eth0"),
        "pod": {"namespace": "default", "name": "kv-0", "uid": uid},
        "network": "pods",
        "netns": "",
        "pools": [],
        "requested": [],
    });

    let path = format!("{MEMORY}/node{IPAM_NODE}/agent-dir/add.sock");
    let connected = until(
        "the agent listens",
        || UnixStream::connect(&path),
        Result::is_ok,
    );
    let mut socket = connected.expect("it has connected");
    let mut answer = String::new();
    writeln!(socket, "{add}")
        .and_then(|()| socket.read_to_string(&mut answer))
        .expect("it answers");

    let answer: Value = serde_json::from_str(&answer).expect("JSON");
    let address = answer["Ok"][0]["address"].as_str();
    ip(address
        .unwrap_or_else(|| panic!("{answer}"))
        .trim_end_matches("/16"))
}
