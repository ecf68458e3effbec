//! Starts the processes that run [`machines`](crate::machines), and sends them commands.

use std::fs::File;
use std::io::{BufRead, BufReader, Write};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::mpsc::{Receiver, channel};
use std::time::{Duration, SystemTime};

use anyhow::{Context, Result};

use crate::machines::{Request, SHARE, Share, Summary};

/// How long a process may take to answer, or to end.
const ANSWER: Duration = Duration::from_mins(1);

pub struct Agents(Vec<Process>);

struct Process {
    child: Child,
    answers: Receiver<String>,
    log: PathBuf,
}

impl Agents {
    /// Starts one process for each of the share's tunnel addresses.
    pub fn start(directory: &Path, mut share: Share) -> Result<Agents> {
        let mut processes = Vec::new();
        for number in 0..share.tunnels.len() {
            share.number = number;
            let log = directory.join(format!("agents-{number}.log"));
            let mut command = Command::new(std::env::current_exe()?);
            // Ctrl-C does not reach it. It removes its files and exits when its input ends.
            command
                .env(SHARE, serde_json::to_string(&share)?)
                .process_group(0);
            let mut child = command
                .stdin(Stdio::piped())
                .stdout(Stdio::piped())
                .stderr(File::create(&log)?)
                .spawn()?;
            let output = child.stdout.take().context("it is piped")?;
            let (lines, answers) = channel();
            std::thread::spawn(move || {
                BufReader::new(output)
                    .lines()
                    .map_while(Result::ok)
                    .try_for_each(|line| lines.send(line))
            });
            processes.push(Process {
                child,
                answers,
                log,
            });
        }
        Ok(Agents(processes))
    }

    pub fn pids(&self) -> String {
        format!(
            "PIDs {:?}",
            self.0
                .iter()
                .map(|process| process.child.id())
                .collect::<Vec<_>>()
        )
    }

    pub fn summary(&mut self, since: SystemTime) -> Result<Summary> {
        self.send(&Request::Summary { since })?;
        let mut all = Summary::default();
        for process in &self.0 {
            let answer = process
                .answers
                .recv_timeout(ANSWER)
                .with_context(|| process.failure())?;
            all.merge(serde_json::from_str(&answer)?);
        }
        Ok(all)
    }

    pub fn set_power(&mut self, node: u32, is_on: bool) -> Result<()> {
        self.send(&Request::Power { node, is_on })
    }

    pub fn reset_received(&mut self) -> Result<()> {
        self.send(&Request::ResetReceived)
    }

    fn send(&mut self, request: &Request) -> Result<()> {
        let line = serde_json::to_string(request)? + "\n";
        for process in &mut self.0 {
            let sent = process
                .child
                .stdin
                .as_mut()
                .context("it is piped")?
                .write_all(line.as_bytes());
            sent.with_context(|| process.failure())?;
        }
        Ok(())
    }
}

impl Process {
    fn failure(&self) -> String {
        format!(
            "a process of agents does not answer: see {}",
            self.log.display()
        )
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        drop(self.child.stdin.take());
        // Its output ends when it exits.
        while self.answers.recv_timeout(ANSWER).is_ok() {}
        self.child.kill().ok();
        self.child.wait().ok();
    }
}
