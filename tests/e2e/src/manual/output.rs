//! Compares the output that a page shows with the real one.
//!
//! Both must have the same lines with the same words. Only these may differ, because they change
//! from run to run: the widths of columns, ages, times, revisions, IDs, which Node or replica was
//! chosen, and the counters in a table of replicas. A shown line `...` stands for any lines.

const NODE: &str = "<node>";
const REPLICA: &str = "<replica>";
/// Container IDs are shortened to this many digits or more.
const ID_LENGTH_MIN: usize = 12;

/// Whether a command has printed what the page shows.
pub fn matches(shown: &[String], printed: &str) -> bool {
    lines_match(
        &normalize_lines(shown.iter().map(String::as_str)),
        &normalize_lines(printed.trim_end().lines()),
    )
}

fn normalize_lines<'a>(lines: impl Iterator<Item = &'a str>) -> Vec<String> {
    let mut lines: Vec<String> = lines.map(normalize).collect();

    // In a table of Nodes or replicas, the row of the chosen one can be any.
    let is_row = |line: &str| line.starts_with(NODE) || line.starts_with(REPLICA);
    for rows in lines.chunk_by_mut(|above, below| is_row(above) && is_row(below)) {
        rows.sort();
    }

    lines
}

fn lines_match(shown: &[String], printed: &[String]) -> bool {
    match shown.split_first() {
        None => printed.is_empty(),
        Some((first, rest)) if first == "..." => {
            (0..=printed.len()).any(|next| lines_match(rest, &printed[next..]))
        }
        Some((first, rest)) => printed.first() == Some(first) && lines_match(rest, &printed[1..]),
    }
}

/// Replaces each word that varies with the name of its kind.
fn normalize(line: &str) -> String {
    let replica = line
        .split_whitespace()
        .next()
        .filter(|first| is_replica(first));
    let line = replica.map_or_else(|| line.to_owned(), |name| line.replace(name, REPLICA));

    let mut words = Vec::new();
    let mut previous = "";
    for word in line.split_whitespace() {
        let bare = word.trim_matches(['(', ')', ',', '.', ':', ';']);
        let is_counter = replica.is_some() && (bare == "-" || bare.parse::<f64>().is_ok());
        let kind = match classify(previous, bare) {
            // A restored ledger's revision has as many digits as an ID.
            Some("<id>") if replica.is_some() => Some("<counter>"),
            kind => kind.or(is_counter.then_some("<counter>")),
        };
        words.push(kind.map_or_else(|| word.to_owned(), |kind| word.replace(bare, kind)));
        previous = bare;
    }

    words.join(" ")
}

fn is_replica(word: &str) -> bool {
    word.strip_prefix("holdfast-")
        .is_some_and(|ordinal| ordinal.parse::<u8>().is_ok())
}

fn classify(previous: &str, word: &str) -> Option<&'static str> {
    let is_number = |text: &str| text.parse::<u64>().is_ok();

    if word.strip_prefix("node").is_some_and(is_number) {
        Some(NODE)
    } else if previous == "ok" && is_replica(word) {
        Some(REPLICA)
    } else if matches!(previous, "revision" | "rev" | "index") && is_number(word) {
        Some("<revision>")
    } else if word.len() >= ID_LENGTH_MIN && word.bytes().all(|byte| byte.is_ascii_hexdigit()) {
        Some("<id>")
    } else if word.parse::<jiff::Timestamp>().is_ok() {
        Some("<time>")
    } else if word.parse::<jiff::SignedDuration>().is_ok() {
        Some("<age>")
    } else {
        None
    }
}
