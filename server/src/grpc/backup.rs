//! Streams a snapshot file to a client.

use std::fs::File;
use std::io::{self, Read};
use std::path::{Path, PathBuf};

use futures::{Stream, stream};
use holdfast_statemachine::snapshot::Envelope;
use tokio::task::spawn_blocking;
use tracing::info;

const PART_BYTES: u64 = 256 << 10;

type Backup = Box<dyn Read + Send>;

/// The parts of a snapshot file. They are in an [`Envelope`] if the client might refuse the file's
/// cluster version.
pub async fn stream_backup(
    path: PathBuf,
    accepts_any_version: bool,
) -> io::Result<impl Stream<Item = io::Result<Vec<u8>>>> {
    let backup = spawn_blocking(move || open_backup(&path, accepts_any_version)).await??;
    Ok(stream::try_unfold(backup, |backup| async {
        spawn_blocking(|| read_part(backup)).await?
    }))
}

fn open_backup(path: &Path, accepts_any_version: bool) -> io::Result<Backup> {
    if !accepts_any_version
        && let Some(envelope) = Envelope::wrap(path).map_err(io::Error::other)?
    {
        info!("sending the snapshot in an envelope, because the client may be older than 0.4.0");
        return Ok(Box::new(envelope));
    }
    Ok(Box::new(File::open(path)?))
}

/// The next part and the rest. `None` at the end.
fn read_part(mut backup: Backup) -> io::Result<Option<(Vec<u8>, Backup)>> {
    let mut part = Vec::new();
    backup.by_ref().take(PART_BYTES).read_to_end(&mut part)?;
    Ok((!part.is_empty()).then_some((part, backup)))
}
