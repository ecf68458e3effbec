//! A running `holdfast dev`.

use std::path::Path;

use tempfile::TempDir;

use crate::{Process, Ran, command, run};

/// `holdfast dev` that follows a directory.
pub struct Dev {
    /// The process.
    pub process: Process,
    /// The addresses of its three replicas.
    pub endpoints: Vec<String>,
    // Holds its temporary data. The process is killed, so it cannot clean up.
    _temporary: TempDir,
}

impl Dev {
    /// Starts it, and waits until the directory is applied and followed.
    #[track_caller]
    pub fn start(directory: &Path) -> Dev {
        Dev::start_with(directory, &[])
    }

    /// Starts it with more options.
    #[track_caller]
    pub fn start_with(directory: &Path, options: &[&str]) -> Dev {
        let temporary = tempfile::tempdir().expect("a temporary directory");
        let mut dev = command();
        dev.arg("dev")
            .arg(directory)
            .args(options)
            .env("TMPDIR", temporary.path());
        let mut process = Process::start(&mut dev);
        let line = process.line(|line| line.starts_with("listening on "));
        let endpoints = line
            .trim_start_matches("listening on ")
            .split(',')
            .map(str::to_owned)
            .collect();
        process.line(|line| line.starts_with("watching "));
        Dev {
            process,
            endpoints,
            _temporary: temporary,
        }
    }

    /// Runs a client subcommand against it.
    #[track_caller]
    pub fn holdfast(&self, args: &[&str]) -> Ran {
        run(&mut self.client(args))
    }

    /// The command that runs a client subcommand against it.
    pub fn client(&self, args: &[&str]) -> std::process::Command {
        let mut client = command();
        client
            .args(args)
            .env("HOLDFAST_ENDPOINTS", self.endpoints.join(","));
        client
    }
}
