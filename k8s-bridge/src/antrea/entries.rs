//! Parses the entries of `IPPool.status.ipAddresses`, the list that Holdfast shares with Antrea.

use std::collections::BTreeSet;
use std::net::IpAddr;

use holdfast_k8s_status::{ListedAddress, listed_items};
use holdfast_statemachine::Name;
use holdfast_statemachine::command::ReservationId;
use serde_json::Value;

/// An ordinal of a StatefulSet.
pub type OrdinalId = (ReservationId, u32);

/// A valid entry.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Entry {
    /// The index in the list.
    pub index: usize,
    pub address: IpAddr,
    /// The ordinal that it is reserved for.
    pub ordinal: Option<OrdinalId>,
    /// The namespace and name of the Pod that uses it.
    pub pod: Option<(Name, Name)>,
    /// A human-readable name of the owner.
    pub owner: Name,
}

/// Returns the valid entries, and an error message for each invalid one.
pub fn parse_entries(status: &Value) -> (Vec<Entry>, Vec<String>) {
    let mut entries: Vec<Entry> = Vec::new();
    let mut addresses = BTreeSet::new();
    let mut bad = Vec::new();
    for (at, item) in listed_items(status).iter().enumerate() {
        match ListedAddress::read(item) {
            Ok(listed) if addresses.insert(listed.address) => entries.push(build_entry(at, listed)),
            Ok(listed) => bad.push(format!("duplicate entry for {}: {item}", listed.address)),
            Err(why) => bad.push(format!("{why}: {item}")),
        }
    }
    (entries, bad)
}

fn build_entry(index: usize, listed: ListedAddress) -> Entry {
    let ListedAddress { address, owner } = listed;
    let ordinal = owner.stateful_set.map(|set| {
        (
            ReservationId::from_encoded(set.namespace, set.name),
            set.index,
        )
    });
    let pod = owner.pod.map(|pod| (pod.namespace, pod.name));
    let owner = match (&pod, &ordinal, owner.name) {
        (Some((namespace, name)), ..) => format!("Pod {namespace}/{name}").into(),
        (None, Some((id, _)), _) => format!("StatefulSet {id}").into(),
        (None, None, Some(name)) => name,
        (None, None, None) => "an unnamed owner".into(),
    };
    Entry {
        index,
        address,
        ordinal,
        pod,
        owner,
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn invalid_entries_are_reported() {
        let status = json!({"ipAddresses": [
            {"ipAddress": "10.0.0.2", "owner": {"pod": {"name": "p", "namespace": "db", "containerID": "c"}}},
            {"ipAddress": "ten", "owner": {}},
            {"ipAddress": "fd00::0001", "owner": {"statefulSet": {"name": "s", "namespace": "db", "index": 3}}},
            {"ipAddress": "10.0.0.2", "owner": {}},
            {"owner": {}},
            {"ipAddress": "10.0.0.3", "owner": {"statefulSet": {"name": "s", "namespace": "db", "index": -1}}},
            {"ipAddress": "10.0.0.4"},
        ]});
        let (entries, bad) = parse_entries(&status);
        let read: Vec<_> = entries
            .iter()
            .map(|it| (it.index, it.address.to_string(), it.owner.to_string()))
            .collect();
        let expected = [
            (0, "10.0.0.2", "Pod db/p"),
            (2, "fd00::1", "StatefulSet db/s"),
            (6, "10.0.0.4", "an unnamed owner"),
        ];
        assert!(
            read.iter()
                .map(|(at, ip, owner)| (*at, ip.as_str(), owner.as_str()))
                .eq(expected),
            "{read:?}"
        );
        assert_eq!(
            entries[1].ordinal,
            Some((ReservationId::for_stateful_set("db", "s"), 3))
        );
        assert_eq!(bad.len(), 4, "{bad:#?}");
    }
}
