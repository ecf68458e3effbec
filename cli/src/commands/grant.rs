//! `holdfast grant` and `holdfast release`.

use std::net::IpAddr;

use clap::{Args, Subcommand};
use holdfast_api::v1::command::Action;
use holdfast_api::{Client, v1};
use holdfast_statemachine::address::BadAddress;

use super::arguments::{ClientArguments, ReadOptions};
use super::list_view::{self, ListOptions, ListView};
use super::names::{Namespaced, PoolKind, parse_address, reference};
use super::proposal::propose_operation;
use super::queries::fetch_held_addresses;
use super::{explain, filters, output};
use crate::failure::Failure;

/// See `holdfast grant --help`.
#[derive(Args, Clone, Debug)]
#[command(args_conflicts_with_subcommands = true, subcommand_negates_reqs = true)]
pub struct GrantArgs {
    #[command(subcommand)]
    verb: Option<GrantVerb>,
    #[command(flatten)]
    new: NewGrant,
}

#[derive(Args, Clone, Debug)]
struct NewGrant {
    /// The owner: any name, such as that of a VM
    #[arg(required = true)]
    owner: Option<String>,
    /// The IPPool or ExternalIPPool to allocate from; repeat it to try several in order, or for
    /// dual stack
    #[arg(long = "pool", value_name = "POOL", required = true)]
    pools: Vec<String>,
    /// The kind of the pools; only needed to select an ExternalIPPool that has the same name as an
    /// IPPool
    #[arg(long, value_enum)]
    kind: Option<PoolKind>,
    /// Allocate this IP instead of one that the pool chooses; at most one per address family
    #[arg(long = "address", value_name = "ADDRESS", value_parser = parse_address)]
    addresses: Vec<IpAddr>,
    /// A UID that distinguishes this owner from an earlier one with the same name
    #[arg(long, default_value = "", hide_default_value = true)]
    uid: String,
}

#[derive(Clone, Debug, Subcommand)]
enum GrantVerb {
    /// List allocated IPs and their owners
    List {
        /// Only IPs from this pool
        #[arg(long)]
        pool: Option<String>,
        /// The pool's kind [default: both]
        #[arg(long, value_enum, requires = "pool")]
        kind: Option<PoolKind>,
        #[command(flatten)]
        holder: Holder,
        #[command(flatten)]
        options: ListOptions,
    },
    /// Show the owner and state of one IP
    Get {
        /// The IP address
        #[arg(value_parser = parse_address)]
        address: IpAddr,
        #[command(flatten)]
        reading: ReadOptions,
    },
    /// Release all IPs of a named owner
    Release(ReleaseArgs),
}

#[derive(Args, Clone, Debug)]
#[group(multiple = false)]
struct Holder {
    /// Only IPs of this named owner
    #[arg(long)]
    owner: Option<String>,
    /// Only IPs of this Pod (NAMESPACE/NAME)
    #[arg(long)]
    pod: Option<Namespaced>,
    /// Only IPs of this StatefulSet (NAMESPACE/NAME)
    #[arg(long)]
    reservation: Option<Namespaced>,
    /// Only IPs of this Egress
    #[arg(long)]
    egress: Option<String>,
}

/// See `holdfast release --help`.
#[derive(Args, Clone, Debug)]
pub struct ReleaseArgs {
    /// The owner
    owner: String,
    /// Release only if the owner has this UID
    #[arg(long, default_value = "", hide_default_value = true)]
    uid: String,
    /// Release only the allocation made at this revision
    #[arg(long)]
    revision: Option<u64>,
}

impl ListView for v1::HeldAddress {
    const HEADERS: &'static [&'static str] = &["ADDRESS", "POOL", "OWNER", "REVISION", "SINCE"];
    const DEFAULT_HEADERS: &'static [&'static str] = &["ADDRESS", "POOL", "OWNER"];

    fn id(&self) -> String {
        self.address.clone()
    }

    fn rows(&self) -> Vec<Vec<String>> {
        let holder = self
            .holder
            .as_ref()
            .map_or_default(|holder| holder.text.clone());
        vec![vec![
            self.address.clone(),
            self.pool.clone(),
            holder,
            self.revision.to_string(),
            self.since.clone(),
        ]]
    }
}

/// Runs the subcommand.
pub async fn run(arguments: &ClientArguments, args: GrantArgs) -> Result<(), Failure> {
    match args.verb {
        None => create_grant(arguments, args.new).await,
        Some(GrantVerb::List {
            pool,
            kind,
            holder,
            options,
        }) => {
            let of: Vec<v1::Reference> = [
                pool.map(|name| PoolKind::reference(kind, name)),
                holder.owner.map(|name| reference("Owner", name)),
                holder.pod.map(|name| name.into_reference("Pod")),
                holder
                    .reservation
                    .map(|name| name.into_reference("StatefulSet")),
                holder.egress.map(|name| reference("Egress", name)),
            ]
            .into_iter()
            .flatten()
            .collect();
            let fetch = async |client: &Client| {
                filters::check_filters_if_empty(
                    client,
                    &of,
                    options,
                    fetch_held_addresses(client, &of, options.reading).await,
                )
                .await
            };
            list_view::fetch_and_print(arguments, options, fetch).await
        }
        Some(GrantVerb::Get { address, reading }) => {
            explain::fetch_and_print(arguments, &address.to_string(), "Address", None, reading)
                .await
        }
        Some(GrantVerb::Release(args)) => run_release(arguments, args).await,
    }
}

async fn create_grant(arguments: &ClientArguments, new: NewGrant) -> Result<(), Failure> {
    let owner = v1::Owner {
        name: new.owner.unwrap_or_default(),
        uid: new.uid,
        ..v1::Owner::default()
    };
    if parse_address(&owner.name).is_ok() && new.addresses.is_empty() {
        output::eprint_line(format_args!(
            "warning: {} is the owner's name; --address asks for a specific IP",
            owner.name
        ));
    }
    let grant = v1::Grant {
        owner: Some(owner),
        kind: new.kind.map_or("", PoolKind::name).to_owned(),
        pools: new.pools,
        addresses: new.addresses.iter().map(ToString::to_string).collect(),
    };
    propose_operation(arguments, Action::Grant(grant)).await
}

/// Runs `release`.
pub async fn run_release(arguments: &ClientArguments, args: ReleaseArgs) -> Result<(), Failure> {
    if parse_address(&args.owner) != Err(BadAddress::NoAddress) {
        reject_ip_as_owner(&arguments.client().await?, &args.owner).await?;
    }
    let owner = Some(reference("Owner", args.owner));
    propose_operation(
        arguments,
        Action::ReleaseGrant(v1::ReleaseGrant {
            owner,
            uid: args.uid,
            revision: args.revision,
        }),
    )
    .await
}

/// Releasing an owner that holds nothing succeeds, so `release 10.0.0.5` would look as if it had
/// freed that IP.
async fn reject_ip_as_owner(client: &Client, name: &str) -> Result<(), Failure> {
    let held = async |kind| {
        fetch_held_addresses(client, &[reference(kind, name)], ReadOptions::default())
            .await
            .map(|(_, held)| held)
    };
    if !held("Owner").await?.is_empty() {
        return Ok(());
    }
    let holder = held("Address").await?.pop().and_then(|held| held.holder);
    let state = holder.map_or_else(
        || "it is not allocated".to_owned(),
        |holder| format!("it is allocated to {}", holder.text),
    );
    Err(Failure::Usage(format!(
        "release takes an owner, but {name} is an IP, and {state}: use `holdfast release OWNER`, or `holdfast \
         reservation release NAMESPACE/NAME` for what a StatefulSet retains"
    )))
}
