//! Finds `HOLDFAST_*` variables that have no effect.
//!
//! They only cause a warning: after a rollback, a Pod may still have the variables of a newer
//! release.

use std::collections::BTreeSet;

use clap::Command;

/// A subcommand, another component's variable that is easily mistaken for its own, and the correct
/// variable.
const CONFUSABLE_VARIABLES: [(&str, &str, &str); 5] = [
    ("agent", "HOLDFAST_EGRESS_GATEWAY", "HOLDFAST_AGENT_GATEWAY"),
    (
        "agent",
        "HOLDFAST_EGRESS_RESTART_LEASE",
        "HOLDFAST_RESTART_LEASE",
    ),
    ("agent", "HOLDFAST_DATA_DIR", "HOLDFAST_AGENT_DIR"),
    ("serve", "HOLDFAST_AGENT_GATEWAY", "HOLDFAST_EGRESS_GATEWAY"),
    (
        "serve",
        "HOLDFAST_RESTART_LEASE",
        "HOLDFAST_EGRESS_RESTART_LEASE",
    ),
];
/// From this Jaro similarity on, a known name is suggested. Unlike an edit distance, it finds a name
/// whose last word was left out, such as `TOKEN_FILE` for `TOKEN`.
const SIMILARITY_MIN: f64 = 0.8;
const PREFIX: &str = "HOLDFAST_";

/// Returns a warning for each variable that no subcommand reads, or that is set instead of the
/// subcommand's own.
pub fn unused_variable_warnings(command: &Command, subcommand: Option<&str>) -> Vec<String> {
    let known = known_env_variables(command);
    let warning = |name: &str| {
        let twin = CONFUSABLE_VARIABLES
            .iter()
            .find(|(of, other, _)| Some(*of) == subcommand && *other == name);
        let meant = match twin {
            Some((.., own)) if std::env::var_os(own).is_none() => Some(*own),
            _ if known.contains(name) => return None,
            _ => most_similar(name, &known),
        };
        let tip = meant.map_or_default(|meant| format!("; did you mean {meant}?"));
        Some(format!(
            "warning: the variable {} has no effect{tip}",
            name.escape_debug()
        ))
    };
    let set = std::env::vars_os().filter_map(|(name, value)| {
        let name = name
            .into_string()
            .ok()
            .filter(|name| name.starts_with(PREFIX))?;
        (!is_service_link(&name, &value.to_string_lossy())).then_some(name)
    });
    set.filter_map(|name| warning(&name)).collect()
}

fn known_env_variables(command: &Command) -> BTreeSet<&str> {
    let own = command
        .get_arguments()
        .filter_map(|arg| arg.get_env()?.to_str());
    own.chain(command.get_subcommands().flat_map(known_env_variables))
        .collect()
}

fn most_similar<'a>(name: &str, known: &BTreeSet<&'a str>) -> Option<&'a str> {
    let similarity = |other: &str| {
        strsim::jaro(
            name.trim_start_matches(PREFIX),
            other.trim_start_matches(PREFIX),
        )
    };
    let best = known
        .iter()
        .copied()
        .max_by(|one, other| similarity(one).total_cmp(&similarity(other)));
    best.filter(|best| similarity(best) >= SIMILARITY_MIN)
}

/// Whether the kubelet has set it for a Service whose name begins with `holdfast`.
fn is_service_link(name: &str, value: &str) -> bool {
    name.contains("_SERVICE_")
        || name.contains("_PORT_")
        || (name.ends_with("_PORT") && value.contains("://"))
}
