//! Compares what the CLI prints as JSON with what a release has printed.

use serde_json::Value;

/// Asserts that `now` has every field of `released`, which may have fewer. With `values`, these
/// must be equal too.
pub fn assert_has(now: &Value, released: &Value, path: &str, values: bool) {
    match (now, released) {
        (Value::Object(now), Value::Object(released)) => {
            for (name, released) in released {
                let now = now
                    .get(name)
                    .unwrap_or_else(|| panic!("{path}: the field {name} is gone"));
                // The header names the replica and the time of the response. A message is for
                // people.
                let is_stable = !["header", "message"].contains(&name.as_str());
                assert_has(
                    now,
                    released,
                    &format!("{path} .{name}"),
                    values && is_stable,
                );
            }
        }
        (Value::Array(now), Value::Array(released)) => {
            assert!(
                !values || now.len() == released.len(),
                "{path}: {now:#?} was {released:#?}"
            );
            for (at, (now, released)) in now.iter().zip(released).enumerate() {
                assert_has(now, released, &format!("{path}[{at}]"), values);
            }
        }
        _ if values => assert_eq!(now, released, "{path}"),
        _ => assert_eq!(
            std::mem::discriminant(now),
            std::mem::discriminant(released),
            "the type of {path}"
        ),
    }
}

/// Asserts that a subcommand answers about a release's data as the release did. A ledger below
/// cluster version 6 has been raised since, which the answer may show.
pub fn assert_same_answer(words: &str, now: &Value, released: &Value) {
    let mut released = released.clone();
    if let Some(hold) = released.pointer_mut("/settings/rulesHold")
        && (1..6).contains(&hold.as_u64().expect("a number"))
    {
        *hold = 6.into();
    }

    // Up to 0.7.0, an unready Node counts as `NotReady` even if the pool does not select it. Each
    // recorded ledger has one.
    let text = released
        .to_string()
        .replace(
            "2 NotReady, 4 SelectorMismatch",
            "1 NotReady, 5 SelectorMismatch",
        )
        .replace(
            "2 NotReady, 5 SelectorMismatch",
            "1 NotReady, 6 SelectorMismatch",
        );
    let released = serde_json::from_str(&text).expect("JSON");

    assert_has(now, &released, words, words != "status");
}
