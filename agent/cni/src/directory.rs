//! The agent's state directory, from which the plugin serves every command except ADD.

use std::collections::BTreeSet;
use std::fs::{self, DirBuilder, File};
use std::io::{self, ErrorKind};
use std::os::unix::fs::DirBuilderExt;
use std::os::unix::net::UnixDatagram;
use std::path::{Path, PathBuf};

use crate::attachment::{AttachmentId, Conflict, Record};

/// The agent's directory, which only its owner can enter.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Directory(pub PathBuf);

impl Directory {
    /// The default path. The agent and the network configuration can override it.
    pub const DEFAULT: &str = "/var/lib/holdfast-agent";

    /// The socket on which the agent answers ADD.
    pub fn socket(&self) -> PathBuf {
        self.0.join("add.sock")
    }

    /// The socket that notifies the agent of new files in the spool.
    pub fn bell(&self) -> PathBuf {
        self.0.join("spool.sock")
    }

    /// The file that exists once the controller has accepted this Node.
    pub fn accepted(&self) -> PathBuf {
        self.0.join("accepted")
    }

    /// The file with the reason why the controller has not accepted this Node.
    pub fn refusal(&self) -> PathBuf {
        self.0.join("refusal")
    }

    /// The folder with one [`Record`] for each attachment. Only the agent writes it.
    pub fn journal(&self) -> PathBuf {
        self.0.join("journal")
    }

    /// The folder with an empty file for each deleted attachment that is not yet reported to the
    /// controller.
    pub fn spool(&self) -> PathBuf {
        self.0.join("spool")
    }

    /// The folder with one [`Conflict`] for each attachment whose probe was answered, until its end
    /// is reported.
    pub fn conflicts(&self) -> PathBuf {
        self.0.join("conflicts")
    }

    /// Leaves a conflict for the agent, which reports it with the DEL that follows the failed ADD.
    pub fn put_conflict(&self, conflict: &Conflict) -> io::Result<()> {
        DirBuilder::new()
            .recursive(true)
            .mode(0o700)
            .create(self.conflicts())?;
        fs::write(
            self.conflicts().join(conflict.add.id.to_string()),
            serde_json::to_vec(conflict)?,
        )
    }

    /// The conflicts that can be read. The next probe finds any other again.
    pub fn read_conflicts(&self) -> Vec<Conflict> {
        let read = |id: AttachmentId| {
            serde_json::from_slice(&fs::read(self.conflicts().join(id.to_string())).ok()?).ok()
        };
        list_attachment_ids(&self.conflicts())
            .into_iter()
            .flatten()
            .filter_map(read)
            .collect()
    }

    /// The record of an attachment. A record torn by a power cut counts as missing: the controller
    /// has a copy.
    pub fn record(&self, id: &AttachmentId) -> io::Result<Option<Record>> {
        match fs::read(self.journal().join(id.to_string())) {
            Ok(bytes) => Ok(serde_json::from_slice(&bytes).ok()),
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// All records.
    pub fn records(&self) -> io::Result<Vec<Record>> {
        list_attachment_ids(&self.journal())?
            .iter()
            .filter_map(|id| self.record(id).transpose())
            .collect()
    }

    /// Ends an attachment. This never waits for the agent.
    ///
    /// The file is empty, so it cannot be torn, and it needs no data block on a full disk.
    pub fn end(&self, id: &AttachmentId) -> io::Result<()> {
        DirBuilder::new()
            .recursive(true)
            .mode(0o700)
            .create(self.spool())?;
        File::create(self.spool().join(id.to_string()))?;
        File::open(self.spool())?.sync_all()?;
        // If the notification is lost, the agent finds the file with its next heartbeat.
        drop(self.notify_agent());
        Ok(())
    }

    fn notify_agent(&self) -> io::Result<usize> {
        let socket = UnixDatagram::unbound()?;
        socket.set_nonblocking(true)?;
        socket.send_to(b"\n", self.bell())
    }

    /// Whether the spool has a DEL for this attachment.
    pub fn has_ended(&self, id: &AttachmentId) -> io::Result<bool> {
        self.spool().join(id.to_string()).try_exists()
    }

    /// The attachments in the spool.
    pub fn ended(&self) -> io::Result<BTreeSet<AttachmentId>> {
        list_attachment_ids(&self.spool())
    }
}

/// Parses the names of a folder's files as attachment IDs.
fn list_attachment_ids(folder: &Path) -> io::Result<BTreeSet<AttachmentId>> {
    let entries = match fs::read_dir(folder) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(BTreeSet::new()),
        entries => entries?,
    };
    let id = |entry: fs::DirEntry| entry.file_name().into_string().ok()?.try_into().ok();
    entries
        .filter_map(|entry| entry.map(id).transpose())
        .collect()
}
