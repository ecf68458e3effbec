//! The drawing of `pool map`: who holds which IPs of a pool.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt::{self, Display, Formatter};
use std::net::IpAddr;

use holdfast_api::v1;
use holdfast_server::wire::words::counted;
use holdfast_statemachine::{Range, address};

use super::table::Table;

/// The cells per line.
const CELLS_PER_LINE: u128 = 64;
/// The maximum of lines with cells. Each further range of a pool adds one.
const LINES_MAX: usize = 16;
/// The symbols of the owners that have the most IPs.
const LETTERS: &str = "ABCDEFGHIJKLMNOPQRSTUVWXYZ";

/// A pool's IPs as lines of cells, with a legend.
pub struct PoolMap<'a> {
    pool: &'a v1::Pool,
    ranges: Vec<Range>,
    withheld: Vec<Range>,
    headroom: Vec<Range>,
    /// The held IPs in the ranges, each with its owner's letter if that has one.
    held: BTreeMap<IpAddr, Option<char>>,
    /// The owners that have a letter, in the order of their letters, with their numbers of IPs.
    owners: Vec<(String, usize)>,
}

impl<'a> PoolMap<'a> {
    pub fn new(
        pool: &'a v1::Pool,
        held: &[v1::HeldAddress],
        reservations: &[v1::Reservation],
    ) -> PoolMap<'a> {
        let ranges = parse_ranges(&pool.ranges);
        let is_drawn = |ip: IpAddr| ranges.iter().any(|range| range.contains(ip));

        let mut headroom = parse_ranges(reservations.iter().flat_map(|set| &set.headroom));
        headroom.retain(|room| is_drawn(room.first()));

        let mut by_owner: BTreeMap<String, BTreeSet<IpAddr>> = BTreeMap::new();
        for grant in held {
            if let (Ok(ip), Some(holder)) = (grant.address.parse(), &grant.holder)
                && is_drawn(ip)
            {
                by_owner.entry(name_owner(holder)).or_default().insert(ip);
            }
        }

        // The largest owners get the letters, in the order in which the map shows them.
        let mut by_owner = Vec::from_iter(by_owner);
        by_owner.sort_by_key(|(_, ips)| (Reverse(ips.len()), ips.first().copied()));
        let lettered = by_owner.len().min(LETTERS.len());
        by_owner[..lettered].sort_by_key(|(_, ips)| ips.first().copied());

        let mut letters = LETTERS.chars();
        let mut held = BTreeMap::new();
        let mut owners = Vec::new();
        for (owner, ips) in by_owner {
            let letter = letters.next();
            held.extend(ips.iter().map(|ip| (*ip, letter)));
            if letter.is_some() {
                owners.push((owner, ips.len()));
            }
        }

        PoolMap {
            pool,
            ranges,
            withheld: parse_ranges(&pool.withheld),
            headroom,
            held,
            owners,
        }
    }

    /// The numbers of the lines to draw of a range, if each has `size` IPs: all of a short range,
    /// and otherwise those with something to see.
    fn select_lines(&self, range: Range, size: u128) -> BTreeSet<u128> {
        let count = range.len().div_ceil(size);
        if count <= (LINES_MAX / self.ranges.len()) as u128 {
            return (0..count).collect();
        }

        let held = self.held.range(range.first()..=range.last());
        let special = self.headroom.iter().chain(&self.withheld);
        let edges = special
            .filter_map(|part| part.intersection(range))
            .flat_map(|part| [part.first(), part.last()]);

        let notable = held.map(|(ip, _)| *ip).chain(edges).chain([range.first()]);
        notable
            .map(|ip| (address::number(ip) - address::number(range.first())) / size)
            .collect()
    }

    /// The fewest IPs per cell with which the map fits a screen.
    fn choose_scale(&self) -> u128 {
        let count_lines = |scale: u128| -> usize {
            let of_range = |range: &Range| self.select_lines(*range, scale * CELLS_PER_LINE).len();
            self.ranges.iter().map(of_range).sum()
        };

        let mut scale = 1;
        while count_lines(scale) >= LINES_MAX + self.ranges.len() {
            scale *= 2;
        }
        scale
    }

    fn draw_cell(&self, piece: Range) -> char {
        let count_in = |parts: &[Range]| -> u128 {
            let overlaps = parts.iter().filter_map(|part| part.intersection(piece));
            overlaps.map(Range::len).sum()
        };
        let usable = piece.len() - count_in(&self.withheld);

        let held = self.held.range(piece.first()..=piece.last());
        let mut letters = held.map(|(_, letter)| *letter);
        let count = letters.clone().count() as u128;
        if let Some(Some(letter)) = letters.next()
            && letters.all(|other| other == Some(letter))
        {
            return letter;
        }

        match count {
            0 if usable == 0 => '×',
            0 if count_in(&self.headroom) > 0 => '+',
            0 => '·',
            _ if count >= usable => '█',
            _ if count * 2 >= usable => '▓',
            _ => '░',
        }
    }

    /// The first IP and the cells of each line. One line stands for each run that is left out.
    fn draw_lines(&self, scale: u128) -> Vec<(IpAddr, String)> {
        let size = scale * CELLS_PER_LINE;
        let mut lines = Vec::new();
        for range in &self.ranges {
            let selected = self.select_lines(*range, size);
            for number in &selected {
                let Some(line) = find_piece(*range, size, *number) else {
                    continue;
                };
                let pieces = (0..CELLS_PER_LINE).map_while(|cell| find_piece(line, scale, cell));
                let cells = pieces.map(|piece| self.draw_cell(piece));
                lines.push((line.first(), cells.collect()));

                if !selected.contains(&(number + 1))
                    && let Some(skipped) = find_piece(*range, size, number + 1)
                {
                    lines.push((skipped.first(), "(none allocated)".to_owned()));
                }
            }
        }
        lines
    }
}

impl Display for PoolMap<'_> {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        let v1::Pool {
            kind,
            name,
            used,
            kept,
            cooling,
            ..
        } = self.pool;

        // The message caps its `total`, which a /64 exceeds.
        let sum = |ranges: &[Range]| {
            ranges
                .iter()
                .fold(0, |sum, range| range.len().saturating_add(sum))
        };
        let size = counted(
            sum(&self.ranges) - sum(&self.withheld),
            "address",
            "addresses",
        );
        writeln!(
            f,
            "{kind} {name}: {size}, {used} used, {} set aside",
            kept + cooling
        )?;

        let scale = self.choose_scale();
        let lines = self.draw_lines(scale);

        let mut legend = match scale {
            1 => Vec::new(),
            2..=65_536 => vec![format!("{scale} per cell:")],
            _ => vec![format!("2^{} per cell:", scale.ilog2())],
        };
        let full = if scale == 1 {
            "other owner"
        } else {
            "all allocated"
        };
        for (symbol, meaning) in [
            ('█', full),
            ('▓', "half or more"),
            ('░', "some"),
            ('+', "headroom"),
            ('×', "excluded"),
            ('·', "not allocated"),
        ] {
            if lines.iter().any(|(_, cells)| cells.contains(symbol)) {
                legend.push(format!("{symbol} {meaning}"));
            }
        }

        let mut table = Table::new(&["FROM", &legend.join("  ")]);
        for (first, cells) in lines {
            table.push(vec![first.to_string(), cells]);
        }
        write!(f, "{table}")?;

        if self.owners.is_empty() {
            return Ok(());
        }
        let mut table = Table::new(&["LETTER", "IPS", "OWNER"]);
        for (letter, (owner, count)) in LETTERS.chars().zip(&self.owners) {
            table.push(vec![letter.to_string(), count.to_string(), owner.clone()]);
        }
        write!(f, "\n\n{table}")
    }
}

/// All ordinals of a StatefulSet are one owner.
fn name_owner(holder: &v1::Holder) -> String {
    match &holder.namespace {
        Some(namespace) => format!("{} {namespace}/{}", holder.kind, holder.name),
        None => holder.text.clone(),
    }
}

fn parse_ranges<'a>(texts: impl IntoIterator<Item = &'a String>) -> Vec<Range> {
    let texts = texts.into_iter();
    texts.filter_map(|text| parse_range(text)).collect()
}

/// Reads what [`Range::brief`] writes.
fn parse_range(text: &str) -> Option<Range> {
    let (first, last) = text.split_once('-').unwrap_or((text, text));
    let head = if last.contains(['.', ':']) {
        ""
    } else {
        &first[..=first.rfind(['.', ':'])?]
    };
    Range::new(first.parse().ok()?, format!("{head}{last}").parse().ok()?)
}

/// One of a range's pieces of `size` addresses. The last may be shorter, and `None` follows it.
fn find_piece(range: Range, size: u128, number: u128) -> Option<Range> {
    let first = address::offset(range.first(), number.checked_mul(size)?)?;
    let last = address::offset(first, size - 1).unwrap_or(range.last());
    Range::new(first, last.min(range.last()))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The lines below the title and the legend.
    fn draw(ranges: &[&str], held: &[(String, String)]) -> Vec<String> {
        let pool = v1::Pool {
            ranges: ranges.iter().map(ToString::to_string).collect(),
            ..v1::Pool::default()
        };
        let grant = |(address, owner): &(String, String)| v1::HeldAddress {
            address: address.clone(),
            holder: Some(v1::Holder {
                text: owner.clone(),
                ..v1::Holder::default()
            }),
            ..v1::HeldAddress::default()
        };

        let held: Vec<_> = held.iter().map(grant).collect();
        let text = PoolMap::new(&pool, &held, &[]).to_string();
        text.lines().skip(2).map(str::to_owned).collect()
    }

    fn own(held: &[(&str, &str)]) -> Vec<(String, String)> {
        let copy = |&(ip, owner): &(&str, &str)| (ip.to_owned(), owner.to_owned());
        held.iter().map(copy).collect()
    }

    #[test]
    fn a_small_pool_has_a_cell_for_each_address_and_a_letter_for_each_owner() {
        let held = [("10.0.0.3", "web"), ("10.0.0.5", "db"), ("10.0.0.6", "out")];
        let expected = [
            "10.0.0.2   ·A·B",
            "10.0.1.7   ·",
            "",
            "LETTER   IPS   OWNER",
            "A        1     web",
            "B        1     db",
        ];
        assert_eq!(draw(&["10.0.0.2-5", "10.0.1.7"], &own(&held)), expected);
    }

    #[test]
    fn a_huge_pool_shows_only_the_lines_with_held_addresses() {
        let held = own(&[("fd00::1", "db"), ("fd00::ffff:ffff:ffff:ffff", "web")]);
        let huge = "fd00::-fd00::ffff:ffff:ffff:ffff";
        let lines = draw(&[huge, "fd01::-fdff::"], &held);

        assert!(lines[0].contains(" ·A·"), "{lines:#?}");
        assert!(lines[1].starts_with("fd00::40 ") && lines[1].ends_with("(none allocated)"));
        assert!(lines[2].ends_with("··B"), "{lines:#?}");
    }

    #[test]
    fn a_full_pool_is_scaled_to_a_screen_and_its_largest_owner_keeps_a_letter() {
        let grant = |number: u32| {
            let owner = if number < 4_000 { number } else { 4_000 };
            let ip = format!("10.0.{}.{}", number / 256, number % 256);
            (ip, owner.to_string())
        };
        let held: Vec<_> = (0..4_096).map(grant).collect();
        let lines = draw(&["10.0.0.0-10.0.15.255"], &held);

        assert_eq!(lines.iter().position(String::is_empty), Some(LINES_MAX));
        assert!(lines[15].ends_with(&format!("█{}", "Z".repeat(24))));
        assert_eq!(lines.last().expect("owners"), "Z        96    4000");
    }
}
