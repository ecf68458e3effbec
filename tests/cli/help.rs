//! The command's help and completion scripts, and documents that have to keep up with their
//! sources.

use std::process::Command;

use holdfast_test_support::{holdfast, run};

#[test]
fn the_command_without_arguments_prints_its_help() {
    let ran = holdfast(&[]).expect(0);
    for text in [
        "egress IPs",
        "holdfast dev --example",
        "Exit codes:",
        "safe to retry",
        "Manage egress IPs:\n  egress ",
    ] {
        assert!(ran.out.contains(text), "{text:?} is not in {}", ran.out);
    }
    assert_eq!(holdfast(&["--help"]).expect(0).out.trim(), ran.out.trim());
}

/// The subcommands that the help lists.
fn verbs() -> Vec<String> {
    let help = holdfast(&["-h"]).expect(0).out;
    let listed = help
        .lines()
        .take_while(|line| *line != "Options:")
        .filter(|line| line.starts_with("  "));
    listed
        .filter_map(|line| line.split_whitespace().next().map(str::to_owned))
        .collect()
}

#[test]
fn every_verb_has_help_and_is_documented() {
    let verbs = verbs();
    assert!(verbs.len() > 20, "{verbs:?}");
    let path = concat!(env!("CARGO_MANIFEST_DIR"), "/docs/reference/cli.md");
    let reference = std::fs::read_to_string(path).expect("the CLI reference exists");
    for verb in verbs.iter().filter(|verb| *verb != "help") {
        let ran = holdfast(&[verb, "--help"]).expect(0);
        assert!(ran.out.contains("Usage: holdfast "), "{ran:#?}");
        assert!(
            reference.contains(&format!("`holdfast {verb}")),
            "the CLI reference lacks {verb}"
        );
    }
}

/// Whoever copies an example of the plugin's help must get what it says.
#[test]
fn the_kubectl_plugin_uses_its_own_name_in_help() {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let plugin = directory.path().join("kubectl-holdfast");
    std::os::unix::fs::symlink(holdfast_test_support::binary(), &plugin).expect("a link");
    let help = |args: &[&str]| {
        run(Command::new(&plugin).args(args).arg("--help"))
            .expect(0)
            .out
    };
    for args in [
        &[][..],
        &["explain"],
        &["grant"],
        &["pool", "list"],
        &["preflight"],
    ] {
        let text = help(args);
        assert!(
            text.contains(
                ["Usage: kubectl holdfast", &args.join(" ")]
                    .join(" ")
                    .trim_end()
            ),
            "{text}"
        );
        assert!(
            !text.replace("kubectl holdfast ", "").contains(" holdfast "),
            "{args:?}: {text}"
        );
    }
    let top = help(&[]);
    assert!(
        top.contains("\n  status ") && top.contains("Exit codes:") && !top.contains("\n  serve "),
        "{top}"
    );
}

#[test]
fn the_help_of_each_setting_has_its_initial_value() {
    let dev = holdfast_test_support::Dev::start(&holdfast_test_support::examples());
    let command = holdfast_cli::command();
    let set = command
        .find_subcommand("settings")
        .and_then(|it| it.find_subcommand("set"))
        .expect("a subcommand");
    for row in dev
        .holdfast(&["settings", "get"])
        .expect(0)
        .out
        .lines()
        .skip(1)
    {
        let (name, value) = row.split_once(' ').expect("two columns");
        let flag = set.get_arguments().find(|it| it.get_long() == Some(name));
        let help = flag
            .and_then(|it| it.get_help())
            .expect("a flag with help")
            .to_string();
        assert!(
            help.ends_with(&format!(
                "[initially: {}]",
                value.trim().trim_end_matches('%')
            )),
            "{row}: {help}"
        );
    }
}

#[test]
fn completion_is_generated_for_each_shell() {
    for (shell, sign) in [
        ("bash", "_holdfast()"),
        ("zsh", "#compdef holdfast"),
        ("fish", "complete -c holdfast"),
    ] {
        let script = holdfast(&["completion", shell]).expect(0).out;
        assert!(
            script.contains(sign) && script.contains("rebalance"),
            "{shell}"
        );
    }
}

#[test]
fn internal_subcommands_are_hidden_and_still_exist() {
    let listed = verbs();

    for name in ["init-volume", "migrate"] {
        assert!(!listed.iter().any(|verb| verb == name), "{name}");
        holdfast(&[name, "--help"]).expect(0);
    }
}

#[test]
fn the_help_of_explain_has_every_kind_that_it_accepts() {
    let error = holdfast(&["explain", "nonsense", "a"]).expect(2).err;
    let (_, kinds) = error.trim().split_once("the kinds are ").expect("a list");
    assert!(kinds.contains("ipamclaim"), "{kinds}");

    let help = holdfast(&["explain", "--help"]).expect(0).out;
    let unwrapped = help.split_whitespace().collect::<Vec<_>>().join(" ");
    assert!(unwrapped.contains(kinds), "{help}");
}

#[test]
fn the_help_lists_the_checks_of_clusters_and_of_nodes() {
    for (verb, names) in [
        ("preflight", ["APIServices", "Pod Security", "ServiceCIDRs"]),
        ("explain", ["NotReady", "NoAgent", "AtCapacity"]),
    ] {
        let help = holdfast(&[verb, "--help"]).expect(0).out;
        assert!(names.iter().all(|name| help.contains(*name)), "{help}");
    }
}

#[test]
fn a_subcommands_help_points_to_the_connection_flags() {
    let options = holdfast(&["options"]).expect(0).out;
    let flags = ["--endpoints <", "--token-file <", "--kubeconfig <"];
    assert!(flags.iter().all(|flag| options.contains(flag)), "{options}");
    assert!(
        !options.contains("[default: holdfast/"),
        "--kubernetes is off by default: {options}"
    );

    for line in ["floating list --help", "drain -h", "snapshot save --help"] {
        let help = holdfast(&line.split(' ').collect::<Vec<_>>()).expect(0).out;
        assert!(!flags.iter().any(|flag| help.contains(flag)), "{help}");
        assert!(
            help.contains("--output <") && help.contains("`holdfast options`"),
            "{help}"
        );
    }

    // These flags only have the same names.
    for (verb, own) in [("agent", "--endpoints <"), ("preflight", "--kubeconfig <")] {
        let help = holdfast(&[verb, "--help"]).expect(0).out;
        assert!(help.contains(own), "{help}");
    }
}
