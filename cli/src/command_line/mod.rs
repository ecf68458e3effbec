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

use std::error::Error;
use std::ffi::OsString;

use clap::error::ContextValue;
use clap::{ArgMatches, Command};
use holdfast_api::ClientError;
use holdfast_api::host::BadHost;
use holdfast_server::path::BadPath;
use holdfast_statemachine::address::BadAddress;

pub use values::checked;

use crate::commands::{eprint_line, eprint_lines};

/// Parses the arguments of this process. Exits if they are wrong, or ask for help.
pub fn parse_args(mut command: Command) -> ArgMatches {
    let typed: Vec<OsString> = std::env::args_os().collect();
    let words = order::move_subcommands_first(&command, typed.clone());

    let parsed = command.try_get_matches_from_mut(&words);
    let parsed =
        parsed.and_then(|matches| tips::refuse_verb_as_owner(&matches, &words).map(|()| matches));
    let matches =
        parsed.unwrap_or_else(|error| exit_with_error(&tips::add_tip(error, &command, &typed)));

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

/// After a client's call has failed, prints a tip if it may have gone to the wrong place.
pub fn print_endpoint_tip(error: &ClientError) {
    let typed: Vec<OsString> = std::env::args_os().collect();
    if let Some(tip) = tips::tip_for_default_endpoints(error, &typed) {
        eprint_line(format_args!("  tip: {tip}"));
    }
}

/// After a call has failed without a quorum, names `--stale` if the subcommand has that flag.
pub fn print_stale_tip(error: &ClientError, mut matches: &ArgMatches) {
    while let Some((_, subcommand)) = matches.subcommand() {
        matches = subcommand;
    }

    let lacks_flag = matches!(matches.try_get_one("stale"), Ok(Some(&false)));
    if lacks_flag && matches!(error, ClientError::NoQuorum { .. }) {
        eprint_line("  tip: add --stale to read what a replica last knew");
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

    // These only name what is allowed. Right after "invalid value", that reads as what is wrong.
    if let Some(cause) = error.source()
        && (cause.is::<BadAddress>() || cause.is::<BadHost>() || cause.is::<BadPath>())
    {
        text = text.replacen(&format!("': {cause}"), &format!("': expected {cause}"), 1);
    }

    eprint_lines(text.trim_end());
    std::process::exit(error.exit_code())
}
