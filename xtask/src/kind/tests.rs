use super::*;
use crate::open_checkout;

/// Runs a README with this section, and returns what its commands have written to `ran`.
fn run_section(section: &str) -> (Result<()>, String) {
    let sh = Shell::new().unwrap();
    let directory = sh.create_temp_dir().unwrap();
    sh.change_dir(directory.path());
    sh.set_var("HOLDFAST_TEST_BINARY", "set");

    let other = "    echo other >> ran";
    let page = format!("# Title\n\n{other}\n\n## {HEADING}\n\n{section}\n\n## Next\n\n{other}\n");
    sh.write_file("README.md", page).unwrap();

    let outcome = run(&sh);
    (outcome, sh.read_file("ran").unwrap_or_default())
}

#[test]
fn the_readme_creates_a_cluster_before_it_shows_a_result() {
    let page = open_checkout().unwrap().read_file("README.md").unwrap();
    let steps = section::read_steps(&page, HEADING).unwrap();

    let mut first_steps = steps.iter().take_while(|step| step.shown.is_empty());
    assert!(first_steps.any(|step| step.command.starts_with("kind create cluster")));
}

/// `kind create cluster` does not wait for the workers, not even with `--wait`.
#[test]
fn both_pages_wait_for_the_nodes_of_kind_before_they_install() {
    let sh = open_checkout().unwrap();

    for (page, heading) in [
        ("README.md", HEADING),
        ("docs/quick-start.md", "Install it in a cluster"),
    ] {
        let steps = section::read_commands(&sh.read_file(page).unwrap(), heading).unwrap();
        let find = |start: &str| {
            let position = steps
                .iter()
                .position(|step| step.command.starts_with(start));
            position.unwrap_or_else(|| panic!("{page} has no `{start}`"))
        };

        let order = [
            "kind create cluster",
            "kubectl wait --for condition=Ready nodes --all",
            "helm install",
        ];
        assert!(order.map(find).is_sorted(), "{page}");
    }
}

#[test]
fn both_forms_of_block_run_in_order_and_without_the_variables_of_xtask() {
    let (outcome, ran) = run_section(
        r#"<!-- not run: it needs kind -->
```bash
# A comment is no heading.
echo "a$HOLDFAST_TEST_BINARY" >> ran    # nor is this
```

Some text.

    $ echo b \
        c >> ran
    $ cat ran >&2
    a
    b c"#,
    );

    outcome.unwrap();
    assert_eq!(ran, "a\nb c\n");
}

#[test]
fn a_failure_or_other_output_ends_the_run() {
    for (lines, expected) in [
        ("$ false", "`false` failed"),
        ("$ echo a; false\n    a", "`echo a; false` failed"),
        (
            "$ echo db-2\n    db-1",
            r#"`echo db-2` printed "db-2\n": expected "db-1""#,
        ),
    ] {
        let (outcome, ran) =
            run_section(&format!("    {lines}\n    $ echo late | tee ran\n    late"));

        let error = outcome.unwrap_err().to_string();
        assert!(error.starts_with(expected), "{error}");
        assert_eq!(ran, "");
    }
}

#[test]
fn a_section_that_would_prove_too_little_is_refused() {
    for (section, expected) in [
        ("    $ echo a > ran", "shows no output"),
        (
            "```yaml\na: b\n```\n\n    $ echo a\n    a",
            "a block of \"yaml\"",
        ),
    ] {
        let error = run_section(section).0.unwrap_err().to_string();
        assert!(error.contains(expected), "{error}");
    }
}

#[test]
fn only_widths_ages_nodes_and_elided_lines_may_differ() {
    let shown = ["db-1  10.0.0.1  node2  5s", "...", "end"].map(str::to_owned);

    for (printed, is_match) in [
        ("db-1 10.0.0.1 kind-worker 1m2s\nend\n", true),
        ("db-1 10.0.0.1 kind-worker3 7s\na\nb\nend", true),
        ("db-1 10.0.0.2 node2 5s\nend", false),
        ("db-1 10.0.0.1 <none> 5s\nend", false),
        ("db-1 10.0.0.1 node2 5s\nend\nmore", false),
        ("", false),
    ] {
        assert_eq!(
            output::matches_shown(&shown, printed),
            is_match,
            "{printed}"
        );
    }
}
