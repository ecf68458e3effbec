//! Escapes text from users on its way to a terminal, a log or a metric label.
//!
//! The escapes are those of JSON, so escaped JSON has the same value. Backslashes stay as they are,
//! so escaping twice changes nothing.

use std::fmt::{Display, Write};

/// The most bytes that [`shorten`] keeps at each end of a message.
const END_BYTES_MAX: usize = 1_024;

/// Whether a character controls a terminal, breaks a line, or reorders the text around it
/// (Unicode's `Bidi_Control`).
fn is_unsafe(c: char) -> bool {
    c.is_control()
        || matches!(c, '\u{61c}' | '\u{200e}' | '\u{200f}' | '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
}

fn escape(text: String, kept: &[char], backslash: &str) -> String {
    // Nearly all text is printable ASCII, and every write has a log record that passes here.
    if text.bytes().all(|byte| matches!(byte, b' '..=b'~')) {
        return text;
    }
    let mut escaped = String::with_capacity(text.len());
    for c in text.chars() {
        match c {
            _ if !is_unsafe(c) || kept.contains(&c) => escaped.write_char(c),
            '\n' => write!(escaped, "{backslash}n"),
            _ => write!(escaped, "{backslash}u{:04x}", u32::from(c)),
        }
        .expect("a String takes all that is written");
    }
    escaped
}

/// Text that must stay on one line, such as a message, a table's cell or a log record.
pub fn line(text: impl Display) -> String {
    escape(text.to_string(), &[], "\\")
}

/// Text that is laid out with line feeds and tabs. Each part of it that comes from a user needs
/// [`line()`] first.
pub fn lines(text: impl Display) -> String {
    escape(text.to_string(), &['\n', '\t'], "\\")
}

/// A response to a metrics scrape. Its encoder escapes only quotes, backslashes and line feeds in
/// labels.
pub fn exposition(text: &str) -> String {
    escape(text.to_owned(), &['\n'], "\\\\")
}

/// Leaves out the middle of a message that repeats a huge input. Its start names the object, and its
/// end says what is allowed.
pub fn shorten(message: &str) -> String {
    if message.len() <= 2 * END_BYTES_MAX {
        return message.to_owned();
    }

    let start = &message[..message.floor_char_boundary(END_BYTES_MAX)];
    let end = &message[message.ceil_char_boundary(message.len() - END_BYTES_MAX)..];
    let omitted = message.len() - start.len() - end.len();
    format!("{start}[{omitted} bytes omitted]{end}")
}

#[test]
fn a_long_message_keeps_whole_characters_at_both_ends() {
    let longest = "x".repeat(2 * END_BYTES_MAX);
    assert_eq!(shorten(&longest), longest);

    let end = "ä".repeat(511);
    assert_eq!(
        shorten(&format!("<{}>", "ä".repeat(2_000))),
        format!("<{end}[1956 bytes omitted]{end}>")
    );
}

#[test]
fn only_control_characters_are_escaped() {
    let text = "ä\\\u{1b}[1m\r\n\t\u{9b}\u{202e}";
    assert_eq!(line(text), "ä\\\\u001b[1m\\u000d\\n\\u0009\\u009b\\u202e");
    assert_eq!(lines(text), "ä\\\\u001b[1m\\u000d\n\t\\u009b\\u202e");
    assert_eq!(lines(line(text)), line(text));
    assert_eq!(
        [line(" a~"), line("a\u{1f}"), line("a\u{7f}")],
        [" a~", "a\\u001f", "a\\u007f"]
    );
    assert_eq!(exposition("m{l=\"\u{1b}\"} 1\n"), "m{l=\"\\\\u001b\"} 1\n");
}
