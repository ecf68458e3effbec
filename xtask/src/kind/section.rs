//! Reads the commands of a Markdown section.

use anyhow::{Result, bail, ensure};

const FENCE: &str = "```";
const INDENT: &str = "    ";
const PROMPT: &str = "$ ";

/// A command, and the output that the page shows below it.
pub struct Step {
    pub command: String,
    pub shown: Vec<String>,
}

/// Reads a section that can serve as a test, because it shows the output of a command.
pub fn read_steps(page: &str, heading: &str) -> Result<Vec<Step>> {
    let steps = read_commands(page, heading)?;
    ensure!(
        steps.iter().any(|step| !step.shown.is_empty()),
        "the section {heading:?} is missing, or shows no output: expected a `$ command` with its output"
    );
    Ok(steps)
}

/// Reads the `bash` blocks and the indented blocks between a heading and the next one.
pub fn read_commands(page: &str, heading: &str) -> Result<Vec<Step>> {
    let is_start =
        |line: &str| line.starts_with('#') && line.trim_start_matches(['#', ' ']) == heading;
    let mut lines = page
        .lines()
        .skip_while(|line| !is_start(line))
        .skip(1)
        .peekable();

    let mut steps = Vec::new();
    while let Some(line) = lines.next_if(|line| !line.starts_with('#')) {
        let mut block = Vec::new();
        if let Some(language) = line.strip_prefix(FENCE) {
            // A block that is left out would let the others pass for the whole section.
            if language != "bash" {
                bail!("the section {heading:?} has a block of {language:?}: expected only bash");
            }
            block.extend(lines.by_ref().take_while(|line| *line != FENCE));
        } else if let Some(first) = line.strip_prefix(INDENT) {
            block.push(first);
            while let Some(next) = lines.next_if(|line| line.starts_with(INDENT)) {
                block.push(&next[INDENT.len()..]);
            }
        }
        steps.extend(split_block(&block));
    }

    Ok(steps)
}

/// In a block without prompts, each line is a command.
fn split_block(block: &[&str]) -> Vec<Step> {
    let text = block.join("\n").replace("\\\n", "");
    let prompt = if text.starts_with(PROMPT) { PROMPT } else { "" };

    let mut steps: Vec<Step> = Vec::new();
    for line in text.lines() {
        if let Some(command) = line.strip_prefix(prompt) {
            steps.push(Step {
                command: command.to_owned(),
                shown: Vec::new(),
            });
        } else if let Some(step) = steps.last_mut() {
            step.shown.push(line.to_owned());
        }
    }
    steps
}
