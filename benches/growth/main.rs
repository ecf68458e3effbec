//! Measures how the CPU time of each operation grows from a usual size to ten times that, and fails
//! if any takes more than 15 times as much.
//!
//! `cargo xtask bench growth --seed 7 floating api-`
//!
//! `shapes.rs` has the table of shapes and their operations. Each shape runs at each size on a new
//! replica, and a shape whose name begins with `api-` also on a new Kubernetes API server.
//! `replica.rs` says what a figure includes.
//!
//! A row's growth is the greater of the client's and the replica's, so that neither hides the
//! other. Other processes can only add to a CPU time, so each figure is the least of its samples,
//! and a shape that exceeds the limit is measured a second time.

mod objects;
mod operation;
mod replica;
mod shapes;

use anyhow::{Result, ensure};
use clap::Parser;

use crate::operation::{Operation, Site};
use crate::replica::{Cost, Figure};
use crate::shapes::{SHAPES, Shape};

/// How many times the CPU time ten times the size may take.
const GROWTH_MAX: f64 = 15.0;

#[derive(Parser)]
#[command(bin_name = "cargo xtask bench growth")]
struct Options {
    /// Measure only the shapes whose names begin with one of these [default: all]
    shapes: Vec<String>,
    /// The seed of the objects' sizes, Nodes and order [default: a random one]
    #[arg(long)]
    seed: Option<u64>,
    /// Use a fifth of each size
    #[arg(long)]
    quick: bool,
    /// Passed by `cargo bench`; ignored
    #[arg(long, hide = true)]
    bench: bool,
}

/// One operation on one shape, at both sizes.
struct Row {
    shape: &'static Shape,
    size: u32,
    operation: Operation,
    small: Cost,
    large: Cost,
}

impl Row {
    /// The figures of the process whose CPU time grows more.
    fn find_worst(&self) -> (Figure, Figure) {
        let growth = |(small, large): &(Figure, Figure)| small.growth_to(*large);
        std::cmp::max_by(
            (self.small.client, self.large.client),
            (self.small.replica, self.large.replica),
            |client, replica| growth(client).total_cmp(&growth(replica)),
        )
    }

    fn growth(&self) -> f64 {
        let (small, large) = self.find_worst();
        small.growth_to(large)
    }

    /// Antrea's API has all IPs of an IPPool in one list, which each new IP rewrites.
    fn is_exempt(&self) -> bool {
        self.shape.fills_one_ip_pool
            && matches!(self.operation, Operation::Create | Operation::Attach)
    }

    fn is_failure(&self) -> bool {
        self.growth() > GROWTH_MAX && !self.is_exempt()
    }

    fn print(&self) {
        let bound = if self.find_worst().0.is_noise() {
            ">"
        } else {
            ""
        };
        let growth = format!("{bound}{:.1}", self.growth());
        let (interface, operation) = self.operation.describe();
        let note = if self.is_exempt() {
            " (exempt: IPPool.status)"
        } else {
            ""
        };
        println!(
            "{growth:>6} {:>7} {:>7} {:>7} {:>7}  {:<16} {:>5}  {interface:<10} {operation}{note}",
            self.small.client,
            self.large.client,
            self.small.replica,
            self.large.replica,
            self.shape.name,
            self.size,
        );
    }
}

#[tokio::main]
async fn main() -> Result<()> {
    let options = Options::parse();
    let names: Vec<&str> = SHAPES.iter().map(|shape| shape.name).collect();
    for prefix in &options.shapes {
        let is_known = names.iter().any(|name| name.starts_with(prefix));
        ensure!(is_known, "`{prefix}` is no shape: use {}", names.join(", "));
    }
    let seed = options.seed.unwrap_or_else(rand::random);
    println!("--seed {seed}");

    let mut rows = Vec::new();
    for shape in SHAPES {
        let is_named = |prefix: &String| shape.name.starts_with(prefix);
        if options.shapes.is_empty() || options.shapes.iter().any(is_named) {
            let size = shape.size / if options.quick { 5 } else { 1 };
            rows.extend(measure_growth(shape, size, seed).await);
        }
    }

    rows.sort_by(|one, other| other.growth().total_cmp(&one.growth()));
    println!(
        "\nMilliseconds of CPU. Where a figure is below the noise (<), the growth is a lower bound (>).\n"
    );
    println!(
        "growth  client    x 10 replica    x 10  shape             size  interface  operation"
    );
    rows.iter().for_each(Row::print);

    let failures = rows.iter().filter(|row| row.is_failure()).count();
    ensure!(
        failures == 0,
        "{failures} of {} operations grow more than {GROWTH_MAX} times",
        rows.len()
    );
    Ok(())
}

async fn measure_growth(shape: &'static Shape, size: u32, seed: u64) -> Vec<Row> {
    let small = measure(shape, size, seed).await;
    let large = measure(shape, 10 * size, seed).await;
    let operations = shape.list_operations().into_iter();
    let mut rows: Vec<Row> = operations
        .zip(small.into_iter().zip(large))
        .map(|(operation, (small, large))| Row {
            shape,
            size,
            operation,
            small,
            large,
        })
        .collect();

    // Both sizes get the second sample, or it could only lower the growth.
    if rows.iter().any(Row::is_failure) {
        let small = measure(shape, size, seed).await;
        let large = measure(shape, 10 * size, seed).await;
        for (row, (small, large)) in rows.iter_mut().zip(small.into_iter().zip(large)) {
            row.small = row.small.min(small);
            row.large = row.large.min(large);
        }
    }
    rows
}

/// Returns the cost of each of the shape's operations.
async fn measure(shape: &Shape, size: u32, seed: u64) -> Vec<Cost> {
    eprintln!("measuring {} at {size}", shape.name);
    let mut cluster = Site::start(shape, size, seed).await;
    let mut costs = Vec::new();
    for operation in shape.list_operations() {
        costs.push(cluster.measure(operation).await);
    }
    costs
}
