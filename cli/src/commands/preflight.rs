//! `preflight`: whether a cluster is fit for a group, and what to do where it is not.

use clap::Args;
use holdfast_bridge::preflight::{self, Finding};
use holdfast_server::config::Mode;
use holdfast_server::kubeconfig::Kubeconfig;
use holdfast_server::wire::words::counted;
use serde::Serialize;

use super::output::{self, Format, say};
use crate::failure::Failure;

/// See `holdfast preflight --help`.
#[derive(Args, Clone, Debug)]
pub struct PreflightArgs {
    /// Look at the cluster of the current kubeconfig: is it fit for a group without Antrea, or beside it?
    #[arg(long, value_enum, num_args = 0..=1, require_equals = true, default_missing_value = "standalone")]
    #[arg(required = true)]
    kubernetes: Mode,
    /// The id of your group, if it serves the cluster already (`holdfast status` shows it)
    #[arg(long, value_name = "ID")]
    cluster: Option<String>,
    #[command(flatten)]
    cluster_of: Kubeconfig,
    /// The form of the answer: lines for people, json or yaml for programs
    #[arg(short, long, value_enum, default_value_t, hide_possible_values = true, value_name = "table|json|yaml")]
    output: Format,
}

/// The answer for programs.
#[derive(Serialize)]
struct Answer<'a> {
    mode: String,
    fit: bool,
    items: Vec<Item<'a>>,
}

#[derive(Serialize)]
struct Item<'a> {
    fit: bool,
    #[serde(flatten)]
    finding: &'a Finding,
}

/// Runs `preflight`.
pub async fn run(args: PreflightArgs) -> Result<(), Failure> {
    let client = args.cluster_of.client().await?;
    let mode = args.kubernetes.into();
    let findings = Box::pin(preflight::preflight(&client, mode, args.cluster.as_deref())).await;
    let unfit = findings.iter().filter(|finding| finding.todo.is_some()).count();
    if args.output == Format::Table {
        findings.iter().try_for_each(|finding| say(lines(finding)))?;
    } else {
        let items = findings.iter().map(|finding| Item { fit: finding.todo.is_none(), finding }).collect();
        output::value(args.output, &Answer { mode: mode.to_string(), fit: unfit == 0, items })?;
    }
    if unfit == 0 {
        return Ok(());
    }
    let things = counted(unfit as u64, "thing", "things");
    Err(Failure::Refused(format!("the cluster is not fit for mode {mode}: {things} to do")))
}

/// What was found in one line, and below it what to do.
fn lines(finding: &Finding) -> String {
    let Finding { about, found, todo } = finding;
    match todo {
        None => format!("fit     {about}: {found}"),
        Some(todo) => format!("to do   {about}: {found}\n          {}", todo.replace('\n', "\n          ")),
    }
}

#[test]
fn what_to_do_is_below_what_was_found() {
    assert_eq!(lines(&Finding::fit("a", "is good")), "fit     a: is good");
    assert_eq!(lines(&Finding::unfit("a", "is bad", "one\ntwo")), "to do   a: is bad\n          one\n          two");
}
