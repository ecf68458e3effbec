//! `holdfast import`.

use std::net::IpAddr;
use std::path::{Path, PathBuf};

use clap::Args;
use holdfast_k8s_import::{self as import, Plan, Request};
use holdfast_k8s_objects::text::to_yaml;
use holdfast_k8s_translate::annotations::{NAME_ALLOWED, is_object_name};
use holdfast_server::kubeconfig::Kubeconfig;
use holdfast_server::wire::words::counted;
use serde_json::{Map, Value};

use super::names::{Namespaced, parse_address};
use super::output::{self, Format, print_lines};
use super::table::Table;
use crate::failure::Failure;

/// See `holdfast import --help`.
#[derive(Args, Clone, Debug)]
pub struct ImportArgs {
    /// The Multus network: NAMESPACE/NAME, or NAME for the default namespace
    #[arg(required_unless_present = "range", conflicts_with = "range")]
    network: Option<Namespaced>,
    /// Import the default Pod network instead, with this range for each IP family: a CIDR, or
    /// FIRST-LAST/LENGTH
    #[arg(long, requires = "pool", value_parser = import::checked_range)]
    range: Vec<String>,
    /// The gateway of a subnet whose configuration names none
    #[arg(long, value_name = "ADDRESS", value_parser = parse_address)]
    gateway: Vec<IpAddr>,
    /// The name of the IPPool; further ones get -2, -3 and so on [default: the network's name]
    #[arg(long, value_name = "NAME", value_parser = parse_pool_name)]
    pool: Option<String>,
    /// A copy of the file on the Nodes from which whereabouts takes further keys, such as its
    /// `configuration_path`
    #[arg(long, value_name = "FILE", conflicts_with = "range")]
    flat_file: Option<PathBuf>,
    /// Carry out the plan, unless it has conflicts
    #[arg(long)]
    apply: bool,
    /// Has no effect: this command always uses the Kubernetes API
    #[arg(long, value_name = "NAMESPACE/NAME")]
    #[arg(num_args = 0..=1, require_equals = true, default_missing_value = "holdfast/holdfast")]
    kubernetes: Option<Namespaced>,
    #[command(flatten)]
    cluster_of: Kubeconfig,
    /// Output format
    #[arg(
        short,
        long,
        value_enum,
        default_value_t,
        hide_possible_values = true,
        value_name = "table|json|yaml"
    )]
    output: Format,
}

fn parse_pool_name(text: &str) -> Result<String, String> {
    if is_object_name(text) {
        Ok(text.to_owned())
    } else {
        Err(format!("expected {NAME_ALLOWED}"))
    }
}

fn read_flat_file(path: &Path) -> Result<Map<String, Value>, Failure> {
    let read = || Ok::<_, std::io::Error>(serde_json::from_slice(&std::fs::read(path)?)?);
    read().map_err(|error| Failure::Usage(format!("--flat-file {}: {error}", path.display())))
}

/// Runs the subcommand.
pub async fn run(args: ImportArgs) -> Result<(), Failure> {
    let request = Request {
        pool: args
            .pool
            .or_else(|| args.network.as_ref().map(|it| it.name.clone()))
            .unwrap_or_default()
            .into(),
        network: args.network.map(|it| (it.namespace.into(), it.name.into())),
        ranges: args.range,
        gateways: args.gateway,
        flat_file: args.flat_file.as_deref().map(read_flat_file).transpose()?,
    };
    let client = args.cluster_of.client().await?;
    let mut plan = Box::pin(import::plan(&client, &request))
        .await
        .map_err(Failure::Refused)?;

    plan.warnings
        .iter()
        .for_each(|warning| output::eprint_line(format_args!("warning: {warning}")));
    if let Some(first) = plan.starting.first() {
        let pods = counted(plan.starting.len() as u64, "Pod", "Pods");
        output::eprint_line(format_args!(
            "--apply waits for {pods} without an IP yet, such as {first}"
        ));
    }

    if args.apply && plan.conflicts.is_empty() {
        plan = Box::pin(import::apply(&client, &request, &plan))
            .await
            .map_err(Failure::Refused)?;
    }

    if !args.apply {
        output::eprint_line("dry run: pass --apply to carry out this plan");
    }
    if args.output.is_table() {
        print_plan(&plan)
    } else {
        output::print_value(args.output, &plan)
    }?;
    if !plan.conflicts.is_empty() {
        let conflicts = counted(plan.conflicts.len() as u64, "conflict", "conflicts");
        return Err(Failure::Refused(format!(
            "{conflicts}; nothing was changed"
        )));
    }

    let held = counted(plan.holders.len() as u64, "IP", "IPs");
    let next = match request.network {
        Some(_) => "new Pods on this network now use holdfast-ipam",
        None => "now switch the default network of all Nodes to holdfast-ipam",
    };
    if args.apply {
        output::eprint_line(format_args!("imported {held}; {next}"));
    }
    Ok(())
}

fn print_plan(plan: &Plan) -> Result<(), Failure> {
    for (what, objects) in [("create", &plan.pools), ("patch", &plan.patches)] {
        objects
            .iter()
            .try_for_each(|object| print_lines(format_args!("# {what}\n{}", to_yaml(object)?)))?;
    }
    let mut table = Table::new(&["ADDRESS", "POD", "INTERFACE", "ALLOCATED"]);
    for it in &plan.holders {
        let kept = it
            .stateful_set
            .as_ref()
            .map(|set| format!("to its ordinal of StatefulSet {set}"));
        table.push(vec![
            it.address.to_string(),
            format!("{}/{}", it.namespace, it.pod),
            it.interface.as_deref().unwrap_or_default().to_owned(),
            kept.unwrap_or_else(|| "while the Pod exists".to_owned()),
        ]);
    }
    print_lines(table)?;
    plan.conflicts
        .iter()
        .try_for_each(|conflict| output::print_line(format_args!("conflict: {conflict}")))
}
