//! Builds a value from JSON, within the budget. `serde_json`'s own `Value` has none, and hides duplicate keys.

use std::fmt;

use serde::de::{DeserializeSeed, Deserializer, Error, MapAccess, SeqAccess, Visitor};
use serde_json::{Map, Value};

use super::budget::{Budget, Unread};
use super::document::Document;
use super::scalar;

/// Parses a text that holds one JSON value. `serde_json` limits its depth.
pub(super) fn document(text: &str, budget: &mut Budget) -> Result<Document, Unread> {
    let mut builder = Builder { budget, duplicates: Vec::new() };
    match (&mut builder).deserialize(&mut serde_json::Deserializer::from_str(text)) {
        Ok(value) => Ok(Document { value, line: 0, duplicates: builder.duplicates }),
        Err(_) if builder.budget.is_spent() => Err(Unread::Spent),
        Err(error) => Err(Unread::Invalid(error.to_string())),
    }
}

struct Builder<'a> {
    budget: &'a mut Budget,
    duplicates: Vec<String>,
}

fn paid<E: Error>(payment: Result<(), Unread>) -> Result<(), E> {
    payment.map_err(|_| E::custom("the budget is spent"))
}

impl<'de> DeserializeSeed<'de> for &mut Builder<'_> {
    type Value = Value;

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<Value, D::Error> {
        paid(self.budget.value(0))?;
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
        Ok(scalar::float(value))
    }

    fn visit_str<E: Error>(self, value: &str) -> Result<Value, E> {
        paid(self.budget.spend(value.len())).map(|()| value.into())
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
            paid(self.budget.value(key.len()))?;
            if fields.is_empty() {
                paid(self.budget.map())?;
            } else if fields.contains_key(&key) {
                self.duplicates.push(Document::duplicate(&key));
            }
            fields.insert(key, entries.next_value_seed(&mut *self)?);
        }
        Ok(fields.into())
    }
}
