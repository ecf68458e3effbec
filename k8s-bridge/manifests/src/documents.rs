//! Splits a text into documents.
//!
//! As in kubectl, the content decides the format. A text that begins with a brace is a stream of
//! JSON values. If its first or second value is not JSON, the rest is YAML.

use serde::de::IgnoredAny;

use super::budget::{Budget, ParseError};
use super::document::Document;
use super::json;
use super::yaml::Yaml;

/// The documents of a text, one at a time, so that only one is in memory.
pub(super) struct Documents<'a> {
    text: &'a str,
    /// The file's name ends in `.json`.
    is_named_json: bool,
    json: serde_json::StreamDeserializer<'a, serde_json::de::StrRead<'a>, IgnoredAny>,
    /// The number of JSON values read, and the offset at which the last one ends.
    values: usize,
    end: usize,
    yaml: Option<Yaml<'a>>,
    /// The JSON parse error, if the file is named `.json`.
    not_json: Option<String>,
}

impl<'a> Documents<'a> {
    pub(super) fn new(text: &'a str, is_named_json: bool) -> Documents<'a> {
        let json = serde_json::Deserializer::from_str(text).into_iter();
        let yaml = (!text.trim_start().starts_with('{')).then(|| Yaml::new(text, 0));
        Documents {
            text,
            is_named_json,
            json,
            values: 0,
            end: 0,
            yaml,
            not_json: None,
        }
    }

    /// The line that was read last; 0 in JSON.
    pub(super) fn line(&self) -> u64 {
        self.yaml
            .as_ref()
            .filter(|_| self.not_json.is_none())
            .map_or(0, Yaml::line)
    }

    /// Parses the next non-empty document. Must not be called after an error.
    pub(super) fn next_document(
        &mut self,
        budget: &mut Budget,
    ) -> Result<Option<Document>, ParseError> {
        if let Some(yaml) = &mut self.yaml {
            return yaml
                .next_document(budget)
                .map_err(|error| match (error, &self.not_json) {
                    (ParseError::Invalid(_), Some(why)) => ParseError::Invalid(why.clone()),
                    (error, _) => error,
                });
        }
        // This finds the end of the value, and allocates nothing.
        match self.json.next() {
            None => Ok(None),
            Some(Ok(IgnoredAny)) => {
                let start = std::mem::replace(&mut self.end, self.json.byte_offset());
                self.values += 1;
                json::parse_document(&self.text[start..self.end], budget).map(Some)
            }
            Some(Err(error)) if self.values > 1 => Err(ParseError::Invalid(error.to_string())),
            Some(Err(error)) => {
                let (read, rest) = self.text.split_at(self.end);
                self.yaml = Some(Yaml::new(rest, read.matches('\n').count()));
                self.not_json = self.is_named_json.then(|| error.to_string());
                self.next_document(budget)
            }
        }
    }
}
