//! The value of `preflight --kubernetes`.

use std::ffi::OsStr;

use clap::builder::{PossibleValue, StringValueParser, TypedValueParser};
use clap::{Arg, Command, ValueEnum};
use holdfast_server::config::Mode;

use super::names::Namespaced;

/// What the value names.
#[derive(Clone, Debug)]
pub enum Target {
    /// The Namespace of NAMESPACE/NAME. No check depends on the StatefulSet's name.
    Namespace(String),
    /// Another spelling of `--mode`, which released scripts use.
    Mode(Mode),
}

/// Parses a [`Target`], and declares the modes as hidden values of the flag.
#[derive(Clone)]
pub struct TargetParser;

impl TypedValueParser for TargetParser {
    type Value = Target;

    fn parse_ref(
        &self,
        command: &Command,
        arg: Option<&Arg>,
        value: &OsStr,
    ) -> Result<Target, clap::Error> {
        StringValueParser::new()
            .try_map(|text: String| parse_target(&text))
            .parse_ref(command, arg, value)
    }

    fn possible_values(&self) -> Option<Box<dyn Iterator<Item = PossibleValue> + '_>> {
        let modes = Mode::value_variants()
            .iter()
            .filter_map(Mode::to_possible_value);
        Some(Box::new(modes.map(|mode| mode.hide(true))))
    }
}

fn parse_target(text: &str) -> Result<Target, &'static str> {
    // A single word is more likely a misspelt mode than a StatefulSet in `default`.
    if !text.contains('/') {
        return <Mode as ValueEnum>::from_str(text, false)
            .map(Target::Mode)
            .map_err(|_| "expected NAMESPACE/NAME; --mode selects the mode");
    }

    let stateful_set: Namespaced = text.parse()?;
    parse_namespace(&stateful_set.namespace).map(Target::Namespace)
}

pub fn parse_namespace(text: &str) -> Result<String, &'static str> {
    let has_only_allowed = text
        .bytes()
        .all(|byte| byte.is_ascii_lowercase() || byte.is_ascii_digit() || byte == b'-');
    if has_only_allowed
        && (1..=63).contains(&text.len())
        && !text.starts_with('-')
        && !text.ends_with('-')
    {
        Ok(text.to_owned())
    } else {
        Err("use at most 63 lowercase letters, digits and hyphens, with no hyphen at either end")
    }
}
