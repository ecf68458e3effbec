//! Subcommands that move egress IPs: `drain`, `undrain`, `pin`, `unpin` and `rebalance`.

use std::net::IpAddr;

use clap::Args;
use holdfast_api::v1::{self, command::Action};
use holdfast_api::{Client, ClientError};

use super::arguments::{ClientArguments, ReadOptions};
use super::gateway::leader_client;
use super::names::{parse_address, reference};
use super::output::Format;
use super::proposal::{Target, WithDryRun};
use super::{floating, output};
use crate::failure::Failure;

/// See `holdfast drain --help`.
#[derive(Args, Clone, Debug)]
pub struct DrainArgs {
    /// The Node
    node: String,
    /// Drain even if some egress IPs are left without a Node
    #[arg(long)]
    force: bool,
}

impl From<DrainArgs> for Action {
    fn from(args: DrainArgs) -> Action {
        Action::Drain(v1::Drain {
            node: args.node,
            force: args.force,
        })
    }
}

/// The ledger refuses a drain that strands an IP of a pool. Only the leader knows where static IPs
/// are, so it is asked first.
pub async fn drain_node(
    drain: WithDryRun<DrainArgs>,
    arguments: &ClientArguments,
) -> Result<(), Failure> {
    let client = arguments.client().await?;
    let DrainArgs { node, force } = drain.args.clone();
    let tied = list_tied_ips(
        &leader_client(arguments, &client, ReadOptions::default()),
        &node,
    )
    .await;
    let warning = match &tied {
        Ok(ips) => (!ips.is_empty()).then(|| {
            format!(
                "no other Node can host static egress IP {}, so a drain stops its traffic",
                ips.join(", ")
            )
        }),
        // A drain is also the remedy for a gateway that is stuck.
        Err(error) => Some(format!("static egress IPs were not checked: {error}")),
    };

    let staying = describe_floating_ips(&client, &node).await;

    let mut target = Target::new(client, drain.dry_run).await?;
    let results = match warning {
        Some(why) if tied.is_ok() && !force => vec![build_refusal(node, &why)],
        warning => {
            let results = target.propose(drain.args.into()).await?;
            if let Some(text) = warning {
                output::eprint_line(format_args!("warning: {text}"));
            }
            results
        }
    };
    let outcome = target.print_outcome(arguments.output, &results, |result| result.text.clone());

    for line in staying {
        match arguments.output {
            Format::Table | Format::Wide => output::print_lines(&line)?,
            _ => output::eprint_line(format_args!("{line}")),
        }
    }
    outcome
}

/// A line for each floating IP on a Node. A drain moves none of them.
async fn describe_floating_ips(client: &Client, node: &str) -> Vec<String> {
    let mut request = floating::build_request(vec![reference("Node", node)]);
    request.is_ledger_only = true;

    // The drain itself reports an invalid name, or a controller that does not answer.
    let Ok((_, ips)) = floating::fetch(client, &request, ReadOptions::default()).await else {
        return Vec::new();
    };
    let assigned = ips.iter().filter(|ip| !ip.address.is_empty());
    assigned
        .map(|ip| {
            format!(
                "floating IP {} stays on Node {node} with Pod {}/{}: evict the Pod to move it",
                ip.address, ip.namespace, ip.pod
            )
        })
        .collect()
}

async fn list_tied_ips(leader: &Client, node: &str) -> Result<Vec<String>, ClientError> {
    let addresses = leader.describe(v1::DescribeRequest {}).await?.addresses;
    let tied = addresses
        .iter()
        .filter(|ip| ip.is_tied_to_node && ip.node == node);
    Ok(tied
        .map(|ip| format!("{} (Egress {})", ip.address, ip.egress))
        .collect())
}

fn build_refusal(node: String, why: &str) -> v1::CommandResult {
    let text = format!("{why}: move the IP to another Node first, or pass --force");
    v1::CommandResult {
        kind: "Node".to_owned(),
        name: node,
        result: "refused".to_owned(),
        refusal: Some(v1::Reason {
            code: "NoRoom".to_owned(),
            text: text.clone(),
            ..v1::Reason::default()
        }),
        text,
        ..v1::CommandResult::default()
    }
}

/// See `holdfast undrain --help`.
#[derive(Args, Clone, Debug)]
pub struct UndrainArgs {
    /// The Node
    node: String,
}

impl From<UndrainArgs> for Action {
    fn from(args: UndrainArgs) -> Action {
        Action::Undrain(v1::Undrain { node: args.node })
    }
}

/// See `holdfast pin --help`.
#[derive(Args, Clone, Debug)]
pub struct PinArgs {
    /// The Egress
    egress: String,
    /// The Node
    node: String,
    /// The egress IP, if the Egress has several
    #[arg(long, value_parser = parse_address)]
    address: Option<IpAddr>,
}

impl From<PinArgs> for Action {
    fn from(args: PinArgs) -> Action {
        let address = args.address.map(|address| address.to_string());
        Action::Pin(v1::Pin {
            egress: args.egress,
            address,
            node: args.node,
        })
    }
}

/// See `holdfast unpin --help`.
#[derive(Args, Clone, Debug)]
pub struct UnpinArgs {
    /// The Egress
    egress: String,
    /// The egress IP, if the Egress has several
    #[arg(long, value_parser = parse_address)]
    address: Option<IpAddr>,
}

impl From<UnpinArgs> for Action {
    fn from(args: UnpinArgs) -> Action {
        Action::Unpin(v1::Unpin {
            egress: args.egress,
            address: args.address.map(|address| address.to_string()),
        })
    }
}

/// See `holdfast rebalance --help`.
#[derive(Args, Clone, Debug)]
pub struct RebalanceArgs {
    /// The maximum number of IPs to move, 1 to 256
    #[arg(long, default_value_t = 16, value_parser = clap::value_parser!(u32).range(1..=256))]
    max_moves: u32,
    /// Refuse if any egress IP's assignment changed after this revision
    #[arg(long, value_name = "REVISION")]
    at: Option<u64>,
}

impl From<RebalanceArgs> for Action {
    fn from(args: RebalanceArgs) -> Action {
        Action::Rebalance(v1::Rebalance {
            max_moves: args.max_moves,
            at: args.at,
        })
    }
}
