//! `--kubernetes`: reaches the replicas by port-forwarding through the API server.
//!
//! | file | does |
//! |---|---|
//! | `replicas` | derives the endpoints from the StatefulSet |
//! | `identity` | gets the CA bundle, and a certificate or a token |
//! | `stream` | opens connections, as `kubectl port-forward` does |
//! | `errors` | turns API errors into messages with an RBAC remedy |

mod errors;
mod identity;
mod replicas;
mod stream;

pub use errors::timeout_error;
pub use identity::{fetch_ca_bundle, fetch_client_certificate, request_token};
pub use replicas::fetch_endpoints;
pub use stream::{CONNECT_TIMEOUT, connector};
