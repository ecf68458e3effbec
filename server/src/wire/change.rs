//! Converts ledger changes to protobuf messages and human-readable text.

use std::collections::BTreeSet;
use std::net::IpAddr;

use holdfast_api::v1;
use holdfast_statemachine::address_user::AddressUser;
use holdfast_statemachine::adopt::Conflict;
use holdfast_statemachine::attachment::AttachmentId;
use holdfast_statemachine::change::MoveReason;
use holdfast_statemachine::command::{ObjectId, ReservationId};
use holdfast_statemachine::floating::FloatingPlacement;
use holdfast_statemachine::row::{Holder, PodRef};
use holdfast_statemachine::session::{Liveness, Session};
use holdfast_statemachine::{Cause, Change, Event, Millis, Name, PoolId, Waiting};

use super::answer::{holder, waiting};
use super::words::{counted, interface_of, kind_and_name, time};

/// Converts a change to its message.
pub fn message(change: &Change) -> v1::Change {
    let mut message = v1::Change {
        revision: change.revision,
        index: change.index,
        at: time(change.at),
        text: describe_event(&change.event),
        cause: cause(&change.cause),
        ..v1::Change::default()
    };
    message.event = fill_event(&mut message, &change.event).to_owned();
    message
}

/// Formats the cause of a change: `PutEgress payments by manifests:dev`.
pub fn cause(cause: &Cause) -> String {
    match cause {
        Cause::Command {
            name,
            object,
            source,
        } if object.is_empty() => format!("{name} by {source}"),
        Cause::Command {
            name,
            object,
            source,
        } => format!("{name} {object} by {source}"),
        Cause::Deadline => "a deadline expired".to_owned(),
    }
}

fn set_object(of: &mut v1::Change, (kind, name): (impl Into<String>, impl ToString)) {
    of.kind = Some(kind.into());
    of.name = Some(name.to_string());
}

fn set_address(
    of: &mut v1::Change,
    address: IpAddr,
    pool: Option<&PoolId>,
    held_by: Option<&Holder>,
) {
    of.address = Some(address.to_string());
    of.pool = pool.map(ToString::to_string);
    of.holder = held_by.map(holder);
}

/// Sets the Node of a change, and returns `event`.
fn fill_node_event(it: &mut v1::Change, node: &str, event: &'static str) -> &'static str {
    set_object(it, ("Node", node));
    event
}

fn fill_holder_event(
    it: &mut v1::Change,
    address: IpAddr,
    pool: &PoolId,
    holder: &Holder,
    event: &'static str,
) -> &'static str {
    set_address(it, address, Some(pool), Some(holder));
    event
}

fn set_attachment(it: &mut v1::Change, id: &AttachmentId, had: Option<(IpAddr, &PodRef)>) {
    it.container = Some(holdfast_api::sandbox::container_id(&id.container).to_owned());
    it.interface = Some(id.interface.to_string());
    if let Some((address, pod)) = had {
        set_object(it, ("Pod", format!("{}/{}", pod.namespace, pod.name)));
        set_address(it, address, None, None);
    }
}

fn fill_attached_event(
    it: &mut v1::Change,
    id: &AttachmentId,
    address: IpAddr,
    pod: &PodRef,
) -> &'static str {
    set_attachment(it, id, Some((address, pod)));
    it.to = Some(id.node.to_string());
    "Attached"
}

fn fill_detached_event(
    it: &mut v1::Change,
    id: &AttachmentId,
    had: Option<&(IpAddr, PodRef)>,
) -> &'static str {
    set_attachment(it, id, had.map(|(address, pod)| (*address, pod)));
    it.from = Some(id.node.to_string());
    "Detached"
}

/// Sets the Pod and the IP of a change, and returns the Node.
fn set_floating_ip(it: &mut v1::Change, placement: &FloatingPlacement) -> String {
    let FloatingPlacement { address, pod, node } = placement;
    set_object(it, ("Pod", format!("{}/{}", pod.namespace, pod.name)));
    set_address(it, *address, None, None);
    node.to_string()
}

fn fill_ordinal_event(
    it: &mut v1::Change,
    (id, ordinal): (&ReservationId, u32),
    pod: &PodRef,
    event: &'static str,
) -> &'static str {
    set_object(it, ("StatefulSet", id));
    it.item = Some(ordinal);
    it.to = Some(format!("{}/{}", pod.namespace, pod.name));
    event
}

fn fill_decline_event(
    it: &mut v1::Change,
    address: IpAddr,
    pod: &PodRef,
    node: &Name,
    mac: &Name,
) -> &'static str {
    set_object(it, ("Pod", format!("{}/{}", pod.namespace, pod.name)));
    set_address(it, address, None, None);
    it.from = Some(node.to_string());
    it.why = Some(mac.to_string());
    "Declined"
}

/// Sets the fields of an event, and returns its name.
#[expect(clippy::too_many_lines, reason = "one arm for each event")]
fn fill_event(it: &mut v1::Change, event: &Event) -> &'static str {
    match event {
        Event::Put(object) => {
            set_object(it, kind_and_name(object));
            "Put"
        }
        Event::Deleted(object) => {
            set_object(it, kind_and_name(object));
            "Deleted"
        }
        Event::Waits {
            object,
            item,
            waiting: reasons,
        } => {
            set_object(it, kind_and_name(object));
            it.item = *item;
            it.waiting = reasons.iter().map(waiting).collect();
            "Waits"
        }
        Event::Met { object, item } => {
            set_object(it, kind_and_name(object));
            it.item = *item;
            "Met"
        }
        Event::Granted {
            address,
            pool,
            holder,
        } => fill_holder_event(it, *address, pool, holder, "Granted"),
        Event::Released {
            address,
            pool,
            holder,
            ..
        } => fill_holder_event(it, *address, pool, holder, "Released"),
        Event::Transferred {
            address,
            pool,
            from,
            to,
        } => {
            set_address(it, *address, Some(pool), Some(to));
            it.from = Some(from.to_string());
            "Transferred"
        }
        Event::Bound { id, ordinal, pod } => fill_ordinal_event(it, (id, *ordinal), pod, "Bound"),
        Event::Unbound { id, ordinal, pod } => {
            fill_ordinal_event(it, (id, *ordinal), pod, "Unbound")
        }
        Event::Running {
            id, ordinal, pod, ..
        } => fill_ordinal_event(it, (id, *ordinal), pod, "Running"),
        Event::Retained { id, ordinal, .. } => {
            set_object(it, ("StatefulSet", id));
            it.item = Some(*ordinal);
            "Retained"
        }
        Event::Cooled { address } => {
            set_address(it, *address, None, None);
            "Cooled"
        }
        Event::PodLost { address, pod, node } => {
            set_object(it, ("Pod", format!("{}/{}", pod.namespace, pod.name)));
            set_address(it, *address, None, None);
            it.from = node.as_ref().map(ToString::to_string);
            "PodLost"
        }
        Event::PodsEnded { address, .. } => {
            set_address(it, *address, None, None);
            "PodsEnded"
        }
        Event::Placed {
            address,
            egress,
            from,
            to,
            why,
        } => {
            set_object(it, ("Egress", egress));
            set_address(it, *address, None, None);
            it.from = from.as_ref().map(ToString::to_string);
            it.to = Some(to.to_string());
            it.why = Some(format!("{why:?}"));
            "Placed"
        }
        Event::Unplaced {
            address,
            egress,
            from,
            why,
        } => {
            set_object(it, ("Egress", egress));
            set_address(it, *address, None, None);
            it.from = Some(from.to_string());
            it.why = Some(format!("{why:?}"));
            "Unplaced"
        }
        Event::Pinned {
            address, egress, ..
        } => {
            set_object(it, ("Egress", egress));
            set_address(it, *address, None, None);
            "Pinned"
        }
        Event::Drained { node, .. } => fill_node_event(it, node, "Drained"),
        Event::Fenced { node } => fill_node_event(it, node, "Fenced"),
        Event::AgentAccepted { node, .. } => fill_node_event(it, node, "AgentAccepted"),
        Event::AgentRemoved { node } => fill_node_event(it, node, "AgentRemoved"),
        Event::SessionBegun { node, .. } => fill_node_event(it, node, "SessionBegun"),
        Event::SessionChanged { node, .. } => fill_node_event(it, node, "SessionChanged"),
        Event::SessionEnded { node } => fill_node_event(it, node, "SessionEnded"),
        Event::Excluded { node, .. } => fill_node_event(it, node, "Excluded"),
        Event::FloatingPlaced(placement) => {
            it.to = Some(set_floating_ip(it, placement));
            "FloatingPlaced"
        }
        Event::FloatingUnplaced(placement) => {
            it.from = Some(set_floating_ip(it, placement));
            "FloatingUnplaced"
        }
        Event::Attached { address, id, pod } => fill_attached_event(it, id, *address, pod),
        Event::Detached { id, had } => fill_detached_event(it, id, had.as_ref()),
        Event::Retired { pool, .. } => {
            it.pool = Some(pool.to_string());
            "Retired"
        }
        Event::Conflict(Conflict {
            address,
            pool,
            claimed_by,
            why,
        }) => {
            set_address(it, *address, Some(pool), Some(claimed_by));
            it.why = Some(why.code().to_owned());
            "Conflict"
        }
        Event::Declined {
            address,
            pod,
            node,
            mac,
            ..
        } => fill_decline_event(it, *address, pod, node, mac),
        Event::SetAside {
            address,
            pool,
            owner,
            ..
        } => fill_holder_event(it, *address, pool, owner, "SetAside"),
        Event::Withheld { user, .. } => {
            set_object(it, (user.kind.name(), user.qualified_name()));
            "Withheld"
        }
        Event::Settings => "Settings",
        Event::Liveness(_) => "Liveness",
        Event::Witnesses { .. } => "Witnesses",
        Event::AdoptionBegun { .. } => "AdoptionBegun",
        Event::AdoptionEnded { .. } => "AdoptionEnded",
        Event::Rules { .. } => "Rules",
    }
}

fn describe_move_reason(reason: MoveReason) -> &'static str {
    match reason {
        MoveReason::Homeless => "it was unassigned",
        MoveReason::NodeNotReady => "its Node is not ready",
        MoveReason::NoAgent => "its Node's agent has no active session",
        MoveReason::NodeGone => "its Node is gone",
        MoveReason::NodeMismatch => "its Node no longer matches the pool",
        MoveReason::OverCapacity => "its Node is over capacity",
        MoveReason::NodeDrained => "its Node is drained",
        MoveReason::NodeExcluded => "its Node is excluded from the pool",
        MoveReason::Pin => "pinned",
        MoveReason::Rebalance => "rebalanced",
        MoveReason::Recomputed => "recomputed",
        MoveReason::AddressGone => "the Egress no longer has the address",
    }
}

fn describe_witnesses(nodes: &[Name]) -> String {
    if nodes.is_empty() {
        return "no Node is a witness".to_owned();
    }
    format!("the witnesses are {}", nodes.join(", "))
}

fn describe_exclusion(node: &Name, pools: &BTreeSet<Name>) -> String {
    if pools.is_empty() {
        return format!("Node {node} is no longer excluded from any ExternalIPPool");
    }
    let pools: Vec<&str> = pools.iter().map(Name::as_str).collect();
    format!(
        "Node {node} is excluded from ExternalIPPool {}",
        pools.join(", ")
    )
}

fn describe_named_addresses(user: &AddressUser, addresses: &[IpAddr]) -> String {
    if addresses.is_empty() {
        return format!("{user} no longer names any address");
    }

    let addresses: Vec<String> = addresses.iter().map(ToString::to_string).collect();
    format!(
        "{user} names {}, which no other owner is allocated",
        addresses.join(", ")
    )
}

#[expect(clippy::too_many_lines, reason = "one arm for each event")]
fn describe_event(event: &Event) -> String {
    match event {
        Event::Put(object) => format!("{} applied", format_object(object, None)),
        Event::Deleted(object) => format!("{} deleted", format_object(object, None)),
        Event::Waits {
            object,
            item,
            waiting,
        } => {
            let reasons: Vec<String> = waiting.iter().map(Waiting::to_string).collect();
            format!(
                "{} is waiting: {}",
                format_object(object, *item),
                reasons.join("; ")
            )
        }
        Event::Met { object, item } => {
            format!("{} is no longer waiting", format_object(object, *item))
        }
        Event::Granted {
            address,
            pool,
            holder,
        } => format!("{address} in {pool} allocated to {holder}"),
        Event::Transferred {
            address,
            pool,
            from,
            to,
        } => describe_transfer(*address, pool, from, to),
        Event::Released {
            address,
            pool,
            holder,
            cooling_until,
        } => {
            format!(
                "{address} in {pool} released by {holder}{}",
                format_cool_down(*cooling_until)
            )
        }
        Event::Bound { id, ordinal, pod } => {
            format!(
                "Pod {}/{} bound to StatefulSet {id} ordinal {ordinal}",
                pod.namespace, pod.name
            )
        }
        Event::Unbound { id, ordinal, pod } => {
            format!(
                "Pod {}/{} unbound from StatefulSet {id} ordinal {ordinal}",
                pod.namespace, pod.name
            )
        }
        Event::Retained {
            id,
            ordinal,
            until: Some(until),
        } => {
            format!(
                "StatefulSet {id} ordinal {ordinal} retained until {}",
                time(*until)
            )
        }
        Event::Retained {
            id,
            ordinal,
            until: None,
        } => {
            format!("StatefulSet {id} ordinal {ordinal} no longer retained")
        }
        Event::Cooled { address } => format!("{address} is no longer set aside"),
        Event::PodLost { address, pod, node } => {
            let node = node
                .as_ref()
                .map_or("an unknown Node".to_owned(), |node| format!("Node {node}"));
            format!(
                "{address} may still be in use by deleted Pod {}/{} on {node}",
                pod.namespace, pod.name
            )
        }
        Event::PodsEnded {
            address,
            cooling_until,
        } => {
            format!(
                "{address} is no longer in use by deleted Pods{}",
                format_cool_down(*cooling_until)
            )
        }
        Event::Placed {
            address,
            egress,
            from: None,
            to,
            why: reason,
        } => {
            format!(
                "Egress {egress}: {address} assigned to Node {to}: {}",
                describe_move_reason(*reason)
            )
        }
        Event::Placed {
            address,
            egress,
            from: Some(from),
            to,
            why: reason,
        } => {
            format!(
                "Egress {egress}: {address} moved from Node {from} to Node {to}: {}",
                describe_move_reason(*reason)
            )
        }
        Event::Unplaced {
            address,
            egress,
            from,
            why: reason,
        } => {
            format!(
                "Egress {egress}: {address} unassigned from Node {from}: {}",
                describe_move_reason(*reason)
            )
        }
        Event::Pinned {
            address,
            egress,
            pinned,
        } => {
            format!(
                "Egress {egress}: {address} {}",
                if *pinned { "pinned" } else { "unpinned" }
            )
        }
        Event::Fenced { node } => format!("Node {node} fenced: its Pods count as stopped"),
        Event::AgentAccepted { node, .. } => format!("agent registered for Node {node}"),
        Event::AgentRemoved { node } => format!("agent unregistered from Node {node}"),
        Event::SessionBegun { node, session } => {
            format!(
                "the session of Node {node} began: {}",
                describe_session(session)
            )
        }
        Event::SessionChanged { node, session } => {
            format!(
                "the session of Node {node} changed: {}",
                describe_session(session)
            )
        }
        Event::SessionEnded { node } => format!("the session of Node {node} ended"),
        Event::Witnesses { nodes } => describe_witnesses(nodes),
        Event::Excluded { node, pools } => describe_exclusion(node, pools),
        Event::Liveness(Liveness::Kubelet) => "a Node is now live if it is ready".to_owned(),
        Event::Liveness(Liveness::Session) => {
            "a Node is now live if it has an active session".to_owned()
        }
        Event::Liveness(Liveness::Both) => {
            "a Node is now live if it is ready and has an active session".to_owned()
        }
        Event::Attached { address, id, pod } => {
            format!("{address} attached to {}", interface_of(pod, id))
        }
        Event::Detached {
            id,
            had: Some((address, pod)),
        } => {
            format!("{address} detached from {}", interface_of(pod, id))
        }
        Event::Detached { id, had: None } => format!("{id} deleted: it had no address"),
        Event::Drained {
            node,
            drained: true,
        } => format!("Node {node} drained"),
        Event::Drained {
            node,
            drained: false,
        } => format!("Node {node} no longer drained"),
        Event::Retired { pool, held: 0 } => {
            format!("retired {pool} has no allocated addresses left")
        }
        Event::Retired { pool, held } => {
            format!(
                "{pool} retired, {} still allocated",
                counted(*held, "address", "addresses")
            )
        }
        Event::Running { pod, addresses, .. } => {
            let addresses: Vec<String> = addresses.iter().map(ToString::to_string).collect();
            format!(
                "Pod {}/{} runs with {}",
                pod.namespace,
                pod.name,
                addresses.join(", ")
            )
        }
        Event::Declined {
            address,
            pod,
            mac,
            cooling_until,
            ..
        } => {
            format!(
                "{address} declined by Pod {}/{}: host {mac} has it{}",
                pod.namespace,
                pod.name,
                format_cool_down(*cooling_until)
            )
        }
        Event::SetAside {
            address,
            pool,
            owner,
            until,
            ..
        } => {
            format!(
                "{address} in {pool} set aside for {owner} until {}",
                time(*until)
            )
        }
        Event::FloatingPlaced(FloatingPlacement { address, pod, node }) => format!(
            "Pod {}/{}: floating IP {address} assigned to Node {node}",
            pod.namespace, pod.name
        ),
        Event::FloatingUnplaced(FloatingPlacement { address, pod, node }) => format!(
            "Pod {}/{}: floating IP {address} removed from Node {node}",
            pod.namespace, pod.name
        ),
        Event::Withheld { user, addresses } => describe_named_addresses(user, addresses),
        Event::Settings => "settings changed".to_owned(),
        Event::AdoptionBegun { mode } => {
            format!("import of existing allocations from Kubernetes began, in {mode} mode")
        }
        Event::Conflict(conflict) => format!("conflict: {conflict}"),
        Event::AdoptionEnded { conflicts } => {
            format!(
                "import of existing allocations from Kubernetes ended, with {}",
                counted(*conflicts, "conflict", "conflicts")
            )
        }
        Event::Rules { from, to } => format!("cluster version raised from {from} to {to}"),
    }
}

fn describe_session(session: &Session) -> String {
    format!(
        "{}, with a lease of {} ms",
        session.state.name(),
        session.lease
    )
}

fn format_cool_down(until: Option<Millis>) -> String {
    until.map_or_default(|until| format!(", set aside until {}", time(until)))
}

/// The holder may be the same, with a new UID, pool, or role of the address.
fn describe_transfer(address: IpAddr, pool: &PoolId, from: &Holder, to: &Holder) -> String {
    match (from, to) {
        (
            Holder::Ordinal { former, .. },
            Holder::Ordinal {
                former: is_former, ..
            },
        ) if from.to_string() == to.to_string() && former != is_former => {
            if *is_former {
                format!(
                    "{address} of {to} is superseded, and stays allocated while a Pod may use it"
                )
            } else {
                format!("{address} is the current address of {to} again")
            }
        }
        (Holder::Named { uid, .. }, Holder::Named { uid: now, .. })
            if from.to_string() == to.to_string() && uid != now =>
        {
            format!("{address} passed to a new {to} with UID {now:?}")
        }
        (Holder::Pod { pod, .. }, Holder::Pod { pod: now, .. })
            if from.to_string() == to.to_string() && pod.uid != now.uid =>
        {
            format!("{address} passed to a new {to} with UID {:?}", now.uid)
        }
        _ if from.to_string() == to.to_string() => {
            format!("{address} of {to} now belongs to {pool}")
        }
        _ => format!("{address} passed from {from} to {to}"),
    }
}

/// Formats an object's kind and name, and an Egress's item number unless it is the first.
fn format_object(object: &ObjectId, item: Option<u32>) -> String {
    let (kind, name) = kind_and_name(object);
    let item = item
        .filter(|item| *item > 0)
        .map(|item| format!(" item {item}"));
    format!("{kind} {name}{}", item.unwrap_or_default())
}

#[cfg(test)]
mod tests {
    use holdfast_statemachine::command::ReservationId;
    use holdfast_statemachine::{PoolKind, Source};

    use super::*;

    #[test]
    fn a_change_has_its_description_and_cause() {
        let event = Event::Placed {
            address: "10.9.0.1".parse().expect("an address"),
            egress: "pay".into(),
            from: Some("a".into()),
            to: "b".into(),
            why: MoveReason::NodeDrained,
        };
        let cause = Cause::Command {
            name: "Drain".into(),
            object: "a".into(),
            source: "api".into(),
        };
        let shown = message(&Change {
            revision: 7,
            index: 3,
            at: 0,
            cause,
            event,
        });
        assert_eq!(
            shown.text,
            "Egress pay: 10.9.0.1 moved from Node a to Node b: its Node is drained"
        );
        assert_eq!(
            (shown.at.as_str(), shown.cause.as_str()),
            ("1970-01-01T00:00:00.000Z", "Drain a by api")
        );
        assert_eq!(
            (
                shown.event.as_str(),
                shown.why.as_deref(),
                shown.to.as_deref()
            ),
            ("Placed", Some("NodeDrained"), Some("b"))
        );
    }

    #[test]
    fn an_attachment_change_names_its_pod_container_and_node() {
        let id = AttachmentId {
            node: "a".into(),
            container: "0123456789abcdef".into(),
            interface: "eth0".into(),
        };
        let pod = PodRef {
            namespace: "db".into(),
            name: "pg-0".into(),
            uid: "u".into(),
            container_id: None,
            interface: None,
        };
        let address = IpAddr::from([10, 0, 0, 7]);
        let show = |event| {
            message(&Change {
                revision: 7,
                index: 3,
                at: 0,
                cause: Cause::Deadline,
                event,
            })
        };
        let begun = show(Event::Attached {
            address,
            id: id.clone(),
            pod: pod.clone(),
        });
        assert_eq!(
            begun.text,
            "10.0.0.7 attached to Pod db/pg-0 on Node a (eth0 of container 0123456789abc)"
        );
        assert_eq!(
            (begun.to.as_deref(), begun.container.as_deref()),
            (Some("a"), Some("0123456789abcdef"))
        );
        let ended = show(Event::Detached {
            id,
            had: Some((address, pod)),
        });
        assert_eq!(
            (ended.from.as_deref(), ended.name.as_deref()),
            (Some("a"), Some("db/pg-0"))
        );
    }

    #[test]
    fn a_transfer_describes_what_changed() {
        let ordinal = |ordinal, former| Holder::Ordinal {
            id: ReservationId::for_stateful_set("db", "pg"),
            ordinal,
            former,
        };
        let named = |name: &str, uid: &str| Holder::Named {
            name: name.into(),
            uid: uid.into(),
            source: Source::Api,
        };
        let pool = PoolId {
            kind: PoolKind::IpPool,
            name: "p".into(),
        };
        for (from, to, expected) in [
            (
                ordinal(0, false),
                ordinal(0, true),
                "of StatefulSet db/pg ordinal 0 is superseded, and stays allocated while a Pod may use it",
            ),
            (
                ordinal(0, true),
                ordinal(0, false),
                "is the current address of StatefulSet db/pg ordinal 0 again",
            ),
            (
                ordinal(0, false),
                ordinal(0, false),
                "of StatefulSet db/pg ordinal 0 now belongs to IPPool p",
            ),
            (
                named("vm", "1"),
                named("vm", "2"),
                "passed to a new vm with UID \"2\"",
            ),
            (
                named("vm", "1"),
                ordinal(3, false),
                "passed from vm to StatefulSet db/pg ordinal 3",
            ),
        ] {
            let event = Event::Transferred {
                address: [10, 0, 0, 7].into(),
                pool: pool.clone(),
                from,
                to,
            };
            assert_eq!(describe_event(&event), format!("10.0.0.7 {expected}"));
        }
    }
}
