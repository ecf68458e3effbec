//! Distinguishes a filter that matches nothing from one that is misspelt.

use std::sync::Once;

use holdfast_api::{Client, ClientError, v1};

use super::arguments::ReadOptions;
use super::list_view::{Fetched, ListOptions};
use super::output::eprint_line;
use super::queries::fetch_explanations;

/// The first pool or Node among these filters that the ledger does not have.
///
/// Holders are not checked, because an empty list is how a script learns that one is gone. A caller
/// without permission, such as a Node, gets `None`.
pub async fn find_unknown_filter(
    client: &Client,
    of: &[v1::Reference],
    reading: ReadOptions,
) -> Option<ClientError> {
    for filter in of
        .iter()
        .filter(|it| !it.name.is_empty() && (it.kind.ends_with("Pool") || it.kind == "Node"))
    {
        let answer = fetch_explanations(client, &filter.name, &filter.kind, reading).await;
        if let Err(unknown @ ClientError::NotFound { .. }) = answer {
            return Some(unknown);
        }
    }
    None
}

/// Fails if a list is empty because a filter names nothing. With `--watch` it only warns, as the
/// object may yet come.
pub async fn check_filters_if_empty<T>(
    client: &Client,
    of: &[v1::Reference],
    options: ListOptions,
    list: Fetched<T>,
) -> Fetched<T> {
    static WARNED: Once = Once::new();
    if list.as_ref().is_ok_and(|(_, items)| items.is_empty())
        && !WARNED.is_completed()
        && let Some(unknown) = find_unknown_filter(client, of, options.reading).await
    {
        if !options.watch {
            return Err(unknown);
        }
        WARNED.call_once(|| eprint_line(format_args!("warning: {unknown}")));
    }
    list
}
