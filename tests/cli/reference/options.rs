//! The options of the controller, the agent, the ledger, the CNI plugins and the Helm chart.

use std::collections::BTreeSet;

use clap::{Arg, FromArgMatches};
use holdfast_cni::{Directory, Ipam};
use holdfast_k8s_translate::duration;
use holdfast_server::config::{Config, Flags};
use holdfast_statemachine::row::Settings;

use super::flags::{Flag, arguments, flag_table, row, subcommand};
use super::{assert_page, code, prose, read, table};

/// The flags of a subcommand, with one table for each heading of its help.
fn flag_tables(name: &str) -> String {
    let command = subcommand(&[name]);
    let mut headings = vec![None];
    for heading in arguments(&command).map(Arg::get_help_heading) {
        if !headings.contains(&heading) {
            headings.push(heading);
        }
    }
    let section = |heading: Option<&str>| {
        let flags = flag_table(arguments(&command).filter(|arg| arg.get_help_heading() == heading));
        heading.map_or_default(|heading| format!("### {heading}\n\n")) + &flags
    };
    headings
        .into_iter()
        .map(section)
        .collect::<Vec<_>>()
        .join("\n\n")
}

fn settings() -> String {
    let it = Settings::DEFAULT;
    let setting = |arg: &Arg| {
        let default = match arg.get_long().expect("a flag") {
            "policy" => it.policy.to_string(),
            "allocation-order" => {
                holdfast_statemachine::row::AllocationOrder::default().to_string()
            }
            "default-capacity" => it.default_capacity.to_string(),
            "history-rows" => it.history_rows.to_string(),
            "history-age" => duration::format(it.history_age),
            "max-replicas" => it.max_replicas.to_string(),
            "unready-share" => it.unready_share.to_string(),
            "entry-changes" => it.entry_changes.to_string(),
            "rules-hold" => it.rules_hold.to_string(),
            "lost-pod-age" => duration::format(it.lost_pod_age),
            "force" | "dry-run" => String::new(),
            other => panic!("add the default of --{other} here"),
        };
        let [name, _, _, text] = row(arg);
        [name, code(default), text]
    };
    let command = subcommand(&["settings", "set"]);
    table(
        ["Flag", "Default", "Description"],
        arguments(&command)
            .filter(|arg| !arg.is_global_set())
            .map(setting),
    )
}

fn ipam() -> String {
    let name = format!("`{}`.", Ipam::TYPE);
    let directory = code(Directory::DEFAULT);
    let keys = [
        ("type", "required", name.as_str()),
        (
            "pools",
            "the `ipam.antrea.io/ippools` annotation of the Pod, or else of its Namespace",
            "IPPools, in order of preference.",
        ),
        (
            "ippools",
            "",
            "Antrea's name for `pools`. Set only one of them.",
        ),
        (
            "routes",
            "",
            "As for host-local. Routes are skipped for an IP family in which the Pod has no address.",
        ),
        (
            "dns",
            "",
            "The `dns` of the CNI result: `nameservers`, `domain`, `search` and `options`.",
        ),
        (
            "resolvConf",
            "",
            "A resolv.conf file on the Node, which is merged into `dns`.",
        ),
        ("agentDir", directory.as_str(), "The agent's `--agent-dir`."),
    ]
    .map(|(key, default, text)| [code(key), default.to_owned(), text.to_owned()]);
    // The keys that the plugin reads are the string patterns of `Ipam::read`.
    let source = read("agent/cni/src/ipam.rs");
    let arms = source
        .lines()
        .map(str::trim)
        .filter(|line| line.starts_with('"'));
    let arms = arms.filter(|arm| !arm.contains(" if "));
    let patterns = arms
        .filter_map(|arm| arm.split_once(" => "))
        .flat_map(|(patterns, _)| patterns.split(" | "));
    let known: BTreeSet<String> = patterns
        .map(|pattern| code(pattern.trim_matches('"')))
        .collect();
    assert_eq!(
        keys.iter()
            .map(|row| row[0].clone())
            .collect::<BTreeSet<_>>(),
        known
    );
    table(["Key of `ipam`", "Default", "Description"], keys)
}

/// Turns a path such as `docs/install.md#storage` into a link.
fn linked(word: &str) -> String {
    let path = word.trim_end_matches(['.', ',']);
    let Some(page) = path.strip_prefix("docs/") else {
        return word.to_owned();
    };
    word.replace(path, &format!("[{page}](../{page})"))
}

/// Each key of the chart's values, with the comment above it.
fn chart_values() -> String {
    let text = read("deploy/chart/values.yaml");
    let mut rows = Vec::new();
    let mut path = Vec::new();
    let mut comment = Vec::<String>::new();
    for line in text.lines().filter(|line| !line.is_empty()) {
        let content = line.trim_start();
        if let Some(words) = content.strip_prefix('#') {
            comment.extend(words.split_whitespace().map(linked));
            continue;
        }
        let (key, value) = content
            .split_once(':')
            .expect("each line has a key: write lists in flow style");
        path.truncate((line.len() - content.len()) / 2);
        path.push(key);
        if !value.is_empty() || !comment.is_empty() {
            rows.push([
                code(path.join(".")),
                code(value.trim()),
                prose(&comment.join(" ")),
            ]);
        }
        comment.clear();
    }
    table(["Value", "Default", "Description"], rows)
}

#[test]
fn the_page_is_current() {
    let page = format!(
        include_str!("options.md.in"),
        serve = flag_tables("serve"),
        agent = flag_tables("agent"),
        settings = settings(),
        ipam = ipam(),
        chart = chart_values(),
    );
    assert_page("options", &page);
}

/// `serve` applies its defaults after it has read the configuration file, so its help states them
/// by hand.
#[test]
fn passing_a_documented_default_to_serve_changes_nothing() {
    let serve = subcommand(&["serve"]);
    let config = |flag: Option<String>| {
        let base =
            "serve --name=a --data-dir=data --kubernetes --egress-gateway=on --archive=archive";
        let matches = serve
            .clone()
            .try_get_matches_from(base.split(' ').chain(flag.as_deref()))
            .expect("parses");
        format!(
            "{:?}",
            Config::load(Flags::from_arg_matches(&matches).expect("flags")).expect("is valid")
        )
    };
    let mut checked = 0;
    for arg in arguments(&serve) {
        let default = Flag::of(arg).default;
        // Numbers, sizes, durations and addresses. The other defaults may be descriptions.
        // `--default-capacity` overrides a setting of the ledger, and is absent from the
        // configuration unless given.
        if default.starts_with(|first: char| first.is_ascii_digit())
            && !default.contains(' ')
            && arg.get_id() != "default_capacity"
        {
            let flag = format!("--{}={default}", arg.get_long().expect("a flag"));
            assert_eq!(config(Some(flag)), config(None), "{arg}");
            checked += 1;
        }
    }
    assert!(checked > 15, "only {checked} defaults were found");
}
