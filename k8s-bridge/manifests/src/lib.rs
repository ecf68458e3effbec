//! Strict parsing of Kubernetes manifests. Any error rejects all files.
//!
//! - A path is a file, a directory or `-` (standard input). A file given by path is read whatever
//!   its name. Directories are read recursively in name order, taking `.yaml`, `.yml` and `.json`
//!   files. Names that begin with a dot are skipped, because a mounted ConfigMap keeps its versions
//!   there.
//! - A file is decoded and parsed as kubectl does it (`encoding`, `documents`, `scalar`). The files
//!   of kustomize and Helm themselves are skipped with a note (`tools`).
//! - A file holds any number of documents. A document is an object or a list (`v1 List`, `PodList`,
//!   ...), and lists may nest. Empty documents are skipped and not counted.
//! - An object of an unsupported kind is skipped with a note. It is rejected if it looks like a
//!   supported kind that is misspelt or has another API version or group (`misspelt`).
//! - Unknown fields, duplicate keys and values of the wrong type are rejected ([`Strictness`]).
//! - The errors of all files are collected, up to 100. If there is any, no object is returned.
//! - One `budget` bounds the whole input.

mod budget;
mod convert;
mod document;
mod documents;
mod encoding;
mod files;
mod json;
mod misspelt;
mod scalar;
mod schemas;
mod tools;
mod yaml;

use std::collections::BTreeMap;
use std::io::Read;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use holdfast_k8s_objects::crds::bgp_policy;
use holdfast_k8s_objects::problem::{FieldProblem, Place, Problem, to_truncated_json};
use holdfast_k8s_objects::{Kind, Object, ObjectRef, PodKeys, reference_from_json};
use holdfast_k8s_translate as translate;
use holdfast_statemachine::Name;
use serde_json::{Map, Value};

use budget::{Budget, PROBLEMS_MAX, ParseError};
use document::Document;
use documents::Documents;
use schemas::Schemas;

pub use budget::PARSED_MAX;
pub use files::FILE_MAX;

/// The handling of unknown fields, duplicate keys, and wrongly typed values in unused fields.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Strictness {
    /// Rejects them.
    #[default]
    Strict,
    /// Ignores them with a note: manifests for a newer Kubernetes may have fields that this build
    /// does not know.
    Lenient,
}

/// The parsed contents of all files.
#[derive(Debug, Default)]
pub struct Manifests {
    /// Every object of a supported kind, in input order.
    pub objects: Vec<Placed>,
    /// One line for each object that was skipped and each field that was ignored.
    pub notes: Vec<String>,
}

/// An object, and where it was read.
#[derive(Clone, Debug, PartialEq)]
pub struct Placed {
    /// The object.
    pub object: Object,
    /// Its location in the input.
    pub place: Place,
}

impl Manifests {
    /// The objects, in reading order.
    pub fn objects(&self) -> impl Iterator<Item = &Object> {
        self.objects.iter().map(|placed| &placed.object)
    }
}

/// Reads all paths, in order. `stdin` is read where a path is `-`.
pub fn read(
    paths: &[PathBuf],
    stdin: &mut dyn Read,
    strictness: Strictness,
) -> Result<Manifests, Vec<Problem>> {
    let (files, problems) = files::expand_paths(paths);
    let mut reader = Reader {
        strictness,
        problems,
        ..Reader::default()
    };
    let mut left = FILE_MAX;
    for file in files {
        match file.load(stdin, &mut left) {
            Ok(bytes) => reader.read_file(&file.name(), bytes),
            Err(problem) => reader.reject(problem),
        }
        if reader.has_stopped {
            break;
        }
    }
    reader.finish()
}

/// Parses one text strictly, as if it were a file of this name.
pub fn read_text(name: &str, text: &str) -> Result<Manifests, Vec<Problem>> {
    let mut reader = Reader::default();
    reader.read_file(&name.into(), text.into());
    reader.finish()
}

#[derive(Default)]
struct Reader {
    strictness: Strictness,
    schemas: Schemas,
    budget: Budget,
    manifests: Manifests,
    seen: BTreeMap<ObjectRef, Place>,
    problems: Vec<Problem>,
    /// Whether a limit was exceeded. The last problem names it.
    has_stopped: bool,
}

impl Reader {
    fn read_file(&mut self, file: &Arc<str>, bytes: Vec<u8>) {
        let path = Path::new(&**file);
        let unreadable = |why: String| Problem::Unreadable {
            path: path.to_owned(),
            error: std::io::Error::other(why),
        };
        let text = match encoding::decode(&bytes) {
            Ok(text) => text,
            Err(why) => return self.reject(unreadable(why.to_owned())),
        };
        // Decoding can triple a text, and the parser copies a scalar before we see its length.
        drop(
            self.budget
                .charge(4 * text.len().saturating_sub(bytes.len())),
        );
        drop(bytes);

        let earlier = self.problems.len();
        self.read_documents(file, &text);
        if self.problems.len() > earlier
            && let Some(command) = tools::template_render_command(path, &text)
        {
            self.problems.truncate(earlier);
            self.problems.push(unreadable(format!(
                "it is a Helm template: run `{command}`"
            )));
        }
    }

    fn read_documents(&mut self, file: &Arc<str>, text: &str) {
        let path = Path::new(&**file);
        let renderer = tools::render_command(path);
        let mut documents = Documents::new(
            text,
            path.extension()
                .is_some_and(|extension| extension == "json"),
        );
        for document in 1.. {
            let place = |line| Place {
                file: file.clone(),
                document,
                line,
                item: String::new(),
            };
            match documents.next_document(&mut self.budget) {
                Ok(None) => return self.stop_if_over_budget(&place(documents.line())),
                Ok(Some(read)) => self.read_document(&place(read.line), read, renderer.as_deref()),
                Err(ParseError::OverBudget) => {}
                Err(ParseError::Invalid(message)) => {
                    return self.reject(Problem::Syntax {
                        place: place(documents.line()),
                        message,
                    });
                }
            }
            self.budget.end_document();
            self.stop_if_over_budget(&place(documents.line()));
            if self.has_stopped {
                return;
            }
        }
    }

    fn read_document(&mut self, place: &Place, document: Document, renderer: Option<&str>) {
        let Document {
            value, duplicates, ..
        } = document;
        // An object is read whatever the name of its file: `--prune` would delete it otherwise.
        if let Some(command) =
            renderer.filter(|_| value["kind"] == "Kustomization" || !has_type_meta(&value))
        {
            return self.add_note(format!(
                "{place} skipped: not a manifest; for what it describes, run `{command}`"
            ));
        }
        let object = reference_from_json(&value);
        let problem = |duplicate| Problem::Syntax {
            place: place.clone(),
            message: format!("{object}: {duplicate}"),
        };
        self.report_schema_violations(duplicates.into_iter().map(problem));
        self.read_object_or_list(place.clone(), value, None);
    }

    /// `inherited` is the `apiVersion` and `kind` that a typed list implies for items that omit
    /// them.
    fn read_object_or_list(
        &mut self,
        place: Place,
        value: Value,
        inherited: Option<&(String, String)>,
    ) {
        if self.has_stopped || self.budget.is_exhausted() {
            return;
        }
        let Value::Object(mut fields) = value else {
            let message = format!(
                "{} is not an object with apiVersion, kind and metadata",
                to_truncated_json(&value)
            );
            return self.reject(Problem::Syntax { place, message });
        };

        if let Some((api_version, kind)) = inherited {
            drop(self.budget.charge(api_version.len() + kind.len()));
            fields
                .entry("apiVersion")
                .or_insert_with(|| api_version.as_str().into());
            fields.entry("kind").or_insert_with(|| kind.as_str().into());
        }
        let mut value = Value::Object(fields);
        let (Some(api_version), Some(kind)) = (
            self.require_string_field(&place, &value, "apiVersion"),
            self.require_string_field(&place, &value, "kind"),
        ) else {
            return;
        };

        if let Some(item) = kind.strip_suffix("List")
            && let Some(items) = value
                .as_object_mut()
                .and_then(|fields| take_list_items(fields, item))
        {
            let of = (!item.is_empty()).then(|| (api_version, item.to_owned()));
            for (i, value) in items.into_iter().enumerate() {
                let dot = if place.item.is_empty() { "" } else { "." };
                let item = format!("{}{dot}items[{i}]", place.item);
                self.read_object_or_list(
                    Place {
                        item,
                        ..place.clone()
                    },
                    value,
                    of.as_ref(),
                );
            }
            return;
        }

        convert::fill_empty_labels(&mut value);
        match Kind::find(&api_version, &kind) {
            Some(kind) => self.read_object(place, kind, &value),
            None if api_version == convert::V1ALPHA2 && kind == Kind::IpPool.name() => {
                self.read_v1alpha2_pool(place, value);
            }
            None => self.handle_unsupported_kind(place, &api_version, &kind, &value),
        }
    }

    fn read_v1alpha2_pool(&mut self, place: Place, mut value: Value) {
        if let Err(problem) = convert::upgrade_ip_pool(&mut value) {
            return self.reject_field(place, problem);
        }
        let earlier = self.problems.len();
        self.read_object(place, Kind::IpPool, &value);
        for problem in &mut self.problems[earlier..] {
            if let Problem::Field { problem, .. } = problem {
                // In v1alpha2, these fields are in the range.
                problem.field = problem.field.replace("spec.subnetInfo", "spec.ipRanges[0]");
            }
        }
    }

    fn require_string_field(
        &mut self,
        place: &Place,
        value: &Value,
        field: &str,
    ) -> Option<String> {
        let held = value
            .get(field)
            .filter(|held| !held.is_null() && *held != "");
        if let Some(Value::String(text)) = held {
            return Some(text.clone());
        }
        let object = reference_from_json(value);
        let problem = match held {
            None => FieldProblem::missing(&object, field, "a value"),
            Some(_) => FieldProblem::wrong_type(&object, field, held, "string"),
        };
        self.reject_field(place.clone(), problem);
        None
    }

    /// Skips an object of an unsupported kind, or rejects it if it looks like a misspelt supported
    /// one. This holds in lenient mode too: a skipped object is not declared, and so may be pruned.
    fn handle_unsupported_kind(
        &mut self,
        place: Place,
        api_version: &str,
        kind: &str,
        value: &Value,
    ) {
        let object = reference_from_json(value);
        let Some(suggestion) = misspelt::suggest_kind(api_version, kind) else {
            let why = explain_skip(api_version, kind);
            return self.add_note(format!("{place}: {object} ({api_version}) skipped: {why}"));
        };
        if suggestion.kind == kind && suggestion.api_version.is_none() {
            self.reject_field(
                place,
                FieldProblem::wrong_type(&object, "items", value.get("items"), "array"),
            );
        } else if suggestion.kind != kind {
            let allowed = format!("a supported kind; did you mean {}?", suggestion.kind);
            self.reject_field(
                place,
                FieldProblem::invalid_text(&object, "kind", kind, allowed),
            );
        } else if let Some(read) = suggestion.api_version {
            let allowed = format!("{read}, the supported API version of {}", suggestion.kind);
            self.reject_field(
                place,
                FieldProblem::invalid_text(&object, "apiVersion", api_version, allowed),
            );
        }
    }

    fn read_object(&mut self, place: Place, kind: Kind, value: &Value) {
        drop(self.budget.charge(budget::OBJECT_BYTES));
        let mut violations = self.schemas.check(kind, value, &place);
        let object = Object::from_value(kind, value);
        if let Err(problem) = &object {
            // The schema may have found the same value: one message is enough.
            violations.retain(|it| !matches!(it, Problem::Field { problem: same, .. } if same.field == problem.field));
        }
        self.report_schema_violations(violations);
        let object = match object {
            Ok(object) => object,
            Err(problem) => return self.reject_field(place, problem),
        };
        for problem in translate::check(&object) {
            self.reject_field(place.clone(), problem);
        }
        for warning in translate::check_pod_keys(&object, &PodKeys::from_value(kind, value)) {
            self.add_note(format!("warning: {warning}"));
        }

        let reference = object.reference();
        if let Some(first) = self.seen.get(&reference) {
            let first = Box::new(first.clone());
            let second = Box::new(place);
            return self.reject(Problem::Duplicate {
                object: reference,
                first,
                second,
            });
        }
        self.seen.insert(reference, place.clone());
        self.manifests.objects.push(Placed { object, place });
    }

    /// Rejects schema violations, or only notes them in lenient mode.
    fn report_schema_violations(&mut self, violations: impl IntoIterator<Item = Problem>) {
        for violation in violations {
            if self.has_stopped || self.budget.is_exhausted() {
                return;
            }
            match self.strictness {
                Strictness::Strict => self.reject(violation),
                Strictness::Lenient => self.add_note(format!("ignored: {violation}")),
            }
        }
    }

    fn add_note(&mut self, note: String) {
        if self.budget.charge_value(note.len()).is_ok() {
            self.manifests.notes.push(note);
        }
    }

    fn reject_field(&mut self, place: Place, problem: FieldProblem) {
        self.reject(Problem::Field {
            place,
            problem: Box::new(problem),
        });
    }

    fn reject(&mut self, problem: Problem) {
        if self.has_stopped || self.budget.is_exhausted() && !self.problems.is_empty() {
            return;
        }
        // A message repeats its object's name, however long that is. It is copied twice more on its
        // way to the user.
        drop(self.budget.charge(3 * problem.to_string().len()));
        self.has_stopped = matches!(problem, Problem::TooLarge { .. });
        self.problems.push(problem);
        if self.problems.len() >= PROBLEMS_MAX {
            self.problems.push(Problem::Stopped {
                errors: self.problems.len(),
            });
            self.has_stopped = true;
        }
    }

    fn stop_if_over_budget(&mut self, place: &Place) {
        if self.budget.is_exhausted() && !self.has_stopped {
            self.problems.push(Problem::OverBudget {
                place: place.clone(),
                limit: PARSED_MAX,
            });
            self.has_stopped = true;
        }
    }

    /// The command of a Pod or a StatefulSet repeats the labels and the pools of its Namespace.
    fn charge_namespace_copies(&mut self) {
        let cost = |namespace: &Object| {
            let metadata = namespace.metadata();
            let labels = metadata
                .labels
                .iter()
                .map(|(key, value)| 48 + key.len() + value.len());
            let pools = metadata
                .annotations
                .get(translate::annotations::POOLS)
                .map_or(0, Name::len);
            (metadata.name.clone(), pools + labels.sum::<usize>())
        };
        let costs: BTreeMap<_, _> = self
            .manifests
            .objects()
            .filter(|it| it.kind() == Kind::Namespace)
            .map(cost)
            .collect();
        let mut inside = self
            .manifests
            .objects
            .iter()
            .filter(|placed| placed.object.kind().namespaced());
        let cost = |object: &Object| {
            costs
                .get(&object.metadata().namespace())
                .copied()
                .unwrap_or_default()
        };
        if let Some(last) = inside.find(|placed| self.budget.charge(cost(&placed.object)).is_err())
        {
            self.stop_if_over_budget(&last.place.clone());
        }
    }

    fn finish(mut self) -> Result<Manifests, Vec<Problem>> {
        self.charge_namespace_copies();
        if self.problems.is_empty() {
            Ok(self.manifests)
        } else {
            Err(self.problems)
        }
    }
}

/// Why an object is skipped. Another project may have a kind of a supported name, but the group may
/// also be a mistake.
fn explain_skip(api_version: &str, kind: &str) -> String {
    if (api_version, kind) == (bgp_policy::API_VERSION, bgp_policy::KIND) {
        return "the ledger does not record BGPPolicies; apply it with kubectl".to_owned();
    }

    match Kind::ALL.into_iter().find(|read| read.name() == kind) {
        Some(read) => format!("Holdfast reads {kind} only in {}", read.api_version()),
        None => "unsupported kind".to_owned(),
    }
}

fn has_type_meta(value: &Value) -> bool {
    value.get("apiVersion").is_some() && value.get("kind").is_some()
}

/// Takes the items of a list. `None` if this is an object whose kind merely ends in `List`.
fn take_list_items(fields: &mut Map<String, Value>, item: &str) -> Option<Vec<Value>> {
    // A list may leave out its items, but not give them under another name: nobody would notice
    // that they are missing.
    let is_known =
        |field: &String| ["apiVersion", "kind", "metadata", "items"].contains(&field.as_str());
    let is_list = item.is_empty() || Kind::ALL.iter().any(|kind| kind.name() == item);
    let is_empty = is_list && fields.keys().all(is_known);
    match fields.get_mut("items") {
        Some(Value::Array(items)) => Some(std::mem::take(items)),
        Some(Value::Null) | None if is_empty => Some(Vec::new()),
        _ => None,
    }
}

#[cfg(test)]
mod tests;
