//! `holdfast node`.

use std::collections::HashMap;
use std::time::Duration;

use clap::Subcommand;
use holdfast_api::v1::command::Action;
use holdfast_api::{Client, v1};
use holdfast_server::wire::words::short_id;
use serde_json::json;

use super::arguments::{ClientArguments, ReadOptions};
use super::floating::{self, WithFloatingIps};
use super::gateway::{self, Describable, UNKNOWN};
use super::list_view::{self, Fetched, ListOptions, ListView};
use super::names::{parse_object_name, reference};
use super::output::{Json, ToJson};
use super::proposal::propose_operation;
use super::table::Table;
use super::{filters, node_load, output};
use crate::failure::Failure;

/// See `holdfast node --help`.
#[derive(Clone, Debug, Subcommand)]
pub enum NodeVerb {
    /// List Nodes with their egress IP count and capacity, agent, and reported problems
    ///
    /// With the Egress gateway, the leader adds each agent's session (`session` in JSON), so it
    /// must be among the endpoints. --watch then polls every second, and ignores changes to LEASE
    /// alone.
    #[command(after_long_help = "\
Columns:
  AGENT         whether an agent is registered for the Node; it may not be running now
  PROBLEMS      failed Node checks that the agent reports (`problems` in JSON)

With the Egress gateway:
  SESSION       the agent's session: active, withdrawn, restarting, vanished or none
  BGP           sessions of the agent's BGP speaker: established/configured
  PROBLEMS      also why the agent cannot host egress IPs or serve some pools or Pods, BGP
                sessions that are down, and settings to correct

With the Egress gateway and -o wide:
  SOURCE        where the Node came from: kubernetes, manifests:NAME or api
  LEASE         the longest that the Node's lease may still last, by the leader's clock
  WITNESS       whether the agent vouches for other Nodes' leases while there is no leader")]
    List {
        #[command(flatten)]
        options: ListOptions,
    },
    /// Show one Node with its egress IPs and floating IPs
    Get {
        /// The Node
        #[arg(value_parser = parse_object_name)]
        name: String,
        #[command(flatten)]
        reading: ReadOptions,
    },
    /// Draw a bar chart of egress IPs per Node
    ///
    /// With -o json or -o yaml, it prints the Nodes instead.
    Load {
        #[command(flatten)]
        reading: ReadOptions,
    },
    /// List the Pod interfaces on a Node that have IPs, with their network
    ///
    /// -o wide adds the container, and since when it has had the IPs.
    Attachments {
        /// The Node
        #[arg(value_parser = parse_object_name)]
        name: String,
        #[command(flatten)]
        options: ListOptions,
    },
    /// Declare that a Node is powered off or isolated, and release the IPs of its Pods
    ///
    /// All attachments on the Node end, and IPs that were set aside because its Pods might still be
    /// running are released, so replacement Pods can start. First make sure that the Node is really
    /// down: a Pod that keeps running would share its IP with the next owner.
    ///
    /// The command is refused for a Ready Node, and the fence is lifted when the Node is Ready
    /// again. To move egress IPs, use `holdfast drain`.
    Fence {
        /// The Node
        #[arg(value_parser = parse_object_name)]
        name: String,
    },
}

impl ListView for v1::Node {
    const HEADERS: &'static [&'static str] =
        &["NODE", "STATE", "EGRESS-IPS", "CAPACITY", "AGENT", "SOURCE"];

    fn id(&self) -> String {
        self.name.clone()
    }

    fn rows(&self) -> Vec<Vec<String>> {
        let carried = self.carried.to_string();
        let capacity = self.capacity.to_string();
        let agent = if self.agent { "yes" } else { "no" }.to_owned();
        vec![vec![
            self.name.clone(),
            self.state.clone(),
            carried,
            capacity,
            agent,
            self.source.clone(),
        ]]
    }

    fn details(&self) -> Vec<Table> {
        let mut table = Table::new(&["IP", "EGRESS", "PINNED", "EPOCH"]);
        for it in &self.addresses {
            let egress = it
                .holder
                .as_ref()
                .map_or_default(|holder| holder.name.clone());
            let pinned = if it.pinned { "yes" } else { "no" }.to_owned();
            table.push(vec![
                it.address.clone(),
                egress,
                pinned,
                it.epoch.unwrap_or_default().to_string(),
            ]);
        }
        vec![table]
    }
}

/// A Node, and the problems that its agent reports.
pub struct NodeWithProblems {
    node: v1::Node,
    /// `None` if the leader has not answered.
    problems: Option<Vec<String>>,
}

impl NodeWithProblems {
    fn problems(&self) -> String {
        self.problems
            .as_ref()
            .map_or_else(|| UNKNOWN.to_owned(), |all| all.join("; "))
    }
}

impl ToJson for NodeWithProblems {
    fn to_json(&self) -> Json {
        let mut value = json!(Json::from_message(&self.node));
        if let Some(problems) = &self.problems {
            value["problems"] = json!(problems);
        }
        Json::Joined(value)
    }
}

impl ListView for NodeWithProblems {
    const HEADERS: &'static [&'static str] = &[
        "NODE",
        "STATE",
        "EGRESS-IPS",
        "CAPACITY",
        "AGENT",
        "SOURCE",
        "PROBLEMS",
    ];

    fn id(&self) -> String {
        self.node.name.clone()
    }

    fn rows(&self) -> Vec<Vec<String>> {
        vec![
            self.node
                .rows()
                .into_iter()
                .flatten()
                .chain([self.problems()])
                .collect(),
        ]
    }

    fn details(&self) -> Vec<Table> {
        self.node.details()
    }
}

/// A Node, and the session of its agent.
pub struct NodeWithSession {
    node: NodeWithProblems,
    session: Option<v1::NodeSession>,
}

impl Describable for NodeWithProblems {
    type Described = NodeWithSession;

    fn join_live_state(
        items: Vec<Self>,
        description: v1::DescribeResponse,
    ) -> Vec<NodeWithSession> {
        let v1::DescribeResponse {
            enabled, sessions, ..
        } = description;
        let mut all: HashMap<String, v1::NodeSession> = sessions
            .into_iter()
            .map(|it| (it.node.clone(), it))
            .collect();
        let one = |node: NodeWithProblems| {
            let none = || v1::NodeSession {
                node: node.id(),
                state: "none".into(),
                ..Default::default()
            };
            let session = enabled.then(|| all.remove(&node.id()).unwrap_or_else(none));
            NodeWithSession { node, session }
        };
        items.into_iter().map(one).collect()
    }
}

impl ToJson for NodeWithSession {
    fn to_json(&self) -> Json {
        let mut value = json!(self.node.to_json());
        if let Some(session) = &self.session {
            value["session"] = json!(Json::from_message(session));
        }
        Json::Joined(value)
    }
}

impl ListView for NodeWithSession {
    const HEADERS: &'static [&'static str] = &[
        "NODE",
        "STATE",
        "EGRESS-IPS",
        "CAPACITY",
        "AGENT",
        "SOURCE",
        "SESSION",
        "LEASE",
        "WITNESS",
        "BGP",
        "PROBLEMS",
    ];
    const DEFAULT_HEADERS: &'static [&'static str] = &[
        "NODE",
        "STATE",
        "EGRESS-IPS",
        "CAPACITY",
        "AGENT",
        "SESSION",
        "BGP",
        "PROBLEMS",
    ];
    const VOLATILE_COLUMN: Option<&'static str> = Some("LEASE");
    const VOLATILE_FIELDS: &'static [&'static str] = &["leaseLeftMs", "silentMs"];
    const REFRESH: Option<Duration> = Some(gateway::REFRESH);

    fn id(&self) -> String {
        self.node.id()
    }

    fn rows(&self) -> Vec<Vec<String>> {
        let unknown = || v1::NodeSession {
            state: UNKNOWN.into(),
            ..Default::default()
        };
        let v1::NodeSession {
            state,
            lease_left_ms,
            trouble,
            witness,
            warnings,
            bgp_peers,
            ..
        } = self.session.clone().unwrap_or_else(unknown);

        let left = Duration::from_millis(lease_left_ms);
        let lease = if left.is_zero() {
            String::new()
        } else {
            format!("{:.1}s", left.as_secs_f64())
        };
        let witness = self
            .session
            .as_ref()
            .map_or(UNKNOWN, |_| if witness { "yes" } else { "no" })
            .to_owned();

        let established = bgp_peers
            .iter()
            .filter(|peer| peer.state == "Established")
            .count();
        let bgp = if bgp_peers.is_empty() {
            String::new()
        } else {
            format!("{established}/{}", bgp_peers.len())
        };

        let mut problems = Vec::new();
        if !trouble.is_empty() {
            problems.push(format!("cannot host egress IPs: {trouble}"));
        }
        problems.extend(warnings);
        problems.push(self.node.problems());
        problems.retain(|problem| !problem.is_empty());

        let cells = [state, lease, witness, bgp, problems.join("; ")];
        vec![
            self.node
                .node
                .rows()
                .into_iter()
                .flatten()
                .chain(cells)
                .collect(),
        ]
    }

    fn details(&self) -> Vec<Table> {
        self.node.details()
    }
}

impl ListView for v1::Attachment {
    const HEADERS: &'static [&'static str] = &[
        "POD",
        "INTERFACE",
        "ADDRESSES",
        "NETWORK",
        "CONTAINER",
        "SINCE",
    ];
    const DEFAULT_HEADERS: &'static [&'static str] = &["POD", "INTERFACE", "ADDRESSES", "NETWORK"];

    fn id(&self) -> String {
        format!("{}/{}", self.container, self.interface)
    }

    fn rows(&self) -> Vec<Vec<String>> {
        let addresses = self.addresses.join(",");
        let container = short_id(&self.container);
        vec![vec![
            self.pod.clone(),
            self.interface.clone(),
            addresses,
            self.network.clone(),
            container,
            self.since.clone(),
        ]]
    }
}

/// The attachments of a Node, by Pod.
async fn fetch_attachments(
    client: &Client,
    node: &str,
    reading: ReadOptions,
) -> Fetched<v1::Attachment> {
    let page = async |read| {
        let answer = client
            .list_attachments(v1::ListAttachmentsRequest {
                read,
                node: node.to_owned(),
            })
            .await?;
        Ok((answer.header, answer.attachments, answer.next_page_token))
    };
    let (header, mut items) = reading.fetch_all_pages(page).await?;
    items.sort_by(|one, other| (&one.pod, &one.since).cmp(&(&other.pod, &other.since)));
    Ok((header, items))
}

/// All Nodes, or one with the egress IPs that it hosts.
pub async fn fetch(client: &Client, name: &str, reading: ReadOptions) -> Fetched<v1::Node> {
    let page = async |read| {
        let answer = client
            .list_nodes(v1::ListNodesRequest {
                read,
                name: name.to_owned(),
            })
            .await?;
        Ok((answer.header, answer.items, answer.next_page_token))
    };
    reading.fetch_all_pages(page).await
}

/// Fetches Nodes with their problems. The leader is queried only if a Node has an agent.
async fn fetch_with_problems(
    arguments: &ClientArguments,
    client: &Client,
    name: &str,
    reading: ReadOptions,
) -> Fetched<NodeWithProblems> {
    let (header, nodes) = fetch(client, name, reading).await?;
    let mut reported = None;
    if nodes.iter().any(|node| node.agent) {
        match gateway::leader_client(arguments, client, reading)
            .list_problems(v1::ListProblemsRequest {})
            .await
        {
            Ok(answer) => reported = Some(answer),
            Err(error) => output::eprint_line(format_args!(
                "cannot get Node problems from the leader: {error}"
            )),
        }
    }
    Ok((header, join_problems(nodes, reported)))
}

fn join_problems(
    nodes: Vec<v1::Node>,
    reported: Option<v1::ListProblemsResponse>,
) -> Vec<NodeWithProblems> {
    let is_known = reported.is_some();
    let mut all: HashMap<_, _> = reported
        .into_iter()
        .flat_map(|it| it.nodes)
        .map(|it| (it.name, it.problems))
        .collect();
    let one = |node: v1::Node| {
        let problems =
            (is_known || !node.agent).then(|| all.remove(&node.name).unwrap_or_default());
        NodeWithProblems { node, problems }
    };
    nodes.into_iter().map(one).collect()
}

/// Runs the subcommand.
pub async fn run(arguments: &ClientArguments, verb: NodeVerb) -> Result<(), Failure> {
    match verb {
        NodeVerb::List { options } => {
            let fetch = async |client: &Client| {
                fetch_with_problems(arguments, client, "", options.reading).await
            };
            gateway::print_list(arguments, options, fetch).await
        }
        NodeVerb::Get { name, reading } => {
            let fetch = async |client: &Client| {
                let (header, mut nodes) =
                    fetch_with_problems(arguments, client, &name, reading).await?;
                let Some(item) = nodes.pop() else {
                    return Ok((header, Vec::new()));
                };

                let node = reference("Node", &name);
                let ips = floating::fetch_for_object(arguments, client, node, reading).await;
                Ok((header, vec![WithFloatingIps { item, ips }]))
            };
            gateway::print_item(arguments, reading, ("Node", &name), fetch).await
        }
        NodeVerb::Load { reading } => {
            let (header, nodes) = fetch(&arguments.client().await?, "", reading).await?;
            reading.print_staleness(&header);
            if arguments.is_table_output() {
                output::print_lines(node_load::draw_node_load(&nodes))
            } else {
                output::print_value(arguments.output, &output::Items::new(&header, &nodes))
            }
        }
        NodeVerb::Attachments { name, options } => {
            let of = [reference("Node", &name)];
            let fetch = async |client: &Client| {
                filters::check_filters_if_empty(
                    client,
                    &of,
                    options,
                    fetch_attachments(client, &name, options.reading).await,
                )
                .await
            };
            list_view::fetch_and_print(arguments, options, fetch).await
        }
        NodeVerb::Fence { name } => {
            propose_operation(arguments, Action::Fence(v1::Fence { node: name })).await
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::commands::{Format, build_table};

    fn node(name: &str, agent: bool) -> v1::Node {
        v1::Node {
            name: name.into(),
            agent,
            ..Default::default()
        }
    }

    #[test]
    fn an_attachment_shows_its_container_only_in_a_wide_table() {
        let attachment = v1::Attachment {
            container: "fed272f940b3f".into(),
            ..Default::default()
        };
        let show = |format| build_table([&attachment], format).to_string();

        assert!(show(Format::Wide).contains("fed272f940b3"));
        assert!(!show(Format::Table).contains("fed272f940b3"));
    }

    #[test]
    fn problems_come_last_and_are_unknown_without_the_leader() {
        let nodes = || vec![node("a", true), node("b", true), node("c", false)];
        let last = |all: &[NodeWithProblems]| {
            all.iter()
                .map(|it| it.rows()[0][6].clone())
                .collect::<Vec<_>>()
        };
        let reported = v1::list_problems_response::Node {
            name: "a".into(),
            problems: vec!["one".into(), "two".into()],
        };
        let shown = join_problems(
            nodes(),
            Some(v1::ListProblemsResponse {
                nodes: vec![reported],
            }),
        );
        assert_eq!(last(&shown), ["one; two", "", ""]);
        assert_eq!(
            last(&join_problems(nodes(), None)),
            ["unknown", "unknown", ""]
        );
        let with_gateway =
            &NodeWithProblems::join_live_state(shown, v1::DescribeResponse::default())[0];
        assert_eq!(with_gateway.rows()[0][10], "one; two");
        assert_eq!(
            json!(with_gateway.to_json())["problems"],
            json!(["one", "two"])
        );
    }

    #[test]
    fn a_node_shows_its_session_or_that_it_has_none() {
        let nodes = || join_problems(["a", "b"].map(|name| node(name, false)).to_vec(), None);
        let cells = |node: &NodeWithSession| node.rows()[0][6..].join("|");
        let node = "a".into();
        let state = "active".into();
        let trouble = "no route".into();
        let witness = true;
        let warnings = vec!["one".into(), "two".into()];
        let peer = |state: &str| v1::BgpPeerStatus {
            state: state.into(),
            ..Default::default()
        };
        let sessions = vec![v1::NodeSession {
            node,
            state,
            trouble,
            lease_left_ms: 2_610,
            witness,
            warnings,
            bgp_peers: vec![peer("Established"), peer("Connect")],
            ..Default::default()
        }];
        let shown = NodeWithProblems::join_live_state(
            nodes(),
            v1::DescribeResponse {
                enabled: true,
                sessions,
                ..Default::default()
            },
        );
        assert_eq!(
            [cells(&shown[0]), cells(&shown[1])],
            [
                "active|2.6s|yes|1/2|cannot host egress IPs: no route; one; two",
                "none||no||"
            ]
        );

        let expected = "\
NODE   STATE   EGRESS-IPS   CAPACITY   AGENT   SESSION   BGP   PROBLEMS
a      -       0            0          no      active    1/2   cannot host egress IPs: no route; one; two
b      -       0            0          no      none      -     -";
        assert_eq!(build_table(&shown, Format::Table).to_string(), expected);

        let session = &json!(shown[0].to_json())["session"];
        assert_eq!(session["leaseLeftMs"], 2_610);
        assert_eq!(session["bgpPeers"][1]["state"], "Connect");
        assert_eq!(
            [&session["witness"], &session["warnings"]],
            [&json!(true), &json!(["one", "two"])]
        );
        assert_eq!(
            cells(&NodeWithProblems::join_live_state(nodes(), v1::DescribeResponse::default())[0]),
            "unknown||unknown||"
        );
    }
}
