//! The top-level help: its texts, and the list of subcommands grouped by task.

use std::fmt::Write;

use clap::Command;

/// The headings of the list, each with its subcommands.
const GROUPS: [(&str, &[&str]); 7] = [
    (
        "Inspect and troubleshoot",
        &[
            "status",
            "explain",
            "history",
            "watch",
            "node",
            "bug-report",
        ],
    ),
    (
        "Manage IP addresses",
        &[
            "floating",
            "pool",
            "reservation",
            "set-aside",
            "grant",
            "release",
            "import",
        ],
    ),
    (
        "Manage egress IPs",
        &["egress", "drain", "undrain", "pin", "unpin", "rebalance"],
    ),
    (
        "Install",
        &[
            "preflight",
            "crds",
            "certs",
            "init-volume",
            "completion",
            "options",
            "version",
        ],
    ),
    (
        "Operate the controller",
        &[
            "member", "leader", "settings", "check", "snapshot", "recover", "migrate",
        ],
    ),
    ("Work with manifests", &["apply", "export"]),
    ("Run a component", &["serve", "agent", "dev"]),
];

pub const ABOUT: &str = "Floating IPs, interface IPs and highly available egress IPs on Kubernetes";

pub const LONG_ABOUT: &str = "\
Holdfast gives Pods static IPs and gives workloads highly available egress IPs. A floating IP follows its Pod \
from Node to Node, on the CNI that you already have. An interface IP is on the Pod's own interface. The controller \
records every allocation in a ledger that is replicated with Raft.";

pub const EXAMPLES: &str = "\
Start here:
  holdfast dev --example          run a local controller with example manifests
  holdfast floating list          in another terminal: list the floating IP and the Node of each Pod
  holdfast reservation list       list the IPs of each StatefulSet
  holdfast explain NAME           show an object's IPs, or why it has none
  holdfast status --kubernetes    query the controller in your kubeconfig's cluster

Run `holdfast COMMAND --help` for details. If the binary is also in your PATH as kubectl-holdfast, it works as a \
kubectl plugin, which implies --kubernetes unless --endpoints is given.";

/// The conventions of all subcommands. They end the long help.
const CONVENTIONS: &str = "\
Results go to standard output, and warnings and errors to standard error. With -o json or -o yaml, results are the \
gRPC messages of api/proto in the protobuf JSON mapping, except that 64-bit integers are numbers (capped at 2^53 - 1) \
and zero values are included. Fields may be added, but are never renamed. Lists, get and explain print a `header` and \
`items`; changes to the ledger print `results`.

Write IP addresses without a prefix length or zone. IPv4-mapped IPv6 addresses are rejected.

Exit codes:
  0  success, or accepted and waiting for IPs or Nodes
  1  refused, not found, a failed check, or an I/O error; a refused command changes nothing
  2  invalid flag, value or configuration; nothing was done
  3  no replica is reachable, or there is no quorum; nothing was done
  4  outcome unknown (a write got no response); safe to retry";

/// Lists the visible subcommands by task, and ends the help with these examples.
///
/// Clap has no headings for subcommands, so the list is part of the help template.
pub fn with_grouped_help(command: Command, examples: &'static str) -> Command {
    let header = *command.get_styles().get_header();
    let literal = *command.get_styles().get_literal();
    let width = command
        .get_subcommands()
        .map(|it| it.get_name().len())
        .max()
        .unwrap_or_default();
    let mut template = String::from("{about-with-newline}\n{usage-heading} {usage}\n");
    for (heading, names) in GROUPS {
        _ = writeln!(template, "\n{header}{heading}:{header:#}");
        for subcommand in names
            .iter()
            .filter_map(|name| command.find_subcommand(name))
            .filter(|it| !it.is_hide_set())
        {
            let name = subcommand.get_name();
            let about = subcommand.get_about().cloned().unwrap_or_default();
            _ = writeln!(template, "  {literal}{name:width$}{literal:#}  {about}");
        }
    }
    _ = write!(
        template,
        "\n{header}Options:{header:#}\n{{options}}{{after-help}}"
    );
    command
        .help_template(template)
        .after_help(examples)
        .after_long_help(format!("{examples}\n\n{CONVENTIONS}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_subcommand_is_in_exactly_one_group() {
        let command = crate::command();
        let mut defined: Vec<&str> = command.get_subcommands().map(Command::get_name).collect();
        let mut listed: Vec<&str> = GROUPS
            .iter()
            .flat_map(|(_, names)| names.iter().copied())
            .collect();
        defined.sort_unstable();
        listed.sort_unstable();
        assert_eq!(listed, defined);
    }

    /// Clap does not wrap the text of a template.
    #[test]
    fn every_summary_fits_a_terminal_of_80_columns() {
        let help = crate::command().render_help().to_string();
        let list: Vec<&str> = help
            .lines()
            .skip(1)
            .take_while(|line| *line != "Options:")
            .collect();
        assert!(
            list.iter()
                .any(|line| line.starts_with("  status       Show ")),
            "{help}"
        );
        assert_eq!(list.iter().find(|line| line.chars().count() > 80), None);
    }
}
