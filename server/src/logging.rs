//! Text or JSON logs. They go to standard error, because standard output is for command results.

use std::io::{self, Write};
use std::sync::OnceLock;

use clap::ValueEnum;
use holdfast_api::escape;
use holdfast_statemachine::store::{Operation, Operations};
use serde::Deserialize;
use tracing_subscriber::layer::SubscriberExt;
use tracing_subscriber::util::SubscriberInitExt;

use crate::error::Error;
use crate::log_repeats::RepeatFilter;

static OPERATIONS: OnceLock<Operations> = OnceLock::new();

/// The log format.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize, ValueEnum)]
#[serde(rename_all = "kebab-case")]
pub enum Format {
    /// Human-readable text
    #[default]
    Text,
    /// One JSON object per line
    Json,
}

/// Initializes logging. `level` is `info`, or directives such as `info,holdfast_raft=debug`.
pub fn start(format: Format, level: &str) -> Result<(), Error> {
    let filter = crate::log_level::parse_filter(level)?;
    let lines = tracing_subscriber::fmt()
        .with_env_filter(filter)
        .with_writer(|| EscapingStderr);

    let repeats = RepeatFilter::default();
    let started = match format {
        Format::Text => lines.with_ansi(false).finish().with(repeats).try_init(),
        Format::Json => lines
            .json()
            .flatten_event(true)
            .finish()
            .with(repeats)
            .try_init(),
    };
    started.map_err(|error| Error::Replica(error.to_string()))
}

/// Counts each write among a replica's operations, because a reader that stops blocks the writer.
pub(crate) fn time_writes(operations: &Operations) {
    OPERATIONS.get_or_init(|| operations.clone());
}

/// Standard error, with each record escaped and on one line. The subscriber passes a whole record
/// to each `write`.
struct EscapingStderr;

impl Write for EscapingStderr {
    fn write(&mut self, record: &[u8]) -> io::Result<usize> {
        let line = escape::line(String::from_utf8_lossy(record).trim_end_matches('\n')) + "\n";
        let _writing = OPERATIONS
            .get()
            .map(|operations| operations.begin(Operation::WriteStderr));
        io::stderr()
            .write_all(line.as_bytes())
            .map(|()| record.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        io::stderr().flush()
    }
}
