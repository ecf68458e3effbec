//! Certificate bundles: a certificate, its private key and the trusted CAs.

use std::collections::BTreeMap;

use holdfast_api::host::Host;

/// Files by name, in the form that Secrets of the type `kubernetes.io/tls` and cert-manager have:
/// `tls.crt`, `tls.key` and `ca.crt`.
pub type Files = BTreeMap<String, String>;

/// The certificate chain.
pub const CERTIFICATE: &str = "tls.crt";
/// Its private key.
pub const KEY: &str = "tls.key";
/// The CA bundle.
pub const AUTHORITIES: &str = "ca.crt";
/// The files that a CA has only while it is rotated.
pub const NEXT_CERTIFICATE: &str = "next.crt";
pub const NEXT_KEY: &str = "next.key";
pub const PREVIOUS_CERTIFICATE: &str = "former.crt";

/// The name prefix of the Secrets.
pub const SECRET_PREFIX: &str = "holdfast-";
/// The ConfigMap that publishes the CA bundle under the key [`AUTHORITIES`].
pub const CA_CONFIG_MAP: &str = "holdfast-ca.crt";

/// The CA's name in the store.
pub const AUTHORITY: &str = "ca";
/// The name of the cluster token in the store, and of its only file.
pub const CLUSTER_TOKEN: (&str, &str) = ("cluster-token", "token");

/// A certificate to issue.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CertificateSpec {
    /// Its name in the store, and its CN.
    pub name: String,
    /// Its organization (O). rcgen 0.14 keeps only one (`DistinguishedName::push`).
    pub organization: String,
    /// The subject alternative names. A client has none.
    pub hosts: Vec<String>,
}

/// An invalid value of `--replica` or `--user`.
#[derive(Debug, thiserror::Error)]
pub enum BadSubject {
    #[error("expected NAME={values}; NAME is a-z, 0-9 and -, and not ca or cluster-token")]
    Syntax { values: &'static str },
    #[error(
        "{0:?} is not allowed; expected the IP or DNS name that others connect to, without a port"
    )]
    Host(String),
    #[error("expected exactly one ORGANIZATION")]
    Organizations,
}

impl CertificateSpec {
    /// Reads `NAME=HOST,...`.
    pub fn parse_replica(text: &str) -> Result<CertificateSpec, BadSubject> {
        let (name, hosts) = parse_name_and_values(text, "HOST,...")?;
        let is_host = |host: &str| match host.strip_prefix("*.").unwrap_or(host).parse() {
            Ok(Host::Ip(ip)) => !ip.is_unspecified() && !host.starts_with('*'),
            Ok(Host::Name(name)) => !name.ends_with('.'),
            Err(_) => false,
        };
        if let Some(host) = hosts.iter().find(|host| !is_host(host)) {
            return Err(BadSubject::Host(host.clone()));
        }
        // Probes and local clients use these.
        let local = ["localhost", "127.0.0.1", "::1"].map(str::to_owned);
        Ok(CertificateSpec {
            name,
            organization: String::new(),
            hosts: hosts.into_iter().chain(local).collect(),
        })
    }

    /// Reads `NAME=ORGANIZATION`.
    pub fn parse_user(text: &str) -> Result<CertificateSpec, BadSubject> {
        let (name, organizations) = parse_name_and_values(text, "ORGANIZATION")?;
        let [organization] = organizations
            .try_into()
            .map_err(|_| BadSubject::Organizations)?;
        Ok(CertificateSpec {
            name,
            organization,
            hosts: Vec::new(),
        })
    }

    pub fn with_organization(mut self, organization: &str) -> CertificateSpec {
        organization.clone_into(&mut self.organization);
        self
    }
}

fn parse_name_and_values(
    text: &str,
    what: &'static str,
) -> Result<(String, Vec<String>), BadSubject> {
    let (name, values) = text
        .split_once('=')
        .ok_or(BadSubject::Syntax { values: what })?;
    let is_allowed = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit() || c == '-';
    let values: Vec<String> = values
        .split(',')
        .map(|value| value.trim().to_owned())
        .collect();
    // The name becomes that of a directory or a Secret, and two of these have another purpose.
    let is_taken = [AUTHORITY, CLUSTER_TOKEN.0].contains(&name);
    let is_name = !name.is_empty() && !is_taken && name.chars().all(is_allowed);
    if !is_name || values.iter().any(String::is_empty) {
        return Err(BadSubject::Syntax { values: what });
    }
    Ok((name.to_owned(), values))
}
