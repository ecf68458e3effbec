//! `holdfast explain` for one address: who holds it, or why it is not allocated.

use std::net::IpAddr;

use holdfast_api::v1;
use holdfast_k8s_translate::duration;
use holdfast_statemachine::command::{PutPool, RangeSpec, ReservationId};
use holdfast_statemachine::floating::FloatingIp;
use holdfast_statemachine::ledger::{IpState, SetAsideIp, Strength};
use holdfast_statemachine::outcome::Ineligible;
use holdfast_statemachine::row::{GrantRow, Holder, LostPod};
use holdfast_statemachine::session::Liveness;
use holdfast_statemachine::set_aside::PodIdentity;
use holdfast_statemachine::{Ledger, Mode, Name, PoolId, Range, pool_spec};

use super::lost_pods::is_pod_gone;
use super::views;
use crate::wire::words::{interface_of, time};

/// `text` continues a sentence that begins with the object's kind and name.
pub fn new_explanation(
    kind: &str,
    name: &impl ToString,
    text: impl std::fmt::Display,
) -> v1::Explanation {
    let kind = kind.to_owned();
    let name = name.to_string();
    let text = if kind == "Address" {
        format!("{name} {text}")
    } else {
        format!("{kind} {name} {text}")
    };
    v1::Explanation {
        kind,
        name,
        text,
        ..v1::Explanation::default()
    }
}

/// `has been waiting since revision 7; no pool has enough IPv4 addresses; ...`.
pub fn describe_wait(wait: Option<&v1::Wait>) -> String {
    wait.map_or("is not waiting for anything".to_owned(), |wait| {
        format!(
            "has been waiting since revision {}; {}",
            wait.since_revision, wait.text
        )
    })
}

/// Explains an address, whether it is held or not.
pub fn explain_address(ledger: &Ledger, address: IpAddr) -> v1::Explanation {
    let state = ledger.ip_state(address);
    let mut explanation = match &state {
        IpState::Held { grant, identity } => {
            explain_held_address(ledger, address, grant, identity.as_ref())
        }
        _ => explain_free_address(ledger, address, &state),
    };

    // An address stays reserved after its pool is deleted: R19.11.
    if explanation.addresses.is_empty()
        && ledger.pool_with(address).is_none()
        && let Some(users) = describe_users(ledger, address)
    {
        explanation.text = format!("{}; {users}", explanation.text);
    }
    if explanation.addresses.is_empty() && ledger.pool_with(address).is_none() {
        if let IpState::SetAside(set_aside) = &state
            && set_aside.strength != Strength::WhileInUse
        {
            explanation.text = format!(
                "{}; if {} returns, it is {}",
                explanation.text,
                set_aside.pool,
                describe_set_aside(ledger, address, set_aside)
            );
        }
        if let Some(user) = ledger.users_naming(address).next() {
            explanation.text = format!("{}; {user} names it", explanation.text);
        }
    }

    // The ledger does not allocate static IPs, so an Egress may use one regardless of its state.
    let egresses = ledger.tables().egresses().iter();
    for (name, _) in egresses.filter(|(_, row)| {
        row.items
            .iter()
            .any(|item| item.pool.is_none() && item.asked == Some(address))
    }) {
        explanation.text = format!(
            "{}; Egress {name} uses it as a static egress IP",
            explanation.text
        );
    }
    explanation
}

fn explain_held_address(
    ledger: &Ledger,
    address: IpAddr,
    row: &GrantRow,
    identity: Option<&PodIdentity>,
) -> v1::Explanation {
    let held = views::encode_held_address(ledger, address, row);
    let mut text = format!(
        "in {} is allocated to {}; it has been allocated since {}, revision {}",
        held.pool, row.holder, held.since, held.revision
    );
    if let Some(pod) = &held.pod {
        text = format!("{text}; its Pod is {pod}");
    }
    if let Some(kept) = views::describe_retention_period(ledger, &row.holder) {
        text = format!("{text}; the ordinal is {kept}");
    }
    if let Some(users) = describe_users(ledger, address) {
        text = format!("{text}; {users}");
    }
    if let Some(identity) = identity {
        let retention = duration::format(identity.retention);
        text = format!(
            "{text}; after that Pod, it is set aside for {retention} for a Pod with the identity {}",
            identity.name
        );
    }
    if let Some(why) = ledger.withheld_from(address, &row.holder) {
        text = format!("{text}; it will not be allocated again, because {why}");
    }
    if let Some(pod) = ledger.find_floating_pod(address) {
        text.push_str(&describe_floating_ips(ledger, &pod.node, |ip| {
            ip.address == address
        }));
    }

    let mut nodes = Vec::new();
    if let Holder::Egress { name } = &row.holder
        && let Some(egress) = ledger.tables().egresses().get(name)
        && let Some(position) = egress
            .items
            .iter()
            .position(|item| item.granted() == Some(address))
    {
        let shown = views::encode_egress(ledger, name, egress);
        text = format!(
            "{text}; it {}",
            describe_placement(ledger, &shown.addresses[position])
        );
        nodes = node_eligibility(ledger, address);
    }
    v1::Explanation {
        addresses: vec![held],
        nodes,
        ..new_explanation("Address", &address, text)
    }
}

/// `; floating IP 10.0.0.7 is assigned to Node a`, for each selected one on that Node.
pub fn describe_floating_ips(
    ledger: &Ledger,
    node: &Name,
    is_selected: impl Fn(&FloatingIp<'_>) -> bool,
) -> String {
    let mut clauses = Vec::new();
    for ip in ledger
        .list_floating_ips_on(node)
        .into_iter()
        .filter(is_selected)
    {
        let address = ip.address;
        clauses.push(match ip.obstacle {
            None => format!("; floating IP {address} is assigned to Node {node}"),
            Some(why) => format!("; Node {node} may not host floating IP {address}: {why}"),
        });
    }
    clauses.concat()
}

/// Names the pool that contains the address, has it in a pending spec, has retired it, or excludes
/// it.
fn explain_free_address(ledger: &Ledger, address: IpAddr, state: &IpState) -> v1::Explanation {
    let tables = ledger.tables();
    let has = |ranges: &[Range]| ranges.iter().any(|range| range.contains(address));
    let mode = tables.adoption().map_or(Mode::Standalone, |row| row.mode);
    let in_force = || tables.pools().iter().find(|(_, row)| has(&row.ranges));
    let wanted = || {
        let mut waiting = tables
            .pools()
            .iter()
            .filter(|(_, row)| row.waiting.is_some());
        waiting.find(|(_, row)| {
            pool_spec::usable_in(mode, &row.wanted).is_ok_and(|ranges| has(&ranges))
        })
    };
    let retired = || tables.retired().iter().find(|(_, row)| has(&row.ranges));
    let left_out = || {
        tables
            .pools()
            .iter()
            .find_map(|(id, row)| Some((id, exclusion_reason(&row.wanted, address)?)))
    };

    let (pool, text) = if let Some((pool, _)) = in_force() {
        (pool, describe_free_address(ledger, address, state, pool))
    } else if let Some((pool, _)) = wanted() {
        let wait = views::encode_pool(ledger, pool).and_then(|pool| pool.waiting);
        (
            pool,
            format!(
                "is in no pool yet: it is in the spec of {pool}, which {}",
                describe_wait(wait.as_ref())
            ),
        )
    } else if let Some((pool, _)) = retired() {
        (
            pool,
            format!(
                "is free, but {pool} no longer allocates it, because the pool was deleted or changed"
            ),
        )
    } else if let Some((pool, why)) = left_out() {
        (pool, format!("is excluded from {pool}: {why}"))
    } else {
        return new_explanation("Address", &address, "is in no pool");
    };

    v1::Explanation {
        pools: views::encode_pool(ledger, pool).into_iter().collect(),
        ..new_explanation("Address", &address, text)
    }
}

/// Why a pool never allocates an address that its spec covers: R2.2 to R2.6, R17.3.
fn exclusion_reason(put: &PutPool, address: IpAddr) -> Option<&'static str> {
    if pool_spec::gateway(put) == Some(address) {
        return Some("it is the gateway");
    }
    let network = put.ranges.iter().find_map(|range| match range {
        RangeSpec::Cidr(cidr) => {
            pool_spec::network(cidr).filter(|network| network.contains(address))
        }
        RangeSpec::StartEnd(..) => None,
    })?;
    Some(match address {
        first if first == network.first() => "it is the first address of a CIDR",
        last if last == network.last() => "it is the last address of a CIDR",
        _ => "Antrea allocates only the first 65,536 addresses of a range",
    })
}

/// Describes any restriction on a pool's free address: withheld, in cool-down, or headroom.
fn describe_free_address(
    ledger: &Ledger,
    address: IpAddr,
    state: &IpState,
    pool: &PoolId,
) -> String {
    let last = "it is allocated to others only when no other address is free";

    // An owner gets an exclusive address back even if it is withheld from all others.
    let is_exclusive =
        matches!(state, IpState::SetAside(set_aside) if set_aside.strength.is_exclusive());
    if !is_exclusive && let Some(why) = ledger.withheld(address) {
        return format!("is excluded from {pool}: {why}");
    }

    if let IpState::SetAside(set_aside) = state {
        let wait = describe_set_aside(ledger, address, set_aside);
        return match set_aside.strength {
            Strength::WhileInUse => format!("in {pool} is {wait}"),
            Strength::Strict { .. } => {
                format!("in {pool} is {wait}; `holdfast set-aside release {address}` frees it")
            }
            Strength::Preferred { .. } => format!("in {pool} is free, but {wait}; {last}"),
        };
    }
    if let IpState::Remembered { owner, until } = state {
        return format!(
            "in {pool} is free, and remembered for {owner} until {}; others get it only if the pool cannot serve them as well otherwise",
            time(*until)
        );
    }

    let keeps = |id: &&ReservationId| {
        ledger
            .headroom(id)
            .iter()
            .any(|range| range.contains(address))
    };
    match ledger.naming(pool).find(keeps) {
        Some(id) => format!("in {pool} is free, and is headroom of StatefulSet {id}; {last}"),
        None => format!("in {pool} is free"),
    }
}

/// `set aside for bank until TIME (restore); its owner was missing after a restore`.
fn describe_set_aside(ledger: &Ledger, address: IpAddr, set_aside: &SetAsideIp) -> String {
    let SetAsideIp { owner, reason, .. } = set_aside;
    match set_aside.strength.deadline() {
        Some(until) => format!(
            "set aside for {owner} until {} ({}); {}",
            time(until),
            reason.name(),
            reason.describe()
        ),
        None => format!(
            "set aside for {owner} ({}); {}",
            reason.name(),
            describe_users(ledger, address).unwrap_or_default()
        ),
    }
}

/// Describes the attachments and lost Pods of an address. A released address stays reserved for
/// them: R19.9.
pub fn describe_users(ledger: &Ledger, address: IpAddr) -> Option<String> {
    let attached = ledger.attachments_of(address).map(|(id, row)| {
        let ends = if is_pod_gone(ledger, &row.pod, address) {
            "; that Pod is deleted or finished; the attachment is released when the Node's agent reports that the \
             sandbox is gone, or when the Node is deleted, out of service or fenced"
        } else {
            ""
        };
        format!("it is attached to {} since {}{ends}", interface_of(&row.pod, id), time(row.stamp.at))
    });
    let all: Vec<String> = attached
        .chain(describe_lost_pods(ledger, address))
        .collect();
    (!all.is_empty()).then(|| all.join("; "))
}

/// Describes the deleted Pods that may still be using an address, and until when: R19.6.
fn describe_lost_pods(ledger: &Ledger, address: IpAddr) -> Option<String> {
    let lost_pods = ledger.lost_pods(address);
    if lost_pods.is_empty() {
        return None;
    }

    let describe = |lost: &LostPod| {
        let node = lost
            .node
            .as_ref()
            .map_or("an unknown Node".to_owned(), |node| format!("Node {node}"));
        format!("Pod {} on {node}", views::pod_name(&lost.pod))
    };
    let pods: Vec<String> = lost_pods.iter().map(describe).collect();
    let pods = pods.join(" and ");

    // A deadline of 0 has passed already, and only waits for the next entry.
    let until = ledger.lost_until(address).filter(|until| *until > 0);
    let until = until.map_or_default(|until| format!(", or at {} at the latest", time(until)));
    Some(format!(
        "{pods} may still be using it, although the Pod object is deleted; this lasts until the Node is Ready and has \
         stopped the Pod, or is deleted, out of service or fenced{until}"
    ))
}

/// Describes the Node that an egress IP is assigned to, or why it has none.
pub fn describe_placement(ledger: &Ledger, it: &v1::EgressAddress) -> String {
    // The ledger has only the assignment, which the agents may not have applied yet.
    let (on, hint) = match ledger.liveness() {
        Liveness::Kubelet => ("on", ""),
        Liveness::Session | Liveness::Both => (
            "assigned to",
            "; `holdfast egress list` shows which Node hosts it",
        ),
    };
    match (it.state.as_str(), &it.node) {
        ("Static", _) => format!("is static: Holdfast does not assign it to a Node{hint}"),
        (_, Some(node)) => {
            let pinned = if it.state == "Pinned" { ", pinned" } else { "" };
            let stays = if it.stays {
                format!("; {}", it.why)
            } else {
                String::new()
            };
            format!(
                "is {on} Node {node} since revision {}{pinned}{stays}{hint}",
                it.epoch
            )
        }
        ("Unplaced", None) => format!("has no Node: {}", it.why),
        _ => describe_wait(it.waiting.as_ref()),
    }
}

/// Whether each Node is eligible to host an egress IP, and if not, why.
pub fn node_eligibility(ledger: &Ledger, address: IpAddr) -> Vec<v1::NodeAnswer> {
    let there = ledger
        .tables()
        .placements()
        .get(&address)
        .map(|row| &row.node);
    let nodes = ledger.explain_address(address).unwrap_or_default().nodes;
    let answer = |(node, why): (Name, Option<Ineligible>)| {
        let answer = match (why, there == Some(&node)) {
            (Some(why), true) => format!("{why}, current Node"),
            (Some(why), false) => why.to_string(),
            (None, true) => "current Node".to_owned(),
            // If an unassigned IP has an eligible Node, that Node has no point on the ring of
            // `consistent-hash`.
            (None, false) if there.is_none() => "NotOnRing".to_owned(),
            (None, false) => "eligible".to_owned(),
        };
        v1::NodeAnswer {
            node: node.to_string(),
            answer,
        }
    };
    nodes.into_iter().map(answer).collect()
}
