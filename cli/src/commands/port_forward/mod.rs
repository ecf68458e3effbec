//! The way to replicas that are Pods, from a machine that reaches only the Kubernetes API.
//!
//! | file | does |
//! |---|---|
//! | `replicas` | finds the replicas by their StatefulSet |
//! | `identity` | finds out whom to trust, and gets a certificate or a token |
//! | `stream` | opens connections to Pods over the API server, as `kubectl port-forward` does |
//! | `refusal` | says what is missing, and who can give it |

mod identity;
mod refusal;
mod replicas;
mod stream;

pub use identity::{certificate, public_authorities, token};
pub use refusal::silent;
pub use replicas::endpoints;
pub use stream::{CONNECT, through};
