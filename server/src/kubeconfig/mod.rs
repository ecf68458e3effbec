//! The Kubernetes client. It finds the API server and connects to it as client-go does.
//!
//! | file | does |
//! |---|---|
//! | `proxy` | selects the proxy: the kubeconfig's `proxy-url`, or `HTTPS_PROXY` and `HTTP_PROXY` |
//! | `no_proxy` | matches `NO_PROXY` by Go's rules |
//! | `transport` | connects, and detects dead connections |

mod no_proxy;
mod proxy;
#[cfg(test)]
mod tests;
mod transport;

use std::path::PathBuf;

use clap::Args;
use kube::config::{KubeConfigOptions, Kubeconfig as Read};
use kube::{Client, Config};
use tower::BoxError;

use self::proxy::Proxy;
use crate::error::Error;

/// Selects the API server and credentials. The default is `KUBECONFIG`, `~/.kube/config`, then the
/// in-cluster config.
#[derive(Args, Clone, Debug, Default)]
pub struct Kubeconfig {
    /// Path to the kubeconfig file [default: as for kubectl]
    #[arg(long, global = true, help_heading = "Kubernetes", value_name = "FILE")]
    pub kubeconfig: Option<PathBuf>,
    /// The kubeconfig context to use [default: the current context]
    #[arg(long, global = true, help_heading = "Kubernetes", value_name = "NAME")]
    pub context: Option<String>,
}

impl Kubeconfig {
    /// A client without retries, for callers that have their own backoff.
    pub async fn client(&self) -> Result<Client, Error> {
        self.build_client(false).await
    }

    /// A client that retries while the API server is overloaded or unavailable.
    pub async fn retrying_client(&self) -> Result<Client, Error> {
        self.build_client(true).await
    }

    async fn build_client(&self, retries: bool) -> Result<Client, Error> {
        let client = async {
            let (mut config, proxy_url) = self.load_config().await?;
            config.default_retry = retries;
            let proxy = Proxy::select(&config.cluster_url, proxy_url, |name| {
                std::env::var(name).ok()
            })?;
            transport::build_client(&config, proxy)
        };
        client
            .await
            .map_err(|error: BoxError| Error::Config(format!("kubernetes: {error}")))
    }

    /// The configuration, and the `proxy-url` of its cluster.
    async fn load_config(&self) -> Result<(Config, Option<String>), BoxError> {
        match self.read_kubeconfig().await {
            Err(error) if !self.is_given() => match Config::incluster() {
                Ok(config) => Ok((config, None)),
                Err(in_cluster) => Err(format!(
                    "no usable kubeconfig ({error}), and not in a Pod ({in_cluster})"
                )
                .into()),
            },
            read => read,
        }
    }

    async fn read_kubeconfig(&self) -> Result<(Config, Option<String>), BoxError> {
        let mut file = self
            .kubeconfig
            .as_ref()
            .map_or_else(Read::read, Read::read_from)?;
        let name = self.context.as_ref().or(file.current_context.as_ref());
        let context = file
            .contexts
            .iter()
            .find(|it| Some(&it.name) == name)
            .and_then(|it| it.context.as_ref());
        let cluster = file
            .clusters
            .iter_mut()
            .find(|it| Some(&it.name) == context.map(|it| &it.cluster));
        // Without a `proxy-url`, kube would parse HTTPS_PROXY, and fail on it even where NO_PROXY
        // applies.
        let proxy_url = cluster.and_then(|it| {
            it.cluster
                .as_mut()?
                .proxy_url
                .replace("http://unused".to_owned())
        });
        let options = KubeConfigOptions {
            context: self.context.clone(),
            ..KubeConfigOptions::default()
        };
        Ok((
            Config::from_custom_kubeconfig(file, &options).await?,
            proxy_url,
        ))
    }

    /// Whether `--kubeconfig` or `--context` is set.
    pub fn is_given(&self) -> bool {
        self.kubeconfig.is_some() || self.context.is_some()
    }
}
