//! Loads and reloads the TLS certificates and role bindings of `holdfast serve`.

use std::path::PathBuf;
use std::sync::{Arc, PoisonError, RwLock};
use std::time::Duration;

use holdfast_api::tls::{CertificateFault, CredentialFiles, Credentials, KeyPairFiles};
use holdfast_k8s_tokens::{NodeTokens, Tokens};
use holdfast_raft::{Connect, Connection};
use tokio::time::MissedTickBehavior;
use tracing::{error, info, warn};

use crate::auth::{Bindings, Guard};
use crate::error::Error;
use crate::grpc::Security;

/// How often the files are checked for changes. Kubernetes itself takes a minute to update those of
/// a Secret.
const RELOAD_INTERVAL: Duration = Duration::from_secs(2);

/// The configuration of TLS and roles.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SecurityConfig {
    /// The certificate and key of this replica.
    pub own: KeyPairFiles,
    /// The CA bundle that verifies replicas and clients.
    pub authorities: PathBuf,
    /// The organization (O) in the replicas' certificates.
    pub replicas: String,
    /// The role bindings file, if any.
    pub roles: Option<PathBuf>,
    /// The address at which others reach this replica.
    pub advertise: String,
    /// Whether `--initial-members` names other replicas.
    pub has_peers: bool,
}

impl SecurityConfig {
    /// Reads all files.
    pub fn read(
        &self,
        tokens: Option<Tokens>,
        node_tokens: Option<NodeTokens>,
    ) -> Result<Security, Error> {
        let files = CredentialFiles {
            authorities: self.authorities.clone(),
            own: Some(self.own.clone()),
        };
        let credentials =
            Credentials::read(files).map_err(|error| Error::Config(error.to_string()))?;
        let faults = self.check_certificate(&credentials);
        // No peer can ever accept these faults. The others may resolve with time, and the files are
        // reloaded.
        let fatal = faults
            .iter()
            .find(|fault| self.has_peers && !matches!(fault, CertificateFault::Unverified(_)));
        if let Some(fault) = fatal {
            return Err(Error::Config(format!(
                "cert-file: {}: {fault}",
                self.own.certificate.display()
            )));
        }
        let guard = Guard {
            replicas: self.replicas.clone(),
            bindings: RwLock::new(self.read_bindings()?),
            tokens,
            node_tokens,
        };
        Ok(Security {
            credentials: Arc::new(credentials),
            guard: Arc::new(guard),
        })
    }

    /// Logs and returns the faults of this replica's certificate.
    fn check_certificate(&self, credentials: &Credentials) -> Vec<CertificateFault> {
        let faults = credentials.faults_as_replica(&self.advertise, &self.replicas);
        for fault in &faults {
            warn!(file = %self.own.certificate.display(), %fault, "others will reject this replica's certificate");
        }
        faults
    }

    fn read_bindings(&self) -> Result<Bindings, Error> {
        let read = self.roles.as_deref().map(Bindings::read).transpose();
        read.map(Option::unwrap_or_default)
            .map_err(|error| Error::Config(error.to_string()))
    }

    /// Reloads the files and the token signing keys when they change, until the future is dropped.
    /// After an error, the previous ones stay in use.
    pub async fn refresh(self, security: Security) {
        let keys = async {
            if let Some(node_tokens) = &security.guard.node_tokens {
                node_tokens.refresh().await;
            }
        };
        futures::future::join(self.refresh_files(&security), keys).await;
    }

    async fn refresh_files(&self, security: &Security) {
        let mut ticks = tokio::time::interval(RELOAD_INTERVAL);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            ticks.tick().await;
            let config = self.clone();
            let security = security.clone();
            // A panic ends only this reload.
            drop(tokio::task::spawn_blocking(move || config.refresh_once(&security)).await);
        }
    }

    fn refresh_once(&self, security: &Security) {
        match security.credentials.refresh() {
            Ok(true) => {
                info!("reloaded the TLS certificates; new connections use them");
                self.check_certificate(&security.credentials);
            }
            Ok(false) => {}
            Err(error) => {
                error!(%error, will_retry = true, "cannot load the new TLS certificates; the previous ones stay in use");
            }
        }
        match self.read_bindings() {
            Ok(bindings) => {
                let mut current = security
                    .guard
                    .bindings
                    .write()
                    .unwrap_or_else(PoisonError::into_inner);
                if *current != bindings {
                    *current = bindings;
                    info!("reloaded the roles file");
                }
            }
            Err(error) => {
                error!(%error, will_retry = true, "cannot load the new roles file; the previous roles stay in effect");
            }
        }
    }
}

/// Wraps the connections of `below` in TLS. The peers' certificates must have the same organization
/// as this replica's.
pub fn tls_peer_connector(security: &Security, below: Connect) -> Connect {
    let security = security.clone();
    Connect::new(move |address| {
        let security = security.clone();
        let below = below.clone();
        Box::pin(async move {
            let stream = below.open(address.clone()).await?;
            let stream = security
                .credentials
                .secure(stream, &address, Some(&security.guard.replicas))
                .await?;
            Ok(Box::new(stream) as Box<dyn Connection>)
        })
    })
}
