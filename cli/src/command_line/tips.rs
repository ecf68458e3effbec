//! Adds tips to usage errors that suggest the correct subcommand or flag.

use std::ffi::OsString;

use clap::builder::StyledStr;
use clap::error::{ContextKind, ContextValue, ErrorKind};
use clap::{ArgMatches, Command, Error};
use holdfast_api::{ClientError, escape};
use holdfast_k8s_translate::split_pod_name;

use crate::commands::{DEFAULT_ENDPOINTS, ENDPOINTS_VARIABLE};
use crate::plugin::command_name;

/// Subcommands and flags of other tools, or in the wrong place, each with a tip.
const WORD_TIPS: [(&[&str], &str); 25] = [
    (
        &["drain", "cordon"],
        "`holdfast drain NODE` moves the egress IPs off a Node",
    ),
    (&["undrain", "uncordon"], "use `holdfast undrain NODE`"),
    (&["fence"], "use `holdfast node fence NODE`"),
    (&["pin", "move"], "use `holdfast pin EGRESS NODE`"),
    (&["unpin"], "use `holdfast unpin EGRESS`"),
    (&["rebalance"], "use `holdfast rebalance`"),
    (
        &["sysdump", "bugtool", "must-gather"],
        "use `holdfast bug-report`",
    ),
    (
        &["create", "edit"],
        "create objects with kubectl or, without Kubernetes, with `holdfast apply -f FILE`",
    ),
    (&["--mode"], "only serve, dev and preflight have --mode"),
    (
        &["describe", "explain", "show"],
        "`holdfast explain NAME` describes an object",
    ),
    (
        &["endpoint", "health", "alarm", "status"],
        "`holdfast status` shows the health of each endpoint",
    ),
    (&["move-leader"], "use `holdfast leader transfer --to NAME`"),
    (
        &["-n", "--namespace"],
        "write a Pod or StatefulSet as NAMESPACE/NAME, and select the controller with --kubernetes=NAMESPACE/holdfast; \
         pools, Egresses and Nodes have no namespace",
    ),
    (
        &["-A", "--all-namespaces"],
        "leave it out: nothing is limited to a namespace unless you name one",
    ),
    (
        &["--no-headers"],
        "only lists have --no-headers; scripts can use -o json",
    ),
    (&["--write-out"], "use -o json or -o yaml"),
    (&["--peer-urls"], "use --address HOST:PORT"),
    (
        &["true", "false"],
        "an optional value follows its flag after =, as in --self-repair=false",
    ),
    (
        &["standalone", "antrea"],
        "serve, dev and preflight take the mode as --mode MODE",
    ),
    (&["backup"], "use `holdfast snapshot save FILE`"),
    (
        &["restore"],
        "use `holdfast snapshot restore FILE --data-dir DIR`",
    ),
    (
        &["config"],
        "use `holdfast settings get` or `holdfast settings set`",
    ),
    (
        &["history"],
        "use `holdfast history ADDRESS`, or a flag such as --egress NAME",
    ),
    (
        &["logs"],
        "use `kubectl logs`; `holdfast bug-report --kubernetes` collects all logs",
    ),
    (
        &["sts", "statefulset", "statefulsets"],
        "`holdfast reservation list` shows the IPs of each StatefulSet",
    ),
];
/// Adjacent words whose tip differs from that of the second word alone.
const PHRASE_TIPS: [([&str; 2], &str); 7] = [
    (
        ["leader", "move"],
        "use `holdfast leader transfer --to NAME`",
    ),
    (
        ["snapshot", "status"],
        "use `holdfast snapshot inspect FILE`",
    ),
    (["settings", "show"], "use `holdfast settings get`"),
    (["member", "show"], "use `holdfast member list`"),
    (["drain", "node"], "use `holdfast drain NODE`"),
    (["undrain", "node"], "use `holdfast undrain NODE`"),
    // By its spelling, the nearest subcommand is the opposite one.
    (
        ["node", "unfence"],
        "`holdfast node fence --help` describes what a fence does",
    ),
];
/// Words that the user probably means as a subcommand of `grant`, and not as an owner.
const VERBS: [&str; 7] = [
    "show", "describe", "status", "delete", "remove", "rm", "revoke",
];

/// Adds a tip to an error, if there is one.
pub fn add_tip(mut error: Error, command: &Command, words: &[OsString]) -> Error {
    let context = |kind| match error.get(kind) {
        Some(ContextValue::String(text)) => Some(text.as_str()),
        _ => None,
    };
    let is_history_address = words.iter().any(|word| word == "history")
        && context(ContextKind::InvalidArg).is_some_and(|name| !name.starts_with('-'));

    let tip = match error.kind() {
        ErrorKind::InvalidSubcommand | ErrorKind::UnknownArgument => {
            context(ContextKind::InvalidSubcommand)
                .or(context(ContextKind::InvalidArg))
                .and_then(|word| {
                    tip_for_deletion(word, words)
                        .or_else(|| tip_for_phrase(word, words))
                        .or_else(|| tip_for_reading(word, command, words))
                        .or_else(|| tip_for_word(word))
                        .or_else(|| tip_for_missing_equals(word, words))
                        .or_else(|| tip_for_namespace(error.kind(), word, words))
                })
        }
        // `dev` takes the word after `--kubernetes` for a directory.
        ErrorKind::ArgumentConflict => find_word_after("--kubernetes", words)
            .filter(|word| ["standalone", "antrea"].contains(word))
            .and_then(tip_for_word),
        ErrorKind::ValueValidation if is_history_address => {
            context(ContextKind::InvalidValue).and_then(tip_for_history)
        }
        ErrorKind::InvalidValue | ErrorKind::ValueValidation => {
            context(ContextKind::InvalidValue).and_then(|value| tip_for_variable(value, words))
        }
        _ => None,
    };

    if let Some(tip) = tip {
        let tip = tip.replace("`holdfast ", &format!("`{} ", command_name()));

        // Clap's own guesses go by spelling alone.
        error.remove(ContextKind::SuggestedSubcommand);
        error.remove(ContextKind::SuggestedArg);
        error.insert(
            ContextKind::Suggested,
            ContextValue::StyledStrs(vec![StyledStr::from(tip)]),
        );
    }
    error
}

fn tip_for_word(word: &str) -> Option<String> {
    let (_, tip) = WORD_TIPS.iter().find(|(words, _)| words.contains(&word))?;
    Some((*tip).to_owned())
}

/// For kubectl's `get` and its synonyms, before a noun or after one that lacks them.
fn tip_for_reading(word: &str, command: &Command, words: &[OsString]) -> Option<String> {
    if !["get", "list", "ls"].contains(&word) {
        return None;
    }

    let mut earlier = words.iter().skip(1).take_while(|typed| *typed != word);
    let Some(noun) = earlier.find_map(|typed| command.find_subcommand(typed)) else {
        let tip = "the noun comes first, as in `holdfast pool list` and `holdfast egress get NAME`";
        return Some(tip.to_owned());
    };

    let name = noun.get_name();
    let has_verb = |verb| noun.find_subcommand(verb).is_some();
    match (has_verb("list"), has_verb("get")) {
        (true, false) if word == "get" && name != "member" => Some(format!(
            "use `holdfast {name} list`, or for one object `holdfast explain NAME`"
        )),
        (true, _) => Some(format!("use `holdfast {name} list`")),
        (false, true) => Some(format!("use `holdfast {name} get`")),
        (false, false) => None,
    }
}

fn find_word_after<'a>(previous: &str, words: &'a [OsString]) -> Option<&'a str> {
    let position = words.iter().position(|word| word == previous)?;
    words.get(position + 1)?.to_str()
}

fn tip_for_phrase(word: &str, words: &[OsString]) -> Option<String> {
    // The error is about an unknown flag, whatever precedes it.
    if word.starts_with('-') {
        return None;
    }
    if let Some(kind) = find_word_after("history", words) {
        return tip_for_history_kind(kind);
    }

    let (_, tip) = PHRASE_TIPS
        .iter()
        .find(|([first, second], _)| find_word_after(first, words) == Some(*second))?;
    Some((*tip).to_owned())
}

/// For kubectl's `KIND NAME` and `KIND/NAME`.
fn tip_for_history_kind(kind: &str) -> Option<String> {
    let flags = match kind {
        "egress" => "--egress NAME",
        "node" => "--node NAME",
        "owner" => "--owner NAME",
        "pod" => "--pod NAMESPACE/NAME",
        "ipamclaim" => "--ipam-claim NAMESPACE/NAME",
        "sts" | "statefulset" | "reservation" => "--reservation NAMESPACE/NAME --ordinal N",
        _ => return None,
    };

    Some(format!("use `holdfast history {flags}`"))
}

/// By its spelling, `delete` is nearest to `release`, which is only for named owners.
fn tip_for_deletion(word: &str, words: &[OsString]) -> Option<String> {
    if !["delete", "del", "remove", "rm"].contains(&word) {
        return None;
    }

    let for_noun = words.iter().find_map(|noun| match noun.to_str()? {
        "member" => Some("use `holdfast member remove NAME`"),
        "reservation" => Some("use `holdfast reservation release NAMESPACE/NAME`"),
        "set-aside" => Some("see `holdfast set-aside release --help`"),
        "grant" | "owner" => Some("use `holdfast release OWNER`"),
        _ => None,
    });
    let for_object = "use `kubectl delete KIND NAME`; without Kubernetes, remove the object from \
                      its manifests and run `holdfast apply -f DIR --set NAME --prune`";
    Some(for_noun.unwrap_or(for_object).to_owned())
}

/// After a space, the value of `--kubernetes` counts as an argument, so a `word` is left over.
fn tip_for_missing_equals(word: &str, words: &[OsString]) -> Option<String> {
    let value = find_word_after("--kubernetes", words)?;

    let is_stateful_set = value.contains('/') && !value.starts_with('-');
    (is_stateful_set && !word.starts_with('-')).then(|| {
        format!(
            "the value needs =, as in --kubernetes={}",
            escape::line(value)
        )
    })
}

/// For `status --kubernetes NAMESPACE`.
fn tip_for_namespace(kind: ErrorKind, word: &str, words: &[OsString]) -> Option<String> {
    // Clap corrects a mistyped subcommand, and `serve` connects to no install.
    if kind != ErrorKind::UnknownArgument || words.iter().any(|typed| typed == "serve") {
        return None;
    }

    let value = find_word_after("--kubernetes", words)?;
    (value == word && resembles_dns_label(value)).then(|| {
        format!("for the install in the Namespace {value}, write --kubernetes={value}/holdfast")
    })
}

/// The tip for a command that has failed with `--kubernetes NAMESPACE/NAME`. The parser must accept
/// that, because `explain --kubernetes shop/kafka` is correct.
pub fn tip_for_failure(words: &[OsString]) -> Option<String> {
    let value = find_word_after("--kubernetes", words)?;
    let (namespace, name) = value.split_once('/')?;

    (resembles_dns_label(namespace) && resembles_dns_label(name))
        .then(|| format!("if {value} is the controller's StatefulSet, write --kubernetes={value}"))
}

/// The tip for a client that has fallen back to the default endpoints, and found no replica there.
pub fn tip_for_default_endpoints(error: &ClientError, words: &[OsString]) -> Option<String> {
    let ClientError::Unreachable { tried } = error else {
        return None;
    };

    let is_default = |(endpoint, _): &(String, String)| DEFAULT_ENDPOINTS.contains(&&**endpoint);
    let is_flag = |word: &OsString| word.to_string_lossy().starts_with("--endpoints");
    let is_chosen = words.iter().any(is_flag) || std::env::var_os(ENDPOINTS_VARIABLE).is_some();
    if is_chosen || !tried.iter().all(is_default) {
        return None;
    }

    Some(
        "these are the default endpoints. For a controller in a cluster, add --kubernetes; \
         to try Holdfast on this machine, start `holdfast dev --example`"
            .to_owned(),
    )
}

fn resembles_dns_label(text: &str) -> bool {
    let is_alphanumeric = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit();
    text.starts_with(is_alphanumeric) && text.chars().all(|c| is_alphanumeric(c) || c == '-')
}

/// Unlike `explain`, `history` takes a name only after the flag of its kind.
fn tip_for_history(value: &str) -> Option<String> {
    // For a mistyped IP, the error already says what to write.
    if value.contains(':') || !value.starts_with(char::is_alphabetic) {
        return None;
    }

    if let Some(tip) = value.split('/').next().and_then(tip_for_history_kind) {
        return Some(tip);
    }

    let name = escape::line(value);
    let Some((namespace, own_name)) = name.split_once('/') else {
        return Some(format!(
            "for an Egress, use `holdfast history --egress {name}`; \
             otherwise --node, --owner, --pod or --reservation"
        ));
    };

    Some(match split_pod_name(own_name) {
        Some((set, ordinal)) => format!(
            "for the Pod of a StatefulSet, use `holdfast history --reservation {namespace}/{set} \
             --ordinal {ordinal}`; otherwise --pod or --ipam-claim"
        ),
        None => format!(
            "for a StatefulSet, use `holdfast history --reservation {name} --ordinal N`; \
             otherwise --pod or --ipam-claim"
        ),
    })
}

/// Clap names the flag even if the value is from its variable.
fn tip_for_variable(value: &str, words: &[OsString]) -> Option<String> {
    let has_value = |text: &OsString| {
        text.to_string_lossy()
            .split([',', '='])
            .any(|part| part == value)
    };
    let is_source = |(name, text): &(OsString, OsString)| {
        name.to_string_lossy().starts_with("HOLDFAST_") && (text == value || has_value(text))
    };
    let (name, _) = std::env::vars_os()
        .find(is_source)
        .filter(|_| !words.iter().any(has_value))?;
    Some(format!("the variable {} has this value", name.display()))
}

/// Refuses to allocate an IP to an owner such as `delete`, unless it follows `--`.
pub fn refuse_verb_as_owner(matches: &ArgMatches, words: &[OsString]) -> Result<(), Error> {
    let owner = matches
        .subcommand_matches("grant")
        .and_then(|grant| grant.get_one::<String>("owner"));
    match owner
        .filter(|owner| VERBS.contains(&owner.as_str()) && !words.iter().any(|word| word == "--"))
    {
        Some(owner) => Err(Error::raw(
            ErrorKind::InvalidSubcommand,
            format!(
                "the subcommands of grant are list, get and release\n\n  tip: for an owner named {owner}, write \
                 `{} grant --pool POOL -- {owner}`\n",
                command_name()
            ),
        )),
        None => Ok(()),
    }
}

#[test]
fn only_the_default_endpoints_suggest_kubernetes() {
    let tip = |endpoint: &str, word: &str| {
        let tried = vec![(endpoint.to_owned(), "refused".to_owned())];
        tip_for_default_endpoints(&ClientError::Unreachable { tried }, &[word.into()])
    };

    assert!(tip(DEFAULT_ENDPOINTS[0], "status").is_some_and(|tip| tip.contains("--kubernetes")));
    assert_eq!(
        tip(DEFAULT_ENDPOINTS[0], "--endpoints=127.0.0.1:7601"),
        None
    );
    assert_eq!(tip("holdfast-0:7601", "--kubernetes"), None);
}
