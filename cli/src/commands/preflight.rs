//! `preflight`: checks that a cluster meets the requirements of an install.

use clap::Args;
use holdfast_k8s_preflight::{self as preflight, Check, Finding, Plan, Storage};
use holdfast_server::config::Mode;
use holdfast_server::kubeconfig::Kubeconfig;
use holdfast_server::wire::words::counted;
use serde::Serialize;

use super::arguments::merge_flag;
use super::output::{self, Format, print_lines};
use super::preflight_target::{Target, TargetParser, parse_namespace};
use crate::failure::Failure;

const EXAMPLES: &str = "\
Examples:
  holdfast preflight --kubernetes                  Holdfast alone manages pools and Egresses
  holdfast preflight --kubernetes --mode antrea    Holdfast runs alongside Antrea
  holdfast preflight --kubernetes --helm --local-storage --egress-gateway";

/// The end of the help: all checks, and examples.
pub fn format_help() -> String {
    let rows: Vec<String> = preflight::describe_checks()
        .map(|(subject, failure)| format!("  {subject:<12}  {failure}"))
        .collect();

    format!("When a check fails:\n{}\n\n{EXAMPLES}", rows.join("\n"))
}

/// See `holdfast preflight --help`.
#[derive(Args, Clone, Debug)]
pub struct PreflightArgs {
    /// Check the kubeconfig's cluster for this controller StatefulSet. A mode as the value stands
    /// for --mode [without a value: holdfast/holdfast]
    #[arg(long, value_name = "NAMESPACE/NAME", value_parser = TargetParser)]
    #[arg(require_equals = true, hide_possible_values = true)]
    #[arg(required_unless_present = "mode")]
    #[allow(clippy::option_option, reason = "clap's type for an optional value")]
    kubernetes: Option<Option<Target>>,
    /// The mode to check the cluster for [default: standalone]
    #[arg(long, value_enum)]
    mode: Option<Mode>,
    /// The ID of your controller, if it runs outside --namespace; the `status` subcommand prints it
    #[arg(long, value_name = "ID", value_parser = parse_cluster_id)]
    cluster: Option<String>,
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
    #[command(flatten)]
    install: InstallArgs,
}

/// The chart values on which the requirements depend.
#[derive(Args, Clone, Debug)]
#[command(next_help_heading = "Planned install")]
#[allow(clippy::struct_excessive_bools, reason = "they are flags")]
struct InstallArgs {
    /// The install uses the Helm chart, which creates missing CRDs
    #[arg(long)]
    helm: bool,
    /// The Namespace of the install; a controller that runs there counts as yours [default: that
    /// of --kubernetes]
    #[arg(long, value_name = "NAME", value_parser = parse_namespace)]
    namespace: Option<String>,
    /// The number of replicas (replicas)
    #[arg(long, value_name = "1|3|5", default_value = "3", value_parser = parse_replica_count)]
    replicas: usize,
    /// The replicas use Node-local storage (storage.local.enabled)
    #[arg(long, conflicts_with = "storage_class")]
    local_storage: bool,
    /// The StorageClass of the replicas (storageClass) [default: the cluster's default]
    #[arg(long, value_name = "NAME")]
    storage_class: Option<String>,
    /// The replicas run in the host network (hostNetwork)
    #[arg(long)]
    host_network: bool,
    /// The keys of the taints that the replicas tolerate (pod.tolerations)
    #[arg(long, value_name = "KEY", value_delimiter = ',', value_parser = parse_taint_key)]
    tolerate: Vec<String>,
    /// The node selector of the replicas (pod.nodeSelector)
    #[arg(long, value_name = "KEY=VALUE", value_delimiter = ',', value_parser = parse_label)]
    node_selector: Vec<(String, String)>,
    /// Agents provide CNI IPAM (agent.ipam)
    #[arg(long)]
    ipam: bool,
    /// Agents run the Egress gateway (agent.egressGateway)
    #[arg(long)]
    egress_gateway: bool,
    /// Agents only host egress IPs, for Cilium's egress gateway (agent.egressCilium)
    #[arg(long, requires = "egress_gateway")]
    egress_cilium: bool,
    /// The node selector of the agents (agent.pod.nodeSelector)
    #[arg(long, value_name = "KEY=VALUE", value_delimiter = ',', value_parser = parse_label)]
    agent_node_selector: Vec<(String, String)>,
}

fn parse_cluster_id(text: &str) -> Result<String, &'static str> {
    let is_id = |id: &&str| id.len() == 16 && id.bytes().all(|byte| byte.is_ascii_hexdigit());
    Some(text.trim())
        .filter(is_id)
        .map(str::to_ascii_lowercase)
        .ok_or("use the 16 hex digits that the status subcommand prints; --context selects a Kubernetes cluster")
}

fn parse_replica_count(text: &str) -> Result<usize, &'static str> {
    text.parse()
        .ok()
        .filter(|count| [1, 3, 5].contains(count))
        .ok_or("use 1, 3 or 5")
}

/// Whether a text has only the characters of a label's key or value, or of a taint's key.
fn is_label_text(text: &str) -> bool {
    text.chars()
        .all(|c| c.is_ascii_alphanumeric() || "-_./".contains(c))
}

fn parse_label(text: &str) -> Result<(String, String), &'static str> {
    let pair = text
        .trim()
        .split_once('=')
        .filter(|(key, value)| !key.is_empty() && is_label_text(key) && is_label_text(value));
    pair.map(|(key, value)| (key.to_owned(), value.to_owned()))
        .ok_or("use KEY=VALUE, as in a nodeSelector")
}

fn parse_taint_key(text: &str) -> Result<String, &'static str> {
    Some(text.trim())
        .filter(|key| is_label_text(key))
        .map(str::to_owned)
        .ok_or("use the key alone, without value or effect")
}

impl From<InstallArgs> for Plan {
    fn from(args: InstallArgs) -> Plan {
        Plan {
            namespace: args.namespace.unwrap_or_else(|| "holdfast".to_owned()),
            installs_crds: args.helm,
            replicas: args.replicas,
            storage: match args.storage_class.filter(|name| !name.is_empty()) {
                Some(name) => Storage::Class(name),
                None if args.local_storage => Storage::Local,
                None => Storage::Default,
            },
            host_network: args.host_network,
            tolerations: args.tolerate,
            node_selector: args.node_selector.into_iter().collect(),
            agent_node_selector: args.agent_node_selector.into_iter().collect(),
            ipam: args.ipam,
            egress_gateway: args.egress_gateway,
            egress_cilium: args.egress_cilium,
        }
    }
}

/// The JSON or YAML output.
#[derive(Serialize)]
struct Answer {
    mode: String,
    fit: bool,
    items: Vec<Item>,
}

/// One check. It has a `todo` exactly if it fails.
#[derive(Serialize)]
struct Item {
    fit: bool,
    #[serde(flatten)]
    finding: Finding,
    /// A remedy that this install does not need.
    #[serde(skip_serializing_if = "Option::is_none")]
    warning: Option<String>,
}

impl From<Check> for Item {
    fn from(mut check: Check) -> Item {
        let fit = !check.fails();
        let warning = check.finding.todo.take_if(|_| fit);
        Item {
            fit,
            finding: check.finding,
            warning,
        }
    }
}

/// Runs `preflight`.
pub async fn run(mut args: PreflightArgs) -> Result<(), Failure> {
    match args.kubernetes.flatten() {
        Some(Target::Mode(mode)) => merge_flag("mode", &mut args.mode, mode)?,
        Some(Target::Namespace(name)) => {
            merge_flag("namespace", &mut args.install.namespace, name)?;
        }
        None => {}
    }

    let client = args.cluster_of.client().await?;
    let mode = args.mode.unwrap_or(Mode::Standalone).into();
    let plan = args.install.into();
    let checks = Box::pin(preflight::predict(
        &client,
        mode,
        args.cluster.as_deref(),
        &plan,
    ))
    .await;

    let items: Vec<Item> = checks.into_iter().map(Item::from).collect();
    let unfit = items.iter().filter(|item| !item.fit).count();
    if args.output.is_table() {
        items
            .iter()
            .try_for_each(|item| print_lines(format_item(item)))?;
    } else {
        output::print_value(
            args.output,
            &Answer {
                mode: mode.to_string(),
                fit: unfit == 0,
                items,
            },
        )?;
    }

    if unfit == 0 {
        return Ok(());
    }
    let failed = counted(unfit as u64, "check", "checks");
    Err(Failure::Refused(format!(
        "preflight for mode {mode}: {failed} failed"
    )))
}

/// Formats a finding in one line, with its remedy below.
fn format_item(item: &Item) -> String {
    let Finding { about, found, todo } = &item.finding;
    let found = holdfast_api::escape::line(found);
    let Some(remedy) = todo.as_ref().or(item.warning.as_ref()) else {
        return format!("pass    {about}: {found}");
    };
    let verdict = if item.fit { "warning" } else { "fail" };
    format!(
        "{verdict:7} {about}: {found}\n          {}",
        remedy.replace('\n', "\n          ")
    )
}

#[test]
fn the_remedy_is_printed_below_the_finding() {
    let lines = |finding: Finding| format_item(&Check::from(finding).into());
    assert_eq!(lines(Finding::passed("a", "is good")), "pass    a: is good");
    assert_eq!(
        lines(Finding::failed("a", "is bad", "one\ntwo")),
        "fail    a: is bad\n          one\n          two"
    );
}
