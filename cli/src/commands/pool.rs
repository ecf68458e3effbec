//! `holdfast pool`.

use std::net::IpAddr;

use clap::Subcommand;
use holdfast_api::v1;
use holdfast_server::wire::words::COUNT_MAX;
use holdfast_statemachine::row::SetAsideReason;

use super::arguments::{ClientArguments, ReadOptions};
use super::list_view::{self, ListOptions, ListView};
use super::names::{PoolKind, parse_object_name, reference};
use super::queries::{fetch_held_addresses, fetch_pools};
use super::{diagrams, output};
use crate::failure::Failure;

/// See `holdfast pool --help`.
#[derive(Clone, Debug, Subcommand)]
pub enum PoolVerb {
    /// List pools with their usage and ranges
    #[command(after_long_help = "\
Columns:
  KEPT                part of USED: set aside, and refused to other owners
  LARGEST-FREE-RUN    the longest run of consecutive free IPs in one range
  COOLING             part of FREE: set aside, but other owners get them if no other IP is free
  HEADROOM            part of FREE: room for a StatefulSet's block to grow

`pool get` says why IPs are set aside.")]
    List {
        /// Only pools of this kind
        #[arg(long, value_enum)]
        kind: Option<PoolKind>,
        #[command(flatten)]
        options: ListOptions,
    },
    /// Show one pool
    Get {
        /// The pool
        #[arg(value_parser = parse_object_name)]
        name: String,
        /// The pool's kind [default: both]
        #[arg(long, value_enum)]
        kind: Option<PoolKind>,
        #[command(flatten)]
        reading: ReadOptions,
    },
    /// Draw a map of a pool's allocated IPs
    ///
    /// In a large pool, each cell covers several IPs and its shade shows how many are allocated.
    /// With -o json or -o yaml, the output is that of `pool get`.
    Map {
        /// The pool
        #[arg(value_parser = parse_object_name)]
        name: String,
        /// The pool's kind [default: both]
        #[arg(long, value_enum)]
        kind: Option<PoolKind>,
        #[command(flatten)]
        reading: ReadOptions,
    },
}

impl ListView for v1::Pool {
    const HEADERS: &'static [&'static str] = &[
        "KIND",
        "NAME",
        "TOTAL",
        "USED",
        "KEPT",
        "FREE",
        "LARGEST-FREE-RUN",
        "COOLING",
        "HEADROOM",
        "RANGES",
        "STATE",
    ];

    fn id(&self) -> String {
        format!("{} {}", self.kind, self.name)
    }

    fn rows(&self) -> Vec<Vec<String>> {
        // The message caps its counts, which a /64 exceeds. Its ranges still give the size.
        let total = diagrams::exact_pool_size(self);
        let shown = |count: u64, exact: Option<u128>| match exact
            .filter(|exact| *exact >= u128::from(COUNT_MAX))
        {
            _ if count < COUNT_MAX => count.to_string(),
            Some(exact) => exact.to_string(),
            None => "2^53+".to_owned(),
        };
        let mut cells = vec![
            self.kind.clone(),
            self.name.clone(),
            shown(self.total, Some(total)),
        ];
        cells.extend([
            shown(self.used, None),
            shown(self.kept, None),
            shown(self.free, total.checked_sub(self.used.into())),
        ]);
        cells.extend(
            [self.largest_free_run, self.cooling, self.headroom].map(|count| shown(count, None)),
        );
        cells.extend([self.ranges.join(","), self.state.clone()]);
        vec![cells]
    }
}

/// A line for each reason for which IPs wait for their previous owners.
fn describe_previous_owners(pool: &v1::Pool) -> Vec<String> {
    let describe = |(name, count): (&String, &u32)| {
        let known = SetAsideReason::ALL
            .iter()
            .find(|reason| reason.name() == name);
        let why = known
            .map(|reason| format!(": {}", reason.describe()))
            .unwrap_or_default();
        format!("{}: {count} set aside ({name}{why})", pool.id())
    };

    let mut lines: Vec<String> = pool.set_aside.iter().map(describe).collect();
    if pool.remembered > 0 {
        lines.push(format!(
            "{}: {} free and remembered ({})",
            pool.id(),
            pool.remembered,
            pool.allocation_order
        ));
    }
    lines
}

/// Runs `map`. JSON and YAML output is that of `get`.
async fn run_map(
    arguments: &ClientArguments,
    kind: Option<PoolKind>,
    name: &str,
    reading: ReadOptions,
) -> Result<(), Failure> {
    let client = arguments.client().await?;
    let (header, pools) = fetch_pools(&client, kind, name, reading).await?;
    if pools.is_empty() || !arguments.is_table_output() {
        return list_view::print_item(arguments, reading, ("pool", name), (header, pools));
    }
    reading.print_staleness(&header);
    for pool in pools {
        let (_, held) =
            fetch_held_addresses(&client, &[reference(&pool.kind, name)], reading).await?;
        let held: Vec<IpAddr> = held
            .iter()
            .filter_map(|it| it.address.parse().ok())
            .collect();
        output::print_lines(diagrams::draw_pool_map(&pool, &held))?;
    }
    Ok(())
}

/// Runs the subcommand.
pub async fn run(arguments: &ClientArguments, verb: PoolVerb) -> Result<(), Failure> {
    match verb {
        PoolVerb::List { kind, options } => {
            list_view::fetch_and_print(arguments, options, async |client| {
                fetch_pools(client, kind, "", options.reading).await
            })
            .await
        }
        PoolVerb::Map {
            name,
            kind,
            reading,
        } => run_map(arguments, kind, &name, reading).await,
        PoolVerb::Get {
            name,
            kind,
            reading,
        } => {
            let found = fetch_pools(&arguments.client().await?, kind, &name, reading).await?;
            let notes: Vec<String> = found.1.iter().flat_map(describe_previous_owners).collect();
            list_view::print_item(arguments, reading, ("pool", &name), found)?;
            notes
                .iter()
                .filter(|_| arguments.is_table_output())
                .try_for_each(output::print_line)
        }
    }
}
