//! Parses and prints label selectors in kubectl syntax: `team=web,env in (test,prod),!legacy`.

use std::fmt;
use std::str::FromStr;

use crate::Name;
use crate::command::{Operator, Requirement, Selector};

/// A text is no label selector.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("a label selector in kubectl syntax, such as team=web,env in (test,prod),!legacy: {why}")]
pub struct BadSelector {
    /// The reason.
    #[source]
    why: BadRequirement,
}

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
enum BadRequirement {
    #[error("{0:?} is not a valid label key")]
    Key(String),
    #[error("{0:?} is not a valid label value")]
    Value(String),
    #[error("{0:?} has no closing parenthesis")]
    Unclosed(String),
    #[error("{0:?} is not a set operator: use in or notin")]
    Operator(String),
}

impl fmt::Display for Selector {
    /// Prints kubectl syntax that parses back to an equivalent selector. An empty selector prints
    /// nothing.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let labels = self
            .match_labels
            .iter()
            .map(|(key, value)| format!("{key}={value}"));
        let expressions = self.match_expressions.iter().map(|it| {
            let Requirement {
                key,
                operator,
                values,
            } = it;
            let all = || {
                values
                    .iter()
                    .map(AsRef::as_ref)
                    .collect::<Vec<&str>>()
                    .join(",")
            };
            match (operator, &values[..]) {
                (Operator::In, [value]) => format!("{key}={value}"),
                (Operator::NotIn, [value]) => format!("{key}!={value}"),
                (Operator::In, _) => format!("{key} in ({})", all()),
                (Operator::NotIn, _) => format!("{key} notin ({})", all()),
                (Operator::Exists, _) => key.to_string(),
                (Operator::DoesNotExist, _) => format!("!{key}"),
            }
        });
        f.write_str(&labels.chain(expressions).collect::<Vec<_>>().join(","))
    }
}

impl FromStr for Selector {
    type Err = BadSelector;

    /// An empty text is an empty selector, which matches everything.
    fn from_str(text: &str) -> Result<Selector, BadSelector> {
        let mut match_expressions = Vec::new();
        if !text.trim().is_empty() {
            for part in split_requirements(text) {
                match_expressions
                    .push(parse_requirement(part.trim()).map_err(|why| BadSelector { why })?);
            }
        }
        Ok(Selector {
            match_expressions,
            ..Selector::default()
        })
    }
}

/// Splits at the commas outside parentheses.
fn split_requirements(text: &str) -> impl Iterator<Item = &str> {
    let mut is_inside = false;
    text.split(move |c| {
        is_inside = if is_inside { c != ')' } else { c == '(' };
        c == ',' && !is_inside
    })
}

fn parse_requirement(text: &str) -> Result<Requirement, BadRequirement> {
    let one = |key: &str, operator, values: Vec<&str>| {
        let key = key.trim();
        if !is_label_key(key) {
            return Err(BadRequirement::Key(key.to_owned()));
        }
        match values.iter().find(|value| !is_label_value(value)) {
            Some(bad) => Err(BadRequirement::Value((*bad).to_owned())),
            None => Ok(Requirement {
                key: key.into(),
                operator,
                values: values.into_iter().map(Name::from).collect(),
            }),
        }
    };
    if let Some(key) = text.strip_prefix('!') {
        return one(key, Operator::DoesNotExist, Vec::new());
    }
    if let Some((key, list)) = text.split_once('(') {
        let list = list
            .strip_suffix(')')
            .ok_or_else(|| BadRequirement::Unclosed(text.to_owned()))?;
        let (key, word) = key
            .trim()
            .rsplit_once(char::is_whitespace)
            .unwrap_or(("", key.trim()));
        let operator = match word {
            "in" => Operator::In,
            "notin" => Operator::NotIn,
            _ => return Err(BadRequirement::Operator(word.to_owned())),
        };
        return one(key, operator, list.split(',').map(str::trim).collect());
    }
    if let Some((key, value)) = text.split_once("!=") {
        return one(key, Operator::NotIn, vec![value.trim()]);
    }
    if let Some((key, value)) = text.split_once("==").or_else(|| text.split_once('=')) {
        return one(key, Operator::In, vec![value.trim()]);
    }
    one(text, Operator::Exists, Vec::new())
}

/// The name of a label: at most 63 bytes, after an optional prefix of at most 253 and a slash.
fn is_label_key(key: &str) -> bool {
    let (prefix, name) = key
        .split_once('/')
        .map_or((None, key), |(prefix, name)| (Some(prefix), name));
    let of_prefix = |byte: u8| {
        byte.is_ascii_lowercase() || byte.is_ascii_digit() || matches!(byte, b'-' | b'.')
    };
    let is_prefix =
        |prefix: &str| !prefix.is_empty() && prefix.len() <= 253 && prefix.bytes().all(of_prefix);
    !name.is_empty() && is_label_value(name) && prefix.is_none_or(is_prefix)
}

/// The value of a label: at most 63 bytes, and it may be empty.
fn is_label_value(value: &str) -> bool {
    let inner = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'_' | b'.');
    let has_ends = |value: &str| {
        let ends = [value.as_bytes()[0], value.as_bytes()[value.len() - 1]];
        ends.iter().all(u8::is_ascii_alphanumeric)
    };
    value.is_empty() || (value.len() <= 63 && value.bytes().all(inner) && has_ends(value))
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;

    fn matches(selector: &str, labels: &[(&str, &str)]) -> bool {
        let labels: BTreeMap<Name, Name> = labels
            .iter()
            .map(|(key, value)| ((*key).into(), (*value).into()))
            .collect();
        let selector: Selector = selector
            .parse()
            .unwrap_or_else(|bad| panic!("{selector}: {bad}"));
        let again: Selector = selector.to_string().parse().expect("its own text");
        assert_eq!(again, selector, "its text is read as the same");
        selector.matches(&labels)
    }

    #[test]
    fn a_selector_is_read_as_kubectl_reads_it() {
        let web = [("team", "web"), ("example.com/env", "prod")];
        for selector in [
            "",
            " ",
            "team=web",
            "team==web",
            " team = web , example.com/env=prod ",
            "team in (db, web)",
            "team in (web),example.com/env notin (test,stage)",
            "team",
            "!legacy",
            "team!=db",
            "legacy!=yes",
            "legacy notin (yes)",
        ] {
            assert!(matches(selector, &web), "{selector}");
        }
        for selector in [
            "team=db",
            "team=",
            "team in (db,)",
            "!team",
            "legacy",
            "team!=web",
            "team=web,legacy",
        ] {
            assert!(!matches(selector, &web), "{selector}");
        }
        assert!(matches("team=", &[("team", "")]));
    }

    #[test]
    fn an_invalid_selector_is_rejected_with_the_reason() {
        for (selector, why) in [
            ("team=web,", "\"\" is not a valid label key"),
            ("a b", "\"a b\" is not a valid label key"),
            ("team=web=db", "\"web=db\" is not a valid label value"),
            ("team in (web", "no closing parenthesis"),
            ("team within (web)", "\"within\" is not a set operator"),
            ("size>5", "\"size>5\" is not a valid label key"),
            ("-team=web", "\"-team\" is not a valid label key"),
            ("Example.com/team", "is not a valid label key"),
        ] {
            let bad = selector
                .parse::<Selector>()
                .expect_err(selector)
                .to_string();
            assert!(
                bad.contains(why) && bad.contains("such as team=web"),
                "{selector}: {bad}"
            );
        }
    }
}
