//! The parts of a report that the replicas provide. All need only the viewer role.

use futures::future::join_all;
use holdfast_api::client::Quorum;
use holdfast_api::{Client, v1};

use super::part::Part;
use crate::commands::arguments::{ClientArguments, ReadOptions};
use crate::commands::list_view::Fetched;
use crate::commands::output::{Items, Json, ToJson};
use crate::commands::queries::{fetch_held_addresses, fetch_pools};
use crate::commands::{egress, gateway, node, reservation, set_aside};
use crate::failure::Failure;

/// A stale read needs no quorum.
const STALE: ReadOptions = ReadOptions { stale: true };

/// Reads each replica's status, the newest ledger among them, and the leader's live state.
pub(super) async fn collect(arguments: &ClientArguments) -> Result<Vec<Part>, Failure> {
    let clients = match arguments.resolve_replicas().await {
        Ok(replicas) => replicas.client_per_endpoint()?,
        Err(usage @ Failure::Usage(_)) => return Err(usage),
        // An install without certificates or replicas still has objects and logs.
        Err(error) => return Ok(vec![report_missing("controller", error.to_string())]),
    };

    let requests = clients
        .iter()
        .map(|(_, client)| client.status(v1::StatusRequest {}));
    let statuses = join_all(requests).await;

    let mut parts = Vec::new();
    let mut reachable = Vec::new();
    for ((endpoint, client), status) in clients.iter().zip(statuses) {
        let name = endpoint.replace([':', '/', '[', ']'], "_");
        parts.push(Part::new(
            format!("controller/status/{name}.json"),
            status.as_ref().map(Json::from_message),
        ));

        if let Ok(status) = status {
            reachable.push((client, status));
        }
    }

    let newest = reachable
        .iter()
        .max_by_key(|(_, status)| status.applied_index);
    let Some((client, _)) = newest else {
        return Ok(parts);
    };
    parts.extend(Box::pin(read_ledger(client)).await);

    // A deposed leader may not know of its successor yet.
    let leader = reachable
        .iter()
        .filter(|(_, status)| status.role == "Leader")
        .max_by_key(|(_, status)| status.term);
    if let Some((client, _)) = leader {
        let client = gateway::leader_client(arguments, client, ReadOptions::default());
        parts.extend(Box::pin(read_live_state(&client)).await);
    } else {
        let lists: Vec<_> = reachable
            .iter()
            .map(|(_, status)| &*status.members)
            .collect();
        let why = match Quorum::from_member_lists(&lists, clients.len()) {
            lost @ Quorum::Lost { .. } => format!("no leader is reachable ({lost})"),
            _ => "no leader is reachable".to_owned(),
        };
        parts.push(report_missing("controller/leader", why));
    }

    Ok(parts)
}

async fn read_ledger(client: &Client) -> Vec<Part> {
    let request = v1::GetSettingsRequest {
        read: Some(STALE.to_message()),
    };
    let (settings, nodes, pools, reservations, egresses, addresses, set_aside) = tokio::join!(
        client.get_settings(request),
        node::fetch(client, "", STALE),
        fetch_pools(client, None, "", STALE),
        reservation::fetch(client, "", "", STALE),
        egress::fetch(client, v1::ListEgressesRequest::default(), STALE),
        fetch_held_addresses(client, &[], STALE),
        set_aside::fetch(client, &[], STALE),
    );

    vec![
        Part::new(
            "controller/settings.json",
            settings.as_ref().map(Json::from_message),
        ),
        report_list("nodes", nodes),
        report_list("pools", pools),
        report_list("reservations", reservations),
        report_list("egresses", egresses),
        report_list("addresses", addresses),
        report_list("set-aside", set_aside),
    ]
}

async fn read_live_state(leader: &Client) -> Vec<Part> {
    let (gateway, problems) = tokio::join!(
        leader.describe(v1::DescribeRequest {}),
        leader.list_problems(v1::ListProblemsRequest {}),
    );

    vec![
        Part::new(
            "controller/leader/gateway.json",
            gateway.as_ref().map(Json::from_message),
        ),
        Part::new(
            "controller/leader/node-problems.json",
            problems.as_ref().map(Json::from_message),
        ),
    ]
}

fn report_list<T: ToJson>(name: &str, list: Fetched<T>) -> Part {
    Part::new(
        format!("controller/{name}.json"),
        list.map(|(header, items)| Items::new(&header, &items)),
    )
}

fn report_missing(path: &str, why: String) -> Part {
    Part {
        path: path.to_owned(),
        content: Err(why),
    }
}
