//! Loads PEM certificates and keys.

use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use encoding_rs::UTF_8;
use rustls::RootCertStore;
use rustls::pki_types::pem::{self, PemObject};
use rustls::pki_types::{CertificateDer, PrivateKeyDer};

/// The paths of a process's CA bundle, certificate and key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CredentialFiles {
    /// The CA bundle. During a rotation it has both CAs.
    pub authorities: PathBuf,
    /// The certificate and key of this process. A client that sends a token needs none.
    pub own: Option<KeyPairFiles>,
}

/// The paths of a certificate and its private key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KeyPairFiles {
    /// The certificate, followed by any intermediates.
    pub certificate: PathBuf,
    /// Its private key.
    pub key: PathBuf,
}

/// Why certificates cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum CredentialError {
    /// A file cannot be read, or has the wrong contents.
    #[error("{}: {why}", path.display())]
    File {
        /// The file.
        path: PathBuf,
        /// The cause.
        why: String,
    },
    /// The certificate and the key do not match, or have an unsupported format.
    #[error("{}: {why}", path.display())]
    Unusable {
        /// The file of the certificate, or of the authorities if there is none.
        path: PathBuf,
        /// The error from rustls.
        why: rustls::Error,
    },
}

/// A text in PEM form.
pub struct PemText {
    /// Its source, for error messages.
    pub path: PathBuf,
    /// The text.
    pub text: Vec<u8>,
}

/// The parsed CA bundle, certificate and key.
pub(super) struct Pem {
    /// The path of this process's certificate, or of the CA bundle if there is none.
    pub(super) path: PathBuf,
    /// The raw contents, for detecting a change.
    contents: Vec<Vec<u8>>,
    pub(super) authorities: RootCertStore,
    pub(super) own: Option<(Vec<CertificateDer<'static>>, PrivateKeyDer<'static>)>,
    /// When the first of the certificates expires.
    pub(super) expires: SystemTime,
}

impl PartialEq for Pem {
    fn eq(&self, other: &Pem) -> bool {
        self.contents == other.contents
    }
}

impl Pem {
    pub(super) fn read(files: &CredentialFiles) -> Result<Pem, CredentialError> {
        let own = files
            .own
            .as_ref()
            .map(|own| Ok((read_pem_file(&own.certificate)?, read_pem_file(&own.key)?)))
            .transpose()?;
        Pem::parse(read_pem_file(&files.authorities)?, own)
    }

    pub(super) fn parse(
        authorities: PemText,
        own: Option<(PemText, PemText)>,
    ) -> Result<Pem, CredentialError> {
        let trusted = parse_certificates(&authorities)?;
        let mut roots = RootCertStore::empty();
        for certificate in &trusted {
            let added = roots.add(certificate.clone());
            added.map_err(|why| CredentialError::Unusable {
                path: authorities.path.clone(),
                why,
            })?;
        }

        // During a rotation the old CA may expire while its successor is valid, so the latest
        // expiry counts.
        let mut expires = expiry_times(&authorities.path, &trusted)?.into_iter().max();
        let mut path = authorities.path;
        let mut contents = vec![authorities.text];
        let mut pair = None;

        if let Some((certificate, key)) = own {
            let chain = parse_certificates(&certificate)?;
            let wrong = |error: pem::Error| {
                file_error(
                    &key.path,
                    format!("no unencrypted private key in PEM form: {error}"),
                )
            };
            let private =
                PrivateKeyDer::from_pem_slice(&normalize_pem(&key.text)).map_err(wrong)?;
            expires = expires
                .into_iter()
                .chain(expiry_times(&certificate.path, &chain)?)
                .min();
            path = certificate.path;
            contents.extend([certificate.text, key.text]);
            pair = Some((chain, private));
        }

        let expires = expires.expect("there is a certificate, or reading failed");
        Ok(Pem {
            path,
            contents,
            authorities: roots,
            own: pair,
            expires,
        })
    }
}

fn file_error(path: &Path, why: String) -> CredentialError {
    CredentialError::File {
        path: path.to_owned(),
        why,
    }
}

fn read_pem_file(path: &Path) -> Result<PemText, CredentialError> {
    let text = std::fs::read(path).map_err(|error| file_error(path, error.to_string()))?;
    Ok(PemText {
        path: path.to_owned(),
        text,
    })
}

/// The PEM parser silently skips a block whose first line is indented, has a byte order mark, or
/// continues the last line of the previous block, as after `cat` of files without a final newline.
fn normalize_pem(bytes: &[u8]) -> Vec<u8> {
    let (text, ..) = UTF_8.decode(bytes);
    let text = text
        .replace('\u{feff}', "\n")
        .replace("----------BEGIN", "-----\n-----BEGIN");
    text.lines()
        .map(str::trim)
        .collect::<Vec<_>>()
        .join("\n")
        .into_bytes()
}

fn parse_certificates(
    PemText { path, text }: &PemText,
) -> Result<Vec<CertificateDer<'static>>, CredentialError> {
    let read: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(&normalize_pem(text)).collect();
    let read =
        read.map_err(|error| file_error(path, format!("no certificate in PEM form: {error}")))?;
    if read.is_empty() {
        Err(file_error(path, "no certificate in PEM form".to_owned()))
    } else {
        Ok(read)
    }
}

fn expiry_times(
    path: &Path,
    certificates: &[CertificateDer<'_>],
) -> Result<Vec<SystemTime>, CredentialError> {
    let expiry = |certificate: &CertificateDer<'_>| {
        let parsed = x509_parser::parse_x509_certificate(certificate);
        let (_, parsed) = parsed.map_err(|error| file_error(path, error.to_string()))?;
        let seconds = u64::try_from(parsed.validity().not_after.timestamp()).unwrap_or_default();
        Ok(SystemTime::UNIX_EPOCH + Duration::from_secs(seconds))
    };
    certificates.iter().map(expiry).collect()
}
