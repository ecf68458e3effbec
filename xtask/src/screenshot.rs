//! Runs `holdfast` on a small healthy cluster, and draws its output as the quick start's terminal
//! picture.

use std::io::{self, BufRead, BufReader};
use std::path::Path;
use std::process::{Child, Command, Stdio};

use anyhow::{Context, Result, ensure};
use xshell::{Shell, cmd};

use crate::build;

const PICTURE: &str = "docs/images/terminal.svg";
/// Not `deploy/examples`, whose waiting objects would need explaining.
const MANIFESTS: &str = "docs/images/terminal";

/// In pixels. A 13 px monospace font is 7.8 px wide.
const COLUMN_WIDTH: usize = 8;
const LINE_HEIGHT: usize = 18;
const MARGIN: usize = 16;

/// Kills the process when it is dropped.
struct Background(Child);

impl Drop for Background {
    fn drop(&mut self) {
        drop(self.0.kill());
        drop(self.0.wait());
    }
}

pub fn run(sh: &Shell) -> Result<()> {
    build::build_binaries(sh)?;
    let holdfast = build::profile_dir("debug").join("holdfast");
    sh.write_file(PICTURE, draw_svg(&record_session(sh, &holdfast)?))?;
    println!("wrote {PICTURE}");
    Ok(())
}

/// The comments, the commands and their output, line by line.
///
/// None of the output has timestamps, so the picture changes only when the output does.
fn record_session(sh: &Shell, holdfast: &Path) -> Result<Vec<String>> {
    let temporary = sh.create_temp_dir()?;
    // `dev` watches this directory, so it must not hold the replicas' data.
    let demo = temporary.path().join("demo");
    cmd!(sh, "cp -r {MANIFESTS} {demo}").run()?;

    let mut dev = Command::new(holdfast);
    dev.arg("dev")
        .arg(&demo)
        .env("TMPDIR", temporary.path())
        .stdout(Stdio::piped());
    let mut dev = Background(dev.spawn()?);
    // The pipe stays open until the end, because `dev` exits when it cannot print a change.
    let stdout = dev.0.stdout.take().context("stdout is piped")?;
    let mut output = BufReader::new(stdout).lines().map_while(io::Result::ok);
    let listening = output
        .find(|line| line.starts_with("listening on "))
        .context("`holdfast dev` did not start")?;
    output
        .find(|line| line.starts_with("watching "))
        .context("`holdfast dev` does not watch its files")?;
    let endpoints = listening.trim_start_matches("listening on ");
    let query = |command: &str| -> Result<String> {
        let args = command.split(' ');
        let printed = cmd!(sh, "{holdfast} {args...} --endpoints {endpoints}").read()?;
        Ok(format!("$ holdfast {command}\n{printed}\n"))
    };
    let edit = |script: &str, file: &str| -> Result<String> {
        cmd!(sh, "sed -i {script} {demo}/{file}").run()?;
        Ok(format!("$ sed -i {script} demo/{file}"))
    };

    let floating_before = query("floating list")?;
    let move_pod = edit("s/node-1/node-2/", "db-2.yaml")?;
    output
        .find(|line| line.contains("Pod default/db-2"))
        .context("no floating IP moved")?;
    let floating_after = query("floating list")?;
    ensure!(floating_before != floating_after, "no floating IP moved");

    let egress_before = query("egress list")?;
    let fail_node = edit("s/True/False/", "node-1.yaml")?;
    output
        .find(|line| line.contains("Egress web"))
        .context("the egress IP did not move")?;
    let egress_after = query("egress list")?;
    ensure!(egress_before != egress_after, "the egress IP did not move");

    let session = [
        "# Files stand in for the Kubernetes API.",
        &format!("$ cp -r {MANIFESTS} demo; holdfast dev demo >/dev/null &\n"),
        "# Each Pod of the StatefulSet has its own IP, on the Node where it runs.",
        &floating_before,
        "# Move db-2 to node-2. Its floating IP follows it.",
        &move_pod,
        &floating_after,
        "# The web Pods share one egress IP.",
        &egress_before,
        "# Mark node-1 as not ready. The egress IP fails over.",
        &fail_node,
        &egress_after,
    ]
    .join("\n");
    Ok(session.lines().map(str::to_owned).collect())
}

fn draw_svg(lines: &[String]) -> String {
    let text = |(row, line): (usize, &String)| {
        let y = MARGIN + (row + 1) * LINE_HEIGHT - 5;
        let style = match line.chars().next() {
            Some('$') => r##" fill="#7ee787" font-weight="bold""##,
            Some('#') => r##" fill="#79c0ff""##,
            _ => "",
        };
        // Renderers collapse ordinary spaces, which would break the columns.
        let line = line
            .trim_end()
            .replace('&', "&amp;")
            .replace('<', "&lt;")
            .replace('>', "&gt;");
        format!(
            r#"<text x="{MARGIN}" y="{y}"{style}>{}</text>"#,
            line.replace(' ', "\u{a0}")
        )
    };
    let texts: Vec<String> = lines
        .iter()
        .enumerate()
        .filter(|(_, line)| !line.is_empty())
        .map(text)
        .collect();
    let columns = lines
        .iter()
        .map(|line| line.chars().count())
        .max()
        .unwrap_or_default();
    let width = columns * COLUMN_WIDTH + 2 * MARGIN;
    let height = lines.len() * LINE_HEIGHT + 2 * MARGIN;
    format!(
        r##"<svg xmlns="http://www.w3.org/2000/svg" width="{width}" height="{height}" viewBox="0 0 {width} {height}">
<!-- Generated by `cargo xtask screenshot`. -->
<title>Holdfast in a terminal</title>
<rect width="{width}" height="{height}" rx="8" fill="#161b22"/>
<g xml:space="preserve" font-family="ui-monospace, Menlo, Consolas, 'DejaVu Sans Mono', monospace" font-size="13" fill="#e6edf3">
{}
</g>
</svg>
"##,
        texts.join("\n")
    )
}
