//! Keeps the rest of a list of floating IPs for its next page.
//!
//! No index has the list's order, so building any page costs as much as building all.

use std::collections::VecDeque;
use std::time::Duration;

use holdfast_api::v1::{FloatingIpStatus, ListFloatingIpsRequest};
use holdfast_statemachine::Revision;
use parking_lot::Mutex;
use tokio::time::Instant;

use super::lists::Page;
use super::page::PageRequest;

/// The leader's verdicts change without a revision, so rows are reused only for this long.
const AGE_MAX: Duration = Duration::from_secs(2);

/// The rows of a list that no page has had yet.
pub struct RemainingRows {
    /// Each with its page token.
    rows: VecDeque<(String, FloatingIpStatus)>,
    /// The ledger's revision before they were built.
    revision: Revision,
    built: Instant,
}

impl RemainingRows {
    pub fn new(rows: VecDeque<(String, FloatingIpStatus)>, revision: Revision) -> RemainingRows {
        RemainingRows {
            rows,
            revision,
            built: Instant::now(),
        }
    }
}

/// The request for the next page of the latest unfinished list, and that list's rows. Only one list
/// is kept, so that clients cannot fill the memory.
#[derive(Default)]
pub struct FloatingPages(Mutex<Option<(ListFloatingIpsRequest, RemainingRows)>>);

impl FloatingPages {
    /// The rows for this request, if it continues the kept list and those are still current.
    pub fn take_rows(
        &self,
        request: &ListFloatingIpsRequest,
        revision: Revision,
    ) -> Option<RemainingRows> {
        let (_, remaining) = self.0.lock().take_if(|(next, _)| next == request)?;
        let is_current = remaining.revision == revision && remaining.built.elapsed() < AGE_MAX;
        is_current.then_some(remaining)
    }

    /// Returns the request's page, and keeps the other rows.
    pub fn split_page(
        &self,
        mut request: ListFloatingIpsRequest,
        page: &PageRequest,
        mut remaining: RemainingRows,
    ) -> Page<FloatingIpStatus> {
        let (items, token) = page.fill_page(remaining.rows.iter().cloned());
        if !token.is_empty() {
            remaining.rows.drain(..items.len());
            request
                .read
                .get_or_insert_default()
                .page_token
                .clone_from(&token);
            *self.0.lock() = Some((request, remaining));
        }
        (items, token)
    }
}

#[tokio::test(start_paused = true)]
async fn the_next_page_reuses_the_rows_unless_its_filter_or_revision_differs_or_they_are_old() {
    let page = PageRequest {
        size: 2,
        after: String::new(),
    };
    let read_first_page = || {
        let row = |pod: &str| {
            (
                pod.to_owned(),
                FloatingIpStatus {
                    pod: pod.to_owned(),
                    ..FloatingIpStatus::default()
                },
            )
        };
        let rows = RemainingRows::new(["a", "b", "c"].map(row).into(), 7);
        let pages = FloatingPages::default();
        let mut next = ListFloatingIpsRequest::default();
        (_, next.read.get_or_insert_default().page_token) =
            pages.split_page(next.clone(), &page, rows);
        (pages, next)
    };

    let (pages, next) = read_first_page();
    let filtered = ListFloatingIpsRequest {
        namespace: "shop".to_owned(),
        ..next.clone()
    };
    assert!(pages.take_rows(&filtered, 7).is_none());
    let rows = pages.take_rows(&next, 7).expect("they are kept");
    let (items, token) = pages.split_page(next, &page, rows);
    assert_eq!((items.len(), &*items[0].pod, &*token), (1, "c", ""));
    assert!(pages.0.lock().is_none());

    let (pages, next) = read_first_page();
    assert!(pages.take_rows(&next, 8).is_none());

    let (pages, next) = read_first_page();
    tokio::time::advance(AGE_MAX).await;
    assert!(pages.take_rows(&next, 7).is_none());
}
