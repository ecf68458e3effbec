//! Checks a replica's own certificate as its peers and clients will.

use std::sync::Arc;

use rustls::client::WebPkiServerVerifier;
use rustls::client::danger::ServerCertVerifier;
use rustls::pki_types::UnixTime;
use rustls::server::WebPkiClientVerifier;
use rustls::{CertificateError, Error};

use super::files::Pem;
use super::identity::Identity;
use super::server_name::server_name;

/// Why others will reject a replica's certificate.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum CertificateFault {
    /// It is not valid for both server and client authentication.
    #[error("a replica's certificate needs the extended key usages serverAuth and clientAuth")]
    Usage,
    /// It does not identify a replica.
    #[error(
        "a replica's certificate needs the organization (O) {0}, which is its --replica-organization"
    )]
    Organization(String),
    /// It has expired, is for another host, or does not chain to the CA bundle. Others may have
    /// another clock, another name for the host or another bundle.
    #[error("it does not verify with the CA bundle for the advertised address: {0}")]
    Unverified(String),
}

/// The faults of the certificate of a replica that advertises `address`.
pub(super) fn find_certificate_faults(
    pem: &Pem,
    address: &str,
    organization: &str,
) -> Vec<CertificateFault> {
    let Some((own, intermediates)) = pem.own.as_ref().and_then(|(chain, _)| chain.split_first())
    else {
        return Vec::new();
    };
    let roots = Arc::new(pem.authorities.clone());
    let provider = Arc::new(super::crypto_provider());
    let now = UnixTime::now();
    let of_clients = WebPkiClientVerifier::builder_with_provider(roots.clone(), provider.clone())
        .build()
        .ok();
    let as_client =
        of_clients.and_then(|verifier| verifier.verify_client_cert(own, intermediates, now).err());
    let of_servers = WebPkiServerVerifier::builder_with_provider(roots, provider)
        .build()
        .ok();
    let as_server = of_servers
        .zip(server_name(address).ok())
        .and_then(|(verifier, name)| {
            verifier
                .verify_server_cert(own, intermediates, &name, &[], now)
                .err()
        });
    let fault = |error| match error {
        Error::InvalidCertificate(
            CertificateError::InvalidPurpose | CertificateError::InvalidPurposeContext { .. },
        ) => CertificateFault::Usage,
        Error::InvalidCertificate(why) => CertificateFault::Unverified(why.to_string()),
        error => CertificateFault::Unverified(error.to_string()),
    };
    let mut faults: Vec<CertificateFault> =
        as_client.into_iter().chain(as_server).map(fault).collect();
    faults.dedup();
    if !Identity::parse_subject(own).is_ok_and(|identity| identity.is_in(organization)) {
        faults.push(CertificateFault::Organization(organization.to_owned()));
    }
    faults
}
