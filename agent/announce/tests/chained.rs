//! The calls of `holdfast-announce` that need no network namespace.

use std::io::Write;
use std::process::{Command, Stdio};

use serde_json::{Value, json};

fn call(command: &str, input: &str) -> Value {
    let mut plugin = Command::new(env!("CARGO_BIN_EXE_holdfast-announce"));
    let mut plugin = plugin
        .env("CNI_COMMAND", command)
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .spawn()
        .expect("it starts");
    plugin
        .stdin
        .take()
        .expect("is piped")
        .write_all(input.as_bytes())
        .expect("it reads");
    let output = plugin.wait_with_output().expect("it ends");
    assert!(output.status.success(), "{command} of {input}: {output:?}");
    serde_json::from_slice(&output.stdout).unwrap_or_default()
}

#[test]
fn it_supports_the_versions_that_have_chains() {
    assert_eq!(
        call("VERSION", "{}")["supportedVersions"],
        json!(["0.3.0", "0.3.1", "0.4.0", "1.0.0", "1.1.0"])
    );
}

#[test]
fn del_succeeds_with_any_input() {
    for input in ["", "{", "[]", "{}", r#"{"cniVersion": "0.2.0"}"#] {
        assert_eq!(call("DEL", input), Value::Null);
    }
}
