//! The kubectl plugin: the same binary, invoked as `kubectl-holdfast`.

use std::path::Path;

use clap::Command;
use clap::builder::StyledStr;

/// The name of the file that kubectl runs for `kubectl holdfast`.
const PLUGIN_FILE: &str = "kubectl-holdfast";
/// The plugin's command name.
const PLUGIN_COMMAND: &str = "kubectl holdfast";

/// The examples of the plugin's top-level help.
pub const EXAMPLES: &str = "\
Start here:
  kubectl holdfast status              show the health of the controller
  kubectl holdfast reservation list    list the IPs of each StatefulSet
  kubectl holdfast explain NAME        show an object's IPs, or why it has none
  kubectl holdfast watch --after 0     print past and future changes, with their causes

The plugin queries the controller in your kubeconfig's cluster, unless --endpoints is given. Put --context and \
--kubeconfig after the subcommand.";

/// Whether this process was started as the plugin.
pub fn is_plugin() -> bool {
    let started = std::env::args_os().next();
    started.is_some_and(|path| {
        Path::new(&path)
            .file_stem()
            .is_some_and(|name| name == PLUGIN_FILE)
    })
}

/// The command name for messages: `holdfast` or `kubectl holdfast`.
pub fn command_name() -> &'static str {
    if is_plugin() {
        PLUGIN_COMMAND
    } else {
        "holdfast"
    }
}

/// Adapts the help to the plugin. `explain` is the usage of that subcommand, which cannot be read
/// back from clap.
pub fn adapt_help_for_kubectl(command: Command, explain: &str) -> Command {
    let hidden = |verb: Command| verb.hide(true);
    let command = rename_in_help(command).bin_name(PLUGIN_COMMAND);
    // The first two run replicas on this machine. The scripts complete another name.
    let command = ["serve", "dev", "completion"]
        .iter()
        .fold(command, |it, verb| it.mut_subcommand(verb, hidden));
    command.mut_subcommand("explain", |verb| {
        verb.override_usage(format!("{PLUGIN_COMMAND} {explain}"))
    })
}

/// Replaces the binary's name in the help of a command and of all its subcommands.
fn rename_in_help(mut command: Command) -> Command {
    if let Some(text) = command.get_long_about().map(replace_command_name) {
        command = command.long_about(text);
    }
    if let Some(text) = command.get_after_help().map(replace_command_name) {
        command = command.after_help(text);
    }
    if let Some(text) = command.get_after_long_help().map(replace_command_name) {
        command = command.after_long_help(text);
    }
    let command = command.mut_args(|mut argument| {
        if let Some(text) = argument.get_help().map(replace_command_name) {
            argument = argument.help(text);
        }
        if let Some(text) = argument.get_long_help().map(replace_command_name) {
            argument = argument.long_help(text);
        }
        argument
    });
    command.mut_subcommands(rename_in_help)
}

/// Replaces `holdfast` where it starts a word, and not at the end of a path such as
/// `/var/lib/holdfast`.
fn replace_command_name(text: &StyledStr) -> String {
    let starts = [' ', '\n', '`', '('];
    starts.iter().fold(text.to_string(), |text, start| {
        text.replace(
            &format!("{start}holdfast "),
            &format!("{start}{PLUGIN_COMMAND} "),
        )
    })
}

#[test]
fn commands_are_renamed_and_paths_are_not() {
    let text = StyledStr::from(
        "  holdfast recover --data-dir /var/lib/holdfast --name a, then `holdfast status`",
    );
    let expected = "  kubectl holdfast recover --data-dir /var/lib/holdfast --name a, then `kubectl holdfast status`";
    assert_eq!(replace_command_name(&text), expected);
}
