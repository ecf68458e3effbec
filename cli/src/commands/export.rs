//! `holdfast export`.

use clap::Args;
use holdfast_api::{Client, v1};
use serde::Serialize;
use serde_json::Value;

use super::arguments::{ClientArguments, ReadOptions};
use super::output::{self, Format};
use crate::failure::Failure;

/// See `holdfast export --help`.
#[derive(Args, Clone, Debug)]
pub struct ExportArgs {
    #[command(flatten)]
    reading: ReadOptions,
    /// Dump the ledger's raw rows instead, one JSON value per line
    ///
    /// Use this for bug reports, or with --stale and one endpoint to diff replicas. The format may
    /// change between releases.
    #[arg(long)]
    rows: bool,
}

/// A Kubernetes `v1` List of the exported objects.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
pub struct List {
    api_version: &'static str,
    kind: &'static str,
    items: Vec<Value>,
}

async fn fetch_items(
    client: &Client,
    reading: ReadOptions,
    rows: bool,
) -> Result<Vec<String>, Failure> {
    let parts = client
        .export(v1::ExportRequest {
            read: Some(reading.to_message()),
            rows,
        })
        .await?;
    Ok(parts.into_iter().flat_map(|part| part.items).collect())
}

/// Every IPPool, ExternalIPPool and Egress at one revision.
pub async fn fetch(client: &Client, reading: ReadOptions) -> Result<List, Failure> {
    let objects = fetch_items(client, reading, false).await?;
    let objects: Result<Vec<Value>, _> = objects
        .iter()
        .map(|object| serde_json::from_str(object))
        .collect();
    let items =
        objects.map_err(|error| Failure::Replica(format!("invalid export response: {error}")))?;
    Ok(List {
        api_version: "v1",
        kind: "List",
        items,
    })
}

/// Runs the subcommand.
pub async fn run(arguments: &ClientArguments, args: ExportArgs) -> Result<(), Failure> {
    let client = arguments.client().await?;
    if args.rows {
        return fetch_items(&client, args.reading, true)
            .await?
            .iter()
            .try_for_each(output::print_line);
    }
    let format = if arguments.output == Format::Json {
        Format::Json
    } else {
        Format::Yaml
    };
    output::print_value(format, &fetch(&client, args.reading).await?)
}
