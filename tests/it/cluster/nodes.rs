//! The cluster: a control plane and three Nodes on a LAN of their own.
//!
//! A test runs itself again in new namespaces (`tests/cluster/namespaces`), where it is alone with the cluster. All of
//! it ends with the test, however that ends.

use std::io::{BufRead, BufReader};
use std::ops::Deref;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

use serde_json::json;

use crate::fixtures::{Ran, binary, run};
use crate::kubernetes::control_plane::{ControlPlane, Setup, kubeconfig_of, new_directory};
use crate::kubernetes::programs::{Programs, SWITCH, helm};
use crate::kubernetes::server::Server;

/// The environment variable by which a test knows that it runs in the namespaces, and where the cluster's files go.
pub const DIRECTORY: &str = "HOLDFAST_CLUSTER_DIRECTORY";
const SCRIPTS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/cluster");

const SCHEDULER: &str = "system:kube-scheduler";
const DNS: &str = "system:dns";

/// The Nodes' numbers. Node 1 is called `node1`.
pub const NODES: [usize; 3] = [1, 2, 3];

/// A running cluster.
pub struct Cluster {
    control_plane: ControlPlane,
    /// `None` for a Node without power.
    nodes: [Option<Child>; 3],
    /// All that a Node runs.
    pub node_programs: PathBuf,
    /// The logs and the kubeconfigs. Nodes see it as `/run/cluster`.
    pub directory: PathBuf,
    _scheduler: Server,
    _dns: Server,
}

impl Deref for Cluster {
    type Target = ControlPlane;

    fn deref(&self) -> &ControlPlane {
        &self.control_plane
    }
}

impl Cluster {
    /// Starts the cluster for the test of this name. Its Nodes have no network for Pods, so they are not Ready. `None` in
    /// the test's first process, which runs the test again on the cluster's LAN, or if there can be no cluster.
    #[track_caller]
    pub fn start(test: &str) -> Option<Cluster> {
        Cluster::without_nodes(test).map(Cluster::with_nodes)
    }

    /// The same, with only the control plane on the LAN.
    #[track_caller]
    pub fn without_nodes(test: &str) -> Option<Cluster> {
        Cluster::for_run(test, &["--exact", test, "--nocapture", "--include-ignored"], " 1 passed")
    }

    /// The same for any program. It is run again with these arguments, and prints `success` at its end.
    #[track_caller]
    pub fn for_run(test: &str, args: &[&str], success: &str) -> Option<Cluster> {
        if let Some(directory) = std::env::var_os(DIRECTORY) {
            return Some(Cluster::start_here(PathBuf::from(directory)));
        }
        // What is built now is found later.
        if let Some(why) = impossible().or_else(|| Programs::with_nodes().and_then(|_| helm()).err()) {
            not_tested(&why);
            return None;
        }
        plugins();
        run_on_lan(test, args, &[], success);
        None
    }

    fn start_here(directory: PathBuf) -> Cluster {
        let (programs, node_programs) = Programs::with_nodes().expect("the programs of a cluster");
        let names = NODES.map(|number| format!("system:node:node{number}"));
        let mut users = vec![(SCHEDULER, ""), ("system:kube-proxy", ""), (DNS, "system:masters")];
        users.extend(names.iter().map(|name| (name.as_str(), "system:nodes")));
        // Pods recognise the API server by this certificate.
        let authority = format!("--root-ca-file={}", directory.join("certificates/apiserver.crt").display());
        let setup = Setup {
            directory: directory.clone(),
            addresses: ["127.0.0.1:2379", "127.0.0.1:2380", "10.88.0.1:6443"].map(str::to_owned),
            users: &users,
            manager: &[&authority, "--node-monitor-grace-period=25s"],
        };
        let control_plane = ControlPlane::start(programs, setup).expect("a control plane");
        let server = |name: &str, args: &[&str]| {
            let mut command = control_plane.program(name);
            Server::start(command.args(args).current_dir(&directory), &directory.join(format!("{name}.log")))
        };
        let scheduler = kubeconfig_of(&directory, SCHEDULER);
        let scheduler = format!("--kubeconfig={}", scheduler.display());
        Cluster {
            _scheduler: server("kube-scheduler", &[&scheduler, "--leader-elect=false", "--secure-port=0"]),
            _dns: server("coredns", &["-conf", &format!("{SCRIPTS}/Corefile")]),
            control_plane,
            nodes: [None, None, None],
            node_programs,
            directory,
        }
    }

    /// Starts the Nodes.
    pub fn with_nodes(mut self) -> Cluster {
        self.image("localhost/pause:1", "pause.tar", "/bin/sleep", &["infinity"]);
        // The README's example runs `sleep` of this image.
        self.image("busybox:1.37", "busybox.tar", "/bin/sleep", &[]);
        self.image("localhost/bash:1", "bash.tar", "/bin/bash", &[]);
        self.image_of_holdfast();
        self.kubectl(&["apply", "--server-side", "-f", &format!("{SCRIPTS}/storage.yaml")]).expect(0);
        for number in NODES {
            self.power_on(number);
            self.add_volume(number);
        }
        for number in NODES {
            self.kubectl(&["wait", "--for=create", "--timeout=120s", &format!("node/node{number}")]).expect(0);
        }
        self
    }

    /// Starts a Node that has no power.
    #[track_caller]
    pub fn power_on(&mut self, number: usize) {
        let node = self.directory.join(format!("node{number}"));
        std::fs::create_dir_all(&node).expect("a directory for the Node");
        let log = std::fs::File::options().create(true).append(true).open(node.join("boot.log")).expect("a log");
        let mut boot = Command::new(Path::new(SCRIPTS).join("node"));
        boot.arg(number.to_string()).args([&self.directory, &self.node_programs]).stdin(Stdio::null());
        let both = log.try_clone().expect("a log");
        let running = boot.stdout(log).stderr(both).spawn().expect("bash");
        assert!(self.nodes[number - 1].replace(running).is_none(), "node{number} has power");
    }

    /// Ends everything that runs on a Node at once. Its disk keeps what was written.
    #[track_caller]
    pub fn cut_power(&mut self, number: usize) {
        let mut node = self.nodes[number - 1].take().expect("it has power");
        node.kill().expect("it can be killed");
        node.wait().expect("it can be waited for");
    }

    /// Runs a script as root on a Node.
    #[track_caller]
    pub fn on(&self, number: usize, script: &str) -> Ran {
        let process = self.nodes[number - 1].as_ref().expect("it has power").id();
        let mut enter = Command::new("nsenter");
        enter.args([format!("--target={process}"), format!("--pid=/proc/{process}/ns/pid_for_children")]);
        run(enter.args(["--mount", "--net", "bash", "-ec", &format!("PATH=/run/programs:$PATH; {script}")]))
    }

    /// Adds an empty volume on a Node's disk.
    #[track_caller]
    pub fn add_volume(&self, number: usize) {
        let name = format!("volume-{:08x}", rand::random::<u32>());
        let on_node = format!("node{number}/disk/volumes/{name}");
        std::fs::create_dir_all(self.directory.join(on_node)).expect("a directory for the volume");
        let here = json!([{"key": "kubernetes.io/hostname", "operator": "In", "values": [format!("node{number}")]}]);
        let volume = json!({
            "apiVersion": "v1",
            "kind": "PersistentVolume",
            "metadata": {"name": name},
            "spec": {
                "capacity": {"storage": "10Gi"},
                "accessModes": ["ReadWriteOnce"],
                "storageClassName": "local",
                "local": {"path": format!("/var/volumes/{name}")},
                "nodeAffinity": {"required": {"nodeSelectorTerms": [{"matchExpressions": here}]}},
            },
        });
        let file = self.directory.join("volume.json");
        std::fs::write(&file, volume.to_string()).expect("writes");
        self.kubectl(&["apply", "--server-side", "-f", file.to_str().expect("text")]).expect(0);
    }

    /// The command that starts a shell on the LAN from outside, with these variables.
    pub fn shell_from_outside(&self, variables: &[(&str, String)]) -> String {
        let process = std::env::var("HOLDFAST_LAN_PID").expect("`namespaces` sets it");
        let kubeconfig = kubeconfig_of(&self.directory, "admin").display().to_string();
        let ours = [("PATH", self.search_path()), ("KUBECONFIG", kubeconfig)];
        let variables = ours.iter().chain(variables).map(|(name, value)| format!("{name}='{value}'"));
        let variables: Vec<String> = variables.collect();
        format!("sudo nsenter --target {process} --net --mount env {} bash", variables.join(" "))
    }

    /// Runs Helm as the administrator.
    #[track_caller]
    pub fn helm(&self, args: &[&str]) -> Ran {
        run(helm().expect("it is built").args(args).env("KUBECONFIG", kubeconfig_of(&self.directory, "admin")))
    }

    /// Builds the image as an operator does. Without buildah, it packs the same files by itself.
    fn image_of_holdfast(&self) {
        let binary = &binary().display().to_string();
        if Command::new("buildah").arg("--version").output().is_err() {
            println!("deploy/Containerfile is not tested: there is no buildah");
            let [ipam, announce] = ["ipam", "announce"].map(|name| format!("{}/holdfast-{name}", plugins().display()));
            return self.image("holdfast:0.1.0", "holdfast.tar", &format!("{binary}:{ipam}:{announce}"), &[]);
        }
        let mut build = Command::new(concat!(env!("CARGO_MANIFEST_DIR"), "/deploy/image"));
        run(build.arg(binary).arg(self.directory.join("images/holdfast.tar"))).expect(0);
    }

    fn image(&self, name: &str, file: &str, program: &str, args: &[&str]) {
        let images = self.directory.join("images");
        std::fs::create_dir_all(&images).expect("a directory for images");
        let mut image = Command::new(Path::new(SCRIPTS).join("image"));
        run(image.arg(name).arg(images.join(file)).arg(program).args(args)).expect(0);
    }
}

/// Runs this program again on a LAN of its own, with these arguments and variables. It must print `success`.
#[track_caller]
pub fn run_on_lan(test: &str, args: &[&str], environment: &[(&str, &str)], success: &str) {
    let directory = new_directory().join(test.replace("::", "-"));
    std::fs::create_dir_all(&directory).expect("a directory for the cluster");
    let mut again = Command::new(Path::new(SCRIPTS).join("namespaces"));
    // The script removes the control groups of this name at its end, and two LANs may run at once.
    again.arg(format!("holdfast-{:08x}", rand::random::<u32>())).arg(std::env::current_exe().expect("this test"));
    again.args(args).env(DIRECTORY, &directory).envs(environment.iter().copied());
    // In a process group of its own it does not hear of Ctrl-C. It ends with its input, and then removes what it
    // made.
    let again = again.stdin(Stdio::piped()).stdout(Stdio::piped()).process_group(0);
    let mut again = again.spawn().expect("bash");
    let _input = again.stdin.take();
    let mut passed = false;
    for line in BufReader::new(again.stdout.take().expect("is piped")).lines().map_while(Result::ok) {
        println!("{line}");
        passed |= line.contains(success);
    }
    again.wait().expect("it can be waited for");
    // The logs are kept.
    for large in ["images", "node1/disk", "node2/disk", "node3/disk"] {
        drop(std::fs::remove_dir_all(directory.join(large)));
    }
    assert!(passed, "{test} failed on its LAN; the logs are in {}", directory.display());
}

/// Says that a test is left out, or fails if it may not be.
#[track_caller]
pub fn not_tested(why: &str) {
    assert!(!std::env::var(SWITCH).is_ok_and(|value| value == "on"), "{why}");
    eprintln!("not tested: {why}");
}

/// The directory with Holdfast's CNI plugins, which are built if need be.
pub fn plugins() -> PathBuf {
    run(&mut Command::new(concat!(env!("CARGO_MANIFEST_DIR"), "/node/plugins"))).expect(0).out.trim().into()
}

/// Says why there can be no cluster here.
fn impossible() -> Option<String> {
    let lacks_groups = !Path::new("/sys/fs/cgroup/memory/tasks").exists();
    no_namespaces().or_else(|| lacks_groups.then(|| "a cluster needs control groups of version 1".to_owned()))
}

/// Says why no test can have a LAN of its own here.
pub fn no_namespaces() -> Option<String> {
    if std::env::var(SWITCH).is_ok_and(|value| value == "off") {
        return Some(format!("{SWITCH}=off"));
    }
    let tried = run(Command::new("unshare").args(["--net", "--pid", "--mount", "--fork", "true"]));
    (tried.code != 0).then(|| format!("a cluster needs root and namespaces: {}", tried.err))
}
