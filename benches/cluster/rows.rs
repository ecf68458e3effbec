//! The rows of the results table, in Markdown.

use std::fs::File;
use std::io::Write;
use std::path::Path;

/// Prints rows, and appends them to a file if there is one.
pub struct Rows(Option<File>);

impl Rows {
    pub fn new(path: Option<&Path>) -> Rows {
        Rows(path.map(|path| {
            let file = File::options().create(true).append(true).open(path);
            file.unwrap_or_else(|error| panic!("--rows {}: {error}", path.display()))
        }))
    }

    pub fn add(&self, case: &str, result: &str) {
        let row = format!("| {case} | {result} |\n");
        print!("{row}");
        if let Some(mut file) = self.0.as_ref() {
            file.write_all(row.as_bytes()).expect("the disk has room");
        }
    }
}
