//! A Raft cluster of `holdfast serve` processes for fault injection, each with its own data
//! directory.

use std::fs::{self, File};
use std::net::{Ipv4Addr, SocketAddrV4, TcpListener};
use std::path::PathBuf;
use std::process::{Child, Command, ExitStatus, Stdio};
use std::time::Duration;

use holdfast_api::v1::{CheckRequest, GetSettingsRequest, StatusRequest, StatusResponse};
use holdfast_api::{Access, Client, ClientError};
use holdfast_test_support::{Ran, SLOW_ELECTIONS, binary, command, eventually, run};
use rustix::process::{Pid, Signal, WaitId, WaitIdOptions, kill_process, waitid};

/// The port of every replica. Each has a loopback address of its own, so that no outgoing
/// connection takes the port of a replica that is down.
const PORT: u16 = 7_946;
/// How long a test waits for anything. Only a stuck machine needs longer.
const PATIENCE: Duration = Duration::from_mins(1);

/// One replica: its process while it runs, its data and its options.
#[derive(Debug)]
pub struct Replica {
    /// Its name: `r0`, `r1`, ...
    pub name: String,
    /// `host:port` where others reach it.
    pub address: String,
    /// `host:port` where it listens. This is the same unless a [`Network`](crate::network::Network)
    /// is between.
    pub listen: String,
    /// Its data directory.
    pub data: PathBuf,
    /// The program that it runs. This is the present build unless a test changes it.
    pub program: PathBuf,
    /// Options besides the usual ones.
    pub options: Vec<String>,
    /// Environment variables besides the inherited ones.
    pub environment: Vec<(String, String)>,
    child: Option<Child>,
    log: PathBuf,
}

impl Replica {
    /// Whether it was started, and neither killed nor waited for since.
    pub fn is_started(&self) -> bool {
        self.child.is_some()
    }
}

/// Replicas that form one cluster. All are killed when it is dropped.
#[derive(Debug)]
pub struct FaultCluster {
    /// The replicas, by number.
    pub replicas: Vec<Replica>,
    /// How clients show who they are.
    pub access: Access,
    /// The directory of all data and logs, which is removed with the cluster.
    _dir: tempfile::TempDir,
    /// The value of `--initial-members`.
    pub members: String,
}

impl FaultCluster {
    /// Prepares replicas with these options besides the usual ones. It does not start them.
    pub fn new(size: usize, options: &[&str]) -> FaultCluster {
        FaultCluster::with_founders(size, size, options)
    }

    /// The same, but only the first `founders` replicas form the cluster. The others wait to be
    /// added.
    pub fn with_founders(founders: usize, size: usize, options: &[&str]) -> FaultCluster {
        let dir = tempfile::Builder::new()
            .prefix("holdfast-faults-")
            .tempdir()
            .expect("a temporary directory");
        let addresses = loopback_addresses(size);
        let replicas: Vec<_> = addresses
            .into_iter()
            .enumerate()
            .map(|(number, address)| Replica {
                name: format!("r{number}"),
                listen: address.clone(),
                address,
                data: dir.path().join(format!("r{number}")),
                program: binary(),
                options: options.iter().map(ToString::to_string).collect(),
                environment: SLOW_ELECTIONS
                    .map(|(name, value)| (name.to_owned(), value.to_owned()))
                    .to_vec(),
                child: None,
                log: dir.path().join(format!("r{number}.log")),
            })
            .collect();
        let members = replicas
            .iter()
            .take(founders)
            .map(|it| format!("{}={}", it.name, it.address));
        let members = members.collect::<Vec<_>>().join(",");
        FaultCluster {
            replicas,
            access: Access::default(),
            _dir: dir,
            members,
        }
    }

    /// Starts replicas and waits until they have a leader.
    pub async fn formed(size: usize, options: &[&str]) -> FaultCluster {
        let mut group = FaultCluster::new(size, options);
        group.form().await;
        group
    }

    /// Starts all replicas and waits until they have a leader.
    pub async fn form(&mut self) {
        for number in 0..self.replicas.len() {
            self.start(number);
        }
        self.leader().await;
    }

    /// Starts the founders of a larger cluster and waits until they have a leader.
    pub async fn founded(founders: usize, size: usize, options: &[&str]) -> FaultCluster {
        let mut group = FaultCluster::with_founders(founders, size, options);
        (0..founders).for_each(|number| group.start(number));
        group.leader().await;
        group
    }

    /// Starts a replica that is down.
    pub fn start(&mut self, number: usize) {
        let replica = &mut self.replicas[number];
        assert!(replica.child.is_none(), "{} runs already", replica.name);
        let log = File::options()
            .create(true)
            .append(true)
            .open(&replica.log)
            .expect("a log file");
        let mut command = Command::new(&replica.program);
        for (name, _) in std::env::vars().filter(|(name, _)| name.starts_with("HOLDFAST_")) {
            command.env_remove(name);
        }
        let child = command
            .envs(
                replica
                    .environment
                    .iter()
                    .map(|(name, value)| (name, value)),
            )
            .arg("serve")
            .args([
                "--name",
                &replica.name,
                "--listen",
                &replica.listen,
                "--advertise",
                &replica.address,
            ])
            .args([
                "--initial-members",
                &self.members,
                "--cluster-token",
                "faults",
            ])
            .arg("--data-dir")
            .arg(&replica.data)
            .args(&replica.options)
            .stdin(Stdio::null())
            .stdout(log.try_clone().expect("a second handle"))
            .stderr(log)
            .spawn()
            .expect("the binary starts");
        replica.child = Some(child);
    }

    /// Kills a replica with SIGKILL, and returns when its process is gone.
    pub fn kill(&mut self, number: usize) {
        if let Some(mut child) = self.replicas[number].child.take() {
            child.kill().expect("our own child");
            child.wait().expect("our own child");
        }
    }

    /// Sends a signal to a replica that runs. For SIGSTOP, returns when all its threads have
    /// stopped.
    pub fn signal(&self, number: usize, signal: Signal) {
        let pid = Pid::from_child(self.replicas[number].child.as_ref().expect("it runs"));
        kill_process(pid, signal).expect("our own child");
        if signal == Signal::STOP {
            let stopped_or_ended =
                WaitIdOptions::STOPPED | WaitIdOptions::EXITED | WaitIdOptions::NOWAIT;
            waitid(WaitId::Pid(pid), stopped_or_ended).expect("our own child");
        }
    }

    /// The process id of a replica that runs.
    pub fn pid(&self, number: usize) -> u32 {
        self.replicas[number].child.as_ref().expect("it runs").id()
    }

    /// Waits until a replica has ended by itself.
    pub async fn ended(&mut self, number: usize) -> ExitStatus {
        let mut child = self.replicas[number].child.take().expect("it runs");
        eventually("the process ends", async || {
            child.try_wait().expect("our own child")
        })
        .await
    }

    /// Whether a replica's process runs.
    pub fn runs(&mut self, number: usize) -> bool {
        let child = self.replicas[number].child.as_mut();
        child.is_some_and(|child| child.try_wait().expect("our own child").is_none())
    }

    /// All that a replica has written to its output since its first start.
    pub fn log(&self, number: usize) -> String {
        fs::read_to_string(&self.replicas[number].log).unwrap_or_default()
    }

    /// The endpoints of all replicas.
    pub fn endpoints(&self) -> Vec<String> {
        self.replicas
            .iter()
            .map(|replica| replica.address.clone())
            .collect()
    }

    /// A client of all replicas, with connections of its own.
    pub fn client(&self) -> Client {
        Client::with_access(self.endpoints(), &self.access).expect("good endpoints")
    }

    /// Runs a subcommand against all replicas.
    pub async fn holdfast(&self, args: &[&str]) -> Ran {
        let mut verb = command();
        verb.args(args)
            .env("HOLDFAST_ENDPOINTS", self.endpoints().join(","));
        tokio::task::spawn_blocking(move || run(&mut verb))
            .await
            .expect("no panic")
    }

    /// A client of one replica.
    pub fn client_of(&self, number: usize) -> Client {
        Client::with_access([&self.replicas[number].address], &self.access)
            .expect("a good endpoint")
    }

    /// A replica's status, if it answers.
    pub async fn status(&self, number: usize) -> Result<StatusResponse, ClientError> {
        self.client_of(number)
            .with_timeout(Duration::from_secs(2))
            .status(StatusRequest {})
            .await
    }

    /// Waits for a leader that a quorum confirms, and returns its number.
    pub async fn leader(&self) -> usize {
        eventually("there is a leader", async || self.leads().await).await
    }

    /// The replica that says that it leads and answers a linearizable read, which a deposed leader
    /// cannot.
    async fn leads(&self) -> Option<usize> {
        for number in 0..self.replicas.len() {
            if self.replicas[number].child.is_none() {
                continue;
            }
            let Ok(status) = self.status(number).await else {
                continue;
            };
            let client = self.client_of(number).with_timeout(Duration::from_secs(2));
            if status.role == "Leader"
                && client
                    .get_settings(GetSettingsRequest::default())
                    .await
                    .is_ok()
            {
                return Some(number);
            }
        }
        None
    }

    /// Waits until all running replicas have applied the whole log, and returns their statuses.
    /// Nobody may propose meanwhile.
    pub async fn quiescent(&self) -> Vec<StatusResponse> {
        eventually("all replicas have applied the same", async || {
            let mut all = Vec::new();
            for number in
                (0..self.replicas.len()).filter(|number| self.replicas[*number].child.is_some())
            {
                all.push(self.status(number).await.ok()?);
            }
            let last = all.iter().map(|status| status.last_log_index).max()?;
            let led = all.iter().any(|status| status.role == "Leader");
            (led && all.iter().all(|status| status.applied_index == last)).then_some(all)
        })
        .await
    }

    /// Waits like [`quiescent`](FaultCluster::quiescent), and asserts that all digests are equal
    /// and no invariant is broken.
    pub async fn assert_equal_digests(&self) -> Vec<StatusResponse> {
        let all = self.quiescent().await;
        for status in &all {
            assert_eq!(
                status.digest, all[0].digest,
                "{} and {}: {all:?}",
                status.name, all[0].name
            );
            let history = |it: &StatusResponse| (it.history_first_revision, it.history_rows);
            assert_eq!(
                history(status),
                history(&all[0]),
                "{} and {}",
                status.name,
                all[0].name
            );
            let address = &self
                .replicas
                .iter()
                .find(|it| it.name == status.name)
                .expect("one of ours")
                .address;
            // On a busy machine this may take many seconds for a large ledger.
            let client = Client::with_access([address], &self.access)
                .expect("a good endpoint")
                .with_timeout(PATIENCE);
            let check = client
                .check(CheckRequest {})
                .await
                .expect("a replica that runs answers");
            assert_eq!(check.findings, Vec::<String>::new(), "{}", status.name);
            // A new cluster may have raised its version since the status.
            assert_eq!(check.recomputed_digest, check.digest, "{}", status.name);
        }
        all
    }
}

impl Drop for FaultCluster {
    fn drop(&mut self) {
        let panicking = std::thread::panicking();
        for replica in &mut self.replicas {
            if let Some(mut child) = replica.child.take() {
                let _ = child.kill();
                let _ = child.wait();
            }
            if panicking {
                let log = fs::read_to_string(&replica.log).unwrap_or_default();
                let lines: Vec<_> = log.lines().collect();
                let tail = lines[lines.len().saturating_sub(20)..].join("\n");
                eprintln!("--- the last lines of {}\n{tail}", replica.name);
            }
        }
    }
}

/// Free loopback addresses for one cluster.
fn loopback_addresses(size: usize) -> Vec<String> {
    loop {
        let [b, c] = rand::random::<[u8; 2]>();
        let listen = |number| {
            let at = SocketAddrV4::new(Ipv4Addr::new(127, b, c, number), PORT);
            TcpListener::bind(at).ok().map(|_| at.to_string())
        };
        let number = u8::try_from(size).expect("a small group");
        if let Some(free) = (1..=number).map(listen).collect() {
            return free;
        }
    }
}
