//! Request timeouts, and one-line messages for API errors.

use std::error::Error;
use std::fmt::{Display, Write};
use std::time::Duration;

/// The timeout of one request to the API server.
pub const REQUEST_TIMEOUT: Duration = Duration::from_secs(15);

/// The failure of a request. Its message includes all causes.
#[derive(Debug, thiserror::Error)]
pub enum RequestError {
    /// No response arrived in time.
    #[error("request timed out after {} s", REQUEST_TIMEOUT.as_secs())]
    Timeout,
    /// The API server returned an error, or is unreachable.
    #[error("{}", cause(.0))]
    Kube(#[from] kube::Error),
}

/// A [`RequestError`], with the object or the purpose of the request.
#[derive(Debug, thiserror::Error)]
#[error("{context}: {source}")]
pub struct FailedRequest {
    context: String,
    source: RequestError,
}

impl RequestError {
    /// The HTTP status code, if the API server has responded.
    pub fn status_code(&self) -> Option<u16> {
        if let RequestError::Kube(kube::Error::Api(status)) = self {
            Some(status.code)
        } else {
            None
        }
    }

    /// Adds the object or the purpose of the request.
    pub fn with_context(self, context: impl Display) -> FailedRequest {
        FailedRequest {
            context: context.to_string(),
            source: self,
        }
    }
}

/// The answer, or why there is none.
pub async fn with_timeout<T>(
    request: impl Future<Output = Result<T, kube::Error>>,
) -> Result<T, RequestError> {
    Ok(tokio::time::timeout(REQUEST_TIMEOUT, request)
        .await
        .map_err(|_| RequestError::Timeout)??)
}

/// Formats an error as one line: the API server's Status, or the transport error with all of its
/// sources.
pub fn cause(error: &kube::Error) -> String {
    if let kube::Error::Api(status) = error {
        return format!("{} {}: {}", status.code, status.reason, status.message);
    }
    let mut text = error.to_string();
    let mut source = error.source();
    while let Some(error) = source {
        let line = error.to_string();
        // Most errors end in the text of their source already.
        if !text.ends_with(&line) {
            let _ = write!(text, ": {line}");
        }
        source = error.source();
    }
    text
}

#[cfg(test)]
mod tests {
    use kube::core::Status;

    use super::*;

    #[derive(Debug, thiserror::Error)]
    #[error("client error (Connect)")]
    struct Connect(#[source] std::io::Error);

    #[test]
    fn a_failure_names_its_cause_once() {
        let refused = std::io::Error::other("connection refused");
        let error = kube::Error::Service(Connect(refused).into());
        assert_eq!(
            cause(&error),
            "ServiceError: client error (Connect): connection refused"
        );
        let status = Status {
            code: 403,
            reason: "Forbidden".into(),
            message: "no".into(),
            ..Status::default()
        };
        assert_eq!(
            cause(&kube::Error::Api(status.boxed())),
            "403 Forbidden: no"
        );
    }
}
