//! The `holdfast` command line.
//!
//! | module | has |
//! |---|---|
//! | `commands` | the subcommands that call a running controller, `apply` of manifest files among them |
//! | `dev` | three replicas in one process |
//! | `agent` | the flags of the node agent |
//! | `agent_removal` | cleans up a Node whose agent stops for good |
//! | `command_line` | rules for all flags and variables, and tips for usage errors |
//! | `help` | the top-level help, with subcommands grouped by task |
//! | `connection_help` | the connection flags, which the help shows only once |
//! | `plugin` | the binary as `kubectl holdfast` |
//! | `failure` | errors and exit codes |

mod agent;
mod agent_removal;
mod command_line;
mod commands;
mod connection_help;
mod dev;
mod failure;
mod help;
mod plugin;

use std::process::ExitCode;

use clap::{ArgMatches, CommandFactory, FromArgMatches, Parser, Subcommand};
use holdfast_server::{config, serve, version};

use failure::Failure;

#[derive(Debug, Parser)]
#[command(name = "holdfast", version = version::describe_build(), max_term_width = 110)]
#[command(about = help::ABOUT, long_about = help::LONG_ABOUT)]
struct Holdfast {
    #[command(subcommand)]
    verb: Option<Verb>,
}

#[derive(Debug, Subcommand)]
enum Verb {
    /// Run a controller replica
    Serve(Box<config::Flags>),
    /// Run the node agent for CNI IPAM and the Egress gateway
    ///
    /// The agent serves the holdfast-ipam CNI plugin and, with --egress-gateway, hosts egress IPs.
    /// Every option except --cleanup can also be set as an environment variable.
    Agent(Box<agent::AgentArgs>),
    /// Run a local three-replica controller on manifest files
    ///
    /// No Kubernetes cluster is needed. The replicas run in one process and talk gRPC over
    /// loopback. The manifests are applied as the set `dev`, and again whenever a file changes;
    /// objects that are removed from the files are deleted. Each change is printed with its
    /// revision, time and cause.
    ///
    /// With --kubernetes, the controller watches the cluster of the current kubeconfig instead and
    /// writes its allocations back. It refuses to start if another controller serves that cluster.
    Dev(dev::DevArgs),
    /// Create or renew the CA and the mTLS certificates
    ///
    /// Run this daily. It renews certificates that have less than a third of their lifetime left,
    /// and leaves valid ones alone. Replicas reload their certificates without a restart. The first
    /// run also generates a value for --cluster-token.
    Certs(Box<commands::certs::CertsArgs>),
    #[command(flatten)]
    Ask(Box<commands::Verb>),
    /// Print a shell completion script
    #[command(after_help = "Example:\n  source <(holdfast completion bash)")]
    Completion {
        /// The shell
        #[arg(value_enum)]
        shell: clap_complete::Shell,
    },
    /// List the flags that select a controller and authenticate to it
    Options,
    /// Print the version and the commit of this binary
    ///
    /// `holdfast status` shows those of the replicas.
    Version,
}

/// The clap command. Its help depends on whether the binary runs as `holdfast` or as the kubectl
/// plugin.
pub fn command() -> clap::Command {
    let command = command_line::checked(Holdfast::command());
    let command = connection_help::point_to_connection_flags(command);
    if plugin::is_plugin() {
        help::with_grouped_help(
            plugin::adapt_help_for_kubectl(command, commands::EXPLAIN_USAGE),
            plugin::EXAMPLES,
        )
    } else {
        help::with_grouped_help(command, help::EXAMPLES)
    }
}

/// Runs the subcommand. Without one, prints the long help.
async fn run(verb: Option<Verb>) -> Result<(), Failure> {
    match verb {
        None => commands::print_lines(command().render_long_help()),
        Some(Verb::Serve(flags)) => Ok(serve::run(*flags).await?),
        Some(Verb::Agent(args)) => agent::run(*args).await,
        Some(Verb::Dev(args)) => dev::run(args).await,
        Some(Verb::Certs(args)) => commands::certs::run(*args).await,
        Some(Verb::Options) => {
            commands::print_lines(connection_help::describe_connection_flags().trim_end())
        }
        Some(Verb::Version) => {
            commands::print_lines(Holdfast::command().render_version().trim_end())
        }
        Some(Verb::Ask(verb)) => Box::pin(verb.run()).await,
        Some(Verb::Completion { shell }) => {
            let mut script = Vec::new();
            clap_complete::generate(shell, &mut Holdfast::command(), "holdfast", &mut script);
            commands::print_lines(String::from_utf8_lossy(&script).trim_end())
        }
    }
}

/// Each worker has a stack and a heap of its own, so with one for each core, an agent's memory would
/// grow with its Node's size. Its gateway has its own threads.
const AGENT_WORKERS: usize = 2;

/// Runs the command line of this process.
pub fn main() -> ExitCode {
    let matches = command_line::parse_args(command());
    let read = Holdfast::from_arg_matches(&matches);
    let verb = read
        .unwrap_or_else(|error| command_line::exit_with_error(&error.format(&mut command())))
        .verb;

    // With one thread, a slow disk or read would delay Raft's heartbeats.
    let mut runtime = tokio::runtime::Builder::new_multi_thread();
    if matches!(verb, Some(Verb::Agent(_))) {
        runtime.worker_threads(AGENT_WORKERS);
    }
    let runtime = match runtime.enable_all().build() {
        Ok(runtime) => runtime,
        Err(error) => return report_exit(Err(Failure::from(error)), None),
    };

    let is_client = matches!(verb, Some(Verb::Ask(_)));
    let result = runtime.block_on(run(verb));
    // Tasks in the background must not keep the process alive.
    runtime.shutdown_background();
    report_exit(result, is_client.then_some(&matches))
}

/// `client` has the arguments of a subcommand that calls a controller.
fn report_exit(result: Result<(), Failure>, client: Option<&ArgMatches>) -> ExitCode {
    match result {
        Ok(()) | Err(Failure::Closed) => ExitCode::SUCCESS,
        Err(failure) => {
            commands::eprint_lines(format_args!("{}: {failure}", plugin::command_name()));
            command_line::print_failure_tip();
            if let (Some(matches), Failure::Client(error)) = (client, &failure) {
                command_line::print_endpoint_tip(error);
                command_line::print_stale_tip(error, matches);
            }
            ExitCode::from(failure.exit_code())
        }
    }
}

#[test]
fn the_clap_definition_is_valid() {
    Holdfast::command().debug_assert();
}
