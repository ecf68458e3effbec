//! Parses and validates message fields.

use std::collections::BTreeMap;
use std::net::IpAddr;

use holdfast_api::host::HostPort;
use holdfast_statemachine::Name;

use super::invalid::{Invalid, Within};
use super::message::Wire;

/// The maximum bytes in a name, as for Kubernetes objects.
const NAME_MAX: usize = 253;
/// The maximum bytes in any other text, such as a label or a range.
const TEXT_MAX: usize = 1024;

macro_rules! as_it_is {
    ($($scalar:ty),*) => { $(
        impl Wire for $scalar {
            type Message = $scalar;

            fn to_message(&self) -> $scalar {
                *self
            }

            fn from_message(message: $scalar) -> Result<$scalar, Invalid> {
                Ok(message)
            }
        }
    )* };
}
as_it_is!(bool, u32, u64, i64);

impl Wire for Name {
    type Message = String;

    fn to_message(&self) -> String {
        self.as_str().to_owned()
    }

    fn from_message(message: String) -> Result<Name, Invalid> {
        name("", message)
    }
}

impl Wire for IpAddr {
    type Message = String;

    fn to_message(&self) -> String {
        self.to_string()
    }

    fn from_message(message: String) -> Result<IpAddr, Invalid> {
        address("", &message)
    }
}

/// Labels and their values.
impl Wire for BTreeMap<Name, Name> {
    type Message = BTreeMap<String, String>;

    fn to_message(&self) -> Self::Message {
        self.iter()
            .map(|(key, value)| (key.to_message(), value.to_message()))
            .collect()
    }

    fn from_message(message: Self::Message) -> Result<Self, Invalid> {
        message
            .into_iter()
            .map(|(key, value)| Ok((parse_text(key)?, parse_text(value)?)))
            .collect()
    }
}

impl<T: Wire> Wire for Option<T> {
    type Message = Option<T::Message>;

    fn to_message(&self) -> Self::Message {
        self.as_ref().map(T::to_message)
    }

    fn from_message(message: Self::Message) -> Result<Self, Invalid> {
        message.map(T::from_message).transpose()
    }
}

impl<T: Wire> Wire for Vec<T> {
    type Message = Vec<T::Message>;

    fn to_message(&self) -> Self::Message {
        self.iter().map(T::to_message).collect()
    }

    fn from_message(message: Self::Message) -> Result<Self, Invalid> {
        parse_each(message, T::from_message)
    }
}

/// Parses every item of a repeated field.
pub(crate) fn parse_each<M, T>(
    items: Vec<M>,
    read: impl Fn(M) -> Result<T, Invalid>,
) -> Result<Vec<T>, Invalid> {
    items
        .into_iter()
        .enumerate()
        .map(|(at, item)| read(item).within(&format!("[{at}]")))
        .collect()
}

/// Unwraps a required field.
pub fn required<M>(field: &str, message: Option<M>) -> Result<M, Invalid> {
    message.ok_or_else(|| Invalid::new(field, "", "a value"))
}

pub fn parse_required<T: Wire>(message: Option<T::Message>) -> Result<T, Invalid> {
    T::from_message(required("", message)?)
}

/// Validates a name: 1 to 253 bytes without control characters.
pub fn name(field: &str, value: String) -> Result<Name, Invalid> {
    if value.is_empty() || value.len() > NAME_MAX || value.chars().any(char::is_control) {
        return Err(Invalid::new(
            field,
            value,
            format!("1 to {NAME_MAX} bytes without control characters"),
        ));
    }
    Ok(Name::from(value))
}

/// Validates a name that may be empty, such as a UID.
pub fn name_or_empty(value: String) -> Result<Name, Invalid> {
    if value.is_empty() {
        Ok(Name::from(""))
    } else {
        name("", value)
    }
}

/// Validates a replica's `HOST:PORT`, which other replicas must be able to dial.
pub fn host_and_port(field: &str, value: String) -> Result<String, Invalid> {
    HostPort::dialable(&value)
        .map(|it| it.to_string())
        .map_err(|bad| Invalid::new(field, value, bad.to_string()))
}

/// Validates a text that is not a name: at most 1,024 bytes without control characters.
pub fn parse_text(value: String) -> Result<Name, Invalid> {
    if value.len() > TEXT_MAX || value.chars().any(char::is_control) {
        return Err(Invalid::new(
            "",
            value,
            format!("at most {TEXT_MAX} bytes without control characters"),
        ));
    }
    Ok(Name::from(value))
}

pub fn parse_texts(values: Vec<String>) -> Result<Vec<Name>, Invalid> {
    parse_each(values, parse_text)
}

/// Parses an IP address.
pub fn address(field: &str, value: &str) -> Result<IpAddr, Invalid> {
    holdfast_statemachine::address::parse(value)
        .map_err(|bad| Invalid::new(field, value, bad.to_string()))
}
