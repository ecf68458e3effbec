//! `holdfast agent`: the agent of one Node.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use clap::Args;
use holdfast_api::Access;
use holdfast_api::connection::{Connect, Hosts};
use holdfast_api::tls::{CredentialFiles, Credentials, KeyPairFiles};
use holdfast_bridge::translate::duration;
use holdfast_node::{Installation, Options, Replicas, Task};
use tracing::info;

use crate::failure::Failure;
use crate::logging::{self, Format};
use crate::serve::Signals;

/// The options of `holdfast agent`.
#[derive(Debug, Args)]
#[command(after_help = "Example: holdfast agent --node-name node1 --endpoints 127.0.0.1:7601")]
pub struct AgentArgs {
    /// The name of this Node
    #[arg(long, env = "HOLDFAST_NODE_NAME", value_name = "NAME")]
    node_name: String,
    /// All replicas, because only the leader answers
    #[arg(long, env = "HOLDFAST_ENDPOINTS", value_name = "HOST:PORT,...", value_delimiter = ',', required = true)]
    endpoints: Vec<String>,
    /// Reach these hosts at these addresses, without DNS
    #[arg(long, env = "HOLDFAST_RESOLVE", value_name = "NAME=IP,...")]
    resolve: Option<Hosts>,
    /// The authorities of the replicas' certificates; without them connections are in plain text
    #[arg(long, env = "HOLDFAST_CERTIFICATE_AUTHORITY", value_name = "FILE")]
    certificate_authority: Option<PathBuf>,
    /// A token of a Pod on this Node, for the audience holdfast
    #[arg(long, env = "HOLDFAST_TOKEN_FILE", value_name = "FILE", requires = "certificate_authority")]
    token_file: Option<PathBuf>,
    /// A certificate of the user system:node:NAME, instead of a token
    #[arg(long, env = "HOLDFAST_CLIENT_CERTIFICATE", value_name = "FILE")]
    #[arg(requires_all = ["certificate_authority", "client_key"])]
    client_certificate: Option<PathBuf>,
    /// The key of that certificate
    #[arg(long, env = "HOLDFAST_CLIENT_KEY", value_name = "FILE", requires = "client_certificate")]
    client_key: Option<PathBuf>,
    /// The directory of journal, spool and sockets; networks name another one as ipam.agentDir
    #[arg(long, env = "HOLDFAST_AGENT_DIR", value_name = "DIR", default_value = Options::DATA_DIR)]
    agent_dir: PathBuf,
    /// A directory that is empty after the Node has restarted, and only then
    #[arg(long, env = "HOLDFAST_RUN_DIR", value_name = "DIR", default_value = "/run/holdfast")]
    run_dir: PathBuf,
    /// How long an ADD waits for the group, or for a reservation that is on its way: 5s to 3m
    #[arg(long, env = "HOLDFAST_ADD_WAIT", value_name = "DURATION", default_value = "30s", value_parser = add_wait)]
    add_wait: Duration,
    /// Install the plugins that lie beside this program, and the networks
    #[arg(long, env = "HOLDFAST_INSTALL")]
    install: bool,
    /// Remove the networks, and the plugins after the last attachment; this overrides --install
    #[arg(long, env = "HOLDFAST_UNINSTALL")]
    uninstall: bool,
    /// The directory whose *.conflist files are installed, and followed when they change
    #[arg(long, env = "HOLDFAST_NETWORKS", value_name = "DIR")]
    networks: Option<PathBuf>,
    /// Where the container runtime looks for plugins, for --install and --uninstall
    #[arg(long, env = "HOLDFAST_CNI_BIN_DIR", value_name = "DIR", default_value = "/opt/cni/bin")]
    cni_bin_dir: PathBuf,
    /// Where the container runtime looks for networks, for --install and --uninstall
    #[arg(long, env = "HOLDFAST_CNI_CONF_DIR", value_name = "DIR", default_value = "/etc/cni/net.d")]
    cni_conf_dir: PathBuf,
    /// Serve /metrics, /livez and /readyz here
    #[arg(long, env = "HOLDFAST_METRICS_LISTEN", value_name = "HOST:PORT")]
    metrics_listen: Option<String>,
    /// The form of the log
    #[arg(long, env = "HOLDFAST_LOG_FORMAT", value_enum, default_value_t)]
    log_format: Format,
    /// What is logged: error, warn, info, debug or trace
    #[arg(long, env = "HOLDFAST_LOG_LEVEL", value_name = "LEVEL", default_value = "info")]
    log_level: String,
}

fn add_wait(text: &str) -> Result<Duration, &'static str> {
    let allowed = duration::parse(text).filter(|millis| (5_000..=180_000).contains(millis));
    allowed.map(Duration::from_millis).ok_or("a duration from 5s to 3m is allowed")
}

/// Runs the agent until a signal stops it, or until it cannot go on.
pub async fn run(args: AgentArgs) -> Result<(), Failure> {
    logging::start(args.log_format, &args.log_level)?;
    let mut signals = Signals::listen()?;
    let own = args.client_certificate.zip(args.client_key).map(|(certificate, key)| KeyPairFiles { certificate, key });
    let read = args.certificate_authority.map(|authorities| Credentials::read(CredentialFiles { authorities, own }));
    let credentials = read.transpose().map_err(|error| Failure::Usage(error.to_string()))?.map(Arc::new);
    let connect = Connect::resolving(args.resolve.unwrap_or_default());
    let access = Access { credentials, connect, ..Access::default() };
    let installation = Installation {
        task: match (args.uninstall, args.install) {
            (true, _) => Task::Uninstall,
            (false, true) => Task::Install,
            (false, false) if args.networks.is_some() => {
                return Err(Failure::Usage("networks: nothing is installed without --install: add that".to_owned()));
            }
            (false, false) => Task::Leave,
        },
        plugins: std::env::current_exe()?.with_file_name(""),
        networks: args.networks,
        bin_dir: args.cni_bin_dir,
        conf_dir: args.cni_conf_dir,
    };
    info!(node = args.node_name, version = env!("CARGO_PKG_VERSION"), "started");
    let options = Options {
        node: args.node_name,
        replicas: Replicas { endpoints: args.endpoints, access, token_file: args.token_file },
        data_dir: args.agent_dir,
        run_dir: args.run_dir,
        add_wait: args.add_wait,
        installation,
        metrics_listen: args.metrics_listen,
    };
    tokio::select! {
        ended = holdfast_node::run(options) => ended?,
        name = signals.next() => info!(signal = name, "stopped"),
    }
    Ok(())
}
