//! TLS client and server handshakes with reloadable certificates.

use std::io;
use std::sync::Arc;
use std::time::SystemTime;

use parking_lot::RwLock;
use rustls::client::Resumption;
use rustls::crypto::CryptoProvider;
use rustls::server::{NoServerSessionStorage, WebPkiClientVerifier};
use rustls::{ClientConfig, ServerConfig};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio_rustls::{TlsAcceptor, TlsConnector, client, server};

use super::explanation::add_likely_cause;
use super::files::{CredentialError, CredentialFiles, Pem, PemText};
use super::identity::{Identity, ParseError};
use super::replica_check::{self, CertificateFault};
use super::server_name::server_name;

/// The ALPN protocol ID of HTTP/2.
const HTTP2: &[u8] = b"h2";

/// This process's certificate and CA bundle.
///
/// A reload affects only new connections.
#[derive(Debug)]
pub struct Credentials {
    /// `None` if they were not read from files.
    files: Option<CredentialFiles>,
    current: RwLock<LoadedConfig>,
}

#[derive(Clone)]
struct LoadedConfig {
    pem: Arc<Pem>,
    client: Arc<ClientConfig>,
    /// `None` if this process has no certificate.
    server: Option<Arc<ServerConfig>>,
}

impl std::fmt::Debug for LoadedConfig {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        // The key must not come into any log.
        f.debug_struct("Current")
            .field("expires", &self.pem.expires)
            .finish_non_exhaustive()
    }
}

impl Credentials {
    /// Reads the files.
    pub fn read(files: CredentialFiles) -> Result<Credentials, CredentialError> {
        let current = LoadedConfig::new(Pem::read(&files)?)?;
        Ok(Credentials {
            files: Some(files),
            current: RwLock::new(current),
        })
    }

    /// Credentials from a PEM CA bundle and, optionally, a PEM certificate and key.
    pub fn of(
        authorities: PemText,
        own: Option<(PemText, PemText)>,
    ) -> Result<Credentials, CredentialError> {
        let current = LoadedConfig::new(Pem::parse(authorities, own)?)?;
        Ok(Credentials {
            files: None,
            current: RwLock::new(current),
        })
    }

    /// Reads the files again, and returns whether they had changed. After an error, what was read
    /// before stays in use.
    pub fn refresh(&self) -> Result<bool, CredentialError> {
        let Some(files) = &self.files else {
            return Ok(false);
        };
        let pem = Pem::read(files)?;
        if pem == *self.current().pem {
            return Ok(false);
        }
        let current = LoadedConfig::new(pem)?;
        *self.current.write() = current;
        Ok(true)
    }

    /// The expiry of this process's certificate or of the longest-lived CA, whichever is earlier.
    pub fn expires(&self) -> SystemTime {
        self.current().pem.expires
    }

    /// Why others will reject this certificate from a replica that advertises `address`, given the
    /// replicas' organization.
    pub fn faults_as_replica(&self, address: &str, organization: &str) -> Vec<CertificateFault> {
        replica_check::find_certificate_faults(&self.current().pem, address, organization)
    }

    /// Runs the client handshake. The server's certificate must be signed by a trusted CA and be
    /// valid for the host of `address`. If `group` is given, it must be one of the certificate's
    /// organizations.
    pub async fn secure<S>(
        &self,
        stream: S,
        address: &str,
        group: Option<&str>,
    ) -> io::Result<client::TlsStream<S>>
    where
        S: AsyncRead + AsyncWrite + Unpin,
    {
        let name = server_name(address).map_err(refuse_handshake)?;
        let connector = TlsConnector::from(self.current().client);
        let stream = connector
            .connect(name, stream)
            .await
            .map_err(add_likely_cause)?;
        if let Some(group) = group {
            let identity = peer_identity(stream.get_ref().1.peer_certificates())
                .map_err(refuse_handshake)?
                .unwrap_or_default();
            if !identity.is_in(group) {
                let groups = identity.groups.join(", ");
                let user = identity.user;
                return Err(refuse_handshake(format!(
                    "the certificate of {user:?} has the organizations [{groups}], but needs {group}"
                )));
            }
        }
        Ok(stream)
    }

    /// Runs the server handshake, and returns the client's identity if it presented a certificate.
    /// A client without one may still send a token.
    pub async fn accept<S>(&self, stream: S) -> io::Result<(server::TlsStream<S>, Option<Identity>)>
    where
        S: AsyncRead + AsyncWrite + Unpin,
    {
        let Some(config) = self.current().server else {
            return Err(io::Error::other("this process has no certificate"));
        };
        let stream = TlsAcceptor::from(config).accept(stream).await?;
        let identity =
            peer_identity(stream.get_ref().1.peer_certificates()).map_err(refuse_handshake)?;
        Ok((stream, identity))
    }

    fn current(&self) -> LoadedConfig {
        self.current.read().clone()
    }
}

fn refuse_handshake(cause: impl Into<Box<dyn std::error::Error + Send + Sync>>) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, cause)
}

/// The peer's identity, if it presented a certificate.
fn peer_identity(
    certificates: Option<&[rustls::pki_types::CertificateDer<'_>]>,
) -> Result<Option<Identity>, ParseError> {
    certificates
        .and_then(|chain| chain.first())
        .map(Identity::parse_subject)
        .transpose()
}

impl LoadedConfig {
    fn new(pem: Pem) -> Result<LoadedConfig, CredentialError> {
        let unusable = |why| CredentialError::Unusable {
            path: pem.path.clone(),
            why,
        };
        let provider = Arc::new(super::crypto_provider());
        let client = client_config(&pem, provider.clone()).map_err(unusable)?;
        let server = server_config(&pem, provider).map_err(unusable)?;
        Ok(LoadedConfig {
            pem: Arc::new(pem),
            client: Arc::new(client),
            server: server.map(Arc::new),
        })
    }
}

fn client_config(pem: &Pem, provider: Arc<CryptoProvider>) -> Result<ClientConfig, rustls::Error> {
    let builder =
        ClientConfig::builder_with_provider(provider).with_safe_default_protocol_versions()?;
    let builder = builder.with_root_certificates(pem.authorities.clone());
    let mut config = match &pem.own {
        Some((chain, key)) => builder.with_client_auth_cert(chain.clone(), key.clone_key())?,
        None => builder.with_no_client_auth(),
    };
    config.alpn_protocols = vec![HTTP2.to_vec()];
    // Without resumption every connection is verified, so removing a CA takes effect at once.
    config.resumption = Resumption::disabled();
    Ok(config)
}

fn server_config(
    pem: &Pem,
    provider: Arc<CryptoProvider>,
) -> Result<Option<ServerConfig>, rustls::Error> {
    let Some((chain, key)) = &pem.own else {
        return Ok(None);
    };
    let verifier = WebPkiClientVerifier::builder_with_provider(
        Arc::new(pem.authorities.clone()),
        provider.clone(),
    );
    // The only error is that there is no authority.
    let verifier = verifier
        .allow_unauthenticated()
        .build()
        .map_err(|error| rustls::Error::General(error.to_string()))?;
    let builder =
        ServerConfig::builder_with_provider(provider).with_safe_default_protocol_versions()?;
    let mut config = builder
        .with_client_cert_verifier(verifier)
        .with_single_cert(chain.clone(), key.clone_key())?;
    config.alpn_protocols = vec![HTTP2.to_vec()];
    config.session_storage = Arc::new(NoServerSessionStorage {});
    config.send_tls13_tickets = 0;
    Ok(Some(config))
}
