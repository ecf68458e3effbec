//! Whether `docs/conditions-and-events.md` has a row for every word, and for no other.

use std::collections::BTreeSet;

use holdfast_statemachine::{Barred, Rejection, Waiting};
use serde::de::DeserializeOwned;
use serde_json::json;

use super::{ConditionReason, ConditionType, EventReason};

/// The cells of every table below a heading, without heads and backticks.
fn rows(heading: &str) -> Vec<Vec<String>> {
    let path = concat!(env!("CARGO_MANIFEST_DIR"), "/../docs/conditions-and-events.md");
    let text = std::fs::read_to_string(path).expect("the page is there");
    let section = text.split("\n## ").find_map(|section| section.strip_prefix(heading)?.strip_prefix('\n'));
    let lines = section.unwrap_or_else(|| panic!("no heading {heading}")).lines();
    let cells = |line: &str| line.split('|').skip(1).map(|cell| cell.trim().replace('`', "")).collect::<Vec<_>>();
    // A row begins with a word in backticks, and a head does not.
    lines.filter(|line| line.starts_with("| `")).map(cells).collect()
}

/// One column of the tables below a heading. Each word is in it once.
fn column(heading: &str, at: usize) -> BTreeSet<String> {
    let all: Vec<String> = rows(heading).into_iter().map(|mut row| row.swap_remove(at)).collect();
    let words: BTreeSet<String> = all.iter().cloned().collect();
    assert_eq!(words.len(), all.len(), "a word has two rows below {heading}: {all:?}");
    words
}

/// The names of an enum's variants, all of which the derived `Deserialize` names when it meets another.
fn variants<T: DeserializeOwned>() -> BTreeSet<String> {
    let error = serde_json::from_value::<T>(json!("?")).err().expect("there is no such variant").to_string();
    assert!(error.starts_with("unknown variant `?`, expected "), "{error}");
    error.split('`').skip(3).step_by(2).map(str::to_owned).collect()
}

/// The codes of an enum of the ledger. Its variant `Barred` has the codes of what it holds.
fn codes<T: DeserializeOwned>() -> BTreeSet<String> {
    let mut codes = variants::<T>();
    assert!(codes.remove("Barred"));
    codes.extend(variants::<Barred>());
    codes
}

#[test]
fn every_event_has_a_row() {
    assert_eq!(column("Events", 0), variants::<EventReason>());
    for row in rows("Events") {
        let reason: EventReason = serde_json::from_value(json!(row[0])).expect("is a reason");
        assert_eq!(row[1], if reason.is_warning() { "Warning" } else { "Normal" }, "{reason}");
        assert_eq!(reason.to_string(), row[0]);
    }
}

#[test]
fn every_condition_and_reason_has_a_row() {
    let conditions = rows("Conditions");
    let types: BTreeSet<String> = conditions.iter().map(|row| row[0].clone()).collect();
    assert_eq!(types, variants::<ConditionType>());
    assert_eq!(column("Reasons to wait", 0), codes::<Waiting>());
    let of_conditions = conditions.into_iter().map(|mut row| row.swap_remove(2)).filter(|it| !it.contains(' '));
    let described: BTreeSet<String> = of_conditions.chain(column("Reasons to refuse", 0)).collect();
    let own = ConditionReason::OWN.iter().map(ToString::to_string);
    assert_eq!(described, own.chain(codes::<Rejection>()).collect());
}

#[test]
fn the_codes_of_the_ledger_are_the_names_of_its_variants() {
    // Otherwise the rows would be compared with other words than those that are written.
    for (file, of, count) in [
        ("waiting.rs", "Waiting::", variants::<Waiting>().len() - 1),
        ("outcome.rs", "Rejection::", variants::<Rejection>().len() - 1),
        ("barred.rs", "Barred::", variants::<Barred>().len()),
    ] {
        let path = format!("{}/../statemachine/src/{file}", env!("CARGO_MANIFEST_DIR"));
        let text = std::fs::read_to_string(path).expect("is there");
        let code = |line: &str| {
            let (variant, code) = line.trim().strip_prefix(of)?.split_once(" => \"")?;
            let name = variant.split(' ').next()?;
            Some((name.to_owned(), code.trim_end_matches("\",").to_owned()))
        };
        let codes: Vec<(String, String)> = text.lines().filter_map(code).collect();
        assert_eq!(codes.len(), count, "{file}: {codes:?}");
        assert!(codes.iter().all(|(name, code)| name == code), "{file}: {codes:?}");
    }
}
