//! `holdfast watch`.

use std::net::IpAddr;

use clap::Args;
use holdfast_api::v1;

use super::arguments::{ClientArguments, ReadOptions};
use super::filters;
use super::history::format_cause;
use super::names::{Namespaced, PoolKind, parse_address, reference};
use super::output::{self, Format, Json};
use crate::failure::Failure;

/// See `holdfast watch --help`.
#[derive(Args, Clone, Debug)]
pub struct WatchArgs {
    /// Start after this revision; 0 prints the whole history [default: only new changes]
    #[arg(long, value_name = "REVISION")]
    after: Option<u64>,
    /// Only changes to this IP
    #[arg(long, value_parser = parse_address)]
    address: Vec<IpAddr>,
    /// Only changes to this Egress
    #[arg(long)]
    egress: Vec<String>,
    /// Only changes to this StatefulSet (NAMESPACE/NAME)
    #[arg(long)]
    reservation: Vec<Namespaced>,
    /// Only changes to this Node
    #[arg(long)]
    node: Vec<String>,
    /// Only changes to this pool
    #[arg(long)]
    pool: Vec<String>,
    /// The kind of --pool [default: both]
    #[arg(long, value_enum, requires = "pool")]
    kind: Option<PoolKind>,
    /// Only changes to this Pod (NAMESPACE/NAME)
    #[arg(long)]
    pod: Vec<Namespaced>,
    /// Only changes to this named owner
    #[arg(long)]
    owner: Vec<String>,
    /// Exit after this many changes
    #[arg(long, value_name = "CHANGES")]
    limit: Option<u64>,
}

impl WatchArgs {
    fn into_request(self) -> v1::WatchRequest {
        let of = (self
            .egress
            .into_iter()
            .map(|name| reference("Egress", name)))
        .chain(self.node.into_iter().map(|name| reference("Node", name)))
        .chain(self.owner.into_iter().map(|name| reference("Owner", name)))
        .chain(
            self.address
                .into_iter()
                .map(|address| reference("Address", address.to_string())),
        )
        .chain(
            self.pool
                .into_iter()
                .map(|name| PoolKind::reference(self.kind, name)),
        )
        .chain(
            self.reservation
                .into_iter()
                .map(|name| name.into_reference("StatefulSet")),
        )
        .chain(self.pod.into_iter().map(|name| name.into_reference("Pod")));
        v1::WatchRequest {
            after_revision: self.after,
            of: of.collect(),
        }
    }
}

/// Formats a change in one line: revision, time, description and cause.
pub fn line(change: &v1::Change) -> String {
    holdfast_api::escape::line(format_args!(
        "rev {:<5} {}  {}  [{}]",
        change.revision,
        change.at,
        change.text,
        format_cause(&change.cause)
    ))
}

/// Runs the subcommand.
pub async fn run(arguments: &ClientArguments, args: WatchArgs) -> Result<(), Failure> {
    let mut left = args.limit.unwrap_or(u64::MAX);
    let client = arguments.client().await?;
    let request = args.into_request();
    let of = request.of.clone();
    let mut watch = client.watch(request);
    // The watch does not wait for this, so that it misses no change.
    tokio::spawn(async move {
        if let Some(unknown) =
            filters::find_unknown_filter(&client, &of, ReadOptions { stale: true }).await
        {
            output::eprint_line(format_args!("warning: {unknown}"));
        }
    });
    output::exit_on_closed_stdout();
    while left > 0 {
        for change in watch.next().await?.changes {
            match arguments.output {
                Format::Table | Format::Wide => output::print_lines(line(&change))?,
                format => output::print_stream_value(format, &Json::from_message(&change))?,
            }
            left -= 1;
            if left == 0 {
                break;
            }
        }
    }
    Ok(())
}
