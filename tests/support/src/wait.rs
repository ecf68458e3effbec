//! Polls until a condition holds.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::time::{Duration, Instant};

/// How long a test waits for anything. Only a failing test waits this long.
const PATIENCE: Duration = Duration::from_mins(1);
/// How often a test checks a condition that no event announces.
const LOOK: Duration = Duration::from_millis(10);

/// Checks again and again until there is a result. Panics after a minute.
pub async fn eventually<T>(what: &str, look: impl AsyncFnMut() -> Option<T>) -> T {
    eventually_within(PATIENCE, LOOK, what, look).await
}

/// The same with another patience, and another pause between two looks.
pub async fn eventually_within<T>(
    patience: Duration,
    pause: Duration,
    what: &str,
    mut look: impl AsyncFnMut() -> Option<T>,
) -> T {
    let deadline = Instant::now() + patience;
    loop {
        if let Some(found) = look().await {
            return found;
        }
        assert!(Instant::now() < deadline, "not within {patience:?}: {what}");
        tokio::time::sleep(pause).await;
    }
}

/// The whole answer of an HTTP server, headers included.
#[track_caller]
pub fn http_get(at: &str, path: &str) -> String {
    let mut stream = TcpStream::connect(at).expect("listens");
    write!(
        stream,
        "GET {path} HTTP/1.1\r\nHost: {at}\r\nConnection: close\r\n\r\n"
    )
    .expect("is read");
    let mut answer = String::new();
    stream.read_to_string(&mut answer).expect("answers");
    answer
}

/// Asks an HTTP server until its answer has all of these texts.
#[track_caller]
pub fn http_until(at: &str, path: &str, texts: &[&str]) {
    let deadline = Instant::now() + PATIENCE;
    loop {
        let answer = http_get(at, path);
        if texts.iter().all(|text| answer.contains(text)) {
            return;
        }
        assert!(
            Instant::now() < deadline,
            "{path} does not come to have {texts:?}: {answer}"
        );
        std::thread::sleep(Duration::from_millis(50));
    }
}
