//! Client authentication: mTLS or a bearer token.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::timeout;
use tonic::metadata::{Ascii, MetadataValue};
use tonic::transport::{Channel, Endpoint};

use super::error::ClientError;
use crate::connection::{Connect, Connection};
use crate::tls::Credentials;

/// How long opening a connection may take by default.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);

/// How a client connects and authenticates. The default is plaintext, which a replica accepts only
/// if it runs without TLS.
#[derive(Clone, Default)]
pub struct Access {
    /// The CA bundle and the client certificate. Without them the connection is plaintext.
    pub credentials: Option<Arc<Credentials>>,
    /// The token of a Kubernetes ServiceAccount or user. It is used if the client has no
    /// certificate.
    pub token: Option<String>,
    /// The transport below TLS.
    pub connect: Connect,
    /// How long opening a connection may take, 1 s by default.
    pub connect_timeout: Option<Duration>,
    /// How much longer it may take if TCP has connected in time, and only the TLS handshake is
    /// slow. A client that gives up on a busy replica wastes the replica's work, and adds another
    /// handshake to it.
    pub handshake_timeout: Option<Duration>,
    /// How long a connection may be silent before it is pinged, 5 s by default.
    pub ping_after: Option<Duration>,
}

impl fmt::Debug for Access {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let tls = self.credentials.is_some();
        let token = self.token.is_some();
        f.debug_struct("Access")
            .field("tls", &tls)
            .field("token", &token)
            .finish_non_exhaustive()
    }
}

impl Access {
    /// A channel to an endpoint, which connects when it is first used.
    pub fn channel(&self, endpoint: &Endpoint) -> Channel {
        self.dialer().channel(endpoint)
    }

    /// How long opening a connection may take, with its TLS handshake.
    pub(super) fn open_timeout(&self) -> Duration {
        let handshake = self
            .handshake_timeout
            .filter(|_| self.credentials.is_some());
        self.connect_timeout.unwrap_or(CONNECT_TIMEOUT) + handshake.unwrap_or_default()
    }

    /// Opens connections, with TLS if there are credentials.
    pub(super) fn dialer(&self) -> Connect {
        let Some(credentials) = self.credentials.clone() else {
            return self.connect.clone();
        };
        let below = self.connect.clone();
        let tcp_timeout = self.handshake_timeout.map_or(Duration::MAX, |_| {
            self.connect_timeout.unwrap_or(CONNECT_TIMEOUT)
        });
        Connect::new(move |address| {
            let credentials = credentials.clone();
            let below = below.clone();
            Box::pin(async move {
                let stream = timeout(tcp_timeout, below.open(address.clone())).await??;
                let stream = credentials.secure(stream, &address, None).await?;
                Ok(Box::new(stream) as Box<dyn Connection>)
            })
        })
    }

    /// The `authorization` header. A token is never sent in plaintext.
    pub(super) fn authorization_header(&self) -> Result<Option<MetadataValue<Ascii>>, ClientError> {
        let Some(token) = &self.token else {
            return Ok(None);
        };
        let refused = |allowed: &str| ClientError::Invalid {
            field: "token".to_owned(),
            value: "(hidden)".to_owned(),
            allowed: allowed.to_owned(),
        };
        if self.credentials.is_none() {
            return Err(refused(
                "a token only with TLS, because a plaintext token can be stolen",
            ));
        }
        let mut header: MetadataValue<Ascii> = format!("Bearer {token}")
            .parse()
            .map_err(|_| refused("visible ASCII characters"))?;
        header.set_sensitive(true);
        Ok(Some(header))
    }
}

#[test]
fn a_token_is_redacted_in_debug_output_and_errors() {
    let access = Access {
        token: Some("secret".to_owned()),
        ..Access::default()
    };
    assert!(!format!("{access:?}").contains("secret"));
    let refused = access
        .authorization_header()
        .expect_err("the connection is in plain text");
    assert!(!refused.to_string().contains("secret"), "{refused}");
}
