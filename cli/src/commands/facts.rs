//! Lays out an explanation with one fact on each line.

use holdfast_api::escape;

/// The first clause or sentence, and each further one indented below it.
pub fn list_facts(text: &str) -> String {
    escape::line(text)
        .replace("; ", "\n  ")
        .replace(". ", ".\n  ")
}

#[test]
fn clauses_and_sentences_get_a_line_each_and_ips_stay_whole() {
    assert_eq!(
        list_facts("10.0.0.7 is allocated; it has no Node. Use fd00::7."),
        "10.0.0.7 is allocated\n  it has no Node.\n  Use fd00::7."
    );
}
