//! `holdfast explain`.

use std::net::IpAddr;

use clap::Args;
use holdfast_api::{Client, ClientError, v1};
use holdfast_server::wire::words::counted;
use serde_json::json;

use super::arguments::{ClientArguments, ReadOptions};
use super::facts::list_facts;
use super::names::{Namespaced, parse_address, parse_object_name, qualify_name, reference};
use super::output::{self, Format, Items, Json, ToJson};
use super::queries::fetch_explanations;
use super::table::Table;
use super::{floating, gateway, list_view, pod_egress, source_port};
use crate::failure::Failure;

/// The kind of a Pod in the gRPC API.
const POD: &str = "Pod";
/// The CLI's names for kinds, and the gRPC API's.
const KINDS: [(&str, &str); 11] = [
    ("address", "Address"),
    ("pool", "Pool"),
    ("ippool", "IPPool"),
    ("externalippool", "ExternalIPPool"),
    ("statefulset", "StatefulSet"),
    ("reservation", "StatefulSet"),
    ("ipamclaim", "IPAMClaim"),
    ("pod", POD),
    ("egress", "Egress"),
    ("node", "Node"),
    ("owner", "Owner"),
];

/// See `holdfast explain --help`.
#[derive(Args, Clone, Debug)]
pub struct ExplainArgs {
    #[arg(help = describe_name_argument())]
    #[arg(value_name = "NAME", num_args = 1..=2, required = true)]
    what: Vec<String>,
    /// For a Pod: explain its traffic to this destination IP, which may be exempt from SNAT
    #[arg(long, value_name = "ADDRESS", value_parser = parse_address)]
    to: Option<IpAddr>,
    /// The namespace of a StatefulSet, IPAMClaim or Pod, if the name has none
    #[arg(short, long, value_parser = parse_object_name)]
    namespace: Option<String>,
    #[command(flatten)]
    reading: ReadOptions,
}

fn list_kinds() -> String {
    KINDS.map(|(word, _)| word).join(", ")
}

fn describe_name_argument() -> String {
    format!(
        "An IP or an object's name, optionally preceded by its kind and a space or slash. \
         The kinds are {}",
        list_kinds()
    )
}

/// The ledger's explanation of an object, its floating IPs and, for a Pod, the egress gateway's
/// explanation.
struct Explained {
    ledger: v1::Explanation,
    floating_ips: Vec<v1::FloatingIpStatus>,
    egress: Option<v1::PodEgress>,
}

impl From<v1::Explanation> for Explained {
    fn from(ledger: v1::Explanation) -> Explained {
        Explained {
            ledger,
            floating_ips: Vec::new(),
            egress: None,
        }
    }
}

impl Explained {
    /// The ledger's text only says what is allocated, so it gains what does not work.
    fn set_floating_ips(&mut self, ips: Vec<v1::FloatingIpStatus>) {
        let failing = ips.iter().filter(|ip| floating::is_failing(ip)).count();
        if failing > 0 {
            let what = counted(failing as u64, "floating IP does", "floating IPs do");
            self.ledger.text = format!("{}; {what} not work", self.ledger.text);
        }
        self.floating_ips = ips;
    }

    fn render(&self, to: Option<IpAddr>, format: Format) -> String {
        let mut parts = vec![format_explanation(&self.ledger, format)];
        if !self.floating_ips.is_empty() {
            parts.push(list_view::build_table(&self.floating_ips, format).to_string());
        }
        if let Some(egress) = &self.egress {
            parts.push(pod_egress::format_pod_egress(egress, to));
        }
        parts.join("\n")
    }
}

impl ToJson for Explained {
    fn to_json(&self) -> Json {
        let ledger = floating::add_to_json(Json::from_message(&self.ledger), &self.floating_ips);
        let Some(egress) = &self.egress else {
            return ledger;
        };

        let mut value = json!(ledger);
        value["egress"] = json!(Json::from_message(egress));
        Json::Joined(value)
    }
}

pub fn format_explanation(it: &v1::Explanation, format: Format) -> String {
    let mut text = list_facts(&it.text);
    if !it.nodes.is_empty() {
        let mut table = Table::new(&["  NODE", "REASON"]);
        it.nodes
            .iter()
            .for_each(|it| table.push(vec![format!("  {}", it.node), it.answer.clone()]));
        text = format!("{text}\n{table}");
    } else if !it.pools.is_empty() {
        text = format!("{text}\n{}", list_view::build_table(&it.pools, format));
    }
    if !it.addresses.is_empty() && it.kind != "Address" {
        text = format!("{text}\n{}", list_view::build_table(&it.addresses, format));
    }
    text
}

/// Selects the Pod to query the gateway for. The ledger finds a bare name in every Namespace, but
/// the gateway needs one.
fn select_pod(what: &str, kind: &str, found: &[v1::Explanation]) -> Option<Namespaced> {
    if !["", POD].contains(&kind) {
        return None;
    }
    if what.contains('/') || found.is_empty() {
        return what.parse().ok();
    }
    let mut pods = found.iter().filter(|it| it.kind == POD);
    pods.next()
        .filter(|_| pods.next().is_none())?
        .name
        .parse()
        .ok()
}

/// The item of a Pod. The ledger has none if the Pod's address is from another IPAM.
fn find_or_add_pod<'a>(items: &'a mut Vec<Explained>, pod: &Namespaced) -> &'a mut Explained {
    let name = pod.to_string();
    let is_pod = |item: &Explained| item.ledger.kind == POD && item.ledger.name == name;
    let at = items.iter().position(is_pod).unwrap_or(items.len());

    if at == items.len() {
        items.push(Explained::from(v1::Explanation {
            kind: POD.to_owned(),
            text: format!("Pod {name} has no IP from an IPPool"),
            name,
            ..v1::Explanation::default()
        }));
    }
    &mut items[at]
}

/// The filter for an object's floating IPs. `None` if it cannot have any.
fn select_floating_ips(explanation: &v1::Explanation) -> Option<v1::Reference> {
    let v1::Explanation { kind, name, .. } = explanation;
    let is_of_pod = |held: &v1::HeldAddress| {
        let has_namespace = held.holder.iter().any(|it| it.namespace.is_some());
        held.pool.starts_with("ExternalIPPool") && has_namespace
    };

    let namespaced = || Some(name.parse::<Namespaced>().ok()?.into_reference(kind));
    match kind.as_str() {
        "Node" => Some(reference(kind, name)),
        "Address" if explanation.addresses.iter().any(is_of_pod) => Some(reference(kind, name)),
        "StatefulSet" if floating::is_floating_reservation(name) => namespaced(),
        POD => namespaced(),
        _ => None,
    }
}

/// Adds what the agents have confirmed of an Egress or of one of its IPs. The ledger only knows the
/// assignment.
fn add_hosting_state(explanation: &mut v1::Explanation, all: &[v1::RealisedAddress]) {
    for it in all
        .iter()
        .filter(|it| [&it.egress, &it.address].contains(&&explanation.name))
    {
        let v1::RealisedAddress {
            address,
            node,
            why_not,
            warnings,
            ..
        } = it;
        let state = match (node.is_empty(), why_not.is_empty()) {
            (false, true) => format!("Node {node} confirms that it hosts {address}"),
            (false, false) => {
                format!("Node {node} hosts {address}, but traffic is lost: {why_not}")
            }
            (true, true) => format!("no Node hosts {address}"),
            (true, false) => format!("no Node hosts {address}: {why_not}"),
        };
        let facts = [state]
            .into_iter()
            .chain(warnings.iter().map(|it| format!("warning: {it}")));
        explanation.text.extend(facts.map(|it| format!("; {it}")));
    }
}

/// Adds to the ledger's explanations what only the leader knows. `pod` is the one Pod that the user
/// may mean, which the ledger need not have.
async fn add_live_state(
    arguments: &ClientArguments,
    client: &Client,
    items: &mut Vec<Explained>,
    pod: Option<Namespaced>,
    to: Option<IpAddr>,
    reading: ReadOptions,
) {
    let fetch_floating_ips =
        async |object| floating::fetch_for_object(arguments, client, object, reading).await;
    for item in items.iter_mut() {
        if let Some(object) = select_floating_ips(&item.ledger) {
            item.set_floating_ips(fetch_floating_ips(object).await);
        }
    }

    let is_of_egress = |item: &Explained| {
        let v1::Explanation {
            kind, addresses, ..
        } = &item.ledger;
        // Nobody holds a static egress IP.
        let mut holders = addresses.iter().filter_map(|held| held.holder.as_ref());
        kind == "Egress" || (kind == "Address" && holders.all(|holder| holder.kind == "Egress"))
    };
    if items.iter().any(is_of_egress)
        && let Some(described) = gateway::fetch_live_state(arguments, client, reading).await
    {
        for item in items.iter_mut().filter(|item| is_of_egress(item)) {
            add_hosting_state(&mut item.ledger, &described.addresses);
        }
    }

    let Some(pod) = pod else { return };

    // A Pod that waits for its floating IP is not in the ledger.
    if items.iter().all(|item| item.ledger.kind != POD) {
        let ips = fetch_floating_ips(pod.clone().into_reference(POD)).await;
        if !ips.is_empty() {
            let item = find_or_add_pod(items, &pod);
            if ips.iter().all(|ip| ip.state == "Reserved") {
                item.ledger.text = format!(
                    "Pod {pod} is missing or not scheduled, and its floating IPs are reserved"
                );
            }
            item.set_floating_ips(ips);
        }
    }

    let leader = gateway::leader_client(arguments, client, reading);
    if let Some(egress) = pod_egress::fetch(&leader, &pod, to).await {
        find_or_add_pod(items, &pod).egress = Some(egress);
    }
}

/// Fetches and prints the explanations. `to` is the destination of a Pod's traffic.
pub async fn fetch_and_print(
    arguments: &ClientArguments,
    what: &str,
    kind: &str,
    to: Option<IpAddr>,
    reading: ReadOptions,
) -> Result<(), Failure> {
    let client = arguments.client().await?;
    let answer = fetch_explanations(&client, what, kind, reading).await;
    let found = match &answer {
        Ok(answer) => answer.items.as_slice(),
        Err(ClientError::NotFound { .. }) => &[],
        // The user has written no field of this name.
        Err(ClientError::Invalid {
            field,
            value,
            allowed,
        }) if field == "what" => {
            let why = format!("{value:?} is not allowed; expected {allowed}");
            return Err(Failure::Usage(holdfast_api::escape::line(why)));
        }
        Err(_) => return answer.map(drop).map_err(Failure::from),
    };

    let pod = select_pod(what, kind, found);
    if let Some(to) = to.filter(|_| pod.is_none()) {
        output::eprint_line(format_args!(
            "--to {to} is ignored: {what:?} does not name one Pod; write NAMESPACE/POD"
        ));
    }

    let mut items: Vec<Explained> = found.iter().cloned().map(Explained::from).collect();
    add_live_state(arguments, &client, &mut items, pod, to, reading).await;

    let header = match answer {
        Ok(answer) => answer.header,
        Err(not_found) if items.is_empty() => return Err(not_found.into()),
        // An error has no header, so the smallest read supplies one.
        Err(_) => {
            let read = Some(reading.to_message());
            client
                .get_settings(v1::GetSettingsRequest { read })
                .await?
                .header
        }
    };
    let header = header.unwrap_or_default();

    reading.print_staleness(&header);
    if !arguments.is_table_output() {
        return output::print_value(arguments.output, &Items::new(&header, &items));
    }
    output::print_view(
        items
            .iter()
            .map(|item| item.render(to, arguments.output))
            .collect::<Vec<_>>()
            .join("\n\n"),
    )
}

/// Parses a kind, also in the plural or by kubectl's short name.
fn parse_kind(word: &str) -> Option<&'static str> {
    let word = word.to_ascii_lowercase();
    let short = [
        ("ip", "Address"),
        ("sts", "StatefulSet"),
        ("po", POD),
        ("no", "Node"),
        ("eg", "Egress"),
    ];
    let is_named = |known: &str| {
        word.strip_prefix(known)
            .is_some_and(|rest| ["", "s", "es"].contains(&rest))
    };
    KINDS
        .into_iter()
        .chain(short)
        .find(|(known, _)| is_named(known))
        .map(|(_, kind)| kind)
}

/// Runs the subcommand.
pub async fn run(arguments: &ClientArguments, args: ExplainArgs) -> Result<(), Failure> {
    let explain = async |word: &str, what: &str| {
        let unknown = || {
            Failure::Usage(format!(
                "{word:?} is not a kind; the kinds are {}",
                list_kinds()
            ))
        };
        let kind = if word.is_empty() {
            ""
        } else {
            parse_kind(word).ok_or_else(unknown)?
        };
        if let Some(to) = args.to.filter(|_| !["", POD].contains(&kind)) {
            return Err(Failure::Usage(format!(
                "--to {to} is not allowed with the kind {word:?}: only with pod"
            )));
        }

        if ["", "Address"].contains(&kind)
            && let Some(source) = source_port::parse_source(what)
        {
            return source_port::fetch_and_print(arguments, source?).await;
        }

        // As in kubectl, the namespace is ignored for cluster-scoped kinds.
        let namespace = args.namespace.as_deref().filter(|_| {
            ["", POD, "StatefulSet", "IPAMClaim"].contains(&kind) && parse_address(what).is_err()
        });
        fetch_and_print(
            arguments,
            &qualify_name(what, namespace)?,
            kind,
            args.to,
            args.reading,
        )
        .await
    };

    let what = match args.what.as_slice() {
        [word, what] => return explain(word, what).await,
        what => &what[0],
    };
    let Some((word, name)) = what
        .split_once('/')
        .filter(|(word, _)| parse_kind(word).is_some())
    else {
        return explain("", what).await;
    };

    // A namespace may be named like a kind, so NAMESPACE/NAME is tried before KIND/NAME.
    if args.namespace.is_none() {
        match explain("", what).await {
            Err(Failure::Client(ClientError::NotFound { .. })) => {}
            explained => return explained,
        }
    }
    explain(word, name).await
}

#[cfg(test)]
mod tests {
    use super::*;

    fn found(items: &[(&str, &str)]) -> Vec<v1::Explanation> {
        let one = |&(kind, name): &(&str, &str)| {
            let text = format!("{kind} {name} has 10.0.0.2");
            v1::Explanation {
                kind: kind.into(),
                name: name.into(),
                text,
                ..Default::default()
            }
        };
        items.iter().map(one).collect()
    }

    fn joined(items: &[(&str, &str)]) -> Vec<Explained> {
        let paths = vec![v1::EgressPath {
            egress_node: "b".into(),
            ..Default::default()
        }];
        let egress = v1::PodEgress {
            node: "a".into(),
            paths,
            ..Default::default()
        };

        let mut items = found(items).into_iter().map(Explained::from).collect();
        find_or_add_pod(&mut items, &"shop/web".parse().expect("a name")).egress = Some(egress);
        items
    }

    #[test]
    fn the_gateway_is_asked_only_about_one_pod() {
        let asked = |what, kind, items: &[(&str, &str)]| {
            select_pod(what, kind, &found(items)).map(|it| it.to_string())
        };
        assert_eq!(asked("shop/web", "", &[]).as_deref(), Some("shop/web"));
        assert_eq!(
            asked("shop/web", "", &[("StatefulSet", "shop/web")]).as_deref(),
            Some("shop/web")
        );
        assert_eq!(asked("web", POD, &[]).as_deref(), Some("default/web"));
        assert_eq!(
            asked("web", "", &[(POD, "shop/web"), ("Egress", "web")]).as_deref(),
            Some("shop/web")
        );
        assert_eq!(
            asked("web", "", &[(POD, "shop/web"), (POD, "lab/web")]),
            None
        );
        assert_eq!(asked("web", "", &[("Egress", "web")]), None);
        assert_eq!(asked("shop/web", "StatefulSet", &[]), None);
    }

    #[test]
    fn the_egress_path_is_added_to_the_pods_explanation() {
        let items = joined(&[("StatefulSet", "shop/web"), (POD, "shop/web")]);
        let values: Vec<_> = items.iter().map(|item| json!(item.to_json())).collect();
        assert_eq!((values.len(), values[0].get("egress")), (2, None));
        assert_eq!(values[1]["egress"]["paths"][0]["egressNode"], "b");
        assert_eq!(values[1]["text"], "Pod shop/web has 10.0.0.2");
        assert!(
            items[1]
                .render(None, Format::Table)
                .starts_with("Pod shop/web has 10.0.0.2\nIt is scheduled to Node a.")
        );
    }

    #[test]
    fn a_pod_that_only_the_gateway_knows_gets_an_item() {
        let value = json!(joined(&[])[0].to_json());
        assert_eq!(
            [&value["kind"], &value["name"], &value["egress"]["node"]],
            ["Pod", "shop/web", "a"]
        );
        assert_eq!(value["addresses"], json!([]));
    }
}
