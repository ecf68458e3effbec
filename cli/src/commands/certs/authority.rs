//! The certificate authority (CA): issues certificates and rotates itself.
//!
//! A rotation has three steps, so that no connection fails. The next CA is added to every trust
//! bundle. Once that has propagated, it reissues all certificates. Once those have propagated, the
//! previous CA is removed from the bundles.

use rcgen::{
    BasicConstraints, CertificateParams, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair,
    KeyUsagePurpose,
};
use time::{Duration, OffsetDateTime};

use super::bundle::{
    AUTHORITIES, AUTHORITY, CERTIFICATE, CertificateSpec, Files, KEY, NEXT_CERTIFICATE, NEXT_KEY,
    PREVIOUS_CERTIFICATE,
};
use super::issued::CertificateInfo;
use crate::failure::Failure;

const CA_LIFETIME: Duration = Duration::days(3_650);
const LEAF_LIFETIME: Duration = Duration::days(365);
/// Clocks may differ by this much.
const CLOCK_SKEW: Duration = Duration::minutes(10);
/// The time for new certificates to reach everybody. Kubernetes needs up to two minutes to update
/// the files of a Secret, and replicas check them every two seconds.
const PROPAGATION_DELAY: Duration = Duration::hours(1);

/// The current CA and, during a rotation, the next or the previous one.
pub struct Authority {
    current: Option<PemKeyPair>,
    next: Option<PemKeyPair>,
    /// The previous CA's certificate, in PEM form.
    previous: Option<String>,
}

/// A certificate and its key, in PEM form.
struct PemKeyPair {
    certificate: String,
    key: String,
}

fn rcgen_error(what: &str) -> impl Fn(rcgen::Error) -> Failure {
    move |error| Failure::Usage(format!("{what}: {error}"))
}

impl PemKeyPair {
    fn parse_certificate(&self) -> Result<CertificateInfo, Failure> {
        let read = CertificateInfo::from_pem(&self.certificate);
        read.ok_or_else(|| Failure::Usage("cannot parse the CA certificate".to_owned()))
    }

    fn generate_ca(now: OffsetDateTime) -> Result<PemKeyPair, Failure> {
        let key = KeyPair::generate().map_err(rcgen_error("generating the CA key"))?;
        let mut params = CertificateParams::default();
        params.not_before = now - CLOCK_SKEW;
        params.not_after = now + CA_LIFETIME;
        params
            .distinguished_name
            .push(DnType::CommonName, "holdfast");
        params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
        params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
        let certificate = params
            .self_signed(&key)
            .map_err(rcgen_error("signing the CA certificate"))?;
        Ok(PemKeyPair {
            certificate: certificate.pem(),
            key: key.serialize_pem(),
        })
    }
}

impl Authority {
    pub fn from_files(files: Option<Files>) -> Result<Authority, Failure> {
        let mut files = files.unwrap_or_default();
        let mut pair =
            |certificate: &str, key: &str| match (files.remove(certificate), files.remove(key)) {
                (Some(certificate), Some(key)) => Ok(Some(PemKeyPair { certificate, key })),
                (None, None) => Ok(None),
                _ => Err(Failure::Usage(format!(
                    "{AUTHORITY}: only one of {certificate} and {key} exists"
                ))),
            };
        let current = pair(CERTIFICATE, KEY)?;
        let next = pair(NEXT_CERTIFICATE, NEXT_KEY)?;
        Ok(Authority {
            current,
            next,
            previous: files.remove(PREVIOUS_CERTIFICATE),
        })
    }

    /// Creates the CA, or takes the next step of a rotation that is due or requested. Returns the
    /// lines to print.
    ///
    /// `all` are the bundles of all replicas and users. An interrupted run may have updated only
    /// some of them.
    pub fn advance_rotation(
        &mut self,
        now: OffsetDateTime,
        replace: bool,
        all: &[&Files],
    ) -> Result<Vec<String>, Failure> {
        let mut messages = Vec::new();
        let Some(current) = &self.current else {
            self.current = Some(PemKeyPair::generate_ca(now)?);
            messages.push(format!("{AUTHORITY}: created"));
            return Ok(messages);
        };

        let key = current.parse_certificate()?.subject_key_id;
        let is_reissued = |files: &&Files| {
            let issued = files
                .get(CERTIFICATE)
                .and_then(|pem| CertificateInfo::from_pem(pem));
            issued.is_some_and(|issued| {
                issued.authority_key_id == key && has_propagated(&issued, now)
            })
        };
        if all.iter().all(is_reissued) && self.previous.take().is_some() {
            messages.push(format!(
                "{AUTHORITY}: rotation complete; the previous CA is no longer trusted"
            ));
        }

        if let Some(next) = &self.next {
            let trusts = |files: &&Files| {
                files
                    .get(AUTHORITIES)
                    .is_some_and(|it| it.contains(next.certificate.trim()))
            };
            if all.iter().all(trusts) && has_propagated(&next.parse_certificate()?, now) {
                let previous = std::mem::replace(&mut self.current, self.next.take());
                self.previous = previous.map(|previous| previous.certificate);
                messages.push(format!(
                    "{AUTHORITY}: switched to the new CA; run this again after an hour to distrust the previous one"
                ));
            }
        } else if replace || current.parse_certificate()?.needs_renewal(now) {
            self.next = Some(PemKeyPair::generate_ca(now)?);
            messages.push(format!(
                "{AUTHORITY}: rotation started; the new CA is now trusted; run this again after an hour"
            ));
        }

        Ok(messages)
    }

    pub fn to_files(&self) -> Files {
        let mut files = Files::from([(AUTHORITIES.to_owned(), self.trust_bundle())]);
        let pairs = [
            (&self.current, CERTIFICATE, KEY),
            (&self.next, NEXT_CERTIFICATE, NEXT_KEY),
        ];
        for (pair, certificate, key) in pairs {
            if let Some(pair) = pair {
                files.insert(certificate.to_owned(), pair.certificate.clone());
                files.insert(key.to_owned(), pair.key.clone());
            }
        }
        files.extend(
            self.previous
                .clone()
                .map(|previous| (PREVIOUS_CERTIFICATE.to_owned(), previous)),
        );
        files
    }

    /// The CA bundle to trust.
    pub fn trust_bundle(&self) -> String {
        let pairs = [&self.current, &self.next]
            .into_iter()
            .flatten()
            .map(|pair| pair.certificate.as_str());
        pairs.chain(self.previous.as_deref()).collect()
    }

    /// Returns a certificate's new files and the reason for them, or `None` if the existing ones
    /// are up to date.
    pub fn renew_if_needed(
        &self,
        wanted: &CertificateSpec,
        existing: Option<&Files>,
        now: OffsetDateTime,
    ) -> Result<Option<(Files, &'static str)>, Failure> {
        let current = self.current.as_ref().expect("`advance` has made one");
        let issued = existing.and_then(|files| CertificateInfo::from_pem(files.get(CERTIFICATE)?));
        let mut hosts = wanted.hosts.clone();
        hosts.sort();
        hosts.dedup();
        let why = match issued {
            None => "created",
            Some(issued) if issued.needs_renewal(now) => "renewed",
            Some(issued)
                if issued.authority_key_id != current.parse_certificate()?.subject_key_id =>
            {
                "reissued by the new CA"
            }
            Some(issued)
                if issued.hosts != hosts
                    || issued.organizations != [wanted.organization.as_str()] =>
            {
                "reissued, because its hosts or organization changed"
            }
            Some(_) => {
                let mut files = existing.cloned().unwrap_or_default();
                let previous = files.insert(AUTHORITIES.to_owned(), self.trust_bundle());
                let changed = previous != Some(self.trust_bundle());
                return Ok(changed.then_some((files, "CA bundle updated")));
            }
        };
        let mut files = issue_certificate(current, wanted, hosts, now)?;
        files.insert(AUTHORITIES.to_owned(), self.trust_bundle());
        Ok(Some((files, why)))
    }
}

fn has_propagated(issued: &CertificateInfo, now: OffsetDateTime) -> bool {
    issued.not_before + CLOCK_SKEW + PROPAGATION_DELAY <= now
}

fn issue_certificate(
    authority: &PemKeyPair,
    wanted: &CertificateSpec,
    hosts: Vec<String>,
    now: OffsetDateTime,
) -> Result<Files, Failure> {
    let failed = |error| rcgen_error(&wanted.name)(error);
    let is_replica = !hosts.is_empty();
    let mut params = CertificateParams::new(hosts).map_err(failed)?;
    params.not_before = now - CLOCK_SKEW;
    params.not_after = now + LEAF_LIFETIME;
    params
        .distinguished_name
        .push(DnType::CommonName, wanted.name.as_str());
    params
        .distinguished_name
        .push(DnType::OrganizationName, wanted.organization.as_str());
    params.use_authority_key_identifier_extension = true;
    params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
    params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth];
    if is_replica {
        params
            .extended_key_usages
            .push(ExtendedKeyUsagePurpose::ServerAuth);
    }
    let issuer_key = KeyPair::from_pem(&authority.key).map_err(failed)?;
    let issuer = Issuer::from_ca_cert_pem(&authority.certificate, issuer_key).map_err(failed)?;
    let key = KeyPair::generate().map_err(failed)?;
    let certificate = params.signed_by(&key, &issuer).map_err(failed)?;
    Ok(Files::from([
        (CERTIFICATE.to_owned(), certificate.pem()),
        (KEY.to_owned(), key.serialize_pem()),
    ]))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn wanted() -> CertificateSpec {
        CertificateSpec::parse_replica("a=a.example,10.0.0.1")
            .expect("is right")
            .with_organization("holdfast:replicas")
    }

    fn renewed(
        authority: &Authority,
        existing: Option<&Files>,
        now: OffsetDateTime,
    ) -> Option<(Files, &'static str)> {
        authority
            .renew_if_needed(&wanted(), existing, now)
            .expect("can be issued")
    }

    /// Failure mode: "Certificates near their expiry".
    #[test]
    fn a_certificate_is_renewed_when_two_thirds_of_its_life_are_over() {
        let now = OffsetDateTime::now_utc();
        let mut authority = Authority::from_files(None).expect("nothing is there");
        assert_eq!(
            authority
                .advance_rotation(now, false, &[])
                .expect("is made")
                .len(),
            1
        );
        let (files, why) = renewed(&authority, None, now).expect("there is none");
        assert_eq!(why, "created");
        assert_eq!(
            renewed(&authority, Some(&files), now + Duration::days(240)),
            None
        );
        let (_, why) =
            renewed(&authority, Some(&files), now + Duration::days(245)).expect("it is due");
        assert_eq!(why, "renewed");
        let other = CertificateSpec {
            hosts: vec!["b.example".to_owned()],
            ..wanted()
        };
        let reissued = authority
            .renew_if_needed(&other, Some(&files), now)
            .expect("can be issued");
        assert!(reissued.is_some_and(|(_, why)| why.starts_with("reissued, because")));
    }

    #[test]
    fn rotation_trusts_the_next_ca_before_it_issues_and_the_previous_one_until_it_is_unused() {
        let now = OffsetDateTime::now_utc();
        let mut authority = Authority::from_files(None).expect("nothing is there");
        authority
            .advance_rotation(now, false, &[])
            .expect("is made");
        let (first, _) = renewed(&authority, None, now).expect("there is none");
        authority
            .advance_rotation(now, true, &[])
            .expect("the next is made");
        let (second, why) = renewed(&authority, Some(&first), now).expect("it trusts another");
        assert_eq!(
            (why, &second[CERTIFICATE]),
            ("CA bundle updated", &first[CERTIFICATE])
        );
        // Everything is read from the store in each run.
        let mut authority = Authority::from_files(Some(authority.to_files())).expect("can be read");
        assert_eq!(
            authority
                .advance_rotation(now, true, &[])
                .expect("it is too early"),
            Vec::<String>::new()
        );
        assert_eq!(
            authority
                .advance_rotation(now + PROPAGATION_DELAY, false, &[&first, &second])
                .expect("somebody does not trust it"),
            Vec::<String>::new()
        );
        authority
            .advance_rotation(now + PROPAGATION_DELAY, false, &[&second])
            .expect("it is time");
        let (third, why) = renewed(&authority, Some(&second), now + PROPAGATION_DELAY)
            .expect("the authority is another");
        assert_eq!(why, "reissued by the new CA");
        assert!(
            third[AUTHORITIES].contains(first[AUTHORITIES].trim()),
            "the former one is trusted"
        );
        for (hours, all) in [(1, [&third, &third]), (2, [&third, &second])] {
            let messages = authority
                .advance_rotation(now + PROPAGATION_DELAY * hours, false, &all)
                .expect("somebody needs the former one");
            assert_eq!(messages, Vec::<String>::new());
        }
        authority
            .advance_rotation(now + PROPAGATION_DELAY * 2, false, &[&third])
            .expect("nobody needs the former one");
        assert!(!authority.trust_bundle().contains(first[AUTHORITIES].trim()));
    }
}
