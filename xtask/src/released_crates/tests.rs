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
    #[non_exhaustive] pub enum Obstacle { Full { size: u8 } }
    macro_rules! kinds { ($($kind:ident)*) => { pub enum Key { $($kind,)* } } }
    kinds!(Pool);
    pub struct Store { size: u8 }
    mod private { pub struct Cache { pub size: u8 } }
    pub fn open(_: u8) {}";

const PUBLIC_PATHS: &str = "{ use holdfast_statemachine::{Action, Key, Limits, Obstacle, Options, Owner, Reason, Replica, Row, Store}; }";

/// As prost generates them. The program uses none of these.
const MESSAGES: &str = "
    pub struct Response { pub action: ::core::option::Option<response::Kind> }
    pub mod response { pub enum Kind { Grant(super::Grant) } }
    pub mod request { pub enum Kind { Grant(super::Grant) } }
    pub struct Grant { }
    #[non_exhaustive] pub struct Vitals { }";

const API: &str = r#"
    mod generated { pub mod v1 { include!(concat!(env!("OUT_DIR"), "/holdfast.v1.rs")); } }
    pub use generated::*;"#;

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
        ("api", API, ""),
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
        Changed {
            checkout,
            release,
            _directory: directory,
        }
    }

    fn find_breaks(&self) -> Result<Vec<String>> {
        write_workspace(&self.release, LIBRARY, MESSAGES);
        find_breaks(&self.checkout, &self.release, PUBLIC_PATHS)
    }
}

#[test]
fn changes_that_no_program_notices_are_accepted() {
    let changed = Changed::new(&[
        ("pub fn open", "pub fn close() {} pub fn open"),
        ("Service {", "Service { fn b() {}"),
        ("Limits {", "Limits { pub b: u8,"),
        ("Obstacle {", "Obstacle { B,"),
        ("Vitals {", "Vitals { pub b: u8,"),
        ("Store {", "Store { pub b: u8,"),
        ("Cache {", "Cache { pub b: u8,"),
        (
            "pub struct Options",
            "pub type Options = Settings; pub struct Settings",
        ),
        (
            "pub trait Replica { }",
            "pub use moved::Peer as Replica; mod moved { pub trait Peer { } }",
        ),
    ]);

    assert_eq!(changed.find_breaks().unwrap(), [""; 0]);
}

#[test]
fn no_exhaustive_type_may_grow_even_if_no_released_crate_notices() {
    let changed = Changed::new(&[
        ("Response {", "Response { pub b: u8,"),
        (
            "response { pub enum Kind {",
            "response { pub enum Kind { B,",
        ),
        ("pub struct Grant", "#[non_exhaustive] pub struct Grant"),
        ("kinds!(Pool", "kinds!(Pool B"),
        ("Full {", "Full { b: u8,"),
        (
            "pub struct Options {",
            "pub type Options = Settings; pub struct Settings { b: u8,",
        ),
        ("Owner { Named", "Owner { B"),
        ("Replica {", "Replica { fn b();"),
        ("pub struct Store", "struct Store"),
    ]);
    let expected = [
        "`holdfast_api::generated::v1::Grant` is no longer exhaustive",
        "`holdfast_api::generated::v1::Response` has gained `b`",
        "`holdfast_api::generated::v1::response::Kind` has gained `B`",
        "`holdfast_statemachine::Key` has gained `B`",
        "`holdfast_statemachine::Obstacle::Full` has gained `b`",
        "`holdfast_statemachine::Options` has gained `b`",
        "`holdfast_statemachine::Owner` has gained `B`",
        "`holdfast_statemachine::Owner` has lost `Named`",
        "`holdfast_statemachine::Replica` has gained `b`",
        "`holdfast_statemachine::Store` is gone",
    ];

    // The second time, Cargo does not compile today's libraries.
    for _ in 0..2 {
        assert_eq!(changed.find_breaks().unwrap(), expected);
    }
}

#[test]
#[ignore = "slow: .ci/run runs it"]
fn every_error_in_a_released_crate_is_a_break() {
    for change in [
        ("Row {", "Row { pub b: u8,"),
        ("Reason {", "Reason { B,"),
        ("Service {", "Service { fn b();"),
        ("pub a: u8", "pub a: u16"),
        ("_: u8", "_: u8, _: u8"),
        ("pub fn open", "fn open"),
    ] {
        let breaks = Changed::new(&[change]).find_breaks().unwrap();
        assert!(breaks[0].starts_with("error"), "{change:?}: {breaks:?}");
    }
}

#[test]
fn an_error_in_todays_library_is_not_taken_for_a_break() {
    let changed = Changed::new(&[("open(_: u8) {}", "open(_: u8) { Row {}; }")]);
    let error = changed.find_breaks().unwrap_err().to_string();
    assert!(
        error.contains("statemachine/Cargo.toml does not compile"),
        "{error}"
    );
}
