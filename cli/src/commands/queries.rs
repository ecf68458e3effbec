//! The reads of the ledger that several subcommands share.

use holdfast_api::{Client, ClientError, v1};

use super::arguments::ReadOptions;
use super::list_view::Fetched;
use super::names::PoolKind;

/// Fetches the explanations of all objects with this name. An empty `kind` matches every kind.
pub async fn fetch_explanations(
    client: &Client,
    what: &str,
    kind: &str,
    reading: ReadOptions,
) -> Result<v1::ExplainResponse, ClientError> {
    let what = what.to_owned();
    let kind = kind.to_owned();
    client
        .explain(v1::ExplainRequest {
            read: Some(reading.to_message()),
            what,
            kind,
        })
        .await
}

/// All pools, or those of one kind, or of one name.
pub async fn fetch_pools(
    client: &Client,
    kind: Option<PoolKind>,
    name: &str,
    reading: ReadOptions,
) -> Fetched<v1::Pool> {
    let kind = kind.map_or("", PoolKind::name);
    let page = async |read| {
        let request = v1::ListPoolsRequest {
            read,
            kind: kind.to_owned(),
            name: name.to_owned(),
        };
        let answer = client.list_pools(request).await?;
        Ok((answer.header, answer.items, answer.next_page_token))
    };
    reading.fetch_all_pages(page).await
}

/// Lists the held addresses that match all of these filters, in ascending order.
pub async fn fetch_held_addresses(
    client: &Client,
    of: &[v1::Reference],
    reading: ReadOptions,
) -> Fetched<v1::HeldAddress> {
    let page = async |read| {
        let answer = client
            .list_addresses(v1::ListAddressesRequest {
                read,
                of: of.to_vec(),
            })
            .await?;
        Ok((answer.header, answer.items, answer.next_page_token))
    };
    reading.fetch_all_pages(page).await
}
