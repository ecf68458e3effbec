//! Validates field names and types against each kind's schema.
//!
//! This applies only to manifests. The API server has already validated the objects that it sends,
//! and a newer one may send fields that this build does not know.

use std::collections::BTreeMap;

use holdfast_k8s_objects::problem::{FieldProblem, Place, Problem, push_field, push_index};
use holdfast_k8s_objects::spelling::closest_match;
use holdfast_k8s_objects::{Kind, ObjectRef, crds, reference_with_kind};
use serde_json::{Map, Value};

use super::budget::PROBLEMS_MAX;

/// The schemas of Kubernetes' own kinds and of their nested types, by name.
const DEFINITIONS: &str = include_str!("../generated/schemas.json");

/// A cache of each kind's schema.
#[derive(Debug, Default)]
pub(super) struct Schemas(BTreeMap<Kind, Value>);

impl Schemas {
    /// Reports every unknown field and every value of the wrong type. Missing fields are not
    /// reported here: `objects` checks the required ones.
    pub(super) fn check(&mut self, kind: Kind, object: &Value, place: &Place) -> Vec<Problem> {
        let schema = self.0.entry(kind).or_insert_with(|| build_schema(kind));
        let reference = reference_with_kind(kind, object);
        let mut check = Check {
            schema,
            object: &reference,
            place,
            path: String::new(),
            problems: Vec::new(),
        };
        check.check_value(object, schema);
        check.problems
    }
}

fn build_schema(kind: Kind) -> Value {
    match kind {
        Kind::Namespace => schema_of("core.v1.Namespace"),
        Kind::Node => schema_of("core.v1.Node"),
        Kind::Pod => schema_of("core.v1.Pod"),
        Kind::StatefulSet => schema_of("apps.v1.StatefulSet"),
        Kind::Network => {
            let mut schema = schema_of("core.v1.Namespace");
            schema["properties"]["spec"] =
                serde_json::json!({"type": "object", "properties": {"config": {"type": "string"}}});
            schema
        }
        Kind::IpamClaim => {
            let mut schema = schema_of("core.v1.Namespace");
            let text = serde_json::json!({"type": "string"});
            let object =
                |properties| serde_json::json!({"type": "object", "properties": properties});
            schema["properties"]["spec"] =
                object(serde_json::json!({"network": text, "interface": text}));
            schema["properties"]["status"] = object(serde_json::json!({
                "ips": {"type": "array", "items": text},
                "ownerPod": object(serde_json::json!({"name": text})),
                "conditions": {"type": "array", "items": {"type": "object", "additionalProperties": {}}},
            }));
            schema
        }
        Kind::IpPool | Kind::ExternalIpPool | Kind::Egress | Kind::CiliumPolicy => {
            // A CRD leaves `apiVersion`, `kind` and `metadata` to the API server: they are the same
            // for every kind.
            let mut schema = schema_of("core.v1.Namespace");
            let own = crds::openapi_schema(kind);
            for part in ["spec", "status"] {
                schema["properties"][part] = own["properties"][part].clone();
            }
            schema
        }
    }
}

/// The schema of a type, with the schemas of its nested types under `$defs`.
fn schema_of(name: &str) -> Value {
    let definitions: Value = serde_json::from_str(DEFINITIONS).expect("the generator writes JSON");
    let schema = definitions.get(format!("io.k8s.api.{name}"));
    let mut schema = schema.expect("the generator writes this type").clone();
    schema["$defs"] = definitions;
    schema
}

/// The validation of one object against the schema of its kind.
struct Check<'a> {
    /// The root schema, against which `$ref` is resolved.
    schema: &'a Value,
    object: &'a ObjectRef,
    place: &'a Place,
    /// The path of the current value.
    path: String,
    problems: Vec<Problem>,
}

impl<'a> Check<'a> {
    fn check_value(&mut self, value: &Value, schema: &'a Value) {
        let schema = match schema["$ref"].as_str() {
            Some(reference) => self
                .schema
                .pointer(reference.trim_start_matches('#'))
                .unwrap_or(&Value::Null),
            None => schema,
        };
        // Quantities and ports. `null` counts as an absent field, whatever the type.
        let any_scalar = schema["x-kubernetes-int-or-string"] == true
            && (value.is_number() || value.is_string());
        if value.is_null() || any_scalar || self.problems.len() == PROBLEMS_MAX {
            return;
        }
        match (schema["type"].as_str(), value) {
            (Some("object"), Value::Object(fields)) => self.check_fields(fields, schema),
            (Some("array"), Value::Array(items)) => {
                for (index, item) in items.iter().enumerate() {
                    self.check_child(|path| push_index(path, index), item, &schema["items"]);
                }
            }
            (Some("string"), Value::String(_))
            | (Some("boolean"), Value::Bool(_))
            | (Some("number"), Value::Number(_)) => {}
            (Some("integer"), Value::Number(number)) if !number.is_f64() => {}
            (None, _) if schema["x-kubernetes-int-or-string"] != true => {}
            (expected, _) => {
                let expected = expected.unwrap_or("a string or a number");
                let problem = FieldProblem::wrong_type(
                    self.object,
                    self.path.as_str(),
                    Some(value),
                    expected,
                );
                self.problems.push(Problem::Field {
                    place: self.place.clone(),
                    problem: Box::new(problem),
                });
            }
        }
    }

    fn check_fields(&mut self, fields: &Map<String, Value>, schema: &'a Value) {
        let known = schema["properties"].as_object();
        for (name, value) in fields {
            match (
                known.and_then(|known| known.get(name)),
                schema.get("additionalProperties"),
            ) {
                (Some(field), _) | (None, Some(field)) => {
                    self.check_child(|path| push_field(path, name), value, field);
                }
                (None, None) => {
                    // An object without properties holds anything, as `fieldsV1` does.
                    if let Some(known) = known.filter(|_| self.problems.len() < PROBLEMS_MAX) {
                        self.report_unknown_field(name, known.keys().map(String::as_str));
                    }
                }
            }
        }
    }

    /// Checks a nested value. `step` appends its segment to the path.
    fn check_child(&mut self, step: impl FnOnce(&mut String), value: &Value, schema: &'a Value) {
        let length = self.path.len();
        step(&mut self.path);
        self.check_value(value, schema);
        self.path.truncate(length);
    }

    fn report_unknown_field(&mut self, name: &str, known: impl Iterator<Item = &'a str>) {
        let path_of = |name: &str| {
            let mut path = self.path.clone();
            push_field(&mut path, name);
            path
        };
        let problem = Problem::UnknownField {
            place: self.place.clone(),
            object: self.object.clone(),
            field: path_of(name),
            nearest: closest_match(name, known).map(path_of),
        };
        self.problems.push(problem);
    }
}

#[cfg(test)]
mod tests;
