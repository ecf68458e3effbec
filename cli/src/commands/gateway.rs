//! Joins the ledger's lists with the Egress gateway's live state, which only the leader has.

use std::time::Duration;

use holdfast_api::{Client, v1};

use super::arguments::{ClientArguments, ReadOptions};
use super::list_view::{self, Fetched, ListOptions, ListView};
use super::output;
use crate::failure::Failure;

/// The polling interval of `--watch` for lists with live state.
pub const REFRESH: Duration = Duration::from_secs(1);
/// The cell text if the leader has not reported a value.
pub const UNKNOWN: &str = "unknown";
/// The timeout for reaching the leader. It may not be among the endpoints, and the ledger's
/// response is already there.
const LEADER_TIMEOUT: Duration = Duration::from_secs(5);
/// The timeout after a stale read, which must work without a leader.
const STALE_LEADER_TIMEOUT: Duration = Duration::from_secs(1);

/// A list item for which the gateway has live state.
pub trait Describable: ListView + Sized {
    /// The item joined with its live state.
    type Described: ListView;

    fn join_live_state(items: Vec<Self>, description: v1::DescribeResponse)
    -> Vec<Self::Described>;
}

/// A client with a short timeout, for optional calls that only the leader serves.
pub fn leader_client(arguments: &ClientArguments, client: &Client, reading: ReadOptions) -> Client {
    client
        .clone()
        .with_timeout(arguments.timeout.min(if reading.stale {
            STALE_LEADER_TIMEOUT
        } else {
            LEADER_TIMEOUT
        }))
}

/// `None` if the gateway is off, or if its state is unavailable.
pub async fn fetch_live_state(
    arguments: &ClientArguments,
    client: &Client,
    reading: ReadOptions,
) -> Option<v1::DescribeResponse> {
    match leader_client(arguments, client, reading)
        .describe(v1::DescribeRequest {})
        .await
    {
        Ok(description) => description.enabled.then_some(description),
        Err(error) => {
            output::eprint_line(format_args!(
                "no live gateway state from the leader; showing assignments only: {error}"
            ));
            None
        }
    }
}

/// See [`list_view::print_item`].
pub async fn print_item<T: Describable>(
    arguments: &ClientArguments,
    reading: ReadOptions,
    what: (&str, &str),
    fetch: impl AsyncFn(&Client) -> Fetched<T>,
) -> Result<(), Failure> {
    let client = arguments.client().await?;
    let (header, items) = fetch(&client).await?;
    match fetch_live_state(arguments, &client, reading).await {
        Some(description) => list_view::print_item(
            arguments,
            reading,
            what,
            (header, T::join_live_state(items, description)),
        ),
        None => list_view::print_item(arguments, reading, what, (header, items)),
    }
}

/// See [`list_view::fetch_and_print`]. The first response determines the columns.
pub async fn print_list<T: Describable>(
    arguments: &ClientArguments,
    options: ListOptions,
    fetch: impl AsyncFn(&Client) -> Fetched<T>,
) -> Result<(), Failure> {
    let client = arguments.client().await?;
    let (header, items) = fetch(&client).await?;
    let Some(description) = fetch_live_state(arguments, &client, options.reading).await else {
        return list_view::print_and_watch(arguments, options, &client, (header, items), fetch)
            .await;
    };
    let again = async |client: &Client| -> Fetched<T::Described> {
        let (header, items) = fetch(client).await?;
        let description = fetch_live_state(arguments, client, options.reading)
            .await
            .unwrap_or_default();
        Ok((header, T::join_live_state(items, description)))
    };
    list_view::print_and_watch(
        arguments,
        options,
        &client,
        (header, T::join_live_state(items, description)),
        again,
    )
    .await
}
