//! The user and groups of an X.509 certificate.

use rustls::pki_types::CertificateDer;
use x509_parser::error::X509Error;
use x509_parser::x509::AttributeTypeAndValue;

pub(super) type ParseError = x509_parser::nom::Err<X509Error>;

/// An authenticated user and its groups.
///
/// As in Kubernetes, a client certificate's CN is the user and its O entries are the groups.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Identity {
    /// The user.
    pub user: String,
    /// The groups.
    pub groups: Vec<String>,
}

impl Identity {
    /// Reads the identity from a certificate's subject.
    pub fn of(certificate: &CertificateDer<'_>) -> Result<Identity, String> {
        Identity::parse_subject(certificate).map_err(|error| error.to_string())
    }

    pub(super) fn parse_subject(certificate: &CertificateDer<'_>) -> Result<Identity, ParseError> {
        let (_, certificate) = x509_parser::parse_x509_certificate(certificate)?;
        let subject = certificate.subject();
        let text = |value: &AttributeTypeAndValue<'_>| value.as_str().map(str::to_owned).ok();
        let user = subject
            .iter_common_name()
            .next()
            .and_then(text)
            .unwrap_or_default();
        Ok(Identity {
            user,
            groups: subject.iter_organization().filter_map(text).collect(),
        })
    }

    /// Whether the user belongs to a group.
    pub fn is_in(&self, group: &str) -> bool {
        self.groups.iter().any(|of| of == group)
    }
}
