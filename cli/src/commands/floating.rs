//! `holdfast floating`, and the same rows for the other subcommands that show floating IPs.

use std::time::Duration;

use clap::Subcommand;
use holdfast_api::{Client, v1};
use holdfast_statemachine::owner_kind::ReservationOwner;
use serde_json::json;

use super::arguments::{ClientArguments, ReadOptions};
use super::filters;
use super::gateway::{self, Describable};
use super::list_view::{self, Fetched, ListOptions, ListView};
use super::names::reference;
use super::output::{self, Format, Json, ToJson};
use super::table::Table;
use crate::failure::Failure;

/// A replica builds the list again if the ledger changes between two pages, so the pages are as large
/// as it allows.
const PAGE_SIZE: u32 = 10_000;

/// See `holdfast floating --help`.
#[derive(Clone, Debug, Subcommand)]
pub enum FloatingVerb {
    /// List floating IPs with their Pods and Nodes, and why they do not work
    ///
    /// If the controller watches the Kubernetes API, only its leader knows whether an IP works, so
    /// the leader must be among the endpoints. If it does not respond within 5s (1s with --stale),
    /// only the ledger's assignments are shown. --watch polls every second.
    #[command(after_long_help = "\
States:
  Hosted       the Pod's Node confirms that it hosts the IP; REASON may warn of a firewall
  NotHosted    the Pod has the IP, but it does not work
  Waiting      the Pod asks for a floating IP, and has none
  Reserved     a StatefulSet keeps the IP for this Pod, and no scheduled Pod has it
  Assigned     the ledger has assigned the IP to the Pod's Node, and nothing more is known,
               as in `holdfast dev`")]
    List {
        /// Only Pods in this namespace
        #[arg(short, long, conflicts_with = "all_namespaces")]
        namespace: Option<String>,
        /// Only Pods on this Node
        #[arg(long)]
        node: Option<String>,
        /// Only IPs from this ExternalIPPool, and Pods that wait for one
        #[arg(long)]
        pool: Option<String>,
        #[command(flatten)]
        options: ListOptions,
    },
}

impl ListView for v1::FloatingIpStatus {
    const HEADERS: &'static [&'static str] = &["POD", "IP", "NODE", "POOL", "STATE", "REASON"];
    const REFRESH: Option<Duration> = Some(gateway::REFRESH);

    fn id(&self) -> String {
        let id = format!("{}/{} {}", self.namespace, self.pod, self.address);
        id.trim_end().to_owned()
    }

    fn rows(&self) -> Vec<Vec<String>> {
        vec![vec![
            format!("{}/{}", self.namespace, self.pod),
            self.address.clone(),
            self.node.clone(),
            self.pools.join(","),
            self.state.clone(),
            self.reason.clone(),
        ]]
    }
}

/// Whether a Pod lacks a floating IP that works.
pub fn is_failing(item: &v1::FloatingIpStatus) -> bool {
    ["NotHosted", "Waiting"].contains(&item.state.as_str())
}

/// Whether this is the name of a StatefulSet's reservation of floating IPs.
pub fn is_floating_reservation(name: &str) -> bool {
    matches!(
        ReservationOwner::parse(name),
        ReservationOwner::FloatingIps(_)
    )
}

/// An object that `get` shows, with its floating IPs.
pub struct WithFloatingIps<T> {
    pub item: T,
    pub ips: Vec<v1::FloatingIpStatus>,
}

impl<T: ToJson> ToJson for WithFloatingIps<T> {
    fn to_json(&self) -> Json {
        add_to_json(self.item.to_json(), &self.ips)
    }
}

impl<T: ListView> ListView for WithFloatingIps<T> {
    const HEADERS: &'static [&'static str] = T::HEADERS;
    const DEFAULT_HEADERS: &'static [&'static str] = T::DEFAULT_HEADERS;

    fn id(&self) -> String {
        self.item.id()
    }

    fn rows(&self) -> Vec<Vec<String>> {
        self.item.rows()
    }

    fn details(&self) -> Vec<Table> {
        let mut tables = self.item.details();
        if !self.ips.is_empty() {
            tables.push(list_view::build_table(&self.ips, Format::Table));
        }
        tables
    }
}

impl<T: Describable> Describable for WithFloatingIps<T> {
    type Described = WithFloatingIps<T::Described>;

    fn join_live_state(
        items: Vec<Self>,
        description: v1::DescribeResponse,
    ) -> Vec<Self::Described> {
        let parts = items.into_iter().map(|joined| (joined.item, joined.ips));
        let (items, ips): (Vec<_>, Vec<_>) = parts.unzip();
        let described = T::join_live_state(items, description).into_iter();
        described
            .zip(ips)
            .map(|(item, ips)| WithFloatingIps { item, ips })
            .collect()
    }
}

/// Adds the field `floatingIps` to an object that has any.
pub fn add_to_json(object: Json, ips: &[v1::FloatingIpStatus]) -> Json {
    if ips.is_empty() {
        return object;
    }

    let mut value = json!(object);
    value["floatingIps"] = json!(Json::from_messages(ips));
    Json::Joined(value)
}

/// The request for the rows that match all of these.
pub fn build_request(of: Vec<v1::Reference>) -> v1::ListFloatingIpsRequest {
    v1::ListFloatingIpsRequest {
        of,
        ..v1::ListFloatingIpsRequest::default()
    }
}

/// Lists the matching rows from all pages.
pub async fn fetch(
    client: &Client,
    request: &v1::ListFloatingIpsRequest,
    reading: ReadOptions,
) -> Fetched<v1::FloatingIpStatus> {
    let page = async |read: Option<v1::Read>| {
        let mut request = request.clone();
        request.read = read.map(|read| v1::Read {
            page_size: PAGE_SIZE,
            ..read
        });

        let answer = client.list_floating_ips(request).await?;
        Ok((answer.header, answer.items, answer.next_page_token))
    };

    reading.fetch_all_pages(page).await
}

/// Asks the leader, and falls back to the ledger's assignments if the leader is not among the
/// endpoints.
async fn fetch_from_leader_or_ledger(
    arguments: &ClientArguments,
    client: &Client,
    mut request: v1::ListFloatingIpsRequest,
    reading: ReadOptions,
) -> Fetched<v1::FloatingIpStatus> {
    // This read comes first, because it is the one that waits through an election.
    request.is_ledger_only = true;
    let assignments = fetch(client, &request, reading).await?;

    request.is_ledger_only = false;
    let leader = gateway::leader_client(arguments, client, reading);
    fetch(&leader, &request, reading).await.or_else(|error| {
        output::eprint_line(format_args!(
            "the leader did not say whether floating IPs work; showing assignments only: {error}"
        ));
        Ok(assignments)
    })
}

/// The rows of one object, for a subcommand that has its own answer even without them.
pub async fn fetch_for_object(
    arguments: &ClientArguments,
    client: &Client,
    object: v1::Reference,
    reading: ReadOptions,
) -> Vec<v1::FloatingIpStatus> {
    let request = build_request(vec![object]);
    match fetch_from_leader_or_ledger(arguments, client, request, reading).await {
        Ok((_, items)) => items,
        Err(error) => {
            output::eprint_line(format_args!("cannot list the floating IPs: {error}"));
            Vec::new()
        }
    }
}

/// Runs the subcommand.
pub async fn run(arguments: &ClientArguments, verb: FloatingVerb) -> Result<(), Failure> {
    let FloatingVerb::List {
        namespace,
        node,
        pool,
        options,
    } = verb;

    // As in the other lists, an empty filter matches everything.
    let of = [("Node", node), ("ExternalIPPool", pool)]
        .into_iter()
        .filter_map(|(kind, name)| Some(reference(kind, name.filter(|name| !name.is_empty())?)));
    let mut request = build_request(of.collect());
    request.namespace = namespace.unwrap_or_default();

    let fetch = async |client: &Client| {
        let fetched =
            fetch_from_leader_or_ledger(arguments, client, request.clone(), options.reading).await;
        filters::check_filters_if_empty(client, &request.of, options, fetched).await
    };
    list_view::fetch_and_print(arguments, options, fetch).await
}
