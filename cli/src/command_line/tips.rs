//! Adds tips to usage errors that suggest the correct subcommand or flag.

use std::ffi::OsString;

use clap::builder::StyledStr;
use clap::error::{ContextKind, ContextValue, ErrorKind};
use clap::{ArgMatches, Error};

use crate::plugin::command_name;

/// Subcommands and flags of kubectl and etcdctl, each with a tip.
const OTHER_TOOL_TIPS: [(&[&str], &str); 10] = [
    (
        &["get", "list", "ls"],
        "the noun comes first, as in `holdfast pool list` and `holdfast egress get NAME`",
    ),
    (&["describe"], "`holdfast explain NAME` describes an object"),
    (
        &["endpoint", "health", "alarm"],
        "`holdfast status` shows the health of each endpoint",
    ),
    (&["move-leader"], "use `holdfast leader transfer --to NAME`"),
    (
        &["-n", "--namespace"],
        "write a Pod or StatefulSet as NAMESPACE/NAME, and select the controller with --kubernetes=NAMESPACE/holdfast; \
         pools, Egresses and Nodes have no namespace",
    ),
    (
        &["-A", "--all-namespaces"],
        "leave it out: nothing is limited to a namespace unless you name one",
    ),
    (
        &["--no-headers"],
        "only lists have --no-headers; scripts can use -o json",
    ),
    (&["--write-out"], "use -o json or -o yaml"),
    (&["--peer-urls"], "use --address HOST:PORT"),
    (
        &["true", "false", "standalone", "antrea"],
        "an optional value follows its flag after =, as in --kubernetes=antrea",
    ),
];
/// Words that the user probably means as a subcommand of `grant`, and not as an owner.
const VERBS: [&str; 7] = [
    "show", "describe", "status", "delete", "remove", "rm", "revoke",
];

/// Adds a tip to an error, if there is one.
pub fn add_tip(mut error: Error, words: &[OsString]) -> Error {
    let context = |kind| match error.get(kind) {
        Some(ContextValue::String(text)) => Some(text.as_str()),
        _ => None,
    };
    let tip = match error.kind() {
        ErrorKind::InvalidSubcommand => {
            context(ContextKind::InvalidSubcommand).and_then(tip_for_word)
        }
        ErrorKind::UnknownArgument => context(ContextKind::InvalidArg).and_then(tip_for_word),
        ErrorKind::InvalidValue | ErrorKind::ValueValidation => {
            context(ContextKind::InvalidValue).and_then(|value| tip_for_variable(value, words))
        }
        _ => None,
    };
    if let Some(tip) = tip {
        // Clap's own guesses go by spelling alone.
        error.remove(ContextKind::SuggestedSubcommand);
        error.remove(ContextKind::SuggestedArg);
        error.insert(
            ContextKind::Suggested,
            ContextValue::StyledStrs(vec![StyledStr::from(tip)]),
        );
    }
    error
}

fn tip_for_word(word: &str) -> Option<String> {
    let (_, tip) = OTHER_TOOL_TIPS
        .iter()
        .find(|(words, _)| words.contains(&word))?;
    Some(tip.replace("`holdfast ", &format!("`{} ", command_name())))
}

/// Clap names the flag even if the value is from its variable.
fn tip_for_variable(value: &str, words: &[OsString]) -> Option<String> {
    let has_value = |text: &OsString| {
        text.to_string_lossy()
            .split([',', '='])
            .any(|part| part == value)
    };
    let is_source = |(name, text): &(OsString, OsString)| {
        name.to_string_lossy().starts_with("HOLDFAST_") && (text == value || has_value(text))
    };
    let (name, _) = std::env::vars_os()
        .find(is_source)
        .filter(|_| !words.iter().any(has_value))?;
    Some(format!("the variable {} has this value", name.display()))
}

/// Refuses to allocate an IP to an owner such as `delete`, unless it follows `--`.
pub fn refuse_verb_as_owner(matches: &ArgMatches, words: &[OsString]) -> Result<(), Error> {
    let owner = matches
        .subcommand_matches("grant")
        .and_then(|grant| grant.get_one::<String>("owner"));
    match owner
        .filter(|owner| VERBS.contains(&owner.as_str()) && !words.iter().any(|word| word == "--"))
    {
        Some(owner) => Err(Error::raw(
            ErrorKind::InvalidSubcommand,
            format!(
                "the subcommands of grant are list, get and release\n\n  tip: for an owner named {owner}, write \
                 `{} grant --pool POOL -- {owner}`\n",
                command_name()
            ),
        )),
        None => Ok(()),
    }
}
