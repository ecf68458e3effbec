//! Finds the Kubernetes API server.

use std::path::PathBuf;
use std::time::Duration;

use clap::Args;
use kube::config::{KubeConfigOptions, Kubeconfig as Read};
use kube::{Client, Config};

use crate::error::Error;

/// How long connecting to the API server may take.
const CONNECT: Duration = Duration::from_secs(10);
/// How long a list or a watch may be silent: a little longer than a watch lasts.
const SILENCE: Duration = Duration::from_mins(5);

/// Which API server, and who asks it. By default it is found by `KUBECONFIG` or `~/.kube/config`, else as a Pod does.
#[derive(Args, Clone, Debug, Default)]
pub struct Kubeconfig {
    /// The kubeconfig of the cluster [default: as for kubectl]
    #[arg(long, global = true, help_heading = "Kubernetes", value_name = "FILE")]
    pub kubeconfig: Option<PathBuf>,
    /// The context of the kubeconfig [default: its current one]
    #[arg(long, global = true, help_heading = "Kubernetes", value_name = "NAME")]
    pub context: Option<String>,
}

impl Kubeconfig {
    /// A client of that API server, for callers that retry by themselves, each in its own way.
    pub async fn client(&self) -> Result<Client, Error> {
        self.client_that(false).await
    }

    /// A client that asks again while the API server is overloaded or unavailable.
    pub async fn patient_client(&self) -> Result<Client, Error> {
        self.client_that(true).await
    }

    async fn client_that(&self, retries: bool) -> Result<Client, Error> {
        let refused = |error: &dyn std::fmt::Display| Error::Config(format!("kubernetes: {error}"));
        let mut config = self.config().await.map_err(|error| refused(&error))?;
        config.connect_timeout = Some(CONNECT);
        config.read_timeout = Some(SILENCE);
        config.default_retry = retries;
        Client::try_from(config).map_err(|error| refused(&error))
    }

    async fn config(&self) -> Result<Config, Box<dyn std::error::Error + Send + Sync>> {
        let options = KubeConfigOptions { context: self.context.clone(), ..KubeConfigOptions::default() };
        Ok(match (&self.kubeconfig, &self.context) {
            (Some(path), _) => Config::from_custom_kubeconfig(Read::read_from(path)?, &options).await?,
            (None, Some(_)) => Config::from_kubeconfig(&options).await?,
            (None, None) => Config::infer().await?,
        })
    }

    /// Whether anything is named.
    pub fn is_given(&self) -> bool {
        self.kubeconfig.is_some() || self.context.is_some()
    }
}
