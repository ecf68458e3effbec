use super::*;

const LIBRARY: &str = "
    pub struct Row { pub a: u8 }
    pub enum Action { A(Option<Reason>) }
    pub enum Reason { A }
    pub trait Service { fn a(&self); }
    pub fn open(_: u8) {}";

const PROGRAM: &str = "
    use holdfast_statemachine::*;
    pub fn build() -> Row { Row { a: 1_u8 } }
    pub fn read(row: Row) { let Row { a } = row; open(a) }
    pub fn decide(action: Option<&Action>) { match action { Some(Action::A(Some(Reason::A) | None)) | None => {} } }
    pub struct Server<T>(T);
    impl<T: Send> Service for Server<T> { fn a(&self) {} }";

const WORKSPACE: &str = "
    [workspace]
    members = ['statemachine', 'server']
    resolver = '3'
    package.version = '1.0.0'
    dependencies.holdfast-statemachine.path = 'statemachine'";

fn write_workspace(sh: &Shell, library: &str) {
    sh.write_file("Cargo.toml", WORKSPACE).unwrap();
    sh.write_file("Cargo.lock", "version = 4").unwrap();
    for (name, source, dependency) in [
        ("statemachine", library, ""),
        ("server", PROGRAM, "holdfast-statemachine.workspace = true"),
    ] {
        let package = format!(
            "[package]\nname = 'holdfast-{name}'\nedition = '2024'\nversion.workspace = true"
        );
        sh.write_file(
            format!("{name}/Cargo.toml"),
            format!("{package}\n[dependencies]\n{dependency}"),
        )
        .unwrap();
        sh.write_file(format!("{name}/src/lib.rs"), source).unwrap();
    }
}

/// Runs the real compiler on the program, after one change of the library.
fn check_after(before: &str, after: &str) -> Result<Vec<Diagnostic>> {
    let sh = Shell::new().unwrap();
    let directory = sh.create_temp_dir().unwrap();
    let checkout = directory.path().canonicalize().unwrap();
    sh.set_var("CARGO_TARGET_DIR", checkout.join("target"));
    sh.change_dir(&checkout);
    write_workspace(&sh, &LIBRARY.replace(before, after));

    sh.change_dir("release");
    write_workspace(&sh, LIBRARY);
    redirect_dependencies(&sh, &checkout)?;
    collect_errors(&sh)
}

const TYPES: [&str; 4] = [
    "holdfast_statemachine::Row",
    "holdfast_statemachine::Action",
    "holdfast_statemachine::Reason",
    "holdfast_statemachine::Service",
];

#[test]
fn a_new_function_breaks_nothing() {
    assert!(
        check_after("pub fn open", "pub fn close() {} pub fn open")
            .unwrap()
            .is_empty()
    );
}

#[test]
fn a_type_may_grow_only_if_it_is_listed_itself() {
    for (name, addition, count) in [
        ("Row", "pub b: u8,", 2),
        ("Action", "B { b: u8 }, C,", 1),
        ("Reason", "B,", 1),
        ("Service", "fn b();", 1),
    ] {
        let errors = check_after(&format!("{name} {{"), &format!("{name} {{ {addition}")).unwrap();
        let (own, others): (Vec<&str>, Vec<&str>) =
            TYPES.iter().partition(|path| path.ends_with(name));
        assert_eq!(errors.len(), count, "{name}");
        for error in errors {
            assert!(
                error.is_allowed(&own) && !error.is_allowed(&others),
                "{}",
                error.rendered
            );
        }
    }
}

#[test]
fn no_list_allows_another_change() {
    for (before, after) in [
        ("pub a: u8", "pub a: u16"),
        ("pub a: u8", "pub b: u8"),
        ("_: u8", "_: u8, _: u8"),
        ("pub fn open", "fn open"),
        ("pub enum Reason", "#[non_exhaustive] pub enum Reason"),
    ] {
        let errors = check_after(before, after).unwrap();
        assert!(
            errors.iter().any(|error| !error.is_allowed(&TYPES)),
            "{after}"
        );
    }
}

#[test]
fn an_error_in_todays_library_is_not_taken_for_a_listed_one() {
    let error = check_after("open(_: u8) {}", "open(_: u8) { Row {}; }")
        .err()
        .unwrap();
    assert!(
        error
            .to_string()
            .contains("statemachine/Cargo.toml does not compile"),
        "{error}"
    );
}

#[test]
fn a_namesake_in_another_crate_is_not_listed() {
    assert!(refers_to(
        "holdfast_api::v1::Settings",
        "holdfast_api::v1::Settings"
    ));
    assert!(refers_to(
        "holdfast_bridge::holdfast_k8s_objects::Pod",
        "holdfast_k8s_objects::Pod"
    ));
    assert!(!refers_to(
        "holdfast_node::Settings",
        "holdfast_api::v1::Settings"
    ));
}

#[test]
fn only_formats_of_the_next_release_are_listed() {
    let list = |path| {
        format!("{HEADING}\n\n- `{path}`: the field `b`\n\n### Other\n\n- `holdfast_raft::Other`\n")
    };
    let changelog = |next: &str| {
        format!(
            "# Changelog\n\n## 2\n\n{next}\n## 1\n\n{}",
            list("holdfast_raft::Old")
        )
    };
    assert_eq!(
        parse_extended_types(&changelog(&list("holdfast_api::v1::Pool"))).unwrap(),
        ["holdfast_api::v1::Pool"]
    );
    assert!(parse_extended_types(&changelog("")).unwrap().is_empty());
    let error = parse_extended_types(&changelog(&list("holdfast_node::Options"))).unwrap_err();
    assert!(
        error
            .to_string()
            .contains("`holdfast_node::Options` is no wire or stored format"),
        "{error}"
    );
}

#[test]
fn a_trait_is_recognised_under_an_alias() {
    let file =
        "use holdfast_api::v1::ledger_server::Ledger as Service;\nuse std::fmt::Write as _;\n";
    let resolved = super::resolve_trait_alias(file, "impl<R> Service for LedgerService<R> {");
    assert_eq!(
        resolved,
        "impl<R> holdfast_api::v1::ledger_server::Ledger for LedgerService<R> {"
    );
}
