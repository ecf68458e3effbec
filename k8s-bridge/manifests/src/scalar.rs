//! Resolves the types of YAML scalars as kubectl does.
//!
//! kubectl reads YAML 1.1 with go-yaml v2 and sends JSON. So `0440` is octal, `yes` is a boolean,
//! and `1e+06` and `2.0` arrive as integers. YAML 1.2 libraries differ in each of these.

use serde_json::Value;

/// Resolves an unquoted scalar. `None` for infinity and NaN, which JSON does not have.
pub(super) fn resolve_plain(text: &str) -> Option<Value> {
    Some(match text {
        "" | "~" | "null" | "Null" | "NULL" => Value::Null,
        "y" | "Y" | "yes" | "Yes" | "YES" | "true" | "True" | "TRUE" | "on" | "On" | "ON" => {
            true.into()
        }
        "n" | "N" | "no" | "No" | "NO" | "false" | "False" | "FALSE" | "off" | "Off" | "OFF" => {
            false.into()
        }
        ".nan" | ".NaN" | ".NAN" => return None,
        _ if matches!(strip_sign(text), ".inf" | ".Inf" | ".INF") => return None,
        _ => parse_number(text).unwrap_or_else(|| text.into()),
    })
}

/// A number without a fraction is an integer, however it was written.
pub(super) fn normalize_float(number: f64) -> Value {
    let whole = (number.fract() == 0.0)
        .then(|| format!("{number:.0}").parse::<i64>().ok())
        .flatten();
    whole.map_or_else(|| number.into(), Value::from)
}

fn strip_sign(text: &str) -> &str {
    text.strip_prefix(['+', '-']).unwrap_or(text)
}

fn parse_number(text: &str) -> Option<Value> {
    if !text.starts_with(|first: char| first.is_ascii_digit() || matches!(first, '+' | '-' | '.')) {
        return None;
    }
    let text = text.replace('_', "");
    // Rust's own words for floats, `inf` and `nan`, are not finite.
    parse_integer(&text).or_else(|| {
        text.parse()
            .ok()
            .filter(|number: &f64| number.is_finite())
            .map(normalize_float)
    })
}

fn parse_integer(text: &str) -> Option<Value> {
    let digits = strip_sign(text);
    let (radix, digits) = match digits.as_bytes() {
        [b'0', b'x' | b'X', ..] => (16, &digits[2..]),
        [b'0', b'o' | b'O', ..] => (8, &digits[2..]),
        [b'0', b'b' | b'B', ..] => (2, &digits[2..]),
        [b'0', ..] => (8, digits),
        _ => (10, digits),
    };
    let magnitude = u64::from_str_radix(digits, radix)
        .ok()
        .filter(|_| !digits.starts_with('+'))?;
    if text.starts_with('-') {
        0_i64.checked_sub_unsigned(magnitude).map(Value::from)
    } else {
        Some(magnitude.into())
    }
}
