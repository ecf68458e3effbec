//! CA rotation under load.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use holdfast_api::tls::Credentials;
use holdfast_api::{Access, Client, v1};
use holdfast_test_support::requests::{grant, only, propose, put_pool};
use holdfast_test_support::{Secured, credentials, eventually};
use rcgen::{BasicConstraints, CertificateParams, DnType, IsCa, Issuer, KeyPair};
use tokio::sync::watch;

struct NextAuthority {
    certificate: String,
    issuer: Issuer<'static, KeyPair>,
}

impl NextAuthority {
    fn new() -> NextAuthority {
        let key = KeyPair::generate().expect("a key");
        let mut params = CertificateParams::default();
        params.distinguished_name.push(DnType::CommonName, "next");
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        let certificate = params.self_signed(&key).expect("a certificate").pem();
        NextAuthority {
            certificate,
            issuer: Issuer::new(params, key),
        }
    }

    /// Puts a certificate of this authority in the place of the one in a directory.
    fn issue(&self, directory: &Path, organization: &str, hosts: &[&str]) {
        let hosts: Vec<String> = hosts.iter().map(ToString::to_string).collect();
        let mut params = CertificateParams::new(hosts).expect("hosts");
        params
            .distinguished_name
            .push(DnType::OrganizationName, organization);
        let key = KeyPair::generate().expect("a key");
        let certificate = params.signed_by(&key, &self.issuer).expect("a certificate");
        write(directory, "tls.key", &key.serialize_pem());
        write(directory, "tls.crt", &certificate.pem());
    }
}

/// Writes a file whole, as a Secret's are, because others read it at the same time.
fn write(directory: &Path, name: &str, text: &str) {
    let new = directory.join("new");
    std::fs::write(&new, text).expect("written");
    std::fs::rename(new, directory.join(name)).expect("in its place");
}

fn client(endpoints: &[String], credentials: Arc<Credentials>) -> Client {
    let access = Access {
        credentials: Some(credentials),
        ..Access::default()
    };
    Client::with_access(endpoints, &access)
        .expect("endpoints")
        .with_timeout(Duration::from_mins(1))
}

/// Waits until every replica accepts, or refuses, the certificates in a directory. It takes a call
/// to find out, because in TLS 1.3 a client's handshake ends before the server has checked its
/// certificate.
async fn until(endpoints: &[String], directory: &Path, is_accepted: bool) {
    for endpoint in endpoints.chunks(1) {
        eventually("the replica reads its files again", async || {
            let answer = client(endpoint, credentials(directory, true))
                .status(v1::StatusRequest {})
                .await;
            (answer.is_ok() == is_accepted).then_some(())
        })
        .await;
    }
}

/// Writes until the sender of the credentials is gone. Each write has a new connection, to each
/// replica in turn, and is not repeated.
async fn load(
    endpoints: Vec<String>,
    credentials: watch::Receiver<Arc<Credentials>>,
    written: watch::Sender<usize>,
) {
    for (number, endpoint) in endpoints.chunks(1).cycle().enumerate() {
        if credentials.has_changed().is_err() {
            return;
        }
        let client = client(endpoint, credentials.borrow().clone());
        let action = if number == 0 {
            put_pool("p", "10.0.0.0/8")
        } else {
            grant(&format!("vm-{number}"), "p", None)
        };
        only(
            client
                .propose(propose([action]))
                .await
                .expect("no call fails"),
        )
        .expect("there are addresses");
        written.send_replace(number + 1);
    }
}

/// Failure mode: "Certificates near their expiry".
#[tokio::test(flavor = "multi_thread")]
async fn an_authority_is_replaced_and_no_call_fails() {
    let mut secured = Secured::start(&["admin=holdfast:admins"]);
    let endpoints = secured.group.endpoints.clone();
    let replicas = secured.directory("replicas");
    let admin = secured.directory("admin");
    let in_use = watch::Sender::new(credentials(&admin, true));
    let written = watch::Sender::new(0);
    let mut progress = written.subscribe();
    let load = tokio::spawn(load(endpoints.clone(), in_use.subscribe(), written));
    let mut go_on_with = async |directory: &Path| {
        in_use.send_replace(credentials(directory, true));
        let before = *progress.borrow();
        *progress
            .wait_for(|written| *written > before + 10)
            .await
            .expect("no call fails")
    };

    // Everybody learns to trust the next authority.
    let next = NextAuthority::new();
    let both = std::fs::read_to_string(admin.join("ca.crt")).expect("there") + &next.certificate;
    let next_admin = tempfile::tempdir().expect("a directory");
    next.issue(next_admin.path(), "holdfast:admins", &[]);
    for directory in [&admin, &replicas, next_admin.path()] {
        write(directory, "ca.crt", &both);
    }
    until(&endpoints, next_admin.path(), true).await;
    go_on_with(&admin).await;

    // It issues all certificates.
    let (host, _) = endpoints[0].split_once(':').expect("host:port");
    next.issue(&replicas, "holdfast:replicas", &[host]);
    write(next_admin.path(), "ca.crt", &next.certificate);
    until(&endpoints, next_admin.path(), true).await;
    go_on_with(next_admin.path()).await;

    // The previous CA is no longer trusted.
    write(&replicas, "ca.crt", &next.certificate);
    until(&endpoints, &admin, false).await;
    println!(
        "{} writes, and none failed",
        go_on_with(next_admin.path()).await
    );
    drop(in_use);
    load.await.expect("no call has failed");

    // A replica that restarts needs new connections to the others, and they to it.
    secured.group.kill(2);
    secured.group.start_replica(2);
    let restarted = client(&endpoints[2..], credentials(next_admin.path(), true));
    restarted
        .get_settings(v1::GetSettingsRequest::default())
        .await
        .expect("it follows a leader");
}
