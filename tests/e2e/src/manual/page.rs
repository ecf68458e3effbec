//! Reads the code blocks of a Markdown page as shell commands.

use std::path::Path;

use holdfast_test_support::ROOT;

/// The indentation of a code block without a fence. The text of a list item has less.
const INDENT: &str = "    ";

/// The steps of a page, or of some of its sections.
#[derive(Clone)]
pub struct Page {
    pub steps: Vec<Step>,
}

/// A command, and the output that the page shows for it.
#[derive(Clone)]
pub struct Step {
    /// The page, and the line at which the step's block begins.
    pub location: String,
    pub command: String,
    pub shown: Vec<String>,
    pub mode: Mode,
    heading: String,
}

/// Set by a comment before the step's block.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Mode {
    Run,
    KeepsRunning,
    NotRun,
}

impl Page {
    /// Reads a page by its path in the repository.
    #[track_caller]
    pub fn read(path: &str) -> Page {
        let text = std::fs::read_to_string(Path::new(ROOT).join(path)).expect(path);
        let mut lines = text.lines().zip(1..).peekable();
        let mut steps = Vec::new();
        let mut heading = "";
        let mut mode = Mode::Run;
        let mut follows_blank = false;

        while let Some((line, number)) = lines.next() {
            let content = line.trim_start();
            let indent = &line[..line.len() - content.len()];
            let mut block = Vec::new();
            let mut language = "bash";

            if let Some(named) = content.strip_prefix("```") {
                language = named;
                block.extend(
                    lines
                        .by_ref()
                        .map(|(line, _)| line)
                        .take_while(|line| line.trim() != "```"),
                );
            } else if follows_blank && line.starts_with(INDENT) {
                block.push(line);
                while let Some((line, _)) = lines.next_if(|(line, _)| line.starts_with(indent)) {
                    block.push(line);
                }
            } else if line.starts_with('#') {
                heading = line.trim_start_matches(['#', ' ']);
            } else if content.starts_with("<!-- not run: ") {
                mode = Mode::NotRun;
            } else if content == "<!-- keeps running -->" {
                mode = Mode::KeepsRunning;
            }

            follows_blank = content.is_empty();
            if block.is_empty() {
                continue;
            }

            let location = format!("{path}:{number}");
            let block: Vec<&str> = block
                .iter()
                .map(|line| line.strip_prefix(indent).unwrap_or(line))
                .collect();
            let commands = match language {
                "bash" | "console" => split_commands(&block),
                "yaml" => vec![(wrap_yaml(&block), Vec::new())],
                _ => Vec::new(),
            };
            for (command, shown) in commands {
                steps.push(Step {
                    location: location.clone(),
                    command,
                    shown,
                    mode,
                    heading: heading.to_owned(),
                });
            }
            mode = Mode::Run;
        }

        Page { steps }
    }

    /// The steps between a heading and the next one.
    #[must_use]
    #[track_caller]
    pub fn section(&self, heading: &str) -> Page {
        let (_, rest) = self.split_at(heading);
        Page {
            steps: rest
                .steps
                .into_iter()
                .take_while(|step| step.heading == heading)
                .collect(),
        }
    }

    /// The steps before a heading, and all from there on.
    #[track_caller]
    pub fn split_at(&self, heading: &str) -> (Page, Page) {
        let Some(first) = self.steps.iter().position(|step| step.heading == heading) else {
            panic!("no section \"{heading}\" has a code block");
        };
        let (before, rest) = self.steps.split_at(first);
        (
            Page {
                steps: before.to_vec(),
            },
            Page {
                steps: rest.to_vec(),
            },
        )
    }
}

/// The commands of a block, each with its shown output.
fn split_commands(block: &[&str]) -> Vec<(String, Vec<String>)> {
    let prompt = if block[0].starts_with("$ ") { "$ " } else { "" };
    let joined = block.join("\n").replace("\\\n", "");
    let mut commands: Vec<(String, Vec<String>)> = Vec::new();

    for line in joined.lines() {
        if let Some(command) = line.strip_prefix(prompt) {
            commands.push((command.to_owned(), Vec::new()));
        } else if let Some((_, shown)) = commands.last_mut() {
            shown.push(line.to_owned());
        }
    }

    commands
}

/// The command that saves a block under the name in its first line, or else applies it.
fn wrap_yaml(block: &[&str]) -> String {
    let is_file_name = |comment: &&str| {
        Path::new(comment)
            .extension()
            .is_some_and(|extension| extension == "yaml")
    };
    let reader = match block[0].strip_prefix("# ").filter(is_file_name) {
        Some(file) => format!("cat > {file}"),
        None => "kubectl apply -f -".to_owned(),
    };

    format!("{reader} << 'END'\n{}\nEND", block.join("\n"))
}
