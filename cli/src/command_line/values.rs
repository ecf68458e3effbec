//! Validates the path arguments of all subcommands in one place, and adds the alias `ls`.

use std::any::TypeId;
use std::path::PathBuf;

use clap::builder::{PathBufValueParser, TypedValueParser};
use clap::{Arg, Command};
use holdfast_server::path;

/// Checks the paths of a command and its subcommands, and lets `ls` stand for each `list`.
pub fn checked(command: Command) -> Command {
    let command = if command.get_name() == "list" {
        command.alias("ls")
    } else {
        command
    };
    command.mut_args(with_path_check).mut_subcommands(checked)
}

fn with_path_check(arg: Arg) -> Arg {
    if arg.get_value_parser().type_id() != TypeId::of::<PathBuf>() {
        return arg;
    }
    let paths = PathBufValueParser::new().try_map(path::checked);
    // Only positional arguments and `-f PATH` stand for standard input or output with `-`.
    if arg.is_positional() || arg.get_short() == Some('f') {
        return arg.value_parser(paths);
    }
    arg.value_parser(paths.try_map(|path: PathBuf| {
        if path.as_os_str() == "-" {
            Err("expected a path; - does not stand for standard input here")
        } else {
            Ok(path)
        }
    }))
}
