//! Shorthands for building requests and reading responses.

use holdfast_api::v1::command::Action;
use holdfast_api::v1::{
    self, Command, CommandResult, Grant, HeldAddress, ListAddressesRequest, Owner, ProposeRequest,
    PutPool, RangeSpec, Read, Reason, Reference, ReleaseGrant, Subnet,
};

/// One call with these commands.
pub fn propose(actions: impl IntoIterator<Item = Action>) -> ProposeRequest {
    let commands = actions
        .into_iter()
        .map(|action| Command {
            action: Some(action),
        })
        .collect();
    ProposeRequest {
        source: String::new(),
        commands,
    }
}

/// Names an object by its kind and name.
pub fn named(kind: &str, name: &str) -> Reference {
    Reference {
        kind: kind.to_owned(),
        name: name.to_owned(),
        ..Reference::default()
    }
}

/// Declares an IPPool of one CIDR. Its gateway is the first address after the network address.
pub fn put_pool(name: &str, cidr: &str) -> Action {
    let (network, length) = cidr.split_once('/').expect("a CIDR");
    let network: std::net::Ipv4Addr = network.parse().expect("an IPv4 network");
    let gateway = std::net::Ipv4Addr::from(u32::from(network) + 1).to_string();
    let prefix_length = length.parse().expect("a prefix length");
    Action::PutPool(PutPool {
        pool: Some(named("IPPool", name)),
        uid: format!("uid-of-{name}"),
        ranges: vec![RangeSpec {
            cidr: cidr.to_owned(),
            ..RangeSpec::default()
        }],
        subnet: Some(Subnet {
            gateway,
            prefix_length,
            vlan: None,
        }),
        node_selector: None,
        cool_down: String::new(),
        strict: false,
        tenants: None,
        exclude: Vec::new(),
    })
}

/// Grants a named owner one address of an IPPool: the given one, or any.
pub fn grant(owner: &str, pool: &str, address: Option<&str>) -> Action {
    Action::Grant(Grant {
        owner: Some(Owner {
            name: owner.to_owned(),
            ..Owner::default()
        }),
        kind: "IPPool".to_owned(),
        pools: vec![pool.to_owned()],
        addresses: address.into_iter().map(str::to_owned).collect(),
    })
}

/// Ends all grants of a named owner.
pub fn release(owner: &str) -> Action {
    Action::ReleaseGrant(ReleaseGrant {
        owner: Some(named("Owner", owner)),
        uid: String::new(),
        revision: None,
    })
}

/// A Node whose labels are almost as large as they may be.
pub fn large_node(number: usize) -> Action {
    let labels = (0..64)
        .map(|label| (format!("example.com/label-{label}"), "x".repeat(60)))
        .collect();
    let put = v1::PutNode {
        name: format!("n{number}"),
        uid: "u".to_owned(),
        labels,
        ready: true,
        ..v1::PutNode::default()
    };
    Action::PutNode(put)
}

/// Asks who holds an address. The answer is empty if nobody does.
pub fn holder(address: &str, stale: bool) -> ListAddressesRequest {
    ListAddressesRequest {
        read: Some(Read {
            stale,
            ..Read::default()
        }),
        of: vec![named("Address", address)],
    }
}

/// The named owner of an address.
pub fn owner(held: &HeldAddress) -> Option<&str> {
    held.holder
        .as_ref()
        .filter(|holder| holder.kind == "Owner")
        .map(|holder| &*holder.name)
}

/// The outcome of a call's only command, or its refusal.
pub fn only(response: v1::ProposeResponse) -> Result<CommandResult, Reason> {
    let [mut result] = <[_; 1]>::try_from(response.results).expect("one result");
    result.refusal.take().map_or(Ok(result), Err)
}
