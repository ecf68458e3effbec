//! Divides the process's open file limit among its listeners.

use std::time::Duration;

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

/// The file descriptors reserved for the store, other replicas, the HTTP port and outgoing
/// connections.
const RESERVED_FILES: usize = 1_024;
/// Anonymous connections to an API. Thousands of agents may be in their TLS handshakes after a
/// replica has restarted.
const ANONYMOUS_MAX: usize = 4_096;
/// Connections to an HTTP port, whose clients are a kubelet and a few Prometheus servers.
const HTTP_MAX: usize = 128;
/// How long a client of an API may take for its TLS handshake and the review of its token.
const AUTHENTICATION_TIMEOUT: Duration = Duration::from_secs(10);
/// How long an HTTP request and its response may take: twice Prometheus's default scrape timeout.
const HTTP_REQUEST_TIMEOUT: Duration = Duration::from_secs(20);

/// The limits of one listener.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Limits {
    /// The maximum number of anonymous connections.
    pub anonymous: usize,
    /// How long a connection may stay anonymous.
    pub timeout: Duration,
    /// The maximum number of authenticated connections.
    pub authenticated: usize,
}

impl Limits {
    /// For a process's main listener. Only the open file limit bounds its authenticated
    /// connections.
    pub fn api() -> Limits {
        Limits::for_api_with_file_limit(open_file_limit())
    }

    fn for_api_with_file_limit(files: usize) -> Limits {
        let all = files - RESERVED_FILES.min(files / 2);
        let anonymous = (all / 4).clamp(1, ANONYMOUS_MAX);
        Limits {
            anonymous,
            timeout: AUTHENTICATION_TIMEOUT,
            authenticated: all.saturating_sub(anonymous),
        }
    }

    pub(crate) fn http() -> Limits {
        Limits {
            anonymous: (open_file_limit() / 16).clamp(1, HTTP_MAX),
            timeout: HTTP_REQUEST_TIMEOUT,
            authenticated: 0,
        }
    }
}

fn open_file_limit() -> usize {
    getrlimit(Resource::Nofile)
        .current
        .and_then(|files| files.try_into().ok())
        .unwrap_or(usize::MAX)
}

/// Raises the limit on open files as far as this process may.
pub fn raise_open_files() {
    let limit = getrlimit(Resource::Nofile);
    if let Err(error) = setrlimit(
        Resource::Nofile,
        Rlimit {
            current: limit.maximum,
            ..limit
        },
    ) {
        tracing::warn!(%error, "failed to raise the open file limit");
    }
}

#[test]
fn only_the_open_file_limit_bounds_the_agents() {
    // An agent may have one connection for IPAM, and one for the egress gateway.
    assert!(Limits::for_api_with_file_limit(16_384).authenticated > 2 * 5_000);
    assert_eq!(
        Limits::for_api_with_file_limit(524_288).authenticated,
        524_288 - RESERVED_FILES - ANONYMOUS_MAX
    );
    assert_eq!(
        Limits::for_api_with_file_limit(128),
        Limits {
            anonymous: 16,
            timeout: AUTHENTICATION_TIMEOUT,
            authenticated: 48
        }
    );
}
