//! Builds the list of floating IPs from the calls that a controller of 0.5.0 has. Such a controller
//! does not tell of Pods that wait for an IP.

use std::collections::HashMap;

use holdfast_api::{Client, v1};
use holdfast_statemachine::floating::LABEL;

use super::arguments::ReadOptions;
use super::list_view::Fetched;
use super::names::{PoolKind, reference};
use super::queries::{fetch_held_addresses, fetch_pools};

pub async fn fetch(
    client: &Client,
    request: &v1::ListFloatingIpsRequest,
    reading: ReadOptions,
) -> Fetched<v1::FloatingIpStatus> {
    let (header, pools) = fetch_pools(client, Some(PoolKind::Externalippool), "", reading).await?;

    // The filter for a Node matches only egress IPs there.
    let (nodes, others): (Vec<_>, Vec<_>) =
        request.of.iter().partition(|filter| filter.kind == "Node");
    let mut items = Vec::new();
    for pool in pools {
        let mut of = vec![reference("ExternalIPPool", &pool.name)];
        of.extend(others.iter().copied().cloned());

        let (_, held) = fetch_held_addresses(client, &of, reading).await?;
        items.extend(
            held.into_iter()
                .filter_map(|held| build_item(held, &pool.name)),
        );
    }

    items.retain(|item| request.namespace.is_empty() || item.namespace == request.namespace);
    items.retain(|item| nodes.iter().all(|node| node.name == item.node));
    items.sort_by(|one, other| (&one.namespace, &one.pod).cmp(&(&other.namespace, &other.pod)));

    if !request.is_ledger_only && !items.is_empty() {
        add_live_state(&mut items, &client.describe(v1::DescribeRequest {}).await?);
    }
    Ok((header, items))
}

/// `None` for an egress IP, or one of a named owner.
fn build_item(held: v1::HeldAddress, pool: &str) -> Option<v1::FloatingIpStatus> {
    let holder = held.holder?;
    let mut item = v1::FloatingIpStatus::default();
    item.address = held.address;
    item.namespace = holder.namespace?;
    item.pools = vec![pool.to_owned()];

    if holder.kind == "Pod" {
        item.pod = holder.name;
    } else {
        let set = holder.name.strip_suffix(LABEL)?.strip_suffix('@')?;
        item.pod = format!("{set}-{}", holder.ordinal?);
        set.clone_into(&mut item.stateful_set);
    }

    let state = held.node.as_ref().map_or("Reserved", |_| "Assigned");
    state.clone_into(&mut item.state);
    item.node = held.node.unwrap_or_default();
    Some(item)
}

fn add_live_state(items: &mut [v1::FloatingIpStatus], described: &v1::DescribeResponse) {
    let by_address: HashMap<&str, &v1::RealisedAddress> = described
        .addresses
        .iter()
        .map(|live| (live.address.as_str(), live))
        .collect();

    for item in items {
        let Some(live) = by_address.get(item.address.as_str()) else {
            continue;
        };

        let works = live.why_not.is_empty() && !live.node.is_empty();
        let state = if works { "Hosted" } else { "NotHosted" };
        state.clone_into(&mut item.state);
        item.reason.clone_from(&live.why_not);
    }
}
