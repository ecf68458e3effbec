//! Folds the long lines of a view, so that a reason does not run into the columns of the next row.

/// A column that has less room than this continues near the left margin.
const ROOM_MIN: usize = 40;
/// How much deeper than its line such a continuation is indented.
const HANGING_INDENT: usize = 4;

/// Breaks each line that exceeds `width` between the words of its last column.
pub fn fold_lines(text: &str, width: usize) -> String {
    let lines = text.split('\n').map(|line| fold_line(line, width));
    lines.collect::<Vec<_>>().join("\n")
}

fn fold_line(line: &str, width: usize) -> String {
    let count = |text: &str| text.chars().count();
    if count(line) <= width {
        return line.to_owned();
    }

    // Two spaces or more separate columns, and one separates words.
    let margin = line.len() - line.trim_start_matches(' ').len();
    let (columns, last) = line.split_at(line.rfind("  ").map_or(0, |gap| gap + 2));
    let indent = if columns.len() > margin && count(columns) + ROOM_MIN <= width {
        count(columns)
    } else {
        margin + HANGING_INDENT
    };

    let mut lines = Vec::new();
    let mut current = columns.to_owned();
    for word in last.split_inclusive(' ') {
        let overflows = count(&current) + count(word.trim_end()) > width;
        if overflows && count(&current) > indent {
            lines.push(current.trim_end().to_owned());
            current = " ".repeat(indent);
        }
        current.push_str(word);
    }
    lines.push(current);
    lines.join("\n")
}

#[cfg(test)]
mod tests {
    use super::*;

    const REASON: &str = "another host answers for the IP on the link of its Node";

    #[test]
    fn a_reason_continues_in_its_column() {
        let folded = fold_lines(&format!("POD    REASON\ndb-0   {REASON}\n"), 50);
        let expected = "\
POD    REASON
db-0   another host answers for the IP on the link
       of its Node
";
        assert_eq!(folded, expected);
    }

    #[test]
    fn a_reason_without_room_continues_near_the_margin() {
        let folded = fold_lines(&format!("shop/db-0   2001:db8::1234:5678   {REASON}"), 50);
        let expected = "\
shop/db-0   2001:db8::1234:5678   another host
    answers for the IP on the link of its Node";
        assert_eq!(folded, expected);
    }

    #[test]
    fn a_sentence_continues_deeper_than_the_next_one_and_no_word_is_cut() {
        assert_eq!(fold_lines("  it is free", 8), "  it is\n      free");
        assert_eq!(fold_lines("2001:db8::1", 4), "2001:db8::1");
    }
}
