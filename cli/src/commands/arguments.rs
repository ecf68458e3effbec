//! Connection, authentication and output flags of the client subcommands.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use clap::Args;
use encoding_rs::UTF_8;
use holdfast_api::host::EndpointUrl;
use holdfast_api::tls::{CredentialFiles, Credentials, KeyPairFiles};
use holdfast_api::{Access, Client, ClientError, v1};
use holdfast_k8s_preflight::{Finding, find_recreated_services, find_terminating_claims};
use holdfast_k8s_translate::duration;
use holdfast_server::kubeconfig::Kubeconfig;

use super::names::Namespaced;
use super::output::{self, Format};
use super::port_forward;
use crate::failure::Failure;
use crate::plugin::is_plugin;

/// The default addresses of a local controller. `holdfast dev` uses these if they are free.
pub const DEFAULT_ENDPOINTS: [&str; 3] = ["127.0.0.1:7601", "127.0.0.1:7602", "127.0.0.1:7603"];

/// The endpoints variable. `--kubernetes` overrides it, so clap must not treat it as `--endpoints`.
pub const ENDPOINTS_VARIABLE: &str = "HOLDFAST_ENDPOINTS";
/// The StatefulSet that `deploy` installs.
const DEFAULT_STATEFUL_SET: &str = "holdfast/holdfast";

/// The flags that all client subcommands share.
#[derive(Args, Clone, Debug)]
pub struct ClientArguments {
    #[arg(
        help = "Controller replicas; one reachable replica is enough [env: HOLDFAST_ENDPOINTS] [default: \
                  127.0.0.1:7601, 127.0.0.1:7602 and 127.0.0.1:7603]"
    )]
    #[arg(
        long,
        value_delimiter = ',',
        global = true,
        help_heading = "Client",
        value_name = "HOST:PORT,..."
    )]
    #[arg(conflicts_with = "kubernetes")]
    endpoints: Option<Vec<EndpointUrl>>,
    /// Timeout of each call, including any wait for a leader election, such as 500ms, 10s or 1m30s
    #[arg(long, env = "HOLDFAST_TIMEOUT", default_value = "30s", value_parser = parse_positive_duration, global = true)]
    #[arg(help_heading = "Client", value_name = "DURATION", aliases = ["command-timeout", "request-timeout"])]
    pub timeout: Duration,
    /// CA bundle that verifies the replicas. Without it, the connection is plaintext
    #[arg(
        long,
        env = "HOLDFAST_CERTIFICATE_AUTHORITY",
        global = true,
        help_heading = "Client",
        value_name = "FILE"
    )]
    #[arg(visible_alias = "cacert")]
    pub certificate_authority: Option<PathBuf>,
    /// Client certificate for mTLS
    #[arg(
        long,
        env = "HOLDFAST_CLIENT_CERTIFICATE",
        global = true,
        help_heading = "Client",
        value_name = "FILE"
    )]
    #[arg(requires_all = ["client_key", "certificate_authority"], visible_alias = "cert")]
    pub client_certificate: Option<PathBuf>,
    /// Private key of the client certificate
    #[arg(
        long,
        env = "HOLDFAST_CLIENT_KEY",
        global = true,
        help_heading = "Client",
        value_name = "FILE"
    )]
    #[arg(requires = "client_certificate", visible_alias = "key")]
    pub client_key: Option<PathBuf>,
    /// Kubernetes token with the audience `holdfast`, instead of a client certificate
    #[arg(
        long,
        env = "HOLDFAST_TOKEN_FILE",
        global = true,
        help_heading = "Client",
        value_name = "FILE"
    )]
    #[arg(
        conflicts_with = "client_certificate",
        requires = "certificate_authority"
    )]
    pub token_file: Option<PathBuf>,
    /// Output format; wide adds columns to a table
    #[arg(short, long, value_enum, default_value_t, global = true)]
    #[arg(hide_possible_values = true, value_name = "table|wide|json|yaml")]
    pub output: Format,
    /// Connect to this controller StatefulSet by port-forwarding through the API server [without a
    /// value: holdfast/holdfast]
    #[arg(
        long,
        global = true,
        help_heading = "Kubernetes",
        value_name = "NAMESPACE/NAME"
    )]
    #[arg(num_args = 0..=1, require_equals = true, default_missing_value = DEFAULT_STATEFUL_SET)]
    kubernetes: Option<Namespaced>,
    #[command(flatten)]
    pub kubeconfig: Kubeconfig,
    /// Secret with the client certificate, in the controller's namespace [default: the first
    /// readable one of holdfast-admin, holdfast-operator and holdfast-viewer]
    #[arg(long, global = true, help_heading = "Kubernetes", value_name = "NAME")]
    #[arg(conflicts_with_all = ["service_account", "client_certificate", "token_file"])]
    secret: Option<String>,
    /// Authenticate with a token requested for this ServiceAccount, instead of a client certificate
    #[arg(
        long,
        global = true,
        help_heading = "Kubernetes",
        value_name = "NAMESPACE/NAME"
    )]
    #[arg(conflicts_with_all = ["client_certificate", "token_file"])]
    service_account: Option<Namespaced>,
}

/// The replicas that a subcommand connects to.
pub struct Group {
    endpoints: Vec<String>,
    access: Access,
    timeout: Duration,
}

impl Group {
    /// A client of all replicas.
    pub fn client(&self) -> Result<Client, ClientError> {
        self.client_for(&self.endpoints)
    }

    /// A separate client for each endpoint.
    pub fn client_per_endpoint(&self) -> Result<Vec<(String, Client)>, ClientError> {
        self.endpoints
            .iter()
            .map(|endpoint| Ok((endpoint.clone(), self.client_for([endpoint])?)))
            .collect()
    }

    fn client_for<E: AsRef<str>>(
        &self,
        endpoints: impl IntoIterator<Item = E>,
    ) -> Result<Client, ClientError> {
        Ok(Client::with_access(endpoints, &self.access)?.with_timeout(self.timeout))
    }
}

impl ClientArguments {
    /// A client of all replicas. It fails if they are not of one Raft cluster.
    pub async fn client(&self) -> Result<Client, Failure> {
        Ok(self
            .resolve_replicas()
            .await?
            .client()?
            .with_outage_reports(|line| output::eprint_line(line))
            .verify_single_cluster()
            .await?)
    }

    /// Resolves the replicas' endpoints and credentials.
    pub async fn resolve_replicas(&self) -> Result<Group, Failure> {
        let (endpoints, access) = match self.find_stateful_set() {
            Some(group) => {
                let found =
                    tokio::time::timeout(self.timeout, self.resolve_via_kubernetes(&group)).await;
                found.map_err(|_| port_forward::timeout_error(self.timeout))??
            }
            None if self.kubeconfig.is_given()
                || self.secret.is_some()
                || self.service_account.is_some() =>
            {
                let options = "--kubeconfig, --context, --secret and --service-account";
                return Err(Failure::Usage(format!("{options} require --kubernetes")));
            }
            None => (self.endpoints()?, self.load_credentials()?),
        };
        Ok(Group {
            endpoints,
            access,
            timeout: self.timeout,
        })
    }

    /// The controller's StatefulSet, if the replicas are reached through the API server.
    pub fn find_stateful_set(&self) -> Option<Namespaced> {
        // As a kubectl plugin, use kubectl's cluster.
        let implied = || is_plugin().then(|| DEFAULT_STATEFUL_SET.parse().expect("it has a name"));
        self.kubernetes
            .clone()
            .or_else(|| implied().filter(|_| self.endpoints.is_none()))
    }

    /// With `--kubernetes`, the replicas' terminating PVCs and recreated Services, as far as the
    /// user may list the objects.
    pub async fn inspect_install(&self) -> Result<Vec<Finding>, Failure> {
        let Some(set) = self.find_stateful_set() else {
            return Ok(Vec::new());
        };

        let client = self.kubeconfig.retrying_client().await?;
        let (mut findings, services) = tokio::join!(
            find_terminating_claims(&client, &set.namespace),
            Box::pin(find_recreated_services(&client, &set.namespace)),
        );
        findings.extend(services);
        Ok(findings)
    }

    fn endpoints(&self) -> Result<Vec<String>, Failure> {
        let text = |url: &EndpointUrl| url.as_ref().to_owned();
        let read = |item: &str| {
            let refused = |allowed| {
                Failure::Usage(format!(
                    "{ENDPOINTS_VARIABLE}: {item:?} is not allowed; expected {allowed}"
                ))
            };
            item.parse().map(|url| text(&url)).map_err(refused)
        };
        match (&self.endpoints, std::env::var_os(ENDPOINTS_VARIABLE)) {
            (Some(given), _) => Ok(given.iter().map(text).collect()),
            (None, Some(list)) => list.to_string_lossy().split(',').map(read).collect(),
            (None, None) => Ok(DEFAULT_ENDPOINTS.map(str::to_owned).to_vec()),
        }
    }

    /// The replicas of a StatefulSet. Certificate and token files override the credentials stored
    /// in the cluster.
    async fn resolve_via_kubernetes(
        &self,
        group: &Namespaced,
    ) -> Result<(Vec<String>, Access), Failure> {
        let client = self.kubeconfig.retrying_client().await?;
        let namespace = &group.namespace;
        let endpoints = port_forward::fetch_endpoints(&client, group).await?;
        let mut access = self.load_credentials()?;
        if access.credentials.is_none() || self.secret.is_some() {
            let credentials = match &self.service_account {
                Some(_) => port_forward::fetch_ca_bundle(&client, namespace).await?,
                None => {
                    port_forward::fetch_client_certificate(
                        &client,
                        namespace,
                        self.secret.as_deref(),
                    )
                    .await?
                }
            };
            access.credentials = Some(Arc::new(credentials));
        }
        if let Some(account) = &self.service_account {
            access.token = Some(port_forward::request_token(&client, account).await?);
        }
        access.connect = port_forward::connector(client, namespace.clone());
        access.connect_timeout = Some(port_forward::CONNECT_TIMEOUT);
        Ok((endpoints, access))
    }

    fn load_credentials(&self) -> Result<Access, Failure> {
        let own = self.client_certificate.clone().zip(self.client_key.clone());
        let own = own.map(|(certificate, key)| KeyPairFiles { certificate, key });
        let files = self
            .certificate_authority
            .clone()
            .map(|authorities| CredentialFiles { authorities, own });
        let credentials = files
            .map(Credentials::read)
            .transpose()
            .map_err(|error| Failure::Usage(error.to_string()))?;
        let read = |path: &PathBuf| {
            let refused =
                |why: &str| Failure::Usage(format!("token-file: {}: {why}", path.display()));
            let bytes = std::fs::read(path).map_err(|error| refused(&error.to_string()))?;
            let (text, _, is_malformed) = UTF_8.decode(&bytes);
            if is_malformed {
                return Err(refused("expected text in UTF-8 or UTF-16"));
            }
            match text.split_whitespace().collect::<Vec<_>>()[..] {
                [token] => Ok(token.to_owned()),
                _ => Err(refused("expected one token and nothing else")),
            }
        };
        let token = self.token_file.as_ref().map(read).transpose()?;
        Ok(Access {
            credentials: credentials.map(Arc::new),
            token,
            ..Access::default()
        })
    }

    pub fn is_table_output(&self) -> bool {
        self.output.is_table()
    }

    /// Whether tables show all their columns.
    pub fn is_wide(&self) -> bool {
        self.output == Format::Wide
    }
}

/// Sets a flag from the value of `--kubernetes`, unless the two contradict each other.
pub fn merge_flag<T: PartialEq>(name: &str, flag: &mut Option<T>, value: T) -> Result<(), Failure> {
    if flag.as_ref().is_some_and(|given| *given != value) {
        return Err(Failure::Usage(format!(
            "--{name} contradicts the value of --kubernetes: give the {name} only once"
        )));
    }

    *flag = Some(value);
    Ok(())
}

/// A duration that is malformed or zero.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error("expected {}, above 0s", duration::ALLOWED)]
pub struct BadDuration;

pub fn parse_positive_duration(text: &str) -> Result<Duration, BadDuration> {
    let millis = duration::parse(text).filter(|millis| *millis > 0);
    millis.map(Duration::from_millis).ok_or(BadDuration)
}

/// The consistency of a read.
#[derive(Args, Clone, Copy, Debug, Default)]
pub struct ReadOptions {
    /// Read from the replica's local state, without a quorum, and report how stale it may be. By
    /// default, reads are linearizable
    #[arg(long)]
    pub stale: bool,
}

impl ReadOptions {
    pub fn to_message(self) -> v1::Read {
        v1::Read {
            stale: self.stale,
            ..v1::Read::default()
        }
    }

    /// Prints the staleness bound of a stale read.
    pub fn print_staleness(self, header: &v1::Header) {
        if self.stale {
            let age = header
                .stale_by_ms
                .map_or("an unknown time".to_owned(), |age| {
                    format!("at most {age} ms")
                });
            output::eprint_line(format_args!(
                "served by {}, stale by {age}",
                header.served_by
            ));
        }
    }

    /// Reads a list page by page. The header is that of the first page, so that a watch from its
    /// revision on misses nothing.
    pub async fn fetch_all_pages<T>(
        self,
        mut page: impl AsyncFnMut(
            Option<v1::Read>,
        ) -> Result<(Option<v1::Header>, Vec<T>, String), ClientError>,
    ) -> Result<(v1::Header, Vec<T>), ClientError> {
        let mut first = None;
        let mut all = Vec::new();
        let mut read = self.to_message();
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
        assert_eq!(
            parse_positive_duration("500ms"),
            Ok(Duration::from_millis(500))
        );
        assert!(parse_positive_duration("0s").is_err() && parse_positive_duration("5").is_err());
    }
}
