//! Standard output, as text, JSON or YAML.

use std::fmt::Display;
use std::io::{ErrorKind, Write};
use std::sync::LazyLock;
use std::sync::atomic::{AtomicBool, Ordering};

use clap::ValueEnum;
use holdfast_api::{FILE_DESCRIPTOR_SET, escape, v1};
use holdfast_k8s_objects::text;
use prost::{Message, Name};
use prost_reflect::{DescriptorPool, DynamicMessage, SerializeOptions};
use serde::{Serialize, Serializer};
use serde_json::Value;
use terminal_size::{Width, terminal_size_of};

use super::fold::fold_lines;
use crate::failure::Failure;

/// The output format.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, ValueEnum)]
pub enum Format {
    /// Human-readable columns.
    #[default]
    Table,
    /// A table with all its columns.
    Wide,
    /// JSON.
    Json,
    /// YAML.
    Yaml,
}

impl Format {
    /// Whether the output is for people, and neither JSON nor YAML.
    pub fn is_table(self) -> bool {
        matches!(self, Format::Table | Format::Wide)
    }
}

/// Whether the subcommand runs until its standard output is closed.
static EXIT_ON_CLOSED_STDOUT: AtomicBool = AtomicBool::new(false);

/// Makes [`print_lines`] fail with [`Failure::Closed`] once standard output is closed.
pub fn exit_on_closed_stdout() {
    EXIT_ON_CLOSED_STDOUT.store(true, Ordering::Relaxed);
}

/// Writes one or more lines to standard output, with a final newline.
///
/// If the pipe is closed, as by `head`, the subcommand still finishes its work and has its own exit
/// code.
pub fn print_lines(text: impl Display) -> Result<(), Failure> {
    let mut out = std::io::stdout().lock();
    match writeln!(out, "{}", escape::lines(text)).and_then(|()| out.flush()) {
        Err(error) if error.kind() != ErrorKind::BrokenPipe => Err(error.into()),
        Err(_) if EXIT_ON_CLOSED_STDOUT.load(Ordering::Relaxed) => Err(Failure::Closed),
        _ => Ok(()),
    }
}

/// Writes tables and sentences, folded to the width of the terminal. In a pipe, each stays one line,
/// so that `grep` finds a row together with its reason.
pub fn print_view(text: impl Display) -> Result<(), Failure> {
    match terminal_size_of(std::io::stdout()) {
        Some((Width(width), _)) => print_lines(fold_lines(&text.to_string(), width.into())),
        None => print_lines(text),
    }
}

/// Writes exactly one line, whatever the names in it contain.
pub fn print_line(text: impl Display) -> Result<(), Failure> {
    print_lines(escape::line(text))
}

/// Writes exactly one line to standard error.
pub fn eprint_line(text: impl Display) {
    eprint_lines(escape::line(text));
}

/// Writes one line, or several, to standard error. A line that repeats a huge input is shortened.
pub fn eprint_lines(text: impl Display) {
    let text = escape::lines(text);
    let lines: Vec<String> = text.split('\n').map(escape::shorten).collect();

    // `eprintln!` would panic if the reader has gone away.
    drop(writeln!(std::io::stderr(), "{}", lines.join("\n")));
}

/// A YAML document. An escape would change an unquoted value, so a document that needs one is
/// written as JSON.
fn to_yaml_or_json(value: &impl Serialize) -> Result<String, Failure> {
    let yaml = text::to_yaml(value)?;
    Ok(if escape::lines(&yaml) == yaml {
        yaml
    } else {
        text::to_json(value)?
    })
}

/// Writes a value as indented JSON, or as a YAML document.
pub fn print_value(format: Format, value: &impl Serialize) -> Result<(), Failure> {
    let text = match format {
        Format::Json => text::to_json(value)?,
        Format::Yaml | Format::Table | Format::Wide => to_yaml_or_json(value)?,
    };
    print_lines(text.trim_end())
}

/// Writes one value of a stream: a line of JSON, or a YAML document after `---`.
pub fn print_stream_value(format: Format, value: &impl Serialize) -> Result<(), Failure> {
    if format == Format::Json {
        let text =
            serde_json::to_string(value).map_err(|error| Failure::Refused(error.to_string()))?;
        return print_lines(text);
    }
    print_lines(format_args!("---\n{}", to_yaml_or_json(value)?.trim_end()))
}

/// A message in protobuf's JSON, with two differences for the sake of `jq`. 64-bit integers are
/// numbers: none of ours exceeds 2^53. Fields that are 0, false or empty are written, too.
pub enum Json {
    /// One message.
    Message(DynamicMessage),
    /// A message merged with other data.
    Joined(Value),
}

impl Json {
    pub fn from_message<T: Message + Name>(message: &T) -> Json {
        static POOL: LazyLock<DescriptorPool> = LazyLock::new(|| {
            DescriptorPool::decode(FILE_DESCRIPTOR_SET).expect("our own descriptors")
        });
        let descriptor = POOL
            .get_message_by_name(&T::full_name())
            .expect("a message of ours");
        let mut dynamic = DynamicMessage::new(descriptor);
        dynamic
            .transcode_from(message)
            .expect("a message is as its descriptor says");
        Json::Message(dynamic)
    }

    pub fn from_messages<T: Message + Name>(messages: &[T]) -> Vec<Json> {
        messages.iter().map(Json::from_message).collect()
    }
}

impl Serialize for Json {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let options = SerializeOptions::new()
            .stringify_64_bit_integers(false)
            .skip_default_fields(false);
        match self {
            Json::Message(message) => message.serialize_with_options(serializer, &options),
            Json::Joined(value) => value.serialize(serializer),
        }
    }
}

/// A list item that can be printed as JSON or YAML.
pub trait ToJson {
    fn to_json(&self) -> Json;
}

impl<T: Message + Name> ToJson for T {
    fn to_json(&self) -> Json {
        Json::from_message(self)
    }
}

/// All pages of a list, for JSON or YAML output.
#[derive(Serialize)]
pub struct Items {
    header: Json,
    items: Vec<Json>,
}

impl Items {
    pub fn new<T: ToJson>(header: &v1::Header, items: &[T]) -> Items {
        Items {
            header: Json::from_message(header),
            items: items.iter().map(T::to_json).collect(),
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_message_has_all_its_fields_and_its_numbers_are_numbers() {
        let header = v1::Header {
            revision: 7,
            stale_by_ms: Some(0),
            ..v1::Header::default()
        };
        let shown = serde_json::to_value(Json::from_message(&header)).expect("is JSON");
        let whole = json!({"revision": 7, "index": 0, "time": "", "clusterId": "", "servedBy": "", "staleByMs": 0});
        assert_eq!(shown, whole);
        // Optional fields without a value are left out.
        let shown =
            serde_json::to_value(Json::from_message(&v1::Header::default())).expect("is JSON");
        assert_eq!(shown.get("staleByMs"), None);
    }
}
