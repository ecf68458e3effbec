//! `holdfast set-aside`.

use std::net::IpAddr;

use clap::builder::{PossibleValue, PossibleValuesParser};
use clap::{Args, Subcommand};
use holdfast_api::v1::command::Action;
use holdfast_api::{Client, ClientError, v1};
use holdfast_statemachine::set_aside::{ADDRESSES_MAX, SetAsideReason};

use super::arguments::{ClientArguments, ReadOptions};
use super::list_view::{self, Fetched, ListOptions, ListView};
use super::names::{Namespaced, PoolKind, parse_address, reference};
use super::output;
use super::proposal::Target;
use crate::failure::Failure;

/// See `holdfast set-aside --help`.
#[derive(Clone, Debug, Subcommand)]
pub enum SetAsideVerb {
    /// List the IPs that wait for an absent owner
    #[command(after_long_help = "\
OTHERS-GET-IT is `never`, or `last` if another owner gets the IP when its pool has no other free one.
An IP in quarantine can go to other owners in its Namespace.
IPs that are in use have no end and cannot be freed, so only --reason in-use lists them.")]
    List {
        #[command(flatten)]
        filter: Filter,
        #[command(flatten)]
        options: ListOptions,
    },
    /// Free such IPs for any owner
    #[command(after_help = "\
Examples:
  holdfast set-aside release 10.2.2.40 10.2.2.41
  holdfast set-aside release --all --reservation shop/kafka
  holdfast set-aside release --all --reason restore
  holdfast set-aside release --all --dry-run")]
    Release(ReleaseArgs),
}

#[derive(Args, Clone, Debug)]
pub struct Filter {
    /// Only IPs of this pool
    #[arg(long)]
    pool: Option<String>,
    /// Only IPs of this StatefulSet (NAMESPACE/NAME)
    #[arg(long)]
    reservation: Option<Namespaced>,
    /// Only IPs of this Pod or identity (NAMESPACE/NAME)
    #[arg(long)]
    pod: Option<Namespaced>,
    /// Only IPs of this Egress
    #[arg(long)]
    egress: Option<String>,
    /// Only IPs that are set aside for this reason
    #[arg(long, value_parser = list_reasons())]
    reason: Option<String>,
}

#[derive(Args, Clone, Debug)]
pub struct ReleaseArgs {
    /// The IPs to free
    #[arg(value_name = "ADDRESS", value_parser = parse_address, required_unless_present = "all")]
    addresses: Vec<IpAddr>,
    /// Free every IP that `set-aside list` shows with the same filters
    #[arg(long, conflicts_with = "addresses")]
    all: bool,
    #[command(flatten)]
    filter: Filter,
    /// Print what would be freed, and change nothing
    #[arg(long)]
    dry_run: bool,
}

fn list_reasons() -> PossibleValuesParser {
    SetAsideReason::ALL
        .iter()
        .map(|reason| PossibleValue::new(reason.name()).help(reason.describe()))
        .into()
}

impl Filter {
    fn into_references(self) -> Vec<v1::Reference> {
        let all = [
            self.pool.map(|name| PoolKind::reference(None, name)),
            self.reservation
                .map(|name| name.into_reference("StatefulSet")),
            self.pod.map(|name| name.into_reference("Pod")),
            self.egress.map(|name| reference("Egress", name)),
            self.reason.map(|name| reference("Reason", name)),
        ];
        all.into_iter().flatten().collect()
    }
}

impl ListView for v1::SetAsideAddress {
    const HEADERS: &'static [&'static str] = &[
        "ADDRESS",
        "POOL",
        "OWNER",
        "OTHERS-GET-IT",
        "UNTIL",
        "REASON",
    ];
    const DEFAULT_HEADERS: &'static [&'static str] =
        &["ADDRESS", "OWNER", "OTHERS-GET-IT", "UNTIL", "REASON"];

    fn id(&self) -> String {
        self.address.clone()
    }

    fn rows(&self) -> Vec<Vec<String>> {
        let owner = self
            .owner
            .as_ref()
            .map_or_default(|owner| owner.text.clone());
        let others_get_it = if self.strict { "never" } else { "last" };
        vec![vec![
            self.address.clone(),
            self.pool.clone(),
            owner,
            others_get_it.to_owned(),
            self.until.clone(),
            self.reason.clone(),
        ]]
    }
}

pub async fn fetch(
    client: &Client,
    of: &[v1::Reference],
    reading: ReadOptions,
) -> Fetched<v1::SetAsideAddress> {
    let page = async |read| {
        let answer = client
            .list_set_aside(v1::ListSetAsideRequest {
                read,
                of: of.to_vec(),
            })
            .await?;
        Ok((answer.header, answer.items, answer.next_page_token))
    };
    reading.fetch_all_pages(page).await
}

/// Runs the subcommand.
pub async fn run(arguments: &ClientArguments, verb: SetAsideVerb) -> Result<(), Failure> {
    match verb {
        SetAsideVerb::List { filter, options } => {
            let of = filter.into_references();
            list_view::fetch_and_print(arguments, options, async |client| {
                fetch(client, &of, options.reading).await
            })
            .await
        }
        SetAsideVerb::Release(args) => release_addresses(arguments, args).await,
    }
}

/// Frees nothing if one of the named IPs is not set aside, because the ledger would skip it
/// silently.
async fn release_addresses(arguments: &ClientArguments, args: ReleaseArgs) -> Result<(), Failure> {
    let client = arguments.client().await?;
    let (_, listed) = fetch(
        &client,
        &args.filter.into_references(),
        ReadOptions::default(),
    )
    .await?;
    let listed: Vec<String> = listed.into_iter().map(|it| it.address).collect();

    let named: Vec<String> = args.addresses.iter().map(ToString::to_string).collect();
    if let Some(other) = named.iter().find(|address| !listed.contains(address)) {
        return Err(ClientError::NotFound {
            kind: "set-aside IP".to_owned(),
            name: other.clone(),
        }
        .into());
    }
    let addresses = if args.all { listed } else { named };
    if addresses.is_empty() {
        output::eprint_line("none found");
    }

    let mut target = Target::new(client, args.dry_run).await?;
    let mut results = Vec::new();
    for part in addresses.chunks(ADDRESSES_MAX) {
        results.extend(
            target
                .propose(Action::ReleaseSetAside(v1::ReleaseSetAside {
                    addresses: part.to_vec(),
                }))
                .await?,
        );
    }
    target.print_outcome(arguments.output, &results, |result| result.text.clone())
}
