//! TLS and mTLS for clients and replicas.
//!
//! | file | does |
//! |---|---|
//! | `files` | loads PEM certificates and keys |
//! | `credentials` | runs handshakes, and reloads changed certificates |
//! | `identity` | reads the user and groups from a certificate |
//! | `server_name` | derives the name that a server's certificate must have |
//! | `replica_check` | checks a replica's own certificate |
//! | `explanation` | names the mistake behind a TLS error |

mod credentials;
mod explanation;
mod files;
mod identity;
mod replica_check;
mod server_name;

pub use credentials::Credentials;
pub(crate) use explanation::add_likely_cause;
pub use files::{CredentialError, CredentialFiles, KeyPairFiles, PemText};
pub use identity::Identity;
pub use replica_check::CertificateFault;

/// The cryptography of all TLS connections.
pub fn crypto_provider() -> rustls::crypto::CryptoProvider {
    rustls::crypto::aws_lc_rs::default_provider()
}
