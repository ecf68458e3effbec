//! Shows the connection flags once, in `holdfast options`, and not in the help of each subcommand.

use clap::{Arg, Args, Command};

use crate::commands::ClientArguments;
use crate::plugin::command_name;

/// Of the client flags, only `--output` has no heading, and it is not about the connection.
fn is_connection_flag(flag: &Arg) -> bool {
    flag.get_help_heading().is_some()
}

fn build_client_command() -> Command {
    ClientArguments::augment_args(Command::new("options"))
}

/// The output of `holdfast options`.
pub fn describe_connection_flags() -> String {
    let mut command = build_client_command()
        .mut_args(|flag| {
            let is_hidden = !is_connection_flag(&flag);
            flag.hide(is_hidden)
        })
        .disable_help_flag(true)
        .max_term_width(110)
        .help_template(
            "Every subcommand that calls the controller accepts these flags, before or after its name.\n\n{all-args}",
        );
    command.render_long_help().to_string()
}

/// Replaces the connection flags with a pointer, in the help of each subcommand that has them.
pub fn point_to_connection_flags(command: Command) -> Command {
    let client = build_client_command();
    let flags: Vec<&Arg> = client
        .get_arguments()
        .filter(|flag| is_connection_flag(flag))
        .collect();
    hide_flags(command, &flags, false)
}

fn hide_flags(mut command: Command, flags: &[&Arg], is_inherited: bool) -> Command {
    // The agent and the offline subcommands have flags of their own with some of these names.
    let has = |flag: &&Arg| {
        command
            .get_arguments()
            .any(|own| own.get_id() == flag.get_id())
    };
    let is_declared = flags.iter().all(has);
    let is_global = |own: &Arg| own.is_global_set() && own.get_id() == flags[0].get_id();
    let is_passed_on = is_inherited || command.get_arguments().any(is_global);

    if is_declared {
        // Unlike `hide`, this leaves a flag in completions, suggestions and the reference.
        command = command.mut_args(|own| {
            if flags.iter().any(|flag| flag.get_id() == own.get_id()) {
                own.hide_short_help(true).hide_long_help(true)
            } else {
                own
            }
        });
    }
    if is_declared || is_inherited {
        command = command.help_template(format!(
            "{{about-with-newline}}\n{{usage-heading}} {{usage}}\n\n{{all-args}}{{after-help}}\n\n\
             Run `{} options` for the connection flags, such as --kubernetes and --endpoints.",
            command_name()
        ));
    }
    command.mut_subcommands(|below| hide_flags(below, flags, is_passed_on))
}
