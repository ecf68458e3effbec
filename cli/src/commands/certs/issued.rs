//! The X.509 fields that decide whether a certificate must be reissued.

use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;
use time::OffsetDateTime;
use x509_parser::prelude::{FromDer, GeneralName, X509Certificate};

/// The X.509 fields that decide whether a certificate must be reissued.
#[derive(Debug, PartialEq, Eq)]
pub struct CertificateInfo {
    pub not_before: OffsetDateTime,
    pub not_after: OffsetDateTime,
    /// The subject alternative names, sorted.
    pub hosts: Vec<String>,
    /// The subject's organizations (O).
    pub organizations: Vec<String>,
    /// The authority key identifier.
    pub authority_key_id: Option<Vec<u8>>,
    /// The subject key identifier.
    pub subject_key_id: Option<Vec<u8>>,
}

impl CertificateInfo {
    /// Reads the first certificate of a PEM text. `None` if there is none that can be read.
    pub fn from_pem(pem: &str) -> Option<CertificateInfo> {
        let der = CertificateDer::from_pem_slice(pem.as_bytes()).ok()?;
        let (_, certificate) = X509Certificate::from_der(&der).ok()?;
        let names = certificate.subject_alternative_name().ok().flatten();
        let names = names.map_or_default(|names| names.value.general_names.clone());
        let mut hosts: Vec<String> = names.iter().filter_map(san_to_host).collect();
        hosts.sort();
        let organizations = certificate.subject().iter_organization();
        let organizations = organizations
            .filter_map(|name| name.as_str().ok().map(str::to_owned))
            .collect();
        let mut authority_key_id = None;
        let mut subject_key_id = None;
        for extension in certificate.extensions() {
            match extension.parsed_extension() {
                x509_parser::prelude::ParsedExtension::AuthorityKeyIdentifier(id) => {
                    authority_key_id = id.key_identifier.as_ref().map(|id| id.0.to_vec());
                }
                x509_parser::prelude::ParsedExtension::SubjectKeyIdentifier(id) => {
                    subject_key_id = Some(id.0.to_vec());
                }
                _ => {}
            }
        }
        let validity = certificate.validity();
        let time = |at: i64| OffsetDateTime::from_unix_timestamp(at).ok();
        let not_before = time(validity.not_before.timestamp())?;
        let not_after = time(validity.not_after.timestamp())?;
        Some(CertificateInfo {
            not_before,
            not_after,
            hosts,
            organizations,
            authority_key_id,
            subject_key_id,
        })
    }

    /// Whether less than a third of its lifetime is left.
    pub fn needs_renewal(&self, now: OffsetDateTime) -> bool {
        now + (self.not_after - self.not_before) / 3 > self.not_after
    }
}

fn san_to_host(name: &GeneralName<'_>) -> Option<String> {
    match name {
        GeneralName::DNSName(name) => Some((*name).to_owned()),
        GeneralName::IPAddress(bytes) => {
            let v4 = <[u8; 4]>::try_from(*bytes).map(std::net::IpAddr::from);
            v4.or_else(|_| <[u8; 16]>::try_from(*bytes).map(std::net::IpAddr::from))
                .ok()
                .map(|it| it.to_string())
        }
        _ => None,
    }
}
