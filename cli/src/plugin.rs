//! The binary as a plugin of kubectl, which finds it by the name `kubectl-holdfast`.

use std::path::Path;

use clap::Command;
use clap::builder::StyledStr;

/// The name of the file that kubectl runs for `kubectl holdfast`.
const FILE: &str = "kubectl-holdfast";
/// What users type.
const TYPED: &str = "kubectl holdfast";

const EXAMPLES: &str = "\
It asks the replicas in the cluster of your kubeconfig.

Start here:
  kubectl holdfast status              the state of each replica
  kubectl holdfast reservation list    what each StatefulSet holds or waits for
  kubectl holdfast explain NAME        what anything holds, what it waits for, and why
  kubectl holdfast watch --after 0     every change so far and from now on, and what made it";

/// Whether this process was started as the plugin.
pub fn is_plugin() -> bool {
    let started = std::env::args_os().next();
    started.is_some_and(|path| Path::new(&path).file_stem().is_some_and(|name| name == FILE))
}

/// The command as its user types it.
pub fn typed() -> &'static str {
    if is_plugin() { TYPED } else { "holdfast" }
}

/// The same command line with help for users of the plugin. `explain` is the usage of that verb, which cannot be read
/// back from the command.
pub fn for_kubectl(command: Command, explain: &str) -> Command {
    let hidden = |verb: Command| verb.hide(true);
    let command = renamed(command).bin_name(TYPED).after_help(EXAMPLES);
    // The first two run replicas on this machine. The scripts complete another name.
    let command = ["serve", "dev", "completion"].iter().fold(command, |it, verb| it.mut_subcommand(verb, hidden));
    command.mut_subcommand("explain", |verb| verb.override_usage(format!("{TYPED} {explain}")))
}

/// Replaces the name in the texts of a command and of everything below it.
fn renamed(command: Command) -> Command {
    let command = match command.get_after_help().map(new_name) {
        Some(text) => command.after_help(text),
        None => command,
    };
    let command = command.mut_args(|argument| match argument.get_help().map(new_name) {
        Some(text) => argument.help(text),
        None => argument,
    });
    command.mut_subcommands(renamed)
}

fn new_name(text: &StyledStr) -> String {
    text.to_string().replace("holdfast ", "kubectl holdfast ")
}
