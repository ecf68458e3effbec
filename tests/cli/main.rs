//! The `holdfast` binary as its users run it, with real processes on loopback.

mod apply;
mod apply_to_kubernetes;
mod backups;
mod conflicts;
mod connections;
mod dev_once;
mod dry_run;
mod endpoints;
mod escapes;
mod exit_codes;
mod follow;
mod gateway_flags;
mod habits;
mod help;
mod history;
mod logs;
mod manifests;
mod networks;
mod overload;
mod preflight;
mod reference;
mod roles;
mod serve;
mod values;
mod verbs;
mod watch;
