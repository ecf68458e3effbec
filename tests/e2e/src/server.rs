//! A server process that does not outlive the test, however the test ends.

use std::fs::File;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::LazyLock;

/// Kills a process when its own standard input ends. That happens when the test's process ends.
const GUARD: &str = "read -r _ || kill -9 \"$1\"";

/// Makes an empty directory for logs and data, `target/e2e/TIER/NAME`. It stays until this
/// tier's next run.
pub fn log_directory(name: &str) -> PathBuf {
    static OF_PROGRAM: LazyLock<PathBuf> = LazyLock::new(|| {
        let path = std::env::current_exe().expect("this program");
        let file = path.file_name().expect("a file").to_string_lossy();
        let root = Path::new(holdfast_test_support::ROOT)
            .canonicalize()
            .expect("the repository");
        // Cargo appends a hash to the name.
        let program = file.split('-').next().unwrap_or_default();
        // The tiers of the CNIs share one program, and may run side by side.
        let tier = std::env::var("HOLDFAST_CNI").unwrap_or_else(|_| program.to_owned());

        let directory = root.join("target/e2e").join(tier);
        drop(std::fs::remove_dir_all(&directory));
        directory
    });
    let directory = OF_PROGRAM.join(name);
    std::fs::create_dir_all(&directory).expect("a directory for logs");
    directory
}

/// A running server.
pub struct Server {
    child: Child,
    guard: Child,
    log: PathBuf,
}

impl Server {
    /// Starts a server. Its output goes to a file.
    pub fn start(command: &mut Command, log: &Path) -> Server {
        let file = File::create(log).expect("a file for the log");
        let both = file.try_clone().expect("a file for the log");
        // The server is in a process group of its own, so Ctrl-C reaches only the test. The guard
        // then ends the server.
        let child = command
            .stdin(Stdio::null())
            .stdout(file)
            .stderr(both)
            .process_group(0)
            .spawn();
        let child =
            child.unwrap_or_else(|error| panic!("{}: {error}", command.get_program().display()));
        let mut guard = Command::new("sh");
        guard
            .args(["-c", GUARD, "guard", &child.id().to_string()])
            .stdin(Stdio::piped())
            .process_group(0);
        let guard = guard.spawn().expect("a shell");
        Server {
            child,
            guard,
            log: log.to_owned(),
        }
    }

    /// The process's id.
    pub fn id(&self) -> u32 {
        self.child.id()
    }

    /// Kills the server, and puts another one in its place.
    pub fn replace(&mut self, start: impl FnOnce() -> Server) {
        self.kill();
        *self = start();
    }

    /// Kills the server. An API server that is asked to end waits for its clients for up to a
    /// minute.
    pub fn end(mut self) {
        self.kill();
    }

    fn kill(&mut self) {
        // The guard must end first, because the process's id may soon belong to another process.
        self.guard.kill().expect("it can be killed");
        self.guard.wait().expect("it can be waited for");
        self.child.kill().expect("it can be killed");
        self.child.wait().expect("it can be waited for");
    }

    /// The end of its log, if it has ended.
    pub fn ended(&mut self) -> Option<String> {
        let status = self.child.try_wait().expect("it can be waited for")?;
        let log = std::fs::read_to_string(&self.log).unwrap_or_default();
        let lines: Vec<&str> = log.lines().collect();
        let last = lines[lines.len().saturating_sub(20)..].join("\n");
        Some(format!(
            "{status}; {} ends with:\n{last}",
            self.log.display()
        ))
    }
}
