use std::cell::RefCell;
use std::collections::BTreeSet;
use std::path::Path;
use std::rc::Rc;

use clap::Parser;
use serde_json::Value;
use xshell::{TempDir, cmd};

use super::changes::Inputs;
use super::main_tests::MAIN_TESTS;
use super::*;
use crate::tiers::{self, APISERVER, EGRESS, FAULTS};
use crate::{Task, Xtask, open_checkout};

#[test]
fn every_test_is_in_the_first_tier_or_in_a_step_of_the_full_run() {
    let sh = open_checkout().unwrap();
    let metadata = cmd!(sh, "cargo metadata --no-deps --format-version=1")
        .read()
        .unwrap();
    let metadata: Value = serde_json::from_str(&metadata).unwrap();
    let targets = metadata["packages"]
        .as_array()
        .unwrap()
        .iter()
        .flat_map(|it| it["targets"].as_array().unwrap());

    for target in targets.filter(|it| it["test"] == false || it["required-features"].is_array()) {
        let name = target["name"].as_str().unwrap();
        let source = Path::new(target["src_path"].as_str().unwrap())
            .strip_prefix(sh.current_dir())
            .unwrap();
        if target["kind"][0] == "test" {
            let tier = tiers::ALL
                .into_iter()
                .find(|tier| tier.selection.split(' ').any(|word| word == name));
            let tier = tier.unwrap_or_else(|| panic!("no tier runs the test target {name}"));
            assert!(
                tier.sources.iter().any(|path| source.starts_with(path)),
                "{} lacks its sources",
                tier.name
            );
        } else if target["kind"][0] != "custom-build" {
            let modules = source
                .parent()
                .filter(|folder| !sh.path_exists(folder.join("Cargo.toml")));
            let search = cmd!(sh, "grep -rlE '^ *#.(tokio::)?test'").arg(modules.unwrap_or(source));
            assert_eq!(
                search.ignore_status().read().unwrap(),
                "",
                "{name} has tests, but `test = false`"
            );
        }
    }

    let remaining = steps::list(Scope::Full).split_off(steps::list(Scope::Main).len());
    for tier in tiers::ALL {
        assert!(
            remaining.iter().any(|step| step.name.contains(tier.name)),
            "{}",
            tier.name
        );
    }
}

#[test]
fn the_jobs_of_the_matrix_run_every_step_that_checks_something() {
    let sh = open_checkout().unwrap();

    let mut left: Vec<String> = steps::list(Scope::Full)
        .into_iter()
        .map(|step| step.name)
        .collect();
    for job in matrix::list_jobs() {
        let words = cmd!(sh, "xargs -n 1 printf '%s\\n'")
            .stdin(&job.task)
            .read()
            .unwrap();
        let xtask = Xtask::try_parse_from(["xtask"].into_iter().chain(words.lines())).unwrap();
        let Some(Task::Ci(ci)) = xtask.task else {
            panic!("{} is another task", job.task);
        };

        let steps = steps::list(ci.choose_scope());
        let selected = &ci.select_steps(&steps).unwrap()[0];
        left.retain(|name| *name != selected.name);
    }

    assert_eq!(left, ["build", "packages and tools", "build system tests"]);
}

#[test]
fn each_job_has_a_name_for_its_cache_and_its_logs_and_few_have_a_cargo_cache() {
    let jobs = matrix::list_jobs();

    let mut names = BTreeSet::new();
    for job in &jobs {
        let is_plain = |letter: char| letter.is_ascii_alphanumeric() || "-.".contains(letter);
        assert!(job.name.chars().all(is_plain), "{}", job.name);
        assert!(names.insert(&job.name), "{}", job.name);
    }

    let owners: Vec<(&str, &str)> = jobs
        .iter()
        .filter(|job| !job.cargo_cache.is_empty())
        .map(|job| (job.name.as_str(), job.cargo_cache))
        .collect();
    assert_eq!(
        owners,
        [("simulation", "simulation"), ("dist-and-registry", "dist")]
    );
}

/// For each invariant in ARCHITECTURE.md, the tier and the filter of each of its tests.
fn read_invariant_tests(sh: &Shell) -> Vec<Vec<(String, String)>> {
    let page = sh.read_file("ARCHITECTURE.md").unwrap();
    let rows = page
        .lines()
        .skip_while(|line| !line.starts_with("| invariant |"))
        .skip(2)
        .take_while(|line| line.starts_with('|'));

    let parse_test = |test: &str| {
        let (tier, filter) = test.trim_matches([' ', '`']).split_once(' ').expect(test);
        (tier.to_owned(), filter.to_owned())
    };
    let invariants: Vec<Vec<_>> = rows
        .map(|row| row.split('|').nth(3).unwrap())
        .map(|tests| tests.split(',').map(parse_test).collect())
        .collect();
    assert!(!invariants.is_empty());
    invariants
}

#[test]
fn the_main_run_has_a_system_test_for_each_invariant() {
    for tests in read_invariant_tests(&open_checkout().unwrap()) {
        let (name, filter) = &tests[0];
        assert!(
            MAIN_TESTS
                .iter()
                .any(|(tier, filters)| tier.name == name && filters.contains(&filter.as_str())),
            "{name} {filter}"
        );
    }
}

#[test]
fn every_test_that_an_invariant_names_exists() {
    let sh = open_checkout().unwrap();
    for (tier, filter) in read_invariant_tests(&sh).concat() {
        // The first part of a name may be a suite, whose cases are in several modules.
        let (_, test) = filter.split_once("::").expect(&filter);
        let sources = format!("tests/e2e/tests/{tier}");
        let definition = format!("fn {test}");
        let search = cmd!(
            sh,
            "git grep --no-index --quiet -F {definition} -- {sources}"
        );
        assert!(search.quiet().run().is_ok(), "{tier} {filter}");
    }
}

#[test]
fn a_file_affects_the_tiers_that_use_it() {
    let sh = open_checkout().unwrap();
    let cnis = "cni flannel cni calico cni cilium";
    let system =
        &format!("fleet faults apiserver egress addons kubelet {cnis} upgrade kernel registry");
    let all = &format!("simulation {system}");
    for (file, expected) in [
        ("statemachine/src/rules/mod.rs", all.as_str()),
        ("Cargo.lock", all),
        ("tests/fuzz/Cargo.toml", all),
        ("a-new-crate/src/lib.rs", all),
        ("server/src/serve.rs", system),
        ("deploy/chart/values.yaml", system),
        ("tests/e2e/src/lan.rs", system),
        ("tests/e2e/tests/egress/main.rs", "egress"),
        ("tests/e2e/tests/upgrade_chart.rs", "upgrade"),
        ("tests/e2e/cluster/cni/cilium", cnis),
        ("tests/e2e/vm/boot", "kernel"),
        ("statemachine/tests/ledger/properties.rs", "simulation"),
        ("benches/fleet/main.rs", "fleet"),
        ("docs/bgp.md", "egress kubelet"),
        ("docs/operations/systemd.md", "faults"),
        ("docs/operations/upgrade.md", "apiserver upgrade"),
        ("docs/egress-gateway.md", "kubelet"),
        ("docs/multi-tenancy.md", "kubelet"),
        ("README.md", "apiserver addons kubelet"),
        ("CHANGELOG.md", ""),
        ("docs/operations/runbooks.md", ""),
        ("docs/install.md", "apiserver kubelet"),
        (
            "docs/reference/install.md",
            &format!("addons kubelet {cnis} upgrade kernel registry"),
        ),
        ("tests/cli/help.rs", ""),
        ("gateway/src/routes/tests.rs", ""),
        ("server/src/grpc/tests/a.rs", ""),
    ] {
        let affected = tiers::ALL
            .into_iter()
            .filter(|tier| changes::is_input(&sh, Path::new(file), tier).unwrap());
        assert_eq!(
            affected.map(|tier| tier.name).collect::<Vec<_>>().join(" "),
            expected,
            "{file}"
        );
    }
}

#[test]
fn a_page_or_a_test_repeats_only_the_steps_that_read_it() {
    let sh = open_checkout().unwrap();
    let steps = steps::list(Scope::Full);

    for (file, expected) in [
        ("docs/concepts.md", "quick lints; pages"),
        ("docs/images/terminal.svg", "quick lints; pages"),
        (
            "tests/e2e/tests/addons/main.rs",
            "quick lints; clippy; pages; addons",
        ),
        (
            "raft/src/fitness/tests.rs",
            "quick lints; clippy; build; pages; cargo test --workspace; first tier, full size",
        ),
    ] {
        let repeated: Vec<&str> = steps
            .iter()
            .filter(|step| step.inputs.contains_file(&sh, Path::new(file)).unwrap())
            .map(|step| step.name.as_str())
            .collect();
        assert_eq!(repeated.join("; "), expected, "{file}");
    }

    for file in ["raft/src/lib.rs", "benches/Cargo.toml"] {
        for step in &steps {
            let is_repeated = step.inputs.contains_file(&sh, Path::new(file)).unwrap();
            assert!(is_repeated, "{file}: {}", step.name);
        }
    }
}

#[test]
fn the_step_for_pages_has_each_module_of_the_first_tier_that_names_a_page() {
    let sh = open_checkout().unwrap();
    let pattern = r#"[."]md""#;
    let files = cmd!(
        sh,
        "git grep --no-index --exclude-standard --files-with-matches -e {pattern} -- *tests*.rs :!tests/e2e"
    )
    .read()
    .unwrap();

    let modules: BTreeSet<&str> = files
        .lines()
        .filter_map(|file| {
            let mut names = file.trim_end_matches(".rs").rsplit('/');
            names.find(|name| !["mod", "tests"].contains(name))
        })
        .collect();
    assert_eq!(modules, BTreeSet::from(page_tests::MODULES));
}

/// A git repository with three steps. Each fails while its tier's folder has the file `broken`.
struct Repository {
    sh: Shell,
    directory: TempDir,
}

impl Repository {
    fn new() -> Repository {
        let sh = Shell::new().unwrap();
        let directory = sh.create_temp_dir().unwrap();
        sh.change_dir(directory.path());
        sh.set_var("GIT_CONFIG_GLOBAL", "/dev/null");
        sh.write_file(".gitignore", "/target").unwrap();
        sh.write_file("tests/e2e/tests/faults/kill.rs", "a test")
            .unwrap();
        for args in [
            "init --quiet",
            "add --all",
            "-c user.name=test -c user.email= commit --quiet --message=first",
        ] {
            sh.cmd("git").args(args.split(' ')).run().unwrap();
        }
        Repository { sh, directory }
    }

    /// Returns the steps that ran, whether all passed, and the seed.
    fn run(&self, ci: &Ci) -> (String, bool, u64) {
        let ran = Rc::new(RefCell::new(Vec::new()));
        let steps = [&FAULTS, &APISERVER, &EGRESS].map(|tier| {
            let ran = ran.clone();
            Step::new(tier.name, Inputs::Tiers(vec![tier]), move |sh| {
                ran.borrow_mut().push(tier.name);
                ensure!(!sh.path_exists(Path::new(tier.sources[0]).join("broken")));
                Ok(())
            })
        });
        let since = ci
            .since
            .as_ref()
            .map(|commit| Tree::of_commit(&self.sh, commit).unwrap());
        let mut progress = ci
            .open_progress(&self.directory.path().join("target"), since.as_ref(), None)
            .unwrap();
        let outcome = ci.run_steps(
            &self.sh,
            &steps,
            since.as_ref(),
            &mut progress,
            &mut Table::default(),
        );
        (ran.take().join(" "), outcome.is_ok(), progress.seed())
    }
}

const FULL: Ci = Ci {
    full: true,
    since: None,
    restart: false,
    step: None,
    dry_run: false,
};
const BROKEN: &str = "tests/e2e/tests/apiserver/broken";

#[test]
fn a_full_run_stops_at_a_failure_and_resumes_there_with_its_seed() {
    let repository = Repository::new();
    repository.sh.write_file(BROKEN, "").unwrap();
    let (ran, has_passed, seed) = repository.run(&FULL);
    assert_eq!((ran.as_str(), has_passed), ("faults apiserver", false));
    assert_eq!(
        repository
            .run(&Ci {
                dry_run: true,
                ..FULL
            })
            .0,
        ""
    );
    assert_eq!(repository.run(&FULL), ("apiserver".into(), false, seed));

    repository.sh.remove_path(BROKEN).unwrap();
    assert_eq!(
        repository.run(&Ci {
            full: false,
            ..FULL
        }),
        ("faults apiserver egress".into(), true, MAIN_SEED)
    );
    assert_eq!(
        repository
            .run(&Ci {
                since: Some("HEAD".into()),
                ..FULL
            })
            .0,
        ""
    );
    assert_eq!(
        repository.run(&FULL),
        ("apiserver egress".into(), true, seed)
    );

    let (ran, _, next_seed) = repository.run(&FULL);
    assert_eq!(ran, "faults apiserver egress");
    assert_ne!(next_seed, seed);
}

#[test]
fn a_step_that_has_passed_alone_is_not_repeated() {
    let repository = Repository::new();
    let run_alone = |name: &str| {
        repository.run(&Ci {
            step: Some(name.into()),
            ..FULL
        })
    };

    let (ran, has_passed, seed) = run_alone("egress");
    assert_eq!((ran.as_str(), has_passed), ("egress", true));
    assert_eq!(run_alone("egres"), (String::new(), false, seed));
    assert_eq!(
        repository.run(&FULL),
        ("faults apiserver".into(), true, seed)
    );
}

#[test]
fn steps_that_run_side_by_side_keep_both_passes() {
    let repository = Rc::new(Repository::new());
    let select = |name: &str| Ci {
        step: Some(name.into()),
        ..FULL
    };
    let beside = repository.clone();
    let steps = [Step::new(
        "faults",
        Inputs::Tiers(vec![&FAULTS]),
        move |_| {
            assert_eq!(beside.run(&select("egress")).0, "egress");
            Ok(())
        },
    )];
    let mut progress = FULL
        .open_progress(&repository.directory.path().join("target"), None, None)
        .unwrap();

    select("faults")
        .run_steps(
            &repository.sh,
            &steps,
            None,
            &mut progress,
            &mut Table::default(),
        )
        .unwrap();
    assert_eq!(repository.run(&FULL).0, "apiserver");
}

#[test]
fn a_late_step_revives_no_run_that_is_finished_or_restarted() {
    for other in [
        FULL,
        Ci {
            restart: true,
            step: Some("egress".into()),
            ..FULL
        },
    ] {
        let repository = Repository::new();
        let mut late = FULL
            .open_progress(&repository.directory.path().join("target"), None, None)
            .unwrap();
        late.record_start("faults").unwrap();
        repository.run(&other);

        assert!(late.record_start("faults").is_err());
        assert_ne!(repository.run(&FULL).2, late.seed());
    }
}

#[test]
fn passed_steps_run_again_after_a_change_of_the_product_or_a_restart() {
    let repository = Repository::new();
    repository.sh.write_file(BROKEN, "").unwrap();
    repository.run(&FULL);
    assert_eq!(
        repository
            .run(&Ci {
                restart: true,
                ..FULL
            })
            .0,
        "faults apiserver"
    );
    repository
        .sh
        .write_file("raft/src/lib.rs", "a fix")
        .unwrap();
    assert_eq!(repository.run(&FULL).0, "faults apiserver");
}

#[test]
fn a_full_run_fails_if_an_edit_outdates_a_passed_step() {
    let repository = Repository::new();
    let steps = [
        Step::new("faults", Inputs::Tiers(vec![&FAULTS]), |_| Ok(())),
        Step::new("egress", Inputs::Tiers(vec![&EGRESS]), |sh| {
            Ok(sh.write_file("tests/e2e/tests/faults/a.rs", "")?)
        }),
    ];
    let mut progress = FULL
        .open_progress(&repository.directory.path().join("target"), None, None)
        .unwrap();

    let error = FULL
        .run_steps(
            &repository.sh,
            &steps,
            None,
            &mut progress,
            &mut Table::default(),
        )
        .unwrap_err();
    assert!(error.to_string().contains("the step `faults`"), "{error}");
    assert_eq!(repository.run(&FULL).0, "faults apiserver");
}

#[test]
fn since_sees_both_ends_of_a_move_that_is_not_committed() {
    let repository = Repository::new();
    let sh = &repository.sh;
    sh.remove_path("tests/e2e/tests/faults/kill.rs").unwrap();
    sh.write_file("tests/e2e/tests/egress/größe 1.rs", "a test")
        .unwrap();
    assert_eq!(
        repository
            .run(&Ci {
                since: Some("HEAD".into()),
                ..FULL
            })
            .0,
        "faults egress"
    );
    assert_eq!(
        cmd!(sh, "git diff --cached --name-only").read().unwrap(),
        ""
    );
    assert!(Tree::of_commit(sh, "nothing").is_err());
}
