//! Parses `--log-level`.
//!
//! `EnvFilter` takes any unknown word for the name of a module, so `warning` alone would turn all
//! logging off.

use tracing_subscriber::EnvFilter;
use tracing_subscriber::filter::LevelFilter;

use crate::error::Error;

/// The crates that log under a name that begins with `holdfast_`.
const CRATES: [&str; 9] = [
    "api",
    "bridge",
    "cli",
    "egress",
    "k8s_tokens",
    "node",
    "raft",
    "server",
    "statemachine",
];
/// Other crates that may be named without a level.
const LIBRARIES: [&str; 9] = [
    "h2",
    "hyper",
    "kube",
    "object_store",
    "openraft",
    "rustls",
    "sled",
    "tonic",
    "tower",
];

/// Reads a level such as `info`, or directives such as `info,holdfast_raft=debug`.
pub fn parse_filter(text: &str) -> Result<EnvFilter, Error> {
    let refused = |what: &str| {
        let crates = CRATES.map(|name| format!("holdfast_{name}")).join(", ");
        Error::Config(format!(
            "log-level: {what:?} is not allowed: error, warn, info, debug, trace, or directives such as \
             info,holdfast_raft=debug; Holdfast's modules are in {crates}"
        ))
    };
    let directives: Vec<&str> = text
        .split(',')
        .map(str::trim)
        .filter(|directive| !directive.is_empty())
        .collect();
    match directives.iter().find(|directive| !is_directive(directive)) {
        Some(wrong) => Err(refused(wrong)),
        None if directives.is_empty() => Err(refused(text)),
        None => EnvFilter::builder()
            .parse(directives.join(","))
            .map_err(|_| refused(text)),
    }
}

fn is_directive(directive: &str) -> bool {
    let is_level = |word: &str| !word.is_empty() && word.parse::<LevelFilter>().is_ok();
    // `EnvFilter` itself checks the syntax of span filters.
    if is_level(directive) || directive.contains('[') {
        return true;
    }
    let (module, level) = directive
        .split_once('=')
        .map_or((directive, None), |(module, level)| (module, Some(level)));
    let root = module.split("::").next().unwrap_or_default();
    let is_known = match root.strip_prefix("holdfast_") {
        Some(name) => CRATES.contains(&name),
        None => {
            root == "holdfast" || LIBRARIES.contains(&root) || (level.is_some() && !is_level(root))
        }
    };
    let is_path = !root.is_empty()
        && module
            .chars()
            .all(|c| c.is_ascii_alphanumeric() || "_:".contains(c));
    is_known && is_path && level.is_none_or(is_level)
}
