//! Three replicas with mTLS.

use std::path::PathBuf;

use tempfile::TempDir;

use crate::{LocalCluster, Ran, command, free_addresses, run};

/// Three replicas with certificates, and clients with certificates of their own.
pub struct Secured {
    pub group: LocalCluster,
    pub certificates: TempDir,
}

impl Secured {
    /// Starts the cluster. Certificates are made for these users as well: each is
    /// `NAME=ORGANIZATION`.
    pub fn start(users: &[&str]) -> Secured {
        Secured::start_with(users, None)
    }

    /// Starts it with a file of roles.
    pub fn start_with(users: &[&str], roles: Option<&str>) -> Secured {
        let certificates = tempfile::tempdir().expect("a directory");
        let roles_file = certificates
            .path()
            .join("roles.yaml")
            .to_str()
            .expect("text")
            .to_owned();
        let endpoints = free_addresses(3);
        let (host, _) = endpoints[0].split_once(':').expect("host:port");
        let mut certs = command();
        certs.arg("certs").arg("--dir").arg(certificates.path());
        certs
            .args(["--replica", &format!("replicas={host}")])
            .args(users.iter().flat_map(|user| ["--user", *user]));
        run(&mut certs).expect(0);
        let own = certificates.path().join("replicas");
        let file = |name: &str| own.join(name).to_str().expect("text").to_owned();
        let certificate = file("tls.crt");
        let key = file("tls.key");
        let authorities = file("ca.crt");
        let options = [
            "--cert-file",
            &certificate,
            "--key-file",
            &key,
            "--trusted-ca-file",
            &authorities,
        ]
        .map(str::to_owned);
        let mut options: Vec<&str> = options.iter().map(String::as_str).collect();
        if let Some(roles) = roles {
            std::fs::write(&roles_file, roles).expect("written");
            options.extend(["--roles-file", &roles_file]);
        }
        let group = LocalCluster::start_at(endpoints, &options, &[]);
        Secured {
            group,
            certificates,
        }
    }

    /// Runs a client subcommand with the certificate of a user.
    pub fn holdfast(&self, user: &str, args: &[&str]) -> Ran {
        let directory = self.directory(user);
        let mut verb = command();
        verb.args(args)
            .env("HOLDFAST_ENDPOINTS", self.group.endpoints.join(","));
        verb.env("HOLDFAST_CERTIFICATE_AUTHORITY", directory.join("ca.crt"));
        verb.env("HOLDFAST_CLIENT_CERTIFICATE", directory.join("tls.crt"));
        run(verb.env("HOLDFAST_CLIENT_KEY", directory.join("tls.key")))
    }

    pub fn directory(&self, name: &str) -> PathBuf {
        self.certificates.path().join(name)
    }
}
