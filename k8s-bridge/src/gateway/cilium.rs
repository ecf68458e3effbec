//! Decides which Egress of the ledger holds the IP of a Cilium policy, and which gateway the policy
//! should have. Pure.
//!
//! Such an Egress selects no Pod, so the agents only host its IP. It is named after the first
//! policy that requested the IP, and stays for as long as any policy requests or names it.

use std::collections::BTreeSet;
use std::net::IpAddr;

use holdfast_gateway_core::OwnerStatuses;
use holdfast_k8s_client::Live;
use holdfast_k8s_objects::opaque_fields::OpaqueFields;
use holdfast_k8s_objects::{CiliumPolicy, Object};
use holdfast_k8s_translate::annotations::HOSTED_SINCE;
use holdfast_k8s_translate::{CiliumRequest, is_managed_policy, parse_cilium_request};
use holdfast_statemachine::command::{DeleteEgress, EgressItem, PutEgress};
use holdfast_statemachine::ledger::SetAsideIp;
use holdfast_statemachine::owner_kind::{EgressOwner, name_policy_egress};
use holdfast_statemachine::row::{EgressItemRow, EgressRow, Holder};
use holdfast_statemachine::{Ledger, Name, PoolId, PoolKind, Source, Waiting, pool_spec};
use jiff::Timestamp;
use serde_json::{Value, json};

/// Cilium selects Nodes only by labels.
const HOSTNAME: &str = "kubernetes.io/hostname";

/// Why a valid policy selects no Node until an operator acts.
#[derive(Debug, thiserror::Error)]
pub enum Blocker {
    #[error("Node {0} hosts the egress IP, but needs a unique label {HOSTNAME}")]
    AmbiguousNode(Name),
    #[error(
        "spec.destinationCIDRs has {cidr}, which Cilium would reach from the Node's own IP instead of {address}: make one \
         policy for each IP family"
    )]
    OtherFamily { cidr: Name, address: IpAddr },
    #[error("{0}")]
    Waiting(Box<Waiting>),
}

pub fn as_policy(live: &Live) -> Option<&CiliumPolicy> {
    if let Ok(Object::CiliumPolicy(policy)) = &live.object {
        Some(policy)
    } else {
        None
    }
}

/// A selector that contradicts itself. Cilium drops the traffic of a policy without a gateway.
fn select_no_node() -> Value {
    let requirement = |operator| json!({"key": HOSTNAME, "operator": operator});
    json!({"matchExpressions": [requirement("Exists"), requirement("DoesNotExist")]})
}

fn select_node(ledger: &Ledger, node: &Name) -> Result<Value, Blocker> {
    let nodes = ledger.tables().nodes();
    let hostname = nodes.get(node).and_then(|row| row.labels.get(HOSTNAME));

    // A label that two Nodes share would also select the one that lacks the IP.
    let is_unique = |hostname: &&Name| {
        nodes
            .values()
            .filter(|row| row.labels.get(HOSTNAME) == Some(hostname))
            .count()
            == 1
    };
    let hostname = hostname
        .filter(is_unique)
        .ok_or_else(|| Blocker::AmbiguousNode(node.clone()))?;
    Ok(json!({"matchLabels": {HOSTNAME: hostname}}))
}

/// The Node that a policy selects by its hostname.
pub fn find_selected_node(ledger: &Ledger, policy: &CiliumPolicy) -> Option<Name> {
    let hostname = policy.spec.egress_gateway.node_selector["matchLabels"][HOSTNAME].as_str()?;
    let mut nodes = ledger.tables().nodes().iter();
    nodes
        .find(|(_, row)| row.labels.get(HOSTNAME).is_some_and(|it| it == hostname))
        .map(|(name, _)| name.clone())
}

pub fn has_policy_egresses(ledger: &Ledger) -> bool {
    list_egresses(ledger, "").next().is_some()
}

/// The Egresses of policies whose names start with `prefix`.
fn list_egresses<'a>(
    ledger: &'a Ledger,
    prefix: &str,
) -> impl Iterator<Item = (&'a Name, &'a EgressRow)> + use<'a> {
    let first = name_policy_egress(prefix);
    let rows = ledger
        .tables()
        .egresses()
        .range(first.clone()..)
        .take_while(move |(name, _)| name.starts_with(&*first));
    rows.filter(|(_, row)| row.source == Source::Kubernetes)
}

/// The pool and the IP that a policy should have. Without a choice by annotation, it keeps the IP
/// that it names, if that is in the pool. With an invalid annotation it keeps that one whatever the
/// pool.
fn resolve_request(ledger: &Ledger, policy: &CiliumPolicy) -> Option<CiliumRequest> {
    let named = policy.spec.egress_gateway.address();
    match parse_cilium_request(policy) {
        Ok(request) => request.map(|CiliumRequest { pool, address }| {
            let row = ledger.tables().pools().get(&PoolId {
                kind: PoolKind::ExternalIpPool,
                name: pool.clone(),
            });
            // The pool may be a moment behind the policy.
            let is_in_pool = |named: &IpAddr| {
                row.is_none_or(|row| {
                    let wanted = pool_spec::usable(&row.wanted).unwrap_or_default();
                    // An edit that still waits has taken nothing away.
                    row.ranges
                        .iter()
                        .chain(&wanted)
                        .any(|it| it.contains(*named))
                })
            };
            CiliumRequest {
                pool,
                address: address.or(named.filter(is_in_pool)),
            }
        }),
        Err(_) if is_managed_policy(policy) => {
            let pool = ledger
                .pool_with(named?)
                .filter(|pool| pool.kind == PoolKind::ExternalIpPool)?;
            Some(CiliumRequest {
                pool: pool.name.clone(),
                address: named,
            })
        }
        Err(_) => None,
    }
}

/// The Egress that holds a policy's IP, or waits for it.
fn find_egress<'a>(
    ledger: &'a Ledger,
    policy: &CiliumPolicy,
    request: &CiliumRequest,
) -> Option<(&'a Name, &'a EgressRow)> {
    let candidates = list_egresses(
        ledger,
        if request.address.is_some() {
            ""
        } else {
            &policy.metadata.name
        },
    );
    let matching = candidates.filter(|(_, row)| {
        let Some(item) = row
            .items
            .first()
            .filter(|item| item.pool.as_ref() == Some(&request.pool))
        else {
            return false;
        };
        match request.address {
            Some(address) => item.granted().or(item.asked) == Some(address),
            None => {
                policy.metadata.uid.as_ref() == Some(&row.uid)
                    && (item.granted().is_some() || item.asked.is_none())
            }
        }
    });
    // Two Egresses can match, if one requests the IP that the other was allocated. Prefer the
    // holder.
    matching.min_by_key(|(_, row)| row.items[0].granted().is_none())
}

/// The Egress of each policy that requests an IP, whether or not the ledger has it yet. Each is
/// listed once.
pub fn plan_egresses<'a>(
    ledger: &Ledger,
    policies: &[&'a CiliumPolicy],
) -> Vec<(&'a CiliumPolicy, PutEgress)> {
    let in_use: BTreeSet<IpAddr> = policies
        .iter()
        .flat_map(|policy| policy.named_addresses())
        .collect();
    let mut planned = Vec::new();
    let mut names = BTreeSet::new();
    let mut requested = BTreeSet::new();

    for policy in policies {
        let Some(request) = resolve_request(ledger, policy) else {
            continue;
        };
        if request
            .address
            .is_some_and(|address| !requested.insert((request.pool.clone(), address)))
        {
            continue;
        }

        let (name, uid) = find_egress(ledger, policy, &request).map_or_else(
            || {
                (
                    choose_name(ledger, policy, request.address, &in_use),
                    policy.metadata.uid.clone().unwrap_or_default(),
                )
            },
            |(name, row)| (name.clone(), row.uid.clone()),
        );
        if names.insert(name.clone()) {
            let items = vec![EgressItem {
                pool: Some(request.pool),
                address: request.address,
            }];
            let created = policy.metadata.creation_timestamp.map(Timestamp::as_second);
            let rest = OpaqueFields::default().to_text();
            planned.push((
                *policy,
                PutEgress {
                    name,
                    uid,
                    created,
                    plural: false,
                    items,
                    rest,
                },
            ));
        }
    }

    planned
}

/// The name of a policy's new Egress. If an IP is set aside for the policy, it is the name that
/// gets that IP back. `named` are the IPs that policies name.
fn choose_name(
    ledger: &Ledger,
    policy: &CiliumPolicy,
    address: Option<IpAddr>,
    named: &BTreeSet<IpAddr>,
) -> Name {
    let tables = ledger.tables();
    let former = |set_aside: SetAsideIp| match set_aside.owner {
        Holder::Egress { name } if !tables.egresses().contains_key(&name) => Some(name),
        _ => None,
    };
    let returning = if let Some(address) = address {
        // Policies share IPs, so the IP may be set aside under the name of another.
        ledger
            .ip_state(address)
            .into_set_aside()
            .filter(|set_aside| set_aside.strength.is_exclusive())
            .and_then(former)
            .filter(|name| matches!(EgressOwner::parse(name), EgressOwner::CiliumPolicy(_)))
    } else {
        let own = ledger
            .list_set_aside(..)
            .filter_map(|(_, set_aside)| Some((set_aside.since, former(set_aside)?)));
        own.filter(|(_, name)| {
            EgressOwner::parse(name) == EgressOwner::CiliumPolicy(&policy.metadata.name)
        })
        .max()
        .map(|(_, name)| name)
    };
    if let Some(name) = returning {
        return name;
    }

    // An Egress of this name may hold an IP that the policy is leaving, or shares. That of a
    // deleted policy is replaced.
    let is_taken = |name: &Name| {
        tables.egresses().get(name).is_some_and(|row| {
            policy.metadata.uid.as_ref() == Some(&row.uid)
                || row
                    .items
                    .iter()
                    .any(|item| item.granted().is_none_or(|it| named.contains(&it)))
        })
    };
    let plain = name_policy_egress(&policy.metadata.name);
    let numbered = (2..).map(|number| Name::from(format!("{plain}:{number}")));
    std::iter::once(plain.clone())
        .chain(numbered)
        .find(|name| !is_taken(name))
        .expect("a number is free")
}

/// The Egresses that are not planned, and whose IP no policy names. `policies` must be all of the
/// cluster's.
pub fn find_unused_egresses(
    ledger: &Ledger,
    policies: &[&CiliumPolicy],
    planned: &[PutEgress],
) -> Vec<DeleteEgress> {
    let named: BTreeSet<IpAddr> = policies
        .iter()
        .flat_map(|policy| policy.named_addresses())
        .collect();
    let planned: BTreeSet<&Name> = planned.iter().map(|put| &put.name).collect();
    let unused = list_egresses(ledger, "").filter(|(name, row)| {
        !planned.contains(name)
            && !row
                .items
                .iter()
                .filter_map(EgressItemRow::granted)
                .any(|it| named.contains(&it))
    });
    unused
        .map(|(name, row)| DeleteEgress {
            name: name.clone(),
            uid: row.uid.clone(),
        })
        .collect()
}

/// The `spec.egressGateway` to apply to a policy. `None` if it needs no write.
///
/// `find_statuses` looks up the verdicts on an Egress's IPs. It returns `None` until this leader has
/// any.
pub fn compute_gateway_update(
    ledger: &Ledger,
    live: &Live,
    find_statuses: impl Fn(&Name) -> Option<OwnerStatuses>,
) -> (Option<Value>, Option<Blocker>) {
    let Some(policy) = as_policy(live) else {
        return (None, None);
    };
    let Some(request) = resolve_request(ledger, policy) else {
        return (withdraw_gateway(live, policy), None);
    };

    let mut hosted = Ok(None);
    if let Some((egress, _)) = find_egress(ledger, policy, &request) {
        // Until this leader has reports, it cannot tell whether the selected Node still hosts the
        // IP.
        let Some(statuses) = find_statuses(egress) else {
            return (None, None);
        };
        hosted = find_host(ledger, policy, egress, &statuses);
    }

    // Cilium does not notice an address that appears later, so a policy gets a new IP only with its
    // Node.
    let current = &policy.spec.egress_gateway;
    let (selector, address, error) = match hosted {
        Ok(Some((selector, address))) => (selector, Some(address), None),
        Ok(None) => (select_no_node(), current.address(), None),
        Err(blocker) => (select_no_node(), current.address(), Some(blocker)),
    };
    if selector == current.node_selector && address == current.address() {
        return (None, error);
    }

    let mut gateway = json!({"nodeSelector": selector});
    if let Some(address) = address {
        gateway["egressIP"] = json!(address);
    }
    (Some(gateway), error)
}

/// The value of `holdfast.dev/hosted-since` for a policy whose IP is hosted, and whether the policy
/// has another.
///
/// Cilium looks for an IP only when a policy or a Node changes. So the policy must change even if
/// the IP returns to the same Node, as after a lapsed lease. A new leader may know only an earlier
/// time, which changes nothing.
pub(crate) fn compute_hosted_since(
    ledger: &Ledger,
    live: &Live,
    find_statuses: impl Fn(&Name) -> Option<OwnerStatuses>,
) -> Option<(Timestamp, bool)> {
    let policy = as_policy(live)?;
    let (egress, _) = find_egress(ledger, policy, &resolve_request(ledger, policy)?)?;
    let statuses = find_statuses(egress)?;
    let (_, address) = find_host(ledger, policy, egress, &statuses).ok()??;

    let since = Timestamp::from_millisecond(statuses.get(&address)?.since.try_into().ok()?).ok()?;
    let written = policy
        .metadata
        .annotations
        .get(HOSTED_SINCE)
        .and_then(|text| text.parse::<Timestamp>().ok());
    Some(
        written
            .filter(|written| *written >= since)
            .map_or((since, true), |written| (written, false)),
    )
}

/// The selector of the Node that has confirmed the IP of a policy's Egress, and that IP.
fn find_host(
    ledger: &Ledger,
    policy: &CiliumPolicy,
    egress: &Name,
    statuses: &OwnerStatuses,
) -> Result<Option<(Value, IpAddr)>, Blocker> {
    let Some(address) = ledger.tables().egresses()[egress].items[0].granted() else {
        let lasting = ledger
            .item_waiting(egress, 0)
            .filter(|it| !matches!(it, Waiting::Queued | Waiting::NotAdopted));
        return lasting.map_or(Ok(None), |waiting| Err(Blocker::Waiting(waiting.into())));
    };

    // Cilium would reach a destination of the other family from the Node's own IP.
    if let Some(cidr) = policy
        .spec
        .destination_cidrs
        .iter()
        .find(|cidr| cidr.contains(':') != address.is_ipv6())
    {
        return Err(Blocker::OtherFamily {
            cidr: cidr.clone(),
            address,
        });
    }

    // A placement is not enough: only the agent's report shows that the Node has the IP.
    match statuses
        .get(&address)
        .and_then(|status| status.state.host())
    {
        Some(node) => Ok(Some((select_node(ledger, node)?, address))),
        None => Ok(None),
    }
}

/// Takes back our fields from a policy that requests no IP. The CRD requires a selector, and
/// without an IP Cilium would send from the Node's own. So a selector that is still ours selects no
/// Node, and a user's selector keeps the IP.
fn withdraw_gateway(live: &Live, policy: &CiliumPolicy) -> Option<Value> {
    let is_ours = |field| {
        live.managers
            .iter()
            .any(|it| it.is_holdfast() && it.owns(&["spec", "egressGateway", field]))
    };
    let now = &policy.spec.egress_gateway;
    if is_ours("nodeSelector") {
        (is_ours("egressIP") || now.node_selector != select_no_node())
            .then(|| json!({"nodeSelector": select_no_node()}))
    } else {
        // Cilium ignores a policy that has both `egressIP` and `interface`.
        (is_ours("egressIP") && !now.interface.is_empty()).then(|| json!({}))
    }
}

#[cfg(test)]
mod tests {
    use holdfast_k8s_client::{ExternalIpPools, Watchable};
    use holdfast_statemachine::Action;

    use super::*;
    use crate::in_memory::InMemory;
    use crate::ledger::Ledger as _;

    fn policy(name: &str, annotations: &Value, egress_ip: &str) -> CiliumPolicy {
        let metadata = json!({"name": name, "uid": name, "annotations": annotations});
        serde_json::from_value(
            json!({"metadata": metadata, "spec": {"egressGateway": {"egressIP": egress_ip}}}),
        )
        .expect("a policy")
    }

    #[test]
    fn a_policy_that_chose_an_ip_shares_it_with_one_that_was_allocated_it_first() {
        let spec =
            json!({"ipRanges": [{"start": "10.0.0.1", "end": "10.0.0.9"}], "nodeSelector": {}});
        let (_, pool) = ExternalIpPools::reduce_for_cache(
            json!({"metadata": {"name": "p", "uid": "1"}, "spec": spec}),
        )
        .expect("is kept");
        let ledger = InMemory::new();
        ledger.apply(vec![pool.desired_action().expect("it is declared")]);
        let plan = |policies: &[&CiliumPolicy]| {
            ledger.read(|it| {
                plan_egresses(it, policies)
                    .into_iter()
                    .map(|(_, put)| put)
                    .collect::<Vec<_>>()
            })
        };
        let any = json!({"holdfast.dev/external-ip-pool": "p"});
        let chooser = policy(
            "a",
            &json!({"holdfast.dev/external-ip-pool": "p", "holdfast.dev/egress-ip": "10.0.0.1"}),
            "",
        );
        ledger.apply(
            plan(&[&policy("z", &any, ""), &chooser])
                .into_iter()
                .map(Action::from)
                .collect(),
        );

        let policies = [&policy("z", &any, "10.0.0.1"), &chooser];
        let planned = plan(&policies);
        assert_eq!(
            planned.iter().map(|put| &*put.name).collect::<Vec<_>>(),
            ["cilium:z"]
        );
        let unused = ledger.read(|it| find_unused_egresses(it, &policies, &planned));
        assert_eq!(
            unused
                .iter()
                .map(|delete| &*delete.name)
                .collect::<Vec<_>>(),
            ["cilium:a"]
        );
    }
}
