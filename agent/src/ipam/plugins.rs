//! Asks the Node's CNI plugins which versions of the specification they support.

use std::collections::HashMap;
use std::fs::{self, Metadata};
use std::io::{self, ErrorKind};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;

use rustix::io::Errno;
use serde_json::Value;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::process::Command;
use tokio::time::timeout;

/// How long VERSION may take. The next heartbeat waits for it, and the leader allows 10 s of
/// silence.
const TIMEOUT: Duration = Duration::from_secs(2);
/// The longest answer, in bytes. The reference plugins print about a hundred.
const OUTPUT_MAX: u64 = 64 << 10;

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Support {
    Versions(Vec<String>),
    /// The directory has no such file.
    Missing,
    /// The plugin timed out, and will be queried again.
    TimedOut,
    /// The runtime could not execute it either.
    Broken(String),
    /// The plugin may work on the Node, but the agent's container lacks its libraries or the target
    /// of its symlink.
    Unknown(String),
}

/// Caches each answer until the plugin's file changes.
#[derive(Default)]
pub struct Plugins(HashMap<PathBuf, (Stamp, Support)>);

/// The inode, and the time of its last change.
type Stamp = (u64, i64, i64);

impl Plugins {
    pub async fn query_versions(&mut self, path: &Path) -> Support {
        let file = match fs::metadata(path) {
            Ok(file) if file.is_file() => file,
            Err(error) if path.is_symlink() => {
                return Support::Unknown(format!("cannot resolve the symlink: {error}"));
            }
            _ => return Support::Missing,
        };
        let stamp = (file.ino(), file.ctime(), file.ctime_nsec());
        if let Some((_, support)) = self.0.get(path).filter(|(known, _)| *known == stamp) {
            return support.clone();
        }
        let support = probe_plugin(path, &file).await;
        // Any other outcome may be that of a busy Node.
        if matches!(support, Support::Versions(_)) {
            self.0.insert(path.to_owned(), (stamp, support.clone()));
        }
        support
    }
}

async fn probe_plugin(path: &Path, file: &Metadata) -> Support {
    if file.mode() & 0o111 == 0 {
        return Support::Broken(format!(
            "its mode {:o} is not executable",
            file.mode() & 0o777
        ));
    }
    match timeout(TIMEOUT, run_version_command(path)).await {
        Err(_) => Support::TimedOut,
        Ok(Ok(output)) => parse_supported_versions(&output).map_or_else(
            || Support::Broken("its VERSION output has no supportedVersions".to_owned()),
            Support::Versions,
        ),
        Ok(Err(error)) if Errno::from_io_error(&error) == Some(Errno::NOEXEC) => {
            Support::Broken(error.to_string())
        }
        Ok(Err(error)) if error.kind() == ErrorKind::NotFound => {
            Support::Unknown("it needs a dynamic loader or an interpreter".to_owned())
        }
        Ok(Err(error)) => Support::Unknown(error.to_string()),
    }
}

async fn run_version_command(path: &Path) -> io::Result<Vec<u8>> {
    let mut command = Command::new(path);
    // Old plugins demand these variables for every command, so libcni sets them too.
    command
        .env_clear()
        .envs(["CNI_NETNS", "CNI_IFNAME", "CNI_PATH"].map(|name| (name, "dummy")));
    command
        .env("CNI_COMMAND", "VERSION")
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::null());
    let mut plugin = command.kill_on_drop(true).spawn()?;
    // A plugin may exit without reading its input.
    drop(
        plugin
            .stdin
            .take()
            .expect("it is piped")
            .write_all(br#"{"cniVersion":"1.1.0"}"#)
            .await,
    );
    let mut output = Vec::new();
    plugin
        .stdout
        .take()
        .expect("it is piped")
        .take(OUTPUT_MAX)
        .read_to_end(&mut output)
        .await?;
    let status = plugin.wait().await?;
    if status.success() {
        Ok(output)
    } else {
        Err(io::Error::other(format!("VERSION failed with {status}")))
    }
}

fn parse_supported_versions(output: &[u8]) -> Option<Vec<String>> {
    serde_json::from_value(
        serde_json::from_slice::<Value>(output)
            .ok()?
            .get_mut("supportedVersions")?
            .take(),
    )
    .ok()
}
