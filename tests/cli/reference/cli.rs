//! The CLI reference, from clap's definitions.

use std::collections::BTreeMap;

use clap::{Arg, Command};

use super::flags::{arguments, description, flag_table, row, subcommand};
use super::{assert_page, prose, table};

/// A flag is described only once if this many subcommands give it the same row.
const SHARED_MIN: usize = 4;

/// Flags by their row in a table.
type Flags<'a> = BTreeMap<[String; 4], &'a Arg>;

fn children(command: &Command) -> impl Iterator<Item = &Command> {
    command
        .get_subcommands()
        .filter(|child| child.get_name() != "help")
}

fn is_client(command: &Command) -> bool {
    arguments(command).any(|arg| arg.is_global_set() && arg.get_long() == Some("endpoints"))
}

/// A subcommand's arguments, without the client flags.
fn own_arguments(command: &Command) -> impl Iterator<Item = &Arg> {
    let has_client_flags = is_client(command);
    arguments(command).filter(move |arg| !(has_client_flags && arg.is_global_set()))
}

fn find_shared_flags(root: &Command) -> Flags<'_> {
    let mut uses: BTreeMap<[String; 4], Vec<&Arg>> = BTreeMap::new();
    let mut commands: Vec<&Command> = children(root).collect();
    while let Some(command) = commands.pop() {
        commands.extend(children(command));
        for flag in own_arguments(command).filter(|arg| !arg.is_positional()) {
            uses.entry(row(flag)).or_default().push(flag);
        }
    }

    uses.into_iter()
        .filter(|(_, flags)| flags.len() >= SHARED_MIN)
        .map(|(cells, flags)| (cells, flags[0]))
        .collect()
}

/// Appends the sections of a subcommand and of those below it.
fn sections(command: &Command, parent: &str, shared: &Flags<'_>, blocks: &mut Vec<String>) {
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

    let mut links = Vec::new();
    if let Some(anchor) = options {
        blocks.push(format!("[Options](options.md#{anchor}) lists its flags."));
    } else {
        let (common, own): (Vec<&Arg>, Vec<&Arg>) =
            own_arguments(command).partition(|arg| shared.contains_key(&row(arg)));
        if !own.is_empty() {
            blocks.push(flag_table(own));
        }
        let names = common.into_iter().filter_map(Arg::get_long);
        links.extend(names.map(|name| format!("[`--{name}`](#shared-flags)")));
    }
    if is_client(command) && is_runnable {
        links.push("the [client flags](#client-flags)".to_owned());
    }
    if !links.is_empty() {
        blocks.push(format!("Accepts {}.", links.join(", ")));
    }

    for child in children(command) {
        sections(child, &path, shared, blocks);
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

    let shared = find_shared_flags(&root);
    let mut blocks = Vec::new();
    for command in children(&root) {
        sections(command, "holdfast", &shared, &mut blocks);
    }

    let page = format!(
        include_str!("cli.md.in"),
        index = table(["Subcommand", "Description"], children(&root).map(entry)),
        client_flags = flag_table(arguments(&status).filter(|arg| arg.is_global_set())),
        shared_flags = flag_table(shared.values().copied()),
        subcommands = blocks.join("\n\n"),
    );
    assert_page("cli", &page);
}
