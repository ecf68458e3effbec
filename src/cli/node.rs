//! `holdfast node`.

use clap::Subcommand;
use holdfast::wire::words::short_id;
use holdfast_api::v1::command::Action;
use holdfast_api::{Client, v1};

use super::arguments::{ClientArguments, Reading};
use super::list_view::{self, Fetched, ListOptions, ListView};
use super::proposal::operate;
use super::table::Table;
use crate::failure::Failure;

/// See `holdfast node --help`.
#[derive(Clone, Debug, Subcommand)]
pub enum NodeVerb {
    /// List Nodes, with how many Egress addresses each carries and may carry, and whether it has an agent
    List {
        #[command(flatten)]
        options: ListOptions,
    },
    /// Show one Node and what it carries
    Get {
        /// Its name
        name: String,
        #[command(flatten)]
        reading: Reading,
    },
    /// List the interfaces of Pods on a Node that have addresses
    Attachments {
        /// Its name
        name: String,
        #[command(flatten)]
        options: ListOptions,
    },
    /// Say that nothing runs on a Node any more, because it is switched off or cut off
    #[command(after_help = "\
All attachments of the Node end, so Pods on other Nodes that wait for their addresses can start.
Addresses that were kept because Pods of this Node may still run are then free. Make sure first that
they cannot: a Pod that runs on would share its address with its next holder. The fence ends when the
Node is Ready again. Egress addresses are moved by holdfast drain.")]
    Fence {
        /// Its name
        name: String,
    },
}

impl ListView for v1::Node {
    const HEADERS: &'static [&'static str] = &["NODE", "STATE", "EGRESS-IPS", "CAPACITY", "AGENT", "SOURCE"];

    fn id(&self) -> String {
        self.name.clone()
    }

    fn lines(&self) -> Vec<Vec<String>> {
        let (carried, capacity) = (self.carried.to_string(), self.capacity.to_string());
        let agent = if self.agent { "yes" } else { "no" }.to_owned();
        vec![vec![self.name.clone(), self.state.clone(), carried, capacity, agent, self.source.clone()]]
    }

    fn details(&self) -> Option<Table> {
        let mut table = Table::new(&["IP", "EGRESS", "PINNED", "EPOCH"]);
        for it in &self.addresses {
            let egress = it.holder.as_ref().map(|holder| holder.name.clone()).unwrap_or_default();
            let pinned = if it.pinned { "yes" } else { "no" }.to_owned();
            table.push(vec![it.address.clone(), egress, pinned, it.epoch.unwrap_or_default().to_string()]);
        }
        Some(table)
    }
}

impl ListView for v1::Attachment {
    const HEADERS: &'static [&'static str] = &["POD", "INTERFACE", "ADDRESSES", "NETWORK", "CONTAINER", "SINCE"];

    fn id(&self) -> String {
        format!("{}/{}", self.container, self.interface)
    }

    fn lines(&self) -> Vec<Vec<String>> {
        let (addresses, container) = (self.addresses.join(","), short_id(&self.container));
        vec![vec![
            self.pod.clone(),
            self.interface.clone(),
            addresses,
            self.network.clone(),
            container,
            self.since.clone(),
        ]]
    }
}

/// The attachments of a Node, by Pod.
async fn attachments(client: &Client, node: &str, reading: Reading) -> Fetched<v1::Attachment> {
    let page = async |read| {
        let answer = client.list_attachments(v1::ListAttachmentsRequest { read, node: node.to_owned() }).await?;
        Ok((answer.header, answer.attachments, answer.next_page_token))
    };
    let (header, mut items) = reading.pages(page).await?;
    items.sort_by(|one, other| (&one.pod, &one.since).cmp(&(&other.pod, &other.since)));
    Ok((header, items))
}

/// All Nodes, or one with what it carries.
pub async fn fetch(client: &Client, name: &str, reading: Reading) -> Fetched<v1::Node> {
    let page = async |read| {
        let answer = client.list_nodes(v1::ListNodesRequest { read, name: name.to_owned() }).await?;
        Ok((answer.header, answer.items, answer.next_page_token))
    };
    reading.pages(page).await
}

/// Runs the verb.
pub async fn run(arguments: &ClientArguments, verb: NodeVerb) -> Result<(), Failure> {
    match verb {
        NodeVerb::List { options } => {
            list_view::list(arguments, options, async |client| fetch(client, "", options.reading).await).await
        }
        NodeVerb::Get { name, reading } => {
            let found = fetch(&arguments.client().await?, &name, reading).await?;
            list_view::get(arguments, reading, ("Node", &name), found)
        }
        NodeVerb::Attachments { name, options } => {
            list_view::list(arguments, options, async |client| attachments(client, &name, options.reading).await).await
        }
        NodeVerb::Fence { name } => operate(arguments, Action::Fence(v1::Fence { node: name })).await,
    }
}
