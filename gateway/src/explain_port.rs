//! Names the Pod behind a source port, which is all that a firewall's log has.

use std::net::{IpAddr, SocketAddr};

use holdfast_api::ports::{SHARED_BLOCK, SourcePorts, is_in_block};
use holdfast_api::v1::ExplainPortResponse;
use holdfast_api::v1::explain_port_response::Pod;

use crate::certificates::Member;
use crate::floating_map::Target;
use crate::routes::Routes;

const PODS_MAX: usize = 1_000;

/// How a Pod comes to use a port, the likeliest first.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Role {
    Owner,
    Spare,
    Earlier,
    Candidate,
}

impl Role {
    fn find(member: &Member, port: u16, is_shared: bool) -> Option<Role> {
        if !is_shared && is_in_block(port, member.block) {
            Some(Role::Owner)
        } else if member.granted != member.block && is_in_block(port, member.granted) {
            Some(Role::Spare)
        } else if is_shared {
            Some(Role::Candidate)
        } else {
            is_in_block(port, member.first_block).then_some(Role::Earlier)
        }
    }

    fn name(self) -> String {
        let name = match self {
            Role::Owner => "owner",
            Role::Spare => "spare",
            Role::Earlier => "earlier",
            Role::Candidate => "candidate",
        };
        name.to_owned()
    }
}

pub fn describe_unknown_ip(source: SocketAddr) -> ExplainPortResponse {
    ExplainPortResponse {
        text: format!(
            "{} is neither an egress IP nor a Pod's floating IP",
            source.ip()
        ),
        ..ExplainPortResponse::default()
    }
}

pub fn describe_floating_ip(
    address: IpAddr,
    namespace: &str,
    pod: &str,
    target: Option<&Target>,
) -> ExplainPortResponse {
    let name = format!("{namespace}/{pod}");
    let owner = Pod {
        name: name.clone(),
        uid: target.map_or_default(|target| target.uid.to_string()),
        node: target.map_or_default(|target| target.node.to_string()),
        role: Role::Owner.name(),
    };

    ExplainPortResponse {
        kind: "floating".to_owned(),
        text: format!("{address} is the floating IP of Pod {name}, which has all its ports"),
        pods: vec![owner],
    }
}

pub fn describe_egress_port(source: SocketAddr, routes: &Routes) -> ExplainPortResponse {
    let (address, port) = (source.ip(), source.port());
    let keeps_ports = routes.certificates().keeps_ports(address);
    let is_shared = keeps_ports || is_in_block(port, SHARED_BLOCK);

    let members = routes.certificates().list_members(address);
    let mut users: Vec<_> = members
        .filter_map(|(pod_ip, member)| {
            Some((Role::find(member, port, is_shared)?, member, *pod_ip))
        })
        .collect();
    users.sort_by_key(|&(role, member, _)| (role, &member.pod.name));

    let owner = users.first().filter(|(role, ..)| *role == Role::Owner);
    let (kind, mut text) = if let Some((_, member, _)) = owner {
        let name = member.pod.name.as_deref().unwrap_or(&member.pod.uid);
        let ports = SourcePorts::of(member.block).map(|it| it.to_string());
        let ports = ports.unwrap_or_default();
        (
            "block",
            format!("belongs to Pod {name}, whose block is {ports}"),
        )
    } else if keeps_ports {
        (
            "shared",
            format!(
                "is shared, because the Pods keep their own ports; candidates: {}",
                users.len()
            ),
        )
    } else if is_shared {
        (
            "shared",
            format!(
                "is shared by all Pods of that IP; candidates: {}",
                users.len()
            ),
        )
    } else {
        (
            "unassigned",
            "is in no Pod's block now; the leader's log has its earlier owners".to_owned(),
        )
    };

    if let Some((_, member, _)) = users.iter().find(|(role, ..)| *role == Role::Spare) {
        let name = member.pod.name.as_deref().unwrap_or(&member.pod.uid);
        text = format!("{text}; for UDP, it is Pod {name}'s");
    }

    let pods = users
        .into_iter()
        .take(PODS_MAX)
        .map(|(role, member, pod_ip)| Pod {
            name: member.pod.name.clone().unwrap_or_default(),
            uid: member.pod.uid.to_string(),
            node: routes.build_route(pod_ip).unwrap_or_default().node,
            role: role.name(),
        });
    ExplainPortResponse {
        kind: kind.to_owned(),
        text: format!("port {port} of {address} {text}"),
        pods: pods.collect(),
    }
}
