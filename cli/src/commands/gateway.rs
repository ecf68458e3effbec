//! Joins the ledger's lists with the Egress gateway's live state, which only the leader has.

use std::time::Duration;

use holdfast_api::{Client, ClientError, v1};
use tonic::Code;

use super::arguments::{ClientArguments, Reading};
use super::list_view::{self, Fetched, ListOptions, ListView};
use super::output;
use crate::failure::Failure;

/// The time between two readings of such a list with `--watch`.
pub const REFRESH: Duration = Duration::from_secs(1);
/// The cell of something about which the leader has said nothing.
pub const UNKNOWN: &str = "unknown";
/// How long the leader is looked for. It may be none of the endpoints, and the ledger's answer is there already.
const PATIENCE: Duration = Duration::from_secs(5);
/// The same after a stale read, which is meant to work without a leader.
const PATIENCE_IF_STALE: Duration = Duration::from_secs(1);

/// An item of the ledger of which the gateway knows more.
pub trait Describable: ListView + Sized {
    /// The item together with that.
    type Described: ListView;

    /// Gives each item its part of the leader's description.
    fn join(items: Vec<Self>, description: v1::DescribeResponse) -> Vec<Self::Described>;
}

/// A client for calls that only the leader answers, and without which there is still an answer to print.
pub fn leader_client(arguments: &ClientArguments, client: &Client, reading: Reading) -> Client {
    client.clone().with_timeout(arguments.timeout.min(if reading.stale { PATIENCE_IF_STALE } else { PATIENCE }))
}

/// `None` if the gateway is off, or if its state is unavailable.
pub async fn describe(arguments: &ClientArguments, client: &Client, reading: Reading) -> Option<v1::DescribeResponse> {
    match leader_client(arguments, client, reading).describe(v1::DescribeRequest {}).await {
        Ok(description) => description.enabled.then_some(description),
        Err(ClientError::Other { code: Code::Unimplemented, .. }) => None,
        Err(error) => {
            output::remark(format_args!("no live gateway state from the leader; showing assignments only: {error}"));
            None
        }
    }
}

/// See [`list_view::get`].
pub async fn get<T: Describable>(
    arguments: &ClientArguments,
    reading: Reading,
    what: (&str, &str),
    fetch: impl AsyncFn(&Client) -> Fetched<T>,
) -> Result<(), Failure> {
    let client = arguments.client().await?;
    let (header, items) = fetch(&client).await?;
    match describe(arguments, &client, reading).await {
        Some(description) => list_view::get(arguments, reading, what, (header, T::join(items, description))),
        None => list_view::get(arguments, reading, what, (header, items)),
    }
}

/// See [`list_view::list`]. The first reading settles the columns.
pub async fn list<T: Describable>(
    arguments: &ClientArguments,
    options: ListOptions,
    fetch: impl AsyncFn(&Client) -> Fetched<T>,
) -> Result<(), Failure> {
    let client = arguments.client().await?;
    let (header, items) = fetch(&client).await?;
    let Some(description) = describe(arguments, &client, options.reading).await else {
        return list_view::show(arguments, options, &client, (header, items), fetch).await;
    };
    let again = async |client: &Client| -> Fetched<T::Described> {
        let (header, items) = fetch(client).await?;
        let description = describe(arguments, client, options.reading).await.unwrap_or_default();
        Ok((header, T::join(items, description)))
    };
    list_view::show(arguments, options, &client, (header, T::join(items, description)), again).await
}
