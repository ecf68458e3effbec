//! Compares the output that the README shows with the real one.
//!
//! Only the widths of columns, ages and the names of Nodes may differ. A shown line `...` stands
//! for any lines.

pub fn matches_shown(shown: &[String], printed: &str) -> bool {
    let shown: Vec<String> = shown.iter().map(|line| mask_line(line)).collect();
    let printed: Vec<String> = printed.trim_end().lines().map(mask_line).collect();
    match_lines(&shown, &printed)
}

fn match_lines(shown: &[String], printed: &[String]) -> bool {
    match shown {
        [] => printed.is_empty(),
        [first, rest @ ..] if first == "..." => {
            (0..=printed.len()).any(|skipped| match_lines(rest, &printed[skipped..]))
        }
        [first, rest @ ..] => printed.first() == Some(first) && match_lines(rest, &printed[1..]),
    }
}

fn mask_line(line: &str) -> String {
    let words: Vec<&str> = line.split_whitespace().map(mask_word).collect();
    words.join(" ")
}

fn mask_word(word: &str) -> &str {
    const UNITS: [char; 3] = ['h', 'm', 's'];
    let is_digit = |letter: char| letter.is_ascii_digit();

    // The README's output may come from the kubelet tier, whose Nodes have other names.
    let is_node =
        ["kind-worker", "node"].contains(&word.trim_end_matches(is_digit)) && word != "node";
    let is_age = word.starts_with(is_digit)
        && word.ends_with(UNITS)
        && word
            .chars()
            .all(|letter| is_digit(letter) || UNITS.contains(&letter));

    if is_node {
        "<node>"
    } else if is_age {
        "<age>"
    } else {
        word
    }
}
