//! Converts between the agents' protobuf messages and the ledger's types.

use holdfast_api::v1;
use holdfast_k8s_objects::static_pod::runtime_uid;
use holdfast_k8s_translate::annotations::{NAME_ALLOWED, is_object_name};
use holdfast_statemachine::Name;
use holdfast_statemachine::attachment::{
    Attach, AttachmentId, AttachmentRow, InterfaceAddress, PutAgent,
};
use holdfast_statemachine::command::Labels;
use holdfast_statemachine::row::PodRef;

use crate::wire::{Invalid, Within, address, name, name_or_empty, required};

/// Limits on the number and length of a Node's problems, which end up in Events and on terminals.
const PROBLEMS_MAX: usize = 8;
const PROBLEM_CHARS_MAX: usize = 512;

/// Validates an object name, which may become part of an API request's path.
fn parse_object_name(field: &str, text: &str) -> Result<Name, Invalid> {
    if is_object_name(text) {
        Ok(text.into())
    } else {
        Err(Invalid::new(field, text, NAME_ALLOWED))
    }
}

pub fn parse_agent_id(agent: Option<&v1::AgentId>) -> Result<PutAgent, Invalid> {
    let v1::AgentId {
        node,
        machine,
        boot,
        ..
    } = required("agent", agent)?;
    let node = parse_object_name("agent.node", node)?;
    Ok(PutAgent {
        node,
        machine: name("agent.machine", machine.clone())?,
        boot: name("agent.boot", boot.clone())?,
    })
}

/// Whether an agent is of an earlier release than this replica.
pub fn is_outdated(agent: &v1::AgentId) -> bool {
    let parse = |version: &str| -> Vec<u64> {
        let numbers = version.split(['.', '-', '+']).take(3);
        numbers.map_while(|number| number.parse().ok()).collect()
    };
    parse(&agent.version) < parse(env!("CARGO_PKG_VERSION"))
}

pub fn sanitize_problems(request: &v1::HeartbeatRequest) -> Vec<String> {
    request
        .problems
        .iter()
        .take(PROBLEMS_MAX)
        .map(|text| sanitize_problem(text))
        .collect()
}

pub fn sanitize_problem(text: &str) -> String {
    text.chars()
        .filter(|character| !character.is_control())
        .take(PROBLEM_CHARS_MAX)
        .collect()
}

pub fn parse_attachment_id(agent: &PutAgent, id: &v1::SandboxId) -> Result<AttachmentId, Invalid> {
    let container = name("container", id.container.clone())?;
    let interface = name("interface", id.interface.clone())?;
    Ok(AttachmentId {
        node: agent.node.clone(),
        container,
        interface,
    })
}

/// The Pod's UID in the result is the one that the container runtime knows, or empty.
pub fn parse_attach_request(
    agent: &PutAgent,
    request: &v1::AttachRequest,
) -> Result<Attach, Invalid> {
    let sandbox = required("sandbox", request.sandbox.as_ref())?;
    Ok(Attach {
        id: parse_attachment_id(agent, required("sandbox.id", sandbox.id.as_ref())?)
            .within("sandbox.id")?,
        boot: agent.boot.clone(),
        pod: PodRef {
            namespace: parse_object_name("sandbox.pod_namespace", &sandbox.pod_namespace)?,
            name: parse_object_name("sandbox.pod_name", &sandbox.pod_name)?,
            uid: name_or_empty(sandbox.pod_uid.clone()).within("sandbox.pod_uid")?,
            container_id: None,
            interface: None,
        },
        network: name("sandbox.network", sandbox.network.clone())?,
        sandbox: name_or_empty(sandbox.netns.clone()).within("sandbox.netns")?,
        pools: request
            .pools
            .iter()
            .map(|pool| parse_object_name("pools", pool))
            .collect::<Result<_, _>>()?,
        addresses: request
            .addresses
            .iter()
            .map(|text| address("addresses", text))
            .collect::<Result<_, _>>()?,
        namespace_labels: Labels::new(),
    })
}

pub fn encode_addresses(row: &AttachmentRow) -> Vec<v1::InterfaceAddress> {
    let message = |InterfaceAddress {
                       address,
                       prefix_length,
                       gateway,
                   }: &InterfaceAddress| v1::InterfaceAddress {
        address: format!("{address}/{prefix_length}"),
        gateway: gateway.to_string(),
    };
    row.addresses.iter().map(message).collect()
}

pub fn encode_attachment(
    (id, row): (&AttachmentId, &AttachmentRow),
) -> v1::heartbeat_response::Recorded {
    let sandbox = v1::Sandbox {
        id: Some(v1::SandboxId {
            container: id.container.to_string(),
            interface: id.interface.to_string(),
        }),
        network: row.network.to_string(),
        pod_namespace: row.pod.namespace.to_string(),
        pod_name: row.pod.name.to_string(),
        pod_uid: runtime_uid(&row.pod.uid).to_owned(),
        netns: row.sandbox.to_string(),
    };
    v1::heartbeat_response::Recorded {
        sandbox: Some(sandbox),
        boot: row.boot.to_string(),
        addresses: encode_addresses(row),
    }
}

#[test]
fn problems_are_bounded_and_printable() {
    let request = v1::HeartbeatRequest {
        problems: vec!["\u{1b}ä\n".repeat(600); 9],
        ..Default::default()
    };
    assert_eq!(
        sanitize_problems(&request),
        vec!["ä".repeat(PROBLEM_CHARS_MAX); PROBLEMS_MAX]
    );
}

#[test]
fn only_an_earlier_release_is_outdated() {
    for (version, expected) in [
        ("", true),
        ("0.7.9", true),
        (env!("CARGO_PKG_VERSION"), false),
        ("0.100.0", false),
        ("100.0.0-rc.1", false),
    ] {
        let agent = v1::AgentId {
            version: version.to_owned(),
            ..v1::AgentId::default()
        };
        assert_eq!(is_outdated(&agent), expected, "{version}");
    }
}
