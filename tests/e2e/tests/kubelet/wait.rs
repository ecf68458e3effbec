//! Waits for the cluster to converge.

use std::time::Duration;

use holdfast_test_support::eventually_within;

/// Checks again and again until there is a result. The kubelet tries again after 10 to 15 s, some
/// cases take several tries, and a Node may have to boot first.
pub async fn eventually<T>(what: &str, look: impl AsyncFnMut() -> Option<T>) -> T {
    eventually_within(
        Duration::from_mins(3),
        Duration::from_millis(500),
        what,
        look,
    )
    .await
}
