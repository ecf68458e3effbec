//! The TLS server name of an address.

use rustls::pki_types::{InvalidDnsNameError, ServerName};

/// A host that is neither an IP nor a DNS name.
#[derive(Debug, thiserror::Error)]
#[error("{host}: {source}")]
pub(super) struct BadServerName {
    host: String,
    source: InvalidDnsNameError,
}

/// The host of `host:port`, for which a server's certificate must be valid.
pub(super) fn server_name(address: &str) -> Result<ServerName<'static>, BadServerName> {
    let host = address.rsplit_once(':').map_or(address, |(host, _)| host);
    let host = host.trim_start_matches('[').trim_end_matches(']');
    ServerName::try_from(host.to_owned()).map_err(|source| BadServerName {
        host: host.to_owned(),
        source,
    })
}
