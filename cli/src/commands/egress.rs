//! `holdfast egress`.

use std::collections::HashMap;
use std::time::Duration;

use clap::Subcommand;
use holdfast_api::{Client, v1};
use serde_json::json;

use super::arguments::{ClientArguments, ReadOptions};
use super::filters;
use super::gateway::{self, Describable, UNKNOWN};
use super::list_view::{Fetched, ListOptions, ListView};
use super::names::{parse_object_name, reference};
use super::output::{Json, ToJson};
use crate::failure::Failure;

/// See `holdfast egress --help`.
#[derive(Clone, Debug, Subcommand)]
pub enum EgressVerb {
    /// List egress IPs with their Nodes, or the reason why they have none
    ///
    /// With the Egress gateway, the leader adds live state, so it must be among the endpoints. If
    /// it does not respond within 5s (1s with --stale), only the ledger's assignments are shown. In
    /// JSON, the live state is each address's `realised` and each Egress's `selectedPods`. --watch
    /// then polls every second, and ignores changes to PACKETS alone.
    #[command(after_long_help = "\
Columns:
  STATE         Assigned, Pinned, Unassigned (no eligible Node), Waiting (no IP) or Static (no pool);
                JSON has Placed for Assigned, and Unplaced for Unassigned
  REASON        why the IP has no Node, or why its traffic does not pass

With the Egress gateway:
  ASSIGNED      the Node that the ledger assigned; replaces NODE, and is what --node matches
  HOSTED        the Node that hosts the IP now

With the Egress gateway and -o wide:
  POOL          the ExternalIPPool of the IP
  SINCE         when that Node took the IP over
  PACKETS       packets sent from the IP since then
  PODS          scheduled, non-terminated Pods that use the Egress; unknown until Pods are listed")]
    List {
        /// Only Egresses with an IP assigned to this Node
        #[arg(long, default_value = "", hide_default_value = true)]
        node: String,
        /// Only Egresses with an IP from this ExternalIPPool
        #[arg(long, default_value = "", hide_default_value = true)]
        pool: String,
        #[command(flatten)]
        options: ListOptions,
    },
    /// Show one Egress
    Get {
        /// The Egress
        #[arg(value_parser = parse_object_name)]
        name: String,
        #[command(flatten)]
        reading: ReadOptions,
    },
}

impl ListView for v1::Egress {
    const HEADERS: &'static [&'static str] = &["EGRESS", "IP", "NODE", "POOL", "STATE", "REASON"];

    fn id(&self) -> String {
        self.name.clone()
    }

    fn rows(&self) -> Vec<Vec<String>> {
        let line = |it: &v1::EgressAddress| {
            let [address, node, pool] =
                [&it.address, &it.node, &it.pool].map(|cell| cell.clone().unwrap_or_default());
            let state = match it.state.as_str() {
                "Placed" => "Assigned",
                "Unplaced" => "Unassigned",
                other => other,
            };
            vec![
                self.name.clone(),
                address,
                node,
                pool,
                state.to_owned(),
                it.why.clone(),
            ]
        };
        self.addresses.iter().map(line).collect()
    }
}

/// An Egress with the live state of each of its IPs.
pub struct RealisedEgress {
    egress: v1::Egress,
    realised: Vec<Option<v1::RealisedAddress>>,
    /// `None` until the leader has listed the Pods, and from a leader that does not count them.
    selected_pods: Option<u32>,
}

impl Describable for v1::Egress {
    type Described = RealisedEgress;

    fn join_live_state(items: Vec<Self>, description: v1::DescribeResponse) -> Vec<RealisedEgress> {
        let mut all: HashMap<(String, String), v1::RealisedAddress> = description
            .addresses
            .into_iter()
            .map(|it| ((it.egress.clone(), it.address.clone()), it))
            .collect();
        let counts = description.selected_pods;
        let one = |egress: v1::Egress| {
            let find =
                |it: &v1::EgressAddress| all.remove(&(egress.name.clone(), it.address.clone()?));
            let realised = egress.addresses.iter().map(find).collect();
            let selected_pods =
                (!counts.is_empty()).then(|| counts.get(&egress.name).copied().unwrap_or_default());
            RealisedEgress {
                egress,
                realised,
                selected_pods,
            }
        };
        items.into_iter().map(one).collect()
    }
}

impl ToJson for RealisedEgress {
    fn to_json(&self) -> Json {
        let mut value = json!(Json::from_message(&self.egress));
        for (position, realised) in self.realised.iter().enumerate() {
            if let Some(realised) = realised {
                value["addresses"][position]["realised"] = json!(Json::from_message(realised));
            }
        }
        if let Some(count) = self.selected_pods {
            value["selectedPods"] = count.into();
        }
        Json::Joined(value)
    }
}

impl ListView for RealisedEgress {
    const HEADERS: &'static [&'static str] = &[
        "EGRESS", "IP", "ASSIGNED", "POOL", "STATE", "HOSTED", "SINCE", "PACKETS", "REASON", "PODS",
    ];
    const DEFAULT_HEADERS: &'static [&'static str] =
        &["EGRESS", "IP", "ASSIGNED", "STATE", "HOSTED", "REASON"];
    const VOLATILE_COLUMN: Option<&'static str> = Some("PACKETS");
    const VOLATILE_FIELDS: &'static [&'static str] = &["packets", "bytes"];
    const REFRESH: Option<Duration> = Some(gateway::REFRESH);

    fn id(&self) -> String {
        self.egress.id()
    }

    fn rows(&self) -> Vec<Vec<String>> {
        let mut lines = self.egress.rows();
        let pods = self
            .selected_pods
            .map_or_else(|| UNKNOWN.to_owned(), |count| count.to_string());
        for ((line, decided), realised) in lines
            .iter_mut()
            .zip(&self.egress.addresses)
            .zip(&self.realised)
        {
            let v1::RealisedAddress {
                node,
                since,
                packets,
                why_not,
                warnings,
                ..
            } = realised.clone().unwrap_or_default();
            let packets = if node.is_empty() {
                String::new()
            } else {
                packets.to_string()
            };
            let node = if realised.is_none() && decided.address.is_some() {
                UNKNOWN.to_owned()
            } else {
                node
            };
            // The ledger's reason is the last cell, and counts unless the gateway has one.
            let why = line.pop().filter(|_| why_not.is_empty()).unwrap_or(why_not);
            let why: Vec<_> = [why]
                .into_iter()
                .chain(warnings)
                .filter(|it| !it.is_empty())
                .collect();
            line.extend([node, since, packets, why.join("; "), pods.clone()]);
        }
        lines
    }
}

/// Lists the matching Egresses from all pages.
pub async fn fetch(
    client: &Client,
    request: v1::ListEgressesRequest,
    reading: ReadOptions,
) -> Fetched<v1::Egress> {
    let page = async |read| {
        let answer = client
            .list_egresses(v1::ListEgressesRequest {
                read,
                ..request.clone()
            })
            .await?;
        Ok((answer.header, answer.items, answer.next_page_token))
    };
    reading.fetch_all_pages(page).await
}

/// Runs the subcommand.
pub async fn run(arguments: &ClientArguments, verb: EgressVerb) -> Result<(), Failure> {
    match verb {
        EgressVerb::List {
            node,
            pool,
            options,
        } => {
            let of = [reference("Node", &node), reference("ExternalIPPool", &pool)];
            let request = v1::ListEgressesRequest {
                node,
                pool,
                ..v1::ListEgressesRequest::default()
            };
            let fetch = async |client: &Client| {
                filters::check_filters_if_empty(
                    client,
                    &of,
                    options,
                    fetch(client, request.clone(), options.reading).await,
                )
                .await
            };
            gateway::print_list(arguments, options, fetch).await
        }
        EgressVerb::Get { name, reading } => {
            let request = v1::ListEgressesRequest {
                name: name.clone(),
                ..v1::ListEgressesRequest::default()
            };
            let fetch = async |client: &Client| fetch(client, request.clone(), reading).await;
            gateway::print_item(arguments, reading, ("Egress", &name), fetch).await
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::commands::{Format, build_table};

    #[test]
    fn each_egress_ip_shows_its_hosting_node_or_why_it_has_none() {
        let decided = [
            ("::1", "a", ""),
            ("::2", "a", ""),
            ("::3", "", "2 NoAgent"),
            ("::4", "a", ""),
        ];
        let decided = decided.map(|(address, node, why)| v1::EgressAddress {
            address: Some(address.into()),
            node: Some(node.into()),
            why: why.into(),
            ..v1::EgressAddress::default()
        });
        let realised = [
            ("::3", "", ""),
            ("::2", "", "a host answers"),
            ("::1", "b", ""),
        ];
        let realised = realised.map(|(address, node, why_not)| v1::RealisedAddress {
            egress: "web".into(),
            address: address.into(),
            node: node.into(),
            why_not: why_not.into(),
            since: "noon".into(),
            packets: 7,
            ..v1::RealisedAddress::default()
        });
        let egress = v1::Egress {
            name: "web".into(),
            addresses: decided.into(),
            ..v1::Egress::default()
        };
        let description = v1::DescribeResponse {
            addresses: realised.into(),
            ..v1::DescribeResponse::default()
        };
        let shown = v1::Egress::join_live_state(vec![egress], description).remove(0);
        let lines: Vec<String> = shown
            .rows()
            .iter()
            .map(|line| line[1..9].join("|"))
            .collect();
        let expected = [
            "::1|a|||b|noon|7|",
            "::2|a||||noon||a host answers",
            "::3|||||noon||2 NoAgent",
            "::4|a|||unknown|||",
        ];
        assert_eq!(lines, expected);
        let value = json!(shown.to_json());
        assert_eq!(value["addresses"][0]["realised"]["packets"], 7);
        assert_eq!(value["addresses"][3].get("realised"), None);
    }

    fn egress(name: &str) -> v1::Egress {
        let addresses = vec![v1::EgressAddress {
            address: Some("::1".into()),
            ..Default::default()
        }];
        v1::Egress {
            name: name.into(),
            addresses,
            ..Default::default()
        }
    }

    #[test]
    fn an_address_with_a_node_shows_why_its_traffic_does_not_pass() {
        let name = "web".into();
        let address = "::1".into();
        let node = "a".into();
        let why_not = "the tunnel is down".into();
        let addresses = vec![v1::RealisedAddress {
            egress: name,
            address,
            node,
            why_not,
            ..Default::default()
        }];
        let shown = v1::Egress::join_live_state(
            vec![egress("web")],
            v1::DescribeResponse {
                addresses,
                ..Default::default()
            },
        );
        assert_eq!(
            shown[0].rows()[0][5..9].join("|"),
            "a||0|the tunnel is down"
        );

        let expected = "\
EGRESS   IP    ASSIGNED   STATE   HOSTED   REASON
web      ::1   -          -       a        the tunnel is down";
        assert_eq!(build_table(&shown, Format::Table).to_string(), expected);
    }

    #[test]
    fn pods_are_counted_once_the_leader_has_listed_them() {
        let shown = |name: &str, counts: &[(&str, u32)]| {
            let selected_pods = counts
                .iter()
                .map(|(name, count)| ((*name).to_owned(), *count))
                .collect();
            let description = v1::DescribeResponse {
                selected_pods,
                ..Default::default()
            };
            let shown = v1::Egress::join_live_state(vec![egress(name)], description).remove(0);
            format!(
                "{} {}",
                shown.rows()[0][9],
                json!(shown.to_json())["selectedPods"]
            )
        };
        assert_eq!(RealisedEgress::HEADERS[9], "PODS");
        assert_eq!(shown("web", &[("web", 3)]), "3 3");
        assert_eq!(shown("other", &[("web", 3)]), "0 0");
        assert_eq!(shown("web", &[]), "unknown null");
    }
}
