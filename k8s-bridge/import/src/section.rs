//! Reads a JSON object of a CNI configuration as Go does: keys in any case, and an empty value like
//! a missing one.

use std::net::IpAddr;

use holdfast_statemachine::address;
use serde_json::{Map, Value};

/// A configuration that the previous IPAM could not have run.
#[derive(Debug, thiserror::Error)]
#[error("{field}: {value} is not allowed; expected {allowed}")]
pub struct InvalidField {
    field: String,
    value: Value,
    allowed: &'static str,
}

/// The keys of an object that have not been read yet.
pub struct Section {
    path: String,
    fields: Map<String, Value>,
}

impl Section {
    pub fn new(path: String, value: Value) -> Result<Section, InvalidField> {
        match value {
            Value::Object(fields) => Ok(Section { path, fields }),
            Value::Null => Ok(Section {
                path,
                fields: Map::new(),
            }),
            value => Err(InvalidField {
                field: path,
                value,
                allowed: "an object",
            }),
        }
    }

    /// Fills the keys that are empty from `defaults`, as whereabouts merges its flat file.
    pub fn merge_defaults(&mut self, defaults: &Map<String, Value>) {
        for (key, default) in defaults {
            let value = match (self.take(key), default) {
                (Value::Null, _) => default.clone(),
                (Value::Object(fields), Value::Object(defaults)) => {
                    let mut inner = Section {
                        path: String::new(),
                        fields,
                    };
                    inner.merge_defaults(defaults);
                    inner.fields.into()
                }
                (own, _) => own,
            };
            self.fields.insert(key.clone(), value);
        }
    }

    /// Removes a key, and returns its value. Of two spellings, one stays unread.
    pub fn take(&mut self, key: &str) -> Value {
        let written = self
            .fields
            .keys()
            .find(|it| it.eq_ignore_ascii_case(key))
            .cloned();
        written
            .and_then(|it| self.fields.remove(&it))
            .filter(|it| !is_empty(it))
            .unwrap_or_default()
    }

    pub fn take_list(&mut self, key: &str) -> Result<Vec<Value>, InvalidField> {
        match self.take(key) {
            Value::Null => Ok(Vec::new()),
            Value::Array(items) => Ok(items),
            other => Err(self.reject(key, other, "a list")),
        }
    }

    pub fn take_sections(&mut self, key: &str) -> Result<Vec<Section>, InvalidField> {
        let items = self.take_list(key)?.into_iter().enumerate();
        items
            .map(|(at, item)| Section::new(format!("{}[{at}]", self.field_path(key)), item))
            .collect()
    }

    /// Removes a key, and parses its string value.
    pub fn take_parsed<T>(
        &mut self,
        key: &str,
        allowed: &'static str,
        parse: impl FnOnce(&str) -> Option<T>,
    ) -> Result<Option<T>, InvalidField> {
        match self.take(key) {
            Value::Null => Ok(None),
            value => value
                .as_str()
                .and_then(parse)
                .map(Some)
                .ok_or_else(|| self.reject(key, value, allowed)),
        }
    }

    pub fn take_address(&mut self, key: &str) -> Result<Option<IpAddr>, InvalidField> {
        self.take_parsed(key, "an IP address", |text| {
            address::parse(&strip_leading_zeros(text)).ok()
        })
    }

    /// Removes these keys, and returns their values under the given spelling.
    pub fn take_object(&mut self, keys: &[&str]) -> Map<String, Value> {
        keys.iter()
            .map(|key| ((*key).to_owned(), self.take(key)))
            .filter(|(_, value)| !value.is_null())
            .collect()
    }

    pub fn reject(&self, key: &str, value: Value, allowed: &'static str) -> InvalidField {
        InvalidField {
            field: self.field_path(key),
            value,
            allowed,
        }
    }

    pub fn field_path(&self, key: &str) -> String {
        format!("{}.{key}", self.path)
    }

    /// The paths of the keys that have a value and were not taken.
    pub fn into_unread_fields(self) -> Vec<String> {
        self.fields
            .iter()
            .filter(|(_, value)| !is_empty(value))
            .map(|(key, _)| self.field_path(key))
            .collect()
    }
}

fn is_empty(value: &Value) -> bool {
    value.is_null() || value == "" || value.as_array().is_some_and(Vec::is_empty)
}

/// whereabouts reads `010` in an IPv4 address as decimal.
pub fn strip_leading_zeros(text: &str) -> String {
    let strip = |part: &str| {
        part.parse::<u8>()
            .map_or_else(|_| part.to_owned(), |octet| octet.to_string())
    };
    let (ip, length) = text.split_at(text.find('/').unwrap_or(text.len()));
    ip.split('.').map(strip).collect::<Vec<_>>().join(".") + length
}
