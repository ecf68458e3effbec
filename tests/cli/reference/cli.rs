//! The CLI reference, from clap's definitions.

use clap::{Arg, Command};

use super::flags::{arguments, description, flag_table, subcommand};
use super::{assert_page, json, prose, table};

fn children(command: &Command) -> impl Iterator<Item = &Command> {
    command
        .get_subcommands()
        .filter(|child| child.get_name() != "help")
}

/// Appends the sections of a subcommand and of those below it.
fn sections(command: &Command, parent: &str, blocks: &mut Vec<String>) {
    let path = format!("{parent} {}", command.get_name());
    blocks.push(format!(
        "##{} `{path}`",
        "#".repeat(path.matches(' ').count())
    ));
    let options = match path.as_str() {
        "holdfast serve" => Some("controller"),
        "holdfast agent" => Some("agent"),
        "holdfast settings set" => Some("settings"),
        _ => None,
    };
    let is_client =
        arguments(command).any(|arg| arg.is_global_set() && arg.get_long() == Some("endpoints"));
    let own: Vec<&Arg> = arguments(command)
        .filter(|arg| !(is_client && arg.is_global_set()))
        .collect();
    let is_runnable = !command.is_subcommand_required_set();
    if is_runnable {
        let usage = command.clone().render_usage().to_string();
        let lines: Vec<&str> = usage
            .trim_start_matches("Usage:")
            .lines()
            .map(str::trim)
            .collect();
        blocks.push(format!("```text\n{}\n```", lines.join("\n")));
    }
    blocks.push(description(command));
    blocks.extend(
        command
            .get_visible_aliases()
            .map(|alias| format!("Alias: `{parent} {alias}`.")),
    );
    if let Some(anchor) = options {
        blocks.push(format!("[Options](options.md#{anchor}) lists its flags."));
    } else if !own.is_empty() {
        blocks.push(flag_table(own));
    }
    if is_client && is_runnable {
        blocks.push("Accepts the [client flags](#client-flags).".to_owned());
    }
    for child in children(command) {
        sections(child, &path, blocks);
    }
}

#[test]
fn the_page_is_current() {
    let root = subcommand(&[]);
    let status = subcommand(&["status"]);
    let entry = |command: &Command| {
        let name = command.get_name();
        let about = command.get_about().expect("a summary");
        [
            format!("[`{name}`](#holdfast-{name})"),
            prose(&about.to_string()),
        ]
    };
    let mut blocks = Vec::new();
    for command in children(&root) {
        sections(command, "holdfast", &mut blocks);
    }
    let page = format!(
        include_str!("cli.md.in"),
        index = table(["Subcommand", "Description"], children(&root).map(entry)),
        client_flags = flag_table(arguments(&status).filter(|arg| arg.is_global_set())),
        subcommands = blocks.join("\n\n"),
        outputs = json::outputs(),
        messages = json::messages(),
    );
    assert_page("cli", &page);
}
