//! `holdfast bug-report`: collects the state of an install into one archive.
//!
//! | file | does |
//! |---|---|
//! | `install` | holds the Kubernetes client, and applies the timeout |
//! | `part` | holds one JSON file, or why it is missing |
//! | `controller` | reads the replicas' status and the ledger |
//! | `objects` | lists Kubernetes objects and Events |
//! | `logs` | reads the Pods' logs |
//! | `redactor` | removes credentials |
//! | `archive` | writes the files, each through the redactor |

mod archive;
mod controller;
mod install;
mod logs;
mod objects;
mod part;
mod redactor;

use std::path::{Path, PathBuf};

use clap::Args;
use holdfast_api::ClientError;
use holdfast_server::version;
use jiff::Timestamp;
use serde_json::json;

use super::arguments::ClientArguments;
use super::backup_file::Destination;
use super::output;
use crate::failure::Failure;
use archive::Archive;
use install::Install;
use part::Part;
use redactor::Redactor;

/// See `holdfast bug-report --help`.
#[derive(Args, Clone, Debug)]
pub struct BugReportArgs {
    /// The archive to write, or - for standard output [default: holdfast-report-TIME.tar.gz]
    file: Option<PathBuf>,
    #[command(flatten)]
    logs: logs::LogOptions,
}

/// Runs the subcommand.
pub async fn run(arguments: &ClientArguments, args: BugReportArgs) -> Result<(), Failure> {
    let now = Timestamp::now();
    let name = format!("holdfast-report-{}", now.strftime("%Y%m%dT%H%M%SZ"));
    let path = args.file.unwrap_or_else(|| format!("{name}.tar.gz").into());

    // A path that cannot be written fails before the slow work.
    let destination = Destination::from_path(&path)?;
    let file = destination.create_temp_file()?;

    let install = find_install(arguments).await?;
    if install.is_none() {
        output::eprint_line("without --kubernetes, the report has no objects, Events or logs");
    }
    let parts = collect_parts(arguments, install.as_ref()).await?;

    // A credential in a Pod's spec may also be in a file that is written before that Pod.
    let redactor = Redactor::new(parts.iter().filter_map(|part| part.content.as_ref().ok()));
    let logs = args.logs.select_logs(&parts);
    let mut archive = Archive::new(file, name, now, redactor);

    let about = json!({"client": version::describe_build(), "collectedAt": now});
    archive.add_json("version.json", about)?;
    for part in parts {
        match part.content {
            Ok(value) => archive.add_json(&part.path, value)?,
            Err(why) => archive.add_error(&part.path, &why),
        }
    }
    if let Some(install) = &install {
        logs::collect(install, logs, &mut archive).await?;
    }

    let (file, errors) = archive.finish()?;
    destination.write_backup(file)?;
    for error in &errors {
        output::eprint_line(format_args!("warning: {error}"));
    }

    if matches!(destination, Destination::Stdout) {
        return Ok(());
    }
    print_result(arguments, &path, &errors)
}

async fn find_install(arguments: &ClientArguments) -> Result<Option<Install>, Failure> {
    let Some(stateful_set) = arguments.find_stateful_set() else {
        return Ok(None);
    };

    Ok(Some(Install {
        client: arguments.kubeconfig.retrying_client().await?,
        stateful_set,
        timeout: arguments.timeout,
    }))
}

/// Reads everything but the logs. Fails if the flags are wrong, or if nothing could be read.
async fn collect_parts(
    arguments: &ClientArguments,
    install: Option<&Install>,
) -> Result<Vec<Part>, Failure> {
    let (of_controller, of_cluster) =
        tokio::join!(Box::pin(controller::collect(arguments)), async {
            match install {
                Some(install) => Box::pin(objects::collect(install)).await,
                None => Vec::new(),
            }
        });
    let mut parts = of_controller?;
    parts.extend(of_cluster);

    if parts.iter().any(|part| part.content.is_ok()) {
        return Ok(parts);
    }

    let mut tried: Vec<(String, String)> = parts
        .into_iter()
        .filter_map(|part| Some((part.path, part.content.err()?)))
        .collect();
    tried.dedup_by(|next, previous| next.1 == previous.1);
    Err(ClientError::Unreachable { tried }.into())
}

fn print_result(
    arguments: &ClientArguments,
    path: &Path,
    errors: &[String],
) -> Result<(), Failure> {
    let file = path.display().to_string();

    if arguments.is_table_output() {
        output::print_line(format_args!("wrote {file}; review it before you share it"))
    } else {
        output::print_value(arguments.output, &json!({"file": file, "errors": errors}))
    }
}
