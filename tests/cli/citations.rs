//! Ties each row of the manual's table of failure modes to the tests that exercise it.
//!
//! A test cites a row with a line of its doc comment that quotes the row's event.

use std::collections::BTreeSet;
use std::path::Path;

use holdfast_test_support::ROOT;

const PAGE: &str = include_str!("../../docs/operations/failure-modes.md");
const CITATION: &str = "/// Failure mode: ";

/// The first cell of each row of the page's table.
fn list_events() -> BTreeSet<String> {
    let rows = PAGE.lines().filter_map(|line| line.strip_prefix("| "));
    rows.skip(1)
        .filter_map(|row| row.split_once(" | "))
        .map(|(event, _)| event.to_owned())
        .collect()
}

/// Adds the events that the Rust files below a directory cite.
fn collect_citations(directory: &Path, cited: &mut BTreeSet<String>) {
    for entry in directory.read_dir().expect("a directory") {
        let entry = entry.expect("an entry");
        let path = entry.path();
        let name = entry.file_name();

        if entry.file_type().expect("a file type").is_dir() {
            if name != "target" && !name.to_string_lossy().starts_with('.') {
                collect_citations(&path, cited);
            }
        } else if path.extension().is_some_and(|extension| extension == "rs") {
            let source = std::fs::read_to_string(&path).expect("text");
            let quotes = source
                .lines()
                .filter_map(|line| line.trim_start().strip_prefix(CITATION));
            cited.extend(quotes.map(|quote| quote.trim_matches(['"', '.']).to_owned()));
        }
    }
}

#[test]
fn each_failure_mode_has_a_test_and_each_citation_a_row() {
    let events = list_events();
    assert!(events.contains("The leader fails"), "{events:?}");

    let mut cited = BTreeSet::new();
    collect_citations(Path::new(ROOT), &mut cited);

    let untested: Vec<_> = events.difference(&cited).collect();
    assert!(untested.is_empty(), "no test cites {untested:?}");
    let unknown: Vec<_> = cited.difference(&events).collect();
    assert!(unknown.is_empty(), "the table has no row for {unknown:?}");
}
