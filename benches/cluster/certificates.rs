//! TLS certificates for the replicas, and an admin certificate for the clients.

use holdfast_api::Access;
use tempfile::TempDir;

/// The files, which are removed when this is dropped.
pub struct Certificates(TempDir);

impl Certificates {
    /// Makes one certificate for members at all of these addresses, which are `host:port`.
    pub fn new<'a>(addresses: impl Iterator<Item = &'a String>) -> Certificates {
        let directory = tempfile::tempdir().expect("a directory");
        let hosts: Vec<_> = addresses
            .map(|address| address.split(':').next().expect("host:port"))
            .collect();
        let hosts = format!("replicas={}", hosts.join(","));
        holdfast_test_support::run(
            holdfast_test_support::command()
                .args(["certs", "--replica", &hosts, "--dir"])
                .arg(directory.path()),
        )
        .expect(0);
        Certificates(directory)
    }

    /// The options of a member. etcd has the same ones, and each again with the prefix `peer-`.
    pub fn options(&self, prefix: &str) -> [String; 3] {
        [
            ("cert-file", "tls.crt"),
            ("key-file", "tls.key"),
            ("trusted-ca-file", "ca.crt"),
        ]
        .map(|(option, file)| {
            format!(
                "--{prefix}{option}={}",
                self.0.path().join("replicas").join(file).display()
            )
        })
    }

    /// How a client connects.
    pub fn access(&self) -> Access {
        Access {
            credentials: Some(holdfast_test_support::credentials(
                &self.0.path().join("admin"),
                true,
            )),
            ..Access::default()
        }
    }
}
