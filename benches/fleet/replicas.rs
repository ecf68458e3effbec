//! Three `holdfast serve` processes with TLS and the Egress gateway, and what they use.

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use holdfast_test_support::{SLOW_ELECTIONS, binary, command, command_of, run};

use crate::process_usage::{read_cpu_time, read_resident_mib};
use crate::tokens::USER;

const NAMES: [&str; 3] = ["a", "b", "c"];
/// What a leader logs when it declares a Node lost.
const LOSS: &str = "agent lease expired";

/// The processes are killed when this is dropped.
pub struct Replicas {
    /// The directory with the CA bundle and an admin's certificate.
    pub certificates: PathBuf,
    commands: Vec<Command>,
    processes: Vec<Child>,
    killed: Vec<usize>,
    endpoints: String,
    directory: PathBuf,
}

impl Replicas {
    /// Call this on the main thread: the kernel kills them when the calling thread ends.
    pub fn start(
        directory: &Path,
        endpoints: &[String],
        kubeconfig: &Path,
        options: &[String],
    ) -> Result<Replicas> {
        let (host, _) = endpoints[0]
            .split_once(':')
            .context("an endpoint is host:port")?;

        let certificates = directory.join("certificates");
        let roles = directory.join("roles.yaml");
        let made = run(command()
            .args(["certs", "--replica", &format!("replicas={host}"), "--dir"])
            .arg(&certificates));
        ensure!(made.code == 0, "holdfast certs: {}", made.err);

        fs::write(
            &roles,
            format!("node: {{users: [\"{USER}\"]}}\nadmin: {{groups: [\"holdfast:admins\"]}}\n"),
        )?;

        let members: Vec<_> = NAMES
            .iter()
            .zip(endpoints)
            .map(|(name, at)| format!("{name}={at}"))
            .collect();
        let mut replicas = Replicas {
            certificates: certificates.join("admin"),
            commands: Vec::new(),
            processes: Vec::new(),
            killed: Vec::new(),
            endpoints: endpoints.join(","),
            directory: directory.to_owned(),
        };

        for (name, endpoint) in NAMES.into_iter().zip(endpoints) {
            let mut serve = command_of(Path::new("setpriv"));
            serve
                .args(["--pdeathsig", "KILL"])
                .arg(binary())
                .args(["serve", "--name", name, "--listen", endpoint]);
            serve.args([
                "--cluster-token",
                "fleet",
                "--initial-members",
                &members.join(","),
            ]);
            serve
                .args(["--kubernetes=standalone", "--egress-gateway=on"])
                .env("KUBECONFIG", kubeconfig);
            serve
                .arg("--data-dir")
                .arg(directory.join(name))
                .arg("--roles-file")
                .arg(&roles);

            for (flag, file) in [
                ("--cert-file", "tls.crt"),
                ("--key-file", "tls.key"),
                ("--trusted-ca-file", "ca.crt"),
            ] {
                serve
                    .arg(flag)
                    .arg(certificates.join("replicas").join(file));
            }

            // A debug build runs in CI, and keeps the tests' election timeouts.
            if !cfg!(debug_assertions) {
                for (variable, _) in SLOW_ELECTIONS {
                    serve.env_remove(variable);
                }
            }

            let log = File::create(log_file(directory, name))?;
            serve
                .args(options)
                .stdin(Stdio::null())
                .stdout(log.try_clone()?)
                .stderr(log);

            replicas.processes.push(
                serve
                    .spawn()
                    .context("cannot run setpriv: install util-linux")?,
            );
            replicas.commands.push(serve);
        }

        Ok(replicas)
    }

    pub fn pid(&self, at: usize) -> u32 {
        self.processes[at].id()
    }

    pub fn pids(&self) -> String {
        [0, 1, 2]
            .map(|at| format!("{} has PID {}", NAMES[at], self.pid(at)))
            .join(", ")
    }

    pub fn wait_until(
        &mut self,
        what: &str,
        timeout: Duration,
        is_met: impl Fn(&Self) -> Result<bool>,
    ) -> Result<()> {
        let began = Instant::now();
        while !is_met(self)? {
            self.check()?;
            ensure!(began.elapsed() < timeout, "not within {timeout:?}: {what}");
            std::thread::sleep(Duration::from_millis(250));
        }
        Ok(())
    }

    /// Fails if one has exited by itself.
    pub fn check(&mut self) -> Result<()> {
        for (at, process) in self.processes.iter_mut().enumerate() {
            if let Some(status) = process.try_wait()?.filter(|_| !self.killed.contains(&at)) {
                let log = fs::read_to_string(log_file(&self.directory, NAMES[at]))?;
                bail!(
                    "replica {} has ended with {status}: {}",
                    NAMES[at],
                    log.lines().next_back().unwrap_or_default()
                );
            }
        }
        Ok(())
    }

    /// How often a leader has declared a Node lost. The agent of such a Node is not told.
    pub fn losses(&self) -> Result<usize> {
        self.count_in_logs(LOSS)
    }

    pub fn has_imported(&self) -> Result<bool> {
        Ok(self.count_in_logs("adopted conflicts=")? > 0)
    }

    fn count_in_logs(&self, text: &str) -> Result<usize> {
        let count = |name| {
            fs::read_to_string(log_file(&self.directory, name)).map(|log| log.matches(text).count())
        };
        Ok(NAMES.into_iter().map(count).sum::<io::Result<usize>>()?)
    }

    pub fn leader(&self) -> Result<usize> {
        let shown = run(self.client().args(["leader", "show"]));
        NAMES
            .iter()
            .position(|name| *name == shown.out.trim())
            .with_context(|| format!("no leader: {}", shown.err))
    }

    fn client(&self) -> Command {
        let mut client = command();
        client.env("HOLDFAST_ENDPOINTS", &self.endpoints);
        client.env(
            "HOLDFAST_CERTIFICATE_AUTHORITY",
            self.certificates.join("ca.crt"),
        );
        client.env(
            "HOLDFAST_CLIENT_CERTIFICATE",
            self.certificates.join("tls.crt"),
        );
        client.env("HOLDFAST_CLIENT_KEY", self.certificates.join("tls.key"));
        client
    }

    /// Sends SIGKILL.
    pub fn kill(&mut self, at: usize) -> Result<()> {
        self.killed.push(at);
        Ok(self.processes[at].kill()?)
    }

    pub fn restart_killed(&mut self) -> Result<()> {
        while let Some(at) = self.killed.pop() {
            self.processes[at].wait()?;
            self.processes[at] = self.commands[at].spawn()?;
        }
        Ok(())
    }

    pub fn count_open_files(&self, at: usize) -> Result<usize> {
        Ok(fs::read_dir(format!("/proc/{}/fd", self.pid(at)))?.count())
    }

    pub fn cpu_times(&self) -> Result<Vec<Duration>> {
        self.processes
            .iter()
            .map(|process| read_cpu_time(process.id()))
            .collect()
    }

    pub fn resident_mib(&self, at: usize) -> Result<f64> {
        read_resident_mib(self.pid(at))
    }
}

fn log_file(directory: &Path, name: &str) -> PathBuf {
    directory.join(format!("{name}.log"))
}

impl Drop for Replicas {
    fn drop(&mut self) {
        for process in &mut self.processes {
            process.kill().ok();
            process.wait().ok();
        }
    }
}
