//! Formats addresses, numbers and times.

use std::net::IpAddr;

use holdfast_api::v1;
use holdfast_k8s_translate::duration;
use holdfast_statemachine::attachment::AttachmentId;
use holdfast_statemachine::command::{ObjectId, Retention};
use holdfast_statemachine::row::PodRef;
use holdfast_statemachine::scheduler::Explanation;
use holdfast_statemachine::{Millis, Range, address};

use super::message::Wire;

/// The largest integer that every JSON parser represents exactly. An IPv6 pool may have more
/// addresses.
pub const COUNT_MAX: u64 = (1 << 53) - 1;

/// Formats `count` consecutive addresses as a range.
pub fn run(first: IpAddr, count: u32) -> String {
    let last = address::offset(first, u128::from(count.max(1) - 1));
    last.and_then(|last| Range::new(first, last))
        .map_or_else(|| first.to_string(), Range::brief)
}

/// Caps a number of addresses at [`COUNT_MAX`].
pub fn count(addresses: u128) -> u64 {
    u64::try_from(addresses).unwrap_or(COUNT_MAX).min(COUNT_MAX)
}

/// Formats a timestamp: `2026-11-30T08:00:00.123Z`.
pub fn time(at: Millis) -> String {
    holdfast_api::timestamp(at)
}

/// Formats a retention rule as in a StatefulSet's annotations: `retain`, `release`, `7d`.
pub fn retention(rule: Retention) -> String {
    match rule {
        Retention::Retain => "retain".to_owned(),
        Retention::Release => "release".to_owned(),
        Retention::After(millis) => duration::format(millis),
    }
}

/// Formats a number with its singular or plural noun: `1 address`, `2 addresses`.
pub fn counted(count: impl Into<u128>, one: &str, more: &str) -> String {
    let count = count.into();
    format!("{count} {}", if count == 1 { one } else { more })
}

/// Formats a bridge's phase: `working` if all its work queues agree, or else
/// `placement working, addresses listing`.
pub fn phases(phase: &str, lanes: &[v1::LaneStatus]) -> String {
    if lanes.iter().all(|lane| lane.phase == phase) {
        return phase.to_owned();
    }
    lanes
        .iter()
        .map(|lane| format!("{} {}", lane.name, lane.phase))
        .collect::<Vec<_>>()
        .join(", ")
}

/// An object's kind, and its name as `name` or `namespace/name`.
pub fn kind_and_name(object: &ObjectId) -> (String, String) {
    if let ObjectId::Reservation(id) = object {
        let (kind, name) = id.owner_kind_and_name();
        return (kind.to_owned(), name);
    }
    let v1::Reference {
        kind,
        namespace,
        name,
        ..
    } = object.to_message();
    (
        kind,
        if namespace.is_empty() {
            name
        } else {
            format!("{namespace}/{name}")
        },
    )
}

/// Abbreviates a container ID, as `crictl pods` does.
pub fn short_id(container: &str) -> String {
    format!("{container:.13}")
}

/// Describes an attachment: `Pod shop/kafka-0 on Node a (eth0 of container 0123456789abc)`.
pub fn interface_of(pod: &PodRef, id: &AttachmentId) -> String {
    let AttachmentId {
        node,
        container,
        interface,
    } = id;
    format!(
        "Pod {}/{} on Node {node} ({interface} of container {})",
        pod.namespace,
        pod.name,
        short_id(container)
    )
}

/// The reasons why a Node cannot host an egress IP, in the order in which they are tested.
pub fn list_ineligible_reasons() -> Vec<&'static str> {
    let counts = holdfast_k8s_status::count_ineligible_nodes(&Explanation::default());
    counts.into_iter().map(|(_, reason)| reason).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn work_queues_are_named_if_their_phases_differ() {
        let lane = |name: &str, phase: &str| v1::LaneStatus {
            name: name.to_owned(),
            phase: phase.to_owned(),
        };
        let lanes = [lane("placement", "working"), lane("addresses", "listing")];
        assert_eq!(
            phases("listing", &lanes),
            "placement working, addresses listing"
        );
        assert_eq!(phases("listing", &lanes[1..]), "listing");
        assert_eq!(phases("checking", &[]), "checking");
    }

    #[test]
    fn consecutive_addresses_are_formatted_as_a_range() {
        assert_eq!(
            run("10.0.0.1".parse().expect("an address"), 3),
            "10.0.0.1-3"
        );
        assert_eq!(run("10.0.0.1".parse().expect("an address"), 1), "10.0.0.1");
    }

    #[test]
    fn a_count_is_capped_at_the_largest_exact_json_integer() {
        assert_eq!(
            [0, 7, 1 << 53, u128::MAX].map(count),
            [0, 7, COUNT_MAX, COUNT_MAX]
        );
    }

    #[test]
    fn a_retention_rule_is_formatted_as_its_annotation() {
        let shown = [
            Retention::Retain,
            Retention::Release,
            Retention::After(604_800_000),
        ]
        .map(retention);
        assert_eq!(shown, ["retain", "release", "7d"]);
    }
}
