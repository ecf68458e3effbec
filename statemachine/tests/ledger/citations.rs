//! Checks `statemachine/spec` against the code: every cited rule exists, and every rule is cited by
//! a test.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

/// Rules that no test of this crate can show, and why.
const SHOWN_ELSEWHERE: [(Rule, &str); 1] = [(
    Rule {
        page: 13,
        number: 10,
    },
    "this rule makes a process exit, so the raft crate tests it",
)];

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Rule {
    page: u32,
    number: u32,
}

fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR"))
        .parent()
        .expect("the crate is in the repository")
        .to_owned()
}

/// All files below a directory with this extension, with their text.
fn files(directory: &Path, extension: &str) -> Vec<(PathBuf, String)> {
    let mut found = Vec::new();
    for item in fs::read_dir(directory).expect("a directory") {
        let path = item.expect("an entry").path();
        if path.is_dir() {
            found.extend(files(&path, extension));
        } else if path.extension().is_some_and(|of| of == extension) {
            let text = fs::read_to_string(&path).expect("a text");
            found.push((path, text));
        }
    }
    found
}

/// The digits at the beginning of a text, and what follows them.
fn leading_number(text: &str) -> Option<(u32, &str)> {
    let end = text
        .find(|c: char| !c.is_ascii_digit())
        .unwrap_or(text.len());
    Some((text[..end].parse().ok()?, &text[end..]))
}

/// The rule that a text begins with, such as `R4.3`, and what follows it.
fn leading_rule(text: &str) -> Option<(Rule, &str)> {
    let (page, rest) = leading_number(text.strip_prefix('R')?)?;
    let (number, rest) = leading_number(rest.strip_prefix('.')?)?;
    Some((Rule { page, number }, rest))
}

/// The rules that a text cites. `R4.3 to R4.5` cites three.
fn cited(text: &str) -> BTreeSet<Rule> {
    // A comment may end its line within such a range.
    let lines = text
        .lines()
        .map(|line| line.trim_start().trim_start_matches(['/', '!']).trim());
    let text = lines.collect::<Vec<_>>().join(" ");
    let mut rules = BTreeSet::new();
    let begins = |at: &usize| !text[..*at].ends_with(|c: char| c.is_alphanumeric());
    for (at, _) in text.match_indices('R').filter(|(at, _)| begins(at)) {
        let Some((first, rest)) = leading_rule(&text[at..]) else {
            continue;
        };
        let last = rest
            .strip_prefix(" to ")
            .and_then(leading_rule)
            .map_or(first, |(last, _)| last);
        assert!(
            last.page == first.page && last.number >= first.number,
            "{first:?} to {last:?} is no range"
        );
        rules.extend((first.number..=last.number).map(|number| Rule {
            page: first.page,
            number,
        }));
    }
    rules
}

/// The rules that the pages define, as `**R4.3**`.
fn defined() -> BTreeSet<Rule> {
    let mut rules = BTreeSet::new();
    for (path, text) in files(&root().join("statemachine/spec"), "md") {
        let page = leading_number(&path.file_name().expect("a file").to_string_lossy())
            .map(|(page, _)| page);
        for (rule, _) in text
            .split("**")
            .filter_map(leading_rule)
            .filter(|(_, rest)| rest.is_empty())
        {
            assert_eq!(Some(rule.page), page, "{rule:?} is on another page");
            assert!(rules.insert(rule), "there are two of {rule:?}");
        }
    }
    rules
}

fn is_test(path: &Path) -> bool {
    path.starts_with(root().join("statemachine/tests")) || path.ends_with("tests.rs")
}

#[test]
fn every_cited_rule_exists() {
    let defined = defined();
    let mut texts = files(&root().join("statemachine"), "rs");
    for directory in ["statemachine/spec", "raft", "gateway", "docs"] {
        texts.extend(files(&root().join(directory), "md"));
    }
    for (path, text) in texts
        .iter()
        .filter(|(path, _)| !path.ends_with("citations.rs"))
    {
        let unknown: Vec<Rule> = cited(text).difference(&defined).copied().collect();
        assert!(unknown.is_empty(), "{} cites {unknown:?}", path.display());
    }
}

#[test]
fn every_rule_is_cited_by_a_test() {
    let mut shown: BTreeSet<Rule> = SHOWN_ELSEWHERE.iter().map(|(rule, _)| *rule).collect();
    for (path, text) in files(&root().join("statemachine"), "rs") {
        let tests = if is_test(&path) {
            Some(&*text)
        } else {
            text.split_once("#[cfg(test)]").map(|(_, tests)| tests)
        };
        shown.extend(tests.map_or_default(cited));
    }
    let defined = defined();
    let missing: Vec<&Rule> = defined.difference(&shown).collect();
    assert!(missing.is_empty(), "no test cites {missing:?}");
}

#[test]
fn scenarios_of_the_pages_exist() {
    let scenarios = files(&root().join("statemachine/tests/ledger"), "rs");
    for (path, text) in files(&root().join("statemachine/spec"), "md") {
        for line in text.lines().filter(|line| line.starts_with("The scenario")) {
            for name in line
                .split('`')
                .skip(1)
                .step_by(2)
                .filter(|name| !name.contains('/'))
            {
                let function = format!("fn {name}<");
                let is_there = scenarios.iter().any(|(_, text)| text.contains(&function));
                assert!(is_there, "{} names the scenario {name}", path.display());
            }
        }
    }
}
