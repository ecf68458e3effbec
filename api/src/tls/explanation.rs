//! Names the mistake behind a TLS error.

use std::io;

use rustls::{AlertDescription as Alert, CertificateError, Error};

/// Puts the likely cause in front of an error that a TLS client got. Other errors stay as they are.
pub(crate) fn add_likely_cause(error: io::Error) -> io::Error {
    match error
        .get_ref()
        .and_then(|inner| inner.downcast_ref::<Error>())
        .and_then(likely_cause)
    {
        Some(cause) => io::Error::new(error.kind(), format!("{cause} ({error})")),
        None => error,
    }
}

fn likely_cause(error: &Error) -> Option<&'static str> {
    Some(match error {
        Error::InvalidMessage(_) => {
            "it does not use TLS, but this client is configured with a CA bundle"
        }
        Error::InvalidCertificate(
            CertificateError::UnknownIssuer | CertificateError::BadSignature,
        ) => "its certificate is not signed by a CA in this client's CA bundle",
        Error::AlertReceived(Alert::CertificateExpired) => {
            "it rejected the client certificate as expired or not yet valid: renew that, or correct the clocks"
        }
        Error::AlertReceived(Alert::UnknownCA | Alert::DecryptError) => {
            "it rejected the client certificate, which is not signed by a CA in its --trusted-ca-file"
        }
        Error::AlertReceived(Alert::UnsupportedCertificate) => {
            "it rejected the client certificate, which needs the extended key usage clientAuth"
        }
        Error::AlertReceived(Alert::BadCertificate | Alert::CertificateUnknown) => {
            "it rejected the client certificate, which must be X.509 v3 and not a CA"
        }
        _ => return None,
    })
}
