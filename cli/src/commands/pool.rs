//! `holdfast pool`.

use clap::Subcommand;
use holdfast_api::v1;
use holdfast_server::wire::words::COUNT_MAX;
use holdfast_statemachine::row::SetAsideReason;

use super::arguments::{ClientArguments, ReadOptions};
use super::list_view::{self, ListOptions, ListView};
use super::names::{PoolKind, parse_object_name, reference};
use super::pool_map::PoolMap;
use super::queries::{fetch_held_addresses, fetch_pools};
use super::table::Table;
use super::{output, reservation};
use crate::failure::Failure;

/// See `holdfast pool --help`.
#[derive(Clone, Debug, Subcommand)]
pub enum PoolVerb {
    /// List pools with their usage
    #[command(after_long_help = "\
Columns:
  SET-ASIDE           IPs of absent owners: part of USED if others never get them, or else of FREE
  LARGEST-FREE-RUN    the longest run of consecutive free IPs in one range

With -o wide:
  HEADROOM            part of FREE: room for a StatefulSet's block to grow
  RANGES              the ranges of the pool

`2^53+` means at least that many, and `pool map` has the exact size.
`pool get` says why IPs are set aside.")]
    List {
        /// Only pools of this kind
        #[arg(long, value_enum)]
        kind: Option<PoolKind>,
        #[command(flatten)]
        options: ListOptions,
    },
    /// Show one pool with its ranges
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
    /// Draw a map of a pool's allocated IPs and their owners
    ///
    /// The 26 owners with the most IPs get a letter each. In a large pool, lines without an
    /// allocated IP are left out. If too many remain, each cell covers several IPs: it has a letter
    /// if one owner has all that are allocated, and otherwise its shade shows how many are.
    ///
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
        "SET-ASIDE",
        "FREE",
        "LARGEST-FREE-RUN",
        "HEADROOM",
        "RANGES",
        "STATE",
    ];
    const DEFAULT_HEADERS: &'static [&'static str] = &[
        "KIND",
        "NAME",
        "TOTAL",
        "USED",
        "SET-ASIDE",
        "FREE",
        "LARGEST-FREE-RUN",
        "STATE",
    ];

    fn id(&self) -> String {
        format!("{} {}", self.kind, self.name)
    }

    fn rows(&self) -> Vec<Vec<String>> {
        let counts = [
            self.total,
            self.used,
            self.kept + self.cooling,
            self.free,
            self.largest_free_run,
            self.headroom,
        ];

        let mut cells = vec![self.kind.clone(), self.name.clone()];
        cells.extend(counts.map(format_count));
        cells.extend([self.ranges.join(","), self.state.clone()]);
        vec![cells]
    }

    fn details(&self) -> Vec<Table> {
        let mut table = Table::new(&["RANGE"]);
        for range in &self.ranges {
            table.push(vec![range.clone()]);
        }
        vec![table]
    }
}

/// A number of IPs. An IPv6 pool's is shown as a lower bound, such as `2^47+`: its digits would
/// fill the line, and the message caps it anyway.
fn format_count(count: u64) -> String {
    if u32::try_from(count).is_ok() {
        count.to_string()
    } else if count >= COUNT_MAX {
        "2^53+".to_owned()
    } else {
        format!("2^{}+", count.ilog2())
    }
}

/// A line for each reason for which IPs wait for their previous owners.
fn describe_previous_owners(pool: &v1::Pool) -> Vec<String> {
    let describe = |(name, count): (&String, &u32)| {
        let known = SetAsideReason::ALL
            .iter()
            .find(|reason| reason.name() == name);
        let why = known.map_or_default(|reason| format!(": {}", reason.describe()));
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

        let mut reservations = Vec::new();
        if pool.headroom > 0 {
            (_, reservations) = reservation::fetch(&client, "", "", reading).await?;
        }
        output::print_lines(PoolMap::new(&pool, &held, &reservations))?;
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
