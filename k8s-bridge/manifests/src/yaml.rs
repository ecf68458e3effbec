//! Builds values from the events of serde-saphyr's parser, which handles all of YAML's syntax.
//!
//! This file has what the crate's deserializer cannot do, as of 3.3:
//!
//! - It types scalars as kubectl does (`scalar`). The deserializer takes `08` for a string and `nO`
//!   for a boolean, and rejects the commit hash `1234e567` as infinite. A visitor cannot correct
//!   that, because it sees neither the text of a number nor the quotes of a string.
//! - A merge replaces the keys before it, as in kubectl. The deserializer keeps them.
//! - It charges each value and alias to the budget of the whole input before it is built. The
//!   deserializer's limits count the nodes and bytes of one text, not the memory of its values.

use std::collections::{BTreeMap, BTreeSet};

use base64::prelude::{BASE64_STANDARD, Engine as _};
use serde_json::{Map, Value};
use serde_saphyr::granit_parser::{Event, Marker, Options, Parser, ScalarStyle, StrInput, Tag};

use super::budget::{Budget, NESTING_MAX, ParseError};
use super::document::Document;
use super::scalar;

/// A parser for the YAML documents of a text.
pub(super) struct Yaml<'a> {
    parser: Parser<'a, StrInput<'a>>,
    /// The number of lines in the file before the text.
    skipped: usize,
    /// The position of the latest event.
    at: Marker,
    anchors: BTreeMap<usize, Value>,
    duplicates: Vec<String>,
}

impl<'a> Yaml<'a> {
    pub(super) fn new(text: &'a str, skipped: usize) -> Yaml<'a> {
        let mut options = Options::default();
        options.set_emit_comments(false);
        let parser = Parser::new_from_str_with_options(text, options);
        Yaml {
            parser,
            skipped,
            at: Marker::default(),
            anchors: BTreeMap::new(),
            duplicates: Vec::new(),
        }
    }

    /// The line that was read last, from 1.
    pub(super) fn line(&self) -> u64 {
        (self.skipped + self.at.line()) as u64
    }

    /// Parses the next non-empty document. Must not be called after an error or `None`.
    pub(super) fn next_document(
        &mut self,
        budget: &mut Budget,
    ) -> Result<Option<Document>, ParseError> {
        loop {
            let event = match self.next_event()? {
                Event::StreamEnd { .. } => return Ok(None),
                Event::StreamStart { .. }
                | Event::DocumentStart { .. }
                | Event::DocumentEnd { .. } => continue,
                event => event,
            };
            let line = self.line();
            let value = self.parse_node(event, 0, budget)?;
            self.anchors.clear();
            if !value.is_null() {
                return Ok(Some(Document {
                    value,
                    line,
                    duplicates: std::mem::take(&mut self.duplicates),
                }));
            }
        }
    }

    fn next_event(&mut self) -> Result<Event<'a>, ParseError> {
        match self.parser.next() {
            None => Err(self.syntax_error("unexpected end of the text")),
            Some(Ok((event, span))) => {
                self.at = span.start;
                Ok(event)
            }
            Some(Err(error)) => {
                self.at = *error.marker();
                Err(self.syntax_error(&error.info()))
            }
        }
    }

    fn with_position(&self, what: &str) -> String {
        format!(
            "{what} at line {} column {}",
            self.line(),
            self.at.col() + 1
        )
    }

    fn syntax_error(&self, what: &str) -> ParseError {
        ParseError::Invalid(self.with_position(what))
    }

    /// Parses the value that begins with this event.
    fn parse_node(
        &mut self,
        event: Event<'a>,
        depth: usize,
        budget: &mut Budget,
    ) -> Result<Value, ParseError> {
        if depth > NESTING_MAX {
            return Err(self.syntax_error(&format!("nested deeper than {NESTING_MAX} levels")));
        }
        budget.charge_value(event.scalar().map_or(0, |(text, _)| text.len()))?;
        let anchor = event.anchor_id();
        let value = match event {
            Event::Scalar {
                value, style, tag, ..
            } => resolve_scalar(&value, style, tag.as_deref())
                .map_err(|what| self.syntax_error(what))?,
            Event::SequenceStart { .. } => self.parse_sequence(depth + 1, budget)?,
            Event::MappingStart { .. } => self.parse_mapping(depth + 1, budget)?,
            Event::Alias { anchor_id, .. } => budget.clone_value(
                self.anchors
                    .get(&anchor_id)
                    .ok_or_else(|| self.syntax_error("an anchor contains itself"))?,
                depth,
            )?,
            _ => return Err(self.syntax_error("expected a value")),
        };
        if let Some(id) = anchor {
            self.anchors.insert(id, budget.clone_value(&value, 0)?);
        }
        Ok(value)
    }

    fn parse_sequence(&mut self, depth: usize, budget: &mut Budget) -> Result<Value, ParseError> {
        // Most lists have one item, and a `Vec` would make room for four.
        let mut items = Vec::with_capacity(1);
        loop {
            match self.next_event()? {
                Event::SequenceEnd { .. } => return Ok(items.into()),
                event => items.push(self.parse_node(event, depth, budget)?),
            }
        }
    }

    fn parse_mapping(&mut self, depth: usize, budget: &mut Budget) -> Result<Value, ParseError> {
        let mut fields = Map::new();
        // The keys that only a merge has set. Setting them again is no mistake.
        let mut merged = BTreeSet::new();
        loop {
            let event = self.next_event()?;
            if matches!(event, Event::MappingEnd { .. }) {
                return Ok(fields.into());
            }
            if fields.is_empty() {
                budget.charge_map()?;
            }
            if matches!(event.scalar(), Some(("<<", ScalarStyle::Plain { .. }))) {
                // In kubectl, a merge also replaces the keys that stand before it.
                for (key, value) in self.parse_merge(depth, budget)? {
                    if fields.insert(key.clone(), value).is_none() {
                        merged.insert(key);
                    }
                }
                continue;
            }
            let key = match self.parse_node(event, depth, budget)? {
                Value::String(key) => key,
                key @ (Value::Bool(_) | Value::Number(_)) => key.to_string(),
                _ => return Err(self.syntax_error("a key must be a string")),
            };
            if fields.contains_key(&key) && !merged.remove(&key) {
                let duplicate = self.with_position(&Document::duplicate_key_message(&key));
                budget.charge_value(duplicate.len())?;
                self.duplicates.push(duplicate);
            }
            let event = self.next_event()?;
            fields.insert(key, self.parse_node(event, depth, budget)?);
        }
    }

    /// The fields after `<<`, with those that take precedence last.
    fn parse_merge(
        &mut self,
        depth: usize,
        budget: &mut Budget,
    ) -> Result<Vec<(String, Value)>, ParseError> {
        let event = self.next_event()?;
        let maps = match self.parse_node(event, depth, budget)? {
            Value::Array(maps) => maps,
            map => vec![map],
        };
        let mut fields = Vec::new();
        for map in maps.into_iter().rev() {
            let Value::Object(map) = map else {
                return Err(self.syntax_error("<< takes a map, or a list of maps"));
            };
            // For the copy of each key, and for its place in this list.
            map.keys()
                .try_for_each(|key| budget.charge_value(key.len()))?;
            fields.extend(map);
        }
        Ok(fields)
    }
}

fn resolve_scalar(
    text: &str,
    style: ScalarStyle,
    tag: Option<&Tag>,
) -> Result<Value, &'static str> {
    let plain = || scalar::resolve_plain(text).ok_or("infinity and NaN are not allowed");
    let checked = |fits: fn(&Value) -> bool| {
        Some(plain()?)
            .filter(fits)
            .ok_or("the value does not match its tag")
    };
    let Some(tag) = tag else {
        return if matches!(style, ScalarStyle::Plain { .. }) {
            plain()
        } else {
            Ok(text.into())
        };
    };
    match tag.suffix_in_namespace("tag:yaml.org,2002:").as_deref() {
        Some("null") => checked(Value::is_null),
        Some("bool") => checked(Value::is_boolean),
        Some("int") => checked(|value| value.is_i64() || value.is_u64()),
        Some("float") => checked(Value::is_number),
        Some("binary") => {
            let bytes = BASE64_STANDARD
                .decode(text.replace('\n', ""))
                .map_err(|_| "!!binary takes base64")?;
            Ok(String::from_utf8_lossy(&bytes).into())
        }
        _ => Ok(text.into()),
    }
}
