//! What a server needs to encrypt connections and to check its callers.

use std::sync::Arc;

use holdfast_api::tls::Credentials;

use crate::auth::Guard;

/// A server's TLS credentials and access control.
#[derive(Clone)]
pub struct Security {
    /// The replica's certificate, and the CAs of its clients.
    pub credentials: Arc<Credentials>,
    /// Authenticates and authorizes RPCs.
    pub guard: Arc<Guard>,
}
