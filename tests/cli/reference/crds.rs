//! The reference of the CRDs' fields, from the schemas in `deploy/crds`.

use std::collections::BTreeMap;

use serde_json::Value;

use super::{assert_page, code, prose, read, table};

const FILES: [&str; 2] = [
    "deploy/crds/crd.antrea.io.yaml",
    "deploy/crds/holdfast.dev/reservations.yaml",
];
/// The page's sections, in order.
const KINDS: [&str; 5] = [
    "IPPool",
    "ExternalIPPool",
    "Egress",
    "BGPPolicy",
    "Reservation",
];
/// Schema keywords, each with the words that precede its value.
const BOUNDS: [(&str, &str); 4] = [
    ("default", "default"),
    ("minimum", "minimum"),
    ("maximum", "maximum"),
    ("maxItems", "at most"),
];

fn string(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

fn elements(value: &Value) -> impl Iterator<Item = &Value> {
    value.as_array().into_iter().flatten()
}

/// The name of a standard Kubernetes type, whose fields the page leaves out.
fn standard_type(schema: &Value) -> Option<&'static str> {
    [
        ("matchLabels", "label selector"),
        ("lastTransitionTime", "condition"),
    ]
    .into_iter()
    .find_map(|(field, name)| schema["properties"].get(field).map(|_| name))
}

fn describe_type(schema: &Value) -> String {
    match schema.get("items") {
        Some(item) => format!("list of {}s", describe_type(item)),
        None => standard_type(schema)
            .unwrap_or_else(|| string(&schema["type"]))
            .to_owned(),
    }
}

fn describe_constraints(schema: &Value, is_required: bool) -> String {
    let item = schema.get("items").unwrap_or(schema);
    let values: Vec<String> = elements(&item["enum"]).map(string).map(code).collect();
    let mut constraints = Vec::new();
    if is_required {
        constraints.push("required".to_owned());
    }
    if !values.is_empty() {
        constraints.push(values.join(" or "));
    }
    constraints.extend(
        BOUNDS
            .iter()
            .filter_map(|(key, words)| schema.get(*key).map(|it| format!("{words} {it}"))),
    );
    constraints.extend(
        elements(&item["x-kubernetes-validations"]).map(|rule| string(&rule["message"]).to_owned()),
    );
    constraints.join("; ")
}

/// One table row for each field of an object, each followed by the rows of its own fields.
fn list_fields(prefix: &str, object: &Value) -> Vec<[String; 4]> {
    let fields: BTreeMap<&String, &Value> = object["properties"]
        .as_object()
        .into_iter()
        .flatten()
        .collect();
    let mut rows = Vec::new();
    for (name, schema) in fields {
        let path = format!("{prefix}{name}");
        let is_required = elements(&object["required"]).any(|it| string(it) == name.as_str());
        let description = prose(string(&schema["description"]));
        rows.push([
            code(&path),
            describe_type(schema),
            description,
            describe_constraints(schema, is_required),
        ]);
        let (item, separator) = schema
            .get("items")
            .map_or((schema, "."), |item| (item, "[]."));
        if standard_type(item).is_none() {
            rows.extend(list_fields(&format!("{path}{separator}"), item));
        }
    }
    rows
}

fn render_section(spec: &Value) -> String {
    let version = elements(&spec["versions"])
        .find(|it| it["storage"] == true)
        .expect("a stored version");
    let names = &spec["names"];
    let schema = &version["schema"]["openAPIV3Schema"];
    let api_version = code(format!(
        "{}/{}",
        string(&spec["group"]),
        string(&version["name"])
    ));
    let aliases: Vec<String> = std::iter::once(&names["plural"])
        .chain(elements(&names["shortNames"]))
        .map(string)
        .map(code)
        .collect();
    let identity = [
        api_version,
        string(&spec["scope"]).to_owned(),
        aliases.join(", "),
    ];
    format!(
        "## {}\n\n{}\n\n{}\n\n{}",
        string(&names["kind"]),
        prose(string(&schema["description"])),
        table(["API version", "Scope", "Names in kubectl"], [identity]),
        table(
            ["Field", "Type", "Description", "Constraints"],
            list_fields("", schema)
        ),
    )
}

#[test]
fn the_page_is_current() {
    let parse = |file: &str| serde_saphyr::from_multiple::<Value>(&read(file)).expect("YAML");
    let crds: Vec<Value> = FILES
        .into_iter()
        .flat_map(parse)
        .filter(Value::is_object)
        .collect();
    assert_eq!(crds.len(), KINDS.len(), "each CRD needs a place in KINDS");
    let sections = KINDS.map(|kind| {
        let crd = crds
            .iter()
            .find(|it| it["spec"]["names"]["kind"] == kind)
            .expect(kind);
        render_section(&crd["spec"])
    });
    assert_page(
        "crds",
        &format!(include_str!("crds.md.in"), sections = sections.join("\n\n")),
    );
}
