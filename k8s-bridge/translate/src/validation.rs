//! Collects errors and warnings while an object is translated.

use std::collections::BTreeMap;

use holdfast_k8s_objects::problem::FieldProblem;
use holdfast_k8s_objects::reasons::EventReason;
use holdfast_k8s_objects::{Kind, LabelSelector, Namespace, Object, ObjectRef};
use holdfast_statemachine::command::{Operator, Requirement, Selector};
use holdfast_statemachine::{Action, Name};

use super::annotations::{self, Fault, Site};
use super::labels;
use super::ordinal::owning_stateful_set;
use super::translated::{Translated, Warning};

/// Collects the problems and warnings of one object, so that all of them are reported at once.
pub(super) struct Diagnostics {
    object: ObjectRef,
    problems: Vec<FieldProblem>,
    unread: Vec<FieldProblem>,
    warnings: Vec<Warning>,
}

impl Diagnostics {
    pub(super) fn new(object: ObjectRef) -> Diagnostics {
        Diagnostics {
            object,
            problems: Vec::new(),
            unread: Vec::new(),
            warnings: Vec::new(),
        }
    }

    /// Rejects the object because of an invalid value.
    pub(super) fn reject_field(
        &mut self,
        field: impl Into<String>,
        value: &str,
        allowed: impl Into<String>,
    ) {
        self.problems.push(FieldProblem::invalid_text(
            &self.object,
            field,
            value,
            allowed,
        ));
    }

    /// Rejects the object because of a missing required field.
    pub(super) fn reject_missing_field(
        &mut self,
        field: impl Into<String>,
        allowed: impl Into<String>,
    ) {
        self.problems
            .push(FieldProblem::missing(&self.object, field, allowed));
    }

    /// Records a probable mistake that does not reject the object.
    pub(super) fn warn(&mut self, reason: EventReason, text: String) {
        self.warnings.push(Warning {
            object: self.object.clone(),
            reason,
            text,
        });
    }

    pub(super) fn finish(self, actions: Vec<Action>) -> Result<Translated, Vec<FieldProblem>> {
        let Diagnostics {
            mut problems,
            unread,
            warnings,
            ..
        } = self;
        if problems.is_empty() {
            return Ok(Translated {
                actions,
                warnings,
                unread,
            });
        }
        problems.extend(unread);
        Err(problems)
    }

    /// Parses an annotation that has no safe default. If it is invalid, the last accepted value
    /// applies. Without one, the object is rejected.
    pub(super) fn parse_or_last_accepted<T>(
        &mut self,
        at: &str,
        all: &BTreeMap<Name, Name>,
        key: &str,
        read: impl FnOnce(&str) -> Result<T, Fault>,
        accepted: Option<T>,
    ) -> Option<T> {
        match read(all.get(key)?) {
            Ok(value) => Some(value),
            Err(fault) => {
                let object = self.object.clone();
                self.record_invalid_annotation(&object, at, key, &fault, accepted)
            }
        }
    }

    /// Returns the fallback value for the invalid annotation.
    fn record_invalid_annotation<T>(
        &mut self,
        object: &ObjectRef,
        at: &str,
        key: &str,
        fault: &Fault,
        accepted: Option<T>,
    ) -> Option<T> {
        let list = if accepted.is_some() {
            &mut self.unread
        } else {
            &mut self.problems
        };
        list.push(FieldProblem::invalid_text(
            object,
            annotations::field_path(at, key),
            &fault.value,
            &*fault.allowed,
        ));
        accepted
    }

    /// Parses an optional annotation of the object. If it is invalid, `fallback` applies, which
    /// `fallback_text` describes.
    pub(super) fn parse_or_fallback<T>(
        &mut self,
        all: &BTreeMap<Name, Name>,
        key: &str,
        read: impl FnOnce(&str) -> Result<T, Fault>,
        fallback: Option<T>,
        fallback_text: &str,
    ) -> Option<T> {
        self.parse_or_fallback_at("metadata", all, key, read, fallback, fallback_text)
    }

    /// The same for the annotations below the path `at`.
    pub(super) fn parse_or_fallback_at<T>(
        &mut self,
        at: &str,
        all: &BTreeMap<Name, Name>,
        key: &str,
        read: impl FnOnce(&str) -> Result<T, Fault>,
        fallback: Option<T>,
        fallback_text: &str,
    ) -> Option<T> {
        match read(all.get(key)?) {
            Ok(value) => Some(value),
            Err(Fault { value, allowed }) => {
                let field = annotations::field_path(at, key);
                let text = format!(
                    "{field}: {value:?} is not allowed; expected {allowed}; using {fallback_text}"
                );
                self.warn(EventReason::AnnotationMalformed, text);
                fallback
            }
        }
    }

    /// Warns of an invalid annotation, unless a problem or a warning has said what it may be.
    pub(super) fn warn_unless_reported(&mut self, field: &str, fault: &Fault) {
        let mut problems = self.problems.iter().chain(&self.unread);
        let is_reported = problems.any(|problem| problem.field == field)
            || self.warnings.iter().any(|warning| {
                warning.reason == EventReason::AnnotationMalformed
                    && warning.text.starts_with(field)
            });

        if !is_reported {
            let Fault { value, allowed } = fault;
            let text = format!("{field}: {value:?} is not allowed; expected {allowed}");
            self.warn(EventReason::AnnotationMalformed, text);
        }
    }

    /// Checks the object's names as the Kubernetes API would.
    pub(super) fn check_names(&mut self, object: &Object) {
        let metadata = object.metadata();
        if !annotations::is_object_name(&metadata.name) {
            self.reject_field("metadata.name", &metadata.name, annotations::NAME_ALLOWED);
        }
        if object.kind().namespaced() && !annotations::is_object_name(&metadata.namespace()) {
            self.reject_field(
                "metadata.namespace",
                &metadata.namespace(),
                annotations::NAME_ALLOWED,
            );
        }
    }

    /// Warns of Holdfast and Antrea annotations that have no effect.
    pub(super) fn check_annotations(&mut self, object: &Object) {
        if !has_checked_template(object) {
            self.warn_of_ignored_annotations(
                "metadata",
                &object.metadata().annotations,
                Site::Object(object.kind()),
            );
        }
        if let Object::StatefulSet(set) = object {
            self.warn_of_ignored_annotations(
                "spec.template.metadata",
                &set.spec.template.metadata.annotations,
                Site::PodTemplate,
            );
        }
    }

    /// Warns of labels that were meant as annotations, or are misspelt.
    pub(super) fn check_labels(&mut self, object: &Object) {
        if has_checked_template(object) {
            return;
        }

        let metadata = object.metadata();
        let site = Site::Object(object.kind());
        for key in metadata.labels.keys() {
            if let Some(why) = labels::why_ignored(key, site, &metadata.annotations) {
                let text = format!("metadata.labels[{key}] {why}");
                self.warn(EventReason::AnnotationIgnored, text);
            }
        }
    }

    fn warn_of_ignored_annotations(&mut self, at: &str, all: &BTreeMap<Name, Name>, site: Site) {
        for key in all.keys() {
            if let Some(why) = annotations::why_ignored(key, site) {
                self.warn(
                    EventReason::AnnotationIgnored,
                    format!("{} {why}", annotations::field_path(at, key)),
                );
            }
        }
    }

    pub(super) fn check_namespace(&mut self, namespace: &Namespace) {
        self.parse_or_last_accepted(
            "metadata",
            &namespace.metadata.annotations,
            annotations::POOLS,
            annotations::pools,
            None,
        );
    }

    pub(super) fn parse_selector(&mut self, at: &str, selector: &LabelSelector) -> Selector {
        let mut match_expressions = Vec::new();
        for (i, written) in selector.match_expressions.iter().enumerate() {
            let at = format!("{at}.matchExpressions[{i}]");
            let operator = match &*written.operator {
                "In" => Operator::In,
                "NotIn" => Operator::NotIn,
                "Exists" => Operator::Exists,
                "DoesNotExist" => Operator::DoesNotExist,
                other => {
                    self.reject_field(
                        format!("{at}.operator"),
                        other,
                        "In, NotIn, Exists or DoesNotExist",
                    );
                    continue;
                }
            };

            let takes_values = matches!(operator, Operator::In | Operator::NotIn);
            if takes_values && written.values.is_empty() {
                self.reject_missing_field(
                    format!("{at}.values"),
                    format!("at least one value for {}", written.operator),
                );
            } else if !takes_values && let Some(first) = written.values.first() {
                self.reject_field(
                    format!("{at}.values[0]"),
                    first,
                    format!("no values for {}", written.operator),
                );
            }
            if written.key.is_empty() {
                self.reject_field(format!("{at}.key"), "", "a label key");
            }

            let key = written.key.clone();
            let values = written.values.clone();
            match_expressions.push(Requirement {
                key,
                operator,
                values,
            });
        }

        Selector {
            match_labels: selector.match_labels.clone(),
            match_expressions,
        }
    }

    /// The Namespace's pools, for an object that names none. If they are invalid, the last accepted
    /// pools apply. Without those, the object is rejected. The error names the Namespace.
    pub(super) fn namespace_pools(
        &mut self,
        namespace: Option<&Namespace>,
        accepted: Option<Vec<Name>>,
    ) -> Vec<Name> {
        let Some(namespace) = namespace else {
            return Vec::new();
        };
        let Some(value) = namespace.metadata.annotations.get(annotations::POOLS) else {
            return Vec::new();
        };
        annotations::pools(value).unwrap_or_else(|fault| {
            let kind = Kind::Namespace.name().into();
            let object = ObjectRef {
                kind,
                namespace: None,
                name: namespace.metadata.name.clone(),
            };
            self.record_invalid_annotation(
                &object,
                "metadata",
                annotations::POOLS,
                &fault,
                accepted,
            )
            .unwrap_or_default()
        })
    }
}

/// Whether the object is a Pod whose StatefulSet gets the warnings for it. Other workloads are not
/// watched, so their Pods get them.
fn has_checked_template(object: &Object) -> bool {
    object.kind() == Kind::Pod && owning_stateful_set(object.metadata()).is_some()
}
