//! Streams a snapshot file to a client.

use std::fs::File;
use std::io::{self, Read};
use std::path::PathBuf;

use futures::{Stream, stream};
use tokio::task::spawn_blocking;

const PART_BYTES: u64 = 256 << 10;

/// The parts of a snapshot file.
pub async fn stream_backup(path: PathBuf) -> io::Result<impl Stream<Item = io::Result<Vec<u8>>>> {
    let file = spawn_blocking(move || File::open(path)).await??;
    Ok(stream::try_unfold(file, |file| async {
        spawn_blocking(|| read_part(file)).await?
    }))
}

/// The next part and the rest. `None` at the end.
fn read_part(file: File) -> io::Result<Option<(Vec<u8>, File)>> {
    let mut part = Vec::new();
    (&file).take(PART_BYTES).read_to_end(&mut part)?;
    Ok((!part.is_empty()).then_some((part, file)))
}
