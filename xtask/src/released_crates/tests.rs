use super::*;

const LIBRARY: &str = "
    pub struct Row { pub a: u8 }
    pub enum Action { A(Option<Reason>) }
    pub enum Reason { A }
    pub trait Service { fn a(&self); }
    pub trait Replica { }
    pub enum Owner { Named { name: u8 } }
    pub struct Options { pub size: u8 }
    #[non_exhaustive] pub struct Limits { pub size: u8 }
    pub struct Store { size: u8 }
    mod private { pub struct Cache { pub size: u8 } }
    pub fn open(_: u8) {}";

const PUBLIC_PATHS: &str =
    "{ use holdfast_statemachine::{Action, Limits, Options, Owner, Reason, Replica, Row, Store}; }";

/// As prost generates them. The program uses none of these.
const MESSAGES: &str = "
    pub struct ProposeRequest { pub commands: ::prost::alloc::vec::Vec<Command> }
    pub struct Command { pub action: ::core::option::Option<command::Kind> }
    pub mod command { pub enum Kind { Grant(super::Grant) } }
    pub struct Grant { }
    pub struct ProposeResponse { pub grant: ::core::option::Option<Grant> }
    pub struct SessionRequest { pub request: ::core::option::Option<session_request::Request> }
    pub mod session_request { pub enum Request { Report(super::NodeReport) } }
    pub struct NodeReport { }";

const BUILD_SCRIPT: &str = r#"fn main() {
    std::fs::copy("messages", std::env::var("OUT_DIR").unwrap() + "/holdfast.v1.rs").unwrap();
}"#;

const PROGRAM: &str = "
    use holdfast_statemachine::*;
    pub fn build() -> Row { Row { a: 1_u8 } }
    pub fn read(row: Row) { let Row { a } = row; open(a) }
    pub fn decide(action: Option<&Action>) { match action { Some(Action::A(Some(Reason::A) | None)) | None => {} } }
    pub struct Server<T>(T);
    impl<T: Send> Service for Server<T> { fn a(&self) {} }";

const WORKSPACE: &str = "
    [workspace]
    members = ['api', 'statemachine', 'server']
    resolver = '3'
    package.version = '1.0.0'
    dependencies.holdfast-api.path = 'api'
    dependencies.holdfast-statemachine.path = 'statemachine'";

fn write_workspace(sh: &Shell, library: &str, messages: &str) {
    sh.write_file("api/build.rs", BUILD_SCRIPT).unwrap();
    sh.write_file("api/messages", messages).unwrap();
    sh.write_file("Cargo.toml", WORKSPACE).unwrap();
    sh.write_file("Cargo.lock", "version = 4").unwrap();
    for (name, source, dependency) in [
        ("api", "", ""),
        ("statemachine", library, "holdfast-api.workspace = true"),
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

/// A release, and a checkout with changes. The real compiler checks them.
struct Changed {
    checkout: Shell,
    release: Shell,
    _directory: xshell::TempDir,
}

impl Changed {
    fn new(changes: &[(&str, &str)]) -> Changed {
        let checkout = Shell::new().unwrap();
        let directory = checkout.create_temp_dir().unwrap();
        let root = directory.path().canonicalize().unwrap();
        checkout.set_var("CARGO_TARGET_DIR", root.join("target"));
        checkout.change_dir(&root);

        let change = |source: &str| {
            changes
                .iter()
                .fold(source.to_owned(), |source, (before, after)| {
                    source.replace(before, after)
                })
        };
        write_workspace(&checkout, &change(LIBRARY), &change(MESSAGES));

        let release = checkout.clone();
        release.change_dir("release");
        write_workspace(&release, LIBRARY, MESSAGES);
        Changed {
            checkout,
            release,
            _directory: directory,
        }
    }

    fn find_breaks(&self, listed: &[&str]) -> Result<Vec<String>> {
        self.release.write_file("Cargo.toml", WORKSPACE).unwrap();
        find_breaks(&self.checkout, &self.release, PUBLIC_PATHS, listed)
    }
}

const TYPES: [&str; 12] = [
    "holdfast_api::v1::Grant",
    "holdfast_api::v1::NodeReport",
    "holdfast_api::v1::ProposeRequest",
    "holdfast_api::v1::ProposeResponse",
    "holdfast_api::v1::SessionRequest",
    "holdfast_statemachine::Action",
    "holdfast_statemachine::Options",
    "holdfast_statemachine::Owner",
    "holdfast_statemachine::Reason",
    "holdfast_statemachine::Replica",
    "holdfast_statemachine::Row",
    "holdfast_statemachine::Service",
];

#[test]
fn additions_that_no_program_notices_need_no_list() {
    let changed = Changed::new(&[
        ("pub fn open", "pub fn close() {} pub fn open"),
        ("Service {", "Service { fn b() {}"),
        ("Replica {", "Replica { fn b() {}"),
        ("Limits {", "Limits { pub b: u8,"),
        ("Store {", "Store { pub b: u8,"),
        ("Cache {", "Cache { pub b: u8,"),
    ]);

    assert_eq!(changed.find_breaks(&[]).unwrap(), [""; 0]);
}

#[test]
#[ignore = "slow: .ci/run runs it"]
fn a_format_may_grow_only_if_it_is_listed_itself() {
    let changed = Changed::new(&[
        ("Row {", "Row { pub b: u8,"),
        ("Action {", "Action { B { b: u8 }, C,"),
        ("ProposeResponse {", "ProposeResponse { pub b: u8,"),
        ("NodeReport {", "NodeReport { pub b: u8,"),
        ("SessionRequest {", "SessionRequest { pub b: u8,"),
    ]);
    let nested = Changed::new(&[("Reason {", "Reason { B,")]);

    for (changed, name, count) in [
        (&changed, "Row", 3),
        (&changed, "Action", 1),
        (&changed, "ProposeResponse", 1),
        (&changed, "NodeReport", 1),
        (&changed, "SessionRequest", 1),
        (&nested, "Reason", 1),
    ] {
        let others: Vec<&str> = TYPES
            .into_iter()
            .filter(|path| !path.ends_with(name))
            .collect();
        assert_eq!(changed.find_breaks(&others).unwrap().len(), count, "{name}");
    }
    assert_eq!(changed.find_breaks(&TYPES).unwrap(), [""; 0]);
    assert_eq!(nested.find_breaks(&TYPES).unwrap(), [""; 0]);
}

#[test]
fn no_list_allows_a_required_method_or_a_field_in_a_request_or_in_options() {
    let changed = Changed::new(&[
        ("Service {", "Service { fn b();"),
        ("Replica {", "Replica { fn b();"),
        ("Named {", "Named { b: u8,"),
        ("Options {", "Options { b: u8,"),
        ("ProposeRequest {", "ProposeRequest { pub b: u8,"),
        ("Grant {", "Grant { pub b: u8,"),
    ]);

    let breaks = changed.find_breaks(&TYPES).unwrap();
    assert_eq!(breaks.len(), 6, "{breaks:#?}");
    for (found, name) in breaks.iter().zip([
        "Service",
        "Replica",
        "Owner",
        "Options",
        "ProposeRequest",
        "Grant",
    ]) {
        assert!(found.contains(name), "{found}");
    }
}

#[test]
#[ignore = "slow: .ci/run runs it"]
fn no_list_allows_another_change() {
    for change in [
        ("pub a: u8", "pub a: u16"),
        ("pub a: u8", "pub b: u8"),
        ("_: u8", "_: u8, _: u8"),
        ("pub fn open", "fn open"),
        ("pub enum Reason", "#[non_exhaustive] pub enum Reason"),
    ] {
        let breaks = Changed::new(&[change]).find_breaks(&TYPES).unwrap();
        assert!(!breaks.is_empty(), "{change:?}");
    }
}

#[test]
fn an_error_in_todays_library_is_not_taken_for_a_listed_one() {
    let error = Changed::new(&[("open(_: u8) {}", "open(_: u8) { Row {}; }")])
        .find_breaks(&TYPES)
        .unwrap_err();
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
