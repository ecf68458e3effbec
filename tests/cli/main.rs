//! The `holdfast` binary as its users run it, with real processes on loopback.

#![allow(clippy::too_many_lines, reason = "a test reads best in one piece")]

mod apply;
mod apply_to_kubernetes;
mod backups;
mod bridged;
mod bug_report;
mod citations;
mod conflicts;
mod connections;
mod debug_log;
mod dev_once;
mod documented_commands;
mod dry_run;
mod endpoints;
mod escapes;
mod exit_codes;
mod floating;
mod follow;
mod gateway_flags;
mod habits;
mod help;
mod history;
mod invalid_annotations;
mod limits;
mod logs;
mod manifests;
mod mistakes;
mod networks;
mod outage;
mod overload;
mod preflight;
mod reference;
mod roles;
mod serve;
mod set_aside;
mod storage;
mod values;
mod verbs;
mod views;
mod watch;
mod widths;
