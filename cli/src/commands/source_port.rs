//! `holdfast explain IP:PORT`: the Pod behind a line of a firewall's log.

use std::net::SocketAddr;

use holdfast_api::{escape, v1};

use super::arguments::ClientArguments;
use super::facts::list_facts;
use super::names::parse_address;
use super::output::{self, Json};
use super::table::Table;
use crate::failure::Failure;

/// `None` if the text does not begin with an IP and a colon, and so may be a name.
pub fn parse_source(text: &str) -> Option<Result<SocketAddr, Failure>> {
    // The last group of an IPv6 address is no port.
    if parse_address(text).is_ok() {
        return None;
    }
    let (ip, port) = text.trim().rsplit_once(':')?;
    let ip = parse_address(ip.trim_start_matches('[').trim_end_matches(']')).ok()?;

    let Ok(port @ 1..) = port.parse::<u16>() else {
        let why = format!("the port {port:?} is not allowed; expected 1 to 65535");
        return Some(Err(Failure::Usage(escape::line(why))));
    };
    Some(Ok(SocketAddr::new(ip, port)))
}

pub async fn fetch_and_print(
    arguments: &ClientArguments,
    source: SocketAddr,
) -> Result<(), Failure> {
    let request = v1::ExplainPortRequest {
        address: source.ip().to_string(),
        port: source.port().into(),
    };
    let answer = arguments.client().await?.explain_port(request).await?;
    if answer.kind.is_empty() {
        return Err(Failure::Refused(answer.text));
    }
    if !arguments.is_table_output() {
        return output::print_value(arguments.output, &Json::from_message(&answer));
    }

    let mut text = list_facts(&answer.text);
    if !answer.pods.is_empty() {
        let mut table = Table::new(&["POD", "NODE", "ROLE", "UID"]);
        for pod in answer.pods {
            table.push(vec![pod.name, pod.node, pod.role, pod.uid]);
        }
        text = format!("{text}\n{table}");
    }
    output::print_view(text)
}

#[test]
fn an_ip_with_a_port_is_told_from_an_ip_and_a_name() {
    let parse = |text| Some(parse_source(text)?.map(|it| it.to_string()).ok());

    for text in ["192.0.2.1:53", "[2001:db8::1]:53"] {
        assert_eq!(parse(text), Some(Some(text.to_owned())));
    }
    for text in ["192.0.2.1:0", "192.0.2.1:65536", "192.0.2.1:", "[::1]:dns"] {
        assert_eq!(parse(text), Some(None), "{text}");
    }
    for text in ["192.0.2.1", "2001:db8::1:53", "cilium:web", "db/db-0"] {
        assert_eq!(parse(text), None, "{text}");
    }
}
