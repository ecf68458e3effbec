//! Accepts flags before and between subcommands, as kubectl and etcdctl do.

use std::ffi::OsString;

use clap::{Arg, Command};

/// Moves the names of subcommands in front of the flags that precede them.
///
/// Clap would refuse `--endpoints A pool list`, and would take the `list` of
/// `grant --endpoints A list` for an owner.
pub fn move_subcommands_first(root: &Command, words: Vec<OsString>) -> Vec<OsString> {
    let mut words = words.into_iter().peekable();
    let mut names: Vec<OsString> = words.next().into_iter().collect();
    let mut flags: Vec<OsString> = Vec::new();
    let mut command = root;
    while let Some(word) = words
        .peek()
        .and_then(|word| word.to_str())
        .filter(|_| command.has_subcommands())
    {
        let count = match (command.find_subcommand(word), flag(command, word)) {
            (Some(below), _) => {
                command = below;
                names.extend(words.next());
                continue;
            }
            (None, Some(flag)) if is_followed_by_value(flag, word) => 2,
            (None, Some(_)) => 1,
            (None, None) => break,
        };
        flags.extend(words.by_ref().take(count));
    }
    if names.len() == 1 && !flags.is_empty() && words.peek().is_some() {
        // The next word is no subcommand, and the error should be about that.
        names.extend(words.next());
    }
    names.into_iter().chain(flags).chain(words).collect()
}

/// The flag that a word names, in a command or in any of its subcommands.
fn flag<'a>(command: &'a Command, word: &str) -> Option<&'a Arg> {
    let is_named = |arg: &&Arg| match word
        .strip_prefix("--")
        .map(|rest| rest.split('=').next().unwrap_or(rest))
    {
        Some(long) => {
            arg.get_long() == Some(long)
                || arg.get_all_aliases().is_some_and(|all| all.contains(&long))
        }
        None => {
            word.starts_with('-')
                && arg
                    .get_short()
                    .is_some_and(|short| word[1..].starts_with(short))
        }
    };
    command.get_arguments().find(is_named).or_else(|| {
        command
            .get_subcommands()
            .find_map(|below| flag(below, word))
    })
}

fn is_followed_by_value(flag: &Arg, word: &str) -> bool {
    let has_value = if word.starts_with("--") {
        word.contains('=')
    } else {
        word.len() > 2
    };
    flag.get_action().takes_values() && !flag.is_require_equals_set() && !has_value
}
