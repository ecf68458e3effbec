//! A visitor for `serde_json`, which handles all of JSON's syntax.
//!
//! It adds what the crate's own visitor lacks: it charges the budget, reports duplicate keys, and
//! reads `1e+06` as an integer, as kubectl does.

use std::fmt;

use serde::de::{DeserializeSeed, Deserializer, Error, MapAccess, SeqAccess, Visitor};
use serde_json::{Map, Value};

use super::budget::{Budget, ParseError};
use super::document::Document;
use super::scalar;

/// Parses a text that holds one JSON value. `serde_json` limits its depth.
pub(super) fn parse_document(text: &str, budget: &mut Budget) -> Result<Document, ParseError> {
    let mut builder = Builder {
        budget,
        duplicates: Vec::new(),
    };
    match (&mut builder).deserialize(&mut serde_json::Deserializer::from_str(text)) {
        Ok(value) => Ok(Document {
            value,
            line: 0,
            duplicates: builder.duplicates,
        }),
        Err(_) if builder.budget.is_exhausted() => Err(ParseError::OverBudget),
        Err(error) => Err(ParseError::Invalid(error.to_string())),
    }
}

struct Builder<'a> {
    budget: &'a mut Budget,
    duplicates: Vec<String>,
}

fn to_serde_error<E: Error>(result: Result<(), ParseError>) -> Result<(), E> {
    result.map_err(|_| E::custom("the budget is spent"))
}

impl<'de> DeserializeSeed<'de> for &mut Builder<'_> {
    type Value = Value;

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<Value, D::Error> {
        to_serde_error(self.budget.charge_value(0))?;
        deserializer.deserialize_any(self)
    }
}

impl<'de> Visitor<'de> for &mut Builder<'_> {
    type Value = Value;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a JSON value")
    }

    fn visit_unit<E: Error>(self) -> Result<Value, E> {
        Ok(Value::Null)
    }

    fn visit_bool<E: Error>(self, value: bool) -> Result<Value, E> {
        Ok(value.into())
    }

    fn visit_i64<E: Error>(self, value: i64) -> Result<Value, E> {
        Ok(value.into())
    }

    fn visit_u64<E: Error>(self, value: u64) -> Result<Value, E> {
        Ok(value.into())
    }

    fn visit_f64<E: Error>(self, value: f64) -> Result<Value, E> {
        Ok(scalar::normalize_float(value))
    }

    fn visit_str<E: Error>(self, value: &str) -> Result<Value, E> {
        to_serde_error(self.budget.charge(value.len())).map(|()| value.into())
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut items: A) -> Result<Value, A::Error> {
        // Most lists have one item, and a `Vec` would make room for four.
        let mut list = Vec::with_capacity(1);
        while let Some(item) = items.next_element_seed(&mut *self)? {
            list.push(item);
        }
        Ok(list.into())
    }

    fn visit_map<A: MapAccess<'de>>(self, mut entries: A) -> Result<Value, A::Error> {
        let mut fields = Map::new();
        while let Some(key) = entries.next_key::<String>()? {
            to_serde_error(self.budget.charge_value(key.len()))?;
            if fields.is_empty() {
                to_serde_error(self.budget.charge_map())?;
            } else if fields.contains_key(&key) {
                self.duplicates.push(Document::duplicate_key_message(&key));
            }
            fields.insert(key, entries.next_value_seed(&mut *self)?);
        }
        Ok(fields.into())
    }
}
