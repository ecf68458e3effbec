//! Joins the ledger's lists with the Egress gateway's live state, which only the leader has.

use std::time::Duration;

use holdfast_api::{Client, ClientError, v1};
use tonic::Code;

use super::arguments::{ClientArguments, Reading};
use super::list_view::{self, Fetched, ListOptions, ListView};
use super::output;
use crate::failure::Failure;

/// The polling interval of `--watch` for lists with live state.
pub const REFRESH: Duration = Duration::from_secs(1);
/// The cell text if the leader has not reported a value.
pub const UNKNOWN: &str = "unknown";
/// The timeout for reaching the leader. It may not be among the endpoints, and the ledger's response is already there.
const PATIENCE: Duration = Duration::from_secs(5);
/// The timeout after a stale read, which must work without a leader.
const PATIENCE_IF_STALE: Duration = Duration::from_secs(1);

/// A list item for which the gateway has live state.
pub trait Describable: ListView + Sized {
    /// The item joined with its live state.
    type Described: ListView;

    fn join(items: Vec<Self>, description: v1::DescribeResponse) -> Vec<Self::Described>;
}

/// A client with a short timeout, for optional calls that only the leader serves.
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

/// See [`list_view::print_item`].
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

/// See [`list_view::fetch_and_print`]. The first response determines the columns.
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
