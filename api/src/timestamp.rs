//! RFC 3339 timestamps for API messages.

use jiff::Timestamp;

/// Milliseconds since the Unix epoch in RFC 3339, such as `2026-01-02T03:04:05.678Z`.
pub fn timestamp(millis: u64) -> String {
    let at = i64::try_from(millis)
        .ok()
        .and_then(|at| Timestamp::from_millisecond(at).ok())
        .unwrap_or(Timestamp::MAX);
    at.strftime("%Y-%m-%dT%H:%M:%S.%3fZ").to_string()
}
