//! Durations in annotations, flags and settings: `90s`, `1m30s` and `1.5h` as in Go, and also `7d`.

use holdfast_statemachine::Millis;

/// The syntax that [`parse`] accepts, for error messages.
pub const ALLOWED: &str =
    "a duration in ms, s, m, h or d, such as 90s, 1h30m or 7d, of at most 36500d";

const DAY: Millis = 24 * 60 * 60 * 1000;
/// The maximum duration, a hundred years. No deadline computed from it overflows a timestamp.
pub const LONGEST: Millis = 36_500 * DAY;
/// Largest first.
const UNITS: [(&str, Millis); 5] = [
    ("d", DAY),
    ("h", 60 * 60 * 1000),
    ("m", 60 * 1000),
    ("s", 1000),
    ("ms", 1),
];

/// Parses a duration. `None` if it is invalid, not a whole number of milliseconds, or longer than
/// 36,500 days.
///
/// Each unit may occur once, the largest first.
pub fn parse(text: &str) -> Option<Millis> {
    if text == "0" {
        return Some(0);
    }
    let mut rest = text;
    let mut units = UNITS.into_iter();
    let mut total = 0;
    loop {
        let (number, after) = rest.split_at(rest.find(|c: char| !c.is_ascii_digit() && c != '.')?);
        let (name, after) = after.split_at(
            after
                .find(|c: char| c.is_ascii_digit())
                .unwrap_or(after.len()),
        );
        let (_, unit) = units.find(|(known, _)| *known == name)?;
        let (whole, fraction) = number.split_once('.').unwrap_or((number, ""));
        let scale = Millis::checked_pow(10, fraction.len().try_into().ok()?)?;
        let scaled = format!("{whole}{fraction}")
            .parse::<Millis>()
            .ok()?
            .checked_mul(unit)?;
        total = (scaled / scale)
            .checked_add(total)
            .filter(|total| scaled.is_multiple_of(scale) && *total <= LONGEST)?;
        if after.is_empty() {
            return Some(total);
        }
        rest = after;
    }
}

/// Formats a duration with the largest single unit that is exact. [`parse`] reads the result.
pub fn format(millis: Millis) -> String {
    let exact = UNITS
        .into_iter()
        .find(|(_, unit)| millis > 0 && millis.is_multiple_of(*unit));
    exact.map_or_else(
        || "0s".to_owned(),
        |(name, unit)| format!("{}{name}", millis / unit),
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_duration_is_numbers_with_descending_units() {
        for (text, millis) in [
            ("90s", 90_000),
            ("10m", 600_000),
            ("2h", 7_200_000),
            ("7d", 604_800_000),
            ("250ms", 250),
            ("0s", 0),
            ("0", 0),
            ("1m30s", 90_000),
            ("1.5h", 5_400_000),
            ("36500d", LONGEST),
        ] {
            assert_eq!(parse(text), Some(millis), "{text}");
            assert_eq!(parse(&format(millis)), Some(millis), "{text}");
        }
        assert_eq!(format(90_000), "90s");
        assert_eq!(format(7_200_000), "2h");
        for text in [
            "",
            "s",
            "10",
            "-1s",
            "0.5ms",
            "1m30",
            "1s1m",
            "1..5s",
            "10 m",
            "10M",
            "1w",
            "36501d",
            "99999999999999999999s",
        ] {
            assert_eq!(parse(text), None, "{text:?}");
        }
    }
}
