//! The bar chart of `node load`.

use holdfast_api::v1;

use super::table::Table;

/// The length of the longest bar.
const BAR_WIDTH: u32 = 40;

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
