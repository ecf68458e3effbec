//! Parses `--log-level`.
//!
//! `EnvFilter` takes any unknown word for the name of a module, so `warning` alone would turn all
//! logging off.

use tracing_subscriber::EnvFilter;
use tracing_subscriber::filter::LevelFilter;

use crate::error::Error;

/// The crates that log under a name that begins with `holdfast_`.
const CRATES: [&str; 9] = [
    "agent",
    "api",
    "bridge",
    "cli",
    "gateway",
    "k8s_tokens",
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

/// What `debug` stands for. The libraries' debug lines would bury ours, and openraft is off as it
/// is by default. A module's name matches as a prefix, so this covers all of our crates.
const DEBUG_DIRECTIVES: &str = "info,openraft=off,holdfast=debug";

/// Reads a level such as `info`, or directives such as `info,holdfast_raft=debug`.
pub fn parse_filter(text: &str) -> Result<EnvFilter, Error> {
    let refused = |what: &str| {
        let crates = CRATES.map(|name| format!("holdfast_{name}")).join(", ");
        Error::Config(format!(
            "log-level: {what:?} is not allowed; expected error, warn, info, debug, trace, or directives such as \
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
            .parse(expand_debug(&directives))
            .map_err(|_| refused(text)),
    }
}

/// Joins the directives, and limits the level `debug` to Holdfast's own modules.
fn expand_debug(directives: &[&str]) -> String {
    let parse_level = |directive: &str| directive.parse::<LevelFilter>().ok();
    let level = directives.iter().copied().rev().find_map(parse_level);
    if level != Some(LevelFilter::DEBUG) {
        return directives.join(",");
    }

    // The last directive for a module counts, so the user's own come after ours.
    let mut expanded = vec![DEBUG_DIRECTIVES];
    for &directive in directives {
        if parse_level(directive).is_none() {
            expanded.push(directive);
        }
    }
    expanded.join(",")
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

#[test]
fn debug_covers_only_the_libraries_that_are_named() {
    let parse = |text: &str| parse_filter(text).expect("it is valid").to_string();

    for (text, meaning) in [
        ("debug", "info,openraft=off,holdfast=debug"),
        (
            "DEBUG,h2=debug",
            "info,openraft=off,holdfast=debug,h2=debug",
        ),
        ("openraft=debug,debug", "info,openraft=debug,holdfast=debug"),
        ("debug,warn", "warn"),
    ] {
        assert_eq!(parse(text), parse(meaning), "{text}");
    }
    assert_eq!(parse("trace"), "trace");
}
