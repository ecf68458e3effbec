//! Subcommands that move egress IPs: `drain`, `undrain`, `pin`, `unpin` and `rebalance`.

use std::net::IpAddr;

use clap::Args;
use holdfast_api::v1::{self, command::Action};

use super::names::parse_address;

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
