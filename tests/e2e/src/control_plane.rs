//! A real control plane on loopback: etcd, an API server, and the controllers that create
//! StatefulSet Pods.
//!
//! Each test has exclusive use of one and then hands it to a later test, so there is one per test
//! thread. There is no kubelet and no scheduler.

use std::fmt::Write as _;
use std::fs;
use std::io::{self, BufRead, BufReader, Read, Seek, SeekFrom, Write};
use std::net::TcpStream;
use std::ops::Deref;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::Once;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use holdfast_test_support::{Ran, free_addresses, run};
use k8s_openapi::api::authentication::v1::{BoundObjectReference, TokenRequest, TokenRequestSpec};
use k8s_openapi::api::core::v1::ServiceAccount;
use kube::api::PostParams;
use kube::config::{KubeConfigOptions, Kubeconfig};
use kube::{Api, Client, Config};
use parking_lot::Mutex;
use serde_json::{Value, json};

use crate::server::Server;
use crate::server::log_directory;
use crate::tools::tool;

/// How long the servers may take to start. Only a start that fails takes this long.
const PATIENCE: Duration = Duration::from_mins(2);
/// The self-signed certificate that the API server makes when it starts.
pub const CERTIFICATE: &str = "certificates/apiserver.crt";
/// The user that the controllers are.
const MANAGER: &str = "system:kube-controller-manager";
/// The controllers of garbage, namespaces, ServiceAccounts, StatefulSets and PodDisruptionBudgets.
const CONTROLLERS: &str = "--controllers=garbage-collector-controller,namespace-controller,serviceaccount-controller,\
    statefulset-controller,disruption-controller";

/// Records the requests of ServiceAccounts. Of the control plane itself and of the tests'
/// administrator it records only deletions.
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

/// A control plane that runs until it is dropped, or this process ends.
pub struct ControlPlane {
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
    manager: Mutex<Server>,
    manager_args: Vec<String>,
    /// `None` while it is stopped.
    api_server: Mutex<Option<Server>>,
    /// Whether the API server was ever stopped.
    restarted: AtomicBool,
    base: Once,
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

/// The control planes that no test uses at the moment.
static IDLE: Mutex<Vec<ControlPlane>> = Mutex::new(Vec::new());

/// A control plane that one test has to itself.
pub struct Exclusive(Option<ControlPlane>);

impl Deref for Exclusive {
    type Target = ControlPlane;

    fn deref(&self) -> &ControlPlane {
        self.0.as_ref().expect("only `drop` takes it")
    }
}

impl Drop for Exclusive {
    fn drop(&mut self) {
        // A failed test may have left anything behind. After a restart of the API server, the
        // controllers' watches back off for up to a minute, which is longer than a new control
        // plane takes.
        if !std::thread::panicking() && !self.restarted.load(Ordering::Relaxed) {
            IDLE.lock().extend(self.0.take());
        }
    }
}

/// Takes an idle control plane, which may have objects of earlier tests, or starts one.
#[track_caller]
pub fn control_plane() -> Exclusive {
    let idle = IDLE.lock().pop();
    Exclusive(Some(idle.unwrap_or_else(new_control_plane)))
}

/// Starts a control plane that no other test has used, and installs Holdfast's CRDs.
pub fn new_control_plane() -> ControlPlane {
    static STARTED: AtomicUsize = AtomicUsize::new(0);
    let directory = log_directory(&format!(
        "control-plane-{}",
        STARTED.fetch_add(1, Ordering::Relaxed)
    ));
    let addresses = <[String; 3]>::try_from(free_addresses(3)).expect("as many as it asks for");
    let setup = Setup {
        directory,
        addresses,
        users: &[],
        manager: &[CONTROLLERS],
    };
    let control_plane = ControlPlane::start(setup).expect("a control plane");
    control_plane.install_crds();
    control_plane
}

impl ControlPlane {
    /// Starts the servers one after the other, and waits until they are ready. The cluster has
    /// nothing of Holdfast.
    pub fn start(setup: Setup) -> Result<ControlPlane, String> {
        let Setup {
            directory,
            addresses: [etcd_client, etcd_peer, api],
            ..
        } = setup;
        let key =
            rcgen::KeyPair::generate().map_err(|error| format!("a key for tokens: {error}"))?;
        write(
            &directory.join("service-accounts.key"),
            &key.serialize_pem(),
        );
        write(
            &directory.join("service-accounts.pub"),
            &key.public_key_pem(),
        );
        write(&directory.join("audit-policy.yaml"), AUDIT_POLICY);
        link_programs(&directory.join("bin"));
        let url = url(&api);
        let mut tokens = String::new();
        for (user, group) in [("admin", "system:masters"), (MANAGER, "")]
            .iter()
            .chain(setup.users)
        {
            let token = format!("{:032x}", rand::random::<u128>());
            writeln!(tokens, "{token},{user},{user},{group}")
                .expect("writing to a string cannot fail");
            write_kubeconfig(&directory, &url, user, &token);
        }
        write(&directory.join("tokens.csv"), &tokens);
        let start = |part: &str, args: &[String]| {
            Server::start(
                Command::new(tool(part)).args(args),
                &directory.join(format!("{part}.log")),
            )
        };
        let etcd = start("etcd", &etcd_args(&directory, &etcd_client, &etcd_peer));
        let mut api_server = start(
            "kube-apiserver",
            &api_server_args(&directory, &etcd_client, &api),
        );
        let kubeconfig = kubeconfig_of(&directory, "admin");
        let ready = || tried(&mut kubectl(&kubeconfig, &["get", "--raw", "/readyz"]));
        wait(ready, &mut api_server)?;
        let mut manager_args = manager_args(&kubeconfig_of(&directory, MANAGER));
        manager_args.extend(setup.manager.iter().map(ToString::to_string));
        let mut manager = start("kube-controller-manager", &manager_args);
        // A Pod cannot be created before its namespace has a ServiceAccount.
        let working = || {
            tried(&mut kubectl(
                &kubeconfig,
                &["get", "serviceaccount", "default"],
            ))
        };
        wait(working, &mut manager)?;
        let one = ControlPlane {
            directory,
            etcd_address: etcd_client,
            etcd_peer,
            address: api,
            kubeconfig,
            manager: Mutex::new(manager),
            manager_args,
            api_server: Mutex::new(Some(api_server)),
            restarted: AtomicBool::new(false),
            base: Once::new(),
            etcd: Mutex::new(etcd),
        };
        eprintln!(
            "a control plane runs at {url}, its logs are in {}",
            one.directory.display()
        );
        Ok(one)
    }

    /// Installs another project's CRD from a file of `tests/e2e`, and returns the file's path.
    pub fn install_foreign_crd(&self, file: &str) -> String {
        let path = format!("{}/{file}", env!("CARGO_MANIFEST_DIR"));
        self.kubectl(&["apply", "-f", &path]).expect(0);
        self.kubectl(&["wait", "--for=condition=Established", "-f", &path])
            .expect(0);
        path
    }

    /// Applies the kustomize base `deploy`, unless an earlier test has.
    pub fn apply_base(&self) {
        let base = concat!(env!("CARGO_MANIFEST_DIR"), "/../../deploy");
        self.base.call_once(|| {
            drop(
                self.kubectl(&["apply", "--server-side", "--validate=strict", "-k", base])
                    .expect(0),
            );
        });
    }

    /// Applies the CRDs as an operator does, who may also do so again.
    pub fn apply_crds(&self) -> Ran {
        let base = concat!(env!("CARGO_MANIFEST_DIR"), "/../../deploy/crds");
        self.kubectl(&["apply", "--server-side", "--validate=strict", "-k", base])
    }

    /// Applies the CRDs, and waits until they are served.
    pub fn install_crds(&self) {
        self.apply_crds().expect(0);
        self.kubectl(&[
            "wait",
            "--for=condition=Established",
            "--timeout=60s",
            "crds",
            "--all",
        ])
        .expect(0);
    }

    /// Runs kubectl as the administrator.
    #[track_caller]
    pub fn kubectl(&self, args: &[&str]) -> Ran {
        run(self.kubectl_command(args).stdin(Stdio::null()))
    }

    /// The command that does so.
    pub fn kubectl_command(&self, args: &[&str]) -> Command {
        kubectl(&self.kubeconfig, args)
    }

    /// Runs a script in this directory as the administrator. It ends at the first command that
    /// fails. The script finds kubectl, Helm 3 and holdfast.
    #[track_caller]
    pub fn shell(&self, directory: &Path, script: &str) -> Ran {
        let mut shell = Command::new("bash");
        shell
            .args(["-euo", "pipefail", "-c", script])
            .current_dir(directory)
            .stdin(Stdio::null());
        run(shell
            .env("PATH", self.search_path())
            .env("KUBECONFIG", &self.kubeconfig)
            .envs([holdfast_test_support::PATIENCE]))
    }

    /// Where a shell finds kubectl, Helm and holdfast.
    pub fn search_path(&self) -> String {
        format!(
            "{}:{}",
            self.directory.join("bin").display(),
            std::env::var("PATH").unwrap_or_default()
        )
    }

    /// A client of the administrator. It must be used in the runtime that creates it.
    pub async fn client(&self) -> Client {
        client(&self.kubeconfig).await
    }

    /// A client of a ServiceAccount, with a token like those of its Pods.
    pub async fn client_of(&self, namespace: &str, service_account: &str) -> Client {
        let token = self.token_of(namespace, service_account, None).await;
        let name = format!("{namespace}-{service_account}");
        client(&write_kubeconfig(
            &self.directory,
            &url(&self.address),
            &name,
            &token,
        ))
        .await
    }

    /// A token of a ServiceAccount, like those of its Pods. A token that is bound to a Secret is
    /// valid as long as the Secret exists.
    pub async fn token_of(
        &self,
        namespace: &str,
        account: &str,
        bound: Option<BoundObjectReference>,
    ) -> String {
        let accounts = Api::<ServiceAccount>::namespaced(self.client().await, namespace);
        let spec = TokenRequestSpec {
            bound_object_ref: bound,
            expiration_seconds: Some(3_600),
            ..TokenRequestSpec::default()
        };
        let request = TokenRequest {
            spec: Some(spec),
            ..TokenRequest::default()
        };
        let given = accounts
            .create_token_request(account, &PostParams::default(), &request)
            .await;
        given
            .expect("a token")
            .status
            .expect("is given")
            .token
            .expect("is a text")
    }

    /// The administrator's kubeconfig.
    pub fn admin_kubeconfig(&self) -> &Path {
        &self.kubeconfig
    }

    /// A kubeconfig for the user whose token this file has.
    pub fn kubeconfig_for(&self, token_file: &Path) -> String {
        kubeconfig(
            &self.directory.join(CERTIFICATE),
            &url(&self.address),
            "file",
            &json!({"tokenFile": token_file}),
        )
        .to_string()
    }

    /// Stops the API server. All watches break off.
    pub fn stop_api_server(&self) {
        self.restarted.store(true, Ordering::Relaxed);
        let running = self.api_server.lock().take();
        running.expect("it runs").end();
    }

    /// Starts the API server again at the same address, and waits until it is ready.
    pub fn start_api_server(&self) {
        let args = api_server_args(&self.directory, &self.etcd_address, &self.address);
        let mut command = Command::new(tool("kube-apiserver"));
        let mut server = Server::start(
            command.args(args),
            &self.directory.join("kube-apiserver-again.log"),
        );
        let ready = || tried(&mut kubectl(&self.kubeconfig, &["get", "--raw", "/readyz"]));
        wait(ready, &mut server).expect("it starts again");
        *self.api_server.lock() = Some(server);
    }

    /// Restarts the controllers, as a power cut of the control plane does.
    pub fn restart_manager(&self) {
        let mut command = Command::new(tool("kube-controller-manager"));
        let log = self.directory.join("kube-controller-manager-again.log");
        self.manager
            .lock()
            .replace(|| Server::start(command.args(&self.manager_args), &log));
    }

    /// Makes etcd forget all earlier versions, so that no watch can resume from one.
    pub fn compact_etcd(&self) {
        self.ask_etcd(
            "kv/compaction",
            &json!({"revision": self.etcd_revision().to_string(), "physical": true}),
        );
    }

    fn etcd_revision(&self) -> u64 {
        // "AA==" is the key of one zero byte. There is no such key, so the answer has only the
        // current revision.
        let answer = self.ask_etcd("kv/range", &json!({"key": "AA=="}));
        answer["header"]["revision"]
            .as_str()
            .and_then(|it| it.parse().ok())
            .expect("a number in a text")
    }

    /// Keeps a copy of all objects. The API server must be stopped.
    pub fn back_up_etcd(&self) {
        self.restart_etcd("etcd", "etcd-copy");
    }

    /// Replaces all objects by the copy. The API server must be stopped.
    ///
    /// This does what `etcdutl snapshot restore --bump-revision --mark-compacted` does, as
    /// Kubernetes documents it: the objects have their previous versions, new versions are higher
    /// than any before, and no watch can resume.
    pub fn restore_etcd(&self) {
        let before = self.etcd_revision();
        self.restore_etcd_without_bump();
        while self.etcd_revision() <= before {
            self.ask_etcd("kv/put", &json!({"key": "YnVtcA=="}));
        }
        self.compact_etcd();
    }

    /// Replaces all objects by the copy, as a plain `etcdutl snapshot restore` does: earlier
    /// versions are used again. An API server that keeps running then has a stale cache.
    pub fn restore_etcd_without_bump(&self) {
        self.restart_etcd("etcd-copy", "etcd");
    }

    /// Copies a directory of etcd's data over another one while etcd is stopped.
    fn restart_etcd(&self, from: &str, to: &str) {
        let from = self.directory.join(from);
        let to = self.directory.join(to);
        let mut etcd = self.etcd.lock();
        let args = etcd_args(&self.directory, &self.etcd_address, &self.etcd_peer);
        let mut command = Command::new(tool("etcd"));
        etcd.replace(|| {
            drop(fs::remove_dir_all(&to));
            run(Command::new("cp").arg("-a").args([&from, &to])).expect(0);
            Server::start(command.args(args), &self.directory.join("etcd-again.log"))
        });
        let ready = || self.try_etcd("kv/range", &json!({"key": "AA=="})).map(drop);
        wait(ready, &mut etcd).expect("it starts again");
    }

    /// The size of etcd's data in bytes, without the pages that are free.
    pub fn etcd_in_use(&self) -> u64 {
        let status = self.ask_etcd("maintenance/status", &json!({}));
        status["dbSizeInUse"]
            .as_str()
            .and_then(|size| size.parse().ok())
            .expect("a number in a text")
    }

    /// Sends a request to the JSON gateway of etcd, as in `kv/range` or `kv/txn`.
    pub fn ask_etcd(&self, verb: &str, body: &Value) -> Value {
        self.try_etcd(verb, body)
            .unwrap_or_else(|why| panic!("{verb}: {why}"))
    }

    fn try_etcd(&self, verb: &str, body: &Value) -> Result<Value, String> {
        let body = body.to_string();
        let head = format!(
            "POST /v3/{verb} HTTP/1.0\r\nContent-Length: {}\r\n\r\n",
            body.len()
        );
        let ask = || {
            let mut stream = TcpStream::connect(&self.etcd_address)?;
            stream.write_all((head + &body).as_bytes())?;
            let mut answer = String::new();
            stream.read_to_string(&mut answer).map(|_| answer)
        };
        let answer = ask().map_err(|error: io::Error| error.to_string())?;
        match answer.split_once("\r\n\r\n") {
            Some((head, body))
                if head
                    .lines()
                    .next()
                    .is_some_and(|line| line.contains(" 200 ")) =>
            {
                Ok(serde_json::from_str(body).expect("JSON"))
            }
            _ => Err(answer),
        }
    }

    /// The largest resident size of all its servers together, in bytes.
    pub fn most_memory(&self) -> u64 {
        let api_server = self.api_server.lock().as_ref().map(Server::id);
        let servers = api_server
            .into_iter()
            .chain([self.manager.lock().id(), self.etcd.lock().id()]);
        servers.map(most_memory_of).sum()
    }

    /// How many bytes the API server's record of requests has so far.
    pub fn audit_length(&self) -> u64 {
        fs::metadata(self.directory.join("audit.log"))
            .expect("there is a record")
            .len()
    }

    /// The requests of ServiceAccounts that were recorded since the record had this length.
    pub fn audit_since(&self, length: u64) -> Vec<Value> {
        let mut record = BufReader::new(
            fs::File::open(self.directory.join("audit.log")).expect("there is a record"),
        );
        // A line may have been incomplete then, and the last one may be now.
        if let Some(last_byte) = length.checked_sub(1) {
            record
                .seek(SeekFrom::Start(last_byte))
                .and_then(|_| record.skip_until(b'\n'))
                .expect("it is read");
        }
        let text = io::read_to_string(record).expect("it is read");
        let whole = text.rfind('\n').map_or("", |end| &text[..end]);
        whole
            .lines()
            .map(|line| serde_json::from_str(line).expect("a line of JSON"))
            .collect()
    }
}

fn kubectl(kubeconfig: &Path, args: &[&str]) -> Command {
    let mut kubectl = Command::new(tool("kubectl"));
    kubectl.env("KUBECONFIG", kubeconfig).args(args);
    kubectl
}

fn tried(command: &mut Command) -> Result<(), String> {
    let ran = run(command.stdin(Stdio::null()));
    if ran.code == 0 { Ok(()) } else { Err(ran.err) }
}

async fn client(kubeconfig: &Path) -> Client {
    let read = Kubeconfig::read_from(kubeconfig).expect("is a kubeconfig");
    let config = Config::from_custom_kubeconfig(read, &KubeConfigOptions::default())
        .await
        .expect("is complete");
    Client::try_from(config).expect("a client")
}

/// Tries until it succeeds.
fn wait(done: impl Fn() -> Result<(), String>, server: &mut Server) -> Result<(), String> {
    let deadline = Instant::now() + PATIENCE;
    while let Err(why) = done() {
        if let Some(last_words) = server.ended() {
            return Err(last_words);
        }
        if Instant::now() > deadline {
            return Err(format!("a server does not become ready: {why}"));
        }
        std::thread::sleep(Duration::from_millis(200));
    }
    Ok(())
}

/// Links `kubectl`, `helm` and `holdfast` into a directory, for the `PATH` of shells.
fn link_programs(bin: &Path) {
    fs::create_dir_all(bin).expect("a directory for programs");
    for (name, program) in [
        ("kubectl", tool("kubectl")),
        ("helm", tool("helm")),
        ("holdfast", holdfast_test_support::binary()),
    ] {
        std::os::unix::fs::symlink(program, bin.join(name)).expect("a link");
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
    // The path is relative to the kubeconfig, because Nodes see this directory in another place.
    write(
        &path,
        &kubeconfig(Path::new(CERTIFICATE), url, name, &json!({"token": token})).to_string(),
    );
    path
}

fn kubeconfig(certificate: &Path, url: &str, name: &str, user: &Value) -> Value {
    json!({
        "apiVersion": "v1",
        "kind": "Config",
        "clusters": [{"name": "test", "cluster": {
            "server": url,
            "certificate-authority": certificate,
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
    let line = status
        .lines()
        .find_map(|line| line.strip_prefix("VmHWM:"))
        .expect("Linux says so");
    let kibibytes: u64 = line
        .trim()
        .trim_end_matches(" kB")
        .parse()
        .expect("a number");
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
    let host = host.trim_matches(['[', ']']);
    let services = if host.contains(':') {
        "fd96::/112"
    } else if host.starts_with("127.") {
        "10.96.0.0/16,fd96::/112"
    } else {
        "10.96.0.0/16"
    };
    let file = |name: &str| directory.join(name).display().to_string();
    // Endpoints must not contain an address of loopback.
    let endpoints = if host.starts_with("127.") {
        "none"
    } else {
        "lease"
    };
    vec![
        format!("--etcd-servers=http://{etcd}"),
        format!("--secure-port={port}"),
        format!("--bind-address={host}"),
        format!("--advertise-address={host}"),
        format!("--endpoint-reconciler-type={endpoints}"),
        format!("--cert-dir={}", file("certificates")),
        "--service-account-issuer=https://kubernetes.default.svc".to_owned(),
        format!(
            "--service-account-key-file={}",
            file("service-accounts.pub")
        ),
        format!(
            "--service-account-signing-key-file={}",
            file("service-accounts.key")
        ),
        format!("--token-auth-file={}", file("tokens.csv")),
        // One file has the whole record, so that a place in it stays valid.
        "--audit-log-maxsize=100000".to_owned(),
        "--authorization-mode=Node,RBAC".to_owned(),
        // The manual has such a policy for Cilium's users.
        "--feature-gates=MutatingAdmissionPolicy=true".to_owned(),
        "--runtime-config=admissionregistration.k8s.io/v1beta1=true".to_owned(),
        // It reaches the kubelets by address, because no server knows the names of Nodes.
        "--kubelet-preferred-address-types=InternalIP".to_owned(),
        format!("--service-cluster-ip-range={services}"),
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
