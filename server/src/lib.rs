//! A controller replica: `holdfast serve`, its configuration, and the services around the Raft
//! node.
//!
//! This crate must never know the CLI's subcommands or the node agent.
//!
//! | module | has |
//! |---|---|
//! | [`wire`] | conversion between protobuf messages and the ledger's types |
//! | `auth` | authentication, authorization, and the audit log |
//! | [`traces`], [`logging`] | OTLP traces, and logs |
//! | `threads` | the runtimes that keep other work from delaying Raft |
//! | [`grpc`] | the gRPC services |
//! | [`archive`] | backups of snapshots and the log to a directory or S3 |
//! | `metrics` | `/metrics`, `/livez` and `/readyz` |
//! | [`kubeconfig`], [`bridge`] | the Kubernetes client, and the Kubernetes bridge of a replica |
//! | `security`, [`config`] | certificates and roles from files; flags, variables and the configuration file |
//! | `self_repair` | replaces empty members, and the volumes of deleted Nodes |
//! | [`path`], `log_level` | checks of paths and log levels |
//! | [`version`] | the release and the commit of this build |
//! | [`serve`] | runs all of it |

mod api_server_probe;
pub mod archive;
mod auth;
mod bootstrap_guard;
pub mod bridge;
pub mod config;
mod error;
pub mod grpc;
pub mod kubeconfig;
mod log_level;
mod log_repeats;
pub mod logging;
mod metrics;
pub mod path;
mod security;
mod self_repair;
pub mod serve;
mod threads;
pub mod traces;
pub mod version;
mod watchdog;
pub mod wire;

pub use error::Error;
