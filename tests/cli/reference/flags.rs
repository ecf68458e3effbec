//! Renders clap's help texts and flags as Markdown.

use clap::{Arg, Command};

use super::{code, one_line, prose, table};

/// The subcommand at this path, with inherited flags.
pub fn subcommand(path: &[&str]) -> Command {
    let mut root = holdfast_cli::command();
    root.build();
    path.iter()
        .fold(&root, |command, name| {
            command.find_subcommand(name).expect("a subcommand")
        })
        .clone()
}

/// The arguments that a command documents.
pub fn arguments(command: &Command) -> impl Iterator<Item = &Arg> {
    command
        .get_arguments()
        .filter(|arg| !arg.is_hide_set() && arg.get_id().as_str() != "help")
}

/// A command's long help, without its usage and flags. Paragraphs with indented lines keep their
/// layout.
pub fn description(command: &Command) -> String {
    let about = command.get_long_about().or_else(|| command.get_about());
    let after = command
        .get_after_long_help()
        .or_else(|| command.get_after_help());
    let text = about
        .into_iter()
        .chain(after)
        .map(ToString::to_string)
        .collect::<Vec<_>>()
        .join("\n\n");
    let paragraph = |text: &str| {
        let is_preformatted =
            text.starts_with("Example") || text.lines().any(|line| line.starts_with(' '));
        if is_preformatted {
            format!("```text\n{}\n```", text.trim_end())
        } else {
            prose(text)
        }
    };
    text.split("\n\n")
        .map(paragraph)
        .collect::<Vec<_>>()
        .join("\n\n")
}

/// What the help says about an argument.
pub struct Flag {
    pub text: String,
    pub variable: String,
    /// As clap has it, or else as the help text states it.
    pub default: String,
}

impl Flag {
    pub fn of(arg: &Arg) -> Flag {
        let help = arg.get_long_help().or_else(|| arg.get_help());
        let help = help
            .unwrap_or_else(|| panic!("{arg} has no help"))
            .to_string();
        let mut text = one_line(&help.replace(".\n\n", "\n\n").replace("\n\n", ". "));
        // Where the code resolves a variable or a default itself, the help text names it in clap's
        // notation.
        let variable = take_note(&mut text, "[env: ");
        let mut default = take_note(&mut text, "[default: ");
        let implied = take_note(&mut text, "[without a value: ");
        if !implied.is_empty() {
            default = format!("`{implied}` if given without a value");
        }
        // The defaults of settings have their own column, which is filled from the ledger's
        // constants.
        take_note(&mut text, "[initially: ");
        let variable = arg
            .get_env()
            .map_or(variable, |name| name.display().to_string());
        let value = arg
            .get_default_values()
            .first()
            .filter(|_| arg.get_action().takes_values());
        Flag {
            text,
            variable,
            default: value.map_or(default, |value| value.display().to_string()),
        }
    }
}

/// Removes a note such as `[default: 3s]` from a text, and returns its value.
fn take_note(text: &mut String, opening: &str) -> String {
    let Some((before, rest)) = text.split_once(opening) else {
        return String::new();
    };
    let (value, after) = rest.split_once(']').expect("the bracket is closed");
    let value = value.to_owned();
    let remainder = format!("{}{after}", before.trim_end());
    *text = remainder;
    value
}

/// An argument's name, variable, default and description.
pub fn row(arg: &Arg) -> [String; 4] {
    let Flag {
        text,
        variable,
        default,
    } = Flag::of(arg);
    let mut names: Vec<String> = arg
        .get_short()
        .map(|short| format!("`-{short}`"))
        .into_iter()
        .collect();
    names.push(code(arg));
    names.extend(
        arg.get_visible_aliases()
            .into_iter()
            .flatten()
            .map(|alias| format!("`--{alias}`")),
    );
    let possible = arg.get_possible_values();
    let default = match default.as_str() {
        "" if arg.is_required_set() => "required".to_owned(),
        "" => String::new(),
        words if words.contains(' ') => words.to_owned(),
        value => code(value),
    };
    let value = |value: &clap::builder::PossibleValue| match value.get_help() {
        Some(help) => format!(
            "`{}` ({})",
            value.get_name(),
            prose(&help.to_string()).trim_end_matches('.')
        ),
        None => code(value.get_name()),
    };
    let values: Vec<String> = possible.iter().map(value).collect();
    let is_listed = !values.is_empty() && !arg.is_hide_possible_values_set();
    let values = if is_listed {
        format!(" Values: {}.", values.join(", "))
    } else {
        String::new()
    };
    [
        names.join(", "),
        code(variable),
        default,
        prose(&text) + &values,
    ]
}

/// The table of these arguments.
pub fn flag_table<'a>(arguments: impl IntoIterator<Item = &'a Arg>) -> String {
    table(
        ["Flag", "Variable", "Default", "Description"],
        arguments.into_iter().map(row),
    )
}
