//! The deadline of an RPC.

use std::time::{Duration, Instant};

use tonic::metadata::MetadataMap;

/// The timeout of an RPC without a deadline.
pub const DEFAULT_TIMEOUT: Duration = Duration::from_secs(10);
/// The longest timeout, because a waiting RPC holds memory.
pub const TIMEOUT_MAX: Duration = Duration::from_mins(1);
/// The server times out up to this much earlier than the client, so that its error still arrives.
const MARGIN: Duration = Duration::from_millis(50);

/// The deadline of an RPC. An invalid `grpc-timeout` is ignored.
pub fn request_deadline(metadata: &MetadataMap) -> Instant {
    let asked = metadata
        .get("grpc-timeout")
        .and_then(|value| value.to_str().ok())
        .and_then(parse_grpc_timeout);
    let timeout = asked.unwrap_or(DEFAULT_TIMEOUT).min(TIMEOUT_MAX);
    Instant::now() + timeout.saturating_sub((timeout / 10).min(MARGIN))
}

/// Parses a `grpc-timeout`: one to eight digits and a unit.
fn parse_grpc_timeout(text: &str) -> Option<Duration> {
    let (digits, unit) = text.split_at_checked(text.len().checked_sub(1)?)?;
    if digits.is_empty() || digits.len() > 8 || !digits.bytes().all(|byte| byte.is_ascii_digit()) {
        return None;
    }
    let number: u64 = digits.parse().ok()?;
    Some(match unit {
        "H" => Duration::from_secs(number * 3_600),
        "M" => Duration::from_secs(number * 60),
        "S" => Duration::from_secs(number),
        "m" => Duration::from_millis(number),
        "u" => Duration::from_micros(number),
        "n" => Duration::from_nanos(number),
        _ => return None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn timeouts_are_digits_and_a_unit() {
        assert_eq!(parse_grpc_timeout("2S"), Some(Duration::from_secs(2)));
        assert_eq!(
            parse_grpc_timeout("99999999H"),
            Some(Duration::from_hours(99_999_999))
        );
        assert_eq!(parse_grpc_timeout("250m"), Some(Duration::from_millis(250)));
        assert_eq!(parse_grpc_timeout("7u"), Some(Duration::from_micros(7)));
        for refused in ["", "S", "1", "1s", "-1S", "123456789S", "1.5S", "1ä"] {
            assert_eq!(parse_grpc_timeout(refused), None, "{refused}");
        }
    }
}
