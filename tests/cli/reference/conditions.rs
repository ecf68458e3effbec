//! The reference of conditions and Events. The Kubernetes bridge's tests check its source list
//! against the code.

use serde_json::Value;

use super::{assert_page, code, read, table};

/// The table of one section of the list. Each column shows the key of its name.
fn section<const N: usize>(rows: &Value, head: [&str; N]) -> String {
    let cell = |row: &Value, column: &str| {
        let text = row[column.to_lowercase()].as_str().unwrap_or_default();
        let is_name = matches!(column, "Condition" | "Status" | "Reason") && !text.contains(' ');
        if is_name { code(text) } else { text.to_owned() }
    };
    table(
        head,
        rows.as_array()
            .expect("a list")
            .iter()
            .map(|row| head.map(|column| cell(row, column))),
    )
}

#[test]
fn the_page_is_current() {
    let list: Value =
        serde_saphyr::from_str(&read("k8s-bridge/objects/src/reasons/list.yaml")).expect("YAML");
    let reasons = |name: &str| section(&list[name], ["Reason", "Meaning", "Remedy"]);
    let page = format!(
        include_str!("conditions.md.in"),
        conditions = section(
            &list["conditions"],
            [
                "Condition",
                "Object",
                "Status",
                "Reason",
                "Meaning",
                "Remedy"
            ]
        ),
        waiting = reasons("waiting"),
        rejections = reasons("rejections"),
        command_rejections = reasons("commandRejections"),
        agent_rejections = reasons("agentRejections"),
        events = section(
            &list["events"],
            ["Reason", "Type", "Object", "Meaning", "Remedy"]
        ),
    );
    assert_page("conditions-and-events", &page);
}
