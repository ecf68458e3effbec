//! Checks that `list.yaml` documents every reason in the code, and no others.

use std::collections::BTreeSet;

use holdfast_statemachine::{Barred, Rejection, Waiting};
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use super::{ConditionReason, ConditionType, EventReason};

/// The values of one key in these sections of the list. Every row must have it.
fn column(sections: &[&str], key: &str) -> Vec<String> {
    let list: Value = serde_saphyr::from_str(include_str!("list.yaml")).expect("YAML");
    let rows = sections
        .iter()
        .flat_map(|section| list[*section].as_array().expect("a section"));
    rows.map(|row| {
        row[key]
            .as_str()
            .unwrap_or_else(|| panic!("no {key} in {row}"))
            .to_owned()
    })
    .collect()
}

/// The reasons of these sections. Each must appear once, and have a meaning.
fn reasons(sections: &[&str]) -> BTreeSet<String> {
    let reasons: BTreeSet<String> = column(sections, "reason").into_iter().collect();
    assert_eq!(
        reasons.len(),
        column(sections, "meaning").len(),
        "a reason appears twice in {sections:?}"
    );
    reasons
}

/// An enum's variant names, taken from the error that its derived `Deserialize` gives for an
/// unknown one.
fn variants<T: DeserializeOwned>() -> BTreeSet<String> {
    let error = serde_json::from_value::<T>(json!("?"))
        .err()
        .expect("there is no such variant")
        .to_string();
    assert!(
        error.starts_with("unknown variant `?`, expected "),
        "{error}"
    );
    error
        .split('`')
        .skip(3)
        .step_by(2)
        .map(str::to_owned)
        .collect()
}

/// The reason codes of a ledger enum. Its `Barred` variant uses the codes of the inner enum.
fn codes<T: DeserializeOwned>() -> BTreeSet<String> {
    let mut codes = variants::<T>();
    assert!(codes.remove("Barred"));
    codes.extend(variants::<Barred>());
    codes
}

#[test]
fn every_event_has_a_row() {
    assert_eq!(reasons(&["events"]), variants::<EventReason>());
    for (name, kind) in column(&["events"], "reason")
        .into_iter()
        .zip(column(&["events"], "type"))
    {
        let reason: EventReason = serde_json::from_value(json!(name)).expect("is a reason");
        assert_eq!(
            kind,
            if reason.is_warning() {
                "Warning"
            } else {
                "Normal"
            },
            "{reason}"
        );
        assert_eq!(reason.to_string(), name);
    }
}

#[test]
fn every_condition_and_reason_has_a_row() {
    let types: BTreeSet<String> = column(&["conditions"], "condition").into_iter().collect();
    assert_eq!(types, variants::<ConditionType>());
    assert_eq!(reasons(&["waiting"]), codes::<Waiting>());
    // A reason of several words is a link to another section.
    let mut documented = reasons(&["rejections", "commandRejections", "agentRejections"]);
    documented.extend(
        column(&["conditions"], "reason")
            .into_iter()
            .filter(|reason| !reason.contains(' ')),
    );
    let own = ConditionReason::OWN.iter().map(ToString::to_string);
    assert_eq!(
        documented,
        own.chain(codes::<Rejection>()).collect::<BTreeSet<_>>()
    );
}

#[test]
fn the_codes_of_the_ledger_are_the_names_of_its_variants() {
    // The tests above compare variant names, but conditions contain the codes.
    for (file, of, count) in [
        ("waiting.rs", "Waiting::", variants::<Waiting>().len() - 1),
        (
            "outcome.rs",
            "Rejection::",
            variants::<Rejection>().len() - 1,
        ),
        ("tenant_denial.rs", "Barred::", variants::<Barred>().len()),
    ] {
        let path = format!(
            "{}/../../statemachine/src/{file}",
            env!("CARGO_MANIFEST_DIR")
        );
        let text = std::fs::read_to_string(path).expect("is there");
        let code = |line: &str| {
            let (variant, code) = line.trim().strip_prefix(of)?.split_once(" => \"")?;
            let name = variant.split(' ').next()?;
            Some((name.to_owned(), code.trim_end_matches("\",").to_owned()))
        };
        let codes: Vec<(String, String)> = text.lines().filter_map(code).collect();
        assert_eq!(codes.len(), count, "{file}: {codes:?}");
        assert!(
            codes.iter().all(|(name, code)| name == code),
            "{file}: {codes:?}"
        );
    }
}
