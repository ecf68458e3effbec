//! The sources and destinations of backups: a file, a pipe, a device, or `-`.

use std::fs::{self, DirEntry, File, Metadata};
use std::io::{self, IsTerminal, Read, Write};
use std::os::fd::AsFd;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use holdfast_statemachine::snapshot::MAGIC;
use tempfile::NamedTempFile;

use crate::failure::Failure;

/// The maximum length of a chain of symbolic links, as in Linux.
const LINKS_MAX: usize = 40;

/// The name prefix of temporary files.
pub const PARTIAL_PREFIX: &str = ".holdfast-partial-";

/// The destination of a backup. Nothing is written to it before the whole backup is verified.
pub enum Destination {
    /// A regular file, which is replaced atomically. Links are resolved, so that they stay.
    File(PathBuf),
    /// A pipe or a device.
    Stream(PathBuf),
    /// Standard output, by any name.
    Stdout,
}

impl Destination {
    /// Classifies a path. Rejects directories and terminals.
    pub fn from_path(path: &Path) -> Result<Destination, Failure> {
        let refused = |why: &str| Err(Failure::Usage(format!("{}: {why}", path.display())));
        let found = path.metadata().ok();
        if path == "-" || found.as_ref().is_some_and(is_stdout) {
            return if io::stdout().is_terminal() {
                refused("standard output is a terminal: redirect it, or name a file")
            } else {
                Ok(Destination::Stdout)
            };
        }
        if found.as_ref().is_some_and(Metadata::is_dir) || path.to_string_lossy().ends_with('/') {
            return refused("this is a directory: name a file in it");
        }
        if found.is_some_and(|found| !found.is_file()) {
            return Ok(Destination::Stream(path.to_owned()));
        }
        // Unlike `canonicalize`, this follows a link whose target does not exist yet.
        let mut target = path.to_owned();
        for _ in 0..LINKS_MAX {
            let Ok(next) = target.read_link() else {
                return Ok(Destination::File(target));
            };
            target = parent_directory(&target).join(next);
        }
        refused("too many levels of symbolic links")
    }

    /// Creates a file that holds the backup until it is verified. Only its owner may read it.
    pub fn create_temp_file(&self) -> io::Result<NamedTempFile> {
        match self {
            Destination::File(path) => {
                create_partial(parent_directory(path)).map_err(error_with_path(path))
            }
            Destination::Stream(_) | Destination::Stdout => create_spool_file(),
        }
    }

    /// Writes a verified backup to its destination. A closed pipe is an error.
    pub fn write_backup(&self, backup: NamedTempFile) -> io::Result<()> {
        let send = |mut to: File| io::copy(&mut backup.reopen()?, &mut to).map(drop);
        match self {
            Destination::Stdout => dup_stdout()
                .and_then(send)
                .map_err(error_with_path(Path::new("standard output"))),
            Destination::Stream(path) => File::options()
                .write(true)
                .open(path)
                .and_then(send)
                .map_err(error_with_path(path)),
            Destination::File(path) => {
                backup.as_file().sync_all().map_err(error_with_path(path))?;
                backup
                    .persist(path)
                    .map_err(|failed| error_with_path(path)(failed.error))?;
                File::open(parent_directory(path))?.sync_all()
            }
        }
    }
}

/// Opens a backup that can be read only once: `-` or a pipe. `None` for a regular file, or if there
/// is nothing.
pub fn open_if_stream(path: &Path) -> io::Result<Option<File>> {
    if path == "-" {
        return Ok(Some(io::stdin().as_fd().try_clone_to_owned()?.into()));
    }
    let is_stream = path
        .metadata()
        .is_ok_and(|found| !found.is_file() && !found.is_dir());
    is_stream
        .then(|| File::open(path).map_err(error_with_path(path)))
        .transpose()
}

/// Copies a backup from a stream. Any other stream may be endless, so only its first bytes are
/// copied, which are enough for the reader of the copy to refuse it.
pub fn copy_stream(mut stream: impl Read, copy: &mut impl Write) -> io::Result<()> {
    let mut head = Vec::new();
    let mut limited = stream.by_ref().take(MAGIC.len() as u64);
    limited.read_to_end(&mut head)?;
    copy.write_all(&head)?;

    if head == MAGIC {
        io::copy(&mut stream, copy)?;
    }
    Ok(())
}

/// Makes an error about the copy of a stream name the stream, because the user never sees the copy.
pub fn error_with_stream_name(error: holdfast_raft::Error, copy: &Path, stream: &Path) -> Failure {
    match Failure::from(error) {
        Failure::Replica(why) => {
            Failure::Replica(why.replace(&*copy.to_string_lossy(), &stream.to_string_lossy()))
        }
        other => other,
    }
}

/// Creates a temporary file, and removes unlocked ones, which a killed process has left in the
/// directory.
pub fn create_partial(directory: &Path) -> io::Result<NamedTempFile> {
    let is_partial = |it: &DirEntry| {
        it.file_name().to_string_lossy().starts_with(PARTIAL_PREFIX)
            && it.file_type().is_ok_and(|it| it.is_file())
    };
    for path in directory
        .read_dir()
        .into_iter()
        .flatten()
        .flatten()
        .filter(is_partial)
        .map(|it| it.path())
    {
        if File::open(&path).is_ok_and(|it| it.try_lock().is_ok()) {
            drop(fs::remove_file(path));
        }
    }
    let file = tempfile::Builder::new()
        .prefix(PARTIAL_PREFIX)
        .tempfile_in(directory)?;
    // On a file system without locks, nothing is removed above.
    drop(file.as_file().lock());
    Ok(file)
}

/// Creates a temporary file in `TMPDIR`, or in `/dev/shm`, which a container with a read-only root
/// can still write.
pub fn create_spool_file() -> io::Result<NamedTempFile> {
    create_partial(&std::env::temp_dir()).or_else(|error| {
        let advice = |_| {
            io::Error::other(format!(
                "{error}: set TMPDIR to a directory with room for the backup"
            ))
        };
        create_partial(Path::new("/dev/shm")).map_err(advice)
    })
}

fn dup_stdout() -> io::Result<File> {
    Ok(io::stdout().as_fd().try_clone_to_owned()?.into())
}

fn is_stdout(file: &Metadata) -> bool {
    let is_same = |other: &Metadata| (other.dev(), other.ino()) == (file.dev(), file.ino());
    dup_stdout()
        .and_then(|out| out.metadata())
        .is_ok_and(|out| is_same(&out))
        && !fs::metadata("/dev/null").is_ok_and(|null| is_same(&null))
}

fn parent_directory(path: &Path) -> &Path {
    path.parent()
        .filter(|parent| !parent.as_os_str().is_empty())
        .unwrap_or(Path::new("."))
}

fn error_with_path(path: &Path) -> impl Fn(io::Error) -> io::Error {
    move |error| io::Error::other(format!("{}: {error}", path.display()))
}
