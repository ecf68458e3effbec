//! Reads the command line and the environment. These rules hold for all subcommands.
//!
//! | file | does |
//! |---|---|
//! | `order` | accepts client flags before the subcommand |
//! | `tips` | suggests the correct syntax after a usage error, such as a kubectl or etcdctl habit |
//! | `values` | checks paths |
//! | `variables` | warns of `HOLDFAST_*` variables that nothing reads |

mod order;
mod tips;
mod values;
mod variables;

use std::ffi::OsString;

use clap::error::ContextValue;
use clap::{ArgMatches, Command};

pub use values::checked;

use crate::commands::{eprint_line, eprint_lines};

/// Parses the arguments of this process. Exits if they are wrong, or ask for help.
pub fn parse_args(mut command: Command) -> ArgMatches {
    let typed: Vec<OsString> = std::env::args_os().collect();
    let words = order::move_subcommands_first(&command, typed.clone());

    let parsed = command.try_get_matches_from_mut(&words);
    let parsed =
        parsed.and_then(|matches| tips::refuse_verb_as_owner(&matches, &words).map(|()| matches));
    let matches = parsed.unwrap_or_else(|error| exit_with_error(&tips::add_tip(error, &typed)));

    variables::unused_variable_warnings(&command, matches.subcommand_name())
        .iter()
        .for_each(eprint_line);
    matches
}

/// After a failure, prints a tip if the arguments may have been meant differently.
pub fn print_failure_tip() {
    let typed: Vec<OsString> = std::env::args_os().collect();
    if let Some(tip) = tips::tip_for_failure(&typed) {
        eprint_line(format_args!("  tip: {tip}"));
    }
}

/// Prints the help or the usage error, and exits.
pub fn exit_with_error(error: &clap::Error) -> ! {
    if !error.use_stderr() {
        error.exit();
    }
    // clap would print the arguments that it quotes as they are.
    let mut text = error.render().to_string();
    for (_, value) in error.context() {
        if let ContextValue::String(argument) = value {
            text = text.replace(argument, &argument.replace('\n', "\\n"));
        }
    }
    eprint_lines(text.trim_end());
    std::process::exit(error.exit_code())
}
