//! The report's tar.gz file. Whatever is added to it is redacted first.

use std::io;

use flate2::Compression;
use flate2::write::GzEncoder;
use holdfast_api::escape;
use jiff::Timestamp;
use serde_json::Value;
use tempfile::NamedTempFile;

use super::redactor::Redactor;

/// An archive whose files are all below one directory.
pub struct Archive {
    builder: tar::Builder<GzEncoder<NamedTempFile>>,
    directory: String,
    time: Timestamp,
    redactor: Redactor,
    errors: Vec<String>,
}

impl Archive {
    pub fn new(
        file: NamedTempFile,
        directory: String,
        time: Timestamp,
        redactor: Redactor,
    ) -> Archive {
        Archive {
            builder: tar::Builder::new(GzEncoder::new(file, Compression::fast())),
            directory,
            time,
            redactor,
            errors: Vec::new(),
        }
    }

    pub fn add_json(&mut self, path: &str, mut value: Value) -> io::Result<()> {
        self.redactor.redact_json(&mut value);
        self.append_file(path, &format!("{value:#}\n"))
    }

    pub fn add_text(&mut self, path: &str, text: &str) -> io::Result<()> {
        let text = self.redactor.redact_text(text);
        self.append_file(path, &text)
    }

    /// Records why a file is missing or incomplete.
    pub fn add_error(&mut self, path: &str, why: &str) {
        let why = self.redactor.redact_text(why);
        self.errors
            .push(escape::line(format_args!("{path}: {why}")));
    }

    /// Adds `errors.txt`, if there are errors. Returns the complete file, and the errors.
    pub fn finish(mut self) -> io::Result<(NamedTempFile, Vec<String>)> {
        if !self.errors.is_empty() {
            self.errors.sort();
            let text = self.errors.join("\n") + "\n";
            self.append_file("errors.txt", &text)?;
        }

        let file = self.builder.into_inner()?.finish()?;
        Ok((file, self.errors))
    }

    fn append_file(&mut self, path: &str, text: &str) -> io::Result<()> {
        // Somebody will print this file in a terminal.
        let text = escape::lines(text);

        let mut header = tar::Header::new_gnu();
        header.set_entry_type(tar::EntryType::Regular);
        header.set_size(text.len() as u64);
        header.set_mode(0o600);
        header.set_uid(0);
        header.set_gid(0);
        header.set_mtime(self.time.as_second().unsigned_abs());

        let path = format!("{}/{path}", self.directory);
        self.builder.append_data(&mut header, path, text.as_bytes())
    }
}
