//! Measures the controller in a large cluster: steady-state CPU and memory, Node failover, and
//! leader failover.
//!
//! `cargo xtask bench fleet --nodes 5000 --seconds 60 --alone`
//!
//! Three replicas run with TLS and the Egress gateway against an in-memory Kubernetes API. Each
//! Node has 30 Pods and a simulated agent, and each Egress selects 30 Pods on different Nodes. A
//! tenth of the Pods use `holdfast-ipam`, and Pods are replaced all the time. The references are
//! clusters of the same shape with a tenth of the Nodes, and with four. The logs of the last run
//! are in `target/tmp/fleet`.
//!
//! With `--floating`, the reference is the same cluster before the Pods with floating IPs start.

mod agents;
mod api_server;
mod cluster;
mod floating;
mod machines;
mod objects;
#[path = "../process_usage.rs"]
mod process_usage;
mod replicas;
mod tokens;

use std::fs::File;
use std::io::Write;
use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use clap::{Parser, value_parser};

use crate::cluster::{Cluster, Plan, Rest};
use crate::objects::{PODS_PER_NODE, Shape};

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// The Nodes of the cluster in which the loss of a Node is compared.
const SMALLEST: u32 = 4;
/// The most egress IPs that a Node hosts.
const CAPACITY: u32 = 255;
/// One period of the controller's slowest recurring work.
const REFERENCE_WATCH: Duration = Duration::from_mins(1);

#[derive(Parser)]
#[command(bin_name = "cargo xtask bench fleet")]
#[allow(clippy::struct_excessive_bools, reason = "each is a flag of its own")]
struct Options {
    /// The number of Nodes, and of Egresses
    #[arg(long, default_value = "5000", default_value_if("quick", "true", "100"))]
    #[arg(value_parser = value_parser!(u32).range(4..=16_000))]
    nodes: u32,
    /// The number of gateway Nodes, which the ExternalIPPool selects [default: one in 50, and at
    /// least 2]
    #[arg(long, value_parser = value_parser!(u32).range(2..))]
    gateways: Option<u32>,
    /// How many seconds to measure the steady state
    #[arg(long, default_value = "600", default_value_if("quick", "true", "3"))]
    #[arg(value_parser = value_parser!(u64).range(1..))]
    seconds: u64,
    /// How many gateway Node failures to measure
    #[arg(long, default_value = "5", default_value_if("quick", "true", "1"))]
    losses: u32,
    /// Add this many Pods with floating IPs to the gateway Nodes, and measure the steady state
    /// again. Skips the reference clusters, the Node failures and the busy loops
    #[arg(long, value_name = "PODS", conflicts_with = "losses")]
    #[arg(value_parser = value_parser!(u32).range(1..=60_000))]
    floating: Option<u32>,
    /// At the end, leave the replicas without a quorum for this long
    #[arg(long, value_name = "SECONDS", value_parser = value_parser!(u64).range(1..))]
    outage: Option<u64>,
    /// The most agents in one process, except those of the gateways. Each has up to six sockets
    #[arg(long, default_value_t = 1_000, value_parser = value_parser!(u32).range(100..))]
    agents_per_process: u32,
    /// The timeout of each step, in seconds
    #[arg(long, default_value = "300", default_value_if("quick", "true", "60"))]
    patience: u64,
    /// An option of `holdfast serve`, such as --option=--egress-lease=1s; repeatable
    #[arg(long = "option", value_name = "OPTION", allow_hyphen_values = true)]
    serve: Vec<String>,
    /// Skip the two smaller reference clusters
    #[arg(long)]
    alone: bool,
    /// Run a small cluster for less than a minute
    #[arg(long)]
    quick: bool,
    /// Append the results to this file, as rows of a Markdown table
    #[arg(long, value_name = "FILE")]
    rows: Option<PathBuf>,
    /// Passed by `cargo bench`; ignored
    #[arg(long, hide = true)]
    bench: bool,
}

impl Options {
    fn plan(&self, nodes: u32, gateways: Option<u32>) -> Result<Plan> {
        let gateways = gateways.unwrap_or((nodes / 50).max(2));
        let fewest = nodes.div_ceil(CAPACITY) + 1;
        ensure!(
            (fewest..=nodes).contains(&gateways),
            "--gateways: expected {fewest} to {nodes}, not {gateways}"
        );

        let most = gateways * floating::PER_NODE_MAX;
        let pods = self.floating.unwrap_or(0);
        ensure!(
            pods <= most,
            "--floating: expected at most {most} on {gateways} gateways, not {pods}"
        );

        Ok(Plan {
            shape: Shape { nodes, gateways },
            processes: gateways.min(machines::GATEWAY_PROCESSES)
                + nodes.div_ceil(self.agents_per_process),
            options: self.serve.clone(),
            patience: Duration::from_secs(self.patience),
            // `status.selectedPods` lags by up to 5 s.
            quiet: Duration::from_secs(if self.quick { 2 } else { 6 }),
        })
    }

    fn row(&self, case: &str, result: &str) -> Result<()> {
        let row = format!("| {case} | {result} |");
        println!("{row}");
        let Some(path) = &self.rows else {
            return Ok(());
        };
        let file = File::options().create(true).append(true).open(path);
        file.and_then(|mut file| writeln!(file, "{row}"))
            .with_context(|| format!("--rows: {}", path.display()))
    }
}

fn main() -> Result<()> {
    if let Ok(share) = std::env::var(machines::SHARE) {
        return machines::run(&serde_json::from_str::<machines::Share>(&share)?);
    }
    let options = Options::parse();
    let nodes = options.nodes;
    let watch = Duration::from_secs(options.seconds);
    let plan = options.plan(nodes, options.gateways)?;
    let tenth = (nodes / 10).max(SMALLEST);
    let mut smallest_loss = None;
    let mut tenth_rest = None;
    if !options.alone && options.floating.is_none() {
        smallest_loss =
            Cluster::start(options.plan(SMALLEST, None)?)?.lose_nodes(options.losses)?;
        let gateways = options
            .gateways
            .map(|all| all.div_ceil(10).clamp(tenth.div_ceil(CAPACITY) + 1, tenth));
        tenth_rest =
            Some(Cluster::start(options.plan(tenth, gateways)?)?.rest(watch.min(REFERENCE_WATCH))?);
    }

    let mut cluster = Cluster::start(plan)?;
    let size = grouped(nodes);
    let rest = cluster.rest(watch)?;
    let pods = grouped(nodes * PODS_PER_NODE);
    options.row(
        &format!(
            "{size} agents, {pods} Pods and {size} Egresses at rest: the leader's CPU and memory"
        ),
        &format!("{:.3} of a core, {:.0} MiB", rest.cores, rest.resident_mib),
    )?;
    options.row(
        &format!("False Node losses in {} s at that size", options.seconds),
        &rest.harm.to_string(),
    )?;
    if let Some(small) = tenth_rest {
        let cpu = rest.cores / small.cores;
        let memory = rest.resident_mib / small.resident_mib;
        options.row(
            &format!(
                "The leader's CPU and memory with {size} agents ÷ with {}",
                grouped(tenth)
            ),
            &format!(
                "{cpu:.1} and {memory:.1} (from {:.3} of a core, {:.0} MiB)",
                small.cores, small.resident_mib
            ),
        )?;
    }

    if let Some(count) = options.floating {
        measure_floating_ips(&options, &mut cluster, count, &rest)?;
    } else if let Some(loss) = cluster.lose_nodes(options.losses)? {
        let compared = smallest_loss.map(|small| {
            format!(
                ", {:.2} × that with {SMALLEST} agents ({:.2} s)",
                loss.div_duration_f64(small),
                small.as_secs_f64()
            )
        });
        options.row(
            &format!("One of {size} Nodes is lost: until the last agent has the new route"),
            &format!(
                "{:.2} s{}",
                loss.as_secs_f64(),
                compared.unwrap_or_default()
            ),
        )?;
    }

    let mut deaths = vec![(0, format!("The leader of {size} agents is killed"))];
    if options.floating.is_none() {
        deaths.push((2, "The same beside two busy loops".to_owned()));
    }
    for (busy_loops, case) in deaths {
        let failover = cluster.kill_leader(busy_loops)?;
        let [back, routed] = [failover.back, failover.routed].map(|time| time.as_secs_f64());
        options.row(
            &case,
            &format!(
                "all are back in {back:.1} s, and have their routes in {routed:.1} s; {}",
                failover.harm
            ),
        )?;
    }

    if let Some(seconds) = options.outage {
        let [during, total] = cluster.lose_quorum(Duration::from_secs(seconds))?;
        options.row(
            &format!("{size} agents are without a quorum for {seconds} s"),
            &format!("{during}; with the recovery, {total}"),
        )?;
    }
    Ok(())
}

/// `without` is the steady state of the cluster so far.
fn measure_floating_ips(
    options: &Options,
    cluster: &mut Cluster,
    count: u32,
    without: &Rest,
) -> Result<()> {
    cluster.add_floating_ips(count)?;
    let rest = cluster.rest(Duration::from_secs(options.seconds))?;
    options.row(
        &format!(
            "The leader's CPU and memory at rest with {} floating IPs ÷ without",
            grouped(count)
        ),
        &format!(
            "{:.2} and {:.2} ({:.3} of a core, {:.0} MiB); {}",
            rest.cores / without.cores,
            rest.resident_mib / without.resident_mib,
            rest.cores,
            rest.resident_mib,
            rest.harm
        ),
    )?;

    let (mapped, sent) = cluster.move_floating_pod()?;
    options.row(
        "One of their Pods moves: the most that an agent is sent",
        &format!(
            "{} items of the map in {} bytes; {} agents also get assignments, of up to {} bytes",
            sent.floating_items, sent.floating_bytes, sent.assigned, sent.assignment_bytes
        ),
    )?;
    options.row(
        "From its `status.podIP` until the last agent has it",
        &format!("{:.2} s", mapped.as_secs_f64()),
    )
}

/// A number below a million, with a thousands separator.
fn grouped(number: u32) -> String {
    if number < 1_000 {
        number.to_string()
    } else {
        format!("{},{:03}", number / 1_000, number % 1_000)
    }
}
