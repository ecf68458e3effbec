//! Terminal charts for `pool map` and `node load`.

use std::net::IpAddr;

use holdfast_api::v1;
use holdfast_server::wire::words::counted;
use holdfast_statemachine::{Range, address};

use super::table::Table;

/// The cells per line of a pool map.
const CELLS_PER_LINE: u128 = 64;
/// The approximate maximum of cells in a map. Each range begins a new line.
const CELLS_MAX: u128 = 16 * CELLS_PER_LINE;
/// The length of the longest bar.
const BAR_WIDTH: u32 = 40;

/// Draws a map of a pool's held addresses. `held` is in ascending order.
pub fn draw_pool_map(pool: &v1::Pool, held: &[IpAddr]) -> String {
    let ranges: Vec<Range> = pool
        .ranges
        .iter()
        .filter_map(|text| parse_range(text))
        .collect();
    let withheld: Vec<Range> = pool
        .withheld
        .iter()
        .filter_map(|text| parse_range(text))
        .collect();
    let scale = count_addresses(&pool.ranges)
        .div_ceil(CELLS_MAX)
        .next_power_of_two();
    let mut legend = match scale {
        1 => "█ held  · not held".to_owned(),
        _ => format!("held, per {scale} addresses:  █ all  ▓ half or more  ░ some  · none"),
    };
    if !withheld.is_empty() {
        legend.push_str("  × withheld");
    }
    let mut table = Table::new(&["FROM", &legend]);
    for line in ranges
        .into_iter()
        .flat_map(|range| split_range(range, scale * CELLS_PER_LINE))
    {
        let cells = split_range(line, scale).map(|piece| cell_symbol(piece, held, &withheld));
        table.push(vec![line.first().to_string(), cells.collect()]);
    }
    let v1::Pool {
        kind,
        name,
        used,
        kept,
        cooling,
        ..
    } = pool;
    format!(
        "{kind} {name}: {}, {used} used, {kept} kept, {cooling} cooling\n{table}",
        counted(exact_pool_size(pool), "address", "addresses")
    )
}

/// A pool's `total`, without the cap that the message has.
pub fn exact_pool_size(pool: &v1::Pool) -> u128 {
    count_addresses(&pool.ranges) - count_addresses(&pool.withheld)
}

fn count_addresses(ranges: &[String]) -> u128 {
    ranges
        .iter()
        .filter_map(|text| parse_range(text))
        .fold(0, |sum, range| sum.saturating_add(range.len()))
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

/// Splits a range into pieces of `size` addresses. The last may be shorter.
fn split_range(range: Range, size: u128) -> impl Iterator<Item = Range> {
    (0..range.len().div_ceil(size)).filter_map(move |number| {
        let first = address::offset(range.first(), number * size)?;
        Range::new(
            first,
            address::offset(first, size - 1).map_or(range.last(), |last| last.min(range.last())),
        )
    })
}

fn cell_symbol(piece: Range, held: &[IpAddr], withheld: &[Range]) -> char {
    let count = held.partition_point(|it| *it <= piece.last())
        - held.partition_point(|it| *it < piece.first());
    let usable = piece.len()
        - withheld
            .iter()
            .filter_map(|it| it.intersection(piece))
            .map(Range::len)
            .sum::<u128>();
    match count as u128 {
        0 if usable == 0 => '×',
        0 => '·',
        count if count == usable => '█',
        count if count * 2 >= usable => '▓',
        _ => '░',
    }
}

/// A bar for each Node: the egress IPs that it hosts, and as much of its spare capacity as fits.
pub fn draw_node_load(nodes: &[v1::Node]) -> Table {
    let most = nodes
        .iter()
        .map(|node| node.carried)
        .fold(BAR_WIDTH, u32::max);
    let cells = |addresses: u32| (addresses.min(most) * BAR_WIDTH).div_ceil(most) as usize;
    let mut table = Table::new(&[
        "NODE",
        "STATE",
        "EGRESS-IPS",
        "█ assigned  · spare capacity",
    ]);
    for v1::Node {
        name,
        state,
        carried,
        capacity,
        ..
    } in nodes
    {
        let bar = "█".repeat(cells(*carried))
            + &"·".repeat(cells(*capacity).saturating_sub(cells(*carried)));
        table.push(vec![
            name.clone(),
            state.clone(),
            format!("{carried}/{capacity}"),
            bar,
        ]);
    }
    table
}

#[cfg(test)]
mod tests {
    use super::*;

    fn map(ranges: &[&str], held: &[&str]) -> Vec<String> {
        let pool = v1::Pool {
            ranges: ranges.iter().map(ToString::to_string).collect(),
            ..v1::Pool::default()
        };
        let held: Vec<IpAddr> = held
            .iter()
            .map(|it| it.parse().expect("an address"))
            .collect();
        draw_pool_map(&pool, &held)
            .lines()
            .skip(2)
            .map(str::to_owned)
            .collect()
    }

    #[test]
    fn a_small_pool_has_a_cell_for_each_address() {
        let lines = map(
            &["10.0.0.2-5", "10.0.1.7"],
            &["10.0.0.3", "10.0.0.5", "10.0.0.6"],
        );
        assert_eq!(lines, ["10.0.0.2   ·█·█", "10.0.1.7   ·"]);
    }

    #[test]
    fn a_pool_of_any_size_fits_a_screen() {
        let held = [
            "10.0.0.0", "10.0.0.1", "10.0.0.2", "10.0.0.3", "10.0.0.4", "10.0.0.7", "10.0.0.8",
        ];
        let lines = map(&["10.0.0.0-10.0.15.255"], &held);
        assert!(
            lines.len() == 16 && lines[0].contains(" █▓░·"),
            "{lines:#?}"
        );
        let lines = map(&["fd00::2-fd00::ffff:ffff:ffff:ffff"], &["fd00::2"]);
        assert!(lines.len() == 16 && lines[0].contains(" ░·"), "{lines:#?}");
    }

    #[test]
    fn bars_are_scaled_to_the_node_with_the_most_egress_ips() {
        let node = |carried, capacity| v1::Node {
            carried,
            capacity,
            ..v1::Node::default()
        };
        let text = draw_node_load(&[node(80, 255), node(1, 6)]).to_string();
        let bars: Vec<_> = text
            .lines()
            .skip(1)
            .filter_map(|line| line.rsplit(' ').next())
            .collect();
        assert_eq!(bars, ["█".repeat(40).as_str(), "█··"]);
    }
}
