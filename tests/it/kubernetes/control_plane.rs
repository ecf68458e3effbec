//! A real control plane on loopback: etcd, an API server, and the controllers that create Pods of StatefulSets.
//!
//! All tests of this binary use the same one. A test either uses a namespace or names of its own, or has the control
//! plane to itself. There is no kubelet and no scheduler. Holdfast's definitions are installed.

use std::fmt::Write as _;
use std::fs;
use std::io::{self, BufRead, BufReader, Read, Seek, SeekFrom, Write};
use std::net::TcpStream;
use std::ops::Deref;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::{Mutex, OnceLock, PoisonError, RwLock, RwLockReadGuard, RwLockWriteGuard};
use std::time::{Duration, Instant};

use k8s_openapi::api::authentication::v1::{BoundObjectReference, TokenRequest, TokenRequestSpec};
use k8s_openapi::api::core::v1::ServiceAccount;
use kube::api::PostParams;
use kube::config::{KubeConfigOptions, Kubeconfig};
use kube::{Api, Client, Config};
use rustix::process::{Pid, test_kill_process};
use serde_json::{Value, json};

use super::programs::{Programs, SWITCH, kept};
use super::server::Server;
use crate::fixtures::{self, Ran, free_addresses, run};

/// How long the servers may take to start. Only a start that fails takes this long.
const PATIENCE: Duration = Duration::from_mins(2);
/// The user that the controllers are.
const MANAGER: &str = "system:kube-controller-manager";
/// The controllers of garbage, namespaces, ServiceAccounts, StatefulSets and PodDisruptionBudgets.
const CONTROLLERS: &str = "--controllers=garbage-collector-controller,namespace-controller,serviceaccount-controller,\
    statefulset-controller,disruption-controller";

/// Records the requests of ServiceAccounts. Of the control plane itself and of the tests' administrator it records only
/// deletions.
const AUDIT_POLICY: &str = "\
apiVersion: audit.k8s.io/v1
kind: Policy
omitStages: [RequestReceived]
rules:
  - level: Metadata
    verbs: [delete, deletecollection]
  - level: None
    userGroups: [system:masters, system:nodes, system:serviceaccounts:kube-system]
  - level: None
    users: [system:kube-controller-manager, system:anonymous, system:apiserver]
  - level: Metadata
";

/// A control plane that runs until this process ends.
pub struct ControlPlane {
    programs: Programs,
    /// Logs, keys and etcd's data. A later run removes them.
    directory: PathBuf,
    /// The address of etcd.
    etcd_address: String,
    /// The address of etcd for its peers. There are none.
    etcd_peer: String,
    /// The address of the API server.
    address: String,
    /// The administrator's kubeconfig.
    kubeconfig: PathBuf,
    manager: Server,
    /// `None` while it is stopped.
    api_server: Mutex<Option<Server>>,
    /// Whether the API server was started again, and the controllers may not follow it yet.
    behind: Mutex<bool>,
    etcd: Mutex<Server>,
}

/// What differs between control planes.
pub struct Setup<'a> {
    /// For logs, keys and etcd's data.
    pub directory: PathBuf,
    /// The addresses of etcd, of its peers, and of the API server.
    pub addresses: [String; 3],
    /// Users besides the administrator, each with a group.
    pub users: &'a [(&'a str, &'a str)],
    /// More arguments of the controllers.
    pub manager: &'a [&'a str],
}

/// Tests that leave each other's objects alone share the control plane. A test that counts all objects has it to
/// itself.
static GATE: RwLock<()> = RwLock::new(());

/// The control plane, shared with other tests.
pub struct Shared {
    one: &'static ControlPlane,
    _gate: RwLockReadGuard<'static, ()>,
}

/// The control plane, without other tests.
pub struct Exclusive {
    one: &'static ControlPlane,
    _gate: RwLockWriteGuard<'static, ()>,
}

impl Deref for Shared {
    type Target = ControlPlane;

    fn deref(&self) -> &ControlPlane {
        self.one
    }
}

impl Deref for Exclusive {
    type Target = ControlPlane;

    fn deref(&self) -> &ControlPlane {
        self.one
    }
}

/// The control plane, shared. `None` if these tests are turned off. A test calls this once, and keeps the result.
#[track_caller]
pub fn control_plane() -> Option<Shared> {
    let one = started()?;
    // A failed test leaves nothing half done that other tests rely on.
    let gate = GATE.read().unwrap_or_else(PoisonError::into_inner);
    one.catch_up();
    Some(Shared { one, _gate: gate })
}

/// The control plane, without other tests. `None` if these tests are turned off.
#[track_caller]
pub fn whole_control_plane() -> Option<Exclusive> {
    let one = started()?;
    let gate = GATE.write().unwrap_or_else(PoisonError::into_inner);
    one.catch_up();
    Some(Exclusive { one, _gate: gate })
}

/// Starts the control plane at the first call.
#[track_caller]
fn started() -> Option<&'static ControlPlane> {
    static ONE: OnceLock<Option<Result<ControlPlane, String>>> = OnceLock::new();
    let start = || {
        let off = std::env::var(SWITCH).is_ok_and(|value| value == "off");
        (!off).then(|| {
            let addresses = <[String; 3]>::try_from(free_addresses(3)).expect("as many as it asks for");
            let manager = &[CONTROLLERS];
            let setup = Setup { directory: new_directory(), addresses, users: &[], manager };
            ControlPlane::start(Programs::find()?, setup)
        })
    };
    match ONE.get_or_init(start) {
        Some(Ok(one)) => Some(one),
        Some(Err(why)) => panic!("there is no control plane: {why}"),
        None => {
            eprintln!("not tested: {SWITCH}=off");
            None
        }
    }
}

impl ControlPlane {
    /// Starts the servers one after the other, and waits until they are ready.
    pub fn start(programs: Programs, setup: Setup) -> Result<ControlPlane, String> {
        let Setup { directory, addresses: [etcd_client, etcd_peer, api], .. } = setup;
        let key = rcgen::KeyPair::generate().map_err(|error| format!("a key for tokens: {error}"))?;
        write(&directory.join("service-accounts.key"), &key.serialize_pem());
        write(&directory.join("service-accounts.pub"), &key.public_key_pem());
        write(&directory.join("audit-policy.yaml"), AUDIT_POLICY);
        write_scripts(&programs, &directory.join("bin"));
        let url = url(&api);
        let mut tokens = String::new();
        for (user, group) in [("admin", "system:masters"), (MANAGER, "")].iter().chain(setup.users) {
            let token = format!("{:032x}", rand::random::<u128>());
            writeln!(tokens, "{token},{user},{user},{group}").expect("writing to a string cannot fail");
            write_kubeconfig(&directory, &url, user, &token);
        }
        write(&directory.join("tokens.csv"), &tokens);
        let start = |part: &str, args: &[String]| {
            Server::start(programs.command(part).args(args), &directory.join(format!("{part}.log")))
        };
        let etcd = start("etcd", &etcd_args(&directory, &etcd_client, &etcd_peer));
        let mut api_server = start("kube-apiserver", &api_server_args(&directory, &etcd_client, &api));
        let kubeconfig = kubeconfig_of(&directory, "admin");
        let ready = || tried(&mut kubectl(&programs, &kubeconfig, &["get", "--raw", "/readyz"]));
        wait(ready, &mut api_server)?;
        let mut manager_args = manager_args(&kubeconfig_of(&directory, MANAGER));
        manager_args.extend(setup.manager.iter().map(ToString::to_string));
        let mut manager = start("kube-controller-manager", &manager_args);
        // A Pod cannot be created before its namespace has a ServiceAccount.
        let working = || tried(&mut kubectl(&programs, &kubeconfig, &["get", "serviceaccount", "default"]));
        wait(working, &mut manager)?;
        let one = ControlPlane {
            programs,
            directory,
            etcd_address: etcd_client,
            etcd_peer,
            address: api,
            kubeconfig,
            manager,
            api_server: Mutex::new(Some(api_server)),
            behind: Mutex::new(false),
            etcd: Mutex::new(etcd),
        };
        one.install_definitions()?;
        eprintln!("a control plane runs at {url}, its logs are in {}", one.directory.display());
        Ok(one)
    }

    fn install_definitions(&self) -> Result<(), String> {
        let base = concat!(env!("CARGO_MANIFEST_DIR"), "/deploy/crds");
        let file = concat!(env!("CARGO_MANIFEST_DIR"), "/deploy/crds/crd.antrea.io.yaml");
        let own = concat!(env!("CARGO_MANIFEST_DIR"), "/deploy/crds/holdfast.dev/reservations.yaml");
        for args in [
            ["apply", "--server-side", "--validate=strict", "-k", base],
            // `wait` knows no kustomizations.
            ["wait", "--for=condition=Established", "--timeout=60s", "-f", file],
            ["wait", "--for=condition=Established", "--timeout=60s", "-f", own],
        ] {
            let ran = self.kubectl(&args);
            if ran.code != 0 {
                return Err(format!("our definitions are refused: {}", ran.err));
            }
        }
        Ok(())
    }

    /// The command that runs a part of Kubernetes.
    pub fn program(&self, part: &str) -> Command {
        self.programs.command(part)
    }

    /// Runs kubectl as the administrator.
    #[track_caller]
    pub fn kubectl(&self, args: &[&str]) -> Ran {
        run(self.kubectl_command(args).stdin(Stdio::null()))
    }

    /// The command that does so.
    pub fn kubectl_command(&self, args: &[&str]) -> Command {
        kubectl(&self.programs, &self.kubeconfig, args)
    }

    /// Runs a script in this directory as the administrator. It ends at the first command that fails. The script finds
    /// kubectl and holdfast.
    #[track_caller]
    pub fn shell(&self, directory: &Path, script: &str) -> Ran {
        let mut shell = Command::new("bash");
        shell.args(["-euo", "pipefail", "-c", script]).current_dir(directory).stdin(Stdio::null());
        run(shell.env("PATH", self.search_path()).env("KUBECONFIG", &self.kubeconfig).envs([fixtures::PATIENCE]))
    }

    /// Where a shell finds kubectl and holdfast.
    pub fn search_path(&self) -> String {
        format!("{}:{}", self.directory.join("bin").display(), std::env::var("PATH").unwrap_or_default())
    }

    /// A client of the administrator. It must be used in the runtime that creates it.
    pub async fn client(&self) -> Client {
        client(&self.kubeconfig).await
    }

    /// A client of a ServiceAccount, with a token like those of its Pods.
    pub async fn client_of(&self, namespace: &str, service_account: &str) -> Client {
        let token = self.token_of(namespace, service_account, None).await;
        let name = format!("{namespace}-{service_account}");
        client(&write_kubeconfig(&self.directory, &url(&self.address), &name, &token)).await
    }

    /// A token of a ServiceAccount, like those of its Pods. A token that is bound to a Secret is valid as long as the
    /// Secret exists.
    pub async fn token_of(&self, namespace: &str, account: &str, bound: Option<BoundObjectReference>) -> String {
        let accounts = Api::<ServiceAccount>::namespaced(self.client().await, namespace);
        let spec = TokenRequestSpec {
            bound_object_ref: bound,
            expiration_seconds: Some(3_600),
            ..TokenRequestSpec::default()
        };
        let request = TokenRequest { spec: Some(spec), ..TokenRequest::default() };
        let given = accounts.create_token_request(account, &PostParams::default(), &request).await;
        given.expect("a token").status.expect("is given").token.expect("is a text")
    }

    /// A kubeconfig for the user whose token this file has.
    pub fn kubeconfig_for(&self, token_file: &Path) -> String {
        kubeconfig(&self.directory, &url(&self.address), "file", &json!({"tokenFile": token_file})).to_string()
    }

    /// Stops the API server. All watches break off.
    pub fn stop_api_server(&self) {
        let running = self.api_server().take();
        running.expect("it runs").end();
    }

    /// Starts the API server again at the same address, and waits until it is ready.
    pub fn start_api_server(&self) {
        let args = api_server_args(&self.directory, &self.etcd_address, &self.address);
        let mut command = self.programs.command("kube-apiserver");
        let mut server = Server::start(command.args(args), &self.directory.join("kube-apiserver-again.log"));
        let ready = || tried(&mut kubectl(&self.programs, &self.kubeconfig, &["get", "--raw", "/readyz"]));
        wait(ready, &mut server).expect("it starts again");
        *self.api_server() = Some(server);
        *self.behind() = true;
    }

    fn behind(&self) -> std::sync::MutexGuard<'_, bool> {
        self.behind.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Waits until the controllers follow an API server that was away. Each of their watches pauses on its own, for up
    /// to a minute. A garbage collector that follows StatefulSets already and Pods not yet would take orphans for
    /// garbage.
    #[track_caller]
    fn catch_up(&self) {
        let mut behind = self.behind();
        if !*behind {
            return;
        }
        let labels = json!({"set": "probe"});
        let probe = json!({
            "apiVersion": "apps/v1",
            "kind": "StatefulSet",
            "metadata": {"namespace": "default", "name": "probe"},
            "spec": {
                "replicas": 1,
                "serviceName": "none",
                "selector": {"matchLabels": labels},
                "template": {
                    "metadata": {"labels": labels},
                    "spec": {"containers": [{"name": "only", "image": "none"}]},
                },
            },
        });
        let file = self.directory.join("probe.json");
        write(&file, &probe.to_string());
        self.kubectl(&["apply", "-f", file.to_str().expect("text")]).expect(0);
        self.kubectl(&["wait", "--for=create", "pod/probe-0", "--timeout=180s"]).expect(0);
        self.kubectl(&["delete", "statefulset/probe", "--cascade=background"]).expect(0);
        self.kubectl(&["wait", "--for=delete", "pod/probe-0", "--timeout=180s"]).expect(0);
        *behind = false;
    }

    fn api_server(&self) -> std::sync::MutexGuard<'_, Option<Server>> {
        self.api_server.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn etcd(&self) -> std::sync::MutexGuard<'_, Server> {
        self.etcd.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Makes etcd forget all earlier versions, so that no watch can resume from one.
    pub fn compact_etcd(&self) {
        self.ask_etcd("kv/compaction", &json!({"revision": self.etcd_revision().to_string(), "physical": true}));
    }

    fn etcd_revision(&self) -> u64 {
        // "AA==" is the key of one zero byte. There is no such key, so the answer has only the current revision.
        let answer = self.ask_etcd("kv/range", &json!({"key": "AA=="}));
        answer["header"]["revision"].as_str().and_then(|it| it.parse().ok()).expect("a number in a text")
    }

    /// Keeps a copy of all objects. The API server must be stopped.
    pub fn back_up_etcd(&self) {
        self.restart_etcd("etcd", "etcd-copy");
    }

    /// Replaces all objects by the copy. The API server must be stopped.
    ///
    /// This does what `etcdutl snapshot restore --bump-revision --mark-compacted` does, as Kubernetes documents it: the
    /// objects have their former versions, new versions are higher than any before, and no watch can resume.
    pub fn restore_etcd(&self) {
        let before = self.etcd_revision();
        self.restart_etcd("etcd-copy", "etcd");
        while self.etcd_revision() <= before {
            self.ask_etcd("kv/put", &json!({"key": "YnVtcA=="}));
        }
        self.compact_etcd();
    }

    /// Copies a directory of etcd's data over another one while etcd is stopped.
    fn restart_etcd(&self, from: &str, to: &str) {
        let (from, to) = (self.directory.join(from), self.directory.join(to));
        let mut etcd = self.etcd();
        let args = etcd_args(&self.directory, &self.etcd_address, &self.etcd_peer);
        let mut command = self.programs.command("etcd");
        etcd.replace(|| {
            drop(fs::remove_dir_all(&to));
            run(Command::new("cp").arg("-a").args([&from, &to])).expect(0);
            Server::start(command.args(args), &self.directory.join("etcd-again.log"))
        });
        let ready = || self.try_etcd("kv/range", &json!({"key": "AA=="})).map(drop);
        wait(ready, &mut etcd).expect("it starts again");
    }

    /// The size of etcd's data in bytes, without the pages that are free.
    #[allow(dead_code, reason = "a benchmark uses it")]
    pub fn etcd_in_use(&self) -> u64 {
        let status = self.ask_etcd("maintenance/status", &json!({}));
        status["dbSizeInUse"].as_str().and_then(|size| size.parse().ok()).expect("a number in a text")
    }

    /// Sends a request to the JSON gateway of etcd, as in `kv/range` or `kv/txn`.
    pub fn ask_etcd(&self, verb: &str, body: &Value) -> Value {
        self.try_etcd(verb, body).unwrap_or_else(|why| panic!("{verb}: {why}"))
    }

    fn try_etcd(&self, verb: &str, body: &Value) -> Result<Value, String> {
        let body = body.to_string();
        let head = format!("POST /v3/{verb} HTTP/1.0\r\nContent-Length: {}\r\n\r\n", body.len());
        let ask = || {
            let mut stream = TcpStream::connect(&self.etcd_address)?;
            stream.write_all((head + &body).as_bytes())?;
            let mut answer = String::new();
            stream.read_to_string(&mut answer).map(|_| answer)
        };
        let answer = ask().map_err(|error: io::Error| error.to_string())?;
        match answer.split_once("\r\n\r\n") {
            Some((head, body)) if head.lines().next().is_some_and(|line| line.contains(" 200 ")) => {
                Ok(serde_json::from_str(body).expect("JSON"))
            }
            _ => Err(answer),
        }
    }

    /// The largest resident size of all its servers together, in bytes.
    pub fn most_memory(&self) -> u64 {
        let api_server = self.api_server().as_ref().map(Server::id);
        let servers = api_server.into_iter().chain([self.manager.id(), self.etcd().id()]);
        servers.map(most_memory_of).sum()
    }

    /// How many bytes the API server's record of requests has so far.
    pub fn audit_length(&self) -> u64 {
        fs::metadata(self.directory.join("audit.log")).expect("there is a record").len()
    }

    /// The requests of ServiceAccounts that were recorded since the record had this length.
    pub fn audit_since(&self, length: u64) -> Vec<Value> {
        let mut record = BufReader::new(fs::File::open(self.directory.join("audit.log")).expect("there is a record"));
        // A line may have been incomplete then, and the last one may be now.
        if let Some(last_byte) = length.checked_sub(1) {
            record.seek(SeekFrom::Start(last_byte)).and_then(|_| record.skip_until(b'\n')).expect("it is read");
        }
        let text = io::read_to_string(record).expect("it is read");
        let whole = text.rfind('\n').map_or("", |end| &text[..end]);
        whole.lines().map(|line| serde_json::from_str(line).expect("a line of JSON")).collect()
    }
}

fn kubectl(programs: &Programs, kubeconfig: &Path, args: &[&str]) -> Command {
    let mut kubectl = programs.command("kubectl");
    kubectl.env("KUBECONFIG", kubeconfig).args(args);
    kubectl
}

fn tried(command: &mut Command) -> Result<(), String> {
    let ran = run(command.stdin(Stdio::null()));
    if ran.code == 0 { Ok(()) } else { Err(ran.err) }
}

async fn client(kubeconfig: &Path) -> Client {
    let read = Kubeconfig::read_from(kubeconfig).expect("is a kubeconfig");
    let config = Config::from_custom_kubeconfig(read, &KubeConfigOptions::default()).await.expect("is complete");
    Client::try_from(config).expect("a client")
}

/// Tries until it succeeds. There is no pause, because each try starts a process.
fn wait(done: impl Fn() -> Result<(), String>, server: &mut Server) -> Result<(), String> {
    let deadline = Instant::now() + PATIENCE;
    while let Err(why) = done() {
        if let Some(last_words) = server.ended() {
            return Err(last_words);
        }
        if Instant::now() > deadline {
            return Err(format!("a server does not become ready: {why}"));
        }
    }
    Ok(())
}

/// Makes a directory for this run, and removes those of runs that have ended.
pub fn new_directory() -> PathBuf {
    let runs = kept().join("runs");
    fs::create_dir_all(&runs).expect("a directory for runs");
    for entry in fs::read_dir(&runs).expect("can be read").flatten() {
        let pid = entry.file_name().to_str().and_then(|name| name.parse().ok()).and_then(Pid::from_raw);
        if pid.is_none_or(|pid| test_kill_process(pid).is_err()) {
            // Another test binary that starts at the same time may have removed it.
            drop(fs::remove_dir_all(entry.path()));
        }
    }
    let directory = runs.join(std::process::id().to_string());
    fs::create_dir_all(&directory).expect("a directory for this run");
    directory
}

/// Makes `kubectl` and `holdfast` for the shells of all tests. A script that is written while a shell starts it fails with
/// "Text file busy", so this happens once.
fn write_scripts(programs: &Programs, bin: &Path) {
    fs::create_dir_all(bin).expect("a directory for programs");
    let kubectl = programs.command("kubectl");
    let words = std::iter::once(kubectl.get_program()).chain(kubectl.get_args());
    let words: Vec<_> = words.map(|word| format!("'{}'", word.display())).collect();
    for (name, words) in [("kubectl", words.join(" ")), ("holdfast", env!("CARGO_BIN_EXE_holdfast").to_owned())] {
        let path = bin.join(name);
        write(&path, &format!("#!/bin/sh\nexec {words} \"$@\"\n"));
        fs::set_permissions(&path, fs::Permissions::from_mode(0o755)).expect("it can be run");
    }
}

fn write(path: &Path, text: &str) {
    fs::write(path, text).unwrap_or_else(|error| panic!("{}: {error}", path.display()));
}

/// The kubeconfig of a user of the control plane that runs in this directory.
pub fn kubeconfig_of(directory: &Path, user: &str) -> PathBuf {
    directory.join(format!("{user}.kubeconfig"))
}

fn write_kubeconfig(directory: &Path, url: &str, name: &str, token: &str) -> PathBuf {
    let path = kubeconfig_of(directory, name);
    write(&path, &kubeconfig(directory, url, name, &json!({"token": token})).to_string());
    path
}

fn kubeconfig(directory: &Path, url: &str, name: &str, user: &Value) -> Value {
    json!({
        "apiVersion": "v1",
        "kind": "Config",
        // The API server made this certificate when it started, and signed it itself.
        "clusters": [{"name": "test", "cluster": {
            "server": url,
            "certificate-authority": directory.join("certificates/apiserver.crt"),
        }}],
        "users": [{"name": name, "user": user}],
        "contexts": [{"name": "test", "context": {"cluster": "test", "user": name}}],
        "current-context": "test",
    })
}

fn url(address: &str) -> String {
    format!("https://{address}")
}

/// The largest resident size that a process ever had, in bytes.
pub fn most_memory_of(process: u32) -> u64 {
    let status = fs::read_to_string(format!("/proc/{process}/status")).expect("it runs");
    let line = status.lines().find_map(|line| line.strip_prefix("VmHWM:")).expect("Linux says so");
    let kibibytes: u64 = line.trim().trim_end_matches(" kB").parse().expect("a number");
    kibibytes << 10
}

fn etcd_args(directory: &Path, client: &str, peer: &str) -> Vec<String> {
    vec![
        format!("--data-dir={}", directory.join("etcd").display()),
        format!("--listen-client-urls=http://{client}"),
        format!("--advertise-client-urls=http://{client}"),
        format!("--listen-peer-urls=http://{peer}"),
        format!("--initial-advertise-peer-urls=http://{peer}"),
        format!("--initial-cluster=default=http://{peer}"),
        // Unpaced writes of status in a benchmark exceed the default of 2 GiB.
        format!("--quota-backend-bytes={}", 8_u64 << 30),
        "--log-level=warn".to_owned(),
        // The data need not survive a crash of the machine.
        "--unsafe-no-fsync".to_owned(),
    ]
}

fn api_server_args(directory: &Path, etcd: &str, address: &str) -> Vec<String> {
    let (host, port) = address.rsplit_once(':').expect("has a port");
    let file = |name: &str| directory.join(name).display().to_string();
    // Endpoints must not contain an address of loopback.
    let endpoints = if host.starts_with("127.") { "none" } else { "lease" };
    vec![
        format!("--etcd-servers=http://{etcd}"),
        format!("--secure-port={port}"),
        format!("--bind-address={host}"),
        format!("--advertise-address={host}"),
        format!("--endpoint-reconciler-type={endpoints}"),
        format!("--cert-dir={}", file("certificates")),
        "--service-account-issuer=https://kubernetes.default.svc".to_owned(),
        format!("--service-account-key-file={}", file("service-accounts.pub")),
        format!("--service-account-signing-key-file={}", file("service-accounts.key")),
        format!("--token-auth-file={}", file("tokens.csv")),
        // One file has the whole record, so that a place in it stays valid.
        "--audit-log-maxsize=100000".to_owned(),
        "--authorization-mode=Node,RBAC".to_owned(),
        // It reaches the kubelets by address, because no server knows the names of Nodes.
        "--kubelet-preferred-address-types=InternalIP".to_owned(),
        "--service-cluster-ip-range=10.96.0.0/16".to_owned(),
        format!("--audit-policy-file={}", file("audit-policy.yaml")),
        format!("--audit-log-path={}", file("audit.log")),
    ]
}

fn manager_args(kubeconfig: &Path) -> Vec<String> {
    vec![
        format!("--kubeconfig={}", kubeconfig.display()),
        "--use-service-account-credentials".to_owned(),
        "--leader-elect=false".to_owned(),
        "--secure-port=0".to_owned(),
        // Tests create hundreds of StatefulSets at once.
        "--kube-api-qps=1000".to_owned(),
        "--kube-api-burst=2000".to_owned(),
        "--concurrent-statefulset-syncs=20".to_owned(),
    ]
}
