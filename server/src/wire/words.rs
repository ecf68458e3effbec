//! Formats addresses, numbers and times.

use std::net::IpAddr;

use holdfast_api::v1;
use holdfast_k8s_translate::duration;
use holdfast_statemachine::attachment::AttachmentId;
use holdfast_statemachine::command::{ObjectId, Retention};
use holdfast_statemachine::row::PodRef;
use holdfast_statemachine::{Millis, Range, address};

use super::message::Wire;

/// The largest count that every reader of JSON holds exactly. An IPv6 pool may have more addresses.
pub const COUNT_MAX: u64 = (1 << 53) - 1;

/// A run of `count` addresses.
pub fn run(first: IpAddr, count: u32) -> String {
    let last = address::offset(first, u128::from(count.max(1) - 1));
    last.and_then(|last| Range::new(first, last)).map_or_else(|| first.to_string(), Range::brief)
}

/// A count of addresses, cut to what every reader of JSON holds exactly.
pub fn count(addresses: u128) -> u64 {
    u64::try_from(addresses).unwrap_or(COUNT_MAX).min(COUNT_MAX)
}

/// `2026-11-30T08:00:00.123Z`.
pub fn time(at: Millis) -> String {
    holdfast_api::timestamp(at)
}

/// A rule as the annotations of a StatefulSet write it: `retain`, `release`, `7d`.
pub fn retention(rule: Retention) -> String {
    match rule {
        Retention::Retain => "retain".to_owned(),
        Retention::Release => "release".to_owned(),
        Retention::After(millis) => duration::format(millis),
    }
}

/// `1 address`, `2 addresses`.
pub fn counted(count: impl Into<u128>, one: &str, more: &str) -> String {
    let count = count.into();
    format!("{count} {}", if count == 1 { one } else { more })
}

/// What a bridge does: `working` if all of its lanes do the same, or else `placement working, addresses listing`.
pub fn phases(phase: &str, lanes: &[v1::LaneStatus]) -> String {
    if lanes.iter().all(|lane| lane.phase == phase) {
        return phase.to_owned();
    }
    lanes.iter().map(|lane| format!("{} {}", lane.name, lane.phase)).collect::<Vec<_>>().join(", ")
}

/// An object's kind, and its name as `name` or `namespace/name`.
pub fn kind_and_name(object: &ObjectId) -> (String, String) {
    let v1::Reference { kind, namespace, name, .. } = object.to_message();
    (kind, if namespace.is_empty() { name } else { format!("{namespace}/{name}") })
}

/// The beginning of a container's id, as `crictl pods` shows it.
pub fn short_id(container: &str) -> String {
    format!("{container:.13}")
}

/// `Pod shop/kafka-0 on Node a (eth0 of container 0123456789abc)`.
pub fn interface_of(pod: &PodRef, id: &AttachmentId) -> String {
    let AttachmentId { node, container, interface } = id;
    format!("Pod {}/{} on Node {node} ({interface} of container {})", pod.namespace, pod.name, short_id(container))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lanes_are_named_while_they_do_different_things() {
        let lane = |name: &str, phase: &str| v1::LaneStatus { name: name.to_owned(), phase: phase.to_owned() };
        let lanes = [lane("placement", "working"), lane("addresses", "listing")];
        assert_eq!(phases("listing", &lanes), "placement working, addresses listing");
        assert_eq!(phases("listing", &lanes[1..]), "listing");
        assert_eq!(phases("checking", &[]), "checking");
    }

    #[test]
    fn a_run_is_shown_as_its_range() {
        assert_eq!(run("10.0.0.1".parse().expect("an address"), 3), "10.0.0.1-3");
        assert_eq!(run("10.0.0.1".parse().expect("an address"), 1), "10.0.0.1");
    }

    #[test]
    fn a_count_is_exact_or_the_largest_exact_one() {
        assert_eq!([0, 7, 1 << 53, u128::MAX].map(count), [0, 7, COUNT_MAX, COUNT_MAX]);
    }

    #[test]
    fn a_rule_reads_as_its_annotation() {
        let shown = [Retention::Retain, Retention::Release, Retention::After(604_800_000)].map(retention);
        assert_eq!(shown, ["retain", "release", "7d"]);
    }
}
