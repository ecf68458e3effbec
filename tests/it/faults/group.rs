//! A group of `holdfast serve` processes with directories of their own.

use std::fs::{self, File};
use std::net::{Ipv4Addr, SocketAddrV4, TcpListener};
use std::path::PathBuf;
use std::process::{Child, Command, ExitStatus, Stdio};
use std::time::{Duration, Instant};

use holdfast_api::v1::{CheckRequest, GetSettingsRequest, StatusRequest, StatusResponse};
use holdfast_api::{Access, Client, ClientError};

use crate::fixtures::{Ran, SLOW_ELECTIONS, command, run};

/// The port of every replica. Each has a loopback address of its own, so that no outgoing connection takes the port of
/// a replica that is down.
const PORT: u16 = 7_946;
/// How long a test waits for anything. Only a stuck machine needs longer.
const PATIENCE: Duration = Duration::from_mins(1);
/// How often a test checks a condition that no event announces.
const LOOK: Duration = Duration::from_millis(10);

/// One replica: its process while it runs, its data and its options.
#[derive(Debug)]
pub(crate) struct Replica {
    /// Its name: `r0`, `r1`, ...
    pub(crate) name: String,
    /// `host:port` where others reach it.
    pub(crate) address: String,
    /// `host:port` where it listens. This is the same unless a [`Network`](super::network::Network) is between.
    pub(crate) listen: String,
    /// Its data directory.
    pub(crate) data: PathBuf,
    /// The program that it runs. This is the present build unless a test changes it.
    pub(crate) program: PathBuf,
    /// Options besides the usual ones.
    pub(crate) options: Vec<String>,
    /// Environment variables besides the inherited ones.
    pub(crate) environment: Vec<(String, String)>,
    child: Option<Child>,
    log: PathBuf,
}

impl Replica {
    /// Whether it was started, and neither killed nor waited for since.
    pub(crate) fn is_started(&self) -> bool {
        self.child.is_some()
    }
}

/// Replicas that form one group. All are killed when it is dropped.
#[derive(Debug)]
pub(crate) struct Group {
    /// The replicas, by number.
    pub(crate) replicas: Vec<Replica>,
    /// How clients show who they are.
    pub(crate) access: Access,
    /// The directory of all data and logs, which is removed with the group.
    _dir: tempfile::TempDir,
    /// The value of `--initial-members`.
    members: String,
}

impl Group {
    /// Prepares replicas with these options besides the usual ones. It does not start them.
    pub(crate) fn new(size: usize, options: &[&str]) -> Group {
        Group::with_founders(size, size, options)
    }

    /// The same, but only the first `founders` replicas form the group. The others wait to be added.
    pub(crate) fn with_founders(founders: usize, size: usize, options: &[&str]) -> Group {
        let dir = tempfile::Builder::new().prefix("holdfast-faults-").tempdir().expect("a temporary directory");
        let addresses = loopback_addresses(size);
        let replicas: Vec<_> = addresses
            .into_iter()
            .enumerate()
            .map(|(number, address)| Replica {
                name: format!("r{number}"),
                listen: address.clone(),
                address,
                data: dir.path().join(format!("r{number}")),
                program: PathBuf::from(env!("CARGO_BIN_EXE_holdfast")),
                options: options.iter().map(ToString::to_string).collect(),
                environment: SLOW_ELECTIONS.map(|(name, value)| (name.to_owned(), value.to_owned())).to_vec(),
                child: None,
                log: dir.path().join(format!("r{number}.log")),
            })
            .collect();
        let members = replicas.iter().take(founders).map(|it| format!("{}={}", it.name, it.address));
        let members = members.collect::<Vec<_>>().join(",");
        Group { replicas, access: Access::default(), _dir: dir, members }
    }

    /// Starts replicas and waits until they have a leader.
    pub(crate) async fn formed(size: usize, options: &[&str]) -> Group {
        let mut group = Group::new(size, options);
        group.form().await;
        group
    }

    /// Starts all replicas and waits until they have a leader.
    pub(crate) async fn form(&mut self) {
        for number in 0..self.replicas.len() {
            self.start(number);
        }
        self.leader().await;
    }

    /// Starts the founders of a larger group and waits until they have a leader.
    pub(crate) async fn founded(founders: usize, size: usize, options: &[&str]) -> Group {
        let mut group = Group::with_founders(founders, size, options);
        (0..founders).for_each(|number| group.start(number));
        group.leader().await;
        group
    }

    /// Starts a replica that is down.
    pub(crate) fn start(&mut self, number: usize) {
        let replica = &mut self.replicas[number];
        assert!(replica.child.is_none(), "{} runs already", replica.name);
        let log = File::options().create(true).append(true).open(&replica.log).expect("a log file");
        let mut command = Command::new(&replica.program);
        for (name, _) in std::env::vars().filter(|(name, _)| name.starts_with("HOLDFAST_")) {
            command.env_remove(name);
        }
        let child = command
            .envs(replica.environment.iter().map(|(name, value)| (name, value)))
            .arg("serve")
            .args(["--name", &replica.name, "--listen", &replica.listen, "--advertise", &replica.address])
            .args(["--initial-members", &self.members, "--cluster-token", "faults"])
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
    pub(crate) fn kill(&mut self, number: usize) {
        if let Some(mut child) = self.replicas[number].child.take() {
            child.kill().expect("our own child");
            child.wait().expect("our own child");
        }
    }

    /// Sends a signal to a replica that runs.
    pub(crate) fn signal(&self, number: usize, signal: rustix::process::Signal) {
        let child = self.replicas[number].child.as_ref().expect("it runs");
        rustix::process::kill_process(rustix::process::Pid::from_child(child), signal).expect("our own child");
    }

    /// The process id of a replica that runs.
    pub(crate) fn pid(&self, number: usize) -> u32 {
        self.replicas[number].child.as_ref().expect("it runs").id()
    }

    /// Waits until a replica has ended by itself.
    pub(crate) async fn ended(&mut self, number: usize) -> ExitStatus {
        let mut child = self.replicas[number].child.take().expect("it runs");
        eventually("the process ends", async || child.try_wait().expect("our own child")).await
    }

    /// Whether a replica's process runs.
    pub(crate) fn runs(&mut self, number: usize) -> bool {
        let child = self.replicas[number].child.as_mut();
        child.is_some_and(|child| child.try_wait().expect("our own child").is_none())
    }

    /// All that a replica has written to its output since its first start.
    pub(crate) fn log(&self, number: usize) -> String {
        fs::read_to_string(&self.replicas[number].log).unwrap_or_default()
    }

    /// The endpoints of all replicas.
    pub(crate) fn endpoints(&self) -> Vec<String> {
        self.replicas.iter().map(|replica| replica.address.clone()).collect()
    }

    /// A client of all replicas, with connections of its own.
    pub(crate) fn client(&self) -> Client {
        Client::with_access(self.endpoints(), &self.access).expect("good endpoints")
    }

    /// Runs a verb of the command line against all replicas.
    pub(crate) async fn holdfast(&self, args: &[&str]) -> Ran {
        let mut verb = command();
        verb.args(args).env("HOLDFAST_ENDPOINTS", self.endpoints().join(","));
        tokio::task::spawn_blocking(move || run(&mut verb)).await.expect("no panic")
    }

    /// A client of one replica.
    pub(crate) fn client_of(&self, number: usize) -> Client {
        Client::with_access([&self.replicas[number].address], &self.access).expect("a good endpoint")
    }

    /// A replica's status, if it answers.
    pub(crate) async fn status(&self, number: usize) -> Result<StatusResponse, ClientError> {
        self.client_of(number).with_timeout(Duration::from_secs(2)).status(StatusRequest {}).await
    }

    /// Waits for a leader that a quorum confirms, and returns its number.
    pub(crate) async fn leader(&self) -> usize {
        eventually("there is a leader", async || self.leads().await).await
    }

    /// The replica that says that it leads and answers a linearizable read, which a deposed leader cannot.
    async fn leads(&self) -> Option<usize> {
        for number in 0..self.replicas.len() {
            if self.replicas[number].child.is_none() {
                continue;
            }
            let Ok(status) = self.status(number).await else { continue };
            let client = self.client_of(number).with_timeout(Duration::from_secs(2));
            if status.role == "Leader" && client.get_settings(GetSettingsRequest::default()).await.is_ok() {
                return Some(number);
            }
        }
        None
    }

    /// Waits until all running replicas have applied the whole log, and returns their statuses. Nobody may propose
    /// meanwhile.
    pub(crate) async fn quiescent(&self) -> Vec<StatusResponse> {
        eventually("all replicas have applied the same", async || {
            let mut all = Vec::new();
            for number in (0..self.replicas.len()).filter(|number| self.replicas[*number].child.is_some()) {
                all.push(self.status(number).await.ok()?);
            }
            let last = all.iter().map(|status| status.last_log_index).max()?;
            let led = all.iter().any(|status| status.role == "Leader");
            (led && all.iter().all(|status| status.applied_index == last)).then_some(all)
        })
        .await
    }

    /// Waits like [`quiescent`](Group::quiescent), and asserts that all digests are equal and no invariant is broken.
    pub(crate) async fn assert_equal_digests(&self) -> Vec<StatusResponse> {
        let all = self.quiescent().await;
        for status in &all {
            assert_eq!(status.digest, all[0].digest, "{} and {}: {all:?}", status.name, all[0].name);
            let history = |it: &StatusResponse| (it.history_first_revision, it.history_rows);
            assert_eq!(history(status), history(&all[0]), "{} and {}", status.name, all[0].name);
            let address = &self.replicas.iter().find(|it| it.name == status.name).expect("one of ours").address;
            // On a busy machine this may take many seconds for a large ledger.
            let client = Client::with_access([address], &self.access).expect("a good endpoint").with_timeout(PATIENCE);
            let check = client.check(CheckRequest {}).await.expect("a replica that runs answers");
            assert_eq!(check.findings, Vec::<String>::new(), "{}", status.name);
            assert_eq!(check.recomputed_digest, status.digest, "{}", status.name);
        }
        all
    }
}

impl Drop for Group {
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

/// Checks again and again until there is a result. Panics after [`PATIENCE`].
pub(crate) async fn eventually<T>(what: &str, look: impl AsyncFnMut() -> Option<T>) -> T {
    eventually_within(PATIENCE, LOOK, what, look).await
}

/// The same with another patience, and another pause between two looks.
pub(crate) async fn eventually_within<T>(
    patience: Duration,
    pause: Duration,
    what: &str,
    mut look: impl AsyncFnMut() -> Option<T>,
) -> T {
    let deadline = Instant::now() + patience;
    loop {
        if let Some(found) = look().await {
            return found;
        }
        assert!(Instant::now() < deadline, "not within {patience:?}: {what}");
        tokio::time::sleep(pause).await;
    }
}

/// Free loopback addresses for one group.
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
