//! The arguments of every client verb, and the group that they name.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use clap::Args;
use holdfast_api::tls::{CredentialFiles, Credentials, KeyPairFiles};
use holdfast_api::{Access, Client, ClientError, v1};
use holdfast_bridge::translate::duration;
use holdfast_server::kubeconfig::Kubeconfig;

use super::names::Namespaced;
use super::output::{self, Format};
use super::port_forward;
use crate::failure::Failure;
use crate::plugin::is_plugin;

/// Where a local group listens by default; `holdfast dev` uses these if they are free.
pub const DEFAULT_ENDPOINTS: [&str; 3] = ["127.0.0.1:7601", "127.0.0.1:7602", "127.0.0.1:7603"];

/// The variable that names endpoints. `--kubernetes` counts more, so clap must not take it for `--endpoints`.
const ENDPOINTS: &str = "HOLDFAST_ENDPOINTS";
/// The group that `deploy` makes.
const GROUP: &str = "holdfast/holdfast";

/// Which replicas a client verb asks, for how long, and the form of its answer.
#[derive(Args, Clone, Debug)]
pub struct ClientArguments {
    #[arg(help = "Replicas to ask, comma-separated; one that answers is enough [env: HOLDFAST_ENDPOINTS] [default: \
                  127.0.0.1:7601, 127.0.0.1:7602 and 127.0.0.1:7603]")]
    #[arg(long, value_delimiter = ',', global = true, help_heading = "Client", value_name = "HOST:PORT,...")]
    #[arg(conflicts_with = "kubernetes")]
    endpoints: Option<Vec<String>>,
    /// How long a call may take: an integer and ms, s or m
    #[arg(long, env = "HOLDFAST_TIMEOUT", default_value = "30s", value_parser = span, global = true)]
    #[arg(help_heading = "Client", value_name = "DURATION")]
    pub timeout: Duration,
    /// The certificates of the authorities whose replicas are trusted. Without them the connection is in plain text
    #[arg(long, env = "HOLDFAST_CERTIFICATE_AUTHORITY", global = true, help_heading = "Client", value_name = "FILE")]
    pub certificate_authority: Option<PathBuf>,
    /// Your certificate
    #[arg(long, env = "HOLDFAST_CLIENT_CERTIFICATE", global = true, help_heading = "Client", value_name = "FILE")]
    #[arg(requires_all = ["client_key", "certificate_authority"])]
    pub client_certificate: Option<PathBuf>,
    /// The private key of your certificate
    #[arg(long, env = "HOLDFAST_CLIENT_KEY", global = true, help_heading = "Client", value_name = "FILE")]
    #[arg(requires = "client_certificate")]
    pub client_key: Option<PathBuf>,
    /// A file with a token of the Kubernetes API for the audience holdfast, in place of a certificate
    #[arg(long, env = "HOLDFAST_TOKEN_FILE", global = true, help_heading = "Client", value_name = "FILE")]
    #[arg(conflicts_with = "client_certificate", requires = "certificate_authority")]
    pub token_file: Option<PathBuf>,
    /// The form of the answer: a table for people, json or yaml for programs
    #[arg(short, long, value_enum, default_value_t, global = true, help_heading = "Client")]
    #[arg(hide_possible_values = true, value_name = "table|json|yaml")]
    pub output: Format,
    /// Ask the replicas of this StatefulSet in a Kubernetes cluster, over its API server [default: holdfast/holdfast]
    #[arg(long, global = true, help_heading = "Kubernetes", value_name = "NAMESPACE/NAME")]
    #[arg(num_args = 0..=1, require_equals = true, default_missing_value = GROUP)]
    kubernetes: Option<Namespaced>,
    #[command(flatten)]
    kubeconfig: Kubeconfig,
    /// The Secret with your certificate, in the Namespace of the replicas [default: holdfast-admin, holdfast-operator or
    /// holdfast-viewer, the first that you may read]
    #[arg(long, global = true, help_heading = "Kubernetes", value_name = "NAME")]
    #[arg(conflicts_with_all = ["service_account", "client_certificate", "token_file"])]
    secret: Option<String>,
    /// Be this ServiceAccount, with a token that the API server makes, in place of a certificate
    #[arg(long, global = true, help_heading = "Kubernetes", value_name = "NAMESPACE/NAME")]
    #[arg(conflicts_with_all = ["client_certificate", "token_file"])]
    service_account: Option<Namespaced>,
}

/// The replicas that a verb asks.
pub struct Group {
    endpoints: Vec<String>,
    access: Access,
    timeout: Duration,
}

impl Group {
    /// A client of all replicas.
    pub fn client(&self) -> Result<Client, ClientError> {
        self.client_of(&self.endpoints)
    }

    /// Each endpoint, with a client of it alone.
    pub fn each(&self) -> Result<Vec<(String, Client)>, ClientError> {
        self.endpoints.iter().map(|endpoint| Ok((endpoint.clone(), self.client_of([endpoint])?))).collect()
    }

    fn client_of<E: AsRef<str>>(&self, endpoints: impl IntoIterator<Item = E>) -> Result<Client, ClientError> {
        Ok(Client::with_access(endpoints, &self.access)?.with_timeout(self.timeout))
    }
}

impl ClientArguments {
    /// A client of all replicas.
    pub async fn client(&self) -> Result<Client, Failure> {
        Ok(self.group().await?.client()?)
    }

    /// The replicas, and how to reach them.
    pub async fn group(&self) -> Result<Group, Failure> {
        // A plugin of kubectl asks the cluster that kubectl asks.
        let implied = || is_plugin().then(|| GROUP.parse().expect("it has a name"));
        let in_kubernetes = self.kubernetes.clone().or_else(|| implied().filter(|_| self.endpoints.is_none()));
        let (endpoints, access) = match in_kubernetes {
            Some(group) => {
                let found = tokio::time::timeout(self.timeout, self.over_kubernetes(&group)).await;
                found.map_err(|_| port_forward::silent(self.timeout))??
            }
            None if self.kubeconfig.is_given() || self.secret.is_some() || self.service_account.is_some() => {
                let options = "--kubeconfig, --context, --secret and --service-account";
                return Err(Failure::Usage(format!("{options} are only for --kubernetes")));
            }
            None => (self.endpoints(), self.access()?),
        };
        Ok(Group { endpoints, access, timeout: self.timeout })
    }

    fn endpoints(&self) -> Vec<String> {
        let variable = || Some(std::env::var(ENDPOINTS).ok()?.split(',').map(str::to_owned).collect());
        let default = || DEFAULT_ENDPOINTS.map(str::to_owned).to_vec();
        self.endpoints.clone().or_else(variable).unwrap_or_else(default)
    }

    /// The replicas of a StatefulSet. Files of certificates and tokens count more than what the cluster has.
    async fn over_kubernetes(&self, group: &Namespaced) -> Result<(Vec<String>, Access), Failure> {
        let client = self.kubeconfig.patient_client().await?;
        let namespace = &group.namespace;
        let endpoints = port_forward::endpoints(&client, group).await?;
        let mut access = self.access()?;
        if access.credentials.is_none() || self.secret.is_some() {
            let credentials = match &self.service_account {
                Some(_) => port_forward::public_authorities(&client, namespace).await?,
                None => port_forward::certificate(&client, namespace, self.secret.as_deref()).await?,
            };
            access.credentials = Some(Arc::new(credentials));
        }
        if let Some(account) = &self.service_account {
            access.token = Some(port_forward::token(&client, account).await?);
        }
        access.connect = port_forward::through(client, namespace.clone());
        access.connect_timeout = Some(port_forward::CONNECT);
        Ok((endpoints, access))
    }

    fn access(&self) -> Result<Access, Failure> {
        let own = self.client_certificate.clone().zip(self.client_key.clone());
        let own = own.map(|(certificate, key)| KeyPairFiles { certificate, key });
        let files = self.certificate_authority.clone().map(|authorities| CredentialFiles { authorities, own });
        let credentials =
            files.map(Credentials::read).transpose().map_err(|error| Failure::Usage(error.to_string()))?;
        let read = |path: &PathBuf| {
            let text = std::fs::read_to_string(path);
            text.map_err(|error| Failure::Usage(format!("token-file: {}: {error}", path.display())))
        };
        let token = self.token_file.as_ref().map(read).transpose()?.map(|token| token.trim().to_owned());
        Ok(Access { credentials: credentials.map(Arc::new), token, ..Access::default() })
    }

    /// Whether the answer is for people.
    pub fn for_people(&self) -> bool {
        self.output == Format::Table
    }
}

/// Reads a duration such as `500ms`, `10s` or `2m`.
pub fn span(text: &str) -> Result<Duration, String> {
    let millis = duration::parse(text).filter(|millis| *millis > 0);
    millis.map(Duration::from_millis).ok_or_else(|| "an integer and ms, s, m, h or d, such as 500ms or 10s".to_owned())
}

/// How a read is answered.
#[derive(Args, Clone, Copy, Debug, Default)]
pub struct Reading {
    /// Accept an old answer: the replica answers from its own state, and says how old that may be
    #[arg(long)]
    pub stale: bool,
}

impl Reading {
    /// The request's part of it.
    pub fn read(self) -> v1::Read {
        v1::Read { stale: self.stale, ..v1::Read::default() }
    }

    /// Prints how old a stale answer may be.
    pub fn remark(self, header: &v1::Header) {
        if self.stale {
            let age = header.stale_by_ms.map_or("an unknown time".to_owned(), |age| format!("at most {age} ms"));
            output::remark(format_args!("answered by {}, stale by {age}", header.served_by));
        }
    }

    /// Reads a list page by page. The header is that of the first page, so that a watch from its revision on misses
    /// nothing.
    pub async fn pages<T>(
        self,
        mut page: impl AsyncFnMut(Option<v1::Read>) -> Result<(Option<v1::Header>, Vec<T>, String), ClientError>,
    ) -> Result<(v1::Header, Vec<T>), ClientError> {
        let (mut first, mut all) = (None, Vec::new());
        let mut read = self.read();
        loop {
            let (header, items, next) = page(Some(read.clone())).await?;
            first = first.or(header);
            all.extend(items);
            if next.is_empty() {
                return Ok((first.unwrap_or_default(), all));
            }
            read.page_token = next;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_duration_is_positive() {
        assert_eq!(span("500ms"), Ok(Duration::from_millis(500)));
        assert!(span("0s").is_err() && span("5").is_err());
    }
}
