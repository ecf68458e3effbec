//! DNS lookups whose failures say so.
//!
//! The system's resolver cannot be cancelled, and waits longer than most callers. So a caller that has
//! timed out can ask whether the lookup was the cause.

use std::io;
use std::net::{SocketAddr, ToSocketAddrs};
use std::time::{Duration, Instant};

use parking_lot::Mutex;

/// A working resolver answers much sooner.
const HANGING_AFTER: Duration = Duration::from_millis(250);

/// The lookups that this process is running, each with its start.
static RUNNING: Mutex<Vec<(String, Instant)>> = Mutex::new(Vec::new());

/// Whether a lookup of `host:port` is waiting for an answer.
#[must_use]
pub fn is_lookup_hanging(address: &str) -> bool {
    let running = RUNNING.lock();
    running
        .iter()
        .any(|(name, began)| name == address && began.elapsed() >= HANGING_AFTER)
}

pub(super) async fn resolve(address: &str) -> io::Result<Vec<SocketAddr>> {
    resolve_with(address, |name| Ok(name.to_socket_addrs()?.collect())).await
}

async fn resolve_with(
    address: &str,
    resolver: impl FnOnce(&str) -> io::Result<Vec<SocketAddr>> + Send + 'static,
) -> io::Result<Vec<SocketAddr>> {
    if let Ok(literal) = address.parse() {
        return Ok(vec![literal]);
    }

    let lookup = (address.to_owned(), Instant::now());
    let found = tokio::task::spawn_blocking(move || {
        RUNNING.lock().push(lookup.clone());
        let found = resolver(&lookup.0);
        RUNNING.lock().retain(|other| *other != lookup);
        found
    });
    found.await?.map_err(|error| {
        io::Error::new(
            error.kind(),
            format!("the DNS lookup of {address} failed: {error}"),
        )
    })
}

#[tokio::test]
async fn a_lookup_that_outlasts_its_caller_is_reported_until_it_ends() {
    let address = "hanging.invalid:1";
    let (answer, awaited) = std::sync::mpsc::channel();
    let mut lookup = std::pin::pin!(resolve_with(address, move |_| awaited.recv().unwrap()));

    assert!(
        tokio::time::timeout(HANGING_AFTER, &mut lookup)
            .await
            .is_err()
    );
    assert!(is_lookup_hanging(address) && !is_lookup_hanging("other.invalid:1"));

    answer.send(Err(io::Error::other("SERVFAIL"))).unwrap();
    let error = lookup.await.unwrap_err().to_string();
    assert_eq!(
        error,
        "the DNS lookup of hanging.invalid:1 failed: SERVFAIL"
    );
    assert!(!is_lookup_hanging(address));
}
