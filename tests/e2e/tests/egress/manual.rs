//! Checks the output that the pages on BGP and on Cilium show.

use holdfast_e2e::lab::Lab;
use holdfast_e2e::lab::wait::until;
use holdfast_e2e::manual::{Page, output};

/// Runs the section "Verify" of a page. The lab's replicas are not in Pods, so the CLI connects to them directly.
///
/// `renamed` has the names and IPs of the page's example, each with the lab's.
#[track_caller]
pub fn verify(lab: &Lab, page: &str, renamed: &[(&str, &str)]) {
    let rename = |line: &String| renamed.iter().fold(line.clone(), |line, (from, to)| line.replace(from, to));

    for step in Page::read(page).section("Verify").steps {
        let shown: Vec<String> = step.shown.iter().map(rename).collect();
        let run = || match step.command.split_once(' ') {
            Some(("holdfast", args)) => lab.replicas.holdfast(&args.replace(" --kubernetes", "")),
            _ => lab.control_plane.shell(&std::env::temp_dir(), &step.command).expect(0).out,
        };

        let what = format!("{}: `{}` prints what the page shows", step.location, step.command);
        let printed = until(&what, run, |printed| output::matches(&shown, printed));
        println!("$ {}\n{printed}", step.command);
    }
}
