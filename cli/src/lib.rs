//! The `holdfast` command line.
//!
//! | module | has |
//! |---|---|
//! | `commands` | the subcommands that call a running controller, `apply` of manifest files among them |
//! | `dev` | three replicas in one process |
//! | `certs` | the CA and the certificates |
//! | `agent` | the flags of the node agent |
//! | `plugin` | the binary as `kubectl holdfast` |
//! | `failure` | errors and exit codes |

mod agent;
mod certs;
mod commands;
mod dev;
mod failure;
mod plugin;

use std::process::ExitCode;

use clap::{CommandFactory, FromArgMatches, Parser, Subcommand};
use holdfast_server::{config, serve};

use failure::Failure;

const LONG_ABOUT: &str = "\
Holdfast is a replicated ledger of who holds which IP address in a Kubernetes cluster, and of which Node carries \
which Egress address. Three replicas agree on one log, so that contiguous addresses for StatefulSets and Egress \
placements are decided once, in one order, durably.";

const EXAMPLES: &str = "\
Start here:
  holdfast dev --example           three replicas in this process, fed with example manifests
  holdfast reservation list        from another terminal: what each StatefulSet holds or waits for
  holdfast explain NAME            what anything holds, what it waits for, and why
  holdfast watch --after 0         every change so far and from now on, and what made it

A group of your own:
  holdfast serve --name a --data-dir /var/lib/holdfast --listen 10.0.0.1:7601 \\
    --initial-members a=10.0.0.1:7601,b=10.0.0.2:7601,c=10.0.0.3:7601 \\
    --cert-file a.crt --key-file a.key --trusted-ca-file ca.crt

Exit codes:
  0  done, or recorded and waiting for addresses or Nodes
  1  refused by a rule
  2  wrong use
  3  no replica reachable
  4  the fate of a write is unknown; repeating it is safe";

#[derive(Debug, Parser)]
#[command(name = "holdfast", version, about = "A replicated ledger of IP addresses and Egress placements")]
#[command(long_about = LONG_ABOUT, after_help = EXAMPLES, max_term_width = 110)]
struct Holdfast {
    #[command(subcommand)]
    verb: Option<Verb>,
}

#[derive(Debug, Subcommand)]
enum Verb {
    /// Run a replica of a group
    Serve(Box<config::Flags>),
    /// Run the agent of a Node, which gets its Pods their addresses
    Agent(Box<agent::AgentArgs>),
    /// Run three replicas in this process, fed with the manifests of a directory
    Dev(dev::DevArgs),
    /// Make and renew the certificates of replicas and people
    Certs(Box<certs::CertsArgs>),
    #[command(flatten)]
    Ask(Box<commands::Verb>),
    /// Print a completion script
    #[command(after_help = "Example: source <(holdfast completion bash)")]
    Completion {
        /// For this shell
        #[arg(value_enum)]
        shell: clap_complete::Shell,
    },
}

/// The command line, with the help that fits the name by which it was called.
pub fn command() -> clap::Command {
    let command = Holdfast::command();
    if plugin::is_plugin() { plugin::for_kubectl(command, commands::EXPLAIN_USAGE) } else { command }
}

/// Runs the verb. Without one, prints the long help.
async fn run(verb: Option<Verb>) -> Result<(), Failure> {
    match verb {
        None => commands::say(command().render_long_help()),
        Some(Verb::Serve(flags)) => Ok(serve::run(*flags).await?),
        Some(Verb::Agent(args)) => agent::run(*args).await,
        Some(Verb::Dev(args)) => dev::run(args).await,
        Some(Verb::Certs(args)) => certs::run(*args).await,
        Some(Verb::Ask(verb)) => verb.run().await,
        Some(Verb::Completion { shell }) => {
            let mut script = Vec::new();
            clap_complete::generate(shell, &mut Holdfast::command(), "holdfast", &mut script);
            commands::say(String::from_utf8_lossy(&script).trim_end())
        }
    }
}

/// Runs the command line of this process.
pub fn main() -> ExitCode {
    let read = Holdfast::from_arg_matches(&command().get_matches());
    let verb = read.unwrap_or_else(|error| error.format(&mut command()).exit()).verb;
    let runtime = match tokio::runtime::Builder::new_multi_thread().enable_all().build() {
        Ok(runtime) => runtime,
        Err(error) => return ended(Err(Failure::from(error))),
    };
    let result = runtime.block_on(run(verb));
    // Tasks in the background must not keep the process alive.
    runtime.shutdown_background();
    ended(result)
}

fn ended(result: Result<(), Failure>) -> ExitCode {
    match result {
        Ok(()) | Err(Failure::Closed) => ExitCode::SUCCESS,
        Err(failure) => {
            eprintln!("{}: {failure}", plugin::typed());
            ExitCode::from(failure.exit_code())
        }
    }
}

#[test]
fn the_command_line_makes_sense() {
    Holdfast::command().debug_assert();
}
