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

use crate::commands::{remark, remarks};

/// Parses the arguments of this process. Exits if they are wrong, or ask for help.
pub fn matches(mut command: Command) -> ArgMatches {
    let words: Vec<OsString> = order::subcommands_first(&command, std::env::args_os().collect());
    let parsed = command.try_get_matches_from_mut(&words);
    let parsed = parsed.and_then(|matches| tips::refuse_verb_as_owner(&matches, &words).map(|()| matches));
    let matches = parsed.unwrap_or_else(|error| exit(&tips::added(error, &words)));
    variables::unread(&command, matches.subcommand_name()).iter().for_each(remark);
    matches
}

/// Prints the help or the usage error, and exits.
pub fn exit(error: &clap::Error) -> ! {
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
    remarks(text.trim_end());
    std::process::exit(error.exit_code())
}
