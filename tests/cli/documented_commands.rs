//! Parses every `holdfast` command that a page, a help text or a message shows.

use std::cell::RefCell;
use std::path::{Path, PathBuf};

use clap::error::{ContextKind, ErrorKind};
use clap::{Command, value_parser};
use holdfast_test_support::ROOT;

/// Prose names these without the flags that they need.
const NAMED_ALONE: &str = "agent, apply, certs, history, init-volume, migrate, preflight, recover, serve, settings set, snapshot set-aside";

thread_local! {
    // Building a parser takes much longer than parsing a command.
    static PARSER: RefCell<Command> = RefCell::new(holdfast_cli::command());
    static LENIENT_PARSER: RefCell<Command> =
        RefCell::new(accept_any_value(holdfast_cli::command()));
}

fn list_files(directory: &Path, files: &mut Vec<PathBuf>) {
    for path in directory
        .read_dir()
        .expect("a directory")
        .map(|it| it.expect("an entry").path())
    {
        let name = path
            .file_name()
            .and_then(|it| it.to_str())
            .unwrap_or_default();
        if path.is_dir() && !name.starts_with('.') && !["target", "tests"].contains(&name) {
            list_files(&path, files);
        } else if path.extension().is_some_and(|it| {
            ["md", "rs", "yaml", "proto", "txt"]
                .iter()
                .any(|known| it == *known)
        }) {
            files.push(path);
        }
    }
}

/// What follows each `holdfast` that begins a command, and whether that is within a sentence.
fn list_commands(text: &str, is_page: bool) -> Vec<(String, bool)> {
    // A backslash continues a line in a shell and in a Rust string. A comment may wrap within a
    // code span.
    let joined = text.split("\\\n").map(str::trim_start).collect::<String>();
    let unwrapped = joined
        .lines()
        .map(|line| line.trim_start().trim_start_matches(['/', '!', '#']))
        .collect::<Vec<_>>()
        .join(" ");
    let spans = ["`holdfast ", "`kubectl holdfast "]
        .iter()
        .flat_map(|start| unwrapped.split(start).skip(1));
    let mut found: Vec<_> = spans
        .filter_map(|rest| Some((rest.split_once('`')?.0.to_owned(), true)))
        .collect();
    for line in joined
        .lines()
        .filter(|line| is_page || line.starts_with("  "))
    {
        let starts = ["$ ", "until ", "kubectl "]
            .iter()
            .fold(line.trim_start(), |line, start| {
                line.trim_start_matches(start)
            });
        // In an example of the help, two spaces come before the explanation.
        let command = starts.strip_prefix("holdfast ").and_then(|rest| {
            rest.trim_end_matches("\")]")
                .trim_end_matches("\";")
                .split("   ")
                .next()
        });
        let command = command.filter(|it| !it.contains('`'));
        found.extend(command.map(|it| (it.to_owned(), false)));
    }
    found
}

/// The same command line, with any text as a value.
fn accept_any_value(command: Command) -> Command {
    let relax = |arg: clap::Arg| {
        if arg.get_action().takes_values() {
            arg.value_parser(value_parser!(String))
        } else {
            arg
        }
    };
    command.mut_args(relax).mut_subcommands(accept_any_value)
}

fn check(text: &str, is_in_sentence: bool) -> Result<(), String> {
    let text = [" | ", ";", " >", " <<", " < ", " &&", " ||"]
        .iter()
        .fold(text, |text, end| text.split(end).next().unwrap_or(text));
    let text = text.trim_end();
    let words = shlex::split(
        &text
            .replace("{{ $flag }}", "--kubernetes")
            .replace("{{ ", "{")
            .replace(" }}", "}"),
    )
    .ok_or("a shell cannot split it")?;
    let is_placeholder =
        |word: &String| word.contains(|it: char| it.is_ascii_uppercase() || "{$<[…".contains(it));
    // A usage line, or a text whose subcommand varies.
    let has_subcommand = words
        .first()
        .is_some_and(|it| it.starts_with(|it: char| it.is_ascii_lowercase()));
    if !has_subcommand
        || words
            .iter()
            .any(|word| word.starts_with(['[', '<']) || word == "...")
    {
        return Ok(());
    }
    let parser = if words.iter().any(is_placeholder) {
        &LENIENT_PARSER
    } else {
        &PARSER
    };
    let args = ["holdfast".to_owned()].into_iter().chain(words);
    let Err(error) = parser.with_borrow_mut(|command| command.try_get_matches_from_mut(args))
    else {
        return Ok(());
    };
    let missing = error
        .get(ContextKind::InvalidArg)
        .map_or_default(ToString::to_string);
    let is_name = match error.kind() {
        ErrorKind::DisplayHelp | ErrorKind::DisplayVersion => return Ok(()),
        ErrorKind::MissingSubcommand | ErrorKind::DisplayHelpOnMissingArgumentOrSubcommand => true,
        // A reader expects to add the object, but not a flag.
        ErrorKind::MissingRequiredArgument => {
            missing.split(", ").any(|it| !it.contains("--"))
                || NAMED_ALONE.split(", ").any(|it| it == text)
        }
        ErrorKind::InvalidValue => error
            .get(ContextKind::InvalidValue)
            .is_some_and(|it| it.to_string().is_empty()),
        _ => false,
    };
    if is_name && is_in_sentence {
        Ok(())
    } else {
        Err(error
            .to_string()
            .split("\n\n")
            .next()
            .unwrap_or_default()
            .to_owned())
    }
}

#[test]
fn every_command_in_a_page_or_a_message_parses() {
    let mut files = Vec::new();
    let mut count = 0;
    let mut wrong = Vec::new();
    list_files(Path::new(ROOT), &mut files);
    for file in files {
        let text = std::fs::read_to_string(&file).expect("text");
        for (command, is_in_sentence) in
            list_commands(&text, file.extension().is_some_and(|it| it == "md"))
        {
            count += 1;
            wrong.extend(
                check(&command, is_in_sentence)
                    .err()
                    .map(|why| format!("{}: holdfast {command}\n{why}", file.display())),
            );
        }
    }
    assert!(
        count > 500 && wrong.is_empty(),
        "of {count} commands:\n{}",
        wrong.join("\n")
    );
}

#[test]
fn a_wrong_command_is_found() {
    for wrong in [
        "rebalance --max-moves 0",
        "pool lst",
        "drain NODE --forse",
        "member add b",
        "certs --secrets NAMESPACE",
    ] {
        assert!(check(wrong, true).is_err(), "{wrong}");
    }
}
